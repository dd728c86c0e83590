//! The cached pieces: in memory, and on the disk if there is one.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use parking_lot::Mutex;

use crate::{
    content::{NamedContent, piece_at},
    disk::DiskBlocks,
    limits::{BLOCK_BYTES, UNHELD_RANGE_BYTES_MAX},
    memory::{CachedPiece, MemoryBlocks},
};

/// In all methods, `wanted` is the range of the client's request, by which the disk cache decides
/// what to admit.
pub(crate) struct PieceStore {
    pub(crate) memory: Arc<Mutex<MemoryBlocks>>,
    pub(crate) disk: Option<DiskBlocks>,
}

/// Keeps a reader's blocks in memory, from their arrival until the reader has passed them.
pub(crate) struct HeldBlocks {
    memory: Arc<Mutex<MemoryBlocks>>,
    content: NamedContent,
    /// In ascending order.
    numbers: VecDeque<u64>,
}

impl HeldBlocks {
    /// Releases the blocks that end at or before `offset`.
    pub(crate) fn release_before(&mut self, offset: u64) {
        while let Some(number) = self.numbers.pop_front_if(|it| *it < offset / BLOCK_BYTES) {
            self.memory.lock().release(self.content, number);
        }
    }
}

impl Drop for HeldBlocks {
    fn drop(&mut self) {
        self.release_before(u64::MAX);
    }
}

impl PieceStore {
    /// Holds the blocks of `range` that the disk lacks; `None` if the reader needs a spare.
    pub(crate) fn hold(&self, content: NamedContent, range: &Range<u64>) -> Option<HeldBlocks> {
        let held_max = self.memory.lock().held_max();
        let is_missing = |number: &u64| {
            let piece = piece_at(number * BLOCK_BYTES, range);
            !self.disk.as_ref().is_some_and(|disk| disk.may_have(content, &piece))
        };
        let all = range.start / BLOCK_BYTES..range.end.div_ceil(BLOCK_BYTES);
        let mut numbers: Vec<_> = all.filter(is_missing).take(held_max + 1).collect();
        if !self.memory.lock().hold(content, &numbers) {
            if self.disk.is_none() || range.end - range.start > UNHELD_RANGE_BYTES_MAX {
                return None;
            }
            numbers.clear();
        }
        Some(HeldBlocks { memory: self.memory.clone(), content, numbers: numbers.into() })
    }

    /// Whether [`Self::get`] would probably succeed.
    pub(crate) fn may_have(&self, content: NamedContent, piece: &Range<u64>) -> bool {
        let is_in_memory = self.memory.lock().find(content, piece).is_some();
        is_in_memory || self.disk.as_ref().is_some_and(|disk| disk.may_have(content, piece))
    }

    pub(crate) async fn get(
        &self,
        content: NamedContent,
        piece: &Range<u64>,
        wanted: &Range<u64>,
    ) -> Option<CachedPiece> {
        let in_memory = self.memory.lock().get(content, piece);
        let found = match in_memory {
            Some(found) => found,
            None => {
                let read = self.disk.as_ref()?.read(content, piece).await?;
                self.memory.lock().insert(content, read)
            }
        };
        // The disk may have had no space for it before, or may have lost it.
        self.fill_disk(content, &found, piece, wanted);
        Some(found.slice(piece))
    }

    /// Adds a piece that came from the upstream.
    pub(crate) fn insert(&self, content: NamedContent, piece: CachedPiece, wanted: &Range<u64>) {
        let range = piece.range();
        let joined = self.memory.lock().insert(content, piece);
        self.fill_disk(content, &joined, &range, wanted);
        if let Some(disk) = &self.disk {
            disk.record_miss(content, &range);
        }
    }

    /// Offers the disk all of `found` if that is a whole block, and otherwise its part at `piece`.
    fn fill_disk(
        &self,
        content: NamedContent,
        found: &CachedPiece,
        piece: &Range<u64>,
        wanted: &Range<u64>,
    ) {
        match &self.disk {
            Some(disk) if content.is_block(&found.range()) => disk.fill(content, found, wanted),
            Some(disk) => disk.fill(content, &found.slice(piece), wanted),
            None => {}
        }
    }
}
