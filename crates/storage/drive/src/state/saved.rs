//! [`Saved`]: what the manifests say of a drive, and the files they name. Jobs on I/O threads write these by a [`StateFiles`].

use std::sync::Arc;

use parking_lot::Mutex;

use crate::{
    device::{DiskError, DiskErrorKind},
    index::keeper::IndexKeeper,
    lsm::{
        base::RunsBase,
        checkpoint::Checkpoint,
        manifest::{ManifestError, ManifestStore},
        rot::{RotRange, with_intact_keys},
        runs::{RunError, RunStore},
    },
};

/// So many manifests on, all that are kept are new ones.
const ALL_KEPT: u8 = 2;

/// What a job on runs and manifests takes along.
#[derive(Clone)]
pub(crate) struct StateFiles {
    pub manifests: Arc<Mutex<ManifestStore>>,
    pub runs: Arc<RunStore>,
    pub keeper: Arc<IndexKeeper>,
}

/// What became of a manifest.
pub(crate) enum Stored {
    /// It says this now; segments below the number are not needed for replay.
    Yes(Checkpoint, u32),
    /// Nothing has changed.
    No(SaveFailure),
}

/// Why nothing was stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SaveFailure {
    #[error(transparent)]
    Disk(DiskError),
    #[error(transparent)]
    Runs(RunError),
    /// The manifest is not what was written: the one before it counts.
    #[error(transparent)]
    Manifest(ManifestError),
}

impl From<RunError> for SaveFailure {
    fn from(error: RunError) -> Self {
        if let RunError::Disk(error) = error { Self::Disk(error) } else { Self::Runs(error) }
    }
}

impl From<ManifestError> for SaveFailure {
    fn from(error: ManifestError) -> Self {
        match error {
            ManifestError::Disk(error) => Self::Disk(error),
            ManifestError::Garbled => Self::Manifest(error),
            other => {
                let message = other.to_string();
                Self::Disk(DiskError::new(DiskErrorKind::Failed, "store", "manifest", message))
            }
        }
    }
}

impl StateFiles {
    /// Stores the last manifest once more, so that the one before it goes.
    pub fn again(&self, last: Checkpoint) -> Stored {
        match self.put(Checkpoint { runs: self.runs.set().metas(), ..last }, |_| ()) {
            Ok((checkpoint, first_segment)) => Stored::Yes(checkpoint, first_segment),
            Err(failure) => Stored::No(failure),
        }
    }

    /// Stores a manifest, then removes what no manifest names.
    pub fn put(
        &self,
        checkpoint: Checkpoint,
        install: impl FnOnce(&RunStore),
    ) -> Result<(Checkpoint, u32), SaveFailure> {
        let mut manifests = self.manifests.lock();
        let checkpoint = Checkpoint { sequence: manifests.next_sequence(), ..checkpoint };
        manifests.store(&checkpoint)?;
        install(&self.runs);
        let named = |id| manifests.names(id);
        // The manifest stands: a file that a full device does not let go is swept when the drive opens the next time.
        match self.runs.collect(named) {
            Err(error) if error.kind != DiskErrorKind::Full => {
                return Err(SaveFailure::Disk(error));
            }
            _ => {}
        }
        Ok((checkpoint, manifests.first_segment()))
    }
}

/// What the manifests say.
pub(crate) struct Saved {
    /// Where they are.
    pub store: StateFiles,
    /// What the last one says.
    pub last: Checkpoint,
    /// Segments below this number are needed for replay by neither manifest.
    pub first_segment: u32,
    /// The hidden ranges whose intact keys are in runs that both manifests name (INV-FILL-3).
    pub copied: Vec<RotRange>,
    /// The bytes of the last one's runs.
    run_bytes: u64,
    /// So many manifests are due, so that none that is kept names what does not read.
    due: u8,
}

impl Saved {
    /// As a drive finds them when it is opened.
    pub fn new(
        manifests: ManifestStore,
        last: Checkpoint,
        runs: Arc<RunStore>,
        keeper: Arc<IndexKeeper>,
    ) -> Self {
        let is_whole = !manifests.lacks_blocks() && !manifests.lacks_segments();
        Self {
            first_segment: manifests.first_segment(),
            copied: Vec::new(),
            run_bytes: bytes_of(&last),
            last,
            store: StateFiles { manifests: Arc::new(Mutex::new(manifests)), runs, keeper },
            due: if is_whole { 0 } else { ALL_KEPT },
        }
    }

    /// What answers below the memtable once replay is over.
    pub fn base(&self) -> Arc<RunsBase> {
        Arc::new(RunsBase::indexed(self.store.runs.clone(), self.store.keeper.clone()))
    }

    /// The state of hidden ranges once they are opened. `None` until their intact keys are copied.
    pub(crate) fn opened<'a>(
        &self,
        hidden: impl Iterator<Item = &'a RotRange>,
    ) -> Option<Vec<RotRange>> {
        hidden.map(|range| self.copied.contains(range).then(|| with_intact_keys(range))).collect()
    }

    /// Bytes of all runs: what a merge of them writes at most.
    pub const fn run_bytes(&self) -> u64 {
        self.run_bytes
    }

    /// Takes note of a manifest that was stored.
    pub fn replace(&mut self, last: Checkpoint, first_segment: u32) {
        assert!(last.sequence > self.last.sequence, "manifests are numbered in order");
        assert!(
            last.log.batch >= self.last.log.batch,
            "a manifest never forgets what one before it knew"
        );
        self.run_bytes = bytes_of(&last);
        (self.last, self.first_segment) = (last, first_segment);
    }

    /// Something that the manifests name does not read: all that are kept are to be written anew.
    pub const fn renew(&mut self) {
        self.due = ALL_KEPT;
    }

    /// Whether a manifest is due that says the same as the last one; it is not any more.
    pub(crate) const fn take_due(&mut self) -> bool {
        let is_due = self.due > 0;
        self.due = self.due.saturating_sub(1);
        is_due
    }
}

fn bytes_of(checkpoint: &Checkpoint) -> u64 {
    checkpoint.runs.iter().map(|run| run.bytes).sum()
}
