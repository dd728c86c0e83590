//! `adminctl trace`: prints the client requests of all nodes as they complete.

use std::{convert::Infallible, io, os::fd::AsFd as _, time::Duration};

use bytes::{Bytes, BytesMut};
use holdfast_preflight::text::printable;
use holdfast_types::{
    amount::show_bytes,
    node_url::authority_of,
    view::{RequestFilter, RequestStreamNotice, RequestView, is_status},
};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use time::{OffsetDateTime, macros::format_description};
use tokio::{io::Interest, net::unix::pipe};

use crate::{
    client::{Client, ClientError, routes},
    perf::parse_duration,
    tables::time,
    trace::operations::OperationsParser,
};

mod operations;

/// The connection counts as lost after this long without data. A running node sends at least an
/// empty line every five seconds.
const QUIET_MAX: Duration = Duration::from_secs(20);

/// The pause before each attempt to reconnect.
const AGAIN: Duration = Duration::from_secs(1);

/// The longest accepted line. A key takes a few kilobytes, and other text from a client is limited
/// by the size of a request's headers.
const LINE_BYTES_MAX: usize = 1 << 20;

/// Which requests are shown: those that fit every condition. In texts, * stands for any characters.
#[derive(clap::Args)]
pub(crate) struct Trace {
    /// Show only these operations (comma-separated), such as GetObject, put or *Acl.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = OperationsParser)]
    call: Vec<String>,
    /// Show only these HTTP status codes (comma-separated), such as 404 or 5xx.
    #[arg(long, value_delimiter = ',', value_parser = parse_status)]
    status: Vec<String>,
    /// Show only requests that took at least this long, such as 100ms or 2s.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    slower: Option<Duration>,
    /// Show only requests served by this node (URL or host name).
    #[arg(long)]
    node: Option<String>,
    /// Show only requests to this bucket.
    #[arg(long)]
    bucket: Option<String>,
    /// Show only requests from this client address.
    #[arg(long, value_name = "IP")]
    client: Option<String>,
    /// Show only failed requests.
    #[arg(long)]
    errors: bool,
}

fn parse_status(text: &str) -> Result<String, String> {
    let wrong = || "expected a status code such as 404, or a class such as 5xx".to_owned();
    is_status(text).then(|| text.to_owned()).ok_or_else(wrong)
}

impl Trace {
    fn filter(&self) -> RequestFilter {
        let micros = self.slower.unwrap_or_default().as_micros();
        RequestFilter {
            operations: self.call.clone(),
            statuses: self.status.clone(),
            duration_micros_min: u64::try_from(micros).unwrap_or(u64::MAX),
            node: self.node.clone().unwrap_or_default(),
            bucket: self.bucket.clone().unwrap_or_default(),
            client: self.client.clone().unwrap_or_default(),
            errors_only: self.errors,
        }
    }
}

/// Prints requests until standard output is closed. If the first connection fails, the command
/// fails. After that, it reconnects whenever the node becomes unreachable.
pub(crate) async fn run(
    client: &Client,
    asked: &Trace,
    json: bool,
) -> Result<Infallible, ClientError> {
    let filter = serde_json::to_string(&asked.filter()).expect("the filter serializes to JSON");
    let query = [("filter", filter.as_str())];
    let feed = client.follow(routes::REQUESTS, &query).await?;
    tokio::select! {
        ended = print_all(client, &query, feed, json) => ended,
        () = wait_for_closed_stdout() => Err(io::Error::from(io::ErrorKind::BrokenPipe).into()),
    }
}

async fn print_all(
    client: &Client,
    query: &[(&str, &str)],
    mut feed: Incoming,
    json: bool,
) -> Result<Infallible, ClientError> {
    let notice = |error: String, is_back| {
        let node = client.endpoint().to_owned();
        let notice = RequestStreamNotice { node, error, is_back, missed: 0 };
        serde_json::to_vec(&notice).expect("the notice serializes to JSON")
    };
    loop {
        let ended = print_lines(&mut feed, json).await?;
        let why = format!("{ended}; requests are not shown until the node is back");
        print(&notice(why, false), json)?;
        feed = reconnect(client, query).await?;
        print(&notice(String::new(), true), json)?;
    }
}

/// Prints the lines of the stream until it ends, and returns why it ended.
async fn print_lines(feed: &mut Incoming, json: bool) -> Result<String, ClientError> {
    let mut lines = Lines::default();
    loop {
        while let Some(line) = lines.next() {
            print(&line, json)?;
        }
        if lines.0.len() > LINE_BYTES_MAX {
            return Ok(format!("the node sent a line of more than {LINE_BYTES_MAX} bytes"));
        }
        match tokio::time::timeout(QUIET_MAX, feed.frame()).await {
            Ok(Some(Ok(frame))) => {
                lines.0.extend_from_slice(&frame.into_data().unwrap_or_default());
            }
            Ok(Some(Err(error))) => return Ok(error.to_string()),
            Ok(None) => return Ok("the node is shutting down".to_owned()),
            Err(_) => return Ok(format!("the node sent nothing for {QUIET_MAX:?}")),
        }
    }
}

async fn reconnect(client: &Client, query: &[(&str, &str)]) -> Result<Incoming, ClientError> {
    loop {
        tokio::time::sleep(AGAIN).await;
        match client.follow(routes::REQUESTS, query).await {
            Err(ClientError::Unreachable { .. }) => {}
            // The node is starting or overloaded.
            Err(ClientError::Refused { code, .. })
                if ["ServiceUnavailable", "SlowDown"].contains(&&*code) => {}
            answer => return answer,
        }
    }
}

/// Completes when the reader of standard output has gone, so that `| head` ends the command even
/// while there are no requests. It never completes if the output is a file.
async fn wait_for_closed_stdout() {
    let output = io::stdout().as_fd().try_clone_to_owned();
    // Nothing is written through this handle, so the descriptor can stay in blocking mode.
    match output.and_then(pipe::Sender::from_owned_fd_unchecked) {
        Ok(output) => drop(output.ready(Interest::ERROR).await),
        Err(_) => std::future::pending().await,
    }
}

/// A buffer that splits received bytes into lines.
#[derive(Default)]
struct Lines(BytesMut);

impl Lines {
    /// The next complete line. Empty lines are keep-alives, and are skipped.
    fn next(&mut self) -> Option<Bytes> {
        loop {
            let end = self.0.iter().position(|byte| *byte == b'\n')?;
            let line = self.0.split_to(end + 1).freeze().slice(..end);
            if !line.is_empty() {
                return Some(line);
            }
        }
    }
}

fn print(document: &[u8], json: bool) -> Result<(), ClientError> {
    use io::Write as _;
    let line = if json { String::from_utf8_lossy(document).into_owned() } else { text(document)? };
    Ok(writeln!(io::stdout(), "{line}")?)
}

/// Formats a request or a notice as one line of text.
fn text(document: &[u8]) -> Result<String, ClientError> {
    let request: RequestView = serde_json::from_slice(document)?;
    let line = match request.operation.as_str() {
        "" => notice_text(&serde_json::from_slice(document)?),
        _ => request_text(&request),
    };
    Ok(printable(&line).replace('\n', r"\u{a}"))
}

/// Formats a request in columns: `08:40:03.125 n1:9000 GetObject 404 0.3 ms 0 B ann@10.0.0.7
/// photos/none (NoSuchKey)`.
fn request_text(request: &RequestView) -> String {
    let RequestView { node, operation, status, error, bucket, key, .. } = request;
    let node = authority_of(node);
    let (took, bytes) =
        (time(request.duration_micros), request.received_bytes + request.sent_bytes);
    let object = match (bucket.as_str(), key.as_str()) {
        ("", _) => request.path.clone(),
        (bucket, "") => bucket.to_owned(),
        (bucket, key) => format!("{bucket}/{key}"),
    };
    let fault = match (error.as_str(), request.is_complete) {
        ("", true) => String::new(),
        ("", false) => " (interrupted)".to_owned(),
        (code, _) => format!(" ({code})"),
    };
    let client = match request.user.as_str() {
        "" => request.client.clone(),
        user => format!("{user}@{}", request.client),
    };
    let (began, bytes) = (clock(request.began_at), show_bytes(bytes));
    format!(
        "{began} {node:<16} {operation:<20} {status} {took:>9} {bytes:>10} {client} {object}{fault}"
    )
}

fn notice_text(notice: &RequestStreamNotice) -> String {
    let RequestStreamNotice { node, missed, error, is_back } = notice;
    match (missed, is_back) {
        (1.., _) => {
            format!("{node}: {missed} requests are not shown because they arrived too fast")
        }
        (0, true) => format!("{node} is back"),
        (0, false) => format!("no trace from {node} for now: {error}"),
    }
}

/// The time of day in UTC.
fn clock(micros: u64) -> String {
    let at = OffsetDateTime::from_unix_timestamp_nanos(i128::from(micros) * 1000);
    let format = format_description!("[hour]:[minute]:[second].[subsecond digits:3]");
    at.ok().and_then(|at| at.format(format).ok()).unwrap_or_else(|| micros.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(document: &serde_json::Value) -> String {
        text(document.to_string().as_bytes()).expect("a document")
    }

    /// A request is printed on one line even if its key has control characters, and the line shows
    /// an error or an interruption.
    #[test]
    fn requests_are_a_line_each() {
        let mut request = serde_json::json!({
            "node": "http://n1:9000", "operation": "GetObject", "status": 200, "duration_micros": 1_234,
            "began_at": 1_766_479_203_125_000_u64, "sent_bytes": 2048, "client": "10.0.0.7",
            "bucket": "photos", "key": "a\n\u{1b}[2Jb", "path": "/photos/a%0A", "is_complete": true,
        });
        assert_eq!(
            shown(&request),
            "08:40:03.125 n1:9000          GetObject            200    1.2 ms    2.0 KiB 10.0.0.7 \
             photos/a\\u{a}\\u{1b}[2Jb"
        );
        request["user"] = "ann".into();
        assert!(shown(&request).contains(" ann@10.0.0.7 photos/"));
        request["is_complete"] = false.into();
        assert!(shown(&request).ends_with(" (interrupted)"));
        request["error"] = "NoSuchKey".into();
        assert!(shown(&request).ends_with(" (NoSuchKey)"));
        request["bucket"] = "".into();
        assert!(shown(&request).contains(" /photos/a%0A "));
    }

    #[test]
    fn notices_are_told() {
        let notice = |name: &str, value: serde_json::Value| {
            shown(&serde_json::json!({ "node": "http://n2:9000", name: value }))
        };
        assert!(notice("missed", 7.into()).contains("n2:9000: 7 requests are not shown"));
        assert_eq!(notice("is_back", true.into()), "http://n2:9000 is back");
        assert!(
            notice("error", "cut".into()).ends_with("no trace from http://n2:9000 for now: cut")
        );
    }

    /// Lines are reassembled from arbitrary pieces, and empty lines are skipped.
    #[test]
    fn lines_are_whole() {
        let mut lines = Lines::default();
        for (bytes, expected) in
            [("\n{\"a", None), ("\":1}\n\n{", Some("{\"a\":1}")), ("}\n", Some("{}"))]
        {
            lines.0.extend_from_slice(bytes.as_bytes());
            assert_eq!(lines.next().as_deref(), expected.map(str::as_bytes));
            assert_eq!(lines.next(), None);
        }
    }

    #[test]
    fn statuses_are_checked_before_anybody_is_asked() {
        assert_eq!(parse_status("5xx").as_deref(), Ok("5xx"));
        assert!(parse_status("error").is_err());
    }
}
