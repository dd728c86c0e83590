//! Fence keys: where each block of a run lies, and a key that parts it from the block before.
//!
//! In memory for as long as the run is open, one a block, and there are millions of blocks: a fence is as short
//! as it can be ([`fence_key`]), and of its key only what it does not share with the fence before is kept, so that
//! long keys cost little more than short ones. Every [`GROUP`]th is whole, for the search.

use bytes::Bytes;
use holdfast_types::{
    Ballot, Keyspace,
    codec::{CodecError, Reader, Writer},
};

use super::format::{BLOCK_BYTES_MAX, CHECKSUM_BYTES, KEY_BYTES_MAX, shared_bytes};

/// Fence keys of which the first is whole: a search goes over half of them, some tenths of a microsecond.
const GROUP: usize = 16;

/// No fence is longer in the file.
pub(super) const FENCE_BYTES_MAX: usize = KEY_BYTES_MAX + 64;

/// What a fence takes in memory, unless names are long and unlike each other.
const USUAL_FENCE_BYTES: usize = 24;

/// Fence keys that room is made for on a footer's word: those of 130 GB. More find room as they come.
const EXPECTED_MAX: u64 = 1 << 24;

/// Keyspace and bucket, with which a register's key begins.
const SCOPE_BYTES: usize = 17;

/// What a register's name ends with.
const NAME_END: [u8; 2] = [0, 1];

/// A version, with which a register's key ends.
const VERSION_BYTES: usize = 16;

/// A key above `last`, the last of a block, and not above `first`, the first of the next one. Of registers it is
/// the key of a name as short as can be: where rot makes it the edge of a range, it reads as a key.
#[must_use]
pub(crate) fn fence_key(last: &[u8], first: &[u8]) -> Vec<u8> {
    let is_register = first.first().is_some_and(|kind| Keyspace::try_from(*kind).is_ok());
    let name_end = first.len().checked_sub(VERSION_BYTES + NAME_END.len());
    let Some(name_end) = name_end.filter(|end| is_register && *end >= SCOPE_BYTES) else {
        return first.to_vec();
    };
    let same = shared_bytes(last, first);
    let ends_well = first[name_end..name_end + NAME_END.len()] == NAME_END;
    // Another version of the same name, or a key that begins with the last one.
    if !ends_well || same >= name_end || same >= last.len() {
        return first.to_vec();
    }
    let name = if same < SCOPE_BYTES { SCOPE_BYTES } else { same + 1 };
    [&first[..name], &NAME_END].concat()
}

/// Where a block lies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BlockAt {
    /// Offset in the file.
    pub offset: u64,
    /// Length, checksum included.
    pub len: u32,
}

/// Finds the blocks of a run.
pub(crate) trait FenceIndex: Send + Sync {
    /// The number of blocks.
    fn blocks(&self) -> usize;

    /// Where the blocks end in the file.
    fn end(&self) -> u64;

    /// Where a block is stored; `None` after the last.
    fn place(&self, block: usize) -> Option<BlockAt>;

    /// The key of a block's fence; `None` after the last.
    fn key(&self, block: usize) -> Option<Bytes>;

    /// Blocks whose fence is not above `key`: the last of them holds `key`, if any does.
    fn upto(&self, key: &[u8]) -> usize;

    /// Bytes in memory.
    fn memory_bytes(&self) -> usize;
}

/// Collects fences that are rebuilt from a run's blocks.
pub(crate) trait FenceStore {
    /// Adds the next block, which adjoins the last.
    fn push(&mut self, len: u32, key: &[u8]);

    /// The index of the added blocks.
    fn finish(self: Box<Self>) -> Box<dyn FenceIndex>;
}

/// The fences of a run, in memory.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct FenceKeys {
    groups: Vec<FenceGroup>,
    /// Of each fence: length of its block varint; bytes that its key shares with the one before varint, 0 for the
    /// first of a group; the rest of the key blob.
    bytes: Vec<u8>,
    blocks: usize,
    /// Where the blocks end in the file.
    end: u64,
}

/// Where the first block of a group lies, and where its fences begin.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct FenceGroup {
    offset: u64,
    begin: u64,
}

impl FenceKeys {
    /// Adds the next block, which adjoins the last. Keys rise; this one has `shared` bytes of the one before, and no more.
    #[inline]
    fn push(&mut self, len: u32, key: &[u8], mut shared: usize) {
        if self.blocks.is_multiple_of(GROUP) {
            self.groups.push(FenceGroup { offset: self.end, begin: self.bytes.len() as u64 });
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

    /// The fences from a block on; before the end there is one.
    fn walk(&self, block: usize) -> FenceCursor<'_> {
        let number = block / GROUP;
        let group = self.groups.get(number);
        let begin = group.map_or(self.bytes.len(), |group| group.begin as usize);
        let mut walk = FenceCursor {
            input: Reader::new(&self.bytes[begin..]),
            at: BlockAt { offset: group.map_or(self.end, |group| group.offset), len: 0 },
            key: Vec::new(),
        };
        for _ in number * GROUP..block {
            walk.advance();
        }
        walk
    }

    /// Gives back the room for more.
    fn shrink(&mut self) {
        self.bytes.shrink_to_fit();
        self.groups.shrink_to_fit();
    }
}

impl FenceIndex for FenceKeys {
    fn blocks(&self) -> usize {
        self.blocks
    }

    fn end(&self) -> u64 {
        self.end
    }

    fn place(&self, block: usize) -> Option<BlockAt> {
        let mut walk = self.walk(block);
        walk.advance().then_some(walk.at)
    }

    fn key(&self, block: usize) -> Option<Bytes> {
        let mut walk = self.walk(block);
        walk.advance().then(|| walk.key.into())
    }

    fn upto(&self, key: &[u8]) -> usize {
        let whole = |group: &FenceGroup| {
            let mut input = Reader::new(&self.bytes[group.begin as usize..]);
            let held = input.varint().and_then(|_| input.varint()).and_then(|_| input.blob());
            held.expect(SOUND)
        };
        let groups = self.groups.partition_point(|group| whole(group) <= key);
        let Some(number) = groups.checked_sub(1) else { return 0 };
        let mut input = Reader::new(&self.bytes[self.groups[number].begin as usize..]);
        let (mut count, mut common) = (number * GROUP, 0);
        // Keys are not put together on the way: what one shares with the one before, which is not above `key`, mostly
        // tells where it stands, for they share all they can (see `BlockItems::seek`).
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
        self.bytes.capacity() + self.groups.capacity() * size_of::<FenceGroup>()
    }
}

/// Why bytes in memory can be read: this module wrote them.
const SOUND: &str = "fences in memory are what was pushed";

/// Length of the block, bytes shared, the rest of the key.
fn read_kept<'a>(input: &mut Reader<'a>) -> (u32, usize, &'a [u8]) {
    let len = input.narrow().expect(SOUND);
    (len, input.narrow().expect(SOUND), input.blob().expect(SOUND))
}

/// Goes over fences in order.
struct FenceCursor<'a> {
    input: Reader<'a>,
    /// The block passed last.
    at: BlockAt,
    /// Its fence's key.
    key: Vec<u8>,
}

impl FenceCursor<'_> {
    /// Goes to the next fence; `false` at the end.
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

/// Fence keys of a run that is written.
#[derive(Debug, Default)]
pub(crate) struct FencesWriter {
    fences: FenceKeys,
    /// The key of the last fence.
    last: Vec<u8>,
    /// The highest ballot of each block.
    highest: Vec<Ballot>,
}

impl FencesWriter {
    /// Adds the next block.
    pub fn push(&mut self, len: u32, key: &[u8], highest: Ballot) {
        self.fences.push(len, key, shared_bytes(&self.last, key));
        key.clone_into(&mut self.last);
        self.highest.push(highest);
    }

    /// What was pushed.
    pub(super) const fn fences(&self) -> &FenceKeys {
        &self.fences
    }

    /// The fences, as a reader keeps them.
    pub(super) fn into_keys(mut self) -> FenceKeys {
        self.fences.shrink();
        self.fences
    }

    /// Blocks so far.
    #[must_use]
    pub const fn blocks(&self) -> u64 {
        self.highest.len() as u64
    }

    /// Hands out the form of the file, without its checksum, in pieces of a fence; `last` is the last key of the run.
    ///
    /// # Errors
    /// The first of `out`.
    pub fn write<E>(
        &self,
        last: &[u8],
        mut out: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut walk = self.fences.walk(0);
        for highest in &self.highest {
            assert!(walk.advance(), "one a block");
            let mut fence = Writer::with_capacity(walk.key.len() + 48);
            fence.varint(walk.at.offset);
            fence.varint(walk.at.len.into());
            fence.blob(&walk.key);
            highest.encode(&mut fence);
            out(&fence.into_bytes())?;
        }
        let mut end = Writer::with_capacity(last.len() + 4);
        end.blob(last);
        out(&end.into_bytes())
    }
}

impl FenceStore for FencesWriter {
    fn push(&mut self, len: u32, key: &[u8]) {
        Self::push(self, len, key, Ballot::ZERO);
    }

    fn finish(self: Box<Self>) -> Box<dyn FenceIndex> {
        Box::new(self.into_keys())
    }
}

/// Reads the form of the file, in pieces of any length.
#[derive(Debug)]
pub(crate) struct FencesReader {
    fences: FenceKeys,
    count: u64,
    /// The key of the last fence.
    last: Vec<u8>,
    /// The beginning of what is not whole yet.
    rest: Vec<u8>,
}

impl FencesReader {
    /// Of a run of `count` blocks.
    #[must_use]
    pub fn new(count: u64) -> Self {
        // Memory that is not written to costs nothing, and to move millions of fences does.
        let expected = count.min(EXPECTED_MAX) as usize;
        let groups = Vec::with_capacity(expected.div_ceil(GROUP));
        let bytes = Vec::with_capacity(expected * USUAL_FENCE_BYTES);
        let fences = FenceKeys { groups, bytes, ..FenceKeys::default() };
        Self { fences, count, last: Vec::new(), rest: Vec::new() }
    }

    /// Takes the next piece.
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are not fences of adjoining blocks by rising key.
    pub fn take(&mut self, piece: &[u8]) -> Result<(), CodecError> {
        let mut rest = std::mem::take(&mut self.rest);
        // What was left is made whole by the beginning of the piece. The others are read where they lie.
        let (head, tail) = piece.split_at(piece.len().min(FENCE_BYTES_MAX));
        rest.extend_from_slice(head);
        let mut left = self.take_whole(&rest)?;
        if !tail.is_empty() {
            left = self.take_whole(&piece[head.len() - left.len()..])?;
        }
        self.rest = left.to_vec();
        Ok(())
    }

    /// Takes the fences that are whole; what is left is no longer than one.
    fn take_whole<'a>(&mut self, bytes: &'a [u8]) -> Result<&'a [u8], CodecError> {
        let (mut input, mut last) = (Reader::new(bytes), &self.last[..]);
        while (self.fences.blocks as u64) < self.count {
            let mut ahead = input.clone();
            last = match take_fence(&mut ahead, last, &mut self.fences) {
                Err(CodecError::Truncated) if input.remaining() <= FENCE_BYTES_MAX => break,
                other => other?,
            };
            input = ahead;
        }
        if input.remaining() > FENCE_BYTES_MAX {
            return Err(CodecError::Trailing);
        }
        self.last = last.to_vec();
        Ok(&bytes[bytes.len() - input.remaining()..])
    }

    /// The fences, when they were whole and their blocks end at `end`.
    ///
    /// # Errors
    /// [`CodecError`].
    pub fn finish(mut self, end: u64) -> Result<FenceKeys, CodecError> {
        let mut input = Reader::new(&self.rest);
        input.blob()?;
        input.finish()?;
        if (self.fences.blocks as u64, self.fences.end) != (self.count, end) {
            return Err(CodecError::Unknown("end of blocks"));
        }
        self.fences.shrink();
        Ok(self.fences)
    }
}

/// Reads the fence behind that of key `last`, and adds it; returns its key.
#[inline]
fn take_fence<'a>(
    input: &mut Reader<'a>,
    last: &[u8],
    fences: &mut FenceKeys,
) -> Result<&'a [u8], CodecError> {
    let (BlockAt { offset, len }, key) = read_fence(input)?;
    let shared = shared_bytes(last, key);
    let rises = fences.blocks == 0 || last.get(shared) < key.get(shared);
    if offset != fences.end || !rises {
        return Err(CodecError::Unknown("fence"));
    }
    fences.push(len, key, shared);
    Ok(key)
}

/// Reads one fence in the form of the file.
#[inline]
pub(super) fn read_fence<'a>(input: &mut Reader<'a>) -> Result<(BlockAt, &'a [u8]), CodecError> {
    let offset = input.varint()?;
    let len = input.varint()?;
    let key = input.blob()?;
    Ballot::decode(input)?;
    if !(CHECKSUM_BYTES as u64..=BLOCK_BYTES_MAX as u64).contains(&len) {
        return Err(CodecError::Unknown("fence"));
    }
    Ok((BlockAt { offset, len: len as u32 }, key))
}

#[cfg(test)]
mod tests;
