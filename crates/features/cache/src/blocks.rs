//! The cached pieces: in memory, and on the disk if there is one.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use parking_lot::Mutex;

use crate::{
    content::{NamedContent, piece_at, pieces},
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
        let is_missing =
            |number: &u64| !self.is_on_disk(content, &piece_at(number * BLOCK_BYTES, range));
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
        self.is_in_memory(content, piece) || self.is_on_disk(content, piece)
    }

    pub(crate) fn is_in_memory(&self, content: NamedContent, piece: &Range<u64>) -> bool {
        self.memory.lock().find(content, piece).is_some()
    }

    fn is_on_disk(&self, content: NamedContent, piece: &Range<u64>) -> bool {
        self.disk.as_ref().is_some_and(|disk| disk.may_have(content, piece))
    }

    /// The pieces of `run`, up to the first that is missing.
    pub(crate) async fn get(
        &self,
        content: NamedContent,
        run: &Range<u64>,
        wanted: &Range<u64>,
    ) -> Vec<CachedPiece> {
        let mut from_disk = Vec::new().into_iter();
        let mut found = Vec::new();
        for piece in pieces(run) {
            if from_disk.len() == 0 {
                let in_memory = self.memory.lock().get(content, &piece);
                if let Some(cached) = in_memory {
                    // The disk may have had no space for it before, or may have lost it.
                    self.fill_disk(content, &cached, &piece, wanted);
                    found.push(cached.slice(&piece));
                    continue;
                }
                let Some(disk) = &self.disk else { break };
                let absent = pieces(&(piece.end..run.end));
                let absent = absent.take_while(|it| !self.is_in_memory(content, it));
                let end = absent.last().map_or(piece.end, |last| last.end);
                from_disk = disk.read_run(content, &(piece.start..end)).await.into_iter();
            }
            let Some(read) = from_disk.next() else { break };
            let range = read.range();
            let joined = self.memory.lock().insert(content, read);
            if joined.range() != range {
                self.fill_disk(content, &joined, &piece, wanted);
            }
            found.push(joined.slice(&piece));
        }
        found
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
