//! Compares the bytes of a version with those of its copy.

use bytes::Bytes;
use futures::{FutureExt as _, TryStreamExt as _};
use holdfast_engine_api::{
    StoreError,
    api::{ByteStream, GetObject, KeyAccess, ListedObject},
};
use holdfast_hashes::Md5;
use holdfast_jobs::{JobError, retry_outages};
use holdfast_remote::s3::{CallBody, CallError, S3Call, retrying};
use holdfast_types::limits::PARTS_MAX;
use http::{HeaderMap, Method};
use sha2::{Digest as _, Sha256};

use super::{
    compare::{VersionSummary, VersionVerdict},
    headers::{etag_of, is_gzip, stored_size},
    pair::BucketPair,
};

pub(super) struct ContentCheck<'a> {
    pub(super) pair: &'a BucketPair,
    pub(super) key: &'a str,
    pub(super) object: &'a ListedObject,
}

impl ContentCheck<'_> {
    /// A request about the copy.
    pub(super) fn call(&self, method: Method) -> S3Call {
        self.pair.version_call(method, self.key, self.object.version)
    }

    /// Reads both bodies, and stores their hashes.
    pub(super) async fn compare(
        &self,
        original: &mut VersionSummary,
        copy: &mut VersionSummary,
    ) -> Result<VersionVerdict, JobError> {
        let hashes = tokio::join!(
            retry_outages(|| self.hash_original().boxed()),
            retrying(|| self.hash_copy().boxed())
        );
        Ok(match hashes {
            (Ok(here), Ok(there)) => {
                original.content = here;
                copy.content = there;
                original.compare(copy)
            }
            (Err(error), _) => {
                VersionVerdict::UnreadableOriginal(format!("at the source: {error}"))
            }
            (_, Err(error)) => {
                // Ends the job if the whole destination is gone.
                self.pair.head(&self.call(Method::HEAD)).await?;
                let is_archived = error.has_code("InvalidObjectState");
                VersionVerdict::Unreadable { why: error.to_string(), is_archived }
            }
        })
    }

    /// Whether the bytes of a mirror's copy must be read, because the ETag that the mirror has
    /// computed does not confirm them. An automatic repair accepts a different ETag without reading
    /// the body if parts or encryption may explain the difference.
    pub(super) async fn doubts_mirror(&self, found: &HeaderMap) -> bool {
        let etag = etag_of(found);
        let own = &self.object.meta.etag;
        if etag.eq_ignore_ascii_case(own) || stored_size(found) == Some(0) {
            return false;
        }
        let encryption = found.get("x-amz-server-side-encryption");
        let is_md5 = !etag.is_empty() && encryption.is_none_or(|mode| mode == "AES256");
        if self.pair.is_automatic {
            let is_plain = self.object.envelope.is_none() && !own.contains('-');
            return is_md5 && is_plain && !etag.contains('-');
        }
        !is_md5 || self.expected_etag(etag).await.is_none_or(|expected| expected != etag)
    }

    /// Computes the ETag that the original would have if it were split into the same parts as the
    /// copy. This avoids downloading the copy, which cloud providers charge for.
    async fn expected_etag(&self, etag: &str) -> Option<String> {
        let size = self.object.meta.size;
        let parts = etag.split_once('-').map(|(_, count)| count);
        let mut part_bytes = size;
        if parts.is_some_and(|count| count != "1") {
            let first = self.read_call(Method::HEAD).query("partNumber", "1");
            part_bytes = stored_size(&self.pair.head(&first).await.ok()??)?;
        }
        if part_bytes == 0 || size.div_ceil(part_bytes) > PARTS_MAX as u64 {
            return None;
        }
        let digests = hash_parts(self.read_original().await.ok()?, part_bytes).await.ok()?;
        Some(match parts {
            Some(count) => format!("{}-{count}", hex::encode(Md5::digest(&digests))),
            None => hex::encode(digests),
        })
    }

    fn read_call(&self, method: Method) -> S3Call {
        self.call(method).accepting_gzip(is_gzip(self.object))
    }

    async fn read_original(&self) -> Result<ByteStream, StoreError> {
        let get = GetObject {
            bucket: self.pair.bucket.clone(),
            key: self.object.key.clone(),
            version: Some(self.object.version),
            key_access: Some(KeyAccess::default()),
            ..GetObject::default()
        };
        Ok(self.pair.context.store.get_object(get).await?.body)
    }

    async fn hash_original(&self) -> Result<[u8; 32], StoreError> {
        let mut body = self.read_original().await?;
        let mut hash = Sha256::new();
        while let Some(chunk) = body.try_next().await? {
            hash.update(&chunk);
        }
        Ok(hash.finalize().into())
    }

    async fn hash_copy(&self) -> Result<[u8; 32], CallError> {
        let client = &self.pair.client;
        let call = self.read_call(Method::GET);
        let mut body = client.send(&call, CallBody::Whole(Bytes::new())).await?.into_body();
        let mut hash = Sha256::new();
        while let Some(chunk) = client.read_chunk(&mut body).await? {
            hash.update(&chunk);
        }
        Ok(hash.finalize().into())
    }
}

/// The concatenated MD5 digests of a body's parts.
async fn hash_parts(mut body: ByteStream, part_bytes: u64) -> Result<Vec<u8>, StoreError> {
    let mut digests = Vec::new();
    let mut hash = Md5::new();
    let mut hashed = 0;
    while let Some(mut chunk) = body.try_next().await? {
        while !chunk.is_empty() {
            if hashed == part_bytes {
                digests.extend(hash.finish());
                hash = Md5::new();
                hashed = 0;
            }
            let length = (part_bytes - hashed).min(chunk.len() as u64);
            hash.update(&chunk.split_to(length as usize));
            hashed += length;
        }
    }
    digests.extend(hash.finish());
    Ok(digests)
}
