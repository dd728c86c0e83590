//! [`LogFiles`]: segments of the log that are read, and who reads them.

use std::{collections::HashMap, sync::Arc};

use crate::{
    device::{Access, Disk, DiskFile, open_files::OpenFiles},
    log::segment::segment_path,
};

/// Leases beyond which those are looked for that nobody holds any more.
const LEASES_MAX: usize = 4096;

/// The files of segments, and the leases that keep segments from being used again.
pub(crate) struct LogFiles {
    files: Arc<OpenFiles>,
    leases: HashMap<u32, Arc<dyn DiskFile>>,
}

impl LogFiles {
    /// Those of a drive that nobody reads yet; so many are open at a time.
    pub fn new(disk: Arc<dyn Disk>, open_files_max: usize) -> Self {
        Self { files: OpenFiles::new(disk, open_files_max), leases: HashMap::new() }
    }

    /// The files, for jobs.
    pub const fn open_files(&self) -> &Arc<OpenFiles> {
        &self.files
    }

    /// The file of a segment.
    pub fn file(&self, segment: u32) -> Arc<dyn DiskFile> {
        self.files.file(&segment_path(segment), Access::Direct)
    }

    /// The file of a segment, shared by its readers. The segment is not reused while one holds it.
    pub fn lease(&mut self, segment: u32) -> Arc<dyn DiskFile> {
        if let Some(file) = self.leases.get(&segment) {
            return file.clone();
        }
        let file = self.file(segment);
        self.leases.insert(segment, file.clone());
        file
    }

    /// Whether somebody holds a lease of the segment.
    pub fn is_held(&self, segment: u32) -> bool {
        self.leases.get(&segment).is_some_and(|lease| Arc::strong_count(lease) > 1)
    }

    /// The segment is used again: what is read there from now on is something else.
    pub(crate) fn recycled(&mut self, segment: u32) {
        assert!(!self.is_held(segment), "a segment that is read is not used again");
        self.leases.remove(&segment);
    }

    /// Forgets leases that nobody holds, when there are many.
    pub fn tidy(&mut self) {
        if self.leases.len() > LEASES_MAX {
            self.leases.retain(|_, lease| Arc::strong_count(lease) > 1);
        }
    }
}
