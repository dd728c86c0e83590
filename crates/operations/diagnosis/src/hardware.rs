//! Reports the hardware that still works, but is failing or slow.

use std::collections::BTreeMap;

use holdfast_types::{
    DriveState,
    view::{ClusterView, DriveView, FailingDiskView, NodeConditionView},
};

use crate::{
    Reports,
    cluster::{before_swapping, drives_of, is_unreachable},
    codes::MISSING_DRIVE_SYMPTOMS,
    fix::Fix,
    problem::{Problem, codes, join, problem},
};

codes! {
    DISK_FAILING = "disk-failing" in Drives;
    DRIVE_SLOW = "drive-slow" in Drives;
    DRIVE_WARNING = "drive-warning" in Drives;
    NODE_CRASHING = "node-crashing" in Other;
}

/// A drive is slow if its log writes take this many times as long as the median of its set. Drives
/// of one kind differ by less, even on a busy node.
const SLOW_FACTOR: u64 = 8;

/// Log writes up to this time are never slow, because a healthy hard disk can need that long.
const SLOW_MICROS_MIN: u64 = 20_000;

pub(crate) fn find(Reports { cluster, nodes, .. }: &Reports<'_>) -> Vec<Problem> {
    let mut found = Vec::new();
    for node in *nodes {
        let disks = node.hardware.failing_disks.iter();
        found.extend(disks.filter_map(|disk| describe_disk(cluster, node, disk)));
        found.extend(find_crashes(node));
    }
    let times = nodes.iter().flat_map(|node| &node.hardware.log_write_micros);
    let times = BTreeMap::from_iter(times.map(|(drive, micros)| (drive.as_str(), *micros)));
    for drive in cluster.drives.iter().filter(|it| it.state.counts()) {
        let slow = find_slow(cluster, drive, &times);
        let is_explained = slow.is_some() && drive.state == DriveState::Suspect;
        let symptoms = if may_hang(cluster, drive) { MISSING_DRIVE_SYMPTOMS } else { &[] };
        found.extend(slow.map(|it| it.explaining(symptoms)));
        if !is_explained && !drive.detail.is_empty() && !is_unreachable(cluster, &drive.node) {
            let code = if drive.state == DriveState::Suspect { DRIVE_SLOW } else { DRIVE_WARNING };
            let what = format!("drive {}{}: {}", drive.node, drive.path, drive.detail);
            let fix = Fix::hardware(before_swapping(cluster, drive).unwrap_or_default());
            let warning = problem(code, what, fix).on_drive(drive);
            found.push(warning.explaining(symptoms));
        }
    }
    group_slow_drives(found)
}

fn group_slow_drives(found: Vec<Problem>) -> Vec<Problem> {
    found.into_iter().map(|it| if it.has_code(DRIVE_SLOW) { it.grouped() } else { it }).collect()
}

/// Whether a drive is suspect, and its set does without drives that are still in service.
fn may_hang(cluster: &ClusterView, drive: &DriveView) -> bool {
    let serving = drives_of(cluster, drive.set).filter(|it| it.state.serves()).count() as u32;
    drive.state == DriveState::Suspect
        && cluster.sets.iter().any(|set| set.set == drive.set && set.drives_serving < serving)
}

/// `None` while no drive serves on the disk, because that is a problem of its own.
fn describe_disk(
    cluster: &ClusterView,
    node: &NodeConditionView,
    disk: &FailingDiskView,
) -> Option<Problem> {
    let mut serving = cluster.drives.iter().filter(|drive| drive.state.serves());
    let drive = serving.find(|drive| disk.drives.contains(&drive.drive))?;
    let FailingDiskView { path, bad_sectors, corrupt_shards, flaps, .. } = disk;
    let faults = [
        (*bad_sectors, "bad sector"),
        (*corrupt_shards, "corrupt shard"),
        (*flaps, "temporary failure"),
    ];
    let faults = faults.into_iter().filter(|(number, _)| *number > 0);
    let what = format!(
        "the disk at {}{path} has had {}, most recently {}",
        drive.node,
        join(faults.map(|(number, noun)| count(number, noun))),
        ago(disk.seconds_since_fault)
    );
    // A copy of a drive's files includes the record of its faults.
    let (step, or_copied) = before_swapping(cluster, drive)
        .map_or(("swap the disk", ""), |step| (step, "after a copy, or "));
    let advice = format!("{step}; {or_copied}if you have fixed another cause, such as a cable,");
    let fix = clearing(Fix::hardware(""), &advice, &[&node.node, path]);
    Some(problem(DISK_FAILING, what, fix).on_drive(drive).explaining(&[DRIVE_SLOW, DRIVE_WARNING]))
}

fn find_crashes(node: &NodeConditionView) -> Option<Problem> {
    let NodeConditionView { node: url, hardware, .. } = node;
    let crashes = Some(hardware.crashes).filter(|crashes| *crashes > 0)?;
    let last = ago(hardware.seconds_since_crash);
    let what = format!("{url} has crashed {crashes} times, most recently {last}");
    let advice = "look for panics, out-of-memory kills and power cuts with `journalctl` there; \
                  when you have fixed the cause,";
    Some(problem(NODE_CRASHING, what, clearing(Fix::external(""), advice, &[url])).on_nodes([url]))
}

/// Ends the advice for a remembered fault with the command that forgets it.
fn clearing(fix: Fix, advice: &str, operands: &[&str]) -> Fix {
    const CLEAR: &str = "cluster clear-faults";
    let (run, _) = Fix::command(CLEAR).with_operands(operands).into_advice("");
    fix.or_run(CLEAR).with_operands(operands).explained(format!("{advice} {run}"))
}

/// Compares a drive with its set, if at least half of the others have been written to lately.
fn find_slow(
    cluster: &ClusterView,
    drive: &DriveView,
    times: &BTreeMap<&str, u64>,
) -> Option<Problem> {
    let own = *times.get(drive.drive.as_str()).filter(|micros| **micros > SLOW_MICROS_MIN)?;
    let others = || drives_of(cluster, drive.set).filter(|other| other.drive != drive.drive);
    let mut known = Vec::from_iter(others().filter_map(|it| times.get(it.drive.as_str()).copied()));
    known.sort_unstable();
    let usual = *known.get(known.len().saturating_sub(1) / 2)?;
    if 2 * known.len() < others().count() || own <= usual.saturating_mul(SLOW_FACTOR) {
        return None;
    }
    let what = format!(
        "drive {}{} takes {} ms for a write, and the rest of its set {} ms",
        drive.node,
        drive.path,
        own / 1000,
        usual.div_ceil(1000)
    );
    let fix = format!(
        "check the kernel log, its SMART values and other programs that use its disk, and {}",
        before_swapping(cluster, drive).unwrap_or("swap the disk if it stays slow")
    );
    Some(problem(DRIVE_SLOW, what, Fix::hardware(fix)).on_drive(drive))
}

pub(crate) fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

fn ago(seconds: u64) -> String {
    match seconds / 60 {
        0 => "just now".to_owned(),
        minutes @ ..120 => format!("{} ago", count(minutes, "minute")),
        minutes => format!("{} hours ago", minutes / 60),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::view::{HardwareView, SetView};

    use super::*;
    use crate::tests::drive;

    /// The problems of a set of the drives `0` to `3`, whose node is `a`.
    fn problems(hardware: HardwareView) -> Vec<Problem> {
        let numbered = |number: u8| DriveView {
            drive: number.to_string(),
            path: format!("/d{number}"),
            ..drive("a", DriveState::Healthy, "")
        };
        let cluster = ClusterView { drives: (0..4).map(numbered).collect(), ..Default::default() };
        let node = NodeConditionView { node: "a".to_owned(), hardware, ..Default::default() };
        crate::tests::find(&cluster, &[node])
    }

    #[test]
    fn all_faults_of_a_disk_are_one_problem() {
        let disk = FailingDiskView {
            path: "/d1".to_owned(),
            drives: vec!["replaced".to_owned(), "1".to_owned()],
            bad_sectors: 8,
            corrupt_shards: 1,
            flaps: 0,
            seconds_since_fault: 3 * 3600,
        };
        let found = problems(HardwareView { failing_disks: vec![disk], ..Default::default() });
        assert_eq!(
            crate::text(&found),
            "warning [disk-failing] the disk at a/d1 has had 8 bad sectors and 1 corrupt shard, \
             most recently 3 hours ago: swap the disk; if you have fixed another cause, such as a \
             cable, run `adminctl cluster clear-faults a /d1`"
        );
    }

    #[test]
    fn a_disk_that_its_set_needs_is_kept() {
        let advice = |drives, spare| {
            let left = Some(spare);
            let set = SetView {
                drives,
                read_failures_left: left,
                write_failures_left: Some(1),
                ..Default::default()
            };
            let drives = vec![drive("a", DriveState::Healthy, "")];
            let cluster = ClusterView { drives, sets: vec![set], ..ClusterView::default() };
            let disk = FailingDiskView {
                path: "/d".to_owned(),
                drives: vec!["d".to_owned()],
                bad_sectors: 1,
                corrupt_shards: 0,
                flaps: 0,
                seconds_since_fault: 0,
            };
            describe_disk(&cluster, &NodeConditionView::default(), &disk).unwrap().cure
        };
        assert!(advice(1, 0).starts_with("keep this disk, which has the only copy"));
        assert!(advice(16, 0).starts_with("keep this disk, which its set cannot spare"));
        assert!(advice(16, 1).starts_with("swap the disk"));
    }

    #[test]
    fn a_drive_that_hangs_explains_the_risk_to_writes() {
        let mut drives = vec![drive("a", DriveState::Healthy, ""); 3];
        drives.push(drive("a", DriveState::Suspect, "its device takes 2298 ms"));
        let write_failures_left = Some(0);
        let set =
            SetView { drives: 4, drives_serving: 3, write_failures_left, ..Default::default() };
        let cluster = ClusterView { drives, sets: vec![set], ..ClusterView::default() };
        let found = crate::tests::find(&cluster, &[]);
        assert_eq!(Vec::from_iter(found.iter().map(|it| &it.code)), ["drive-slow"]);
        assert_eq!(found[0].details[0].code, "writes-at-risk");
    }

    #[test]
    fn a_drive_is_slow_only_against_enough_drives_of_its_set() {
        let slow = |millis: &[u64]| {
            let times = millis.iter().enumerate().map(|(at, it)| (at.to_string(), it * 1000));
            let hardware = HardwareView { log_write_micros: times.collect(), ..Default::default() };
            let found = problems(hardware);
            assert!(found.len() <= 1, "slow drives are one problem: {found:?}");
            found.first().map_or(0, |it| it.parts.drives.len())
        };
        assert_eq!(slow(&[50, 5, 5, 5]), 1);
        assert_eq!(slow(&[50, 50, 5, 5]), 2);
        assert_eq!(slow(&[200, 90, 60, 70]), 0, "the whole set is busy");
        assert_eq!(slow(&[15, 1, 1, 1]), 0, "it is fast enough");
        assert_eq!(slow(&[50, 5]), 0, "too few are known");
    }
}
