//! The cached pieces: in memory, and on the disk if there is one.

use std::ops::Range;

use parking_lot::Mutex;

use crate::{
    content::NamedContent,
    disk::DiskBlocks,
    memory::{CachedPiece, MemoryBlocks},
};

/// In all methods, `wanted` is the range of the client's request, by which the disk cache decides
/// what to admit.
pub(crate) struct PieceStore {
    pub(crate) memory: Mutex<MemoryBlocks>,
    pub(crate) disk: Option<DiskBlocks>,
}

impl PieceStore {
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
