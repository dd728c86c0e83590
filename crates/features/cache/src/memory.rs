//! The pieces in memory. Fragments that touch are joined, so unaligned ranges add up to blocks.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Range,
};

use bytes::Bytes;

use crate::{content::NamedContent, limits::BLOCK_BYTES};

/// The memory that a piece takes beside its bytes: its entries here, and the alignment of a buffer
/// that was read from the disk.
const PIECE_OVERHEAD_BYTES: u64 = 8 << 10;

/// A block keeps at most this many separate fragments, because a lookup scans them.
const FRAGMENTS_MAX: usize = 16;

/// The metrics of the blocks in memory.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryCacheStats {
    /// The limit on `used_bytes`.
    pub capacity_bytes: u64,
    /// The memory of the cached pieces.
    pub used_bytes: u64,
    /// Bytes that were served from memory.
    pub hit_bytes: u64,
    /// Bytes that came from the disk or the upstream.
    pub miss_bytes: u64,
    /// Bytes that were evicted to make space.
    pub evicted_bytes: u64,
}

/// Consecutive bytes of one block.
#[derive(Clone)]
pub(crate) struct CachedPiece {
    /// The offset in the object.
    pub(crate) start: u64,
    pub(crate) bytes: Bytes,
}

/// A content and the number of one of its blocks.
type MemoryKey = (NamedContent, u64);

/// Evicts the block that was not used for the longest time, unless a reader holds it.
#[derive(Default)]
pub(crate) struct MemoryBlocks {
    /// Each block's key in `by_age`, and its pieces, which do not touch each other.
    blocks: HashMap<MemoryKey, (u64, Vec<CachedPiece>)>,
    /// The blocks that are not held.
    by_age: BTreeMap<u64, MemoryKey>,
    /// The number of readers that hold a block, which may still have to arrive.
    held: HashMap<MemoryKey, u32>,
    uses: u64,
    pub(crate) stats: MemoryCacheStats,
}

impl MemoryBlocks {
    pub(crate) fn new(capacity_bytes: u64) -> Self {
        let stats = MemoryCacheStats { capacity_bytes, ..MemoryCacheStats::default() };
        Self { stats, ..Self::default() }
    }

    /// The cached piece that contains `piece`.
    pub(crate) fn find(&self, content: NamedContent, piece: &Range<u64>) -> Option<&CachedPiece> {
        let (_, pieces) = self.blocks.get(&(content, piece.start / BLOCK_BYTES))?;
        pieces.iter().find(|it| it.start <= piece.start && piece.end <= it.range().end)
    }

    /// Like [`Self::find`], but counts as a use.
    pub(crate) fn get(&mut self, content: NamedContent, piece: &Range<u64>) -> Option<CachedPiece> {
        let found = self.find(content, piece)?.clone();
        let key = (content, piece.start / BLOCK_BYTES);
        let pieces = self.take(&key);
        self.put(key, pieces);
        self.stats.hit_bytes += piece.end - piece.start;
        Some(found)
    }

    /// Adds a piece, and returns it joined with those that it touches.
    pub(crate) fn insert(&mut self, content: NamedContent, piece: CachedPiece) -> CachedPiece {
        self.stats.miss_bytes += piece.bytes.len() as u64;
        let key = (content, piece.start / BLOCK_BYTES);
        let range = piece.range();
        let touches = |it: &CachedPiece| it.start <= range.end && range.start <= it.range().end;
        let (touching, mut others): (Vec<_>, Vec<_>) =
            self.take(&key).into_iter().partition(touches);
        let joined = touching.into_iter().fold(piece, CachedPiece::join);
        others.insert(0, joined.clone());
        others.truncate(FRAGMENTS_MAX);
        self.put(key, others);
        while self.stats.used_bytes > self.stats.capacity_bytes
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.stats.evicted_bytes += memory_bytes(&self.take(&oldest));
        }
        joined
    }

    /// The most blocks that can be held. The other quarter lets further readers share fetches.
    pub(crate) const fn held_max(&self) -> usize {
        (self.stats.capacity_bytes / 4 * 3 / BLOCK_BYTES) as usize
    }

    /// Keeps the blocks with these numbers until they are released, if they all fit.
    pub(crate) fn hold(&mut self, content: NamedContent, numbers: &[u64]) -> bool {
        let keys = numbers.iter().map(|number| (content, *number));
        let added = keys.clone().filter(|key| !self.held.contains_key(key)).count();
        if self.held.len() + added > self.held_max() {
            return false;
        }
        for key in keys {
            *self.held.entry(key).or_default() += 1;
            if let Some((used_at, _)) = self.blocks.get(&key) {
                self.by_age.remove(used_at);
            }
        }
        true
    }

    pub(crate) fn release(&mut self, content: NamedContent, number: u64) {
        let key = (content, number);
        let readers = self.held.remove(&key).unwrap_or(0);
        if readers > 1 {
            self.held.insert(key, readers - 1);
        } else if let Some((used_at, _)) = self.blocks.get(&key) {
            self.by_age.insert(*used_at, key);
        }
    }

    fn take(&mut self, key: &MemoryKey) -> Vec<CachedPiece> {
        let Some((used_at, pieces)) = self.blocks.remove(key) else { return Vec::new() };
        self.by_age.remove(&used_at);
        self.stats.used_bytes -= memory_bytes(&pieces);
        pieces
    }

    fn put(&mut self, key: MemoryKey, pieces: Vec<CachedPiece>) {
        self.uses += 1;
        self.stats.used_bytes += memory_bytes(&pieces);
        if !self.held.contains_key(&key) {
            self.by_age.insert(self.uses, key);
        }
        self.blocks.insert(key, (self.uses, pieces));
    }
}

fn memory_bytes(pieces: &[CachedPiece]) -> u64 {
    pieces.iter().map(|piece| piece.bytes.len() as u64 + PIECE_OVERHEAD_BYTES).sum()
}

impl CachedPiece {
    pub(crate) fn range(&self) -> Range<u64> {
        self.start..self.start + self.bytes.len() as u64
    }

    /// The part of this piece at `range` of the object.
    pub(crate) fn slice(&self, range: &Range<u64>) -> Self {
        let within = (range.start - self.start) as usize..(range.end - self.start) as usize;
        Self { start: range.start, bytes: self.bytes.slice(within) }
    }

    /// Joins two pieces that touch or overlap.
    fn join(self, other: Self) -> Self {
        let (first, second) = if self.start <= other.start { (self, other) } else { (other, self) };
        let added = first.range().end..second.range().end;
        if added.is_empty() {
            return first;
        }
        let bytes = [&first.bytes[..], &second.slice(&added).bytes[..]].concat();
        Self { start: first.start, bytes: bytes.into() }
    }
}
