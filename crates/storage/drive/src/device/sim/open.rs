//! Files of a [`SimDisk`] that are open, how many may be, and those that cannot be opened any more.

use std::sync::Arc;

use crate::device::{DiskError, DiskErrorKind};

use super::{SimDisk, SimState};

impl SimDisk {
    /// Files that are open just now.
    #[must_use]
    pub fn open_files(&self) -> usize {
        Arc::strong_count(&self.shared.open) - 1
    }

    /// Lets the disk refuse to open or create more files than these at a time, as a system does that has no descriptor left.
    pub fn set_open_files_max(&self, most: Option<usize>) {
        self.shared.state.lock().open_files_max = most;
    }

    /// Makes the inode of a file unreadable: it is not opened, moved or removed any more. Who has it open goes on.
    ///
    /// # Panics
    /// When there is no such file.
    pub fn lose(&self, path: &str) {
        let mut state = self.shared.state.lock();
        let inode = *state.seen.get(path).expect("an existing file is lost");
        state.lost.insert(inode);
    }

    /// Whether one more may be open.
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
    /// Whether an inode can be read.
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
