//! The move of one key between two sets, as the engine's `moves` carries it out.
//!
//! Both sets are on the drives of the run, each with its own registers and its own stamp, so a
//! request to one never fences the other. The bucket's record is one atomic cell, changed by the
//! product's [`Ownership`]. Odd maps place the key in set 0, and even maps in set 1.

use holdfast_register::{
    Candidate, KeyState,
    bucket::{MoveWindow, Ownership, WindowState},
};
use holdfast_types::{BucketEpoch, BucketId, BucketPhase, BucketStamp, OperationId, VersionId};

use super::{
    super::{bugs::Bug, drive::Request},
    coordinator::Coordinator,
    drive::{Ask, Drive, Key},
    ops::{At, Draft, Fail, Ruling, is_put},
    state::MoveRecord,
};

/// The set in which `map` places the key.
pub(crate) const fn set_in(map: u32) -> u128 {
    (map as u128 + 1) % 2
}

/// The key's register in `set`, under the stamp of `epoch`.
pub(crate) const fn register(set: u128, epoch: u64) -> At {
    let id = BucketId(set + 1);
    let epoch = BucketEpoch(epoch);
    let stamp = BucketStamp { id, epoch, phase: BucketPhase::Live };
    At { stamp, key: Key::Object(id.0, 0), until: None }
}

impl MoveRecord {
    /// The set that owns the key.
    pub fn owner(&self) -> u128 {
        set_in(self.ownership.map_of(b""))
    }
}

/// Lets some time pass. The last exchange is ended first, because the end of its grace would take
/// the place of the wake-up.
pub(crate) async fn rest(of: &Coordinator) {
    of.exchange();
    of.pause().await;
}

/// The record, after the time that reading it takes.
pub(crate) async fn read_record(of: &Coordinator) -> MoveRecord {
    rest(of).await;
    of.shared.borrow().record.clone()
}

/// Writes the record, if it is still as it was `seen`.
pub(crate) fn change_record(of: &Coordinator, seen: &MoveRecord, next: Option<Ownership>) {
    let mut state = of.shared.borrow_mut();
    if let Some(ownership) = next.filter(|_| state.record.epoch == seen.epoch) {
        state.say(|| format!("record {}: {ownership:?}", seen.epoch + 1));
        state.record = MoveRecord { epoch: seen.epoch + 1, ownership };
    }
}

/// True in `percent` of the draws.
pub(crate) fn chance(of: &Coordinator, percent: u64) -> bool {
    of.shared.borrow_mut().rng.chance(percent)
}

/// Purges the key's tombstone in `set` if every drive holds it and no window is open
/// (INV-MOVE-4).
pub(crate) async fn purge_moved(of: &Coordinator, set: u128) {
    let key = register(set, 0).key;
    let tombstone_on = |drive: &Drive| {
        let state: &KeyState = &drive.keys.get(&key)?.state;
        let head = state.registers.get(&VersionId::NULL)?.head()?;
        let is_tombstone = head.settled && head.entry.metadata.is_empty();
        is_tombstone.then_some((head.entry.operation, head.entry.ballot))
    };
    let held: Option<Vec<_>> = of.shared.borrow().drives.iter().map(tombstone_on).collect();
    let Some(held) = held.filter(|held| held.iter().all(|one| *one == held[0])) else { return };
    let record = read_record(of).await;
    if record.ownership.window().is_none() || of.has(Bug::PurgeInWindow) {
        let request = Request::Purge { version: VersionId::NULL, ballot: held[0].1 };
        of.tell_all(register(set, record.epoch).stamp, &Ask::Of { key, request, guard: None });
    }
}

/// One mover. Any number of them may run, pause and crash.
pub(crate) struct Mover {
    of: Coordinator,
    id: OperationId,
    /// The source's operation, and that of its copy, once this mover has written the copy.
    copied: Option<(OperationId, OperationId)>,
    /// How often it gives a window up, in percent of its steps.
    gives_up: u64,
}

impl Mover {
    pub fn new(of: Coordinator, gives_up: u64) -> Self {
        let of = match of.has(Bug::MoverGoesOn) {
            true => of,
            false => Coordinator { reconsider: |_, _| Box::pin(async { None }), ..of },
        };
        Self { id: of.operation(), of, copied: None, gives_up }
    }

    /// Moves the key to `goal`, in at most `steps` steps. Returns whether it is there.
    pub async fn run(&mut self, goal: u32, steps: u32) -> bool {
        for _ in 0..steps {
            let record = read_record(&self.of).await;
            if record.ownership.has_reached(goal) {
                return true;
            }
            let next = self.step(&record, goal).await;
            rest(&self.of).await;
            let now = self.of.shared.borrow().record.clone();
            match next {
                Ok(_) if self.is_handing_over_blindly(&record, &now) => {
                    let frozen = now.ownership.frozen().unwrap_or_else(|| now.ownership.clone());
                    change_record(&self.of, &now, frozen.handed_over([]));
                }
                Ok(next) => change_record(&self.of, &record, next),
                Err(error) => self.of.say(|| format!("mover: {error:?}")),
            }
        }
        false
    }

    fn is_handing_over_blindly(&self, compared: &MoveRecord, now: &MoveRecord) -> bool {
        let is_own = |window: &MoveWindow| window.mover == self.id;
        self.of.has(Bug::HandOverAnyEpoch)
            && compared.ownership.frozen_window().is_some_and(is_own)
            && now.ownership.window().is_some_and(is_own)
    }

    /// Does the work of the record's state, and returns what the record becomes.
    async fn step(&mut self, record: &MoveRecord, goal: u32) -> Result<Option<Ownership>, Fail> {
        let ownership = &record.ownership;
        let Some(window) = ownership.window().filter(|window| window.mover == self.id) else {
            self.copied = None;
            let opened = || {
                let (range, from) = ownership.next_range(goal, &bytes::Bytes::new())?;
                ownership.opened(range, from + 1, self.id)
            };
            return Ok(ownership.taken_over(self.id).or_else(opened));
        };
        if window.state != WindowState::Clearing && chance(&self.of, self.gives_up) {
            return Ok(ownership.given_up());
        }
        self.fence(record.epoch).await?;
        Ok(match window.state {
            WindowState::Copying => {
                self.copy(window, record.epoch).await?;
                ownership.frozen()
            }
            WindowState::Frozen => {
                if !self.of.has(Bug::NoFinalCompare) {
                    self.copy(window, record.epoch).await?;
                }
                ownership.handed_over([])
            }
            WindowState::Clearing => {
                self.clear(record).await?;
                ownership.closed()
            }
        })
    }

    /// Installs the stamp on W drives of both sets.
    async fn fence(&self, epoch: u64) -> Result<(), Fail> {
        if self.of.has(Bug::NoFence) {
            return Ok(());
        }
        let quorum = self.of.shared.borrow().quorum;
        for set in [0, 1] {
            let all = (0..quorum.n()).collect();
            let installed = self.of.ask(register(set, epoch).stamp, all, &Ask::Install).await?;
            if installed.len() < usize::from(quorum.write()) {
                return Err(Fail::Unavailable);
            }
        }
        Ok(())
    }

    /// Brings the target's register up to the source's (INV-MOVE-3).
    async fn copy(&mut self, window: &MoveWindow, epoch: u64) -> Result<(), Fail> {
        let target = register(set_in(window.to), epoch);
        let source = self.of.read(register(set_in(window.from), epoch)).await?;
        let shown = self.of.read(target).await?;
        let operation_of = |found: &Option<Candidate>| found.as_ref().map(|it| it.entry.operation);
        let is_target_empty = !shown.as_ref().is_some_and(is_put);
        let is_source_empty = match self.of.has(Bug::TombstonesNotCopied) {
            true => !source.as_ref().is_some_and(is_put),
            false => source.is_none(),
        };
        let pair = operation_of(&source).zip(operation_of(&shown));
        if (is_source_empty && is_target_empty) || (pair.is_some() && pair == self.copied) {
            return Ok(());
        }
        self.copied = None;
        let operation = self.of.operation();
        let draft = match source.as_ref().filter(|found| is_put(found)) {
            Some(found) => Draft::record(operation, found.entry.metadata.clone()),
            None => Draft::tombstone(operation),
        };
        self.write(target, draft).await?;
        self.copied = operation_of(&source).map(|source| (source, operation));
        Ok(())
    }

    /// Writes a tombstone in the set that does not own the key, if either set shows a register.
    async fn clear(&self, record: &MoveRecord) -> Result<(), Fail> {
        let other = register(1 - record.owner(), record.epoch);
        let owned = self.of.read(register(record.owner(), record.epoch)).await?;
        let is_shown = owned.is_some() || self.of.read(other).await?.is_some();
        if !is_shown || self.of.has(Bug::NoClear) {
            return Ok(());
        }
        self.write(other, Draft::tombstone(self.of.operation())).await
    }

    async fn write(&self, at: At, draft: Draft) -> Result<(), Fail> {
        let draft = draft.of_client();
        if self.of.has(Bug::BlindCopy) {
            return self.of.write(at, draft).await;
        }
        self.of.update(at, |_| Ok(Ruling::Write(draft.clone(), ()))).await
    }
}
