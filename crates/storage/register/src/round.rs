//! Builds the commands of one *round*, in which each of several drives gets one command, and
//! collects the replies. A drive is *silent* if it failed or did not reply in time. A *view* is a
//! drive's state of the key, in reply to a Prepare or a Read.

use holdfast_types::{Ballot, Entry, HybridTime, Quorum, VersionId, note::note_in};

use crate::{
    command::{Command, Drives, Reply, Settlement, Source},
    decide::Refusal,
    judge::{Answer, Candidate},
    state::{HolderMask, ShardStatus},
};

/// Replies to one round of Accept.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct AcceptRound {
    pub waiting: HolderMask,
    /// Drives that accepted the entry and have its shard, if it has one.
    pub whole: HolderMask,
    /// Drives that accepted the entry, with or without its shard.
    pub accepted: HolderMask,
    pub refused: HolderMask,
    pub silent: HolderMask,
    /// The silent drives that have no space.
    pub full: HolderMask,
    /// The highest ballot that a refusal named.
    pub winner: Ballot,
    /// The last refusal that named no ballot.
    pub refusal: Option<Refusal>,
}

impl AcceptRound {
    pub fn new(asked: HolderMask) -> Self {
        Self { waiting: asked, ..Self::default() }
    }

    /// Records a reply. Returns false if none was expected from this drive.
    pub fn note(&mut self, drive: u8, reply: &Reply) -> bool {
        if !self.waiting.has(drive) {
            return false;
        }
        self.waiting = self.waiting.without(drive);
        match reply {
            Reply::Accepted(shard) => {
                self.accepted = self.accepted.with(drive);
                if *shard != ShardStatus::Missing {
                    self.whole = self.whole.with(drive);
                }
            }
            // `UploadLost` counts as silence, because the drive may accept the entry later.
            Reply::Refused(Refusal::UploadLost) | Reply::Silent | Reply::View(_) => {
                self.silent = self.silent.with(drive);
            }
            Reply::Full => {
                self.silent = self.silent.with(drive);
                self.full = self.full.with(drive);
            }
            Reply::Refused(refusal) => {
                self.refused = self.refused.with(drive);
                match refusal.winner() {
                    Some(winner) => self.winner = self.winner.max(winner),
                    None => self.refusal = Some(*refusal),
                }
            }
        }
        true
    }

    /// The drives that have accepted the entry, or may still accept it.
    pub(crate) fn possible_acceptors(&self) -> HolderMask {
        self.accepted.union(self.silent).union(self.waiting)
    }

    /// How many of the drives that accepted `entry` count towards its acknowledgement. An entry
    /// without data of its own, such as a multipart object, adds no bytes. For such an entry, a
    /// drive counts even if it lacks a shard of the object's parts. Such a drive is not named as a
    /// holder, and is healed later.
    pub(crate) fn acknowledging(&self, entry: &Entry) -> u8 {
        if entry.data_shards() == 0 { self.accepted.count() } else { self.whole.count() }
    }

    /// The number of drives that hold the entry with its shard, plus those whose reply is
    /// outstanding.
    pub fn possible(&self) -> u8 {
        self.whole.count() + self.waiting.count()
    }
}

/// The state of a machine that has returned its outcome. Late replies to its last round still add
/// holders to the Settle that its caller may send.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct LateReplies {
    round: AcceptRound,
    settlement: Option<Settlement>,
}

impl LateReplies {
    /// The state of a machine that has no entry to settle. Late replies are recorded, but have no
    /// effect.
    pub fn of(round: AcceptRound) -> Self {
        Self { round, settlement: None }
    }

    /// The state after `entry` was chosen in `round`. `flagged` says that a drive has shown it as
    /// settled before.
    pub fn settling(round: AcceptRound, version: VersionId, entry: &Entry, flagged: bool) -> Self {
        let operation = entry.operation;
        let holders = round.whole;
        let owes_event = !flagged && note_in(&entry.metadata).is_some();
        Self { round, settlement: Some(Settlement { version, operation, holders, owes_event }) }
    }

    /// The state when `head` needs no further round: a Prepare showed it as settled, and either it
    /// has `A_v` shards or a drive has already received its Settle.
    pub fn known(head: &Candidate) -> Self {
        let (version, operation, holders) = (head.version, head.entry.operation, head.shards);
        let owes_event = head.owes_event();
        let settlement = Some(Settlement { version, operation, holders, owes_event });
        Self { round: AcceptRound::default(), settlement }
    }

    /// Records a late reply. Returns false if none was expected from this drive.
    pub fn note(&mut self, drive: u8, reply: &Reply) -> bool {
        let noted = self.round.note(drive, reply);
        if let Some(settlement) = &mut self.settlement {
            settlement.holders = settlement.holders.union(self.round.whole);
        }
        noted
    }

    /// The Settle that may be sent, if any.
    pub fn settlement(&self) -> Option<Settlement> {
        self.settlement
    }

    /// Whether replies are outstanding.
    pub fn is_waiting(&self) -> bool {
        !self.round.waiting.is_empty()
    }
}

/// Replies to one round of Prepare or Read.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct ViewRound {
    pub waiting: HolderMask,
    /// One for each drive of the set.
    pub answers: Vec<Answer>,
    pub winner: Ballot,
    pub refusal: Option<Refusal>,
}

impl ViewRound {
    pub fn new(quorum: Quorum, asked: HolderMask) -> Self {
        Self {
            waiting: asked,
            answers: vec![Answer::None; usize::from(quorum.n())],
            ..Self::default()
        }
    }

    /// Records a reply. Returns false if none was expected from this drive.
    pub fn note(&mut self, drive: u8, reply: Reply) -> bool {
        if !self.waiting.has(drive) {
            return false;
        }
        self.waiting = self.waiting.without(drive);
        match reply {
            Reply::View(view) => self.answers[usize::from(drive)] = Answer::View(view),
            Reply::Refused(refusal) => match refusal.winner() {
                Some(winner) => self.winner = self.winner.max(winner),
                None => self.refusal = Some(refusal),
            },
            Reply::Silent | Reply::Full | Reply::Accepted(_) => {}
        }
        true
    }

    /// The number of counting drives that replied with a view.
    pub fn counting(&self) -> u8 {
        let counts = |a: &&Answer| matches!(a, Answer::View(view) if view.counts);
        self.answers.iter().filter(counts).count() as u8
    }

    /// The drives that replied with a view, whether or not they count.
    pub fn answered(&self) -> HolderMask {
        let mut mask = HolderMask::default();
        for (index, answer) in self.answers.iter().enumerate() {
            if matches!(answer, Answer::View(_)) {
                mask = mask.with(index as u8);
            }
        }
        mask
    }
}

/// A Prepare for every online drive.
pub(crate) fn prepare(drives: Drives, ballot: Ballot, since: HybridTime) -> Vec<(u8, Command)> {
    drives.up.iter().map(|drive| (drive, Command::Prepare { ballot, since })).collect()
}

/// An Accept of the writer's own entry for each drive in `own`, whose shards the writer has.
pub(crate) fn write(version: VersionId, entry: &Entry, own: HolderMask) -> Vec<(u8, Command)> {
    let source = if entry.data_shards() > 0 { Source::Own } else { Source::NoData };
    let accept = |drive| {
        let entry = entry.clone();
        (drive, Command::Accept { version, entry, source })
    };
    let mut commands = Vec::with_capacity(own.count().into());
    commands.extend(own.iter().map(accept));
    commands
}

/// An Accept of `candidate` under `ballot` for each drive in `targets`. A drive that lacks its
/// shard gets it from the writer if the drive is in `own`, and otherwise gets a restored one.
pub(crate) fn adopt(
    candidate: &Candidate,
    ballot: Ballot,
    targets: HolderMask,
    own: HolderMask,
) -> Vec<(u8, Command)> {
    let entry = candidate.entry.adopted_under(ballot);
    let accept = |drive| {
        let source = if entry.data_shards() == 0 {
            Source::NoData
        } else if candidate.shards.has(drive) {
            Source::Held
        } else if own.has(drive) {
            Source::Own
        } else {
            Source::Restore
        };
        let version = candidate.version;
        let entry = entry.clone();
        (drive, Command::Accept { version, entry, source })
    };
    targets.iter().map(accept).collect()
}
