//! A drive's background work, with one component for each task.
//!
//! The drive calls the components on every *tick*, five times a second. Each owns its state and
//! borrows the [`Core`](crate::state::core::Core), whose *table* is the drive's durable state. Once
//! the drive is open, a component never waits for the device. It returns a [`job::Job`] for an I/O
//! thread, and later gets the job's outcome, usually in its `done` method.

pub(crate) mod backoff;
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
mod shard_copy;
pub(crate) mod space;
pub(crate) mod tombstone_survey;
mod unlocated;
pub(crate) mod usage_count;
pub(crate) mod verification;
