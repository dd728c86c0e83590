//! Stores one file of a commit. The object appears only after the file's hash was verified.

use std::cell::Cell;

use bytes::Bytes;
use holdfast_hub_format::CommitFile;
use holdfast_remote::s3::{
    CallBody, CallError, S3Call, UploadedPart, completion_document, expect_root, retrying,
};
use http::Method;

use super::{
    bucket::HubBucket,
    content::{ContentSource, HashingReader},
    header_text,
};

/// Lets a repeated command recognize a stored file.
pub(super) const HASH_HEADER: &str = "x-amz-meta-hub-hash";

pub(super) struct FileUpload<'a> {
    pub(super) bucket: &'a HubBucket,
    pub(super) source: &'a dyn ContentSource,
    pub(super) key: String,
    pub(super) path: &'a str,
    /// Has an ETag if the commit is published already.
    pub(super) file: &'a CommitFile,
    pub(super) copied_bytes: &'a Cell<u64>,
    pub(super) skipped_bytes: &'a Cell<u64>,
}

impl FileUpload<'_> {
    /// Returns the object's ETag.
    pub(super) async fn run(&self) -> Result<String, CallError> {
        let (etag, has_hash) = self.inspect().await?;
        // An edit may keep the metadata, so a published file is recognized by its ETag.
        let is_stored = if self.file.etag.is_empty() { has_hash } else { etag == self.file.etag };
        if is_stored {
            self.skipped_bytes.update(|bytes| bytes + self.file.size);
            return Ok(etag);
        }
        // With encryption, the same bytes can get another ETag. An unconditional write could thus
        // break the commit that a concurrent command has just published.
        let condition = if etag.is_empty() { ("if-none-match", "*") } else { ("if-match", &*etag) };
        match self.copy(condition).await {
            Err(error)
                if error.has_code("PreconditionFailed") || error.has_code("NoSuchUpload") =>
            {
                let (newer, has_hash) = self.inspect().await?;
                if has_hash && newer != etag { Ok(newer) } else { Err(error) }
            }
            copied => copied,
        }
    }

    /// The object's ETag, which is empty if it is missing, and whether it is marked as this file.
    async fn inspect(&self) -> Result<(String, bool), CallError> {
        let headers = self.bucket.s3.probe(&self.call(Method::HEAD), &[404]).await?.headers;
        let has_hash = header_text(&headers, HASH_HEADER) == self.file.content_hash()
            && header_text(&headers, "content-length") == self.file.size.to_string();
        Ok((header_text(&headers, "etag").to_owned(), has_hash))
    }

    async fn copy(&self, (condition, value): (&str, &str)) -> Result<String, CallError> {
        let is_lfs = self.file.sha256.is_some();
        let mut reader = HashingReader::new(self.source, self.path, self.file.size, is_lfs);
        let first = reader.next_part().await?;
        let create = |method| self.call(method).header(HASH_HEADER, self.file.content_hash());
        if reader.is_at_end() {
            self.verify(reader).await?;
            return self.put(&create(Method::PUT).header(condition, value), first).await;
        }
        let s3 = &self.bucket.s3;
        let created = s3.fetch(&create(Method::POST).query("uploads", ""), Bytes::new()).await?;
        let created = expect_root(&created, "InitiateMultipartUploadResult")?;
        let upload = created.text_of("UploadId");
        let completing = async {
            let parts = self.put_parts(upload, first, &mut reader).await?;
            self.verify(reader).await?;
            let call = self.call(Method::POST).query("uploadId", upload).header(condition, value);
            expect_root(&s3.fetch(&call, parts).await?, "CompleteMultipartUploadResult")
        };
        let completed = completing.await;
        if completed.is_err() {
            // Publishing or removing the commit aborts the uploads that are left.
            let _ = self.bucket.abort_upload(&self.key, upload).await;
        }
        Ok(completed?.text_of("ETag").to_owned())
    }

    /// Returns the document that completes the upload.
    async fn put_parts(
        &self,
        upload: &str,
        mut part: Bytes,
        reader: &mut HashingReader<'_>,
    ) -> Result<Bytes, CallError> {
        let mut etags = Vec::new();
        while !part.is_empty() {
            let number = (etags.len() + 1).to_string();
            let call =
                self.call(Method::PUT).query("uploadId", upload).query("partNumber", &number);
            let (etag, next) = futures::try_join!(self.put(&call, part), reader.next_part())?;
            etags.push(etag);
            part = next;
        }
        Ok(completion_document(&UploadedPart::numbered(&etags)))
    }

    async fn put(&self, call: &S3Call, body: Bytes) -> Result<String, CallError> {
        let response =
            retrying(|| self.bucket.s3.send(call, CallBody::Whole(body.clone()))).await?;
        self.copied_bytes.update(|bytes| bytes + body.len() as u64);
        Ok(header_text(response.headers(), "etag").to_owned())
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

    fn call(&self, method: Method) -> S3Call {
        self.bucket.call(method, &self.key)
    }
}
