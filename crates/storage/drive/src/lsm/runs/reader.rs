//! [`Run`]: one open run, and [`RunCursor`] over its items.
//!
//! A block's *separator* is the lower bound of its keys. A run's *frame* is its separators, its
//! Bloom filter and its footer. A *removal* is the record of a deleted key, which hides the key's
//! values in older runs. A *probe* is the hash of a key for the filter. `spare` describes the
//! second *copies* that some runs have.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::{
    device::{Access, DiskError, DiskErrorKind, DiskFile},
    lsm::corruption::CorruptRanges,
};

use super::{
    CorruptBlockRange, ReadMode, RunEnv, RunError, RunItem, RunMeta,
    filter::{Filter, Probe},
    format::{BlockItems, CHECKSUM_BYTES, FOOTER_BYTES, Footer, RunPart, RunSalt},
    paged::PagedSeparators,
    reframe::rebuild_frame,
    section::{SectionSpan, read_section},
    separators::{SeparatorIndex, SeparatorStore, SeparatorsReader},
    spare::SpareCopy,
};

/// An open run. It returns items only from verified blocks. If its blocks cannot be located, it
/// returns [`RunError::Corrupt`] for the whole key range that the manifest has for it.
pub struct Run {
    pub(crate) meta: RunMeta,
    pub(crate) seal: RunSalt,
    pub(crate) body: Option<RunFile>,
    pub(crate) env: Arc<RunEnv>,
    /// The corrupt ranges that reads have found, each once.
    corrupt: Mutex<Vec<CorruptBlockRange>>,
    /// Whether the run was opened with [`Self::open_paged`]. It then leaves `corrupt` empty,
    /// because that list could grow with the run's length.
    is_paged: bool,
    pub(super) scanned: ScannedRemovals,
}

/// The number of this run's removals that scans have read past since it was opened. A removal
/// counts again for each scan.
#[derive(Default, Debug)]
pub(crate) struct ScannedRemovals {
    /// Removals that hid an item of an older run.
    pub hiding: AtomicU64,
    /// Removals that hid nothing.
    pub needless: AtomicU64,
}

pub(crate) struct RunFile {
    pub file: Arc<dyn DiskFile>,
    pub separators: Box<dyn SeparatorIndex>,
    filter: Option<RunFilter>,
    pub spare: Option<SpareCopy>,
    /// Whether the frame, or one of two copies of a block, is corrupt on the medium.
    has_corrupt_frame: AtomicBool,
}

enum RunFilter {
    Resident(Filter),
    InFile { offset: u64, len: usize },
}

impl Run {
    /// Opens the run that the manifest describes as `meta`. If the footer or the separators are
    /// corrupt, the separators come from their second copy or are rebuilt from the blocks. A
    /// missing file still opens, as a run whose whole range is corrupt.
    ///
    /// # Errors
    /// [`RunError::Disk`] when the device fails.
    pub fn open(env: Arc<RunEnv>, meta: RunMeta) -> Result<Self, RunError> {
        Self::open_with(env, meta, None)
    }

    /// As [`Self::open`], but intact separators and the filter stay in the file, and rebuilt
    /// separators go to `store`. Every lookup blocks, and the caller keeps track of corrupt ranges.
    pub(crate) fn open_paged(
        env: Arc<RunEnv>,
        meta: RunMeta,
        store: Box<dyn SeparatorStore>,
    ) -> Result<Self, RunError> {
        Self::open_with(env, meta, Some(store))
    }

    fn open_with(
        env: Arc<RunEnv>,
        meta: RunMeta,
        store: Option<Box<dyn SeparatorStore>>,
    ) -> Result<Self, RunError> {
        let is_paged = store.is_some();
        let seal = RunSalt { drive: env.drive, run: meta.id };
        let body = match open_body(&env, seal, &meta, store) {
            Err(error) if error.means_corruption() => None,
            other => other?,
        };
        let scanned = ScannedRemovals::default();
        let run = Self { meta, seal, body, env, corrupt: Mutex::default(), is_paged, scanned };
        if !run.is_readable() {
            run.note(run.whole_range());
        }
        Ok(run)
    }

    /// What the manifest stores about the run.
    #[must_use]
    pub const fn meta(&self) -> &RunMeta {
        &self.meta
    }

    /// Whether the run should be written again to repair it, or to add the second copies.
    pub(crate) fn needs_rewrite(&self) -> bool {
        let lacks_spares = self.body.as_ref().is_some_and(|body| body.spare.is_none());
        self.has_corrupt_frame() || (self.env.sizes.has_spares && lacks_spares)
    }

    /// Whether corruption was found that loses no item: in the frame, or in one copy of a block.
    pub(super) fn has_corrupt_frame(&self) -> bool {
        self.body.as_ref().is_some_and(|body| body.has_corrupt_frame.load(Ordering::Relaxed))
    }

    /// Flags the run for a rewrite, which must happen while its separators are still in memory.
    pub(crate) fn note_corrupt_frame(&self) {
        if let Some(body) = &self.body {
            body.has_corrupt_frame.store(true, Ordering::Relaxed);
        }
    }

    /// Whether its separators could be read or rebuilt.
    #[must_use]
    pub const fn is_readable(&self) -> bool {
        self.body.is_some()
    }

    /// Whether no read has found a corrupt range in it so far. Always `true` for a run from
    /// [`Self::open_paged`], which does not record them.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        self.corrupt.lock().is_empty()
    }

    /// Whether all corrupt ranges found in it are recorded in `known`, so that a merge may skip
    /// them.
    #[must_use]
    pub(crate) fn can_merge(&self, known: &CorruptRanges) -> bool {
        self.corrupt.lock().iter().all(|met| known.knows(&met.into()))
    }

    fn note(&self, met: CorruptBlockRange) -> CorruptBlockRange {
        let mut corrupt = self.corrupt.lock();
        if !self.is_paged && !corrupt.contains(&met) {
            corrupt.push(met.clone());
        }
        met
    }

    /// The memory of its separators and filter, in bytes.
    #[must_use]
    pub fn resident_bytes(&self) -> usize {
        let Some(body) = &self.body else { return 0 };
        let filter = match &body.filter {
            Some(RunFilter::Resident(filter)) => filter.bytes(),
            _ => 0,
        };
        body.separators.memory_bytes() + filter
    }

    /// Whether the run may hold a key with this probe. Without a filter, it may hold any.
    #[must_use]
    pub(crate) fn may_hold(&self, probe: Probe) -> bool {
        self.body.as_ref().is_none_or(|body| match &body.filter {
            Some(RunFilter::Resident(filter)) => filter.may_hold(probe),
            Some(RunFilter::InFile { offset, len }) => probe.passes_in(&*body.file, *offset, *len),
            None => true,
        })
    }

    /// The run's item for `key`, if it has one. `probe` must be `Probe::of(filtered_part(key))`.
    ///
    /// # Errors
    /// [`RunError`].
    pub fn get(
        &self,
        key: &[u8],
        probe: Probe,
        mode: ReadMode,
    ) -> Result<Option<RunItem>, RunError> {
        if key < &self.meta.first[..] || key > &self.meta.last[..] {
            return Ok(None);
        }
        let body = self.body()?;
        if !self.may_hold(probe) {
            return Ok(None);
        }
        let Some(number) = body.separators.upto(key).checked_sub(1) else { return Ok(None) };
        let mut items = BlockItems::new(self.block(number, true, mode)?);
        let item = items.next_from(key).map_err(|_| RunError::Corrupt(self.range_of(number)))?;
        Ok(item.filter(|item| item.key == key))
    }

    /// The number of blocks; 0 if they cannot be located.
    #[must_use]
    pub fn block_count(&self) -> usize {
        self.body.as_ref().map_or(0, |body| body.separators.blocks())
    }

    fn body(&self) -> Result<&RunFile, RunError> {
        self.body.as_ref().ok_or_else(|| RunError::Corrupt(self.whole_range()))
    }

    /// Block `number`, verified, without its checksum.
    fn block(&self, number: usize, keep: bool, mode: ReadMode) -> Result<Bytes, RunError> {
        debug_assert!(!self.is_readable() || number < self.block_count(), "block {number}");
        if let Some(block) = self.env.cache.get(self.meta.id, number as u64) {
            return Ok(block);
        }
        let body = self.body()?;
        let at = body.separators.block_at(number).expect("the number is from a separator");
        let read = match mode {
            ReadMode::Waits => body.file.read_new(at.offset, at.len as usize).map(Some),
            ReadMode::InMemory => body.file.try_read_new(at.offset, at.len as usize),
        };
        let mut bytes = match read {
            Err(error) if error.kind == DiskErrorKind::Short => {
                return Err(RunError::Corrupt(self.range_of(number)));
            }
            other => other?.ok_or(RunError::NotInMemory)?,
        };
        if self.seal.open(RunPart::Block(number as u64), &bytes).is_none() {
            if mode == ReadMode::InMemory && self.has_spare(number) {
                return Err(RunError::NotInMemory);
            }
            let copy = self.recover_block(number)?;
            bytes = copy.ok_or_else(|| RunError::Corrupt(self.range_of(number)))?;
        }
        bytes.truncate(bytes.len() - CHECKSUM_BYTES);
        let block = Bytes::from(bytes);
        if keep {
            self.env.cache.put(self.meta.id, number as u64, block.clone());
        }
        Ok(block)
    }

    /// Notes that block `number` is corrupt. Returns the keys from its separator up to the next.
    pub(crate) fn range_of(&self, number: usize) -> CorruptBlockRange {
        let Some(body) = &self.body else { return self.whole_range() };
        let next = body.separators.key(number + 1);
        self.note(CorruptBlockRange {
            run: self.meta.id,
            start: body.separators.key(number).expect("the number is from a separator"),
            end: Some(next.unwrap_or_else(|| just_after(&self.meta.last))),
            highest: self.meta.highest,
            upto: self.meta.lsn_max,
        })
    }

    /// The separator of block `number`: at most its first key, and above all keys before the block.
    fn separator(&self, number: usize) -> Bytes {
        let separator = self.body.as_ref().and_then(|body| body.separators.key(number));
        separator.unwrap_or_else(|| self.meta.first.clone())
    }

    pub(crate) fn whole_range(&self) -> CorruptBlockRange {
        CorruptBlockRange {
            run: self.meta.id,
            start: self.meta.first.clone(),
            end: Some(just_after(&self.meta.last)),
            highest: self.meta.highest,
            upto: self.meta.lsn_max,
        }
    }
}

impl std::fmt::Debug for Run {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Run({:?}, readable: {})", self.meta, self.is_readable())
    }
}

/// The first key after `key`.
fn just_after(key: &[u8]) -> Bytes {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next.into()
}

/// Opens the file; `None` if its blocks cannot be located.
fn open_body(
    env: &RunEnv,
    seal: RunSalt,
    meta: &RunMeta,
    store: Option<Box<dyn SeparatorStore>>,
) -> Result<Option<RunFile>, DiskError> {
    let file = env.disk.open(&meta.id.path(), Access::Cached)?;
    match read_frame(env, &file, seal, meta, store.is_some()) {
        Err(error) if error.means_corruption() => {}
        Ok(None) => {}
        other => return other,
    }
    tracing::warn!(
        drive = %env.drive,
        run = meta.id.0,
        "the footer or separators of a sorted run are corrupt; rebuilding them from its blocks"
    );
    let frame = rebuild_frame(&*file, seal, meta, env.sizes.io_bytes, store)?;
    let has_corrupt_frame = AtomicBool::new(true);
    Ok(frame.map(|(separators, filter)| RunFile {
        file,
        separators,
        filter: filter.map(RunFilter::Resident),
        spare: None,
        has_corrupt_frame,
    }))
}

/// Reads the footer, the separators and the filter. Returns `None` if the footer or all copies of
/// the separators are corrupt. A corrupt filter is left out. The size of the separators and of the
/// filter is limited only by the file's length.
fn read_frame(
    env: &RunEnv,
    file: &Arc<dyn DiskFile>,
    seal: RunSalt,
    meta: &RunMeta,
    is_paged: bool,
) -> Result<Option<RunFile>, DiskError> {
    let Some(at) = meta.bytes.checked_sub(FOOTER_BYTES as u64) else { return Ok(None) };
    let mut bytes = vec![0; FOOTER_BYTES];
    file.read_at(at, &mut bytes)?;
    let Ok(footer) = Footer::from_bytes(&bytes, seal) else { return Ok(None) };
    let piece = env.sizes.io_bytes;
    let is_inside =
        |(at, len): SectionSpan| at.checked_add(len).is_some_and(|end| end <= meta.bytes);
    let read_separators =
        |span: Option<SectionSpan>| -> Result<Option<Box<dyn SeparatorIndex>>, DiskError> {
            let Some(span) = span.filter(|span| is_inside(*span)) else { return Ok(None) };
            let part = (seal, RunPart::Separators);
            if is_paged {
                let mut separators = PagedSeparators::new(file.clone(), &footer, span.0);
                let is_intact =
                    read_section(&**file, part, span, piece, |piece| separators.take(piece))?;
                return Ok((is_intact && separators.is_complete()).then(|| boxed(separators)));
            }
            let mut separators = SeparatorsReader::new(footer.blocks);
            let take = |piece: &[u8]| separators.take(piece).is_ok();
            let is_intact = read_section(&**file, part, span, piece, take)?;
            Ok(separators.finish(footer.separators.0).ok().filter(|_| is_intact).map(boxed))
        };
    let mut separators = read_separators(Some(footer.separators))?;
    let has_corrupt_separators = separators.is_none();
    if has_corrupt_separators {
        separators = read_separators(SpareCopy::separators_span(&footer))?;
    }
    let Some(separators) = separators else { return Ok(None) };
    let part = (seal, RunPart::Filter);
    let filter = if !is_inside(footer.filter) {
        None
    } else if is_paged {
        let len = (footer.filter.1 as usize).saturating_sub(CHECKSUM_BYTES);
        let is_intact = len > 0 && read_section(&**file, part, footer.filter, piece, |_| true)?;
        is_intact.then_some(RunFilter::InFile { offset: footer.filter.0, len })
    } else {
        let mut lines = Vec::with_capacity(footer.filter.1 as usize);
        let take = |piece: &[u8]| {
            lines.extend_from_slice(piece);
            true
        };
        let is_intact = read_section(&**file, part, footer.filter, piece, take)?;
        Filter::from_bytes(lines).filter(|_| is_intact).map(RunFilter::Resident)
    };
    let spare = SpareCopy::plan(&footer, &*separators).filter(|spare| spare.fits(meta.bytes));
    let has_corrupt_frame = AtomicBool::new(has_corrupt_separators || filter.is_none());
    Ok(Some(RunFile { file: file.clone(), separators, filter, spare, has_corrupt_frame }))
}

fn boxed(separators: impl SeparatorIndex + 'static) -> Box<dyn SeparatorIndex> {
    Box::new(separators)
}

/// Walks a run's items in key order.
pub struct RunCursor {
    pub(super) run: Arc<Run>,
    block: usize,
    items: Option<BlockItems>,
    start: Bytes,
    end: Option<Bytes>,
    keep: bool,
    mode: ReadMode,
}

impl RunCursor {
    /// Items from `start` (inclusive) to `end` (exclusive). If `keep` is set, the blocks that are
    /// read are added to the cache. Scans set it, and merges do not.
    #[must_use]
    pub fn new(
        run: Arc<Run>,
        start: &[u8],
        end: Option<&[u8]>,
        keep: bool,
        mode: ReadMode,
    ) -> Self {
        let after = run.body.as_ref().map_or(0, |body| body.separators.upto(start));
        let start = Bytes::copy_from_slice(start);
        let end = end.map(Bytes::copy_from_slice);
        Self { run, block: after.saturating_sub(1), items: None, start, end, keep, mode }
    }

    /// The next item. After [`RunError::Corrupt`], the cursor continues after the corrupt range.
    ///
    /// # Errors
    /// [`RunError`].
    pub(crate) fn next_item(&mut self) -> Result<Option<RunItem>, RunError> {
        loop {
            if self.items.is_none() && !self.enter_block()? {
                return Ok(None);
            }
            let Some(items) = &mut self.items else { return Ok(None) };
            let read = items.next_from(&self.start);
            match read {
                Ok(None) => self.leave_block(),
                Ok(Some(item)) if self.is_past(&item.key) => {
                    self.block = usize::MAX;
                    self.items = None;
                    return Ok(None);
                }
                Ok(Some(item)) if item.key >= self.start => return Ok(Some(item)),
                // The block is malformed, or its keys are out of order.
                Ok(Some(_)) | Err(_) => {
                    let range = self.run.range_of(self.block);
                    self.leave_block();
                    return Err(RunError::Corrupt(range));
                }
            }
        }
    }

    fn is_past(&self, key: &[u8]) -> bool {
        self.end.as_ref().is_some_and(|end| key >= &end[..])
    }

    /// Loads the cursor's next block. Returns `false` at the end of the range.
    fn enter_block(&mut self) -> Result<bool, RunError> {
        let run = Arc::clone(&self.run);
        let blocks = run.body.as_ref().map_or(1, |body| body.separators.blocks());
        if self.block >= blocks || (self.end.is_some() && self.is_past(&run.separator(self.block)))
        {
            return Ok(false);
        }
        // Skip the last block if the range starts after the run's last key. If that block were
        // corrupt, a scan would continue at the end of its range, which is before `start`, and loop
        // forever.
        if self.start > run.meta.last {
            return Ok(false);
        }
        match run.block(self.block, self.keep, self.mode) {
            Ok(block) => {
                self.items = Some(BlockItems::new(block));
                Ok(true)
            }
            Err(error) => {
                self.leave_block();
                Err(error)
            }
        }
    }

    fn leave_block(&mut self) {
        self.items = None;
        self.block = self.block.saturating_add(1);
    }
}
