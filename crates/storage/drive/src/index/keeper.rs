//! [`IndexKeeper`]: one drive's index over its runs: opened, fed, distrusted and built anew, while the
//! runs answer.
//!
//! ```text
//!            open: certified at or beyond the manifest
//!  Untrusted ------------------------------------------> Trusted
//!      ^  \___ rebuild: all runs, then what came since __^   |
//!      |___ any IndexError, or a sample that disagrees _____|
//! ```
//!
//! Order of a checkpoint: run durable -> [`IndexKeeper::apply`] -> manifest -> memtable dropped. So the
//! index is never behind the runs that answer, and what it is ahead of the manifest after a crash the
//! log's tail covers again. While an index is opened or built, however long that takes, no checkpoint waits for it: the runs that
//! come are kept, and fed before the index is trusted.

use std::{
    path::PathBuf,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use holdfast_types::Lsn;
use parking_lot::{Mutex, RwLock};

use crate::lsm::{
    rot::RotRanges,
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

/// Items between two signs of progress.
const PROGRESS_ITEMS: usize = 256;

/// What the index is kept in.
#[derive(Clone, Debug)]
pub enum IndexBackend {
    /// No index: the runs alone answer.
    Off,
    /// sled, in the drive's folder.
    Sled {
        /// The drive's folder.
        root: PathBuf,
        /// How long sled may make no progress.
        timeout: Duration,
    },
    /// The in-memory twin, for simulations.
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

    /// Runs `work` where a hang does no harm: sled on a thread of its own, the twin right here.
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

/// Runs that an index lacks while it is opened or built, and the position that each reaches.
struct LateRuns {
    /// In order; none are gathered when nobody is going to feed them.
    awaited: Option<Vec<(Arc<Run>, Lsn)>>,
    /// The last that came: it may not answer yet, so that who goes over the runs misses it.
    last: Option<(Weak<Run>, Lsn)>,
}

/// Keys and values of a page, and whether more follow.
pub type Listed = (Vec<(Bytes, Bytes)>, bool);

/// The index of one drive.
pub struct IndexKeeper {
    backend: IndexBackend,
    trusted: RwLock<Option<Arc<dyn MetaIndex>>>,
    wants_rebuild: AtomicBool,
    /// Held by whoever feeds the trusted index, or compares it with the runs.
    feeding: Mutex<Sampler>,
    /// Held when it is decided whether a run is fed to the trusted index, or by whoever is to be trusted next.
    late: Mutex<LateRuns>,
    /// How often it was set aside.
    faults: AtomicU64,
}

impl IndexKeeper {
    /// A keeper that trusts nothing yet: [`Self::open`] or [`Self::rebuild`] follow.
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

    /// The index, when its answers count.
    #[must_use]
    pub fn trusted(&self) -> Option<Arc<dyn MetaIndex>> {
        self.trusted.read().clone()
    }

    /// Whether a rebuild should be run on an I/O thread: the drive is reindexing.
    #[must_use]
    pub(crate) fn wants_rebuild(&self) -> bool {
        self.wants_rebuild.load(Ordering::Acquire)
    }

    /// Opens the index there is, and feeds it what came since this keeper was made. `false`, and [`Self::wants_rebuild`], when
    /// it is not whole or lies behind `position`, up to which the manifest's runs reached then. Takes as long as reading it.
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

    /// Feeds an index what came while it was opened or built, and trusts it as soon as it lacks nothing.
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

    /// How often the index was set aside since the drive was opened: it failed, or said something else
    /// than the runs.
    #[must_use]
    pub fn faults(&self) -> u64 {
        self.faults.load(Ordering::Relaxed)
    }

    /// Stops asking the index, because of `error`; a rebuild is wanted.
    pub fn distrust(&self, error: &IndexError) {
        let Some(index) = self.trusted.write().take() else { return };
        self.faults.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(%error, "the index was discarded; lookups use the sorted runs while it is \
                                rebuilt");
        self.wants_rebuild.store(true, Ordering::Release);
        self.close(index);
    }

    /// Stops asking the index, for it may hold what is void, and wants it built anew from the runs. `false` when
    /// there is none.
    pub(crate) fn begin_anew(&self) -> bool {
        let Some(index) = self.trusted.write().take() else { return false };
        self.wants_rebuild.store(true, Ordering::Release);
        self.close(index);
        true
    }

    fn close(&self, index: Arc<dyn MetaIndex>) {
        if matches!(self.backend, IndexBackend::Sled { .. }) {
            // Closing a sled that met rot may hang: not on a thread that anybody needs.
            drop(holdfast_blocking::Thread::spawn("sled-close", async move { drop(index) }));
        }
    }

    /// Feeds a durable run into the index and certifies `position`, the last it covers; whoever opens or builds one feeds it
    /// there. Failures are the index's, never the caller's.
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

    /// Builds the index anew from the runs, beside the running drive, and trusts it. `false` when it could not be done; the
    /// runs go on answering.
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
            // From here on whatever comes is fed at the end; before the runs are looked at.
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

    /// Compares the next stretch of what the index holds with what the runs say of it, and distrusts an
    /// index that says something else: for merges and checkpoints, on I/O threads. What is `hidden` by
    /// rot is passed by.
    pub fn sample(&self, store: &RunStore, hidden: &RotRanges) {
        let mut sampler = self.feeding.lock();
        let Some(index) = self.trusted() else { return };
        let set = store.set();
        // After a crash the index may be ahead of the runs, by what the next checkpoint covers again.
        if index.certified() != Some(reach(&set)) {
            return;
        }
        // One round: from where the last sample ended to there again, at most.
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

    /// Compares one stretch; its last key, or `None` when nothing is behind it.
    fn compare(
        &self,
        index: &Arc<dyn MetaIndex>,
        set: &RunSet,
        stretch: &Stretch,
        hidden: &RotRanges,
    ) -> Result<Option<Bytes>, IndexError> {
        let passed = |rot: &RotRanges| rot.touches(&stretch.start, Some(stretch.end));
        if passed(hidden) || passed(set.rot()) {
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
        // Rot is met and recorded by whoever answers from it; nothing is said of the index by it.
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

    /// What is held from `start` (inclusive) to `end` (exclusive), at most `limit` keys, and whether
    /// more follow. `None` when the runs are to be asked: the index does not hold all of the range, is not
    /// trusted, or has just failed.
    ///
    /// # Errors
    /// [`RunError`], from the runs, which have the long values.
    pub fn scan(
        &self,
        runs: &RunSet,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<Option<Listed>, RunError> {
        // The index may hold what is void: there the runs alone answer.
        let holds = span::holds_range(start, end) && !runs.rot().touches(start, end);
        let Some(index) = self.trusted().filter(|_| holds) else { return Ok(None) };
        let page = match index.scan(start, end, limit) {
            Ok(page) => page,
            Err(error) => {
                self.distrust(&error);
                return Ok(None);
            }
        };
        let mut found = Vec::with_capacity(page.items.len());
        for (key, held) in page.items {
            debug_assert!(span::holds(&key), "what was not fed is not there");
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

/// Feeds what the runs hold together of what the index is to hold. It goes round rot on record: the index is not asked
/// there, and is built anew before a range leaves the record.
fn feed_all(index: &dyn MetaIndex, set: &RunSet, progress: &AtomicU64) -> Result<(), IndexError> {
    let rot = Arc::new(set.rot().clone());
    for span in SPANS {
        let (runs, merge) = (set.runs().to_vec(), Merge::DropRemovals);
        let items = MergeIter::new(runs, span.start, Some(span.end), merge, ReadMode::Waits);
        let mut items = items.around(Arc::clone(&rot));
        feed(index, || items.next_item(), progress)?;
    }
    Ok(())
}

/// Puts and removes what `next` yields.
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
        assert!(span::holds(&item.key), "an index is fed what it is to hold");
        match &item.content {
            RunContent::Value { bytes, .. } => index.put(&item.key, item.lsn, bytes)?,
            RunContent::Removed => index.remove(&item.key, item.lsn)?,
        }
    }
}
