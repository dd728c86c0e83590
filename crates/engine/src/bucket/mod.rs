//! Buckets: what the registry says of them, their life, and what deleted ones leave behind.
//!
//! | module | holds |
//! |---|---|
//! | `registry` | the stamp under which requests to a bucket go out, and whether they may |
//! | `remembered` | what this process remembers of buckets |
//! | `life` | creating, configuring, deleting and listing buckets |
//! | `record` | what the registry holds of a bucket |
//! | `cleanup` | telling drives that were away of deletions |

mod cleanup;
pub(crate) mod life;
mod quota;
pub(crate) mod record;
mod registry;
mod remembered;
mod usage;

pub(crate) use self::{
    quota::{check_quota, reserve_quota},
    registry::Buckets,
    remembered::LiveBucket,
    usage::usage_of_all,
};
