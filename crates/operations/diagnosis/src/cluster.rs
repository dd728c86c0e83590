//! The facts about a cluster's nodes and sets that several diagnoses need.

use holdfast_types::{
    DriveCause, DriveState,
    view::{ClusterView, DriveView, SetView},
};

/// Whether any set cannot accept writes, for whatever reason.
#[must_use]
pub fn has_outage(cluster: &ClusterView) -> bool {
    cluster.sets.iter().any(|set| set.write_failures_left.is_none())
}

/// How full a set is, in percent. Its fullest drive counts, because that one stops writes first.
#[must_use]
pub fn fullest(cluster: &ClusterView, set: u32) -> u64 {
    drives_of(cluster, set).map(|drive| drive.space().percent()).max().unwrap_or_default()
}

/// Whether any set has too few working drives for writes. Full drives count as working.
pub(crate) fn lacks_quorum(cluster: &ClusterView) -> bool {
    cluster.sets.iter().any(|set| set.write_failures_left.is_none() && !is_full(cluster, set))
}

/// Whether a set refuses writes only because its drives are full.
pub(crate) fn is_full(cluster: &ClusterView, set: &SetView) -> bool {
    let quorum = set.quorum();
    let rebuilding = drives_of(cluster, set.set).filter(|it| it.state == DriveState::Rebuilding);
    let counting = set.drives_serving.saturating_sub(rebuilding.count() as u32);
    set.write_failures_left.is_none()
        && set.drives_serving >= quorum.write().into()
        && counting >= quorum.read().into()
}

/// Whether a node is known to be unreachable, which is reported as a separate problem.
pub(crate) fn is_unreachable(cluster: &ClusterView, url: &str) -> bool {
    cluster.nodes.iter().any(|node| node.node == url && !node.answers)
}

/// Whether a drive of a set is out of service, and so may have shards that the others lack. A drive
/// that has lost writes does not count, because it does not come back by itself.
pub(crate) fn lacks_drives(cluster: &ClusterView, set: u32) -> bool {
    drives_of(cluster, set).any(|it| !it.state.serves() && !it.has_cause(DriveCause::LostWrites))
}

/// What to do before a drive's disk is swapped, if objects would be lost without that drive.
pub(crate) fn before_swapping(cluster: &ClusterView, drive: &DriveView) -> Option<&'static str> {
    let set = cluster.sets.iter().find(|set| set.set == drive.set)?;
    if set.drives == 1 {
        return Some(
            "keep this disk, which has the only copy of its objects, until you have stopped the \
             node and copied its files to a new disk, or added parity with `adminctl pool widen`",
        );
    }
    (drive.state.counts() && matches!(set.read_failures_left, None | Some(0))).then_some(
        "keep this disk, which its set cannot spare, until the other drives are back and healed, \
         or you have stopped the node and copied its files to a new disk",
    )
}

pub(crate) fn drives_of(cluster: &ClusterView, set: u32) -> impl Iterator<Item = &DriveView> {
    cluster.drives.iter().filter(move |drive| drive.set == set)
}
