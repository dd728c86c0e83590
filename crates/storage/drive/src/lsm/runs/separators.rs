//! The separators of a run: for each block, its position in the file and a key that separates it
//! from the previous block.
//!
//! They stay in memory while the run is open, and there can be millions. Keys of registers are
//! therefore shortened ([`separator_key`]). A separator is also stored without the prefix that it
//! shares with the previous one, so long keys cost little more than short ones. The exception is
//! the first separator of every [`GROUP`], which the binary search needs in full.

use bytes::Bytes;
use holdfast_types::{
    Ballot, Keyspace,
    codec::{CodecError, Reader, Writer},
};

use super::format::{BLOCK_BYTES_MAX, CHECKSUM_BYTES, KEY_BYTES_MAX, shared_bytes};

/// Separators per group. A search scans half a group on average, in some tenths of a microsecond.
const GROUP: usize = 16;

/// The longest encoded separator in the file.
pub(super) const SEPARATOR_BYTES_MAX: usize = KEY_BYTES_MAX + 64;

/// The memory of one separator, unless names are long and dissimilar.
const USUAL_SEPARATOR_BYTES: usize = 24;

/// The most separators that are preallocated from a footer's count, enough for a run of 130 GB. The
/// buffers grow for more.
const EXPECTED_MAX: u64 = 1 << 24;

/// Bytes of keyspace and bucket at the start of a register's key.
const SCOPE_BYTES: usize = 17;

/// The terminator of a register's name.
const NAME_END: [u8; 2] = [0, 1];

/// Bytes of the version at the end of a register's key.
const VERSION_BYTES: usize = 16;

/// A separator that is above `last` (a block's last key) and at most `first` (the next block's
/// first key). If `first` is a register's key, its name is shortened where possible. The result
/// still parses as a key, because it may become the bound of a corrupt range.
#[must_use]
pub(crate) fn separator_key(last: &[u8], first: &[u8]) -> Vec<u8> {
    let is_register = first.first().is_some_and(|kind| Keyspace::try_from(*kind).is_ok());
    let name_end = first.len().checked_sub(VERSION_BYTES + NAME_END.len());
    let Some(name_end) = name_end.filter(|end| is_register && *end >= SCOPE_BYTES) else {
        return first.to_vec();
    };
    let same = shared_bytes(last, first);
    let ends_well = first[name_end..name_end + NAME_END.len()] == NAME_END;
    // The name cannot be shortened if it is the last key's name too, or if `first` begins with the
    // last key.
    if !ends_well || same >= name_end || same >= last.len() {
        return first.to_vec();
    }
    let name = if same < SCOPE_BYTES { SCOPE_BYTES } else { same + 1 };
    [&first[..name], &NAME_END].concat()
}

/// The position of a block in its file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BlockAt {
    /// Offset in the file.
    pub offset: u64,
    /// Length, checksum included.
    pub len: u32,
}

/// Finds the blocks of a run.
pub(crate) trait SeparatorIndex: Send + Sync {
    /// The number of blocks.
    fn blocks(&self) -> usize;

    /// Where the blocks end in the file.
    fn end(&self) -> u64;

    /// Where a block is stored; `None` after the last.
    fn block_at(&self, block: usize) -> Option<BlockAt>;

    /// The separator of a block; `None` after the last.
    fn key(&self, block: usize) -> Option<Bytes>;

    /// The number of blocks whose separator is at most `key`. Only the last of them can hold `key`.
    fn upto(&self, key: &[u8]) -> usize;

    /// Bytes in memory.
    fn memory_bytes(&self) -> usize;
}

/// Collects separators that are rebuilt from a run's blocks.
pub(crate) trait SeparatorStore {
    /// Adds the next block, which adjoins the last.
    fn push(&mut self, len: u32, key: &[u8]);

    /// The index of the added blocks.
    fn finish(self: Box<Self>) -> Box<dyn SeparatorIndex>;
}

/// The separators of a run, in memory.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Separators {
    groups: Vec<SeparatorGroup>,
    /// For each separator: the block's length (varint), the length of the prefix shared with the
    /// previous separator (varint, 0 for the first of a group), and the rest of the key (blob).
    bytes: Vec<u8>,
    blocks: usize,
    /// Where the blocks end in the file.
    end: u64,
}

/// The file offset of a group's first block, and the index of its first separator in `bytes`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct SeparatorGroup {
    offset: u64,
    begin: u64,
}

impl Separators {
    /// Adds the next block, which adjoins the last. `key` must be above the previous separator, and
    /// `shared` must be the full length of their common prefix.
    #[inline]
    fn push(&mut self, len: u32, key: &[u8], mut shared: usize) {
        if self.blocks.is_multiple_of(GROUP) {
            self.groups.push(SeparatorGroup { offset: self.end, begin: self.bytes.len() as u64 });
            shared = 0;
        }
        let mut out = Writer::from(std::mem::take(&mut self.bytes));
        out.varint(len.into());
        out.varint(shared as u64);
        out.blob(&key[shared..]);
        self.bytes = out.into_bytes();
        self.end += u64::from(len);
        self.blocks += 1;
    }

    /// A cursor whose next `advance` moves to the separator of `block`.
    fn walk(&self, block: usize) -> SeparatorCursor<'_> {
        let number = block / GROUP;
        let group = self.groups.get(number);
        let begin = group.map_or(self.bytes.len(), |group| group.begin as usize);
        let mut walk = SeparatorCursor {
            input: Reader::new(&self.bytes[begin..]),
            at: BlockAt { offset: group.map_or(self.end, |group| group.offset), len: 0 },
            key: Vec::new(),
        };
        for _ in number * GROUP..block {
            walk.advance();
        }
        walk
    }

    /// Frees unused capacity.
    fn shrink(&mut self) {
        self.bytes.shrink_to_fit();
        self.groups.shrink_to_fit();
    }
}

impl SeparatorIndex for Separators {
    fn blocks(&self) -> usize {
        self.blocks
    }

    fn end(&self) -> u64 {
        self.end
    }

    fn block_at(&self, block: usize) -> Option<BlockAt> {
        let mut walk = self.walk(block);
        walk.advance().then_some(walk.at)
    }

    fn key(&self, block: usize) -> Option<Bytes> {
        let mut walk = self.walk(block);
        walk.advance().then(|| walk.key.into())
    }

    fn upto(&self, key: &[u8]) -> usize {
        let whole = |group: &SeparatorGroup| {
            let mut input = Reader::new(&self.bytes[group.begin as usize..]);
            let held = input.varint().and_then(|_| input.varint()).and_then(|_| input.blob());
            held.expect(SOUND)
        };
        let groups = self.groups.partition_point(|group| whole(group) <= key);
        let Some(number) = groups.checked_sub(1) else { return 0 };
        let mut input = Reader::new(&self.bytes[self.groups[number].begin as usize..]);
        let (mut count, mut common) = (number * GROUP, 0);
        // No key is built on the way. As in `BlockItems::seek`, the length of the prefix that a
        // separator shares with the previous one usually decides the comparison with `key`.
        while count < self.blocks.min((number + 1) * GROUP) {
            let (_, shared, tail) = read_kept(&mut input);
            if shared < common {
                break;
            }
            if shared == common {
                let rest = &key[common..];
                let same = shared_bytes(tail, rest);
                if tail.get(same) > rest.get(same) {
                    break;
                }
                common += same;
            }
            count += 1;
        }
        count
    }

    fn memory_bytes(&self) -> usize {
        self.bytes.capacity() + self.groups.capacity() * size_of::<SeparatorGroup>()
    }
}

/// The panic message for malformed bytes in memory, which only this module writes.
const SOUND: &str = "separators in memory are intact";

/// Reads the block's length, the shared length and the rest of the key from memory.
fn read_kept<'a>(input: &mut Reader<'a>) -> (u32, usize, &'a [u8]) {
    let len = input.narrow().expect(SOUND);
    (len, input.narrow().expect(SOUND), input.blob().expect(SOUND))
}

/// Iterates over separators in order.
struct SeparatorCursor<'a> {
    input: Reader<'a>,
    /// The current block.
    at: BlockAt,
    /// Its separator.
    key: Vec<u8>,
}

impl SeparatorCursor<'_> {
    /// Moves to the next separator. Returns `false` at the end.
    fn advance(&mut self) -> bool {
        if self.input.remaining() == 0 {
            return false;
        }
        let (len, shared, tail) = read_kept(&mut self.input);
        self.at = BlockAt { offset: self.at.offset + u64::from(self.at.len), len };
        self.key.truncate(shared);
        self.key.extend_from_slice(tail);
        true
    }
}

/// The separators of a run that is being written.
#[derive(Debug, Default)]
pub(crate) struct SeparatorsWriter {
    separators: Separators,
    /// The last separator.
    last: Vec<u8>,
    /// The highest ballot of each block.
    highest: Vec<Ballot>,
}

impl SeparatorsWriter {
    /// Adds the next block.
    pub fn push(&mut self, len: u32, key: &[u8], highest: Ballot) {
        self.separators.push(len, key, shared_bytes(&self.last, key));
        key.clone_into(&mut self.last);
        self.highest.push(highest);
    }

    /// The separators so far.
    pub(super) const fn separators(&self) -> &Separators {
        &self.separators
    }

    /// The separators in the form that a reader keeps.
    pub(super) fn into_keys(mut self) -> Separators {
        self.separators.shrink();
        self.separators
    }

    /// Blocks so far.
    #[must_use]
    pub const fn blocks(&self) -> u64 {
        self.highest.len() as u64
    }

    /// Passes the encoded section to `out`, one separator at a time and without the checksum.
    /// `last` is the run's last key.
    ///
    /// # Errors
    /// The first error of `out`.
    pub fn write<E>(
        &self,
        last: &[u8],
        mut out: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut walk = self.separators.walk(0);
        for highest in &self.highest {
            assert!(walk.advance(), "each block has a separator");
            let mut separator = Writer::with_capacity(walk.key.len() + 48);
            separator.varint(walk.at.offset);
            separator.varint(walk.at.len.into());
            separator.blob(&walk.key);
            highest.encode(&mut separator);
            out(&separator.into_bytes())?;
        }
        let mut end = Writer::with_capacity(last.len() + 4);
        end.blob(last);
        out(&end.into_bytes())
    }
}

impl SeparatorStore for SeparatorsWriter {
    fn push(&mut self, len: u32, key: &[u8]) {
        Self::push(self, len, key, Ballot::ZERO);
    }

    fn finish(self: Box<Self>) -> Box<dyn SeparatorIndex> {
        Box::new(self.into_keys())
    }
}

/// Parses the separators of a file from pieces of any length.
#[derive(Debug)]
pub(crate) struct SeparatorsReader {
    separators: Separators,
    count: u64,
    /// The last separator.
    last: Vec<u8>,
    /// The start of a separator that the next piece completes.
    rest: Vec<u8>,
}

impl SeparatorsReader {
    /// A reader for a run of `count` blocks.
    #[must_use]
    pub fn new(count: u64) -> Self {
        // Preallocating is free until the memory is written, while growing copies millions of
        // separators.
        let expected = count.min(EXPECTED_MAX) as usize;
        let groups = Vec::with_capacity(expected.div_ceil(GROUP));
        let bytes = Vec::with_capacity(expected * USUAL_SEPARATOR_BYTES);
        let separators = Separators { groups, bytes, ..Separators::default() };
        Self { separators, count, last: Vec::new(), rest: Vec::new() }
    }

    /// Takes the next piece.
    ///
    /// # Errors
    /// [`CodecError`] unless the blocks adjoin and their separators ascend.
    pub fn take(&mut self, piece: &[u8]) -> Result<(), CodecError> {
        let mut rest = std::mem::take(&mut self.rest);
        // Only the start of the piece is copied, to complete `rest`. The remainder is parsed in
        // place.
        let (head, tail) = piece.split_at(piece.len().min(SEPARATOR_BYTES_MAX));
        rest.extend_from_slice(head);
        let mut left = self.take_whole(&rest)?;
        if !tail.is_empty() {
            left = self.take_whole(&piece[head.len() - left.len()..])?;
        }
        self.rest = left.to_vec();
        Ok(())
    }

    /// Parses the complete separators, and returns the remaining bytes. At most
    /// [`SEPARATOR_BYTES_MAX`] bytes remain.
    fn take_whole<'a>(&mut self, bytes: &'a [u8]) -> Result<&'a [u8], CodecError> {
        let (mut input, mut last) = (Reader::new(bytes), &self.last[..]);
        while (self.separators.blocks as u64) < self.count {
            let mut ahead = input.clone();
            last = match take_separator(&mut ahead, last, &mut self.separators) {
                Err(CodecError::Truncated) if input.remaining() <= SEPARATOR_BYTES_MAX => break,
                other => other?,
            };
            input = ahead;
        }
        if input.remaining() > SEPARATOR_BYTES_MAX {
            return Err(CodecError::Trailing);
        }
        self.last = last.to_vec();
        Ok(&bytes[bytes.len() - input.remaining()..])
    }

    /// Returns the separators.
    ///
    /// # Errors
    /// [`CodecError`] if they are incomplete, or their blocks do not end at `end`.
    pub fn finish(mut self, end: u64) -> Result<Separators, CodecError> {
        let mut input = Reader::new(&self.rest);
        input.blob()?;
        input.finish()?;
        if (self.separators.blocks as u64, self.separators.end) != (self.count, end) {
            return Err(CodecError::Unknown("end of blocks"));
        }
        self.separators.shrink();
        Ok(self.separators)
    }
}

/// Reads and adds the separator that follows `last`, and returns its key.
#[inline]
fn take_separator<'a>(
    input: &mut Reader<'a>,
    last: &[u8],
    separators: &mut Separators,
) -> Result<&'a [u8], CodecError> {
    let (BlockAt { offset, len }, key) = read_separator(input)?;
    let shared = shared_bytes(last, key);
    let rises = separators.blocks == 0 || last.get(shared) < key.get(shared);
    if offset != separators.end || !rises {
        return Err(CodecError::Unknown("separator"));
    }
    separators.push(len, key, shared);
    Ok(key)
}

/// Reads one separator as the file encodes it.
#[inline]
pub(super) fn read_separator<'a>(
    input: &mut Reader<'a>,
) -> Result<(BlockAt, &'a [u8]), CodecError> {
    let offset = input.varint()?;
    let len = input.varint()?;
    let key = input.blob()?;
    Ballot::decode(input)?;
    if !(CHECKSUM_BYTES as u64..=BLOCK_BYTES_MAX as u64).contains(&len) {
        return Err(CodecError::Unknown("separator"));
    }
    Ok((BlockAt { offset, len: len as u32 }, key))
}

#[cfg(test)]
mod tests;
