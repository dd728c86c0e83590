//! [`QuorumRead`]: reads a register from as few drives as possible.
//!
//! ```text
//! start -> Read on R drives
//!            |- settled or absent -----------------------------> Found
//!            `- open or thin: Read on the remaining drives
//!                 |- settled or absent ------------------------> Found
//!                 `- still open or thin -----------------------> Open: wait a moment, then Resolve
//! ```
//!
//! A drive that fails, or does not count towards read quorums, is replaced by the next drive in the
//! caller's order of preference.

use holdfast_types::{Ballot, VersionId};

use crate::{
    command::{Command, Drives, Failure, Machine, Reply, Round, Settlement, Step},
    front::KeyExtent,
    judge::{Answer, Basis, Candidate, Judgement, Verdict, judge},
    latest::{judge_among_versions, judge_latest},
    round::ViewRound,
    state::HolderMask,
};

/// Selects one register of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Target {
    /// The latest version: the live one with the highest order.
    Latest,
    /// This version.
    Version(VersionId),
}

impl Target {
    /// The registers that the first Read or Prepare requests.
    #[must_use]
    pub const fn extent(self) -> KeyExtent {
        match self {
            Self::Latest => KeyExtent::Front,
            Self::Version(version) => KeyExtent::Only(version),
        }
    }
}

/// The result of a successful read.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum ReadResult {
    /// The settled value: an object, a delete marker or a tombstone. `None` if there is no value.
    Found(Option<Candidate>),
    /// This entry may not have been chosen, or is [thin](Candidate::is_thin) although enough drives
    /// are online. The caller must resolve the register before responding to its client.
    Open(Candidate),
}

/// The outcome of a [`QuorumRead`].
pub type ReadOutcome = Result<ReadResult, Failure>;

/// One read.
#[derive(Clone, Debug, Hash)]
pub struct QuorumRead {
    drives: Drives,
    target: Target,
    /// The drives that have not been queried yet, in order of preference.
    order: Vec<u8>,
    round: ViewRound,
    has_versions: bool,
    over: bool,
}

impl QuorumRead {
    /// A read that queries only the drives in `order`, first to last. Callers list local drives
    /// first, and then the fastest ones.
    #[must_use]
    pub fn new(drives: Drives, target: Target, order: &[u8]) -> Self {
        let order = order.iter().copied().filter(|drive| drives.up.has(*drive)).collect();
        let round = ViewRound::new(drives.quorum, HolderMask::default());
        Self { drives, target, order, round, has_versions: false, over: false }
    }

    /// Sets whether the bucket has versions. If so, the drives' bounds are checked even if the
    /// replies show only `null`, because an early reply may lack a newer version (INV-VERSION-4).
    #[must_use]
    pub fn among_versions(self, has_versions: bool) -> Self {
        Self { has_versions, ..self }
    }

    /// The replies so far, by shard index. They show the caller which drives lack the entry.
    #[must_use]
    pub fn answers(&self) -> &[Answer] {
        &self.round.answers
    }

    /// Starts by asking `count` drives, if that is more than R. The read still ends after R replies
    /// if those are conclusive.
    pub fn start_with(&mut self, count: u8) -> Step<ReadOutcome> {
        let need = self.drives.quorum.read();
        let have = self.order.len() as u8;
        if have < need {
            return self.end(Err(Failure::Unavailable { need, have }));
        }
        self.ask(need.max(count).into())
    }

    fn ask(&mut self, count: usize) -> Step<ReadOutcome> {
        let count = count.min(self.order.len());
        let asked: Vec<u8> = self.order.drain(..count).collect();
        for drive in &asked {
            self.round.waiting = self.round.waiting.with(*drive);
        }
        let commands = asked.into_iter().map(|drive| (drive, Command::Read)).collect();
        Step::Send { round: Round(0), commands }
    }

    fn end(&mut self, outcome: ReadOutcome) -> Step<ReadOutcome> {
        self.over = true;
        Step::Done(outcome)
    }

    fn conclude(&mut self) -> Step<ReadOutcome> {
        let quorum = self.drives.quorum;
        let (need, have) = (quorum.read(), self.round.counting());
        let waiting = self.round.waiting.count();
        let idle = waiting == 0 && self.order.is_empty();
        if have < need {
            let missing = (need - have).saturating_sub(waiting);
            return match self.round.refusal {
                _ if missing > 0 && !self.order.is_empty() => self.ask(missing.into()),
                _ if !idle => Step::Wait,
                Some(refusal) if have == 0 => self.end(Err(Failure::Refused(refusal))),
                _ => self.end(Err(Failure::Unavailable { need, have })),
            };
        }
        let judgement = match self.target {
            Target::Latest if self.has_versions => {
                judge_among_versions(Basis::Reads, quorum, &self.round.answers, &[])
            }
            Target::Latest => judge_latest(Basis::Reads, quorum, &self.round.answers),
            Target::Version(version) => judge(Basis::Reads, quorum, &self.round.answers, version),
        };
        match judgement {
            Judgement::Found(head)
                if head.verdict == Verdict::Settled && !self.drives.can_add_spare(&head) =>
            {
                self.end(Ok(ReadResult::Found(Some(head))))
            }
            Judgement::Absent => self.end(Ok(ReadResult::Found(None))),
            Judgement::Found(_) if !self.order.is_empty() => self.ask(usize::MAX),
            Judgement::Found(_) if waiting > 0 => Step::Grace,
            Judgement::Found(head) => self.end(Ok(ReadResult::Open(head))),
            Judgement::Unknown { have, need } => self.end(Err(Failure::Unavailable { need, have })),
        }
    }
}

impl Machine for QuorumRead {
    type Outcome = ReadOutcome;

    fn start(&mut self) -> Step<ReadOutcome> {
        self.start_with(0)
    }

    /// Reads need no ballot.
    fn on_ballot(&mut self, _ballot: Ballot) -> Step<ReadOutcome> {
        Step::Wait
    }

    fn on_reply(&mut self, _round: Round, drive: u8, reply: Reply) -> Step<ReadOutcome> {
        let noted = self.round.note(drive, reply);
        if noted && !self.over { self.conclude() } else { Step::Wait }
    }

    fn on_grace(&mut self) -> Step<ReadOutcome> {
        if self.over {
            return Step::Wait;
        }
        self.round.waiting = HolderMask::default();
        self.conclude()
    }

    fn extent(&self) -> KeyExtent {
        self.target.extent()
    }

    fn settlement(&self) -> Option<Settlement> {
        None
    }

    fn is_waiting(&self) -> bool {
        !self.round.waiting.is_empty()
    }
}
