//! One key is moved between two sets, and back, while clients with old records use it.
//!
//! Properties: the key's history is linearizable, where a list counts as a read; the move ends once
//! nothing fails any more; and no value that a client knows is left in the set that lost the key.
//!
//! Some runs begin with a write that only one drive has accepted, which chance alone rarely leaves
//! behind: a dead mover's copy, or a dead client's PUT.

use std::{cell::RefCell, rc::Rc};

use bytes::Bytes;
use holdfast_register::{Candidate, Drives, KeyExtent, Source, bucket::KeyRange};
use holdfast_types::{Ballot, BucketStamp, Entry, HybridTime, VersionId};

use super::{
    super::{
        bugs::Bug,
        drive::Request,
        history::{Ask as Asked, ClientResult, History, Id},
        rng::Rng,
    },
    coordinator::{Coordinator, Reconsidered},
    drive::Ask,
    mover::{Mover, chance, change_record, purge_moved, read_record, register, rest},
    ops::{At, Draft, Fail, Ruling, is_put},
    sim::Sim,
    state::MoveRecord,
};

type Log = Rc<RefCell<History>>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Plan {
    Put,
    Create,
    Delete,
    Get,
    List,
}

/// A gateway, with the record that it remembers.
struct Client {
    of: Coordinator,
    log: Log,
    known: MoveRecord,
}

/// The record once the key is not frozen. A client that has waited for long thaws the window.
async fn unfrozen_record(of: &Coordinator) -> MoveRecord {
    loop {
        let record = read_record(of).await;
        if record.ownership.frozen_window().is_none() {
            return record;
        }
        if chance(of, 8) {
            change_record(of, &record, record.ownership.thawed());
        }
    }
}

/// A write that left traces is withdrawn in a set that no longer owns its key (INV-MOVE-1).
async fn decided_anew(of: Coordinator, changed: BucketStamp) -> Option<Reconsidered> {
    if of.has(Bug::WriterGoesOn) {
        return Some(Reconsidered::Continue(changed));
    }
    let record = unfrozen_record(&of).await;
    let stamp = register(record.owner(), record.epoch).stamp;
    // The maps alternate between the sets, so the key has returned if it is two maps further.
    Some(match stamp.id == changed.id && record.ownership.map_of(b"") < of.decided_map + 2 {
        true => Reconsidered::Continue(stamp),
        false => Reconsidered::Withdraw(BucketStamp { id: changed.id, ..stamp }),
    })
}

fn value_of(found: Option<&Candidate>) -> Option<Id> {
    found.filter(|found| is_put(found)).map(|found| found.entry.metadata[0].into())
}

fn stored(id: Id) -> Bytes {
    vec![id as u8].into()
}

impl Client {
    fn new(of: Coordinator, log: Log, known: MoveRecord) -> Self {
        let of = Coordinator { reconsider: |of, stamp| Box::pin(decided_anew(of, stamp)), ..of };
        Self { of, log, known }
    }

    async fn perform(&mut self, plan: Plan) {
        let id = self.log.borrow_mut().ask(match plan {
            Plan::Put => Asked::Put,
            Plan::Create => Asked::Create,
            Plan::Delete => Asked::Delete,
            Plan::Get | Plan::List => Asked::Get,
        });
        let is_read = matches!(plan, Plan::Get | Plan::List);
        let waits = !self.of.has(if is_read { Bug::ReadsInFreeze } else { Bug::WritesInFreeze });
        let mut outcome = Err(Fail::Changed);
        for _ in 0..4 {
            if waits && self.known.ownership.frozen_window().is_some() {
                self.known = unfrozen_record(&self.of).await;
            }
            outcome = self.attempt(plan, id).await;
            let is_repeated = self.of.has(Bug::WriteRepeated) && outcome == Err(Fail::Unknown);
            if outcome != Err(Fail::Changed) && !is_repeated {
                break;
            }
            self.known = read_record(&self.of).await;
        }
        self.of.say(|| format!("{plan:?} {id}: {outcome:?}"));
        let result = match outcome {
            Ok(result) => result,
            Err(Fail::Unknown) if !is_read => ClientResult::Open,
            Err(_) => ClientResult::Void,
        };
        self.log.borrow_mut().tell(id, result);
    }

    async fn attempt(&self, plan: Plan, id: Id) -> Result<ClientResult, Fail> {
        let known = &self.known;
        let of = &Coordinator { decided_map: known.ownership.map_of(b""), ..self.of.clone() };
        let at = register(known.owner(), known.epoch);
        let put = Draft::record(of.operation(), stored(id)).of_client();
        match plan {
            Plan::Put => of.write(at, put).await.map(|()| ClientResult::Done),
            Plan::Delete => {
                let tombstone = Draft::tombstone(put.operation).of_client();
                of.write(at, tombstone).await.map(|()| ClientResult::Done)
            }
            Plan::Create => {
                let decide = |current: Option<&Candidate>| {
                    Ok(match value_of(current) {
                        None => Ruling::Write(put.clone(), ClientResult::Done),
                        found => Ruling::Keep(ClientResult::Kept(found)),
                    })
                };
                of.update(at, decide).await
            }
            Plan::Get => Ok(ClientResult::Value(value_of(of.read(at).await?.as_ref()))),
            Plan::List => {
                let mut listed = None;
                for set in [0, 1] {
                    let shown = value_of(of.read(register(set, known.epoch)).await?.as_ref());
                    if set == known.owner() || of.has(Bug::ListUnfiltered) {
                        listed = listed.or(shown);
                    }
                }
                Ok(ClientResult::Value(listed))
            }
        }
    }
}

/// One run; how many events it had.
pub fn run(sim: &mut Sim, mut rng: Rng) -> u32 {
    let log = Log::default();
    let first = sim.shared.borrow().record.clone();
    begin(sim, &mut rng, &log);
    let mixes: [&[Plan]; 4] = [
        &[Plan::Put, Plan::Put, Plan::Create, Plan::Delete, Plan::Get, Plan::Get, Plan::List],
        &[Plan::Put, Plan::Get],
        &[Plan::Delete, Plan::Create, Plan::List],
        &[Plan::Get],
    ];
    let mix = mixes[rng.below(4) as usize];
    for _ in 0..1 + rng.below(3) {
        let step = |_| (rng.below(12), rng.chance(40), mix[rng.below(mix.len() as u64) as usize]);
        let script: Vec<(u64, bool, Plan)> = (0..4).map(step).collect();
        let log = log.clone();
        let known = first.clone();
        sim.spawn(true, |of| async move {
            let mut client = Client::new(of, log, known);
            for (pauses, refreshes, plan) in script {
                if refreshes {
                    client.known = read_record(&client.of).await;
                }
                for _ in 0..pauses {
                    rest(&client.of).await;
                }
                client.perform(plan).await;
            }
        });
    }
    let goal = 2 + rng.below(2) as u32;
    for rival in 0..1 + rng.below(2) {
        let gives_up = [0, 0, 20][rng.below(3) as usize];
        let pauses = rival * rng.below(30);
        sim.spawn(true, |of| async move {
            for _ in 0..pauses {
                rest(&of).await;
            }
            Mover::new(of, gives_up).run(goal, 14).await;
        });
    }
    let purged = rng.below(2).into();
    sim.spawn(true, |of| async move {
        for _ in 0..30 {
            rest(&of).await;
            purge_moved(&of, purged).await;
        }
    });
    let events = sim.walk(3_000);
    sim.calm();
    finish(sim, goal, &first, &log);
    events
}

/// The opening of a run: usually a value, and often a write that only one drive has accepted.
fn begin(sim: &mut Sim, rng: &mut Rng, log: &Log) {
    let first = sim.shared.borrow().record.clone();
    let opening = rng.below(5);
    if opening > 0 {
        perform_quietly(sim, log, &first, Plan::Put);
    }
    if opening == 2 {
        let unanswered = log.borrow_mut().ask(Asked::Put);
        leave_trace(sim, register(0, first.epoch), unanswered, false);
    }
    if opening < 3 {
        return;
    }
    sim.spawn(false, |of| async move {
        let first = of.shared.borrow().record.clone();
        change_record(&of, &first, first.ownership.opened(KeyRange::default(), 2, of.operation()));
    });
    let is_promised = sim.shared.borrow().bug != Some(Bug::BlindCopy);
    leave_trace(sim, register(1, first.epoch + 1), 0, is_promised);
    perform_quietly(sim, log, &first, if opening == 3 { Plan::Put } else { Plan::Delete });
    sim.spawn(false, |of| async move { purge_moved(&of, 0).await });
    sim.quietly();
}

/// Has the first drive alone accept `value`, from a process whose clock is a little ahead.
fn leave_trace(sim: &mut Sim, at: At, value: Id, is_promised: bool) {
    sim.spawn(false, |of| async move {
        let of = Coordinator { skew: 2_000_000, ..of };
        let ballot = of.draw(Ballot::ZERO);
        let draft = Draft::record(of.operation(), stored(value));
        let mut state = of.shared.borrow_mut();
        let now = HybridTime::from_micros(state.now);
        let quorum = state.quorum;
        let entry = Entry { ballot, order: ballot, ..draft.entry(Drives::new(quorum)) };
        let mut send = |drive: u8, request| {
            let ask = Ask::Of { key: at.key, request, guard: None };
            state.drives[usize::from(drive)].handle(at.stamp, ask, now, quorum, None);
        };
        for drive in (0..quorum.read()).filter(|_| is_promised) {
            let since = ballot.time;
            let extent = KeyExtent::Front;
            send(drive, Request::Prepare { ballot, since, extent, ahead_of_clock: false });
        }
        let version = VersionId::NULL;
        let source = Source::NoData;
        send(0, Request::Accept { version, entry, source, ahead_of_clock: false });
    });
}

fn perform_quietly(sim: &mut Sim, log: &Log, known: &MoveRecord, plan: Plan) {
    let log = log.clone();
    let known = known.clone();
    sim.spawn(false, |of| async move { Client::new(of, log, known).perform(plan).await });
    sim.quietly();
}

/// The quiet end: the move is finished, and the key is read while each drive in turn is offline.
fn finish(sim: &mut Sim, goal: u32, first: &MoveRecord, log: &Log) {
    sim.spawn(false, |of| async move {
        Mover::new(of, 0).run(goal, 30).await;
    });
    sim.quietly();
    if !sim.shared.borrow().record.ownership.has_reached(goal) {
        sim.shared.borrow_mut().violate("the move does not end".to_owned());
    }
    let drives = sim.shared.borrow().drives.len();
    for offline in (0..drives).rev() {
        sim.shared.borrow_mut().drives[offline].down = true;
        perform_quietly(sim, log, first, Plan::Get);
        sim.shared.borrow_mut().drives[offline].down = false;
    }
    if !log.borrow().is_linearizable(false) {
        let what = format!("not linearizable: {:?}", log.borrow().ops);
        sim.shared.borrow_mut().violate(what);
    }
    let log = log.clone();
    sim.spawn(false, |of| async move {
        let record = read_record(&of).await;
        let left = of.read(register(1 - record.owner(), record.epoch)).await.ok().flatten();
        if value_of(left.as_ref()).is_some_and(|value| log.borrow().is_known(value)) {
            of.shared.borrow_mut().violate("a value that clients know is left behind".to_owned());
        }
    });
    sim.quietly();
}
