//! LIST over all sets: each set's scan is judged and resolved by the set, and
//! `list_merge` makes one rolled-up list of them.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_register::Candidate;
use holdfast_types::{
    BucketId, BucketStamp, EntryKind, Keyspace, OperationId, RegisterKey, limits,
};

use crate::{
    api::{ListObjects, ListUploads, ListedObject, ObjectPage, UploadPage},
    bucket::Buckets,
    error::StoreError,
    meta::{ListedMeta, ObjectMeta},
    multipart::record::UploadState,
    set::{draft::ScanResult, sets::Sets},
};

use super::list_merge::{MergeStep, MergedPage, Merger, NameMapping, Query, ScanFetch};

/// Lists over all sets.
pub(super) struct Lists {
    pub(super) sets: Arc<Sets>,
    pub(super) buckets: Arc<Buckets>,
}

impl Lists {
    /// S3: ListObjects, `ListObjectsV2`, `ListObjectVersions` of an unversioned bucket.
    pub(super) async fn objects(&self, list: &ListObjects) -> Result<ObjectPage, StoreError> {
        let query = Query {
            names: NameMapping::Objects,
            prefix: list.prefix.clone(),
            delimiter: list.delimiter.clone(),
            after: list.after.clone(),
            after_name: None,
            limit: list.limit.min(limits::PAGE_KEYS_MAX),
        };
        let look = |key: &RegisterKey, candidate: &Candidate| {
            listed_object(key, candidate, list.with_attributes)
        };
        let page = self.merged(&list.bucket, Keyspace::Object, query, look).await?;
        let next = page.last.filter(|_| page.truncated);
        let objects = page.items.into_iter().map(|(_, object)| object).collect();
        Ok(ObjectPage { objects, prefixes: page.prefixes, next })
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
        };
        let look = |key: &RegisterKey, candidate: &Candidate| {
            let (name, upload, _) = key.upload_parts().map_err(|e| malformed(key, &e))?;
            let state = UploadState::of(Some(candidate)).map_err(|e| malformed(key, &e))?;
            let visible = state.filter(UploadState::is_visible);
            Ok(visible.map(|state| state.info(name, upload)))
        };
        let page = self.merged(&list.bucket, Keyspace::Upload, query, look).await?;
        let uploads = page.items.into_iter().map(|(_, upload)| upload).collect();
        Ok(UploadPage { uploads, prefixes: page.prefixes, truncated: page.truncated })
    }

    /// One page of a keyspace over all sets. `look` turns what is there into what is listed; what it
    /// makes nothing of is as if it were not there.
    ///
    /// When the bucket's settings change, the request is authorized again (INV-BUCKET-5) and the
    /// page continues from its last name.
    async fn merged<T: Send>(
        &self,
        bucket: &str,
        space: Keyspace,
        query: Query,
        look: impl Fn(&RegisterKey, &Candidate) -> Result<Option<T>, StoreError> + Send,
    ) -> Result<MergedPage<T>, StoreError> {
        let mut listed_id = self.buckets.scope(bucket).await?.id;
        let mut merger = Merger::new(query.clone(), self.sets.all().len());
        while let MergeStep::Fetch(fetches) = merger.step() {
            let scan = |stamp| self.scan(stamp, space, &fetches);
            let (id, pages) = self.buckets.with_bucket(bucket, scan).await?;
            if id != listed_id {
                // The bucket was deleted and created again. A page shows only one of the two.
                listed_id = id;
                merger = Merger::new(query.clone(), self.sets.all().len());
                continue;
            }
            for (fetch, page) in fetches.into_iter().zip(pages) {
                check_page(&fetch, &page)?;
                let mut names = Vec::with_capacity(page.entries.len());
                for (key, candidate) in page.entries {
                    let found = look(&key, &candidate)?;
                    names.extend(found.map(|found| (key.name, found)));
                }
                merger.feed(fetch.source, names, page.next);
            }
        }
        Ok(merger.into_page())
    }

    /// Scans the sets of `fetches`. Returns the id of the scanned bucket with the pages.
    async fn scan(
        &self,
        stamp: BucketStamp,
        space: Keyspace,
        fetches: &[ScanFetch],
    ) -> Result<(BucketId, Vec<ScanResult>), StoreError> {
        let scans = fetches.iter().map(|fetch| {
            let (start, end) = (fetch.start.clone(), fetch.end.clone());
            self.sets.all()[fetch.source].scan(stamp, space, start, end, fetch.limit)
        });
        Ok((stamp.id, futures::future::try_join_all(scans).await?))
    }
}

/// Whether a page is an answer to its request: it comes from drives, which may be wrong.
fn check_page(fetch: &ScanFetch, page: &ScanResult) -> Result<(), StoreError> {
    let names = || page.entries.iter().map(|(key, _)| &key.name);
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
) -> Result<Option<ListedObject>, StoreError> {
    if candidate.entry.kind != EntryKind::Put {
        return Ok(None);
    }
    let stored = &candidate.entry.metadata;
    let meta = ListedMeta::from_bytes(stored).map_err(|e| malformed(key, &e))?;
    let attributes = with_attributes.then(|| ObjectMeta::from_bytes(stored)).transpose();
    let attributes = attributes.map_err(|e| malformed(key, &e))?.map(Into::into);
    Ok(Some(ListedObject { key: key.name.clone(), version: candidate.version, meta, attributes }))
}

fn malformed(key: &RegisterKey, error: &holdfast_types::codec::CodecError) -> StoreError {
    StoreError::Internal { message: format!("list {key:?}: {error}") }
}
