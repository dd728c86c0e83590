//! Copies the files of a repository that moves, as the caller and inside the cluster.

use bytes::Bytes;
use holdfast_hub_format::{CommitFile, FileCopier, HASH_HEADER, replacing};
use holdfast_hub_source::HashingReader;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{
    CallError, MultipartUpload, S3Call, S3Sender as _, UploadedPart, expect_root, part_ranges,
};
use http::Method;

use super::files::PUSH_HEADER;
use crate::{
    bucket::{chunks_of, etag_of, has_status, header_of},
    client::HubClient,
};

const PART_BYTES: u64 = 64 << 20;

/// A copy is not encrypted like its original unless its request says so.
const KEPT_HEADERS: [&str; 2] =
    ["x-amz-server-side-encryption", "x-amz-server-side-encryption-aws-kms-key-id"];

#[dyn_async]
impl FileCopier for HubClient {
    async fn copy(&self, from: &str, to: &str, file: &CommitFile) -> Result<String, CallError> {
        let mut replaced = None;
        if self.bucket.find(Method::HEAD, to).await?.is_some() {
            let present = self.send(Method::GET, to, &[], &[]).await?;
            let etag = etag_of(&present);
            if header_of(&present, "content-length") == Some(file.size.to_string().as_str()) {
                let is_lfs = file.sha256.is_some();
                let reader = HashingReader::from_stream(chunks_of(present), to, file.size, is_lfs);
                if reader.finish().await? == file.content_hash() {
                    return Ok(etag);
                }
            }
            replaced = Some(etag);
        }
        let (condition, value) = replacing(replaced.as_deref());
        let original = match self.send(Method::HEAD, from, &[], &[("if-match", &file.etag)]).await {
            Err(error) if has_status(&error, 404) || has_status(&error, 412) => {
                return Err(CallError::Invalid(format!(
                    "{from} is missing or has changed; run `adminctl hub verify --repair`, or \
                     remove the damaged commit, and repeat"
                )));
            }
            original => original?,
        };
        let mut create = self.bucket.call(Method::PUT, to).header(HASH_HEADER, file.content_hash());
        for name in KEPT_HEADERS {
            if let Some(value) = header_of(&original, name) {
                create = create.header(name, value);
            }
        }
        let source = CopySource { client: self, path: self.bucket.path(from), etag: &file.etag };
        if file.size <= PART_BYTES {
            let call =
                create.header(condition, value).header("x-amz-metadata-directive", "REPLACE");
            let call = call.header("x-amz-tagging-directive", "REPLACE");
            return source.send(call, "CopyObjectResult").await;
        }
        create.method = Method::POST;
        let (id, _) = MultipartUpload::create(self, create.header(PUSH_HEADER, "1")).await?;
        let upload = MultipartUpload::new(self, self.bucket.call(Method::PUT, to), &id);
        let completing = async {
            let mut etags = Vec::new();
            for (number, range) in (1..).zip(part_ranges(file.size, PART_BYTES)) {
                let bytes = format!("bytes={}-{}", range.start, range.end - 1);
                let call = upload.part_call(number).header("x-amz-copy-source-range", bytes);
                etags.push(source.send(call, "CopyPartResult").await?);
            }
            let parts = UploadedPart::numbered(etags);
            upload
                .complete(self.bucket.call(Method::POST, to).header(condition, value), &parts)
                .await
        };
        upload.abort_on(|_| true, completing.await).await
    }
}

struct CopySource<'a> {
    client: &'a HubClient,
    path: String,
    etag: &'a str,
}

impl CopySource<'_> {
    /// Returns the ETag in the response, whose XML has this `root`.
    async fn send(&self, call: S3Call, root: &str) -> Result<String, CallError> {
        let call = call.header("x-amz-copy-source", &self.path);
        let call = call.header("x-amz-copy-source-if-match", self.etag);
        let response = self.client.send_call(&call, Bytes::new()).await?;
        Ok(expect_root(response.body(), root)?.text_of("ETag").to_owned())
    }
}
