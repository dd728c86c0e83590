//! Conditional writes: send Prepare, evaluate the replies, let the caller decide, and send Accept
//! under the promise (`docs/internals/protocol/writes.md`).

use std::{mem, sync::Arc};

use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_register::{
    Candidate, Conditional, DecideOutcome, Decided, Decision, DecisionResults, Destination,
    Failure, Machine, Refusal, Step, Subject, WRITE_ATTEMPTS_MAX,
};
use holdfast_types::{Ballot, BucketStamp, Keyspace, OperationId, RegisterKey, VersionId};
use tokio::time::Instant;

use crate::{
    body::Bodies,
    drives::{members::SET_CHANGES_MAX, placement::Route},
    task,
};

use super::{
    Set,
    backup_gate::BackupGate,
    coordinator::{Pause, QuorumCoordinator},
    copy_batch::BatchedWrite,
    draft::{Draft, DraftDecision, Original},
    explain::{UnknownCause, after_overtaken},
    owed::{has_note, store_event},
    read::RETRY_PAUSE_MAX,
    staged::Staged,
    write::{back_off, pause},
};

/// One conditional write.
pub(super) struct Updating<'a, D> {
    pub(super) set: &'a Set,
    pub(super) scope: BucketStamp,
    pub(super) key: &'a RegisterKey,
    pub(super) destination: Destination,
    pub(super) subject: Subject,
    /// Set if a move between pools makes this write. Such a write ignores object locks and the
    /// phase of an upload.
    pub(super) original: Option<Original>,
    /// The caller's decision. It gets the current value and, if `subject` asks for them, the key's
    /// versions.
    pub(super) decide: D,
}

impl<D> Updating<'_, D> {
    /// Returns the result of the caller's decision, and a version ID. If the decision was to write,
    /// that ID names the register that was written to.
    pub(super) async fn run<T: Send>(self) -> Result<(T, VersionId), StoreError>
    where
        D: FnMut(Option<&Candidate>, &[Candidate]) -> Result<DraftDecision<T>, StoreError> + Send,
    {
        let Self { set, scope, key, destination, subject, original, mut decide } = self;
        let mut answers = Vec::new();
        let mut indexed = |current: Option<&Candidate>, versions: &[Candidate]| {
            let index = answers.len();
            let (decision, answer) = match decide(current, versions)? {
                DraftDecision::Keep(answer) => (DraftDecision::Keep(index), answer),
                DraftDecision::Write(draft, answer) => (DraftDecision::Write(draft, index), answer),
            };
            answers.push(answer);
            Ok(decision)
        };
        let decide = IndexedDecider(&mut indexed);
        let mut updating = Updating { set, scope, key, destination, subject, original, decide };
        let (index, version) = updating.run_indexed().await?;
        Ok((answers.swap_remove(index), version))
    }
}

type IndexedDecision = Result<DraftDecision<usize>, StoreError>;

/// A caller's closure, with each of its results replaced by an index. This lets all callers share
/// one compiled copy of the protocol.
struct IndexedDecider<'a>(
    &'a mut (dyn FnMut(Option<&Candidate>, &[Candidate]) -> IndexedDecision + Send),
);

impl Updating<'_, IndexedDecider<'_>> {
    #[dyn_async]
    async fn run_indexed(&mut self) -> Result<(usize, VersionId), StoreError> {
        let drives = &self.set.drives;
        // Wait for drives before taking the lock, so that this does not block the key's other
        // writers.
        drives.writable().await?;
        BackupGate(self.set).wait_before_write(self.key).await;
        let _lock = if self.is_batched() {
            None
        } else {
            let lock = self.set.coordination.locks.take(self.key, drives.knobs.call).await;
            Some(lock.ok_or(StoreError::ConditionalConflict)?)
        };
        let route = drives.route(self.key)?;
        let route = if self.original.is_some() { route.unguarded() } else { route };
        let mut changes = 0;
        loop {
            let seen = drives.seen(&route);
            match self.under_membership(&route).await {
                // Nothing was written, and the drives' health has changed meanwhile. Retry with the
                // drives that are up now.
                Err(StoreError::BelowQuorum { .. })
                    if changes < SET_CHANGES_MAX
                        && drives.seen(&route) != seen
                        && drives.is_writable() =>
                {
                    changes += 1;
                }
                // Nothing was written, so retry under the set's newer membership.
                Err(StoreError::SetChanged { current }) if changes < SET_CHANGES_MAX => {
                    changes += 1;
                    drives.refresh(current).await;
                }
                outcome => return outcome,
            }
        }
    }

    /// Whether this is a move's write to a version. Those use `copy_batch` instead of the key's
    /// lock.
    fn is_batched(&self) -> bool {
        self.original.is_some() && self.key.space == Keyspace::Object
    }

    /// Runs all attempts under one membership of the set.
    async fn under_membership(&mut self, route: &Route) -> Result<(usize, VersionId), StoreError> {
        let drives = &self.set.drives;
        let end = task::after(drives.knobs.call);
        let mut drafts = Drafts::new(&self.set.bodies, self.scope, route);
        let mut was_overtaken = false;
        for attempt in 1.. {
            let explain = move |error| if was_overtaken { after_overtaken(error) } else { error };
            let ended = self.until_resolved(route, &mut drafts).await;
            let (outcome, mut coordinator) = ended.map_err(explain)?;
            let is_last = attempt >= WRITE_ATTEMPTS_MAX || task::until(end).is_zero();
            match outcome {
                Ok(decided) => {
                    let version = coordinator.machine.version();
                    let written = match &decided {
                        Decided::Written(entry) => Some(entry),
                        Decided::Kept => None,
                    };
                    if let Some(entry) = written.filter(|entry| has_note(self.key, entry)) {
                        Box::pin(store_event(&mut coordinator, version, entry)).await?;
                    }
                    coordinator.settle_written(written);
                    return Ok((drafts.answers.of(&decided)?, version));
                }
                Err(Failure::Overtaken) if !is_last => {
                    let scope = Box::pin(coordinator.retry_scope(Failure::Overtaken)).await;
                    let Some(scope) = scope else {
                        return Err(coordinator.end_sealed(Failure::Overtaken));
                    };
                    drafts.scope = scope;
                    coordinator.settle();
                    was_overtaken = true;
                    Box::pin(drafts.renew()).await.map_err(after_overtaken)?;
                    back_off(drives, attempt).await;
                }
                Err(Failure::Refused(Refusal::Crowded)) if !is_last => {
                    let version = coordinator.machine.version();
                    Box::pin(self.set.settle_crowded(drafts.scope, route, version)).await;
                }
                Err(failure @ Failure::Withdrawn) => return Err(coordinator.end_sealed(failure)),
                Err(Failure::Contended { .. } | Failure::Overtaken) => break,
                Err(failure) => return Err(explain(coordinator.explain(failure))),
            }
        }
        Err(StoreError::ConditionalConflict)
    }

    /// As [`Self::as_one_operation`]. The operation is retried for a few seconds if another
    /// writer's entry cannot be adopted, because that writer is probably about to finish or replace
    /// the entry.
    async fn until_resolved(
        &mut self,
        route: &Route,
        drafts: &mut Drafts<'_>,
    ) -> Result<(DecideOutcome, QuorumCoordinator<Conditional>), StoreError> {
        let drives = &self.set.drives;
        let end = task::after(2 * RETRY_PAUSE_MAX);
        let mut wait = drives.knobs.young_writer;
        loop {
            let seen = drives.seen(route);
            let (outcome, coordinator) = self.as_one_operation(route, drafts).await?;
            let has_changed = drives.seen(route) != seen;
            let may_pass = match outcome {
                Err(Failure::Short { .. }) => true,
                Err(Failure::Unavailable { .. }) => {
                    coordinator.failures.reasons.upload_lost
                        || (has_changed && coordinator.staged.is_none())
                }
                _ => false,
            };
            let is_over = wait > RETRY_PAUSE_MAX || (!has_changed && task::until(end).is_zero());
            if !may_pass || is_over || coordinator.check_bucket().is_err() || !drives.is_writable()
            {
                return Ok((outcome, coordinator));
            }
            drop(coordinator);
            tokio::time::sleep(wait).await;
            wait *= 2;
        }
    }

    /// Returns the caller's decision. Fails if the decision is to replace an entry that an object
    /// lock protects.
    fn decision(&mut self, current: Option<&Candidate>, versions: &[Candidate]) -> IndexedDecision {
        let decided = (self.decide.0)(current, versions)?;
        let register = match self.destination {
            _ if self.original.is_some() => return Ok(decided),
            Destination::Register(version) => version,
            Destination::NullVersion => VersionId::NULL,
            Destination::NewVersion => return Ok(decided),
        };
        let replaced = current.into_iter().chain(versions).find(|it| it.version == register);
        match (decided, replaced) {
            (DraftDecision::Write(draft, answer), Some(replaced)) => {
                let now_micros = self.set.drives.clock.wall_micros();
                Ok(DraftDecision::Write(draft.replacing(&replaced.entry, now_micros)?, answer))
            }
            (decided, _) => Ok(decided),
        }
    }

    /// Runs one [`Conditional`] state machine to its end. If the outcome is unknown, the write is
    /// retried with the same machine, and with the body in a new shape (geometry) if necessary.
    async fn as_one_operation(
        &mut self,
        route: &Route,
        drafts: &mut Drafts<'_>,
    ) -> Result<(DecideOutcome, QuorumCoordinator<Conditional>), StoreError> {
        let set @ Set { drives, .. } = self.set;
        drives.writable().await?;
        let end = task::after(drives.knobs.call);
        let mut seen = drives.seen(route);
        let seal = OperationId::draw(drives.random.as_ref());
        let machine = Conditional::new(seen, self.destination, self.subject, seal);
        let original = self.original.unwrap_or_default();
        let is_batched = self.is_batched();
        let coordinate = |scope, machine, is_first| {
            let mut coordinator = QuorumCoordinator::new(set, scope, route, machine);
            coordinator.ballots.floor = original.ballot_time;
            coordinator.batched = is_batched.then(|| Box::new(BatchedWrite::new(is_first)));
            coordinator
        };
        let is_first = mem::take(&mut drafts.is_first_attempt);
        let mut coordinator = coordinate(drafts.scope, machine, is_first).skipping_stuck_drives();
        let mut attempt = 1;
        let mut step = coordinator.machine.start();
        loop {
            let current = match run_attempt(&mut coordinator, step, attempt, end).await {
                Pause::Done(Err(failure @ Failure::Unknown { .. })) => {
                    let last = attempt >= WRITE_ATTEMPTS_MAX || task::until(end).is_zero();
                    let scope = Box::pin(coordinator.retry_scope(failure)).await;
                    let error = Box::pin(drafts.explain(&mut coordinator, failure)).await;
                    drafts.scope = scope.ok_or_else(|| error.clone())?;
                    if last || drives.writable().await.is_err() {
                        return Err(error);
                    }
                    let reshaped = Box::pin(drafts.reshaped(coordinator.needs_reshaping())).await;
                    let Some(staged) = reshaped else { return Err(error) };
                    tracing::debug!(set = %drives.index, %error, "retrying");
                    attempt += 1;
                    pause(attempt).await;
                    seen = drives.seen(route);
                    let (entry, own) = (staged.entry(Ballot::ZERO), staged.own(seen.up));
                    let machine = coordinator.machine.clone().again(seen, entry, own);
                    coordinator = coordinate(drafts.scope, machine, false).after(&coordinator);
                    coordinator.stage(staged, attempt < WRITE_ATTEMPTS_MAX);
                    step = coordinator.machine.start();
                    continue;
                }
                Pause::Done(outcome) => return Ok((outcome, coordinator)),
                Pause::Evaluate(current) => current,
            };
            // If the bucket has changed, the request can be authorized again only if it already has
            // an entry to send. Without an entry, the request fails here.
            if coordinator.staged.is_none() {
                coordinator.check_bucket()?;
            }
            let ruling = match self.decision(current.as_ref(), &coordinator.machine.versions()) {
                Err(error) => drafts.answers.keep(Err(error)),
                Ok(DraftDecision::Keep(answer)) => drafts.answers.keep(Ok(answer)),
                Ok(DraftDecision::Write(draft, answer)) => {
                    let kept = current.filter(|_| draft.is_revision).map(|it| it.entry.order);
                    let kept = original.order.or(kept).or(draft.replica_order.as_deref().copied());
                    let staged = drafts.stage(draft, answer).await?;
                    let entry = staged.entry(kept.unwrap_or(Ballot::ZERO));
                    let own = staged.own(seen.up);
                    coordinator.stage(staged, attempt < WRITE_ATTEMPTS_MAX);
                    Decision::Write { entry, own, keeps_order: kept.is_some() }
                }
            };
            step = coordinator.machine.on_decision(ruling);
        }
    }
}

/// Carries out `step`. While another attempt is possible before `end`, a write that needs more
/// parity counts as one whose outcome is unknown.
async fn run_attempt(
    coordinator: &mut QuorumCoordinator<Conditional>,
    step: Step<DecideOutcome>,
    attempt: u32,
    end: Instant,
) -> Pause<DecideOutcome> {
    match coordinator.run(step).await {
        Pause::Done(Ok(Decided::Written(_)))
            if coordinator.needs_more_parity()
                && attempt < WRITE_ATTEMPTS_MAX
                && !task::until(end).is_zero() =>
        {
            Pause::Done(Err(coordinator.lack_of_parity()))
        }
        paused => paused,
    }
}

/// The decisions and drafts (contents to write) of one conditional write, over all its attempts.
struct Drafts<'a> {
    bodies: &'a Bodies,
    cause: UnknownCause,
    /// The newest stamp under which the write may continue.
    scope: BucketStamp,
    route: &'a Route,
    answers: DecisionResults<usize, StoreError>,
    /// The most recent draft, in its most recent shape.
    staged: Option<Arc<Staged>>,
    is_first_attempt: bool,
}

impl<'a> Drafts<'a> {
    fn new(bodies: &'a Bodies, scope: BucketStamp, route: &'a Route) -> Self {
        let cause = UnknownCause::default();
        let answers = DecisionResults::default();
        Self { bodies, cause, scope, route, answers, staged: None, is_first_attempt: true }
    }

    /// The error of an attempt whose outcome is unknown.
    async fn explain(
        &mut self,
        coordinator: &mut QuorumCoordinator<Conditional>,
        failure: Failure,
    ) -> StoreError {
        let error = coordinator.ended(failure, coordinator.machine.version()).await;
        self.cause.note(error, coordinator.is_outdated())
    }

    /// Encodes a decided draft. An operation that is decided again keeps its shape even if other
    /// drives are up now, because drives may hold shards from the earlier attempt.
    async fn stage(&mut self, draft: Draft, answer: usize) -> Result<Arc<Staged>, StoreError> {
        let is_same = self.answers.write(draft.operation, answer);
        if let Some(staged) = self.staged.as_ref().filter(|_| is_same) {
            return Ok(staged.clone());
        }
        let decided = draft.operation;
        let staged = Arc::new(Staged::new(self.bodies, self.scope, self.route, draft).await?);
        if staged.draft.operation != decided {
            self.answers.reshape(staged.draft.operation);
        }
        self.staged = Some(staged.clone());
        Ok(staged)
    }

    /// Returns the most recent draft for a retry, as a new operation if it `needs_reshaping`.
    /// Returns `None` if there is no draft, if the new shape cannot be stored, or if the draft
    /// needs reshaping but has a guard. A guarded draft must keep its operation ID, because another
    /// register names that ID (INV-UPLOAD-2).
    async fn reshaped(&mut self, needs_reshaping: bool) -> Option<Arc<Staged>> {
        let staged = self.staged.clone()?;
        if !needs_reshaping {
            return Some(staged);
        }
        if staged.draft.guard.is_some() {
            return None;
        }
        self.renew().await.ok()?;
        self.staged.clone()
    }

    /// Gives the most recent draft a new operation ID, and a shape for the drives that are up.
    async fn renew(&mut self) -> Result<(), StoreError> {
        let Some(staged) = &self.staged else { return Ok(()) };
        let staged = staged.reshaped(self.bodies, self.scope, self.route).await?;
        self.answers.reshape(staged.draft.operation);
        self.staged = Some(Arc::new(staged));
        Ok(())
    }
}
