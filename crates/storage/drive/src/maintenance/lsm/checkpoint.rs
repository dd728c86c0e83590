//! [`Checkpoints`]: a *checkpoint* writes the memtable to a new run and stores a manifest that
//! lists it, so that replay can start later in the log.
//!
//! 1. The drive closes the pending batch and starts a new memtable. The old memtable, and a copy of
//!    the drive's counters and block maps, have the state at the end of that batch.
//! 2. When the batch is durable, an I/O thread writes the run and reads it back from the medium. If
//!    that fails, the file is removed and the step is retried. After a crash, the unlisted file is
//!    removed when the drive opens.
//! 3. The run is added to the *index*, a disposable copy of keys that speeds up scans. Replay never
//!    reads the index, because the index can be ahead of the manifest.
//! 4. The manifest is stored. From now on, replay starts after the batch of step 1.
//! 5. The run starts to serve lookups. Then the old memtable is freed, and segments are recycled.
//!
//! After each checkpoint and merge, a sample of the index is compared with the runs (INV-INDEX-1).
//!
//! `lsm::corruption` defines when a corrupt range is *hidden*, *open*, *filled* or *silent*.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_types::{Backoff, Lsn};

use crate::{
    lsm::{
        checkpoint::Checkpoint,
        layers::{Memtable, MemtableEntry},
        runs::{Run, RunContent, RunItem, plan::staggered_limit},
    },
    state::{
        core::Core,
        saved::{SaveFailure, StateFiles, Stored},
    },
};

use super::{
    super::{backoff::RetryBackoff, log_compaction::would_free_space},
    Job, LsmOutcome,
};

/// The name of the job that writes a checkpoint. A shutdown runs only jobs with this name.
pub(crate) const CHECKPOINT_JOB: &str = "checkpoint";

/// After [`LINGER_MICROS`], the memtable's size limit is divided by this. An idle drive therefore
/// does not keep a large memtable from a burst of writes forever.
const LINGER_SHARE: u64 = 8;

/// The age of the memtable from which the lower size limit applies.
const LINGER_MICROS: u64 = 60_000_000;

/// The pause after a failure to store a run or a manifest.
pub(super) const STORE_BACKOFF: Backoff =
    Backoff::new(Duration::from_secs(1), Duration::from_secs(8));

/// The checkpoint in progress, if there is one.
#[derive(Default)]
pub(crate) struct Checkpoints {
    /// When the current memtable was started, on the monotonic clock.
    memtable_since: u64,
    /// A checkpoint whose last batch is not durable yet.
    waiting: Option<Flush>,
    /// A checkpoint that can be written.
    ready: Option<Flush>,
    /// Delays the retry of a failed checkpoint.
    backoff: RetryBackoff,
    /// A memtable that has been written to a run, and whose memory is still to be freed.
    written: Option<Arc<Memtable>>,
}

/// The memtable and the manifest content that a checkpoint has to write.
pub(crate) struct Flush {
    memtable: Arc<Memtable>,
    checkpoint: Checkpoint,
    /// The written run, which a retry reuses if only the manifest failed.
    run: Option<Arc<Run>>,
}

impl Checkpoints {
    /// The initial state. `now` is the time on the monotonic clock.
    pub fn new(now: u64) -> Self {
        Self { memtable_since: now, ..Self::default() }
    }

    /// Starts a checkpoint (step 1), unless a checkpoint is in progress or nothing was logged since
    /// the previous checkpoint.
    pub fn begin(&mut self, core: &mut Core) {
        let is_nothing = core.log.next_batch() == core.saved.last.log.batch;
        if core.table.layers.is_flushing() || is_nothing {
            return;
        }
        assert!(
            self.waiting.is_none() && self.ready.is_none(),
            "one memtable is written at a time"
        );
        let log = core.log.seal();
        let table = &mut core.table;
        let flush = Flush {
            checkpoint: Checkpoint {
                drive: core.identity.drive,
                sequence: 0,
                log,
                facts: table.facts,
                membership: table.membership.clone(),
                buckets: table.buckets.values().map(|known| known.stamp).collect(),
                volumes: table.usage.recorded.clone(),
                segments: table.usage.segments.map().clone(),
                runs: Vec::new(),
                corruption: table.layers.corruption().clone(),
                scrub: table.usage.scrub.at_restart(),
                usage: table.bucket_usage.saved(),
                footprints: table.footprints.saved().filter(|_| table.bucket_usage.is_complete()),
            },
            memtable: table.layers.switch_memtable(),
            run: None,
        };
        self.memtable_since = core.micros();
        // The manifest needs the batch's checksum, which only the log writer has. Ask the writer
        // whether it is idle. `commits` is not suitable, because it reports the batch as durable
        // before the writer gets that checksum.
        if core.log.is_idle() {
            self.ready = Some(flush);
        } else {
            self.waiting = Some(flush);
            core.log.mark_urgent();
        }
    }

    /// Notes that `batch` is durable. A checkpoint that ends with that batch becomes ready.
    pub fn synced(&mut self, core: &Core, batch: u64) {
        if let Some(mut flush) = self.waiting.take_if(|flush| flush.last() == batch) {
            flush.checkpoint.log.chain = core.log.chain();
            self.ready = Some(flush);
        }
    }

    /// Starts a checkpoint if one is due, usually because the memtable or the log's tail is too
    /// large.
    pub(crate) fn begin_when_due(&mut self, core: &mut Core) {
        if self.is_due(core) {
            self.begin(core);
        }
    }

    fn is_due(&self, core: &Core) -> bool {
        let (last, options, table) = (&core.saved.last, &core.options, &core.table);
        let tail = table.usage.segments.map().above(last.log.segment);
        let age = core.micros().saturating_sub(self.memtable_since);
        let share = if age >= LINGER_MICROS { LINGER_SHARE } else { 1 };
        let memtable_bytes_max = staggered_limit(core.id(), options.memtable_bytes_max);
        let tail_max = staggered_limit(core.id(), options.tail_segments_max as u64).max(1) as usize;
        let memtable = table.layers.memtable();
        memtable.weight() >= memtable_bytes_max / share
            || memtable.replay_micros() >= staggered_limit(core.id(), options.replay_micros_max)
            || tail.take(tail_max).count() == tail_max
            || would_free_space(core, last.log.segment..core.log.current_segment().unwrap_or(0))
            // No segment is recycled until a manifest says that segment numbers are in log order.
            || !last.log.is_ordered
            || last.corruption != *table.layers.corruption()
            // Filled ranges are removed from the drive's list only after a manifest has the result
            // of the tally, which recomputes the drive's counters.
            || (!last.corruption.is_empty() && table.tallied.is_some_and(|at| at >= last.log.batch))
    }

    /// The job that writes the ready checkpoint, unless a retry must still wait.
    pub fn job(&mut self, core: &Core) -> Option<Job<LsmOutcome>> {
        let mut flush = self.ready.take_if(|_| !self.backoff.holds(core.micros()))?;
        let store = core.saved.store.clone();
        Some(Job::new(CHECKPOINT_JOB, move || match flush.write(&store) {
            Ok((checkpoint, first)) => LsmOutcome::Flushed(Stored::Yes(checkpoint, first), None),
            Err(failure) => LsmOutcome::Flushed(Stored::No(failure), Some(flush)),
        }))
    }

    /// Ends the checkpoint after its manifest was stored, and releases the old memtable.
    pub fn done(&mut self, core: &mut Core) {
        self.backoff = RetryBackoff::default();
        self.written = Some(core.table.layers.flushed());
    }

    /// The job that frees the old memtable. Freeing up to a million entries under the drive's lock
    /// would delay requests.
    pub(crate) fn freeing_job(&mut self) -> Option<Job<LsmOutcome>> {
        let written = self.written.take()?;
        Some(Job::new("free a memtable", move || {
            drop(written);
            LsmOutcome::Freed
        }))
    }

    /// Queues a failed checkpoint for a retry.
    pub fn failed(&mut self, core: &Core, flush: Flush, failure: &SaveFailure) {
        self.backoff.note_failure(core.micros(), STORE_BACKOFF, failure.to_string());
        self.ready = Some(flush);
    }

    /// The warning for an operator if checkpoints are failing.
    pub fn notice(&self) -> Option<String> {
        self.backoff.notice("writing a checkpoint")
    }
}

impl Flush {
    /// The last batch it covers.
    const fn last(&self) -> u64 {
        self.checkpoint.log.batch - 1
    }

    /// Writes the run, adds it to the index, stores the manifest, and lets the run serve lookups
    /// (steps 2 to 5 in the module's documentation).
    fn write(&mut self, store: &StateFiles) -> Result<(Checkpoint, u32), SaveFailure> {
        let lsn = Lsn(self.last());
        if self.run.is_none() {
            let items = self.memtable.iter().map(|(key, slot)| item(key, slot, lsn));
            self.run = store.runs.write(items, self.memtable.len() as u64)?;
            if let Some(run) = &self.run {
                assert_eq!(
                    run.meta().lsn_max,
                    lsn,
                    "a run's highest LSN is that of its last batch"
                );
                store.keeper.apply(run, lsn);
            }
        }
        let run = self.run.clone();
        let runs = run.iter().map(|run| run.meta().clone()).chain(store.runs.set().metas());
        let checkpoint = Checkpoint { runs: runs.collect(), ..self.checkpoint.clone() };
        let stored = store.put(checkpoint, |runs| {
            if let Some(run) = run {
                runs.install_newest(run);
            }
        })?;
        store.keeper.sample(&store.runs, &self.checkpoint.corruption);
        Ok(stored)
    }
}

fn item(key: &Bytes, slot: &MemtableEntry, lsn: Lsn) -> RunItem {
    let content = slot.value.as_ref().map_or(RunContent::Removed, |value| RunContent::Value {
        highest: value.highest(),
        bytes: value.encode(),
    });
    RunItem { key: key.clone(), lsn, content }
}
