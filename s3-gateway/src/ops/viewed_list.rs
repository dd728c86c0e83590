//! Listings of a bucket that has a [`BucketView`]. They leave out the private directories from
//! which the caller is shut out, and no marker of a page names a key in one.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_engine_api::{
    StoreError,
    api::{
        ListObjects, ListUploads, ListVersions, ListedVersion, ObjectPage, UploadPage, VersionPage,
    },
};
use holdfast_types::limits::PAGE_KEYS_MAX;

use crate::{
    hub_bucket::private_marker,
    identity::authority::privacy::PrivacyCheck,
    ops::{Gateway, viewed::reader_of},
    query,
    view::{BucketView, ViewedListing},
};

/// One request's listing of the bucket.
#[derive(Clone, Copy)]
pub(super) struct ViewLister<'a> {
    pub(super) gateway: &'a Gateway,
    pub(super) view: &'a dyn BucketView,
}

/// The private directories that a page must leave out.
struct HiddenDirectories(BTreeSet<Bytes>);

impl ViewLister<'_> {
    pub(super) async fn objects(self, list: ListObjects) -> Result<ObjectPage, StoreError> {
        let list = ListObjects { may_end_early: false, ..list };
        let page = self.page(ListVersions { list, after_version: None }, false).await?;
        Ok(ObjectPage {
            objects: page.versions.into_iter().map(|row| row.object).collect(),
            prefixes: page.prefixes,
            next: page.next.map(|(key, _)| key),
            resume_at: None,
        })
    }

    /// A key of the view has one version.
    pub(super) async fn versions(self, list: ListVersions) -> Result<VersionPage, StoreError> {
        self.page(list, true).await
    }

    pub(super) async fn uploads(self, mut list: ListUploads) -> Result<UploadPage, StoreError> {
        loop {
            let mut page = self.gateway.store.list_uploads(list.clone()).await?;
            let keys: Vec<&Bytes> =
                page.uploads.iter().map(|it| &it.key).chain(&page.prefixes).collect();
            let last = keys.iter().map(|key| (*key).clone()).max().unwrap_or_default();
            let hidden = self.find_hidden(&keys, &page.prefixes).await?;
            page.uploads.retain(|upload| hidden.end_of(&upload.key).is_none());
            page.prefixes.retain(|prefix| hidden.end_of(prefix).is_none());
            let is_empty = page.uploads.is_empty() && page.prefixes.is_empty();
            let Some(end) = hidden.end_of(&last).filter(|_| page.truncated && is_empty) else {
                return Ok(page);
            };
            list.after_key = end;
            list.after_upload = None;
        }
    }

    async fn page(self, request: ListVersions, all: bool) -> Result<VersionPage, StoreError> {
        if self.wants_stored() {
            return self.visible(request, all).await;
        }
        let limit = request.list.limit;
        // The view is asked only after the store has authorized the listing.
        let stored = self.visible(request.clone(), all).await?;
        match self.view.list(&request.list, reader_of(&self.gateway.authority)).await? {
            ViewedListing::Page(page) => {
                self.view.note_read(&String::from_utf8_lossy(&request.list.prefix));
                Ok(as_versions(page))
            }
            ViewedListing::Prefixes(more) => Ok(merge(stored, more, limit)),
        }
    }

    /// The hub's own tools ask for the stored keys, and so does replication.
    fn wants_stored(self) -> bool {
        let query = query::pairs(self.gateway.authority.facts.uri.query().unwrap_or_default());
        ["stored", "digests"].into_iter().any(|name| query::value(&query, name) == Some("true"))
    }

    /// A page of the stored keys that the caller may see, with `all` their versions or the latest.
    async fn visible(
        self,
        mut request: ListVersions,
        all: bool,
    ) -> Result<VersionPage, StoreError> {
        let store = &self.gateway.store;
        let mut visible = VersionPage::default();
        loop {
            let mut page = match all {
                true => store.list_versions(request.clone()).await?,
                false => as_versions(store.list_objects(request.list.clone()).await?),
            };
            let keys = page.versions.iter().map(|row| &row.object.key).chain(&page.prefixes);
            let keys: Vec<&Bytes> = keys.chain(page.next.as_ref().map(|next| &next.0)).collect();
            let hidden = self.find_hidden(&keys, &page.prefixes).await?;
            page.versions.retain(|row| hidden.end_of(&row.object.key).is_none());
            page.prefixes.retain(|prefix| hidden.end_of(prefix).is_none());
            let count = page.versions.len() + page.prefixes.len();
            visible.versions.append(&mut page.versions);
            visible.prefixes.append(&mut page.prefixes);
            let Some(end) = page.next.as_ref().and_then(|(key, _)| hidden.end_of(key)) else {
                visible.next = page.next;
                return Ok(visible);
            };
            request.list.limit = request.list.limit.saturating_sub(count).max(1);
            request.list.after = end;
            request.after_version = None;
        }
    }

    /// `prefixes` are the common prefixes among `keys`. A delimiter other than the slash can end
    /// one within a repository's name. It is hidden if only hidden repositories start with it.
    async fn find_hidden(
        self,
        keys: &[&Bytes],
        prefixes: &[Bytes],
    ) -> Result<HiddenDirectories, StoreError> {
        let authority = &*self.gateway.authority;
        let mut hidden = self.find_private(keys).await?;
        if PrivacyCheck(authority).is_never_shut_out() {
            return Ok(hidden);
        }
        for prefix in prefixes {
            let text = String::from_utf8_lossy(prefix);
            if private_marker(&text).is_some() || private_marker(&format!("{text}/")).is_none() {
                continue;
            }
            let list = ListObjects {
                bucket: self.view.bucket().to_owned(),
                prefix: prefix.clone(),
                delimiter: Bytes::from_static(b"/"),
                limit: PAGE_KEYS_MAX,
                ..ListObjects::default()
            };
            let request = ListVersions { list, after_version: None };
            let below = authority.authorizer.store.list_versions(request).await?;
            let directories: Vec<&Bytes> = below.prefixes.iter().collect();
            let private = self.find_private(&directories).await?.0.len();
            if private > 0 && private == directories.len() && below.versions.is_empty() {
                hidden.0.insert(prefix.clone());
            }
        }
        Ok(hidden)
    }

    async fn find_private(self, keys: &[&Bytes]) -> Result<HiddenDirectories, StoreError> {
        let authority = &*self.gateway.authority;
        let mut markers = BTreeSet::new();
        if !PrivacyCheck(authority).is_never_shut_out() {
            for key in keys {
                markers.extend(private_marker(&String::from_utf8_lossy(key)));
            }
        }
        let bucket = self.view.bucket();
        let settings = authority.authorizer.store.known_settings(bucket).await?;
        let mut checks = Vec::new();
        for marker in &markers {
            checks.push(PrivacyCheck(authority).is_shut_out(bucket, marker, &settings));
        }
        let mut hidden = BTreeSet::new();
        for (is_shut_out, marker) in try_join_all(checks).await?.into_iter().zip(&markers) {
            if is_shut_out && let Some((directory, _)) = marker.rsplit_once('/') {
                hidden.insert(Bytes::from(format!("{directory}/")));
            }
        }
        Ok(HiddenDirectories(hidden))
    }
}

impl HiddenDirectories {
    /// If `key` is in a hidden directory, a position after all keys of that directory.
    fn end_of(&self, key: &Bytes) -> Option<Bytes> {
        let directory = self.0.range(..=key.clone()).next_back()?;
        // No UTF-8 text has this byte.
        key.starts_with(directory).then(|| [&directory[..], &[0xff]].concat().into())
    }
}

fn as_versions(page: ObjectPage) -> VersionPage {
    let latest = |object| ListedVersion { object, is_latest: true, is_delete_marker: false };
    VersionPage {
        versions: page.objects.into_iter().map(latest).collect(),
        prefixes: page.prefixes,
        next: page.next.map(|key| (key, None)),
    }
}

/// Adds common prefixes to a page, and ends the page after `limit` entries.
fn merge(mut page: VersionPage, more: Vec<Bytes>, limit: usize) -> VersionPage {
    if more.is_empty() || limit == 0 {
        return page;
    }
    let is_in_page = |prefix: &Bytes| page.next.as_ref().is_none_or(|(last, _)| prefix <= last);
    page.prefixes.extend(more.into_iter().filter(is_in_page));
    page.prefixes.sort_unstable();
    page.prefixes.dedup();
    if page.versions.len() + page.prefixes.len() <= limit {
        return page;
    }
    while page.versions.len() + page.prefixes.len() > limit {
        if page.versions.last().map(|row| &row.object.key) > page.prefixes.last() {
            page.versions.pop();
        } else {
            page.prefixes.pop();
        }
    }
    let row = page.versions.last().map(|row| (row.object.key.clone(), Some(row.object.version)));
    let prefix = page.prefixes.last().map(|prefix| (prefix.clone(), None));
    page.next = row.into_iter().chain(prefix).max_by(|one, other| one.0.cmp(&other.0));
    page
}
