//! Lists the incomplete multipart uploads of a bucket for background jobs.

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{ListUploads, UploadInfo},
};
use holdfast_types::limits::PAGE_KEYS_MAX;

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
    /// When the listing fails, for example because the bucket no longer exists.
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
