//! A drive is wiped only when its set is healthy. It must then be rebuilt under a new identity,
//! without a command.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use holdfast_drive_api::DriveError;
use holdfast_types::ErrorClass;
use serde_json::Value as Json;

use super::{availability::Outage, client::Shared, epochs, injector::NOTICED_WITHIN};

/// All drives are healthy within this time after an earlier episode, or the wipe is left out.
const HEALTHY_WITHIN: Duration = Duration::from_secs(60);

/// A wiped drive is rebuilt within this time. It holds a few hundred megabytes at most, beside a load.
const REBUILT_WITHIN: Duration = Duration::from_secs(240);

/// How often the drives are looked at.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// A drive about to be wiped.
pub(crate) struct Wiped {
    node: usize,
    drive: usize,
    identity: Json,
}

/// Waits until the set of a drive that is going to be wiped is healthy.
pub async fn before(shared: &Arc<Shared>, node: usize, drive: usize) -> Option<Wiped> {
    let begin = Instant::now();
    while begin.elapsed() < HEALTHY_WITHIN {
        let (identity, drives) = identity_and_set(shared, node, drive).await;
        if unhealthy(&drives).is_none() {
            return Some(Wiped { node, drive, identity });
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    None
}

/// Waits until a wiped drive is there again under a new identity and all drives are healthy; then no drive may
/// listen to who has missed that.
///
/// # Errors
/// What is missing after [`REBUILT_WITHIN`], or who listens.
pub async fn after(shared: &Arc<Shared>, secret: &str, wiped: &Wiped) -> Result<(), String> {
    let Wiped { node, drive, .. } = *wiped;
    let begin = Instant::now();
    let mut why = String::new();
    while begin.elapsed() < REBUILT_WITHIN {
        let (identity, drives) = identity_and_set(shared, node, drive).await;
        match unhealthy(&drives) {
            None if identity != wiped.identity => {
                shared.end_outage(Outage::Wiped(node, drive), NOTICED_WITHIN);
                let host = &shared.targets[0].host;
                match epochs::former_ones_are_refused(host, secret, &drives).await {
                    // Another fault has begun since the drives were listed, so ask again.
                    Err(error) if is_unreachable(&error) => why = format!("{error:#}"),
                    refused => return refused.map_err(|error| format!("after a wipe: {error:#}")),
                }
            }
            None => why = "it has its old identity".to_owned(),
            Some(cause) => why = cause,
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    let seconds = REBUILT_WITHIN.as_secs();
    Err(format!(
        "wiped drive {drive} of node {node} was not rebuilt and checked within {seconds} s: {why}"
    ))
}

fn is_unreachable(error: &anyhow::Error) -> bool {
    let class = error.downcast_ref().map(DriveError::class);
    matches!(class, Some(ErrorClass::Unavailable | ErrorClass::TimedOut))
}

/// A drive's identity and all drives of its set, as its node reports them.
async fn identity_and_set(shared: &Arc<Shared>, node: usize, drive: usize) -> (Json, Vec<Json>) {
    let mut drives = shared.admin_of(node - 1..node).drives(0).await;
    let url = format!("http://{}", shared.targets[node - 1].authority);
    let name = format!("/drive{drive}");
    let is_it = |row: &&Json| {
        row["node"] == url && row["path"].as_str().is_some_and(|path| path.ends_with(&name))
    };
    let found = drives.iter().find(is_it).cloned().unwrap_or_default();
    drives.retain(|row| row["set"] == found["set"]);
    (found["drive"].clone(), drives)
}

/// A drive that is not healthy, and why; `None` when all are.
pub(crate) fn unhealthy(drives: &[Json]) -> Option<String> {
    if drives.is_empty() {
        return Some("the node does not report its drives".to_owned());
    }
    let ill = drives.iter().find(|drive| drive["state"] != "healthy")?;
    Some(format!("{} is {}: {}", ill["path"], ill["state"], ill["detail"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: only all healthy is healthy. Method: answers with none, one ill, all well.
    #[test]
    fn only_all_healthy_is_healthy() {
        let drive = |state: &str| serde_json::json!({"path": "/d", "drive": "1", "state": state, "detail": ""});
        assert!(unhealthy(&[]).is_some());
        assert!(unhealthy(&[drive("healthy"), drive("rebuilding")]).is_some());
        assert!(unhealthy(&[drive("healthy"), drive("healthy")]).is_none());
    }
}
