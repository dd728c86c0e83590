//! The separators of a run, read from its file for each lookup. A salvage opens the drives of a
//! whole cluster on one machine, so it cannot keep them in memory as a node does.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use holdfast_types::codec::{CodecError, Reader};
use xxhash_rust::xxh3::xxh3_64;

use crate::device::DiskFile;

use super::{
    fences::{BlockAt, FENCE_BYTES_MAX, FenceIndex, read_fence},
    format::Footer,
};

/// A longer run gets longer pages. Each page takes about 100 bytes of memory.
const PAGES_MAX: usize = 8_192;

/// About one sector of separators.
const PAGE_FENCES_MIN: usize = 64;

/// The first separator of each page, and the offsets of the others in the file.
pub(super) struct PagedFences {
    file: Arc<dyn DiskFile>,
    pages: Vec<FencePage>,
    page_fences: usize,
    blocks: usize,
    end: u64,
    /// The bytes after the last complete page, and their offset in the file.
    rest: Vec<u8>,
    rest_offset: u64,
    /// The last separator in `pages`, and where its block ends.
    last_key: Vec<u8>,
    last_end: u64,
}

struct FencePage {
    first: Bytes,
    offset: u64,
    len: usize,
    checksum: u64,
    /// Whether it has failed once. Its blocks then all fail their checksums, and the range of the
    /// last one covers the whole page (INV-RUN-1).
    is_corrupt: AtomicBool,
}

impl PagedFences {
    /// Starts to read the separators that are stored at `offset`.
    pub(super) fn new(file: Arc<dyn DiskFile>, footer: &Footer, offset: u64) -> Self {
        let blocks = footer.blocks as usize;
        Self {
            file,
            pages: Vec::new(),
            page_fences: blocks.div_ceil(PAGES_MAX).max(PAGE_FENCES_MIN),
            blocks,
            end: footer.fences.0,
            rest: Vec::new(),
            rest_offset: offset,
            last_key: Vec::new(),
            last_end: 0,
        }
    }

    /// Takes the next piece of the section. Returns false if it is malformed.
    pub(super) fn take(&mut self, piece: &[u8]) -> bool {
        self.rest.extend_from_slice(piece);
        let mut rest = &self.rest[..];
        while !self.is_complete() {
            let count = self.page_fences.min(self.blocks - self.pages.len() * self.page_fences);
            let mut input = Reader::new(rest);
            let fences: Result<Vec<_>, _> = (0..count).map(|_| read_fence(&mut input)).collect();
            let fences = match fences {
                Ok(fences) => fences,
                Err(CodecError::Truncated) => break,
                Err(_) => return false,
            };
            for &(at, key) in &fences {
                if at.offset != self.last_end || *key < *self.last_key {
                    return false;
                }
                key.clone_into(&mut self.last_key);
                self.last_end += u64::from(at.len);
            }
            let len = rest.len() - input.remaining();
            self.pages.push(FencePage {
                first: Bytes::copy_from_slice(fences[0].1),
                offset: self.rest_offset,
                len,
                checksum: xxh3_64(&rest[..len]),
                is_corrupt: AtomicBool::new(false),
            });
            self.rest_offset += len as u64;
            rest = &rest[len..];
        }
        self.rest = rest.to_vec();
        self.rest.len() / FENCE_BYTES_MAX <= self.page_fences
            && (!self.is_complete() || self.last_end == self.end)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.pages.len() * self.page_fences >= self.blocks
    }

    /// The verified bytes of a page; empty if it is corrupt.
    fn read_page(&self, page: &FencePage) -> Vec<u8> {
        let bytes = self.file.read_new(page.offset, page.len).unwrap_or_default();
        page.is_corrupt.fetch_or(xxh3_64(&bytes) != page.checksum, Ordering::Relaxed);
        if page.is_corrupt.load(Ordering::Relaxed) { Vec::new() } else { bytes }
    }

    fn fence(&self, block: usize) -> Option<(BlockAt, Bytes)> {
        let page = self.pages.get(block / self.page_fences).filter(|_| block < self.blocks)?;
        let bytes = self.read_page(page);
        let found = fences_in(&bytes).nth(block % self.page_fences);
        Some(match found {
            Some((at, key)) => (at, Bytes::copy_from_slice(key)),
            // A block without room for a checksum never passes verification.
            None => (BlockAt { offset: self.end, len: 1 }, page.first.clone()),
        })
    }
}

impl FenceIndex for PagedFences {
    fn blocks(&self) -> usize {
        self.blocks
    }

    fn end(&self) -> u64 {
        self.end
    }

    fn place(&self, block: usize) -> Option<BlockAt> {
        Some(self.fence(block)?.0)
    }

    fn key(&self, block: usize) -> Option<Bytes> {
        Some(self.fence(block)?.1)
    }

    fn upto(&self, key: &[u8]) -> usize {
        let pages = self.pages.partition_point(|page| page.first[..] <= *key);
        let Some(number) = pages.checked_sub(1) else { return 0 };
        let bytes = self.read_page(&self.pages[number]);
        let within = fences_in(&bytes).take_while(|(_, fence)| *fence <= key).count();
        number * self.page_fences + within.max(1)
    }

    fn memory_bytes(&self) -> usize {
        self.pages.iter().map(|page| size_of::<FencePage>() + page.first.len()).sum()
    }
}

fn fences_in(page: &[u8]) -> impl Iterator<Item = (BlockAt, &[u8])> {
    let mut input = Reader::new(page);
    std::iter::from_fn(move || read_fence(&mut input).ok())
}

#[cfg(test)]
mod tests {
    use holdfast_types::{DriveId, Lsn};

    use super::*;
    use crate::{
        device::{Access, Disk, sim::SimDisk},
        lsm::runs::{
            BlockCache, ReadMode, Run, RunContent, RunCursor, RunEnv, RunError, RunId, RunItem,
            RunSizes, RunWriter, fences::FencesWriter, filter::Probe,
        },
    };

    const KEYS: u32 = 4_000;

    fn key(number: u32) -> Bytes {
        format!("key{number:06}").into()
    }

    /// A run with the odd keys, as a node and as a salvage open it.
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
            Run::open_paged(env, meta, Box::new(FencesWriter::default())),
        ]
        .map(|run| Arc::new(run.unwrap()))
    }

    #[test]
    fn a_paged_run_finds_the_same_keys_with_little_memory() {
        let [resident, paged] = open_both(&SimDisk::new(1 << 30));
        assert!(paged.block_count() > 3 * PAGE_FENCES_MIN);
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
    fn fences_that_fail_after_the_opening_make_their_keys_corrupt_and_not_absent() {
        let disk = SimDisk::new(1 << 30);
        let [_, paged] = open_both(&disk);
        let file = disk.open(&RunId(1).path(), Access::Cached).unwrap();
        file.write_at(paged.body.as_ref().unwrap().fences.end() + 4_000, &[0xbd; 8]).unwrap();
        let mut unreported: Vec<_> = (1..KEYS).step_by(2).map(key).collect();
        let mut found = 0;
        let mut cursor = RunCursor::new(paged, &[], None, false, ReadMode::Waits);
        while let Some(next) = cursor.next_item().transpose() {
            found += u32::from(next.is_ok());
            match next {
                Ok(item) => unreported.retain(|key| *key != item.key),
                Err(RunError::Rotten(range)) => {
                    unreported.retain(|key| *key < range.start || Some(key) >= range.end.as_ref());
                }
                Err(error) => panic!("{error}"),
            }
        }
        assert!(unreported.is_empty() && (KEYS / 4..KEYS / 2).contains(&found), "{found}");
    }
}
