//! The encoding of a run (docs/internals/format/index.md).
//!
//! A block's *separator* is the lower bound of its keys. A *removal* is the record of a deleted
//! key, which hides the key's values in older runs.
//!
//! ```text
//! file   | block 0 | block 1 | ... | separators | filter | copies, on a single drive | footer 160
//! block  | item ... | checksum 16 |
//! item   | shared varint | rest blob | lsn varint | form u8: 1 value, 2 removed
//!          | (form 1:) highest ballot 28 | value blob
//! separators | for each block: offset varint, length varint, separator blob, highest ballot 28
//!          | last key blob | checksum 16
//! footer | magic 8 | drive 16 | run u64 | items u64 | removals u64 | blocks u64 | lsn min u64
//!          | lsn max u64 | separators offset u64, length u64 | filter offset u64, length u64
//!          | highest ballot 28 | zeros | checksum 16
//! ```
//!
//! Only a drive that is alone in its set writes the *copies*. They repeat the separators, and the
//! blocks that may hold buckets or cluster documents.
//!
//! The first `shared` bytes of a key are those of the previous item in the block. Every checksum is
//! XXH3-128, salted with the drive, run and part ([`RunSalt`]), so misplaced bytes never verify.

use std::ops::Range;

use bytes::Bytes;
use holdfast_types::{
    Ballot, DriveId, Lsn,
    codec::{CodecError, Reader, Writer},
};
use xxhash_rust::xxh3::Xxh3;

use crate::lsm::checkpoint::VALUE_BYTES_MAX;

use super::{RunContent, RunId, RunItem};

/// The longest key. It suffices for an upload part whose name has 1,024 zero bytes, escaped twice.
pub const KEY_BYTES_MAX: usize = 8 << 10;

/// The upper limit on the size at which a block is closed.
pub(crate) const BLOCK_BYTES_TARGET_MAX: usize = 1 << 20;

/// The longest block: one that was almost full, plus one item of the maximum length.
pub const BLOCK_BYTES_MAX: usize = BLOCK_BYTES_TARGET_MAX + VALUE_BYTES_MAX + KEY_BYTES_MAX + 128;

/// Bytes of the footer.
pub(crate) const FOOTER_BYTES: usize = 160;

/// Bytes of every checksum.
pub const CHECKSUM_BYTES: usize = 16;

const MAGIC: [u8; 8] = *b"HFRUN001";
const FORM_VALUE: u8 = 1;
const FORM_REMOVED: u8 = 2;

/// The part of a run that a checksum covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RunPart {
    /// The data block with this number.
    Block(u64),
    /// The separators.
    Separators,
    /// The filter.
    Filter,
    /// The footer.
    Footer,
}

/// The salt of one run's checksums, which keeps the bytes of another run from verifying.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RunSalt {
    /// The drive.
    pub drive: DriveId,
    /// The run.
    pub run: RunId,
}

impl RunSalt {
    /// Starts the checksum of a part that is processed in pieces.
    #[must_use]
    pub fn begin(self, place: RunPart) -> PartChecksum {
        let (kind, number) = match place {
            RunPart::Block(number) => (0_u8, number),
            RunPart::Separators => (1, 0),
            RunPart::Filter => (2, 0),
            RunPart::Footer => (3, 0),
        };
        let mut hash = Xxh3::new();
        hash.update(&self.drive.to_bytes());
        hash.update(&self.run.0.to_be_bytes());
        hash.update(&[kind]);
        hash.update(&number.to_be_bytes());
        PartChecksum { hash }
    }

    fn checksum(self, place: RunPart, bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
        let mut sealing = self.begin(place);
        sealing.update(bytes);
        sealing.checksum()
    }

    /// Appends the checksum of `bytes` to them.
    pub fn seal(self, place: RunPart, bytes: &mut Vec<u8>) {
        let sum = self.checksum(place, bytes);
        bytes.extend_from_slice(&sum);
    }

    /// Verifies the checksum at the end of `bytes`, and returns them without it.
    #[must_use]
    pub fn open(self, place: RunPart, bytes: &[u8]) -> Option<&[u8]> {
        let (body, sum) = bytes.split_at_checked(bytes.len().checked_sub(CHECKSUM_BYTES)?)?;
        (self.checksum(place, body) == sum).then_some(body)
    }
}

/// The running checksum of a part.
pub struct PartChecksum {
    hash: Xxh3,
}

impl PartChecksum {
    /// Adds the next piece.
    pub fn update(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
    }

    /// The checksum of the pieces so far.
    #[must_use]
    pub fn checksum(&self) -> [u8; CHECKSUM_BYTES] {
        self.hash.digest128().to_be_bytes()
    }
}

/// The length of two keys' common prefix. It compares 8-byte words first, because the keys of one
/// bucket share at least 17 bytes.
#[inline]
pub(super) fn shared_bytes(one: &[u8], two: &[u8]) -> usize {
    let words = one.as_chunks::<8>().0.iter().zip(two.as_chunks::<8>().0);
    let whole = 8 * words.take_while(|(a, b)| a == b).count();
    whole + one[whole..].iter().zip(&two[whole..]).take_while(|(a, b)| a == b).count()
}

/// Appends one item to a block. `before` is the previous item's key, or empty for the first item.
pub(crate) fn push_item(out: &mut Writer, before: &[u8], item: &RunItem) {
    let shared = shared_bytes(before, &item.key);
    out.varint(shared as u64);
    out.blob(&item.key[shared..]);
    out.varint(item.lsn.0);
    match &item.content {
        RunContent::Value { highest, bytes } => {
            out.u8(FORM_VALUE);
            highest.encode(out);
            out.blob(bytes);
        }
        RunContent::Removed => out.u8(FORM_REMOVED),
    }
}

/// The items of a verified block, in order.
#[derive(Clone, Debug)]
pub(crate) struct BlockItems {
    block: Bytes,
    at: usize,
    key: Vec<u8>,
}

impl BlockItems {
    /// The items of `block`, which must not include its checksum.
    #[must_use]
    pub const fn new(block: Bytes) -> Self {
        Self { block, at: 0, key: Vec::new() }
    }

    /// The offset of the next item.
    pub(super) const fn position(&self) -> usize {
        self.at
    }

    /// Moves to the next item, and leaves its key in `self.key`. Returns `None` at the end.
    fn advance(&mut self) -> Result<Option<ParsedItem>, CodecError> {
        let rest = &self.block[self.at..];
        if rest.is_empty() {
            return Ok(None);
        }
        let mut input = Reader::new(rest);
        let shared = input.narrow::<usize>()?;
        let tail = input.blob()?;
        if self.key.get(shared..).is_none_or(|old| old >= tail) {
            return Err(CodecError::Unknown("key order"));
        }
        self.key.truncate(shared);
        self.key.extend_from_slice(tail);
        let passed = passed(self.block.len(), &mut input)?;
        self.at = self.block.len() - input.remaining();
        Ok(Some(passed))
    }

    /// The content of a parsed item.
    fn content(&self, passed: &ParsedItem) -> RunContent {
        match &passed.value {
            Some((highest, at)) => {
                RunContent::Value { highest: *highest, bytes: self.block.slice(at.clone()) }
            }
            None => RunContent::Removed,
        }
    }

    /// Moves from the start of the block to the first item whose key is at least `start`, if any.
    ///
    /// A lookup skips most of a block, so this copies nothing, clones no `Bytes` and builds no key
    /// on the way. At each item, the previous key is below `start`, and the two have a common
    /// prefix of `common` bytes. The item stores `shared`, the length of its own common prefix with
    /// the previous key. If `shared` is greater than `common`, the item is below `start` too. If it
    /// is less, the item is above `start`. Only a tie needs a comparison of bytes.
    fn seek(&mut self, start: &[u8]) -> Result<Option<ParsedItem>, CodecError> {
        let mut input = Reader::new(&self.block);
        let (mut common, mut before) = (0, 0);
        while input.remaining() > 0 {
            let shared = input.narrow::<usize>()?;
            let tail = input.blob()?;
            if shared > before {
                return Err(CodecError::Unknown("key order"));
            }
            before = shared + tail.len();
            let mut is_below = shared > common;
            if shared == common {
                let rest = &start[common..];
                let same = shared_bytes(tail, rest);
                is_below = tail.get(same) < rest.get(same);
                common += if is_below { same } else { 0 };
            }
            let passed = passed(self.block.len(), &mut input)?;
            if !is_below {
                self.at = self.block.len() - input.remaining();
                self.key.clear();
                self.key.extend_from_slice(&start[..shared]);
                self.key.extend_from_slice(tail);
                return Ok(Some(passed));
            }
        }
        self.at = self.block.len();
        Ok(None)
    }

    /// Returns the next item. Only the first call skips the items whose keys are below `start`.
    ///
    /// # Errors
    /// [`CodecError`] if the items are malformed or not in ascending order.
    pub(crate) fn next_from(&mut self, start: &[u8]) -> Result<Option<RunItem>, CodecError> {
        let passed = if self.at == 0 { self.seek(start)? } else { self.advance()? };
        Ok(passed.map(|passed| {
            let key = Bytes::copy_from_slice(&self.key);
            RunItem { key, lsn: passed.lsn, content: self.content(&passed) }
        }))
    }
}

/// Parses the fields after an item's key. `input` is the rest of a block of `len` bytes.
#[inline]
fn passed(len: usize, input: &mut Reader<'_>) -> Result<ParsedItem, CodecError> {
    let lsn = Lsn(input.varint()?);
    let value = match input.u8()? {
        FORM_VALUE => {
            let highest = Ballot::decode(input)?;
            let held = input.blob()?.len();
            let end = len - input.remaining();
            Some((highest, end - held..end))
        }
        FORM_REMOVED => None,
        _ => return Err(CodecError::Unknown("run item form")),
    };
    Ok(ParsedItem { lsn, value })
}

/// The fields of an item after its key, with the value left in the block.
struct ParsedItem {
    /// The item's log position.
    lsn: Lsn,
    /// The highest ballot and the value's range in the block; `None` for a removal.
    value: Option<(Ballot, Range<usize>)>,
}

/// The end of a run file, which locates its other parts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Footer {
    /// Items, removals included.
    pub items: u64,
    /// Removals.
    pub removals: u64,
    /// Blocks.
    pub blocks: u64,
    /// Lowest log position.
    pub lsn_min: Lsn,
    /// Highest log position.
    pub lsn_max: Lsn,
    /// The offset of the separators, and their length including the checksum.
    pub separators: (u64, u64),
    /// The offset of the filter, and its length including the checksum.
    pub filter: (u64, u64),
    /// Highest ballot.
    pub highest: Ballot,
}

impl Footer {
    /// Encodes the footer with its checksum, in [`FOOTER_BYTES`] bytes.
    #[must_use]
    pub fn to_bytes(&self, seal: RunSalt) -> Vec<u8> {
        let mut out = Writer::with_capacity(FOOTER_BYTES);
        out.raw(&MAGIC);
        out.id(seal.drive.to_bytes());
        let numbers = [
            seal.run.0,
            self.items,
            self.removals,
            self.blocks,
            self.lsn_min.0,
            self.lsn_max.0,
            self.separators.0,
            self.separators.1,
            self.filter.0,
            self.filter.1,
        ];
        for number in numbers {
            out.raw(&number.to_be_bytes());
        }
        self.highest.encode(&mut out);
        let mut bytes = out.into_bytes();
        assert!(bytes.len() <= FOOTER_BYTES - CHECKSUM_BYTES);
        bytes.resize(FOOTER_BYTES - CHECKSUM_BYTES, 0);
        seal.seal(RunPart::Footer, &mut bytes);
        bytes
    }

    /// The inverse of [`Self::to_bytes`].
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are not the footer of this run of this drive.
    pub fn from_bytes(bytes: &[u8], seal: RunSalt) -> Result<Self, CodecError> {
        let body = seal.open(RunPart::Footer, bytes).ok_or(CodecError::Unknown("footer"))?;
        let mut input = Reader::new(body);
        if input.array::<8>()? != MAGIC {
            return Err(CodecError::Unknown("run format"));
        }
        let drive = DriveId::from_bytes(input.array()?);
        let mut number = || input.array().map(u64::from_be_bytes);
        let run = RunId(number()?);
        let (items, removals, blocks) = (number()?, number()?, number()?);
        let (lsn_min, lsn_max) = (Lsn(number()?), Lsn(number()?));
        let separators = (number()?, number()?);
        let filter = (number()?, number()?);
        let highest = Ballot::decode(&mut input)?;
        if (drive, run) != (seal.drive, seal.run) {
            return Err(CodecError::Unknown("run"));
        }
        Ok(Self { items, removals, blocks, lsn_min, lsn_max, separators, filter, highest })
    }
}
