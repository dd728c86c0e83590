//! Blind writes: one round, whatever is there (`docs/internals/protocol.md`).
//!
//! ```text
//! shape, encode --> one round --------------------------------------------------> written
//!      ^               | nothing was written, the set is narrower than thought
//!      |<--------------+
//!      |               | unknown: drives vanished, or lost the upload
//!      |<-- a new operation when the shape is another one; ask first what was done
//!      |               | overtaken among the key's versions, and sealed
//!      `<-- a new operation
//! ```
//!
//! A drive that holds shards of one shape under an operation cannot take those of another one: an operation has one shape.

use std::{sync::Arc, time::Duration};

use holdfast_engine_api::StoreError;
use holdfast_register::{
    Blind, Destination, Failure, Machine, Reach, Refusal, Target, WRITE_ATTEMPTS_MAX,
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
    coordinator::{Pause, QuorumCoordinator},
    draft::Draft,
    explain::{UnknownCause, after_overtaken},
    owed::{expect_event, has_note, store_event},
    staged::Staged,
};

/// Before a write is attempted for the third time. Then it was overtaken, most likely, by another that lacks holders,
/// too, whose writer still waits for the drives that vanished: nobody else can do anything for the key, and all
/// attempts would be used up before that one's second.
const OVERTAKEN_PAUSE: Duration = Duration::from_millis(500);

/// A write waits for those of the same key at this node while they get on. One that takes longer than this beyond
/// [`Wait::Stuck`] does not: its drives are not there, and to outbid each other is the lesser evil.
const LOCK_SLACK: Duration = Duration::from_secs(1);

/// A write that has left no traces yet waits so long for its turn while the others get on. Whatever was begun is over within a
/// request's time (`limits::REQUEST_MICROS_MAX`).
const TURN_MAX: Duration = Duration::from_secs(20);

/// Waits before a write is attempted again.
pub(super) async fn pause(attempt: u32) {
    if attempt > 2 {
        tokio::time::sleep(OVERTAKEN_PAUSE).await;
    }
}

/// The first wait of an overtaken write is at most this long: about a round trip with its flush.
const OVERTAKEN_BACKOFF_MICROS: u64 = 4_000;

/// Waits for a random time that doubles with each attempt, so that the writers of a key take turns.
pub(super) async fn back_off(drives: &SetDrives, attempt: u32) {
    let most = OVERTAKEN_BACKOFF_MICROS << attempt.min(7);
    tokio::time::sleep(Duration::from_micros(drives.random.next_u64() % most)).await;
}

/// How an attempt to write came out.
enum AttemptOutcome {
    Written(VersionId),
    /// To be attempted again with this.
    Again(Draft),
    /// To be attempted again as a new operation.
    Overtaken(Arc<Staged>),
}

/// An attempt that may have left traces.
struct UnknownAttempt {
    machine: Blind,
    /// Its shape.
    staged: Arc<Staged>,
    /// Whether the next attempt needs another shape.
    needs_reshaping: bool,
    /// What a client would be told.
    error: StoreError,
}

/// One blind write over its attempts.
pub(super) struct Writing<'a> {
    set: &'a Set,
    scope: BucketStamp,
    route: &'a Route,
    destination: Destination,
    /// Boxed, for it is rare and large, and a bulk delete is a thousand writes at once.
    unknown: Option<Box<UnknownAttempt>>,
    cause: UnknownCause,
    /// Whether an earlier operation was sealed.
    was_overtaken: bool,
    /// Times the set's membership was learnt anew.
    set_changes: u32,
    /// When no more attempts begin: some time after its first turn.
    end: Option<Instant>,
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

    fn drives(&self) -> &'a Arc<SetDrives> {
        &self.set.drives
    }

    async fn attempt(&mut self, draft: Draft, last: bool) -> Result<AttemptOutcome, StoreError> {
        let unknown = self.unknown.take();
        if let Err(below) = self.drives().writable().await {
            return Err(unknown.map_or(below, |unknown| unknown.error));
        }
        let traces = unknown.is_some();
        let staged = self.stage(draft, unknown.as_deref()).await?;
        if !traces && self.drives().restarts.is_recent() && !planted(Bug::CeilingIgnored) {
            // The ballot clock follows each bound that is within the skew limit.
            for bound in Box::pin(read_bounds(self.drives(), self.scope, self.route)).await {
                self.set.draw_above(bound);
            }
        }
        let locks = &self.set.coordination.locks;
        let timeout = self.drives().deadline(Wait::Stuck) + LOCK_SLACK;
        let most = if traces { timeout } else { TURN_MAX };
        let lock = locks.take_in_turn(&self.route.key, timeout, most).await;
        self.end.get_or_insert_with(|| task::after(self.set.drives.knobs.call));
        // `unknown` lasts to the end of the attempt: its shape holds the body's room in memory.
        let machine = self.machine(&staged, unknown.as_deref());
        let coordinator = QuorumCoordinator::new(self.set, self.scope, self.route, machine);
        let coordinator = coordinator.staged(staged.clone());
        let mut coordinator = if last { coordinator } else { coordinator.leaving_stuck() };
        let first = coordinator.machine.start();
        let event = expect_event(self.set, &self.route.key, &staged.draft.metadata);
        let Pause::Done(outcome) = coordinator.run(first).await else {
            unreachable!("blind writes have no condition")
        };
        drop(event);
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

    /// Decides whether a failed attempt is retried. `traces` says that an earlier attempt may have
    /// left some.
    async fn after_failure(
        &mut self,
        mut coordinator: QuorumCoordinator<Blind>,
        failure: Failure,
        traces: bool,
        last: bool,
    ) -> Result<AttemptOutcome, StoreError> {
        let staged = coordinator.staged.clone().expect("every attempt has its entry");
        let draft = || staged.draft.clone();
        let version = coordinator.machine.version();
        // After a change, a request that has written nothing starts again as a whole.
        let has_written = matches!(failure, Failure::Unknown { .. } | Failure::Overtaken);
        let may_retry = !last
            && !self.yields_to_duplicate(&staged.draft)
            && (has_written || self.was_overtaken || !coordinator.is_outdated());
        let scope = if may_retry { coordinator.retry_scope(failure).await } else { None };
        self.scope = scope.unwrap_or(self.scope);
        let again = scope.is_some();
        match failure {
            Failure::Overtaken if again => {
                coordinator.settle();
                Ok(AttemptOutcome::Overtaken(staged))
            }
            Failure::Overtaken | Failure::Withdrawn => Err(coordinator.end_sealed(failure)),
            // Nothing was written. The set may be narrower than thought: shape the body for it.
            Failure::Unavailable { .. } if again && coordinator.needs_reshaping() => {
                Ok(AttemptOutcome::Again(draft()))
            }
            // Nothing was written. Other writers were ahead.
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
                if coordinator.reasons.upload_not_open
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
                // Nothing was written: again, under the set's newer membership.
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

    /// A record of the feed may be stored twice, which is faster than finding out whether it was.
    fn yields_to_duplicate(&self, draft: &Draft) -> bool {
        self.cause.was_undetermined
            && self.route.key.space == Keyspace::Feed
            && draft.kind == EntryKind::Put
    }

    /// Drives that missed the start of an upload refuse its parts, and the healer may take longer
    /// than a write can wait. If the upload is still open, this writes it to all online drives.
    async fn heal_upload(&self, operation: OperationId) -> Result<(), StoreError> {
        let Some(guard) = self.route.guard_of(operation) else { return Ok(()) };
        let upload = self.set.read(self.scope, &guard.key, Some(VersionId::NULL)).await?;
        if upload.is_some_and(|upload| upload.entry.metadata.starts_with(&guard.prefix)) {
            let route = self.drives().route(&guard.key)?;
            let reach = Reach::Rewrite(OperationId::draw(self.drives().random.as_ref()));
            self.set.resolve(self.scope, &route, Target::Version(VersionId::NULL), reach).await?;
        }
        Ok(())
    }

    fn machine(&self, staged: &Staged, unknown: Option<&UnknownAttempt>) -> Blind {
        let drives = self.drives().seen(self.route);
        let own = staged.own(drives.up);
        let entry = staged.entry(Ballot::ZERO);
        match unknown {
            Some(unknown) => unknown.machine.clone().again(drives, entry, own),
            None if staged.draft.client.is_some() => {
                Blind::new(drives, self.destination, entry, own).last_writer_wins()
            }
            None => Blind::new(drives, self.destination, entry, own),
        }
    }

    /// The draft in a shape for the set as it stands now. What may have left traces keeps its shape, or
    /// becomes a new operation: drives hold shards of the old one, and an operation has one shape.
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
