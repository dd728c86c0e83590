//! Moves every version that the new primary does not have out of a former primary's buckets.
//!
//! It compares listings instead of reading the backlog, which misses objects that no repair has
//! reached. It deletes the originals, because a later `null` version or later tags would win over
//! the primary's. A bucket is opened to the primary only afterwards (INV-SITE-4).

use std::collections::BTreeSet;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_engine::{
    ObjectStore, StoreError,
    api::{DeleteKey, ListedObject, ListedVersion, ObjectAttributes},
    replication::SiteSetting,
    settings::BucketSettings,
    settings_check::check_change,
    shared_settings::{SITE_BUCKET, SITE_SOURCE, shared_settings},
};
use holdfast_types::limits::PAGE_KEYS_MAX;

use super::{
    buckets::{self, BucketTexts},
    compare, digest,
    link::{FingerprintPage, LinkRequest, SitePeer, VersionMarker},
    refused,
    rescue_bucket::RescueBucket,
    standby_buckets::first_page,
};
use crate::operations::Admin;

const MOVES_AT_ONCE: usize = 8;

/// Lists the users and settings that the primary will replace, and rescues all remaining buckets.
pub(super) async fn rescue_all(admin: &Admin, peer: &SitePeer) -> Result<(), StoreError> {
    let differences = compare::differences(admin, peer).await?;
    let notes = differences.iter().map(|difference| format!("before the rejoin: {difference}"));
    admin.site_progress.add_notes(peer.state.term, notes.collect()).await?;
    for name in buckets::list(admin).await?.into_keys() {
        // This also completes a change of the role that not all drives know of.
        let settings = admin.store.settings(&name).await?;
        if SiteSetting::of(&settings.texts) == peer.state.bucket_role() {
            Box::pin(rescue(admin, peer, &name, &settings)).await?;
        }
    }
    Ok(())
}

async fn rescue(
    admin: &Admin,
    peer: &SitePeer,
    bucket: &str,
    settings: &BucketSettings,
) -> Result<(), StoreError> {
    let term = peer.state.term;
    let theirs: Option<BucketTexts> =
        peer.call(admin, LinkRequest::Settings(bucket.to_owned())).await?;
    // Versioning and object lock cannot be turned off, so such a bucket is recreated.
    let is_kept = theirs.is_some_and(|theirs| {
        theirs.get(SITE_BUCKET) == settings.texts.get(SITE_BUCKET)
            && check_change(&shared_settings(&settings.texts), &theirs, admin.store.level()).is_ok()
    });
    let next = is_kept.then(VersionMarker::default);
    let mut primary = PrimaryVersions { admin, peer, bucket, listed: BTreeSet::new(), next };
    let store = buckets::while_unchanged(admin, settings);
    let target = RescueBucket::new(admin, term);
    let mut request = first_page(bucket, PAGE_KEYS_MAX);
    loop {
        let page = store.list_versions(request.clone()).await?;
        let mut moves = Vec::new();
        for version in &page.versions {
            if !primary.contains(version).await? {
                moves.push(Box::pin(move_version(&*store, &target, bucket, version)));
            }
        }
        let notes: Vec<Option<String>> =
            stream::iter(moves).buffer_unordered(MOVES_AT_ONCE).try_collect().await?;
        admin.site_progress.add_notes(term, notes.into_iter().flatten().collect()).await?;
        let Some(next) = page.next else { break };
        (request.list.after, request.after_version) = next;
    }
    let open = |texts: &mut BucketTexts| {
        SiteSetting { term, ..SiteSetting::of(texts).unwrap_or_default() }.store(texts);
        texts.remove(SITE_SOURCE);
        if !is_kept {
            texts.remove(SITE_BUCKET);
        }
        Ok(())
    };
    store.configure(bucket, &open).await
}

/// Saves and deletes a version, and returns what the operator should know about it.
async fn move_version(
    store: &dyn ObjectStore,
    target: &RescueBucket<'_>,
    bucket: &str,
    ListedVersion { object, is_delete_marker, .. }: &ListedVersion,
) -> Result<Option<String>, StoreError> {
    let key = String::from_utf8_lossy(&object.key);
    let subject = format!("version {} of {bucket}/{key}", object.version);
    if object.has_customer_key() {
        return Ok(Some(format!(
            "bucket {bucket} keeps its SSE-C objects, which cannot be copied"
        )));
    }
    let note = if *is_delete_marker {
        Some(format!("{subject} was a delete marker that the primary does not have"))
    } else {
        let saved = target.save(bucket, object).await;
        let renamed = saved.map_err(|error| refused(format!("cannot save {subject}: {error}")))?;
        renamed.map(|name| format!("{subject} is saved as {name}, because its key is too long"))
    };
    let version = Some(object.version);
    let key = DeleteKey { key: object.key.clone(), version, ..DeleteKey::default() };
    match store.delete_object(bucket, key).await {
        Err(StoreError::ObjectLocked { .. }) => {
            Ok(Some(format!("{subject} is saved, and also stays in place because it is locked")))
        }
        outcome => outcome.map(|_| note),
    }
}

/// The primary's listing of a bucket, which is read as far as it is needed.
struct PrimaryVersions<'a> {
    admin: &'a Admin,
    peer: &'a SitePeer,
    bucket: &'a str,
    listed: BTreeSet<(String, String)>,
    next: Option<VersionMarker>,
}

impl PrimaryVersions<'_> {
    /// Whether the primary has the same version. Keys must be asked for in ascending order.
    async fn contains(&mut self, version: &ListedVersion) -> Result<bool, StoreError> {
        let wanted = fingerprint(version);
        while let Some(after) = self.next.take_if(|(key, _)| *key <= wanted.0) {
            let request = LinkRequest::Versions(self.bucket.to_owned(), after);
            let page: FingerprintPage = self.peer.call(self.admin, request).await?;
            self.listed = self.listed.split_off(&(wanted.0.clone(), String::new()));
            self.listed.extend(page.versions);
            self.next = page.next;
        }
        Ok(self.listed.contains(&wanted))
    }
}

/// A page of this cluster's versions, for the other site's rejoin.
pub(super) async fn fingerprints(
    admin: &Admin,
    bucket: &str,
    (key, version): VersionMarker,
) -> Result<FingerprintPage, StoreError> {
    let mut request = first_page(bucket, PAGE_KEYS_MAX);
    request.list.after = key.into();
    request.after_version = version.parse().ok().filter(|_| !version.is_empty());
    let page = admin.store.list_versions(request).await?;
    let next = page.next.map(|(key, version)| {
        let version = version.map(|version| version.to_string()).unwrap_or_default();
        (String::from_utf8_lossy(&key).into_owned(), version)
    });
    Ok(FingerprintPage { versions: page.versions.iter().map(fingerprint).collect(), next })
}

fn fingerprint(listed: &ListedVersion) -> (String, String) {
    let ListedObject { key, version, meta, attributes, .. } = &listed.object;
    let attributes = attributes.as_ref().filter(|_| !listed.is_delete_marker);
    let attributes = attributes.map(ObjectAttributes::digest).unwrap_or_default();
    let modified_ms = meta.modified_micros / 1000;
    let text = format!("{version} {modified_ms} {} {} {attributes}", meta.size, meta.etag);
    (String::from_utf8_lossy(key).into_owned(), digest(text.as_bytes()))
}
