//! The bytes of a run (docs/internals/format/index.md).
//!
//! ```text
//! file   | block 0 | block 1 | ... | fences | filter | copies, on a single drive | footer 160 |
//! block  | item ... | checksum 16 |
//! item   | shared varint | rest blob | lsn varint | form u8: 1 value, 2 removed
//!          | (form 1:) highest ballot 28 | value blob
//! fences | for each block: offset varint, length varint, fence blob, highest ballot 28 |
//!          last key blob | checksum 16
//! footer | magic 8 | drive 16 | run u64 | items u64 | removals u64 | blocks u64 | lsn min u64
//!          | lsn max u64 | fences offset u64, length u64 | filter offset u64, length u64
//!          | highest ballot 28 | zeros | checksum 16
//! ```
//!
//! `shared` bytes of a key are those of the item before it in the block. Every checksum is XXH3-128,
//! seeded by drive, run and place ([`RunSalt`]), so that another run's bytes never verify.

use std::ops::Range;

use bytes::Bytes;
use holdfast_types::{
    Ballot, DriveId, Lsn,
    codec::{CodecError, Reader, Writer},
};
use xxhash_rust::xxh3::Xxh3;

use crate::lsm::checkpoint::VALUE_BYTES_MAX;

use super::{RunContent, RunId, RunItem};

/// The longest key: an escaped part name of 1,024 zero bytes, twice over, and its frame.
pub const KEY_BYTES_MAX: usize = 8 << 10;

/// No block is closed later than this.
pub(crate) const BLOCK_BYTES_TARGET_MAX: usize = 1 << 20;

/// No block is longer: one item of the greatest length behind a block that was just not closed.
pub const BLOCK_BYTES_MAX: usize = BLOCK_BYTES_TARGET_MAX + VALUE_BYTES_MAX + KEY_BYTES_MAX + 128;

/// Bytes of the footer.
pub(crate) const FOOTER_BYTES: usize = 160;

/// Bytes of every checksum.
pub const CHECKSUM_BYTES: usize = 16;

const MAGIC: [u8; 8] = *b"HFRUN001";
const FORM_VALUE: u8 = 1;
const FORM_REMOVED: u8 = 2;

/// The place that is not a block, for the checksum of fences, filter and footer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RunPart {
    /// A data block.
    Block(u64),
    /// The fences.
    FenceKeys,
    /// The filter.
    Filter,
    /// The footer.
    Footer,
}

/// What goes into the checksums of one run's parts, so that those of another never verify.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RunSalt {
    /// The drive.
    pub drive: DriveId,
    /// The run.
    pub run: RunId,
}

impl RunSalt {
    /// Begins the checksum of a part that is not in memory at once.
    #[must_use]
    pub fn begin(self, place: RunPart) -> PartChecksum {
        let (kind, number) = match place {
            RunPart::Block(number) => (0_u8, number),
            RunPart::FenceKeys => (1, 0),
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

    /// The bytes without their checksum, when it is right.
    #[must_use]
    pub fn open(self, place: RunPart, bytes: &[u8]) -> Option<&[u8]> {
        let (body, sum) = bytes.split_at_checked(bytes.len().checked_sub(CHECKSUM_BYTES)?)?;
        (self.checksum(place, body) == sum).then_some(body)
    }
}

/// The checksum of a part, as far as it was seen.
pub struct PartChecksum {
    hash: Xxh3,
}

impl PartChecksum {
    /// Takes in what follows.
    pub fn update(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
    }

    /// The checksum of all that was taken in.
    #[must_use]
    pub fn checksum(&self) -> [u8; CHECKSUM_BYTES] {
        self.hash.digest128().to_be_bytes()
    }
}

/// How many bytes two keys begin alike with. By words first: keys of one bucket share 17 and more.
#[inline]
pub(super) fn shared_bytes(one: &[u8], two: &[u8]) -> usize {
    let words = one.as_chunks::<8>().0.iter().zip(two.as_chunks::<8>().0);
    let whole = 8 * words.take_while(|(a, b)| a == b).count();
    whole + one[whole..].iter().zip(&two[whole..]).take_while(|(a, b)| a == b).count()
}

/// Appends one item to a block; `before` is the key of the item before it, empty at the beginning.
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
    /// The items of `block`, its checksum taken off.
    #[must_use]
    pub const fn new(block: Bytes) -> Self {
        Self { block, at: 0, key: Vec::new() }
    }

    /// The offset of the next item.
    pub(super) const fn position(&self) -> usize {
        self.at
    }

    /// Goes to the next item, whose key is in `self.key` then; `None` at the end.
    fn advance(&mut self) -> Result<Option<Passed>, CodecError> {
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

    /// What the item holds that was passed.
    fn content(&self, passed: &Passed) -> RunContent {
        match &passed.value {
            Some((highest, at)) => {
                RunContent::Value { highest: *highest, bytes: self.block.slice(at.clone()) }
            }
            None => RunContent::Removed,
        }
    }

    /// Goes from the beginning to the first item whose key is not below `start`; `None` when all are.
    ///
    /// Copies and counts no references: a look-up passes by most of a block. Nor are keys put together on the way. What an
    /// item shares with the one before it, which is below `start`, mostly tells by itself where it stands: as it shares more
    /// than that one has in common with `start`, it is below, too; as it shares less, it is above. For items share all they can.
    fn seek(&mut self, start: &[u8]) -> Result<Option<Passed>, CodecError> {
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

    /// Reads the next item whole whose key is not below `start`; passes by those before it.
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are not items in rising order.
    pub(crate) fn next_from(&mut self, start: &[u8]) -> Result<Option<RunItem>, CodecError> {
        let passed = if self.at == 0 { self.seek(start)? } else { self.advance()? };
        Ok(passed.map(|passed| {
            let key = Bytes::copy_from_slice(&self.key);
            RunItem { key, lsn: passed.lsn, content: self.content(&passed) }
        }))
    }
}

/// What follows the key of an item in a block of `len` bytes, of which `input` is the rest.
#[inline]
fn passed(len: usize, input: &mut Reader<'_>) -> Result<Passed, CodecError> {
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
    Ok(Passed { lsn, value })
}

/// An item of a block that was passed: where what it holds lies.
struct Passed {
    /// Where its record stands.
    lsn: Lsn,
    /// Highest ballot and place in the block; `None` when the key was removed.
    value: Option<(Ballot, Range<usize>)>,
}

/// The end of a run file, from which it is opened.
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
    /// Where the fences begin, and their length with checksum.
    pub fences: (u64, u64),
    /// Where the filter begins, and its length with checksum.
    pub filter: (u64, u64),
    /// Highest ballot.
    pub highest: Ballot,
}

impl Footer {
    /// The sealed form: [`FOOTER_BYTES`].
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
            self.fences.0,
            self.fences.1,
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
        let fences = (number()?, number()?);
        let filter = (number()?, number()?);
        let highest = Ballot::decode(&mut input)?;
        if (drive, run) != (seal.drive, seal.run) {
            return Err(CodecError::Unknown("run"));
        }
        Ok(Self { items, removals, blocks, lsn_min, lsn_max, fences, filter, highest })
    }
}
