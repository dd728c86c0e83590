//! Export and import of users, groups, policies and keys in MinIO's format, which is the files
//! `iam-assets/*.json` of an archive.
//!
//! The files contain secret keys in plain text, so that applications keep their credentials when
//! they move to another cluster.

mod export;
mod external;
mod files;
mod import;
mod outcome;
mod screen;
mod times;

pub use export::export;
pub use files::{
    Dialects, ExportFiles, ExportedGroup, ExportedKey, ExportedUser, FileError, Mapping, SourceLdap,
};
pub(super) use import::import;
pub use import::{Import, ImportUpdate};
pub use outcome::{EntryOutcome, ImportedEntry, ImportedKind};
pub(super) use screen::IMPORTED_CLAIM;
pub use times::Time;
