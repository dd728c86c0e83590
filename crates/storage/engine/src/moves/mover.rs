//! [`Mover`]: moves a *subject*, a bucket or the registry, one window at a time. Each step reads
//! the subject's record, does the work that the window's state calls for, and writes the next state
//! on condition that the record is unchanged.
//!
//! A *window* is a range of keys. The parent module describes its steps: open, copy, freeze, hand
//! over, clear and close. A *task* is a piece of a window that any node may copy. A key is *left
//! behind* if it stays in the source when its window is handed over.
//!
//! A crash at any point leaves a state that the next mover can take over. That mover copies the
//! window again, but reuses the verified parts of objects whose copy was not finished.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_engine_api::StoreError;
use holdfast_register::bucket::{KeyRange, MoveWindow, Ownership, WindowState};
use holdfast_types::{
    HybridTime, OperationId,
    sabotage::{Bug, planted},
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{set::registry::freeze_limit, task};

use super::{
    Moves, behind,
    claim::MoveLease,
    copy::PassKind,
    ledger::{CopyLedger, PassOutcome},
    loss,
    pass::Pass,
    plan, sharing,
    subject::{MoveSubject, SubjectRecord},
    tasks,
    window_space::NoWindow,
    window_stamp::WindowStamp,
};

/// The most passes over a window before it is frozen, however much the last one had to copy.
const PASSES_MAX: u32 = 4;

/// A pass that takes at most this long leaves little for the freeze to copy.
const SHORT_PASS: Duration = Duration::from_millis(500);

/// The number of steps of one window that may fail before the mover leaves the subject to a later
/// mover.
const FAILURES_MAX: u32 = 6;

/// The wait after a step has failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// The mover of one bucket, or of the registry.
pub(super) struct Mover<'a> {
    moves: &'a Moves,
    subject: &'a MoveSubject,
    claim: &'a Arc<MoveLease>,
    goal: u32,
    id: OperationId,
    ledger: Arc<Mutex<CopyLedger>>,
    /// The mover ID under which other nodes may have copied for this window. Before the mover
    /// writes anything outside a task, it takes the window over under a new ID (INV-MOVE-8).
    shared_id: Option<OperationId>,
    /// For each source map, the first key at which its next window can begin. `None` once there are
    /// no more keys to try.
    cursors: BTreeMap<u32, Option<Bytes>>,
    /// Keys that were left behind twice because clients kept changing them. Each gets its own
    /// window.
    busy_keys: Vec<Bytes>,
    /// The last window that this mover has planned from its position in `cursors`.
    opened: Option<KeyRange>,
    /// When this mover began.
    since: HybridTime,
    /// Below this key, there is no need to look for clients that write new keys in ascending order
    /// (see `plan::range_ahead`).
    bounded_until: Bytes,
    /// The earliest time for the next window. Windows are spaced out, because each of their steps
    /// makes every gateway read the record.
    next_window_at: Instant,
    /// Steps that have failed since the last window was cleared.
    failures: u32,
}

impl<'a> Mover<'a> {
    pub(super) fn new(
        moves: &'a Moves,
        subject: &'a MoveSubject,
        claim: &'a Arc<MoveLease>,
        goal: u32,
    ) -> Self {
        Self {
            moves,
            subject,
            claim,
            goal,
            id: moves.sets.draw_operation(),
            ledger: Arc::default(),
            shared_id: None,
            cursors: BTreeMap::new(),
            busy_keys: Vec::new(),
            opened: None,
            since: HybridTime::from_micros(moves.sets.now_micros()),
            bounded_until: Bytes::new(),
            next_window_at: task::after(Duration::ZERO),
            failures: 0,
        }
    }

    /// Goes over the subject's keys once. On success no window is open.
    pub(super) async fn run(mut self) -> Result<(), StoreError> {
        loop {
            match self.step().await {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                Err(error) if self.failures >= FAILURES_MAX => return Err(error),
                // The record has changed, and the next step starts from the new one.
                Err(StoreError::BucketChanged { .. } | StoreError::SetChanged { .. }) => {
                    tokio::time::sleep(self.moves.sets.seams.knobs.young_writer).await;
                }
                Err(error) => {
                    tracing::info!(bucket = self.subject.name(), %error, "a move's step failed");
                    self.failures += 1;
                    tokio::time::sleep(FAILURE_PAUSE).await;
                }
            }
        }
    }

    /// Takes one step, and returns whether another one follows.
    async fn step(&mut self) -> Result<bool, StoreError> {
        let Some(placed) = self.subject.read(self.moves).await? else { return Ok(false) };
        let ownership = &placed.ownership;
        let next = match ownership.window() {
            None => self.open(&placed).await?,
            Some(window) if window.mover != self.id => Some(self.take_over(ownership).await?),
            Some(window) => {
                let window_stamp = WindowStamp::new(self.moves, self.subject, placed.stamp, window);
                Some(match window.state {
                    WindowState::Copying => self.copy(&placed, &window_stamp).await?,
                    WindowState::Frozen => self.hand_over(&placed, &window_stamp).await?,
                    WindowState::Clearing => self.clear(&placed, &window_stamp).await?,
                })
            }
        };
        let Some(next) = next else { return Ok(false) };
        self.subject.change(self.moves, &placed, next).await?;
        Ok(true)
    }

    /// The subject's ownership with the next window opened; `None` if there is none to open.
    async fn open(&mut self, placed: &SubjectRecord) -> Result<Option<Ownership>, StoreError> {
        let Self { moves, subject, claim, goal, .. } = *self;
        if claim.must_stop() {
            return Ok(None);
        }
        self.ledger = Arc::default();
        self.shared_id = None;
        if let Some(key) = self.busy_keys.pop().filter(|key| placed.ownership.map_of(key) < goal) {
            tokio::time::sleep(moves.sets.seams.knobs.window_every).await;
            return Ok(placed.ownership.opened(KeyRange::single(&key), goal, self.id));
        }
        while let Some((range, from)) = subject.next_range(&placed.ownership, goal, &self.cursors) {
            if subject.places_alike(moves, from, goal) {
                return Ok(placed.ownership.relabelled(&KeyRange { end: None, ..range }, goal));
            }
            let first = range.start.clone();
            let planned = match subject {
                MoveSubject::Bucket { .. } => {
                    tokio::time::sleep_until(self.next_window_at).await;
                    self.plan(placed, range, from).await
                }
                MoveSubject::Registry => Ok(range),
            };
            match planned {
                Ok(window) => {
                    self.next_window_at = task::after(moves.sets.seams.knobs.window_every);
                    return Ok(placed.ownership.opened(window, goal, self.id));
                }
                // In a widening, moving the other keys usually frees the space for this one.
                Err(NoWindow::LargeKey(message)) => {
                    claim.add_blocker(&first, &message, true);
                    self.cursors.insert(from, KeyRange::single(&first).end);
                }
                Err(NoWindow::Failed(StoreError::Full { message })) => {
                    claim.add_blocker(b"", &message, true);
                    break;
                }
                Err(NoWindow::Failed(error)) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Picks the keys of the next window. `range` is the first range that has to move.
    async fn plan(
        &mut self,
        placed: &SubjectRecord,
        range: KeyRange,
        from: u32,
    ) -> Result<KeyRange, NoWindow> {
        let Self { moves, claim, goal, since, .. } = *self;
        claim.set_position(&range.start);
        let fit = |range| plan::next_window(moves, claim, placed, range, (from, goal));
        let mut window = fit(range.clone()).await?;
        // Ranges that were left behind are small, and there may be thousands of them. One window
        // should therefore cover as many as fit.
        let trimmed = |range: KeyRange| {
            let last = placed.ownership.ranges_of(from, &range).last();
            KeyRange { end: last.and_then(|last| last.end), ..range }
        };
        let all = trimmed(KeyRange { start: range.start.clone(), end: None });
        if window == range && all != range {
            window = trimmed(fit(all).await?);
        }
        self.opened = Some(window.clone());
        let is_unbounded = |end: &Bytes| range.contains(end) && *end >= self.bounded_until;
        let Some(start) = window.end.clone().filter(is_unbounded) else { return Ok(window) };
        let source = moves.buckets.sets_in([from])[0];
        let rest = KeyRange { start, end: range.end };
        let Some(ahead) = plan::range_ahead(source, placed.stamp, rest, since).await? else {
            return Ok(window);
        };
        self.bounded_until = ahead.start.clone();
        Ok(if ahead.contains(&ahead.start) { ahead } else { window })
    }

    async fn take_over(&mut self, ownership: &Ownership) -> Result<Ownership, StoreError> {
        let is_own = ownership.window().map(|window| window.mover) == self.shared_id;
        if self.claim.is_outdated() && !is_own {
            let message = "a newer command has replaced this move".to_owned();
            return Err(StoreError::Overloaded { message });
        }
        self.claim.renew().await?;
        if !is_own {
            self.ledger = Arc::default();
            self.shared_id = None;
        }
        Ok(ownership.taken_over(self.id).expect("there is a window"))
    }

    /// Copies the window and freezes it. If the window is worth sharing, all nodes copy it instead,
    /// and the mover then takes it over under a new ID. If the move has to stop, the window is
    /// given up.
    async fn copy(
        &mut self,
        placed: &SubjectRecord,
        window_stamp: &Arc<WindowStamp>,
    ) -> Result<Ownership, StoreError> {
        // Confirm the lease after the window was opened and before any copy, because the purger of
        // tombstones finds open windows through the leases (INV-MOVE-4).
        self.claim.renew().await?;
        let ownership = &placed.ownership;
        self.ledger.lock().ownership_before = Some(ownership.clone());
        let given_up = || ownership.given_up().expect("the window is being copied");
        if window_stamp.window.to != self.goal || self.must_give_up() {
            return Ok(given_up());
        }
        window_stamp.install().await?;
        let is_new = self.shared_id.is_none() && self.ledger.lock().synced.is_empty();
        let tasks = match is_new {
            true => sharing::split(self.pass(placed, window_stamp, PassKind::First)).await?,
            false => Vec::new(),
        };
        if tasks.is_empty() {
            let is_copied =
                self.unless_stopped(window_stamp, self.copy_alone(placed, window_stamp)).await?;
            return Ok(ownership.frozen().filter(|_| is_copied).unwrap_or_else(given_up));
        }
        self.shared_id = Some(self.id);
        self.id = self.moves.sets.draw_operation();
        let shared =
            sharing::copy_together(self.pass(placed, window_stamp, PassKind::First), tasks);
        let outcome = self.unless_stopped(window_stamp, Box::pin(shared)).await;
        if let Err(error) =
            outcome.and(tasks::remove_all(self.moves, Some(self.subject.name())).await)
        {
            tracing::info!(bucket = self.subject.name(), %error, "shared copying ended early");
        }
        Ok(ownership.taken_over(self.id).expect("there is a window"))
    }

    /// Copies the window without other nodes. Repeats the pass until one is short enough for a
    /// freeze, at most [`PASSES_MAX`] times.
    async fn copy_alone(
        &self,
        placed: &SubjectRecord,
        window_stamp: &Arc<WindowStamp>,
    ) -> Result<(), StoreError> {
        for _ in 0..PASSES_MAX {
            let short = task::after(SHORT_PASS);
            // The registry is small, and no rate limit applies to it.
            let is_first = !self.ledger.lock().is_copied_once && self.subject.is_bucket();
            let kind = if is_first { PassKind::First } else { PassKind::CatchUp };
            self.pass(placed, window_stamp, kind).copy().await?;
            self.ledger.lock().is_copied_once = true;
            if !task::until(short).is_zero() {
                break;
            }
        }
        // INV-MOVE-9: the list of versions that were given up is stored while the source still has
        // them.
        let lost = self.ledger.lock().lost.clone();
        loss::store(self.moves, self.subject.name(), &lost).await
    }

    /// Runs `work`, and returns whether it ended before the window had to be given up.
    async fn unless_stopped(
        &self,
        window_stamp: &Arc<WindowStamp>,
        work: impl Future<Output = Result<(), StoreError>> + Send,
    ) -> Result<bool, StoreError> {
        tokio::select! {
            biased;
            done = work => done.map(|()| true),
            () = self.claim.until(|_| self.must_give_up()) => Ok(false),
            changed = window_stamp.watch() => Err(changed),
        }
    }

    /// Whether the window has to be given up, because of a newer goal or a pause. A window with a
    /// large object stays open during a pause, so that the object is not copied again.
    fn must_give_up(&self) -> bool {
        self.claim.is_outdated()
            || (self.claim.is_paused() && self.ledger.lock().has_only_small_objects)
    }

    /// Compares the frozen window and copies the rest. Requests wait meanwhile, so every failure
    /// ends the freeze.
    async fn hand_over(
        &self,
        placed: &SubjectRecord,
        window_stamp: &Arc<WindowStamp>,
    ) -> Result<Ownership, StoreError> {
        let ownership = &placed.ownership;
        let last_pass = async {
            window_stamp.install().await?;
            if planted(Bug::MoveSkipsLastPass) && self.subject.is_bucket() {
                return Ok(PassOutcome::default());
            }
            self.pass(placed, window_stamp, PassKind::Frozen).copy().await
        };
        let limit = freeze_limit(&window_stamp.window);
        let mut unfrozen = ownership.unfrozen();
        let error = match tokio::time::timeout(limit, last_pass).await {
            Err(_) => {
                unfrozen = ownership.thawed();
                let message = format!("the last changes could not be copied within {limit:?}");
                StoreError::Overloaded { message }
            }
            Ok(Err(error @ StoreError::BucketChanged { .. })) => return Err(error),
            Ok(Err(error)) => error,
            Ok(Ok(mut outcome)) => {
                // The registry has no ranges, so it moves whole or not at all.
                if self.subject.is_bucket() || outcome.behind.is_empty() {
                    let handed = behind::hand_over(ownership, &mut outcome);
                    self.ledger.lock().outcome = outcome;
                    tracing::debug!(rare_path = "hand-over", "handing a range of keys over");
                    return Ok(handed);
                }
                if outcome.behind.values().all(Option::is_none) {
                    unfrozen = ownership.thawed();
                }
                outcome.error()
            }
        };
        self.subject.change(self.moves, placed, unfrozen.expect("the window is frozen")).await?;
        Err(error)
    }

    async fn clear(
        &mut self,
        placed: &SubjectRecord,
        window_stamp: &Arc<WindowStamp>,
    ) -> Result<Ownership, StoreError> {
        self.record_outcome(placed, &window_stamp.window);
        window_stamp.install().await?;
        self.pass(placed, window_stamp, PassKind::CatchUp).clear().await?;
        self.failures = 0;
        Ok(placed.ownership.closed().expect("the window is being cleared"))
    }

    /// Counts what a window has moved, and notes the keys that it left behind.
    fn record_outcome(&mut self, placed: &SubjectRecord, window: &MoveWindow) {
        if self.opened.take_if(|opened| *opened == window.range).is_some() {
            self.cursors.insert(window.from, window.range.end.clone());
        }
        let mut ledger = self.ledger.lock();
        let outcome = std::mem::take(&mut ledger.outcome);
        let has_moved = |key: Bytes| placed.ownership.map_of(&key) == window.to;
        let lost = ledger.lost.drain(..).filter_map(|it| it.object_key()).map(has_moved);
        let lost: u64 = lost.map(u64::from).sum();
        self.claim.count(|counts| {
            counts.compared += outcome.compared;
            counts.lost += lost;
        });
        let has_gaps = |it: &Ownership| it.ranges_of(window.from, &window.range).nth(1).is_some();
        let is_retry = ledger.ownership_before.as_ref().is_some_and(has_gaps);
        if outcome.is_record_full {
            self.cursors.insert(window.from, None);
            self.claim.add_blocker(b"", behind::RECORD_FULL, false);
        }
        for (key, error) in outcome.behind {
            match error {
                Some(error) => self.claim.leave_behind(&key, &error),
                None if is_retry => self.busy_keys.push(key),
                None => {}
            }
        }
    }

    fn pass<'p>(
        &'p self,
        placed: &'p SubjectRecord,
        window_stamp: &'p Arc<WindowStamp>,
        kind: PassKind,
    ) -> Pass<'p> {
        Pass::new(self.claim, placed, window_stamp, &self.ledger, kind)
    }
}
