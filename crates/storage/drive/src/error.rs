//! [`DriveFault`]: why a drive cannot be formatted, opened or used, by what an operator does next.

use holdfast_types::{ClusterId, DriveId, codec::CodecError};

use crate::device::DiskError;

/// Why a drive does not serve.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DriveFault {
    /// The device failed.
    #[error("drive I/O failed: {0}")]
    Disk(#[from] DiskError),
    /// There is no identity: the drive was never formatted, or was wiped.
    #[error(
        "cannot open drive {path}: it is blank; if it replaces a lost drive, its set admits it \
         automatically, otherwise check that the correct file system is mounted"
    )]
    Blank {
        /// Its folder.
        path: String,
    },
    /// It is formatted already.
    #[error("cannot format drive {path}: it is already formatted as drive {drive}")]
    Formatted {
        /// Its folder.
        path: String,
        /// Its identity.
        drive: DriveId,
    },
    /// It belongs to another cluster.
    #[error(
        "cannot open drive {path}: it belongs to cluster {found}, not {expected}; remove it, or \
         move its files aside and create a new drive here with `adminctl drive replace {path}`"
    )]
    Foreign {
        /// Its folder.
        path: String,
        /// The cluster it says it belongs to.
        found: ClusterId,
        /// The cluster that opened it.
        expected: ClusterId,
    },
    /// What it remembers is incomplete: an acknowledged record may be gone.
    #[error(
        "cannot open drive {path}: it may have lost acknowledged writes ({cause}); its files are \
         left untouched; its set rebuilds it if it can, and otherwise `adminctl drive accept` \
         continues with what it has"
    )]
    Amnesic {
        /// Its folder.
        path: String,
        /// What shows it.
        cause: String,
    },
    /// Its medium does not give back what it cannot do without.
    #[error(
        "cannot open drive {path}: {cause}; to save its data, unmount it, copy the device and \
         mount the copy; or move its files aside and create a new drive here with `adminctl \
         drive replace {path}`"
    )]
    Unread {
        /// Its folder.
        path: String,
        /// What is missing.
        cause: String,
        /// Whether bad sectors in its log are the reason. Of all else a person decides: a newer version may have written it.
        is_log: bool,
    },
    /// Bytes on it are of a format this version does not know, or contradict each other.
    #[error("cannot read {what} of drive {path}: {cause}; was it written by a newer version?")]
    Unreadable {
        /// Its folder.
        path: String,
        /// What was read.
        what: &'static str,
        /// What was wrong.
        cause: String,
    },
    /// A sync failed: nothing is known of the media any more.
    #[error(
        "drive {path} is fenced: {cause}; check the device and restart its node, or replace the \
         drive"
    )]
    Fenced {
        /// Its folder.
        path: String,
        /// The failed call.
        cause: String,
    },
}

impl DriveFault {
    /// Unreadable bytes of `what`.
    pub(crate) fn unreadable(path: &str, what: &'static str, cause: CodecError) -> Self {
        Self::Unreadable { path: path.to_owned(), what, cause: cause.to_string() }
    }
}
