//! [`Adopting`]: the round of Accept that writes a register's value again under a new ballot.
//!
//! A *round* is one command to each of several drives, with their replies. The *grace time* is a
//! short wait for slower drives, once enough have replied. `k_v` is the number of shards that are
//! needed to read the entry's body.
//!
//! Unconditional writes, conditional writes and resolutions all use `Adopting`, both to adopt an
//! entry and to seal a register.
//!
//! ```text
//! begin -> Accept on every online drive, with restored shards where they are missing
//!            |- A_v holders, and all replied or the grace time is over --> Chosen
//!            |- A_v is out of reach, and a higher ballot won ------------> Refused
//!            `- all replied, fewer than A_v holders ---------------------> Short
//! ```

use holdfast_types::{
    Ballot, Entry, EntryKind, Geometry, OperationId, PartList, Quorum, VersionId,
};

use crate::{
    command::{Command, Drives, Reply, Source},
    decide::Refusal,
    judge::{Candidate, Verdict},
    round::{AcceptRound, LateReplies, adopt},
    state::HolderMask,
};

/// One adoption in progress.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Adopting {
    round: AcceptRound,
    /// The adopted entry, under the new ballot.
    candidate: Candidate,
    /// The entry's `A_v`.
    need: u8,
    /// Whether the drives that have no space were sent the entry without their shards.
    has_omitted: bool,
    /// Whether the body cannot be restored, so that a drive counts as a holder without its shard.
    is_corrupt: bool,
}

/// The next step of an adoption that got fewer than `A_v` holders. It is for callers that only need
/// to read the entry, and so can continue with fewer holders.
pub(crate) enum Fallback {
    /// The entry is chosen, and every drive that could add a spare shard is offline or full.
    Thin,
    /// These commands continue the round.
    Send(Vec<(u8, Command)>),
    /// The adoption has failed.
    None,
}

/// A shortage of shards or holders.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct TooFew {
    pub need: u8,
    pub have: u8,
}

/// The state of an adoption after the replies so far.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) enum AdoptionProgress {
    /// The outcome depends on outstanding replies.
    Wait,
    /// `A_v` drives hold the entry, and more may accept it within the grace time.
    Grace,
    /// `A_v` drives hold the entry, and the wait for more is over.
    Chosen,
    /// The entry cannot get `A_v` holders under its ballot. The next attempt needs a ballot above
    /// the one given here.
    Refused(Ballot),
    /// Every drive of the round has replied, and too few hold the entry.
    Short(TooFew),
}

impl Adopting {
    /// Starts adopting `head` under `ballot` on every online drive. `own` names the drives whose
    /// shards the caller has. If `own` is `None`, as for another writer's operation, the entry must
    /// have `k_v` shards on the drives (see [`shortage`]).
    pub fn begin(
        drives: Drives,
        head: Candidate,
        ballot: Ballot,
        own: Option<HolderMask>,
    ) -> (Self, Vec<(u8, Command)>) {
        debug_assert!(
            own.is_some() || shortage(&head).is_none(),
            "an entry that is short of shards is adopted only with `own` set"
        );
        let commands = adopt(&head, ballot, drives.up, own.unwrap_or_default());
        (Self::new(drives.quorum, drives.up, head, ballot), commands)
    }

    /// Starts adopting a head that has too few shards, on the drives that have its entry. No shards
    /// are sent, and each drive keeps any shard data that it already has (INV-REG-10).
    pub(crate) fn begin_corrupt(
        quorum: Quorum,
        head: Candidate,
        ballot: Ballot,
    ) -> (Self, Vec<(u8, Command)>) {
        let accept = |drive| {
            let entry = head.entry.adopted_under(ballot);
            (drive, Command::Accept { version: head.version, entry, source: Source::Omitted })
        };
        let commands = head.holders.iter().map(accept).collect();
        (Self { is_corrupt: true, ..Self::new(quorum, head.holders, head, ballot) }, commands)
    }

    fn new(quorum: Quorum, asked: HolderMask, head: Candidate, ballot: Ballot) -> Self {
        let need = quorum.acknowledged(head.entry.data_shards());
        let candidate = Candidate { entry: head.entry.adopted_under(ballot), ..head };
        let round = AcceptRound::new(asked);
        Self { round, candidate, need, has_omitted: false, is_corrupt: false }
    }

    /// Records a reply. Returns false if none was expected from this drive.
    pub fn note(&mut self, drive: u8, reply: &Reply) -> bool {
        self.round.note(drive, reply)
    }

    /// `grace_over` says that the grace time for further holders has passed.
    pub fn progress(&self, grace_over: bool) -> AdoptionProgress {
        let Self { round, need, .. } = self;
        let have = match self.is_corrupt {
            true => round.accepted.count(),
            false => round.acknowledging(&self.candidate.entry),
        };
        let idle = round.waiting.is_empty();
        if have >= *need {
            return if idle || grace_over {
                AdoptionProgress::Chosen
            } else {
                AdoptionProgress::Grace
            };
        }
        if round.possible() < *need && round.winner > Ballot::ZERO {
            return AdoptionProgress::Refused(round.winner.max(self.candidate.entry.ballot));
        }
        if idle {
            AdoptionProgress::Short(TooFew { need: *need, have })
        } else {
            AdoptionProgress::Wait
        }
    }

    /// Continues after [`AdoptionProgress::Short`]. Full drives are sent the entry without their
    /// shards, but only after `k_v` other drives hold their shards under this ballot. An entry that
    /// is chosen this way is therefore readable.
    pub(crate) fn fall_back(&mut self, drives: Drives) -> Fallback {
        let Candidate { version, entry, .. } = &self.candidate;
        let full = self.round.full;
        let could_succeed = drives.up.count() - full.count() >= self.need;
        if could_succeed || self.round.whole.count() < entry.data_shards() {
            return Fallback::None;
        }
        if self.round.accepted.count() >= drives.quorum.chosen(entry.data_shards()) {
            return Fallback::Thin;
        }
        if self.has_omitted || full.is_empty() {
            return Fallback::None;
        }
        self.has_omitted = true;
        self.round.waiting = full;
        let accept =
            Command::Accept { version: *version, entry: entry.clone(), source: Source::Omitted };
        Fallback::Send(full.iter().map(|drive| (drive, accept.clone())).collect())
    }

    /// Whether the round has again chosen a [firm](Candidate::is_firm) entry: a settled one that
    /// has or had `A_v` holders. That seals its register, even if too few drives are online for the
    /// `A_v` holders that the entry once had.
    pub(crate) fn has_sealed(&self, quorum: Quorum) -> bool {
        self.candidate.is_firm(quorum)
            && self.round.accepted.count() >= quorum.chosen(self.candidate.entry.data_shards())
    }

    /// The adopted entry, under the new ballot.
    pub fn candidate(&self) -> &Candidate {
        &self.candidate
    }

    /// The entry with its holders, once it is chosen.
    pub(crate) fn settled(&self) -> Candidate {
        let AcceptRound { accepted: holders, whole: shards, .. } = self.round;
        Candidate { holders, shards, verdict: Verdict::Settled, ..self.candidate.clone() }
    }

    /// The adoption's ballot, and the replies so far.
    pub(crate) fn into_round(self) -> (Ballot, AcceptRound) {
        (self.candidate.entry.ballot, self.round)
    }

    /// The last refusal whose reason was not a higher ballot. `None` if there was no such refusal,
    /// or if any drive accepted.
    pub fn refusal(&self) -> Option<Refusal> {
        self.round.refusal.filter(|_| self.round.accepted.is_empty())
    }

    /// Whether replies are outstanding.
    pub fn is_waiting(&self) -> bool {
        !self.round.waiting.is_empty()
    }

    /// Ends an adoption whose entry was chosen. The caller may then settle that entry.
    pub fn chosen(self) -> LateReplies {
        let Self { mut round, candidate, is_corrupt, .. } = self;
        if is_corrupt {
            // Name every drive that accepted as a holder, even without its shard. The Settle of the
            // entry's original writer would have named these drives too.
            round.whole = round.accepted;
        }
        LateReplies::settling(round, candidate.version, &candidate.entry, candidate.flagged)
    }

    /// Ends an adoption whose entry must not be settled.
    pub fn given_up(self) -> LateReplies {
        LateReplies::of(self.round)
    }
}

/// The shortage, if `head` has fewer than the `k_v` shards needed to restore the others.
pub(crate) fn shortage(head: &Candidate) -> Option<TooFew> {
    let (need, have) = (head.entry.data_shards(), head.shards.count());
    (have < need).then_some(TooFew { need, have })
}

/// The tombstone that seals a register without a value. Once it is chosen, no entry with a lower
/// ballot can become the register's value.
pub(crate) fn seal(version: VersionId, operation: OperationId, ballot: Ballot) -> Candidate {
    let entry = Entry {
        ballot,
        order: ballot,
        operation,
        kind: EntryKind::Tombstone,
        geometry: Geometry::EMPTY,
        metadata: bytes::Bytes::new(),
        parts: PartList::EMPTY,
    };
    Candidate::new(version, entry)
}
