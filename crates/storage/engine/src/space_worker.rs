//! Enforces the rule for space (`overview::reserve`) on this process's clients. The worker sends no
//! requests unless a move is in progress, or a set that is more than half full needs re-encoding.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_types::view::{ClusterView, SetView};

use crate::{drives::write_budget::WriteLimit, overview::Overview, set::Set};

/// How often the sets are measured.
const MEASURE_EVERY: Duration = Duration::from_secs(1);

/// A move ignores its rate limit while clients may write less than a source's size divided by this.
const URGENT_FREE_DIVISOR: u64 = 20;

pub(crate) fn start(overview: &Arc<Overview>) {
    let changes = overview.sets.changes.subscribe();
    let worker = SpaceWorker { overview: Arc::downgrade(overview), changes };
    overview.sets.seams.runner.start_after_pause(worker);
}

/// Sets how many bytes each set accepts from clients until the next call (INV-SPACE-2).
pub(crate) async fn measure(overview: &Overview) {
    let Overview { sets, moves, .. } = overview;
    let needs = moves.read_needs().await;
    let layout = sets.layout();
    let is_watched = |set: &Set| {
        let lacks_drives = set.drives.health.down_count() > 0;
        needs.is_some()
            || layout.widening().is_some()
            || set.drives.write_budget.may_need_reserve(lacks_drives)
    };
    let view = match sets.all().iter().any(is_watched) {
        true => overview.drives().await,
        false => ClusterView::default(),
    };
    let nodes = view.nodes.len().max(1) as u64;
    let mut is_urgent = false;
    for set in sets.all() {
        let shown = view.sets.iter().find(|it| it.set == u32::from(set.index().0));
        let limit = shown.filter(|_| is_watched(set)).and_then(|shown| {
            let writable = shown.space.writable_bytes?;
            let drains = |pool| needs.is_some_and(|it| it.drains(layout, pool));
            let pool = shown.pool as usize;
            // Each window of a widening frees space on the disks of both pools.
            let is_draining = drains(pool) || layout.disk_partner(pool).is_some_and(drains);
            is_urgent |=
                drains(pool) && writable < usable_bytes(&view, shown) / URGENT_FREE_DIVISOR;
            let bytes = writable / u64::from(set.quorum().data());
            Some(WriteLimit { bytes, share: bytes / nodes, is_draining })
        });
        set.drives.write_budget.reset(limit);
    }
    moves.set_urgent(is_urgent);
}

fn usable_bytes(view: &ClusterView, set: &SetView) -> u64 {
    let drives = view.drives.iter().filter(|drive| drive.set == set.set);
    let smallest = drives.map(|drive| drive.space().shard_space_bytes()).min();
    smallest.unwrap_or_default().saturating_mul(set.quorum().data().into())
}

struct SpaceWorker {
    overview: Weak<Overview>,
    changes: tokio::sync::watch::Receiver<u64>,
}

#[dyn_async]
impl Worker for SpaceWorker {
    fn name(&self) -> &'static str {
        "move-space"
    }

    fn pause(&self) -> Duration {
        MEASURE_EVERY
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        if let Some(overview) = self.overview.upgrade() {
            measure(&overview).await;
        }
        Ok(())
    }

    /// A new goal triggers a measurement at once, so that writes to a full set start to wait for
    /// space instead of being refused.
    async fn wait_for_trigger(&mut self) {
        let _ = self.changes.changed().await;
    }

    fn is_finished(&self) -> bool {
        self.overview.strong_count() == 0
    }
}
