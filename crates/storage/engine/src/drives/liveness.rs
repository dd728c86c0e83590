//! The liveness probe, which detects a node that is paused or whose machine is gone. It requests
//! the status (`Facts`) of the node's drives, which takes no drive I/O. The drives of a silent node
//! become *stuck*: requests leave them out until a health check finds them healthy.
//!
//! ```text
//! no reply for Wait::Liveness --> request Facts --no bytes for as long--> all its drives are stuck
//!                                    |   `--no reply, but other bytes--> it is busy: wait again
//!                                    `--any reply--> it is alive: its drives are slow, or hang
//! ```
//!
//! Time counts only while this process runs, because on an overloaded machine the reply may have
//! arrived without being read yet. If all of a node's drives have recently replied late, the node
//! is taken to be short of CPU time rather than paused, and may stay silent until [`Wait::Stuck`].
//!
//! Without the probe, a writer would wait for a paused or dead node as long as for a slow device,
//! although the writer could encode the body for the other drives.

use std::{sync::Arc, time::Duration};

use futures::StreamExt as _;
use holdfast_drive_api::DriveRequest;

use super::{SetDrives, health::Wait, report::SetReport, stall_watch};

/// Probes the node of the drives in `slots`. If it stays silent, they are reported as stuck.
pub(super) async fn probe(drives: Arc<SetDrives>, slots: Vec<usize>) {
    let first = slots[0];
    let asked = drives.slot(first).node;
    let batch = slots.iter().map(|slot| (drives.slot(*slot).drive, DriveRequest::Facts)).collect();
    // Any reply is a sign of life. Errors are reported by the requests that got them.
    let node = drives.node_of(first);
    let mut answers = node.ask(drives.deadline(Wait::Call), batch);
    let mut heard = node.heard();
    let interval = drives.deadline(Wait::Liveness);
    let is_busy = slots.iter().all(|slot| stall_watch::is_busy(&drives, *slot));
    let silence_max =
        if is_busy { drives.deadline(Wait::Stuck).saturating_sub(interval) } else { interval };
    let mut silence = Duration::ZERO;
    let is_gone = loop {
        if timeout_while_running(interval, answers.next()).await.is_some() {
            break false;
        }
        let before = std::mem::replace(&mut heard, node.heard());
        let is_silent = heard.is_some() && heard == before;
        silence = if is_silent { silence + interval } else { Duration::ZERO };
        if is_silent && silence >= silence_max {
            break true;
        }
    };
    if is_gone {
        // A drive may have been replaced by one of another node meanwhile.
        let silent = slots.into_iter().filter(|slot| drives.slot(*slot).node == asked);
        drives.report_stuck(silent, "its node does not respond");
    }
    drives.report(SetReport::LivenessProbed { slot: first });
}

/// Returns once all drives in `slots` are stuck. Meanwhile it requests liveness probes of their
/// nodes, because a caller that waits on a stream triggers none.
pub(crate) async fn all_stuck(drives: &SetDrives, slots: &[usize]) {
    loop {
        tokio::time::sleep(drives.deadline(Wait::Liveness)).await;
        let Some(&slot) = slots.iter().find(|slot| !drives.health.is_stuck(**slot)) else { return };
        drives.report(SetReport::Silent { slot });
    }
}

/// The output of `future`, or `None` after `wait`. The wait is split into short timeouts, so that a
/// period in which this process was stopped or had no CPU uses up only one of them.
async fn timeout_while_running<T>(
    wait: Duration,
    mut future: impl Future<Output = T> + Unpin,
) -> Option<T> {
    const MOMENTS: u32 = 10;
    for _ in 0..MOMENTS {
        if let Ok(value) = tokio::time::timeout(wait / MOMENTS, &mut future).await {
            return Some(value);
        }
    }
    None
}
