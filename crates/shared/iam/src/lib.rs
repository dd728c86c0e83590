//! Who may do what: policies in AWS's language, read, judged and explained.
//!
//! Owns the meaning of policy documents. Knows no request, no clock and no store: what a policy asks for comes through
//! [`ConditionFacts`]. Sources: the IAM User Guide ("Policy evaluation logic", "Condition operators"), the S3 User Guide ("The
//! meaning of public"), the S3 API, and MinIO's documentation for what it adds.
//!
//! ```text
//! text -- Policy::parse, Policy::stored --> Policy --.
//! request --> Ask (principal, action, resource, Facts) --> decide --> Decision (effect, reason)
//! ```
//!
//! | module | holds |
//! |---|---|
//! | `policy` | documents and their statements |
//! | `condition` | operators, and the values that they compare |
//! | `pattern` | wildcards and variables |
//! | `decide` | the order in which policies are heard |
//! | `dialect` | where MinIO reads a policy differently from AWS |
//! | `context` | condition keys and variables as one policy sees them |
//! | `budget` | limits on the work of a request's decisions |
//! | [`actions`] | the actions that can be named, and what each is done to |
//! | [`keys`] | the condition keys that can be asked for |
//! | `canned` | policies that are there from the start |
//! | [`directory`] | users, groups, access keys and sessions |

pub mod actions;
mod ask;
mod budget;
mod canned;
mod condition;
mod context;
mod decide;
mod dialect;
pub mod directory;
mod error;
mod json;
pub mod keys;
mod pattern;
mod policy;

pub use ask::{Ask, ConditionFacts, Principal};
pub use budget::{Budget, DECISION_STEPS_MAX, REQUEST_STEPS_MAX};
pub use canned::canned;
pub use condition::IpNetwork;
pub use decide::{
    Effect, ExplainedPolicy, Policies, PolicyDecision, Reason, decide, decide_within,
};
pub use dialect::Dialect;
pub use error::{PolicyError, PolicyFlaw};
pub use policy::{BUCKET_POLICY_BYTES_MAX, IDENTITY_POLICY_BYTES_MAX, Policy, PolicyKind};
