//! [`SimDisk`]: an in-memory disk with fault injection, for tests and simulations.
//!
//! It can fail or lose power at a chosen call ([`SimDisk::plan`]), flip bits
//! ([`SimDisk::flip_bits`]), have bad sectors ([`SimDisk::make_sector_unreadable`]), lose files
//! ([`SimDisk::lose`]), store other bytes than were written ([`SimDisk::garble`]), fill up and
//! hang. Blocks of zeros take no memory.
//!
//! File contents and names each exist twice. `seen` is the state that calls see, and `media` is the
//! state as of the last successful sync. For each block written since then, [`SimDisk::crash`]
//! keeps the old bytes, the new bytes, or a mix of their sectors. Of the unsynced changes to names
//! it keeps a prefix, as a journal would.

mod file;
mod media;
mod open;
mod simulation;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use holdfast_types::{DriveIo, seam::Random};
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::device::{
    Access, BLOCK, BLOCK_U64, DeviceHealth, Disk, DiskError, DiskErrorKind, DiskFile, Space,
    bad_sectors::{Salvaged, Sectors},
    delay::Delay,
    directory_of,
    traffic::Traffic,
};

use self::{
    file::SimFile,
    media::{Inode, NameChange},
    simulation::SeededLatency,
};

/// A fault to inject at a chosen call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InjectedFault {
    /// The call fails, and the next ones work again.
    Fail,
    /// As [`Self::Fail`], for lack of a file descriptor. Meant for calls that create a file.
    Exhausted,
    /// As [`Self::Fail`], for lack of space.
    Full,
    /// The power fails. A write may have been done in part, and every later call fails until
    /// [`SimDisk::crash`].
    PowerOff,
}

#[derive(Debug, Default, Clone)]
struct SimState {
    inodes: BTreeMap<u64, Inode>,
    next_inode: u64,
    seen: BTreeMap<String, u64>,
    media: BTreeMap<String, u64>,
    unsynced: Vec<NameChange>,
    directories: BTreeSet<String>,
    calls: u64,
    syncs: u64,
    reads: u64,
    refusals: u64,
    written_holes: u64,
    lacks_holes: bool,
    fault: Option<(u64, InjectedFault)>,
    /// See [`SimDisk::garble`].
    garbled: Option<String>,
    /// See [`SimDisk::keep`].
    kept: Option<String>,
    /// Inodes that cannot be read.
    lost: BTreeSet<u64>,
    off: bool,
    hung: bool,
    /// How many more non-blocking reads hit the page cache; `None` means all of them.
    warm_reads: Option<u64>,
    refuses_reads: bool,
    capacity: u64,
    open_files_max: Option<usize>,
    latencies: SeededLatency,
    cuts_power_at_sync: bool,
    digest: u64,
}

#[derive(Debug)]
struct SimShared {
    state: Mutex<SimState>,
    woken: Condvar,
    /// Wakes the tasks of a simulation, as `woken` wakes threads.
    resumed: Notify,
    /// Each open file holds a clone, so the reference count gives their number.
    open: Arc<()>,
    sectors: Sectors,
    traffic: Traffic,
}

impl SimShared {
    fn of(state: SimState) -> Arc<Self> {
        let (state, woken) = (Mutex::new(state), Condvar::new());
        let (sectors, traffic) = Default::default();
        Arc::new(Self {
            state,
            woken,
            resumed: Notify::new(),
            open: Arc::default(),
            sectors,
            traffic,
        })
    }
}

/// An in-memory disk. Clones share the same disk.
#[derive(Debug, Clone)]
pub struct SimDisk {
    shared: Arc<SimShared>,
}

impl SimDisk {
    /// An empty disk of `capacity` bytes.
    #[must_use]
    pub fn new(capacity: u64) -> Self {
        let state = SimState { capacity, ..SimState::default() };
        Self { shared: SimShared::of(state) }
    }

    /// An independent copy of the disk.
    #[must_use]
    pub fn fork(&self) -> Self {
        let state = self.shared.state.lock().clone();
        Self { shared: SimShared::of(state) }
    }

    /// The number of calls so far that change or sync something, except for `create_dir`.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.shared.state.lock().calls
    }

    /// File syncs that succeeded.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.shared.state.lock().syncs
    }

    /// The number of writes refused for lack of space so far.
    #[must_use]
    pub fn refusals(&self) -> u64 {
        self.shared.state.lock().refusals
    }

    /// Blocks that were written while they were holes (INV-VOL-5).
    #[must_use]
    pub fn written_holes(&self) -> u64 {
        self.shared.state.lock().written_holes
    }

    /// Bytes of all holes.
    #[must_use]
    pub fn hole_bytes(&self) -> u64 {
        let state = self.shared.state.lock();
        state.inodes.values().map(|inode| inode.holes.len() as u64 * BLOCK_U64).sum()
    }

    /// Makes it a file system that cannot punch holes.
    pub fn refuse_holes(&self) {
        self.shared.state.lock().lacks_holes = true;
    }

    /// Reads of files so far.
    #[must_use]
    pub fn reads(&self) -> u64 {
        self.shared.state.lock().reads
    }

    /// Injects `fault` after `calls` more of the calls that [`Self::calls`] counts. With 0, the
    /// next such call gets the fault.
    pub fn plan(&self, calls: u64, fault: InjectedFault) {
        let mut state = self.shared.state.lock();
        state.fault = Some((state.calls + calls, fault));
    }

    /// Cancels any planned fault or power cut.
    pub fn plan_nothing(&self) {
        let mut state = self.shared.state.lock();
        state.fault = None;
        state.cuts_power_at_sync = false;
    }

    /// Makes writes to files whose paths contain `part` succeed but store wrong bytes; `None` ends
    /// that.
    pub fn garble(&self, part: Option<&str>) {
        self.shared.state.lock().garbled = part.map(str::to_owned);
    }

    /// Makes removals of files whose paths contain `part` fail for lack of space, as on a full
    /// copy-on-write file system; `None` ends that.
    pub fn keep(&self, part: Option<&str>) {
        self.shared.state.lock().kept = part.map(str::to_owned);
    }

    /// Whether power is off.
    #[must_use]
    pub fn is_off(&self) -> bool {
        self.shared.state.lock().off
    }

    /// Sets the capacity, to fill the disk or to free space.
    pub fn set_capacity(&self, capacity: u64) {
        self.shared.state.lock().capacity = capacity;
    }

    /// Makes every blocking call hang until [`Self::resume`]. Non-blocking reads miss the page
    /// cache meanwhile. In a simulation, calls cannot block, so only the disk's [`Delay`] hangs.
    pub fn hang(&self) {
        self.shared.state.lock().hung = true;
    }

    /// Makes non-blocking reads miss the page cache, as on a disk that was just mounted.
    pub fn set_cold(&self, cold: bool) {
        self.shared.state.lock().warm_reads = cold.then_some(0);
    }

    /// Lets `reads` more non-blocking reads hit the page cache, and makes all later ones miss it.
    /// This simulates the kernel, which can evict pages at any moment.
    pub fn set_cold_after(&self, reads: u64) {
        self.shared.state.lock().warm_reads = Some(reads);
    }

    /// Ends the hang.
    pub fn resume(&self) {
        self.shared.state.lock().hung = false;
        self.shared.woken.notify_all();
        self.shared.resumed.notify_waiters();
    }

    /// Cuts and restores the power. `random` decides whether each unsynced change is lost, kept or
    /// torn.
    pub fn crash(&self, random: &dyn Random) {
        let mut state = self.shared.state.lock();
        let state = &mut *state;
        let kept = below(random, state.unsynced.len() as u64 + 1) as usize;
        for change in state.unsynced.drain(..).take(kept) {
            change.apply(&mut state.media);
        }
        state.seen = state.media.clone();
        let named: BTreeSet<u64> = state.media.values().copied().collect();
        state.inodes.retain(|inode, _| named.contains(inode));
        for inode in state.inodes.values_mut() {
            inode.crash(random);
        }
        state.off = false;
        state.cuts_power_at_sync = false;
        self.shared.resumed.notify_waiters();
        state.fault = None;
    }

    /// Corrupts one byte by flipping `bits`.
    ///
    /// # Panics
    /// When there is no such file.
    pub fn flip_bits(&self, path: &str, offset: u64, bits: u8) {
        let mut state = self.shared.state.lock();
        let inode = *state.seen.get(path).expect("the file to corrupt exists");
        let inode = state.inodes.get_mut(&inode).expect("every name has an inode");
        let (block, within) = (offset / BLOCK_U64, (offset % BLOCK_U64) as usize);
        for side in [&mut inode.seen, &mut inode.media] {
            let bytes = side.entry(block).or_insert_with(|| Arc::new([0; BLOCK]));
            Arc::make_mut(bytes)[within] ^= bits;
        }
    }

    /// Makes the sector at `offset` unreadable until it is rewritten.
    ///
    /// # Panics
    /// When there is no such file.
    pub fn make_sector_unreadable(&self, path: &str, offset: u64) {
        let mut state = self.shared.state.lock();
        let inode = *state.seen.get(path).expect("a bad sector needs an existing file");
        state
            .inodes
            .get_mut(&inode)
            .expect("every name has an inode")
            .make_sector_unreadable(offset / BLOCK_U64);
    }

    /// Makes all reads fail, or work again.
    pub fn refuse_reads(&self, refuses: bool) {
        self.shared.state.lock().refuses_reads = refuses;
        self.shared.sectors.reset();
    }

    /// The length of a file. This does not count as a call to the disk.
    #[must_use]
    pub fn len_of(&self, path: &str) -> Option<u64> {
        let state = self.shared.state.lock();
        state.seen.get(path).map(|inode| state.inodes[inode].len)
    }

    /// The paths of all files. This does not count as a call to the disk.
    #[must_use]
    pub fn files(&self) -> Vec<String> {
        self.shared.state.lock().seen.keys().cloned().collect()
    }

    /// Begins a call: waits while the disk hangs, and fails while the power is off.
    fn enter(&self, call: &'static str, path: &str) -> Result<MutexGuard<'_, SimState>, DiskError> {
        let mut state = self.shared.state.lock();
        while state.hung && !holdfast_blocking::is_simulated() {
            self.shared.woken.wait(&mut state);
        }
        if state.off {
            return Err(DiskError::new(DiskErrorKind::Failed, call, path, "power is off"));
        }
        Ok(state)
    }

    /// As [`Self::enter`], for a call that changes something. Also injects the fault that is
    /// planned for this call, if there is one. A power cut is returned as `Some(error)` inside
    /// `Ok`, so that the caller can apply its change before it fails. Any other fault is an `Err`.
    fn enter_change(
        &self,
        call: &'static str,
        path: &str,
    ) -> Result<(MutexGuard<'_, SimState>, Option<DiskError>), DiskError> {
        let mut state = self.enter(call, path)?;
        let number = state.calls;
        state.calls += 1;
        state.add_to_digest(&[call.as_bytes(), path.as_bytes()]);
        let Some((at, fault)) = state.fault.filter(|(at, _)| *at == number) else {
            return Ok((state, None));
        };
        state.fault = None;
        let kind = match fault {
            InjectedFault::Exhausted => DiskErrorKind::Exhausted,
            InjectedFault::Full => DiskErrorKind::Full,
            InjectedFault::Fail | InjectedFault::PowerOff => DiskErrorKind::Failed,
        };
        let error = DiskError::new(kind, call, path, format!("planned mishap at call {at}"));
        match fault {
            InjectedFault::Fail | InjectedFault::Exhausted | InjectedFault::Full => Err(error),
            InjectedFault::PowerOff => {
                state.off = true;
                Ok((state, Some(error)))
            }
        }
    }

    fn file(&self, inode: u64, path: &str) -> Arc<dyn DiskFile> {
        let open = self.shared.open.clone();
        let file = SimFile { disk: self.clone(), inode, path: path.to_owned(), _open: open };
        Arc::new(Salvaged(file))
    }
}

/// A number below `bound`.
fn below(random: &dyn Random, bound: u64) -> u64 {
    random.next_u64() % bound
}

impl SimState {
    fn used(&self) -> u64 {
        self.inodes.values().map(Inode::allocated_bytes).sum()
    }

    fn lookup(&self, call: &'static str, path: &str) -> Result<u64, DiskError> {
        let found = self.seen.get(path).copied();
        found.ok_or_else(|| DiskError::new(DiskErrorKind::NotFound, call, path, "no such file"))
    }
}

impl Disk for SimDisk {
    fn name(&self) -> &str {
        "simulated disk"
    }

    fn local_path(&self) -> Option<&Path> {
        None
    }

    fn delay(&self) -> Delay {
        Delay(holdfast_blocking::is_simulated().then(|| Arc::new(self.clone()) as _))
    }

    fn open(&self, path: &str, _: Access) -> Result<Arc<dyn DiskFile>, DiskError> {
        let state = self.enter("open", path)?;
        let inode = state.lookup("open", path)?;
        if let Err(error) = state.check_inode("open", path, inode) {
            return Err(self.shared.sectors.not_opened(error, || !state.refuses_reads));
        }
        self.may_open(&state, "open", path)?;
        Ok(self.file(inode, path))
    }

    fn create(&self, path: &str, _: Access) -> Result<Arc<dyn DiskFile>, DiskError> {
        let (mut state, fault) = self.enter_change("create", path)?;
        let directory = directory_of(path);
        if !directory.is_empty() && !state.directories.contains(directory) {
            let message = "no such folder";
            return Err(DiskError::new(DiskErrorKind::NotFound, "create", path, message));
        }
        if state.seen.contains_key(path) {
            return Err(DiskError::new(DiskErrorKind::Exists, "create", path, "file exists"));
        }
        self.may_open(&state, "create", path)?;
        let inode = state.next_inode;
        state.next_inode += 1;
        state.inodes.insert(inode, Inode::default());
        state.seen.insert(path.to_owned(), inode);
        state.unsynced.push(NameChange::Create(path.to_owned(), inode));
        drop(state);
        fault.map_or_else(|| Ok(self.file(inode, path)), Err)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let (mut state, fault) = self.enter_change("rename", from)?;
        let inode = state.lookup("rename", from)?;
        state
            .check_inode("rename", from, inode)
            .map_err(|error| DiskError { kind: DiskErrorKind::Failed, ..error })?;
        state.add_to_digest(&[to.as_bytes()]);
        let change = NameChange::Rename(from.to_owned(), to.to_owned());
        change.apply(&mut state.seen);
        state.unsynced.push(change);
        fault.map_or(Ok(()), Err)
    }

    fn remove(&self, path: &str) -> Result<(), DiskError> {
        let (mut state, fault) = self.enter_change("remove", path)?;
        let inode = state.lookup("remove", path)?;
        state.check_inode("remove", path, inode)?;
        if state.kept.as_ref().is_some_and(|part| path.contains(part)) {
            return Err(DiskError::new(
                DiskErrorKind::Full,
                "remove",
                path,
                "no space left".to_owned(),
            ));
        }
        let change = NameChange::Remove(path.to_owned());
        change.apply(&mut state.seen);
        state.unsynced.push(change);
        // A file whose name was synced keeps its inode until the directory is synced, because a
        // crash may undo the removal.
        if !state.media.values().any(|other| *other == inode) {
            state.inodes.remove(&inode);
        }
        fault.map_or(Ok(()), Err)
    }

    fn list(&self, directory: &str) -> Result<Vec<String>, DiskError> {
        let state = self.enter("list", directory)?;
        if !directory.is_empty() && !state.directories.contains(directory) {
            let message = "no such folder";
            return Err(DiskError::new(DiskErrorKind::NotFound, "list", directory, message));
        }
        let mut names = BTreeSet::new();
        for path in state.seen.keys().chain(&state.directories) {
            if directory_of(path) == directory && !path.is_empty() {
                names.insert(path.rsplit('/').next().unwrap_or(path).to_owned());
            }
        }
        Ok(names.into_iter().collect())
    }

    /// Directories are durable at once, because drives rarely create one except when formatting.
    fn create_dir(&self, directory: &str) -> Result<(), DiskError> {
        let mut state = self.enter("create directory", directory)?;
        let mut at = directory;
        while !at.is_empty() {
            state.directories.insert(at.to_owned());
            at = directory_of(at);
        }
        Ok(())
    }

    fn sync_dir(&self, directory: &str) -> Result<(), DiskError> {
        let (mut state, fault) = self.enter_change("sync directory", directory)?;
        if let Some(error) = fault {
            return Err(error);
        }
        let state = &mut *state;
        let changes = std::mem::take(&mut state.unsynced);
        for change in changes {
            if change.touches(directory) {
                change.apply(&mut state.media);
            } else {
                state.unsynced.push(change);
            }
        }
        let named: BTreeSet<u64> =
            state.media.values().chain(state.seen.values()).copied().collect();
        state.inodes.retain(|inode, _| named.contains(inode));
        Ok(())
    }

    fn space(&self) -> Result<Space, DiskError> {
        let state = self.enter("statvfs", "")?;
        let free_bytes = state.capacity.saturating_sub(state.used());
        Ok(Space { capacity_bytes: state.capacity, free_bytes, free_inodes: None, file_system: 0 })
    }

    fn health(&self) -> DeviceHealth {
        self.shared.sectors.health()
    }

    fn io(&self) -> DriveIo {
        self.shared.traffic.counted()
    }
}
