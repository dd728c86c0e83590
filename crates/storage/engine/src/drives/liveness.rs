//! The liveness probe. A node that says nothing at all is paused, or its machine is gone: it is asked for a sign of life that
//! costs its drives nothing.
//!
//! ```text
//! message --nothing for Wait::Sign--> Facts of its drives --nothing at all for as long--> all its drives are stuck
//!                                        |   `--no answer, but other bytes--> it is busy: wait again
//!                                        `--any answer--> it is there: its drives are slow, or hang (Wait::Stuck)
//! ```
//! Time counts while this process runs itself: on a machine with more work than processors the answer may have come, and its
//! reader waits for its turn. A node whose drives have all replied late just before is short of CPU
//! time rather than paused, and may be silent until [`Wait::Stuck`].
//!
//! Without the probe a writer that needs one of the node's drives would wait as long as for a device that may yet come back,
//! though the other drives could take the body in another shape.

use std::{sync::Arc, time::Duration};

use futures::StreamExt as _;
use holdfast_drive_api::DriveRequest;

use super::{SetDrives, health::Wait, progress, report::SetReport};

/// Asks the node of the drives in `slots` for a sign of life. If none comes, they are stuck.
pub(super) async fn probe(drives: Arc<SetDrives>, slots: Vec<usize>) {
    let first = slots[0];
    let asked = drives.slot(first).node;
    let batch = slots.iter().map(|slot| (drives.slot(*slot).drive, DriveRequest::Facts)).collect();
    // Any reply is a sign of life. Errors are reported by the requests that got them.
    let node = drives.node_of(first);
    let mut answers = node.ask(drives.deadline(Wait::Call), batch);
    let mut heard = node.heard();
    let interval = drives.deadline(Wait::Sign);
    let is_busy = slots.iter().all(|slot| progress::is_busy(&drives, *slot));
    let silence_max =
        if is_busy { drives.deadline(Wait::Stuck).saturating_sub(interval) } else { interval };
    let mut silence = Duration::ZERO;
    let is_gone = loop {
        if awake(interval, answers.next()).await.is_some() {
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
        drives.take_for_stuck(silent, "its node does not respond");
    }
    drives.report(SetReport::LivenessProbed { slot: first });
}

/// Returns once all drives in `slots` are stuck. It has their nodes probed, which streams do not.
pub(crate) async fn all_stuck(drives: &SetDrives, slots: &[usize]) {
    loop {
        tokio::time::sleep(drives.deadline(Wait::Sign)).await;
        let Some(&slot) = slots.iter().find(|slot| !drives.health.is_stuck(**slot)) else { return };
        drives.report(SetReport::Silent { slot });
    }
}

/// What comes of `future` within `wait`, of which only moments count in which this process runs: a process that was stopped, or
/// had no processor, goes on where it was.
async fn awake<T>(wait: Duration, mut future: impl Future<Output = T> + Unpin) -> Option<T> {
    const MOMENTS: u32 = 10;
    for _ in 0..MOMENTS {
        if let Ok(value) = tokio::time::timeout(wait / MOMENTS, &mut future).await {
            return Some(value);
        }
    }
    None
}
