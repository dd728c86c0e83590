//! The drive's write-ahead log: a chain of batches in segment files that are filled with zeros in
//! advance and reused (docs/internals/format/log.md).
//!
//! This module owns the files in `log/`. It stores records, and `state::table` applies them.
//!
//! ```text
//! append -> pending batch -> take -> BatchJob: write, fdatasync (one in flight) -> done
//!                                         `-> the replies that waited for the batch are sent
//! ```
//!
//! - INV-LOG-1: a flushed block is not written again until its segment is reused.
//! - INV-LOG-2: a batch is atomic and is stored within one segment.
//! - INV-LOG-3: batch numbers increase by one, even across restarts. Each batch contains the
//!   checksum of the previous one, and the log ends where this chain ends.
//! - INV-LOG-4: a batch with a higher number beyond the end means that records were lost.
//! - INV-LOG-5: a segment is reused only if no replay from a retained manifest needs it, it has no
//!   live shard, the record that dropped its last shard is durable, and nobody is reading it.
//!
//! | Module | Content |
//! |---|---|
//! | [`record`] | The record types and their encoding |
//! | [`batch`] | The header of a batch |
//! | `segment` | Naming, creating and listing segment files |
//! | [`inventory`] | The live shards of each segment, and the free segments |
//! | `window` | Reading the inline shards of a segment |
//! | `old_records` | Reading all records that are left in a segment |
//! | `tail` | The batches after a gap in the chain |
//! | `files` | Open segment files, and the leases of their readers |
//! | [`writer`] | Collecting records into batches, and writing those |
//! | [`commits`] | The replies that wait for a batch |
//! | `replay` | Reading the chain back, finding its end, and detecting lost records |

pub mod batch;
pub mod commits;
pub(crate) mod files;
pub mod inventory;
pub(crate) mod old_records;
pub mod record;
pub(crate) mod replay;
pub(crate) mod segment;
pub(crate) mod tail;
pub(crate) mod window;
pub mod writer;
