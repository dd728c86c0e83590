//! Moves the versions that the new primary lacks from a former primary's buckets to a rescue
//! bucket. Locked versions, SSE-C versions and some unreadable versions stay in place.
//!
//! In a *rejoin*, a former primary saves what only it has, and becomes the standby.
//!
//! This module compares the listings of both sites, because the backlog lacks the objects that no
//! repair job has queued yet. It deletes each version after saving it, because a later `null`
//! version or later tags would win over the primary's. A bucket is opened to the primary only
//! afterwards (INV-SITE-4).

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{DeleteKey, GetObject, ListedObject, ListedVersion, ObjectAttributes},
    replication::SiteSetting,
    settings::BucketSettings,
    settings_check::check_change,
    shared_settings::{SITE_BUCKET, SITE_LOCAL, SITE_SOURCE, is_shared, shared_settings},
};
use holdfast_macros::dyn_async;
use holdfast_services::site::SiteState;
use holdfast_types::{
    DriveState,
    limits::PAGE_KEYS_MAX,
    view::{LossKind, LossPage, LossView},
};

use super::{
    buckets::{self, BucketTexts},
    compare, digest,
    link::{FingerprintPage, LinkRequest, SitePeer, VersionMarker},
    local::LocalSite,
    refused,
    rescue_bucket::RescueBucket,
    revocations,
    standby_buckets::first_page,
};

const MOVES_AT_ONCE: usize = 8;

/// A version counts as unreadable after this many failed reads, which outlast a brief fault.
const UNREADABLE_READS: u32 = 3;
const UNREADABLE_PAUSE: Duration = Duration::from_secs(1);

/// Notes for the operator which users and settings the primary will replace. Then moves the
/// versions out of each bucket that is not yet open to the primary.
pub(super) async fn rescue_all(site: &LocalSite, peer: &SitePeer) -> Result<(), StoreError> {
    site.state().revocations.add_sessions_of(&*site.services.users.newest().await?).await?;
    revocations::sort_out(site, &peer.state).await?;
    let differences = compare::differences(site, peer).await?;
    let notes = differences.iter().map(|difference| format!("before the rejoin: {difference}"));
    site.progress.add_notes(peer.state.term, notes.collect()).await?;
    for name in buckets::list(site).await?.into_keys() {
        // This also completes a change of the role that not all drives know of.
        let settings = site.store.settings(&name).await?;
        if SiteSetting::of(&settings.texts) == peer.state.bucket_role() {
            Box::pin(rescue(site, peer, &name, &settings)).await?;
        }
    }
    Ok(())
}

/// A page of the versions that a rejoin would move, or `None` at a site that is not paired or that
/// sends its changes. A marker is `BUCKET/KEY`, and the page begins after that key.
///
/// # Errors
/// When either site cannot list its versions.
#[dyn_async]
pub async fn rejoin_losses(site: &LocalSite, marker: &str) -> Result<Option<LossPage>, StoreError> {
    let state = site.state().read().await?;
    if !state.is_paired() || state.role.sends() {
        return Ok(None);
    }
    let (from, after) = marker.split_once('/').unwrap_or_default();
    let mut buckets = buckets::list(site).await?.into_iter().filter(|(name, _)| **name >= *from);
    let Some((bucket, settings)) = buckets.next() else { return Ok(Some(LossPage::default())) };
    let next_bucket = buckets.next().map(|(name, _)| format!("{name}/"));
    let after = if bucket == from { after } else { "" };
    let peer = &SitePeer::new(site, state).await?;
    let theirs = Box::pin(same_bucket(site, peer, &bucket, &settings)).await?;
    let next = theirs.map(|_| (after.to_owned(), String::new()));
    let mut primary =
        PrimaryVersions { site, peer, bucket: &bucket, listed: BTreeSet::new(), next };
    let mut request = first_page(&bucket, PAGE_KEYS_MAX);
    request.list.after = after.to_owned().into();
    let mut keys = Vec::new();
    // A page ends between two keys, because the primary may lack the version in a marker.
    let mut last_key: Option<Bytes> = None;
    loop {
        let page = site.store.list_versions(request.clone()).await?;
        for version in &page.versions {
            let ListedObject { key, version: id, .. } = &version.object;
            if let Some(last) = last_key.take_if(|last| *last != *key) {
                let next = Some(format!("{bucket}/{}", String::from_utf8_lossy(&last)));
                return Ok(Some(LossPage { keys, next, ..LossPage::default() }));
            }
            if !Box::pin(primary.contains(version)).await? {
                keys.push(LossView {
                    bucket: bucket.clone(),
                    key: String::from_utf8_lossy(key).into_owned(),
                    version: if id.is_null() { String::new() } else { id.to_string() },
                    outcome: LossKind::Reverted,
                });
            }
        }
        let Some(next) = page.next else {
            return Ok(Some(LossPage { keys, next: next_bucket, ..LossPage::default() }));
        };
        last_key = Some(next.0.clone());
        (request.list.after, request.after_version) = next;
    }
}

/// The primary's settings of a bucket, if the primary has the same bucket and this site's copy can
/// be changed to those settings.
async fn same_bucket(
    site: &LocalSite,
    peer: &SitePeer,
    bucket: &str,
    settings: &BucketSettings,
) -> Result<Option<BucketTexts>, StoreError> {
    let theirs: Option<BucketTexts> =
        peer.call(site, LinkRequest::Settings(bucket.to_owned())).await?;
    Ok(theirs.filter(|theirs| {
        let mut opened = settings.texts.clone();
        open(&mut opened, peer.state.term, Some(theirs));
        theirs.get(SITE_BUCKET) == settings.texts.get(SITE_BUCKET)
            && !theirs.contains_key(SITE_LOCAL)
            && check_change(&settings.texts, &opened).is_ok()
    }))
}

async fn rescue(
    site: &LocalSite,
    peer: &SitePeer,
    bucket: &str,
    settings: &BucketSettings,
) -> Result<(), StoreError> {
    let term = peer.state.term;
    let mut theirs = same_bucket(site, peer, bucket, settings).await?;
    let store = buckets::while_unchanged(site, settings);
    let target = RescueBucket::new(site, term);
    let mover = VersionMover { site, peer, store: &*store, target, bucket };
    let has_leftovers = mover.move_all(theirs.is_some()).await?;
    // If the versions that remain need settings that the primary's bucket lacks, treat the whole
    // bucket as one that the primary does not have.
    let own = shared_settings(&settings.texts);
    if theirs.take_if(|it| has_leftovers && check_change(&own, it).is_err()).is_some() {
        mover.move_all(false).await?;
    }
    let edit = |texts: &mut BucketTexts| {
        open(texts, term, theirs.as_ref());
        Ok(())
    };
    store.configure(bucket, &edit).await
}

/// Opens a bucket to the primary's writes. `theirs` are the bucket's settings at the primary. If
/// they are `None`, the primary will delete the bucket.
fn open(texts: &mut BucketTexts, term: u64, theirs: Option<&BucketTexts>) {
    SiteSetting { term, ..SiteSetting::of(texts).unwrap_or_default() }.store(texts);
    texts.remove(SITE_SOURCE);
    if let Some(theirs) = theirs {
        // Only this change can turn versioning or object lock off.
        texts.retain(|name, _| !is_shared(name));
        texts.extend(theirs.clone());
    } else {
        texts.remove(SITE_BUCKET);
    }
}

struct VersionMover<'a> {
    site: &'a LocalSite,
    peer: &'a SitePeer,
    store: &'a dyn ObjectStore,
    target: RescueBucket<'a>,
    bucket: &'a str,
}

struct MoveOutcome {
    /// What the operator should know about the version.
    note: Option<String>,
    /// Whether it stays in place.
    stays: bool,
    /// Whether it stays in place, and needs versioning or object lock.
    is_leftover: bool,
}

impl VersionMover<'_> {
    /// Moves the versions that the primary lacks, and returns whether a version that had to stay
    /// needs versioning or object lock.
    async fn move_all(&self, is_at_primary: bool) -> Result<bool, StoreError> {
        let Self { site, peer, store, bucket, .. } = *self;
        let next = is_at_primary.then(VersionMarker::default);
        let mut primary = PrimaryVersions { site, peer, bucket, listed: BTreeSet::new(), next };
        let mut request = first_page(bucket, PAGE_KEYS_MAX);
        let mut has_leftovers = false;
        loop {
            let page = store.list_versions(request.clone()).await?;
            let mut moves = Vec::new();
            for version in &page.versions {
                if !primary.contains(version).await? {
                    let hides_primary = primary.has_key(&version.object.key);
                    moves.push(Box::pin(self.move_version(version, hides_primary)));
                }
            }
            let outcomes: Vec<_> =
                stream::iter(moves).buffer_unordered(MOVES_AT_ONCE).collect().await;
            // A retry does not see the moved versions again, so store their notes before returning
            // any error.
            let notes = outcomes.iter().flatten().filter_map(|it| it.note.clone()).collect();
            site.progress.add_notes(peer.state.term, notes).await?;
            if outcomes.iter().flatten().any(|it| it.stays) {
                let record = |state: &mut SiteState| {
                    state.is_exact_copy = Some(false);
                    Ok(())
                };
                site.state().change(&record).await?;
            }
            for outcome in outcomes {
                has_leftovers |= outcome?.is_leftover;
            }
            let Some(next) = page.next else { return Ok(has_leftovers) };
            (request.list.after, request.after_version) = next;
        }
    }

    /// Saves and deletes a version. An unreadable version cannot be saved. It is deleted only if it
    /// is not locked and `hides_primary`, which means that the primary has a version of the same
    /// key.
    async fn move_version(
        &self,
        ListedVersion { object, is_delete_marker, .. }: &ListedVersion,
        hides_primary: bool,
    ) -> Result<MoveOutcome, StoreError> {
        let bucket = self.bucket;
        let key = String::from_utf8_lossy(&object.key);
        let subject = format!("version {} of {bucket}/{key}", object.version);
        let is_locked = object.attributes.as_ref().is_some_and(|it| it.lock.protects());
        let is_leftover = is_locked || !object.version.is_null();
        let stays = |note| Ok(MoveOutcome { note: Some(note), stays: true, is_leftover });
        if object.has_customer_key() {
            return stays(format!(
                "bucket {bucket} keeps its SSE-C objects, which cannot be copied"
            ));
        }
        let note = if *is_delete_marker {
            Some(format!("{subject} was a delete marker that the primary does not have"))
        } else {
            match self.target.save(bucket, object).await {
                Ok(renamed) => renamed.map(|name| {
                    format!("{subject} is saved as {name}, because its key is too long")
                }),
                Err(error) if self.is_unreadable(object).await => {
                    let note = format!("{subject} is unreadable, and is not saved: {error}");
                    if is_locked || !hides_primary {
                        return stays(note);
                    }
                    Some(note)
                }
                Err(error) => return Err(refused(format!("cannot save {subject}: {error}"))),
            }
        };
        let version = Some(object.version);
        let key = DeleteKey { key: object.key.clone(), version, ..DeleteKey::default() };
        match self.store.delete_object(bucket, key).await {
            Err(StoreError::ObjectLocked { .. }) => {
                stays(format!("{subject} is saved, and also stays in place because it is locked"))
            }
            outcome => outcome.map(|_| MoveOutcome { note, stays: false, is_leftover: false }),
        }
    }

    /// Whether waiting cannot help: reads keep failing although every drive is healthy or retired.
    async fn is_unreadable(&self, object: &ListedObject) -> bool {
        use StoreError::{BelowQuorum, Internal, NoSuchKmsKey};
        let serves = |state| matches!(state, DriveState::Healthy | DriveState::Retired);
        for _ in 0..UNREADABLE_READS {
            let outcome = self.read(object).await;
            if !matches!(outcome, Err(BelowQuorum { .. } | Internal { .. } | NoSuchKmsKey { .. })) {
                return false;
            }
            let cluster = self.site.engine.overview.cluster().await;
            if !cluster.drives.iter().all(|drive| serves(drive.state)) {
                return false;
            }
            tokio::time::sleep(UNREADABLE_PAUSE).await;
        }
        true
    }

    async fn read(&self, object: &ListedObject) -> Result<(), StoreError> {
        let get = GetObject {
            bucket: self.bucket.to_owned(),
            key: object.key.clone(),
            version: Some(object.version),
            ..GetObject::default()
        };
        let mut body = self.store.get_object(get).await?.body;
        while body.try_next().await?.is_some() {}
        Ok(())
    }
}

/// The primary's listing of a bucket, which is read as far as it is needed.
struct PrimaryVersions<'a> {
    site: &'a LocalSite,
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
            let page: FingerprintPage = self.peer.call(self.site, request).await?;
            self.listed = self.listed.split_off(&(wanted.0.clone(), String::new()));
            self.listed.extend(page.versions);
            self.next = page.next;
        }
        Ok(self.listed.contains(&wanted))
    }

    /// Whether the primary has any version of the key that was last asked for.
    fn has_key(&self, key: &[u8]) -> bool {
        let first = (String::from_utf8_lossy(key).into_owned(), String::new());
        self.listed.range(first.clone()..).next().is_some_and(|(key, _)| *key == first.0)
    }
}

/// A page of this cluster's versions, for the other site's rejoin.
pub(super) async fn fingerprints(
    site: &LocalSite,
    bucket: &str,
    (key, version): VersionMarker,
) -> Result<FingerprintPage, StoreError> {
    let mut request = first_page(bucket, PAGE_KEYS_MAX);
    request.list.after = key.into();
    request.after_version = version.parse().ok().filter(|_| !version.is_empty());
    let page = site.store.list_versions(request).await?;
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
