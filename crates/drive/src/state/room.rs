//! What is left of the device, and who may have it.
//!
//! ```text
//! free bytes of the file system, and those of free segments beyond the spare ones:
//!
//!   ... Puts, volumes | Puts: records, inline shards | deletes, moves, runs, manifests, spare segments |
//!              volume floor                      put floor                                             0
//!
//! put floor    = half of the reserve + what a merge of all runs would write
//! volume floor = the other half + put floor
//! ```
//!
//! INV-SPACE-1. The floors rise with the runs: the last merge, which is what turns deletes into space, has always
//! room. What is known of the device is a second old at most, and segments made since are taken off it.

use holdfast_types::{EntryKind, ErrorClass};

use crate::device::BLOCK_U64;

use super::{core::Core, decision::Rejection};

impl Core {
    /// What volumes leave free.
    fn volume_floor(&self) -> u64 {
        self.put_floor() + self.options.volumes.reserve / 2
    }

    /// What Puts leave free; nothing on a drive without a reserve.
    fn put_floor(&self) -> u64 {
        match self.options.volumes.reserve {
            0 => 0,
            reserve => reserve.div_ceil(2) + self.saved.run_bytes(),
        }
    }

    /// Whether Puts would take from what deletes and the log's own work need.
    pub fn is_full(&self) -> bool {
        let lacking = self.options.segments_spare.max(1).saturating_sub(self.log.ready(0)) as u64;
        let segments = &self.table.usage.segments;
        let beyond = segments.free_bytes().saturating_sub(lacking * self.options.segment_bytes);
        // The device had no room for a spare segment: those there are belong to the deletes.
        let is_refused = self.room.is_refused() && lacking > segments.free() as u64;
        self.room.device.free_bytes + beyond < self.put_floor() || is_refused
    }

    /// Whether volumes cannot grow any more.
    pub(crate) fn is_tight(&self) -> bool {
        self.room.device.free_bytes < self.volume_floor() + self.volumes.least_bytes()
    }

    /// On a full drive only entries that take nothing away from the reserve pass: those without data,
    /// deletes first of all.
    pub(crate) fn check_space(&self, kind: EntryKind) -> Result<(), Rejection> {
        if kind == EntryKind::Put && self.is_full() {
            let message = "accept: only the drive's reserve is left";
            return Err(Rejection::Failed(ErrorClass::Full, message.to_owned()));
        }
        Ok(())
    }

    /// Bounded admission: what waits for the log or for a run has its limit.
    pub(crate) fn check_room(&self) -> Result<(), Rejection> {
        let is_crowded = self.log.pending_bytes() > self.options.pending_bytes_max
            || self.table.layers.memtable().weight() > 2 * self.options.memtable_bytes_max;
        if is_crowded {
            let message = "too many writes are waiting for the log or for a sorted run";
            return Err(Rejection::Failed(ErrorClass::Overloaded, message.to_owned()));
        }
        Ok(())
    }

    /// Tells the threads that move bytes what they may have.
    pub(crate) fn share_space(&self) {
        self.volumes.set_limits(self.volume_floor(), self.is_full());
    }

    /// Bytes that Puts can still have.
    pub(crate) fn puttable_bytes(&self) -> u64 {
        if self.is_full() || self.volumes.is_cramped() {
            return 0;
        }
        let spare = self.room.device.free_bytes.saturating_sub(self.volume_floor());
        spare + self.volumes.free_blocks() * BLOCK_U64
    }
}
