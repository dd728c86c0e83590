//! Stores one file of a commit. The object appears only after the file's hash was verified.
//!
//! A commit's *list* is the stored document that names its files.

use std::{cell::Cell, collections::BTreeSet};

use bytes::Bytes;
use holdfast_hub_format::{CommitFile, HASH_HEADER};
use holdfast_hub_source::{ContentSource, HashingReader, PART_BYTES};
use holdfast_remote::s3::{
    CallError, MultipartUpload, S3Call, S3Sender as _, UploadedPart, expect_root, part_ranges,
};
use holdfast_sigv4::sign::escape_path;
use http::Method;

use super::{
    bucket::{HubBucket, ObjectContent},
    header_text,
};

/// The name and value of the header that makes a write conditional.
type WriteGuard<'a> = (&'a str, &'a str);

/// An object as a commit's list records it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct VerifiedObject {
    pub(super) key: String,
    pub(super) etag: String,
    pub(super) size: u64,
}

impl VerifiedObject {
    pub(super) fn etags_at<'a>(
        all: &'a BTreeSet<Self>,
        key: &'a str,
    ) -> impl Iterator<Item = &'a str> {
        let first = Self { key: key.to_owned(), etag: String::new(), size: 0 };
        all.range(first..).take_while(move |it| it.key == key).map(|it| it.etag.as_str())
    }
}

#[derive(Default)]
pub(super) struct UploadCounters {
    /// Bytes that were read from the source.
    pub(super) copied_bytes: Cell<u64>,
    /// Bytes that were already stored, or were copied inside the cluster.
    pub(super) reused_bytes: Cell<u64>,
}

pub(super) struct FileUpload<'a> {
    pub(super) bucket: &'a HubBucket,
    pub(super) source: Option<&'a dyn ContentSource>,
    pub(super) key: String,
    pub(super) path: &'a str,
    pub(super) file: &'a CommitFile,
    /// The objects that have the file's hash, according to the repository's commit lists.
    pub(super) copies: &'a BTreeSet<VerifiedObject>,
    pub(super) counters: &'a UploadCounters,
}

impl FileUpload<'_> {
    /// Returns the object's ETag; `None` if there is neither an intact copy nor a source.
    pub(super) async fn run(&self) -> Result<Option<String>, CallError> {
        let head = self.bucket.s3.probe(&self.call(Method::HEAD), &[404]).await?;
        let etag = header_text(&head.headers, "etag");
        let stored = if etag.is_empty() {
            None
        } else if VerifiedObject::etags_at(self.copies, &self.key).any(|it| it == etag) {
            Some(etag.to_owned())
        } else {
            self.etag_if_intact().await?
        };
        if stored.is_some() {
            self.counters.reused_bytes.update(|bytes| bytes + self.file.size);
            return Ok(stored);
        }
        // With encryption, the same bytes can get another ETag. An unconditional write could thus
        // break the commit that a concurrent command has just published.
        let guard = if etag.is_empty() { ("if-none-match", "*") } else { ("if-match", etag) };
        for copy in self.copies.iter().filter(|it| it.key != self.key && it.size == self.file.size)
        {
            let stored = match self.copy(copy, guard).await {
                Err(error) if has_changed(&error) => self.etag_if_intact().await?,
                Err(error) if error.has_code("AccessDenied") && self.source.is_some() => None,
                copied => Some(copied?),
            };
            if stored.is_some() {
                return Ok(stored);
            }
        }
        let Some(source) = self.source else { return Ok(None) };
        match self.upload(source, guard).await {
            Err(error) if has_changed(&error) => {
                self.etag_if_intact().await?.ok_or(error).map(Some)
            }
            uploaded => uploaded.map(Some),
        }
    }

    async fn etag_if_intact(&self) -> Result<Option<String>, CallError> {
        match self.bucket.check_content(&self.key, self.file).await {
            Ok(ObjectContent::Intact(etag)) => Ok(Some(etag)),
            Err(error) if error.is_transient() => Err(error),
            // The object must be written again if it differs, is missing or is permanently
            // unreadable, for example because its encryption key is lost.
            _ => Ok(None),
        }
    }

    /// Copies `from` inside the cluster. The copy is conditional on the original's ETag, so the
    /// content need not be hashed again. It has the parts of an upload, and so the original's ETag.
    async fn copy(
        &self,
        from: &VerifiedObject,
        guard: WriteGuard<'_>,
    ) -> Result<String, CallError> {
        let original = escape_path(&format!("/{}/{}", self.bucket.name, from.key));
        let send = async |call: S3Call, root: &str, length: u64| {
            let call = call.header("x-amz-copy-source", &original);
            let call = call.header("x-amz-copy-source-if-match", &from.etag);
            let result = expect_root(&self.bucket.s3.fetch(&call, Bytes::new()).await?, root)?;
            self.counters.reused_bytes.update(|bytes| bytes + length);
            Ok::<_, CallError>(result.text_of("ETag").to_owned())
        };
        if from.size <= PART_BYTES {
            let call = self.create(Method::PUT).header(guard.0, guard.1);
            let call = call.header("x-amz-metadata-directive", "REPLACE");
            let call = call.header("x-amz-tagging-directive", "REPLACE");
            return send(call, "CopyObjectResult", from.size).await;
        }
        let copy_parts = async |upload: &MultipartUpload<'_>| {
            let mut etags = Vec::new();
            for (number, range) in (1..).zip(part_ranges(from.size, PART_BYTES)) {
                let bytes = format!("bytes={}-{}", range.start, range.end - 1);
                let call = upload.part_call(number).header("x-amz-copy-source-range", bytes);
                etags.push(send(call, "CopyPartResult", range.end - range.start).await?);
            }
            Ok(etags)
        };
        self.write_multipart(guard, copy_parts).await
    }

    async fn upload(
        &self,
        source: &dyn ContentSource,
        guard: WriteGuard<'_>,
    ) -> Result<String, CallError> {
        let is_lfs = self.file.sha256.is_some();
        let mut reader = HashingReader::new(source, self.path, self.file.size, is_lfs);
        let first = reader.next_part().await?;
        if reader.is_at_end() {
            self.verify(reader).await?;
            return self.put(&self.create(Method::PUT).header(guard.0, guard.1), first).await;
        }
        self.write_multipart(guard, async |upload| self.put_parts(upload, first, reader).await)
            .await
    }

    /// `write_parts` returns the ETags of the parts.
    async fn write_multipart(
        &self,
        (condition, value): WriteGuard<'_>,
        write_parts: impl AsyncFnOnce(&MultipartUpload<'_>) -> Result<Vec<String>, CallError>,
    ) -> Result<String, CallError> {
        let (id, _) = MultipartUpload::create(self.bucket, self.create(Method::POST)).await?;
        let upload = self.bucket.upload(&self.key, &id);
        let completing = async {
            let parts = UploadedPart::numbered(write_parts(&upload).await?);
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
        self.bucket.call(method, &self.key)
    }
}

/// Whether another writer has changed the object, or the original of a copy.
fn has_changed(error: &CallError) -> bool {
    ["PreconditionFailed", "NoSuchUpload", "NoSuchKey"].iter().any(|code| error.has_code(code))
}
