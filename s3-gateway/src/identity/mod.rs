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
//! | [`users`] | [`Users`], the cluster's directory of users, kept fresh |
//! | `external` | [`LdapDirectory`], and the records of users who sign in elsewhere |
//! | [`site`] | the role in a pair of sites, and the other site's key |
//! | `throttle` | the rate limit for failed sign-ins |
//! | [`caller`] | who signed a request |
//! | [`credentials`] | root's keys and the cluster's secrets |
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
pub(crate) mod caller;
mod continued_upload;
pub(crate) mod credentials;
pub(crate) mod denial;
mod external;
pub(crate) mod facts;
mod gate;
pub(crate) mod rules;
pub mod site;
mod throttle;
pub mod users;
pub(crate) mod verdict;

pub(crate) use authority::Authority;
pub use caller::Caller;
pub use external::LdapDirectory;
pub use throttle::SignInThrottle;
pub use users::Users;
