//! [`RunStore`]: the runs of one drive as files: written, merged, swapped, and removed when nothing
//! needs them.
//!
//! Writing and merging take time and belong on I/O threads; swapping sets is quick. A new run answers
//! from the moment it is installed, and its inputs' files go once no kept manifest names them and no
//! reader holds them ([`RunStore::collect`]).

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use holdfast_types::DriveId;
use parking_lot::{Mutex, RwLock};

use crate::{
    device::{Disk, DiskError, discard},
    lsm::rot::RotRanges,
};

use super::{
    BlockCache, MergeIter, Merging, RUNS_FOLDER, ReadMode, Run, RunEnv, RunError, RunId, RunItem,
    RunMeta, RunSet, RunSizes, RunWriter, decoded::DecodedValues, set::Merge, sweep,
};

/// The runs of a drive.
pub struct RunStore {
    env: Arc<RunEnv>,
    /// It has an eighth of the memory for blocks.
    pub(crate) decoded: DecodedValues,
    set: RwLock<Arc<RunSet>>,
    /// How often the set changed.
    changes: AtomicU64,
    next: AtomicU64,
    /// Merged away, waiting to be removed.
    retired: Mutex<Vec<Arc<Run>>>,
}

impl RunStore {
    /// Opens the runs a manifest names (newest first) and removes the files that `is_named` by no
    /// kept manifest. `cache_bytes` bounds the blocks kept in memory.
    ///
    /// # Errors
    /// [`RunError::Disk`]. Rotten or missing runs are no error here: they refuse for their range.
    pub fn open(
        disk: Arc<dyn Disk>,
        drive: DriveId,
        metas: &[RunMeta],
        is_named: impl Fn(RunId) -> bool,
        cache_bytes: usize,
    ) -> Result<Self, RunError> {
        Self::open_sized(disk, drive, metas, is_named, (cache_bytes, RunSizes::default()))
    }

    /// As [`Self::open`], with sizes of one's own.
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
        disk.create_dir(RUNS_FOLDER)?;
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

    /// The sizes it goes by.
    #[must_use]
    pub fn sizes(&self) -> RunSizes {
        self.env.sizes
    }

    /// How often the set changed: who looked at it and found nothing to do need not look again.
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

    /// The runs as they are now.
    #[must_use]
    pub fn set(&self) -> Arc<RunSet> {
        Arc::clone(&self.set.read())
    }

    /// What rot hides, or makes void, from now on: answers pass by what is void.
    pub(crate) fn pass_by(&self, rot: &RotRanges) {
        self.change(|set| (set.rot() != rot).then(|| set.beside(Arc::new(rot.clone()))));
    }

    /// The number that the next run gets, or one below it.
    #[must_use]
    pub(crate) fn next_id(&self) -> RunId {
        RunId(self.next.load(Ordering::Acquire))
    }

    /// Writes `items`, which rise by key, as a run, durably, and reads it back from its medium. It does not answer before
    /// [`Self::install_newest`]. `None` when there are no items.
    ///
    /// # Errors
    /// [`RunError`]; nothing is left of the run then.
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

    /// The runs to merge next while nothing is under way; see [`RunSet::next_merge`].
    #[cfg(test)]
    pub(crate) fn next_merge(&self, known: &RotRanges) -> Option<(Vec<Arc<Run>>, bool)> {
        self.set().next_merge(known, self.env.sizes.fan_in, |_| false, |_| true)
    }

    /// Begins to merge adjoining runs of the set into one; see [`RunSet::next_merge`]. Rot that is `known`, durably, is
    /// left out. Nothing is done before the first step.
    #[must_use]
    pub(crate) fn begin_merge(
        &self,
        inputs: Vec<Arc<Run>>,
        reaches_oldest: bool,
        known: &RotRanges,
    ) -> Merging {
        let merge = if reaches_oldest { Merge::DropRemovals } else { Merge::KeepRemovals };
        let items = MergeIter::new(inputs.clone(), &[], None, merge, ReadMode::Waits);
        let items = items.around(Arc::new(known.clone()));
        Merging::new(self.env.clone(), inputs, self.take_id(), items)
    }

    /// Merges adjoining runs at once. `None` when nothing is left of them.
    ///
    /// # Errors
    /// [`RunError`]; nothing has changed then.
    pub fn merge(
        &self,
        inputs: &[Arc<Run>],
        reaches_oldest: bool,
        known: &RotRanges,
    ) -> Result<Option<Arc<Run>>, RunError> {
        let mut merging = self.begin_merge(inputs.to_vec(), reaches_oldest, known);
        while !merging.step(&self.set())? {}
        Ok(merging.merged().cloned())
    }

    fn take_id(&self) -> RunId {
        RunId(self.next.fetch_add(1, Ordering::AcqRel))
    }

    /// Lets `run` answer, before all others.
    pub(crate) fn install_newest(&self, run: Arc<Run>) {
        self.change(|set| Some(set.with_newest(run)));
    }

    /// Puts `merged` in the place of `inputs`. `false`, and nothing changed, when they are no longer
    /// side by side in the set.
    #[must_use]
    pub(crate) fn install_merged(&self, inputs: &[Arc<Run>], merged: Option<Arc<Run>>) -> bool {
        let is_done = self.change(|set| set.with_merged(inputs, merged));
        if is_done {
            tracing::debug!(rare_path = "merge", "merged sorted runs");
            self.retired.lock().extend(inputs.iter().cloned());
        }
        is_done
    }

    /// Removes the files of merged runs that `is_named` by no kept manifest and that no reader holds.
    /// Call it after a manifest was stored. Returns how many wait on.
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

    /// Bytes in memory: fences, filters, cached blocks.
    #[must_use]
    pub fn resident_bytes(&self) -> usize {
        let runs: usize = self.set().runs().iter().map(|run| run.resident_bytes()).sum();
        runs + self.env.cache.bytes()
    }
}

/// The highest number of a run file there is.
fn highest_file(disk: &dyn Disk) -> Result<Option<RunId>, DiskError> {
    let names = disk.list(RUNS_FOLDER)?;
    let number = |name: &String| u64::from_str_radix(name.strip_suffix(".run")?, 16).ok();
    Ok(names.iter().filter_map(number).max().map(RunId))
}
