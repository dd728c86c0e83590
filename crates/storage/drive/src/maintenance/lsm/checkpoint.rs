//! [`Checkpoints`]: the memtable becomes a run, and a manifest names it.
//!
//! 1. The memtable is set aside, on the owner's thread, and the pending batch is sealed; memtable, facts and bitmaps are as of
//!    its end. A crash leaves nothing.
//! 2. When that batch is durable, on an I/O thread: the run is written, and read back from its medium. A crash leaves a
//!    file that nobody names; the next open removes it. One that does not read back is removed: the memtable stays, and is
//!    written again.
//! 3. The run is fed to the index, which may thus be ahead of the manifest: replay never asks it.
//! 4. The manifest is stored: from here replay starts behind the batch.
//! 5. The run answers, then the memtable that was set aside goes, then segments are recycled.
//!
//! After each checkpoint and merge a stretch of the index is compared with the runs (INV-INDEX-1).

use std::{ops::RangeInclusive, sync::Arc};

use bytes::Bytes;
use holdfast_types::{ClusterLevel, Lsn};

use crate::{
    lsm::{
        checkpoint::Checkpoint,
        layers::{Memtable, MemtableEntry},
        runs::{Run, RunContent, RunItem, plan::share_of},
    },
    state::{
        core::Core,
        saved::{SaveFailure, StateFiles, Stored},
    },
};

use super::{
    super::{log_compaction::would_free_space, setback::Setback},
    Job, LsmOutcome,
};

/// The name of the job that writes a checkpoint, for a shutdown that does this alone.
pub(crate) const CHECKPOINT_JOB: &str = "checkpoint";

/// A memtable of at least one part in so many of what is its bound is written out after [`LINGER_MICROS`]: what a burst left
/// is not kept in memory for as long as the drive is idle.
const LINGER_SHARE: u64 = 8;

/// How long a smaller memtable than that of its bound stays.
const LINGER_MICROS: u64 = 60_000_000;

/// How long what could not be stored waits, first and at most.
pub(super) const STORE_AGAIN_MICROS: RangeInclusive<u64> = 1_000_000..=8_000_000;

/// The checkpoint that is under way.
#[derive(Default)]
pub(crate) struct Checkpoints {
    /// When the memtable in use began, on the monotonic clock.
    memtable_since: u64,
    /// Set aside, and its batch is not durable yet.
    waiting: Option<Flush>,
    /// Ready to be written.
    ready: Option<Flush>,
    /// It could not be.
    setback: Setback,
    /// Written, and to be freed.
    written: Option<Arc<Memtable>>,
}

/// A memtable set aside, and the checkpoint that it becomes.
pub(crate) struct Flush {
    memtable: Arc<Memtable>,
    checkpoint: Checkpoint,
    /// Its run, when that is written and no manifest could be.
    run: Option<Arc<Run>>,
}

impl Checkpoints {
    /// None is under way.
    pub fn new(now: u64) -> Self {
        Self { memtable_since: now, ..Self::default() }
    }

    /// Sets the memtable aside. Nothing happens while one is under way, or when nothing was logged since the last.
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
                rot: table.layers.rot().clone(),
                scrub: table.usage.scrub.settled(),
                usage: table.bucket_usage.saved().filter(|_| core.level >= ClusterLevel::VERSIONS),
                footprints: table.footprints.saved().filter(|_| {
                    core.level >= ClusterLevel::RECOVERY && table.bucket_usage.is_complete()
                }),
            },
            memtable: table.layers.switch_memtable(),
            run: None,
        };
        self.memtable_since = core.micros();
        // Not the word of who waits for commits: the chain value comes with the batch's outcome.
        if core.log.is_idle() {
            self.ready = Some(flush);
        } else {
            self.waiting = Some(flush);
            core.log.hurry();
        }
    }

    /// A batch is durable: the checkpoint that waited for it can be written.
    pub fn synced(&mut self, core: &Core, batch: u64) {
        if let Some(mut flush) = self.waiting.take_if(|flush| flush.last() == batch) {
            flush.checkpoint.log.chain = core.log.chain();
            self.ready = Some(flush);
        }
    }

    /// Begins when memtable or tail are long enough to be written out.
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
        let memtable_bytes_max = share_of(core.id(), options.memtable_bytes_max);
        let tail_max = share_of(core.id(), options.tail_segments_max as u64).max(1) as usize;
        let memtable = table.layers.memtable();
        memtable.weight() >= memtable_bytes_max / share
            || memtable.replay_micros() >= share_of(core.id(), options.replay_micros_max)
            || tail.take(tail_max).count() == tail_max
            || would_free_space(core, last.log.segment..core.log.current_segment().unwrap_or(0))
            // Until a manifest knows of the order of segments, none is used again.
            || !last.log.is_ordered
            || last.rot != *table.layers.rot()
            // What was tallied is to be stored: filled ranges wait for that.
            || (!last.rot.is_empty() && table.tallied.is_some_and(|at| at >= last.log.batch))
    }

    /// Writes what is ready.
    pub fn job(&mut self, core: &Core) -> Option<Job<LsmOutcome>> {
        let mut flush = self.ready.take_if(|_| !self.setback.holds(core.micros()))?;
        let store = core.saved.store.clone();
        Some(Job::new(CHECKPOINT_JOB, move || match flush.write(&store) {
            Ok((checkpoint, first)) => LsmOutcome::Flushed(Stored::Yes(checkpoint, first), None),
            Err(failure) => LsmOutcome::Flushed(Stored::No(failure), Some(flush)),
        }))
    }

    /// A manifest names the run: the memtable that was set aside goes.
    pub fn done(&mut self, core: &mut Core) {
        self.setback = Setback::default();
        self.written = Some(core.table.layers.flushed());
    }

    /// Frees a memtable that was written, where nobody waits for that: it has a million slots.
    pub(crate) fn freeing_job(&mut self) -> Option<Job<LsmOutcome>> {
        let written = self.written.take()?;
        Some(Job::new("free a memtable", move || {
            drop(written);
            LsmOutcome::Freed
        }))
    }

    /// It was not written: it is tried again.
    pub fn failed(&mut self, core: &Core, flush: Flush, failure: &SaveFailure) {
        self.setback.meet(core.micros(), &STORE_AGAIN_MICROS, failure.to_string());
        self.ready = Some(flush);
    }

    /// What an operator is told of a state that cannot be written out.
    pub fn notice(&self) -> Option<String> {
        self.setback.notice("writing a checkpoint")
    }
}

impl Flush {
    /// The last batch it covers.
    const fn last(&self) -> u64 {
        self.checkpoint.log.batch - 1
    }

    /// Steps 2 to 5.
    fn write(&mut self, store: &StateFiles) -> Result<(Checkpoint, u32), SaveFailure> {
        let lsn = Lsn(self.last());
        if self.run.is_none() {
            let items = self.memtable.iter().map(|(key, slot)| item(key, slot, lsn));
            self.run = store.runs.write(items, self.memtable.len() as u64)?;
            if let Some(run) = &self.run {
                assert_eq!(run.meta().lsn_max, lsn, "a run is as late as the batch it was cut at");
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
        store.keeper.sample(&store.runs, &self.checkpoint.rot);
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
