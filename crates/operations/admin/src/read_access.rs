//! The permissions for commands that copy objects elsewhere, such as to a cache or a destination.

use holdfast_engine_api::{ObjectStore, StoreError};
use holdfast_s3_gateway::admin::Permissions;

/// Whether a caller may list and read the objects below a prefix. Both are needed, because a copy
/// shows their names and their data.
pub(crate) async fn may_read_prefix(
    store: &dyn ObjectStore,
    permissions: &Permissions,
    (bucket, prefix): (&str, &str),
) -> Result<bool, StoreError> {
    let settings = store.settings(bucket).await?;
    let keys = format!("{prefix}*");
    let read = permissions.evaluate("s3:GetObject", (bucket, &keys), &settings).await?;
    Ok(read.is_allowed() && permissions.may_list((bucket, prefix), &settings).await?)
}
