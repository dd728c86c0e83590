//! Read repair: heals a version if a read found a shard missing and no repair record says so.

use std::sync::Weak;

use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_types::{RegisterKey, SetIndex, VersionId};

use crate::{
    background::{isolate, keep_worst},
    repair::{comparison_record::ComparisonRecord, stamps::StampCache},
    set::{Set, actor::repairs::RepairJob},
};

use super::{
    Comparisons,
    check::{Outcome, RegisterCheck, Trigger},
};

pub(super) struct ReadRepair {
    pub(super) comparisons: Weak<Comparisons>,
    pub(super) set: SetIndex,
}

#[dyn_async]
impl RepairJob for ReadRepair {
    fn name(&self) -> &'static str {
        "read-repair"
    }

    async fn pass(&mut self, _: bool) -> Result<(), StoreError> {
        let Some(comparisons) = self.comparisons.upgrade() else { return Ok(()) };
        if comparisons.throttle.is_suspended() {
            return Ok(());
        }
        let set = &comparisons.sets.every()[self.set.get()].for_repair();
        let stamps = &StampCache::default();
        let mut worst = None;
        for (key, version) in set.drives.missed_entries.take() {
            let repairing = repair(&comparisons, set, stamps, &key, version);
            if let Err(error) = isolate(&set.drives.runner, self.name(), repairing).await {
                tracing::debug!(?key, %error, "read repair failed; the next read retries it");
                keep_worst(&mut worst, error);
            }
        }
        worst.map_or(Ok(()), Err)
    }
}

/// Checks one register. A drive that has lost one entry has probably lost more, so a loss also
/// leads to a comparison of the whole set. A running comparison is enough if it has yet to reach
/// this register.
async fn repair(
    comparisons: &Comparisons,
    set: &Set,
    stamps: &StampCache,
    key: &RegisterKey,
    version: VersionId,
) -> Result<(), StoreError> {
    let quarantine = &comparisons.quarantine;
    let throttle = &comparisons.throttle;
    let check = RegisterCheck { set, quarantine, stamps, throttle, trigger: Trigger::Read };
    let checked = check.run(key, version).await?;
    let Some(checked) = checked.filter(|checked| checked.was_unrecorded) else { return Ok(()) };
    let is_fixed = matches!(checked.outcome, Outcome::Healed | Outcome::Removed);
    let register = key.encode_register(version);
    let report = |record: &mut ComparisonRecord| {
        // Reads of a version that cannot be healed must not cause one pass after another.
        let mut passes = record.current.iter().chain(&record.last);
        if !is_fixed && passes.any(|pass| pass.totals.degraded + pass.totals.unrecoverable > 0) {
            return;
        }
        record.requested |= record.current.as_ref().is_none_or(|pass| register < pass.position);
        if let Some([before, _]) = checked.shards.filter(|[before, _]| before.spare >= 0) {
            record.reported.add(before.shortfall);
        }
    };
    comparisons.update(set, &report).await
}
