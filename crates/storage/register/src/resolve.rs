//! [`Resolve`]: brings an open register to the settled state, by adopting its head under a new
//! ballot. Readers, the resolver, the healer and rebuilds use it.
//!
//! The *remains* of a failed write are its entries on a few drives, above the register's value.
//! `k_v` is the number of shards that are needed to read an entry's body.
//!
//! ```text
//! start -> Ballot -> Prepare, evaluate the replies
//!                      |- settled or absent, and nothing to do (see ResolveMode) --> done
//!                      |- fewer than k_v shards (but see settles_as_corrupt) -----> Failure::Short
//!                      `- otherwise adopt: Accept, with restored shards where they are missing
//!                               |- A_v holders -----------------------------------> done
//!                               `- refused: start again with a higher ballot
//! ```

use holdfast_types::{Ballot, OperationId, VersionId};

use crate::{
    adopting::{Adopting, AdoptionProgress, Fallback, TooFew, seal, shortage},
    command::{ATTEMPTS_MAX, Drives, Failure, Machine, Reply, Round, Settlement, Step},
    front::KeyExtent,
    judge::{Answer, Basis, Candidate, Judgement, Verdict, judge, judge_restorable},
    latest::{VersionWalk, judge_latest},
    read::Target,
    round::{LateReplies, ViewRound, prepare},
};

/// Selects the cases in which a resolution writes to the register.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum ResolveMode {
    /// For readers: adopts only a head that is open or [thin](Candidate::is_thin). The result is
    /// still thin if too many drives are offline or full.
    Open,
    /// For the resolver: leaves no unsettled entry behind (INV-REG-8). It also adopts a chosen head
    /// that has fewer than `A_v` holders, or that has the remains of a failed write above it. If
    /// the register has only remains, it is sealed by a tombstone with this new operation ID.
    Sweep(OperationId),
    /// As [`ResolveMode::Sweep`], but adopts the head in every case. The healer uses this when a
    /// drive cannot install an old entry under its original ballot. The writer of a part also uses
    /// it, to bring the upload's register to drives that lack that register.
    Rewrite(OperationId),
    /// As [`ResolveMode::Rewrite`], but skips unsettled entries with too few shards. Their other
    /// shards could only be on drives that were replaced, so a rebuild would wait for them forever.
    Abandon(OperationId),
}

/// The register's settled value, or `None` if it has none.
pub type ResolveOutcome = Result<Option<Candidate>, Failure>;

/// One resolution.
#[derive(Clone, Debug, Hash)]
pub struct Resolve {
    drives: Drives,
    target: Target,
    reach: ResolveMode,
    extent: KeyExtent,
    attempt: u32,
    round: Round,
    phase: ResolvePhase,
}

#[derive(Clone, Debug, Hash)]
enum ResolvePhase {
    Ballot,
    Asking { round: ViewRound, ballot: Ballot },
    Adopting(Adopting),
    Over(LateReplies),
}

impl Resolve {
    /// A resolution of `target`. Every mode except [`ResolveMode::Open`] needs a
    /// [`Target::Version`].
    #[must_use]
    pub fn new(drives: Drives, target: Target, reach: ResolveMode) -> Self {
        debug_assert!(matches!((target, reach), (Target::Version(_), _) | (_, ResolveMode::Open)));
        let extent = target.extent();
        let phase = ResolvePhase::Ballot;
        Self { drives, target, reach, extent, attempt: 0, round: Round(0), phase }
    }

    fn end(&mut self, tail: LateReplies, outcome: ResolveOutcome) -> Step<ResolveOutcome> {
        self.phase = ResolvePhase::Over(tail);
        Step::Done(outcome)
    }

    /// Fails with nothing to settle and no replies to wait for.
    fn fail(&mut self, failure: Failure) -> Step<ResolveOutcome> {
        self.end(LateReplies::default(), Err(failure))
    }

    fn ask_ballot(&mut self, above: Ballot) -> Step<ResolveOutcome> {
        if self.attempt >= ATTEMPTS_MAX {
            let attempts = self.attempt;
            return self.fail(Failure::Contended { attempts });
        }
        self.attempt += 1;
        self.phase = ResolvePhase::Ballot;
        Step::Ballot { above, attempt: self.attempt }
    }

    fn after_ask(
        &mut self,
        round: ViewRound,
        ballot: Ballot,
        grace_over: bool,
    ) -> Step<ResolveOutcome> {
        if round.winner > Ballot::ZERO {
            return self.ask_ballot(round.winner);
        }
        let quorum = self.drives.quorum;
        let (need, have) = (quorum.read(), round.counting());
        let idle = round.waiting.is_empty();
        if have < need {
            return match round.refusal {
                _ if !idle => self.wait(round, ballot, Step::Wait),
                Some(refusal) if have == 0 => self.fail(Failure::Refused(refusal)),
                _ => self.fail(Failure::Unavailable { need, have }),
            };
        }
        let judgement = match self.target {
            Target::Latest => judge_latest(Basis::Prepare, quorum, &round.answers),
            Target::Version(version) if matches!(self.reach, ResolveMode::Abandon(_)) => {
                judge_restorable(quorum, &round.answers, version)
            }
            Target::Version(version) => judge(Basis::Prepare, quorum, &round.answers, version),
        };
        let may_wait = !idle && !grace_over;
        match judgement {
            Judgement::Found(head)
                if head.verdict == Verdict::Open || self.is_due(&round, &head) =>
            {
                if may_wait {
                    return self.wait(round, ballot, Step::Grace);
                }
                match self.needed_version(&round) {
                    Some(through) => {
                        self.extent = KeyExtent::through(through);
                        self.ask_ballot(ballot)
                    }
                    None => self.adopt(round, ballot, head),
                }
            }
            // A drive that missed the Settle must get another Settle, which names all holders. Wait
            // for every reply, because R replies do not show all holders.
            Judgement::Found(_) if !idle && matches!(self.reach, ResolveMode::Sweep(_)) => {
                self.wait(round, ballot, Step::Wait)
            }
            Judgement::Found(head) => self.settled(head),
            Judgement::Absent => self.absent(round, ballot, may_wait),
            Judgement::Unknown { have, need } => self.fail(Failure::Unavailable { need, have }),
        }
    }

    /// The version that the next Prepare must reach, if some replies end before the key's latest
    /// version.
    fn needed_version(&self, round: &ViewRound) -> Option<VersionId> {
        let Target::Latest = self.target else { return None };
        let walk = VersionWalk::new(Basis::Prepare, self.drives.quorum, &round.answers, &[], None);
        walk.needed_version(&round.answers)
    }

    /// Whether a settled head must be adopted anyway.
    fn is_due(&self, round: &ViewRound, head: &Candidate) -> bool {
        let need = self.drives.quorum.acknowledged(head.entry.data_shards());
        match self.reach {
            ResolveMode::Open => self.drives.can_add_spare(head),
            ResolveMode::Rewrite(_) | ResolveMode::Abandon(_) => true,
            ResolveMode::Sweep(_) => {
                let thin = !head.flagged && head.shards.count() < need;
                let reachable = self.drives.up.count() >= need;
                (thin && reachable) || has_remains(&round.answers, head.version, Some(head))
            }
        }
    }

    fn settled(&mut self, head: Candidate) -> Step<ResolveOutcome> {
        let need = self.drives.quorum.acknowledged(head.entry.data_shards());
        let is_firm = head.shards.count() >= need;
        let tail = if is_firm { LateReplies::known(&head) } else { self.repeat_settle(&head) };
        self.end(tail, Ok(Some(head)))
    }

    /// A sweep repeats an earlier Settle even if shards have been lost since. A drive that missed
    /// the Settle would otherwise never get a repair record (INV-REG-8).
    fn repeat_settle(&self, head: &Candidate) -> LateReplies {
        let is_due = head.flagged && matches!(self.reach, ResolveMode::Sweep(_));
        if is_due { LateReplies::known(head) } else { LateReplies::default() }
    }

    fn absent(&mut self, round: ViewRound, ballot: Ballot, may_wait: bool) -> Step<ResolveOutcome> {
        let (
            Target::Version(version),
            ResolveMode::Sweep(fresh) | ResolveMode::Rewrite(fresh) | ResolveMode::Abandon(fresh),
        ) = (self.target, self.reach)
        else {
            return self.end(LateReplies::default(), Ok(None));
        };
        if !has_remains(&round.answers, version, None) {
            // A sweep waits for every reply, because the drive that has the remains may be among
            // the last to reply every time.
            if !round.waiting.is_empty() && matches!(self.reach, ResolveMode::Sweep(_)) {
                return self.wait(round, ballot, Step::Wait);
            }
            return self.end(LateReplies::default(), Ok(None));
        }
        if may_wait {
            return self.wait(round, ballot, Step::Grace);
        }
        self.adopt(round, ballot, seal(version, fresh, ballot))
    }

    fn wait(
        &mut self,
        round: ViewRound,
        ballot: Ballot,
        step: Step<ResolveOutcome>,
    ) -> Step<ResolveOutcome> {
        self.phase = ResolvePhase::Asking { round, ballot };
        step
    }

    fn adopt(&mut self, round: ViewRound, ballot: Ballot, head: Candidate) -> Step<ResolveOutcome> {
        let (adopting, commands) = match shortage(&head) {
            None => Adopting::begin(self.drives, head, ballot, None),
            Some(_) if !round.waiting.is_empty() => return self.wait(round, ballot, Step::Wait),
            Some(_) if self.settles_as_corrupt(&round, &head) => {
                Adopting::begin_corrupt(self.drives.quorum, head, ballot)
            }
            Some(TooFew { need, have }) => {
                let failure = Failure::Short { operation: head.entry.operation, need, have };
                return self.end(self.repeat_settle(&head), Err(failure));
            }
        };
        self.round.0 += 1;
        self.phase = ResolvePhase::Adopting(adopting);
        Step::Send { round: self.round, commands }
    }

    /// Whether to adopt an open head although it has too few shards (INV-REG-10). With `A_v`
    /// holders it may have been acknowledged, so it can never be given up. Without this adoption,
    /// the register would stay open forever. Once settled, it is listed, quarantined and deleted
    /// like any corrupt version.
    fn settles_as_corrupt(&self, round: &ViewRound, head: &Candidate) -> bool {
        let quorum = self.drives.quorum;
        matches!(self.reach, ResolveMode::Sweep(_))
            && head.verdict == Verdict::Open
            && round.counting() == quorum.n()
            && head.holders.count() >= quorum.acknowledged(head.entry.data_shards())
    }

    fn after_adopt(&mut self, mut adopting: Adopting, grace_over: bool) -> Step<ResolveOutcome> {
        match adopting.progress(grace_over) {
            AdoptionProgress::Chosen => {
                let head = adopting.settled();
                self.end(adopting.chosen(), Ok(Some(head)))
            }
            AdoptionProgress::Refused(winner) => self.ask_ballot(winner),
            AdoptionProgress::Short(TooFew { need, have }) => {
                if self.reach == ResolveMode::Open {
                    match adopting.fall_back(self.drives) {
                        Fallback::Thin => {
                            let head = adopting.settled();
                            return self.end(adopting.given_up(), Ok(Some(head)));
                        }
                        Fallback::Send(commands) => {
                            return self.continue_adoption(
                                adopting,
                                Step::Send { round: self.round, commands },
                            );
                        }
                        Fallback::None => {}
                    }
                }
                let failure = match adopting.refusal() {
                    Some(refusal) => Failure::Refused(refusal),
                    None => Failure::Unavailable { need, have },
                };
                self.end(adopting.given_up(), Err(failure))
            }
            AdoptionProgress::Wait => self.continue_adoption(adopting, Step::Wait),
            AdoptionProgress::Grace => self.continue_adoption(adopting, Step::Grace),
        }
    }

    fn continue_adoption(
        &mut self,
        adopting: Adopting,
        step: Step<ResolveOutcome>,
    ) -> Step<ResolveOutcome> {
        self.phase = ResolvePhase::Adopting(adopting);
        step
    }

    fn advance(&mut self, grace_over: bool) -> Step<ResolveOutcome> {
        let parked = ResolvePhase::Over(LateReplies::default());
        match std::mem::replace(&mut self.phase, parked) {
            ResolvePhase::Asking { round, ballot } => self.after_ask(round, ballot, grace_over),
            ResolvePhase::Adopting(adopting) => self.after_adopt(adopting, grace_over),
            phase @ (ResolvePhase::Ballot | ResolvePhase::Over(_)) => {
                self.phase = phase;
                Step::Wait
            }
        }
    }
}

/// Whether any drive holds an entry above `head`, or any entry at all if there is no head.
fn has_remains(answers: &[Answer], version: VersionId, head: Option<&Candidate>) -> bool {
    let above = head.map_or(Ballot::ZERO, |head| head.entry.ballot);
    answers.iter().any(|answer| {
        let Answer::View(view) = answer else { return false };
        let register = view.registers.get(&version);
        register.and_then(|r| r.head()).is_some_and(|held| held.entry.ballot > above)
    })
}

impl Machine for Resolve {
    type Outcome = ResolveOutcome;

    fn start(&mut self) -> Step<ResolveOutcome> {
        let (need, have) = (self.drives.quorum.read(), self.drives.up.count());
        if have < need {
            let failure = Failure::Unavailable { need, have };
            return self.fail(failure);
        }
        self.ask_ballot(Ballot::ZERO)
    }

    fn on_ballot(&mut self, ballot: Ballot) -> Step<ResolveOutcome> {
        if !matches!(self.phase, ResolvePhase::Ballot) {
            return Step::Wait;
        }
        let round = ViewRound::new(self.drives.quorum, self.drives.up);
        self.round.0 += 1;
        self.phase = ResolvePhase::Asking { round, ballot };
        Step::Send { round: self.round, commands: prepare(self.drives, ballot, ballot.time) }
    }

    fn on_reply(&mut self, round: Round, drive: u8, reply: Reply) -> Step<ResolveOutcome> {
        if round != self.round {
            return Step::Wait;
        }
        let noted = match &mut self.phase {
            ResolvePhase::Adopting(adopting) => adopting.note(drive, &reply),
            ResolvePhase::Over(tail) => tail.note(drive, &reply),
            ResolvePhase::Asking { round: views, .. } => views.note(drive, reply),
            ResolvePhase::Ballot => false,
        };
        if noted { self.advance(false) } else { Step::Wait }
    }

    fn on_grace(&mut self) -> Step<ResolveOutcome> {
        self.advance(true)
    }

    fn extent(&self) -> KeyExtent {
        self.extent
    }

    fn settlement(&self) -> Option<Settlement> {
        if let ResolvePhase::Over(tail) = &self.phase { tail.settlement() } else { None }
    }

    fn is_waiting(&self) -> bool {
        match &self.phase {
            ResolvePhase::Adopting(adopting) => adopting.is_waiting(),
            ResolvePhase::Over(tail) => tail.is_waiting(),
            ResolvePhase::Asking { round, .. } => !round.waiting.is_empty(),
            ResolvePhase::Ballot => false,
        }
    }
}
