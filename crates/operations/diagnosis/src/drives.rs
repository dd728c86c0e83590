//! Reports the drives that are out of service or being rebuilt, and the sets that cannot lose
//! another one.

use holdfast_types::{
    DriveCause, DriveState,
    drive_path::volume_of,
    view::{ClusterView, DriveView, PoolView, SetView, disk_partners},
};

use crate::{
    cluster::{is_unreachable, lacks_drives},
    codes::{
        DRIVE_DOWN, DRIVE_LOST_WRITES, DRIVE_REBUILDING, DRIVE_TAKEN_OFFLINE,
        MISSING_DRIVE_SYMPTOMS, SETUP_RISK, SHARDS_MISSING, WRITES_AT_RISK,
    },
    fix::Fix,
    problem::{Problem, problem, risk},
};

/// Leaves out the drives of unreachable nodes, because each such node is one problem.
pub(crate) fn find(cluster: &ClusterView) -> Vec<Problem> {
    let mut found = Vec::new();
    let partners = disk_partners(&cluster.drives);
    // A failed disk is one problem, even if two pools have a drive on it.
    let has_failed = |it: &DriveView| !it.state.serves() && it.has_cause(DriveCause::Other);
    for (at, drive) in cluster.drives.iter().enumerate() {
        let partner = partners.get(&at).copied();
        let partner = partner.filter(|it| has_failed(drive) && has_failed(&cluster.drives[*it]));
        if is_unreachable(cluster, &drive.node) || partner.is_some_and(|first| first < at) {
            continue;
        }
        let sets = partner.map(|partner| cluster.drives[partner].set);
        found.extend(describe(cluster, drive).map(|it| it.on_drive(drive).on_sets(sets)));
    }
    found.extend(cluster.sets.iter().filter_map(find_writes_at_risk));
    found.extend(find_pools_without_parity(cluster));
    found
}

fn describe(cluster: &ClusterView, drive: &DriveView) -> Option<Problem> {
    let place = format!("drive {}{}", drive.node, drive.path);
    if drive.state == DriveState::Rebuilding {
        let fix = Fix::automatic("`adminctl heal status` shows the progress");
        let found = problem(DRIVE_REBUILDING, format!("{place} is being rebuilt"), fix);
        return Some(found.explaining(&[WRITES_AT_RISK, SHARDS_MISSING]).grouped());
    }
    if drive.state.serves() {
        return None;
    }
    let code = match drive.cause.unwrap_or_default() {
        DriveCause::Operator => DRIVE_TAKEN_OFFLINE,
        DriveCause::LostWrites => DRIVE_LOST_WRITES,
        DriveCause::Other => DRIVE_DOWN,
    };
    let fix = fix_for_drive(cluster, drive).explained(with_steps(cluster, drive));
    let what = format!("{place} is {}", drive.state.name());
    Some(problem(code, what, fix).explaining(MISSING_DRIVE_SYMPTOMS))
}

/// A drive's own message, and the steps for one whose device has failed. Such a drive still
/// reports its size, because it keeps its files open, and so its disk cannot be unmounted.
pub(crate) fn with_steps(cluster: &ClusterView, drive: &DriveView) -> String {
    let DriveView { detail, drive: id, path, .. } = drive;
    if drive.state != DriveState::Faulty || drive.capacity_bytes == 0 {
        return detail.clone();
    }
    let left = cluster.sets.iter().find(|set| set.set == drive.set).map(|it| it.read_failures_left);
    let or_swap = if left.flatten().is_some() { " or an empty one" } else { "" };
    format!(
        "{detail}; release its disk with `adminctl drive offline {id}`, run `umount {}`, mount the \
         repaired disk{or_swap} there, and run `adminctl drive online {id}`",
        volume_of(path)
    )
}

/// The fix for a drive that is out of service on a reachable node.
pub(crate) fn fix_for_drive(cluster: &ClusterView, drive: &DriveView) -> Fix {
    match drive.cause.unwrap_or_default() {
        DriveCause::Operator => Fix::command(&format!("drive online {}", drive.drive)),
        DriveCause::LostWrites if lacks_drives(cluster, drive.set) => {
            Fix::hardware("").or_run("drive accept").losing_data()
        }
        DriveCause::LostWrites => Fix::command("drive accept").losing_data(),
        DriveCause::Other => Fix::hardware(""),
    }
}

/// The pools of a single drive that get objects although another pool has parity.
fn find_pools_without_parity(cluster: &ClusterView) -> Vec<Problem> {
    let in_use = cluster.pools.iter().filter(|pool| pool.weight > 0);
    let (single, mut protected): (Vec<_>, Vec<_>) = in_use.partition(|pool| pool.drives == 1);
    let Some(other) = protected.pop() else { return Vec::new() };
    let describe = |pool: &PoolView| {
        let what = format!(
            "pool {} is one drive without parity, and the parity of pool {} does not protect it",
            pool.index, other.index
        );
        let sets = cluster.sets.iter().filter(|set| set.pool == pool.index).map(|set| set.set);
        let fix = Fix::command(&format!("pool decommission {}", pool.index));
        risk(SETUP_RISK, what, fix).on_sets(sets)
    };
    single.into_iter().map(describe).collect()
}

fn find_writes_at_risk(set: &SetView) -> Option<Problem> {
    // A set with a single drive never tolerates a failure, so that is not reported.
    if set.write_failures_left != Some(0) || set.drives <= 1 {
        return None;
    }
    let what = format!("set {} will stop accepting writes if one more drive fails", set.set);
    if set.drives == u32::from(set.quorum().write()) {
        let fix = Fix::external(
            "a mirror of two drives needs both for writes; add a third with `adminctl pool widen`",
        );
        return Some(risk(SETUP_RISK, what, fix).on_sets([set.set]).grouped());
    }
    let fix = match set.drives_serving == set.drives && set.drives_rebuilding > 0 {
        true => Fix::automatic("drives are being rebuilt"),
        false => Fix::hardware("bring the missing drives or nodes back first"),
    };
    Some(problem(WRITES_AT_RISK, what, fix).on_sets([set.set]).grouped())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A healthy set of two drives lacks none, so the advice to bring drives back would be wrong.
    #[test]
    fn a_set_that_always_needs_all_its_drives_is_a_risk_of_the_setup() {
        let code = |drives| {
            let set = SetView { drives, write_failures_left: Some(0), ..SetView::default() };
            find_writes_at_risk(&set).unwrap().code
        };
        assert_eq!(code(2), "setup-risk");
        assert_eq!(code(4), "writes-at-risk");
    }

    #[test]
    fn failed_drive_that_is_still_open_is_taken_offline_first() {
        let advice = |capacity_bytes, read_failures_left| {
            let failed = crate::tests::drive("a", DriveState::Faulty, "its device failed");
            let sets = vec![SetView { read_failures_left, ..SetView::default() }];
            let cluster = ClusterView { sets, ..ClusterView::default() };
            with_steps(&cluster, &DriveView { capacity_bytes, ..failed })
        };
        assert!(advice(9, Some(0)).contains("`adminctl drive offline d`, run `umount /d`"));
        assert!(advice(9, Some(0)).contains("empty") && !advice(9, None).contains("empty"));
        assert_eq!(advice(0, Some(0)), "its device failed");
    }
}
