//! [`BucketChange`]: the state machine that creates, deletes, configures or settles a bucket.
//!
//! To *settle* a bucket is to wait until no deletion is in progress, and to complete a creation or
//! deletion that is [overdue](Registration::is_overdue). It is unrelated to the Settle of a
//! register. A deletion *marks* the bucket by giving it the phase `Deleting`, in which drives
//! refuse writes.
//!
//! ```text
//! create: Claiming --the name is free--> Informing --> Confirming ------------> Created
//!            |- another request is creating it: Informing --> Confirming -----> Exists
//!            |- it is live ---------------------------------------------------> Exists
//!            `- it is being deleted: settle it, then retry
//!
//! delete: settle --> Listing --> Marking --> Spreading --> Relisting --> Deciding --> Closing
//!            |          `- not empty: NotEmpty
//!            `- no live bucket: NoBucket
//!
//! configure: settle --> Setting --> Enforcing --drives refuse the old epoch--> Configured
//!               |          `- another change came first: retry
//!               `- no live bucket: NoBucket
//!
//! settle: Reading --nothing to wait for or to complete--> Settled
//!          ^   |--- creating, overdue: Informing --> Confirming --.
//!          |   |--- deleting, overdue: Spreading --> ... Closing -+
//!          |   `--- deleting: Waiting ----------------------------+
//!          `------------------------------------------------------'
//! ```
//!
//! Relisting gives the `Deleting` stamp to each drive that it queries, so a write that the listing
//! does not show can never be chosen (INV-BUCKET-3). A crash after each step has these effects:
//!
//! - Marking, Spreading: writes wait until the deletion is overdue. The next request that finds the
//!   overdue deletion continues from Spreading.
//! - Deciding: the outcome is final, and drives learn it from the next request.
//! - Informing: drives know a bucket whose creation no client has seen succeed.
//! - Setting: some requests still use the old settings. No client has seen the change succeed.

use std::ops::ControlFlow;

use holdfast_types::{BucketId, BucketPhase, BucketStamp, OperationId};

use super::{Registration, Replacement};

/// The most attempts that a request makes while concurrent changes come first.
const ROUNDS_MAX: u32 = 8;

/// The caller's next action, and the reply that the machine expects.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum BucketCommand {
    /// Read the registry, linearizably: [`BucketReply::Registered`].
    Read,
    /// Write to the registry if [`Replacement::decide`] allows it: [`BucketReply::Replaced`] if the
    /// replacement is in effect, otherwise [`BucketReply::Registered`].
    Replace(Replacement),
    /// Install a stamp on W drives of every set, durably: [`BucketReply::Installed`].
    Install(BucketStamp),
    /// List all sets under a stamp: [`BucketReply::Listed`].
    List(BucketStamp),
    /// Give another request's deletion some time: [`BucketReply::Waited`].
    Wait,
}

/// The result of a [`BucketCommand`].
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum BucketReply<E> {
    /// The registry has this state. Nothing was written.
    Registered(Option<Registration>),
    /// The registry has the new state.
    Replaced,
    /// The drives know the stamp.
    Installed,
    /// The bucket was listed to the end, or up to the first object.
    Listed {
        /// Whether it holds nothing but settled tombstones.
        is_empty: bool,
    },
    /// A drive knows a newer stamp than the listing's.
    Outdated,
    /// Some time has passed.
    Waited,
    /// The command failed, or its effect is unknown.
    Failed(E),
}

/// The outcome of a [`BucketChange`].
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum BucketOutcome<E> {
    /// There is nothing to wait for. The value is the registration of a bucket that is live or
    /// whose creation is not overdue yet, or `None` if the bucket does not exist.
    Settled(Option<Registration>),
    /// This request created the bucket.
    Created,
    /// The bucket already exists, or another request created it.
    Exists,
    /// This incarnation is gone.
    Deleted(BucketId),
    /// The bucket stays, because it is not empty or another request reverted the deletion.
    NotEmpty,
    /// The bucket has the new settings, and no request uses the old ones any more.
    Configured(BucketStamp),
    /// The registry has the new settings, but too few drives know the new stamp. Requests may use
    /// the old settings until the bucket is configured again.
    Unenforced(E),
    /// The bucket does not exist.
    NoBucket,
    /// Concurrent changes came first too often.
    Contended,
    /// A command failed.
    Failed(E),
}

/// One change of a bucket. The caller carries out [`Self::command`] and passes the reply to
/// [`Self::on_reply`], until that method returns the outcome as `ControlFlow::Break`.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub struct BucketChange<E> {
    goal: BucketGoal,
    state: BucketStep<E>,
    rounds: u32,
    /// Whether the current steps only settle the bucket, before the requested change begins.
    is_settling: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
enum BucketGoal {
    Create(BucketId),
    Delete,
    Configure(OperationId),
    Settle,
}

/// The step whose reply is awaited. In a variant with two registrations, they are the states before
/// and after the change.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
enum BucketStep<E> {
    Reading,
    Waiting,
    Claiming(Registration),
    /// Drives get the live stamp before the registry does, because requests use the bucket as soon
    /// as the registry shows it as live.
    Informing(Registration, Registration),
    Confirming(Registration, Registration),
    Listing(Registration),
    Marking(Registration, Registration),
    Spreading(Registration),
    Relisting(Registration),
    /// The third field is the error if Spreading or Relisting failed. In that case, the bucket
    /// becomes live again.
    Deciding(Registration, Registration, Option<E>),
    Closing(Registration),
    Setting(Registration, Registration),
    Enforcing(Registration),
}

type BucketFlow<E> = ControlFlow<BucketOutcome<E>, BucketChange<E>>;

impl<E> BucketChange<E> {
    /// Creates a bucket with the new incarnation ID `id`.
    #[must_use]
    pub const fn create(id: BucketId, now_micros: u64) -> Self {
        let state = BucketStep::Claiming(Registration::creating(id, now_micros));
        Self { goal: BucketGoal::Create(id), state, rounds: 1, is_settling: false }
    }

    /// Deletes a bucket that is empty.
    #[must_use]
    pub const fn delete() -> Self {
        Self { goal: BucketGoal::Delete, state: BucketStep::Reading, rounds: 1, is_settling: true }
    }

    /// Changes a bucket's settings. `settings` is a new ID that identifies this change.
    #[must_use]
    pub const fn configure(settings: OperationId) -> Self {
        let goal = BucketGoal::Configure(settings);
        Self { goal, state: BucketStep::Reading, rounds: 1, is_settling: true }
    }

    /// Waits for the outcome of a deletion in progress, and completes an overdue change.
    #[must_use]
    pub const fn settle() -> Self {
        Self { goal: BucketGoal::Settle, state: BucketStep::Reading, rounds: 1, is_settling: true }
    }

    /// The command to carry out now.
    #[must_use]
    pub fn command(&self) -> BucketCommand {
        let replace = |from, to| BucketCommand::Replace(Replacement { from, to });
        match &self.state {
            BucketStep::Reading => BucketCommand::Read,
            BucketStep::Waiting => BucketCommand::Wait,
            BucketStep::Claiming(fresh) => replace(None, *fresh),
            BucketStep::Informing(_, live) => BucketCommand::Install(live.stamp),
            BucketStep::Listing(live) => BucketCommand::List(live.stamp),
            BucketStep::Confirming(from, to)
            | BucketStep::Marking(from, to)
            | BucketStep::Setting(from, to)
            | BucketStep::Deciding(from, to, _) => replace(Some(*from), *to),
            BucketStep::Spreading(deleting) => BucketCommand::Install(deleting.stamp),
            BucketStep::Relisting(deleting) => BucketCommand::List(deleting.stamp),
            BucketStep::Closing(outcome) => BucketCommand::Install(outcome.stamp),
            BucketStep::Enforcing(set) => BucketCommand::Install(set.stamp),
        }
    }

    /// Continues with a reply. After a reply that does not fit the command, the command is
    /// repeated.
    pub fn on_reply(self, reply: BucketReply<E>, now_micros: u64) -> BucketFlow<E> {
        let Self { goal, state, rounds, is_settling } = self;
        let rest = Self { goal, state: BucketStep::Reading, rounds, is_settling };
        match (state, reply) {
            (state, BucketReply::Failed(error)) => rest.on_failure(state, error, now_micros),
            (BucketStep::Reading, BucketReply::Registered(found)) => {
                rest.on_read(found, now_micros)
            }
            (BucketStep::Waiting, BucketReply::Waited) => rest.enter(BucketStep::Reading),
            (BucketStep::Claiming(fresh), reply) => rest.on_claim(fresh, reply, now_micros),
            (BucketStep::Informing(from, to), BucketReply::Installed) => {
                rest.enter(BucketStep::Confirming(from, to))
            }
            (
                BucketStep::Confirming(creating, _),
                BucketReply::Replaced | BucketReply::Registered(_),
            ) => rest.on_created(creating),
            (BucketStep::Listing(live), BucketReply::Listed { is_empty: true }) => {
                rest.enter(BucketStep::Marking(live, next(live, BucketPhase::Deleting, now_micros)))
            }
            (BucketStep::Listing(_), BucketReply::Listed { is_empty: false }) => {
                ControlFlow::Break(BucketOutcome::NotEmpty)
            }
            (BucketStep::Listing(_), BucketReply::Outdated)
            | (BucketStep::Marking(..), BucketReply::Registered(_)) => rest.retry(now_micros),
            (BucketStep::Marking(_, deleting), BucketReply::Replaced) => {
                rest.enter(BucketStep::Spreading(deleting))
            }
            (BucketStep::Setting(_, set), BucketReply::Replaced) => {
                rest.enter(BucketStep::Enforcing(set))
            }
            (BucketStep::Setting(..), BucketReply::Registered(_)) => rest.retry(now_micros),
            (BucketStep::Enforcing(set), BucketReply::Installed) => {
                ControlFlow::Break(BucketOutcome::Configured(set.stamp))
            }
            (state, reply) => rest.on_marked(state, reply, now_micros),
        }
    }

    fn enter(self, state: BucketStep<E>) -> BucketFlow<E> {
        ControlFlow::Continue(Self { state, ..self })
    }

    /// Handles the steps of a deletion from Spreading on.
    fn on_marked(
        self,
        state: BucketStep<E>,
        reply: BucketReply<E>,
        now_micros: u64,
    ) -> BucketFlow<E> {
        match (state, reply) {
            (BucketStep::Spreading(deleting), BucketReply::Installed) => {
                self.enter(BucketStep::Relisting(deleting))
            }
            (BucketStep::Relisting(deleting), BucketReply::Listed { is_empty }) => {
                let phase = if is_empty { BucketPhase::Deleted } else { BucketPhase::Live };
                let outcome = next(deleting, phase, now_micros);
                self.enter(BucketStep::Deciding(deleting, outcome, None))
            }
            // Another request has ended the deletion. The reply to the next `Replace` shows how it
            // ended.
            (BucketStep::Relisting(deleting), BucketReply::Outdated) => {
                let outcome = next(deleting, BucketPhase::Live, now_micros);
                self.enter(BucketStep::Deciding(deleting, outcome, None))
            }
            (
                BucketStep::Deciding(_, _, Some(error)),
                BucketReply::Replaced | BucketReply::Registered(_),
            ) => ControlFlow::Break(BucketOutcome::Failed(error)),
            (BucketStep::Deciding(_, outcome, None), BucketReply::Replaced) => {
                self.enter(BucketStep::Closing(outcome))
            }
            (BucketStep::Deciding(deleting, ..), BucketReply::Registered(met)) => {
                let id = deleting.stamp.id;
                self.on_deletion(id, met.is_none_or(|met| met.stamp.id != id))
            }
            (BucketStep::Closing(outcome), BucketReply::Installed) => {
                let is_gone = outcome.stamp.phase == BucketPhase::Deleted;
                self.on_deletion(outcome.stamp.id, is_gone)
            }
            (state, _) => self.enter(state),
        }
    }

    fn on_failure(self, state: BucketStep<E>, error: E, now_micros: u64) -> BucketFlow<E> {
        match state {
            // The bucket is not known to be empty, so it becomes live again. Drives learn the new
            // stamp from the next request.
            BucketStep::Spreading(deleting) | BucketStep::Relisting(deleting) => {
                let outcome = next(deleting, BucketPhase::Live, now_micros);
                self.enter(BucketStep::Deciding(deleting, outcome, Some(error)))
            }
            BucketStep::Enforcing(_) => ControlFlow::Break(BucketOutcome::Unenforced(error)),
            // Drives already refuse requests of the old epoch, because they know the `Deleting`
            // stamp. The final stamp would only have saved those requests a wait.
            BucketStep::Closing(outcome) if outcome.stamp.phase == BucketPhase::Deleted => {
                self.on_deletion(outcome.stamp.id, true)
            }
            _ => ControlFlow::Break(BucketOutcome::Failed(error)),
        }
    }

    /// Handles the registry's state while the bucket is being settled.
    fn on_read(self, found: Option<Registration>, now_micros: u64) -> BucketFlow<E> {
        let Some(met) = found else { return self.on_settled(None, now_micros) };
        let is_overdue = met.is_overdue(now_micros);
        let state = match met.stamp.phase {
            BucketPhase::Deleted => return self.on_settled(None, now_micros),
            BucketPhase::Live => return self.on_settled(found, now_micros),
            BucketPhase::Creating if !is_overdue => return self.on_settled(found, now_micros),
            BucketPhase::Creating => {
                BucketStep::Informing(met, next(met, BucketPhase::Live, now_micros))
            }
            BucketPhase::Deleting if is_overdue => BucketStep::Spreading(met),
            BucketPhase::Deleting => BucketStep::Waiting,
        };
        self.enter(state)
    }

    fn on_settled(self, found: Option<Registration>, now_micros: u64) -> BucketFlow<E> {
        let live = found.filter(|found| found.stamp.phase == BucketPhase::Live);
        match (self.goal, live) {
            (BucketGoal::Settle, _) => ControlFlow::Break(BucketOutcome::Settled(found)),
            (BucketGoal::Create(_), _) => self.retry(now_micros),
            (BucketGoal::Delete, Some(live)) => {
                Self { is_settling: false, ..self }.enter(BucketStep::Listing(live))
            }
            (BucketGoal::Configure(settings), Some(live)) => {
                let set = live.with_settings(settings).expect("the bucket is live");
                Self { is_settling: false, ..self }.enter(BucketStep::Setting(live, set))
            }
            (BucketGoal::Delete | BucketGoal::Configure(_), None) => {
                ControlFlow::Break(BucketOutcome::NoBucket)
            }
        }
    }

    /// Retries after a concurrent change came first.
    fn retry(self, now_micros: u64) -> BucketFlow<E> {
        if self.rounds >= ROUNDS_MAX {
            return ControlFlow::Break(BucketOutcome::Contended);
        }
        let rounds = self.rounds + 1;
        match self.goal {
            BucketGoal::Create(id) => {
                let fresh = Registration::creating(id, now_micros);
                Self { rounds, is_settling: false, ..self }.enter(BucketStep::Claiming(fresh))
            }
            BucketGoal::Delete | BucketGoal::Configure(_) | BucketGoal::Settle => {
                Self { rounds, is_settling: true, ..self }.enter(BucketStep::Reading)
            }
        }
    }

    fn on_claim(
        self,
        fresh: Registration,
        reply: BucketReply<E>,
        now_micros: u64,
    ) -> BucketFlow<E> {
        let met = match reply {
            BucketReply::Replaced => fresh,
            BucketReply::Registered(Some(met)) => met,
            _ => return self.enter(BucketStep::Claiming(fresh)),
        };
        match met.stamp.phase {
            // Completing another request's creation is idempotent, so this request need not wait.
            BucketPhase::Creating => {
                let live = next(met, BucketPhase::Live, now_micros);
                self.enter(BucketStep::Informing(met, live))
            }
            BucketPhase::Live => ControlFlow::Break(BucketOutcome::Exists),
            BucketPhase::Deleting | BucketPhase::Deleted => {
                Self { is_settling: true, ..self }.enter(BucketStep::Reading)
            }
        }
    }

    fn on_created(self, creating: Registration) -> BucketFlow<E> {
        match self.goal {
            _ if self.is_settling => self.enter(BucketStep::Reading),
            BucketGoal::Create(id) if creating.stamp.id == id => {
                ControlFlow::Break(BucketOutcome::Created)
            }
            _ => ControlFlow::Break(BucketOutcome::Exists),
        }
    }

    fn on_deletion(self, id: BucketId, is_gone: bool) -> BucketFlow<E> {
        match is_gone {
            _ if self.is_settling => self.enter(BucketStep::Reading),
            true => ControlFlow::Break(BucketOutcome::Deleted(id)),
            false => ControlFlow::Break(BucketOutcome::NotEmpty),
        }
    }
}

/// The registration after a transition that the current state guarantees to be legal.
fn next(from: Registration, phase: BucketPhase, now_micros: u64) -> Registration {
    from.into_phase(phase, now_micros).expect("each state keeps the registration of its phase")
}

#[cfg(test)]
mod tests;
