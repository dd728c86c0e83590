//! Buckets that drop the leading slash of keys, as MinIO does (INV-GATE-5).
//!
//! A key is replaced before the request is authorized, so policies, locks, events and replication
//! see only the key that is used. Only a key that begins with a slash causes a lookup of the
//! bucket's settings. As in MinIO, the prefixes and markers of object listings stay as they are.

use bytes::Bytes;
use holdfast_engine_api::{ObjectStore, StoreError, api::UploadPage, settings::BucketSettings};
use http::{HeaderMap, HeaderValue, Method, request::Parts};
use s3s::S3Result;

use crate::{
    context::{RequestInfo, Resource},
    error::{invalid, s3_error},
    headers::{minio_extensions::is_replica_write, original_headers::COPY_SOURCE},
    identity::Caller,
    query::{Pair, value},
};

/// Finds the keys that one request uses.
#[derive(Clone, Copy)]
pub(crate) struct KeyResolver<'r> {
    pub(crate) store: &'r dyn ObjectStore,
    pub(crate) caller: &'r Caller,
    pub(crate) request: &'r RequestInfo,
}

impl KeyResolver<'_> {
    /// The object `named` with the leading slash of its key dropped. Returns `None` if the request
    /// keeps the resource that it names.
    pub(crate) async fn object(
        self,
        named: &Resource,
        headers: &HeaderMap,
    ) -> S3Result<Option<Resource>> {
        let Resource::Object { bucket, key } = named else { return Ok(None) };
        if !key.starts_with('/') || !self.drops(bucket).await? {
            return Ok(None);
        }
        // The replication source may have this key both with and without the slash, and the
        // versions of those two keys must not be mixed.
        if is_replica_write(headers) {
            let message = format!(
                "bucket {bucket} drops leading slashes, so it cannot store a replica of this key; \
                 at the destination, run `adminctl bucket leading-slash {bucket} keep`"
            );
            return Err(s3_error(StoreError::InvalidBucketState { message }));
        }
        let key = without_slash(key)?;
        self.request.activity.concern(bucket, &key);
        Ok(Some(Resource::of(bucket, &key)))
    }

    /// Drops the leading slash from the key of a copy's source, and from the prefix of a listing of
    /// uploads. A key marker that equals the prefix is changed too. Does nothing in a bucket that
    /// keeps leading slashes.
    pub(crate) async fn arguments(
        self,
        parts: &mut Parts,
        resource: &Resource,
        query: &mut [Pair<'_>],
    ) -> S3Result<()> {
        if parts.method == Method::PUT {
            return self.copy_source(&mut parts.headers).await;
        }
        let Resource::Bucket(bucket) = resource else { return Ok(()) };
        let prefix = value(query, "uploads").and(value(query, "prefix"));
        let Some(sent) = prefix.filter(|it| it.starts_with('/')).map(str::to_owned) else {
            return Ok(());
        };
        if let Ok(key) = without_slash(&sent)
            && self.drops(bucket).await?
        {
            for (name, value) in query {
                if matches!(name.as_ref(), "prefix" | "key-marker") && *value == sent {
                    *value = key.clone().into();
                }
            }
            parts.extensions.insert(SentKey(sent));
        }
        Ok(())
    }

    async fn copy_source(self, headers: &mut HeaderMap) -> S3Result<()> {
        let source = headers.get(COPY_SOURCE).and_then(|source| source.to_str().ok());
        let source = source.unwrap_or_default().trim_start_matches('/');
        let (path, version) = source.split_at(source.find('?').unwrap_or(source.len()));
        let Some((bucket, key)) = path.split_once('/') else { return Ok(()) };
        if key.starts_with('/') && self.drops(bucket).await? {
            let used = format!("{bucket}/{}{version}", without_slash(key)?);
            let used = HeaderValue::try_from(used).expect("all characters are valid in a header");
            headers.insert(COPY_SOURCE, used);
        }
        Ok(())
    }

    /// Whether a bucket drops the slash. The result is recorded for [`check_unchanged`].
    pub(crate) async fn drops(self, bucket: &str) -> S3Result<bool> {
        // The other site of a primary and standby pair copies keys exactly, even before it has
        // copied a change of the bucket's leading-slash setting.
        if self.caller.is_site() {
            return Ok(false);
        }
        let drops = match self.store.recent_settings(bucket).await {
            Err(StoreError::NoSuchBucket { .. }) => false,
            settings => settings.map_err(s3_error)?.drops_leading_slash(),
        };
        self.request.slash_decisions.lock().push((bucket.to_owned(), drops));
        Ok(drops)
    }
}

/// Fails if a request's keys were resolved under another value of the bucket's leading-slash
/// setting (INV-BUCKET-5).
pub(super) fn check_unchanged(
    request: &RequestInfo,
    bucket: &str,
    settings: &BucketSettings,
) -> Result<(), StoreError> {
    let is_outdated =
        |(name, drops): &(String, bool)| name == bucket && *drops != settings.drops_leading_slash();
    if request.slash_decisions.lock().iter().any(is_outdated) {
        return Err(StoreError::LeadingSlashChanged);
    }
    Ok(())
}

/// Removes the leading slash of `key` and merges repeated slashes, as MinIO does. A `..` segment is
/// refused instead of resolved, because resolving it could move the key out of the prefix that a
/// POST form's policy allows.
pub(super) fn without_slash(key: &str) -> S3Result<String> {
    let segments: Vec<&str> = key.split('/').filter(|segment| !segment.is_empty()).collect();
    if segments.is_empty() || segments.iter().any(|segment| matches!(*segment, "." | "..")) {
        let message = "this bucket drops a key's leading slash, so such a key must have more than \
                       slashes, and no . or .. between them";
        return Err(invalid("InvalidArgument", message));
    }
    Ok(segments.join("/") + if key.ends_with('/') { "/" } else { "" })
}

/// The prefix of ListMultipartUploads, if its slash was dropped.
#[derive(Clone)]
pub(super) struct SentKey(pub(super) String);

impl SentKey {
    /// Reduces `page` to the uploads whose key is exactly `used`, and shows their key as the client
    /// sent it. MinIO does the same, and its clients find the uploads of an object in this way.
    pub(super) fn restrict(&self, page: &mut UploadPage, used: &str) {
        let listed = page.uploads.len() + page.prefixes.len();
        page.prefixes.clear();
        page.uploads.retain(|upload| upload.key == used);
        page.truncated &= page.uploads.len() == listed;
        for upload in &mut page.uploads {
            upload.key = Bytes::from(self.0.clone());
        }
    }
}
