//! Implements [`Machine`] for a conditional write, and handles the replies to its Accepts.

use holdfast_types::Ballot;

use super::{
    AfterAdoption, Conditional, ConditionalPhase, DecideOutcome, Decided, Subject, behind,
};
use crate::{
    adopting::{Adopting, AdoptionProgress, Fallback, TooFew},
    command::{Failure, Machine, Reply, Round, Settlement, Step},
    front::KeyExtent,
    round::{AcceptRound, LateReplies},
};

impl Machine for Conditional {
    type Outcome = DecideOutcome;

    fn start(&mut self) -> Step<DecideOutcome> {
        let (need, have) = (self.drives.quorum.write(), self.drives.up.count());
        if have < need {
            return self.fail(need, have);
        }
        self.ask_ballot(Ballot::ZERO)
    }

    fn on_ballot(&mut self, ballot: Ballot) -> Step<DecideOutcome> {
        if !matches!(self.phase, ConditionalPhase::Ballot) {
            return Step::Wait;
        }
        self.successors = None;
        self.send_prepare(ballot)
    }

    fn on_reply(&mut self, round: Round, drive: u8, reply: Reply) -> Step<DecideOutcome> {
        if self.failed.note_late(round, drive, &reply) || round != self.round {
            return Step::Wait;
        }
        let noted = match &mut self.phase {
            ConditionalPhase::Writing(accepts) => accepts.note(drive, &reply),
            ConditionalPhase::Adopting { adopting, .. } => adopting.note(drive, &reply),
            ConditionalPhase::Over(tail) => tail.note(drive, &reply),
            ConditionalPhase::Asking { round: views, .. } => views.note(drive, reply),
            ConditionalPhase::Ballot | ConditionalPhase::Deciding { .. } => false,
        };
        if noted { self.advance(false) } else { Step::Wait }
    }

    fn on_grace(&mut self) -> Step<DecideOutcome> {
        self.advance(true)
    }

    fn withdraw(&mut self) {
        self.is_withdrawn = true;
    }

    fn extent(&self) -> KeyExtent {
        if let Some(anchor) = self.pending_anchor() {
            return KeyExtent::through(behind::before(anchor));
        }
        match self.subject {
            Subject::Register | Subject::Behind(_) => KeyExtent::Only(self.version),
            Subject::Latest | Subject::Versions => {
                KeyExtent::through(self.through.max(self.version))
            }
        }
    }

    fn settlement(&self) -> Option<Settlement> {
        if let ConditionalPhase::Over(tail) = &self.phase { tail.settlement() } else { None }
    }

    fn is_waiting(&self) -> bool {
        match &self.phase {
            ConditionalPhase::Writing(round) => !round.waiting.is_empty(),
            ConditionalPhase::Adopting { adopting, .. } => adopting.is_waiting(),
            ConditionalPhase::Over(tail) => tail.is_waiting(),
            ConditionalPhase::Asking { round, .. } | ConditionalPhase::Deciding { round, .. } => {
                !round.waiting.is_empty()
            }
            ConditionalPhase::Ballot => false,
        }
    }
}

impl Conditional {
    pub(super) fn after_write(
        &mut self,
        round: AcceptRound,
        grace_over: bool,
    ) -> Step<DecideOutcome> {
        let entry = self.attempts.last().map(|attempt| attempt.entry.clone());
        let entry = entry.expect("an entry is recorded before its Accept is sent");
        let need = self.drives.quorum.acknowledged(entry.data_shards());
        let have = round.acknowledging(&entry);
        let idle = round.waiting.is_empty();
        if have >= need {
            if idle || grace_over {
                let tail = LateReplies::settling(round, self.version, &entry, false);
                return self.end(tail, Ok(Decided::Written(entry)));
            }
            self.phase = ConditionalPhase::Writing(round);
            return Step::Grace;
        }
        let traces = self.dirty || !round.accepted.union(round.silent).is_empty();
        if !round.refused.is_empty() && traces && round.possible() < need {
            self.dirty = true;
            let above = round.winner.max(entry.ballot);
            self.failed.note_write(self.round, entry.ballot, round);
            return self.ask_ballot(above);
        }
        if !idle {
            self.phase = ConditionalPhase::Writing(round);
            return Step::Wait;
        }
        match round.refusal {
            _ if round.refused.is_empty() => {
                self.end(LateReplies::of(round), Err(Failure::Unknown { need, have }))
            }
            _ if round.winner > Ballot::ZERO => {
                self.attempts.clear();
                self.ask_ballot(round.winner.max(entry.ballot))
            }
            Some(refusal) => self.end(LateReplies::of(round), Err(Failure::Refused(refusal))),
            None => self.end(LateReplies::of(round), Err(Failure::Unknown { need, have })),
        }
    }

    pub(super) fn after_adopt(
        &mut self,
        adopting: Adopting,
        then: AfterAdoption,
        grace_over: bool,
    ) -> Step<DecideOutcome> {
        match adopting.progress(grace_over) {
            AdoptionProgress::Chosen => self.adopted(adopting, then),
            AdoptionProgress::Refused(winner) => {
                self.failed.note_adoption(self.round, adopting);
                self.ask_ballot(winner)
            }
            AdoptionProgress::Short(short) if matches!(then, AfterAdoption::Resolved) => {
                self.fall_back(adopting, short)
            }
            AdoptionProgress::Short(_)
                if self.is_withdrawn
                    && then == AfterAdoption::Sealed
                    && adopting.has_sealed(self.drives.quorum) =>
            {
                self.end(LateReplies::default(), Err(Failure::Withdrawn))
            }
            AdoptionProgress::Short(TooFew { need, have }) => self.fail(need, have),
            AdoptionProgress::Wait => self.continue_adoption(adopting, then, Step::Wait),
            AdoptionProgress::Grace => self.continue_adoption(adopting, then, Step::Grace),
        }
    }

    /// Handles an adoption that got too few holders. If no drive can add a shard, the write
    /// continues with the thin entry, so that objects can still be deleted from a full set.
    fn fall_back(&mut self, mut adopting: Adopting, short: TooFew) -> Step<DecideOutcome> {
        // Only a write that expires an old version adopts the same chosen entry twice. That write
        // needs the newer versions to be firm (settled, with `A_v` holders now or earlier), so it
        // must fail if any of them is still thin.
        let is_repeated = self.has_resolved(adopting.candidate());
        match adopting.fall_back(self.drives) {
            Fallback::Thin if !is_repeated => self.adopted(adopting, AfterAdoption::Resolved),
            Fallback::Send(commands) => self.continue_adoption(
                adopting,
                AfterAdoption::Resolved,
                Step::Send { round: self.round, commands },
            ),
            Fallback::Thin | Fallback::None => self.fail(short.need, short.have),
        }
    }

    fn continue_adoption(
        &mut self,
        adopting: Adopting,
        then: AfterAdoption,
        step: Step<DecideOutcome>,
    ) -> Step<DecideOutcome> {
        self.phase = ConditionalPhase::Adopting { adopting, then };
        step
    }

    /// Continues after the adopted entry was chosen.
    fn adopted(&mut self, adopting: Adopting, then: AfterAdoption) -> Step<DecideOutcome> {
        let ballot = adopting.candidate().entry.ballot;
        match then {
            AfterAdoption::Kept => self.end(adopting.chosen(), Ok(Decided::Kept)),
            AfterAdoption::Written => self.written(adopting),
            AfterAdoption::Resolved => {
                self.resolved = Some(adopting.candidate().entry.operation);
                self.ask_ballot(ballot)
            }
            AfterAdoption::Sealed if self.ends_with_seal() => {
                self.end(adopting.chosen(), Err(Failure::Overtaken))
            }
            AfterAdoption::Sealed => {
                self.resolved = Some(adopting.candidate().entry.operation);
                self.dirty = false;
                self.attempts.clear();
                self.ask_ballot(ballot)
            }
        }
    }

    fn written(&mut self, adopting: Adopting) -> Step<DecideOutcome> {
        let adopted = adopting.candidate().entry.clone();
        let mine = self.operations().contains(&adopted.operation);
        let last = self.attempts.last().map(|attempt| attempt.entry.clone());
        let entry = if mine { adopted } else { last.unwrap_or(adopted) };
        self.end(adopting.chosen(), Ok(Decided::Written(entry)))
    }
}
