//! The setting with which a bucket drops the leading slash of keys, as MinIO does. With the
//! setting, clients could not reach a key that begins with a slash, so a bucket with such a key
//! cannot get it (INV-GATE-5).

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    api::{ListObjects, ListUploads, ListVersions},
    settings::LEADING_SLASH,
};

use crate::operations::Admin;

/// Turns the setting on or off.
pub(crate) async fn set(admin: &Admin, bucket: &str, drops: bool) -> Result<(), StoreError> {
    if !drops {
        return store(admin, bucket, false).await;
    }
    check_keys(admin, bucket).await?;
    if admin.store.settings(bucket).await?.drops_leading_slash() {
        return Ok(());
    }
    store(admin, bucket, true).await?;
    confirm(admin, bucket).await
}

/// Checks the keys again after the setting was turned on, and turns it off if the check fails. A
/// client may have written a key with a leading slash before the setting took effect.
pub(crate) async fn confirm(admin: &Admin, bucket: &str) -> Result<(), StoreError> {
    let checked = check_keys(admin, bucket).await;
    if checked.is_err() {
        store(admin, bucket, false).await?;
    }
    checked
}

/// Fails if the key of a version, delete marker or upload begins with a slash.
pub(crate) async fn check_keys(admin: &Admin, bucket: &str) -> Result<(), StoreError> {
    let prefix = Bytes::from_static(b"/");
    let uploads = ListUploads {
        bucket: bucket.to_owned(),
        prefix: prefix.clone(),
        limit: 1,
        ..ListUploads::default()
    };
    // Uploads come first, so that one that is completed meanwhile is found as a version.
    let mut found = admin.store.list_uploads(uploads).await?.uploads.pop().map(|it| it.key);
    let list = ListObjects { bucket: bucket.to_owned(), prefix, limit: 1, ..Default::default() };
    let mut request = ListVersions { list, after_version: None };
    while found.is_none() {
        let mut page = admin.store.list_versions(request.clone()).await?;
        found = page.versions.pop().map(|version| version.object.key);
        let Some(next) = page.next else { break };
        (request.list.after, request.after_version) = next;
    }
    let Some(key) = found else { return Ok(()) };
    let message = format!(
        "{bucket} has keys with a leading slash, such as {:?}, which clients could no longer \
         reach; copy them to keys without it, delete their versions and uploads, and retry",
        String::from_utf8_lossy(&key)
    );
    Err(StoreError::InvalidBucketState { message })
}

/// Changes the setting in a bucket's settings.
pub(crate) fn edit(texts: &mut BTreeMap<String, String>, drops: bool) {
    match drops {
        true => texts.insert(LEADING_SLASH.to_owned(), "drop".to_owned()),
        false => texts.remove(LEADING_SLASH),
    };
}

async fn store(admin: &Admin, bucket: &str, drops: bool) -> Result<(), StoreError> {
    let change = |texts: &mut BTreeMap<String, String>| {
        edit(texts, drops);
        Ok(())
    };
    admin.store.configure(bucket, &change).await
}
