//! [`Recount`]: what rot hid and the drive can find out by itself, for places and pending items follow from its registers
//! (INV-FILL-2).
//!
//! ```text
//! hidden places, pending items --Recount: void below--> silent still; every register is asked, a page at a time:
//!                                                Named: it counts what it names, its shards are missing
//!   --all were: Filled--> answered; the healer brings the shards
//!   --no entry lacks a shard whose location was lost (`unlocated`)-->
//!   --registers came back: a walk over them: References--> what nobody names any more goes
//!   --a walk over all that is left: Tally--> counters, blocks and segments are what there is
//!   --a manifest says so--> the ranges leave the record (`lsm::retirement`)
//! ```
//!
//! A drive that keeps its intact locations (INV-FILL-3) needs `Recount` only for pending items.
//!
//! Where a walk is stands in memory alone: a restart begins it again, and what was counted before is void.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_drive_api::{RotRange, RotStanding};
use holdfast_types::OperationId;

use crate::{
    log::record::Record,
    lsm::checkpoint::Recounted,
    state::{
        core::Core,
        decision::Rejection,
        table::{
            census::CensusWalk,
            tally::{END, TallyWalk},
        },
    },
    value::{Extent, PLACE_SPACE, PlaceRecord, RegisterRecord, Value},
};

use super::{
    erasing::Erasing,
    job::{Turn, TurnToken},
    pace::{self, Pace},
    unlocated::{ShardNeed, UnlocatedShards},
};

/// Records of a page.
const PAGE: usize = 256;

/// About what a record takes on the device.
const RECORD_BYTES: u64 = 350;

/// Records of one piece of work, between which the drive does other things.
const RECORDS_AT_ONCE: usize = 24 * PAGE;

/// What is under way.
#[derive(Default)]
pub(crate) struct Recount {
    walk: Option<RecountWalk>,
    /// Filled ranges of registers since whose pending items were counted anew; in this open.
    pending_of: Vec<RotRange>,
    /// Blocks that nothing names, and the batch that says so.
    leaked: Option<(u64, Vec<Extent>)>,
    unlocated: UnlocatedShards,
    turn: Turn,
    /// Records left of the piece of work under way.
    left: usize,
    /// The last one ended with its last record: there is more.
    goes_on: bool,
    pace: Pace,
}

/// A walk over all registers, for ranges that are counted anew.
struct RecountWalk {
    at: Bytes,
    ranges: Vec<RotRange>,
}

impl Recount {
    /// Whether what rot left to be counted goes on now: the log and the memtable have room.
    pub fn begin(&mut self, core: &Core) -> Option<TurnToken> {
        self.reclaim(core);
        let is_due = !self.turn.is_taken() && !core.table.layers.rot().is_empty();
        let may = is_due && !self.pace.is_ahead(core.micros()) && core.check_room().is_ok();
        may.then(|| {
            (self.left, self.goes_on) = (RECORDS_AT_ONCE, false);
            self.turn.token()
        })
    }

    /// Whether the next piece of work follows at once, not with the next tick.
    pub fn goes_on(&self) -> bool {
        self.goes_on && !self.turn.is_taken()
    }

    /// Counts some thousand records.
    ///
    /// # Errors
    /// When it has to wait. It is called again then: each step stands for itself.
    pub fn go_on(&mut self, core: &mut Core, erasing: &mut Erasing) -> Result<(), Rejection> {
        while self.left > 0 {
            let looked_at = if self.walk.is_some() {
                self.ask_registers(core, erasing)?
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
        self.goes_on = true;
        Ok(())
    }

    /// Begins what is due. `None`: nothing is, or not yet.
    fn begin_walk(
        &mut self,
        core: &mut Core,
        erasing: &mut Erasing,
    ) -> Result<Option<usize>, Rejection> {
        let rot = core.table.layers.rot();
        let places = || rot.of_data().filter(|it| it.is_hidden() && !it.is_of_registers());
        if core.keeps_intact_keys() && places().next().is_some() {
            // A recount would void the intact locations too (INV-FILL-3).
            let Some(opened) = core.saved.opened(places()) else { return Ok(None) };
            core.record(&Record::Filled(opened), true)?;
            tracing::info!(drive = %core.id(), "some shard locations are lost to corruption; \
                 the others are kept, and the affected shards are handed to the healer");
            erasing.again(core);
            return Ok(Some(0));
        }
        let filled = |range: &&RotRange| matches!(range.standing, RotStanding::Filled(_));
        let filled: Vec<RotRange> = rot.all().iter().filter(filled).cloned().collect();
        let mut of_registers = filled.iter().filter(|range| range.is_of_registers());
        // Pending items of registers that were void and did not come back are left over.
        let known = &self.pending_of;
        let pending = of_registers.any(|range| !known.contains(range)) && rot.has_room();
        if pending || rot.to_recount().next().is_some() {
            if core.table.layers.is_flushing() {
                // It holds slots of before, which are read without their position.
                return Ok(None);
            }
            core.record(&Record::Recount { pending }, true)?;
            let ranges: Vec<RotRange> = core.table.layers.rot().to_recount().cloned().collect();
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
        // Void registers, replay over corrupt blocks and unlocated shards leave extra references.
        let needs_census = core.table.layers.rot().of_data().any(|range| !range.is_unfilled());
        if needs_census && !core.table.is_named_right {
            // What may come back finds its shards here, and is who keeps them until then.
            let rot = core.table.layers.rot().all().iter();
            let is_whole = !rot.clone().any(|range| range.is_of_registers() && range.is_unfilled());
            core.table.census = is_whole.then(|| CensusWalk::new(core.table.facts.shards));
            return Ok(is_whole.then_some(0));
        }
        core.table.usage.tally = Some(TallyWalk::default());
        Ok(Some(0))
    }

    /// A page of registers: how many.
    fn ask_registers(
        &mut self,
        core: &mut Core,
        erasing: &mut Erasing,
    ) -> Result<Option<usize>, Rejection> {
        let Some(at) = self.walk.as_ref().map(|walk| walk.at.clone()) else {
            return Ok(None);
        };
        core.check_room()?;
        // What is hidden or void names nothing: it comes back, and counts then, or does not.
        let page = core.table.layers.scan(&at, Some(&[PLACE_SPACE]), PAGE)?;
        let asked = |(key, value): &(Bytes, Arc<Value>)| match &**value {
            Value::Register(record) if core.table.names_counted(key, record) => {
                Some((key.clone(), record.clone()))
            }
            _ => None,
        };
        let asked: Vec<(Bytes, RegisterRecord)> = page.items.iter().filter_map(asked).collect();
        core.table.ready_to_name(asked.iter().map(|(_, record)| record))?;
        for (register, record) in asked {
            for operation in core.table.loses_own(&record) {
                core.forget_open(&register, operation)?;
            }
            core.record(&Record::Named { register: register.clone() }, false)?;
            // It is counted: whoever goes on from here does not count it twice.
            self.walk_on([&register[..], &[0]].concat().into());
        }
        match page.next.clone() {
            Some(next) => self.walk_on(next),
            None => self.end_walk(core, erasing)?,
        }
        Ok(Some(page.cost()))
    }

    fn walk_on(&mut self, at: Bytes) {
        if let Some(walk) = &mut self.walk {
            walk.at = at;
        }
    }

    /// All registers were asked: the ranges, as far as they stand as they did, are answered again.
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
        // What of deleted buckets named a hidden place could not go.
        erasing.again(core);
        Ok(())
    }

    /// A page of all there is: how much. Behind the last one, a part of the comparison, which takes as long.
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
        let Recounted { registers, repairs, shards, used_bytes } = counted;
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

    /// Gives blocks back once it is durable that nothing names them.
    fn reclaim(&mut self, core: &Core) {
        let durable = core.commits.durable();
        if let Some((_, runs)) = self.leaked.take_if(|(batch, _)| *batch <= durable) {
            runs.into_iter().for_each(|run| core.volumes.reclaim(run));
        }
    }
}

/// A page of registers, or of the places that these name: how many.
fn census_page(core: &mut Core) -> Result<Option<usize>, Rejection> {
    let Some(census) = core.table.census.as_ref() else { return Ok(None) };
    if !census.is_asked() {
        let page = core.table.layers.scan(census.at(), Some(&[PLACE_SPACE]), PAGE)?;
        let next = page.next.clone();
        let next = next.unwrap_or_else(|| Bytes::from_static(&[PLACE_SPACE]));
        if let Some(census) = &mut core.table.census {
            census.take(&page, next);
        }
        return Ok(Some(page.cost()));
    }
    core.check_room()?;
    let (start, end) = census.places();
    let page = core.table.layers.scan(&start, Some(&end), PAGE)?;
    let wrong = census.miscounted(&page);
    let key = |(operation, _): &(OperationId, u64)| PlaceRecord::key(*operation);
    core.table.layers.ready(wrong.iter().map(key))?;
    for (operation, count) in wrong {
        core.record(&Record::References { operation, count }, false)?;
    }
    let looked_at = page.cost();
    let goes_on = core.table.census.as_mut().is_some_and(|census| census.go_on(page.next));
    if !goes_on {
        (core.table.census, core.table.is_named_right) = (None, true);
    }
    Ok(Some(looked_at))
}
