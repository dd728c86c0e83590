//! The log: chained batches of records in pre-written, recycled segments
//! (docs/internals/format/log.md).
//!
//! Owns what is in `log/`. Never interprets a record: the drive's tables do.
//!
//! ```text
//! append -> pending batch -> take -> BatchJob: write, fdatasync (one in flight) -> done
//!                                         |-> who waits for the commit goes on
//! ```
//!
//! INV-LOG-1: a block once flushed is never written again before its segment is recycled.
//! INV-LOG-2: a batch is all or nothing, and lies within one segment.
//! INV-LOG-3: batch numbers rise by one over all opens, and each batch names the checksum of the one
//! before it; the log ends where the chain has no continuation.
//! INV-LOG-4: a batch header of a higher number beyond the end means that memory was lost.
//! INV-LOG-5: a segment is recycled only when neither manifest's replay needs it, no live shard lies in
//! it, what dropped the last one is durable, and nobody reads it.
//!
//! | module | holds |
//! |---|---|
//! | [`record`] | the events and their bytes |
//! | [`batch`] | the header of a batch |
//! | [`segment`] | the files: names, creation |
//! | [`inventory`] | which of them were written, what lives in them, which are free |
//! | [`window`] | the shards in a part of one |
//! | `old_records` | the records that a segment still has |
//! | `tail` | the batches behind a gap |
//! | `files` | segments that are read, and who reads them |
//! | [`writer`] | [`writer::LogWriter`], pending batches, and [`writer::BatchJob`] |
//! | [`replay`](mod@replay) | reading the chain back, finding its end, telling amnesia |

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
