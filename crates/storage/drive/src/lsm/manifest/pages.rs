//! Writes the allocation bitmaps of the volumes for a manifest, as pages and patches.
//!
//! A *page* is 32 KiB of a volume's bitmap, which covers 1 GiB of the volume. It is stored in a
//! *slot* of `manifest/pages`. If little of a page has changed since the last manifest, the page
//! stays as it is and the changes go into the new manifest's *patch*, so that the bytes written are
//! proportional to the changes. A page that has been patched for a while is rewritten, and a patch
//! is dropped once no page needs it.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use holdfast_types::{DriveId, codec::Writer};

use crate::{
    device::{DiskError, DiskFile},
    volume::{
        blocks::{RecordedBlocks, VolumeBlocks},
        leaf::{LEAF_BLOCKS, LEAF_BYTES, Leaf},
    },
};

use super::{
    fill_blocks,
    span::{SlotSpan, checksum},
};

/// Bytes of a bitmap page, and of a slot.
pub(crate) const PAGE_BYTES: usize = 32 << 10;

/// The number of [`Leaf`] bitmaps in a page.
pub(super) const PAGE_LEAVES: usize = PAGE_BYTES / LEAF_BYTES;

/// A page with more changed ranges than this, about 3 KiB of patch, is rewritten.
pub(super) const CHANGES_MAX: usize = 1024;

/// A page is rewritten once its first patch reaches a certain age, counted in manifests. That age
/// is between this number and its double. It varies by page, so that the pages are not all
/// rewritten at once.
const PATCHED_FOR: u64 = 32;

/// The content of a page before any patch is applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PageBase {
    /// All its blocks were free.
    Free,
    /// All its blocks were allocated.
    Taken,
    /// The content is in a slot of the pages file.
    Stored {
        /// The slot.
        slot: u32,
        /// The checksum of its bytes.
        checksum: u128,
    },
}

/// A manifest's reference to a bitmap page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PageRef {
    /// The page as it was last written.
    pub base: PageBase,
    /// Its length, which is below [`PAGE_BYTES`] only if a format before `HFMANIF6` wrote it.
    pub bytes: u32,
    /// The first manifest whose patch changes the page, or 0 if there is none.
    pub since: u64,
}

impl PageRef {
    /// Whether manifest `sequence` must rewrite this page, which is page `number` of `volume`.
    fn is_due(&self, sequence: u64, volume: u32, number: usize) -> bool {
        let age_max = PATCHED_FOR + (u64::from(volume) + number as u64) % PATCHED_FOR;
        let is_old = self.since > 0 && sequence.saturating_sub(self.since) >= age_max;
        is_old || self.bytes as usize != PAGE_BYTES
    }
}

/// The changes from one manifest to the next in the pages that were not rewritten.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Patch {
    /// The number of the manifest that added the patch.
    pub sequence: u64,
    /// Its length.
    pub bytes: u32,
    /// The checksum of its bytes.
    pub checksum: u128,
    /// The slots that hold it, one for every [`PAGE_BYTES`].
    pub slots: Vec<u32>,
}

/// A manifest's references to the bitmaps of all volumes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct MapRefs {
    /// The pages of each volume.
    pub volumes: BTreeMap<u32, Vec<PageRef>>,
    /// Oldest first.
    pub patches: Vec<Patch>,
}

impl PageRef {
    /// Where its bytes are, if they are stored.
    pub(super) fn span(&self) -> Option<SlotSpan<'_>> {
        match &self.base {
            PageBase::Stored { slot, checksum } => {
                let slots = std::slice::from_ref(slot);
                Some(SlotSpan { slots, bytes: self.bytes, checksum: *checksum })
            }
            PageBase::Free | PageBase::Taken => None,
        }
    }
}

impl Patch {
    pub(super) fn span(&self) -> SlotSpan<'_> {
        SlotSpan { slots: &self.slots, bytes: self.bytes, checksum: self.checksum }
    }
}

impl MapRefs {
    /// All stored pages and patches.
    pub fn spans(&self) -> impl Iterator<Item = SlotSpan<'_>> {
        let pages = self.volumes.values().flatten().filter_map(PageRef::span);
        pages.chain(self.patches.iter().map(Patch::span))
    }

    /// The slots of all stored pages and patches.
    pub fn slots(&self) -> impl Iterator<Item = u32> {
        self.spans().flat_map(|span| span.slots.iter().copied())
    }
}

/// Writes the pages and the patch of one manifest.
pub(crate) struct PageWriter<'a> {
    file: &'a dyn DiskFile,
    drive: DriveId,
    sequence: u64,
    /// The slots that must not be written. The search for a free one continues at `next`.
    taken: BTreeSet<u32>,
    next: u32,
    wrote: bool,
    patch: Writer,
    /// The corrupt slots.
    unread: &'a BTreeSet<u32>,
    /// The newest manifest whose patch is in a corrupt slot, or 0.
    torn: u64,
}

impl<'a> PageWriter<'a> {
    /// A writer for manifest `sequence`. It never overwrites what the `kept` manifests refer to
    /// (INV-MANIFEST-1), and reuses their pages unless those are in `unread` slots.
    pub fn new(
        file: &'a dyn DiskFile,
        (drive, sequence): (DriveId, u64),
        kept: impl Iterator<Item = &'a MapRefs>,
        unread: &'a BTreeSet<u32>,
    ) -> Self {
        let taken = kept.flat_map(MapRefs::slots).collect();
        let patch = Writer::with_capacity(0);
        Self { file, drive, sequence, taken, next: 0, wrote: false, patch, unread, torn: 0 }
    }

    /// Durably writes the differences between `map` and the last manifest's bitmaps. Returns the
    /// references for the new manifest.
    ///
    /// # Errors
    /// When the device fails.
    pub fn write(
        mut self,
        map: &RecordedBlocks,
        last: Option<(&MapRefs, &RecordedBlocks)>,
    ) -> Result<MapRefs, DiskError> {
        let mut refs = MapRefs::default();
        let patches = last.iter().flat_map(|(refs, _)| &refs.patches);
        let torn = patches.filter(|patch| self.is_unread(&patch.span()));
        self.torn = torn.map(|patch| patch.sequence).max().unwrap_or(0);
        for (volume, blocks) in map.volumes() {
            let known = last.and_then(|(refs, _)| refs.volumes.get(&volume));
            let before = last.and_then(|(_, map)| map.volume(volume));
            let count = blocks.leaves().len().div_ceil(PAGE_LEAVES);
            let mut pages = Vec::with_capacity(count);
            for number in 0..count {
                let known = known.and_then(|pages| pages.get(number)).copied();
                let now = leaves_of(blocks, number);
                let usable = known.filter(|known| {
                    self.reads(known) && !known.is_due(self.sequence, volume, number)
                });
                let patched = usable.zip(before).and_then(|(known, before)| {
                    self.patch(volume, number, known, leaves_of(before, number), now)
                });
                pages.push(match patched {
                    Some(page) => page,
                    None => self.whole(now)?,
                });
            }
            refs.volumes.insert(volume, pages);
        }
        refs.patches = self.end_patch(&refs, last.map_or(&[], |(refs, _)| &refs.patches))?;
        if self.wrote {
            self.file.sync().map_err(DiskError::of_sync)?;
        }
        Ok(refs)
    }

    fn is_unread(&self, span: &SlotSpan<'_>) -> bool {
        span.slots.iter().any(|slot| self.unread.contains(slot))
    }

    /// Whether a page, and the patches that it needs, can be read.
    fn reads(&self, page: &PageRef) -> bool {
        let is_torn = page.since > 0 && page.since <= self.torn;
        !is_torn && !page.span().is_some_and(|span| self.is_unread(&span))
    }

    /// Adds a page's changes to the patch and returns its reference; `None` if there are too many.
    fn patch(
        &mut self,
        volume: u32,
        number: usize,
        known: PageRef,
        before: &[Arc<Leaf>],
        now: &[Arc<Leaf>],
    ) -> Option<PageRef> {
        let mut changes: Vec<Range<u32>> = Vec::new();
        let free = Arc::default();
        for leaf in 0..before.len().max(now.len()) {
            let was = before.get(leaf).unwrap_or(&free);
            let is = now.get(leaf).unwrap_or(&free);
            if !Arc::ptr_eq(was, is) {
                let first = leaf as u32 * LEAF_BLOCKS;
                let found = was.differences(is).into_iter();
                changes.extend(found.map(|run| first + run.start..first + run.end));
            }
        }
        if changes.is_empty() {
            return Some(known);
        }
        if changes.len() > CHANGES_MAX {
            return None;
        }
        self.patch.varint(volume.into());
        self.patch.varint(number as u64);
        self.patch.varint(changes.len() as u64);
        let mut at = 0;
        for run in changes {
            self.patch.varint((run.start - at).into());
            self.patch.varint((run.end - run.start).into());
            at = run.end;
        }
        let since = if known.since == 0 { self.sequence } else { known.since };
        Some(PageRef { since, ..known })
    }

    fn whole(&mut self, leaves: &[Arc<Leaf>]) -> Result<PageRef, DiskError> {
        let taken: u32 = leaves.iter().map(|leaf| leaf.taken()).sum();
        let base = if taken == 0 {
            PageBase::Free
        } else if taken as usize == PAGE_BYTES * 8 {
            PageBase::Taken
        } else {
            let mut bytes = vec![0; PAGE_BYTES];
            for (leaf, bytes) in leaves.iter().zip(bytes.chunks_exact_mut(LEAF_BYTES)) {
                leaf.write_to(bytes);
            }
            PageBase::Stored { slot: self.store(&bytes)?, checksum: checksum(self.drive, &bytes) }
        };
        Ok(PageRef { base, bytes: PAGE_BYTES as u32, since: 0 })
    }

    /// Writes whole blocks to a free slot, and returns that slot.
    fn store(&mut self, bytes: &[u8]) -> Result<u32, DiskError> {
        while self.taken.contains(&self.next) {
            self.next += 1;
        }
        let slot = self.next;
        self.next += 1;
        self.file.write_at(u64::from(slot) * PAGE_BYTES as u64, bytes)?;
        self.wrote = true;
        Ok(slot)
    }

    /// Writes the new patch. Returns the earlier patches that a page still needs, then the new one.
    fn end_patch(&mut self, refs: &MapRefs, before: &[Patch]) -> Result<Vec<Patch>, DiskError> {
        let since = refs.volumes.values().flatten().map(|page| page.since).filter(|at| *at > 0);
        let oldest = since.min().unwrap_or(u64::MAX);
        let mut patches: Vec<Patch> =
            before.iter().filter(|patch| patch.sequence >= oldest).cloned().collect();
        let mut patch = std::mem::replace(&mut self.patch, Writer::with_capacity(0)).into_bytes();
        if !patch.is_empty() {
            let (sequence, bytes) = (self.sequence, patch.len() as u32);
            let checksum = checksum(self.drive, &patch);
            fill_blocks(&mut patch);
            let mut slots = Vec::new();
            for part in patch.chunks(PAGE_BYTES) {
                slots.push(self.store(part)?);
            }
            patches.push(Patch { sequence, bytes, checksum, slots });
        }
        Ok(patches)
    }
}

/// The leaves of a page. The last page of a bitmap may have fewer than [`PAGE_LEAVES`].
fn leaves_of(blocks: &VolumeBlocks, number: usize) -> &[Arc<Leaf>] {
    let leaves = blocks.leaves();
    let end = ((number + 1) * PAGE_LEAVES).min(leaves.len());
    leaves.get(number * PAGE_LEAVES..end).unwrap_or(&[])
}
