//! [`RunStore`]: writes, merges, swaps and removes the run files of one drive.
//!
//! Writing and merging are slow and belong on I/O threads, while swapping the set of runs is quick.
//! A new run serves reads as soon as it is added to that set. The input files of a finished merge
//! are removed once neither of the drive's two retained manifests refers to them and no reader
//! holds them ([`RunStore::collect`]).

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use holdfast_types::DriveId;
use parking_lot::{Mutex, RwLock};

use crate::{
    device::{Disk, DiskError, discard},
    lsm::corruption::CorruptRanges,
};

use super::{
    BlockCache, MergeIter, Merging, RUNS_DIRECTORY, ReadMode, Run, RunEnv, RunError, RunId,
    RunItem, RunMeta, RunSet, RunSizes, RunWriter, decoded::DecodedValues, set::Merge, sweep,
};

/// The runs of a drive.
pub struct RunStore {
    env: Arc<RunEnv>,
    /// The cache of long values in decoded form. It gets an eighth of the memory for caches.
    pub(crate) decoded: DecodedValues,
    set: RwLock<Arc<RunSet>>,
    /// The number of times that the set has changed.
    changes: AtomicU64,
    next: AtomicU64,
    /// The inputs of finished merges, whose files are waiting to be removed.
    retired: Mutex<Vec<Arc<Run>>>,
}

impl RunStore {
    /// Opens the runs that a manifest lists, newest first, and removes all other run files unless
    /// `is_named` says that a retained manifest refers to them. `cache_bytes` limits the caches.
    ///
    /// # Errors
    /// [`RunError::Disk`]. A corrupt or missing run still opens, and reports its range as corrupt.
    pub fn open(
        disk: Arc<dyn Disk>,
        drive: DriveId,
        metas: &[RunMeta],
        is_named: impl Fn(RunId) -> bool,
        cache_bytes: usize,
    ) -> Result<Self, RunError> {
        Self::open_sized(disk, drive, metas, is_named, (cache_bytes, RunSizes::default()))
    }

    /// As [`Self::open`], with custom sizes.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub(crate) fn open_sized(
        disk: Arc<dyn Disk>,
        drive: DriveId,
        metas: &[RunMeta],
        is_named: impl Fn(RunId) -> bool,
        (cache_bytes, sizes): (usize, RunSizes),
    ) -> Result<Self, RunError> {
        disk.create_dir(RUNS_DIRECTORY)?;
        let named = metas.iter().map(|meta| meta.id).max();
        let swept = sweep(&*disk, |id| is_named(id) || metas.iter().any(|meta| meta.id == id))?;
        let found = highest_file(&*disk)?;
        let last = [named, swept.into_iter().max(), found].into_iter().flatten().max();
        let decoded = DecodedValues::new(cache_bytes / 8, sizes.block_bytes);
        let cache = BlockCache::new(cache_bytes - cache_bytes / 8);
        let env = Arc::new(RunEnv { disk, drive, cache, sizes });
        let mut runs = Vec::with_capacity(metas.len());
        for meta in metas {
            let run = Run::open(env.clone(), meta.clone())?;
            if !run.is_readable() {
                tracing::error!(%drive, run = meta.id.0, "a sorted run is lost; this drive no \
                     longer knows its keys");
            }
            runs.push(Arc::new(run));
        }
        Ok(Self {
            env,
            decoded,
            set: RwLock::new(Arc::new(RunSet::new(runs))),
            changes: AtomicU64::new(0),
            next: AtomicU64::new(last.map_or(1, |id| id.0 + 1)),
            retired: Mutex::default(),
        })
    }

    /// The sizes that the store uses.
    #[must_use]
    pub fn sizes(&self) -> RunSizes {
        self.env.sizes
    }

    /// A counter of the set's changes. A caller that found nothing to do can wait until it changes.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    fn change(&self, next: impl FnOnce(&RunSet) -> Option<RunSet>) -> bool {
        let mut set = self.set.write();
        let Some(next) = next(&set) else { return false };
        *set = Arc::new(next);
        self.changes.fetch_add(1, Ordering::AcqRel);
        true
    }

    /// The current set of runs.
    #[must_use]
    pub fn set(&self) -> Arc<RunSet> {
        Arc::clone(&self.set.read())
    }

    /// Sets the corrupt ranges, so that reads skip void items from now on.
    pub(crate) fn set_corrupt_ranges(&self, corruption: &CorruptRanges) {
        self.change(|set| {
            (set.corruption() != corruption)
                .then(|| set.with_corrupt_ranges(Arc::new(corruption.clone())))
        });
    }

    /// A lower bound on the numbers of all runs that are started from now on.
    #[must_use]
    pub(crate) fn next_id(&self) -> RunId {
        RunId(self.next.load(Ordering::Acquire))
    }

    /// Durably writes `items`, which must be in key order, as a run, and reads it back from the
    /// medium. The run serves no reads before `install_newest`. Returns `None` if there are no
    /// items.
    ///
    /// # Errors
    /// [`RunError`]. The run's file is removed then.
    pub fn write(
        &self,
        items: impl IntoIterator<Item = RunItem>,
        items_max: u64,
    ) -> Result<Option<Arc<Run>>, RunError> {
        let id = self.take_id();
        let written = self.try_write(id, items, items_max);
        if written.is_err() {
            self.env.discard(id);
        }
        written
    }

    fn try_write(
        &self,
        id: RunId,
        items: impl IntoIterator<Item = RunItem>,
        items_max: u64,
    ) -> Result<Option<Arc<Run>>, RunError> {
        let mut writer = RunWriter::create(self.env.clone(), id, items_max)?;
        for item in items {
            writer.add(&item)?;
        }
        let Some(meta) = writer.finish()? else { return Ok(None) };
        let run = Run::open(self.env.clone(), meta)?;
        run.verify()?;
        Ok(Some(Arc::new(run)))
    }

    /// The runs to merge next if no merge is in progress; see [`RunSet::next_merge`].
    #[cfg(test)]
    pub(crate) fn next_merge(&self, known: &CorruptRanges) -> Option<(Vec<Arc<Run>>, bool)> {
        self.set().next_merge(known, self.env.sizes.fan_in, |_| false, |_| true)
    }

    /// Plans the merge of adjoining runs into one; see [`RunSet::next_merge`]. Corrupt blocks
    /// within the `known` ranges are left out, so those ranges must be recorded durably. No I/O is
    /// done before the merge's first step.
    #[must_use]
    pub(crate) fn begin_merge(
        &self,
        inputs: Vec<Arc<Run>>,
        reaches_oldest: bool,
        known: &CorruptRanges,
    ) -> Merging {
        let merge = if reaches_oldest { Merge::DropRemovals } else { Merge::KeepRemovals };
        let items = MergeIter::new(inputs.clone(), &[], None, merge, ReadMode::Waits);
        let items = items.skipping_corrupt(Arc::new(known.clone()));
        Merging::new(self.env.clone(), inputs, self.take_id(), items)
    }

    /// Merges adjoining runs in one call. Returns `None` if no item is left.
    ///
    /// # Errors
    /// [`RunError`]; nothing has changed then.
    pub fn merge(
        &self,
        inputs: &[Arc<Run>],
        reaches_oldest: bool,
        known: &CorruptRanges,
    ) -> Result<Option<Arc<Run>>, RunError> {
        let mut merging = self.begin_merge(inputs.to_vec(), reaches_oldest, known);
        while !merging.step(&self.set())? {}
        Ok(merging.merged().cloned())
    }

    fn take_id(&self) -> RunId {
        RunId(self.next.fetch_add(1, Ordering::AcqRel))
    }

    /// Adds `run` to the set as its newest run.
    pub(crate) fn install_newest(&self, run: Arc<Run>) {
        self.change(|set| Some(set.with_newest(run)));
    }

    /// Replaces `inputs` with `merged`. Returns `false`, and changes nothing, if the inputs do not
    /// adjoin in the current set.
    #[must_use]
    pub(crate) fn install_merged(&self, inputs: &[Arc<Run>], merged: Option<Arc<Run>>) -> bool {
        let is_done = self.change(|set| set.with_merged(inputs, merged));
        if is_done {
            tracing::debug!(rare_path = "merge", "merged sorted runs");
            self.retired.lock().extend(inputs.iter().cloned());
        }
        is_done
    }

    /// Removes the input files of finished merges, unless a reader holds them or `is_named` says
    /// that a retained manifest refers to them. Call it after storing a manifest. Returns the
    /// number of files that are still waiting to be removed.
    ///
    /// # Errors
    /// When the device fails; the files are swept at the next open.
    pub fn collect(&self, is_named: impl Fn(RunId) -> bool) -> Result<usize, DiskError> {
        let mut retired = self.retired.lock();
        let all = std::mem::take(&mut *retired);
        let mut removed = Ok(());
        for run in all {
            let id = run.meta().id;
            let free = Arc::strong_count(&run) == 1 && !is_named(id);
            if removed.is_err() || !free {
                retired.push(run);
                continue;
            }
            drop(run);
            self.env.cache.forget(id);
            removed = discard(&*self.env.disk, &id.path());
        }
        removed.map(|()| retired.len())
    }

    /// The memory of the runs' block indexes (`separators`), Bloom filters and cached blocks, in
    /// bytes.
    #[must_use]
    pub fn resident_bytes(&self) -> usize {
        let runs: usize = self.set().runs().iter().map(|run| run.resident_bytes()).sum();
        runs + self.env.cache.bytes()
    }
}

/// The highest number among the run files.
fn highest_file(disk: &dyn Disk) -> Result<Option<RunId>, DiskError> {
    let names = disk.list(RUNS_DIRECTORY)?;
    let number = |name: &String| u64::from_str_radix(name.strip_suffix(".run")?, 16).ok();
    Ok(names.iter().filter_map(number).max().map(RunId))
}
