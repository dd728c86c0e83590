//! Copies objects from the drives of a stopped cluster into a directory (`docs/salvage.md`).
//!
//! It needs no quorum, layout or network. It never writes to a drive, and never writes a byte of an
//! object that has not passed its checksum (INV-SALVAGE-1).
//!
//! | module | holds |
//! |---|---|
//! | `run` | [`salvage`]: one pass over the selected keys |
//! | `coverage` | the key ranges for which too few drives are intact and current |
//! | `versions` | the versions of each key, across sets |
//! | `choice` | the value of a register within one set |
//! | `buckets`, `keys` | bucket names and encryption keys |
//! | `body` | verifying and decoding shards |
//! | `tiers` | the bodies that are in tiers |
//! | `backup` | the drives that were copied during one backup |
//! | `merge` | the registers of all drives in key order |
//! | `drives` | the given drives, their sets, and which of them are outdated |
//! | `error` | errors that end a salvage, and errors that concern one object |
//! | `report`, `names`, `target` | the output: reports, file names and files |

mod backup;
mod body;
mod buckets;
mod choice;
mod coverage;
mod drives;
mod error;
mod keys;
mod merge;
mod names;
mod report;
mod run;
mod target;
mod tiers;
mod versions;

pub use self::{
    drives::ProgressReader,
    error::SalvageError,
    keys::SalvageKeys,
    report::{SalvageProgress, SalvageTotals},
    run::{SalvageOptions, salvage},
    tiers::{DocumentCopies, RemotePieces, SalvageTiers, TierFile},
};
