//! What names an object's bytes. Cached bytes are found only by this name, so nothing is ever
//! invalidated.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use holdfast_disk_cache::CachedBody;
use holdfast_peers::{BlockSink, PeerBytes, SHARED_BYTES_MIN, SharedContent};
use holdfast_remote::s3::CONTENT_ID_HEADER;
use holdfast_types::{Geometry, OperationId, geometry::CHECKSUM_BYTES};
use http::{HeaderMap, StatusCode, header};
use ring::{
    aead::AES_256_GCM,
    digest::{Context, SHA256},
};

use crate::limits::BLOCK_BYTES;

/// The content ID in a request whose bytes are not cached.
pub(crate) const NOTHING_CACHED: &str = "none";

/// The headers that name an object's bytes in a store without content IDs. An ETag alone is not
/// enough, because MD5 can be made to collide.
const VALIDATORS: [&str; 3] = ["etag", "last-modified", "x-amz-version-id"];

/// The headers of SSE-C, and of a body to which S3 has appended its MD5 because of `x-amz-te`.
const UNCACHED_RESPONSE_HEADERS: [&str; 2] =
    ["x-amz-server-side-encryption-customer-algorithm", "x-amz-transfer-encoding"];

/// `Last-Modified` counts seconds, so an object can change again under the same date until it is
/// this old (RFC 9110, 8.8.2.2). The second of these seconds is for the clocks of the nodes.
const STRONG_DATE_AGE: Duration = Duration::from_secs(2);

/// The bytes of one version of an object. There is at least one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct NamedContent {
    pub(crate) id: [u8; 32],
    pub(crate) size: u64,
    /// Whether the upstream stores it encrypted.
    pub(crate) is_encrypted: bool,
}

/// Cuts the body of a response for whole blocks into these blocks.
pub(crate) struct BlockCutter {
    /// The bytes that are not passed on yet.
    range: Range<u64>,
    block: Vec<u8>,
}

/// What caches call the bytes that have this content ID in the store, and no `Content-Encoding`.
#[must_use]
pub fn shared_content(content_id: &[u8], size: u64) -> SharedContent {
    SharedContent { id: PeerBytes(digest(&[content_id, b""])), size }
}

impl BlockCutter {
    pub(crate) const fn new(range: Range<u64>) -> Self {
        Self { range, block: Vec::new() }
    }

    /// The bytes that have not arrived.
    pub(crate) const fn rest(&self) -> Range<u64> {
        self.range.start + self.block.len() as u64..self.range.end
    }

    pub(crate) fn push(&mut self, mut chunk: &[u8], sink: &BlockSink<'_>) {
        while !chunk.is_empty() && !self.range.is_empty() {
            let end = piece_at(self.range.start, &self.range).end;
            let missing = (end - self.rest().start) as usize;
            let (first, others) = chunk.split_at(missing.min(chunk.len()));
            self.block.reserve_exact(missing);
            self.block.extend_from_slice(first);
            chunk = others;
            if first.len() == missing {
                self.range.start = end;
                sink(Bytes::from(std::mem::take(&mut self.block)));
            }
        }
    }
}

impl NamedContent {
    /// The content and the range that a response carries; `None` if it must not be cached. `name`
    /// is the requested object.
    pub(crate) fn of_response(
        name: &str,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> Option<(Self, Range<u64>)> {
        let (range, size) = range_and_size(status, headers)?;
        let is_encrypted = headers.contains_key("x-amz-server-side-encryption");
        if UNCACHED_RESPONSE_HEADERS.iter().any(|name| headers.contains_key(*name)) {
            return None;
        }
        let value = |name: &str| headers.get(name).map_or(&[][..], |value| value.as_bytes());
        let [etag, modified, version] = VALIDATORS.map(value);
        let encoding = value("content-encoding");
        let id = if headers.contains_key(CONTENT_ID_HEADER) {
            digest(&[value(CONTENT_ID_HEADER), encoding])
        } else if etag.starts_with(b"\"") && has_strong_date(headers) {
            digest(&[name.as_bytes(), etag, modified, version, encoding])
        } else {
            return None;
        };
        Some((Self { id, size, is_encrypted }, range))
    }

    /// The block that has the byte at `offset`.
    pub(crate) fn block_at(&self, offset: u64) -> Range<u64> {
        piece_at(offset, &(0..self.size))
    }

    /// Where the disk cache keeps `span`. `secret` is the one that encrypts it there.
    pub(crate) fn body(&self, secret: &[u8], span: &Range<u64>) -> CachedBody {
        let secret: &[u8] = if self.is_encrypted { secret } else { &[] };
        let name = digest(&[b"body", secret, &self.id, &span.start.to_be_bytes()]);
        let length = span.end - span.start;
        let geometry = Geometry {
            data_shards: 1,
            total_shards: 1,
            block_bytes: (BLOCK_BYTES + self.tag_bytes()) as u32 + CHECKSUM_BYTES,
            size: length + length.div_ceil(BLOCK_BYTES) * self.tag_bytes(),
        };
        let name = *name.first_chunk().expect("a digest is longer than an ID");
        CachedBody { operation: OperationId::from_bytes(name), geometry }
    }

    /// The bytes that the disk cache's encryption adds to a block.
    pub(crate) fn tag_bytes(&self) -> u64 {
        if self.is_encrypted { AES_256_GCM.tag_len() as u64 } else { 0 }
    }

    /// Whether it may come from peers, and go to them.
    pub(crate) const fn is_shared(&self) -> bool {
        !self.is_encrypted && self.size >= SHARED_BYTES_MIN
    }

    pub(crate) fn is_block(&self, piece: &Range<u64>) -> bool {
        *piece == self.block_at(piece.start)
    }
}

/// The piece of `range` that has the byte at `offset`.
pub(crate) fn piece_at(offset: u64, range: &Range<u64>) -> Range<u64> {
    let block_start = offset - offset % BLOCK_BYTES;
    block_start.max(range.start)..(block_start + BLOCK_BYTES).min(range.end)
}

/// The pieces of `range`, in their order.
pub(crate) fn pieces(range: &Range<u64>) -> impl Iterator<Item = Range<u64>> + use<> {
    let end = range.end;
    let from = move |start| (start < end).then(|| piece_at(start, &(start..end)));
    std::iter::successors(from(range.start), move |piece| from(piece.end))
}

/// The SHA-256 of a list of fields.
pub(crate) fn digest(fields: &[&[u8]]) -> [u8; 32] {
    let mut context = Context::new(&SHA256);
    for field in fields {
        context.update(&(field.len() as u64).to_be_bytes());
        context.update(field);
    }
    context.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// The range that `Content-Range` names, which is not empty, and the object's size.
pub(crate) fn content_range(headers: &HeaderMap) -> Option<(Range<u64>, u64)> {
    let text = headers.get(header::CONTENT_RANGE)?.to_str().ok()?;
    let (range, size) = text.strip_prefix("bytes ")?.split_once('/')?;
    let (first, last) = range.split_once('-')?;
    let range = parse_offset(first)?..parse_offset(last)? + 1;
    let size = parse_offset(size)?;
    (!range.is_empty() && range.end <= size).then_some((range, size))
}

fn range_and_size(status: StatusCode, headers: &HeaderMap) -> Option<(Range<u64>, u64)> {
    let length = headers.get(header::CONTENT_LENGTH)?.to_str().ok()?;
    let length = parse_offset(length).filter(|length| *length > 0)?;
    match status {
        StatusCode::OK => Some((0..length, length)),
        StatusCode::PARTIAL_CONTENT => {
            content_range(headers).filter(|(range, _)| range.start + length == range.end)
        }
        _ => None,
    }
}

/// No object has 2^60 bytes, and sums of smaller offsets cannot overflow.
fn parse_offset(text: &str) -> Option<u64> {
    text.parse().ok().filter(|number| *number < 1 << 60)
}

fn has_strong_date(headers: &HeaderMap) -> bool {
    let date = |name| httpdate::parse_http_date(headers.get(name)?.to_str().ok()?).ok();
    let dates = date(header::LAST_MODIFIED).zip(date(header::DATE));
    dates.is_some_and(|(modified, now)| modified + STRONG_DATE_AGE <= now)
}
