//! Reads, writes, conditional writes and seals as the engine's `set` composes them from the machines.

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use holdfast_register::{
    Candidate, Command, Conditional, Decision, DecisionResults, Destination, Drives, Failure,
    HolderMask, Machine, QuorumRead, ReadResult, Refusal, Reply, Resolve, Round, Source, Step,
    Subject, Target, UnconditionalWrite,
    bucket::FollowedBucket,
    resolve::ResolveMode,
    retry::{self, Facts, Next, Retry},
};
use holdfast_types::{
    Ballot, BucketStamp, Entry, EntryKind, Geometry, OperationId, PartRef, VersionId,
};

use super::{
    super::{bugs::Bug, drive::Request},
    coordinator::{Coordinator, EVERYONE, Reconsidered},
    drive::{Answered, Ask, Guard, Key},
    state::Inbox,
};

/// Why something was not done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fail {
    /// A drive knows a newer stamp; nothing was written.
    Changed,
    /// The upload is in no phase for this; nothing was written.
    UploadNotOpen,
    /// There is no such bucket or upload.
    Gone,
    /// What the request names does not fit; nothing was written.
    Mismatch,
    /// Nothing was written.
    Unavailable,
    /// Perhaps it takes effect.
    Unknown,
}

/// What is to be written.
#[derive(Clone, Debug)]
pub struct Draft {
    pub operation: OperationId,
    pub kind: EntryKind,
    pub metadata: Bytes,
    pub parts: Vec<PartRef>,
    /// Whether it has data of its own.
    pub data: bool,
    pub guard: Option<Guard>,
    /// Whether it is a client's, who may write it only as the bucket's settings allow.
    pub is_clients: bool,
    /// The order that a revision keeps.
    pub order: Option<Ballot>,
}

impl Draft {
    /// An entry of metadata alone.
    pub fn record(operation: OperationId, metadata: Bytes) -> Self {
        let kind = EntryKind::Put;
        let (parts, data, guard, is_clients) = (Vec::new(), false, None, false);
        Self { operation, kind, metadata, parts, data, guard, is_clients, order: None }
    }

    /// The same, written for a client.
    pub fn of_client(self) -> Self {
        Self { is_clients: true, ..self }
    }

    /// A body.
    pub fn body(operation: OperationId) -> Self {
        Self { data: true, ..Self::record(operation, Bytes::new()) }
    }

    /// The end of a register.
    pub fn tombstone(operation: OperationId) -> Self {
        Self { kind: EntryKind::Tombstone, ..Self::record(operation, Bytes::new()) }
    }

    /// The entry in a shape for the drives that are up.
    pub fn entry(&self, drives: Drives) -> Entry {
        let n = drives.quorum.n();
        let k = drives.quorum.data_shards(n - drives.up.count());
        Entry {
            ballot: Ballot::ZERO,
            order: self.order.unwrap_or(Ballot::ZERO),
            operation: self.operation,
            kind: self.kind,
            geometry: if self.data { Geometry::new(k, n, 1) } else { Geometry::EMPTY },
            metadata: self.metadata.clone(),
            parts: self.parts.clone().into(),
        }
    }
}

/// What a condition comes to.
pub enum Ruling<T> {
    Write(Draft, T),
    Keep(T),
}

enum Pause<O> {
    Evaluate(Option<Candidate>),
    Done(O),
    /// The time of the whole is over: whatever is on its way stays so.
    Late,
}

/// Whether an entry is there at all.
pub(crate) fn is_put(candidate: &Candidate) -> bool {
    candidate.entry.kind == EntryKind::Put
}

/// Stores the version that a write is about to be sent to.
pub type RecordVersion<'a> = &'a dyn Fn(VersionId) -> LocalBoxFuture<'a, Result<(), Fail>>;

/// One machine and its exchange with the drives.
struct Talk<'a, M: Machine> {
    of: &'a Coordinator,
    at: At,
    machine: M,
    guard: Option<Guard>,
    exchange: u32,
    bucket: FollowedBucket<()>,
    /// Whether going on under another stamp takes a new decision.
    asks: bool,
    /// Whether it has asked what there is: a blind write adopts, or writes again, only then.
    prepared: bool,
    record: Option<RecordVersion<'a>>,
}

/// Which key, under which stamp, and until when ballots are drawn.
#[derive(Clone, Copy, Debug)]
pub struct At {
    pub stamp: BucketStamp,
    pub key: Key,
    pub until: Option<u64>,
}

impl<M: Machine> Talk<'_, M> {
    async fn run(&mut self, mut step: Step<M::Outcome>) -> Pause<M::Outcome> {
        loop {
            let grace = matches!(step, Step::Grace);
            step = match step {
                Step::Ballot { above, .. } => {
                    if self.is_late() {
                        return Pause::Late;
                    }
                    let ballot = self.of.draw(above);
                    self.machine.on_ballot(ballot)
                }
                Step::Send { round, commands } => {
                    if let Some(reply) = self.follow_bucket(&commands).await {
                        for (drive, _) in commands {
                            self.of.reply_unsent((self.exchange, round, drive), reply.clone());
                        }
                    } else {
                        self.record_destination(&commands).await;
                        self.send(round, commands);
                    }
                    Step::Wait
                }
                Step::Wait | Step::Grace => {
                    let came = self.of.next(grace).await;
                    if self.is_late() {
                        return Pause::Late;
                    }
                    self.take(came)
                }
                Step::Evaluate(current) => return Pause::Evaluate(current),
                Step::Done(outcome) => return Pause::Done(outcome),
            };
        }
    }

    fn is_late(&self) -> bool {
        self.at.until.is_some_and(|until| self.of.now() > until)
    }

    /// Goes on under the stamp that drives have named, if that is allowed (INV-BUCKET-5).
    /// If the write is withdrawn and `commands` must not be sent, this returns the reply to them.
    async fn follow_bucket(&mut self, commands: &[(u8, Command)]) -> Option<Reply> {
        let current = self.bucket.advance()?;
        if self.asks && !self.of.has(Bug::GoesOnUndecided) {
            match (self.of.reconsider)(self.of.clone(), current).await {
                None => self.bucket.decided(Err(())),
                Some(Reconsidered::Continue(stamp)) => self.bucket.decided(Ok(stamp)),
                Some(Reconsidered::Withdraw(stamp)) => {
                    self.bucket.decided(Ok(stamp));
                    self.machine.withdraw();
                    return commands.first()?.1.refusal_of_accept();
                }
            }
        }
        None
    }

    /// Before a first write. If it fails, nothing more is sent.
    async fn record_destination(&mut self, commands: &[(u8, Command)]) {
        if let Some(record) = self.record.filter(|_| self.bucket.refused().is_none())
            && let Some((_, Command::Accept { version, entry, .. })) = commands.first()
            && entry.kind == EntryKind::Put
            && entry.order == entry.ballot
            && record(*version).await.is_err()
        {
            self.bucket.decided(Err(()));
        }
    }

    fn send(&mut self, round: Round, commands: Vec<(u8, Command)>) {
        for (drive, command) in commands {
            let call = (self.exchange, round, drive);
            if self.bucket.refused().is_some() {
                self.of.silence(call);
                continue;
            }
            let mut guard = None;
            let request = match command {
                Command::Prepare { ballot, since } => {
                    self.prepared = true;
                    Request::Prepare {
                        ballot,
                        since,
                        extent: self.machine.extent(),
                        ahead_of_clock: false,
                    }
                }
                Command::Read => Request::Read(self.machine.extent()),
                Command::Accept { version, entry, source } => {
                    let have = self.of.shared.borrow().holders(entry.operation);
                    if source == Source::Restore && have < entry.data_shards() {
                        self.of.silence(call);
                        continue;
                    }
                    let bound = !self.prepared || !self.of.has(Bug::AdoptionUnguarded);
                    guard = self.guard.clone().filter(|_| bound);
                    Request::Accept { version, entry, source, ahead_of_clock: false }
                }
            };
            let ask = Ask::Of { key: self.at.key, request, guard };
            self.of.call(call, self.bucket.stamp(), ask);
        }
    }

    fn take(&mut self, came: Inbox) -> Step<M::Outcome> {
        match came {
            Inbox::Grace => self.machine.on_grace(),
            Inbox::Answer((exchange, round, drive), Answered::Reply(reply))
                if exchange == self.exchange =>
            {
                if let Reply::Refused(refusal) = &reply {
                    self.bucket.note_refusal(refusal);
                }
                self.machine.on_reply(round, drive, reply)
            }
            Inbox::Answer(..) | Inbox::Woken => Step::Wait,
        }
    }

    /// Whether drives know a newer bucket than what the request was decided for.
    fn is_outdated(&self) -> bool {
        self.bucket.changed().is_some() && !self.of.has(Bug::GoesOnUndecided)
    }

    /// Runs a machine that decides by itself, and settles what came of it.
    async fn finish<T>(&mut self, first: Step<M::Outcome>) -> Result<(), Fail>
    where
        M: Machine<Outcome = Result<T, Failure>>,
    {
        match self.run(first).await {
            Pause::Done(Ok(_)) => {
                self.settle();
                Ok(())
            }
            Pause::Done(Err(failure)) => Err(self.explain(failure)),
            Pause::Late | Pause::Evaluate(_) => Err(Fail::Unknown),
        }
    }

    /// Asks the engine's policy about a failed attempt. Now and then a write has no time left.
    fn retry(&self, failure: Failure, attempt: u32, is_conditional: bool) -> Result<Retry, Fail> {
        let is_past_deadline =
            failure != Failure::Overtaken && !self.of.shared.borrow_mut().rng.chance(67);
        let facts = Facts {
            is_conditional,
            attempt,
            shortages: attempt,
            is_last: retry::is_last_attempt(attempt, is_past_deadline),
            is_stopped: self.bucket.refused().is_some(),
            bucket_changed: self.bucket.changed().is_some(),
            ..Facts::default()
        };
        let next = retry::decide(failure, facts);
        self.of.say(|| format!("attempt {attempt} at {:?}: {failure}: {next:?}", self.at.key));
        match next {
            Next::Retry(retry, _) => Ok(retry),
            Next::Fail | Next::Conflict => Err(self.explain(failure)),
        }
    }

    fn explain(&self, failure: Failure) -> Fail {
        match failure {
            _ if self.bucket.explains(failure).is_some() => Fail::Changed,
            Failure::Refused(Refusal::UploadNotOpen) => Fail::UploadNotOpen,
            Failure::Unknown { .. } => Fail::Unknown,
            _ => Fail::Unavailable,
        }
    }

    fn settle(&self) {
        if let Some(settled) = self.machine.settlement() {
            let (version, operation) = (settled.version, settled.operation);
            let request = Request::Settle { version, operation, holders: settled.holders };
            self.of
                .tell_all(self.bucket.stamp(), &Ask::Of { key: self.at.key, request, guard: None });
        }
    }
}

impl Coordinator {
    fn talk<M: Machine>(&self, at: At, guard: Option<Guard>, machine: M) -> Talk<'_, M> {
        let exchange = self.exchange();
        let (bucket, asks, prepared) = (FollowedBucket::new(at.stamp), false, false);
        Talk { of: self, at, machine, guard, exchange, bucket, asks, prepared, record: None }
    }

    /// The set as it knows it: a drive that is down is mostly known to be.
    fn drives(&self) -> Drives {
        let mut state = self.shared.borrow_mut();
        let quorum = state.quorum;
        let mut up = HolderMask::full(quorum.n());
        if state.quiet {
            return Drives { quorum, up };
        }
        for drive in 0..quorum.n() {
            let guess = if state.drives[usize::from(drive)].down { 60 } else { 3 };
            if up.count() > quorum.n() - quorum.away() && state.rng.chance(guess) {
                up = up.without(drive);
            }
        }
        Drives { quorum, up }
    }

    /// A blind write of `null`.
    pub async fn write(&self, at: At, draft: Draft) -> Result<(), Fail> {
        self.write_to(at, VersionId::NULL.into(), draft, None).await.map(drop)
    }

    /// A blind write.
    pub async fn write_to<'a>(
        &'a self,
        at: At,
        to: Destination,
        mut draft: Draft,
        record: Option<RecordVersion<'a>>,
    ) -> Result<Entry, Fail> {
        // Upkeep writes only tombstones.
        let is_clients = draft.is_clients || draft.kind == EntryKind::Put;
        let has_rule = is_clients && Bug::allows_overwrite_rule(self.shared.borrow().bug);
        let mut drives = self.drives();
        let mut entry = draft.entry(drives);
        let mut resumed: Option<UnconditionalWrite> = None;
        let mut attempt = 0;
        loop {
            attempt += 1;
            let new = UnconditionalWrite::new(drives, to, entry.clone(), drives.up);
            let machine = match resumed.take() {
                Some(machine) => machine.again(drives, entry.clone(), drives.up),
                None if has_rule => new.last_writer_wins(),
                None => new,
            };
            let talk = self.talk(at, draft.guard.clone(), machine);
            let mut talk = Talk { record, asks: draft.is_clients, ..talk };
            let first = talk.machine.start();
            let Pause::Done(outcome) = talk.run(first).await else { return Err(Fail::Unknown) };
            talk.settle();
            let retry = match outcome {
                Ok(written) => return Ok(written.entry),
                Err(failure) => talk.retry(failure, attempt, false)?,
            };
            drives = self.drives();
            match retry {
                Retry::SameMachine => resumed = Some(talk.machine),
                Retry::SameDraft => {}
                Retry::NewOperation => {
                    draft.operation = self.operation();
                    entry = draft.entry(drives);
                }
            }
        }
    }

    /// A conditional write. What uploads decide on has no data, so a retry keeps its shape.
    pub async fn update<T>(
        &self,
        at: At,
        mut decide: impl FnMut(Option<&Candidate>) -> Result<Ruling<T>, Fail>,
    ) -> Result<T, Fail> {
        let new = |drives| {
            let seal = self.operation();
            self.talk(at, None, Conditional::new(drives, VersionId::NULL, Subject::Register, seal))
        };
        let mut drives = self.drives();
        let mut talk = new(drives);
        let mut answers = DecisionResults::default();
        let mut last: Option<Draft> = None;
        let mut attempt = 1;
        let mut step = talk.machine.start();
        loop {
            let current = match talk.run(step).await {
                Pause::Done(Ok(decided)) => {
                    talk.settle();
                    return answers.of(&decided);
                }
                Pause::Done(Err(failure)) => {
                    let is_resumed = talk.retry(failure, attempt, true)? == Retry::SameMachine;
                    attempt += 1;
                    drives = self.drives();
                    last = last.filter(|_| is_resumed);
                    talk = match &last {
                        Some(draft) => {
                            let entry = draft.entry(drives);
                            let machine = talk.machine.again(drives, entry, drives.up);
                            let asks = draft.is_clients;
                            Talk { asks, ..self.talk(at, draft.guard.clone(), machine) }
                        }
                        None => new(drives),
                    };
                    step = talk.machine.start();
                    continue;
                }
                // What a client may write was decided for the bucket as it was.
                Pause::Evaluate(_) if last.is_none() && talk.is_outdated() => {
                    return Err(Fail::Changed);
                }
                Pause::Evaluate(current) => current,
                Pause::Late => return Err(Fail::Unknown),
            };
            let decision = match decide(current.as_ref()) {
                Ok(Ruling::Write(draft, answer)) => {
                    answers.write(draft.operation, answer);
                    talk.guard.clone_from(&draft.guard);
                    talk.asks = draft.is_clients;
                    last = Some(draft.clone());
                    let entry = draft.entry(drives);
                    Decision::Write { entry, own: drives.up, keeps_order: draft.order.is_some() }
                }
                Ok(Ruling::Keep(answer)) => answers.keep(Ok(answer)),
                Err(error) => answers.keep(Err(error)),
            };
            step = talk.machine.on_decision(decision);
        }
    }

    /// The settled value, brought under a fresh ballot.
    pub async fn seal(&self, at: At, version: VersionId) -> Result<Option<Candidate>, Fail> {
        let (drives, seal) = (self.drives(), self.operation());
        let machine = Conditional::new(drives, version, Subject::Register, seal).sealing();
        let mut talk = self.talk(at, None, machine);
        let mut shown = None;
        let mut step = talk.machine.start();
        loop {
            match talk.run(step).await {
                Pause::Done(Ok(_)) => {
                    talk.settle();
                    return Ok(shown);
                }
                Pause::Done(Err(failure)) => return Err(talk.explain(failure)),
                Pause::Evaluate(current) => shown = current,
                Pause::Late => return Err(Fail::Unknown),
            }
            step = talk.machine.on_decision(Decision::Keep);
        }
    }

    /// A linearizable read.
    pub async fn read(&self, at: At) -> Result<Option<Candidate>, Fail> {
        self.read_under(at, None, EVERYONE).await
    }

    /// As [`Self::read`]; what is open is adopted only while `guard` is met, and only some drives are
    /// heard.
    pub async fn read_under(
        &self,
        at: At,
        guard: Option<Guard>,
        heard: HolderMask,
    ) -> Result<Option<Candidate>, Fail> {
        self.read_among(at, Target::Version(VersionId::NULL), guard, heard).await
    }

    /// As [`Self::read`], of a key with versions.
    pub(crate) async fn read_target(
        &self,
        at: At,
        target: Target,
    ) -> Result<Option<Candidate>, Fail> {
        self.read_among(at, target, None, EVERYONE).await
    }

    async fn read_among(
        &self,
        at: At,
        target: Target,
        guard: Option<Guard>,
        heard: HolderMask,
    ) -> Result<Option<Candidate>, Fail> {
        let mut drives = self.drives();
        drives.up = drives.up.intersection(heard);
        if drives.up.is_empty() {
            return Err(Fail::Unavailable);
        }
        let mut order: Vec<u8> = drives.up.iter().collect();
        let by = self.shared.borrow_mut().rng.below(order.len() as u64) as usize;
        order.rotate_left(by);
        let mut talk = self.talk(at, None, QuorumRead::new(drives, target, &order));
        let first = talk.machine.start();
        match talk.run(first).await {
            Pause::Done(Ok(_)) if talk.is_outdated() => return Err(Fail::Changed),
            Pause::Done(Ok(ReadResult::Found(found))) => return Ok(found),
            Pause::Done(Ok(ReadResult::Open(_))) => {}
            Pause::Done(Err(failure)) => return Err(talk.explain(failure)),
            Pause::Late | Pause::Evaluate(_) => return Err(Fail::Unknown),
        }
        let mut talk = self.talk(at, guard, Resolve::new(drives, target, ResolveMode::Open));
        let first = talk.machine.start();
        match talk.run(first).await {
            Pause::Done(Ok(found)) => {
                talk.settle();
                if talk.is_outdated() { Err(Fail::Changed) } else { Ok(found) }
            }
            Pause::Done(Err(failure)) => Err(talk.explain(failure)),
            Pause::Late | Pause::Evaluate(_) => Err(Fail::Unknown),
        }
    }

    /// What a node does about a key that its drives hold unsettled for some seconds.
    pub async fn roll_forward(&self, at: At) -> Result<(), Fail> {
        let (drives, seal) = (self.drives(), self.operation());
        let target = Target::Version(VersionId::NULL);
        let mut talk = self.talk(at, None, Resolve::new(drives, target, ResolveMode::Sweep(seal)));
        let first = talk.machine.start();
        talk.finish(first).await
    }
}
