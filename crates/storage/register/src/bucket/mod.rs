//! The life of a bucket: created, marked, deleted, and what a request does that meets a change of it.
//!
//! What the registry says decides. Drives are told by stamps, which every request carries: one that knows a
//! newer stamp refuses the older.
//!
//! | module | holds |
//! |---|---|
//! | [`registration`] | [`Registration`], what the registry says, and the legal transitions of it |
//! | [`change`] | [`BucketChange`], which creates, deletes, and completes what others left half-way |
//! | [`contents`] | whether a bucket is empty |
//! | [`follow`] | [`FollowedBucket`], the stamp under which a request goes on whose bucket changes |
//! | [`ownership`] | [`Ownership`], the map of each key, and the steps of a move between pools |
//! | [`request`] | [`BucketRequest`], which begins again under a newer stamp; whose remains are erased |

pub mod change;
pub mod contents;
pub mod follow;
pub mod ownership;
pub mod registration;
pub mod request;

pub use change::{BucketChange, BucketCommand, BucketOutcome, BucketReply};
pub use contents::{Presence, is_there};
pub use follow::FollowedBucket;
pub use ownership::{KeyRange, MoveWindow, Ownership, PLAIN_RANGES_MAX, WindowState};
pub use registration::{Registration, Replacement, Ruling};
pub use request::{BucketRequest, is_deleted};
