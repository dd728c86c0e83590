//! [`Merging`]: a merge of runs in steps of limited size.
//!
//! ```text
//! Planned -> Writing the merged items -> Reading the run back -> Whole: ready for a manifest
//! on any error, the new file is removed and the inputs are unchanged
//! ```
//!
//! A merge of hundreds of gigabytes takes hours. Other jobs use the I/O threads between its steps,
//! and the drive never waits for the merge. After a restart, the merge starts over. The new run is
//! used only after it has been read back from the medium (INV-RUN-2).

use std::sync::Arc;

use super::{
    MergeIter, Run, RunContent, RunEnv, RunError, RunId, RunItem, RunSet, RunWriter,
    removals::RemovalSieve,
};

/// The bytes that a step counts for each item in addition to its key and value.
const ITEM_OVERHEAD_BYTES: usize = 48;

/// A merge in progress.
pub struct Merging {
    env: Arc<RunEnv>,
    inputs: Vec<Arc<Run>>,
    id: RunId,
    stage: Stage,
}

enum Stage {
    Planned(Box<MergeIter>),
    Writing(Box<(MergeIter, RunWriter, RemovalSieve)>),
    /// The run is being read back, and this block is next.
    Reading(Arc<Run>, usize),
    /// The merge is complete. There is no run if no item was left.
    Whole(Option<Arc<Run>>),
}

impl Merging {
    /// Plans a merge of `inputs` into run `id`, without any I/O. `items` iterates over the inputs.
    pub(crate) fn new(
        env: Arc<RunEnv>,
        inputs: Vec<Arc<Run>>,
        id: RunId,
        items: MergeIter,
    ) -> Self {
        assert!(!inputs.is_empty(), "a merge has at least one input run");
        Self { env, inputs, id, stage: Stage::Planned(Box::new(items)) }
    }

    /// The number of the run that it writes.
    #[must_use]
    pub const fn id(&self) -> RunId {
        self.id
    }

    /// The runs that are merged, newest first.
    #[must_use]
    pub fn inputs(&self) -> &[Arc<Run>] {
        &self.inputs
    }

    /// The new run. `None` if the merge is not complete, or if it left no item.
    #[must_use]
    pub fn merged(&self) -> Option<&Arc<Run>> {
        match &self.stage {
            Stage::Whole(run) => run.as_ref(),
            _ => None,
        }
    }

    /// Does the next step, with blocking I/O. Returns `true` once the merge is complete.
    ///
    /// `set` is the drive's current set of runs. A merge holds only its inputs between steps,
    /// because holding the older runs would keep their files from being removed.
    ///
    /// # Errors
    /// [`RunError`]. The new file is removed, and the inputs are unchanged.
    pub fn step(&mut self, set: &RunSet) -> Result<bool, RunError> {
        let mut left = self.env.sizes.step_bytes;
        while left > 0 && !matches!(self.stage, Stage::Whole(_)) {
            let stage = std::mem::replace(&mut self.stage, Stage::Whole(None));
            self.stage = self.advance(stage, set, &mut left).inspect_err(|_| {
                self.env.discard(self.id);
            })?;
        }
        Ok(matches!(self.stage, Stage::Whole(_)))
    }

    /// Works until the stage changes, or the step's `left` bytes are used up.
    fn advance(&self, stage: Stage, set: &RunSet, left: &mut u64) -> Result<Stage, RunError> {
        match stage {
            Stage::Planned(items) => {
                let items_max = self.inputs.iter().map(|run| run.meta().items).sum();
                let writer = RunWriter::create(self.env.clone(), self.id, items_max)?;
                Ok(Stage::Writing(Box::new((*items, writer, RemovalSieve::new()))))
            }
            Stage::Writing(work) => self.write(work, set, left),
            Stage::Reading(run, block) => self.read_back(run, block, left),
            whole @ Stage::Whole(_) => Ok(whole),
        }
    }

    fn write(
        &self,
        mut work: Box<(MergeIter, RunWriter, RemovalSieve)>,
        set: &RunSet,
        left: &mut u64,
    ) -> Result<Stage, RunError> {
        let (items, writer, sieve) = &mut *work;
        let older = self.inputs.last().and_then(|oldest| set.older_than(oldest));
        while *left > 0 {
            let Some((item, is_kept)) = items.next_key()? else {
                let (_, writer, _) = *work;
                let Some(meta) = writer.finish()? else { return Ok(Stage::Whole(None)) };
                let run = Run::open(self.env.clone(), meta)?;
                return Ok(Stage::Reading(Arc::new(run), 0));
            };
            *left = left.saturating_sub(cost_of(&item));
            let is_needless = match (older, &item.content) {
                (Some(older), RunContent::Removed) if is_kept => {
                    sieve.can_drop(&item.key, older)?
                }
                _ => false,
            };
            if is_kept && !is_needless {
                writer.add(&item)?;
            }
        }
        Ok(Stage::Writing(work))
    }

    fn read_back(
        &self,
        run: Arc<Run>,
        mut block: usize,
        left: &mut u64,
    ) -> Result<Stage, RunError> {
        while *left > 0 {
            if block == run.block_count() {
                run.verify_end()?;
                return Ok(Stage::Whole(Some(run)));
            }
            let read;
            (block, read) = run.verify_next(block)?;
            *left = left.saturating_sub(read);
        }
        Ok(Stage::Reading(run, block))
    }
}

fn cost_of(item: &RunItem) -> u64 {
    let value = match &item.content {
        RunContent::Value { bytes, .. } => bytes.len(),
        RunContent::Removed => 0,
    };
    (item.key.len() + value + ITEM_OVERHEAD_BYTES) as u64
}

impl RunEnv {
    /// Removes a run that no manifest refers to. If that fails, the next open removes the file.
    pub(crate) fn discard(&self, id: RunId) {
        self.cache.forget(id);
        match self.disk.remove(&id.path()) {
            Err(error) if !error.is_not_found() => {
                tracing::warn!(drive = %self.drive, run = id.0, %error, "the file of a failed \
                     run could not be removed");
            }
            _ => {}
        }
    }
}
