//! The *separators* of a run (the lower bound of each block's keys), read from its file for each
//! lookup. A salvage opens the drives of a whole cluster on one machine, so it cannot keep them in
//! memory as a node does.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use holdfast_types::codec::{CodecError, Reader};
use xxhash_rust::xxh3::xxh3_64;

use crate::device::DiskFile;

use super::{
    format::Footer,
    separators::{BlockAt, SEPARATOR_BYTES_MAX, SeparatorIndex, read_separator},
};

/// The separators are read in groups, called *pages*. A run has at most this many pages, so a
/// longer run gets longer pages. Each page takes about 100 bytes of memory.
const PAGES_MAX: usize = 8_192;

/// The fewest separators in a full page. They take about one sector.
const PAGE_SEPARATORS_MIN: usize = 64;

/// The first separator and the file offset of each page. The other separators stay in the file.
pub(super) struct PagedSeparators {
    file: Arc<dyn DiskFile>,
    pages: Vec<SeparatorPage>,
    page_separators: usize,
    blocks: usize,
    end: u64,
    /// The bytes after the last complete page, and their offset in the file.
    rest: Vec<u8>,
    rest_offset: u64,
    /// The last separator in `pages`, and where its block ends.
    last_key: Vec<u8>,
    last_end: u64,
}

struct SeparatorPage {
    first: Bytes,
    offset: u64,
    len: usize,
    checksum: u64,
    /// Whether a read of the page has ever failed its checksum. All its blocks then count as
    /// corrupt, and the key range of the last block covers the whole page (INV-RUN-1).
    is_corrupt: AtomicBool,
}

impl PagedSeparators {
    /// Starts to read the separators that are stored at `offset`.
    pub(super) fn new(file: Arc<dyn DiskFile>, footer: &Footer, offset: u64) -> Self {
        let blocks = footer.blocks as usize;
        Self {
            file,
            pages: Vec::new(),
            page_separators: blocks.div_ceil(PAGES_MAX).max(PAGE_SEPARATORS_MIN),
            blocks,
            end: footer.separators.0,
            rest: Vec::new(),
            rest_offset: offset,
            last_key: Vec::new(),
            last_end: 0,
        }
    }

    /// Takes the next piece of the stored separators. Returns false if it is malformed.
    pub(super) fn take(&mut self, piece: &[u8]) -> bool {
        self.rest.extend_from_slice(piece);
        let mut rest = &self.rest[..];
        while !self.is_complete() {
            let count =
                self.page_separators.min(self.blocks - self.pages.len() * self.page_separators);
            let mut input = Reader::new(rest);
            let separators: Result<Vec<_>, _> =
                (0..count).map(|_| read_separator(&mut input)).collect();
            let separators = match separators {
                Ok(separators) => separators,
                Err(CodecError::Truncated) => break,
                Err(_) => return false,
            };
            for &(at, key) in &separators {
                if at.offset != self.last_end || *key < *self.last_key {
                    return false;
                }
                key.clone_into(&mut self.last_key);
                self.last_end += u64::from(at.len);
            }
            let len = rest.len() - input.remaining();
            self.pages.push(SeparatorPage {
                first: Bytes::copy_from_slice(separators[0].1),
                offset: self.rest_offset,
                len,
                checksum: xxh3_64(&rest[..len]),
                is_corrupt: AtomicBool::new(false),
            });
            self.rest_offset += len as u64;
            rest = &rest[len..];
        }
        self.rest = rest.to_vec();
        self.rest.len() / SEPARATOR_BYTES_MAX <= self.page_separators
            && (!self.is_complete() || self.last_end == self.end)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.pages.len() * self.page_separators >= self.blocks
    }

    /// The verified bytes of a page; empty if it is corrupt.
    fn read_page(&self, page: &SeparatorPage) -> Vec<u8> {
        let bytes = self.file.read_new(page.offset, page.len).unwrap_or_default();
        page.is_corrupt.fetch_or(xxh3_64(&bytes) != page.checksum, Ordering::Relaxed);
        if page.is_corrupt.load(Ordering::Relaxed) { Vec::new() } else { bytes }
    }

    fn separator(&self, block: usize) -> Option<(BlockAt, Bytes)> {
        let page = self.pages.get(block / self.page_separators).filter(|_| block < self.blocks)?;
        let bytes = self.read_page(page);
        let found = separators_in(&bytes).nth(block % self.page_separators);
        Some(match found {
            Some((at, key)) => (at, Bytes::copy_from_slice(key)),
            // The page is corrupt. Return a block of one byte, which is too short for a checksum,
            // so that the caller finds the block corrupt too.
            None => (BlockAt { offset: self.end, len: 1 }, page.first.clone()),
        })
    }
}

impl SeparatorIndex for PagedSeparators {
    fn blocks(&self) -> usize {
        self.blocks
    }

    fn end(&self) -> u64 {
        self.end
    }

    fn block_at(&self, block: usize) -> Option<BlockAt> {
        Some(self.separator(block)?.0)
    }

    fn key(&self, block: usize) -> Option<Bytes> {
        Some(self.separator(block)?.1)
    }

    fn upto(&self, key: &[u8]) -> usize {
        let pages = self.pages.partition_point(|page| page.first[..] <= *key);
        let Some(number) = pages.checked_sub(1) else { return 0 };
        let bytes = self.read_page(&self.pages[number]);
        let within = separators_in(&bytes).take_while(|(_, separator)| *separator <= key).count();
        number * self.page_separators + within.max(1)
    }

    fn memory_bytes(&self) -> usize {
        self.pages.iter().map(|page| size_of::<SeparatorPage>() + page.first.len()).sum()
    }
}

fn separators_in(page: &[u8]) -> impl Iterator<Item = (BlockAt, &[u8])> {
    let mut input = Reader::new(page);
    std::iter::from_fn(move || read_separator(&mut input).ok())
}

#[cfg(test)]
mod tests {
    use holdfast_types::{DriveId, Lsn};

    use super::*;
    use crate::{
        device::{Access, Disk, sim::SimDisk},
        lsm::runs::{
            BlockCache, ReadMode, Run, RunContent, RunCursor, RunEnv, RunError, RunId, RunItem,
            RunSizes, RunWriter, filter::Probe, separators::SeparatorsWriter,
        },
    };

    const KEYS: u32 = 4_000;

    fn key(number: u32) -> Bytes {
        format!("key{number:06}").into()
    }

    /// Writes a run with the odd keys, and opens it twice: as a node does, and as a salvage does.
    fn open_both(disk: &SimDisk) -> [Arc<Run>; 2] {
        let sizes = RunSizes { block_bytes: 30, io_bytes: 700, ..RunSizes::default() };
        let disk = Arc::new(disk.clone());
        let env = Arc::new(RunEnv { disk, drive: DriveId(1), cache: BlockCache::new(0), sizes });
        let mut writer = RunWriter::create(env.clone(), RunId(1), KEYS.into()).unwrap();
        for key in (1..KEYS).step_by(2).map(key) {
            writer.add(&RunItem { key, lsn: Lsn(1), content: RunContent::Removed }).unwrap();
        }
        let meta = writer.finish().unwrap().unwrap();
        [
            Run::open(env.clone(), meta.clone()),
            Run::open_paged(env, meta, Box::new(SeparatorsWriter::default())),
        ]
        .map(|run| Arc::new(run.unwrap()))
    }

    #[test]
    fn a_paged_run_finds_the_same_keys_with_little_memory() {
        let [resident, paged] = open_both(&SimDisk::new(1 << 30));
        assert!(paged.block_count() > 3 * PAGE_SEPARATORS_MIN);
        assert!(paged.resident_bytes() * 10 < resident.resident_bytes());
        for number in 0..=KEYS {
            let key = key(number);
            let probe = Probe::of(&key);
            assert_eq!(paged.may_hold(probe), resident.may_hold(probe));
            assert_eq!(paged.get(&key, probe, ReadMode::Waits).unwrap().is_some(), number % 2 == 1);
        }
    }

    /// INV-RUN-1.
    #[test]
    fn separators_that_fail_after_the_opening_make_their_keys_corrupt_and_not_absent() {
        let disk = SimDisk::new(1 << 30);
        let [_, paged] = open_both(&disk);
        let file = disk.open(&RunId(1).path(), Access::Cached).unwrap();
        file.write_at(paged.body.as_ref().unwrap().separators.end() + 4_000, &[0xbd; 8]).unwrap();
        let mut unreported: Vec<_> = (1..KEYS).step_by(2).map(key).collect();
        let mut found = 0;
        let mut cursor = RunCursor::new(paged, &[], None, false, ReadMode::Waits);
        while let Some(next) = cursor.next_item().transpose() {
            found += u32::from(next.is_ok());
            match next {
                Ok(item) => unreported.retain(|key| *key != item.key),
                Err(RunError::Corrupt(range)) => {
                    unreported.retain(|key| *key < range.start || Some(key) >= range.end.as_ref());
                }
                Err(error) => panic!("{error}"),
            }
        }
        assert!(unreported.is_empty() && (KEYS / 4..KEYS / 2).contains(&found), "{found}");
    }
}
