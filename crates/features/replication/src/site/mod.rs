//! A primary site and its read-only standby (`docs/standby.md`).
//!
//! A command changes the stored role, and may apply it to the buckets at once. The worker then does
//! the remaining work of that role. Its steps are safe to repeat, and to run on two nodes at once.
//! Objects travel through the feed.
//!
//! A *term* numbers the period in which one site is the primary. A *switch* is a planned exchange
//! of the roles.
//!
//! | module | holds |
//! |---|---|
//! | `local`, `startup` | [`LocalSite`], which all others work with |
//! | `commands`, `pairing` | what operators ask for |
//! | `worker` | the work of each role |
//! | `watch` | each node's check of the role, from its start on |
//! | `rival` | the check that a promotion leaves only one primary |
//! | `wakeup` | the immediate start of a first copy, for any destination |
//! | `switch_check` | the comparison before a switch |
//! | `history` | the counters by which two sites notice a loss of data |
//! | `term_status` | the stored recovery point, problem and notes |
//! | `losses` | the consequences of a restore or of lost drives |
//! | `lost_buckets` | recreating a primary's buckets from the standby |
//! | `sending`, `receiving` | users, buckets and the recovery point on their way to the standby |
//! | `revocations` | a read-only site's revocations on their way to the primary |
//! | `removals` | when the standby may delete a bucket |
//! | `rescue`, `rescue_bucket` | saving the unsent writes of a former primary |
//! | `compare` | the differences between the users and settings of the two sites |
//! | `privacy` | whether the standby protects the hub's private repositories |
//! | `link` | the messages between the sites |
//! | `destination` | the link key, and the destination of each term |
//! | `documents` | the cluster documents that both sites have |
//! | `buckets`, `standby_buckets` | the roles of buckets, and the standby's copies |

mod buckets;
pub mod commands;
mod compare;
mod destination;
mod documents;
pub(crate) mod history;
mod link;
mod local;
mod losses;
mod lost_buckets;
pub mod pairing;
mod privacy;
pub mod receiving;
mod removals;
mod rescue;
mod rescue_bucket;
mod revocations;
mod rival;
mod sending;
mod standby_buckets;
mod startup;
mod switch_check;
pub(crate) mod term_status;
mod wakeup;
mod watch;
mod worker;

use holdfast_engine_api::StoreError;
use holdfast_services::site::SiteState;
use sha2::{Digest as _, Sha256};

pub use self::{
    local::{LocalSite, SealedDocument, SiteConfig},
    lost_buckets::recreate_lost_buckets,
    rescue::rejoin_losses,
    revocations::promotion_losses,
    startup::start,
    worker::SITE_WORKER,
};

/// The error of a step that the state of the sites does not allow.
fn refused(message: impl Into<String>) -> StoreError {
    StoreError::InvalidRequest { message: message.into() }
}

/// The error of a step that needs another role.
fn wrong_role(state: &SiteState, fix: &str) -> StoreError {
    refused(format!("this cluster is {}; {fix}", state.role.description()))
}

/// An error's text, without the prefix that `Display` adds to an error from [`refused`].
fn message_of(error: StoreError) -> String {
    if let StoreError::InvalidRequest { message } = error { message } else { error.to_string() }
}

fn digest(bytes: &[u8]) -> String {
    hex::encode(&Sha256::digest(bytes)[..16])
}
