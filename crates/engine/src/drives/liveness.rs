//! The liveness probe. A node that says nothing at all is paused, or its machine is gone: it is asked for a sign of life that
//! costs its drives nothing.
//!
//! ```text
//! message --nothing for Wait::Sign--> Facts of its drives --nothing at all for as long--> all its drives are stuck
//!                                        |   `--no answer, but other bytes--> it is busy: wait again
//!                                        `--any answer--> it is there: its drives are slow, or hang (Wait::Stuck)
//! ```
//! Time counts while this process runs itself: on a machine with more work than processors the answer may have come, and its
//! reader waits for its turn.
//!
//! Without the probe a writer that needs one of the node's drives would wait as long as for a device that may yet come back,
//! though the other drives could take the body in another shape.

use std::{sync::Arc, time::Duration};

use futures::StreamExt as _;
use holdfast_drive_api::DriveRequest;

use crate::task;

use super::{SetDrives, health::Wait};

/// Asks the node of the drive in `slot` for a sign of life, unless that is under way; if none comes, its drives are stuck.
pub(super) fn probe(drives: &Arc<SetDrives>, slot: usize) {
    let asked = drives.slot(slot).node;
    let is_there = |slot: &usize| drives.slot(*slot).node == asked && !drives.health.is_down(*slot);
    let slots: Vec<usize> = (0..usize::from(drives.n())).filter(is_there).collect();
    let Some(first) = slots.first().copied() else { return };
    if !drives.health.begin_asking(first) {
        return;
    }
    let drives = Arc::clone(drives);
    task::detach(async move {
        let batch = slots.iter().map(|s| (drives.slot(*s).drive, DriveRequest::Facts)).collect();
        // Whatever comes, errors too, is learnt from by those who sent the node something: here any answer is a sign.
        let node = drives.node_of(first);
        let mut answers = node.ask(drives.deadline(Wait::Call), batch);
        let mut heard = node.heard();
        let is_gone = loop {
            if awake(drives.deadline(Wait::Sign), answers.next()).await.is_some() {
                break false;
            }
            let before = std::mem::replace(&mut heard, node.heard());
            if heard.is_some() && heard == before {
                break true;
            }
        };
        if is_gone {
            // A drive may have been replaced by one of another node meanwhile.
            let silent = slots.into_iter().filter(|slot| drives.slot(*slot).node == asked);
            drives.take_for_stuck(silent, "its node does not respond");
        }
        drives.health.end_asking(first);
    });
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
