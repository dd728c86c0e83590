//! Copies a version that the source has lost back from a Holdfast destination, as a replica write.

use std::{
    ops::Range,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use holdfast_engine::{
    ObjectMeta, StoreError,
    api::{
        Body, BodyDigest, BoxBody, ByteStream, CompleteUpload, CompletedPart, CreateUpload,
        NamedChecksum, PutObject, PutPart, Replica, ReplicaSender, SinglePart,
    },
    checksum::{Algorithm, Digester},
    meta::{Checksum, PartMeta},
    shared_settings::SITE_BUCKET,
};
use holdfast_jobs::JobError;
use holdfast_remote::s3::{CallBody, S3Call, retrying};
use holdfast_s3_gateway::replica_record::{RECORD_HEADER, VersionRecord};
use holdfast_services::destinations::DestinationKind;
use holdfast_types::{HybridTime, OperationId, VersionId, limits::PARTS_MAX};
use http::Method;

use super::pair::{BucketPair, remote_error};

/// A larger body is fetched in parts, because a replica write must end within a minute.
const PART_BYTES: u64 = 8 << 20;

pub(super) struct VersionFetch<'a> {
    pub(super) pair: &'a BucketPair,
    pub(super) key: &'a str,
    pub(super) id: VersionId,
}

/// A version as the destination describes it.
struct RemoteVersion {
    record: VersionRecord,
    meta: ObjectMeta,
    replica: Box<Replica>,
}

impl VersionFetch<'_> {
    /// Stores the version with its ID, order, time, ETag, parts, attributes and encryption mode.
    pub(super) async fn run(self) -> Result<(), JobError> {
        let store = &self.pair.context.store;
        let bucket = self.pair.bucket.clone();
        let key = Bytes::from(self.key.to_owned());
        let RemoteVersion { record, meta, replica } = self.describe().await?;
        if record.is_delete_marker {
            return Ok(store.put_replica_marker(&bucket, &key, &replica).await?);
        }
        let attributes = meta.clone().into();
        let encryption = record.encryption();
        if meta.parts.is_empty() && meta.size <= PART_BYTES {
            let body = self.read(&meta, 0..meta.size, meta.checksum.clone()).await?;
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
        let parts = plan_parts(&meta);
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
        let outcome = Box::pin(self.fill_upload(upload, &record, &meta, parts)).await;
        if outcome.is_err()
            && let Err(error) = store.abort_upload(&bucket, &key, upload).await
        {
            tracing::debug!(%error, bucket, "cannot abort the upload of a failed fetch");
        }
        outcome
    }

    async fn describe(&self) -> Result<RemoteVersion, JobError> {
        let BucketPair { context, client, bucket, .. } = self.pair;
        let read_micros = context.clock.wall_micros();
        let call = self.call().header(RECORD_HEADER, "true");
        let response = retrying(|| client.send(&call, CallBody::Whole(Bytes::new())));
        let response = Box::pin(response).await.map_err(remote_error)?;
        if !response.headers().contains_key(RECORD_HEADER) {
            return Err(failure("the destination is not a current Holdfast; use an S3 client"));
        }
        let json = client.read_whole(response.into_body()).await.map_err(remote_error)?;
        let malformed = || failure("the destination's record of it is malformed");
        let record: VersionRecord = serde_json::from_slice(&json).map_err(|_| malformed())?;
        let mut meta = record.meta().ok_or_else(malformed)?;
        let settings = context.store.known_settings(bucket).await?;
        if !self.pair.is(DestinationKind::Site) {
            // Only sites have the same users.
            meta.owner = None;
        } else if settings.get(SITE_BUCKET) != record.site_bucket.as_deref() {
            return Err(failure(
                "it is in another bucket of this name; see `adminctl site status`",
            ));
        }
        let replica = Box::new(Replica {
            version: self.id,
            order: HybridTime(record.order),
            modified_micros: meta.modified_micros,
            etag: (!record.is_delete_marker).then(|| meta.etag.clone()),
            sender: ReplicaSender::Holdfast { read_micros },
            state: (!record.is_delete_marker).then(|| (&meta).into()),
            ..Replica::default()
        });
        Ok(RemoteVersion { record, meta, replica })
    }

    async fn fill_upload(
        &self,
        upload: OperationId,
        record: &VersionRecord,
        meta: &ObjectMeta,
        parts: Vec<PartMeta>,
    ) -> Result<(), JobError> {
        let store = &self.pair.context.store;
        let bucket = self.pair.bucket.clone();
        let key = Bytes::from(self.key.to_owned());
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
            };
            let end = start.saturating_add(size);
            let body = self.read(meta, start..end, checksum.clone()).await?;
            let etag = store.put_part(put, body).await?.part.etag;
            let checksum = algorithm
                .zip(checksum)
                .map(|(algorithm, sum)| NamedChecksum { algorithm, value: sum.value });
            complete.parts.push(CompletedPart { number, etag, checksum });
            start = end;
        }
        let mut now = self.describe().await?;
        if now.record.order != record.order || now.meta != *meta {
            return Err(failure("it has changed at the destination; repair again"));
        }
        now.replica.single_part =
            meta.parts.is_empty().then(|| SinglePart { checksum: meta.checksum.clone() });
        store.complete_upload(CompleteUpload { replica: Some(now.replica), ..complete }).await?;
        Ok(())
    }

    async fn read(
        &self,
        meta: &ObjectMeta,
        range: Range<u64>,
        expected: Option<Checksum>,
    ) -> Result<BoxBody, JobError> {
        let mut chunks: ByteStream = stream::empty().boxed();
        if !range.is_empty() {
            let client = &self.pair.client;
            let call = self.call().header("if-match", format!("\"{}\"", meta.etag));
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
            chunks,
            remaining: Some(range.end - range.start),
            digester: Some(Digester::new(algorithm_of(expected.as_ref()))),
            expected,
            digest: None,
        }))
    }

    fn call(&self) -> S3Call {
        self.pair.call(Method::GET, self.key).query("versionId", self.id.to_string())
    }
}

/// A body that fails unless it has the expected length and checksum.
struct FetchedBody {
    chunks: ByteStream,
    /// `None` if it is too long.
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

/// The object's own parts, or else equal ones.
fn plan_parts(meta: &ObjectMeta) -> Vec<PartMeta> {
    if !meta.parts.is_empty() {
        return meta.parts.to_vec();
    }
    let bytes = PART_BYTES.max(meta.size.div_ceil(PARTS_MAX as u64));
    let part = |index: u64| PartMeta {
        number: index as u32 + 1,
        size: bytes.min(meta.size - index * bytes),
        ..PartMeta::default()
    };
    (0..meta.size.div_ceil(bytes)).map(part).collect()
}

fn algorithm_of(checksum: Option<&Checksum>) -> Option<Algorithm> {
    Algorithm::by_name(&checksum?.algorithm)
}

fn failure(why: &str) -> JobError {
    JobError::Other(why.to_owned())
}
