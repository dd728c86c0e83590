//! [`Slots`]: the storage of a memtable. Each key and its entry occupy a numbered *slot*, and the
//! memtable's indexes refer to these numbers.

use std::ops::{Index, IndexMut};

use bytes::Bytes;

use super::MemtableEntry;

/// Slots are allocated in chunks, so that a growing memtable is never copied.
const CHUNK_SLOTS: usize = 256;

#[derive(Default, Debug)]
pub(super) struct KeySlot {
    pub key: Bytes,
    pub entry: MemtableEntry,
}

#[derive(Default, Debug)]
pub(super) struct Slots {
    chunks: Vec<Vec<KeySlot>>,
    /// Slots in all chunks, including the free ones.
    count: u32,
    free: Vec<u32>,
}

impl Slots {
    /// Slots in use.
    pub(super) fn len(&self) -> usize {
        self.count as usize - self.free.len()
    }

    pub(super) fn insert(&mut self, slot: KeySlot) -> u32 {
        if let Some(number) = self.free.pop() {
            self[number] = slot;
            return number;
        }
        let chunk = self.count as usize / CHUNK_SLOTS;
        if chunk == self.chunks.len() {
            self.chunks.push(Vec::with_capacity(CHUNK_SLOTS));
        }
        self.chunks[chunk].push(slot);
        self.count += 1;
        self.count - 1
    }

    pub(super) fn remove(&mut self, number: u32) -> KeySlot {
        self.free.push(number);
        std::mem::take(&mut self[number])
    }
}

impl Index<u32> for Slots {
    type Output = KeySlot;

    fn index(&self, number: u32) -> &KeySlot {
        &self.chunks[number as usize / CHUNK_SLOTS][number as usize % CHUNK_SLOTS]
    }
}

impl IndexMut<u32> for Slots {
    fn index_mut(&mut self, number: u32) -> &mut KeySlot {
        &mut self.chunks[number as usize / CHUNK_SLOTS][number as usize % CHUNK_SLOTS]
    }
}
