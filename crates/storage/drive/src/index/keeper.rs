//! [`IndexKeeper`]: manages one drive's index (a disposable copy of some keys of the sorted runs),
//! and decides whether scans may use it.
//!
//! An index's *certificate* is the log position up to which the index is complete. The index
//! becomes *trusted* when it is opened with a certificate at or after the manifest's log position,
//! or when it has been rebuilt from the runs. It stops being trusted after any [`IndexError`], if a
//! sample differs from the runs, or if it may contain void records. While no index is trusted, the
//! runs serve all scans.
//!
//! A checkpoint makes its run durable, *feeds* it to the index ([`IndexKeeper::apply`]), stores the
//! manifest, and then drops the memtable. The index is therefore never behind the runs that serve
//! lookups. After a crash it can be ahead of the manifest, but replay puts the same keys into the
//! memtable, which takes precedence.
//!
//! Checkpoints do not wait while the index is opened or rebuilt. Their runs are queued, and are fed
//! to the index before it is trusted.

use std::{
    path::PathBuf,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use holdfast_trace::Counter;
use holdfast_types::Lsn;
use parking_lot::{Mutex, RwLock};

use crate::lsm::{
    corruption::CorruptRanges,
    runs::{
        Merge, MergeIter, ReadMode, Run, RunContent, RunCursor, RunError, RunItem, RunSet, RunStore,
    },
};

use super::{
    IndexError, IndexScanPage, IndexValue, MemoryIndex, MemoryMedium, MetaIndex, SledIndex,
    sample::{SAMPLE_RECORDS, Sampler, Stretch, disagreement},
    sled::with_idle_timeout,
    span::{self, SPANS},
};

/// The number of items that are fed between two progress reports.
const PROGRESS_ITEMS: usize = 256;

/// Where the index is stored.
#[derive(Clone, Debug)]
pub enum IndexBackend {
    /// There is no index, and the runs serve all scans.
    Off,
    /// In sled, in the drive's directory.
    Sled {
        /// The drive's directory.
        root: PathBuf,
        /// How long sled may make no progress.
        timeout: Duration,
    },
    /// In memory, for simulations.
    Memory(MemoryMedium),
}

impl IndexBackend {
    fn open(&self) -> Result<Arc<dyn MetaIndex>, IndexError> {
        Ok(match self {
            Self::Off => return Err(IndexError::Mismatch { what: "it is off".to_owned() }),
            Self::Sled { root, timeout } => Arc::new(SledIndex::open(root, *timeout)?),
            Self::Memory(medium) => Arc::new(MemoryIndex::open(medium)?),
        })
    }

    fn create(&self) -> Result<Arc<dyn MetaIndex>, IndexError> {
        Ok(match self {
            Self::Off => return Err(IndexError::Mismatch { what: "it is off".to_owned() }),
            Self::Sled { root, timeout } => {
                let root = root.clone();
                with_idle_timeout("sled-create", *timeout, move |_| SledIndex::create(&root))
                    .map(Arc::new)?
            }
            Self::Memory(medium) => Arc::new(MemoryIndex::create(medium)),
        })
    }

    /// Runs `work` on the index. sled can hang, so it gets a separate thread and a timeout.
    fn work(
        &self,
        name: &str,
        work: impl FnOnce(&AtomicU64) -> Result<(), IndexError> + Send + 'static,
    ) -> Result<(), IndexError> {
        match self {
            Self::Sled { timeout, .. } => with_idle_timeout(name, *timeout, work),
            Self::Off | Self::Memory(_) => work(&AtomicU64::new(0)),
        }
    }
}

/// The runs that checkpoints write while the index is opened or rebuilt, with their log positions.
struct LateRuns {
    /// The queued runs, oldest first. `None` if no index is being opened or rebuilt.
    awaited: Option<Vec<(Arc<Run>, Lsn)>>,
    /// The newest run. Each rebuild queues it first, because the run set might still lack it.
    last: Option<(Weak<Run>, Lsn)>,
}

/// Keys and values of a page, and whether more follow.
pub type Listed = (Vec<(Bytes, Bytes)>, bool);

/// The index of one drive.
pub struct IndexKeeper {
    backend: IndexBackend,
    trusted: RwLock<Option<Arc<dyn MetaIndex>>>,
    wants_rebuild: AtomicBool,
    /// Locked while the trusted index is fed or compared with the runs.
    feeding: Mutex<Sampler>,
    /// Locked while a run is queued and while an index becomes trusted, so that no run is missed.
    late: Mutex<LateRuns>,
    /// The number of times that the index was discarded because of an error.
    faults: AtomicU64,
}

impl IndexKeeper {
    /// Creates a keeper without a trusted index. Call [`Self::open`] or [`Self::rebuild`] next.
    #[must_use]
    pub fn new(backend: IndexBackend) -> Self {
        let is_kept = !matches!(backend, IndexBackend::Off);
        Self {
            backend,
            trusted: RwLock::new(None),
            wants_rebuild: AtomicBool::new(is_kept),
            feeding: Mutex::default(),
            late: Mutex::new(LateRuns { awaited: is_kept.then(Vec::new), last: None }),
            faults: AtomicU64::new(0),
        }
    }

    /// The index, if it is trusted.
    #[must_use]
    pub fn trusted(&self) -> Option<Arc<dyn MetaIndex>> {
        self.trusted.read().clone()
    }

    /// Whether the index needs a rebuild, which the caller runs on an I/O thread.
    #[must_use]
    pub(crate) fn wants_rebuild(&self) -> bool {
        self.wants_rebuild.load(Ordering::Acquire)
    }

    /// Opens and verifies the stored index, which reads all of it, and feeds it the queued runs.
    /// `position` is the last log position of the manifest's runs. Returns `false` if the index
    /// cannot be used, for example because it is missing, damaged or behind `position`. It then
    /// needs a rebuild, unless the backend is off.
    pub fn open(&self, position: Lsn) -> bool {
        let opened = self.backend.open().and_then(|index| match index.certified() {
            Some(certified) if certified >= position => {
                if !index.scan(&[], Some(SPANS[0].start), 1)?.items.is_empty() {
                    let what = "it has object entries, as those of older releases may".to_owned();
                    return Err(IndexError::Mismatch { what });
                }
                self.catch_up(index)
            }
            certified => Err(IndexError::Mismatch {
                what: format!("certified {certified:?}, but the runs reach {position:?}"),
            }),
        });
        let Err(error) = opened else { return true };
        self.late.lock().awaited = None;
        let fresh = position == Lsn::default();
        if self.wants_rebuild() && !fresh {
            tracing::warn!(%error, "rebuilding the index from the sorted runs");
        }
        false
    }

    /// Feeds the queued runs to an index, and trusts it as soon as the queue is empty.
    fn catch_up(&self, index: Arc<dyn MetaIndex>) -> Result<(), IndexError> {
        loop {
            let runs = {
                let mut late = self.late.lock();
                let runs = late.awaited.as_mut().map(std::mem::take).unwrap_or_default();
                if runs.is_empty() {
                    late.awaited = None;
                    self.trust(index);
                    return Ok(());
                }
                runs
            };
            for (run, position) in runs {
                self.feed_run(&index, run, position)?;
            }
        }
    }

    fn trust(&self, index: Arc<dyn MetaIndex>) {
        *self.trusted.write() = Some(index);
        self.wants_rebuild.store(false, Ordering::Release);
    }

    /// The number of times since the drive was opened that the index was discarded, because it
    /// failed or differed from the runs.
    #[must_use]
    pub fn faults(&self) -> u64 {
        self.faults.load(Ordering::Relaxed)
    }

    /// Discards the index because of `error`, and requests a rebuild.
    pub fn distrust(&self, error: &IndexError) {
        let Some(index) = self.trusted.write().take() else { return };
        self.faults.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(%error, "the index was discarded; lookups use the sorted runs while it is \
                                rebuilt");
        self.wants_rebuild.store(true, Ordering::Release);
        self.close(index);
    }

    /// Discards the index because it may contain void records, and requests a rebuild. Returns
    /// `false` if no index was trusted.
    pub(crate) fn discard_for_rebuild(&self) -> bool {
        let Some(index) = self.trusted.write().take() else { return false };
        self.wants_rebuild.store(true, Ordering::Release);
        self.close(index);
        true
    }

    fn close(&self, index: Arc<dyn MetaIndex>) {
        if matches!(self.backend, IndexBackend::Sled { .. }) {
            // Closing a corrupt sled database can hang, so it gets a thread of its own.
            drop(holdfast_blocking::Thread::spawn("sled-close", async move { drop(index) }));
        }
    }

    /// Feeds a durable run to the index, and certifies the run's last log `position`. While the
    /// index is being opened or rebuilt, this queues the run instead. A failure discards the index,
    /// and is not reported to the caller.
    pub fn apply(&self, run: &Arc<Run>, position: Lsn) {
        if matches!(self.backend, IndexBackend::Off) {
            return;
        }
        let _feeding = self.feeding.lock();
        let trusted = {
            let mut late = self.late.lock();
            late.last = Some((Arc::downgrade(run), position));
            if let Some(awaited) = &mut late.awaited {
                awaited.push((Arc::clone(run), position));
            }
            self.trusted()
        };
        let Some(index) = trusted else { return };
        if let Err(error) = self.feed_run(&index, Arc::clone(run), position) {
            self.distrust(&error);
        }
    }

    fn feed_run(
        &self,
        index: &Arc<dyn MetaIndex>,
        run: Arc<Run>,
        position: Lsn,
    ) -> Result<(), IndexError> {
        let index = Arc::clone(index);
        self.backend.work("sled-apply", move |progress| {
            for span in SPANS {
                let (run, end) = (Arc::clone(&run), Some(span.end));
                let mut cursor = RunCursor::new(run, span.start, end, false, ReadMode::Waits);
                feed(&*index, || cursor.next_item(), progress)?;
            }
            index.certify(position)
        })
    }

    /// Rebuilds the index from the runs while the drive keeps serving, and then trusts it. Returns
    /// `false` if that failed, in which case the runs continue to serve all scans.
    pub fn rebuild(&self, store: &Arc<RunStore>) -> bool {
        if matches!(self.backend, IndexBackend::Off) {
            return false;
        }
        let built = self.build(store);
        if let Err(error) = &built {
            self.late.lock().awaited = None;
            tracing::warn!(%error, "the index could not be built; lookups use the sorted runs");
        }
        built.is_ok()
    }

    fn build(&self, store: &Arc<RunStore>) -> Result<(), IndexError> {
        {
            // Start queueing before the run set is read, so that no run falls between the two.
            let mut late = self.late.lock();
            let last = late.last.as_ref().and_then(|(run, lsn)| Some((run.upgrade()?, *lsn)));
            late.awaited = Some(last.into_iter().collect());
        }
        let index = self.backend.create()?;
        let set = store.set();
        let target = Arc::clone(&index);
        self.backend.work("sled-rebuild", move |progress| {
            feed_all(&*target, &set, progress)?;
            target.certify(reach(&set))
        })?;
        self.catch_up(index)
    }

    /// Compares the next sample of the index with the runs, and discards the index if they differ.
    /// It skips key ranges that overlap the corrupt ranges in `hidden`. Checkpoints and merges call
    /// this on their I/O thread.
    pub fn sample(&self, store: &RunStore, hidden: &CorruptRanges) {
        let mut sampler = self.feeding.lock();
        let Some(index) = self.trusted() else { return };
        let set = store.set();
        // After a crash, the index can be ahead of the runs until the next checkpoint.
        if index.certified() != Some(reach(&set)) {
            return;
        }
        // A span is one of the key ranges that the index holds. If a whole span fits into the
        // sample or is skipped, continue with the next span.
        for _ in 0..=SPANS.len() {
            let stretch = sampler.stretch();
            let at_start = sampler.is_at_start();
            match self.compare(&index, &set, &stretch, hidden) {
                Ok(Some(last)) => return sampler.advance(Some(&last)),
                Ok(None) => sampler.advance(None),
                Err(error) => return self.distrust(&error),
            }
            if !at_start {
                return;
            }
        }
    }

    /// Compares the index with the runs for up to [`SAMPLE_RECORDS`] records of the key range
    /// `stretch`. Returns the last key compared, or `None` if the range has no more keys or had to
    /// be skipped.
    fn compare(
        &self,
        index: &Arc<dyn MetaIndex>,
        set: &RunSet,
        stretch: &Stretch,
        hidden: &CorruptRanges,
    ) -> Result<Option<Bytes>, IndexError> {
        let passed =
            |corruption: &CorruptRanges| corruption.touches(&stretch.start, Some(stretch.end));
        if passed(hidden) || passed(set.corruption()) {
            return Ok(None);
        }
        let shown = Arc::new(Mutex::new(IndexScanPage::default()));
        let (target, index, at) = (Arc::clone(&shown), Arc::clone(index), stretch.clone());
        self.backend.work("sled-sample", move |_| {
            *target.lock() = index.scan(&at.start, Some(at.end), SAMPLE_RECORDS)?;
            Ok(())
        })?;
        let shown = std::mem::take(&mut *shown.lock());
        let mut items = set.iter(&stretch.start, Some(stretch.end));
        // An unreadable run says nothing about the index. Lookups and the scrub report it.
        let Ok((runs, more)) = crate::lsm::runs::set::page(&mut items, SAMPLE_RECORDS) else {
            return Ok(None);
        };
        if let Some(key) = disagreement(&shown, (&runs, more)) {
            let what = format!("the sorted runs disagree about {}", key.escape_ascii());
            return Err(IndexError::Mismatch { what });
        }
        let last = runs.last().map(|item| item.key.clone());
        Ok(last.filter(|_| more))
    }

    /// Returns up to `limit` keys and values from `start` (inclusive) to `end` (exclusive), and
    /// whether more follow. `None` means that the caller must scan the runs instead, because the
    /// index does not cover the whole range, is not trusted, or has just failed.
    ///
    /// # Errors
    /// If a large value cannot be read from the runs.
    pub fn scan(
        &self,
        runs: &RunSet,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<Option<Listed>, RunError> {
        // In a corrupt range, the index may contain void records.
        let holds = span::holds_range(start, end) && !runs.corruption().touches(start, end);
        let Some(index) = self.trusted().filter(|_| holds) else { return Ok(None) };
        let page = match index.scan(start, end, limit) {
            Ok(page) => page,
            Err(error) => {
                self.distrust(&error);
                return Ok(None);
            }
        };
        Counter::EntriesRead.count(page.items.len());
        let mut found = Vec::with_capacity(page.items.len());
        for (key, held) in page.items {
            debug_assert!(span::holds(&key), "the index returns only keys in its span");
            let value = match held {
                IndexValue::Value { bytes, .. } => Some(bytes),
                IndexValue::InRuns { .. } => {
                    runs.get(&key, ReadMode::Waits)?.and_then(RunItem::into_value)
                }
            };
            found.extend(value.map(|value| (key, value)));
        }
        Ok(Some((found, page.more)))
    }
}

impl std::fmt::Debug for IndexKeeper {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let trusted = self.trusted().is_some();
        write!(f, "IndexKeeper({:?}, trusted: {trusted})", self.backend)
    }
}

/// The last position that runs cover.
fn reach(set: &RunSet) -> Lsn {
    set.runs().iter().map(|run| run.meta().lsn_max).max().unwrap_or_default()
}

/// Feeds the merged content of all runs to the index, except for the recorded corrupt ranges.
/// Skipping them is safe, because scans of a corrupt range do not use the index. The index is
/// rebuilt before the drive forgets such a range.
fn feed_all(index: &dyn MetaIndex, set: &RunSet, progress: &AtomicU64) -> Result<(), IndexError> {
    let corruption = Arc::new(set.corruption().clone());
    for span in SPANS {
        let (runs, merge) = (set.runs().to_vec(), Merge::DropRemovals);
        let items = MergeIter::new(runs, span.start, Some(span.end), merge, ReadMode::Waits);
        let mut items = items.skipping_corrupt(Arc::clone(&corruption));
        feed(index, || items.next_item(), progress)?;
    }
    Ok(())
}

/// Applies the values and removals that `next` yields to the index.
fn feed(
    index: &dyn MetaIndex,
    mut next: impl FnMut() -> Result<Option<RunItem>, RunError>,
    progress: &AtomicU64,
) -> Result<(), IndexError> {
    let mut fed = 0_usize;
    loop {
        let item = next().map_err(|error| IndexError::Failed { what: error.to_string() })?;
        let Some(item) = item else { return Ok(()) };
        fed += 1;
        if fed.is_multiple_of(PROGRESS_ITEMS) {
            progress.fetch_add(1, Ordering::Relaxed);
        }
        assert!(span::holds(&item.key), "only keys in the index's span are added to it");
        match &item.content {
            RunContent::Value { bytes, .. } => index.put(&item.key, item.lsn, bytes)?,
            RunContent::Removed => index.remove(&item.key, item.lsn)?,
        }
    }
}
