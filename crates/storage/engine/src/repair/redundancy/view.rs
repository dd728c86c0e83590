//! Derives a set's redundancy status from its comparison record, its repair records and the
//! current state of its drives.

use holdfast_register::HolderMask;
use holdfast_types::view::{DriveView, RedundancyState, RedundancyView, SetView};

use crate::{
    drives::nodes_within,
    repair::comparison_record::{ComparisonRecord, Shortfall},
};

use super::unhealed::Unhealed;

/// Fills in the redundancy of a set. `drives` are its drives in the order of their slots.
pub(super) fn describe(set: &mut SetView, drives: &[&DriveView], record: &ComparisonRecord) {
    let spare_without = |node: Option<&str>| record.spare_shards_in(online_without(drives, node));
    let mut needed_nodes: Vec<String> = drives.iter().map(|drive| drive.node.clone()).collect();
    needed_nodes.sort();
    needed_nodes.dedup();
    needed_nodes.retain(|node| spare_without(Some(node)).is_some_and(|spare| spare < 0));
    let spare = spare_without(None);
    record.shortfalls().for_each(|shortfall| limit_reads(set, drives, shortfall));
    let current = record.current.as_ref().map(|pass| pass.totals.clone());
    let last = record.last.as_ref().map(|pass| pass.totals.clone());
    let has_failures = current.iter().chain(&last).any(|it| it.degraded + it.unrecoverable > 0);
    let state = match &last {
        _ if has_failures || spare.is_some() => RedundancyState::Reduced,
        Some(last) if last.drives_unseen > 0 => RedundancyState::Partial,
        // A result from before a restore says nothing about the restored drives.
        Some(_) if record.restored_floor.is_none() => RedundancyState::Full,
        _ => RedundancyState::Unknown,
    };
    let running = record.requested || current.is_some();
    let suspects = record.suspects.keys().filter_map(|slot| drives.get(usize::from(*slot)));
    let suspect_drives = suspects.map(|drive| format!("{}{}", drive.node, drive.path)).collect();
    set.redundancy = RedundancyView {
        state,
        running,
        current,
        last,
        needed_nodes,
        suspect_drives,
        ..RedundancyView::default()
    };
}

/// Lowers the number of failures that the set is reported to survive, if versions that wait for
/// healing survive fewer.
pub(super) fn describe_unhealed(set: &mut SetView, drives: &[&DriveView], unhealed: &Unhealed) {
    let online = online_without(drives, None);
    let usual = i32::from(online.count()) - i32::from(set.quorum().data());
    let mut lacking = HolderMask::default();
    for shortfall in unhealed.shortfalls.iter().filter(|it| it.spare_in(online) < usual) {
        limit_reads(set, drives, *shortfall);
        lacking = lacking.union(HolderMask(online.0 & !shortfall.slots));
    }
    let redundancy = &mut set.redundancy;
    for drive in lacking.iter().map(|slot| drives[usize::from(slot)]) {
        let address = format!("{}{}", drive.node, drive.path);
        redundancy.full_drives.extend((drive.free_bytes == 0).then(|| address.clone()));
        redundancy.unhealed_drives.push(address);
    }
    redundancy.is_estimate = unhealed.is_estimate;
    if redundancy.state == RedundancyState::Full && !lacking.is_empty() {
        redundancy.state = RedundancyState::Reduced;
    }
}

/// Lowers the reported numbers of drive and node failures that reads survive, if the entry of
/// `shortfall` survives fewer.
fn limit_reads(set: &mut SetView, drives: &[&DriveView], shortfall: Shortfall) {
    let online = online_without(drives, None);
    let spare = shortfall.spare_in(online).max(0) as u32;
    let holders = online.intersection(HolderMask(shortfall.slots));
    let nodes = nodes_within(holders.iter().map(|slot| &drives[usize::from(slot)].node), spare);
    set.read_failures_left = set.read_failures_left.min(Some(spare));
    set.read_node_failures_left = set.read_node_failures_left.min(Some(nodes));
}

/// The slots whose drives count for reads, without those of `node`.
fn online_without(drives: &[&DriveView], node: Option<&str>) -> HolderMask {
    let online = (0..).zip(drives).filter(|(_, it)| it.state.counts() && Some(&*it.node) != node);
    online.fold(HolderMask::default(), |mask, (slot, _)| mask.with(slot))
}
