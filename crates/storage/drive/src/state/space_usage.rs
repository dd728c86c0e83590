//! Recomputes the usage of volume blocks and log segments when a drive opens with a corrupt
//! manifest page.
//!
//! A drive keeps two manifests. They share the *pages* that store this usage outside the manifest
//! files, so one bad sector can affect both. The usage at the manifest's log position follows from
//! the shard locations in the runs, and replay then adds the later changes (INV-MANIFEST-2).

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;

use crate::{
    device::Disk,
    error::DriveFault,
    log::{inventory::SegmentUse, segment::list_segments},
    lsm::{
        base::RunsBase,
        checkpoint::Checkpoint,
        layers::{BaseError, Layers},
        manifest::ManifestStore,
        runs::RunStore,
    },
    state::table::Table,
    value::{LOCATION_SPACE, ShardLocation, Value},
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
/// If the scan fails or finds a new corrupt block, because the free blocks are then unknown.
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
    let mut layers = Table::restore(checkpoint, base, holdfast_types::Parity::DEFAULT).layers;
    let uncounted = |cause: String| {
        let path = disk.name().to_owned();
        DriveFault::Unread { path, cause, is_log: false }
    };
    let account = SpaceAccount::of(&layers).map_err(|error| uncounted(error.to_string()))?;
    // Only newly found corruption is an error. Corrupt ranges that are already recorded do no harm,
    // because their old shard locations are never used again.
    if let Some(met) = layers.take_found_corruption().pop() {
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
    fn of(layers: &Layers) -> Result<Self, BaseError> {
        let mut account = Self::default();
        let mut start = Bytes::from_static(&[LOCATION_SPACE]);
        loop {
            let page = layers.scan_blocking(&start, Some(&[LOCATION_SPACE + 1]))?;
            for (_, value) in &page.items {
                if let Value::Location(record) = &**value {
                    account.add(&record.location);
                }
            }
            match page.next {
                Some(next) => start = next,
                None => return Ok(account),
            }
        }
    }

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
