//! Conditional writes: send Prepare, evaluate the replies, let the caller decide, and send Accept
//! under the promise (`docs/internals/protocol/writes.md`). `attempts` handles their failures.

use std::sync::Arc;

use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_register::{
    Candidate, Conditional, DecideOutcome, Decided, Decision, DecisionResults, Destination,
    Machine, Subject,
};
use holdfast_types::{Ballot, BucketStamp, Keyspace, OperationId, RegisterKey, VersionId};

use super::{
    Set,
    attempts::Attempts,
    coordinator::{Pause, QuorumCoordinator},
    copy_batch::BatchedWrite,
    draft::{Draft, DraftDecision, Original},
    owed::{has_note, store_event},
    staged::Staged,
    turns::Turns,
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

type IndexedResults = DecisionResults<usize, StoreError>;
type IndexedDecision = Result<DraftDecision<usize>, StoreError>;

/// A caller's closure, with each of its results replaced by an index. This lets all callers share
/// one compiled copy of the protocol.
struct IndexedDecider<'a>(
    &'a mut (dyn FnMut(Option<&Candidate>, &[Candidate]) -> IndexedDecision + Send),
);

impl Updating<'_, IndexedDecider<'_>> {
    #[dyn_async]
    async fn run_indexed(&mut self) -> Result<(usize, VersionId), StoreError> {
        let set = self.set;
        let route = set.drives.route(self.key)?;
        let route = if self.original.is_some() { route.unguarded() } else { route };
        let mut attempts = Attempts::new(set, self.scope, &route);
        attempts.facts.is_conditional = true;
        // Wait for drives before taking the lock, so that this does not block the key's other
        // writers.
        attempts.wait_until_writable().await?;
        let mut lock = if self.is_batched() {
            None
        } else {
            let lock = set.coordination.locks.take(self.key, set.drives.knobs.call).await;
            Some(lock.ok_or(StoreError::ConditionalConflict)?)
        };
        let mut answers = IndexedResults::default();
        let mut resumed = None;
        loop {
            let mut coordinator = self.begin(&mut attempts, resumed);
            let outcome = self.attempt(&mut coordinator, &mut attempts, &mut answers).await;
            let version = coordinator.machine.version();
            match outcome.map_err(|error| attempts.report(error))? {
                Ok(decided) => {
                    let written = match &decided {
                        Decided::Written(entry) => Some(entry),
                        Decided::Kept => None,
                    };
                    if let Some(entry) = written.filter(|entry| has_note(self.key, entry)) {
                        Box::pin(store_event(&mut coordinator, version, entry)).await?;
                    }
                    coordinator.settle_written(written);
                    return Ok((answers.of(&decided)?, version));
                }
                Err(failure) => {
                    resumed =
                        Box::pin(attempts.after_failure(coordinator, failure, version)).await?;
                }
            }
            // Asking again may take until the deadline, and the key's other writers need not wait.
            lock.take_if(|_| attempts.cause.was_undetermined);
            if let Some(staged) = &attempts.staged {
                answers.reshape(staged.draft.operation);
            }
        }
    }

    /// Whether this is a move's write to a version. Those use `copy_batch` instead of the key's
    /// lock.
    fn is_batched(&self) -> bool {
        self.original.is_some() && self.key.space == Keyspace::Object
    }

    fn begin(
        &self,
        attempts: &mut Attempts<'_>,
        resumed: Option<Box<Conditional>>,
    ) -> QuorumCoordinator<Conditional> {
        // A new machine gets its draft only with a decision, which first checks the bucket's stamp.
        let staged = attempts.staged.clone().filter(|_| resumed.is_some());
        let mut coordinator = attempts.begin(|drives| match resumed.zip(staged.as_ref()) {
            Some((machine, staged)) => {
                machine.again(drives, staged.entry(Ballot::ZERO), staged.own(drives.up))
            }
            None => {
                let seal = OperationId::draw(self.set.drives.random.as_ref());
                Conditional::new(drives, self.destination, self.subject, seal)
            }
        });
        let is_first = attempts.facts.attempt == 1;
        coordinator.staged = staged;
        coordinator.ballots.turns = (!self.is_batched()).then(Turns::default);
        coordinator.ballots.floor = self.original.unwrap_or_default().ballot_time;
        coordinator.batched = self.is_batched().then(|| Box::new(BatchedWrite::new(is_first)));
        coordinator
    }

    /// Runs the machine to its end, and gives it the caller's decision on each value that it finds.
    async fn attempt(
        &mut self,
        coordinator: &mut QuorumCoordinator<Conditional>,
        attempts: &mut Attempts<'_>,
        answers: &mut IndexedResults,
    ) -> Result<DecideOutcome, StoreError> {
        let mut step = coordinator.machine.start();
        loop {
            let current = match coordinator.run(step).await {
                Pause::Done(Ok(written @ Decided::Written(_))) => {
                    return Ok(attempts.check_parity(coordinator).map(|()| written));
                }
                Pause::Done(outcome) => return Ok(outcome),
                Pause::Evaluate(current) => current,
            };
            // If the bucket has changed, the request can be authorized again only if it already has
            // an entry to send. Without an entry, the request fails here.
            if coordinator.staged.is_none() {
                coordinator.check_bucket()?;
            }
            let ruling = match self.decision(current.as_ref(), &coordinator.machine.versions()) {
                Err(error) => answers.keep(Err(error)),
                Ok(DraftDecision::Keep(answer)) => answers.keep(Ok(answer)),
                Ok(DraftDecision::Write(draft, answer)) => {
                    let kept = current.filter(|_| draft.is_revision).map(|it| it.entry.order);
                    let copied = self.original.and_then(|original| original.order);
                    let kept = copied.or(kept).or(draft.replica_order.as_deref().copied());
                    let staged = stage(attempts, answers, draft, answer).await?;
                    let entry = staged.entry(kept.unwrap_or(Ballot::ZERO));
                    let own = staged.own(attempts.seen.up);
                    coordinator.staged = Some(staged);
                    Decision::Write { entry, own, keeps_order: kept.is_some() }
                }
            };
            step = coordinator.machine.on_decision(ruling);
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
}

/// Encodes a decided draft. An operation that is decided again keeps its shape even if other drives
/// are up now, because drives may hold shards from the earlier decision.
async fn stage(
    attempts: &mut Attempts<'_>,
    answers: &mut IndexedResults,
    draft: Draft,
    answer: usize,
) -> Result<Arc<Staged>, StoreError> {
    let is_same = answers.write(draft.operation, answer);
    if let Some(staged) = attempts.staged.as_ref().filter(|_| is_same) {
        return Ok(staged.clone());
    }
    let staged = Staged::new(&attempts.set.bodies, attempts.scope, attempts.route, draft).await?;
    answers.reshape(staged.draft.operation);
    Ok(attempts.staged.insert(Arc::new(staged)).clone())
}
