//! The *tally* recomputes the drive's counters and its used space after corruption (INV-FILL-2).
//!
//! A record that is lost or void was counted when it was written, but is never subtracted. The
//! tally scans all records to count the registers, repair records, shards and bytes, and to find
//! the volume blocks and log segments that shards occupy. Its result replaces the drive's counters.
//! Blocks that are allocated but belong to no shard location are *leaked*, and are freed. Requests
//! continue meanwhile:
//!
//! ```text
//! keys:  scanned; changes update the tally  |  changes are ignored until the scan arrives
//!                                           at
//! ```
//!
//! The *recount* recreates lost shard locations, and the *census* corrects their reference counts.
//! The tally changes no shard location, and is the only one of the three that frees space. It runs
//! later than the recount: the other drives must first restore the lost registers, and the shards
//! whose locations were lost. The tally also follows the census, if one is needed, so that it
//! counts no location that the census removes. `maintenance::recount` runs all three scans, and
//! explains why they are separate.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{
    log::inventory::SegmentInventory,
    lsm::checkpoint::RecomputedCounters,
    value::{Extent, REPAIR_SPACE, ShardLocation, TOMBSTONE_SPACE, Value},
    volume::blocks::RecordedBlocks,
};

/// A key after all records of the drive.
pub const END: [u8; 1] = [TOMBSTONE_SPACE + 1];

/// The number of block ranges that one step compares, which takes about a millisecond.
const COMPARED_AT_ONCE: usize = 1024;

/// A number above those of all segments and volumes, which marks a finished comparison.
const ALL: u32 = u32::MAX;

/// A tally in progress.
#[derive(Default)]
pub struct TallyWalk {
    at: Bytes,
    counted: RecomputedCounters,
    /// Live inline shards, and their bytes, by segment.
    segments: BTreeMap<u32, (u64, u64)>,
    blocks: RecordedBlocks,
    /// The last segment that [`Self::compare`] has corrected.
    segments_upto: u32,
    /// The volume and block at which [`Self::compare`] continues.
    blocks_upto: (u32, u32),
    /// The leaked blocks that have been found so far.
    leaked: Vec<Extent>,
}

impl TallyWalk {
    /// The key at which the scan continues.
    #[must_use]
    pub const fn at(&self) -> &Bytes {
        &self.at
    }

    /// Takes one step of the comparison that follows the scan. It corrects the usage of the
    /// segments, and then collects the leaked blocks. Returns `false` when no step is left.
    ///
    /// Requests may run between the steps. Because the scan has finished, each of their changes
    /// updates both the tally and the drive's usage, so a block that was found to be leaked stays
    /// leaked.
    pub(crate) fn compare(
        &mut self,
        recorded: &RecordedBlocks,
        segments: &mut SegmentInventory,
        batch: u64,
    ) -> bool {
        assert!(self.at[..] >= END[..], "counting finishes before any space is freed");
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

    /// The leaked blocks.
    pub(crate) fn into_leaked(self) -> Vec<Extent> {
        self.leaked
    }

    /// The counters so far.
    #[must_use]
    pub const fn counted(&self) -> &RecomputedCounters {
        &self.counted
    }

    /// Counts a page, which has the records from [`Self::at`] up to `next`.
    ///
    /// # Panics
    /// If `next` is not after the current position.
    pub fn take(&mut self, items: &[(Bytes, std::sync::Arc<Value>)], next: Bytes) {
        assert!(next > self.at, "each step of the walk advances");
        self.at = next;
        for (key, value) in items {
            match &**value {
                Value::Register(_) => self.register(key, false, true),
                Value::Location(record) => self.location(key, &record.location, true),
                Value::Pending => self.item(key, true),
            }
        }
    }

    fn is_behind(&self, key: &[u8]) -> bool {
        key < &self.at[..]
    }

    /// Counts the change of a register. `was` and `is` say whether it exists before and afterwards.
    pub(crate) fn register(&mut self, key: &[u8], was: bool, is: bool) {
        if self.is_behind(key) {
            let registers = &mut self.counted.registers;
            *registers = (*registers + u64::from(is)).saturating_sub(u64::from(was));
        }
    }

    /// Counts a pending item that is added (`is_added`) or removed. Only repair records have a
    /// counter.
    pub(crate) fn item(&mut self, key: &[u8], is_added: bool) {
        if self.is_behind(key) && key[0] == REPAIR_SPACE {
            step(&mut self.counted.repairs, 1, is_added);
        }
    }

    /// Counts a shard location that is added (`is_added`) or removed.
    pub(crate) fn location(&mut self, key: &[u8], location: &ShardLocation, is_added: bool) {
        if !self.is_behind(key) || location.is_none() {
            return;
        }
        step(&mut self.counted.shards, 1, is_added);
        step(&mut self.counted.used_bytes, location.len(), is_added);
        match location {
            ShardLocation::None => {}
            ShardLocation::Inline { segment, len, .. } => {
                let live = self.segments.entry(*segment).or_default();
                step(&mut live.0, 1, is_added);
                step(&mut live.1, u64::from(*len), is_added);
            }
            ShardLocation::Extents { extents, .. } => {
                for extent in extents {
                    let free = if is_added { self.blocks.take(*extent) } else { true };
                    debug_assert!(free, "INV-VOL-1: {extent:?} belongs to two shards");
                    if !is_added {
                        self.blocks.give(*extent);
                    }
                }
            }
        }
    }
}

/// Adds or subtracts `by`. It saturates at zero, because a wrapped count would be far too high.
fn step(count: &mut u64, by: u64, is_added: bool) {
    *count = if is_added { *count + by } else { count.saturating_sub(by) };
}
