//! Free space on the device, and which writes may use it.
//!
//! A write is refused once the file system's free bytes fall below the write's *floor*. In this
//! module, a floor is a number of bytes, not a ballot. Each floor is a share of the *reserve* (a
//! configured number of bytes), plus what a merge of all runs would write:
//!
//! | floor | share of the reserve | what is refused below the floor |
//! |---|---|---|
//! | volume | 1 | new volumes for clients' large objects |
//! | client | 1/2 | all writes of clients' data |
//! | repair | 1/4 | healing, rebuilding, shards of interrupted writes, new buckets |
//! | record | 1/8 | large records of the cluster |
//!
//! *Records of the cluster* are entries that add no object data, such as cluster documents and
//! events. The space below the lowest floor is for deletes, adoptions that add no shard, small
//! records of the cluster, compaction, runs, manifests and spare segments. The log keeps a few
//! empty segments as spares, and any further empty segments count as free bytes. Below the volume
//! floor, free blocks of volumes are returned to the file system.
//!
//! INV-SPACE-1: the floors rise with the size of the runs, so there is always space for a merge of
//! all runs, which turns deletes into free space. The device's free bytes are measured every
//! second, and segments that were created since are subtracted.

use std::sync::atomic::Ordering;

use holdfast_types::{Entry, EntryKind, ErrorClass, Keyspace, limits};

use crate::{device::BLOCK_U64, volume::VolumeLimits};

use super::{core::Core, decision::Rejection};

/// A record up to this size costs the log no more than an inline shard does.
const SMALL_RECORD_BYTES: usize = limits::INLINE_SHARD_BYTES_MAX as usize;

/// How much of the reserve a write may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SpaceClass {
    /// New data of a client.
    Client,
    /// Data that the set already has, but this drive lacks.
    Repair,
    /// A large record of the cluster.
    Record,
    /// A write that frees space or keeps the cluster manageable. It has no floor.
    Essential,
}

impl SpaceClass {
    /// The class of an entry. `is_update` says that its register exists on this drive.
    pub(crate) fn of(space: Keyspace, entry: &Entry, is_update: bool) -> Self {
        if entry.kind != EntryKind::Put {
            return Self::Essential;
        }
        match space {
            // Documents may use the reserve because there are only a few, such as the memberships
            // and the users.
            Keyspace::Document => Self::of_record(entry),
            // Events may use the reserve, because a delete is acknowledged only after its event is
            // stored.
            Keyspace::Feed => Self::of_record(entry),
            // Deleting a bucket, changing its settings and ending an upload all rewrite an existing
            // record, and must work on a full drive.
            Keyspace::Bucket | Keyspace::Upload if is_update => Self::of_record(entry),
            Keyspace::Bucket => Self::Repair,
            // A new replica counts as client data: an import must not use up the space for healing.
            Keyspace::Object if entry.has_replica_order() && !is_update => Self::Client,
            // An interrupted write is accepted again under a new ballot.
            _ if entry.ballot != entry.order => Self::Repair,
            Keyspace::Object | Keyspace::Upload | Keyspace::Part => Self::Client,
        }
    }

    /// The class of an entry that describes data without adding any.
    pub(crate) fn of_record(entry: &Entry) -> Self {
        if entry.metadata.len() <= SMALL_RECORD_BYTES { Self::Essential } else { Self::Record }
    }

    /// The class of the same entry when a repair installs it.
    pub(crate) fn repaired(self) -> Self {
        if self == Self::Client { Self::Repair } else { self }
    }
}

impl Core {
    /// The bytes of the file system that writes of this class must leave free. This is 0 for
    /// essential writes, and on a drive without a reserve.
    fn floor(&self, class: SpaceClass) -> u64 {
        let divisor = match class {
            SpaceClass::Client => 2,
            SpaceClass::Repair => 4,
            SpaceClass::Record => 8,
            SpaceClass::Essential => return 0,
        };
        match self.options.volumes.reserve {
            0 => 0,
            reserve => reserve.div_ceil(divisor) + self.saved.run_bytes(),
        }
    }

    /// The free bytes that new volumes leave, so that the log can still grow.
    fn volume_floor(&self, class: SpaceClass) -> u64 {
        self.floor(class) + self.options.volumes.reserve / 2
    }

    /// Whether clients' data is refused.
    pub fn is_full(&self) -> bool {
        self.is_full_for(SpaceClass::Client)
    }

    fn is_full_for(&self, class: SpaceClass) -> bool {
        if class == SpaceClass::Essential {
            return false;
        }
        let lacking = self.options.segments_spare.max(1).saturating_sub(self.log.ready(0)) as u64;
        let segments = &self.table.usage.segments;
        let beyond = segments.free_bytes().saturating_sub(lacking * self.options.segment_bytes);
        // If the device had no space for another spare segment, keep the remaining ones for
        // deletes.
        let is_refused = self.room.is_refused() && lacking > segments.free() as u64;
        self.room.device.free_bytes + beyond < self.floor(class) || is_refused
    }

    /// Whether volumes cannot grow any more.
    pub(crate) fn is_tight(&self) -> bool {
        let floor = self.volume_floor(SpaceClass::Client);
        self.room.device.free_bytes < floor + self.volumes.least_bytes()
    }

    /// Whether volumes must be emptied to return space to the file system. That is the case if
    /// holes cannot be punched and the file system is either short of space or shared with another
    /// drive.
    pub(crate) fn must_empty_volumes(&self) -> bool {
        (self.is_tight() || self.shares_disk()) && !self.volumes.can_punch()
    }

    /// See [`crate::DriveOptions::shares_disk`].
    pub(crate) fn shares_disk(&self) -> bool {
        self.options.shares_disk.load(Ordering::Relaxed)
    }

    /// The number of free bytes that punching holes should restore in the file system. That is the
    /// volume floor, or more if the drive must return free blocks to a shared disk. Returns `None`
    /// if the file system already has that many, or if no hole can be punched.
    pub(crate) fn floor_to_restore(&self) -> Option<u64> {
        let free = self.room.device.free_bytes.saturating_sub(self.unmeasured_bytes());
        let floor = self.volume_floor(self.upload_class()).max(free + self.bytes_to_share());
        (free < floor && self.volumes.can_punch() && self.volumes.free_blocks() > 0)
            .then_some(floor)
    }

    /// The free blocks that a drive on a shared disk returns to the file system, in bytes. The
    /// limit on the free blocks that it keeps is larger than one step of volume growth, so that it
    /// does not return blocks that it has just added.
    fn bytes_to_share(&self) -> u64 {
        if !self.shares_disk() {
            return 0;
        }
        let least = self.volumes.least_bytes();
        let kept = (self.growth_bytes() / 2).min(self.options.volumes.max) + least;
        let free = self.volumes.free_blocks() * BLOCK_U64;
        if free > kept { free - kept + least / 2 } else { 0 }
    }

    /// Whether the drive is full, or compacting the log would free more bytes than clients can use
    /// now.
    pub(crate) fn needs_log_space(&self) -> bool {
        self.is_full() || self.table.usage.segments.dead_bytes() > self.puttable_bytes()
    }

    /// The bytes that are unused, but that the file system gets back only after live data has been
    /// moved: the dead bytes in log segments and, if holes cannot be punched, the free blocks of
    /// volumes.
    pub(crate) fn stranded_bytes(&self) -> u64 {
        let blocks = if self.volumes.can_punch() { 0 } else { self.volumes.free_blocks() };
        self.table.usage.segments.dead_bytes() + blocks * BLOCK_U64
    }

    /// Refuses a write whose class has used up its share of the device. Makes any other write wait
    /// while compaction needs the log's last segments.
    pub(crate) fn check_space(&self, class: SpaceClass) -> Result<(), Rejection> {
        if self.is_full_for(class) {
            let message = if self.lacks_inodes() {
                "accept: the drive's file system has no free inodes"
            } else {
                "accept: only the drive's reserve is left"
            };
            return Err(Rejection::Failed(ErrorClass::Full, message.to_owned()));
        }
        if self.compaction_needs_the_log() {
            return Err(Rejection::WaitsForLogSegment);
        }
        Ok(())
    }

    /// Whether writes have to wait because the log is down to its last segments. Deletes wait too,
    /// because they also append to the log. If they used up those segments, compaction could not
    /// move the remaining shards, and the drive would stay full for good.
    fn compaction_needs_the_log(&self) -> bool {
        if !self.room.is_compacting || self.options.volumes.reserve == 0 {
            return false;
        }
        let spare = self.log.ready(0) + self.table.usage.segments.free();
        let can_grow = self.room.device.free_bytes >= self.options.segment_bytes;
        spare < self.options.segments_spare.max(1) && (!can_grow || self.room.is_refused())
    }

    /// Rejects a write while too much data is waiting to be written to the log or to a run.
    pub(crate) fn check_write_backlog(&self) -> Result<(), Rejection> {
        let is_crowded = self.log.pending_bytes() > self.options.pending_bytes_max
            || self.table.layers.memtable().weight() > 2 * self.options.memtable_bytes_max;
        if is_crowded {
            let message = "too many writes are waiting for the log or for a sorted run";
            return Err(Rejection::Failed(ErrorClass::Overloaded, message.to_owned()));
        }
        Ok(())
    }

    /// Passes the current space limits to the volumes, where the threads that write uploads read
    /// them.
    pub(crate) fn share_space(&self) {
        let class = self.upload_class();
        self.volumes.set_limits(VolumeLimits {
            floor: self.volume_floor(class),
            document_floor: self.floor(SpaceClass::Record),
            is_full: self.is_full_for(class),
            shares_disk: self.shares_disk(),
        });
    }

    /// The class of uploads into volumes. A drive that is being rebuilt uses the repair class,
    /// because it needs some slack to hold the data of a full drive of the same size.
    fn upload_class(&self) -> SpaceClass {
        if self.counts() { SpaceClass::Client } else { SpaceClass::Repair }
    }

    /// The bytes that are still available for clients' objects.
    pub(crate) fn puttable_bytes(&self) -> u64 {
        if self.is_full() || self.volumes.has_refused_upload() {
            return 0;
        }
        self.growth_bytes() + self.volumes.free_blocks() * BLOCK_U64
    }

    /// As [`Self::puttable_bytes`], but the file system's free space counts only if it is large
    /// enough for a new volume.
    pub(crate) fn volume_free_bytes(&self) -> u64 {
        if self.volumes.has_refused_upload() && !self.is_full() {
            // Zero would stop re-encoding for good, if all of its copies were refused at once.
            return self.volumes.usable_blocks() * BLOCK_U64;
        }
        let growth = self.growth_bytes().saturating_sub(self.unmeasured_bytes());
        let usable = if growth < self.volumes.least_bytes() { 0 } else { growth };
        self.puttable_bytes().saturating_sub(self.growth_bytes() - usable)
    }

    /// The bytes that the log can still use while the free space stays a quarter of the reserve
    /// above the client floor.
    pub(crate) fn log_spare_bytes(&self) -> u64 {
        let free = self.room.device.free_bytes + self.table.usage.segments.free_bytes();
        let floor = self.floor(SpaceClass::Client) + self.options.volumes.reserve / 4;
        free.saturating_sub(floor + self.unmeasured_bytes())
    }

    /// The size of the volumes that were created since the device's free bytes were measured.
    fn unmeasured_bytes(&self) -> u64 {
        self.volumes.total_bytes().saturating_sub(self.room.measured_volume_bytes)
    }

    /// The bytes of the file system that are available for new volumes.
    pub(crate) fn growth_bytes(&self) -> u64 {
        if self.lacks_inodes() {
            return 0;
        }
        self.room.device.free_bytes.saturating_sub(self.volume_floor(SpaceClass::Client))
    }

    /// Whether inodes, not bytes, keep the drive from growing. XFS derives its free inodes from its
    /// free blocks, so it reports none on a disk that is simply full.
    pub(crate) fn lacks_inodes(&self) -> bool {
        let device = &self.room.device;
        device.free_inodes == Some(0) && device.free_bytes >= self.options.segment_bytes
    }
}
