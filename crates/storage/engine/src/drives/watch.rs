//! The health checks that a set's actor schedules: probes of drives that are down, and surveys of
//! those that are up. Both report what they find.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use holdfast_drive_api::{DriveError, DriveReply, DriveRequest};
use holdfast_types::{DriveCause, DriveState, ErrorClass};

use crate::task;

use super::{SetDrives, health::Wait, health_view::HealthEvent};

/// Starts queries of the drives that are up, to see whether each serves, is slow or is full.
pub(crate) fn survey(drives: &Arc<SetDrives>) {
    let mut nodes: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for slot in (0..usize::from(drives.n())).filter(|slot| !drives.health.is_down(*slot)) {
        nodes.entry(drives.slot(slot).node).or_default().push(slot);
    }
    for slots in nodes.into_values() {
        task::detach(survey_node(drives.clone(), slots));
    }
}

async fn survey_node(drives: Arc<SetDrives>, slots: Vec<usize>) {
    let batch = slots.iter().map(|slot| (drives.slot(*slot).drive, DriveRequest::Facts));
    // A prompt reply does not prove that a drive is healthy, because a `Facts` request needs no
    // device I/O.
    let call = drives.node_of(slots[0]).call(drives.deadline(Wait::Call), batch.collect());
    let answers = tokio::time::timeout(drives.deadline(Wait::Transport), call).await;
    for (slot, answer) in slots.into_iter().zip(answers.unwrap_or_default()) {
        drives.health.note_space(slot, &answer);
        if let Ok(DriveReply::Facts(facts)) = answer {
            drives.write_budget.note(slot, &facts);
            drives.restarts.note_open_count(facts.drive, facts.open_count);
            let is_suspect = facts.state == DriveState::Suspect;
            drives.observe(slot, HealthEvent::Surveyed { is_suspect });
            if !facts.state.serves() {
                // Without this, an idle node would not notice that a drive has stopped serving.
                drives.observe(slot, HealthEvent::Unavailable);
            }
        }
    }
}

/// Checks whether the drives that are down are back. The published drive health includes the result
/// when this returns.
pub(crate) async fn probe(drives: &SetDrives) {
    let down = (0..usize::from(drives.n())).filter(|slot| drives.health.is_down(*slot));
    // Each drive is reported on its own, so that hung drives do not delay one that is back.
    let refused = futures::future::join_all(down.map(|slot| probe_drive(drives, slot))).await;
    drives.has_refused_drive.store(refused.contains(&true), Relaxed);
    drives.flush_reports().await;
}

/// Probes one drive. Returns whether its node refuses to serve it because it has lost writes.
async fn probe_drive(drives: &SetDrives, slot: usize) -> bool {
    let timeout = drives.knobs.probe_every;
    let request = vec![(drives.slot(slot).drive, DriveRequest::Facts)];
    let call = tokio::time::timeout(timeout * 2, drives.node_of(slot).call(timeout, request));
    let reply = call.await.ok().and_then(|mut results| results.pop());
    match &reply {
        // A hung drive still replies to `Facts`, so a suspect drive does not count as healthy.
        Some(Ok(DriveReply::Facts(facts))) if facts.state == DriveState::Suspect => {}
        Some(Ok(DriveReply::Facts(facts))) if facts.state.serves() => {
            drives.restarts.note_open_count(facts.drive, facts.open_count);
            drives.observe(slot, HealthEvent::ProbedHealthy);
        }
        Some(Ok(_) | Err(DriveError::Failed { class: ErrorClass::Unavailable, .. })) => {
            drives.observe(slot, HealthEvent::ProbedAway);
        }
        _ => {}
    }
    matches!(reply, Some(Ok(DriveReply::Facts(it))) if it.cause == DriveCause::LostWrites)
}
