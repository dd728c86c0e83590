//! The limit on a [`SimDisk`]'s open files, and files that cannot be opened any more.

use std::sync::Arc;

use crate::device::{DiskError, DiskErrorKind};

use super::{SimDisk, SimState};

impl SimDisk {
    /// The number of currently open files.
    #[must_use]
    pub fn open_files(&self) -> usize {
        Arc::strong_count(&self.shared.open) - 1
    }

    /// Limits the number of open files, to simulate a process that runs out of descriptors.
    pub fn set_open_files_max(&self, most: Option<usize>) {
        self.shared.state.lock().open_files_max = most;
    }

    /// Makes a file's inode unreadable, so that the file cannot be opened, renamed or removed.
    /// Files that are already open can still be read and written.
    ///
    /// # Panics
    /// When there is no such file.
    pub fn lose(&self, path: &str) {
        let mut state = self.shared.state.lock();
        let inode = *state.seen.get(path).expect("the file to lose exists");
        state.lost.insert(inode);
    }

    /// Fails if the limit on open files is reached.
    pub(super) fn may_open(
        &self,
        state: &SimState,
        call: &'static str,
        path: &str,
    ) -> Result<(), DiskError> {
        if state.open_files_max.is_none_or(|most| self.open_files() < most) {
            return Ok(());
        }
        let message = "too many open files";
        Err(DiskError::new(DiskErrorKind::Exhausted, call, path, message))
    }
}

impl SimState {
    /// Fails if the inode is unreadable.
    pub(super) fn check_inode(
        &self,
        call: &'static str,
        path: &str,
        inode: u64,
    ) -> Result<(), DiskError> {
        if !self.lost.contains(&inode) {
            return Ok(());
        }
        let message = "structure needs cleaning";
        Err(DiskError::new(DiskErrorKind::Unreadable, call, path, message))
    }
}
