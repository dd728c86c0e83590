//! [`DriveFault`]: why a drive cannot be formatted, opened or used. The variants differ in what the
//! operator has to do next.

use holdfast_types::{ClusterId, DriveId, codec::CodecError};

use crate::device::DiskError;

/// Why a drive does not serve.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DriveFault {
    /// A call to the disk failed.
    #[error("drive I/O failed: {0}")]
    Disk(#[from] DiskError),
    /// The directory has no identity file: the drive was never formatted, or was wiped.
    #[error(
        "cannot open drive {path}: it is blank; if it replaces a lost drive, its set admits it \
         automatically, otherwise check that the correct file system is mounted"
    )]
    Blank {
        /// The drive's directory.
        path: String,
    },
    /// The directory to be formatted already contains a drive.
    #[error("cannot format drive {path}: it is already formatted as drive {drive}")]
    Formatted {
        /// The drive's directory.
        path: String,
        /// The drive that it contains.
        drive: DriveId,
    },
    /// The drive belongs to another cluster.
    #[error(
        "cannot open drive {path}: it belongs to cluster {found}, not {expected}; remove it, or \
         move its files aside and create a new drive here with `adminctl drive replace {path}`"
    )]
    Foreign {
        /// The drive's directory.
        path: String,
        /// The cluster in its identity file.
        found: ClusterId,
        /// The cluster that tried to open it.
        expected: ClusterId,
    },
    /// The drive may have lost a record that it had acknowledged.
    #[error(
        "cannot open drive {path}: it may have lost acknowledged writes ({cause}); its files are \
         left untouched; its set rebuilds it if it can, and otherwise `adminctl drive accept` \
         continues with what it has"
    )]
    Amnesic {
        /// The drive's directory.
        path: String,
        /// The evidence of the loss.
        cause: String,
    },
    /// The drive cannot be opened, because its log's tail or its manifests cannot be read.
    #[error(
        "cannot open drive {path}: {cause}; to save its data, unmount it, copy the device and \
         mount the copy; or move its files aside and create a new drive here with `adminctl \
         drive replace {path}`"
    )]
    Unread {
        /// The drive's directory.
        path: String,
        /// A description of the unreadable data.
        cause: String,
        /// Whether the cause is bad sectors in the log. Only then may the drive be replaced
        /// automatically, because other unreadable files may have been written by a newer version.
        is_log: bool,
    },
    /// Stored bytes have a format that this version does not know, or contradict each other.
    #[error("cannot read {what} of drive {path}: {cause}; was it written by a newer version?")]
    Unreadable {
        /// The drive's directory.
        path: String,
        /// The structure that was being read.
        what: &'static str,
        /// The problem that was found in it.
        cause: String,
    },
    /// A write or sync failed, so the content of the medium is unknown. Opening also returns this
    /// fault if the log has no segment for the records that it has to write.
    #[error(
        "drive {path} is fenced: {cause}; check the device and restart its node, or replace the \
         drive"
    )]
    Fenced {
        /// The drive's directory.
        path: String,
        /// A description of the failure.
        cause: String,
    },
}

impl DriveFault {
    /// The fault for bytes of `what` that could not be decoded.
    pub(crate) fn unreadable(path: &str, what: &'static str, cause: CodecError) -> Self {
        Self::Unreadable { path: path.to_owned(), what, cause: cause.to_string() }
    }
}
