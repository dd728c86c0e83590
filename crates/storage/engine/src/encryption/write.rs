//! Receives a body, and encrypts it if its object has an encryption key. The parent module defines
//! *stream* and *segment*.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::Stream;
use holdfast_crypt::{Mode, segments, stream::Encryptor};
use holdfast_engine_api::{
    StoreError,
    api::{Body, BodyDigest, BoxBody},
    checksum::opaque_etag,
    meta::Encryption,
};
use holdfast_types::{BucketStamp, OperationId, RegisterKey, limits::PART_BYTES_MAX};
use xxhash_rust::xxh3::xxh3_128;

use crate::body::{Bodies, data::Received};

use super::{
    checksums,
    object_key::{ObjectKey, WHOLE_OBJECT, body_binding},
};

const _: () =
    assert!(segments::stored_len(PART_BYTES_MAX) <= holdfast_types::limits::STORED_BODY_BYTES_MAX);

/// The set, register and operation for which a body is received.
pub(crate) struct BodyTarget<'a> {
    pub(crate) bodies: &'a Bodies,
    pub(crate) stamp: BucketStamp,
    pub(crate) register: &'a RegisterKey,
    pub(crate) operation: OperationId,
    /// The part number, or [`WHOLE_OBJECT`].
    pub(crate) part: u32,
}

/// As [`Bodies::receive`]. The size and digest in the result are those that clients see. Each call
/// starts a new stream, even if the same part was sent before (INV-CRYPT-1).
pub(crate) async fn receive(
    target: BodyTarget<'_>,
    key: Option<&ObjectKey>,
    mut body: BoxBody,
    mut length: Option<u64>,
) -> Result<(Received, Option<Box<Encryption>>), StoreError> {
    let BodyTarget { bodies, stamp, register, operation, part } = target;
    if length.is_some_and(|length| length > PART_BYTES_MAX) {
        return Err(StoreError::EntityTooLarge);
    }
    // With SSE-S3, clients expect the ETag to be the MD5. In the other modes the ETag is a keyed
    // hash, because an MD5 would confirm a guess of the body.
    let etag_key = key.filter(|key| key.envelope.mode() != Mode::S3);
    if etag_key.is_some() {
        body.skip_md5();
    }
    let mut headers = Bytes::new();
    if let Some(key) = key {
        (body, headers) = EncryptedBody::start(key, part, body, length);
        length = length.map(segments::stored_len);
    }
    let mut received = bodies.receive(stamp, register, operation, body, length).await?;
    if received.digest.etag.is_empty() {
        received.digest.etag = etag_without_md5(&target, &received);
    }
    if let Some(key) = etag_key {
        received.digest.etag = key.key.keyed_etag(&received.digest.etag);
    }
    let encryption = key.map(|key| {
        received.size = segments::plain_len(received.size).expect("the ciphertext is complete");
        let checksum = &received.digest.checksum;
        Box::new(Encryption {
            envelope: (part == WHOLE_OBJECT).then(|| key.envelope.clone()),
            headers,
            checksum: checksums::encrypt(&key.key, part, received.size, checksum.as_ref()),
            ..Encryption::default()
        })
    });
    if received.size > PART_BYTES_MAX {
        return Err(StoreError::EntityTooLarge);
    }
    Ok((received, encryption))
}

/// The ETag of a body without an MD5. A part that is sent twice gets the same one, so that a
/// delayed first attempt does not invalidate the ETag that the client has from its second.
fn etag_without_md5(target: &BodyTarget<'_>, received: &Received) -> String {
    let unique = match received.digest.checksum.as_ref().filter(|_| target.part != WHOLE_OBJECT) {
        Some(checksum) => {
            let size = received.size.to_be_bytes();
            xxh3_128(&[&target.register.name[..], &size[..], checksum.value.as_bytes()].concat())
        }
        None => xxh3_128(&target.operation.0.to_be_bytes()),
    };
    opaque_etag(unique, 1)
}

/// The ciphertext of a body, one segment at a time. Encrypting a segment takes about 30 us, which
/// is short enough to do on a worker thread of the runtime.
struct EncryptedBody {
    plain: BoxBody,
    /// What is left of the last chunk of `plain`.
    chunk: Bytes,
    /// `None` after the last segment.
    encryptor: Option<Encryptor>,
}

impl EncryptedBody {
    /// The body, and the header of its stream.
    fn start(key: &ObjectKey, part: u32, plain: BoxBody, length: Option<u64>) -> (BoxBody, Bytes) {
        let encryptor = Encryptor::new(&key.key, &body_binding(part), length);
        let header = Bytes::copy_from_slice(encryptor.header());
        (Box::pin(Self { plain, chunk: Bytes::new(), encryptor: Some(encryptor) }), header)
    }
}

impl Stream for EncryptedBody {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        while let Some(encryptor) = &mut this.encryptor {
            if let Some(segment) = encryptor.push(&mut this.chunk) {
                return Poll::Ready(Some(Ok(segment)));
            }
            // Drop the empty chunk, which would keep its buffer alive while the client pauses.
            this.chunk = Bytes::new();
            match ready!(this.plain.as_mut().poll_next(cx)) {
                Some(chunk) => this.chunk = chunk?,
                None => return Poll::Ready(this.encryptor.take().map(Encryptor::finish).map(Ok)),
            }
        }
        Poll::Ready(None)
    }
}

impl Body for EncryptedBody {
    fn digest(&mut self) -> BodyDigest {
        self.plain.digest()
    }
}
