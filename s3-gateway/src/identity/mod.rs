//! Who sends requests, and what they may do.
//!
//! ```text
//! signature --> Caller --.
//! operation --> asks  ---+--> Authority --terms of the request--> store, which asks again when a bucket changed
//! bucket's settings -----'        `- decide: policies, the bucket's policy, access control lists
//! ```
//!
//! One decision holds for every way in: an operation has no store but the one that goes by its request's authority.
//!
//! | module | holds |
//! |---|---|
//! | [`site`] | what the other site of a pair may do |
//! | `throttle` | the rate limit for failed sign-ins |
//! | [`rules`] | [`BucketRules`], what a bucket's settings say, and the names of the settings |
//! | [`asks`] | what each operation asks for |
//! | [`authority`] | [`Authority`], the decision |
//! | `verdict` | what comes of it, and why |
//! | `denial` | what needs no permission, and can be denied |
//! | `gate` | which anonymous requests come in at all |
//! | [`facts`] | what policies may want to know of a request |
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

pub(crate) use authority::Authority;
pub use holdfast_services::{Caller, LdapDirectory, Users};
pub use throttle::SignInThrottle;
