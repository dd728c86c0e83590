//! Compares the versions of keys, and sends further requests for what the listings do not show.
//!
//! An *extra* version is one that only the destination has.

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use holdfast_engine_api::{
    StoreError,
    api::{ListedObject, ListedVersion},
    meta::ReplicationStatus,
};
use holdfast_jobs::JobError;
use holdfast_remote::s3::{ServerRole, retrying};
use holdfast_services::destinations::DestinationKind;
use http::{HeaderMap, Method};

use super::{
    compare::{ComparedVersion, PairedVersions, VersionSummary, VersionVerdict, compare_listed},
    content::ContentCheck,
    headers::{has_metadata, header_text, is_gzip, md5_of, stored_size, tags_in},
    listing::look_up,
    pair::{BucketPair, remote_error},
};
use crate::{
    client::is_listed,
    mirror_state::{CopyOrigin, is_altered, is_bare_directory, is_copy_of},
    refused_keys::{misreads_key, refuses_key},
    send::{has_lock_at_minio, lock_in},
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
    let now = pair.context.clock.wall_micros();
    if !pair.scope.covers(&listed.key) {
        let versions = compare_listed(&pair.scope, &listed, now);
        return Ok(ComparedKey { key: listed.key, versions });
    }
    let is_misread =
        retrying(|| misreads_key(&pair.client, &pair.destination, &listed.key).boxed());
    let mut is_unstorable = is_misread.await.map_err(remote_error)?;
    let mut mirrored = None;
    let may_be_extra =
        !listed.copies.is_empty() && (!pair.is_repair || pair.restores || pair.destination.deletes);
    if pair.is(DestinationKind::Mirror) && (!listed.originals.is_empty() || may_be_extra) {
        if !is_unstorable {
            (mirrored, is_unstorable) = Box::pin(head_at_mirror(pair, &listed)).await?;
        }
        // If the mirror reports no size, the original's size is assumed. A difference then shows
        // only in the ETag or the bytes.
        let expected = listed.originals.first().map_or(0, |it| it.object.meta.size);
        let sizes = mirrored.iter().map(|found| stored_size(found).unwrap_or(expected));
        listed.copies = sizes.map(|size| VersionSummary { size, ..Default::default() }).collect();
    }
    let mut versions = compare_listed(&pair.scope, &listed, now);
    // `versions` starts with the source's versions, in the order of `listed.originals`.
    for (index, version) in versions.iter_mut().enumerate() {
        let Some(original) = listed.originals.get(index) else {
            Box::pin(check_origin(pair, &listed.key, version, mirrored.as_ref())).await?;
            continue;
        };
        let below = listed.originals.get(index + 1);
        let check = VersionCheck { pair, key: &listed.key, listed: original, below };
        if version.verdict == VersionVerdict::Equal && !original.is_delete_marker {
            Box::pin(check.compare_details(version, mirrored.clone())).await?;
        }
        check.consult_record(version, mirrored.as_ref()).await?;
        if is_unstorable && version.is_missing() {
            version.verdict = VersionVerdict::Unstorable;
        }
    }
    Ok(ComparedKey { key: listed.key, versions })
}

/// Finds out whether an extra version came from the source. If it did not, a deletion at the source
/// cannot explain it.
async fn check_origin(
    pair: &BucketPair,
    key: &str,
    version: &mut ComparedVersion,
    mirrored: Option<&HeaderMap>,
) -> Result<(), JobError> {
    let matters = !pair.is_repair || version.differs();
    let Some(copy) = version.copy.as_ref().filter(|_| matters) else { return Ok(()) };
    version.was_shared = if pair.is(DestinationKind::Mirror) {
        mirrored.is_none_or(|found| {
            let origin = pair.mirror_source.origin(found, key.as_bytes());
            version.copy_order = origin.plausible_order(pair.context.clock.wall_micros());
            (origin.order().is_some() && is_as_sent(found))
                || is_bare_directory(found, key.as_bytes(), copy.size)
        })
    } else if copy.is_marker || pair.is(DestinationKind::Site) {
        true
    } else {
        // A version that cannot be read, such as one with SSE-C, has no status.
        let call = pair.call(Method::HEAD, key).query("versionId", copy.id.to_string());
        let found = pair.client.probe(&call, &[400, 403, 404, 405]).await.map_err(remote_error)?;
        let status = header_text(&found.headers, "x-amz-replication-status");
        // A retention that the destination added keeps the version after a delete at the source. A
        // retention from the source would have prevented that delete.
        let now = pair.context.clock.wall_micros();
        let is_retained = lock_in(&found.headers).retention.is_some_and(|it| it.until_micros > now);
        if is_retained && !pair.has_object_lock && !pair.restores {
            version.verdict = VersionVerdict::Kept;
        }
        status == "REPLICA" || (pair.is_two_way && status == "COMPLETED")
    };
    if !version.was_shared {
        version.verdict = VersionVerdict::Extra;
    }
    Ok(())
}

/// Whether a mirror's object is unaltered since it was sent. This uses only the object's headers,
/// because its original is gone.
fn is_as_sent(found: &HeaderMap) -> bool {
    !is_altered(found, stored_size(found), md5_of(found))
}

/// Returns the headers of a key's object at a mirror, if it exists, and whether the mirror refuses
/// the key. Such a refusal does not end the job.
async fn head_at_mirror(
    pair: &BucketPair,
    PairedVersions { key, originals, .. }: &PairedVersions,
) -> Result<(Option<HeaderMap>, bool), JobError> {
    let is_compressed = originals.iter().any(|current| is_gzip(&current.object));
    let found = pair.head(&pair.call(Method::HEAD, key).accepting_gzip(is_compressed)).await;
    let is_refused = found.is_err()
        && refuses_key(&pair.client, pair.call(Method::GET, key)).await.unwrap_or(false);
    let is_absent = is_refused
        || (found.is_err()
            && matches!(is_listed(&pair.client, &pair.destination, key).await, Ok(false)));
    Ok((if is_absent { None } else { found? }, is_refused))
}

/// The checks of one source version and its copy that need further requests.
struct VersionCheck<'a> {
    pair: &'a BucketPair,
    key: &'a str,
    listed: &'a ListedVersion,
    /// The next older version.
    below: Option<&'a ListedVersion>,
}

impl VersionCheck<'_> {
    /// `mirrored` is a mirror's response to the HEAD of the key.
    async fn compare_details(
        &self,
        version: &mut ComparedVersion,
        mirrored: Option<HeaderMap>,
    ) -> Result<(), JobError> {
        let pair = self.pair;
        let content = self.content();
        let mut found = mirrored;
        if pair.is(DestinationKind::Minio) {
            found = pair.head(&content.call(Method::HEAD)).await?;
            if found.is_none() {
                version.copy = None;
            }
        }
        let (Some(original), Some(copy)) = (&mut version.original, &mut version.copy) else {
            version.verdict = VersionVerdict::Missing;
            return Ok(());
        };
        let mut reads_bodies = pair.compares_content;
        if let Some(found) = &found {
            let is_mirror = pair.is(DestinationKind::Mirror);
            if is_mirror && is_bare_directory(found, self.key.as_bytes(), original.size) {
                return Ok(());
            }
            if let Some(name) = self.differing_header(found).await? {
                version.verdict = VersionVerdict::Different(name);
                return Ok(());
            }
            let has_tags = self.has_same_tags(found).await?;
            if has_tags == Some(false) {
                version.verdict = VersionVerdict::Different("tags");
                return Ok(());
            }
            version.lacks_tags = has_tags.is_none();
            reads_bodies = reads_bodies || (is_mirror && content.doubts_mirror(found).await);
        }
        if reads_bodies {
            version.verdict = content.compare(original, copy).await?;
        }
        Ok(())
    }

    /// Compares the properties that the listings of MinIO and mirrors lack, and names the first
    /// that differs.
    async fn differing_header(
        &self,
        found: &HeaderMap,
    ) -> Result<Option<&'static str>, StoreError> {
        let ListedObject { key, version, meta, attributes, .. } = &self.listed.object;
        let attributes = attributes.clone().unwrap_or_default();
        let BucketPair { context, bucket, .. } = self.pair;
        let now = context.clock.wall_micros();
        if self.pair.is(DestinationKind::Mirror) {
            if !is_copy_of(found, meta.size, &meta.etag, &attributes) {
                return Ok(Some("origin: it is not a copy of the current version"));
            }
        } else if !has_lock_at_minio(found, attributes.lock, None, now) {
            let (_, state) = context.store.version_state(bucket, key, Some(*version)).await?;
            if !has_lock_at_minio(found, attributes.lock, state.as_ref().map(|it| &it.meta), now) {
                return Ok(Some("lock"));
            }
        }
        Ok((!has_metadata(found, &attributes)).then_some("metadata"))
    }

    /// Whether the copy has the version's tags; `None` if the destination does not support tags.
    async fn has_same_tags(&self, found: &HeaderMap) -> Result<Option<bool>, JobError> {
        let attributes = self.listed.object.attributes.as_ref();
        let expected = attributes.map(|it| it.tags.clone()).unwrap_or_default();
        if expected.is_empty() && !found.contains_key("x-amz-tagging-count") {
            return Ok(Some(true));
        }
        let call = self.content().call(Method::GET).query("tagging", "");
        let tagging = match self.pair.fetch_xml(&call, "Tagging").await {
            Ok(tagging) => tagging,
            Err(error) => match error.status_from(ServerRole::Destination) {
                status if status == Some(501) || error.has_code("NotImplemented") => {
                    return Ok(None);
                }
                Some(404 | 405) => return Ok(Some(false)),
                _ => return Err(remote_error(error)),
            },
        };
        Ok(Some(tags_in(&tagging) == expected))
    }

    /// Reads the stored record of a version that differs, where the verdict depends on it.
    async fn consult_record(
        &self,
        version: &mut ComparedVersion,
        mirrored: Option<&HeaderMap>,
    ) -> Result<(), StoreError> {
        let is_doubtful = version.is_missing() && self.may_be_local();
        let may_be_deleted = version.is_missing() && self.pair.is_two_way;
        let is_different = matches!(version.verdict, VersionVerdict::Different(_));
        if !(is_doubtful || may_be_deleted || is_different) {
            return Ok(());
        }
        let BucketPair { context, bucket, destination, scope, .. } = self.pair;
        let object = &self.listed.object;
        let read = context.store.version_state(bucket, &object.key, Some(object.version));
        let Some(state) = read.await?.1 else { return Ok(()) };
        version.times = state.meta.times;
        let status = state.meta.status_at(&destination.id);
        version.was_shared = may_be_deleted
            && (state.meta.origin.is_some() || status == Some(ReplicationStatus::Completed));
        if is_doubtful && status.is_none() {
            version.verdict = VersionVerdict::Skipped;
        } else if let Some(found) = mirrored
            && let origin = self.pair.mirror_source.origin(found, &object.key)
            && origin.order() > Some(state.order)
            && is_as_sent(found)
        {
            let is_kept = scope.keeps_newer() && matches!(origin, CopyOrigin::Own(_));
            version.verdict = if is_kept { VersionVerdict::Kept } else { VersionVerdict::Later };
            version.copy_order = origin.plausible_order(context.clock.wall_micros());
        }
        Ok(())
    }

    /// Whether the version may be one that is never sent: it may be older than a rule that leaves
    /// out existing objects, or be a delete marker that lifecycle created. Such a version is
    /// expected at the destination only if its record has a replication status.
    fn may_be_local(&self) -> bool {
        let BucketPair { context, scope, destination, .. } = self.pair;
        let meta = &self.listed.object.meta;
        let may_be_expiry = self.listed.is_delete_marker
            && meta.origin.is_none()
            && meta.modified_micros > destination.created_micros
            && scope.may_have_expired(self.key, self.below, context.clock.wall_micros());
        let is_owed = scope.is_owed(self.listed, destination.created_micros);
        scope
            .rule(self.listed)
            .is_some_and(|rule| !(rule.existing_objects || is_owed) || may_be_expiry)
    }

    fn content(&self) -> ContentCheck<'_> {
        ContentCheck { pair: self.pair, key: self.key, object: &self.listed.object }
    }
}
