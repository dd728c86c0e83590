//! Bucket epochs: PUTs and deletes of objects race the deletion of their bucket, and nodes clean up after it.
//!
//! The machines are the engine's; one set, which is also the first, answers them. Properties: what was
//! acknowledged and not deleted is readable at the end, or its bucket lives; a bucket that is gone holds nothing
//! that was chosen.

use std::{
    cell::RefCell,
    ops::{ControlFlow, Deref},
    rc::Rc,
};

use bytes::Bytes;
use holdfast_register::{
    Answer, Basis, Candidate, Judgement, KeyExtent, Refusal, Reply, Round, Verdict,
    bucket::{
        BucketChange, BucketCommand, BucketOutcome, BucketReply, BucketRequest, Presence,
        Registration, Replacement, ReplacementDecision as Replacing, is_deleted, proves_not_empty,
        registration::STEP_MICROS,
    },
    judge_latest,
};
use holdfast_types::{
    BucketEpoch, BucketId, BucketPhase, BucketStamp, EntryKind, OperationId,
    codec::{Reader, Writer},
};

use super::{
    super::{bugs::Bug, drive::Request, rng::Rng},
    coordinator::{Coordinator, EVERYONE},
    drive::{Answered, Ask, Key},
    ops::{At, Draft, Fail, Ruling, is_put},
    scan::OpenOnes,
    sim::Sim,
};

const REGISTRY: At = At { stamp: BucketStamp::REGISTRY, key: Key::Registry, until: None };

/// The settings that a bucket of the model has.
pub type Settings = [u8; 4];

/// One setting's place and value.
pub type Edit = Option<(usize, u8)>;

/// The registry's record: where the bucket is in its life, and its settings.
#[derive(Clone, Copy, Debug)]
pub struct Record {
    pub registration: Registration,
    pub settings: Settings,
}

impl Record {
    fn to_bytes(self) -> Bytes {
        let mut out = Writer::new();
        self.registration.stamp.encode(&mut out);
        out.varint(self.registration.deadline_micros);
        out.id(self.registration.settings.to_bytes());
        out.raw(&self.settings);
        out.into_bytes().into()
    }

    fn of(candidate: Option<&Candidate>) -> Option<Self> {
        let mut input = Reader::new(&candidate.filter(|found| is_put(found))?.entry.metadata);
        let stamp = BucketStamp::decode(&mut input).ok()?;
        let deadline_micros = input.varint().ok()?;
        let settings = OperationId::from_bytes(input.array().ok()?);
        let registration = Registration { stamp, deadline_micros, settings };
        Some(Self { registration, settings: input.array().ok()? })
    }
}

fn registered(candidate: Option<&Candidate>) -> Option<Registration> {
    Record::of(candidate).map(|record| record.registration)
}

/// What clients did, and were told.
#[derive(Debug, Default)]
struct History {
    /// Acknowledged bodies: bucket, object, operation.
    put: Vec<(u128, u8, OperationId)>,
    /// Objects whose deletion was begun.
    deleted: Vec<u8>,
    /// Buckets whose deletion was answered.
    gone: Vec<u128>,
}

type Log = Rc<RefCell<History>>;

/// A client of buckets, or a node that cleans up after them.
pub struct BucketClient(pub Coordinator);

impl Deref for BucketClient {
    type Target = Coordinator;

    fn deref(&self) -> &Coordinator {
        &self.0
    }
}

impl BucketClient {
    pub async fn create_bucket(&self) -> BucketOutcome<Fail> {
        let id = BucketId(self.operation().0);
        self.change_bucket(BucketChange::create(id, self.now())).await
    }

    async fn change_bucket(&self, change: BucketChange<Fail>) -> BucketOutcome<Fail> {
        self.change_with(change, None).await
    }

    /// Does what a change asks for until it ends.
    pub(crate) async fn change_with(
        &self,
        mut change: BucketChange<Fail>,
        edit: Edit,
    ) -> BucketOutcome<Fail> {
        loop {
            let reply = self.carry_out(change.command(), edit).await;
            match change.on_reply(reply.unwrap_or_else(BucketReply::Failed), self.now()) {
                ControlFlow::Continue(next) => change = next,
                ControlFlow::Break(outcome) => return outcome,
            }
        }
    }

    async fn carry_out(
        &self,
        command: BucketCommand,
        edit: Edit,
    ) -> Result<BucketReply<Fail>, Fail> {
        Ok(match command {
            BucketCommand::Read => {
                BucketReply::Registered(registered(self.read(REGISTRY).await?.as_ref()))
            }
            BucketCommand::Replace(replacement) => self.replace(replacement, edit).await?,
            BucketCommand::Install(stamp) => {
                self.install(stamp).await?;
                BucketReply::Installed
            }
            BucketCommand::List(BucketStamp { phase: BucketPhase::Deleting, .. })
                if self.has(Bug::NoSecondList) =>
            {
                BucketReply::Listed { is_empty: true }
            }
            BucketCommand::List(stamp) => match self.is_empty(stamp).await {
                Err(Fail::Changed) => BucketReply::Outdated,
                is_empty => BucketReply::Listed { is_empty: is_empty? },
            },
            BucketCommand::Wait => {
                self.pause().await;
                BucketReply::Waited
            }
        })
    }

    /// Tells W drives of a stamp. One that knows a newer one refuses what this one is to keep out, too.
    async fn install(&self, stamp: BucketStamp) -> Result<(), Fail> {
        let quorum = self.shared.borrow().quorum;
        let exchange = self.exchange();
        (0..quorum.n()).for_each(|d| self.call((exchange, Round(0), d), stamp, Ask::Install));
        let mut have = 0;
        for _ in 0..quorum.n() {
            have += match self.answer(exchange).await.1 {
                Answered::Reply(Reply::Refused(Refusal::BucketOutdated { .. })) => 1,
                Answered::Reply(_) => 0,
                _ => 1,
            };
        }
        if have < quorum.write() { Err(Fail::Unavailable) } else { Ok(()) }
    }

    async fn replace(
        &self,
        replacement: Replacement,
        edit: Edit,
    ) -> Result<BucketReply<Fail>, Fail> {
        let operation = self.operation();
        let to = replacement.to;
        let by_epoch = self.has(Bug::SettingsByEpoch);
        let gone = to.stamp.phase == BucketPhase::Deleted;
        let kind = if gone { EntryKind::Tombstone } else { EntryKind::Put };
        let decide = |current: Option<&Candidate>| {
            let record = Record::of(current);
            let met = record.map(|record| record.registration);
            // Without their id, the settings of two changes of one epoch are taken for each other.
            let blind = |one: Registration| match by_epoch {
                true => Registration { settings: OperationId::NIL, ..one },
                false => one,
            };
            let wanted = Replacement { from: replacement.from.map(blind), to: blind(to) };
            Ok(match wanted.decide(met.map(blind)) {
                Replacing::Write => {
                    let mut settings = record.map_or_else(Settings::default, |r| r.settings);
                    if let Some((place, value)) = edit {
                        settings[place] = value;
                    }
                    let record = Record { registration: to, settings };
                    let draft = Draft { kind, ..Draft::record(operation, record.to_bytes()) };
                    Ruling::Write(draft, BucketReply::Replaced)
                }
                Replacing::AlreadyApplied => Ruling::Keep(BucketReply::Replaced),
                Replacing::Overtaken => Ruling::Keep(BucketReply::Registered(met)),
            })
        };
        self.update(REGISTRY, decide).await
    }

    /// The record of a bucket that serves.
    pub async fn live(&self) -> Result<Record, Fail> {
        self.settled().await?;
        let record = Record::of(self.read(REGISTRY).await?.as_ref());
        record.filter(|r| r.registration.stamp.phase == BucketPhase::Live).ok_or(Fail::Gone)
    }

    async fn settled(&self) -> Result<Option<Registration>, Fail> {
        match self.change_bucket(BucketChange::settle()).await {
            BucketOutcome::Settled(found) => Ok(found),
            BucketOutcome::Failed(error) => Err(error),
            _ => Err(Fail::Unavailable),
        }
    }

    async fn is_empty(&self, stamp: BucketStamp) -> Result<bool, Fail> {
        let (first, last) = (Key::Object(stamp.id.0, 0), Key::Object(stamp.id.0, u8::MAX));
        let marked = stamp.phase == BucketPhase::Deleting;
        let opens = if marked { OpenOnes::Leave } else { OpenOnes::Resolve(None, EVERYONE) };
        for (key, found) in self.scan(stamp, first, last, &opens).await? {
            if found.verdict == Verdict::Open && self.has(Bug::OpenIsEmpty) {
                continue;
            }
            if proves_not_empty(stamp.phase, &found) {
                return Ok(false);
            }
            match Presence::of(&self.judged_by_all(stamp, key).await?) {
                Presence::There => return Ok(false),
                Presence::Gone => {}
                Presence::Undecided | Presence::Unheard { .. } => return Err(Fail::Unavailable),
            }
        }
        Ok(true)
    }

    /// A blind write of a client that remembers the bucket's stamp.
    async fn write_object(
        &self,
        known: &mut Option<BucketStamp>,
        object: u8,
        draft: Draft,
    ) -> Result<u128, Fail> {
        let mut request = BucketRequest::default();
        loop {
            let stamp = match *known {
                Some(stamp) => stamp,
                None => BucketRequest::stamp(self.settled().await?).ok_or(Fail::Gone)?,
            };
            *known = Some(stamp);
            let at = At { stamp, key: Key::Object(stamp.id.0, object), until: None };
            match self.write(at, draft.clone().of_client()).await {
                Err(Fail::Changed) if request.may_retry() => *known = None,
                outcome => return outcome.map(|()| stamp.id.0),
            }
        }
    }

    /// What a node does for one of its drives: tells it of the deletions that it has missed.
    async fn clean_up(&self, drive: u8) -> Result<(), Fail> {
        let known: Vec<BucketStamp> = {
            let state = self.shared.borrow();
            let stamps = state.drives[usize::from(drive)].stamps.values();
            stamps.filter(|stamp| stamp.phase != BucketPhase::Deleted).copied().collect()
        };
        let registered = self.settled().await?.map(|met| met.stamp.id);
        for BucketStamp { id, .. } in known {
            if id == BucketStamp::REGISTRY.id || Some(id) == registered {
                continue;
            }
            if is_deleted(self.stamps_of(id).await) {
                self.say(|| format!("drive {drive} is told that {id:?} is gone"));
                self.ask(BucketStamp::gone(id), vec![drive], &Ask::Install).await?;
            }
        }
        Ok(())
    }

    /// What drives know of a bucket: they refuse a stamp below every epoch, and say why.
    async fn stamps_of(&self, id: BucketId) -> Vec<BucketStamp> {
        let stamp = BucketStamp { id, epoch: BucketEpoch(0), phase: BucketPhase::Live };
        let n = self.shared.borrow().quorum.n();
        let ask = Ask::Of {
            key: Key::Object(id.0, 0),
            request: Request::Read(KeyExtent::Front),
            guard: None,
        };
        let exchange = self.exchange();
        (0..n).for_each(|drive| self.call((exchange, Round(0), drive), stamp, ask.clone()));
        let mut known = Vec::new();
        for _ in 0..n {
            if let Answered::Reply(Reply::Refused(
                Refusal::BucketOutdated { current } | Refusal::BucketNotLive { current },
            )) = self.answer(exchange).await.1
            {
                known.push(current);
            }
        }
        known
    }
}

async fn writer(of: BucketClient, log: Log, object: u8, known: Option<BucketStamp>, deletes: bool) {
    let mut known = known;
    of.pause().await;
    let operation = of.operation();
    let put = of.write_object(&mut known, object, Draft::body(operation)).await;
    of.say(|| format!("PUT {object} as {operation:?}: {put:?}"));
    if let Ok(bucket) = put {
        log.borrow_mut().put.push((bucket, object, operation));
    }
    if deletes {
        of.pause().await;
        log.borrow_mut().deleted.push(object);
        let draft = Draft::tombstone(of.operation());
        let gone = of.write_object(&mut known, object, draft).await;
        of.say(|| format!("DELETE {object}: {gone:?}"));
    }
}

async fn deleter(of: BucketClient, log: Log, again: bool) {
    of.pause().await;
    for round in 0..2 {
        let answer = of.change_bucket(BucketChange::delete()).await;
        of.say(|| format!("DeleteBucket: {answer:?}"));
        if let BucketOutcome::Deleted(bucket) = answer {
            log.borrow_mut().gone.push(bucket.0);
            if again && round == 0 {
                let created = of.create_bucket().await;
                of.say(|| format!("CreateBucket: {created:?}"));
            }
        }
        of.pause().await;
    }
}

async fn cleaner(of: BucketClient, drive: u8) {
    for _ in 0..2 {
        of.pause().await;
        let result = of.clean_up(drive).await;
        of.say(|| format!("clean-up of drive {drive}: {result:?}"));
    }
}

/// One run; how many events it had.
pub fn run(sim: &mut Sim, mut rng: Rng) -> u32 {
    sim.spawn(false, |of| async move {
        let of = BucketClient(of);
        let created = of.create_bucket().await;
        if created != BucketOutcome::Created {
            of.shared.borrow_mut().violate(format!("cannot create a bucket: {created:?}"));
        }
    });
    sim.quietly();
    let log = Log::default();
    let stamps = sim.shared.borrow().drives[0].stamps.clone();
    let live = stamps.into_values().find(|stamp| stamp.phase == BucketPhase::Live);
    for object in 0..1 + rng.below(3) as u8 {
        let known = live.filter(|_| rng.chance(70));
        let deletes = rng.chance(30);
        let log = log.clone();
        sim.spawn(true, |of| writer(BucketClient(of), log, object, known, deletes));
    }
    for _ in 0..1 + rng.below(2) {
        let (log, again) = (log.clone(), rng.chance(30));
        sim.spawn(true, |of| deleter(BucketClient(of), log, again));
    }
    if rng.chance(30) {
        let drive = rng.below(sim.shared.borrow().drives.len() as u64) as u8;
        sim.spawn(true, |of| cleaner(BucketClient(of), drive));
    }
    let events = sim.walk(1_500);
    if sim.shared.borrow().violation.is_some() {
        return events;
    }
    sim.calm();
    sim.shared.borrow_mut().now += 2 * STEP_MICROS;
    sim.spawn(false, |of| async move { check(&BucketClient(of), &log).await });
    sim.quietly();
    events
}

/// The end: what the registry says, and what is in the bucket.
async fn check(of: &BucketClient, log: &Log) {
    // A deletion that meets what a dead client left open is reverted with an error, and clients ask again.
    let mut settled = of.settled().await;
    if settled.is_err() {
        settled = of.settled().await;
    }
    let live = match settled {
        Ok(found) => found.map(|found| found.stamp),
        Err(error) => {
            return of.shared.borrow_mut().violate(format!("no answer in quiet: {error:?}"));
        }
    };
    if let Some(id) = live.map(|stamp| stamp.id.0)
        && log.borrow().gone.contains(&id)
    {
        of.shared.borrow_mut().violate(format!("bucket {id} lives, its deletion was answered"));
    }
    let put = log.borrow().put.clone();
    for (bucket, object, operation) in put {
        if log.borrow().deleted.contains(&object) {
            continue;
        }
        let Some(stamp) = live.filter(|stamp| stamp.id.0 == bucket) else {
            let what = format!("{operation:?} was acknowledged, its bucket {bucket} is gone");
            return of.shared.borrow_mut().violate(what);
        };
        let at = At { stamp, key: Key::Object(bucket, object), until: None };
        let found = of.read(at).await;
        let right = |c: &Candidate| c.entry.operation == operation;
        if !matches!(&found, Ok(Some(found)) if right(found)) {
            let what = format!("{operation:?} was acknowledged, {found:?} is read");
            return of.shared.borrow_mut().violate(what);
        }
    }
    let leaked = chosen_in_others(of, live.map(|stamp| stamp.id.0));
    if let Some(key) = leaked {
        of.shared.borrow_mut().violate(format!("{key:?} was chosen in a deleted bucket"));
    }
}

/// An object that was chosen in a bucket that is not the living one.
fn chosen_in_others(of: &BucketClient, live: Option<u128>) -> Option<Key> {
    let state = of.shared.borrow();
    let keys = state.drives.iter().flat_map(|drive| drive.keys.keys().copied());
    let mut dead = keys.filter(|key| matches!(key, Key::Object(id, _) if Some(*id) != live));
    dead.find(|key| {
        let views = state.drives.iter().map(|drive| {
            let view = drive.keys.get(key).map(|d| d.state.view(d.facts.floor, true, false));
            let nothing = || holdfast_register::KeyView { counts: true, ..Default::default() };
            Answer::View(view.unwrap_or_else(nothing))
        });
        let answers: Vec<Answer> = views.collect();
        let judged = judge_latest(Basis::Reads, state.quorum, &answers);
        matches!(judged, Judgement::Found(c) if c.verdict == Verdict::Settled && is_put(&c))
    })
}
