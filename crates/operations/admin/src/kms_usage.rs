//! Finds the objects, uploads and bucket defaults that use a key, one page of a bucket at a time.
//! This works without unwrapping any key.

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{ListObjects, ListUploads, ListVersions},
    keys::key_name,
    meta::Envelope,
};
use holdfast_s3_gateway::bucket_kms_key;
use holdfast_types::{VersionId, view::KeyUsageView};

/// The most entries that a listing returns.
const PAGE: usize = 1000;

/// The usage in the first page of the bucket after `after_bucket`. The result also covers that
/// bucket's uploads and its default key.
pub(crate) async fn key_usage_of_next_bucket(
    store: &dyn ObjectStore,
    name: &str,
    after_bucket: &str,
) -> Result<KeyUsageView, StoreError> {
    let Some(bucket) = store.list_buckets("", after_bucket, 1).await?.buckets.pop() else {
        return Ok(KeyUsageView::default());
    };
    let settings = store.settings(&bucket.name).await?;
    // Count the uploads before the objects, so that one which completes meanwhile is not missed.
    let uploads = count_uploads_with_key(store, name, &bucket.name).await?;
    Ok(KeyUsageView {
        uploads,
        is_bucket_default: bucket_kms_key(&settings)?.as_deref() == Some(name),
        ..key_usage(store, name, &bucket.name, "", None).await?
    })
}

/// The object versions in one page of a bucket that are encrypted with the key `name`.
pub(crate) async fn key_usage(
    store: &dyn ObjectStore,
    name: &str,
    bucket: &str,
    after_key: &str,
    after_version: Option<VersionId>,
) -> Result<KeyUsageView, StoreError> {
    let list = ListObjects {
        bucket: bucket.to_owned(),
        after: Bytes::copy_from_slice(after_key.as_bytes()),
        limit: PAGE,
        with_attributes: true,
        ..ListObjects::default()
    };
    let page = store.list_versions(ListVersions { list, after_version }).await?;
    let mut view = KeyUsageView { bucket: bucket.to_owned(), ..KeyUsageView::default() };
    let objects = page.versions.iter().map(|version| &version.object);
    for object in objects.filter(|object| uses_key(object.envelope.as_deref(), name)) {
        if view.versions == 0 {
            view.example = String::from_utf8_lossy(&object.key).into_owned();
        }
        view.versions += 1;
        view.bytes += object.meta.size;
    }
    match page.next {
        Some((key, version)) => {
            view.next.push(("bucket".into(), bucket.into()));
            view.next.push(("key-marker".into(), String::from_utf8_lossy(&key).into()));
            view.next.extend(version.map(|id| ("version-marker".into(), id.to_string())));
        }
        None => view.next.push(("bucket-marker".into(), bucket.into())),
    }
    Ok(view)
}

async fn count_uploads_with_key(
    store: &dyn ObjectStore,
    name: &str,
    bucket: &str,
) -> Result<u64, StoreError> {
    let mut list = ListUploads { bucket: bucket.to_owned(), limit: PAGE, ..ListUploads::default() };
    let mut count = 0;
    loop {
        let page = store.list_uploads(list.clone()).await?;
        count += page.uploads.iter().filter(|it| uses_key(it.envelope.as_ref(), name)).count();
        let Some(last) = page.uploads.last().filter(|_| page.truncated) else {
            return Ok(count as u64);
        };
        list.after_key = last.key.clone();
        list.after_upload = Some(last.upload);
    }
}

fn uses_key(envelope: Option<&Envelope>, name: &str) -> bool {
    envelope.is_some_and(|envelope| key_name(&envelope.key_id) == name)
}
