//! The bytes of a remote object (`docs/internals/format/tiers.md`), without I/O.
//!
//! ```text
//! block 0 | checksum | block 1 | checksum | ... | label | checksum | label length u32 | "HFT1"
//! ```
//!
//! The blocks are the body as the drives stored it. Each checksum covers the object's ID and the
//! block's number too, so bytes from another object or place do not pass (INV-TIER-2).

use std::{fmt, mem, ops::Range};

use bytes::{Buf, Bytes};
use crc_fast::{CrcAlgorithm, Digest};
use holdfast_engine_api::ObjectMeta;
use holdfast_engine_api::remote_body::{FoundState, RemoteBody, VersionName};
use holdfast_types::{BucketId, OperationId, VersionId, limits};
use prost::Message;

/// The size of every block but the last. A range is read in whole blocks.
pub const BLOCK_BYTES: u64 = 256 << 10;

const CHECKSUM_BYTES: usize = 8;
const MAGIC: [u8; 4] = *b"HFT1";
const FOOTER_BYTES: usize = CHECKSUM_BYTES + 4 + MAGIC.len();

/// The block number in the label's checksum.
const LABEL_BLOCK: u64 = u64::MAX;

/// The version's record, and room for its names.
const LABEL_BYTES_MAX: usize = limits::METADATA_BYTES_MAX + (4 << 10);

/// Identifies a remote object, and is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RemoteId {
    /// Random.
    pub nonce: u64,
    /// When its upload began, in microseconds since the Unix epoch.
    pub micros: u64,
}

impl RemoteId {
    /// The ID of a version's remote object.
    #[must_use]
    pub const fn of(remote: &RemoteBody) -> Self {
        Self { nonce: remote.nonce, micros: remote.moved_micros }
    }

    /// Reads the 32 hexadecimal digits of the text form.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let OperationId(id) = text.parse().ok()?;
        Some(Self { nonce: (id >> 64) as u64, micros: id as u64 })
    }

    fn digest(self, block: u64) -> Digest {
        let mut digest = Digest::new(CrcAlgorithm::Crc64Nvme);
        digest.update([self.nonce, self.micros, block].map(u64::to_be_bytes).as_flattened());
        digest
    }
}

impl fmt::Display for RemoteId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}", self.nonce, self.micros)
    }
}

/// The size of the first `stored_bytes` of a body with their checksums. They must end with a block.
#[must_use]
pub const fn framed_bytes(stored_bytes: u64) -> u64 {
    stored_bytes + stored_bytes.div_ceil(BLOCK_BYTES) * CHECKSUM_BYTES as u64
}

/// Which version a remote object belongs to.
#[derive(Clone, Debug)]
pub struct Label {
    /// The version.
    pub name: VersionName,
    /// The ID of its bucket, to which its encryption is bound.
    pub bucket_id: BucketId,
    /// The write whose bytes were uploaded.
    pub operation: OperationId,
    /// The version's record as the transition stores it.
    pub meta: ObjectMeta,
}

#[derive(Message)]
struct StoredLabel {
    #[prost(string, tag = "1")]
    bucket: String,
    #[prost(bytes = "bytes", tag = "2")]
    key: Bytes,
    /// The version's, the bucket's and the operation's.
    #[prost(bytes = "vec", tag = "3")]
    ids: Vec<u8>,
    #[prost(bytes = "bytes", tag = "4")]
    meta: Bytes,
}

/// The label and the footer of the remote object of a version.
#[must_use]
pub(crate) fn write_label(name: &VersionName, state: &FoundState, remote: &RemoteBody) -> Bytes {
    let ids = [name.version.0, state.bucket_id.0, state.operation.0].map(u128::to_be_bytes);
    let meta = ObjectMeta { remote: Some(Box::new(remote.clone())), ..state.meta.clone() };
    let bucket = name.bucket.clone();
    let key = name.key.clone();
    let label = StoredLabel { bucket, key, ids: ids.concat(), meta: meta.to_bytes() };
    let label = label.encode_to_vec();
    let length = (label.len() as u32).to_be_bytes();
    [&label[..], &label_checksum(RemoteId::of(remote), &label), &length, &MAGIC].concat().into()
}

/// How many of an object's last bytes [`read_label`] needs. `None` if `tail` has no valid footer.
#[must_use]
pub fn label_bytes(tail: &[u8]) -> Option<usize> {
    let length = u32::from_be_bytes(*tail.strip_suffix(&MAGIC)?.last_chunk()?) as usize;
    (length <= LABEL_BYTES_MAX).then_some(length + FOOTER_BYTES)
}

/// The label in the last bytes of the object `id`; `None` if it is corrupt.
#[must_use]
pub fn read_label(tail: &[u8], id: RemoteId) -> Option<Label> {
    let bytes = &tail[tail.len().checked_sub(label_bytes(tail)?)?..];
    let (label, footer) = bytes.split_at(bytes.len() - FOOTER_BYTES);
    if !footer.starts_with(&label_checksum(id, label)) {
        return None;
    }
    let StoredLabel { bucket, key, ids, meta } = StoredLabel::decode(label).ok()?;
    let ([version, bucket_id, operation], []) = ids.as_chunks() else { return None };
    Some(Label {
        name: VersionName { bucket, key, version: VersionId(u128::from_be_bytes(*version)) },
        bucket_id: BucketId::from_bytes(*bucket_id),
        operation: OperationId::from_bytes(*operation),
        meta: ObjectMeta::from_bytes(&meta).ok()?,
    })
}

fn label_checksum(id: RemoteId, label: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut digest = id.digest(LABEL_BLOCK);
    digest.update(label);
    digest.finalize().to_be_bytes()
}

/// Inserts the checksums into a body, without copying it.
pub struct BlockWriter {
    id: RemoteId,
    stored_bytes: u64,
    offset: u64,
    digest: Digest,
}

impl BlockWriter {
    /// Starts at `offset` of the body.
    ///
    /// # Panics
    /// If no block starts there.
    #[must_use]
    pub fn new(remote: &RemoteBody, offset: u64) -> Self {
        assert!(offset.is_multiple_of(BLOCK_BYTES), "a part starts with a block");
        let id = RemoteId::of(remote);
        let digest = id.digest(offset / BLOCK_BYTES);
        Self { id, stored_bytes: remote.stored_bytes, offset, digest }
    }

    /// Returns the next bytes of the body, with a checksum after each block that they complete.
    pub fn push(&mut self, mut chunk: Bytes) -> Vec<Bytes> {
        let mut pieces = Vec::new();
        while !chunk.is_empty() {
            let room = (BLOCK_BYTES - self.offset % BLOCK_BYTES) as usize;
            let piece = chunk.split_to(room.min(chunk.len()));
            self.digest.update(&piece);
            self.offset += piece.len() as u64;
            pieces.push(piece);
            if self.offset.is_multiple_of(BLOCK_BYTES) || self.offset == self.stored_bytes {
                pieces.push(Bytes::copy_from_slice(&self.digest.finalize().to_be_bytes()));
                self.digest = self.id.digest(self.offset / BLOCK_BYTES);
            }
        }
        pieces
    }
}

/// A block does not match its checksum.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("a block does not match its checksum")]
pub struct BlockMismatch;

/// Verifies the blocks of a range, and cuts the range out of them. It holds at most one block.
pub struct BlockReader {
    id: RemoteId,
    stored_bytes: u64,
    /// The bytes of the body that were not returned yet.
    wanted: Range<u64>,
    /// What has arrived of the current block.
    pieces: Vec<Bytes>,
    received: u64,
    checksum: Vec<u8>,
}

impl BlockReader {
    /// Reads `range` of the stored body, as far as the body reaches.
    #[must_use]
    pub fn new(remote: &RemoteBody, range: Range<u64>) -> Self {
        Self {
            id: RemoteId::of(remote),
            stored_bytes: remote.stored_bytes,
            wanted: range.start..range.end.min(remote.stored_bytes),
            pieces: Vec::new(),
            received: 0,
            checksum: Vec::new(),
        }
    }

    /// Whether the whole range was returned.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.wanted.is_empty()
    }

    /// Discards an unfinished block, and returns the range of the remote object to push next.
    pub fn restart(&mut self) -> Range<u64> {
        self.pieces.clear();
        self.checksum.clear();
        self.received = 0;
        let end = self.wanted.end.next_multiple_of(BLOCK_BYTES).min(self.stored_bytes);
        framed_bytes(self.block_start())..framed_bytes(end)
    }

    /// Takes bytes from `chunk`, up to the end of the current block. Returns the wanted bytes of
    /// that block once it is complete and verified.
    ///
    /// # Errors
    /// If the block is corrupt. Only [`Self::restart`] may follow.
    pub fn push(&mut self, chunk: &mut Bytes) -> Result<Option<Vec<Bytes>>, BlockMismatch> {
        let start = self.block_start();
        let length = BLOCK_BYTES.min(self.stored_bytes - start);
        let mut take = |most: usize| chunk.split_to(most.min(chunk.len()));
        let piece = take((length - self.received) as usize);
        self.received += piece.len() as u64;
        self.pieces.extend(Some(piece).filter(|it| !it.is_empty()));
        self.checksum.extend_from_slice(&take(CHECKSUM_BYTES - self.checksum.len()));
        if self.checksum.len() < CHECKSUM_BYTES {
            return Ok(None);
        }
        let mut digest = self.id.digest(start / BLOCK_BYTES);
        self.pieces.iter().for_each(|piece| digest.update(piece));
        if self.checksum != digest.finalize().to_be_bytes() {
            return Err(BlockMismatch);
        }
        let mut pieces = mem::take(&mut self.pieces);
        let mut offset = start;
        pieces.retain_mut(|piece| {
            let first = offset;
            let bytes = piece.len() as u64;
            let within = |at: u64| at.saturating_sub(first).min(bytes) as usize;
            offset += bytes;
            piece.truncate(within(self.wanted.end));
            piece.advance(within(self.wanted.start));
            !piece.is_empty()
        });
        self.wanted.start = start + length;
        self.restart();
        Ok(Some(pieces))
    }

    const fn block_start(&self) -> u64 {
        self.wanted.start / BLOCK_BYTES * BLOCK_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remote(stored_bytes: u64) -> RemoteBody {
        RemoteBody { nonce: 1, moved_micros: 2, stored_bytes, ..RemoteBody::default() }
    }

    fn framed(remote: &RemoteBody, body: &Bytes) -> Bytes {
        let mut writer = BlockWriter::new(remote, 0);
        let chunks = body.chunks(100_000).map(|chunk| body.slice_ref(chunk));
        chunks.flat_map(|chunk| writer.push(chunk)).collect::<Vec<_>>().concat().into()
    }

    fn read(remote: &RemoteBody, object: &Bytes, range: Range<u64>) -> Option<Vec<u8>> {
        let mut reader = BlockReader::new(remote, range);
        let Range { start, end } = reader.restart();
        let mut body = Vec::new();
        // This size cuts the first checksum in two.
        for chunk in object[start as usize..end as usize].chunks(BLOCK_BYTES as usize / 2 + 2) {
            let mut chunk = object.slice_ref(chunk);
            while !chunk.is_empty() {
                body.extend(reader.push(&mut chunk).ok()?.unwrap_or_default());
            }
        }
        reader.is_done().then(|| body.concat())
    }

    #[test]
    fn ranges_at_the_ends_of_blocks_come_back() {
        for size in [2 * BLOCK_BYTES, 2 * BLOCK_BYTES + 5] {
            let body = Bytes::from(b"0123456".repeat(size as usize / 7 + 1)).slice(..size as usize);
            let object = framed(&remote(size), &body);
            assert_eq!(object.len() as u64, framed_bytes(size));
            let edges = [0, 1, BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 1, size - 1, size];
            for (at, start) in edges.into_iter().enumerate() {
                for end in &edges[at + 1..] {
                    let wanted = &body[start as usize..*end as usize];
                    assert!(read(&remote(size), &object, start..*end).unwrap() == wanted);
                }
            }
        }
    }

    /// INV-TIER-2.
    #[test]
    fn flipped_swapped_and_foreign_blocks_do_not_pass() {
        let own = remote(2 * BLOCK_BYTES);
        let object = framed(&own, &vec![7; 2 * BLOCK_BYTES as usize].into());
        let (first, second) = object.split_at(object.len() / 2);
        let flipped = [&[8], &object[1..]].concat().into();
        assert!(read(&own, &object, 5..6).is_some());
        assert_eq!(read(&own, &flipped, 5..6), None);
        assert_eq!(read(&own, &[second, first].concat().into(), 5..6), None);
        assert_eq!(read(&RemoteBody { nonce: 3, ..own }, &object, 5..6), None);
    }

    #[test]
    fn the_stored_form_is_stable() {
        assert_eq!(hex::encode(framed(&remote(1), &"a".into())), "61e3bc1f0fbdc633eb");
    }

    /// A wrong label would name a version that does not exist, and its object would be deleted.
    #[test]
    fn a_label_opens_only_whole_and_for_its_object() {
        let name = VersionName { bucket: "b".into(), key: "k".into(), version: VersionId(9) };
        let bucket_id = BucketId(4);
        let operation = OperationId(5);
        let meta = ObjectMeta::default();
        let state = FoundState { bucket_id, operation, meta, local_bytes: 1 };
        let tail = write_label(&name, &state, &remote(1));
        let id = RemoteId::of(&remote(1));
        assert_eq!(RemoteId::parse(&id.to_string()), Some(id));
        let label = read_label(&[b"body", &tail[..]].concat(), id).unwrap();
        assert_eq!((label.name, label.bucket_id, label.operation), (name, bucket_id, operation));
        assert_eq!(label.meta.remote, Some(Box::new(remote(1))));
        assert!(read_label(&tail, RemoteId { nonce: 3, ..id }).is_none());
        for at in 0..tail.len() {
            let mut flipped = tail.to_vec();
            flipped[at] ^= 1;
            assert!(read_label(&flipped, id).or(read_label(&tail[at + 1..], id)).is_none(), "{at}");
        }
    }
}
