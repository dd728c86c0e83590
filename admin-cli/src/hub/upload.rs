//! Stores one file of a commit. The object appears only after the file's hash was verified.

use std::cell::Cell;

use bytes::Bytes;
use holdfast_hub_format::{CommitFile, HASH_HEADER};
use holdfast_hub_source::{ContentSource, HashingReader};
use holdfast_remote::s3::{CallError, MultipartUpload, S3Call, S3Sender as _, UploadedPart};
use http::Method;

use super::{
    bucket::{HubBucket, ObjectContent},
    header_text,
};

/// The name and value of the header that makes a write conditional.
type WriteGuard<'a> = (&'a str, &'a str);

#[derive(Default)]
pub(super) struct UploadCounters {
    /// Bytes that were read from the source.
    pub(super) copied_bytes: Cell<u64>,
    /// Bytes that were already stored.
    pub(super) reused_bytes: Cell<u64>,
}

pub(super) struct FileUpload<'a> {
    pub(super) bucket: &'a HubBucket,
    pub(super) source: &'a dyn ContentSource,
    pub(super) key: &'a str,
    pub(super) path: &'a str,
    pub(super) file: &'a CommitFile,
    pub(super) counters: &'a UploadCounters,
}

impl FileUpload<'_> {
    /// Returns the object's ETag. An object that is there already is kept if its hash is right.
    pub(super) async fn run(&self) -> Result<String, CallError> {
        let head = self.bucket.s3.probe(&self.call(Method::HEAD), &[404]).await?;
        let etag = header_text(&head.headers, "etag");
        if !etag.is_empty()
            && let Some(intact) = self.etag_if_intact().await?
        {
            self.counters.reused_bytes.update(|bytes| bytes + self.file.size);
            return Ok(intact);
        }
        // With encryption, the same bytes can get another ETag. An unconditional write could thus
        // break the commit that a concurrent command has just published.
        let guard = if etag.is_empty() { ("if-none-match", "*") } else { ("if-match", etag) };
        match self.upload(guard).await {
            Err(error) if has_changed(&error) => self.etag_if_intact().await?.ok_or(error),
            uploaded => uploaded,
        }
    }

    async fn etag_if_intact(&self) -> Result<Option<String>, CallError> {
        match self.bucket.check_content(self.key, self.file).await {
            Ok(ObjectContent::Intact(etag)) => Ok(Some(etag)),
            Err(error) if error.is_transient() => Err(error),
            // The object must be written again if it differs, is missing or is permanently
            // unreadable, for example because its encryption key is lost.
            _ => Ok(None),
        }
    }

    async fn upload(&self, (condition, value): WriteGuard<'_>) -> Result<String, CallError> {
        let is_lfs = self.file.sha256.is_some();
        let mut reader = HashingReader::new(self.source, self.path, self.file.size, is_lfs);
        let first = reader.next_part().await?;
        if reader.is_at_end() {
            self.verify(reader).await?;
            return self.put(&self.create(Method::PUT).header(condition, value), first).await;
        }
        let (id, _) = MultipartUpload::create(self.bucket, self.create(Method::POST)).await?;
        let upload = self.bucket.upload(self.key, &id);
        let completing = async {
            let parts = UploadedPart::numbered(self.put_parts(&upload, first, reader).await?);
            upload.complete(self.call(Method::POST).header(condition, value), &parts).await
        };
        upload.abort_on(|_| true, completing.await).await
    }

    async fn put_parts(
        &self,
        upload: &MultipartUpload<'_>,
        mut part: Bytes,
        mut reader: HashingReader<'_>,
    ) -> Result<Vec<String>, CallError> {
        let mut etags = Vec::new();
        while !part.is_empty() {
            let call = upload.part_call(etags.len() as u32 + 1);
            let (etag, next) = futures::try_join!(self.put(&call, part), reader.next_part())?;
            etags.push(etag);
            part = next;
        }
        self.verify(reader).await?;
        Ok(etags)
    }

    async fn put(&self, call: &S3Call, body: Bytes) -> Result<String, CallError> {
        let etag = self.bucket.put(call, body.clone()).await?;
        self.counters.copied_bytes.update(|bytes| bytes + body.len() as u64);
        Ok(etag)
    }

    async fn verify(&self, reader: HashingReader<'_>) -> Result<(), CallError> {
        let found = reader.finish().await?;
        let listed = self.file.content_hash();
        if found == listed {
            return Ok(());
        }
        Err(CallError::Invalid(format!(
            "{} has the hash {found} instead of {listed}; it is corrupt at its source, or changed \
             while it was read",
            self.path
        )))
    }

    fn create(&self, method: Method) -> S3Call {
        self.call(method).header(HASH_HEADER, self.file.content_hash())
    }

    fn call(&self, method: Method) -> S3Call {
        self.bucket.call(method, self.key)
    }
}

/// Whether another writer has changed the object, or has stored it and aborted this upload.
fn has_changed(error: &CallError) -> bool {
    ["PreconditionFailed", "NoSuchUpload", "NoSuchKey"].iter().any(|code| error.has_code(code))
}
