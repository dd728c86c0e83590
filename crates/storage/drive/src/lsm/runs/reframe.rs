//! Rebuilds a run's *separators* (the lower bound of each block's keys) and its Bloom filter from
//! its blocks, if its footer or separators are corrupt.
//!
//! Blocks are contiguous from offset 0, and each ends with a checksum that covers its number. A
//! block therefore ends after the first item that is followed by the checksum of the bytes so far.

use bytes::Bytes;
use holdfast_types::codec::CodecError;

use crate::device::{DiskError, DiskFile};

use super::{
    RunMeta,
    filter::{Filter, FilterBuilder},
    format::{BLOCK_BYTES_MAX, BlockItems, CHECKSUM_BYTES, RunPart, RunSalt},
    separators::{SeparatorIndex, SeparatorStore, SeparatorsWriter, separator_key},
};

/// Reads the whole run. If a block is corrupt too, the following blocks cannot be located, so they
/// all become one last block that fails its checksum. No filter is built in that case, because it
/// would report the keys of that block as absent (INV-RUN-1).
///
/// With a `store`, the separators go there instead of into memory, and no filter is built.
///
/// Returns `None` if not even the first block is intact, or if the blocks are out of key order.
pub(super) fn rebuild_frame(
    file: &dyn DiskFile,
    salt: RunSalt,
    meta: &RunMeta,
    io_bytes: usize,
    store: Option<Box<dyn SeparatorStore>>,
) -> Result<Option<(Box<dyn SeparatorIndex>, Option<Filter>)>, DiskError> {
    let end = file.len()?.min(meta.bytes);
    let mut blocks = BlockScanner { file, salt, io_bytes, offset: 0, end, window: Bytes::new() };
    let mut filter = store.is_none().then(|| FilterBuilder::for_keys(meta.items.min(end)));
    let mut separators = store.unwrap_or_else(|| Box::new(SeparatorsWriter::default()));
    let mut number = 0;
    let mut previous: Option<Bytes> = None;
    while let Some(FoundBlock { len, keys }) = blocks.read_block(number)? {
        let separator = match &previous {
            None => keys[0].to_vec(),
            Some(previous) if *previous < keys[0] => separator_key(previous, &keys[0]),
            Some(_) => return Ok(None),
        };
        separators.push(len as u32, &separator);
        number += 1;
        if let Some(filter) = &mut filter {
            keys.iter().for_each(|key| filter.add(key));
        }
        previous = keys.last().cloned();
        if previous.as_ref() >= Some(&meta.last) {
            let filter = filter.and_then(|filter| Filter::from_bytes(filter.into_bytes()));
            return Ok(Some((separators.finish(), filter)));
        }
    }
    let Some(previous) = previous else { return Ok(None) };
    // One last block stands for all remaining keys. Its length of one byte is too short for a
    // checksum, so every read finds it corrupt.
    separators.push(1, &[&previous[..], &[0]].concat());
    Ok(Some((separators.finish(), None)))
}

/// A block that passed its checksum. It has at least one key.
struct FoundBlock {
    len: usize,
    keys: Vec<Bytes>,
}

struct BlockScanner<'a> {
    file: &'a dyn DiskFile,
    salt: RunSalt,
    io_bytes: usize,
    /// Where the next block starts.
    offset: u64,
    end: u64,
    /// The bytes that have been read from `offset` on.
    window: Bytes,
}

impl BlockScanner<'_> {
    /// Returns the next block, or `None` if it is corrupt.
    fn read_block(&mut self, number: u64) -> Result<Option<FoundBlock>, DiskError> {
        let len_max = (self.end - self.offset).min(BLOCK_BYTES_MAX as u64) as usize;
        loop {
            match self.parse_block(number) {
                Ok(block) => {
                    self.offset += block.len as u64;
                    self.window = self.window.slice(block.len..);
                    return Ok(Some(block));
                }
                Err(CodecError::Truncated) if self.window.len() < len_max => {
                    let len = (2 * self.window.len()).max(self.io_bytes).min(len_max);
                    let mut bytes = vec![0; len];
                    self.file.read_medium(self.offset, &mut bytes)?;
                    self.window = bytes.into();
                }
                Err(_) => return Ok(None),
            }
        }
    }

    fn parse_block(&self, number: u64) -> Result<FoundBlock, CodecError> {
        let mut items = BlockItems::new(self.window.clone());
        let mut hash = self.salt.begin(RunPart::Block(number));
        let mut keys = Vec::new();
        loop {
            let start = items.position();
            keys.push(items.next_from(b"")?.ok_or(CodecError::Truncated)?.key);
            let end = items.position();
            hash.update(&self.window[start..end]);
            let len = end + CHECKSUM_BYTES;
            if self.window.get(end..len).ok_or(CodecError::Truncated)? == hash.checksum() {
                return Ok(FoundBlock { len, keys });
            }
        }
    }
}
