//! [`Recount`]: restores the state that a drive can derive from its own registers after corruption
//! (INV-FILL-2). `crate::lsm::corruption` defines the hidden, open and filled states of a corrupt
//! range.
//!
//! It runs three scans, or *walks*, in this order:
//!
//! 1. The *recount* recreates the shard locations and pending items of corrupt ranges. It voids the
//!    ranges (`Record::Recount`), logs `Record::Named` for each register that has a location or a
//!    pending item in them, and marks the ranges as filled. The affected shards are then missing,
//!    and the healer restores them. Locations are recounted only if a release before 0.3 has
//!    voided them. Otherwise the drive keeps the intact ones (INV-FILL-3).
//! 2. The *census* corrects the reference count of every shard location (`Record::References`), and
//!    removes the locations without references. See `state::table::census`.
//! 3. The *tally* recomputes the drive's counters and used space (`Record::Tally`), and frees the
//!    blocks that no shard location refers to. See `state::table::tally`.
//!
//! The recount must be a separate walk, because healing depends on it. The census and the tally
//! must instead wait for healing. They start only when all registers are refilled, and every shard
//! whose location was lost is healed or deleted (`unlocated`). The census and the tally are
//! separate from each other for three reasons:
//!
//! - The tally must count a location only after the census has corrected it. The census removes a
//!   location without freeing its blocks or notifying a tally. The tally must run afterwards to
//!   find that those blocks are unreferenced.
//! - The census scans the registers once for each stretch of operation IDs, to limit its memory.
//!   The tally needs one position that only moves forward. A combined walk would need both.
//! - If only pending items were corrupt, the tally runs without a census.
//!
//! Once a manifest has the tally's result, `lsm::retirement` removes the ranges from the drive's
//! list. No walk stores its position. After a restart, an unfinished walk starts again, and a
//! recount first voids its earlier results.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_drive_api::{CorruptRange, RepairStage};
use holdfast_types::OperationId;

use crate::{
    log::record::Record,
    lsm::checkpoint::RecomputedCounters,
    state::{
        core::Core,
        decision::Rejection,
        table::{
            census::CensusWalk,
            tally::{END, TallyWalk},
        },
    },
    value::{Extent, LOCATION_SPACE, LocationRecord, RegisterRecord, Value},
};

use super::{
    erasing::Erasing,
    job::{Turn, TurnToken},
    pace::{self, Pace},
    unlocated::{ShardNeed, UnlocatedShards},
};

/// The number of records that one scan requests.
const PAGE: usize = 256;

/// The approximate size of a record on the device, for rate limiting.
const RECORD_BYTES: u64 = 350;

/// The number of records in one piece of work. The drive does other work between two pieces.
const RECORDS_AT_ONCE: usize = 24 * PAGE;

/// Runs the recount, the census and the tally. The drive's `Table` holds the state of the census
/// and the tally, because it has to tell them about every change while they run.
#[derive(Default)]
pub(crate) struct Recount {
    walk: Option<RecountWalk>,
    /// The ranges that were filled when the last recount began. Any other filled range of registers
    /// requires a recount of the pending items.
    pending_of: Vec<CorruptRange>,
    /// The batch with the tally's record, and the *leaked* blocks (allocated, but used by no shard)
    /// to free once it is durable.
    leaked: Option<(u64, Vec<Extent>)>,
    unlocated: UnlocatedShards,
    turn: Turn,
    /// The number of records that the current piece of work may still read.
    left: usize,
    /// Whether the last piece of work stopped at its limit, with more left to do.
    has_more_work: bool,
    pace: Pace,
}

/// A recount in progress: its position in the registers, and the ranges that it recreates.
struct RecountWalk {
    at: Bytes,
    ranges: Vec<CorruptRange>,
}

impl Recount {
    /// Starts a piece of work if the drive has corrupt ranges, and if the rate limit, the log and
    /// the memtable allow it. Also frees the leaked blocks that are due.
    pub fn begin(&mut self, core: &Core) -> Option<TurnToken> {
        self.reclaim(core);
        let is_due = !self.turn.is_taken() && !core.table.layers.corruption().is_empty();
        let may =
            is_due && !self.pace.is_ahead(core.micros()) && core.check_write_backlog().is_ok();
        may.then(|| {
            (self.left, self.has_more_work) = (RECORDS_AT_ONCE, false);
            self.turn.token()
        })
    }

    /// Whether the next piece of work can start without waiting for the drive's maintenance timer.
    pub(crate) fn has_more_work(&self) -> bool {
        self.has_more_work && !self.turn.is_taken()
    }

    /// Continues the current piece of work, which covers up to [`RECORDS_AT_ONCE`] records.
    ///
    /// # Errors
    /// If a step fails or has to wait. Finished steps are kept, so the call can be repeated.
    pub fn go_on(&mut self, core: &mut Core, erasing: &mut Erasing) -> Result<(), Rejection> {
        while self.left > 0 {
            let looked_at = if self.walk.is_some() {
                self.recount_page(core, erasing)?
            } else if core.table.census.is_some() {
                census_page(core)?
            } else if core.table.usage.tally.is_some() {
                self.tally_page(core)?
            } else {
                self.begin_walk(core, erasing)?
            };
            let Some(records) = looked_at else { return Ok(()) };
            self.left = self.left.saturating_sub(records);
            self.pace.note(core.micros(), records as u64 * RECORD_BYTES, pace::rate(core));
        }
        self.has_more_work = true;
        Ok(())
    }

    /// Starts the next walk that is due. Like the other steps, it returns the number of records
    /// that it read, or `None` if there is nothing to do now.
    fn begin_walk(
        &mut self,
        core: &mut Core,
        erasing: &mut Erasing,
    ) -> Result<Option<usize>, Rejection> {
        let corruption = core.table.layers.corruption();
        let locations =
            || corruption.of_data().filter(|it| it.is_hidden() && !it.is_of_registers());
        if locations().next().is_some() {
            // A recount would void the intact locations too (INV-FILL-3).
            let Some(opened) = core.saved.opened(locations()) else { return Ok(None) };
            core.record(&Record::Filled(opened), true)?;
            tracing::info!(drive = %core.id(), "some shard locations are lost to corruption; \
                 the others are kept, and the affected shards are handed to the healer");
            erasing.again(core);
            return Ok(Some(0));
        }
        let filled = |range: &&CorruptRange| matches!(range.standing, RepairStage::Filled(_));
        let filled: Vec<CorruptRange> = corruption.all().iter().filter(filled).cloned().collect();
        let mut of_registers = filled.iter().filter(|range| range.is_of_registers());
        // A void register that was not refilled leaves outdated pending items behind, so each newly
        // filled range of registers requires a recount of the pending items.
        let known = &self.pending_of;
        let pending = of_registers.any(|range| !known.contains(range)) && corruption.has_room();
        if pending || corruption.to_recount().next().is_some() {
            if core.table.layers.is_flushing() {
                // The memtable that is being flushed has items without a log position, so the drive
                // could not treat them as void.
                return Ok(None);
            }
            core.record(&Record::Recount { pending }, true)?;
            let ranges: Vec<CorruptRange> =
                core.table.layers.corruption().to_recount().cloned().collect();
            let count = ranges.len();
            tracing::info!(drive = %core.id(), ranges = count, "recomputing shard locations and \
                 pending items that were lost to corruption");
            self.walk = Some(RecountWalk { at: Bytes::from_static(&[1]), ranges });
            self.pending_of = filled;
            return Ok(Some(0));
        }
        if filled.is_empty() || core.table.tallied.is_some() {
            return Ok(None);
        }
        match self.unlocated.step(core)? {
            ShardNeed::Unknown(checked) => return Ok(Some(checked)),
            ShardNeed::Needed => return Ok(None),
            ShardNeed::Unneeded => {}
        }
        // The census and the tally need all registers. Before the refill ends, a census would
        // remove the shards of registers that may still return, and a tally would miss the hidden
        // registers.
        let mut ranges = core.table.layers.corruption().all().iter();
        if ranges.any(|range| range.is_of_registers() && range.is_unfilled()) {
            return Ok(None);
        }
        // Reference counts can be too high after registers became void, the log was replayed over
        // corrupt blocks, or shard locations were lost.
        let needs_census =
            core.table.layers.corruption().of_data().any(|range| !range.is_unfilled());
        if needs_census && !core.table.are_references_verified {
            core.table.census = Some(CensusWalk::new(core.table.facts.shards));
        } else {
            core.table.usage.tally = Some(TallyWalk::default());
        }
        Ok(Some(0))
    }

    /// Recounts one page of registers.
    fn recount_page(
        &mut self,
        core: &mut Core,
        erasing: &mut Erasing,
    ) -> Result<Option<usize>, Rejection> {
        let Some(at) = self.walk.as_ref().map(|walk| walk.at.clone()) else {
            return Ok(None);
        };
        core.check_write_backlog()?;
        // Hidden and void registers are skipped. They add their references if they are refilled.
        let page = core.table.layers.scan(&at, Some(&[LOCATION_SPACE]), PAGE)?;
        let asked = |(key, value): &(Bytes, Arc<Value>)| match &**value {
            Value::Register(record) if core.table.has_recounted_keys(key, record) => {
                Some((key.clone(), record.clone()))
            }
            _ => None,
        };
        let asked: Vec<(Bytes, RegisterRecord)> = page.items.iter().filter_map(asked).collect();
        core.table.ready_for_recount(asked.iter().map(|(_, record)| record))?;
        for (register, record) in asked {
            for operation in core.table.own_shards_to_lose(&record) {
                core.forget_unsettled_accept(&register, operation)?;
            }
            core.record(&Record::Named { register: register.clone() }, false)?;
            // A retry of this page must not count the register twice.
            self.continue_at([&register[..], &[0]].concat().into());
        }
        match page.next.clone() {
            Some(next) => self.continue_at(next),
            None => self.end_walk(core, erasing)?,
        }
        Ok(Some(page.cost()))
    }

    fn continue_at(&mut self, at: Bytes) {
        if let Some(walk) = &mut self.walk {
            walk.at = at;
        }
    }

    /// Ends the recount by marking its ranges as filled, except those whose state changed
    /// meanwhile.
    fn end_walk(&mut self, core: &mut Core, erasing: &mut Erasing) -> Result<(), Rejection> {
        let Some(walk) = self.walk.take() else { return Ok(()) };
        let count = walk.ranges.len();
        if let Err(stop) = core.record(&Record::Filled(walk.ranges.clone()), true) {
            self.walk = Some(walk);
            return Err(stop);
        }
        tracing::info!(
            drive = %core.id(), ranges = count, "shard locations and pending items that were \
                                                 lost to corruption are recovered"
        );
        // Registers of deleted buckets could not be erased while their shard locations were hidden.
        erasing.again(core);
        Ok(())
    }

    /// Tallies one page of records. After the last page, it takes one step of
    /// [`TallyWalk::compare`] instead, which costs about as much.
    fn tally_page(&mut self, core: &mut Core) -> Result<Option<usize>, Rejection> {
        let Some(at) = core.table.usage.tally.as_ref().map(|tally| tally.at().clone()) else {
            return Ok(None);
        };
        if at[..] >= END[..] {
            if core.table.compare_tally() {
                return Ok(Some(PAGE));
            }
            return self.end_tally(core);
        }
        let page = core.table.layers.scan(&at, Some(&END), PAGE)?;
        let next = page.next.clone().unwrap_or_else(|| Bytes::from_static(&END));
        if let Some(tally) = &mut core.table.usage.tally {
            tally.take(&page.items, next);
        }
        Ok(Some(page.cost()))
    }

    fn end_tally(&mut self, core: &mut Core) -> Result<Option<usize>, Rejection> {
        let Some(counted) = core.table.usage.tally.as_ref().map(|tally| *tally.counted()) else {
            return Ok(None);
        };
        let before = core.table.facts;
        let batch = core.record(&Record::Tally(counted), true)?.batch;
        let leaked = core.table.end_tally();
        let blocks: u64 = leaked.iter().map(|run| u64::from(run.blocks)).sum();
        let RecomputedCounters { registers, repairs, shards, used_bytes } = counted;
        tracing::info!(
            drive = %core.id(), blocks, registers, repairs, shards, used_bytes, ?before,
            "space usage was recomputed; unreferenced blocks are freed"
        );
        let waits = self.leaked.take();
        let mut runs = waits.map(|(_, runs)| runs).unwrap_or_default();
        runs.extend(leaked);
        self.leaked = Some((batch, runs));
        Ok(Some(0))
    }

    /// Frees the leaked blocks once the tally's record is durable.
    fn reclaim(&mut self, core: &Core) {
        let durable = core.commits.durable();
        if let Some((_, runs)) = self.leaked.take_if(|(batch, _)| *batch <= durable) {
            runs.into_iter().for_each(|run| core.volumes.reclaim(run));
        }
    }
}

/// Takes one step of the census: counts a page of registers, or corrects a page of shard locations.
fn census_page(core: &mut Core) -> Result<Option<usize>, Rejection> {
    let Some(census) = core.table.census.as_ref() else { return Ok(None) };
    if !census.has_scanned_registers() {
        let page = core.table.layers.scan(census.at(), Some(&[LOCATION_SPACE]), PAGE)?;
        let next = page.next.clone();
        let next = next.unwrap_or_else(|| Bytes::from_static(&[LOCATION_SPACE]));
        if let Some(census) = &mut core.table.census {
            census.take(&page, next);
        }
        return Ok(Some(page.cost()));
    }
    core.check_write_backlog()?;
    let (start, end) = census.locations();
    let page = core.table.layers.scan(&start, Some(&end), PAGE)?;
    let wrong = census.miscounted(&page);
    let key = |(operation, _): &(OperationId, u64)| LocationRecord::key(*operation);
    core.table.layers.ready(wrong.iter().map(key))?;
    for (operation, count) in wrong {
        core.record(&Record::References { operation, count }, false)?;
    }
    let looked_at = page.cost();
    let has_more_work = core.table.census.as_mut().is_some_and(|census| census.go_on(page.next));
    if !has_more_work {
        (core.table.census, core.table.are_references_verified) = (None, true);
    }
    Ok(Some(looked_at))
}
