//! `trace`: streams the client requests of all nodes as they finish, as one JSON object per line,
//! until the client disconnects or the node stops.

use std::time::Duration;

use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use holdfast_s3_gateway::{
    activity,
    admin::{
        AdminBody, AdminRequest,
        error::{AdminResult, invalid},
    },
};
use holdfast_types::{
    node_url::authority_of,
    view::{RequestFilter, RequestView},
};
use http::Response;
use serde_json::{Value, json};

use super::rfc_3339;
use crate::{operations::Admin, response};

/// A space is sent at this interval while there are no lines, to keep the connection open.
const SPACE_EVERY: Duration = Duration::from_secs(1);

/// MinIO's trace types for drive calls and S3 calls.
const DRIVE_CALLS: u32 = 2;
const S3_CALLS: u32 = 4;

const ONLY_CLIENTS: &str = "only client requests can be traced; use OpenTelemetry to see the \
                            node and drive activity within a request";

pub(crate) async fn follow(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<Response<AdminBody>> {
    if !request.is_true("s3") {
        return Ok(refusal(admin));
    }
    let text = request.value("threshold");
    let threshold = holdfast_types::amount::parse_duration(text).ok_or_else(|| {
        invalid("InvalidArgument", format!("threshold is not a duration: {text}"))
    })?;
    let filter = RequestFilter {
        errors_only: request.is_true("err"),
        duration_micros_min: u64::try_from(threshold.as_micros()).unwrap_or(u64::MAX),
        ..RequestFilter::default()
    };
    let reports = admin.trace(filter).await?;
    let requests = reports.into_iter().filter_map(|node| node.report.ok());
    let lines = requests.map(|requests| {
        let shown = requests.map(|document| line(&document.ok()?));
        shown.filter_map(std::future::ready).boxed()
    });
    Ok(streaming_response(lines))
}

/// A streaming response that merges the lines of all nodes. It ends when their streams end, because
/// a stopping node would otherwise wait for the client.
pub(super) fn streaming_response(
    lines: impl IntoIterator<Item = BoxStream<'static, Bytes>>,
) -> Response<AdminBody> {
    Response::new(response::streamed(stream::select_all(lines), SPACE_EVERY, b" "))
}

/// The response to an unsupported kind of trace. MinIO's clients ignore the message of an HTTP
/// error here, so the reason is sent as the trace's only line. `mc` prints it, and then fails.
fn refusal(admin: &Admin) -> Response<AdminBody> {
    response::json(&json!({
        "type": DRIVE_CALLS,
        "nodename": authority_of(&admin.node),
        "funcname": "refused",
        "time": admin.now(),
        "error": ONLY_CLIENTS,
    }))
}

/// Converts a document about a request into a line. Returns `None` for the notices in the same
/// stream, such as those about missed requests.
fn line(document: &[u8]) -> Option<Bytes> {
    let request: RequestView = serde_json::from_slice(document).ok()?;
    let is_request = !request.operation.is_empty();
    is_request.then(|| format!("{}\n", trace(&request)).into())
}

/// The status with which proxies log a request that the client abandoned.
const GIVEN_UP: u16 = 499;

/// A request in MinIO's format.
fn trace(request: &RequestView) -> Value {
    let name = match request.operation.as_str() {
        activity::ADMIN => {
            let call = request.path.trim_start_matches('/').split('/').skip(3);
            format!("admin.{}", call.collect::<Vec<_>>().join("."))
        }
        operation => format!("s3.{operation}"),
    };
    let nanos = |micros: u64| micros.saturating_mul(1000);
    // An abandoned request is not a success, whatever status its response began with.
    let status = if request.is_complete { request.status } else { GIVEN_UP };
    json!({
        "type": S3_CALLS,
        "nodename": authority_of(&request.node),
        "funcname": name,
        "time": rfc_3339(request.began_at),
        "path": request.path,
        "dur": nanos(request.duration_micros),
        "error": request.error,
        "http": {
            "request": {
                "time": rfc_3339(request.began_at),
                "proto": "HTTP/1.1",
                "method": request.method,
                "path": request.path,
                "rawquery": request.query,
                "headers": { "User-Agent": [request.user_agent] },
                "client": request.client,
            },
            "response": {
                "time": rfc_3339(request.began_at + request.duration_micros),
                "statuscode": status,
                "headers": { "X-Amz-Request-Id": [request.request_id] },
            },
            "stats": {
                "inputbytes": request.received_bytes,
                "outputbytes": request.sent_bytes,
                "timetofirstbyte": nanos(request.first_byte_micros),
            },
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Requests are translated into MinIO's trace format, and a node's other documents are dropped.
    #[test]
    fn requests_are_translated() {
        for (is_complete, status) in [(true, 200), (false, 499)] {
            let request = RequestView {
                node: "http://n1:9000".to_owned(),
                operation: "GetObject".to_owned(),
                status: 200,
                is_complete,
                duration_micros: 2000,
                ..RequestView::default()
            };
            let document = serde_json::to_vec(&request).expect("plain values");
            let line = line(&document).expect("a line");
            let shown: Value = serde_json::from_slice(&line).expect("JSON");
            assert_eq!(
                (&shown["funcname"], &shown["nodename"], &shown["dur"]),
                (&json!("s3.GetObject"), &json!("n1:9000"), &json!(2_000_000))
            );
            assert_eq!(shown["http"]["response"]["statuscode"], status);
        }
        assert_eq!(line(b"{\"missed\":3}"), None);
    }
}
