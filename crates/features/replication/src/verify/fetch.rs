//! Fetches a lost version from a destination, and stores it at the source as a replica.

use std::{
    ops::Range,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{
        Body, BodyDigest, BoxBody, ByteStream, CompleteUpload, CompletedPart, CreateUpload,
        NamedChecksum, PutObject, PutPart, SinglePart,
    },
    checksum::{Algorithm, Digester},
    meta::{Checksum, PartMeta},
};
use holdfast_jobs::JobError;
use holdfast_remote::s3::{CallBody, part_ranges, retrying};
use holdfast_types::OperationId;
use http::Method;
use parking_lot::Mutex;

use super::{
    body_hash::BodyHash,
    compare::VersionSummary,
    pair::{BucketPair, remote_error},
    remote_version::{RemoteCopy, RemoteVersion, failure},
};

/// A larger body is fetched in parts, because a replica write must end within a minute.
const PART_BYTES: u64 = 8 << 20;

/// A version that was stored again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FetchOutcome {
    Verified,
    /// Only the length of its body was checked.
    Unverified,
}

pub(super) struct VersionFetch<'a> {
    copy: RemoteCopy<'a>,
    /// The hash of the bytes read so far; `None` if there is no expected hash to compare it with.
    hash: Arc<Mutex<Option<BodyHash>>>,
}

impl<'a> VersionFetch<'a> {
    pub(super) fn new(pair: &'a BucketPair, key: &'a str, listed: &'a VersionSummary) -> Self {
        Self { copy: RemoteCopy { pair, key, listed }, hash: Arc::default() }
    }

    /// Stores the version with everything that the destination knows about it.
    pub(super) async fn run(self) -> Result<FetchOutcome, JobError> {
        let version = Box::pin(self.copy.describe()).await?;
        let mut fetched = FetchOutcome::Verified;
        // Only bodies from MinIO or a mirror are hashed here. A Holdfast destination checks its
        // blocks as it reads them, and its record of the version has the checksums.
        if version.headers.is_some() && version.meta.size > 0 {
            match Box::pin(BodyHash::of(&self.copy, &version)).await? {
                None => fetched = FetchOutcome::Unverified,
                hash => *self.hash.lock() = hash,
            }
        }
        Box::pin(self.store(version)).await.map(|()| fetched)
    }

    async fn store(&self, version: RemoteVersion) -> Result<(), JobError> {
        let store = &self.copy.pair.context.store;
        let bucket = self.copy.pair.bucket.clone();
        let key = Bytes::from(self.copy.key.to_owned());
        let meta = &version.meta;
        let replica = version.replica.clone();
        if version.is_delete_marker {
            return Ok(store.put_replica_marker(&bucket, &key, &replica).await?);
        }
        let attributes = meta.clone().into();
        let encryption = version.encryption.clone();
        if meta.parts.is_empty() && meta.size <= PART_BYTES {
            let body = self.read(&version, 0..meta.size, meta.checksum.clone()).await?;
            let put = PutObject {
                bucket,
                key,
                attributes,
                encryption,
                length: Some(meta.size),
                replica: Some(replica),
                ..PutObject::default()
            };
            store.put_object(put, body).await?;
            return Ok(());
        }
        let parts = plan_parts(meta);
        let checksum = meta.checksum.as_ref().filter(|whole| {
            parts
                .iter()
                .all(|part| algorithm_of(part.checksum.as_ref()) == algorithm_of(Some(whole)))
        });
        let create = CreateUpload {
            bucket: bucket.clone(),
            key: key.clone(),
            attributes,
            encryption,
            checksum_algorithm: checksum.map(|sum| sum.algorithm.clone()),
            checksum_composite: checksum.is_some_and(|sum| sum.composite),
            ..CreateUpload::default()
        };
        let upload = store.create_upload(create).await?.upload;
        let outcome = Box::pin(self.fill_upload(upload, &version, parts)).await;
        if outcome.is_err()
            && let Err(error) = store.abort_upload(&bucket, &key, upload).await
        {
            tracing::debug!(%error, bucket, "cannot abort the upload of a failed fetch");
        }
        outcome
    }

    async fn fill_upload(
        &self,
        upload: OperationId,
        version: &RemoteVersion,
        parts: Vec<PartMeta>,
    ) -> Result<(), JobError> {
        let meta = &version.meta;
        let store = &self.copy.pair.context.store;
        let bucket = self.copy.pair.bucket.clone();
        let key = Bytes::from(self.copy.key.to_owned());
        let mut complete = CompleteUpload { bucket, key, upload, ..CompleteUpload::default() };
        let mut start = 0_u64;
        for PartMeta { number, size, checksum, .. } in parts {
            let number = u16::try_from(number).map_err(|_| failure("a part number is too high"))?;
            let algorithm = algorithm_of(checksum.as_ref());
            let put = PutPart {
                bucket: complete.bucket.clone(),
                key: complete.key.clone(),
                upload,
                number,
                length: Some(size),
                checksum: algorithm,
                customer_key: None,
                is_replica: true,
            };
            let end = start.saturating_add(size);
            let body = self.read(version, start..end, checksum.clone()).await?;
            let etag = store.put_part(put, body).await?.part.etag;
            let checksum = algorithm
                .zip(checksum)
                .map(|(algorithm, sum)| NamedChecksum { algorithm, value: sum.value });
            complete.parts.push(CompletedPart { number, etag, checksum });
            start = end;
        }
        let mut now = Box::pin(self.copy.describe()).await?;
        if now.replica.order != version.replica.order || now.meta != *meta {
            return Err(failure("it has changed at the destination; repair again"));
        }
        now.replica.single_part =
            meta.parts.is_empty().then(|| SinglePart { checksum: meta.checksum.clone() });
        store.complete_upload(CompleteUpload { replica: Some(now.replica), ..complete }).await?;
        Ok(())
    }

    async fn read(
        &self,
        version: &RemoteVersion,
        range: Range<u64>,
        expected: Option<Checksum>,
    ) -> Result<BoxBody, JobError> {
        let meta = &version.meta;
        let mut chunks: ByteStream = stream::empty().boxed();
        if !range.is_empty() {
            let client = &self.copy.pair.client;
            let call = self.copy.call(Method::GET).accepting_gzip(version.is_gzip());
            let call = call.header("if-match", format!("\"{}\"", meta.etag));
            let call = call.header("range", format!("bytes={}-{}", range.start, range.end - 1));
            let response = retrying(|| client.send(&call, CallBody::Whole(Bytes::new())));
            let body = Box::pin(response).await.map_err(remote_error)?.into_body();
            chunks = stream::try_unfold((client.clone(), body), |(client, mut body)| async move {
                match client.read_chunk(&mut body).await {
                    Ok(chunk) => Ok(chunk.map(|chunk| (chunk, (client, body)))),
                    Err(error) => Err(StoreError::InvalidRequest { message: error.to_string() }),
                }
            })
            .boxed();
        }
        Ok(Box::pin(FetchedBody {
            chunks: self.hashed(chunks, range.end == meta.size),
            remaining: Some(range.end - range.start),
            digester: Some(Digester::new(algorithm_of(expected.as_ref()))),
            expected,
            digest: None,
        }))
    }

    /// Adds the chunks of one range of the body to the hash as they pass. The stream of the last
    /// range ends with an error if the hash is wrong.
    fn hashed(&self, chunks: ByteStream, is_last: bool) -> ByteStream {
        let hash = self.hash.clone();
        let chunks = chunks.inspect_ok(move |chunk| {
            if let Some(hash) = &mut *hash.lock() {
                hash.update(chunk);
            }
        });
        let mismatch = is_last.then(|| self.hash.clone()).into_iter().filter_map(|hash| {
            let is_intact = hash.lock().take()?.verify();
            let message = "the destination's bytes do not match their ETag or MD5".to_owned();
            (!is_intact).then_some(Err(StoreError::InvalidRequest { message }))
        });
        chunks.chain(stream::iter(mismatch)).boxed()
    }
}

/// A body that fails unless it has the expected length and checksum.
struct FetchedBody {
    chunks: ByteStream,
    /// The number of bytes that are still expected; `None` if the body is too long.
    remaining: Option<u64>,
    expected: Option<Checksum>,
    digester: Option<Digester>,
    digest: Option<BodyDigest>,
}

impl Stream for FetchedBody {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let body = self.get_mut();
        let Some(digester) = &mut body.digester else { return Poll::Ready(None) };
        let chunk = ready!(body.chunks.poll_next_unpin(context)).transpose()?;
        let is_intact = if let Some(chunk) = &chunk {
            digester.update(chunk);
            body.remaining = body.remaining.and_then(|it| it.checked_sub(chunk.len() as u64));
            body.remaining.is_some()
        } else {
            body.digest = body.digester.take().map(Digester::finish);
            let computed = body.digest.as_ref().and_then(|digest| digest.checksum.as_ref());
            let both = body.expected.as_ref().zip(computed);
            body.remaining == Some(0)
                && both.is_none_or(|(expected, computed)| expected.value == computed.value)
        };
        if is_intact {
            return Poll::Ready(chunk.map(Ok));
        }
        let message = "the destination's bytes do not match their length or checksum".to_owned();
        Poll::Ready(Some(Err(StoreError::InvalidRequest { message })))
    }
}

impl Body for FetchedBody {
    fn digest(&mut self) -> BodyDigest {
        self.digest.take().expect("called once, after the stream has ended without an error")
    }
}

/// The object's own parts or, if it has none, parts of equal size with a possibly shorter last one.
fn plan_parts(meta: &ObjectMeta) -> Vec<PartMeta> {
    if !meta.parts.is_empty() {
        return meta.parts.to_vec();
    }
    let sizes = part_ranges(meta.size, PART_BYTES).map(|range| range.end - range.start);
    (1..)
        .zip(sizes)
        .map(|(number, size)| PartMeta { number, size, ..PartMeta::default() })
        .collect()
}

fn algorithm_of(checksum: Option<&Checksum>) -> Option<Algorithm> {
    Algorithm::by_name(&checksum?.algorithm)
}
