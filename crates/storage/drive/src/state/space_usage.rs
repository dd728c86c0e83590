//! Recomputes the usage of volume blocks and log segments when a drive opens with a corrupt
//! manifest page.
//!
//! A drive keeps two manifests. The usage is stored outside the manifest files, in *pages* that
//! the two manifests share, so one bad sector can affect both. The usage at the manifest's log
//! position follows from the shard locations in the runs, and replay then adds the later changes
//! (INV-MANIFEST-2).

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    device::Disk,
    error::DriveFault,
    log::{inventory::SegmentUse, segment::list_segments},
    lsm::{base::RunsBase, checkpoint::Checkpoint, manifest::ManifestStore, runs::RunStore},
    state::{run_corruption::visit_locations, table::Table},
    value::ShardLocation,
    volume::blocks::RecordedBlocks,
};

/// The volume blocks and log segments that live shards occupy.
#[derive(Default)]
struct SpaceAccount {
    blocks: RecordedBlocks,
    /// Live inline shards, and their bytes, by segment.
    segments: BTreeMap<u32, (u64, u64)>,
}

/// Fills in the block and segment usage of `checkpoint`, if the manifest's pages for them are
/// unreadable. This scans all shard locations.
///
/// # Errors
/// If the scan fails or finds a new corrupt block, because the free blocks are then unknown. Also
/// if the log segments cannot be listed.
pub(crate) fn complete(
    checkpoint: &mut Checkpoint,
    manifests: &ManifestStore,
    runs: &Arc<RunStore>,
    disk: &dyn Disk,
) -> Result<(), DriveFault> {
    if !manifests.lacks_blocks() && !manifests.lacks_segments() {
        return Ok(());
    }
    // The table is used only to scan the runs. That does not depend on the parity, so any value
    // will do.
    let base = Arc::new(RunsBase::new(runs.clone()));
    let mut table = Table::restore(checkpoint, base, holdfast_types::Parity::DEFAULT);
    let uncounted = |cause: String| {
        let path = disk.name().to_owned();
        DriveFault::Unread { path, cause, is_log: false }
    };
    let mut account = SpaceAccount::default();
    visit_locations(&table, &runs.set(), |_, record| account.add(&record.location))
        .map_err(|error| uncounted(error.to_string()))?;
    // Only newly found corruption is an error. Locations that were lost in an already recorded
    // corrupt range are never used again.
    if let Some(met) = table.layers.take_found_corruption().pop() {
        let cause = "neither its manifests nor its runs record which blocks are in use";
        return Err(uncounted(format!(
            "{cause}: run {} and pages that both manifests refer to are corrupt",
            met.run.0
        )));
    }
    if manifests.lacks_blocks() {
        checkpoint.volumes = account.blocks;
    }
    if manifests.lacks_segments() {
        let log = checkpoint.log;
        // The segments listed here include every one that a replay from the older manifest needs.
        // Those without live shards are recycled soon.
        let written = list_segments(disk)?.into_iter();
        let written = written.filter(|id| !log.is_ordered || *id <= log.segment);
        checkpoint.segments = written.map(|id| (id, SegmentUse::default())).collect();
        for (id, (live_shards, live_bytes)) in account.segments {
            checkpoint.segments.set(id, SegmentUse { bytes: 0, live_shards, live_bytes });
        }
    }
    Ok(())
}

impl SpaceAccount {
    fn add(&mut self, location: &ShardLocation) {
        match location {
            ShardLocation::None => {}
            ShardLocation::Inline { segment, len, .. } => {
                let live = self.segments.entry(*segment).or_default();
                *live = (live.0 + 1, live.1 + u64::from(*len));
            }
            ShardLocation::Extents { extents, .. } => {
                for extent in extents {
                    // With recorded corrupt ranges, two locations may claim the same block.
                    let _is_free = self.blocks.take(*extent);
                }
            }
        }
    }
}
