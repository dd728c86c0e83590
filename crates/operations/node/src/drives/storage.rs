//! [`Storage`]: the interface through which a node reaches the directories of its drives.
//!
//! Here, a *volume* is a directory that the volumes setting lists.

use std::{
    collections::{BTreeSet, HashMap},
    io,
    sync::Arc,
};

use holdfast_drive::device::{Disk, DiskError};

use crate::{
    drives::{
        covering_mounts::KnownLocations,
        mounts::Mounts,
        path_checks::{DirectoryRules, MissingDisk, PreviousDrive},
    },
    failure::FatalError,
};

/// The size of a file system.
#[derive(Clone, Copy, Debug)]
pub struct FileSystemSpace {
    /// Its device number.
    pub device: u64,
    /// Its size.
    pub capacity_bytes: u64,
    /// The bytes that this user can still write.
    pub free_bytes: u64,
}

/// The directories of a node's drives, identified by their paths. Calls block.
///
/// The provided methods describe storage that has no mounts, permissions or other processes, and
/// whose directories always exist.
pub trait Storage: Send + Sync {
    /// Opens a directory, and locks it against other processes while the returned [`Disk`] is in
    /// use.
    ///
    /// # Errors
    /// When the directory is missing, unreadable or locked.
    fn open(&self, path: &str) -> Result<Arc<dyn Disk>, DiskError>;

    /// Whether the directory has an identity file. Takes no lock.
    fn has_drive(&self, path: &str) -> bool;

    /// An ID of the directory's device, and the device's size in bytes.
    fn capacity(&self, path: &str, allows_root_disk: bool) -> Option<(u64, u64)>;

    /// Checks that a file can be written to the directory, which is created if it is missing.
    ///
    /// # Errors
    /// The error of the write.
    fn check_writable(&self, path: &str) -> io::Result<()>;

    /// Moves a drive's files out of the way, so that its directory is blank.
    ///
    /// # Errors When the directory has an unknown file, holds too many sets of old files already,
    /// or the file system fails.
    fn set_aside(&self, path: &str) -> Result<(), String>;

    /// The directories that [`Self::set_aside`] has created in `path`. Returns them only if
    /// together they take more space than the file system has free.
    fn oversized_aside(&self, _path: &str) -> Vec<String> {
        Vec::new()
    }

    /// The paths of the pools' subdirectories in a volume ([`holdfast_types::drive_path`]).
    fn pool_directories(&self, _volume: &str) -> Vec<String> {
        Vec::new()
    }

    /// The file system that a directory is on, or would be created on.
    fn file_system(&self, _path: &str) -> Option<FileSystemSpace> {
        None
    }

    /// Deletes the files of a closed drive, and a pool's subdirectory if it is then empty.
    ///
    /// # Errors
    /// When the file system fails.
    fn delete_drive(&self, _path: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Deletes a drive's files in a directory that [`Self::oversized_aside`] has returned.
    ///
    /// # Errors
    /// When the file system fails.
    fn delete_aside(&self, _directory: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Checks the directories when a node starts. A node without a drive also creates the missing
    /// directories. Returns the directories that count as [`PreviousDrive::NoDirectory`].
    ///
    /// # Errors
    /// [`FatalError`] when the node cannot start on these directories.
    fn prepare(
        &self,
        _paths: &[String],
        _: DirectoryRules,
    ) -> Result<BTreeSet<String>, FatalError> {
        Ok(BTreeSet::new())
    }

    /// Creates a directory unless it exists.
    ///
    /// # Errors
    /// When the file system fails.
    fn create(&self, _path: &str) -> io::Result<()> {
        Ok(())
    }

    /// Removes the file that an interrupted speed test left.
    fn remove_speed_test(&self, _path: &str) {}

    /// Whether another process has locked the directory.
    fn is_locked(&self, _path: &str) -> bool {
        false
    }

    /// Why this user cannot read and write the directory or its files.
    fn permission_obstacle(&self, _path: &str) -> Option<FatalError> {
        None
    }

    /// The current mount table.
    fn mounts(&self) -> Option<Mounts> {
        None
    }

    /// The directories whose disks are not mounted ([`crate::drives::path_checks::missing`]).
    fn missing_disks(
        &self,
        _paths: &[String],
        _rules: DirectoryRules,
        _past: &dyn Fn(&str) -> PreviousDrive,
        _has_files: &dyn Fn(&str) -> bool,
    ) -> HashMap<String, MissingDisk> {
        HashMap::new()
    }

    /// Why no drive may be created in an empty directory: its mount hides an existing drive, or is
    /// an in-memory file system.
    fn mount_obstacle(&self, _path: &str, _known: Option<&KnownLocations>) -> Option<FatalError> {
        None
    }
}
