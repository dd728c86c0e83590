//! `adminctl status request`: shows where a request spent its time, from the nodes' records of slow
//! and failed requests.

use comfy_table::Cell;
use holdfast_types::view::RequestView;

use crate::{
    client::{Client, ClientError, routes},
    tables::{number, print, table, time},
};

/// The most requests in the list, so that it fits a screen.
const ROWS_MAX: usize = 20;

/// Explains the request with this ID or, without one, lists the slowest and the failed requests.
pub(super) async fn explain(
    client: &Client,
    id: Option<&str>,
    json: bool,
) -> Result<String, ClientError> {
    let query: Vec<(&str, &str)> = id.map(|id| ("id", id.trim())).into_iter().collect();
    let found = client.call(routes::NODES_REQUESTS, &query).await?;
    // For an unreachable node, the response has an error document instead of requests.
    for silent in found.iter().filter(|found| !found["request_id"].is_string()) {
        eprintln!("warning: no status from {}: {}", silent["node"], silent["error"]);
    }
    let requests = found.into_iter().filter(|found| found["request_id"].is_string());
    let requests = requests.map(serde_json::from_value).collect::<Result<Vec<RequestView>, _>>()?;
    match (id, &requests[..]) {
        (Some(id), []) => Err(ClientError::RequestNotRecorded(format!(
            "no node has a record of request {id}; nodes keep only the failed and the slowest \
             requests of the last 15 minutes"
        ))),
        (Some(_), [request, ..]) => print(json, request, || sentence(request)),
        (None, _) => print(json, &requests, || list(&requests)),
    }
}

/// Describes a request in one sentence, such as
/// `GetObject /b/k at http://n1:9000 took 3.20 s and returned 200: 3.10 s waiting for drives`.
fn sentence(request: &RequestView) -> String {
    let RequestView { operation, path, node, status, error, duration_micros, .. } = request;
    let code = if error.is_empty() { String::new() } else { format!(" {error}") };
    let took = time(*duration_micros);
    format!(
        "{operation} {path} at {node} took {took} and returned {status}{code}: {}",
        shares(request)
    )
}

/// Lists the phases of a request, longest first. Phases of up to 1 % of its time are left out.
fn shares(request: &RequestView) -> String {
    let times = &request.times;
    let in_drives = times.drives_micros + times.reading_micros;
    let known = [
        (times.queued_micros, "waiting in the queue".to_owned()),
        (times.receiving_micros, "receiving the request body".to_owned()),
        (
            in_drives,
            match times.late_drives.join(", ") {
                late if late.is_empty() => "waiting for drives".to_owned(),
                late => format!("waiting for drives, slowest {late}"),
            },
        ),
        (request.sending_micros(), "sending the response".to_owned()),
    ];
    let sum: u64 = known.iter().map(|(micros, _)| micros).sum();
    let rest = request.duration_micros.saturating_sub(sum);
    let mut shares = Vec::from(known);
    shares.push((rest, "processing on the node".to_owned()));
    shares.retain(|(micros, _)| *micros * 100 > request.duration_micros);
    shares.sort_by_key(|(micros, _)| std::cmp::Reverse(*micros));
    let shown = shares.iter().map(|(micros, what)| format!("{} {what}", time(*micros)));
    shown.collect::<Vec<_>>().join("; ")
}

fn list(requests: &[RequestView]) -> String {
    if requests.is_empty() {
        return "no client requests in the last 15 minutes".to_owned();
    }
    let mut shown: Vec<&RequestView> = requests.iter().collect();
    // Requests with a 5xx status come before the others. Within both groups, the slowest is first.
    // Time spent waiting for the client does not count.
    shown.sort_by_key(|one| (one.status < 500, std::cmp::Reverse(one.own_micros())));
    let mut rows = table(&["REQUEST", "STATUS", "TOOK", "OPERATION", "PATH", "MOST OF THE TIME"]);
    for request in shown.into_iter().take(ROWS_MAX) {
        rows.add_row([
            Cell::new(&request.request_id),
            Cell::new(format!("{} {}", request.status, request.error).trim_end()),
            number(time(request.duration_micros)),
            Cell::new(&request.operation),
            Cell::new(&request.path),
            Cell::new(shares(request).split("; ").next().unwrap_or_default()),
        ]);
    }
    rows.to_string()
}

#[cfg(test)]
mod tests {
    use holdfast_types::view::RequestTimes;

    use super::*;

    /// The parts of a request's time are listed longest first, and add up to its duration.
    #[test]
    fn time_is_explained() {
        let times = RequestTimes {
            queued_micros: 200_000,
            drives_micros: 3_000_000,
            reading_micros: 100_000,
            late_drives: vec!["http://n3/d5".to_owned()],
            ..RequestTimes::default()
        };
        let request = RequestView {
            operation: "GetObject".to_owned(),
            path: "/b/k".to_owned(),
            node: "http://n1".to_owned(),
            status: 503,
            error: "SlowDown".to_owned(),
            first_byte_micros: 3_400_000,
            duration_micros: 4_000_000,
            times,
            ..RequestView::default()
        };
        assert_eq!(
            sentence(&request),
            "GetObject /b/k at http://n1 took 4.00 s and returned 503 SlowDown: 3.10 s waiting for \
             drives, slowest http://n3/d5; 500.0 ms sending the response; \
             200.0 ms waiting in the queue; 200.0 ms processing on the node"
        );
        assert!(list(&[request]).contains("3.10 s waiting for drives"));
    }
}
