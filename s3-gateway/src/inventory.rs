//! What is in the store, for work that goes over all of it beside clients.

use std::time::Duration;

use bytes::Bytes;
use holdfast_engine::{
    ObjectStore, StoreError,
    api::{ListObjects, ListUploads, ListVersions, UploadInfo, VersionPage},
};
use holdfast_types::{limits::PAGE_KEYS_MAX, seam::Clock};

/// The names of all buckets.
///
/// # Errors
/// When the store does not answer.
pub async fn bucket_names(store: &dyn ObjectStore) -> Result<Vec<String>, StoreError> {
    let (mut names, mut after) = (Vec::new(), String::new());
    loop {
        let page = store.list_buckets("", &after, PAGE_KEYS_MAX).await?;
        names.extend(page.buckets.into_iter().map(|bucket| bucket.name));
        match page.next {
            Some(next) => after = next,
            None => return Ok(names),
        }
    }
}

/// The versions of a bucket, page by page. Clients have the drives for as long as each page takes.
pub(crate) struct VersionPages<'a> {
    store: &'a dyn ObjectStore,
    clock: &'a dyn Clock,
    /// The next request; `None` after the last page.
    request: Option<ListVersions>,
    /// When the last page was requested.
    began: Option<u64>,
}

impl<'a> VersionPages<'a> {
    pub(crate) fn new(store: &'a dyn ObjectStore, clock: &'a dyn Clock, list: ListObjects) -> Self {
        let list = ListObjects { limit: PAGE_KEYS_MAX, ..list };
        Self {
            store,
            clock,
            request: Some(ListVersions { list, after_version: None }),
            began: None,
        }
    }

    /// The next page; `None` after the last.
    ///
    /// # Errors
    /// When the store does not respond.
    pub(crate) async fn next(&mut self) -> Result<Option<VersionPage>, StoreError> {
        let Some(request) = &mut self.request else { return Ok(None) };
        if let Some(began) = self.began {
            let took = self.clock.monotonic_micros().saturating_sub(began);
            tokio::time::sleep(Duration::from_micros(took)).await;
        }
        self.began = Some(self.clock.monotonic_micros());
        let page = self.store.list_versions(request.clone()).await?;
        match page.next.clone() {
            Some(next) => (request.list.after, request.after_version) = next,
            None => self.request = None,
        }
        Ok(Some(page))
    }
}

/// The incomplete multipart uploads of a bucket, page by page.
pub(crate) struct UploadPages<'a> {
    store: &'a dyn ObjectStore,
    /// The next request; `None` after the last page.
    list: Option<ListUploads>,
}

impl<'a> UploadPages<'a> {
    pub(crate) fn new(store: &'a dyn ObjectStore, bucket: &str, prefix: &str) -> Self {
        let list = ListUploads {
            bucket: bucket.to_owned(),
            prefix: Bytes::copy_from_slice(prefix.as_bytes()),
            limit: PAGE_KEYS_MAX,
            ..ListUploads::default()
        };
        Self { store, list: Some(list) }
    }

    /// The next page; `None` after the last.
    ///
    /// # Errors
    /// When the store does not respond.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<UploadInfo>>, StoreError> {
        let Some(list) = self.list.take() else { return Ok(None) };
        let page = self.store.list_uploads(list.clone()).await?;
        self.list = page.uploads.last().filter(|_| page.truncated).map(|last| ListUploads {
            after_key: last.key.clone(),
            after_upload: Some(last.upload),
            ..list
        });
        Ok(Some(page.uploads))
    }
}
