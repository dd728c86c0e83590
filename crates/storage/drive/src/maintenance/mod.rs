//! What a drive does by itself, between requests and beside them: one component a job. Each owns its state and gets the
//! [`Core`](crate::state::core::Core); what may wait for the device it names as a [`job::Job`] for an I/O thread.

pub(crate) mod defragmentation;
pub(crate) mod erasing;
pub(crate) mod job;
pub(crate) mod level_mark;
pub(crate) mod log_compaction;
pub(crate) mod log_segments;
pub(crate) mod lsm;
pub(crate) mod pace;
pub(crate) mod recount;
pub(crate) mod scrub;
pub(crate) mod setback;
mod shard_copy;
pub(crate) mod space;
pub(crate) mod tombstone_survey;
mod unlocated;
pub(crate) mod usage_count;
pub(crate) mod verification;
