//! A disk wrapper that blocks calls while the `hang` fault is on, and slows file calls while the
//! `delay` fault is on.

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use holdfast_drive::device::{
    Access, DeviceHealth, Disk, DiskError, DiskFile, Space, delay::Delay,
};
use holdfast_types::DriveIo;

use super::{DELAY, Switch};

/// Wraps a disk; sled's own files below [`Disk::local_path`] are not covered.
pub(super) struct HangingDisk {
    inner: Arc<dyn Disk>,
    hang: Arc<Switch>,
    delay: Arc<Switch>,
}

impl HangingDisk {
    pub(super) const fn new(inner: Arc<dyn Disk>, hang: Arc<Switch>, delay: Arc<Switch>) -> Self {
        Self { inner, hang, delay }
    }

    fn now(&self) -> &dyn Disk {
        self.hang.wait();
        &*self.inner
    }

    fn wrap(&self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(HangingFile { inner: file, hang: self.hang.clone(), delay: self.delay.clone() })
    }
}

impl Disk for HangingDisk {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn delay(&self) -> Delay {
        self.inner.delay()
    }

    fn local_path(&self) -> Option<&Path> {
        self.inner.local_path()
    }

    fn open(&self, path: &str, access: Access) -> Result<Arc<dyn DiskFile>, DiskError> {
        self.now().open(path, access).map(|file| self.wrap(file))
    }

    fn create(&self, path: &str, access: Access) -> Result<Arc<dyn DiskFile>, DiskError> {
        self.now().create(path, access).map(|file| self.wrap(file))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.now().rename(from, to)
    }

    fn remove(&self, path: &str) -> Result<(), DiskError> {
        self.now().remove(path)
    }

    fn list(&self, directory: &str) -> Result<Vec<String>, DiskError> {
        self.now().list(directory)
    }

    fn create_dir(&self, directory: &str) -> Result<(), DiskError> {
        self.now().create_dir(directory)
    }

    fn sync_dir(&self, directory: &str) -> Result<(), DiskError> {
        self.now().sync_dir(directory)
    }

    fn space(&self) -> Result<Space, DiskError> {
        self.now().space()
    }

    fn health(&self) -> DeviceHealth {
        self.inner.health()
    }

    fn io(&self) -> DriveIo {
        self.inner.io()
    }
}

struct HangingFile {
    inner: Arc<dyn DiskFile>,
    hang: Arc<Switch>,
    delay: Arc<Switch>,
}

impl HangingFile {
    fn now(&self) -> &dyn DiskFile {
        self.hang.wait();
        if self.delay.is_on() {
            std::thread::sleep(DELAY);
        }
        &*self.inner
    }
}

impl DiskFile for HangingFile {
    fn len(&self) -> Result<u64, DiskError> {
        self.now().len()
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError> {
        self.now().read_at(offset, buf)
    }

    fn read_new(&self, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        self.now().read_new(offset, len)
    }

    fn read_medium(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError> {
        self.now().read_medium(offset, buf)
    }

    fn read_medium_new(&self, offset: u64, len: usize) -> Result<Bytes, DiskError> {
        self.now().read_medium_new(offset, len)
    }

    fn try_read_new(&self, offset: u64, len: usize) -> Result<Option<Vec<u8>>, DiskError> {
        // This method must not block, so a hanging or delayed disk returns `None`, which means
        // that the read would block.
        let would_wait = self.hang.is_on() || self.delay.is_on();
        if would_wait { Ok(None) } else { self.inner.try_read_new(offset, len) }
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.now().write_at(offset, bytes)
    }

    fn write_pieces_at(&self, offset: u64, pieces: &[&[u8]]) -> Result<(), DiskError> {
        self.now().write_pieces_at(offset, pieces)
    }

    fn write_zeros(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        self.now().write_zeros(offset, len)
    }

    fn preallocate(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        self.now().preallocate(offset, len)
    }

    fn punch_hole(&self, offset: u64, len: u64) -> Result<bool, DiskError> {
        self.now().punch_hole(offset, len)
    }

    fn allocated_bytes(&self) -> Result<u64, DiskError> {
        self.now().allocated_bytes()
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.now().sync()
    }
}
