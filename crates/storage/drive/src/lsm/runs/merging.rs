//! [`Merging`]: a merge of runs in steps of bounded size.
//!
//! ```text
//! Planned -> Writing (items of the inputs in order, a step at a time) -> Reading back -> Whole: a manifest may name it
//!    any error: the file is removed, the inputs are as they were
//! ```
//!
//! A merge of hundreds of gigabytes takes hours. Between its steps others have their turn on the I/O threads, and nothing of the
//! drive waits for it; a restart begins it anew. Nothing that was only just written is trusted: a run counts once it
//! was read back from its medium (INV-RUN-2).

use std::sync::Arc;

use super::{
    MergeIter, Run, RunContent, RunEnv, RunError, RunId, RunItem, RunSet, RunWriter,
    removals::RemovalSieve,
};

/// What an item costs a step beside key and value.
const ITEM_OVERHEAD_BYTES: usize = 48;

/// A merge under way.
pub struct Merging {
    env: Arc<RunEnv>,
    inputs: Vec<Arc<Run>>,
    id: RunId,
    stage: Stage,
}

enum Stage {
    Planned(Box<MergeIter>),
    Writing(Box<(MergeIter, RunWriter, RemovalSieve)>),
    /// From this block on it is still to be read back.
    Reading(Arc<Run>, usize),
    /// Nothing when nothing was left.
    Whole(Option<Arc<Run>>),
}

impl Merging {
    /// A merge of `inputs` into run `id`; `items` goes over them. Nothing is done yet.
    pub(crate) fn new(
        env: Arc<RunEnv>,
        inputs: Vec<Arc<Run>>,
        id: RunId,
        items: MergeIter,
    ) -> Self {
        assert!(!inputs.is_empty(), "nothing comes of nothing");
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

    /// What came of it, once it is whole.
    #[must_use]
    pub fn merged(&self) -> Option<&Arc<Run>> {
        match &self.stage {
            Stage::Whole(run) => run.as_ref(),
            _ => None,
        }
    }

    /// Does the next step. Blocks. `true` when the merge is whole.
    ///
    /// `set` is the drive's current one. A merge does not keep the older runs between its steps,
    /// because their files could not be removed then.
    ///
    /// # Errors
    /// [`RunError`]: what was written is removed, and the inputs are as they were.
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

    /// Goes on until the stage changes, or nothing is left of the step's bytes.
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
    /// Removes a run that nobody may name, as far as the device lets us: the next open sweeps what is left.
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
