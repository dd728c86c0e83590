//! The directory of a sled index. sled opens its files itself, so this module uses `std::fs`
//! directly instead of the `Disk` trait.
//!
//! The *certificate* file stores the log position up to which the index is complete, and a digest
//! of all its records.

use std::{
    fmt,
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use crate::index::IndexError;

/// The index directory of one drive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexDir {
    root: PathBuf,
}

/// A longer certificate file is rejected without being read. A valid one has 56 bytes.
const CERTIFICATE_BYTES_MAX: u64 = 4096;

impl IndexDir {
    /// The index directory of the drive at `root`.
    #[must_use]
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    fn directory(&self) -> PathBuf {
        self.root.join("index")
    }

    fn aside(&self) -> PathBuf {
        self.root.join("index.aside")
    }

    fn certificate(&self) -> PathBuf {
        self.directory().join("certificate")
    }

    /// Where sled's files are.
    #[must_use]
    pub fn sled(&self) -> PathBuf {
        self.directory().join("sled")
    }

    /// Whether there is an index at all.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.directory().exists()
    }

    /// Creates the directory.
    pub(crate) fn prepare(&self) -> Result<(), IndexError> {
        fs::create_dir_all(self.directory()).map_err(|e| failed("create directory", &e))
    }

    /// Renames the index to `index.aside`, after deleting any previous directory of that name.
    ///
    /// # Errors
    /// [`IndexError::Failed`], in which case no new index can be created.
    pub fn set_aside(&self) -> Result<(), IndexError> {
        if !self.exists() {
            return Ok(());
        }
        match fs::remove_dir_all(self.aside()) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(failed("remove", &e)),
            _ => {}
        }
        fs::rename(self.directory(), self.aside()).map_err(|e| failed("rename", &e))
    }

    /// Reads the certificate file.
    pub(crate) fn read_certificate(&self) -> Result<Vec<u8>, IndexError> {
        let path = self.certificate();
        let mismatch = |e: &io::Error| IndexError::Mismatch { what: format!("certificate: {e}") };
        let found = fs::metadata(&path).map_err(|e| mismatch(&e))?;
        if found.len() > CERTIFICATE_BYTES_MAX {
            let what = format!("a certificate of {} bytes", found.len());
            return Err(IndexError::Mismatch { what });
        }
        fs::read(&path).map_err(|e| mismatch(&e))
    }

    /// Replaces the certificate file durably.
    pub(crate) fn write_certificate(&self, bytes: &[u8]) -> Result<(), IndexError> {
        let temporary = self.directory().join("certificate.tmp");
        let write = || -> io::Result<()> {
            let mut file = File::create(&temporary)?;
            file.write_all(bytes)?;
            file.sync_data()?;
            fs::rename(&temporary, self.certificate())?;
            File::open(self.directory())?.sync_all()?;
            File::open(&self.root)?.sync_all()
        };
        write().map_err(|e| failed("write certificate", &e))
    }

    /// Syncs all of sled's files and directories.
    pub(crate) fn sync_files(&self) -> Result<(), IndexError> {
        sync_tree(&self.sled()).map_err(|e| failed("sync", &e))
    }
}

impl fmt::Display for IndexDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.directory().display().fmt(f)
    }
}

fn sync_tree(directory: &Path) -> io::Result<()> {
    for item in fs::read_dir(directory)? {
        let item = item?;
        let synced = match item.file_type()? {
            kind if kind.is_dir() => sync_tree(&item.path()),
            _ => File::open(item.path()).and_then(|file| file.sync_data()),
        };
        match synced {
            // sled removes old snapshots as it goes.
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            other => other?,
        }
    }
    File::open(directory)?.sync_all()
}

fn failed(call: &str, error: &io::Error) -> IndexError {
    IndexError::Failed { what: format!("{call}: {error}") }
}
