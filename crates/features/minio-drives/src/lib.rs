//! Reads the drives of a stopped MinIO (`docs/internals/format/minio.md`). It opens files only for
//! reading, verifies the checksums of object data, and reports whatever it cannot read.
//! All calls block.
//!
//! | module | holds |
//! |---|---|
//! | `layout` | which directories form which erasure sets |
//! | `naming` | refusing drives whose directory names are not the keys |
//! | `buckets`, `identities` | bucket settings and users, which MinIO stores as objects |
//! | `walk` | the keys of a bucket, in order |
//! | `versions` | the versions of a key on which enough drives agree |
//! | `body`, `s2` | the bytes of a version |
//! | `fingerprint` | hashes that show later changes |
//! | `xl_meta`, `msgpack` | one drive's metadata of a key |

mod body;
mod buckets;
mod fingerprint;
mod identities;
mod layout;
mod msgpack;
mod naming;
mod s2;
#[cfg(test)]
mod tests;
mod versions;
mod walk;
mod xl_meta;

pub use body::{MinioBody, MinioParity};
pub use buckets::MinioBucketSettings;
pub use fingerprint::MinioFingerprint;
pub use identities::MinioIdentities;
pub use layout::MinioDrives;
pub use versions::{MinioKey, MinioVersion};
pub use walk::MinioKeyWalk;

/// The directory with MinIO's own files, on every drive.
const SYSTEM_BUCKET: &str = ".minio.sys";

/// Why something on the drives was not read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MinioError {
    /// Drives or files are missing, corrupt or forbidden.
    #[error("{0}")]
    Unreadable(String),
    /// Only MinIO itself can read it.
    #[error("{0}; start MinIO on these drives and use `adminctl import run URL`")]
    Unsupported(String),
    /// MinIO would not serve it either. The drives do not show whether it was deleted or lost.
    #[error("{0}")]
    Leftover(String),
}

impl MinioError {
    fn malformed(what: &str) -> Self {
        Self::Unreadable(format!("missing or invalid {what}"))
    }

    fn io(path: &std::path::Path, error: &std::io::Error) -> Self {
        Self::Unreadable(format!("cannot read {}: {error}", path.display()))
    }

    /// Puts the name of the file or object in front of the message.
    fn at(mut self, place: impl std::fmt::Display) -> Self {
        let (Self::Unreadable(text) | Self::Unsupported(text) | Self::Leftover(text)) = &mut self;
        *text = format!("{place}: {text}");
        self
    }
}
