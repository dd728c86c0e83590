//! `trace`: the requests of all nodes' clients as they end, one JSON object a line, until the client leaves or
//! the node ends.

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

/// A space keeps the connection open while nothing happens.
const SPACE_EVERY: Duration = Duration::from_secs(1);

/// MinIO's numbers for calls of drives and of S3.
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
    Ok(as_they_come(lines))
}

/// An answer that goes on. It ends with what the nodes tell, or a node that is to stop would wait for whoever looks on.
pub(super) fn as_they_come(
    lines: impl IntoIterator<Item = BoxStream<'static, Bytes>>,
) -> Response<AdminBody> {
    Response::new(response::streamed(stream::select_all(lines), SPACE_EVERY, b" "))
}

/// MinIO's clients do not read why a trace is refused. The reason is therefore the only line of a trace that ends: `mc`
/// prints it, and then fails.
fn refusal(admin: &Admin) -> Response<AdminBody> {
    response::json(&json!({
        "type": DRIVE_CALLS,
        "nodename": authority_of(&admin.node),
        "funcname": "refused",
        "time": admin.now(),
        "error": ONLY_CLIENTS,
    }))
}

/// A line about a request. A node says in the same place what it had no time to tell.
fn line(document: &[u8]) -> Option<Bytes> {
    let request: RequestView = serde_json::from_slice(document).ok()?;
    let is_request = !request.operation.is_empty();
    is_request.then(|| format!("{}\n", trace(&request)).into())
}

/// The status by which proxies tell of requests that their client gave up.
const GIVEN_UP: u16 = 499;

/// A request in MinIO's words.
fn trace(request: &RequestView) -> Value {
    let name = match request.operation.as_str() {
        activity::ADMIN => {
            let call = request.path.trim_start_matches('/').split('/').skip(3);
            format!("admin.{}", call.collect::<Vec<_>>().join("."))
        }
        operation => format!("s3.{operation}"),
    };
    let nanos = |micros: u64| micros.saturating_mul(1000);
    // What the client gave up was no success, whatever its answer began with.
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

    /// Goal: a request is told in MinIO's words, and nothing else is. Method: documents of a node.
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
