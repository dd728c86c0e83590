//! Recognizes uncached data that clients read for the second time. A client's read may evict files
//! that are not idle only if it is such a repeated read.
//!
//! The bytes that clients took are counted, not the blocks that were fetched. A single scan fetches
//! many blocks twice, because its ranges are unaligned or its client pauses.

use std::collections::{BTreeMap, VecDeque};

use crate::{
    index::CacheIndex,
    layout::{CacheFile, CacheFileId},
    past_files::PastFiles,
};

/// A single pass may read some bytes of a file twice, such as headers and footers. The allowance
/// for that is this many bytes or an eighth of the file, whichever is more.
const REPEATED_BYTES_MIN: u64 = 256 << 10;

/// The files that were most recently read without being cached. Only as many are tracked as would
/// fit the cache. Repeated scans of more data than that are therefore not recognized.
#[derive(Default)]
pub(crate) struct UncachedReads {
    read_bytes: BTreeMap<CacheFileId, u32>,
    /// The same files with their full sizes, oldest first.
    order: VecDeque<(CacheFileId, u64)>,
    full_bytes: u64,
}

impl UncachedReads {
    /// Adds the files that are no longer tracked to `past`.
    pub(crate) fn record(
        &mut self,
        file: &CacheFile,
        bytes: u64,
        limits: &CacheIndex,
        past: &mut PastFiles,
    ) {
        let read = self.read_bytes.entry(file.id).or_insert_with(|| {
            self.order.push_back((file.id, file.full_bytes));
            self.full_bytes += file.full_bytes;
            0
        });
        *read = read.saturating_add(bytes as u32);
        while (self.full_bytes > limits.limit_bytes || self.order.len() > limits.files_max)
            && let Some((oldest, full_bytes)) = self.order.pop_front()
        {
            self.read_bytes.remove(&oldest);
            past.insert(oldest);
            self.full_bytes -= full_bytes;
        }
    }

    /// Whether a request for `bytes` of the file brings the total that was read above the file's
    /// length plus the allowance ([`REPEATED_BYTES_MIN`]).
    pub(crate) fn is_repeated(&self, file: &CacheFile, bytes: u64) -> bool {
        let read = u64::from(self.read_bytes.get(&file.id).copied().unwrap_or(0));
        let length = file.body.end - file.body.start;
        read + bytes > length + (length / 8).max(REPEATED_BYTES_MIN)
    }
}
