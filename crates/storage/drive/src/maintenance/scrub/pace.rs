//! When the scrub begins a pass, and how fast it reads.

use holdfast_drive_api::scrub::ScrubPhase;

use crate::{
    state::core::Core,
    value::scrub_book::{RATE_DEFAULT, rate_for},
};

use super::{SHARD_BYTES_MIN, Scrub};

/// Bytes of one step: at least one read, at most some tenths of a second of an I/O thread, or a second or two of a hard disk's seeks.
const STEP_BYTES: std::ops::RangeInclusive<u64> = 256 << 10..=64 << 20;

impl Scrub {
    /// Begins a pass when one is due: so long after the begin of the last, or after the formatting; or when a file was lost.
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

/// Bytes a second: those that an operator set, else as many as end a pass well before the next one is due, as the drive
/// has grown to be. Small shards count as what they cost.
pub(super) fn rate(core: &Core) -> u64 {
    match (core.table.usage.scrub.rate, core.options.scrub_every_micros) {
        (RATE_DEFAULT, Some(every)) => {
            let facts = &core.table.facts;
            let shards = facts.used_bytes + facts.shards * SHARD_BYTES_MIN;
            rate_for(shards + core.saved.run_bytes(), every)
        }
        (rate, _) => rate.max(1),
    }
}

/// Bytes of the next step: those of a second. Steps begin with the drive's ticks, five a second, and a page of places may take three of
/// them: one to be looked up, one to be read, one for the rest of its last shard.
pub(super) fn step_budget(core: &Core) -> u64 {
    rate(core).clamp(*STEP_BYTES.start(), *STEP_BYTES.end())
}
