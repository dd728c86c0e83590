//! `log`: the last lines of the nodes' logs, followed by new ones, as one JSON object each. The
//! response stays open, because `mc` requests all lines again as soon as a response ends.

use std::{future::ready, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt as _, stream::BoxStream};
use holdfast_s3_gateway::admin::{
    AdminBody, AdminRequest,
    error::{AdminResult, invalid},
};
use holdfast_types::{node_url::authority_of, seam::Clock, view::LogView};
use http::Response;
use serde_json::{Value, json};

use super::{cluster, rfc_3339, trace};
use crate::{operations::Admin, reports::ReportStream};

/// The log levels that a line can have.
const LEVELS: [&str; 5] = ["ERROR", "WARN", "INFO", "DEBUG", "TRACE"];

/// Streams the logs of all nodes, or of the one that the parameter `node` names.
pub(crate) async fn follow(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<Response<AdminBody>> {
    let (node, limit) = (request.value("node"), request.value("limit"));
    let last = match limit.parse() {
        Ok(0) => usize::MAX,
        Ok(last) => last,
        Err(_) if limit.is_empty() => usize::MAX,
        Err(_) => {
            return Err(invalid("InvalidArgument", format!("limit is not a number: {limit}")));
        }
    };
    let answered = admin.follow_log(node).await?;
    let cluster = cluster::uuid(&admin.cluster().await?.cluster);
    let logs = answered.into_iter().filter_map(|one| one.report.ok());
    let words = LineContext { cluster, clock: admin.clock.clone() };
    Ok(trace::streaming_response(logs.map(|log| words.clone().follow(log, last))))
}

/// The values that are needed to turn a log line into MinIO's format.
#[derive(Clone)]
struct LineContext {
    /// The deployment ID, without which `mc` prints nothing.
    cluster: String,
    clock: Arc<dyn Clock>,
}

impl LineContext {
    /// Streams the `last` lines of a node's log, and then all new ones.
    fn follow(self, log: ReportStream, last: usize) -> BoxStream<'static, Bytes> {
        let chunks = log.scan(true, move |is_first, document| {
            let view = document.ok().and_then(|text| serde_json::from_slice(&text).ok());
            let view: LogView = view.unwrap_or_default();
            let skipped = if *is_first { view.lines.len().saturating_sub(last) } else { 0 };
            // A node that reconnects sends its last lines again. A notice without lines precedes
            // them, so the limit applies again after such a notice.
            *is_first = view.lines.is_empty();
            let away = (!view.error.is_empty()).then(|| format!("no log: {}", view.error));
            let lines = view.lines[skipped..].iter().chain(&away);
            let entries = lines.map(|line| format!("{}\n", self.entry(&view.node, line)));
            ready(Some(Bytes::from(entries.collect::<String>())))
        });
        chunks.filter(|entries| ready(!entries.is_empty())).boxed()
    }

    /// Converts a line to MinIO's format. The level stays in the message, because `mc` shows only
    /// the time and the message.
    fn entry(&self, node: &str, line: &str) -> Value {
        // A node that is configured for JSON logs writes one object per line.
        let event: Value = serde_json::from_str(line).unwrap_or_default();
        let said = |name: &str| event[name].as_str().unwrap_or_default();
        let (time, message) = if event.is_object() {
            (said("timestamp"), line)
        } else {
            line.split_once(' ').unwrap_or_default()
        };
        let (time, message) = match humantime::parse_rfc3339(time) {
            Ok(_) => (time.to_owned(), message.trim_start()),
            Err(_) => (rfc_3339(self.clock.wall_micros()), line),
        };
        let level =
            LEVELS.iter().find(|level| said("level") == **level || message.starts_with(**level));
        let level = level.unwrap_or(&"INFO");
        json!({
            "deploymentid": self.cluster,
            "level": level,
            "errKind": level,
            "time": time,
            "message": message,
            "node": authority_of(node),
        })
    }
}
