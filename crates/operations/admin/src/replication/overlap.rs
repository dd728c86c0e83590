//! Refuses a destination that would write the same remote keys as another one, if either is a
//! mirror.

use holdfast_engine_api::{StoreError, replication::ReplicationConfig};
use holdfast_s3_gateway::admin::error::AdminResult;
use holdfast_services::destinations::{DestinationKind, RemoteDestination};

use super::unusable;
use crate::operations::Admin;

/// Checks a destination that is to get the keys under `prefix`. This finds an overlap only if both
/// destinations have an endpoint or a known remote bucket ID in common. As a second safeguard, the
/// sender checks the source of each object that it replaces.
pub(super) async fn check(admin: &Admin, new: &RemoteDestination, prefix: &str) -> AdminResult<()> {
    let own = new.remote_key(prefix);
    for other in admin.destinations.all() {
        let has_mirror = [new.kind, other.kind].contains(&DestinationKind::Mirror);
        if other.id == new.id || !has_mirror || !other.has_same_remote_bucket(new) {
            continue;
        }
        let config = match admin.store.settings(&other.bucket).await {
            Err(StoreError::NoSuchBucket { .. }) => continue,
            settings => ReplicationConfig::of(&settings?.texts),
        };
        let mut taken = config.prefixes(&other.id).into_iter().map(|it| other.remote_key(it));
        if taken.any(|it| it.starts_with(&own) || own.starts_with(&it)) {
            return Err(unusable(format!(
                "bucket {} is already sent to {}, and the two would overwrite each other; give \
                 each mirror its own prefix, as in https://HOST/BUCKET/PREFIX, or its own bucket",
                other.bucket,
                other.url()
            )));
        }
    }
    Ok(())
}
