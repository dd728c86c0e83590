//! [`Drive`]: the state machine of one drive. It is synchronous, has one owner at a time, and has
//! no threads. It returns its blocking work as jobs, which the owner runs elsewhere.
//!
//! A request is *parked* when it is set aside until its data is in memory or the log has another
//! segment.
//!
//! ```text
//! handle       evaluates a request (holdfast-register), appends a log record and applies it;
//!              a request whose data is not in memory is parked first (requests::parked)
//! take_batch   returns a BatchJob for the log's thread: write, fdatasync, send the replies
//! batch_done   frees the blocks of the shards that the batch dropped
//! tick         returns the background jobs of the components in maintenance
//! ```
//!
//! - INV-DRIVE-GATE: no reply is sent before every record that it depends on is durable. The
//!   records of Settle, Purge and Move (a shard's new location) are exempt, because losing them in
//!   a crash loses no data.
//! - INV-DRIVE-REPLAY: replay rebuilds the state with the same code that first produced it.
//! - INV-DRIVE-FENCE: after a failed sync, the drive serves only `Facts` requests.

mod metrics;
mod open;
mod parts;
mod replies;
#[cfg(any(debug_assertions, feature = "testing"))]
pub mod sim;
mod tick;

use std::{sync::Arc, time::Duration};

use holdfast_drive_api::{DriveFacts, DriveRequest, ShardRead, scrub::ScrubStatus};
use holdfast_types::limits;

pub use self::{
    metrics::{DriveMetrics, LogMetrics, LsmMetrics},
    tick::{BackgroundJob, JobOutcome, run_jobs},
};
pub use crate::requests::{
    parked::{LoadJob, LoadOutcome, ShardDone},
    prepared::PreparedRequest,
    search::RunSearcher,
    view::ReadJob,
};

use crate::{
    device::{identity::Identity, io_pool::IoPool, suspect::Meter},
    log::{
        commits::Completion,
        writer::{BatchJob, BatchOutcome},
    },
    lsm::checkpoint::DurableFacts,
    maintenance::{lsm, scrub},
    requests::parked::{Parked, Task},
    state::audit,
    volume::upload::UploadPort,
};

use self::parts::Parts;
pub(crate) use self::replies::Replies;

/// The interval of a drive's maintenance, such as expiring leases, preparing spare segments and
/// writing batches that are due.
pub(crate) const TICK: Duration = Duration::from_millis(200);

/// One drive.
pub struct Drive {
    /// Requests that cannot be decided yet.
    parked: Parked<Parts>,
    parts: Parts,
}

/// Counts the work of returning space to the file system since the drive was opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReclaimStats {
    /// Log segments removed.
    pub segments: u64,
    /// Volumes removed.
    pub volumes: u64,
    /// Shards moved out of fragmented volumes.
    pub shards: u64,
}

impl Drive {
    /// The name of the job that writes a checkpoint. A shutdown runs only this job.
    pub const CHECKPOINT_JOB: &'static str = lsm::CHECKPOINT_JOB;

    /// The drive's identity.
    #[must_use]
    pub const fn identity(&self) -> &Identity {
        &self.parts.core.identity
    }

    /// Processes a request, now or as soon as the data that it needs is in memory. `done` gets the
    /// reply at once, or from the thread that flushes the batch on which the reply depends, or from
    /// a [`ReadJob`]. If the drive's owner defers replies, a reply may also wait until the owner
    /// sends it.
    pub fn handle(&mut self, request: DriveRequest, done: Completion) {
        let deadline = self.parts.core.micros().saturating_add(limits::CALL_MICROS);
        self.handle_by(&mut PreparedRequest::new(request), deadline, done);
    }

    /// As [`Self::handle`], for a request that may have been prepared at any earlier time. The
    /// caller drops the request afterwards, and must not pass it again. A request that still waits
    /// at `deadline` on the monotonic clock is not carried out.
    pub fn handle_by(&mut self, request: &mut PreparedRequest, deadline: u64, done: Completion) {
        self.parked.request(&mut self.parts, request, done, deadline);
    }

    /// A searcher for this drive's runs. It works on any thread, for as long as the drive is open.
    #[must_use]
    pub fn run_searcher(&self) -> RunSearcher {
        RunSearcher(self.parts.core.table.layers.published_base())
    }

    /// Opens a shard for reading on an I/O thread. `done` gets the reader once the records that it
    /// depends on are durable. The shard's bytes are not reused while the reader lives.
    pub fn open_shard(&mut self, read: &ShardRead, done: ShardDone) {
        let deadline = self.parts.core.micros().saturating_add(limits::STREAM_IDLE_MICROS);
        let task = Task::Shard(Box::new(read.clone()), done);
        self.parked.begin(&mut self.parts, task, deadline);
    }

    /// The number of requests that wait for a lookup or for space.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.parked.len()
    }

    /// Whether [`Self::take_load_jobs`] would return any.
    pub(crate) const fn has_load_jobs(&self) -> bool {
        self.parked.has_jobs()
    }

    /// Takes the lookups that have to be run on I/O threads.
    pub fn take_load_jobs(&mut self) -> Vec<LoadJob> {
        self.parked.take_jobs()
    }

    /// Delivers the result of a lookup. Retries the requests that waited for it, and the requests
    /// that were queued behind them.
    pub fn on_loaded(&mut self, outcome: LoadOutcome) {
        self.parked.on_loaded(&mut self.parts, outcome);
        if self.parts.recount.has_more_work() && self.parts.core.commits.fenced().is_none() {
            self.recount();
        }
    }

    /// Reports that a lookup was rejected because the queue of the I/O threads is full.
    pub(crate) fn load_refused(&mut self, number: u64) {
        self.parked.load_refused(&mut self.parts, number);
    }

    /// Takes the reads that have to wait for the device. Run each on an I/O thread.
    pub fn take_read_jobs(&mut self) -> Vec<ReadJob> {
        std::mem::take(&mut self.parts.read_jobs)
    }

    /// Holds back decided replies until [`Self::take_replies`], so that an owner that locks the
    /// drive can send them after unlocking.
    pub(crate) fn defer_replies(&mut self) {
        self.parts.deferred.get_or_insert_default();
    }

    /// Exchanges the deferred replies, if there are any, for the empty list `into`. The drive
    /// reuses that list's memory, and so need not allocate any.
    pub(crate) fn take_replies(&mut self, into: &mut Replies) {
        if let Some(deferred) = self.parts.deferred.as_mut().filter(|it| !it.is_empty()) {
            std::mem::swap(deferred, &mut into.replies);
            into.commits = Some(self.parts.core.commits.clone());
        }
    }

    /// The entry point for streamed shards. It can be used from any thread.
    #[must_use]
    pub fn upload_port(&self) -> UploadPort {
        self.parts.core.uploads.clone()
    }

    /// Whether [`Self::take_batch`] would return a batch.
    #[must_use]
    pub fn is_batch_due(&self) -> bool {
        let core = &self.parts.core;
        core.log.has_pending() && core.log.is_due(core.micros()) && core.commits.fenced().is_none()
    }

    /// The next log batch, if one is due. Run it on the log's thread, and pass its outcome to
    /// [`Self::batch_done`]. Only one batch is in flight at a time.
    pub fn take_batch(&mut self) -> Option<BatchJob> {
        self.parts.core.take_batch()
    }

    /// Delivers the outcome of a batch, which frees the blocks of the shards that it dropped.
    pub fn batch_done(&mut self, outcome: BatchOutcome) {
        let Parts { core, lsm, .. } = &mut self.parts;
        if core.batch_done(&outcome) {
            lsm.synced(core, outcome.number);
        }
    }

    /// Writes all pending batches on this thread. This is used when the drive is opened or closed,
    /// and in tests. Closing needs it because a Settle gets its reply before its record is durable.
    pub fn flush(&mut self) {
        self.parts.core.log.mark_urgent();
        while let Some(job) = self.take_batch() {
            let outcome = job.run();
            self.batch_done(outcome);
        }
    }

    /// Starts a checkpoint, which writes the memtable out as a run, unless one is in progress. The
    /// drive starts a checkpoint by itself when one is due, but tests and shutdowns may call this
    /// method at any time.
    pub fn begin_checkpoint(&mut self) {
        self.parts.lsm.begin_checkpoint(&mut self.parts.core);
    }

    /// Gives the drive the timer of its device calls, and its I/O pools. [`Self::facts`] uses them
    /// to report whether the drive is suspect, and how many jobs wait for its device.
    pub(crate) fn set_meter_and_pools(&mut self, meter: Arc<Meter>, threads: Vec<IoPool>) {
        self.parts.meter = Some(meter);
        self.parts.threads = threads;
    }

    /// The drive's status, as operators see it.
    #[must_use]
    pub fn facts(&self) -> DriveFacts {
        self.parts.facts()
    }

    /// The drive's metrics.
    #[must_use]
    pub fn metrics(&self) -> DriveMetrics {
        DriveMetrics::new(&self.parts, self.facts(), self.waiting())
    }

    /// The status of the scrub.
    #[must_use]
    pub fn scrub_status(&self) -> ScrubStatus {
        scrub::status(&self.parts.core)
    }

    /// The counts of the segments and volumes that were removed, and of the shards that were moved,
    /// to return space to the file system since the drive was opened.
    #[must_use]
    pub const fn reclaimed(&self) -> ReclaimStats {
        let Parts { log_segments, space, defragmentation, .. } = &self.parts;
        ReclaimStats {
            segments: log_segments.reclaimed,
            volumes: space.volumes_deleted,
            shards: defragmentation.moved,
        }
    }

    /// The counters, floors and epoch that a checkpoint would store now.
    #[must_use]
    pub const fn durable_facts(&self) -> DurableFacts {
        self.parts.core.table.facts
    }

    /// Checks the counters, pending items, references and block maps against all records. This
    /// reads every record on the calling thread, so it can take long.
    ///
    /// # Errors
    /// A description of the first mismatch.
    pub fn audit(&self) -> Result<(), String> {
        audit::records(&self.parts.core.table)
    }

    /// Checks that as many blocks are allocated as the shards use. That is true only while no shard
    /// is being uploaded, read, pinned or dropped.
    ///
    /// # Errors
    /// The actual and the expected number of allocated blocks.
    pub fn audit_blocks(&self) -> Result<(), String> {
        audit::taken_blocks(&self.parts.core.table, &self.parts.core.volumes)
    }

    /// Checks that no block belongs to two shards.
    ///
    /// # Errors
    /// If a block belongs to two shards, or if some shard locations cannot be read, for example
    /// because a run is corrupt.
    pub fn audit_claims(&self) -> Result<(), String> {
        audit::claims(&self.parts.core.table)
    }
}
