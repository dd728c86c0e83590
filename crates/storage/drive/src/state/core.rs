//! [`Core`]: what every decision of a drive needs. It logs records and applies them, lets answers out, and gives back the room of
//! shards that are dropped.
//!
//! ```text
//! record -> ready? -> log -> table -> dropped shards wait for the batch --durable--> pinned? --no--> their place is free
//! ```

use std::sync::{Arc, atomic::AtomicU64};

use bytes::Bytes;
use holdfast_drive_api::DriveError;
use holdfast_erasure::Salt;
use holdfast_register::Rechecks;
use holdfast_types::{
    BucketId, ClusterLevel, DriveId, ErrorClass, Geometry, HybridTime, OperationId, RegisterKey,
    sabotage::{Bug, planted},
    seam::Clock,
};

use crate::{
    device::{BLOCK_U64, Disk, DiskError, DiskErrorKind, Space, identity::Identity},
    log::{
        commits::{CommitWaiters, Completion},
        files::LogFiles,
        record::Record,
        writer::{Appended, BatchJob, BatchOutcome, LogWriter},
    },
    options::DriveOptions,
    state::table::{Dropped, Table},
    value::{Place, PlaceRecord},
    volume::{
        VolumeSet,
        read::{HeldPlace, ShardReader},
        upload::UploadPort,
    },
};

use super::{
    bounds::BallotBounds,
    decision::{BasisBatch, DriveDecision, Rejection},
    pins::Pins,
    promises::Promises,
    saved::Saved,
    unsynced::Unsynced,
};

/// How often the same failure is logged: a full disk fails the same job every second.
const REPEATED_MICROS: u64 = 60_000_000;

/// What is said where no file can be opened: there may be room enough.
pub(crate) const NO_DESCRIPTOR: &str = "the process is out of file descriptors; raise its limit \
                                        of open files (`ulimit -n`, LimitNOFILE)";

/// What is known of the device.
pub(crate) struct DeviceRoom {
    /// Its bytes.
    pub device: Space,
    /// The size of all volumes when they were measured.
    pub measured_volume_bytes: u64,
    /// Why there is no other segment for the log: the disk is full, or no descriptor is left.
    pub no_segment: Option<DiskErrorKind>,
    /// Whether compaction was emptying a segment at the last tick.
    pub is_compacting: bool,
}

impl DeviceRoom {
    /// Whether the device had no room for the last segment.
    pub fn is_refused(&self) -> bool {
        self.no_segment == Some(DiskErrorKind::Full)
    }
}

/// What every decision needs.
pub(crate) struct Core {
    pub identity: Identity,
    /// The level that the identity file is marked with. No newer format may be written.
    pub level: ClusterLevel,
    pub options: DriveOptions,
    pub clock: Arc<dyn Clock>,
    pub disk: Arc<dyn Disk>,
    pub log: LogWriter,
    pub log_files: LogFiles,
    /// Who waits for a batch of the log.
    pub commits: Arc<CommitWaiters>,
    /// Counts syncs of the device.
    pub syncs: Arc<AtomicU64>,
    pub table: Table,
    pub saved: Saved,
    pub promises: Promises,
    pub bounds: BallotBounds,
    /// Installs below the purge floor that are in progress, by encoded register.
    pub rechecks: Rechecks<Bytes>,
    pub pins: Pins,
    pub volumes: Arc<VolumeSet>,
    pub uploads: UploadPort,
    pub room: DeviceRoom,
    /// Buckets that were deleted since their registers were looked at last.
    pub deleted_buckets: Vec<BucketId>,
    pub unsynced: Unsynced,
    /// A file is lost in which shards live: a pass of the scrub finds them.
    pub wants_scrub: bool,
    /// While writes wait for room in the log: since when they do and no batch was written.
    pub log_blocked_since: Option<u64>,
    /// The end of the previous opening.
    pub previous: crate::progress::DriveProgress,
    /// The last failure that was logged, and when.
    pub last_failure: Option<(String, u64)>,
}

impl Core {
    /// The drive's identity on the wire.
    pub const fn id(&self) -> DriveId {
        self.identity.drive
    }

    /// Whether it keeps the provably current keys of a corrupt range (INV-FILL-3). While its node
    /// can still be rolled back, a drive of a larger set refills ranges as the previous release
    /// does.
    pub(crate) fn keeps_intact_keys(&self) -> bool {
        self.options.is_only_drive || self.level >= ClusterLevel::INTEGRITY
    }

    /// The drive's clock.
    pub fn now(&self) -> HybridTime {
        HybridTime::from_micros(self.clock.wall_micros())
    }

    /// The monotonic clock, which deadlines are on.
    pub fn micros(&self) -> u64 {
        self.clock.monotonic_micros()
    }

    /// Logs an event and applies it. What applying it looks at is in memory, or nothing is logged.
    pub fn record(&mut self, record: &Record, urgent: bool) -> Result<Appended, Rejection> {
        self.table.ready_for(record)?;
        let appended = self.append(record, urgent)?;
        debug_assert!(appended.batch > self.commits.durable(), "a durable batch is never changed");
        if let Some((operation, bytes)) = record.inline() {
            self.unsynced.keep(appended.batch, operation, bytes.clone());
        }
        match self.table.apply(appended.batch, record, &appended.inline) {
            Ok(dropped) if planted(Bug::ExtentReusedEarly) => {
                self.release(dropped);
                Ok(appended)
            }
            Ok(dropped) => {
                self.unsynced.keep_dropped(appended.batch, dropped);
                Ok(appended)
            }
            Err(error) => {
                // The log is ahead of the state now: only a restart brings them together.
                self.commits.fence(&error.to_string());
                Err(Rejection::Failed(ErrorClass::Damaged, error.to_string()))
            }
        }
    }

    /// As [`Self::record`], for work that nobody waits for: it is left when it fails, and tried again while it has to wait.
    pub(crate) fn record_or_leave(&mut self, record: &Record) -> Result<(), Rejection> {
        match self.record(record, true) {
            Err(stop) if stop.is_for_now() => Err(stop),
            _ => Ok(()),
        }
    }

    fn append(&mut self, record: &Record, urgent: bool) -> Result<Appended, Rejection> {
        let now = self.micros();
        let appended = self.log.append(record, urgent, now).map_err(|_| self.no_room(record))?;
        self.note_begun();
        Ok(appended)
    }

    /// Why a record has nowhere to go: who asked waits for the segment that is being written, unless
    /// that is vain.
    fn no_room(&self, record: &Record) -> Rejection {
        let bytes = record.encoded_bytes() as u64 + BLOCK_U64;
        if bytes > self.options.segment_bytes {
            return Rejection::invalid("the record is longer than a log segment");
        }
        match self.room.no_segment {
            None => Rejection::NoRoom,
            Some(DiskErrorKind::Exhausted) => Rejection::Failed(
                ErrorClass::Unavailable,
                format!("cannot write to the log: {NO_DESCRIPTOR}"),
            ),
            Some(_) => {
                let message = "no space for another log segment (see the node's log for the cause)";
                Rejection::Failed(ErrorClass::Full, message.to_owned())
            }
        }
    }

    /// Takes note of the segments that the log went on to.
    pub(crate) fn note_begun(&mut self) {
        for begun in self.log.take_begun() {
            self.table.usage.segments.begin(begun.id, begun.bytes);
            if begun.is_passed {
                self.table.usage.segments.recycle(begun.id);
            }
        }
    }

    /// The log batch to write next, if its time has come. One is out at a time.
    pub fn take_batch(&mut self) -> Option<BatchJob> {
        if self.commits.fenced().is_some() {
            return None;
        }
        self.log.take(self.clock.monotonic_micros(), &self.commits, &self.syncs)
    }

    /// Takes note of a written batch: shards that it drops give their blocks back. Returns whether it is durable.
    pub fn batch_done(&mut self, outcome: &BatchOutcome) -> bool {
        self.log.done(outcome);
        if outcome.chain.is_err() {
            return false;
        }
        self.log_blocked_since = self.log_blocked_since.map(|_| self.micros());
        let dropped = self.unsynced.synced(outcome.number);
        self.release(dropped);
        true
    }

    /// Gives the blocks of dropped shards back, or keeps them while they are pinned. The records that dropped
    /// them are durable.
    pub fn release(&mut self, dropped: Vec<Dropped>) {
        for dropped in dropped {
            if self.pins.holds(dropped.operation) {
                self.pins.linger(dropped);
            } else if let Place::Extents { extents, .. } = dropped.record.place {
                extents.into_iter().for_each(|extent| self.volumes.free(extent));
            }
        }
    }

    /// Where a dropped operation's shard still is: it waits for its batch, or is pinned.
    pub(crate) fn dropped_place(&self, operation: OperationId) -> Option<&PlaceRecord> {
        self.unsynced.dropped(operation).or_else(|| self.pins.lingering(operation))
    }

    /// A reader of a place; `None` when there is nothing or the shape has no blocks.
    pub fn reader(
        &mut self,
        operation: OperationId,
        record: &PlaceRecord,
        geometry: Geometry,
    ) -> Option<ShardReader> {
        if geometry.block_bytes <= 16 || geometry.data_shards == 0 {
            return None;
        }
        let source = match &record.place {
            Place::None => return None,
            Place::Inline { segment, offset, len } => HeldPlace::Inline {
                // One that is lost shows when it is read.
                file: self.log_files.lease(*segment),
                offset: *offset,
                len: u64::from(*len),
            },
            place @ Place::Extents { .. } => HeldPlace::hold(&self.volumes, place)?,
        };
        let salt = Salt { operation, drive: self.id(), shard: record.shard };
        Some(ShardReader { drive: self.id(), salt, geometry, source })
    }

    /// An entry that loses its shard before it is settled may be taken for lost by those who judge: the drive does not say from
    /// memory that it had accepted it (INV-REG-4).
    pub(crate) fn forget_open(
        &mut self,
        register: &Bytes,
        operation: OperationId,
    ) -> Result<(), Rejection> {
        let (held, _) = self.table.register(register)?;
        let is_open = held.state.of_operation(operation).is_some_and(|entry| !entry.settled);
        if let (true, Ok((key, _))) = (is_open, RegisterKey::decode_register(register)) {
            self.promises.lost(&key.encode(), operation, self.now());
        }
        Ok(())
    }

    /// Lets a decision out once what it rests on is durable.
    pub fn answer(&self, basis: BasisBatch, decision: DriveDecision, done: Completion) {
        // A failure says nothing about what is stored, so it need not wait.
        let batch = if matches!(decision, Err(Rejection::Failed(..))) { 0 } else { basis.batch() };
        self.commits.answer(batch, done, self.named(decision));
    }

    /// Gives an error the drive's name.
    pub fn named<T>(&self, decision: DriveDecision<T>) -> Result<T, DriveError> {
        decision.map_err(|stop| match stop {
            Rejection::Refused(refusal) => DriveError::Refused { drive: self.id(), refusal },
            Rejection::Failed(class, message) => DriveError::failed(self.id(), class, message),
            // Both are parked, not answered; should one slip through, the caller repeats.
            Rejection::Waits(_) | Rejection::NoRoom => {
                debug_assert!(false, "a decision that waits is not answered");
                let message = "it is waiting for its device";
                DriveError::failed(self.id(), ErrorClass::Overloaded, message)
            }
        })
    }

    /// A full disk is no fault of the drive, and a process without descriptors none of its device; any
    /// other failed write or sync fences it.
    pub fn noted<T>(&mut self, result: Result<T, DiskError>) -> Option<T> {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        let (text, now) = (error.to_string(), self.micros());
        let last = self.last_failure.as_ref();
        if !last.is_some_and(|(last, at)| *last == text && now - at < REPEATED_MICROS) {
            tracing::warn!(drive = %self.id(), %error, "background job failed");
            self.last_failure = Some((text, now));
        }
        if !matches!(error.kind, DiskErrorKind::Full | DiskErrorKind::Exhausted) {
            self.commits.fence(&error.to_string());
        }
        None
    }

    /// Fences the drive once nothing of its device can be read: not a sector is rotten then, all of it has failed.
    pub(crate) fn heed_device(&self) {
        if let Some(failure) = self.disk.health().failure {
            self.commits.fence(&failure);
        }
    }
}
