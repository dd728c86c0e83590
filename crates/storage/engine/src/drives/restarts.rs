//! Tracks restarts of a set's drives, because writes need an extra read shortly after one.
//!
//! Just after a restart, ballots are ahead of the clocks, so a writer's first ballot can be below
//! that of the key's previous write. If another drive stops at that moment, the replies look as if
//! the new write had been chosen and then replaced. A restarted drive no longer has the in-memory
//! state that would rule this out. Writers therefore read the key's ballots first, and pick a
//! higher one. No guarantee depends on this read.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use holdfast_drive_api::{DriveError, DriveReply};
use holdfast_types::{BucketStamp, DriveId, HybridTime, limits, seam::Clock};
use parking_lot::Mutex;

use super::{SetDrives, health::Wait, messages::Calls, placement::Route, read_query::ReadQuery};

/// How long a restart counts as recent: twice the limit on clock skew. A drive's in-memory state
/// covers only ballots whose time is at least that limit after its restart. A writer's clock may
/// also be behind by that limit.
const RECENT_MICROS: u64 = 2 * limits::CLOCK_SKEW_MICROS_MAX;

/// The restarts of a set's drives that this process has noticed.
pub(crate) struct Restarts {
    clock: Arc<dyn Clock>,
    open_counts: Mutex<BTreeMap<DriveId, u64>>,
    /// The time until which the last restart counts as recent, on the monotonic clock.
    recent_until_micros: AtomicU64,
}

impl Restarts {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, open_counts: Mutex::default(), recent_until_micros: AtomicU64::new(0) }
    }

    /// Notes a restart if the drive's open count has risen. A new process does not know when a
    /// drive last restarted, so it treats any count above 1 as a recent restart.
    pub(crate) fn note_open_count(&self, drive: DriveId, count: u64) {
        let mut counts = self.open_counts.lock();
        let known = counts.entry(drive).or_insert(1);
        if count > *known {
            *known = count;
            let until = self.clock.monotonic_micros() + RECENT_MICROS;
            self.recent_until_micros.store(until, Relaxed);
        }
    }

    pub(crate) fn is_recent(&self) -> bool {
        self.clock.monotonic_micros() < self.recent_until_micros.load(Relaxed)
    }
}

/// For each drive that replies in time, the time that a ballot for the key has to exceed.
pub(crate) async fn read_bounds(
    drives: &Arc<SetDrives>,
    scope: BucketStamp,
    route: &Route,
) -> Vec<HybridTime> {
    let query = ReadQuery { scope, route: route.clone(), version: None, inline: false };
    let requests = drives.up(route).into_iter().map(|shard| (shard, query.request(drives)));
    let mut calls = Calls::default();
    drives.send(route, 0, requests.collect(), &mut calls);
    let mut bounds = Vec::new();
    let mut refusals = 0;
    let mut wait = drives.deadline(Wait::Liveness);
    while let Some((_, results)) = calls.next_within(wait).await {
        for (_, result) in results {
            match result {
                Ok(DriveReply::View { view, .. }) => {
                    bounds.push(view.highest.max(view.promise).time);
                }
                Err(DriveError::Refused { .. }) => refusals += 1,
                _ => {}
            }
        }
        if bounds.len() + refusals >= usize::from(drives.quorum.write()) {
            wait = drives.knobs.ack_grace;
        }
    }
    bounds
}
