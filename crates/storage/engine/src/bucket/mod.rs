//! Buckets: their records in the registry, their life cycle, and the routing of their keys to sets.
//!
//! | module | holds |
//! |---|---|
//! | `registry` | looking up a bucket's stamp, and authorizing a request under it |
//! | `bucket_cache` | this process's cache of buckets |
//! | `suspension` | emptying that cache after the process was suspended |
//! | `bucket_changes` | creating, configuring, deleting and listing buckets |
//! | `record` | the stored record of a bucket |
//! | `routing` | the set that owns a key; waiting for its hand-over |
//! | `space_grant` | making a write wait for free space |
//! | `written_keys` | the keys that may have grown during a widening |
//! | `usage`, `quota` | the size of buckets, and the limit on it |
//! | `crowding` | the buckets whose quota has to evict |
//! | `with_uploads` | finding the buckets that have multipart uploads |
//! | `move_document` | the document of a move between pools |
//! | `backup` | whether that document says that a backup is in progress |
//! | `cleanup` | erasing deleted buckets from drives that were offline |

pub(crate) mod backup;
mod bucket_cache;
pub(crate) mod bucket_changes;
pub(crate) mod cleanup;
mod crowding;
pub(crate) mod move_document;
mod quota;
pub(crate) mod record;
mod registry;
mod routing;
mod space_grant;
mod suspension;
mod usage;
mod with_uploads;
pub(crate) mod written_keys;

pub(crate) use self::{
    bucket_cache::LiveBucket,
    quota::{Reservation, check_quota, quota_usage, reserve_quota},
    registry::{Buckets, install},
    space_grant::SpaceGrant,
    usage::{usage_of_all, usage_of_one},
    with_uploads::buckets_with_uploads,
};
