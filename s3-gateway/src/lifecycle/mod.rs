//! Lifecycle rules: what a bucket's owner wants deleted by itself once it is old enough.
//!
//! The rules are a setting of the bucket, kept as the XML that says them. What follows of them at a moment is a pure function of an
//! object, which is asked twice: by the walk that looks for what is due, and within the write that deletes it. So nothing goes that
//! was written anew meanwhile, or that newer rules keep.
//!
//! | module | holds |
//! |---|---|
//! | `rules` | S3's checks of new rules |
//! | `schedule` | what is due by them, and when |
//! | `expiry` | what responses say of it |
//! | `calendar` | whether the time of day can be believed |
//! | `abandoned` | uploads that receive no more parts |
//! | `walk` | the walk over all buckets, which the nodes share |

mod abandoned;
mod calendar;
mod expiry;
pub(crate) mod rules;
mod schedule;
mod walk;

pub use abandoned::AbandonedCounter;
pub(crate) use expiry::Expiries;
pub use walk::{Turns, expire_uploads, keep};
