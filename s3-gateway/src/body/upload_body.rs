//! The body that the engine reads. It is counted, hashed and compared with the values that the
//! client declared.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::Stream;
use holdfast_engine_api::{
    StoreError,
    api::{Body, BodyDigest},
    body_hasher::BodyHasher,
    meta::Checksum,
};

use crate::{
    body::{
        integrity_headers::{ChecksumSource, IntegrityHeaders, header_name},
        request_body::RequestBody,
    },
    error::rejected,
};

/// Pieces shorter than this are copied, except the one that completes the declared length. Without
/// the copy, a piece would keep a whole buffer of its connection alive while the engine waits for
/// more data. The memory limit would count only the piece's length.
const COPIED_PIECE_BYTES: usize = 4 << 10;

/// The engine's view of a request body. INV-GATE-1: the stream ends without an error only when
/// length, Content-MD5 and checksum are the announced ones.
pub(crate) struct UploadBody {
    source: RequestBody,
    announced: IntegrityHeaders,
    lane: BodyHasher,
    seen: u64,
    ended: bool,
    /// Set once the body is verified.
    digest: Option<BodyDigest>,
}

impl UploadBody {
    pub(crate) fn new(source: RequestBody, announced: IntegrityHeaders) -> Self {
        let algorithm = announced.checksum.as_ref().map(|(algorithm, _)| *algorithm);
        let lane = BodyHasher::new(algorithm, announced.length);
        Self { source, announced, lane, seen: 0, ended: false, digest: None }
    }

    fn take_in(&mut self, mut bytes: Bytes) -> Result<Bytes, StoreError> {
        self.seen += bytes.len() as u64;
        if self.announced.length.is_some_and(|length| self.seen > length) {
            return Err(rejected("IncompleteBody", "the body is longer than its declared length"));
        }
        if bytes.len() < COPIED_PIECE_BYTES && self.announced.length != Some(self.seen) {
            bytes = Bytes::copy_from_slice(&bytes);
        }
        self.lane.push(&bytes);
        Ok(bytes)
    }

    fn verify(&mut self, digest: BodyDigest) -> Result<(), StoreError> {
        if self.announced.length.is_some_and(|length| self.seen < length) {
            return Err(rejected("IncompleteBody", ""));
        }
        if self.announced.md5.as_ref().is_some_and(|announced| *announced != digest.etag) {
            return Err(rejected("BadDigest", ""));
        }
        if let (Some(checksum), Some((_, source))) = (&digest.checksum, &self.announced.checksum) {
            self.verify_checksum(checksum, source)?;
        }
        self.digest = Some(digest);
        Ok(())
    }

    fn verify_checksum(
        &self,
        computed: &Checksum,
        source: &ChecksumSource,
    ) -> Result<(), StoreError> {
        let announced = match source {
            ChecksumSource::Computed => return Ok(()),
            ChecksumSource::Header(value) => value.clone(),
            ChecksumSource::Trailer => self.trailer()?,
        };
        if announced == computed.value {
            return Ok(());
        }
        let algorithm = &computed.algorithm;
        let message =
            format!("The {algorithm} you specified did not match the calculated checksum.");
        Err(StoreError::BodyRejected { code: "BadDigest", message })
    }

    fn trailer(&self) -> Result<String, StoreError> {
        let name = self.announced.checksum.as_ref().map(|(algorithm, _)| header_name(*algorithm));
        let value = name.and_then(|name| self.source.trailer(name)).map(str::to_owned);
        value.ok_or_else(|| {
            rejected("MalformedTrailerError", "the declared checksum trailer is missing")
        })
    }

    fn poll_piece(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, StoreError>>> {
        ready!(self.lane.poll_room(context))?;
        loop {
            match ready!(Pin::new(&mut self.source).poll_next(context)) {
                Some(Ok(bytes)) if bytes.is_empty() => {}
                Some(Ok(bytes)) => return Poll::Ready(Some(self.take_in(bytes))),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(None),
            }
        }
    }
}

impl Stream for UploadBody {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        if !this.ended {
            match ready!(this.poll_piece(context)) {
                None => this.ended = true,
                piece => return Poll::Ready(piece),
            }
        }
        if this.digest.is_some() {
            return Poll::Ready(None);
        }
        let digest = ready!(this.lane.poll_finish(context))?;
        Poll::Ready(this.verify(digest).err().map(Err))
    }
}

impl Body for UploadBody {
    fn digest(&mut self) -> BodyDigest {
        self.digest.take().unwrap_or_default()
    }

    fn skip_md5(&mut self) {
        if self.announced.md5.is_none() {
            self.lane.skip_md5();
        }
    }
}
