//! [`VolumeFiles`]: the files of the volumes. Only a limited number of them are open at a time.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicU64},
};

use parking_lot::Mutex;

use crate::{
    device::{Access, BLOCK_U64, Disk, DiskError, DiskErrorKind, DiskFile, open_files::OpenFiles},
    log::segment::list_numbered,
};

use super::{SUFFIX, VOLUME_DIRECTORY, sync::SyncGroup, volume_path};

#[derive(Clone)]
struct VolumeFile {
    file: Arc<dyn DiskFile>,
    group: Arc<SyncGroup>,
}

/// The files of the existing volumes.
pub(super) struct VolumeFiles {
    open: Arc<OpenFiles>,
    files: Mutex<BTreeMap<u32, VolumeFile>>,
    sparse_at_open: Vec<u32>,
}

impl VolumeFiles {
    /// Finds the existing volumes, and removes unfinished ones. Also returns the number and the
    /// length in blocks of each volume whose file is not corrupt.
    ///
    /// # Errors
    /// When the device fails.
    pub fn open(
        disk: Arc<dyn Disk>,
        open_files_max: usize,
    ) -> Result<(Self, Vec<(u32, u32)>), DiskError> {
        let found = match list_numbered(&*disk, VOLUME_DIRECTORY, SUFFIX) {
            Err(error) if error.is_not_found() => {
                // The whole directory is lost. Recreate it for new volumes.
                disk.create_dir(VOLUME_DIRECTORY)?;
                disk.sync_dir("")?;
                Vec::new()
            }
            found => found?,
        };
        let open = OpenFiles::new(disk.clone(), open_files_max);
        let mut files = Self { open, files: Mutex::default(), sparse_at_open: Vec::new() };
        let mut lengths = Vec::with_capacity(found.len());
        for (id, path) in found {
            files.add(id);
            let opened = disk.open(&path, Access::Direct);
            let (len, allocated) =
                match opened.and_then(|file| Ok((file.len()?, file.allocated_bytes()?))) {
                    Err(error) if error.means_corruption() => continue,
                    sizes => sizes?,
                };
            lengths.push((id, u32::try_from(len / BLOCK_U64).unwrap_or(u32::MAX)));
            // The file's own metadata counts as allocated, so this check can miss a few blocks of
            // holes. The drive's reserve of free space covers those blocks.
            if allocated < len {
                files.sparse_at_open.push(id);
            }
        }
        Ok((files, lengths))
    }

    /// The volumes that had holes when the drive was opened.
    pub(super) fn sparse_at_open(&self) -> &[u32] {
        &self.sparse_at_open
    }

    /// Whether the volume exists, even if its file is unreadable.
    pub fn has(&self, volume: u32) -> bool {
        self.files.lock().contains_key(&volume)
    }

    /// The highest volume number.
    pub fn last(&self) -> Option<u32> {
        self.files.lock().last_key_value().map(|(id, _)| *id)
    }

    /// Adds a volume whose file exists.
    pub fn add(&self, volume: u32) {
        let file = self.open.file(&volume_path(volume), Access::Direct);
        self.files.lock().insert(volume, VolumeFile { file, group: Arc::default() });
    }

    /// Forgets a volume, without closing or removing its file.
    pub fn remove(&self, volume: u32) {
        self.files.lock().remove(&volume);
    }

    /// Closes the file of a volume that is being removed.
    pub fn close(&self, volume: u32) {
        self.open.close_file(&volume_path(volume));
    }

    fn find(&self, volume: u32) -> Result<VolumeFile, DiskError> {
        let found = self.files.lock().get(&volume).cloned();
        found.ok_or_else(|| {
            let path = volume_path(volume);
            DiskError::new(DiskErrorKind::NotFound, "open", &path, "no such volume")
        })
    }

    /// The file of a volume.
    ///
    /// # Errors
    /// When there is no such volume.
    pub fn file(&self, volume: u32) -> Result<Arc<dyn DiskFile>, DiskError> {
        self.find(volume).map(|found| found.file)
    }

    /// Syncs a volume. Concurrent callers share one fdatasync.
    ///
    /// # Errors
    /// When there is no such volume; when the device fails.
    pub fn sync(&self, volume: u32, syncs: &AtomicU64) -> Result<(), DiskError> {
        let found = self.find(volume)?;
        found.group.sync(&*found.file, syncs)
    }
}
