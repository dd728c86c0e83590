//! Lifecycle rules, which delete objects, move them to tiers and abort uploads once they are old.
//!
//! The rules are a bucket setting, stored as XML. Whether a version is *due* for deletion is a pure
//! function of the rules, its key's versions and the time. That function is evaluated twice: by the
//! job that looks for due versions, and within the write that deletes one. So the write deletes
//! nothing if the version is no longer due, for example after an overwrite, or if the rules have
//! changed.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `configuration` | Reading and writing the rules as XML |
//! | `rules` | Validating new rules as S3 does |
//! | `rule` | One rule's filter and actions |
//! | `index` | Finding the few rules that matter for an object |
//! | `schedule` | Deciding what is due, and when |
//! | `planner` | Finding the due deletions in a listing of versions |
//! | `expiry` | Response headers such as `x-amz-expiration` |
//! | `forecast` | Predicting deletions, for replication |
//! | `calendar` | Pausing expiration after a clock jump |
//! | `abandoned` | Finding uploads that receive no more parts |
//! | `audit` | Audit records of deletions |
//! | `scans` | Remembering until when a bucket need not be read |
//! | `parts` | Dividing a large bucket among the nodes |
//! | `deletion` | The bucket jobs that delete what is due |
//! | `transition` | Finding the versions that are due for a tier, and having them moved |
//! | `scheduler` | Deciding when those jobs start, and on which node |
//! | `eviction` | Deleting the oldest objects for a quota, instead of by rules |

mod abandoned;
mod audit;
pub(crate) mod calendar;
pub(crate) mod configuration;
mod deletion;
pub(crate) mod eviction;
mod expiry;
mod forecast;
mod index;
mod parts;
mod planner;
mod rule;
pub(crate) mod rules;
pub(crate) mod scans;
mod schedule;
mod scheduler;
#[cfg(test)]
mod tests;
mod transition;

pub use abandoned::AbandonedCounter;
pub use eviction::{EvictionCounters, start_eviction_worker};
pub(crate) use expiry::Expiries;
pub use forecast::ExpiryForecast;
pub use scans::LifecycleScans;
pub use scheduler::{BucketAssignment, expire_uploads, start_lifecycle, start_lifecycle_job};
pub use transition::tiers_in_rules;
