//! Lifecycle rules: what a bucket's owner wants deleted by itself once it is old enough.
//!
//! The rules are a setting of the bucket, stored as XML. What is due is a pure function of a key's
//! versions and the time. It is evaluated twice: by the job that looks for due versions, and
//! within the write that deletes one. So an object that was overwritten or restored meanwhile
//! stays, and so does one that newer rules keep.
//!
//! | module | holds |
//! |---|---|
//! | `configuration` | the rules as XML |
//! | `rules` | S3's checks of new rules |
//! | `rule` | one rule's filter and actions |
//! | `index` | the few rules that matter for an object |
//! | `schedule` | what is due by them, and when |
//! | `planner` | the due deletions in a listing of versions |
//! | `expiry` | what responses say of it |
//! | `forecast` | what replication needs to know of it |
//! | `calendar` | whether the time of day can be believed |
//! | `abandoned` | uploads that receive no more parts |
//! | `audit` | audit records of deletions |
//! | `deletion` | the bucket jobs that delete what is due |
//! | `scheduler` | when those jobs start, and on which node |

mod abandoned;
mod audit;
mod calendar;
pub(crate) mod configuration;
mod deletion;
mod expiry;
mod forecast;
mod index;
mod planner;
mod rule;
pub(crate) mod rules;
mod schedule;
mod scheduler;

pub use abandoned::AbandonedCounter;
pub(crate) use expiry::Expiries;
pub use forecast::ExpiryForecast;
pub use scheduler::{Turns, expire_uploads, keep};
