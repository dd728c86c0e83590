//! The second copy of a run's *separators* (the lower bound of each block's keys), and of the
//! blocks whose loss would hide *cluster records*: buckets and cluster documents. Only a drive that
//! is alone in its set writes it.
//!
//! The copy has the checksums of the original, so it can never be outdated (INV-RUN-1). It is
//! stored between the filter and the footer, where older releases do not look.

use std::ops::Range;

use holdfast_types::Keyspace;

use crate::device::BLOCK_U64;

use super::{
    format::{FOOTER_BYTES, Footer},
    section::SectionSpan,
    separators::{BlockAt, SeparatorIndex},
};

/// Where the copies of one run are.
pub(crate) struct SpareCopy {
    /// The copy of the separators. The copies of the blocks follow it.
    pub separators: SectionSpan,
    /// The numbers of the copied blocks.
    pub blocks: Range<usize>,
    /// The offsets of their originals.
    pub originals: Range<u64>,
}

impl SpareCopy {
    /// The span for the copy of the separators. It shares no sector with an original.
    pub(super) fn separators_span(footer: &Footer) -> Option<SectionSpan> {
        let filter_end = footer.filter.0.checked_add(footer.filter.1)?;
        Some((filter_end.checked_next_multiple_of(BLOCK_U64)?, footer.separators.1))
    }

    /// The positions of a run's copies. Every block whose key range overlaps the keyspaces of
    /// cluster records is copied, even if it holds no such record. The loss of such a block would
    /// hide the cluster records of older runs.
    pub(super) fn plan(footer: &Footer, separators: &dyn SeparatorIndex) -> Option<Self> {
        let first = separators.upto(&[Keyspace::Bucket as u8]).saturating_sub(1);
        let end = separators.upto(&[Keyspace::Document as u8 + 1]);
        let offset =
            |block| separators.block_at(block).map_or_else(|| separators.end(), |at| at.offset);
        let originals = offset(first)..offset(end);
        Some(Self { separators: Self::separators_span(footer)?, blocks: first..end, originals })
    }

    /// Whether a file of this length has the copies.
    pub(super) fn fits(&self, file_bytes: u64) -> bool {
        let rest =
            self.separators.1 + self.originals.end - self.originals.start + FOOTER_BYTES as u64;
        self.separators.0.checked_add(rest) == Some(file_bytes)
    }

    /// Where the copy of one of the copied blocks starts.
    pub(super) const fn offset_of(&self, original: BlockAt) -> u64 {
        self.separators.0 + self.separators.1 + (original.offset - self.originals.start)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_types::{Ballot, DriveId, Lsn};

    use crate::{
        device::{Access, BLOCK, Disk, sim::SimDisk},
        lsm::runs::{
            BlockCache, ReadMode, Run, RunContent, RunCursor, RunEnv, RunId, RunItem, RunMeta,
            RunSizes, RunWriter,
        },
    };

    fn env(disk: &SimDisk, has_spares: bool) -> Arc<RunEnv> {
        let sizes = RunSizes { block_bytes: 900, io_bytes: 700, has_spares, ..RunSizes::default() };
        let disk = Arc::new(disk.clone());
        Arc::new(RunEnv { disk, drive: DriveId(1), cache: BlockCache::new(0), sizes })
    }

    fn items(spaces: &[u8], count: u8) -> Vec<RunItem> {
        let item = |space, n| RunItem {
            key: vec![space, n].into(),
            lsn: Lsn(1),
            content: RunContent::Value { highest: Ballot::ZERO, bytes: vec![n; 100].into() },
        };
        spaces.iter().flat_map(|&space| (0..count).map(move |n| item(space, n))).collect()
    }

    fn write(env: Arc<RunEnv>, items: &[RunItem]) -> RunMeta {
        let mut writer = RunWriter::create(env, RunId(1), items.len() as u64).unwrap();
        items.iter().for_each(|item| writer.add(item).unwrap());
        writer.finish().unwrap().unwrap()
    }

    /// The last two runs of the test have no cluster records, but have a block whose key range
    /// spans them.
    #[test]
    fn no_bad_sector_hides_records_and_each_is_noticed() {
        let all = &[1, 4, 5, 0x81][..];
        for (spaces, count) in [(all, 50), (all, 1), (&[1, 0x81], 50), (&[1, 0x81], 1)] {
            let disk = SimDisk::new(1 << 30);
            let mut records = items(spaces, count);
            let meta = write(env(&disk, true), &records);
            records.retain(|item| matches!(item.key[0], 4 | 5));
            let open = || Arc::new(Run::open(env(&disk, true), meta.clone()).unwrap());
            assert!(open().verify().is_ok() && !open().needs_rewrite());
            let file = disk.open(&meta.id.path(), Access::Cached).unwrap();
            let intact = file.read_new(0, meta.bytes as usize).unwrap();
            for (at, sector) in (0..).step_by(BLOCK).zip(intact.chunks(BLOCK)) {
                file.write_at(at, &vec![0xbd; sector.len()]).unwrap();
                file.sync().unwrap();
                let mut cursor = RunCursor::new(open(), &[4], Some(&[6]), false, ReadMode::Waits);
                let read: Vec<_> = std::iter::from_fn(|| cursor.next_item().unwrap()).collect();
                assert_eq!(read, records, "{spaces:?} {count} {at}");
                assert!(open().verify().is_err(), "{spaces:?} {count} {at}");
                file.write_at(at, sector).unwrap();
            }
        }
    }

    #[test]
    fn a_run_without_copies_is_rewritten_only_on_a_single_drive() {
        let disk = SimDisk::new(1 << 30);
        let meta = write(env(&disk, false), &items(&[4], 3));
        for has_spares in [false, true] {
            let run = Run::open(env(&disk, has_spares), meta.clone()).unwrap();
            assert_eq!((run.needs_rewrite(), run.verify()), (has_spares, Ok(())));
        }
    }
}
