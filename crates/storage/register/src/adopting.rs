//! [`Adopting`]: Accept of what heads a register under a new ballot.
//! Writes that finish, conditional writes, seals and resolutions all do it alike.
//!
//! ```text
//! begin -> Accept on every drive up, shards restored where they are missing
//!            |- A_v whole, all heard or the grace over ----> Chosen
//!            |- A_v cannot be reached, a ballot won -------> Refused: ask for a higher one
//!            `- all heard, below A_v ----------------------> Short
//! ```

use holdfast_types::{
    Ballot, Entry, EntryKind, Geometry, OperationId, PartList, Quorum, VersionId,
};

use crate::{
    command::{Command, Drives, Reply, Source},
    decide::Refusal,
    judge::{Candidate, Verdict},
    round::{AcceptRound, Tail, adopt},
    state::HolderMask,
};

/// One adoption under way.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Adopting {
    round: AcceptRound,
    /// What is adopted, under the new ballot.
    candidate: Candidate,
    /// `A_v` of it.
    need: u8,
    /// Whether the full drives were sent the entry without their shards.
    has_omitted: bool,
}

/// How an adoption with too few holders continues, if its entry only has to be read.
pub(crate) enum Fallback {
    /// The entry is chosen, and every drive that could add a spare shard is offline or full.
    Thin,
    /// These commands continue the round.
    Send(Vec<(u8, Command)>),
    /// The adoption has failed.
    None,
}

/// Fewer shards than wanted.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct TooFew {
    pub need: u8,
    pub have: u8,
}

/// How far an adoption has come.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) enum AdoptionProgress {
    /// Replies are to come that matter.
    Wait,
    /// It is chosen, and more drives may yet hold it.
    Grace,
    /// `A_v` drives hold it.
    Chosen,
    /// It cannot come to `A_v` drives under its ballot: this one won.
    Refused(Ballot),
    /// Every drive was heard, and too few hold it.
    Short(TooFew),
}

impl Adopting {
    /// Adopts `head` under `ballot` on every drive that is up. `own` are the drives whose shard the
    /// caller has, `None` when the operation is another's: then `k_v` shards must be held.
    pub fn begin(
        drives: Drives,
        head: Candidate,
        ballot: Ballot,
        own: Option<HolderMask>,
    ) -> (Self, Vec<(u8, Command)>) {
        debug_assert!(own.is_some() || shortage(&head).is_none(), "who adopts has looked");
        let commands = adopt(&head, ballot, drives.up, own.unwrap_or_default());
        let need = drives.quorum.acknowledged(head.entry.data_shards());
        let candidate = Candidate { entry: head.entry.adopted_under(ballot), ..head };
        (Self { round: AcceptRound::new(drives.up), candidate, need, has_omitted: false }, commands)
    }

    /// Takes a reply; false when it was not waited for.
    pub fn note(&mut self, drive: u8, reply: &Reply) -> bool {
        self.round.note(drive, reply)
    }

    /// How far it has come; `grace_over` when the grace time for more holders has passed.
    pub fn progress(&self, grace_over: bool) -> AdoptionProgress {
        let Self { round, need, .. } = self;
        let have = round.acknowledging(&self.candidate.entry);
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

    /// Continues after [`AdoptionProgress::Short`]. Full drives accept the entry without their
    /// shards only after `k_v` others hold theirs under this ballot, so what is chosen is readable.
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

    /// Whether a firm entry was chosen again. That seals its register, even if too few drives are
    /// online for the `A_v` holders that the entry once had.
    pub(crate) fn has_sealed(&self, quorum: Quorum) -> bool {
        self.candidate.is_firm(quorum)
            && self.round.accepted.count() >= quorum.chosen(self.candidate.entry.data_shards())
    }

    /// What is adopted, under the new ballot.
    pub fn candidate(&self) -> &Candidate {
        &self.candidate
    }

    /// The entry with its holders, once it is chosen.
    pub(crate) fn settled(&self) -> Candidate {
        let AcceptRound { accepted: holders, whole: shards, .. } = self.round;
        Candidate { holders, shards, verdict: Verdict::Settled, ..self.candidate.clone() }
    }

    /// Its ballot, if so many drives refused, or were never asked, that it chooses nothing.
    pub(crate) fn failed_ballot(&self, quorum: Quorum) -> Option<Ballot> {
        self.round.has_failed(quorum).then_some(self.candidate.entry.ballot)
    }

    /// Why nobody accepted, when that is no ballot's doing.
    pub fn refusal(&self) -> Option<Refusal> {
        self.round.refusal.filter(|_| self.round.accepted.is_empty())
    }

    /// Whether replies are still out.
    pub fn is_waiting(&self) -> bool {
        !self.round.waiting.is_empty()
    }

    /// It was chosen: what is left is to hear the stragglers, and then to settle it.
    pub fn chosen(self) -> Tail {
        let Self { round, candidate, .. } = self;
        Tail::settling(round, candidate.version, &candidate.entry, candidate.flagged)
    }

    /// It was given up: nothing may be settled.
    pub fn given_up(self) -> Tail {
        Tail::of(self.round)
    }
}

/// The shards that another's operation lacks before it can be adopted, if any.
pub(crate) fn shortage(head: &Candidate) -> Option<TooFew> {
    let (need, have) = (head.entry.data_shards(), head.shards.count());
    (have < need).then_some(TooFew { need, have })
}

/// A tombstone about to be written as a seal: nothing below its ballot can come up in the register
/// any more.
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
