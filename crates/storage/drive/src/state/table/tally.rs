//! [`TallyWalk`]: all that is held, counted by a walk beside the running drive (INV-FILL-2).
//!
//! ```text
//! keys:   counted; what changes here changes the tally, too  |  not looked at yet
//!                                                            at
//! ```
//!
//! What rot hid and what was void was counted when it came, and was not taken off when it went. When the walk is
//! at its end the tally says what there is, and takes the place of the counters: blocks and segments that
//! nothing names are free again.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{
    log::inventory::SegmentInventory,
    lsm::checkpoint::Recounted,
    value::{Extent, Place, REPAIR_SPACE, TOMBSTONE_SPACE, Value},
    volume::blocks::RecordedBlocks,
};

/// The first key behind all there are.
pub const END: [u8; 1] = [TOMBSTONE_SPACE + 1];

/// Runs of blocks compared at once: a millisecond or so.
const COMPARED_AT_ONCE: usize = 1024;

/// Behind all numbers of segments and volumes.
const ALL: u32 = u32::MAX;

/// A walk under way.
#[derive(Default)]
pub struct TallyWalk {
    at: Bytes,
    counted: Recounted,
    /// Live inline shards, and their bytes, by segment.
    segments: BTreeMap<u32, (u64, u64)>,
    blocks: RecordedBlocks,
    /// Segments up to this one were compared with what was known of them,
    segments_upto: u32,
    /// and the blocks before this one of this volume.
    blocks_upto: (u32, u32),
    /// Blocks that nothing names.
    leaked: Vec<Extent>,
}

impl TallyWalk {
    /// Where the walk goes on.
    #[must_use]
    pub const fn at(&self) -> &Bytes {
        &self.at
    }

    /// Compares a part of what was known with the tally, which is at its end: from then on both change alike, so that what nothing
    /// names stays what it is. `false` when all was compared.
    pub(crate) fn compare(
        &mut self,
        recorded: &RecordedBlocks,
        segments: &mut SegmentInventory,
        batch: u64,
    ) -> bool {
        assert!(self.at[..] >= END[..], "all is counted before anything is free");
        if self.segments_upto < ALL {
            let upto = segments.recount(&self.segments, self.segments_upto, batch);
            self.segments_upto = upto.unwrap_or(ALL);
            return true;
        }
        if self.blocks_upto.0 < ALL {
            let (leaked, next) = recorded.without(&self.blocks, self.blocks_upto, COMPARED_AT_ONCE);
            self.leaked.extend(leaked);
            self.blocks_upto = next.unwrap_or((ALL, 0));
            return true;
        }
        false
    }

    /// The blocks that nothing names.
    pub(crate) fn into_leaked(self) -> Vec<Extent> {
        self.leaked
    }

    /// What it has come to.
    #[must_use]
    pub const fn counted(&self) -> &Recounted {
        &self.counted
    }

    /// Counts a page: all that is held up to `next`.
    ///
    /// # Panics
    /// When the walk goes back.
    pub fn take(&mut self, items: &[(Bytes, std::sync::Arc<Value>)], next: Bytes) {
        assert!(next > self.at, "a walk goes on");
        self.at = next;
        for (key, value) in items {
            match &**value {
                Value::Register(_) => self.register(key, false, true),
                Value::Place(record) => self.place(key, &record.place, true),
                Value::Pending => self.item(key, true),
            }
        }
    }

    fn is_behind(&self, key: &[u8]) -> bool {
        key < &self.at[..]
    }

    /// A register comes, goes or stays.
    pub(crate) fn register(&mut self, key: &[u8], was: bool, is: bool) {
        if self.is_behind(key) {
            let registers = &mut self.counted.registers;
            *registers = (*registers + u64::from(is)).saturating_sub(u64::from(was));
        }
    }

    /// A pending item comes or goes.
    pub(crate) fn item(&mut self, key: &[u8], comes: bool) {
        if self.is_behind(key) && key[0] == REPAIR_SPACE {
            step(&mut self.counted.repairs, 1, comes);
        }
    }

    /// A place comes or goes.
    pub(crate) fn place(&mut self, key: &[u8], place: &Place, comes: bool) {
        if !self.is_behind(key) || place.is_none() {
            return;
        }
        step(&mut self.counted.shards, 1, comes);
        step(&mut self.counted.used_bytes, place.len(), comes);
        match place {
            Place::None => {}
            Place::Inline { segment, len, .. } => {
                let live = self.segments.entry(*segment).or_default();
                step(&mut live.0, 1, comes);
                step(&mut live.1, u64::from(*len), comes);
            }
            Place::Extents { extents, .. } => {
                for extent in extents {
                    let free = if comes { self.blocks.take(*extent) } else { true };
                    debug_assert!(free, "INV-VOL-1: {extent:?} belongs to two shards");
                    if !comes {
                        self.blocks.give(*extent);
                    }
                }
            }
        }
    }
}

/// Never below nothing: a tally that did would say more than there is.
fn step(count: &mut u64, by: u64, comes: bool) {
    *count = if comes { *count + by } else { count.saturating_sub(by) };
}
