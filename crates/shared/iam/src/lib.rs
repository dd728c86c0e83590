//! Access control: parses policies in AWS's policy language, evaluates them, and explains each
//! decision. [`directory`] has the users and keys that policies are attached to.
//!
//! The crate does no I/O and has no clock. The values of a request's condition keys come through
//! [`ConditionFacts`]. Sources: the IAM User Guide ("Policy evaluation logic", "Condition
//! operators"), the S3 User Guide ("The meaning of public"), the S3 API, and MinIO's documentation
//! for its extensions.
//!
//! ```text
//! text --> Policy::parse or Policy::stored --> Policy -----------------.
//!                                                                      v
//! request --> PermissionQuery (principal, action, resource, facts) --> decide --> PolicyDecision
//! ```
//!
//! | Module | Contents |
//! |---|---|
//! | `policy` | Policy documents and their statements |
//! | `json`, `error` | The JSON form of policy documents, and the errors in them |
//! | `ask` | The input of a decision: principal, action, resource and condition keys |
//! | `condition` | Condition operators, and the values that they compare |
//! | `pattern` | Wildcards and policy variables |
//! | `decide` | The order in which policies are evaluated |
//! | `dialect` | The differences between MinIO's and AWS's reading of a policy |
//! | `context` | Condition keys and variables as one policy sees them |
//! | `budget` | Limits on the work of a request's decisions |
//! | [`actions`] | The known actions, and the kind of resource of each |
//! | [`keys`] | The known condition keys |
//! | `canned` | Built-in policies |
//! | [`directory`] | Users, groups, access keys and sessions |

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

pub use ask::{ConditionFacts, PermissionQuery, Principal, UNKNOWN_ADDRESS};
pub use budget::{Budget, DECISION_STEPS_MAX, REQUEST_STEPS_MAX};
pub use canned::canned;
pub use condition::IpNetwork;
pub use decide::{
    Effect, ExplainedPolicy, Policies, PolicyDecision, Reason, decide, decide_within,
};
pub use dialect::Dialect;
pub use error::{PolicyError, PolicyFlaw};
pub use policy::{
    BUCKET_POLICY_BYTES_MAX, Grantee, IDENTITY_POLICY_BYTES_MAX, Policy, PolicyKind, StoredPolicy,
};
