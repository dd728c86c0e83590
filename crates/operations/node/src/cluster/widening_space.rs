//! The free space that a disk needs before a widening can begin, for `pool widen` and for the
//! warning that advises it.

use holdfast_placement::{Layout, NamedVolumes, PoolSpec, WORK_RESERVE_PERCENT};
use holdfast_types::{
    amount::show_bytes,
    drive_path::volume_of,
    view::{ClusterView, DriveView},
};

use crate::node_sizes::NodeSizes;

/// The number of log segments that a drive has once it serves, including the spare ones.
const FIRST_SEGMENTS: u64 = 7;

/// The size of the files of a widening's new drive before it stores any object.
pub(crate) fn empty_drive_bytes(sizes: &NodeSizes, capacity_bytes: u64) -> u64 {
    let drive = sizes.for_capacity(capacity_bytes).on_shared_disk();
    FIRST_SEGMENTS * drive.segment_bytes + drive.volumes.first / 2
}

/// Refuses a disk with `all` bytes for shards, whose `free` bytes are too few for new drives of
/// `empty_bytes` and the first copies.
pub(crate) fn check_disk(
    (url, path): (&str, &str),
    (all, free): (u64, u64),
    empty_bytes: u64,
) -> Result<(), String> {
    let needed = empty_bytes + all / 100 * WORK_RESERVE_PERCENT;
    if free > needed {
        return Ok(());
    }
    let volume = volume_of(path);
    Err(format!(
        "{url}{volume} has {} free, and the move needs more than {} to begin; delete objects, or \
         stop that node, copy the files of {volume} to a larger disk with `cp -a`, and mount that \
         disk there",
        show_bytes(free),
        show_bytes(needed)
    ))
}

/// The pools to which `volumes` add drives that are not in use yet.
#[must_use]
pub fn pools_to_widen(volumes: &[PoolSpec], layout: &Layout) -> Vec<usize> {
    NamedVolumes::compare(volumes, layout).wider_pools.iter().map(|(pool, _)| *pool).collect()
}

/// Why `pool widen` would refuse one of `pools` for lack of space, and what makes room. It asks
/// for a little more than the command does, because free space changes until somebody runs that.
#[must_use]
pub fn find_full_disk(
    pools: &[usize],
    layout: &Layout,
    cluster: &ClusterView,
    sizes: &NodeSizes,
) -> Option<String> {
    let sets = pools.iter().flat_map(|pool| layout.remaining_sets(*pool));
    let sets: Vec<u32> = sets.map(|set| set.index.0.into()).collect();
    let is_widened = |it: &&DriveView| sets.contains(&it.set) && it.state.serves();
    cluster.drives.iter().filter(is_widened).find_map(|drive| {
        let empty_bytes = empty_drive_bytes(sizes, drive.capacity_bytes);
        let space = (drive.space().shard_space_bytes(), drive.space().free_bytes);
        check_disk((&drive.node, &drive.path), space, empty_bytes + empty_bytes / 4).err()
    })
}
