//! The access keys that may replicate into a bucket. Such a key can set version IDs and times, so
//! it must be listed in the bucket's settings, even if its policies allow `s3:*`.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_engine_api::settings::REPLICA_WRITERS;
use holdfast_s3_gateway::{
    CredentialSource as _,
    admin::error::{AdminResult, invalid},
};

use crate::operations::Admin;

pub(crate) async fn list(admin: &Admin, bucket: &str) -> AdminResult<Vec<String>> {
    Ok(admin.store.settings(bucket).await?.replica_writers().map(str::to_owned).collect())
}

pub(crate) async fn allow(admin: &Admin, bucket: &str, key: &str) -> AdminResult<String> {
    if admin.users.users.secret_key(key).await.is_none() {
        let message = format!("{key} is not an enabled user or access key of this cluster");
        return Err(invalid("InvalidArgument", message));
    }
    store(admin, bucket, key, true).await?;
    Ok(format!("{key} may replicate into {bucket}, if its policies allow it"))
}

pub(crate) async fn revoke(admin: &Admin, bucket: &str, key: &str) -> AdminResult<String> {
    if !list(admin, bucket).await?.iter().any(|allowed| allowed == key) {
        let message = format!("{key} is not among the keys that may replicate into {bucket}");
        return Err(invalid("InvalidArgument", message));
    }
    store(admin, bucket, key, false).await?;
    Ok(format!("{key} may no longer replicate into {bucket}"))
}

async fn store(admin: &Admin, bucket: &str, key: &str, is_allowed: bool) -> AdminResult<()> {
    let edit = |texts: &mut BTreeMap<String, String>| {
        let old = texts.remove(REPLICA_WRITERS).unwrap_or_default();
        let others = old.lines().filter(|other| *other != key);
        let keys: BTreeSet<&str> = others.chain(is_allowed.then_some(key)).collect();
        if !keys.is_empty() {
            texts.insert(REPLICA_WRITERS.to_owned(), Vec::from_iter(keys).join("\n"));
        }
        Ok(())
    };
    Ok(admin.store.configure(bucket, &edit).await?)
}
