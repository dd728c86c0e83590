//! Turns a stream of bytes into a body with an ETag and a checksum, as a copy needs. It computes
//! only the digests that the source's record lacks.

use std::{
    ops::Range,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::Stream;
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{Body, BodyDigest, BoxBody, ByteStream},
    body_hasher::BodyHasher,
    checksum::Algorithm,
    meta::Mode,
};

/// A body with the bytes of `source`, which are this `range` of the object that `meta` describes.
/// It has an additional checksum if `algorithm` is set.
pub(super) fn digested(
    source: ByteStream,
    (meta, range): (&ObjectMeta, &Range<u64>),
    algorithm: Option<Algorithm>,
) -> BoxBody {
    let known = known_digest(meta, range, algorithm);
    let missing = algorithm.filter(|_| known.checksum.is_none());
    // Tests with a paused clock must not wait for the threads of other tests.
    let mut hasher = match cfg!(test) {
        true => BodyHasher::inline(missing),
        false => BodyHasher::new(missing, Some(range.end - range.start)),
    };
    if !known.etag.is_empty() {
        hasher.skip_md5();
    }
    Box::pin(Digested { source: Some(source), hasher: Some(hasher), digest: known })
}

/// A body with the bytes of `source`, for a caller that does not use the digest.
pub(super) fn undigested(source: ByteStream) -> BoxBody {
    Box::pin(Digested { source: Some(source), hasher: None, digest: BodyDigest::default() })
}

/// The algorithm of an object's additional checksum.
pub(super) fn algorithm_of(meta: &ObjectMeta) -> Option<Algorithm> {
    meta.checksum.as_ref().and_then(|checksum| Algorithm::by_name(&checksum.algorithm))
}

/// The digests that were computed for exactly this range, as a whole object or as one part. Those
/// of a whole replica do not count, because they may be only what its source claimed.
fn known_digest(meta: &ObjectMeta, range: &Range<u64>, algorithm: Option<Algorithm>) -> BodyDigest {
    let is_whole = *range == (0..meta.size) && meta.origin.is_none();
    let whole = is_whole.then_some((&meta.etag, &meta.checksum));
    let is_range = |at: &usize| *range == (meta.parts.offset_of(*at)..meta.parts.offset_of(at + 1));
    let first = meta.parts.within(range.clone()).next().map(|(at, _)| at);
    let part = first.filter(is_range).map(|at| (&meta.parts[at].etag, &meta.parts[at].checksum));
    let has_md5s = meta.envelope().is_none_or(|envelope| envelope.mode() == Mode::S3);
    let mut etags = whole.iter().chain(&part).map(|(etag, _)| *etag);
    let etag = etags.find(|etag| has_md5s && hex::decode_to_slice(etag, &mut [0; 16]).is_ok());
    let mut checksums = whole.iter().chain(&part).filter_map(|(_, checksum)| checksum.as_ref());
    let checksum = checksums.find(|it| {
        algorithm.is_some_and(|wanted| wanted.name() == it.algorithm)
            && !it.composite
            && !it.value.is_empty()
    });
    BodyDigest { etag: etag.cloned().unwrap_or_default(), checksum: checksum.cloned() }
}

/// A stream of bytes, and their digest.
struct Digested {
    /// `None` after its end.
    source: Option<ByteStream>,
    /// Computes what `digest` lacks; `None` once that is done.
    hasher: Option<BodyHasher>,
    digest: BodyDigest,
}

impl Stream for Digested {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { source, hasher, digest } = self.get_mut();
        if let Some(chunks) = source {
            if let Some(hasher) = hasher {
                ready!(hasher.poll_room(cx))?;
            }
            if let Some(chunk) = ready!(chunks.as_mut().poll_next(cx)?) {
                if let Some(hasher) = hasher {
                    hasher.push(&chunk);
                }
                return Poll::Ready(Some(Ok(chunk)));
            }
            *source = None;
        }
        if let Some(running) = hasher {
            let computed = ready!(running.poll_finish(cx))?;
            *hasher = None;
            if digest.etag.is_empty() {
                digest.etag = computed.etag;
            }
            digest.checksum = digest.checksum.take().or(computed.checksum);
        }
        Poll::Ready(None)
    }
}

impl Body for Digested {
    fn digest(&mut self) -> BodyDigest {
        std::mem::take(&mut self.digest)
    }

    fn skip_md5(&mut self) {
        if let Some(hasher) = &mut self.hasher {
            hasher.skip_md5();
        }
    }
}
