//! The blocks and names of a simulated disk's files, as calls see them and as they are on the
//! medium.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{Arc, LazyLock},
};

use holdfast_types::seam::Random;

use crate::device::{BLOCK, BLOCK_U64, directory_of};

use super::below;

/// Bytes of the unit in which a torn block mixes old and new.
const SECTOR: usize = 512;

pub(crate) type MediaBlock = Arc<[u8; BLOCK]>;

/// The marker for an unreadable block, recognized by its address. Writing to such a block replaces
/// the marker with a copy, which is readable.
static UNREADABLE: LazyLock<MediaBlock> = LazyLock::new(|| Arc::new([0xff; BLOCK]));

pub(crate) fn is_unreadable(block: &MediaBlock) -> bool {
    Arc::ptr_eq(block, &UNREADABLE)
}

/// Bytes of one file.
#[derive(Debug, Default, Clone)]
pub(crate) struct Inode {
    pub seen: BTreeMap<u64, MediaBlock>,
    pub media: BTreeMap<u64, MediaBlock>,
    pub dirty: BTreeSet<u64>,
    pub len: u64,
    pub media_len: u64,
    /// Blocks that occupy no space, now and as of the last sync.
    pub holes: BTreeSet<u64>,
    pub media_holes: BTreeSet<u64>,
}

/// A change to a name that no directory sync has made durable yet.
#[derive(Debug, Clone)]
pub(crate) enum NameChange {
    Create(String, u64),
    Rename(String, String),
    Remove(String),
}

impl NameChange {
    pub(crate) fn touches(&self, directory: &str) -> bool {
        match self {
            Self::Create(path, _) | Self::Remove(path) => directory_of(path) == directory,
            Self::Rename(from, to) => {
                directory_of(from) == directory || directory_of(to) == directory
            }
        }
    }

    pub(crate) fn apply(&self, names: &mut BTreeMap<String, u64>) {
        match self {
            Self::Create(path, inode) => {
                names.insert(path.clone(), *inode);
            }
            Self::Rename(from, to) => {
                if let Some(inode) = names.remove(from) {
                    names.insert(to.clone(), inode);
                }
            }
            Self::Remove(path) => {
                names.remove(path);
            }
        }
    }
}

impl Inode {
    pub(crate) fn allocated_bytes(&self) -> u64 {
        (self.len.div_ceil(BLOCK_U64) - self.holes.len() as u64) * BLOCK_U64
    }

    /// Makes blocks read as zeros.
    pub(crate) fn clear(&mut self, blocks: Range<u64>) {
        let stale: Vec<u64> = self.seen.range(blocks).map(|(block, _)| *block).collect();
        for block in stale {
            self.seen.remove(&block);
            self.dirty.insert(block);
        }
    }

    pub(crate) fn crash(&mut self, random: &dyn Random) {
        let mut reaches = self.media_len;
        for block in std::mem::take(&mut self.dirty) {
            let blank: MediaBlock = Arc::new([0; BLOCK]);
            let new = self.seen.get(&block).unwrap_or(&blank).clone();
            let old = self.media.get(&block).unwrap_or(&blank).clone();
            let kept = match below(random, 8) {
                0..=2 => continue,
                3..=6 => new,
                _ => torn(&old, &new, random),
            };
            reaches = reaches.max((block + 1) * BLOCK_U64);
            self.media.insert(block, kept);
        }
        self.media_len = reaches.min(self.len.max(self.media_len));
        self.len = self.media_len;
        let blocks = self.len.div_ceil(BLOCK_U64);
        if self.holes != self.media_holes && below(random, 2) == 0 {
            self.holes.clone_from(&self.media_holes);
        }
        self.holes.retain(|block| *block < blocks);
        self.media_holes.clone_from(&self.holes);
        self.media.retain(|block, _| *block < blocks && !self.holes.contains(block));
        self.seen = self.media.clone();
    }

    pub(crate) fn write(&mut self, offset: u64, bytes: &[u8]) {
        let mut at = offset;
        let mut rest = bytes;
        while !rest.is_empty() {
            let (block, within) = (at / BLOCK_U64, (at % BLOCK_U64) as usize);
            let step = rest.len().min(BLOCK - within);
            let (head, tail) = rest.split_at(step);
            self.dirty.insert(block);
            if head == [0; BLOCK] {
                self.seen.remove(&block);
            } else {
                let target = self.seen.entry(block).or_insert_with(|| Arc::new([0; BLOCK]));
                Arc::make_mut(target)[within..within + step].copy_from_slice(head);
            }
            at += step as u64;
            rest = tail;
        }
        self.len = self.len.max(at);
    }

    /// Makes a block unreadable until it is rewritten.
    pub(crate) fn make_sector_unreadable(&mut self, block: u64) {
        for side in [&mut self.seen, &mut self.media] {
            side.insert(block, UNREADABLE.clone());
        }
    }

    /// Whether a write covers only part of an unreadable block, and so would have to read the rest.
    pub(crate) fn needs_unreadable(&self, offset: u64, len: u64) -> bool {
        let ends = [offset, offset + len];
        let mut partly = ends.iter().filter(|at| !at.is_multiple_of(BLOCK_U64));
        partly.any(|at| self.seen.get(&(at / BLOCK_U64)).is_some_and(is_unreadable))
    }

    pub(crate) fn sync(&mut self) {
        for block in std::mem::take(&mut self.dirty) {
            match self.seen.get(&block) {
                Some(bytes) => self.media.insert(block, bytes.clone()),
                None => self.media.remove(&block),
            };
        }
        self.media_len = self.len;
        self.media_holes.clone_from(&self.holes);
    }
}

/// A torn block: new sectors on one side of a random boundary, and old ones on the other. An
/// unreadable block stays unreadable.
fn torn(old: &MediaBlock, new: &MediaBlock, random: &dyn Random) -> MediaBlock {
    if is_unreadable(old) {
        return old.clone();
    }
    let cut = SECTOR * below(random, (BLOCK / SECTOR) as u64 + 1) as usize;
    let (head, tail) = if below(random, 2) == 0 { (new, old) } else { (old, new) };
    let mut mixed = **head;
    mixed[cut..].copy_from_slice(&tail[cut..]);
    Arc::new(mixed)
}
