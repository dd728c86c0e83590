//! [`Conditional`]: a write that depends on the key's current value.
//!
//! The caller evaluates its condition on a value that was read under the write's promise. An open
//! head is adopted before the caller sees it, so no decision depends on a write that may never be
//! chosen, and no operation has to record which others it depends on.
//!
//! ```text
//! start -> Ballot -> Prepare, evaluate the replies
//!                      |- head open or thin: adopt it, then restart with a higher ballot
//!                      `- Evaluate: the caller decides on the current, settled value
//!                            |- Write: Accept under the promised ballot
//!                            |     |- A_v holders --------------------------> Written
//!                            |     |- none refused, fewer than A_v holders -> Unknown
//!                            |     |- all refused: restart with a higher ballot
//!                            |     `- some refused: note the traces, restart with a higher ballot
//!                            `- Keep: seal traces, unless a newer value has --> Kept
//! ```
//!
//! A failed round leaves *traces* if any drive may have accepted its entry, which a reader could
//! then still adopt. With traces, each Prepare first checks whether an earlier attempt took effect,
//! or is the head and can be adopted. If so, the write succeeds. If not, the caller decides again.
//! The exception is a write that needs a new rank among the key's versions: its register is sealed,
//! and the write fails as [`Failure::Overtaken`].
//!
//! The caller can *withdraw* a write in flight (`Machine::withdraw`). A withdrawn write succeeds
//! only if its own round chose it. If it was never chosen, it seals its register and fails as
//! [`Failure::Withdrawn`].

mod again;
mod behind;
mod driving;
mod phase;

use holdfast_types::{
    Ballot, Entry, EntryKind, OperationId, VersionId,
    sabotage::{Bug, planted},
};

use crate::{
    adopting::{Adopting, TooFew, seal, shortage},
    command::{ATTEMPTS_MAX, Destination, Drives, Failure, Round, Step},
    finish::{
        FailedRounds, OperationEffect, effect, is_unchanged_since, is_unchosen, is_undisturbed,
    },
    judge::{Answer, Basis, Candidate, Judgement, Verdict, judge, judge_without, versions_held},
    latest::{VersionWalk, judge_latest_without, newest_elsewhere},
    round::{AcceptRound, LateReplies, ViewRound, prepare, write},
    state::{Held, HolderMask, RegisterState},
};

use self::phase::{AfterAdoption, ConditionalPhase};

/// The registers that the condition depends on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Subject {
    /// The latest version of the key.
    Latest,
    /// Only the register that is written.
    Register,
    /// The register that is written, all newer versions, and the next older live one. See
    /// [`Conditional::versions`].
    Versions,
    /// The written register, and the versions from the newest down to the given version, the
    /// *anchor*. The anchor is newer than the written register, and the versions between the two
    /// are not read. Neither of the two may be `null`, whose rank can change.
    Behind(VersionId),
}

/// The caller's decision on the current value.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum Decision {
    /// Write this entry, whose ballot the machine fills in. An operation ID identifies content, so
    /// a later decision with other content needs another ID.
    Write {
        /// The entry to write.
        entry: Entry,
        /// Drives whose shard the writer has.
        own: HolderMask,
        /// Whether `entry` keeps its order, and so its rank among the key's versions, as a change
        /// of metadata does. Otherwise the ballot becomes its order.
        keeps_order: bool,
    },
    /// Write nothing: the condition failed, or there is nothing to do.
    Keep,
}

/// The result of a successful conditional write.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum Decided {
    /// The entry took effect.
    Written(Entry),
    /// The caller's last [`Decision::Keep`] is final, and may be reported to the client.
    Kept,
}

/// The outcome of a [`Conditional`] write.
pub type DecideOutcome = Result<Decided, Failure>;

/// An operation of this machine that some drive may have accepted.
#[derive(Clone, Debug, Hash)]
struct Attempt {
    entry: Entry,
    own: HolderMask,
    ballots: Vec<Ballot>,
}

/// Identifies the value on which a decision was made.
#[derive(Clone, Copy, Debug, Hash)]
struct DecidedValue {
    version: VersionId,
    operation: OperationId,
    order: Ballot,
    kind: EntryKind,
}

/// One conditional write.
#[derive(Clone, Debug, Hash)]
pub struct Conditional {
    drives: Drives,
    destination: Destination,
    /// The register of the last Accept.
    version: VersionId,
    subject: Subject,
    /// The next Prepare requests the versions down to this one, because earlier replies had too few
    /// versions to evaluate the condition.
    through: VersionId,
    successors: Option<behind::Successors>,
    seal: OperationId,
    failed: FailedRounds,
    /// The operations that may have left traces, oldest first. The last one may be in flight.
    attempts: Vec<Attempt>,
    /// The erasure coding with which the write continues after [`Self::again`].
    shape: Option<again::RetryEncoding>,
    /// The last operation that this machine adopted before a decision. Adopting that operation
    /// again would add no shard.
    resolved: Option<OperationId>,
    /// The value on which the caller last decided to write. A write that takes a rank is not
    /// decided again once it has traces.
    latest: Option<DecidedValue>,
    /// Whether the register may have traces. If so, [`Decision::Keep`] seals it first.
    dirty: bool,
    is_withdrawn: bool,
    first: Option<Ballot>,
    attempt: u32,
    round: Round,
    phase: ConditionalPhase,
}

impl Conditional {
    /// A conditional write to a register. `seal` is a new operation ID for the tombstone that the
    /// machine writes if it has to seal a register without a value.
    #[must_use]
    pub fn new(
        drives: Drives,
        to: impl Into<Destination>,
        subject: Subject,
        seal: OperationId,
    ) -> Self {
        let destination = to.into();
        if let Subject::Behind(anchor) = subject {
            assert!(
                !anchor.is_null() && anchor < destination.initial(),
                "the anchor is not null and is newer than the written version"
            );
        }
        Self {
            drives,
            destination,
            version: destination.initial(),
            subject,
            through: VersionId::NULL,
            successors: None,
            failed: FailedRounds::default(),
            seal,
            attempts: Vec::new(),
            shape: None,
            resolved: None,
            latest: None,
            dirty: false,
            is_withdrawn: false,
            first: None,
            attempt: 0,
            round: Round(0),
            phase: ConditionalPhase::Ballot,
        }
    }

    /// Makes [`Decision::Keep`] seal the register, as if this write had left traces. No entry below
    /// this machine's ballot can be adopted afterwards. Rolling back another coordinator's
    /// operation needs this.
    #[must_use]
    pub fn sealing(self) -> Self {
        Self { dirty: true, ..self }
    }

    /// The register of this write's last Accept.
    #[must_use]
    pub const fn version(&self) -> VersionId {
        self.version
    }

    /// The versions that the condition depends on, newest first, during [`Step::Evaluate`].
    ///
    /// - For [`Subject::Versions`], the live versions down to the first one that is older than the
    ///   written register. All of them are settled.
    /// - For [`Subject::Behind`], the live versions down to the anchor, and then the version in the
    ///   written register. Empty if the anchor or that version is gone.
    #[must_use]
    pub fn versions(&self) -> Vec<Candidate> {
        match (&self.phase, &self.successors) {
            (ConditionalPhase::Deciding { round, .. }, _) if self.subject == Subject::Versions => {
                self.walk(round, &self.operations()).heads
            }
            (ConditionalPhase::Deciding { current: Some(own), .. }, Some(successors))
                if own.entry.kind != EntryKind::Tombstone && !successors.live.is_empty() =>
            {
                successors.live.iter().chain([own]).cloned().collect()
            }
            _ => Vec::new(),
        }
    }

    /// Continues with the caller's decision on the value of [`Step::Evaluate`].
    pub fn on_decision(&mut self, decision: Decision) -> Step<DecideOutcome> {
        let parked = ConditionalPhase::Over(LateReplies::default());
        match std::mem::replace(&mut self.phase, parked) {
            ConditionalPhase::Deciding { round, ballot, current } => match decision {
                Decision::Write { entry, own, keeps_order } => {
                    self.latest = current.map(|Candidate { version, entry, .. }| {
                        let Entry { operation, order, kind, .. } = entry;
                        DecidedValue { version, operation, order, kind }
                    });
                    self.send_own(ballot, entry, own, keeps_order)
                }
                Decision::Keep => self.keep(round, ballot, current),
            },
            phase => {
                self.phase = phase;
                Step::Wait
            }
        }
    }

    fn is_new_version(&self) -> bool {
        self.destination == Destination::NewVersion
    }

    /// Whether an attempt that was not chosen is sealed, instead of being decided again.
    const fn ends_with_seal(&self) -> bool {
        self.destination.is_ranked() || self.is_withdrawn
    }

    fn judge(&self, round: &ViewRound, ignored: &[OperationId]) -> Judgement {
        let quorum = self.drives.quorum;
        let answers = &round.answers;
        let register = || judge_without(Basis::Prepare, quorum, answers, self.version, ignored);
        match self.subject {
            Subject::Latest => judge_latest_without(Basis::Prepare, quorum, answers, ignored),
            Subject::Register | Subject::Behind(_) => register(),
            Subject::Versions => {
                self.walk(round, ignored).obstacle(answers).unwrap_or_else(register)
            }
        }
    }

    fn walk(&self, round: &ViewRound, ignored: &[OperationId]) -> VersionWalk {
        let through = (self.subject == Subject::Versions).then_some(self.version);
        VersionWalk::new(Basis::Prepare, self.drives.quorum, &round.answers, ignored, through)
    }

    /// The version that the next Prepare must reach, if the replies have too few versions to
    /// evaluate the condition.
    fn needed_version(&self, round: &ViewRound, ignored: &[OperationId]) -> Option<VersionId> {
        if matches!(self.subject, Subject::Register | Subject::Behind(_)) {
            return None;
        }
        self.walk(round, ignored).needed_version(&round.answers)
    }

    fn end(&mut self, tail: LateReplies, outcome: DecideOutcome) -> Step<DecideOutcome> {
        self.phase = ConditionalPhase::Over(tail);
        Step::Done(if self.is_withdrawn { outcome.map_err(Failure::of_withdrawn) } else { outcome })
    }

    fn fail(&mut self, need: u8, have: u8) -> Step<DecideOutcome> {
        let failure = if self.dirty {
            Failure::Unknown { need, have }
        } else {
            Failure::Unavailable { need, have }
        };
        self.end(LateReplies::default(), Err(failure))
    }

    fn ask_ballot(&mut self, above: Ballot) -> Step<DecideOutcome> {
        if self.attempt >= ATTEMPTS_MAX {
            if self.dirty {
                return self.fail(self.drives.quorum.write(), self.drives.up.count());
            }
            let attempts = self.attempt;
            return self.end(LateReplies::default(), Err(Failure::Contended { attempts }));
        }
        self.attempt += 1;
        self.phase = ConditionalPhase::Ballot;
        Step::Ballot { above, attempt: self.attempt }
    }

    // ---- Prepare ----

    fn send_prepare(&mut self, ballot: Ballot) -> Step<DecideOutcome> {
        let first = *self.first.get_or_insert(ballot);
        let round = ViewRound::new(self.drives.quorum, self.drives.up);
        self.round.0 += 1;
        self.phase = ConditionalPhase::Asking { round, ballot };
        Step::Send { round: self.round, commands: prepare(self.drives, ballot, first.time) }
    }

    fn after_ask(
        &mut self,
        round: ViewRound,
        ballot: Ballot,
        grace_over: bool,
    ) -> Step<DecideOutcome> {
        if self.is_withdrawn && !self.dirty {
            return self.end(LateReplies::default(), Err(Failure::Withdrawn));
        }
        if round.winner > Ballot::ZERO {
            return self.ask_ballot(round.winner);
        }
        let (need, have) = (self.drives.quorum.read(), round.counting());
        let idle = round.waiting.is_empty();
        if have < need {
            return match round.refusal {
                _ if !idle => self.wait(round, ballot, Step::Wait),
                Some(refusal) if !self.dirty && round.answered().is_empty() => {
                    self.end(LateReplies::default(), Err(Failure::Refused(refusal)))
                }
                _ => self.fail(need, have),
            };
        }
        if let Some(anchor) = self.pending_anchor() {
            return self.after_ask_successors(round, ballot, anchor, grace_over);
        }
        if self.dirty {
            return self.after_ask_dirty(round, ballot, grace_over);
        }
        let ignored = self.operations();
        self.after_judging(round, ballot, &ignored, grace_over)
    }

    /// The anchor of [`Subject::Behind`], as long as the versions down to it have not been read
    /// under the present ballot.
    const fn pending_anchor(&self) -> Option<VersionId> {
        match (self.subject, &self.successors) {
            (Subject::Behind(anchor), None) => Some(anchor),
            _ => None,
        }
    }

    /// Evaluates the first Prepare of [`Subject::Behind`], and sends the second.
    fn after_ask_successors(
        &mut self,
        round: ViewRound,
        ballot: Ballot,
        anchor: VersionId,
        grace_over: bool,
    ) -> Step<DecideOutcome> {
        let quorum = self.drives.quorum;
        let mut live = behind::down_to(anchor, quorum, &round.answers);
        if let Some(weak) = live.iter().find(|head| !head.is_firm(quorum)) {
            if !round.waiting.is_empty() && !grace_over {
                return self.wait(round, ballot, Step::Grace);
            }
            return self.adopt(round, ballot, weak.clone(), AfterAdoption::Resolved);
        }
        if live.last().is_none_or(|last| last.version != anchor) {
            live.clear();
        }
        let newest = newest_elsewhere(quorum, &round.answers, self.version);
        self.successors = Some(behind::Successors { live, newest });
        self.send_prepare(ballot)
    }

    /// Determines the current value without the operations in `ignored`, which did not take effect,
    /// and passes it to the caller once it is settled.
    fn after_judging(
        &mut self,
        round: ViewRound,
        ballot: Ballot,
        ignored: &[OperationId],
        grace_over: bool,
    ) -> Step<DecideOutcome> {
        let idle = round.waiting.is_empty();
        let is_due =
            |head: &Candidate| head.verdict == Verdict::Open || self.drives.can_add_spare(head);
        match self.judge(&round, ignored) {
            // This machine has chosen the head already, so the remaining replies will show that,
            // however long after the grace time they come.
            Judgement::Found(head)
                if head.verdict == Verdict::Open
                    && !idle
                    && self.resolved == Some(head.entry.operation) =>
            {
                self.wait(round, ballot, Step::Wait)
            }
            // More replies may show that the head is settled. If R < W, R replies alone cannot show
            // that unless a drive has flagged the entry as settled. If the head were adopted at
            // once, the next Prepare would find it open again, and so on until the attempts run
            // out.
            Judgement::Found(head) if is_due(&head) && !idle && !grace_over => {
                self.wait(round, ballot, Step::Grace)
            }
            Judgement::Found(head) if is_due(&head) && !self.has_resolved(&head) => {
                let Some(through) = self.needed_version(&round, ignored) else {
                    return self.adopt(round, ballot, head, AfterAdoption::Resolved);
                };
                self.through = through;
                self.ask_ballot(ballot)
            }
            Judgement::Found(head) => self.evaluate(round, ballot, Some(head)),
            Judgement::Absent => self.evaluate(round, ballot, None),
            Judgement::Unknown { have, need } => self.fail(need, have),
        }
    }

    fn has_resolved(&self, head: &Candidate) -> bool {
        head.verdict == Verdict::Settled && self.resolved == Some(head.entry.operation)
    }

    /// Evaluates a Prepare after earlier Accepts may have left traces. It must first determine
    /// whether one of them took effect.
    fn after_ask_dirty(
        &mut self,
        round: ViewRound,
        ballot: Ballot,
        grace_over: bool,
    ) -> Step<DecideOutcome> {
        let idle = round.waiting.is_empty();
        let mine = self.operations();
        let head = self.judge(&round, &[]);
        let quorum = self.drives.quorum;
        let is_unchosen = self.is_new_version()
            && is_unchosen(
                quorum,
                &round.answers,
                self.version,
                self.seal,
                &self.failed,
                self.is_withdrawn,
            );
        if is_unchosen {
            self.failed.note_unchosen_below(ballot);
        }
        let ballots: Vec<_> = self.attempts.iter().flat_map(|it| &it.ballots).copied().collect();
        let order = self.attempts.iter().map(|it| it.entry.order).min().unwrap_or_default();
        let is_unchanged =
            is_unchanged_since(quorum, &round.answers, self.version, &ballots, order, self.seal);
        let has_failed = self.is_withdrawn
            && self.failed.explain_all(quorum, &round.answers, self.version, &ballots);
        let mut unknown = false;
        for index in 0..self.attempts.len() {
            let operation = self.attempts[index].entry.operation;
            let effect = match is_unchosen || has_failed || self.is_lost_deletion(&head, index) {
                true => OperationEffect::None,
                false => effect(quorum, &round.answers, operation, &self.failed),
            };
            let by_us = matches!(&effect, OperationEffect::Took(ballots)
                if self.is_own(index, ballots) || self.was_adopted_in_time(&round, index, ballots));
            let holds = by_us || (!self.is_withdrawn && self.is_decision_current(&round, index));
            match (&head, effect) {
                (Judgement::Found(head), _) if head.entry.operation == operation && holds => {
                    return self.confirm(round, ballot, head.clone(), index, by_us);
                }
                (_, OperationEffect::Took(_)) if holds => {
                    return self.on_effective(round, ballot, index, by_us);
                }
                (_, OperationEffect::Unknown) if is_unchanged => {}
                (_, OperationEffect::Took(_) | OperationEffect::Unknown) => unknown = true,
                (_, OperationEffect::None) => {}
            }
        }
        match (unknown, idle) {
            (true, true) => {
                // A retry reads further down, where it may find that an operation was only a seal.
                let oldest = versions_held(&round.answers).into_iter().max();
                self.through = self.through.max(oldest.unwrap_or_default());
                self.fail(self.drives.quorum.read(), round.counting())
            }
            (true, false) => self.wait(round, ballot, Step::Wait),
            // Wait for all replies. A seal sent now would have to restore the previous value's
            // shard for every drive that has not replied.
            (false, false) if self.is_withdrawn => self.wait(round, ballot, Step::Wait),
            (false, _) if self.ends_with_seal() => self.send_seal(round, ballot, None),
            (false, _) => self.after_judging(round, ballot, &mine, grace_over),
        }
    }

    /// Whether an attempt is the deletion of a version, and the register shows that the attempt was
    /// never chosen. The head is enough evidence: no client replaces the tombstone of a version, so
    /// a chosen tombstone would still be the head.
    fn is_lost_deletion(&self, head: &Judgement, index: usize) -> bool {
        let own = &self.attempts[index].entry;
        self.subject == Subject::Register
            && !planted(Bug::DeleteNeedsMemory)
            && !self.version.is_null()
            && own.kind == EntryKind::Tombstone
            && matches!(head, Judgement::Found(head) if head.entry.operation != own.operation)
    }

    /// Whether this machine itself sent an Accept of the attempt under one of `ballots`.
    fn is_own(&self, index: usize, ballots: &[Ballot]) -> bool {
        ballots.iter().any(|ballot| self.attempts[index].ballots.contains(ballot))
    }

    /// Whether another coordinator chose an attempt, under one of `ballots`, while its decision
    /// still held. That round then counts as this machine's own, whatever was written afterwards.
    /// It does not count for a withdrawn write.
    fn was_adopted_in_time(&self, round: &ViewRound, index: usize, ballots: &[Ballot]) -> bool {
        let Some(chosen) = ballots.iter().min().filter(|_| !self.is_withdrawn) else {
            return false;
        };
        let decided = self.attempts[index].ballots.iter().filter(|it| *it < chosen).max();
        let is_harmless = |operation| {
            operation == self.attempts[index].entry.operation
                || (self.subject == Subject::Latest
                    && self.destination.is_ranked()
                    && self.leaves_latest(round, operation))
        };
        decided.is_some_and(|decided| {
            is_undisturbed(self.drives.quorum, &round.answers, *decided..=*chosen, is_harmless)
        })
    }

    /// Whether `operation` is known not to change what a condition on the latest version sees. It
    /// must be that version, a revision of it, or a tombstone in another register, such as a seal.
    fn leaves_latest(&self, round: &ViewRound, operation: OperationId) -> bool {
        let shows_that = |(version, register): (&VersionId, &RegisterState)| {
            let Some(Held { entry, .. }) = register.of_operation(operation) else { return false };
            match self.latest.filter(|latest| latest.version == *version) {
                Some(latest) => entry.order == latest.order && entry.kind == latest.kind,
                None => entry.kind == EntryKind::Tombstone && *version != self.version,
            }
        };
        self.latest.is_some_and(|latest| latest.operation == operation)
            || round.answers.iter().any(|answer| {
                matches!(answer, Answer::View(view) if view.registers.iter().any(shows_that))
            })
    }

    /// Whether the versions on which an attempt was decided are unchanged, because no other
    /// register of the key has a head with a higher ballot. The attempt's own register is evaluated
    /// separately.
    fn is_decision_current(&self, round: &ViewRound, index: usize) -> bool {
        let decided = self.attempts[index].ballots.iter().max().copied();
        let newest = || match &self.successors {
            Some(successors) => successors.newest,
            None => newest_elsewhere(self.drives.quorum, &round.answers, self.version),
        };
        self.subject == Subject::Register || decided >= Some(newest())
    }

    /// Continues after an attempt is known to have been chosen, although it is not the current
    /// value of the condition's subject. Before the write succeeds, its register's head needs `A_v`
    /// holders.
    fn on_effective(
        &mut self,
        round: ViewRound,
        ballot: Ballot,
        index: usize,
        by_us: bool,
    ) -> Step<DecideOutcome> {
        let attempt = self.attempts[index].clone();
        match judge(Basis::Prepare, self.drives.quorum, &round.answers, self.version) {
            Judgement::Found(head)
                if planted(Bug::ReencodeOnlyLatest)
                    && self.is_earlier_encoding(head.entry.operation) =>
            {
                self.fail(head.entry.data_shards(), head.shards.count())
            }
            Judgement::Found(head)
                if head.entry.operation == attempt.entry.operation
                    || self.is_earlier_encoding(head.entry.operation) =>
            {
                self.confirm(round, ballot, head, index, by_us)
            }
            Judgement::Found(head) if !head.is_firm(self.drives.quorum) => {
                self.attempts[index..].rotate_left(1);
                self.adopt(round, ballot, head, AfterAdoption::Written)
            }
            _ => self.end(LateReplies::default(), Ok(Decided::Written(attempt.entry))),
        }
    }

    /// Continues when an attempt is the head of its register. The write succeeds at once if its own
    /// round chose it and `A_v` drives hold it. Otherwise it is adopted, or replaced by a newer
    /// encoding. Either way it keeps its order (INV-REG-5).
    fn confirm(
        &mut self,
        round: ViewRound,
        ballot: Ballot,
        head: Candidate,
        index: usize,
        by_us: bool,
    ) -> Step<DecideOutcome> {
        let need = self.drives.quorum.acknowledged(head.entry.data_shards());
        if by_us && head.verdict == Verdict::Settled && head.shards.count() >= need {
            return self.end(LateReplies::known(&head), Ok(Decided::Written(head.entry)));
        }
        if let Some(step) = self.replace_earlier_encoding(ballot, &head) {
            return step;
        }
        if !by_us {
            self.attempts[index].ballots.push(ballot);
        }
        self.adopt(round, ballot, head, AfterAdoption::Written)
    }

    fn evaluate(
        &mut self,
        round: ViewRound,
        ballot: Ballot,
        current: Option<Candidate>,
    ) -> Step<DecideOutcome> {
        // The caller may delete a version because newer ones exist. Those must therefore be firm
        // (settled, with `A_v` holders now or earlier), so that they survive the loss of a drive as
        // acknowledged writes do.
        if self.subject == Subject::Versions {
            let heads = self.walk(&round, &self.operations()).heads;
            let mut others = heads.into_iter().filter(|head| head.version != self.version);
            if let Some(weak) = others.find(|head| !head.is_firm(self.drives.quorum)) {
                return self.adopt(round, ballot, weak, AfterAdoption::Resolved);
            }
        }
        self.phase = ConditionalPhase::Deciding { round, ballot, current: current.clone() };
        Step::Evaluate(current)
    }

    fn wait(
        &mut self,
        round: ViewRound,
        ballot: Ballot,
        step: Step<DecideOutcome>,
    ) -> Step<DecideOutcome> {
        self.phase = ConditionalPhase::Asking { round, ballot };
        step
    }

    // ---- the decision ----

    fn send_own(
        &mut self,
        ballot: Ballot,
        entry: Entry,
        own: HolderMask,
        keeps_order: bool,
    ) -> Step<DecideOutcome> {
        let own = own.intersection(self.drives.up);
        let need = self.drives.quorum.acknowledged(entry.data_shards());
        if own.count() < need {
            return self.fail(need, own.count());
        }
        let order = if keeps_order { entry.order } else { ballot };
        let entry = Entry { ballot, order, ..entry };
        self.version = self.destination.version(order);
        let mut ballots = vec![ballot];
        let same = |a: &Attempt| a.entry.operation == entry.operation;
        if let Some(at) = self.attempts.iter().position(same) {
            ballots.extend(self.attempts.remove(at).ballots);
        }
        self.attempts.push(Attempt { entry: entry.clone(), own, ballots });
        self.round.0 += 1;
        self.phase = ConditionalPhase::Writing(AcceptRound::new(own));
        Step::Send { round: self.round, commands: write(self.version, &entry, own) }
    }

    fn keep(
        &mut self,
        round: ViewRound,
        ballot: Ballot,
        current: Option<Candidate>,
    ) -> Step<DecideOutcome> {
        if self.dirty && !current.as_ref().is_some_and(|it| self.is_sealed_by(it)) {
            return self.send_seal(round, ballot, current);
        }
        self.end(LateReplies::default(), Ok(Decided::Kept))
    }

    /// Whether `current` has sealed this write's traces: it is firm, in the same register, and was
    /// first written above all of them. A writer that has lost a race then needs no round of its
    /// own, which it would have to win against the same competitors.
    fn is_sealed_by(&self, current: &Candidate) -> bool {
        let last = self.attempts.iter().flat_map(|it| &it.ballots).max();
        current.version == self.version
            && current.is_firm(self.drives.quorum)
            && last.is_some_and(|last| *last < current.entry.order)
    }

    /// Seals the written register, so that no trace of this write can be adopted any more. The seal
    /// is the register's value without this write, or a tombstone if there is none.
    fn send_seal(
        &mut self,
        round: ViewRound,
        ballot: Ballot,
        current: Option<Candidate>,
    ) -> Step<DecideOutcome> {
        let mine = self.operations();
        let below =
            judge_without(Basis::Prepare, self.drives.quorum, &round.answers, self.version, &mine);
        let Judgement::Found(below) = below else {
            let tombstone = seal(self.version, self.seal, ballot);
            return self.adopt(round, ballot, tombstone, AfterAdoption::Sealed);
        };
        let is_current = current.is_some_and(|c| c.entry.operation == below.entry.operation);
        let then = if is_current { AfterAdoption::Kept } else { AfterAdoption::Sealed };
        self.adopt(round, ballot, below, then)
    }

    fn adopt(
        &mut self,
        round: ViewRound,
        ballot: Ballot,
        candidate: Candidate,
        then: AfterAdoption,
    ) -> Step<DecideOutcome> {
        let operation = candidate.entry.operation;
        let attempt = self.attempts.iter().find(|a| a.entry.operation == operation);
        let own = attempt.map(|a| a.own);
        if let (None, Some(TooFew { need, have })) = (own, shortage(&candidate)) {
            if !round.waiting.is_empty() {
                return self.wait(round, ballot, Step::Wait);
            }
            let failure = Failure::Short { operation, need, have };
            let failure = if self.dirty { Failure::Unknown { need, have } } else { failure };
            return self.end(LateReplies::default(), Err(failure));
        }
        let (adopting, commands) = Adopting::begin(self.drives, candidate, ballot, own);
        self.round.0 += 1;
        self.phase = ConditionalPhase::Adopting { adopting, then };
        Step::Send { round: self.round, commands }
    }

    fn operations(&self) -> Vec<OperationId> {
        self.attempts.iter().map(|attempt| attempt.entry.operation).collect()
    }

    fn advance(&mut self, grace_over: bool) -> Step<DecideOutcome> {
        let parked = ConditionalPhase::Over(LateReplies::default());
        match std::mem::replace(&mut self.phase, parked) {
            ConditionalPhase::Asking { round, ballot } => self.after_ask(round, ballot, grace_over),
            ConditionalPhase::Writing(round) => self.after_write(round, grace_over),
            ConditionalPhase::Adopting { adopting, then } => {
                self.after_adopt(adopting, then, grace_over)
            }
            phase @ (ConditionalPhase::Ballot
            | ConditionalPhase::Deciding { .. }
            | ConditionalPhase::Over(_)) => {
                self.phase = phase;
                Step::Wait
            }
        }
    }
}
