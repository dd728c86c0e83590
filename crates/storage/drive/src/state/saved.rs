//! [`Saved`]: the drive's last stored manifest. [`StateFiles`]: the handles through which jobs on
//! I/O threads write manifests, runs and the index.
//!
//! A corrupt key range is *hidden* while requests for its keys fail. It is later *opened*, so that
//! it can be written again (see `lsm::corruption`).

use std::sync::Arc;

use parking_lot::Mutex;

use crate::{
    device::{DiskError, DiskErrorKind},
    index::keeper::IndexKeeper,
    lsm::{
        base::RunsBase,
        checkpoint::Checkpoint,
        corruption::{CorruptRange, with_intact_keys},
        manifest::{ManifestError, ManifestStore},
        runs::{RunError, RunStore},
    },
};

/// The number of manifests that a drive keeps. Storing this many replaces all of them.
const ALL_KEPT: u8 = 2;

/// The handles that a job needs in order to work on the manifests, the runs and the index.
#[derive(Clone)]
pub(crate) struct StateFiles {
    pub manifests: Arc<Mutex<ManifestStore>>,
    pub runs: Arc<RunStore>,
    pub keeper: Arc<IndexKeeper>,
}

/// The outcome of storing a manifest.
pub(crate) enum Stored {
    /// The content of the new manifest, and the first log segment that a replay may still need.
    Yes(Checkpoint, u32),
    /// The job failed. After a disk error, the new manifest may have reached the disk anyway. After
    /// any other failure, the previous manifest stays in effect.
    No(SaveFailure),
}

/// Why a manifest was not stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SaveFailure {
    #[error(transparent)]
    Disk(DiskError),
    #[error(transparent)]
    Runs(RunError),
    /// The manifest did not read back as it was written.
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
    /// Stores the last manifest again under a new number, which displaces the older manifest.
    pub fn again(&self, last: Checkpoint) -> Stored {
        match self.put(Checkpoint { runs: self.runs.set().metas(), ..last }, |_| ()) {
            Ok((checkpoint, first_segment)) => Stored::Yes(checkpoint, first_segment),
            Err(failure) => Stored::No(failure),
        }
    }

    /// Stores a manifest, calls `install`, and then deletes the runs that neither manifest lists.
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
        // The manifest is already in effect. If a full device prevents deleting a run, the file is
        // deleted when the drive next opens.
        match self.runs.collect(named) {
            Err(error) if error.kind != DiskErrorKind::Full => {
                return Err(SaveFailure::Disk(error));
            }
            _ => {}
        }
        Ok((checkpoint, manifests.first_segment()))
    }
}

/// The state of the stored manifests.
pub(crate) struct Saved {
    /// The handles of the manifests, the runs and the index.
    pub store: StateFiles,
    /// The content of the newest manifest.
    pub last: Checkpoint,
    /// A replay from either manifest needs no log segment below this number.
    pub first_segment: u32,
    /// The hidden ranges whose intact keys have been copied into runs that both manifests list
    /// (INV-FILL-3). A key is *intact* if its value is provably current.
    pub copied: Vec<CorruptRange>,
    /// The total size of the newest manifest's runs.
    run_bytes: u64,
    /// How many more manifests must be stored after [`Self::renew`].
    due: u8,
}

impl Saved {
    /// The state of a drive that is being opened. If pages of its manifest are unreadable, both
    /// manifests are due to be replaced.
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

    /// The runs and the index, as the layer that serves lookups below the memtable after replay.
    pub fn base(&self) -> Arc<RunsBase> {
        Arc::new(RunsBase::indexed(self.store.runs.clone(), self.store.keeper.clone()))
    }

    /// The corrupt ranges in `hidden` as they will be once opened (see `lsm::corruption`). `None`
    /// until the intact keys of all of them are copied.
    pub(crate) fn opened<'a>(
        &self,
        hidden: impl Iterator<Item = &'a CorruptRange>,
    ) -> Option<Vec<CorruptRange>> {
        hidden.map(|range| self.copied.contains(range).then(|| with_intact_keys(range))).collect()
    }

    /// The total size of all runs, which is the most that merging them can write.
    pub const fn run_bytes(&self) -> u64 {
        self.run_bytes
    }

    /// Notes that a new manifest was stored.
    pub fn replace(&mut self, last: Checkpoint, first_segment: u32) {
        assert!(last.sequence > self.last.sequence, "manifests are numbered in order");
        assert!(
            last.log.batch >= self.last.log.batch,
            "a manifest's log position is never before that of the previous manifest"
        );
        self.run_bytes = bytes_of(&last);
        (self.last, self.first_segment) = (last, first_segment);
    }

    /// Requests that both manifests be replaced, for example because they refer to unreadable data.
    pub const fn renew(&mut self) {
        self.due = ALL_KEPT;
    }

    /// Whether [`Self::renew`] still requires a manifest. If so, the caller must store one.
    pub(crate) const fn take_due(&mut self) -> bool {
        let is_due = self.due > 0;
        self.due = self.due.saturating_sub(1);
        is_due
    }
}

fn bytes_of(checkpoint: &Checkpoint) -> u64 {
    checkpoint.runs.iter().map(|run| run.bytes).sum()
}
