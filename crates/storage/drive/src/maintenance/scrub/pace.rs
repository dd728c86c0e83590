//! When the scrub begins a pass, and how fast it reads.
//!
//! A *pass* reads all live data once, in *steps*. A *tick* is one call of the drive's maintenance
//! timer, which fires five times a second.

use holdfast_drive_api::scrub::{ScrubPhase, ShardCount};

use crate::{
    state::core::Core,
    value::scrub_state::{RATE_DEFAULT, rate_for},
};

use super::Scrub;

/// The limits of a step's size in bytes. The smallest step is one read. The largest occupies an I/O
/// thread for some tenths of a second, or for a second or two if a hard disk has to seek.
const STEP_BYTES: std::ops::RangeInclusive<u64> = 256 << 10..=64 << 20;

impl Scrub {
    /// Starts a pass if the interval has passed since the last one started or the drive was
    /// formatted, or if the drive has requested a pass. Starts none if the scrub is running, is
    /// paused or has no interval.
    pub(super) fn begin_when_due(&mut self, core: &mut Core) {
        let Some(every) = core.options.scrub_every_micros else { return };
        let book = &core.table.usage.scrub;
        let last = book.pass.started_at.max(core.identity.formatted_at);
        let is_due = core.clock.wall_micros() >= last.saturating_add(every);
        if book.phase == ScrubPhase::Idle && !book.paused && (is_due || core.wants_scrub) {
            core.wants_scrub = false;
            self.begin(core);
        }
    }
}

/// The scrub's rate in bytes per second. Unless an operator has set one, it is the rate at which a
/// pass over the drive's current content ends well before the next is due.
pub(super) fn rate(core: &Core) -> u64 {
    match (core.table.usage.scrub.rate, core.options.scrub_every_micros) {
        (RATE_DEFAULT, Some(every)) => {
            let facts = &core.table.facts;
            let shards = ShardCount { shards: facts.shards, bytes: facts.used_bytes };
            rate_for(shards.cost() + core.saved.run_bytes(), every)
        }
        (rate, _) => rate.max(1),
    }
}

/// The size of the next step: one second's worth of bytes, within [`STEP_BYTES`].
pub(super) fn step_budget(core: &Core) -> u64 {
    rate(core).clamp(*STEP_BYTES.start(), *STEP_BYTES.end())
}
