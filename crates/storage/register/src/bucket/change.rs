//! [`BucketChange`]: a bucket created, deleted, given other settings, or brought to rest.
//!
//! ```text
//! create: Claiming --the name is free--> Informing --drives know the bucket as live--> Confirming -> Created
//!            |------ another is creating it: its creation is carried on the same way ------------> Exists
//!            |------ live ------------------------------------------------------------------------> Exists
//!            `------ being deleted: brought to rest first, then once more
//!
//! delete: Reading --live--> Listing --empty--> Marking --> Spreading --> Relisting --> Deciding --> Closing
//!            `-- none: NoBucket `-- NotEmpty                 the mark      the rest below settles it
//!
//! settle: Reading --at rest--> Settled
//!          ^   |--- creating, overdue: Informing --> Confirming --.
//!          |   |--- deleting, overdue: Spreading --> ... Closing -+
//!          |   `--- deleting: Waiting ----------------------------+
//!          `------------------------------------------------------'
//!
//! configure: Reading --live--> Setting --> Enforcing --drives refuse the epoch before--> Configured
//!               |                ^  `-- another's settings came first
//!               `-- none         `-------'
//! ```
//!
//! What a crash after each step of a deletion leaves: *Marking*, *Spreading*: writes wait until the mark is overdue,
//! then whoever meets it goes on from Spreading. *Relisting* marks the drives that are asked, too, so nothing that
//! the list did not show can still be chosen (INV-BUCKET-3). *Deciding*: the outcome stands, and drives that
//! are behind learn it from the next request. After a crash between Informing and Confirming drives know a
//! bucket that nobody has heard of. After one between *Setting* and *Enforcing* some requests still go by the
//! settings before; nobody was told that the new ones hold.

use std::ops::ControlFlow;

use holdfast_types::{BucketId, BucketPhase, BucketStamp, OperationId};

use super::{Registration, Replacement};

/// Rounds of meeting another creator's or deleter's change before a request gives up.
const ROUNDS_MAX: u32 = 8;

/// What is asked next.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum BucketCommand {
    /// Read the registry, linearizably: [`BucketReply::Registered`].
    Read,
    /// Write to the registry what [`Replacement::decide`] allows: [`BucketReply::Replaced`] when it stands, otherwise
    /// [`BucketReply::Registered`] with what is there.
    Replace(Replacement),
    /// Install a stamp on W drives of every set, durably: [`BucketReply::Installed`].
    Install(BucketStamp),
    /// List all sets under a stamp: [`BucketReply::Listed`].
    List(BucketStamp),
    /// Give another's deletion some time: [`BucketReply::Waited`].
    Wait,
}

/// What came of it.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum BucketReply<E> {
    /// This is in the registry; nothing was written.
    Registered(Option<Registration>),
    /// The registry holds what was to be written.
    Replaced,
    /// The drives know the stamp.
    Installed,
    /// The bucket was listed to the end, or up to the first object.
    Listed {
        /// Whether it holds nothing but settled tombstones.
        is_empty: bool,
    },
    /// A drive knows a newer stamp than the one listed under.
    Outdated,
    /// Some time has passed.
    Waited,
    /// It was not done, or nobody knows.
    Failed(E),
}

/// How a change ends.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum BucketOutcome<E> {
    /// Nothing is under way that others would have to wait for: what the registry says is live, or being created
    /// by somebody who may yet complete it.
    Settled(Option<Registration>),
    /// The bucket was created, with this registration.
    Created,
    /// Another has it.
    Exists,
    /// This incarnation is gone.
    Deleted(BucketId),
    /// Something is in it; it lives on.
    NotEmpty,
    /// The bucket has the settings of the change, and no request goes by those before.
    Configured(BucketStamp),
    /// The registry has the settings of the change, and too few drives know: requests may go by those before until the
    /// bucket is configured again.
    Unenforced(E),
    /// There is none.
    NoBucket,
    /// Others came first too often.
    Contended,
    /// An error ended it.
    Failed(E),
}

/// One change of a bucket. It is driven by doing what [`Self::command`] says and giving the reply to
/// [`Self::on_reply`], until that breaks with the outcome.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub struct BucketChange<E> {
    goal: BucketGoal,
    state: BucketAwaited<E>,
    rounds: u32,
    /// Whether the steps under way bring the bucket to rest, for whatever comes after.
    is_settling: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
enum BucketGoal {
    Create(BucketId),
    Delete,
    Configure(OperationId),
    Settle,
}

/// What the reply is awaited to.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
enum BucketAwaited<E> {
    Reading,
    Waiting,
    Claiming(Registration),
    /// Drives are told first: once the registry says that a bucket lives, it serves.
    Informing(Registration, Registration),
    Confirming(Registration, Registration),
    Listing(Registration),
    Marking(Registration, Registration),
    Spreading(Registration),
    Relisting(Registration),
    /// The second list failed with this, if it did: then the bucket lives on.
    Deciding(Registration, Registration, Option<E>),
    Closing(Registration),
    Setting(Registration, Registration),
    Enforcing(Registration),
}

type BucketFlow<E> = ControlFlow<BucketOutcome<E>, BucketChange<E>>;

impl<E> BucketChange<E> {
    /// Creates a bucket as the incarnation `id`, which is fresh.
    #[must_use]
    pub const fn create(id: BucketId, now_micros: u64) -> Self {
        let state = BucketAwaited::Claiming(Registration::creating(id, now_micros));
        Self { goal: BucketGoal::Create(id), state, rounds: 1, is_settling: false }
    }

    /// Deletes a bucket that is empty.
    #[must_use]
    pub const fn delete() -> Self {
        Self {
            goal: BucketGoal::Delete,
            state: BucketAwaited::Reading,
            rounds: 1,
            is_settling: true,
        }
    }

    /// Gives a bucket other settings. `settings` is fresh and names what the caller writes with it.
    #[must_use]
    pub const fn configure(settings: OperationId) -> Self {
        let goal = BucketGoal::Configure(settings);
        Self { goal, state: BucketAwaited::Reading, rounds: 1, is_settling: true }
    }

    /// Waits for the outcome of a deletion under way, and completes what is overdue.
    #[must_use]
    pub const fn settle() -> Self {
        Self {
            goal: BucketGoal::Settle,
            state: BucketAwaited::Reading,
            rounds: 1,
            is_settling: true,
        }
    }

    /// What is to be done now.
    #[must_use]
    pub fn command(&self) -> BucketCommand {
        let replace = |from, to| BucketCommand::Replace(Replacement { from, to });
        match &self.state {
            BucketAwaited::Reading => BucketCommand::Read,
            BucketAwaited::Waiting => BucketCommand::Wait,
            BucketAwaited::Claiming(fresh) => replace(None, *fresh),
            BucketAwaited::Informing(_, live) => BucketCommand::Install(live.stamp),
            BucketAwaited::Listing(live) => BucketCommand::List(live.stamp),
            BucketAwaited::Confirming(from, to)
            | BucketAwaited::Marking(from, to)
            | BucketAwaited::Setting(from, to)
            | BucketAwaited::Deciding(from, to, _) => replace(Some(*from), *to),
            BucketAwaited::Spreading(deleting) => BucketCommand::Install(deleting.stamp),
            BucketAwaited::Relisting(deleting) => BucketCommand::List(deleting.stamp),
            BucketAwaited::Closing(outcome) => BucketCommand::Install(outcome.stamp),
            BucketAwaited::Enforcing(set) => BucketCommand::Install(set.stamp),
        }
    }

    /// Goes on with the reply. A reply to something else changes nothing: the same is asked again.
    pub fn on_reply(self, reply: BucketReply<E>, now_micros: u64) -> BucketFlow<E> {
        let Self { goal, state, rounds, is_settling } = self;
        let rest = Self { goal, state: BucketAwaited::Reading, rounds, is_settling };
        match (state, reply) {
            (state, BucketReply::Failed(error)) => rest.on_failure(state, error, now_micros),
            (BucketAwaited::Reading, BucketReply::Registered(found)) => {
                rest.on_read(found, now_micros)
            }
            (BucketAwaited::Waiting, BucketReply::Waited) => rest.go_on(BucketAwaited::Reading),
            (BucketAwaited::Claiming(fresh), reply) => rest.on_claim(fresh, reply, now_micros),
            (BucketAwaited::Informing(from, to), BucketReply::Installed) => {
                rest.go_on(BucketAwaited::Confirming(from, to))
            }
            (
                BucketAwaited::Confirming(creating, _),
                BucketReply::Replaced | BucketReply::Registered(_),
            ) => rest.on_created(creating),
            (BucketAwaited::Listing(live), BucketReply::Listed { is_empty: true }) => rest
                .go_on(BucketAwaited::Marking(live, next(live, BucketPhase::Deleting, now_micros))),
            (BucketAwaited::Listing(_), BucketReply::Listed { is_empty: false }) => {
                ControlFlow::Break(BucketOutcome::NotEmpty)
            }
            (BucketAwaited::Listing(_), BucketReply::Outdated)
            | (BucketAwaited::Marking(..), BucketReply::Registered(_)) => {
                rest.once_more(now_micros)
            }
            (BucketAwaited::Marking(_, deleting), BucketReply::Replaced) => {
                rest.go_on(BucketAwaited::Spreading(deleting))
            }
            (BucketAwaited::Setting(_, set), BucketReply::Replaced) => {
                rest.go_on(BucketAwaited::Enforcing(set))
            }
            (BucketAwaited::Setting(..), BucketReply::Registered(_)) => rest.once_more(now_micros),
            (BucketAwaited::Enforcing(set), BucketReply::Installed) => {
                ControlFlow::Break(BucketOutcome::Configured(set.stamp))
            }
            (state, reply) => rest.on_marked(state, reply, now_micros),
        }
    }

    fn go_on(self, state: BucketAwaited<E>) -> BucketFlow<E> {
        ControlFlow::Continue(Self { state, ..self })
    }

    /// The steps of a deletion from its mark on.
    fn on_marked(
        self,
        state: BucketAwaited<E>,
        reply: BucketReply<E>,
        now_micros: u64,
    ) -> BucketFlow<E> {
        match (state, reply) {
            (BucketAwaited::Spreading(deleting), BucketReply::Installed) => {
                self.go_on(BucketAwaited::Relisting(deleting))
            }
            (BucketAwaited::Relisting(deleting), BucketReply::Listed { is_empty }) => {
                let phase = if is_empty { BucketPhase::Deleted } else { BucketPhase::Live };
                let outcome = next(deleting, phase, now_micros);
                self.go_on(BucketAwaited::Deciding(deleting, outcome, None))
            }
            // Another has settled it: the registry is going to say how.
            (BucketAwaited::Relisting(deleting), BucketReply::Outdated) => {
                let outcome = next(deleting, BucketPhase::Live, now_micros);
                self.go_on(BucketAwaited::Deciding(deleting, outcome, None))
            }
            (
                BucketAwaited::Deciding(_, _, Some(error)),
                BucketReply::Replaced | BucketReply::Registered(_),
            ) => ControlFlow::Break(BucketOutcome::Failed(error)),
            (BucketAwaited::Deciding(_, outcome, None), BucketReply::Replaced) => {
                self.go_on(BucketAwaited::Closing(outcome))
            }
            (BucketAwaited::Deciding(deleting, ..), BucketReply::Registered(met)) => {
                let id = deleting.stamp.id;
                self.on_deletion(id, met.is_none_or(|met| met.stamp.id != id))
            }
            (BucketAwaited::Closing(outcome), BucketReply::Installed) => {
                let is_gone = outcome.stamp.phase == BucketPhase::Deleted;
                self.on_deletion(outcome.stamp.id, is_gone)
            }
            (state, _) => self.go_on(state),
        }
    }

    fn on_failure(self, state: BucketAwaited<E>, error: E, now_micros: u64) -> BucketFlow<E> {
        match state {
            // Whether it is empty is not known: it lives on, and drives learn that from the next request.
            BucketAwaited::Spreading(deleting) | BucketAwaited::Relisting(deleting) => {
                let outcome = next(deleting, BucketPhase::Live, now_micros);
                self.go_on(BucketAwaited::Deciding(deleting, outcome, Some(error)))
            }
            BucketAwaited::Enforcing(_) => ControlFlow::Break(BucketOutcome::Unenforced(error)),
            // The mark alone keeps requests of the old epoch out; to be told more only spares them the wait.
            BucketAwaited::Closing(outcome) if outcome.stamp.phase == BucketPhase::Deleted => {
                self.on_deletion(outcome.stamp.id, true)
            }
            _ => ControlFlow::Break(BucketOutcome::Failed(error)),
        }
    }

    /// What the registry says while the bucket is brought to rest.
    fn on_read(self, found: Option<Registration>, now_micros: u64) -> BucketFlow<E> {
        let Some(met) = found else { return self.on_settled(None, now_micros) };
        let is_overdue = met.is_overdue(now_micros);
        let state = match met.stamp.phase {
            BucketPhase::Deleted => return self.on_settled(None, now_micros),
            BucketPhase::Live => return self.on_settled(found, now_micros),
            BucketPhase::Creating if !is_overdue => return self.on_settled(found, now_micros),
            BucketPhase::Creating => {
                BucketAwaited::Informing(met, next(met, BucketPhase::Live, now_micros))
            }
            BucketPhase::Deleting if is_overdue => BucketAwaited::Spreading(met),
            BucketPhase::Deleting => BucketAwaited::Waiting,
        };
        self.go_on(state)
    }

    fn on_settled(self, found: Option<Registration>, now_micros: u64) -> BucketFlow<E> {
        let live = found.filter(|found| found.stamp.phase == BucketPhase::Live);
        match (self.goal, live) {
            (BucketGoal::Settle, _) => ControlFlow::Break(BucketOutcome::Settled(found)),
            (BucketGoal::Create(_), _) => self.once_more(now_micros),
            (BucketGoal::Delete, Some(live)) => {
                Self { is_settling: false, ..self }.go_on(BucketAwaited::Listing(live))
            }
            (BucketGoal::Configure(settings), Some(live)) => {
                let set = live.with_settings(settings).expect("it is live");
                Self { is_settling: false, ..self }.go_on(BucketAwaited::Setting(live, set))
            }
            (BucketGoal::Delete | BucketGoal::Configure(_), None) => {
                ControlFlow::Break(BucketOutcome::NoBucket)
            }
        }
    }

    /// Another came first.
    fn once_more(self, now_micros: u64) -> BucketFlow<E> {
        if self.rounds >= ROUNDS_MAX {
            return ControlFlow::Break(BucketOutcome::Contended);
        }
        let rounds = self.rounds + 1;
        match self.goal {
            BucketGoal::Create(id) => {
                let fresh = Registration::creating(id, now_micros);
                Self { rounds, is_settling: false, ..self }.go_on(BucketAwaited::Claiming(fresh))
            }
            BucketGoal::Delete | BucketGoal::Configure(_) | BucketGoal::Settle => {
                Self { rounds, is_settling: true, ..self }.go_on(BucketAwaited::Reading)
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
            _ => return self.go_on(BucketAwaited::Claiming(fresh)),
        };
        match met.stamp.phase {
            // To complete another's creation is idempotent, so there is no need to wait for it.
            BucketPhase::Creating => {
                let live = next(met, BucketPhase::Live, now_micros);
                self.go_on(BucketAwaited::Informing(met, live))
            }
            BucketPhase::Live => ControlFlow::Break(BucketOutcome::Exists),
            BucketPhase::Deleting | BucketPhase::Deleted => {
                Self { is_settling: true, ..self }.go_on(BucketAwaited::Reading)
            }
        }
    }

    fn on_created(self, creating: Registration) -> BucketFlow<E> {
        match self.goal {
            _ if self.is_settling => self.go_on(BucketAwaited::Reading),
            BucketGoal::Create(id) if creating.stamp.id == id => {
                ControlFlow::Break(BucketOutcome::Created)
            }
            _ => ControlFlow::Break(BucketOutcome::Exists),
        }
    }

    fn on_deletion(self, id: BucketId, is_gone: bool) -> BucketFlow<E> {
        match is_gone {
            _ if self.is_settling => self.go_on(BucketAwaited::Reading),
            true => ControlFlow::Break(BucketOutcome::Deleted(id)),
            false => ControlFlow::Break(BucketOutcome::NotEmpty),
        }
    }
}

/// The next registration of a transition that the states above allow.
fn next(from: Registration, phase: BucketPhase, now_micros: u64) -> Registration {
    from.into_phase(phase, now_micros).expect("each state keeps the registration of its phase")
}

#[cfg(test)]
mod tests;
