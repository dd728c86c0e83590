//! Buckets: what the registry says of them, their life, and what deleted ones leave behind.
//!
//! | module | holds |
//! |---|---|
//! | `registry` | the stamp under which requests to a bucket go out, and whether they may |
//! | `remembered` | what this process remembers of buckets |
//! | `suspension` | emptying that cache after the process was suspended |
//! | `life` | creating, configuring, deleting and listing buckets |
//! | `record` | what the registry holds of a bucket |
//! | `routing` | the set that owns a key; waiting for its hand-over, or for free space |
//! | `progress` | the document of a move between pools |
//! | `backup` | whether that document says that a backup is in progress |
//! | `cleanup` | telling drives that were away of deletions |

pub(crate) mod backup;
pub(crate) mod cleanup;
pub(crate) mod life;
pub(crate) mod progress;
mod quota;
pub(crate) mod record;
mod registry;
mod remembered;
mod routing;
mod suspension;
mod usage;

pub(crate) use self::{
    quota::{Reservation, check_quota, reserve_quota},
    registry::{Buckets, install},
    remembered::LiveBucket,
    usage::usage_of_all,
};
