//! [`Core`]: the state that all requests and background jobs of a drive share. It logs and applies
//! records, sends replies once they are durable, and frees the space of dropped shards.
//!
//! The *table* is the drive's durable state (`state::table`). A reader *pins* a shard to keep it
//! from being freed (see `pins`).
//!
//! A shard is *dropped* when a record removes its last reference or replaces its location. Its
//! space is freed only after that record is durable and no reader has pinned it (INV-VOL-1).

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
    value::{LocationRecord, ShardLocation},
    volume::{
        VolumeSet,
        read::{HeldLocation, ShardReader},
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

/// The minimum interval between two log lines about the same failure. A full disk fails the same
/// job every second.
const REPEATED_MICROS: u64 = 60_000_000;

/// The error text for running out of file descriptors, which must not be mistaken for a full disk.
pub(crate) const NO_DESCRIPTOR: &str = "the process is out of file descriptors; raise its limit \
                                        of open files (`ulimit -n`, LimitNOFILE)";

/// The last known free space of the device, and whether the log can still get segments.
pub(crate) struct DeviceSpaceState {
    /// The file system's capacity and free space.
    pub device: Space,
    /// The total size of the volumes at the time when `device` was measured.
    pub measured_volume_bytes: u64,
    /// Why the last attempt to prepare a log segment failed, such as a full disk or a lack of file
    /// descriptors. `None` if it succeeded.
    pub no_segment: Option<DiskErrorKind>,
    /// Whether compaction was emptying a segment when the drive's maintenance last ran.
    pub is_compacting: bool,
}

impl DeviceSpaceState {
    /// Whether the last attempt to prepare a log segment found the device full.
    pub fn is_refused(&self) -> bool {
        self.no_segment == Some(DiskErrorKind::Full)
    }
}

/// The cost and the duration of the scrub's steps. Older steps count less and less.
#[derive(Default)]
pub(crate) struct ScrubSpeed {
    cost: u64,
    micros: u64,
}

impl ScrubSpeed {
    pub(crate) const fn note(&mut self, cost: u64, micros: u64) {
        self.cost = self.cost - self.cost / 16 + cost;
        self.micros = self.micros - self.micros / 16 + micros;
    }

    /// 0 if unknown.
    pub(crate) fn per_second(&self) -> u64 {
        self.cost.saturating_mul(1_000_000).checked_div(self.micros).unwrap_or(0)
    }
}

/// The state that all requests and background jobs of a drive share.
pub(crate) struct Core {
    pub identity: Identity,
    /// The cluster level in the drive's identity file. No newer format may be written.
    pub level: ClusterLevel,
    pub options: DriveOptions,
    pub clock: Arc<dyn Clock>,
    pub disk: Arc<dyn Disk>,
    pub log: LogWriter,
    pub log_files: LogFiles,
    /// The replies that are waiting for a log batch to become durable.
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
    pub room: DeviceSpaceState,
    /// Newly deleted buckets, which `maintenance::erasing` has not queued for removal yet.
    pub deleted_buckets: Vec<BucketId>,
    pub unsynced: Unsynced,
    /// Whether a scrub pass is needed to find lost shards, for example because a file with live
    /// shards was lost.
    pub wants_scrub: bool,
    pub scrub_speed: ScrubSpeed,
    /// The time at which writes began to wait for a log segment. Each batch that is written
    /// meanwhile resets it to the current time. `None` if no write is waiting.
    pub log_blocked_since: Option<u64>,
    /// How far the drive had got when its previous incarnation ended.
    pub previous: crate::progress_mark::DriveProgress,
    /// The last failure that [`Self::check_disk_result`] logged, and when.
    pub last_failure: Option<(String, u64)>,
}

impl Core {
    /// The drive's ID.
    pub const fn id(&self) -> DriveId {
        self.identity.drive
    }

    /// The current wall-clock time.
    pub fn now(&self) -> HybridTime {
        HybridTime::from_micros(self.clock.wall_micros())
    }

    /// The current time on the monotonic clock, which deadlines use.
    pub fn micros(&self) -> u64 {
        self.clock.monotonic_micros()
    }

    /// Appends a record to the log and applies it to the table. If applying it needs data that is
    /// not in memory, this logs nothing and returns [`Rejection::Waits`].
    pub fn record(&mut self, record: &Record, urgent: bool) -> Result<Appended, Rejection> {
        self.table.ready_for(record)?;
        self.record_ready(record, None, urgent)
    }

    /// As [`Self::record`], after the caller has made the checks of [`Table::ready_for`]. `entry`
    /// is the entry of an Accept, if the caller has encoded it already.
    pub(crate) fn record_ready(
        &mut self,
        record: &Record,
        entry: Option<&[u8]>,
        urgent: bool,
    ) -> Result<Appended, Rejection> {
        let appended = self.log.append(record, entry, urgent, self.clock.monotonic_micros());
        let appended = appended.map_err(|_| self.no_room(record))?;
        if self.log.has_begun() {
            self.note_begun();
        }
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
                // The log now has a record that the table lacks. Only a replay can fix that.
                self.commits.fence(&error.to_string());
                Err(Rejection::Failed(ErrorClass::Damaged, error.to_string()))
            }
        }
    }

    /// Like [`Self::record`] with `urgent` set, for background work without a caller to report to.
    /// Ignores a failure, and returns an error only if the call has to be retried later.
    pub(crate) fn record_best_effort(&mut self, record: &Record) -> Result<(), Rejection> {
        match self.record(record, true) {
            Err(stop) if stop.must_retry() => Err(stop),
            _ => Ok(()),
        }
    }

    /// The rejection for a record that fits into no available log segment. The request waits for
    /// the next segment, unless the record is too long or the last segment could not be prepared.
    fn no_room(&self, record: &Record) -> Rejection {
        let bytes = record.encoded_bytes() as u64 + BLOCK_U64;
        if bytes > self.options.segment_bytes {
            return Rejection::invalid("the record is longer than a log segment");
        }
        match self.room.no_segment {
            None => Rejection::WaitsForLogSegment,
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

    /// Updates the segment inventory with the segments that the log writer has started or skipped.
    pub(crate) fn note_begun(&mut self) {
        for begun in self.log.take_begun() {
            self.table.usage.segments.begin(begun.id, begun.bytes);
            if begun.is_skipped {
                self.table.usage.segments.recycle(begun.id);
            }
        }
    }

    /// Returns the next log batch to write, if one is due. Only one batch is in flight at a time.
    pub fn take_batch(&mut self) -> Option<BatchJob> {
        if self.commits.fenced().is_some() {
            return None;
        }
        self.log.take(self.clock.monotonic_micros(), &self.commits, &self.syncs)
    }

    /// Handles the outcome of a batch, and releases the shards that the batch dropped. Returns
    /// whether the batch is durable.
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

    /// Frees the blocks of dropped shards, except that pinned shards are kept until their pins end.
    /// The records that dropped the shards must be durable.
    pub fn release(&mut self, dropped: Vec<Dropped>) {
        for dropped in dropped {
            if self.pins.holds(dropped.operation) {
                self.pins.linger(dropped);
            } else if let ShardLocation::Extents { extents, .. } = dropped.record.location {
                extents.into_iter().for_each(|extent| self.volumes.free(extent));
            }
        }
    }

    /// The location of a dropped shard that can still be read, because the drop is not durable yet
    /// or the shard is pinned.
    pub(crate) fn dropped_location(&self, operation: OperationId) -> Option<&LocationRecord> {
        self.unsynced.dropped(operation).or_else(|| self.pins.lingering(operation))
    }

    /// Creates a reader for the shard at a location. `None` if no shard is stored there, or if the
    /// geometry describes no valid blocks.
    pub fn reader(
        &mut self,
        operation: OperationId,
        record: &LocationRecord,
        geometry: Geometry,
    ) -> Option<ShardReader> {
        if geometry.block_bytes <= 16 || geometry.data_shards == 0 {
            return None;
        }
        let source = match &record.location {
            ShardLocation::None => return None,
            ShardLocation::Inline { segment, offset, len } => HeldLocation::Inline {
                // A missing or unreadable segment causes an error only when it is read.
                file: self.log_files.lease(*segment),
                offset: *offset,
                len: u64::from(*len),
            },
            location @ ShardLocation::Extents { .. } => {
                HeldLocation::hold(&self.volumes, location)?
            }
        };
        let salt = Salt { operation, drive: self.id(), shard: record.shard };
        Some(ShardReader { drive: self.id(), salt, geometry, source })
    }

    /// Forgets that the drive accepted `operation`, if its entry is not settled. Call this when the
    /// entry loses its shard. A coordinator may then declare the entry lost, so the drive must stop
    /// reporting that it accepted the entry (INV-REG-4).
    pub(crate) fn forget_unsettled_accept(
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

    /// Sends a reply or a refusal as soon as the batch that it depends on is durable.
    pub fn answer(&self, basis: BasisBatch, decision: DriveDecision, done: Completion) {
        // A failure says nothing about what is stored, so it need not wait.
        let batch = if matches!(decision, Err(Rejection::Failed(..))) { 0 } else { basis.batch() };
        self.commits.answer(batch, done, self.named(decision));
    }

    /// Converts a rejection into a [`DriveError`] with this drive's ID.
    pub fn named<T>(&self, decision: DriveDecision<T>) -> Result<T, DriveError> {
        decision.map_err(|stop| match stop {
            Rejection::Refused(refusal) => DriveError::Refused { drive: self.id(), refusal },
            Rejection::Failed(class, message) => DriveError::failed(self.id(), class, message),
            // These requests should have been queued for a retry (`requests::parked`). If one was
            // not, its sender retries.
            Rejection::Waits(_) | Rejection::WaitsForLogSegment => {
                debug_assert!(false, "a request that must wait should have been parked");
                let message = "it is waiting for its device";
                DriveError::failed(self.id(), ErrorClass::Overloaded, message)
            }
        })
    }

    /// Returns the value of a background job's disk operation, or logs its error. An error also
    /// fences the drive, unless the disk is full or the process is out of file descriptors.
    pub(crate) fn check_disk_result<T>(&mut self, result: Result<T, DiskError>) -> Option<T> {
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

    /// Fences the drive if its device has failed completely, as opposed to having bad sectors.
    pub(crate) fn fence_if_device_failed(&self) {
        if let Some(failure) = self.disk.health().failure {
            self.commits.fence(&failure);
        }
    }
}
