//! The [`Footprint`] of each pool: sums over its object versions, which the plans of pool commands
//! use to estimate space.

use std::collections::BTreeMap;

use futures::future::join_all;
use holdfast_drive_api::DriveFacts;
use holdfast_types::{Footprint, limits};

use crate::set::{Set, sets::Sets, space::SetSpace};

/// The assumed size of a key and its metadata, on a drive that has not counted them.
const RECORD_BYTES: usize = 150;

/// The sum over each active pool's sets.
pub(super) async fn of_pools(sets: &Sets) -> BTreeMap<usize, Footprint> {
    let mut pools = BTreeMap::<usize, Footprint>::new();
    let active = sets.all();
    for (set, footprint) in active.iter().zip(join_all(active.iter().map(of_set)).await) {
        if let Some(pool) = sets.layout().pool_of(set.index()) {
            *pools.entry(pool).or_default() += footprint;
        }
    }
    pools
}

/// The footprint of a set, taken from the drive that has counted the most record bytes, because the
/// others may have missed writes.
async fn of_set(set: &Set) -> Footprint {
    let drives = SetSpace::of_slots(set, (0..set.drives.n().into()).collect()).await.0;
    let each =
        drives.iter().map(|(_, it)| it.device.footprint.unwrap_or_else(|| estimate(set, it)));
    each.max_by_key(|footprint| footprint.record_bytes).unwrap_or_default()
}

/// Estimates the footprint of a drive that is still counting. It assumes as many tiny objects as
/// possible, which take the most space for their size.
fn estimate(set: &Set, facts: &DriveFacts) -> Footprint {
    let all_tiny = facts.used_bytes.saturating_mul(set.quorum().data_shards_tiny(0).into());
    let record = Footprint::of_record(RECORD_BYTES);
    Footprint {
        tiny_bytes: all_tiny.min(facts.registers.saturating_mul(limits::TINY_OBJECT_BYTES)),
        record_bytes: facts.registers.saturating_mul(record.record_bytes),
        ..record
    }
}
