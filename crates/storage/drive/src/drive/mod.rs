//! [`Drive`]: one drive's state machine. Synchronous, one owner, no threads inside.
//!
//! ```text
//! request -> handle: decide (holdfast-register) -> log record -> table -> answer waits for its commit
//!            (waits first when what it looks at is not in memory: see `requests::parked`)
//!            take_batch -> BatchJob on the log's thread: write, fdatasync, answers leave
//!            batch_done -> blocks of dropped shards become free
//!            tick       -> background jobs, one component each: see `maintenance`
//! ```
//!
//! INV-DRIVE-GATE: no answer leaves before every record it looked at is durable, but for what repeats the safe: Settle, Purge, Move.
//! INV-DRIVE-REPLAY: the state after a restart follows from the log by the code that made it.
//! INV-DRIVE-FENCE: after a failed sync nothing is answered but facts.

mod figures;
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
    figures::{DriveFigures, IndexFigures, LogFigures},
    tick::{BackgroundJob, JobOutcome, run_jobs},
};
pub use crate::{
    lsm::prefetched::Prefetched,
    requests::{
        parked::{LoadJob, LoadOutcome, ShardDone},
        search::RunSearcher,
        view::ReadJob,
    },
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

/// How often a drive looks after itself: leases, spare segments, batches that are due.
pub(crate) const TICK: Duration = Duration::from_millis(200);

/// One drive.
pub struct Drive {
    /// Requests that cannot be decided yet.
    parked: Parked<Parts>,
    parts: Parts,
}

/// What was given back to the file system, or moved for it, since the drive was opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct GivenBack {
    /// Log segments removed.
    pub segments: u64,
    /// Volumes removed.
    pub volumes: u64,
    /// Shards moved out of fragmented volumes.
    pub shards: u64,
}

impl Drive {
    /// The name of the job that writes a checkpoint, for a shutdown that does this alone.
    pub const CHECKPOINT_JOB: &'static str = lsm::CHECKPOINT_JOB;

    /// Who it is.
    #[must_use]
    pub const fn identity(&self) -> &Identity {
        &self.parts.core.identity
    }

    /// Decides a request, now or when what it looks at is in memory. `done` is called with the answer
    /// when it may leave: at once, or by the thread that completes the batch it rests on, or by a
    /// [`ReadJob`].
    pub fn handle(&mut self, request: DriveRequest, done: Completion) {
        let deadline = self.parts.core.micros().saturating_add(limits::CALL_MICROS);
        self.handle_by(request, None, deadline, done);
    }

    /// As [`Self::handle`], with the result of [`RunSearcher::search`], however old. A request that
    /// still waits at `deadline` on the monotonic clock is not carried out.
    pub fn handle_by(
        &mut self,
        request: DriveRequest,
        searched: Option<Prefetched>,
        deadline: u64,
        done: Completion,
    ) {
        self.parked.request(&mut self.parts, request, searched.unwrap_or_default(), done, deadline);
    }

    /// Searches this drive's runs on any thread, for as long as the drive is open.
    #[must_use]
    pub fn run_searcher(&self) -> RunSearcher {
        RunSearcher(self.parts.core.table.layers.published_base())
    }

    /// Opens a shard for reading blocks on an I/O thread. `done` is called once what it rests on is
    /// durable; while the reader lives the shard's bytes stay.
    pub fn open_shard(&mut self, read: &ShardRead, done: ShardDone) {
        let deadline = self.parts.core.micros().saturating_add(limits::STREAM_IDLE_MICROS);
        let task = Task::Shard(Box::new(read.clone()), done);
        self.parked.begin(&mut self.parts, task, deadline);
    }

    /// Requests that wait for a look-up or for room.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.parked.len()
    }

    /// Look-ups to be run on I/O threads.
    pub fn take_load_jobs(&mut self) -> Vec<LoadJob> {
        self.parked.take_jobs()
    }

    /// Takes note of a look-up; whoever waited for it is decided anew, and those behind it.
    pub fn on_loaded(&mut self, outcome: LoadOutcome) {
        self.parked.on_loaded(&mut self.parts, outcome);
        if self.parts.recount.goes_on() && self.parts.core.commits.fenced().is_none() {
            self.recount();
        }
    }

    /// No thread took a look-up: too much waits for the device.
    pub(crate) fn load_refused(&mut self, number: u64) {
        self.parked.load_refused(&mut self.parts, number);
    }

    /// Reads that wait for the device: run each on an I/O thread.
    pub fn take_read_jobs(&mut self) -> Vec<ReadJob> {
        std::mem::take(&mut self.parts.read_jobs)
    }

    /// From now on replies wait for [`Self::take_replies`]. For an owner that locks the drive.
    pub(crate) fn defer_replies(&mut self) {
        self.parts.deferred.get_or_insert_default();
    }

    /// The replies that were deferred, if there are any.
    pub(crate) fn take_replies(&mut self) -> Option<Replies> {
        let deferred = self.parts.deferred.as_mut().filter(|replies| !replies.is_empty())?;
        let replies = std::mem::take(deferred);
        Some(Replies { commits: self.parts.core.commits.clone(), replies })
    }

    /// Where shards come in; for bulk I/O threads.
    #[must_use]
    pub fn upload_port(&self) -> UploadPort {
        self.parts.core.uploads.clone()
    }

    /// Whether [`Self::take_batch`] has one.
    #[must_use]
    pub fn is_batch_due(&self) -> bool {
        let core = &self.parts.core;
        core.commits.fenced().is_none() && core.log.is_due(core.micros())
    }

    /// The log batch to write next, if its time has come: run it on the log's thread, and hand its
    /// outcome to [`Self::batch_done`]. One is out at a time.
    pub fn take_batch(&mut self) -> Option<BatchJob> {
        self.parts.core.take_batch()
    }

    /// Takes note of a written batch: shards that it drops give their blocks back.
    pub fn batch_done(&mut self, outcome: BatchOutcome) {
        let Parts { core, lsm, .. } = &mut self.parts;
        if core.batch_done(&outcome) {
            lsm.synced(core, outcome.number);
        }
    }

    /// Writes every pending batch here and now: for tests, and for a shutdown that leaves no Settle behind.
    pub fn flush(&mut self) {
        self.parts.core.log.hurry();
        while let Some(job) = self.take_batch() {
            let outcome = job.run();
            self.batch_done(outcome);
        }
    }

    /// Sets the memtable aside to become a run. Nothing happens while one is under way. Called when
    /// it is due; tests and shutdowns may call it any time.
    pub fn begin_checkpoint(&mut self) {
        self.parts.lsm.begin_checkpoint(&mut self.parts.core);
    }

    /// Whose verdict the drive tells when it is asked for its facts, and how much waits for its device.
    pub(crate) fn judged_by(&mut self, meter: Arc<Meter>, threads: Vec<IoPool>) {
        self.parts.meter = Some(meter);
        self.parts.threads = threads;
    }

    /// What an operator sees.
    #[must_use]
    pub fn facts(&self) -> DriveFacts {
        self.parts.facts()
    }

    /// What is measured of it.
    #[must_use]
    pub fn figures(&self) -> DriveFigures {
        DriveFigures::new(&self.parts.core, self.facts(), self.waiting())
    }

    /// How the scrub stands.
    #[must_use]
    pub fn scrub_status(&self) -> ScrubStatus {
        scrub::status(&self.parts.core)
    }

    /// What was given back, or moved for it, since the drive was opened.
    #[must_use]
    pub const fn given_back(&self) -> GivenBack {
        let Parts { log_segments, space, defragmentation, .. } = &self.parts;
        GivenBack {
            segments: log_segments.given_back,
            volumes: space.volumes_given_back,
            shards: defragmentation.moved,
        }
    }

    /// The facts a checkpoint would keep now.
    #[must_use]
    pub const fn durable_facts(&self) -> DurableFacts {
        self.parts.core.table.facts
    }

    /// Walks over all records and compares counters, pending items, references and blocks with them. Takes
    /// as long as that takes.
    ///
    /// # Errors
    /// The first disagreement, in words.
    pub fn audit(&self) -> Result<(), String> {
        audit::records(&self.parts.core.table)
    }

    /// Whether every block that is taken belongs to a shard: holds when nothing is being uploaded,
    /// read, pinned or dropped.
    ///
    /// # Errors
    /// How many are taken, and how many should be.
    pub fn audit_blocks(&self) -> Result<(), String> {
        audit::taken_blocks(&self.parts.core.table, &self.parts.core.volumes)
    }

    /// Whether no block belongs to two shards, as far as rot lets places be known.
    ///
    /// # Errors
    /// The first that does, or that there is rot that no merge has passed by yet.
    pub fn audit_claims(&self) -> Result<(), String> {
        audit::claims(&self.parts.core.table)
    }
}
