//! What a fill can pass on: the blocks that it has not written yet, and those that it will get.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use tokio::sync::watch;

use crate::limits::WAITED_BLOCKS_MAX;

/// The state of a fill that peers see. Its channel closes when the fill ends.
pub(crate) type ProgressSender = watch::Sender<FillProgress>;

#[derive(Default)]
pub(crate) struct FillProgress {
    /// `None` until the tracker has replied.
    pub(crate) rank: Option<u64>,
    /// The end of the furthest block that the fill has asked for.
    pub(crate) wanted_end: u64,
    /// A bit for each block that has arrived.
    arrived: Vec<u64>,
    /// An entry is alive until the cache drops its block, which it does once the disk has it.
    unwritten: BTreeMap<u64, Weak<Bytes>>,
}

struct LentBlock(Arc<Bytes>);

impl FillProgress {
    /// Offers a block to peers for as long as the result lives.
    pub(crate) fn add(&mut self, number: u64, block: Bytes) -> Bytes {
        let word = (number / 64) as usize;
        self.arrived.resize(self.arrived.len().max(word + 1), 0);
        self.arrived[word] |= 1 << (number % 64);
        let block = Arc::new(block);
        self.unwritten.retain(|_, block| block.strong_count() > 0);
        self.unwritten.insert(number, Arc::downgrade(&block));
        Bytes::from_owner(LentBlock(block))
    }

    /// The blocks of a failed range are lost, so peers should wait until it is fetched again.
    pub(crate) fn take_back(&mut self, blocks: Range<u64>) {
        for number in blocks {
            if let Some(word) = self.arrived.get_mut((number / 64) as usize) {
                *word &= !(1 << (number % 64));
            }
        }
    }

    pub(crate) fn unwritten(&self, number: u64) -> Option<Bytes> {
        Some(Bytes::clone(&*self.unwritten.get(&number)?.upgrade()?))
    }

    /// Whether a machine with this rank should wait for a block.
    pub(crate) fn will_bring(&self, number: u64, rank: u64) -> bool {
        let word = self.arrived.get((number / 64) as usize).unwrap_or(&0);
        word & (1 << (number % 64)) == 0
            && number < self.wanted_end + WAITED_BLOCKS_MAX
            && self.rank.is_none_or(|own| own < rank)
    }
}

impl AsRef<[u8]> for LentBlock {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}
