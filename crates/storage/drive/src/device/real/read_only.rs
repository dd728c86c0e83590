//! A drive directory that is only read, so it may be on a read-only mount.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use holdfast_types::DriveIo;
use rustix::{fs::FlockOperation, io::Errno};

use crate::device::{
    Access, BLOCK, DeviceHealth, Disk, DiskError, DiskErrorKind, DiskFile, Space,
    bad_sectors::LOST, delay::Delay,
};

/// A [`Disk`] that refuses every change. Unreadable sectors are returned as corrupt bytes.
pub(crate) struct ReadOnlyDisk {
    root: PathBuf,
    name: String,
    /// Its shared lock keeps a node from starting on the directory.
    _directory: File,
}

struct ReadOnlyFile {
    file: File,
    path: String,
}

impl ReadOnlyDisk {
    /// Fails with [`io::ErrorKind::ResourceBusy`] if a node uses the directory.
    pub(crate) fn new(root: &Path) -> io::Result<Self> {
        let directory = File::open(root)?;
        // A file system without locks cannot be in use by a node, so other errors do not matter.
        let locked = rustix::fs::flock(&directory, FlockOperation::NonBlockingLockShared);
        if locked == Err(Errno::WOULDBLOCK) {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        Ok(Self { root: root.into(), name: root.display().to_string(), _directory: directory })
    }
}

fn read_error(path: &str, error: &io::Error) -> DiskError {
    let kind = match (error.kind(), Errno::from_io_error(error)) {
        (io::ErrorKind::NotFound, _) => DiskErrorKind::NotFound,
        (io::ErrorKind::UnexpectedEof, _) => DiskErrorKind::Short,
        (_, Some(Errno::MFILE | Errno::NFILE | Errno::ACCESS)) => DiskErrorKind::Failed,
        _ => DiskErrorKind::Unreadable,
    };
    DiskError::new(kind, "read", path, error.to_string())
}

fn refuse<T>(path: &str) -> Result<T, DiskError> {
    Err(DiskError::new(DiskErrorKind::Failed, "write", path, "the drive is open for reading only"))
}

impl Disk for ReadOnlyDisk {
    fn name(&self) -> &str {
        &self.name
    }

    fn delay(&self) -> Delay {
        Delay::default()
    }

    fn local_path(&self) -> Option<&Path> {
        None
    }

    fn open(&self, path: &str, _: Access) -> Result<Arc<dyn DiskFile>, DiskError> {
        let file = File::open(self.root.join(path)).map_err(|error| read_error(path, &error))?;
        Ok(Arc::new(ReadOnlyFile { file, path: path.to_owned() }))
    }

    fn create(&self, path: &str, _: Access) -> Result<Arc<dyn DiskFile>, DiskError> {
        refuse(path)
    }

    fn rename(&self, from: &str, _: &str) -> Result<(), DiskError> {
        refuse(from)
    }

    fn remove(&self, path: &str) -> Result<(), DiskError> {
        refuse(path)
    }

    fn list(&self, directory: &str) -> Result<Vec<String>, DiskError> {
        let failed = |error| read_error(directory, &error);
        let mut names = Vec::new();
        for entry in self.root.join(directory).read_dir().map_err(failed)? {
            names.extend(entry.map_err(failed)?.file_name().into_string());
        }
        names.sort();
        Ok(names)
    }

    fn create_dir(&self, directory: &str) -> Result<(), DiskError> {
        refuse(directory)
    }

    fn sync_dir(&self, directory: &str) -> Result<(), DiskError> {
        refuse(directory)
    }

    fn space(&self) -> Result<Space, DiskError> {
        Ok(Space::default())
    }

    fn health(&self) -> DeviceHealth {
        DeviceHealth::default()
    }

    fn io(&self) -> DriveIo {
        DriveIo::default()
    }
}

impl DiskFile for ReadOnlyFile {
    fn len(&self) -> Result<u64, DiskError> {
        Ok(self.file.metadata().map_err(|error| read_error(&self.path, &error))?.len())
    }

    fn read_at(&self, mut offset: u64, mut buf: &mut [u8]) -> Result<(), DiskError> {
        let Err(error) = self.file.read_exact_at(buf, offset) else { return Ok(()) };
        if error.kind() == io::ErrorKind::UnexpectedEof {
            return Err(read_error(&self.path, &error));
        }
        while !buf.is_empty() {
            let length = (BLOCK - offset as usize % BLOCK).min(buf.len());
            let (block, rest) = buf.split_at_mut(length);
            if self.file.read_exact_at(block, offset).is_err() {
                block.fill(LOST);
            }
            offset = offset.saturating_add(length as u64);
            buf = rest;
        }
        Ok(())
    }

    fn read_new(&self, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        let mut bytes = vec![0; len];
        self.read_at(offset, &mut bytes)?;
        Ok(bytes)
    }

    fn read_medium(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError> {
        self.read_at(offset, buf)
    }

    fn read_medium_new(&self, offset: u64, len: usize) -> Result<Bytes, DiskError> {
        self.read_new(offset, len).map(Bytes::from)
    }

    fn try_read_new(&self, _: u64, _: usize) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(None)
    }

    fn write_at(&self, _: u64, _: &[u8]) -> Result<(), DiskError> {
        refuse(&self.path)
    }

    fn write_pieces_at(&self, _: u64, _: &[&[u8]]) -> Result<(), DiskError> {
        refuse(&self.path)
    }

    fn write_zeros(&self, _: u64, _: u64) -> Result<(), DiskError> {
        refuse(&self.path)
    }

    fn preallocate(&self, _: u64, _: u64) -> Result<(), DiskError> {
        refuse(&self.path)
    }

    fn punch_hole(&self, _: u64, _: u64) -> Result<bool, DiskError> {
        refuse(&self.path)
    }

    fn allocated_bytes(&self) -> Result<u64, DiskError> {
        self.len()
    }

    fn sync(&self) -> Result<(), DiskError> {
        refuse(&self.path)
    }
}
