//! What a manifest says of blocks and segments, counted anew. It lies in pages that are in both kept manifests, and so is a bad sector
//! there. But it follows from the places in the runs, as of the manifest's position, and what came since is in the log
//! (INV-MANIFEST-2).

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
    value::{PLACE_SPACE, Place, Value},
    volume::blocks::RecordedBlocks,
};

/// What places take.
#[derive(Default)]
struct SpaceAccount {
    blocks: RecordedBlocks,
    /// Live inline shards, and their bytes, by segment.
    segments: BTreeMap<u32, (u64, u64)>,
}

/// Completes a checkpoint whose manifest does not read in all its parts. Takes as long as a walk over all places.
///
/// # Errors
/// When rot hides some of these, too: nothing says then which blocks are free.
pub(crate) fn complete(
    checkpoint: &mut Checkpoint,
    manifests: &ManifestStore,
    runs: &Arc<RunStore>,
    disk: &dyn Disk,
) -> Result<(), DriveFault> {
    if !manifests.lacks_blocks() && !manifests.lacks_segments() {
        return Ok(());
    }
    let mut layers = Table::restore(checkpoint, Arc::new(RunsBase::new(runs.clone()))).layers;
    let uncounted = |cause: String| {
        let path = disk.name().to_owned();
        DriveFault::Unread { path, cause, is_log: false }
    };
    let account = SpaceAccount::of(&layers).map_err(|error| uncounted(error.to_string()))?;
    // What is hidden on record is never answered as it was, and names nothing.
    if let Some(met) = layers.take_met().pop() {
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
        // Whichever was written, all that a replay from the older manifest needs are among them; those in which nothing lives are free soon.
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
        let mut start = Bytes::from_static(&[PLACE_SPACE]);
        loop {
            let page = layers.scan_blocking(&start, Some(&[PLACE_SPACE + 1]))?;
            for (_, value) in &page.items {
                if let Value::Place(record) = &**value {
                    account.add(&record.place);
                }
            }
            match page.next {
                Some(next) => start = next,
                None => return Ok(account),
            }
        }
    }

    fn add(&mut self, place: &Place) {
        match place {
            Place::None => {}
            Place::Inline { segment, len, .. } => {
                let live = self.segments.entry(*segment).or_default();
                *live = (live.0 + 1, live.1 + u64::from(*len));
            }
            Place::Extents { extents, .. } => {
                for extent in extents {
                    // Where rot is on record, some may be taken by two.
                    let _is_free = self.blocks.take(*extent);
                }
            }
        }
    }
}
