//! The interface between the protocol's state machines and the code that drives them.
//!
//! A [`Machine`] does no I/O. It returns a [`Step`], which its caller carries out, and the caller
//! passes the result back. A *round* is one command to each of several drives, with their replies.
//! The *grace time* is a short wait for slower drives, once enough have replied to continue.
//!
//! ```text
//!            start()                on_ballot / on_reply / on_grace / on_decision
//! caller ---------------> machine <------------------------------------------------ caller
//!        <--------------- Step: Ballot | Send | Wait | Grace | Evaluate | Done
//! ```

use holdfast_types::{Ballot, Entry, HybridTime, OperationId, Quorum, VersionId};

use crate::{
    decide::Refusal,
    front::KeyExtent,
    judge::Candidate,
    state::{HolderMask, KeyView, ShardStatus},
};

/// A coordinator's view of an erasure set. Drives are identified by their shard index for the key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub struct Drives {
    /// The quorums of the set.
    pub quorum: Quorum,
    /// The drives that are not known to be offline. Only these get commands.
    pub up: HolderMask,
}

impl Drives {
    /// A set of which no drive is known to be down.
    #[must_use]
    pub const fn new(quorum: Quorum) -> Self {
        Self { quorum, up: HolderMask::full(quorum.n()) }
    }

    /// Whether `head` is [thin](Candidate::is_thin), and an adoption could give it `A_v` holders.
    #[must_use]
    pub(crate) fn can_add_spare(self, head: &Candidate) -> bool {
        head.is_thin(self.quorum)
            && self.up.count() >= self.quorum.acknowledged(head.entry.data_shards())
    }
}

/// The register that a write goes to.
///
/// Where a key has versions, an operation has only one order (INV-VERSION-2). If a write needs a
/// new order after some drive may have accepted it, the write ends as [`Failure::Overtaken`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Destination {
    /// The register of the given version. This is for an entry that needs no new rank among the
    /// key's versions, because the key has no other versions, the entry keeps its order, or the
    /// entry is a tombstone.
    Register(VersionId),
    /// The version `null`, which becomes the latest of the key's versions.
    NullVersion,
    /// A new version, whose ID follows from the ballot (INV-VERSION-1).
    NewVersion,
}

impl Destination {
    /// The register of an entry that is first written under `order`.
    #[must_use]
    pub const fn version(self, order: Ballot) -> VersionId {
        match self {
            Self::Register(version) => version,
            Self::NullVersion => VersionId::NULL,
            Self::NewVersion => VersionId::of(order),
        }
    }

    /// Whether the entry takes a rank among the key's versions.
    #[must_use]
    pub const fn is_ranked(self) -> bool {
        !matches!(self, Self::Register(_))
    }

    /// The register to use until a ballot is drawn. It is `null` for a new version, whose ID is not
    /// known yet.
    pub(crate) const fn initial(self) -> VersionId {
        if let Self::Register(version) = self { version } else { VersionId::NULL }
    }
}

impl From<VersionId> for Destination {
    fn from(version: VersionId) -> Self {
        Self::Register(version)
    }
}

/// Numbers the rounds of one machine, so that it can recognize late replies to an earlier round.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash)]
pub struct Round(pub u32);

/// The source of the shard that a drive stores with an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Source {
    /// The entry has no data of its own.
    NoData,
    /// The writer has the shard: it is sent inline, or was already uploaded to this drive.
    Own,
    /// The drive already holds its shard.
    Held,
    /// The caller must first restore the shard from other shards of the body. If that fails, it
    /// does not send the command, and replies with [`Reply::Silent`] or [`Reply::Full`].
    Restore,
    /// The drive stores only the entry, because it has no space or the body cannot be restored.
    Omitted,
}

/// A command to one drive.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum Command {
    /// Accept an entry.
    Accept {
        /// The register.
        version: VersionId,
        /// The entry under this round's ballot.
        entry: Entry,
        /// Where the drive's shard comes from.
        source: Source,
    },
    /// Promise a ballot. The reply has the registers of [`Machine::extent`], and the drive's memory
    /// of the operations that it accepted.
    Prepare {
        /// The ballot.
        ballot: Ballot,
        /// The time of the sender's first ballot. The reply says whether the drive remembers all
        /// operations that it has accepted since then.
        since: HybridTime,
    },
    /// Read the registers of [`Machine::extent`].
    Read,
}

impl Command {
    /// The reply to give a machine in place of sending this Accept. It is a refusal, so the machine
    /// picks another ballot. Returns `None` for other commands.
    #[must_use]
    pub const fn refusal_of_accept(&self) -> Option<Reply> {
        let Self::Accept { entry, .. } = self else { return None };
        Some(Reply::Refused(Refusal::Promised { promise: entry.ballot }))
    }
}

/// The result of a command. Every command that is sent gets exactly one reply.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum Reply {
    /// The entry of an Accept is durable, and its shard has this status.
    Accepted(ShardStatus),
    /// The drive's state of the key, in reply to a Prepare or a Read.
    View(KeyView),
    /// The drive refused the command under the protocol's rules.
    Refused(Refusal),
    /// The drive did not reply in time, or failed. It may have carried out the command.
    Silent,
    /// The drive has no space. This counts as [`Reply::Silent`], except that a retry would not
    /// help.
    Full,
}

/// The caller's next action.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum Step<O> {
    /// Pick a ballot and call `on_ballot`. An `attempt` above 1 usually means that other writers
    /// compete for the key, so wait for a short random time first.
    Ballot {
        /// The new ballot must be higher than this one.
        above: Ballot,
        /// Counts the ballots of this machine, from 1.
        attempt: u32,
    },
    /// Send each drive its command, and then wait for replies. All commands of a round carry the
    /// bucket stamp and set epoch that were current when the round's ballot was picked.
    Send {
        /// Pass this to `on_reply` with each reply.
        round: Round,
        /// Drive (by shard index) and command.
        commands: Vec<(u8, Command)>,
    },
    /// Wait for the next reply.
    Wait,
    /// The machine could continue, but some drives have not replied. Wait for the next reply, and
    /// call `on_grace` when the grace time has passed since this step was first returned.
    Grace,
    /// Decide what to do with the current, settled value, and call `on_decision`. The value may be
    /// a tombstone or a delete marker, and is `None` if there is no entry. Only
    /// [`crate::Conditional`] returns this step.
    Evaluate(Option<Candidate>),
    /// The machine has finished. Late replies may still be passed to it, and add holders to its
    /// [`Machine::settlement`].
    Done(O),
}

/// The content of the Settle that the caller may send for a chosen operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub struct Settlement {
    /// The register.
    pub version: VersionId,
    /// The operation that was chosen.
    pub operation: OperationId,
    /// The drives known to hold the entry with its shard. These are at least `A_v`, with two
    /// exceptions. An entry without data of its own, such as a multipart object, can have fewer,
    /// because drives that lack shards of its parts are left out. For an entry that is settled as
    /// corrupt (INV-REG-10), drives without their shard are included.
    pub holders: HolderMask,
    /// Whether the entry's event may still be missing from the feed ([`Candidate::owes_event`]). If
    /// so, the Settle must wait until the event is stored.
    pub owes_event: bool,
}

/// The reason why a machine failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error, Hash)]
pub enum Failure {
    /// Too few drives are available. Nothing was written.
    #[error("need {need} drives, have {have}; nothing was written")]
    Unavailable {
        /// Drives needed.
        need: u8,
        /// Drives available.
        have: u8,
    },
    /// The operation may or may not have taken effect, and may still do so later.
    #[error("effect unknown: need {need} drives, have {have}")]
    Unknown {
        /// Drives needed.
        need: u8,
        /// Drives that accepted or replied.
        have: u8,
    },
    /// Drives refused for a reason that a higher ballot does not fix. Nothing was written.
    #[error("refused: {0}")]
    Refused(Refusal),
    /// Other writers won too often; nothing was written.
    #[error("concurrent writes took precedence {attempts} times")]
    Contended {
        /// Ballots tried.
        attempts: u32,
    },
    /// Another write took this one's rank among the key's versions. This write's register is
    /// sealed, so nothing was written. It can be retried, but only under a new operation ID.
    #[error("a concurrent write to the key took precedence")]
    Overtaken,
    /// See [`Machine::withdraw`]. Nothing was written, and a retry needs a new operation ID.
    #[error("the write was withdrawn")]
    Withdrawn,
    /// An open version must be resolved first, and too few of its shards can be reached. Nothing
    /// was written.
    #[error("operation {operation} needs {need} shards, {have} can be reached")]
    Short {
        /// The operation whose shards are missing.
        operation: OperationId,
        /// The number of shards that are needed to read the body, `k_v`.
        need: u8,
        /// Shards available.
        have: u8,
    },
}

impl Failure {
    /// The failure that a withdrawn write reports in place of `self`, so that its caller does not
    /// retry the same operation. An unknown outcome stays unknown.
    pub(crate) const fn of_withdrawn(self) -> Self {
        if matches!(self, Self::Unknown { .. }) { self } else { Self::Withdrawn }
    }
}

/// A coordinator as a state machine. It does no I/O: the caller carries out its steps.
pub trait Machine {
    /// The result that [`Step::Done`] carries.
    type Outcome;

    /// The first step. Called once.
    fn start(&mut self) -> Step<Self::Outcome>;

    /// Continues with the ballot that [`Step::Ballot`] requested.
    fn on_ballot(&mut self, ballot: Ballot) -> Step<Self::Outcome>;

    /// Continues with a drive's reply to its command of `round`.
    fn on_reply(&mut self, round: Round, drive: u8, reply: Reply) -> Step<Self::Outcome>;

    /// Continues after the grace time of [`Step::Grace`] has passed.
    fn on_grace(&mut self) -> Step<Self::Outcome>;

    /// Makes a write succeed only if one of its rounds so far has chosen it (INV-BUCKET-6). If it
    /// was never chosen, it seals its register and ends as [`Failure::Withdrawn`].
    ///
    /// The caller must not send an Accept that the machine has asked for before this call. Instead,
    /// the caller passes the machine the reply from [`Command::refusal_of_accept`].
    fn withdraw(&mut self) {}

    /// The registers that the machine's current Read or Prepare requests.
    fn extent(&self) -> KeyExtent;

    /// The Settle that may be sent now, including the holders from late replies. `None` if nothing
    /// is known to be chosen, or too few drives are known to hold it.
    fn settlement(&self) -> Option<Settlement>;

    /// Whether replies to the last round are outstanding.
    fn is_waiting(&self) -> bool;
}

/// The most ballots that one machine tries before it gives up. A refused ballot usually means that
/// another coordinator made progress.
pub(crate) const ATTEMPTS_MAX: u32 = 24;
