//! Models as plain files on the disk (docs/internals/model-directories.md). Nothing here uses the
//! network, and most calls block.
//!
//! ```text
//! holdfast-models/lock
//! holdfast-models/files/NAME, NAME.sums     one content, and the checksums of its blocks
//! holdfast-models/dirs/ID/manifest.json     what the directory has; its mtime is the last hand-out
//! holdfast-models/dirs/ID/model/...         hard links to those files
//! holdfast-models/partial/                  what is being written or deleted
//! holdfast-models/holds/                    the directories that the CSI plugin has mounted
//! ```
//!
//! | module | holds |
//! |---|---|
//! | `store` | [`ModelStore`]: hand-outs, the budget, and upkeep |
//! | `eviction` | which directories and files are deleted |
//! | `catalog` | the root, and the list of its directories |
//! | `usage` | whether a directory is held, mounted or open |
//! | `tree` | one directory on the disk |
//! | `files` | [`ModelFiles`]: the list of files, which the proxy reads too |
//! | `file` | one file on the disk, and its checksums |
//! | `hash` | the hash that an ETag promises |

mod catalog;
mod eviction;
mod file;
mod files;
mod hash;
mod store;
mod tree;
mod usage;

pub(crate) use file::FilePatch;
pub(crate) use files::{FileClaim, FileState, ModelFiles};
pub(crate) use hash::ExpectedHash;
pub(crate) use store::{DamagedFile, HandedDirectory, ModelStore, ReserveError};
pub(crate) use tree::{EntryData, ManifestEntry, ModelManifest};
