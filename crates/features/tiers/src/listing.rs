//! The listings of a tier's bucket.

use bytes::Bytes;
use holdfast_remote::s3::{
    CallError, ListedPage, ListingCursor, LoopDetector, MultipartUpload, PageMarker, PagedLister,
    expect_root,
};
use http::Method;

use crate::{bucket::TierBucket, error::TierError, names::parse_key, suitability::is_archive};

/// A listed key or common prefix.
pub(crate) struct RemoteRow {
    pub(crate) key: String,
    pub(crate) size: u64,
    pub(crate) is_archived: bool,
}

/// Lists keys in order. An object and its marks count as one key, so a cursor takes them together.
pub(crate) struct TierLister<'a> {
    bucket: &'a TierBucket,
    delimiter: &'static str,
    after: String,
}

impl PagedLister for TierLister<'_> {
    type Row = RemoteRow;

    fn name(row: &RemoteRow) -> (&str, &str) {
        let group = parse_key(&row.key).and_then(|_| row.key.rsplit_once('.'));
        group.unwrap_or((&row.key, ""))
    }

    async fn list(
        &self,
        prefix: &str,
        (token, _): PageMarker,
    ) -> Result<ListedPage<RemoteRow>, CallError> {
        let call = self.bucket.call(Method::GET, "").query("list-type", "2");
        let call = call.query("prefix", prefix).optional("delimiter", self.delimiter);
        let call = match token.is_empty() {
            true => call.optional("start-after", &self.after),
            false => call.query("continuation-token", token),
        };
        let response = self.bucket.fetch(&call, Bytes::new()).await?;
        let page = expect_root(response.body(), "ListBucketResult")?;
        let rows = page.children.iter().filter_map(|row| {
            let key = match row.name.as_str() {
                "Contents" => row.text_of("Key"),
                "CommonPrefixes" => row.text_of("Prefix"),
                _ => return None,
            };
            key.starts_with(prefix).then(|| RemoteRow {
                key: key.to_owned(),
                size: row.text_of("Size").parse().unwrap_or(0),
                is_archived: is_archive(row.text_of("StorageClass")),
            })
        });
        let next = (page.text_of("NextContinuationToken").to_owned(), String::new());
        Ok((rows.collect(), (page.text_of("IsTruncated") == "true").then_some(next)))
    }
}

impl TierBucket {
    /// The keys that begin with `prefix` and sort after `after`.
    pub(crate) fn list(&self, prefix: &str, after: String) -> ListingCursor<TierLister<'_>> {
        ListingCursor::new(TierLister { bucket: self, delimiter: "", after }, prefix)
    }

    /// The names of the objects and directories in a small directory.
    pub(crate) async fn names_in(&self, directory: &str) -> Result<Vec<String>, TierError> {
        let lister = TierLister { bucket: self, delimiter: "/", after: String::new() };
        let mut cursor = ListingCursor::new(lister, directory);
        let mut names = Vec::new();
        while let Some(row) = cursor.next_row().await? {
            names.push(row.key[directory.len()..].trim_end_matches('/').to_owned());
        }
        names.retain(|name| !name.is_empty());
        Ok(names)
    }

    /// Aborts the multipart uploads that began before `micros`, whose nodes have most likely died.
    pub(crate) async fn abort_uploads_before(&self, micros: u64) -> Result<(), TierError> {
        let data = self.root.data();
        let mut loops = LoopDetector::default();
        let mut marker = Some(PageMarker::default());
        while let Some((key, id)) = marker {
            let call = self.call(Method::GET, "").query("uploads", "").query("prefix", &data);
            let call = call.optional("key-marker", &key).optional("upload-id-marker", &id);
            let response = self.fetch(&call, Bytes::new()).await?;
            let page = expect_root(response.body(), "ListMultipartUploadsResult")?;
            for upload in page.children.iter().filter(|it| it.name == "Upload") {
                let key = upload.text_of("Key");
                let is_old = parse_key(key).is_some_and(|(id, _)| id.micros < micros);
                if key.starts_with(&data) && is_old {
                    let object = self.call(Method::DELETE, key);
                    let id = upload.text_of("UploadId");
                    MultipartUpload::new(&*self.client, object, id).abort().await?;
                }
            }
            let next = |name| page.text_of(name).to_owned();
            marker = (page.text_of("IsTruncated") == "true")
                .then(|| (next("NextKeyMarker"), next("NextUploadIdMarker")));
            loops.check(None::<()>, marker.as_ref())?;
        }
        Ok(())
    }
}
