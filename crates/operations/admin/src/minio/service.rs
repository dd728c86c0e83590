//! `service?action=`: restarts or stops the processes of all nodes.

use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, future::ready};
use holdfast_s3_gateway::admin::{
    AdminBody, AdminRequest,
    error::{AdminResult, coded, invalid},
};
use holdfast_types::{node_url::authority_of, view::ProcessCommand};
use http::{Response, StatusCode};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::{operations::Admin, response, restart::Nodes};

/// An empty line is sent at this interval until the result is ready, so that the client does not
/// time out.
const QUIET_MAX: Duration = Duration::from_secs(5);

pub(crate) fn reject_action(request: &AdminRequest<'_>) -> AdminResult<String> {
    Err(invalid("InvalidArgument", format!("unknown action {:?}", request.value("action"))))
}

/// Restarts or stops all nodes, and responds with the result for each. `action` is `restart` or
/// `stop`.
pub(crate) async fn order(
    admin: &Admin,
    request: &AdminRequest<'_>,
    action: &'static str,
) -> AdminResult<Response<AdminBody>> {
    let is_restart = action == "restart";
    let is_dry = request.is_true("dry-run");
    let nodes = Nodes { reports: admin.nodes()?.clone(), view: admin.view()?.clone() };
    let Ok(turn) = admin.restart_lock.clone().try_lock_owned() else {
        let message = "a restart is already in progress; wait until it finishes";
        return Err(coded("OperationAborted", StatusCode::CONFLICT, message));
    };
    if !is_dry {
        admin.replay_guard.admit_request(request).await?;
    }
    let (send, reported) = oneshot::channel();
    tokio::spawn(async move {
        let outcomes = match (is_restart, is_dry) {
            (_, true) => nodes.look(is_restart).await,
            (true, false) => nodes.restart().await,
            (false, false) => nodes.order_all(ProcessCommand::Stop).await,
        };
        let results = outcomes.iter().map(|(node, outcome)| {
            let error = outcome.as_ref().err().map_or("", String::as_str);
            json!({ "host": authority_of(node), "err": error })
        });
        let results: Value = results.collect();
        // The client may have disconnected.
        let _ = send.send(json!({ "action": action, "dryRun": is_dry, "results": results }));
        drop(turn);
    });
    let line = reported.into_stream().filter_map(|reported| ready(reported.ok()));
    let line = line.map(|answer| Bytes::from(answer.to_string())).boxed();
    Ok(response::typed("application/json", response::streamed(line, QUIET_MAX, b"\n")))
}
