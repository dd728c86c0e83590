//! Reads a stopped drive for `holdfastd salvage`, whatever is damaged, and never writes to it.
//!
//! Everything that it returns has passed a checksum, except shards, which the caller verifies. It
//! also returns values that may be outdated; [`OfflineDrive::knows`] tells them apart.
//!
//! | module | holds |
//! |---|---|
//! | `reader` | [`OfflineDrive`]: opening, and what the drive can vouch for |
//! | `registers` | the runs and the log as one ordered sequence |
//! | `sorted_runs` | the runs and their corrupt ranges, with or without a manifest |
//! | `tail` | the log after the runs, and its gaps |
//! | `shards` | reading a shard, and finding one by its extent headers |
//! | `files` | searching segments and volumes for headers |

mod files;
mod reader;
mod registers;
mod shards;
mod sorted_runs;
mod tail;

pub use self::{
    reader::OfflineDrive,
    registers::{OfflineRegister, OfflineRegisters},
    shards::OfflineShard,
};
