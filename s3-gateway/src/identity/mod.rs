//! Authorization: decides what the sender of a request may do.
//!
//! ```text
//! signature --> Caller --.
//! operation --> asks  ---+--> RequestAuthorizer <-- the store calls it, again if a bucket changes
//! bucket settings -------'        `- evaluates user policies, the bucket policy and ACLs
//! ```
//!
//! An operation reads and writes objects through a store whose authorization hook calls the
//! request's [`RequestAuthorizer`]. The decision is therefore the same however the operation was
//! reached. The *user directory* (`Directory`) is a snapshot of the cluster's users, groups, keys
//! and policies.
//!
//! | module | holds |
//! |---|---|
//! | [`site`] | the permissions of the other site of a pair |
//! | `throttle` | the rate limit for failed sign-ins |
//! | [`rules`] | `BucketRules`, a bucket's parsed settings, and the names of the settings |
//! | [`asks`] | the actions that each request needs |
//! | [`authority`] | [`RequestAuthorizer`], which makes the decisions |
//! | `verdict` | the outcome of a decision, and its reason |
//! | `denial` | actions that need no Allow but can be denied |
//! | `gate` | the early refusal of anonymous requests |
//! | [`facts`] | the values of condition keys |
//! | `continued_upload` | the encryption of the upload that a part or a completion belongs to |

pub(crate) mod asks;
pub(crate) mod authority;
mod continued_upload;
pub(crate) mod denial;
pub(crate) mod facts;
mod gate;
pub(crate) mod rules;
pub mod site;
mod throttle;
pub(crate) mod verdict;

pub(crate) use authority::RequestAuthorizer;
pub use holdfast_services::{Caller, LdapDirectory, Users};
pub use throttle::SignInThrottle;
