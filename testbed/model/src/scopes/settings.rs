//! Settings of a bucket change under clients that go by them: one setting closes the bucket, the others are set side by
//! side.
//!
//! Properties: once the closing is answered, no request that begins later reads or writes anything, whatever its client
//! remembers and whatever restarts; what a change was told to have set stands at the end (INV-BUCKET-5).
//!
//! Another setting enables versioning, and writes then go to another register. Once that is
//! answered, no write that begins later succeeds in the old one (INV-VERSION-5).

use std::{cell::RefCell, rc::Rc};

use holdfast_register::bucket::{BucketChange, BucketOutcome, BucketRequest};
use holdfast_types::BucketStamp;

use super::{
    super::{bugs::Bug, rng::Rng},
    buckets::{BucketClient, Record, Settings},
    coordinator::{Coordinator, Reconsider, Reconsidered},
    drive::Key,
    ops::{At, Draft, Fail, Ruling},
    sim::Sim,
};

/// The setting that closes the bucket.
const CLOSED: usize = 0;

/// The setting that enables versioning.
const VERSIONED: usize = 1;

/// What clients were told.
#[derive(Debug, Default)]
struct History {
    is_closed: bool,
    /// What each setting was set to, when that was answered with success.
    set: Settings,
}

type Log = Rc<RefCell<History>>;

/// What a client's write does that met a changed bucket (INV-BUCKET-6).
async fn decided_anew(
    of: Coordinator,
    changed: BucketStamp,
    was_versioned: bool,
) -> Option<Reconsidered> {
    let keeps_destination = of.has(Bug::KeepsDestination);
    let Record { registration, settings } = BucketClient(of).live().await.ok()?;
    let is_same = registration.stamp.id == changed.id;
    let writes_alike = keeps_destination || was_versioned == (settings[VERSIONED] != 0);
    is_same.then_some(match writes_alike && settings[CLOSED] == 0 {
        true => Reconsidered::Continue(registration.stamp),
        false => Reconsidered::Withdraw(registration.stamp),
    })
}

/// One request of a client that remembers the bucket: what was decided holds for one epoch.
/// `known` ends as the record by which it was decided.
async fn request(of: &BucketClient, known: &mut Option<Record>, writes: bool) -> Result<(), Fail> {
    let mut request = BucketRequest::default();
    let is_conditional = of.shared.borrow_mut().rng.chance(30);
    loop {
        let record = match *known {
            Some(record) => record,
            None => of.live().await?,
        };
        *known = Some(record);
        if record.settings[CLOSED] != 0 {
            return Err(Fail::Mismatch);
        }
        let stamp = record.registration.stamp;
        let is_versioned = record.settings[VERSIONED] != 0;
        let at = At { stamp, key: Key::Object(stamp.id.0, is_versioned.into()), until: None };
        let reconsider: Reconsider = match is_versioned {
            true => |of, changed| Box::pin(decided_anew(of, changed, true)),
            false => |of, changed| Box::pin(decided_anew(of, changed, false)),
        };
        let writer = Coordinator { reconsider, ..of.0.clone() };
        let draft = Draft::body(of.operation()).of_client();
        let outcome = match writes {
            true if is_conditional => {
                writer.update(at, |_| Ok(Ruling::Write(draft.clone(), ()))).await
            }
            true => writer.write(at, draft).await,
            false => of.read(at).await.map(|_| ()),
        };
        match outcome {
            Err(Fail::Changed) if request.may_retry() => *known = None,
            outcome => return outcome,
        }
    }
}

async fn client(of: BucketClient, log: Log, known: Record, writes: bool) {
    let mut known = Some(known);
    for _ in 0..2 {
        of.pause().await;
        let was_closed = log.borrow().is_closed;
        let was_versioned = log.borrow().set[VERSIONED] != 0;
        let outcome = request(&of, &mut known, writes).await;
        of.say(|| format!("request (writes: {writes}, begun closed: {was_closed}): {outcome:?}"));
        if was_closed && outcome.is_ok() {
            let what = "a request that began after the bucket was closed was carried out";
            of.shared.borrow_mut().violate(what.to_owned());
        }
        let is_null = known.is_some_and(|record| record.settings[VERSIONED] == 0);
        if writes && was_versioned && is_null && outcome.is_ok() {
            let what = "a write that began after versioning was enabled replaced null";
            of.shared.borrow_mut().violate(what.to_owned());
        }
    }
}

async fn configurer(of: BucketClient, log: Log, place: usize) {
    of.pause().await;
    let settings = of.operation();
    let outcome = of.change_with(BucketChange::configure(settings), Some((place, 1))).await;
    of.say(|| format!("setting {place}: {outcome:?}"));
    if let BucketOutcome::Configured(_) = outcome {
        let mut log = log.borrow_mut();
        log.set[place] = 1;
        log.is_closed |= place == CLOSED;
    }
}

/// One run; how many events it had.
pub fn run(sim: &mut Sim, mut rng: Rng) -> u32 {
    let live = Rc::new(RefCell::new(None));
    let found = live.clone();
    sim.spawn(false, |of| async move {
        let of = BucketClient(of);
        of.create_bucket().await;
        *found.borrow_mut() = of.live().await.ok();
    });
    sim.quietly();
    let Some(known) = live.take() else {
        sim.shared.borrow_mut().violate("cannot create a bucket".to_owned());
        return 0;
    };
    let log = Log::default();
    for _ in 0..1 + rng.below(3) {
        let (log, writes) = (log.clone(), rng.chance(70));
        sim.spawn(true, move |of| client(BucketClient(of), log, known, writes));
    }
    for place in 0..1 + rng.below(4) as usize {
        let log = log.clone();
        sim.spawn(true, |of| configurer(BucketClient(of), log, place));
    }
    let events = sim.walk(1_500);
    if sim.shared.borrow().violation.is_some() {
        return events;
    }
    sim.calm();
    sim.spawn(false, |of| async move { check(&BucketClient(of), &log).await });
    sim.quietly();
    events
}

/// The end: what the registry says.
async fn check(of: &BucketClient, log: &Log) {
    match of.live().await {
        Ok(record) => {
            let set = log.borrow().set;
            let is_lost = |(result, found): (&u8, &u8)| *result != 0 && result != found;
            if set.iter().zip(&record.settings).any(is_lost) {
                let what = format!("set were {set:?}, and {:?} is left", record.settings);
                of.shared.borrow_mut().violate(what);
            }
        }
        Err(error) => of.shared.borrow_mut().violate(format!("no answer in quiet: {error:?}")),
    }
}
