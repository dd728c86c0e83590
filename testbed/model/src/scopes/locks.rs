//! One version under object lock, while clients tag it, hold it, release it and try to delete it.
//!
//! Properties:
//!
//! - The version exists while it has an acknowledged hold or a retention that nobody may lift, also
//!   against a writer that never evaluates the lock (INV-LOCK-1, INV-LOCK-2).
//! - Revisions keep its order and its bytes, and never bring it back after a deletion.
//! - Once its hold is lifted, even while a drive is offline, every drive accepts its deletion.

use std::{cell::RefCell, rc::Rc};

use bytes::Bytes;
use holdfast_register::{
    Candidate,
    lock::{Successor, may_replace},
};
use holdfast_types::{
    BucketStamp, Entry, EntryKind, ObjectLock, PartRef, Retention, RetentionMode, VersionId,
};

use super::{
    super::{bugs::Bug, rng::Rng},
    coordinator::Coordinator,
    drive::{Drive, Key},
    ops::{At, Draft, Fail, Ruling, is_put},
    sim::Sim,
};

const AT: At = At { stamp: BucketStamp::REGISTRY, key: Key::Locked, until: None };

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Plan {
    Read,
    Tag,
    Hold,
    Release,
    Delete,
    /// A delete that bypasses governance mode.
    Bypass,
    /// An unconditional tombstone, as a worker that knows nothing of locks would write it.
    Erase,
}

/// What clients were told.
#[derive(Debug)]
struct History {
    /// The version as it was first written.
    first: Entry,
    /// Whether it has a retention that no client of this run may lift.
    is_retained: bool,
    /// Whether a hold was acknowledged that no release can have lifted.
    is_held: bool,
    releases_begun: u32,
    releases_ended: u32,
    is_gone: bool,
}

/// A client and the history that it adds to.
struct Client {
    of: Coordinator,
    log: Rc<RefCell<History>>,
}

impl Client {
    /// Carries out a plan, and checks what it is told.
    async fn perform(&self, plan: Plan) -> Result<(), Fail> {
        self.log.borrow_mut().releases_begun += u32::from(plan == Plan::Release);
        let (releases_ended, was_gone) = {
            let log = self.log.borrow();
            (log.releases_ended, log.is_gone)
        };
        let exists = match plan {
            Plan::Read => self.read().await,
            Plan::Erase => {
                self.of.write(AT, Draft::tombstone(self.of.operation())).await.map(|()| false)
            }
            _ => self.change(plan).await,
        };
        self.of.say(|| format!("{plan:?}: exists afterwards: {exists:?}"));
        let mut log = self.log.borrow_mut();
        log.releases_ended += u32::from(plan == Plan::Release);
        let exists = exists?;
        log.is_gone |= !exists;
        log.is_held |= plan == Plan::Hold && exists && log.releases_begun == releases_ended;
        if log.is_gone && (log.is_held || log.is_retained) {
            self.violate("a locked version was deleted");
        }
        if exists && was_gone {
            self.violate("a deleted version came back");
        }
        Ok(())
    }

    async fn read(&self) -> Result<bool, Fail> {
        let Some(found) = self.of.read(AT).await?.filter(is_put) else { return Ok(false) };
        let first = &self.log.borrow().first;
        let has_same_bytes = found.entry.data_operations().eq(first.data_operations());
        if found.entry.order != first.order || !has_same_bytes {
            self.violate("a revision changed the version's order or bytes");
        }
        Ok(true)
    }

    /// A conditional write, as the engine makes it. Returns whether the version exists afterwards.
    async fn change(&self, plan: Plan) -> Result<bool, Fail> {
        if plan == Plan::Release {
            self.log.borrow_mut().is_held = false;
        }
        let early = match self.of.has(Bug::LockReadEarly) {
            true => self.of.read(AT).await?,
            false => None,
        };
        let decide = |current: Option<&Candidate>| {
            let Some(current) = current.filter(|current| is_put(current)) else {
                return Ok(Ruling::Keep(false));
            };
            let judged = &early.as_ref().unwrap_or(current).entry;
            let draft = self.draft(plan, &current.entry);
            let is_revision = draft.kind == EntryKind::Put;
            let bypass_governance = plan == Plan::Bypass;
            let new = Successor { metadata: &draft.metadata, is_revision, bypass_governance };
            let marked = may_replace(judged, new, self.of.now()).map_err(|_| Fail::Mismatch)?;
            let is_unmarked = self.of.has(Bug::MarkOnlyIfLocked) && !lock_of(judged).protects();
            let metadata = if is_unmarked { draft.metadata.clone() } else { marked };
            Ok(Ruling::Write(Draft { metadata, ..draft }, is_revision))
        };
        self.of.update(AT, decide).await
    }

    fn draft(&self, plan: Plan, current: &Entry) -> Draft {
        let operation = self.of.operation();
        let mut lock = lock_of(current);
        match plan {
            Plan::Hold | Plan::Release => lock.legal_hold = Some(plan == Plan::Hold),
            Plan::Tag => {}
            _ => return Draft::tombstone(operation),
        }
        let first = &self.log.borrow().first;
        let parts =
            vec![PartRef { number: 1, operation: first.operation, geometry: first.geometry }];
        Draft { parts, order: Some(current.order), ..Draft::record(operation, stored(lock)) }
    }

    fn violate(&self, what: &str) {
        self.of.shared.borrow_mut().violate(what.to_owned());
    }
}

fn lock_of(entry: &Entry) -> ObjectLock {
    ObjectLock::read(&entry.metadata).unwrap_or_default()
}

fn stored(lock: ObjectLock) -> Bytes {
    if lock.is_empty() { Bytes::new() } else { lock.prepend_to(&[]) }
}

/// One run; how many events it had.
pub fn run(sim: &mut Sim, mut rng: Rng) -> u32 {
    let modes = [None, None, Some(RetentionMode::Governance), Some(RetentionMode::Compliance)];
    let mode = modes[rng.below(4) as usize];
    let retention = mode.map(|mode| Retention { mode, until_micros: u64::MAX });
    let lock = ObjectLock { retention, legal_hold: rng.chance(50).then_some(true) };
    let Some(first) = create(sim, &mut rng, lock) else { return 0 };
    let may_bypass = rng.chance(50);
    let is_retained = mode == Some(RetentionMode::Compliance) || (mode.is_some() && !may_bypass);
    let log = Rc::new(RefCell::new(History {
        first,
        is_retained,
        is_held: lock.legal_hold.is_some(),
        releases_begun: 0,
        releases_ended: 0,
        is_gone: false,
    }));
    let mut plans = vec![Plan::Read, Plan::Tag, Plan::Hold, Plan::Release, Plan::Delete];
    plans.extend(may_bypass.then_some(Plan::Bypass));
    plans.extend(is_retained.then_some(Plan::Erase));
    for _ in 0..2 + rng.below(3) {
        let script = [(); 2].map(|()| plans[rng.below(plans.len() as u64) as usize]);
        let log = log.clone();
        sim.spawn(true, |of| async move {
            let client = Client { of, log };
            for plan in script {
                client.of.pause().await;
                // A client that is refused, or gets no response, goes on with its next plan.
                let _ = client.perform(plan).await;
            }
        });
    }
    let events = sim.walk(1_500);
    if sim.shared.borrow().violation.is_none() {
        sim.calm();
        finish(sim, &mut rng, &log);
    }
    events
}

/// Writes the version, in some runs while a drive is offline. `None` if that write failed.
fn create(sim: &mut Sim, rng: &mut Rng, lock: ObjectLock) -> Option<Entry> {
    let offline = rng.chance(30).then(|| any_drive(sim, rng));
    set_offline(sim, offline);
    let written = Rc::new(RefCell::new(None));
    let found = written.clone();
    sim.spawn(false, |of| async move {
        let draft = Draft { metadata: stored(lock), ..Draft::body(of.operation()) };
        if of.write(AT, draft).await.is_ok() {
            *found.borrow_mut() = of.read(AT).await.ok().flatten();
        }
    });
    sim.quietly();
    set_offline(sim, None);
    written.take().map(|found| found.entry)
}

/// The quiet end: the version is readable, or can be deleted for good.
fn finish(sim: &mut Sim, rng: &mut Rng, log: &Rc<RefCell<History>>) {
    // This scope has no healer, so no drive may refuse a write because of a promise from the walk.
    sim.shared.borrow_mut().now += 60_000_000;
    perform_quietly(sim, log, Plan::Read);
    let first = log.borrow().first.clone();
    let is_gone = log.borrow().is_gone;
    if !is_gone && sim.shared.borrow().holders(first.operation) < first.data_shards() {
        sim.shared.borrow_mut().violate("the version's bytes are lost".to_owned());
    }
    if is_gone || log.borrow().is_retained {
        return;
    }
    // Every drive learns of a hold, and one of them misses its release.
    perform_quietly(sim, log, Plan::Hold);
    set_offline(sim, Some(any_drive(sim, rng)));
    perform_quietly(sim, log, Plan::Release);
    set_offline(sim, None);
    perform_quietly(sim, log, Plan::Bypass);
    let mut state = sim.shared.borrow_mut();
    let is_deleted = |drive: &Drive| {
        let register = drive.keys.get(&AT.key)?.state.registers.get(&VersionId::NULL)?;
        Some(register.head()?.entry.kind == EntryKind::Tombstone && drive.bytes.is_empty())
    };
    if !state.drives.iter().all(|drive| is_deleted(drive) == Some(true)) {
        state.violate("a drive keeps a version that was released and deleted".to_owned());
    }
}

fn perform_quietly(sim: &mut Sim, log: &Rc<RefCell<History>>, plan: Plan) {
    let log = log.clone();
    sim.spawn(false, |of| async move {
        let client = Client { of, log };
        if let Err(error) = client.perform(plan).await {
            client.violate(&format!("{plan:?} failed in quiet: {error:?}"));
        }
    });
    sim.quietly();
}

fn any_drive(sim: &Sim, rng: &mut Rng) -> usize {
    rng.below(sim.shared.borrow().drives.len() as u64) as usize
}

fn set_offline(sim: &Sim, offline: Option<usize>) {
    for (at, drive) in sim.shared.borrow_mut().drives.iter_mut().enumerate() {
        drive.down = offline == Some(at);
    }
}
