//! [`Mover`]: takes a subject through its windows. Each step reads the record, does the work of
//! the state that it finds, and writes the next state on condition that the record is unchanged.
//!
//! A crash at any point leaves a state that the next mover takes over. It knows nothing of the
//! earlier copies, and writes them again.

use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_register::bucket::{KeyRange, MoveWindow, Ownership, WindowState};
use holdfast_types::{
    BucketStamp, HybridTime, OperationId,
    sabotage::{Bug, planted},
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{bucket::install, error::StoreError, set::registry::freeze_limit, task};

use super::{
    Moves,
    claim::MoveClaim,
    copy::PassKind,
    pass::{CopyLedger, Pass, PassOutcome},
    plan,
    subject::{MoveSubject, Placed},
};

/// Passes over a window before it is frozen, however much the last one had to copy.
const PASSES_MAX: u32 = 4;

/// A pass that takes at most this long leaves little for the freeze to copy.
const SHORT_PASS: Duration = Duration::from_millis(500);

/// Steps of one window that may fail before the mover leaves the subject to a later one.
const FAILURES_MAX: u32 = 6;

/// The wait after a step has failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// The mover of one bucket, or of the registry.
pub(super) struct Mover<'a> {
    moves: &'a Moves,
    subject: &'a MoveSubject,
    claim: &'a MoveClaim<'a>,
    goal: u32,
    id: OperationId,
    ledger: Mutex<CopyLedger>,
    /// The next window begins here or later; `None` behind the last key.
    cursor: Option<Bytes>,
    /// The last window that this mover has opened at its cursor.
    opened: Option<KeyRange>,
    /// When this mover began.
    since: HybridTime,
    /// Before this key, no client appends rising keys at the source any more.
    bounded_until: Bytes,
    /// No window is opened before this, because each step makes every gateway read the record.
    next_window_at: Instant,
    /// Steps that have failed since the last window was cleared.
    failures: u32,
}

impl<'a> Mover<'a> {
    pub(super) fn new(
        moves: &'a Moves,
        subject: &'a MoveSubject,
        claim: &'a MoveClaim<'a>,
        goal: u32,
    ) -> Self {
        Self {
            moves,
            subject,
            claim,
            goal,
            id: moves.sets.draw_operation(),
            ledger: Mutex::default(),
            cursor: Some(Bytes::new()),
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
            Some(window) => Some(match window.state {
                WindowState::Copying => self.copy(&placed, window).await?,
                WindowState::Frozen => self.hand_over(&placed, window).await?,
                WindowState::Clearing => self.clear(&placed, window).await?,
            }),
        };
        let Some(next) = next else { return Ok(false) };
        self.subject.change(self.moves, &placed, next).await?;
        Ok(true)
    }

    /// The record with the next window; `None` if there is none to open.
    async fn open(&mut self, placed: &Placed) -> Result<Option<Ownership>, StoreError> {
        let Self { moves, subject, claim, goal, .. } = *self;
        let cursor = self.cursor.as_ref().filter(|_| !claim.must_stop());
        let next = cursor.and_then(|cursor| subject.next_range(&placed.ownership, goal, cursor));
        let Some((range, from)) = next else { return Ok(None) };
        if subject.places_alike(moves, from, goal) {
            return Ok(placed.ownership.relabelled(&range, goal));
        }
        let range = match subject {
            MoveSubject::Bucket { .. } => {
                tokio::time::sleep_until(self.next_window_at).await;
                self.plan(placed.stamp, range, from).await?
            }
            MoveSubject::Registry => range,
        };
        self.next_window_at = task::after(moves.sets.seams.knobs.window_every);
        self.ledger = Mutex::default();
        Ok(placed.ownership.opened(range, goal, self.id))
    }

    /// The keys of the next window, within a `range` that has to move.
    async fn plan(
        &mut self,
        stamp: BucketStamp,
        range: KeyRange,
        from: u32,
    ) -> Result<KeyRange, StoreError> {
        let Self { moves, claim, goal, since, .. } = *self;
        claim.reach(&range.start);
        let window = plan::next_window(moves, claim, stamp, range.clone(), (from, goal)).await?;
        self.opened = Some(window.clone());
        let is_unbounded = |end: &Bytes| range.contains(end) && *end >= self.bounded_until;
        let Some(start) = window.end.clone().filter(is_unbounded) else { return Ok(window) };
        let source = moves.buckets.sets_in([from])[0];
        let rest = KeyRange { start, end: range.end };
        let Some(ahead) = plan::range_ahead(source, stamp, rest, since).await? else {
            return Ok(window);
        };
        self.bounded_until = ahead.start.clone();
        Ok(if ahead.contains(&ahead.start) { ahead } else { window })
    }

    async fn take_over(&mut self, ownership: &Ownership) -> Result<Ownership, StoreError> {
        if self.claim.is_outdated() {
            let message = "a newer command has replaced this move".to_owned();
            return Err(StoreError::Overloaded { message });
        }
        self.claim.renew().await?;
        self.ledger = Mutex::default();
        Ok(ownership.taken_over(self.id).expect("there is a window"))
    }

    /// Copies until little is left, then freezes the window. Gives it up if the move has to stop.
    async fn copy(&self, placed: &Placed, window: &MoveWindow) -> Result<Ownership, StoreError> {
        // INV-MOVE-4: the lease is confirmed after the window was opened and before any copy.
        self.claim.renew().await?;
        let given_up = || placed.ownership.given_up().expect("the window is being copied");
        if window.to != self.goal || self.claim.must_stop() {
            return Ok(given_up());
        }
        let passes = async {
            self.fence(placed, window).await?;
            for _ in 0..PASSES_MAX {
                let short = task::after(SHORT_PASS);
                // The registry is small, and no rate limit applies to it.
                let is_first = !self.ledger.lock().is_copied_once && self.subject.is_bucket();
                let kind = if is_first { PassKind::First } else { PassKind::CatchUp };
                self.pass(placed, window, kind).copy().await?;
                self.ledger.lock().is_copied_once = true;
                if !task::until(short).is_zero() {
                    break;
                }
            }
            Ok(placed.ownership.frozen().expect("the window is being copied"))
        };
        tokio::select! {
            frozen = passes => frozen,
            () = self.claim.stopped() => Ok(given_up()),
        }
    }

    /// Compares the frozen window and copies the rest. Requests wait meanwhile, so every failure
    /// ends the freeze.
    async fn hand_over(
        &self,
        placed: &Placed,
        window: &MoveWindow,
    ) -> Result<Ownership, StoreError> {
        let ownership = &placed.ownership;
        let last_pass = async {
            self.fence(placed, window).await?;
            if planted(Bug::MoveSkipsLastPass) && self.subject.is_bucket() {
                return Ok(PassOutcome::default());
            }
            self.pass(placed, window, PassKind::Frozen).copy().await
        };
        let limit = freeze_limit(window);
        let mut unfrozen = ownership.unfrozen();
        let error = match tokio::time::timeout(limit, last_pass).await {
            Err(_) => {
                unfrozen = ownership.thawed();
                let message = format!("the last changes could not be copied within {limit:?}");
                StoreError::Overloaded { message }
            }
            Ok(Err(error @ StoreError::BucketChanged { .. })) => return Err(error),
            Ok(Err(error)) => error,
            Ok(Ok(outcome)) => {
                // The registry has no ranges, so it moves whole or not at all.
                let may_split = self.subject.is_bucket();
                let handed = ownership.handed_over(outcome.behind.keys());
                if let Some(handed) = handed.filter(|_| may_split || outcome.behind.is_empty()) {
                    self.ledger.lock().outcome = outcome;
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
        placed: &Placed,
        window: &MoveWindow,
    ) -> Result<Ownership, StoreError> {
        if self.opened.as_ref() == Some(&window.range) {
            self.cursor.clone_from(&window.range.end);
        }
        let outcome = std::mem::take(&mut self.ledger.get_mut().outcome);
        self.claim.count(|counts| counts.compared += outcome.compared);
        for (key, error) in &outcome.behind {
            if let Some(error) = error {
                self.claim.leave_behind(key, error.to_string());
            }
        }
        self.fence(placed, window).await?;
        self.pass(placed, window, PassKind::CatchUp).clear().await?;
        self.failures = 0;
        Ok(placed.ownership.closed().expect("the window is being cleared"))
    }

    /// Installs the stamp on W drives of the window's sets, so that no request or mover with an
    /// older one finds a quorum.
    async fn fence(&self, placed: &Placed, window: &MoveWindow) -> Result<(), StoreError> {
        let sets = self.subject.sets_in(self.moves, &[window.from, window.to])?;
        let mut installs = Vec::new();
        for set in sets {
            installs.push(install(&set.drives, placed.stamp, set.quorum().write()));
        }
        try_join_all(installs).await.map(drop)
    }

    fn pass<'p>(&'p self, placed: &'p Placed, window: &'p MoveWindow, kind: PassKind) -> Pass<'p> {
        let Self { moves, subject, claim, .. } = *self;
        Pass { moves, subject, claim, placed, window, ledger: &self.ledger, kind }
    }
}
