//! The files in which MinIO exports users, groups, policies and keys, `iam-assets/*.json` of its archive.
//!
//! Secret keys are in them in clear, so that applications keep theirs when they move from one cluster to another.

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
pub use outcome::{EntryOutcome, Imported, ImportedKind};
pub use times::Time;
