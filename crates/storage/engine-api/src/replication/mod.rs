//! The source's side of replication: which destinations get a write, and the change that describes
//! it. The engine's `ChangeFeed` keeps the changes until they are sent.
//!
//! | module | holds |
//! |---|---|
//! | `config` | a bucket's destinations and rules |
//! | `policy` | the destinations of one write |
//! | `status` | the replication status of a version |
//! | `progress` | the versions that a destination is known to have |
//! | `expiry_guard` | the versions that lifecycle rules must spare |
//! | `change` | the changes that wait for a destination, and the interface of their sender |

mod change;
mod config;
mod expiry_guard;
mod policy;
mod progress;
mod status;

pub use crate::{
    meta::ReplicationStatus,
    site_setting::{SiteRole, SiteSetting},
};

pub use self::{
    change::{
        ChangeBacklog, ChangeKind, ChangeQueue, ChangeSink, IgnoredWrites, LARGE_BODY_BYTES,
        LocalVersion, SendObstacle, SendOutcome, UNDATED_MICROS, VersionChange,
    },
    config::{BucketDestination, MirrorScope, ReplicationConfig, ReplicationRule},
    expiry_guard::ReplicaProgress,
    policy::check_sse_c,
    progress::{DestinationProgress, DueVersion},
};
pub use self::{
    change::{ReplicationNote, StoredChange, order_of},
    expiry_guard::{ExpiryCheck, ExpiryGuard},
    policy::{ReplicatedWrite, ReplicationPolicy, WriteCause},
};
