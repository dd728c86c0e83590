//! When a set is compared, and by which node.
//!
//! The online nodes of a set have a fixed order. The first one starts a pass that is due and
//! becomes its *owner*. The others take over one after another if the stored record stops changing.
//! Ownership is not a lock, because every step of a pass is safe to repeat.

use std::{sync::Weak, time::Duration};

use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_register::HolderMask;
use holdfast_types::view::ComparisonView;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    background::COMPARISON,
    repair::comparison_record::{ComparisonRecord, PassRecord},
    set::{Set, actor::repairs::RepairJob},
    task,
};

use super::{
    Comparisons,
    pass::{ComparisonPass, unusable_slots},
    suspects::follow_scrubs,
};

const WEEK_SECONDS: u64 = 7 * 86_400;

/// A set that was never compared waits this long after the node's start, so that the first pass
/// does not run into the restarts of an upgrade.
const FIRST_AFTER_SECONDS: u64 = 3_600;

/// If a pass needs repeating, the next one waits this many times the duration of that pass.
const REPEAT_FACTOR: u64 = 10;

const REPEAT_SECONDS_MIN: u64 = 60;

/// A drive's return causes a pass only after no drive has returned for this long. Restarts in quick
/// succession thus cause only one pass.
const AFTER_RETURN_SECONDS: u64 = 60;

/// A request this soon after the start of a pass may be a duplicate, because one `heal start`
/// command is assumed to reach all nodes within this time.
const DUPLICATE_SECONDS: u64 = 30;

/// How often a node reads the set's [`ComparisonRecord`].
const POLL_EVERY: Duration = Duration::from_secs(10);

/// A node waits this long for each node ahead of it before it takes over. A working owner stores
/// its progress several times within this period.
const TAKEOVER_AFTER: Duration = Duration::from_secs(30);

/// The schedule of one set on one node.
pub(super) struct ComparisonSchedule {
    comparisons: Weak<Comparisons>,
    set: usize,
    started_at: u64,
    /// The value that is published in `Comparisons::returned_at`.
    returned_at: u64,
    unusable: Vec<usize>,
    next_poll: Instant,
    /// The record as last seen while a pass was due, and the monotonic time since which it has been
    /// unchanged.
    waiting: Option<(ComparisonRecord, u64)>,
    last_poll: Result<(), StoreError>,
}

#[dyn_async]
impl RepairJob for ComparisonSchedule {
    fn name(&self) -> &'static str {
        COMPARISON
    }

    async fn pass(&mut self, _: bool) -> Result<(), StoreError> {
        let Some(comparisons) = self.comparisons.upgrade() else { return Ok(()) };
        let set = &comparisons.sets.every()[self.set].for_repair();
        self.note_returns(set);
        // While a drive is unusable, its return is still to come.
        let returned_at = if self.unusable.is_empty() { self.returned_at } else { u64::MAX };
        comparisons.returned_at.lock().insert(set.index(), returned_at);
        let is_requested = comparisons.known(set).is_some_and(|record| record.requested);
        let is_poll_due = is_requested || task::until(self.next_poll).is_zero();
        let is_paused =
            comparisons.throttle.pause_and_limit().0 || comparisons.throttle.is_suspended();
        if is_paused || !set.drives.is_active() || !set.drives.is_writable() {
            self.last_poll = Ok(());
        } else if is_poll_due {
            self.next_poll = task::after(POLL_EVERY);
            self.last_poll = self.poll(&comparisons, set).await;
        }
        self.last_poll.clone()
    }
}

impl ComparisonSchedule {
    pub(super) fn new(comparisons: Weak<Comparisons>, set: &Set) -> Self {
        let started_at = now_seconds(set);
        let next_poll = task::after(POLL_EVERY);
        Self {
            comparisons,
            set: set.index().get(),
            started_at,
            returned_at: started_at,
            unusable: Vec::new(),
            next_poll,
            waiting: None,
            last_poll: Ok(()),
        }
    }

    fn note_returns(&mut self, set: &Set) {
        let before = std::mem::replace(&mut self.unusable, unusable_slots(set));
        let now = now_seconds(set);
        if now < self.returned_at || before.iter().any(|slot| !self.unusable.contains(slot)) {
            self.returned_at = now;
        }
    }

    async fn poll(&mut self, comparisons: &Comparisons, set: &Set) -> Result<(), StoreError> {
        let node = comparisons.sets.local_name();
        let nodes = online_nodes(set);
        let Some(rank) = nodes.iter().position(|it| *it == node) else { return Ok(()) };
        let seen = comparisons.read(set).await?;
        // Watching the scrubs of drives with corrupt shards (see `suspects`) is the first node's
        // job. While a pass is running, that node may be busy with the pass, so all nodes do it.
        if rank == 0 || seen.current.is_some() {
            Box::pin(follow_scrubs(set, &seen, HolderMask::default())).await?;
        }
        if !self.is_due(set, &seen) {
            self.waiting = None;
            return Ok(());
        }
        let nodes_before = match seen.current.as_ref().map(|pass| &pass.totals.node) {
            Some(owner) if *owner == node => 0,
            Some(owner) if nodes.contains(owner) => rank + 1,
            _ => rank,
        };
        if self.unchanged_for(set, &seen) < TAKEOVER_AFTER * nodes_before as u32 {
            return Ok(());
        }
        let claim = |record: &mut ComparisonRecord| {
            if *record == seen {
                let mut pass = record.current.take().unwrap_or_else(|| start_pass(set, record));
                pass.totals.node.clone_from(&node);
                record.current = Some(pass);
            }
        };
        let claimed = ComparisonRecord::update(set, &claim).await?.current;
        let Some(pass) = claimed.filter(|pass| pass.totals.node == node) else { return Ok(()) };
        let Comparisons { quarantine, throttle, .. } = comparisons;
        ComparisonPass { set, quarantine, throttle, progress: Mutex::new(pass) }.run().await
    }

    fn is_due(&self, set: &Set, record: &ComparisonRecord) -> bool {
        if record.requested || record.current.is_some() {
            return true;
        }
        // A time far in the future comes from a wrong clock, and must not postpone the pass.
        let since = |time: u64| now_seconds(set).abs_diff(time);
        let Some(PassRecord { totals: last, .. }) = &record.last else {
            return since(self.started_at) >= FIRST_AFTER_SECONDS;
        };
        let is_outdated =
            last.started_at < self.returned_at && since(self.returned_at) >= AFTER_RETURN_SECONDS;
        let may_change = is_outdated
            || last.degraded + last.unrecoverable > 0
            || unusable_slots(set).len() < last.drives_unseen as usize;
        let took = last.finished_at.saturating_sub(last.started_at);
        let repeat_after = took.saturating_mul(REPEAT_FACTOR).max(REPEAT_SECONDS_MIN);
        since(last.started_at) >= WEEK_SECONDS
            || (may_change && since(last.finished_at) >= repeat_after)
    }

    fn unchanged_for(&mut self, set: &Set, record: &ComparisonRecord) -> Duration {
        let now = set.drives.clock.monotonic_micros();
        self.waiting.take_if(|(known, _)| known != record);
        let (_, since) = self.waiting.get_or_insert_with(|| (record.clone(), now));
        Duration::from_micros(now.saturating_sub(*since))
    }
}

/// Whether `node` should ignore a request for a pass. `heal start` is sent to every node, but
/// should cause only one pass. The set's first node therefore always requests a pass, and the other
/// nodes do so only if no pass has just started.
pub(super) fn is_duplicate_request(set: &Set, node: &str, record: &ComparisonRecord) -> bool {
    let mut passes = record.current.iter().chain(&record.last);
    passes.any(|pass| now_seconds(set).abs_diff(pass.totals.started_at) < DUPLICATE_SECONDS)
        && online_nodes(set).first().is_some_and(|first| first != node)
}

fn start_pass(set: &Set, record: &mut ComparisonRecord) -> PassRecord {
    record.requested = false;
    let parity = set.quorum().parity().into();
    let mut totals = ComparisonView {
        started_at: now_seconds(set),
        spare_shards: parity,
        spare_shards_found: parity,
        ..ComparisonView::default()
    };
    if let Some(last) = record.last.as_ref().filter(|last| last.is_continued) {
        totals.spare_shards_found = last.totals.spare_shards_found;
        totals.shards_sampled = last.totals.shards_sampled;
        totals.shards_corrupt = last.totals.shards_corrupt;
        totals.healed = last.totals.healed;
        totals.removed = last.totals.removed;
    }
    PassRecord { totals, ..PassRecord::default() }
}

/// The nodes with online drives in the set. Each set starts at another slot, to spread the work.
fn online_nodes(set: &Set) -> Vec<String> {
    let drives = &set.drives;
    let n = usize::from(drives.n());
    let mut nodes = Vec::new();
    for slot in (0..n).map(|offset| (offset + set.index().get()) % n) {
        let node = drives.node_of(slot).name().to_owned();
        if !drives.health.is_down(slot) && !nodes.contains(&node) {
            nodes.push(node);
        }
    }
    nodes
}

fn now_seconds(set: &Set) -> u64 {
    set.drives.clock.wall_micros() / 1_000_000
}
