//! [`Attempts`]: everything that a write does between two runs of its machine, with or without a
//! condition. It collects the facts for `holdfast_register::retry`, and carries out the verdict.
//!
//! ```text
//! wait until writable --> begin --> run the machine --> written
//!                           ^             |
//!                           |       after_failure ----> error
//!                           `-------------' follow the bucket, pause, encode again if necessary
//! ```

use std::{sync::Arc, time::Duration};

use holdfast_engine_api::StoreError;
use holdfast_register::{
    Drives, Failure, Machine, ResolveMode, Target,
    retry::{self, Facts, Next, Retry, RetryPause},
};
use holdfast_types::{BucketStamp, EntryKind, Keyspace, OperationId, VersionId};
use tokio::time::Instant;

use crate::{drives::placement::Route, task};

use super::{
    Set,
    backup_gate::BackupGate,
    coordinator::QuorumCoordinator,
    explain::{UnknownCause, after_overtaken},
    staged::Staged,
};

/// The state of one write over all its attempts.
pub(super) struct Attempts<'a> {
    pub(super) set: &'a Set,
    pub(super) route: &'a Route,
    /// The newest stamp under which the write may continue.
    pub(super) scope: BucketStamp,
    /// The most recent draft, in its most recent shape.
    pub(super) staged: Option<Arc<Staged>>,
    /// The drives as they were when the current attempt began.
    pub(super) seen: Drives,
    /// The facts of the current attempt that are known before it fails.
    pub(super) facts: Facts,
    /// Set when the first attempt begins. Uploads and waits for a backup postpone it.
    deadline: Option<Instant>,
    pub(super) cause: UnknownCause,
    /// Whether an attempt was overtaken, and its operation was sealed.
    was_overtaken: bool,
    /// Passed on from one attempt's coordinator to the next.
    replaces: Option<bool>,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(set: &'a Set, scope: BucketStamp, route: &'a Route) -> Self {
        Self {
            set,
            route,
            scope,
            staged: None,
            seen: Drives::new(set.quorum()),
            facts: Facts::default(),
            deadline: None,
            cause: UnknownCause::default(),
            was_overtaken: false,
            replaces: None,
        }
    }

    /// Waits while a backup holds back new writes, and until the set has a write quorum.
    pub(super) async fn wait_until_writable(&mut self) -> Result<(), StoreError> {
        if !self.facts.was_resumed {
            let gate = BackupGate(self.set);
            postponing(&mut self.deadline, gate.wait_before_write(&self.route.key)).await;
        }
        self.set.drives.writable().await
    }

    /// Begins an attempt. `machine` creates its machine for the drives that are up.
    pub(super) fn begin<M: Machine>(
        &mut self,
        machine: impl FnOnce(Drives) -> M,
    ) -> QuorumCoordinator<M> {
        let drives = &self.set.drives;
        self.deadline.get_or_insert_with(|| task::after(drives.knobs.call));
        self.facts.attempt += 1;
        self.seen = drives.seen(self.route);
        let machine = machine(self.seen);
        let mut coordinator = QuorumCoordinator::new(self.set, self.scope, self.route, machine);
        coordinator.replaces = self.replaces;
        if self.facts.is_last { coordinator } else { coordinator.skipping_stuck_drives() }
    }

    /// Fails an attempt that wrote its entry with too little parity, while a retry is possible.
    pub(super) fn check_parity<M: Machine>(
        &self,
        coordinator: &QuorumCoordinator<M>,
    ) -> Result<(), Failure> {
        let is_weak = !self.facts.is_last && coordinator.needs_more_parity();
        if is_weak { Err(coordinator.lack_of_parity()) } else { Ok(()) }
    }

    /// The error for the write's caller, if `error` ends the write.
    pub(super) fn report(&self, error: StoreError) -> StoreError {
        if self.was_overtaken { after_overtaken(error) } else { error }
    }

    /// Ends the write, or prepares its next attempt. Returns the machine if that attempt must
    /// resume it. `version` is the register of the machine's last Accept.
    pub(super) async fn after_failure<M: Machine<Outcome: Send> + Clone + Send + 'static>(
        &mut self,
        mut coordinator: QuorumCoordinator<M>,
        failure: Failure,
        version: VersionId,
    ) -> Result<Option<Box<M>>, StoreError> {
        // A conditional attempt may have failed before it got to the draft of an earlier one.
        coordinator.staged.clone_from(&self.staged);
        self.replaces = coordinator.replaces;
        self.facts.shortages += u32::from(matches!(failure, Failure::Short { .. }));
        let facts = self.facts_of(&coordinator);
        let next = retry::decide(failure, facts);
        tracing::debug!(set = %self.set.index(), %failure, ?next, "an attempt at a write failed");
        let scope = match next {
            Next::Retry(..) => coordinator.retry_scope(failure).await,
            Next::Fail | Next::Conflict => None,
        };
        let (Next::Retry(retry, pause), Some(scope)) = (next, scope) else {
            let error = self.end(coordinator, failure, version).await;
            let is_conflict = next == Next::Conflict;
            return Err(if is_conflict { StoreError::ConditionalConflict } else { error });
        };
        self.scope = scope;
        self.facts.was_resumed = retry == Retry::SameMachine;
        let mut machine = None;
        let mut unknown = None;
        if self.facts.was_resumed {
            machine = Some(Box::new(coordinator.machine.clone()));
            // If the retry cannot begin, the outcome of the failed attempt stays unknown.
            let error = coordinator.explain(failure);
            unknown = Some(self.cause.note(error, coordinator.was_refused()));
            if coordinator.failures.reasons.upload_not_open {
                self.heal_upload().await;
            }
        }
        if failure == Failure::Overtaken {
            tracing::debug!(rare_path = "seal", "sealed an overtaken write; retrying");
            self.was_overtaken = true;
            coordinator.settle();
        } else {
            drop(coordinator);
        }
        self.pause(pause, version).await;
        let prepared = self.prepare(retry == Retry::NewOperation || facts.needs_reshaping).await;
        prepared.map_err(|error| unknown.unwrap_or_else(|| self.report(error)))?;
        Ok(machine)
    }

    fn facts_of<M: Machine>(&self, coordinator: &QuorumCoordinator<M>) -> Facts {
        let is_put = self.staged.as_ref().is_some_and(|it| it.draft.kind == EntryKind::Put);
        let is_feed_record =
            is_put && self.route.key.space == Keyspace::Feed && !self.facts.is_conditional;
        Facts {
            is_stopped: coordinator.bucket.refused().is_some(),
            bucket_changed: coordinator.bucket.changed().is_some(),
            set_changed: coordinator.newer_membership().is_some(),
            drives_changed: coordinator.failures.reasons.upload_lost
                || self.set.drives.seen(self.route) != self.seen,
            needs_reshaping: coordinator.needs_reshaping(),
            lacks_space: coordinator.lacks_space(),
            is_undetermined: self.cause.was_undetermined
                && self.seen.up.count() == self.set.drives.n(),
            prefers_duplicate: is_feed_record && self.cause.was_undetermined,
            ..self.facts
        }
    }

    /// Ends the write after `failure`, and returns the error for its caller.
    async fn end<M: Machine<Outcome: Send> + Send + 'static>(
        &mut self,
        mut coordinator: QuorumCoordinator<M>,
        failure: Failure,
        version: VersionId,
    ) -> StoreError {
        if coordinator.came_after_deletion().await {
            return StoreError::BucketChanged { current: BucketStamp::gone(self.scope.id) };
        }
        if matches!(failure, Failure::Overtaken | Failure::Withdrawn) {
            return self.report(coordinator.end_sealed(failure));
        }
        let error = coordinator.ended(failure, version).await;
        let error = self.cause.note(error, coordinator.was_refused());
        self.report(error)
    }

    async fn pause(&self, pause: RetryPause, version: VersionId) {
        let wait = match pause {
            RetryPause::For(wait) => wait,
            RetryPause::Below(most) => {
                Duration::from_micros(self.set.drives.random.next_u64() % most.as_micros() as u64)
            }
            RetryPause::AfterSweep(wait) => {
                self.set.settle_crowded(self.scope, self.route, version).await;
                wait
            }
        };
        tokio::time::sleep(wait).await;
    }

    /// Gets ready for the next attempt. The draft becomes a new operation if it `needs_renewal`, or
    /// if its shape does not suit the drives that are up by now.
    async fn prepare(&mut self, needs_renewal: bool) -> Result<(), StoreError> {
        let is_past_deadline = self.deadline.is_some_and(|it| task::until(it).is_zero());
        self.facts.is_last = retry::is_last_attempt(self.facts.attempt + 1, is_past_deadline);
        self.wait_until_writable().await?;
        let bodies = &self.set.bodies;
        if let Some(staged) = &self.staged
            && (needs_renewal || !staged.fits(bodies, self.route))
        {
            let reshaping = staged.reshaped(bodies, self.scope, self.route);
            self.staged = Some(Arc::new(postponing(&mut self.deadline, reshaping).await?));
        }
        Ok(())
    }

    /// Writes the register of a multipart upload to all online drives, if the upload still takes
    /// parts. Drives that missed the start of the upload refuse its parts, and the healer may bring
    /// them the register too late.
    async fn heal_upload(&self) {
        let operation = self.staged.as_ref().map(|staged| staged.draft.operation);
        let Some(guard) = operation.and_then(|it| self.route.guard_of(it)) else { return };
        let Self { set, scope, .. } = *self;
        let healing = async {
            let upload = set.read(scope, &guard.key, Some(VersionId::NULL)).await?;
            if upload.is_some_and(|upload| upload.entry.metadata.starts_with(&guard.prefix)) {
                let route = set.drives.route(&guard.key)?;
                let reach = ResolveMode::Rewrite(OperationId::draw(set.drives.random.as_ref()));
                set.resolve(scope, &route, Target::Version(VersionId::NULL), reach).await?;
            }
            Ok::<_, StoreError>(())
        };
        if let Err(error) = healing.await {
            tracing::debug!(%error, "cannot heal the register of an upload");
        }
    }
}

/// Runs `work`, and postpones `deadline` by the time that it takes.
async fn postponing<T>(deadline: &mut Option<Instant>, work: impl Future<Output = T>) -> T {
    let time_left = deadline.map(task::until);
    let result = work.await;
    *deadline = time_left.map(task::after);
    result
}
