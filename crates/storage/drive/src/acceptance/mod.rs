//! Support for `adminctl drive accept`, which puts an amnesic drive back into use despite its lost
//! writes. This module finds out what was lost, and records that the command is in progress. The
//! loss itself is accepted by opening the drive with
//! [`DriveOptions::accepts_loss`](crate::DriveOptions).

mod lost_keys;

use std::sync::Arc;

use holdfast_types::DriveId;

pub use self::lost_keys::{LostKeys, lost_keys};
pub use crate::log::tail::LostTail;
use crate::{
    device::{Access, Disk, DiskError, directory_of, replace_file},
    error::DriveFault,
    lsm::manifest::{ManifestError, ManifestStore},
};

/// An empty file that exists from the start of the command until its end.
const MARK: &str = "log/accepting";

/// The part of a closed drive's log that accepting the loss would cut off. `None` if the drive has
/// no manifest, and so cannot be opened at all.
///
/// # Errors
/// When the manifests or the log cannot be read.
pub fn lost_tail(disk: &Arc<dyn Disk>, drive: DriveId) -> Result<Option<LostTail>, DriveFault> {
    let start = match ManifestStore::open(disk.clone(), drive) {
        Ok((_, checkpoint)) => checkpoint.log,
        Err(ManifestError::Absent) => return Ok(None),
        Err(error) => {
            let path = disk.name().to_owned();
            return Err(DriveFault::Unread { path, cause: error.to_string(), is_log: false });
        }
    };
    LostTail::find(disk, drive, start).map(Some)
}

/// Whether the command has begun on this drive and has not finished.
#[must_use]
pub fn is_marked(disk: &dyn Disk) -> bool {
    disk.open(MARK, Access::Cached).is_ok()
}

/// Durably records that the command has begun, or that it has finished.
///
/// # Errors
/// When the device fails.
pub fn set_marked(disk: &dyn Disk, marked: bool) -> Result<(), DiskError> {
    match (is_marked(disk), marked) {
        (false, true) => replace_file(disk, MARK, &[]),
        (true, false) => disk.remove(MARK).and_then(|()| disk.sync_dir(directory_of(MARK))),
        _ => Ok(()),
    }
}
