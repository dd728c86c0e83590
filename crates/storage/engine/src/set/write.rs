//! Unconditional (*blind*) writes, which normally take one round
//! (`docs/internals/protocol/writes.md`).
//!
//! ```text
//! encode --> one round --> written
//!   ^            |
//!   |<-----------+ nothing was written: retry, for fewer drives if necessary
//!   |<-----------+ outcome unknown, as drives went offline or lost the upload: finish it
//!   `<-----------+ overtaken among the key's versions, and sealed: retry as a new operation
//! ```
//!
//! A *draft* is the content of a write before it is encoded. An attempt leaves *traces* if some
//! drives may have accepted its entry. After such an attempt, a retry that needs another *shape*
//! (number of data shards) is a new operation, because drives may hold shards of the old shape.

use std::{sync::Arc, time::Duration};

use holdfast_engine_api::StoreError;
use holdfast_register::{
    Destination, Failure, Machine, Refusal, ResolveMode, Target, UnconditionalWrite,
    WRITE_ATTEMPTS_MAX,
};
use holdfast_types::{
    Ballot, BucketStamp, EntryKind, Keyspace, OperationId, VersionId,
    sabotage::{Bug, planted},
};
use tokio::time::Instant;

use crate::{
    drives::{
        SetDrives, health::Wait, members::SET_CHANGES_MAX, placement::Route, restarts::read_bounds,
    },
    task,
};

use super::{
    Set,
    backup_gate::BackupGate,
    coordinator::{Pause, QuorumCoordinator},
    draft::Draft,
    explain::{UnknownCause, after_overtaken},
    owed::{expect_event, has_note, store_event},
    staged::Staged,
};

/// The pause before the third attempt and later ones, unless the write uses [`back_off`] instead. A
/// write that has failed twice is probably blocked by another write. That other write has too few
/// holders, and its writer is still waiting for offline drives. No other writer can succeed
/// meanwhile. Without a pause, this write would use up all its attempts before the other write
/// retries.
const OVERTAKEN_PAUSE: Duration = Duration::from_millis(500);

/// If a key's lock does not change hands for [`Wait::Stuck`] plus this time, the lock's owner
/// probably waits for offline drives. A waiting write then skips the lock, and risks losing to a
/// higher ballot.
const LOCK_SLACK: Duration = Duration::from_secs(1);

/// The longest time that a write without traces waits for its key's lock, even if the lock keeps
/// changing hands. The time is short enough for the write to end within
/// `limits::REQUEST_MICROS_MAX`.
const TURN_MAX: Duration = Duration::from_secs(20);

/// Waits before a write is attempted again.
pub(super) async fn pause(attempt: u32) {
    if attempt > 2 {
        tokio::time::sleep(OVERTAKEN_PAUSE).await;
    }
}

/// The base of the wait limit in [`back_off`]: about one round trip with its flush.
const OVERTAKEN_BACKOFF_MICROS: u64 = 4_000;

/// Waits for a random time, so that a key's writers take turns. The limit doubles with each
/// attempt, up to the seventh.
pub(super) async fn back_off(drives: &SetDrives, attempt: u32) {
    let most = OVERTAKEN_BACKOFF_MICROS << attempt.min(7);
    tokio::time::sleep(Duration::from_micros(drives.random.next_u64() % most)).await;
}

/// The outcome of one attempt.
enum AttemptOutcome {
    Written(VersionId),
    /// Retry with this draft.
    Again(Draft),
    /// Retry as a new operation.
    Overtaken(Arc<Staged>),
}

/// An attempt with an unknown outcome: some drives may have accepted its entry.
struct UnknownAttempt {
    machine: UnconditionalWrite,
    /// The draft in the shape that the attempt used.
    staged: Arc<Staged>,
    /// Whether the next attempt needs another shape.
    needs_reshaping: bool,
    /// The error for the client if no further attempt is possible.
    error: StoreError,
}

/// The state of one unconditional write over all its attempts.
pub(super) struct Writing<'a> {
    set: &'a Set,
    scope: BucketStamp,
    route: &'a Route,
    destination: Destination,
    /// Boxed because it is rare and large, and a bulk delete runs a thousand writes at once.
    unknown: Option<Box<UnknownAttempt>>,
    cause: UnknownCause,
    /// Whether an earlier attempt was overtaken, and its operation was sealed.
    was_overtaken: bool,
    /// How often the write was retried under a newer membership.
    set_changes: u32,
    /// An attempt that begins after this time is the last, with the exception in `may_retry`. The
    /// time is set after the first wait for the key's lock.
    end: Option<Instant>,
    /// Whether the write replaces something, which matters during a backup; `None` while unknown.
    /// The value is passed on from one attempt's coordinator to the next.
    replaces: Option<bool>,
}

impl<'a> Writing<'a> {
    pub(super) fn new(
        set: &'a Set,
        scope: BucketStamp,
        route: &'a Route,
        destination: Destination,
    ) -> Self {
        Self {
            set,
            scope,
            route,
            destination,
            unknown: None,
            cause: UnknownCause::default(),
            was_overtaken: false,
            set_changes: 0,
            end: None,
            replaces: None,
        }
    }

    pub(super) async fn run(mut self, mut draft: Draft) -> Result<VersionId, StoreError> {
        for attempt in 1.. {
            let is_over = self.end.is_some_and(|end| task::until(end).is_zero());
            let last = attempt >= WRITE_ATTEMPTS_MAX || is_over;
            draft = match self.attempt(draft, last).await {
                Ok(AttemptOutcome::Written(version)) => return Ok(version),
                Ok(AttemptOutcome::Again(same)) => {
                    pause(attempt + 1).await;
                    same
                }
                Ok(AttemptOutcome::Overtaken(staged)) => {
                    tracing::debug!(rare_path = "seal", "sealed an overtaken write; retrying");
                    self.was_overtaken = true;
                    Box::pin(self.renewed(staged, attempt)).await.map_err(after_overtaken)?
                }
                Err(error) if self.was_overtaken => return Err(after_overtaken(error)),
                Err(error) => return Err(error),
            };
        }
        unreachable!("the last attempt ends the write")
    }

    /// The draft of an overtaken write under a new operation ID (INV-VERSION-2).
    async fn renewed(&mut self, staged: Arc<Staged>, attempt: u32) -> Result<Draft, StoreError> {
        let time_left = self.end.map(task::until);
        let renewed = staged.reshaped(&self.set.bodies, self.scope, self.route).await?;
        self.end = time_left.map(task::after);
        back_off(self.drives(), attempt).await;
        Ok(renewed.draft)
    }

    /// Waits while a backup holds back the set's writes. The wait does not count as time spent on
    /// retries.
    async fn wait_for_backup(&mut self) {
        let time_left = self.end.map(task::until);
        BackupGate(self.set).wait_before_write(&self.route.key).await;
        self.end = time_left.map(task::after);
    }

    fn drives(&self) -> &'a Arc<SetDrives> {
        &self.set.drives
    }

    async fn attempt(&mut self, draft: Draft, last: bool) -> Result<AttemptOutcome, StoreError> {
        if self.unknown.is_none() {
            self.wait_for_backup().await;
        }
        let unknown = self.unknown.take();
        if let Err(below) = self.drives().writable().await {
            return Err(unknown.map_or(below, |unknown| unknown.error));
        }
        let traces = unknown.is_some();
        let staged = self.stage(draft, unknown.as_deref()).await?;
        if !traces && self.drives().restarts.is_recent() && !planted(Bug::CeilingIgnored) {
            // A drive has restarted recently, and may refuse a ballot with the current time. Raise
            // this process's ballots above each drive's bound, if the bound is within the clock
            // skew limit.
            for bound in Box::pin(read_bounds(self.drives(), self.scope, self.route)).await {
                self.set.draw_above(bound);
            }
        }
        let locks = &self.set.coordination.locks;
        let timeout = self.drives().deadline(Wait::Stuck) + LOCK_SLACK;
        let most = if traces { timeout } else { TURN_MAX };
        let lock = locks.take_in_turn(&self.route.key, timeout, most).await;
        self.end.get_or_insert_with(|| task::after(self.set.drives.knobs.call));
        // `unknown` lives until the attempt ends, because its `staged` holds the body's memory
        // permit.
        let machine = self.machine(&staged, unknown.as_deref());
        let coordinator = QuorumCoordinator::new(self.set, self.scope, self.route, machine);
        let coordinator = coordinator.staged(staged.clone());
        let mut coordinator = if last { coordinator } else { coordinator.skipping_stuck_drives() };
        coordinator.replaces = self.replaces;
        let first = coordinator.machine.start();
        let event = expect_event(self.set, &self.route.key, &staged.draft.metadata);
        let Pause::Done(outcome) = coordinator.run(first).await else {
            unreachable!("blind writes have no condition")
        };
        drop(event);
        let outcome = match outcome {
            Ok(_) if !last && coordinator.needs_more_parity() => Err(coordinator.lack_of_parity()),
            outcome => outcome,
        };
        self.replaces = coordinator.replaces;
        let written = match outcome {
            Ok(written) => written,
            Err(failure) => {
                return Box::pin(self.after_failure(coordinator, failure, traces, last)).await;
            }
        };
        let version = coordinator.machine.version();
        if has_note(&self.route.key, &written.entry) {
            drop(lock); // The key's next writer need not wait for the event.
            Box::pin(store_event(&mut coordinator, version, &written.entry)).await?;
        }
        coordinator.settle_written(Some(&written.entry));
        Ok(AttemptOutcome::Written(version))
    }

    /// Decides whether a failed attempt is retried. `traces` says that some drives may have
    /// accepted an earlier attempt.
    async fn after_failure(
        &mut self,
        mut coordinator: QuorumCoordinator<UnconditionalWrite>,
        failure: Failure,
        traces: bool,
        last: bool,
    ) -> Result<AttemptOutcome, StoreError> {
        let staged = coordinator.staged.clone().expect("every attempt has a staged entry");
        let draft = || staged.draft.clone();
        let version = coordinator.machine.version();
        let may_retry = self.may_retry(failure, traces, last, coordinator.is_outdated())
            && !self.yields_to_duplicate(&staged.draft);
        let scope = if may_retry { coordinator.retry_scope(failure).await } else { None };
        self.scope = scope.unwrap_or(self.scope);
        if coordinator.came_after_deletion().await {
            return Err(StoreError::BucketChanged { current: BucketStamp::gone(self.scope.id) });
        }
        let again = scope.is_some();
        match failure {
            Failure::Overtaken if again => {
                coordinator.settle();
                Ok(AttemptOutcome::Overtaken(staged))
            }
            Failure::Overtaken | Failure::Withdrawn => Err(coordinator.end_sealed(failure)),
            // Nothing was written. Fewer drives may be up than expected, so encode the body again.
            Failure::Unavailable { .. } if again && coordinator.needs_reshaping() => {
                Ok(AttemptOutcome::Again(draft()))
            }
            // Nothing was written, because other writers had higher ballots.
            Failure::Contended { .. } if again => {
                tokio::time::sleep(self.drives().knobs.settle_every).await;
                Ok(AttemptOutcome::Again(draft()))
            }
            Failure::Refused(Refusal::Crowded) if again => {
                self.set.settle_crowded(self.scope, self.route, version).await;
                Ok(AttemptOutcome::Again(draft()))
            }
            Failure::Refused(_) if again && coordinator.is_outdated() => {
                Ok(AttemptOutcome::Again(draft()))
            }
            Failure::Unknown { .. } if again => {
                let error =
                    self.cause.note(coordinator.explain(failure), coordinator.is_outdated());
                tracing::debug!(set = %self.set.index(), %error, "retrying");
                if coordinator.failures.reasons.upload_not_open
                    && let Err(error) = self.heal_upload(staged.draft.operation).await
                {
                    tracing::debug!(%error, "cannot heal the register of an upload");
                }
                self.unknown = Some(Box::new(UnknownAttempt {
                    machine: coordinator.machine.clone(),
                    staged: staged.clone(),
                    needs_reshaping: coordinator.needs_reshaping(),
                    error,
                }));
                Ok(AttemptOutcome::Again(draft()))
            }
            _ => match coordinator.ended(failure, version).await {
                // Nothing was written, so retry under the set's newer membership.
                StoreError::SetChanged { current }
                    if !last && !traces && self.set_changes < SET_CHANGES_MAX =>
                {
                    self.set_changes += 1;
                    self.drives().refresh(current).await;
                    Ok(AttemptOutcome::Again(draft()))
                }
                error => Err(self.cause.note(error, coordinator.is_outdated())),
            },
        }
    }

    fn may_retry(&self, failure: Failure, traces: bool, last: bool, is_outdated: bool) -> bool {
        // A write that has waited out an outage may learn only in its last attempt that it was
        // overtaken. Its operation is sealed by then, so the write gets one more attempt, as a new
        // operation without traces.
        let is_late_seal = traces && matches!(failure, Failure::Overtaken);
        // If the bucket or set has changed and nothing was written, the whole request is retried.
        let has_written = matches!(failure, Failure::Unknown { .. } | Failure::Overtaken);
        (!last || is_late_seal) && (has_written || self.was_overtaken || !is_outdated)
    }

    /// Whether to give up on a feed record whose outcome cannot be determined. A duplicate record
    /// is allowed, and storing it again is faster than finding out whether it was stored.
    fn yields_to_duplicate(&self, draft: &Draft) -> bool {
        self.cause.was_undetermined
            && self.route.key.space == Keyspace::Feed
            && draft.kind == EntryKind::Put
    }

    /// Writes the register of a multipart upload to all online drives, if the upload still takes
    /// parts. Drives that missed the start of the upload refuse its parts, and the healer may bring
    /// them the register too late.
    async fn heal_upload(&self, operation: OperationId) -> Result<(), StoreError> {
        let Some(guard) = self.route.guard_of(operation) else { return Ok(()) };
        let upload = self.set.read(self.scope, &guard.key, Some(VersionId::NULL)).await?;
        if upload.is_some_and(|upload| upload.entry.metadata.starts_with(&guard.prefix)) {
            let route = self.drives().route(&guard.key)?;
            let reach = ResolveMode::Rewrite(OperationId::draw(self.drives().random.as_ref()));
            self.set.resolve(self.scope, &route, Target::Version(VersionId::NULL), reach).await?;
        }
        Ok(())
    }

    fn machine(&self, staged: &Staged, unknown: Option<&UnknownAttempt>) -> UnconditionalWrite {
        let drives = self.drives().seen(self.route);
        let own = staged.own(drives.up);
        let entry = staged.entry(Ballot::ZERO);
        match unknown {
            Some(unknown) => unknown.machine.clone().again(drives, entry, own),
            None if staged.draft.client.is_some() => {
                UnconditionalWrite::new(drives, self.destination, entry, own).last_writer_wins()
            }
            None => UnconditionalWrite::new(drives, self.destination, entry, own),
        }
    }

    /// Encodes the draft for the drives that are up now. After an attempt that may have left
    /// traces, the draft either keeps its shape or becomes a new operation.
    async fn stage(
        &mut self,
        draft: Draft,
        unknown: Option<&UnknownAttempt>,
    ) -> Result<Arc<Staged>, StoreError> {
        let bodies = &self.set.bodies;
        // Uploading a large body again takes long, and does not count as time spent on retries.
        let time_left = self.end.map(task::until);
        let staged = match unknown {
            None => Staged::new(bodies, self.scope, self.route, draft).await?,
            Some(UnknownAttempt { staged, needs_reshaping: false, .. })
                if staged.fits(bodies, self.route) =>
            {
                return Ok(staged.clone());
            }
            Some(UnknownAttempt { staged, error, .. }) => {
                let reshaped = Box::pin(staged.reshaped(bodies, self.scope, self.route)).await;
                reshaped.map_err(|_| error.clone())?
            }
        };
        self.end = time_left.map(task::after);
        Ok(Arc::new(staged))
    }
}
