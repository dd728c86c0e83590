//! Reads the allocation bitmaps of the volumes from their [`super::pages`] and patches when a drive
//! opens.
//!
//! A *page* is 32 KiB of a bitmap, and a *patch* lists later changes to pages. Both are stored in
//! *slots*, which are fixed-size ranges of one file. In memory, a page becomes *leaves* of 65,536
//! blocks each. Here, a *block* is a 4 KiB unit of a volume.
//!
//! A full 15 TB drive has 14,000 pages, or 460 MB. They are read in slot order, many at a time. The
//! reads bypass the page cache, because filling it would cost more CPU than building the bitmaps.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use holdfast_types::{
    DriveId,
    codec::{CodecError, Reader},
};

use crate::{
    device::{AlignedBuf, DiskError, DiskFile},
    volume::{
        blocks::{RecordedBlocks, VolumeBlocks},
        leaf::{LEAF_BYTES, Leaf},
        read::Medium,
    },
};

use super::{
    pages::{CHANGES_MAX, MapRefs, PAGE_BYTES, PAGE_LEAVES, PageBase, PageRef},
    span::checksum,
};

/// The most pages in adjoining slots that are read at once: 1 MiB.
const PAGES_AT_ONCE: usize = 32;

/// A page that is being read and converted to leaves.
struct OpeningPage {
    at: PageRef,
    /// The ranges of bits that patches invert, in any order.
    changes: Vec<Range<u32>>,
    leaves: Vec<Arc<Leaf>>,
}

impl OpeningPage {
    fn slot(&self) -> Option<u32> {
        self.at.span().map(|span| span.slots[0])
    }

    /// Whether `next` is stored directly after this page in the file.
    fn adjoins(&self, next: &Self) -> bool {
        let behind = self.slot().and_then(|slot| slot.checked_add(1));
        self.at.bytes as usize == PAGE_BYTES && behind.is_some() && behind == next.slot()
    }

    /// Applies the patches to `bytes`, which are the stored page, and builds the leaves.
    fn open(&mut self, bytes: &mut [u8]) {
        assert_eq!(bytes.len(), PAGE_BYTES, "patches are applied to a full page");
        std::mem::take(&mut self.changes).into_iter().for_each(|run| flip(bytes, run));
        self.leaves =
            bytes.chunks(LEAF_BYTES).map(|leaf| Arc::new(Leaf::from_bytes(leaf))).collect();
    }
}

/// The pages of each volume.
type OpeningPages = BTreeMap<u32, Vec<OpeningPage>>;

/// Reads the bitmaps that a manifest refers to. Also returns the corrupt slots; if there are any,
/// the bitmaps are wrong.
///
/// # Errors
/// When the device fails.
pub fn read(
    file: &dyn DiskFile,
    drive: DriveId,
    refs: &MapRefs,
) -> Result<(RecordedBlocks, BTreeSet<u32>), DiskError> {
    let opening = |at: &PageRef| OpeningPage { at: *at, changes: Vec::new(), leaves: Vec::new() };
    let mut volumes: OpeningPages =
        refs.volumes.iter().map(|(id, pages)| (*id, pages.iter().map(opening).collect())).collect();
    let mut unread = BTreeSet::new();
    for patch in &refs.patches {
        let bytes = patch.span().read((file, PAGE_BYTES), Medium::Cache, drive)?;
        if bytes.is_none_or(|bytes| decode_patch(patch.sequence, &bytes, &mut volumes).is_err()) {
            unread.extend(&patch.slots);
        }
    }
    let mut pages: Vec<&mut OpeningPage> = volumes.values_mut().flatten().collect();
    pages.sort_by_key(|page| page.slot());
    let mut buffer = AlignedBuf::zeroed(PAGES_AT_ONCE.min(pages.len()) * PAGE_BYTES);
    for adjoining in pages.chunk_by_mut(|page, next| page.adjoins(next)) {
        for pages in adjoining.chunks_mut(PAGES_AT_ONCE) {
            read_pages((file, drive), pages, &mut buffer, &mut unread)?;
        }
    }
    let mut map = RecordedBlocks::default();
    for (volume, pages) in volumes {
        let count = pages.len() * PAGE_LEAVES;
        let leaves: Vec<_> = pages.into_iter().flat_map(|page| page.leaves).collect();
        assert_eq!(leaves.len(), count, "every page was opened");
        map.put(volume, VolumeBlocks::new(leaves));
    }
    Ok((map, unread))
}

/// Reads pages in adjoining slots, or one page without a slot. A corrupt page counts as all free,
/// and its slot is added to `unread`.
fn read_pages(
    (file, drive): (&dyn DiskFile, DriveId),
    pages: &mut [&mut OpeningPage],
    buffer: &mut [u8],
    unread: &mut BTreeSet<u32>,
) -> Result<(), DiskError> {
    let written = |page: &OpeningPage| (page.at.bytes as usize).min(PAGE_BYTES);
    if let Some(first) = pages[0].slot() {
        let len = pages.iter().map(|page| written(page)).sum();
        match file.read_medium(u64::from(first) * PAGE_BYTES as u64, &mut buffer[..len]) {
            // The checksums below find out which pages are affected.
            Err(error) if error.means_corruption() => buffer.fill(0),
            other => other?,
        }
    }
    for (page, bytes) in pages.iter_mut().zip(buffer.chunks_mut(PAGE_BYTES)) {
        let (known, behind) = bytes.split_at_mut(written(page));
        behind.fill(0);
        match page.at.span() {
            None => known.fill(if page.at.base == PageBase::Taken { 0xff } else { 0 }),
            Some(span) if checksum(drive, known) == span.checksum => {}
            // Read this page again on its own, because the long read may not have reached it. A
            // long read gives up after many bad sectors, or at the file's end.
            Some(span) => match span.read((file, PAGE_BYTES), Medium::Device, drive)? {
                Some(whole) if whole.len() == known.len() => known.copy_from_slice(&whole),
                _ => {
                    unread.extend(span.slots);
                    known.fill(0);
                }
            },
        }
        page.open(bytes);
    }
    Ok(())
}

/// Decodes the patch that manifest `sequence` added, and appends each change to its page's
/// `changes`. Pages that were rewritten after that manifest are skipped.
fn decode_patch(sequence: u64, bytes: &[u8], volumes: &mut OpeningPages) -> Result<(), CodecError> {
    let mut input = Reader::new(bytes);
    while input.remaining() > 0 {
        let (volume, number): (u32, u32) = (input.narrow()?, input.narrow()?);
        let page = volumes.get_mut(&volume).and_then(|pages| pages.get_mut(number as usize));
        let mut page = page.filter(|page| (1..=sequence).contains(&page.at.since));
        let mut at = 0_u32;
        for _ in 0..input.narrow::<usize>()?.min(CHANGES_MAX) {
            let first = at.checked_add(input.narrow()?);
            let end = first.and_then(|first| Some(first..first.checked_add(input.narrow().ok()?)?));
            let run = end.filter(|run| run.end as usize <= PAGE_BYTES * 8);
            let run = run.ok_or(CodecError::TooLong("patch"))?;
            at = run.end;
            if let Some(page) = &mut page {
                page.changes.push(run);
            }
        }
    }
    Ok(())
}

/// Inverts a range of bits.
fn flip(bytes: &mut [u8], run: Range<u32>) {
    // Invert from the start of the first byte to the start of the last byte. Then invert the bits
    // before each end of the range within its byte.
    let whole = (run.start / 8) as usize..(run.end / 8) as usize;
    bytes[whole].iter_mut().for_each(|byte| *byte = !*byte);
    for end in [run.start, run.end].into_iter().filter(|end| end % 8 != 0) {
        bytes[(end / 8) as usize] ^= (1 << (end % 8)) - 1;
    }
}
