//! Lists objects, versions and uploads. Each set scans and resolves its own registers, and
//! `list_merge` merges the scans into one page.

use std::{borrow::Cow, ops::Range, sync::Arc};

use bytes::Bytes;
use futures::future::{Either, ready};
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{
        ListObjects, ListUploads, ListVersions, ListedObject, ListedVersion, ObjectPage,
        UploadPage, VersionPage,
    },
    meta::ListedMeta,
    settings::Versioning,
};
use holdfast_register::Candidate;
use holdfast_types::{
    BucketPhase, BucketStamp, EntryKind, Keyspace, OperationId, RegisterKey, VersionId, limits,
};

use crate::{
    bucket::{Buckets, LiveBucket},
    multipart::record::UploadState,
    replica::register_of,
    set::{
        Set,
        scan::{OpenEntryPolicy, ScanRange},
        unread::UnreadRange,
        version_scan::{ScannedVersion, rank_of},
    },
};

use super::list_merge::{
    MARKERS_MAX, MergeStep, MergedPage, Merger, NameMapping, Query, ScanFetch, split_name,
    version_name,
};

/// Lists over all sets.
pub(super) struct Lists {
    pub(super) buckets: Arc<Buckets>,
    /// Leaves out the keys of all other sets.
    pub(super) only_set: Option<Set>,
}

/// What one set lists for a [`ScanFetch`].
struct FetchedNames<T> {
    items: Vec<(Bytes, T)>,
    next: Option<Bytes>,
    /// See [`Merger::feed`].
    unread: Vec<Range<Bytes>>,
    /// How many keys were left out because their latest version is a delete marker. At least
    /// [`MARKERS_MAX`] if the drives themselves skipped many such keys.
    markers: usize,
}

/// A version, and the version marker with which a listing continues after that version.
type MarkedVersion = (ListedVersion, VersionId);

impl Lists {
    /// S3: ListObjects, `ListObjectsV2`.
    pub(super) async fn objects(&self, list: &ListObjects) -> Result<ObjectPage, StoreError> {
        let look = |key: &RegisterKey, candidate: &Candidate| {
            let is_object = candidate.entry.kind == EntryKind::Put;
            is_object.then(|| listed_object(key, candidate, list.with_attributes)).transpose()
        };
        let fetch = |set, live: &LiveBucket, fetch| {
            let skip_markers = live.settings.versioning() != Versioning::Unversioned;
            fetch_keys(set, live.stamp, (Keyspace::Object, skip_markers), fetch, &look)
        };
        let page =
            self.merged(&list.bucket, Self::query_of(list, NameMapping::Objects), fetch).await?;
        let next = page.last.filter(|_| page.truncated);
        let objects = page.items.into_iter().map(|(_, object)| object).collect();
        Ok(ObjectPage { objects, prefixes: page.prefixes, next, resume_at: page.resume_at })
    }

    /// S3: `ListObjectVersions`.
    pub(super) async fn versions(&self, asked: &ListVersions) -> Result<VersionPage, StoreError> {
        let list = &asked.list;
        let mut query = Self::query_of(list, NameMapping::Versions);
        if let Some(marker) = asked.after_version.filter(|_| !list.after.is_empty()) {
            let is_position = marker.order().is_some();
            let rank = if is_position { marker } else { self.rank_of_marker(list, marker).await? };
            query.after_name = Some(version_name(&list.after, rank));
        }
        let fetch = |set, live: &LiveBucket, fetch| {
            fetch_versions(set, live.stamp, fetch, list.with_attributes)
        };
        let page = self.merged(&list.bucket, query, fetch).await?;
        let next = page.last.filter(|_| page.truncated).map(|last| match page.items.last() {
            Some((name, (version, marker))) if *name == last => {
                (version.object.key.clone(), Some(*marker))
            }
            _ => (last, None),
        });
        let versions = page.items.into_iter().map(|(_, (version, _))| version).collect();
        Ok(VersionPage { versions, prefixes: page.prefixes, next })
    }

    /// The *rank* (position among its key's versions) of the version that a version marker names.
    /// This lookup is needed if the marker is `null`, or an ID that another store assigned. If that
    /// version was deleted, its rank is unknown, and the whole key is listed so that nothing is
    /// missed.
    async fn rank_of_marker(
        &self,
        list: &ListObjects,
        id: VersionId,
    ) -> Result<VersionId, StoreError> {
        if list.after.len() > limits::KEY_BYTES_MAX {
            return Ok(VersionId::NULL);
        }
        let read = |live: LiveBucket| async move {
            let set = self.buckets.set_of(&live, &list.after).await?;
            let key = RegisterKey::object(live.stamp.id, list.after.clone());
            let register = register_of(set, live.stamp, &key, id).await?;
            set.read(live.stamp, &key, Some(register)).await
        };
        let found = self.buckets.with_live(&list.bucket, read).await?;
        let live = found.filter(|found| found.entry.kind != EntryKind::Tombstone);
        Ok(live.as_ref().map_or(VersionId::NULL, rank_of))
    }

    /// S3: `ListMultipartUploads`.
    pub(super) async fn uploads(&self, list: &ListUploads) -> Result<UploadPage, StoreError> {
        let marker = |upload: OperationId| RegisterKey::upload_name(&list.after_key, upload);
        let query = Query {
            names: NameMapping::Uploads,
            prefix: list.prefix.clone(),
            delimiter: list.delimiter.clone(),
            after: list.after_key.clone(),
            after_name: list.after_upload.filter(|_| !list.after_key.is_empty()).map(marker),
            limit: list.limit.min(limits::PAGE_KEYS_MAX),
            ..Query::default()
        };
        let look = |key: &RegisterKey, candidate: &Candidate| {
            let (name, upload, _) = key.upload_parts().map_err(|e| malformed(key, &e))?;
            let state = UploadState::of(Some(candidate)).map_err(|e| malformed(key, &e))?;
            let visible = state.filter(UploadState::is_visible);
            Ok(visible.map(|state| state.info(name, upload)))
        };
        let fetch = |set, live: &LiveBucket, fetch| {
            fetch_keys(set, live.stamp, (Keyspace::Upload, true), fetch, &look)
        };
        let page = self.merged(&list.bucket, query, fetch).await?;
        let uploads = page.items.into_iter().map(|(_, upload)| upload).collect();
        Ok(UploadPage { uploads, prefixes: page.prefixes, truncated: page.truncated })
    }

    /// One page over the sets that own the bucket's keys.
    ///
    /// When the bucket's settings change, the request is authorized again (INV-BUCKET-5) and the
    /// page continues from its last name.
    async fn merged<T: Send, F>(
        &self,
        bucket: &str,
        query: Query,
        fetch: impl Fn(Set, &LiveBucket, ScanFetch) -> F + Send + Sync,
    ) -> Result<MergedPage<T>, StoreError>
    where
        F: Future<Output = Result<FetchedNames<T>, StoreError>> + Send,
    {
        let range = query.keys();
        let mut listed = self.buckets.allowed(bucket).await?;
        let mut sets = self.listed_sets(&listed);
        let mut merger = Merger::new(query.clone(), sets.len());
        while let MergeStep::Fetch(fetches) = merger.step() {
            let scan = |live: LiveBucket| {
                let range = &range;
                let one = |asked: &ScanFetch| {
                    let set = sets[asked.source];
                    let next = self.first_owned(&live, set, &query, &asked.start);
                    if next.as_ref() == Some(&asked.start) {
                        return Either::Left(fetch(set.clone(), &live, asked.clone()));
                    }
                    let none = FetchedNames { items: Vec::new(), next, unread: vec![], markers: 0 };
                    Either::Right(ready(Ok(none)))
                };
                let pages: Option<Vec<_>> =
                    live.is_placed_like(&listed).then(|| fetches.iter().map(one).collect());
                async move {
                    let Some(pages) = pages else { return Ok((live, None)) };
                    self.buckets.check_range(&live, range).await?;
                    Ok((live, Some(futures::future::try_join_all(pages).await?)))
                }
            };
            let (live, pages) = self.buckets.with_live(bucket, scan).await?;
            let Some(pages) = pages else {
                sets = self.listed_sets(&live);
                if live.stamp.id == listed.stamp.id {
                    // Keys have moved, perhaps to a set whose scan has already passed them.
                    merger.rewind(sets.len());
                } else {
                    // The bucket was deleted and created again. A page shows only one of the two.
                    merger = Merger::new(query.clone(), sets.len());
                }
                listed = live;
                continue;
            };
            for (asked, mut page) in fetches.into_iter().zip(pages) {
                check_page(&asked, &page)?;
                if live.ownership().is_some() {
                    // INV-MOVE-1: a set also has copies of keys that are moving in or have moved
                    // out.
                    let set = sets[asked.source].index();
                    let owns = |key: Cow<'_, [u8]>| self.buckets.owner(&live, &key).index() == set;
                    page.items.retain(|(name, _)| query.names.key(name).is_some_and(owns));
                }
                merger.count_markers(page.markers);
                merger.feed(asked.source, page.items, page.next, page.unread);
            }
        }
        Ok(merger.into_page())
    }

    fn listed_sets(&self, live: &LiveBucket) -> Vec<&Set> {
        self.only_set.as_ref().map_or_else(|| self.buckets.sets_of(live), |set| vec![set])
    }

    /// The first position from `start` on at which `set` can own a name. Between `start` and that
    /// position, the set has only tombstones of keys that have moved out, and copies of keys that
    /// are moving in.
    fn first_owned(
        &self,
        live: &LiveBucket,
        set: &Set,
        query: &Query,
        start: &Bytes,
    ) -> Option<Bytes> {
        let Some(ownership) = live.ownership() else { return Some(start.clone()) };
        let mut cursor = query.keys().start;
        loop {
            let (range, map) = ownership.next_range(u32::MAX, &cursor)?;
            let is_ahead = range.end.as_ref().is_none_or(|end| query.names.position(end) > *start);
            if is_ahead && self.buckets.sets_in([map]).iter().any(|it| it.index() == set.index()) {
                return Some(query.names.position(&range.start).max(start.clone()));
            }
            cursor = range.end?;
        }
    }

    fn query_of(list: &ListObjects, names: NameMapping) -> Query {
        Query {
            names,
            prefix: list.prefix.clone(),
            delimiter: list.delimiter.clone(),
            after: list.after.clone(),
            after_name: None,
            resume_at: list.resume_at.clone(),
            may_end_early: list.may_end_early,
            limit: list.limit.min(limits::PAGE_KEYS_MAX),
        }
    }
}

/// Scans a keyspace of one set. `look` turns the latest version of a key into what is listed, or
/// leaves the key out.
async fn fetch_keys<T>(
    set: Set,
    stamp: BucketStamp,
    (space, skip_markers): (Keyspace, bool),
    fetch: ScanFetch,
    look: &(impl Fn(&RegisterKey, &Candidate) -> Result<Option<T>, StoreError> + Sync),
) -> Result<FetchedNames<T>, StoreError> {
    let open = match stamp.phase {
        BucketPhase::Deleting => OpenEntryPolicy::Leave,
        _ if skip_markers => OpenEntryPolicy::ResolveSkippingMarkers,
        _ => OpenEntryPolicy::Resolve,
    };
    let range = ScanRange::new(stamp, space, fetch.start, fetch.end, fetch.limit, open);
    let page = set.scan_range(range.with_rollup(fetch.rollup)).await?;
    let mut items = Vec::with_capacity(page.entries.len());
    let has_skipped_markers = skip_markers && space == Keyspace::Object && page.has_skipped_many;
    let mut markers = if has_skipped_markers { MARKERS_MAX } else { 0 };
    for (key, candidate) in page.entries {
        markers += usize::from(candidate.entry.kind == EntryKind::DeleteMarker);
        let found = look(&key, &candidate)?;
        items.extend(found.map(|found| (key.name, found)));
    }
    let unread = page.unread.into_iter().map(|range| range.start.name..range.end).collect();
    Ok(FetchedNames { items, next: page.next, unread, markers })
}

/// Scans the versions of one set.
async fn fetch_versions(
    set: Set,
    stamp: BucketStamp,
    fetch: ScanFetch,
    with_attributes: bool,
) -> Result<FetchedNames<MarkedVersion>, StoreError> {
    let position = |name: &Bytes| split_name(name).expect("all positions are names of versions");
    let end = fetch.end.as_ref().map(|end| position(end).name);
    let page =
        set.scan_versions(stamp, position(&fetch.start), end, fetch.limit, fetch.rollup).await?;
    let mut items = Vec::with_capacity(page.versions.len());
    for ScannedVersion { key, candidate, rank, is_latest, is_alone } in page.versions {
        let object = listed_object(&key, &candidate, with_attributes)?;
        let is_delete_marker = candidate.entry.kind == EntryKind::DeleteMarker;
        // If the key has several versions, use the rank as the marker. Unlike the ID `null`, the
        // rank still gives a position among the other versions after this one is deleted.
        let marker = if is_alone { candidate.version } else { rank };
        let version = ListedVersion { object, is_latest, is_delete_marker };
        items.push((version_name(&key.name, rank), (version, marker)));
    }
    let next = page.next.map(|next| version_name(&next.name, next.version));
    let names = |UnreadRange { start, end }| {
        version_name(&start.name, start.version)..version_name(&end, VersionId::NULL)
    };
    let unread = page.unread.into_iter().map(names).collect();
    Ok(FetchedNames { items, next, unread, markers: 0 })
}

/// Checks that a page is in order and matches its request. [`Merger::feed`] would otherwise panic
/// on a wrong reply from a drive.
fn check_page<T>(fetch: &ScanFetch, page: &FetchedNames<T>) -> Result<(), StoreError> {
    let names = || page.items.iter().map(|(name, _)| name);
    let in_order = names().zip(names().skip(1)).all(|(one, next)| one < next);
    let begins = names().next().is_none_or(|first| *first >= fetch.start);
    let last: Option<&Bytes> = names().last();
    let goes_on = page.next.as_ref().is_none_or(|next| *next > fetch.start && Some(next) > last);
    if in_order && begins && goes_on {
        return Ok(());
    }
    Err(StoreError::Internal {
        message: format!("scan of set {}: names out of order", fetch.source),
    })
}

fn listed_object(
    key: &RegisterKey,
    candidate: &Candidate,
    with_attributes: bool,
) -> Result<ListedObject, StoreError> {
    let stored = &candidate.entry.metadata;
    let meta = ListedMeta::from_bytes(stored).map_err(|e| malformed(key, &e))?;
    let record = with_attributes.then(|| ObjectMeta::from_bytes(stored)).transpose();
    let record = record.map_err(|e| malformed(key, &e))?;
    let envelope = record.as_ref().and_then(ObjectMeta::envelope).cloned().map(Box::new);
    let attributes = record.map(Into::into);
    let version = meta.version_id(candidate.version);
    Ok(ListedObject { key: key.name.clone(), version, meta, attributes, envelope })
}

fn malformed(key: &RegisterKey, error: &holdfast_types::codec::CodecError) -> StoreError {
    StoreError::Internal { message: format!("list {key:?}: {error}") }
}
