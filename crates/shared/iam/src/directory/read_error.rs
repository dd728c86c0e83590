//! The errors of reading the user directory and its log.

use holdfast_types::codec::CodecError;

/// The newest version of the stored directory, which has the position in a change log.
pub(super) const VERSION: u8 = 5;

/// Why a stored directory could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DirectoryError {
    /// The bytes are not a user directory.
    #[error("read users: the stored document is not a user directory")]
    Foreign,
    /// The checksum does not match, so the bytes are corrupt or truncated.
    #[error("read users: the checksum does not match; the stored user directory is corrupt")]
    Damaged,
    /// A newer release wrote it. If only the known parts were read, the next change would lose the
    /// rest.
    #[error(
        "read users: a newer release stored them in format {version}, but this release reads \
         format {VERSION}; upgrade this node"
    )]
    Newer {
        /// The format version.
        version: u8,
    },
    /// It was encrypted with a key that this node does not have.
    #[error(
        "read users: they were encrypted with a different cluster secret; set \
         HOLDFAST_CLUSTER_SECRET_OLD to the previous secret, or run `adminctl user reset` if it \
         is lost"
    )]
    OtherSecret,
    /// A page of the log was replaced, which is normal only if the directory was rewritten.
    #[error("read users: a page of their log was replaced")]
    Overtaken,
    /// A page of the log does not exist, so later changes are unknown.
    #[error("read users: a page of their log is lost")]
    LostPage,
    /// The checksum matches, but the content violates the format.
    #[error("read users: {0}")]
    Malformed(String),
}

impl From<CodecError> for DirectoryError {
    fn from(error: CodecError) -> Self {
        Self::Malformed(error.to_string())
    }
}
