//! Distinguishes a busy drive from a stuck one.
//!
//! A late reply says nothing about the device: the drive may be working for other nodes, or either
//! node may lack CPU time. While a request is late, this module therefore queries the drive's node
//! for how long the device has completed no I/O. The drive is stuck when that time reaches
//! [`Wait::Stuck`], and later requests then leave it out.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use holdfast_drive_api::{DriveReply, DriveRequest, DriveResult};
use holdfast_types::{DriveState, ErrorClass, quorum::DRIVES_MAX};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::task;

use super::{SetDrives, health::Wait, report::SetReport};

/// A drive is watched for as long as one of these exists.
pub(super) struct StallWatch;

/// The state of late drives, by slot.
#[derive(Default)]
pub(super) struct LateDrives {
    watches: Mutex<[Weak<StallWatch>; DRIVES_MAX as usize]>,
    /// Until when the drive counts as busy, on the monotonic clock.
    busy_until_micros: [AtomicU64; DRIVES_MAX as usize],
}

/// Watches a drive that is late. All requests that wait for it share one watch.
pub(super) fn watch(drives: &Arc<SetDrives>, slot: usize) -> Arc<StallWatch> {
    let mut watches = drives.late.watches.lock();
    watches[slot].upgrade().unwrap_or_else(|| {
        let watch = Arc::new(StallWatch);
        watches[slot] = Arc::downgrade(&watch);
        task::detach(check_progress(drives.clone(), slot, Arc::downgrade(&watch)));
        watch
    })
}

/// Notes that a drive has completed a request, but late.
pub(super) fn note_busy(drives: &SetDrives, slot: usize) {
    let until = drives.clock.monotonic_micros() + drives.deadline(Wait::Call).as_micros() as u64;
    drives.late.busy_until_micros[slot].fetch_max(until, Relaxed);
}

/// Whether a drive has completed a late request within the last [`Wait::Call`].
pub(super) fn is_busy(drives: &SetDrives, slot: usize) -> bool {
    drives.clock.monotonic_micros() < drives.late.busy_until_micros[slot].load(Relaxed)
}

/// Polls a late drive while it is watched, and reports it if it is stuck. This starts
/// [`Wait::Liveness`] after the first late request was sent.
async fn check_progress(drives: Arc<SetDrives>, slot: usize, watch: Weak<StallWatch>) {
    let interval = drives.deadline(Wait::Liveness);
    let limit = drives.deadline(Wait::Stuck);
    let begun = task::after(Duration::ZERO);
    while watch.strong_count() > 0 {
        let mut pause = interval;
        if !drives.health.is_stuck(slot) {
            let reply = ask_facts(&drives, slot).await;
            let late_for = task::after(interval) - begun;
            match stalled_for(&drives, slot, &reply).unwrap_or(late_for) {
                stalled if stalled < limit => pause = pause.min(limit.saturating_sub(stalled)),
                _ if watch.strong_count() == 0 => return,
                _ => drives.report_stuck([slot].into_iter(), "its device completes no I/O"),
            }
        }
        sleep(pause).await;
    }
}

/// Requests the drive's status report, its *facts*. While the reply is late, this asks for a
/// liveness probe of the node and repeats the request. Repeating helps if the drive's lock hangs:
/// the first request then waits for the lock, but the node answers a later request with an error.
async fn ask_facts(drives: &SetDrives, slot: usize) -> DriveResult {
    let mut calls = FuturesUnordered::new();
    loop {
        let request = vec![(drives.slot(slot).drive, DriveRequest::Facts)];
        let call = drives.node_of(slot).call(drives.deadline(Wait::Call), request);
        calls.push(timeout(drives.deadline(Wait::Transport), call));
        if let Ok(Some(replies)) = timeout(drives.deadline(Wait::Liveness), calls.next()).await {
            let reply = replies.ok().and_then(|mut replies| replies.pop());
            return reply.unwrap_or_else(|| drives.silence(slot));
        }
        drives.report(SetReport::Silent { slot });
    }
}

/// For how long the device has completed no I/O. Returns `None` if the device seems to hang but no
/// duration is reported, and the caller then uses the time that requests have waited. The device
/// seems to hang if the request for the facts timed out, or if its node reports an unhealthy drive
/// that it cannot reach. The exception is a drive that [`is_busy`].
fn stalled_for(drives: &SetDrives, slot: usize, reply: &DriveResult) -> Option<Duration> {
    let seems_hung = match reply {
        Ok(DriveReply::Facts(facts)) => match facts.device.stalled_micros {
            Some(micros) => return Some(Duration::from_micros(micros)),
            None => facts.state != DriveState::Healthy,
        },
        Ok(_) => false,
        Err(error) => error.class() == ErrorClass::TimedOut,
    };
    (!seems_hung || is_busy(drives, slot)).then_some(Duration::ZERO)
}
