//! Reports the sets that are full or nearly full, with what holds their space, as one problem.
//!
//! The advice follows the rule for space (INV-SPACE-2): while a move or re-encoding can free space,
//! nobody has to act. It names a pool command only if the cluster would accept it.

use holdfast_types::{
    DriveState,
    amount::show_bytes,
    drive_path::volume_of,
    moves::MoveBlocker,
    view::{ClusterView, DriveView, PoolsView, SetView},
};

use crate::{
    BackgroundReports, Reports,
    cluster::{drives_of, fullest, is_full},
    codes::{
        MISSING_DRIVE_SYMPTOMS, MOVE_PAUSED, OUTAGE_SYMPTOMS, REBUILDS_PAUSED, SHARDS_LACK_SPACE,
        UPLOADS_ABANDONED, WORK_HELD_UP,
    },
    fix::Fix,
    hardware::DRIVE_WARNING,
    problem::{Problem, codes, critical, join, name_sets, problem},
    sizes::{COPY_SHARED_DISK, DRIVE_TOO_SMALL, LimitingDrive, can_spare_a_drive, shares_its_disk},
};

codes! {
    SPACE_FULL = "space-full" in Drives;
    SPACE_LOW = "space-low" in Drives;
    MOVE_LACKS_SPACE = "move-lacks-space" in Drives;
    FOREIGN_FILES = "foreign-files" in Drives;
}

/// From this usage on, a set is reported as nearly full, because a full set accepts no writes.
const FULL_PERCENT: u64 = 85;

/// `pool widen` is advised only below this usage, because it needs free space to begin.
const WIDEN_PERCENT_MAX: u64 = 90;

/// A set counts as full if clients may write less than this, and less than 2 % of its size.
const WRITABLE_BYTES_MIN: u64 = 64 << 20;

/// Re-encoding is the way out only if the objects that wait for it are at least this share of the
/// set. Otherwise, it frees too little.
const REENCODE_PERCENT_MIN: u64 = 5;

const DELETE: &str = "permanently delete objects, old versions or abandoned uploads";

pub(crate) fn find(reports: &Reports<'_>) -> Vec<Problem> {
    let cluster = reports.cluster;
    let crowded = cluster.drives.iter().filter(|drive| is_crowded(drive)).map(foreign_files);
    let shortage = Shortage::of(*reports).map(|shortage| shortage.problem());
    let is_reported = shortage.as_ref().is_some_and(|it| it.has_code(SPACE_FULL));
    let waiting = find_waiting_move(reports).filter(|_| !is_reported);
    waiting.into_iter().chain(shortage).chain(crowded).collect()
}

/// The problem of the sets that refuse uploads, as far as the view of the cluster explains it.
pub(crate) fn find_full(cluster: &ClusterView) -> Option<Problem> {
    let full = cluster.sets.iter().filter(|set| refuses_uploads(cluster, set));
    let sets = Vec::from_iter(full.map(|set| set.set));
    let fix = Fix::hardware("`adminctl status` shows what holds the space");
    let what = || format!("{} cannot accept writes for lack of space", name_sets(&sets));
    (!sets.is_empty()).then(|| critical(SPACE_FULL, what(), fix).on_sets(sets.clone()))
}

/// Whether a set is so full that its problem says what holds the space.
#[must_use]
pub fn is_space_low(cluster: &ClusterView) -> bool {
    cluster.sets.iter().any(|set| refuses_uploads(cluster, set) || is_nearly_full(cluster, set))
}

/// The sets that refuse uploads or, if there are none, those that are nearly full.
struct Shortage<'a> {
    reports: Reports<'a>,
    sets: Vec<&'a SetView>,
    is_refusing: bool,
}

impl<'a> Shortage<'a> {
    fn of(reports: Reports<'a>) -> Option<Self> {
        let cluster = reports.cluster;
        let is_refusing = cluster.sets.iter().any(|set| refuses_uploads(cluster, set));
        let is_short = if is_refusing { refuses_uploads } else { is_nearly_full };
        let sets = Vec::from_iter(cluster.sets.iter().filter(|set| is_short(cluster, set)));
        (!sets.is_empty()).then_some(Self { reports, sets, is_refusing })
    }

    fn problem(&self) -> Problem {
        let indexes = Vec::from_iter(self.sets.iter().map(|set| set.set));
        let names = name_sets(&indexes);
        let holders = self.holders().join(", ");
        let holders = if holders.is_empty() { holders } else { format!(" ({holders})") };
        let mut found = if self.is_refusing {
            let what = format!("{names} cannot accept writes for lack of space{holders}");
            critical(SPACE_FULL, what, self.fix()).explaining(OUTAGE_SYMPTOMS)
        } else {
            let verb = if indexes.len() == 1 { "is" } else { "are up to" };
            let what = format!("{names} {verb} {} % full{holders}", self.percent());
            problem(SPACE_LOW, what, self.fix())
        };
        for drive in self.drives().filter(|drive| is_out_of_space(drive) || is_crowded(drive)) {
            found = found.on_drive(drive);
        }
        if !found.parts.drives.is_empty() {
            found = found.explaining(&[DRIVE_WARNING, FOREIGN_FILES, SHARDS_LACK_SPACE]);
            found = found.explaining(MISSING_DRIVE_SYMPTOMS);
        }
        if self.limiting_drive().is_some() {
            found = found.explaining(&[DRIVE_TOO_SMALL]);
        }
        if self.is_refusing {
            found = found.explaining(&[UPLOADS_ABANDONED]);
        }
        let resumed = [("pool", MOVE_PAUSED), ("heal", REBUILDS_PAUSED)];
        let is_advised = |noun: &str| found.remedy.command == ["adminctl", noun, "resume"];
        let paused = Vec::from_iter(resumed.iter().filter(|it| is_advised(it.0)).map(|it| it.1));
        found.on_sets(indexes).explaining(&paused).explaining(&[WORK_HELD_UP])
    }

    fn drives(&self) -> impl Iterator<Item = &'a DriveView> {
        self.sets.iter().flat_map(|set| drives_of(self.reports.cluster, set.set))
    }

    /// The one small drive that the shortage is due to, if its disk can be swapped now.
    fn limiting_drive(&self) -> Option<LimitingDrive<'a>> {
        let sets = self.sets.iter().filter(|set| can_spare_a_drive(set));
        let mut found = sets.filter_map(|set| LimitingDrive::of(self.reports.cluster, set));
        found.find(|limiting| limiting.others_as_small == 0)
    }

    fn percent(&self) -> u64 {
        self.sets.iter().map(|set| fullest(self.reports.cluster, set.set)).max().unwrap_or(0)
    }

    fn sum(&self, bytes: impl Fn(&SetView) -> u64) -> u64 {
        self.sets.iter().map(|set| bytes(set)).sum()
    }

    /// The move that limits these sets, if there is one.
    fn own_move(&self) -> Option<&'a PoolsView> {
        let is_limited = self.sets.iter().any(|set| set.space.writable_bytes.is_some());
        move_in_progress(self.reports.background).filter(|it| is_limited || it.progress.paused)
    }

    /// What takes the space besides current objects, as far as the reports show it.
    fn holders(&self) -> Vec<String> {
        let Reports { nodes, background, .. } = self.reports;
        let mut holders = Vec::new();
        let mut add = |bytes: u64, what: &str| {
            holders.extend((bytes > 0).then(|| format!("{} {what}", show_bytes(bytes))));
        };
        let waiting = self.sum(|set| set.space.reencode_bytes);
        add(waiting, "of objects have extra parity until they are re-encoded");
        let work = match move_in_progress(background) {
            Some(pools) => format!("the copies of `pool {}`, or for undoing it", pools.command),
            None => "re-encoding".to_owned(),
        };
        let reserved = self.reports.cluster.capacity().usable_reserved_bytes;
        add(reserved, &format!("are reserved for {work}"));
        let uploads = nodes.iter().find_map(|node| node.abandoned_uploads.as_ref());
        add(uploads.map_or(0, |uploads| uploads.bytes), "are abandoned uploads");
        if let Some(drive) =
            self.drives().filter(|it| has_other_files(it)).max_by_key(|it| other_bytes(it))
        {
            let what = format!("on the disk of {}{} are not objects", drive.node, drive.path);
            add(other_bytes(drive), &what);
        }
        let versioned = background.usage.iter().filter(|it| it.versions > it.objects);
        if let Some(usage) = versioned.max_by_key(|it| it.bytes) {
            let count = usage.versions - usage.objects;
            holders.push(format!("bucket {} has {count} old versions", usage.bucket));
        }
        holders
    }

    fn fix(&self) -> Fix {
        if self.drives().any(|drive| drive.space().lacks_inodes) {
            return Fix::hardware("drives have no free inodes: delete other files on their disks");
        }
        if self.drives().any(is_crowded) {
            return Fix::hardware("free up space on the disks that other files fill");
        }
        if let Some(pools) = self.own_move() {
            return fix_for_move(self.reports.cluster, pools);
        }
        // Re-encoding would need space on that drive too.
        if let Some(limiting) = self.limiting_drive() {
            let cause = limiting.describe();
            return Fix::hardware(format!("{cause}; {}; or {DELETE}", limiting.advice()));
        }
        self.fix_for_reencoding().unwrap_or_else(|| Fix::hardware(self.more_space()))
    }

    fn fix_for_reencoding(&self) -> Option<Fix> {
        let Reports { cluster, nodes, .. } = self.reports;
        let size = self.sum(|set| usable_bytes(cluster, set));
        let waiting = self.sum(|set| set.space.reencode_bytes);
        if waiting == 0 || waiting < size / 100 * REENCODE_PERCENT_MIN {
            return None;
        }
        let views = nodes.iter().flat_map(|node| &node.heal.reencoding);
        let mut views = views.filter(|view| self.sets.iter().any(|set| set.set == view.set));
        Some(if self.drives().any(|drive| !drive.state.serves()) {
            Fix::hardware(format!(
                "bring the missing drives back, so that re-encoding frees the extra parity, or \
                 {DELETE}"
            ))
        } else if nodes.iter().any(|node| node.heal.paused) {
            Fix::command("heal resume").explained("re-encoding is paused")
        } else if views.any(|view| view.lacks_space) || self.drives().any(is_out_of_space) {
            Fix::hardware(format!(
                "re-encoding has no space for its copies; {DELETE} until about {} is free, and it \
                 frees the rest",
                show_bytes(self.sum(|set| set.space.reserved_bytes))
            ))
        } else if self.drives().any(|drive| drive.state == DriveState::Rebuilding) {
            Fix::automatic("re-encoding frees the extra parity after the rebuild")
        } else {
            Fix::automatic("re-encoding is freeing the extra parity; see `adminctl heal status`")
        })
    }

    /// The advice if no work can free space.
    fn more_space(&self) -> String {
        if move_in_progress(self.reports.background).is_some() {
            return format!("{DELETE}, or add capacity when the current move has ended");
        }
        let total = self.reports.cluster.capacity();
        // `pool add` refuses a pool that is so small that the cluster stays nearly full.
        let needed =
            (total.usable_used_bytes / FULL_PERCENT * 100).saturating_sub(total.usable_bytes);
        let size = if needed > 0 {
            format!(" (at least {} usable)", show_bytes(needed))
        } else {
            String::new()
        };
        let widen = if self.percent() < WIDEN_PERCENT_MAX { " or `pool widen`" } else { "" };
        let larger = self.larger_disks().unwrap_or_default();
        format!("{larger}add capacity{size} with `adminctl pool add`{widen}, or {DELETE}")
    }

    /// For a store of a few disks in one machine, larger disks are simpler than a second pool.
    fn larger_disks(&self) -> Option<String> {
        let cluster = self.reports.cluster;
        let [set] = &cluster.sets[..] else { return None };
        let paths = || join(cluster.drives.iter().map(|drive| volume_of(&drive.path)));
        match set.drives {
            _ if cluster.nodes.len() != 1 => None,
            1 => Some(format!(
                "stop the node, copy the files of {} to a larger disk with `cp -a`, and mount that \
                 disk there; or ",
                paths()
            )),
            2 | 3 if cluster.drives.iter().any(shares_its_disk) => {
                Some(format!("{COPY_SHARED_DISK}; or "))
            }
            2 | 3 if can_spare_a_drive(set) => Some(format!(
                "swap the disks at {} for larger, empty ones, each after the rebuild of the one \
                 before; or ",
                paths()
            )),
            _ => None,
        }
    }
}

fn move_in_progress(background: &BackgroundReports) -> Option<&PoolsView> {
    background.pools.as_ref().ok().filter(|pools| pools.in_progress)
}

/// The first bucket or key that waits for space.
fn space_blocker(pools: &PoolsView) -> Option<&MoveBlocker> {
    pools.progress.blockers.iter().find(|blocker| blocker.lacks_space)
}

/// A move that waits for space, although clients can still write.
fn find_waiting_move(Reports { cluster, background, .. }: &Reports<'_>) -> Option<Problem> {
    let pools = move_in_progress(background)?;
    let MoveBlocker { bucket, cause, .. } = space_blocker(pools)?;
    let what = format!("`pool {}` is held up in bucket {bucket} ({cause})", pools.command);
    let found = problem(MOVE_LACKS_SPACE, what, fix_for_move(cluster, pools));
    Some(found.explaining(&[SPACE_LOW, MOVE_PAUSED, WORK_HELD_UP]))
}

/// The fix for a lack of space during a move. A new pool is no way out, because its share of the
/// keys would have to wait behind those that do not fit.
fn fix_for_move(cluster: &ClusterView, pools: &PoolsView) -> Fix {
    if pools.progress.paused {
        return Fix::command("pool resume").explained("the move is paused");
    }
    let Some(blocker) = space_blocker(pools).filter(|_| pools.progress.active.is_empty()) else {
        return match pools.obstacles.is_empty() || space_blocker(pools).is_some() {
            true => Fix::automatic("the move is in progress; see `adminctl pool status`"),
            false => Fix::automatic("the move has to finish, so fix the other problems first"),
        };
    };
    let mut advice = match blocker.key.as_str() {
        "" => format!("the move has no space for its copies; {DELETE}"),
        key => format!(
            "the move has no space for all versions of {}/{key}; permanently delete some of them, \
             or other objects",
            blocker.bucket
        ),
    };
    if cluster.drives.iter().any(|drive| !drive.state.serves()) {
        advice.push_str(", and bring the missing drives back, so that copies need no extra parity");
    }
    let fix = Fix::hardware(advice);
    if pools.can_cancel_for_space { fix.or_run("pool cancel") } else { fix }
}

fn foreign_files(drive: &DriveView) -> Problem {
    let what = format!(
        "files that do not belong to Holdfast fill the disk of drive {}{}",
        drive.node, drive.path
    );
    let fix = Fix::hardware("free up space there, or give the drive a dedicated disk");
    problem(FOREIGN_FILES, what, fix).on_drive(drive)
}

/// Whether the set's drives are full, or have only the space left that clients may not use.
fn refuses_uploads(cluster: &ClusterView, set: &SetView) -> bool {
    let is_used_up = |bytes| bytes < WRITABLE_BYTES_MIN.min(usable_bytes(cluster, set) / 50);
    let writable = set.space.writable_bytes.or_else(|| free_for_a_write(cluster, set));
    is_full(cluster, set) || writable.is_some_and(is_used_up)
}

/// The object bytes that fit on a write quorum of the set's drives. `None` if too few serve.
fn free_for_a_write(cluster: &ClusterView, set: &SetView) -> Option<u64> {
    let serving =
        drives_of(cluster, set.set).filter(|it| it.state.serves() && it.capacity_bytes > 0);
    let mut free = Vec::from_iter(serving.map(|drive| drive.free_bytes));
    free.sort_unstable();
    let quorum = set.quorum();
    let limiting = free.len().checked_sub(quorum.write().into())?;
    Some(free.get(limiting)?.saturating_mul(quorum.data().into()))
}

/// A drive that lacks inodes or is crowded has its own problem, which deletes would not end.
fn is_nearly_full(cluster: &ClusterView, set: &SetView) -> bool {
    fullest(cluster, set.set) >= FULL_PERCENT
        && !drives_of(cluster, set.set).any(|it| it.space().lacks_inodes || is_crowded(it))
}

fn usable_bytes(cluster: &ClusterView, set: &SetView) -> u64 {
    cluster.capacity_of(|other| other.set == set.set).usable_bytes
}

const fn is_out_of_space(drive: &DriveView) -> bool {
    drive.state.serves() && drive.free_bytes == 0 && drive.capacity_bytes > 0
}

/// The bytes of a drive's disk that neither hold shards nor are free for them.
fn other_bytes(drive: &DriveView) -> u64 {
    let space = drive.space();
    space.capacity_bytes.saturating_sub(space.shard_space_bytes())
}

/// Whether those bytes are more than the drive's own reserve, log and index usually take.
fn has_other_files(drive: &DriveView) -> bool {
    is_crowded(drive) || other_bytes(drive) > drive.space().capacity_bytes / 10 + (1 << 30)
}

/// Whether objects have little free space on a drive because other files take it. A small store
/// that can still double is not short of space, even on a well-filled disk such as a laptop's.
fn is_crowded(drive: &DriveView) -> bool {
    let space = drive.space();
    let wanted = space.used_bytes.clamp(space.capacity_bytes / 100, space.capacity_bytes / 10);
    let is_tight = space.free_bytes < wanted && !space.lacks_inodes;
    drive.state.serves() && is_tight && other_bytes(drive) > space.capacity_bytes / 2
}

#[cfg(test)]
mod tests {
    use holdfast_types::view::{
        AbandonedUploads, BucketUsageView, NodeConditionView, ReencodingView, SetSpaceView,
    };

    use super::*;
    use crate::{fix::RemedyKind, tests::drive};

    /// One set of 2 + 2 drives, each with 1,000 bytes for shards.
    fn cluster(used_bytes: u64, space: SetSpaceView) -> ClusterView {
        let free_bytes = 1000 - used_bytes;
        let view = |at| DriveView {
            path: format!("/d{at}"),
            capacity_bytes: 1010,
            used_bytes,
            free_bytes,
            ..drive(
                "http://a",
                DriveState::Healthy,
                if free_bytes == 0 { "it is full" } else { "" },
            )
        };
        let write_failures_left = (free_bytes > 0).then_some(1);
        let set = SetView {
            drives: 4,
            drives_serving: 4,
            write_failures_left,
            space,
            ..SetView::default()
        };
        ClusterView {
            sets: vec![set],
            drives: (0..4).map(view).collect(),
            ..ClusterView::default()
        }
    }

    fn only(
        cluster: &ClusterView,
        node: &NodeConditionView,
        background: &BackgroundReports,
    ) -> Problem {
        let mut found = crate::find(cluster, std::slice::from_ref(node), background);
        assert_eq!(found.len(), 1, "{found:?}");
        found.remove(0)
    }

    const AT_THE_RESERVE: SetSpaceView =
        SetSpaceView { writable_bytes: Some(0), reserved_bytes: 100, reencode_bytes: 500 };

    #[test]
    fn full_set_is_one_problem_that_names_what_holds_the_space() {
        let uploads = AbandonedUploads { uploads: 1, bytes: 70, ..AbandonedUploads::default() };
        let node = NodeConditionView { abandoned_uploads: Some(uploads), ..Default::default() };
        let bucket = "b".to_owned();
        let usage = vec![BucketUsageView { bucket, objects: 2, versions: 9, ..Default::default() }];
        let background = BackgroundReports { usage, ..BackgroundReports::default() };
        let found = only(&cluster(1000, AT_THE_RESERVE), &node, &background);
        assert!(found.has_code(SPACE_FULL));
        for holder in ["500 B of objects have extra parity", "70 B are abandoned", "b has 7 old"] {
            assert!(found.what.contains(holder), "{found:?}");
        }
        assert!(found.cure.contains("until about 100 B is free"), "{found:?}");
    }

    #[test]
    fn other_files_are_a_problem_only_if_objects_lack_room_to_grow() {
        // The used and the free thousandths of the disk.
        let cases = [(0, 50, false), (0, 9, true), (60, 50, true), (300, 100, false)];
        for (used_bytes, free_bytes, expected) in cases {
            let healthy = drive("http://a", DriveState::Healthy, "");
            let view = DriveView { capacity_bytes: 1000, used_bytes, free_bytes, ..healthy };
            assert_eq!(is_crowded(&view), expected, "{used_bytes} used, {free_bytes} free");
        }
    }

    /// Regression: uploads were refused, but the set counted as full only with no byte left.
    #[test]
    fn set_with_almost_no_free_space_is_full() {
        for (used_bytes, code) in [(970, SPACE_LOW), (990, SPACE_FULL)] {
            let cluster = cluster(used_bytes, SetSpaceView::default());
            let found = only(&cluster, &NodeConditionView::default(), &Default::default());
            assert!(found.has_code(code), "{found:?}");
        }
    }

    #[test]
    fn reencoding_needs_an_operator_only_if_it_is_paused_or_lacks_space() {
        let cluster = cluster(950, AT_THE_RESERVE);
        let kind = |node: &_| only(&cluster, node, &BackgroundReports::default()).remedy.kind;
        let mut node = NodeConditionView::default();
        assert_eq!(kind(&node), RemedyKind::Automatic);
        node.heal.reencoding.push(ReencodingView { lacks_space: true, ..Default::default() });
        assert_eq!(kind(&node), RemedyKind::Hardware);
        node.heal.paused = true;
        assert_eq!(kind(&node), RemedyKind::Command);
    }

    #[test]
    fn widening_is_advised_only_while_it_can_begin() {
        let cure = |used_bytes| {
            let cluster = cluster(used_bytes, SetSpaceView::default());
            only(&cluster, &NodeConditionView::default(), &BackgroundReports::default()).cure
        };
        assert!(cure(860).contains("pool widen"));
        assert!(
            !cure(1000).contains("pool widen") && cure(1000).contains("(at least 300 B usable)")
        );
    }

    #[test]
    fn small_drive_is_named_before_and_when_it_fills_its_set() {
        let with_small_drive = |used_bytes| {
            let mut cluster = cluster(used_bytes, SetSpaceView::default());
            cluster.sets[0].read_failures_left = Some(2);
            for drive in &mut cluster.drives[..3] {
                drive.capacity_bytes += 3000;
                drive.free_bytes += 3000;
            }
            only(&cluster, &NodeConditionView::default(), &BackgroundReports::default())
        };
        for (used_bytes, code) in [(0, DRIVE_TOO_SMALL), (900, SPACE_LOW)] {
            let found = with_small_drive(used_bytes);
            assert!(found.has_code(code), "{found:?}");
            assert!(found.sentence().contains("drive http://a/d3 has only 1010 B"), "{found:?}");
            assert!(
                found.cure.contains("of 3.9 KiB or more: run `umount --lazy /d3`"),
                "{found:?}"
            );
        }
    }

    /// Regression: the advice was to swap the disk, with two of the three drives on it.
    #[test]
    fn disk_with_several_drives_is_copied_and_never_swapped() {
        for (used_bytes, third_bytes) in [(0, 9000), (900, 9000), (900, 1010)] {
            let mut cluster = cluster(used_bytes, SetSpaceView::default());
            cluster.nodes = vec![holdfast_types::view::NodeView::default()];
            cluster.drives.pop();
            let set = &mut cluster.sets[0];
            (set.drives, set.drives_serving, set.read_failures_left) = (3, 3, Some(1));
            cluster.drives[2].capacity_bytes = third_bytes;
            for drive in &mut cluster.drives[..2] {
                drive.share = Some(drive.space());
                drive.capacity_bytes *= 2;
            }
            let found = crate::tests::find(&cluster, &[]);
            let cures = String::from_iter(found.into_iter().map(|it| it.cure));
            assert!(cures.contains("`cp -a`") && !cures.contains("swap"), "{cures}");
        }
    }

    /// Regression: after one disk was replaced with a larger one, only a swap that gains nothing
    /// was advised for the full set.
    #[test]
    fn set_with_several_small_drives_is_advised_to_add_capacity() {
        let mut cluster = cluster(900, SetSpaceView::default());
        cluster.sets[0].read_failures_left = Some(2);
        cluster.drives[0].capacity_bytes += 3000;
        cluster.drives[0].free_bytes += 3000;
        let found = crate::tests::find(&cluster, &[]);
        assert!(found[0].has_code(SPACE_LOW) && found[0].cure.contains("pool add"), "{found:?}");
        assert!(found[1].what.contains("1010 B, like 2 other drives"), "{found:?}");
    }

    #[test]
    fn waiting_move_gets_no_advice_that_would_be_refused() {
        let cases = [(SetSpaceView::default(), MOVE_LACKS_SPACE), (AT_THE_RESERVE, SPACE_FULL)];
        for ((space, code), can_cancel_for_space) in
            cases.into_iter().flat_map(|it| [(it, true), (it, false)])
        {
            let obstacles = vec!["no space".to_owned()];
            let mut pools = PoolsView {
                in_progress: true,
                can_cancel_for_space,
                obstacles,
                ..Default::default()
            };
            let key = "large".to_owned();
            pools.progress.blockers.push(MoveBlocker {
                key,
                lacks_space: true,
                ..Default::default()
            });
            let background = BackgroundReports { pools: Ok(pools), ..BackgroundReports::default() };
            let found = only(&cluster(950, space), &NodeConditionView::default(), &background);
            assert!(found.has_code(code) && found.cure.contains("/large"), "{found:?}");
            assert!(!found.cure.contains("pool add"), "{found:?}");
            assert_eq!(found.cure.contains("pool cancel"), can_cancel_for_space, "{found:?}");
        }
    }
}
