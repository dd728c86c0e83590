//! [`UnconditionalWrite`]: an unconditional write, which normally takes one round of Accept.
//!
//! A failed round leaves *traces* if any drive may have accepted its entry. A reader could adopt
//! that entry, so the writer cannot simply write again. The writer *finishes* the write instead: it
//! sends a Prepare to learn whether the write took effect (see `finish.rs`).
//!
//! ```text
//! start -> Ballot -> Accept on the online drives whose shards the writer has
//!                      |- A_v holders --------------------------------------> Written
//!                      |- all refused: Ballot above the winner -------------> Accept again
//!                      |- none refused, fewer than A_v holders -------------> Unknown
//!                      `- some refused, with traces: finish
//! finish: Ballot -> Prepare
//!                      |- the write is the head: adopt it if necessary -----> Written
//!                      |- chosen, then replaced: adopt the head if needed --> Written
//!                      |- undetermined -------------------------------------> Unknown
//!                      `- never chosen -------------------------------------> Accept again
//!                           in a bucket with versions: seal ----------------> Overtaken
//! ```
//!
//! Three methods change this flow:
//!
//! - After [`UnconditionalWrite::again`], the write first finishes its earlier attempts. The retry
//!   may use a new *encoding*: the same content, erasure-coded for other drives. If the register's
//!   head is an earlier encoding, the new encoding replaces it.
//! - After [`Machine::withdraw`], which the caller uses when the bucket's settings have changed,
//!   the write is *withdrawn*: it succeeds only if one of its own rounds chose it. If it was never
//!   chosen, it seals its register.
//! - After [`UnconditionalWrite::last_writer_wins`], the writer reads the register when drives
//!   refuse its write. The write succeeds if another unconditional write has overwritten it.

use holdfast_types::{
    Ballot, Entry, EntryKind, OperationId, VersionId, WriterId,
    sabotage::{Bug, planted},
};

use crate::{
    adopting::{Adopting, AdoptionProgress, TooFew, seal, shortage},
    command::{
        ATTEMPTS_MAX, Command, Destination, Drives, Failure, Machine, Reply, Round, Settlement,
        Step,
    },
    finish::{FailedRounds, OperationEffect, effect, is_unchanged_since, is_unchosen},
    front::KeyExtent,
    judge::{Basis, Candidate, Judgement, Verdict, judge, judge_without},
    latest::{judge_latest, outranked},
    overwrite::{OverwriteCheck, mark_unconditional},
    round::{AcceptRound, LateReplies, ViewRound, prepare, write},
    state::HolderMask,
};

/// The write took effect.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub struct Written {
    /// The entry that was written. Its `order` is its rank among the key's versions. An adoption
    /// may have raised its ballot since.
    pub entry: Entry,
}

/// The outcome of an [`UnconditionalWrite`].
pub type WriteOutcome = Result<Written, Failure>;

/// One unconditional write.
#[derive(Clone, Debug, Hash)]
pub struct UnconditionalWrite {
    drives: Drives,
    destination: Destination,
    /// The register of the last Accept.
    version: VersionId,
    entry: Entry,
    own: HolderMask,
    /// The operation IDs of this write's earlier *encodings*: the same content, erasure-coded for
    /// another number of online drives. If one of them took effect, so did this write.
    earlier: Vec<OperationId>,
    /// The ballots under which this machine sent an Accept of its own write.
    own_ballots: Vec<Ballot>,
    failed: FailedRounds,
    /// The operation of the tombstone that seals an overtaken or withdrawn write.
    seal: OperationId,
    /// Set by [`Self::last_writer_wins`].
    overwrite: Option<OverwriteCheck>,
    is_withdrawn: bool,
    attempt: u32,
    round: Round,
    phase: UnconditionalPhase,
}

#[derive(Clone, Debug, Hash)]
enum UnconditionalPhase {
    /// Waiting for a ballot. With `finish`, the next round is a Prepare.
    Ballot {
        finish: bool,
    },
    /// Accept of the writer's own entry.
    Writing(AcceptRound),
    /// Read, to learn whether the write was overwritten. If not, the writer draws a ballot above
    /// `winner`.
    Reading {
        round: ViewRound,
        winner: Ballot,
        finish: bool,
    },
    /// Prepare, to learn whether the writer's entry took effect.
    Asking {
        round: ViewRound,
        ballot: Ballot,
    },
    /// Accept of the register's head. The write succeeds once that is chosen.
    Adopting(Adopting),
    /// Accept of the register's value without this write, which then fails as overtaken or
    /// withdrawn.
    Sealing(Adopting),
    Over(LateReplies),
}

impl UnconditionalWrite {
    /// A write of `entry`, whose ballot and order the machine fills in.
    ///
    /// `own` names the drives whose shards the writer has. These are all online drives for a small
    /// body or an entry without data, and the drives with a finished upload for a large body.
    #[must_use]
    pub fn new(drives: Drives, to: impl Into<Destination>, entry: Entry, own: HolderMask) -> Self {
        let destination = to.into();
        Self {
            drives,
            destination,
            version: destination.initial(),
            failed: FailedRounds::default(),
            seal: OperationId(!entry.operation.0),
            entry,
            own: own.intersection(drives.up),
            earlier: Vec::new(),
            own_ballots: Vec::new(),
            overwrite: None,
            is_withdrawn: false,
            attempt: 0,
            round: Round(0),
            phase: UnconditionalPhase::Ballot { finish: false },
        }
    }

    /// Makes this a client's unconditional write: it succeeds as soon as another such write has
    /// overwritten it. Its ballots are marked, so that the writes that it overwrites can succeed in
    /// the same way (see [`crate::overwrite`]). Has no effect on a version other than `null`,
    /// because such versions do not overwrite each other.
    #[must_use]
    pub fn last_writer_wins(self) -> Self {
        let is_null = self.destination.version(Ballot::ZERO).is_null();
        Self { overwrite: is_null.then(OverwriteCheck::default), ..self }
    }

    /// The register of this write's last Accept.
    #[must_use]
    pub const fn version(&self) -> VersionId {
        self.version
    }

    /// Retries the write on the drives that are online now, after it ended as [`Failure::Unknown`].
    /// The retry first finishes the earlier attempts, so that the write takes effect only once.
    ///
    /// `entry` has the same content, in an encoding that these drives can hold. A new encoding
    /// needs a new operation ID.
    #[must_use]
    pub fn again(self, drives: Drives, entry: Entry, own: HolderMask) -> Self {
        let mut earlier = self.earlier;
        if self.entry.operation != entry.operation {
            earlier.push(self.entry.operation);
        }
        // If an earlier attempt took effect, the outcome must name its order (INV-FEED-3).
        let entry = Entry { ballot: self.entry.ballot, order: self.entry.order, ..entry };
        Self {
            earlier,
            own_ballots: self.own_ballots,
            overwrite: self.overwrite,
            is_withdrawn: self.is_withdrawn,
            // The caller limits the number of retries, so the count of attempts starts again with
            // each retry.
            attempt: self.attempt.min(1),
            round: self.round,
            version: self.version,
            failed: self.failed,
            seal: self.seal,
            ..Self::new(drives, self.destination, entry, own)
        }
    }

    fn is_new_version(&self) -> bool {
        self.destination == Destination::NewVersion
    }

    fn needed(&self) -> u8 {
        self.drives.quorum.acknowledged(self.entry.data_shards())
    }

    fn ask_ballot(&mut self, above: Ballot, finish: bool) -> Step<WriteOutcome> {
        if self.attempt >= ATTEMPTS_MAX {
            let failure = if finish || self.own_ballots.len() > 1 {
                Failure::Unknown { need: self.needed(), have: self.drives.up.count() }
            } else {
                Failure::Contended { attempts: self.attempt }
            };
            return self.fail(failure);
        }
        self.attempt += 1;
        self.phase = UnconditionalPhase::Ballot { finish };
        let last = self.own_ballots.last().copied().unwrap_or(Ballot::ZERO);
        Step::Ballot { above: above.max(last), attempt: self.attempt }
    }

    /// Continues after `winner` outbid this write. With [`Self::last_writer_wins`], the writer
    /// usually sends a Read first. Unlike a Prepare, a Read does not make the other writers fail.
    fn after_refusal(&mut self, winner: Ballot, finish: bool) -> Step<WriteOutcome> {
        // After a drive restart, it is normal that all drives refuse the first Accept. A second
        // Accept is then cheaper than a Read.
        if self.overwrite.is_none() || winner == Ballot::ZERO || (!finish && self.attempt == 1) {
            return self.ask_ballot(winner, finish);
        }
        self.round.0 += 1;
        let round = ViewRound::new(self.drives.quorum, self.drives.up);
        self.phase = UnconditionalPhase::Reading { round, winner, finish };
        let commands = self.drives.up.iter().map(|drive| (drive, Command::Read)).collect();
        Step::Send { round: self.round, commands }
    }

    fn after_read(
        &mut self,
        round: ViewRound,
        winner: Ballot,
        finish: bool,
        grace_over: bool,
    ) -> Step<WriteOutcome> {
        if let Some(done) = self.succeed_if_overwritten(&round) {
            return done;
        }
        if round.waiting.is_empty() || grace_over {
            return self.ask_ballot(winner, finish);
        }
        let has_quorum = round.answered().count() >= self.drives.quorum.write();
        self.phase = UnconditionalPhase::Reading { round, winner, finish };
        if has_quorum { Step::Grace } else { Step::Wait }
    }

    /// Ends the write with success if the replies show that another unconditional write has
    /// overwritten it (INV-REG-9). Nothing is settled, because the writer's entry may never have
    /// been chosen.
    fn succeed_if_overwritten(&mut self, round: &ViewRound) -> Option<Step<WriteOutcome>> {
        let is_overwritten =
            self.overwrite.as_mut()?.is_overwritten(self.drives.quorum, &round.answers);
        is_overwritten
            .then(|| self.end(LateReplies::default(), Ok(Written { entry: self.entry.clone() })))
    }

    fn note_sent(&mut self, ballot: Ballot) {
        if let Some(overwrite) = &mut self.overwrite {
            overwrite.note_sent(ballot);
        }
    }

    fn end(&mut self, tail: LateReplies, outcome: WriteOutcome) -> Step<WriteOutcome> {
        self.phase = UnconditionalPhase::Over(tail);
        Step::Done(if self.is_withdrawn { outcome.map_err(Failure::of_withdrawn) } else { outcome })
    }

    /// Fails with nothing to settle and no replies to wait for.
    fn fail(&mut self, failure: Failure) -> Step<WriteOutcome> {
        self.end(LateReplies::default(), Err(failure))
    }

    /// Ends with an unknown outcome, although enough drives have answered the Prepare.
    fn fail_undetermined(&mut self, round: &ViewRound) -> Step<WriteOutcome> {
        self.fail(Failure::Unknown { need: self.drives.quorum.read(), have: round.counting() })
    }

    /// Sends an Accept of the writer's own entry. `order` equals `ballot`, unless the entry
    /// replaces an earlier encoding that may already have been chosen.
    fn send_own(&mut self, ballot: Ballot, order: Ballot) -> Step<WriteOutcome> {
        self.entry.ballot = ballot;
        self.entry.order = order;
        self.version = self.destination.version(order);
        self.own_ballots.push(ballot);
        self.note_sent(ballot);
        self.round.0 += 1;
        self.phase = UnconditionalPhase::Writing(AcceptRound::new(self.own));
        let commands = write(self.version, &self.entry, self.own);
        Step::Send { round: self.round, commands }
    }

    /// Whether an earlier round may have left traces. If so, even a refusal by all drives does not
    /// prove that nothing was written.
    fn is_dirty(&self) -> bool {
        self.own_ballots.len() > 1
    }

    fn after_write(&mut self, round: AcceptRound, grace_over: bool) -> Step<WriteOutcome> {
        let need = self.needed();
        let have = round.whole.count();
        let idle = round.waiting.is_empty();
        let traces = self.is_dirty() || !round.accepted.union(round.silent).is_empty();
        if let Some(overwrite) = &mut self.overwrite {
            overwrite.note_accepted(self.drives.quorum, self.entry.ballot, round.accepted.count());
        }
        if have >= need {
            if idle || grace_over {
                return self.succeed(round, self.entry.clone());
            }
            self.phase = UnconditionalPhase::Writing(round);
            return Step::Grace;
        }
        if !round.refused.is_empty() && traces && round.possible() < need {
            // Wait for more acceptances. They help to detect an overwrite, which saves a retry.
            let may_learn = self.overwrite.is_some() && have < self.drives.quorum.read();
            if may_learn && !idle && !grace_over {
                self.phase = UnconditionalPhase::Writing(round);
                return Step::Grace;
            }
            let winner = round.winner;
            self.failed.note_write(self.round, self.entry.ballot, round);
            return self.after_refusal(winner, true);
        }
        if !idle {
            self.phase = UnconditionalPhase::Writing(round);
            return Step::Wait;
        }
        match round.refusal {
            _ if round.refused.is_empty() => {
                self.end(LateReplies::of(round), Err(Failure::Unknown { need, have }))
            }
            _ if round.winner > Ballot::ZERO => {
                // Every drive refused, so this write has left no traces.
                self.own_ballots.clear();
                self.after_refusal(round.winner, false)
            }
            Some(refusal) => self.end(LateReplies::of(round), Err(Failure::Refused(refusal))),
            None => self.end(LateReplies::of(round), Err(Failure::Unavailable { need, have })),
        }
    }

    fn succeed(&mut self, round: AcceptRound, entry: Entry) -> Step<WriteOutcome> {
        let tail = LateReplies::settling(round, self.version, &self.entry, false);
        self.end(tail, Ok(Written { entry }))
    }

    fn after_ask(&mut self, round: ViewRound, ballot: Ballot) -> Step<WriteOutcome> {
        if round.winner > Ballot::ZERO {
            return self.after_refusal(round.winner, true);
        }
        if let Some(done) = self.succeed_if_overwritten(&round) {
            return done;
        }
        let quorum = self.drives.quorum;
        let (need, have) = (quorum.read(), round.counting());
        let idle = round.waiting.is_empty();
        if have < need && idle {
            return self.fail(Failure::Unknown { need, have });
        }
        // A withdrawn write waits for all replies. If it sent its seal before then, the seal would
        // have to restore the previous value's shard for every drive that has not replied.
        if have < need || (self.is_withdrawn && !idle) {
            self.phase = UnconditionalPhase::Asking { round, ballot };
            return Step::Wait;
        }
        let effect = self.effect(&round, ballot);
        let by_us = matches!(&effect, OperationEffect::Took(ballots) if self.is_own(ballots));
        if self.is_withdrawn && !by_us {
            return match effect {
                OperationEffect::None => self.seal(round, ballot),
                _ => self.fail_undetermined(&round),
            };
        }
        if let Judgement::Found(head) = judge_latest(Basis::Prepare, quorum, &round.answers)
            && self.is_mine(head.entry.operation)
        {
            let hidden =
                !by_us && effect != OperationEffect::None && self.was_outranked(&round, &head);
            return match (hidden, idle) {
                (false, _) => self.confirm(round, ballot, head, by_us),
                (true, true) => self.fail_undetermined(&round),
                (true, false) => {
                    self.phase = UnconditionalPhase::Asking { round, ballot };
                    Step::Wait
                }
            };
        }
        match effect {
            OperationEffect::None if self.destination.is_ranked() => self.seal(round, ballot),
            OperationEffect::None => self.send_own(ballot, ballot),
            OperationEffect::Took(_) => self.on_effective(round, ballot, by_us),
            OperationEffect::Unknown if idle => self.fail_undetermined(&round),
            OperationEffect::Unknown => {
                self.phase = UnconditionalPhase::Asking { round, ballot };
                Step::Wait
            }
        }
    }

    /// Whether an operation is this write, in its current encoding or an earlier one.
    fn is_mine(&self, operation: OperationId) -> bool {
        operation == self.entry.operation || self.earlier.contains(&operation)
    }

    /// Whether any encoding of this write took effect.
    fn effect(&mut self, round: &ViewRound, ballot: Ballot) -> OperationEffect {
        let quorum = self.drives.quorum;
        if self.is_new_version()
            && is_unchosen(
                quorum,
                &round.answers,
                self.version,
                self.seal,
                &self.failed,
                self.is_withdrawn,
            )
        {
            self.failed.note_unchosen_below(ballot);
            return OperationEffect::None;
        }
        if self.is_withdrawn
            && self.failed.explain_all(quorum, &round.answers, self.version, &self.own_ballots)
        {
            return OperationEffect::None;
        }
        let shapes = self.earlier.iter().chain([&self.entry.operation]);
        let mut took = Vec::new();
        let mut unknown = false;
        for operation in shapes {
            match effect(quorum, &round.answers, *operation, &self.failed) {
                OperationEffect::Took(ballots) => took.extend(ballots),
                OperationEffect::Unknown => unknown = true,
                OperationEffect::None => {}
            }
        }
        let Self { version, own_ballots: own, entry, seal, .. } = self;
        let unknown = unknown
            && !is_unchanged_since(quorum, &round.answers, *version, own, entry.order, *seal);
        match (took.is_empty(), unknown) {
            (false, _) => OperationEffect::Took(took),
            (true, true) => OperationEffect::Unknown,
            (true, false) => OperationEffect::None,
        }
    }

    /// Whether this machine itself sent an Accept under one of `ballots`.
    fn is_own(&self, ballots: &[Ballot]) -> bool {
        ballots.iter().any(|ballot| self.own_ballots.contains(ballot))
    }

    /// Whether clients may have seen this write ranked below another version. That can happen if
    /// another coordinator adopted this write, because an adoption keeps the order of the attempt
    /// that lost.
    ///
    /// The result is true even if the other version has been deleted since. In that case too, this
    /// write was not the latest version at any moment during the request. A tombstone has no rank,
    /// so it is never outranked.
    fn was_outranked(&self, round: &ViewRound, head: &Candidate) -> bool {
        self.entry.kind != EntryKind::Tombstone
            && outranked(self.drives.quorum, &round.answers, self.version, head.entry.order)
    }

    /// Continues after the write is known to have been chosen. Before it succeeds, the register's
    /// current head needs `A_v` holders.
    fn on_effective(
        &mut self,
        round: ViewRound,
        ballot: Ballot,
        by_us: bool,
    ) -> Step<WriteOutcome> {
        let quorum = self.drives.quorum;
        match judge(Basis::Prepare, quorum, &round.answers, self.version) {
            Judgement::Found(head) if self.is_mine(head.entry.operation) => {
                let gives_up = planted(Bug::ReencodeOnlyLatest)
                    && head.entry.operation != self.entry.operation;
                if gives_up {
                    let need = self.needed();
                    let failure = Failure::Unknown { need, have: head.shards.count() };
                    return self.fail(failure);
                }
                if !by_us && self.was_outranked(&round, &head) {
                    return self.fail_undetermined(&round);
                }
                self.confirm(round, ballot, head, by_us)
            }
            // The head has this write's order but another operation ID, because a reader has
            // encoded the version again. The new encoding has the same rank as this write.
            Judgement::Found(head)
                if !by_us
                    && head.entry.order == self.entry.order
                    && self.was_outranked(&round, &head) =>
            {
                self.fail_undetermined(&round)
            }
            Judgement::Found(head) if !head.is_firm(quorum) => self.adopt(round, ballot, head),
            // The write was chosen and then replaced. No coordinator can have declared it lost,
            // because a drive that loses the shard stops reporting the write (INV-REG-4), and W
            // drives still report it.
            _ => {
                let entry = self.entry.clone();
                self.end(LateReplies::default(), Ok(Written { entry }))
            }
        }
    }

    /// Continues when this write is the head of its register. The write succeeds at once if it was
    /// chosen in a round that this machine sent, is settled, and has `A_v` holders. Otherwise it is
    /// adopted, or replaced by a newer encoding.
    ///
    /// The write keeps its order, even if another coordinator's adoption chose it, because clients
    /// may have seen it at that rank (INV-REG-5).
    fn confirm(
        &mut self,
        round: ViewRound,
        ballot: Ballot,
        head: Candidate,
        by_us: bool,
    ) -> Step<WriteOutcome> {
        let settled = head.verdict == Verdict::Settled;
        let need = self.drives.quorum.acknowledged(head.entry.data_shards());
        if by_us && settled && head.shards.count() >= need {
            return self.end(LateReplies::known(&head), Ok(Written { entry: head.entry }));
        }
        if head.entry.operation != self.entry.operation {
            // The head is an earlier encoding, which cannot get enough holders. If a client could
            // have seen a later write, that write would be the head instead. So the new encoding
            // can take over the earlier one's order.
            return self.send_own(ballot, head.entry.order);
        }
        if !by_us {
            self.own_ballots.push(ballot);
        }
        self.adopt(round, ballot, head)
    }

    fn adopt(&mut self, round: ViewRound, ballot: Ballot, head: Candidate) -> Step<WriteOutcome> {
        let mine = head.entry.operation == self.entry.operation;
        if let (false, Some(TooFew { need, have })) = (mine, shortage(&head)) {
            if round.waiting.is_empty() {
                return self.fail(Failure::Unknown { need, have });
            }
            self.phase = UnconditionalPhase::Asking { round, ballot };
            return Step::Wait;
        }
        if mine {
            self.note_sent(ballot);
        }
        let (adopting, commands) =
            Adopting::begin(self.drives, head, ballot, mine.then_some(self.own));
        self.round.0 += 1;
        self.phase = UnconditionalPhase::Adopting(adopting);
        Step::Send { round: self.round, commands }
    }

    /// Seals the register of a write that was not chosen, and that was withdrawn or cannot keep its
    /// rank. No reader can adopt the write afterwards. The seal is the register's value without
    /// this write, or a tombstone if there is none.
    fn seal(&mut self, round: ViewRound, ballot: Ballot) -> Step<WriteOutcome> {
        let mine = [&self.earlier[..], &[self.entry.operation]].concat();
        let quorum = self.drives.quorum;
        let head = match judge_without(Basis::Prepare, quorum, &round.answers, self.version, &mine)
        {
            Judgement::Found(head) => head,
            Judgement::Absent | Judgement::Unknown { .. } => {
                // Not marked as unconditional, because a seal overwrites nothing (INV-REG-9).
                let mut tombstone = seal(self.version, self.seal, ballot);
                tombstone.entry.order.writer = WriterId::NIL;
                tombstone
            }
        };
        if let Some(TooFew { need, have }) = shortage(&head) {
            if round.waiting.is_empty() {
                return self.fail(Failure::Unknown { need, have });
            }
            self.phase = UnconditionalPhase::Asking { round, ballot };
            return Step::Wait;
        }
        let (adopting, commands) = Adopting::begin(self.drives, head, ballot, None);
        self.round.0 += 1;
        self.phase = UnconditionalPhase::Sealing(adopting);
        Step::Send { round: self.round, commands }
    }

    fn after_seal(&mut self, adopting: Adopting, grace_over: bool) -> Step<WriteOutcome> {
        let step = match adopting.progress(grace_over) {
            AdoptionProgress::Chosen => {
                return self.end(adopting.chosen(), Err(Failure::Overtaken));
            }
            AdoptionProgress::Short(_)
                if self.is_withdrawn && adopting.has_sealed(self.drives.quorum) =>
            {
                return self.fail(Failure::Withdrawn);
            }
            AdoptionProgress::Wait => Step::Wait,
            AdoptionProgress::Grace => Step::Grace,
            AdoptionProgress::Refused(_) | AdoptionProgress::Short(_) => {
                return self.after_adopt(adopting, grace_over);
            }
        };
        self.phase = UnconditionalPhase::Sealing(adopting);
        step
    }

    fn after_adopt(&mut self, adopting: Adopting, grace_over: bool) -> Step<WriteOutcome> {
        match adopting.progress(grace_over) {
            AdoptionProgress::Chosen => {
                let adopted = &adopting.candidate().entry;
                let mine = adopted.operation == self.entry.operation;
                let entry = if mine { adopted.clone() } else { self.entry.clone() };
                self.end(adopting.chosen(), Ok(Written { entry }))
            }
            AdoptionProgress::Refused(winner) => {
                self.failed.note_adoption(self.round, adopting);
                self.after_refusal(winner, true)
            }
            AdoptionProgress::Short(TooFew { need, have }) => {
                self.end(adopting.given_up(), Err(Failure::Unknown { need, have }))
            }
            AdoptionProgress::Wait => self.continue_adoption(adopting, Step::Wait),
            AdoptionProgress::Grace => self.continue_adoption(adopting, Step::Grace),
        }
    }

    fn continue_adoption(
        &mut self,
        adopting: Adopting,
        step: Step<WriteOutcome>,
    ) -> Step<WriteOutcome> {
        self.phase = UnconditionalPhase::Adopting(adopting);
        step
    }

    fn advance(&mut self, grace_over: bool) -> Step<WriteOutcome> {
        let parked = UnconditionalPhase::Over(LateReplies::default());
        match std::mem::replace(&mut self.phase, parked) {
            UnconditionalPhase::Writing(round) => self.after_write(round, grace_over),
            UnconditionalPhase::Reading { round, winner, finish } => {
                self.after_read(round, winner, finish, grace_over)
            }
            UnconditionalPhase::Asking { round, ballot } => self.after_ask(round, ballot),
            UnconditionalPhase::Adopting(adopting) => self.after_adopt(adopting, grace_over),
            UnconditionalPhase::Sealing(adopting) => self.after_seal(adopting, grace_over),
            phase @ (UnconditionalPhase::Ballot { .. } | UnconditionalPhase::Over(_)) => {
                self.phase = phase;
                Step::Wait
            }
        }
    }
}

impl Machine for UnconditionalWrite {
    type Outcome = WriteOutcome;

    fn start(&mut self) -> Step<WriteOutcome> {
        let (need, have) = (self.needed(), self.own.count());
        // After `again`, the earlier attempts may have left traces.
        let traces = !self.own_ballots.is_empty();
        match (have < need, traces) {
            (false, _) => self.ask_ballot(Ballot::ZERO, traces),
            (true, false) => self.fail(Failure::Unavailable { need, have }),
            (true, true) => self.fail(Failure::Unknown { need, have }),
        }
    }

    fn on_ballot(&mut self, ballot: Ballot) -> Step<WriteOutcome> {
        let UnconditionalPhase::Ballot { finish } = self.phase else { return Step::Wait };
        let ballot = if self.overwrite.is_some() { mark_unconditional(ballot) } else { ballot };
        if !finish && self.is_withdrawn {
            return self.fail(Failure::Withdrawn);
        }
        if !finish {
            return self.send_own(ballot, ballot);
        }
        let since = self.own_ballots.first().map_or(ballot.time, |first| first.time);
        let round = ViewRound::new(self.drives.quorum, self.drives.up);
        self.round.0 += 1;
        self.phase = UnconditionalPhase::Asking { round, ballot };
        Step::Send { round: self.round, commands: prepare(self.drives, ballot, since) }
    }

    fn on_reply(&mut self, round: Round, drive: u8, reply: Reply) -> Step<WriteOutcome> {
        if self.failed.note_late(round, drive, &reply) || round != self.round {
            return Step::Wait;
        }
        let noted = match &mut self.phase {
            UnconditionalPhase::Writing(accepts) => accepts.note(drive, &reply),
            UnconditionalPhase::Adopting(adopting) | UnconditionalPhase::Sealing(adopting) => {
                adopting.note(drive, &reply)
            }
            UnconditionalPhase::Over(tail) => tail.note(drive, &reply),
            UnconditionalPhase::Reading { round: views, .. }
            | UnconditionalPhase::Asking { round: views, .. } => views.note(drive, reply),
            UnconditionalPhase::Ballot { .. } => false,
        };
        if noted { self.advance(false) } else { Step::Wait }
    }

    fn on_grace(&mut self) -> Step<WriteOutcome> {
        self.advance(true)
    }

    fn withdraw(&mut self) {
        self.is_withdrawn = true;
        // The bucket's current settings may forbid a withdrawn write, so it must not succeed by
        // being overwritten.
        self.overwrite = None;
    }

    fn extent(&self) -> KeyExtent {
        KeyExtent::through(self.version)
    }

    fn settlement(&self) -> Option<Settlement> {
        if let UnconditionalPhase::Over(tail) = &self.phase { tail.settlement() } else { None }
    }

    fn is_waiting(&self) -> bool {
        match &self.phase {
            UnconditionalPhase::Writing(round) => !round.waiting.is_empty(),
            UnconditionalPhase::Adopting(adopting) | UnconditionalPhase::Sealing(adopting) => {
                adopting.is_waiting()
            }
            UnconditionalPhase::Over(tail) => tail.is_waiting(),
            UnconditionalPhase::Reading { round, .. }
            | UnconditionalPhase::Asking { round, .. } => !round.waiting.is_empty(),
            UnconditionalPhase::Ballot { .. } => false,
        }
    }
}
