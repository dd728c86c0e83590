//! [`Blind`]: a write without conditions, in one round.
//!
//! ```text
//! start -> Ballot -> Accept on all drives up
//!                      |- A_v whole ---------------------------------> Written
//!                      |- all refused: Ballot above the winner ------> Accept again
//!                      |- no refusal, below A_v ---------------------> Unknown
//!                      `- mix with a refusal: finish
//! finish: Ballot -> Prepare
//!                      |- heads the key: adopt, or whole already ----> Written
//!                      |- took effect, overtaken: settle the winner -> Written
//!                      |- cannot be known ---------------------------> Unknown
//!                      `- did not take effect -----------------------> Accept again, promised
//!                           in a bucket with versions: seal ---------> Overtaken
//! again: as finish, in another shape if need be
//!                      `- an earlier shape heads its register ------> Accept in its place
//! withdrawn: as finish, but unless its own round chose it: seal ---> Withdrawn
//! with `last_writer_wins`, after a refusal: Read
//!                      |- an unconditional write overwrote it -------> Written
//!                      `- otherwise ---------------------------------> Ballot, as above
//! ```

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
    round::{AcceptRound, Tail, ViewRound, prepare, write},
    state::HolderMask,
};

/// The operation took effect, under this entry unless it was adopted since.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub struct Written {
    /// The entry that was chosen: its `order` is the version's place among the key's versions.
    pub entry: Entry,
}

/// How a blind write ends.
pub type WriteOutcome = Result<Written, Failure>;

/// One blind write.
#[derive(Clone, Debug, Hash)]
pub struct Blind {
    drives: Drives,
    destination: Destination,
    /// The register of the last Accept.
    version: VersionId,
    entry: Entry,
    own: HolderMask,
    /// Operations under which the same write was tried in other shapes. What one of them did, this
    /// write did.
    earlier: Vec<OperationId>,
    /// Ballots under which this machine itself asked for acceptance.
    own_ballots: Vec<Ballot>,
    failed: FailedRounds,
    /// The operation of the tombstone that seals an overtaken write.
    seal: OperationId,
    /// Present when the last writer wins.
    overwrite: Option<OverwriteCheck>,
    is_withdrawn: bool,
    attempt: u32,
    round: Round,
    phase: BlindPhase,
}

#[derive(Clone, Debug, Hash)]
enum BlindPhase {
    /// Waiting for a ballot; `finish` when the next round is a Prepare.
    Ballot {
        finish: bool,
    },
    /// Accept of the own entry.
    Writing(AcceptRound),
    /// Read, to learn whether the write was overwritten. If not, it draws a ballot above `winner`.
    Reading {
        round: ViewRound,
        winner: Ballot,
        finish: bool,
    },
    /// Prepare, to learn whether the own entry took effect.
    Asking {
        round: ViewRound,
        ballot: Ballot,
    },
    /// Accept of what heads the register; then the write is done.
    Adopting(Adopting),
    /// Accept of what the register holds besides the own entry; then the write is overtaken.
    Sealing(Adopting),
    Over(Tail),
}

impl Blind {
    /// A write of `entry` (its ballot and order are filled in) to a register, whose shards the
    /// writer has for the drives of `own`: all that are up for small bodies and entries without data,
    /// those with a finished upload for large ones.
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
            phase: BlindPhase::Ballot { finish: false },
        }
    }

    /// Makes this a client's unconditional write: it succeeds as soon as another such write has
    /// overwritten it, and it lets others do the same (see [`crate::overwrite`]). Has no effect on
    /// a version other than `null`, because such versions do not overwrite each other.
    #[must_use]
    pub fn last_writer_wins(self) -> Self {
        let is_null = self.destination.version(Ballot::ZERO).is_null();
        Self { overwrite: is_null.then(OverwriteCheck::default), ..self }
    }

    /// The register that it has written to last.
    #[must_use]
    pub const fn version(&self) -> VersionId {
        self.version
    }

    /// The same write once more, after it ended as [`Failure::Unknown`]: with the drives that are up by
    /// now, and in a shape that they can hold. It begins by asking what the earlier attempts did, so
    /// that it takes effect once.
    ///
    /// `entry` says the same. It has an operation of its own when its shape is another one: an operation
    /// has one shape.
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
            // The caller limits the retries. Each one may draw all its ballots.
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
        self.phase = BlindPhase::Ballot { finish };
        let last = self.own_ballots.last().copied().unwrap_or(Ballot::ZERO);
        Step::Ballot { above: above.max(last), attempt: self.attempt }
    }

    /// Continues after `winner` outbid this write. A Read comes first where the last writer wins,
    /// because unlike a Prepare it does not make the other writers fail.
    fn after_refusal(&mut self, winner: Ballot, finish: bool) -> Step<WriteOutcome> {
        // One refusal by all drives is usual after a drive restart, and a second Accept is cheaper.
        if self.overwrite.is_none() || winner == Ballot::ZERO || (!finish && self.attempt == 1) {
            return self.ask_ballot(winner, finish);
        }
        self.round.0 += 1;
        let round = ViewRound::new(self.drives.quorum, self.drives.up);
        self.phase = BlindPhase::Reading { round, winner, finish };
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
        self.phase = BlindPhase::Reading { round, winner, finish };
        if has_quorum { Step::Grace } else { Step::Wait }
    }

    /// INV-REG-9. Nothing is settled, because the own entry may never have been chosen.
    fn succeed_if_overwritten(&mut self, round: &ViewRound) -> Option<Step<WriteOutcome>> {
        let is_overwritten =
            self.overwrite.as_mut()?.is_overwritten(self.drives.quorum, &round.answers);
        is_overwritten.then(|| self.end(Tail::default(), Ok(Written { entry: self.entry.clone() })))
    }

    fn note_sent(&mut self, ballot: Ballot) {
        if let Some(overwrite) = &mut self.overwrite {
            overwrite.note_sent(ballot);
        }
    }

    fn end(&mut self, tail: Tail, outcome: WriteOutcome) -> Step<WriteOutcome> {
        self.phase = BlindPhase::Over(tail);
        Step::Done(if self.is_withdrawn { outcome.map_err(Failure::of_withdrawn) } else { outcome })
    }

    /// Ends without anything to settle or to hear.
    fn fail(&mut self, failure: Failure) -> Step<WriteOutcome> {
        self.end(Tail::default(), Err(failure))
    }

    /// Ends with an unknown outcome, although enough drives have answered the Prepare.
    fn fail_undetermined(&mut self, round: &ViewRound) -> Step<WriteOutcome> {
        self.fail(Failure::Unknown { need: self.drives.quorum.read(), have: round.counting() })
    }

    /// Accept of the own entry. Its place among the key's versions is `order`: the ballot, unless it takes
    /// the place of what may have been chosen already.
    fn send_own(&mut self, ballot: Ballot, order: Ballot) -> Step<WriteOutcome> {
        self.entry.ballot = ballot;
        self.entry.order = order;
        self.version = self.destination.version(order);
        self.own_ballots.push(ballot);
        self.note_sent(ballot);
        self.round.0 += 1;
        self.phase = BlindPhase::Writing(AcceptRound::new(self.own));
        let commands = write(self.version, &self.entry, self.own);
        Step::Send { round: self.round, commands }
    }

    /// Whether an earlier attempt may have left traces: then no refusal is final.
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
            self.phase = BlindPhase::Writing(round);
            return Step::Grace;
        }
        if !round.refused.is_empty() && traces && round.possible() < need {
            // More acceptances help to recognize an overwrite, and save sending the body again.
            let may_learn = self.overwrite.is_some() && have < self.drives.quorum.read();
            if may_learn && !idle && !grace_over {
                self.phase = BlindPhase::Writing(round);
                return Step::Grace;
            }
            if round.has_failed(self.drives.quorum) {
                self.failed.note_write(self.entry.ballot);
            }
            return self.after_refusal(round.winner, true);
        }
        if !idle {
            self.phase = BlindPhase::Writing(round);
            return Step::Wait;
        }
        match round.refusal {
            _ if round.refused.is_empty() => {
                self.end(Tail::of(round), Err(Failure::Unknown { need, have }))
            }
            _ if round.winner > Ballot::ZERO => {
                // Every drive asked refused for good: no trace is left of this attempt.
                self.own_ballots.clear();
                self.after_refusal(round.winner, false)
            }
            Some(refusal) => self.end(Tail::of(round), Err(Failure::Refused(refusal))),
            None => self.end(Tail::of(round), Err(Failure::Unavailable { need, have })),
        }
    }

    fn succeed(&mut self, round: AcceptRound, entry: Entry) -> Step<WriteOutcome> {
        let tail = Tail::settling(round, self.version, &self.entry, false);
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
        // A seal would restore the previous value's shards for the drives that have not replied.
        if have < need || (self.is_withdrawn && !idle) {
            self.phase = BlindPhase::Asking { round, ballot };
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
                    self.phase = BlindPhase::Asking { round, ballot };
                    Step::Wait
                }
            };
        }
        match effect {
            OperationEffect::None if self.destination.is_ranked() => self.seal(round, ballot),
            OperationEffect::None => self.send_own(ballot, ballot),
            OperationEffect::Took(_) => self.took(round, ballot, by_us),
            OperationEffect::Unknown if idle => self.fail_undetermined(&round),
            OperationEffect::Unknown => {
                self.phase = BlindPhase::Asking { round, ballot };
                Step::Wait
            }
        }
    }

    /// Whether an operation is this write, in this shape or an earlier one.
    fn is_mine(&self, operation: OperationId) -> bool {
        operation == self.entry.operation || self.earlier.contains(&operation)
    }

    /// What this write did, in whatever shape.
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

    /// Whether one of `ballots` is one under which this machine itself asked.
    fn is_own(&self, ballots: &[Ballot]) -> bool {
        ballots.iter().any(|ballot| self.own_ballots.contains(ballot))
    }

    /// Whether clients may have read the own version, adopted by another, below one of higher order: an
    /// adoption keeps the order of an attempt that lost. That it is the latest *now*, because what
    /// stood above it is gone, does not make it the latest at a moment of this write.
    /// Tombstones have no place among the versions.
    fn was_outranked(&self, round: &ViewRound, head: &Candidate) -> bool {
        self.entry.kind != EntryKind::Tombstone
            && outranked(self.drives.quorum, &round.answers, self.version, head.entry.order)
    }

    /// The operation was chosen: brings whatever heads its register to `A_v` holders.
    fn took(&mut self, round: ViewRound, ballot: Ballot, by_us: bool) -> Step<WriteOutcome> {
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
            // A reader has encoded the version again, which keeps its rank.
            Judgement::Found(head)
                if !by_us
                    && head.entry.order == self.entry.order
                    && self.was_outranked(&round, &head) =>
            {
                self.fail_undetermined(&round)
            }
            Judgement::Found(head) if !head.is_firm(quorum) => self.adopt(round, ballot, head),
            // Overtaken, for drives that lost what they had accepted do not vouch for it (INV-REG-4): too
            // much of it was left ever since for anybody to have taken it for lost.
            _ => {
                let entry = self.entry.clone();
                self.end(Tail::default(), Ok(Written { entry }))
            }
        }
    }

    /// The own operation heads its register: done when `A_v` drives have it, adopted otherwise.
    ///
    /// It keeps its place among the key's versions, whoever gave it the ballot under which it was chosen:
    /// clients may have read it there (INV-REG-5).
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
            return self.end(Tail::known(&head), Ok(Written { entry: head.entry }));
        }
        if head.entry.operation != self.entry.operation {
            // Chosen or not, its drives cannot give it the holders it needs. Nothing came in
            // between that anybody can have seen, or it would head the register: the same value
            // takes its place.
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
            self.phase = BlindPhase::Asking { round, ballot };
            return Step::Wait;
        }
        if mine {
            self.note_sent(ballot);
        }
        let (adopting, commands) =
            Adopting::begin(self.drives, head, ballot, mine.then_some(self.own));
        self.round.0 += 1;
        self.phase = BlindPhase::Adopting(adopting);
        Step::Send { round: self.round, commands }
    }

    /// The write was not chosen, and cannot keep its rank. What else its register holds, or else a
    /// tombstone, is accepted under the promise, so that no reader can adopt the write any more.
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
            self.phase = BlindPhase::Asking { round, ballot };
            return Step::Wait;
        }
        let (adopting, commands) = Adopting::begin(self.drives, head, ballot, None);
        self.round.0 += 1;
        self.phase = BlindPhase::Sealing(adopting);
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
        self.phase = BlindPhase::Sealing(adopting);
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
                if let Some(ballot) = adopting.failed_ballot(self.drives.quorum) {
                    self.failed.note_adoption(ballot);
                }
                self.after_refusal(winner, true)
            }
            AdoptionProgress::Short(TooFew { need, have }) => {
                self.end(adopting.given_up(), Err(Failure::Unknown { need, have }))
            }
            AdoptionProgress::Wait => self.go_on(adopting, Step::Wait),
            AdoptionProgress::Grace => self.go_on(adopting, Step::Grace),
        }
    }

    fn go_on(&mut self, adopting: Adopting, step: Step<WriteOutcome>) -> Step<WriteOutcome> {
        self.phase = BlindPhase::Adopting(adopting);
        step
    }

    fn advance(&mut self, grace_over: bool) -> Step<WriteOutcome> {
        let parked = BlindPhase::Over(Tail::default());
        match std::mem::replace(&mut self.phase, parked) {
            BlindPhase::Writing(round) => self.after_write(round, grace_over),
            BlindPhase::Reading { round, winner, finish } => {
                self.after_read(round, winner, finish, grace_over)
            }
            BlindPhase::Asking { round, ballot } => self.after_ask(round, ballot),
            BlindPhase::Adopting(adopting) => self.after_adopt(adopting, grace_over),
            BlindPhase::Sealing(adopting) => self.after_seal(adopting, grace_over),
            phase @ (BlindPhase::Ballot { .. } | BlindPhase::Over(_)) => {
                self.phase = phase;
                Step::Wait
            }
        }
    }
}

impl Machine for Blind {
    type Outcome = WriteOutcome;

    fn start(&mut self) -> Step<WriteOutcome> {
        let (need, have) = (self.needed(), self.own.count());
        // Begun again: what was tried may have left traces.
        let traces = !self.own_ballots.is_empty();
        match (have < need, traces) {
            (false, _) => self.ask_ballot(Ballot::ZERO, traces),
            (true, false) => self.fail(Failure::Unavailable { need, have }),
            (true, true) => self.fail(Failure::Unknown { need, have }),
        }
    }

    fn on_ballot(&mut self, ballot: Ballot) -> Step<WriteOutcome> {
        let BlindPhase::Ballot { finish } = self.phase else { return Step::Wait };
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
        self.phase = BlindPhase::Asking { round, ballot };
        Step::Send { round: self.round, commands: prepare(self.drives, ballot, since) }
    }

    fn on_reply(&mut self, round: Round, drive: u8, reply: Reply) -> Step<WriteOutcome> {
        if round != self.round {
            return Step::Wait;
        }
        let noted = match &mut self.phase {
            BlindPhase::Writing(accepts) => accepts.note(drive, &reply),
            BlindPhase::Adopting(adopting) | BlindPhase::Sealing(adopting) => {
                adopting.note(drive, &reply)
            }
            BlindPhase::Over(tail) => tail.note(drive, &reply),
            BlindPhase::Reading { round: views, .. } | BlindPhase::Asking { round: views, .. } => {
                views.note(drive, reply)
            }
            BlindPhase::Ballot { .. } => false,
        };
        if noted { self.advance(false) } else { Step::Wait }
    }

    fn on_grace(&mut self) -> Step<WriteOutcome> {
        self.advance(true)
    }

    fn withdraw(&mut self) {
        self.is_withdrawn = true;
        // Being overwritten does not show that the write was allowed.
        self.overwrite = None;
    }

    fn extent(&self) -> KeyExtent {
        KeyExtent::through(self.version)
    }

    fn settlement(&self) -> Option<Settlement> {
        if let BlindPhase::Over(tail) = &self.phase { tail.settlement() } else { None }
    }

    fn is_waiting(&self) -> bool {
        match &self.phase {
            BlindPhase::Writing(round) => !round.waiting.is_empty(),
            BlindPhase::Adopting(adopting) | BlindPhase::Sealing(adopting) => adopting.is_waiting(),
            BlindPhase::Over(tail) => tail.is_waiting(),
            BlindPhase::Reading { round, .. } | BlindPhase::Asking { round, .. } => {
                !round.waiting.is_empty()
            }
            BlindPhase::Ballot { .. } => false,
        }
    }
}
