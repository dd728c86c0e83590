//! Compares keys, with the requests for what their listings do not show.

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use holdfast_engine::{
    StoreError,
    api::{GetObject, KeyAccess, ListedObject, ListedVersion},
    attributes::{ObjectAttributes, Tags},
};
use holdfast_jobs::{JobError, retry_outages};
use holdfast_remote::s3::{CallBody, CallError, S3Call, ServerRole, retrying};
use holdfast_s3_gateway::destinations::DestinationKind;
use http::{HeaderMap, Method, header::CONTENT_LENGTH};
use sha2::{Digest as _, Sha256};

use super::{
    compare::{ComparedVersion, PairedVersions, VersionSummary, VersionVerdict, compare_listed},
    listing::look_up,
    pair::{BucketPair, remote_error},
};
use crate::{
    mirror_state::{is_bare_directory, is_copy_of},
    refused_keys::{misreads_key, refuses_key},
    send::has_lock_at_minio,
};

/// Keys that are compared concurrently.
const KEYS_AT_ONCE: usize = 16;

pub(super) struct ComparedKey {
    pub(super) key: String,
    pub(super) versions: Vec<ComparedVersion>,
}

impl ComparedKey {
    pub(super) fn differs(&self) -> bool {
        self.versions.iter().any(ComparedVersion::differs)
    }
}

pub(super) async fn compare_batch(
    pair: &BucketPair,
    batch: Vec<PairedVersions>,
) -> Result<Vec<ComparedKey>, JobError> {
    let each: Vec<_> = batch.into_iter().map(|listed| compare_key(pair, listed).boxed()).collect();
    stream::iter(each).buffered(KEYS_AT_ONCE).try_collect().await
}

/// Compares the present state of the same keys, and returns them in the same order.
pub(super) async fn compare_again(
    pair: &BucketPair,
    keys: &[ComparedKey],
) -> Result<Vec<ComparedKey>, JobError> {
    let again = |key| async move { compare_key(pair, look_up(pair, key).await?).await }.boxed();
    let each: Vec<_> = keys.iter().map(|compared| again(compared.key.clone())).collect();
    stream::iter(each).buffered(KEYS_AT_ONCE).try_collect().await
}

async fn compare_key(
    pair: &BucketPair,
    mut listed: PairedVersions,
) -> Result<ComparedKey, JobError> {
    let is_misread =
        retrying(|| misreads_key(&pair.client, &pair.destination, &listed.key).boxed());
    let mut is_unstorable = is_misread.await.map_err(remote_error)?;
    let mut mirrored = None;
    let may_be_extra = || !listed.copies.is_empty() && !pair.scope.allows_extra(&listed.key, false);
    if pair.is(DestinationKind::Mirror) && (!listed.originals.is_empty() || may_be_extra()) {
        if !is_unstorable {
            (mirrored, is_unstorable) = Box::pin(head_at_mirror(pair, &listed.key)).await?;
        }
        let size = |found: &HeaderMap| found.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok();
        let sizes = mirrored.iter().map(|found| size(found).unwrap_or(0));
        listed.copies = sizes.map(|size| VersionSummary { size, ..Default::default() }).collect();
    }
    let mut versions = compare_listed(&pair.scope, &listed, pair.context.clock.wall_micros());
    for version in &mut versions {
        let Some(original) = version.listed.take() else { continue };
        let check = VersionCheck { pair, key: &listed.key, listed: &original };
        if version.verdict == VersionVerdict::Equal && !original.is_delete_marker {
            Box::pin(check.compare_details(version, mirrored.take())).await?;
        }
        check.consult_record(version).await?;
        if is_unstorable && version.verdict == VersionVerdict::Missing {
            version.verdict = VersionVerdict::Unstorable;
        }
        version.listed = Some(original);
    }
    Ok(ComparedKey { key: listed.key, versions })
}

/// `None` if there is no such object. MinIO returns 405 for one that it is deleting.
async fn head(pair: &BucketPair, call: &S3Call) -> Result<Option<HeaderMap>, JobError> {
    let response = Box::pin(pair.client.probe(call, &[404, 405])).await.map_err(remote_error)?;
    Ok(response.status.is_success().then_some(response.headers))
}

/// Also returns whether the mirror refuses the key, which does not end the job.
async fn head_at_mirror(
    pair: &BucketPair,
    key: &str,
) -> Result<(Option<HeaderMap>, bool), JobError> {
    let found = head(pair, &pair.call(Method::HEAD, key)).await;
    let is_refused = found.is_err()
        && refuses_key(&pair.client, pair.call(Method::GET, key)).await.unwrap_or(false);
    Ok((if is_refused { None } else { found? }, is_refused))
}

/// The requests about one version of the source, and its copy.
struct VersionCheck<'a> {
    pair: &'a BucketPair,
    key: &'a str,
    listed: &'a ListedVersion,
}

impl VersionCheck<'_> {
    /// `mirrored` is a mirror's response to the HEAD of the key.
    async fn compare_details(
        &self,
        version: &mut ComparedVersion,
        mirrored: Option<HeaderMap>,
    ) -> Result<(), JobError> {
        let pair = self.pair;
        let mut found = mirrored;
        if pair.is(DestinationKind::Minio) {
            found = head(pair, &self.call(Method::HEAD)).await?;
            if found.is_none() {
                version.copy = None;
            }
        }
        let (Some(original), Some(copy)) = (&mut version.original, &mut version.copy) else {
            version.verdict = VersionVerdict::Missing;
            return Ok(());
        };
        if let Some(found) = &found
            && let Some(name) = self.differing_attribute(found).await?
        {
            version.verdict = VersionVerdict::Different(name);
        } else if pair.compares_content {
            let hashes = tokio::join!(
                retry_outages(|| self.hash_original().boxed()),
                retrying(|| self.hash_copy().boxed())
            );
            version.verdict = match hashes {
                (Ok(here), Ok(there)) => {
                    original.content = here;
                    copy.content = there;
                    original.compare(copy)
                }
                (Err(error), _) => VersionVerdict::Unreadable(format!("at the source: {error}")),
                (_, Err(error)) => {
                    // Ends the job if the whole destination is gone.
                    head(pair, &self.call(Method::HEAD)).await?;
                    VersionVerdict::Unreadable(error.to_string())
                }
            };
        }
        Ok(())
    }

    /// Compares what MinIO and mirrors do not list.
    async fn differing_attribute(
        &self,
        found: &HeaderMap,
    ) -> Result<Option<&'static str>, JobError> {
        let ListedObject { meta, attributes, .. } = &self.listed.object;
        let attributes = attributes.clone().unwrap_or_default();
        if self.pair.is(DestinationKind::Mirror) {
            if is_bare_directory(found, self.key.as_bytes(), meta.size) {
                return Ok(None);
            }
            if !is_copy_of(found, meta.size, &meta.etag, &attributes) {
                return Ok(Some("origin: it is not a copy of the current version"));
            }
        } else if !has_lock_at_minio(found, attributes.lock, self.pair.context.clock.wall_micros())
        {
            return Ok(Some("lock"));
        } else if !has_metadata(found, &attributes) {
            return Ok(Some("metadata"));
        }
        if attributes.tags.is_empty() && !found.contains_key("x-amz-tagging-count") {
            return Ok(None);
        }
        let call = self.call(Method::GET).query("tagging", "");
        let tagging = match self.pair.fetch_xml(&call, "Tagging").await {
            Ok(tagging) => tagging,
            Err(error) => match error.status_from(ServerRole::Destination) {
                // Some mirrors have no tags.
                status if status == Some(501) || error.has_code("NotImplemented") => {
                    return Ok(None);
                }
                Some(404 | 405) => return Ok(Some("tags")),
                _ => return Err(remote_error(error)),
            },
        };
        let tags = tagging.items("TagSet").iter();
        let tags: Tags =
            tags.map(|it| (it.text_of("Key").into(), it.text_of("Value").into())).collect();
        Ok((tags != attributes.tags).then_some("tags"))
    }

    /// Reads the stored record of a version that differs, where the verdict depends on it.
    async fn consult_record(&self, version: &mut ComparedVersion) -> Result<(), StoreError> {
        let is_doubtful = version.verdict == VersionVerdict::Missing && self.may_be_local();
        if !is_doubtful && !matches!(version.verdict, VersionVerdict::Different(_)) {
            return Ok(());
        }
        let BucketPair { context, bucket, destination, .. } = self.pair;
        let object = &self.listed.object;
        let read = context.store.version_state(bucket, &object.key, Some(object.version));
        let Some(state) = read.await?.1 else { return Ok(()) };
        version.times = state.meta.times;
        if is_doubtful && state.meta.status_at(&destination.id).is_none() {
            version.verdict = VersionVerdict::Skipped;
        }
        Ok(())
    }

    /// Whether the version stays local unless it has a replication status: it may be older than a
    /// rule that leaves out existing objects, or be a delete marker that lifecycle created.
    fn may_be_local(&self) -> bool {
        let BucketPair { scope, destination, .. } = self.pair;
        let meta = &self.listed.object.meta;
        let may_be_expiry = self.listed.is_delete_marker
            && meta.origin.is_none()
            && meta.modified_micros > destination.created_micros
            && scope.may_expire_here(self.key);
        scope.rule(self.listed).is_some_and(|rule| !rule.existing_objects || may_be_expiry)
    }

    async fn hash_original(&self) -> Result<[u8; 32], StoreError> {
        let get = GetObject {
            bucket: self.pair.bucket.clone(),
            key: self.listed.object.key.clone(),
            version: Some(self.listed.object.version),
            key_access: Some(KeyAccess::default()),
            ..GetObject::default()
        };
        let mut body = self.pair.context.store.get_object(get).await?.body;
        let mut hash = Sha256::new();
        while let Some(chunk) = body.try_next().await? {
            hash.update(&chunk);
        }
        Ok(hash.finalize().into())
    }

    async fn hash_copy(&self) -> Result<[u8; 32], CallError> {
        let client = &self.pair.client;
        let call = self.call(Method::GET);
        let mut body = client.send(&call, CallBody::Whole(Bytes::new())).await?.into_body();
        let mut hash = Sha256::new();
        while let Some(chunk) = client.read_chunk(&mut body).await? {
            hash.update(&chunk);
        }
        Ok(hash.finalize().into())
    }

    fn call(&self, method: Method) -> S3Call {
        let call = self.pair.call(method, self.key);
        match self.pair.is(DestinationKind::Mirror) {
            true => call,
            false => call.query("versionId", self.listed.object.version.to_string()),
        }
    }
}

/// MinIO encodes values that are not ASCII, so only their presence is compared. `Expires` and the
/// redirect location are left out.
fn has_metadata(found: &HeaderMap, attributes: &ObjectAttributes) -> bool {
    let is_kept = |name: &str, value: &str| match found.get(name) {
        Some(copy) => copy == value.trim() || !value.is_ascii() || value.is_empty(),
        None => value.is_empty(),
    };
    let is_compared = |name: &str| name.starts_with("content-") || name == "cache-control";
    let mut names = found.keys().filter_map(|name| name.as_str().strip_prefix("x-amz-meta-"));
    names.all(|name| attributes.user.contains_key(name))
        && attributes.user.iter().all(|(name, value)| is_kept(&format!("x-amz-meta-{name}"), value))
        && attributes.headers.iter().all(|(name, value)| !is_compared(name) || is_kept(name, value))
}
