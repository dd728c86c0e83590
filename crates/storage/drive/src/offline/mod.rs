//! Reads a stopped drive for `holdfastd salvage`, even if the drive is damaged. This module never
//! writes to the drive.
//!
//! Everything that it returns has passed a checksum, except shards, which the caller verifies. It
//! also returns values that may be outdated; [`OfflineDrive::knows`] tells whether a value is
//! certain to be current.
//!
//! | Module | Content |
//! |---|---|
//! | `reader` | [`OfflineDrive`]: opening, and what the drive can vouch for |
//! | `registers` | the runs and the log as one ordered sequence |
//! | `sorted_runs` | the runs and their corrupt ranges, with or without a manifest |
//! | `tail` | the log after the runs, and its gaps |
//! | `changes` | log records by key |
//! | `shards` | reading a shard, and finding one by its extent headers |
//! | `files` | searching segments and volumes for headers |
//! | `lost` | the key ranges that damage hides |
//! | `table`, `scratch` | sorted tables in temporary files, which keep the memory bounded |

mod changes;
mod files;
mod lost;
mod reader;
mod registers;
mod scratch;
mod shards;
mod sorted_runs;
mod table;
mod tail;

pub use self::{
    reader::{OfflineDrive, SearchListener},
    registers::{OfflineRegister, OfflineRegisters},
    scratch::{ScratchSpace, UnnamedFile},
    shards::OfflineShard,
};
