//! Opens a stopped drive, and keeps track of what its damage may hide.
//!
//! The *tail* is the part of the log that the sorted runs do not cover. A *search* reads whole
//! segments or volumes to find what damage hides. A *lost range* is a range of keys whose records
//! may be unreadable.

use std::{
    cell::{OnceCell, RefCell},
    io,
    path::Path,
    sync::Arc,
};

use bytes::Bytes;
use holdfast_drive_api::{CorruptRange, member::Standing};
use holdfast_types::{BucketStamp, DriveId, Lsn, OperationId, ShardIndex};

use super::{
    changes::{ChangeCollector, LoggedChanges},
    files,
    lost::add_lost,
    registers::OfflineRegisters,
    scratch::ScratchSpace,
    shards::{FoundExtents, OfflineShard},
    sorted_runs::CheckedRuns,
    tail::OfflineTail,
};
use crate::{
    device::{BLOCK, Disk, identity::Identity, real::read_only::ReadOnlyDisk},
    log::batch::BatchHeader,
    lsm::{
        checkpoint::{DurableFacts, LogPosition},
        key_range::prefix_end,
        manifest,
        runs::{
            ReadMode, Run,
            filter::{Probe, filtered_part},
        },
    },
    value::{LocationRecord, ShardLocation},
    volume::{extent::ExtentHeader, volume_path},
};

/// Called before a search reads a file, with the kind of file, the file's position in the list
/// starting at 1, and the total number of files.
pub type SearchListener = Box<dyn Fn(&str, usize, usize)>;

/// A stopped drive that is open for reading.
pub struct OfflineDrive {
    /// Its ID, from any file that has it.
    pub id: DriveId,
    /// `None` if the identity file and its copy are lost.
    pub identity: Option<Identity>,
    disk: Arc<dyn Disk>,
    scratch: Arc<ScratchSpace>,
    on_search: SearchListener,
    has_manifest: bool,
    runs: Vec<Arc<Run>>,
    /// The first batch that the runs do not cover.
    tail_start: u64,
    tail: OfflineTail,
    tail_changes: LoggedChanges,
    lost: RefCell<Vec<CorruptRange>>,
    old_log: OnceCell<LoggedChanges>,
    extents: OnceCell<FoundExtents>,
}

impl OfflineDrive {
    /// Reads the runs and the log's tail. Returns `None` if no file belongs to a drive.
    ///
    /// # Errors
    /// [`io::ErrorKind::ResourceBusy`] if a node uses the drive, [`io::ErrorKind::Unsupported`] if
    /// a newer release wrote it, and any other kind if its files cannot be opened.
    pub fn open(
        path: &Path,
        scratch: &Arc<ScratchSpace>,
        on_search: SearchListener,
    ) -> io::Result<Option<Self>> {
        let disk: Arc<dyn Disk> = Arc::new(ReadOnlyDisk::new(path)?);
        let identity = Identity::load_either(&*disk)?;
        let id = identity.map(|identity| identity.drive);
        let manifest = manifest::newest_readable(&*disk, id);
        let id = id.or(manifest.as_ref().map(|manifest| manifest.drive));
        let Some(id) = id.or_else(|| id_in_headers(&*disk)) else { return Ok(None) };
        let listed = manifest.as_ref().map(|manifest| manifest.runs.clone());
        let checked = CheckedRuns::open(&disk, id, listed, scratch).map_err(io::Error::other)?;
        let after_runs =
            LogPosition { batch: checked.newest.0.saturating_add(1), ..LogPosition::default() };
        let start = manifest.as_ref().map_or(after_runs, |manifest| manifest.log);
        let has_manifest = manifest.is_some();
        let mut changes = ChangeCollector::new(scratch);
        let tail = OfflineTail::read(&*disk, id, manifest, start, scratch, &mut changes);
        let mut lost: Vec<_> =
            tail.corruption.all().iter().filter(|it| it.is_unfilled()).cloned().collect();
        for range in checked.corrupt {
            add_lost(&mut lost, &tail.corruption, range);
        }
        Ok(Some(Self {
            id,
            identity,
            disk,
            scratch: scratch.clone(),
            on_search,
            has_manifest,
            runs: checked.runs,
            tail_start: start.batch,
            tail,
            tail_changes: changes.finish(),
            lost: RefCell::new(lost),
            old_log: OnceCell::new(),
            extents: OnceCell::new(),
        }))
    }

    /// Its files, for reading only.
    #[must_use]
    pub fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Describes the damage that was found.
    #[must_use]
    pub fn damage(&self) -> Vec<&'static str> {
        let missing = self.tail.last_missing;
        let checks = [
            (self.identity.is_none(), "its identity is lost"),
            (!self.has_manifest, "its manifests are lost"),
            (!self.lost.borrow().is_empty(), "parts of its index are corrupt"),
            (missing.is_some_and(|batch| batch < u64::MAX), "its log has a gap"),
            (missing == Some(u64::MAX), "the end of its log is damaged or was cut off by a crash"),
            (self.tail.facts.standing != Standing::Counting, "its rebuild is not finished"),
        ];
        checks.into_iter().filter_map(|(is_so, text)| is_so.then_some(text)).collect()
    }

    /// The drive's open count and floors. The counters are those of the manifest.
    #[must_use]
    pub const fn facts(&self) -> &DurableFacts {
        &self.tail.facts
    }

    /// The number of the last batch that was read.
    #[must_use]
    pub const fn last_batch(&self) -> u64 {
        self.tail.end.batch.saturating_sub(1)
    }

    /// The membership document that the drive adopted last; empty if there is none.
    #[must_use]
    pub fn membership(&self) -> &[u8] {
        &self.tail.membership
    }

    /// The bucket stamps that the drive has recorded.
    #[must_use]
    pub fn buckets(&self) -> &[BucketStamp] {
        &self.tail.buckets
    }

    /// Whether every change to the keys from `start` to `end` was readable. Only changes at log
    /// position `position` or later are considered. Always `false` unless the drive is a counting
    /// drive.
    #[must_use]
    pub fn knows(&self, start: &[u8], end: &[u8], position: Lsn) -> bool {
        let hides =
            |range: &CorruptRange| range.upto >= position && range.overlaps(start, Some(end));
        self.tail.facts.standing == Standing::Counting
            && self.last_unknown_batch().is_none_or(|batch| batch < position.0)
            && !self.lost.borrow().iter().any(hides)
    }

    /// The keys at which the result of [`Self::knows`] can change.
    #[must_use]
    pub fn lost_range_bounds(&self) -> Vec<Bytes> {
        self.lost.borrow().iter().flat_map(|it| [it.start.clone(), it.end.clone()]).collect()
    }

    /// The registers from `start` to `end`. With `search`, the registers of corrupt ranges are also
    /// taken from the log before the tail. On a damaged drive, the first such call may read the
    /// whole log.
    #[must_use]
    pub fn registers(&self, start: &[u8], end: &[u8], search: bool) -> OfflineRegisters<'_> {
        let logs = search.then(|| self.old_log()).into_iter().chain([&self.tail_changes]);
        OfflineRegisters::new((start, end), &self.runs, logs, &self.tail.corruption, &self.lost)
    }

    /// The locations of an operation's shard according to the log's tail and the runs, newest
    /// first.
    #[must_use]
    pub fn shards(&self, operation: OperationId) -> Vec<OfflineShard> {
        let key = LocationRecord::key(operation);
        let probe = Probe::of(filtered_part(&key));
        let in_runs = self.runs.iter().filter_map(|run| {
            let value = run.get(&key, probe, ReadMode::Waits).ok()??.into_value()?;
            LocationRecord::decode(&value).ok().map(|record| (record.shard, record.location))
        });
        let logged = self.tail_changes.locations(operation).rev();
        self.shards_at(logged.chain(in_runs))
    }

    /// The locations that damage hides from [`Self::shards`]. On a damaged drive, the first call
    /// may read the whole log and all volumes.
    #[must_use]
    pub fn search_shards(&self, operation: OperationId) -> Vec<OfflineShard> {
        let logged = self.old_log().locations(operation);
        self.shards_at(logged.chain(self.extents().locations(operation)))
    }

    /// One extent header for each shard whose records may be lost, sorted by operation ID. The
    /// headers come from a search of the volumes, so deleted shards are among them.
    pub fn unindexed_extents(&self) -> impl Iterator<Item = ExtentHeader> {
        self.extents().headers()
    }

    fn shards_at(
        &self,
        locations: impl Iterator<Item = (ShardIndex, ShardLocation)>,
    ) -> Vec<OfflineShard> {
        let shard = |(index, location)| OfflineShard {
            drive: self.id,
            index,
            disk: self.disk.clone(),
            location,
        };
        locations.filter(|(_, location)| !location.is_none()).map(shard).collect()
    }

    /// The last batch whose changes may be unreadable. Without a manifest, that includes all
    /// batches before the tail, because nothing shows whether a run file is missing.
    fn last_unknown_batch(&self) -> Option<u64> {
        let before_tail = (!self.has_manifest && self.tail_start > 1).then(|| self.tail_start - 1);
        self.tail.last_missing.max(before_tail)
    }

    fn is_lost(&self, prefix: &[u8]) -> bool {
        let end = prefix_end(prefix);
        self.has_lost(|range| range.overlaps(prefix, end.as_deref()))
    }

    /// Whether `is_wanted` selects any lost range. Corrupt ranges of shard locations count as lost
    /// even after their repair, because that repair does not find the shards again.
    fn has_lost(&self, is_wanted: impl Fn(&CorruptRange) -> bool) -> bool {
        let mut recounted =
            self.tail.corruption.all().iter().filter(|range| !range.is_of_registers());
        recounted.any(&is_wanted) || self.lost.borrow().iter().any(is_wanted)
    }

    fn announced(&self, kind: &'static str, files: Vec<u32>) -> impl Iterator<Item = u32> {
        let count = files.len();
        (1..).zip(files).map(move |(position, file)| {
            (self.on_search)(kind, position, count);
            file
        })
    }

    fn old_log(&self) -> &LoggedChanges {
        self.old_log.get_or_init(|| {
            let mut changes = ChangeCollector::new(&self.scratch);
            if !self.has_lost(|_| true) {
                return changes.finish();
            }
            let segments = self.announced("log segment", files::segments(&*self.disk));
            let batches = segments.flat_map(|it| files::batches(&*self.disk, self.id, it));
            for batch in batches.filter(|batch| batch.header.number < self.tail_start) {
                for record in batch.records(&*self.disk).unwrap_or_default() {
                    changes.add(&batch, record, &|key| self.is_lost(key));
                }
            }
            changes.finish()
        })
    }

    fn extents(&self) -> &FoundExtents {
        self.extents.get_or_init(|| {
            let has_gap = self.last_unknown_batch().is_some();
            if !has_gap && !self.has_lost(|_| true) {
                return FoundExtents::none(&self.scratch);
            }
            let volumes = self.announced("volume", files::volumes(&*self.disk));
            FoundExtents::search(&*self.disk, volumes, &self.scratch, &|header| {
                header.drive == self.id
                    && (self.is_lost(&LocationRecord::key(header.operation))
                        || self.is_lost(&header.key.encode())
                        || (has_gap && self.shards(header.operation).is_empty()))
            })
        })
    }
}

/// The drive ID in the first block of a segment or a volume.
fn id_in_headers(disk: &dyn Disk) -> Option<DriveId> {
    let of_segment =
        |segment| Some(BatchHeader::decode(&files::segment_block(disk, segment, 0)?).ok()?.0.drive);
    let of_volume = |volume| {
        let (file, _) = files::open_blocks(disk, &volume_path(volume))?;
        Some(ExtentHeader::decode(&file.read_new(0, BLOCK).ok()?).ok()?.drive)
    };
    let in_log = files::segments(disk).into_iter().find_map(of_segment);
    in_log.or_else(|| files::volumes(disk).into_iter().find_map(of_volume))
}
