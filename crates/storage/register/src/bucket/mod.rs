//! The life cycle of a bucket, and the handling of requests whose bucket changes meanwhile.
//!
//! The bucket's record in the registry is authoritative. Drives learn of a change from the bucket
//! stamp that every request carries, and refuse requests with an older stamp than they know.
//!
//! | module | contents |
//! |---|---|
//! | [`registration`] | [`Registration`], a bucket's state in the registry, and its transitions |
//! | [`change`] | [`BucketChange`], which creates, configures or deletes a bucket |
//! | [`contents`] | whether a bucket is empty |
//! | [`follow`] | [`FollowedBucket`], the stamp for each round while the bucket changes |
//! | [`ownership`] | [`Ownership`], the map of each key, and the steps of a move between pools |
//! | [`request`] | [`BucketRequest`], which limits retries, and the rule for erasing a bucket |

pub mod change;
pub mod contents;
pub mod follow;
pub mod ownership;
pub mod registration;
pub mod request;

pub use change::{BucketChange, BucketCommand, BucketOutcome, BucketReply};
pub use contents::{Presence, proves_not_empty};
pub use follow::FollowedBucket;
pub use ownership::{KeyRange, MoveWindow, Ownership, WindowState};
pub use registration::{Registration, Replacement, ReplacementDecision};
pub use request::{BucketRequest, is_deleted};
