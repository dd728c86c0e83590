//! Derives a set's redundancy status from its comparison record and the current state of its
//! drives.

use holdfast_register::HolderMask;
use holdfast_types::view::{DriveView, RedundancyState, RedundancyView, SetView};

use crate::repair::comparison_record::ComparisonRecord;

/// Fills in the redundancy of a set. `drives` are its drives in the order of their slots.
pub(super) fn describe(set: &mut SetView, drives: &[&DriveView], record: &ComparisonRecord) {
    let spare_without = |node: Option<&str>| {
        let online =
            (0..).zip(drives).filter(|(_, it)| it.state.counts() && Some(&*it.node) != node);
        record.spare_shards_in(online.fold(HolderMask::default(), |mask, (at, _)| mask.with(at)))
    };
    let mut needed_nodes: Vec<String> = drives.iter().map(|drive| drive.node.clone()).collect();
    needed_nodes.sort();
    needed_nodes.dedup();
    needed_nodes.retain(|node| spare_without(Some(node)).is_some_and(|spare| spare < 0));
    let spare = spare_without(None);
    if let Some(spare) = spare {
        set.read_failures_left = set.read_failures_left.min(Some(spare.max(0) as u32));
    }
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
        error: String::new(),
    };
}
