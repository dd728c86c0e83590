//! [`LogFiles`]: the segment files that are open for reading. A reader holds a *lease*, which is a
//! shared handle that prevents the reuse of the segment (INV-LOG-5).

use std::{collections::HashMap, sync::Arc};

use crate::{
    device::{Access, Disk, DiskFile, open_files::OpenFiles},
    log::segment::segment_path,
};

/// Above this many leases, [`LogFiles::tidy`] drops those that no reader holds.
const LEASES_MAX: usize = 4096;

/// The segment files of one drive, and their leases.
pub(crate) struct LogFiles {
    files: Arc<OpenFiles>,
    leases: HashMap<u32, Arc<dyn DiskFile>>,
}

impl LogFiles {
    /// At most `open_files_max` files are open at a time.
    pub fn new(disk: Arc<dyn Disk>, open_files_max: usize) -> Self {
        Self { files: OpenFiles::new(disk, open_files_max), leases: HashMap::new() }
    }

    /// The pool of open files, for background jobs.
    pub const fn open_files(&self) -> &Arc<OpenFiles> {
        &self.files
    }

    /// The file of a segment, without a lease.
    pub fn file(&self, segment: u32) -> Arc<dyn DiskFile> {
        self.files.file(&segment_path(segment), Access::Direct)
    }

    /// The file of a segment, with a lease. The segment is not reused while a reader holds it.
    pub fn lease(&mut self, segment: u32) -> Arc<dyn DiskFile> {
        if let Some(file) = self.leases.get(&segment) {
            return file.clone();
        }
        let file = self.file(segment);
        self.leases.insert(segment, file.clone());
        file
    }

    /// Whether a reader holds a lease of the segment.
    pub fn is_held(&self, segment: u32) -> bool {
        self.leases.get(&segment).is_some_and(|lease| Arc::strong_count(lease) > 1)
    }

    /// Drops the lease of a segment that is being reused, because its content is about to change.
    pub(crate) fn recycled(&mut self, segment: u32) {
        assert!(!self.is_held(segment), "a segment is not recycled while it has readers");
        self.leases.remove(&segment);
    }

    /// Drops the leases that no reader holds, if there are many.
    pub fn tidy(&mut self) {
        if self.leases.len() > LEASES_MAX {
            self.leases.retain(|_, lease| Arc::strong_count(lease) > 1);
        }
    }
}
