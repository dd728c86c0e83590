use std::path::PathBuf;

use super::*;

/// Goal: one directory is one drive, by whatever name. Method: directories, one of them also by a
/// link and by a detour, and one that is missing.
#[test]
fn two_names_of_one_directory_are_refused() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = |name: &str| dir.path().join(name).display().to_string();
    for name in ["a", "b"] {
        fs::create_dir(path(name)).expect("made");
    }
    std::os::unix::fs::symlink(path("a"), path("link")).expect("linked");
    assert_eq!(check_distinct(&[path("a"), path("b"), path("gone"), path("none")]), Ok(()));
    for other in ["link", "b/../a"] {
        let failure = check_distinct(&[path("a"), path("b"), path(other)]).expect_err(other);
        assert!(failure.cause.contains("same directory"), "{failure}");
    }
}

const SYSTEM: u64 = 1;
const DATA: u64 = 2;
const LENT_BY: u64 = 3;
const EVENTS_SHOWN: DirectoryRules =
    DirectoryRules { allows_system: true, is_single: false, takes_buckets: false };

fn ground(point: &str, within: &str, device: u64) -> DirectoryLocation {
    let (place, point) = (PathBuf::from("/srv/d1"), PathBuf::from(point));
    let is_bound = point == place && within != "/";
    DirectoryLocation {
        place,
        point,
        within: within.to_owned(),
        is_bound,
        device,
        disk: String::new(),
    }
}

fn host() -> MachineEnvironment {
    MachineEnvironment {
        root: Some(SYSTEM),
        system: vec![SYSTEM, LENT_BY],
        is_container: false,
        is_pod: false,
        has_systemd: true,
        rules: DirectoryRules::default(),
    }
}

fn vacancy(ground: &DirectoryLocation, past: PreviousDrive) -> DrivePath<'_> {
    DrivePath {
        path: "/srv/d1",
        ground,
        has_files: false,
        awaited: None,
        past,
        has_neighbour: false,
        has_others_around: false,
        is_alone: false,
        is_together: false,
        was_lent: None,
        obstacle: None,
    }
}

/// Goal: the table in the module's drawing. Method: each kind of location with each kind of previous drive, with
/// the system's disk allowed and not.
#[test]
fn a_missing_disk_is_no_new_drive() {
    let own = ground("/srv/d1", "/", DATA);
    let directory = ground("/srv", "/d1", DATA);
    let on_system = ground("/", "/srv/d1", SYSTEM);
    let volume = ground("/srv", "/d1", LENT_BY);
    let lay = |within: &str| PreviousDrive::LastPath(within.to_owned());
    let reported = MachineEnvironment { rules: EVENTS_SHOWN, ..host() };
    // Location, previous drive, and whether the disk is missing on this machine: by default, and when the system's
    // disk is allowed.
    let table = [
        (&own, PreviousDrive::NoCluster, false, false),
        (&own, PreviousDrive::Unknown, false, false),
        (&own, lay("/d1"), false, false),
        (&directory, PreviousDrive::NoCluster, false, false),
        (&directory, PreviousDrive::Unknown, true, false),
        (&directory, lay("/"), true, true),
        (&directory, lay("/d1"), false, false),
        (&on_system, PreviousDrive::NoCluster, true, false),
        (&on_system, PreviousDrive::Unknown, true, false),
        (&on_system, lay("/"), true, true),
        (&on_system, lay("/d1"), true, true),
        (&on_system, lay("/srv/d1"), true, false),
        (&on_system, PreviousDrive::Ordered, true, false),
        (&directory, PreviousDrive::Ordered, false, false),
        (&volume, PreviousDrive::NoCluster, true, false),
        (&volume, PreviousDrive::Unknown, true, false),
        (&volume, lay("/d1"), false, false),
        (&volume, PreviousDrive::Ordered, false, false),
    ];
    for (ground, past, is_missing, when_reported) in table {
        let vacancy = vacancy(ground, past.clone());
        let missing = [&host(), &reported].map(|machine| vacancy.missing(machine).is_some());
        assert_eq!(missing, [is_missing, when_reported], "{ground:?} {past:?}");
    }
    let beside = DrivePath { has_neighbour: true, ..vacancy(&directory, PreviousDrive::Unknown) };
    assert_eq!(beside.missing(&host()), None, "drives are folders there");
    let awaited = Some(expected(None, true));
    for past in [PreviousDrive::NoCluster, PreviousDrive::Unknown, lay("/d1")] {
        let vacancy = DrivePath { awaited: awaited.clone(), ..vacancy(&directory, past) };
        let failure = vacancy.missing(&reported).expect("it awaits its disk").why;
        assert!(failure.cause.contains("nothing is mounted at /srv/d1"), "{failure}");
        assert!(failure.cure.contains("remove /srv/.holdfast-d1"), "{failure}");
    }
}

fn expected(line: Option<usize>, has_note: bool) -> ExpectedMount {
    let note = has_note.then(|| PathBuf::from("/srv/.holdfast-d1"));
    ExpectedMount { point: PathBuf::from("/srv/d1"), line, note }
}

/// The story: no disk of a node was mounted, and an empty cluster was served from their mount points on a data partition.
/// Method: a directory of a partition, as the only drive, among others, and beside directories that
/// have drives; then in a container, where an engine mounts the volume, for a single node and for
/// one of several.
#[test]
fn drives_that_share_a_file_system_form_no_cluster_unasked() {
    let directory = ground("/srv", "/d1", DATA);
    let only = vacancy(&directory, PreviousDrive::NoCluster);
    let others = DrivePath { has_others_around: true, ..only.clone() };
    let formed = DrivePath { has_neighbour: true, ..others.clone() };
    let reported = MachineEnvironment { rules: EVENTS_SHOWN, ..host() };
    // The system of a machine may have been made from an image of a container.
    let looks_so = MachineEnvironment {
        is_container: true,
        has_systemd: false,
        system: vec![SYSTEM],
        ..host()
    };
    for machine in [host(), looks_so] {
        assert_eq!(only.missing(&machine), None, "one drive on a data disk");
        assert_eq!(formed.missing(&machine), None, "drives are folders there");
        let why = others.missing(&machine).expect("mount points look so").why;
        assert!(why.cause.contains("a directory on /srv, which other drives"), "{why}");
        assert!(why.cure.contains("--allow-root-disk"), "{why}");
    }
    assert_eq!(others.missing(&reported), None);
    let new = DrivePath { past: PreviousDrive::NoDirectory, ..others.clone() };
    assert_eq!(new.missing(&host()), None, "no disk is mounted where no folder is");
    for is_single in [true, false] {
        let rules = DirectoryRules { is_single, ..DirectoryRules::default() };
        let container =
            MachineEnvironment { is_container: true, has_systemd: false, rules, ..host() };
        assert_eq!(others.missing(&container).is_none(), is_single, "several folders in a volume");
    }
}

/// Goal: who misses a disk is told its line in fstab, or that there is none. Method: a mount point with a line, with a
/// note, with both, and with neither; the last in a container, whose disks stand in no fstab.
#[test]
fn the_line_of_a_missing_disk_is_named() {
    let directory = ground("/srv", "/d1", DATA);
    let on_system = ground("/", "/srv/d1", SYSTEM);
    let container = MachineEnvironment { is_container: true, has_systemd: false, ..host() };
    let line = "(/etc/fstab line 7)";
    let none = "(/etc/fstab has no entry for it)";
    let table = [
        (&directory, Some(expected(Some(7), false)), host(), line),
        (&directory, Some(expected(Some(7), true)), host(), line),
        (&directory, Some(expected(None, true)), host(), none),
        (&directory, None, host(), none),
        (&on_system, None, host(), none),
        (&on_system, None, container, ""),
    ];
    for (ground, awaited, machine, expected) in table {
        let drive = DrivePath { awaited, ..vacancy(ground, PreviousDrive::Unknown) };
        let cause = drive.missing(&machine).expect("its disk is missing").why.cause;
        let is_named = cause.contains("/etc/fstab");
        assert!(cause.contains(expected) && is_named != expected.is_empty(), "{cause}");
    }
}

/// Goal: files in the place of a missing disk are not taken for the drive on it. Method: the same locations with
/// files, one of them waiting for its disk.
#[test]
fn what_lies_below_a_missing_disk_is_not_its_drive() {
    let reported = MachineEnvironment { rules: EVENTS_SHOWN, ..host() };
    let place = |ground, awaited| DrivePath {
        has_files: true,
        awaited,
        ..vacancy(ground, PreviousDrive::NoCluster)
    };
    let awaited = || Some(expected(Some(7), false));
    let own = ground("/srv/d1", "/", DATA);
    let directory = ground("/srv", "/d1", DATA);
    let on_system = ground("/", "/srv/d1", SYSTEM);
    let volume = ground("/srv", "/d1", LENT_BY);
    for (place, is_missing) in [
        (place(&own, None), false),
        (place(&directory, None), false),
        (place(&volume, None), false),
        (place(&directory, awaited()), true),
        (place(&on_system, None), true),
    ] {
        assert_eq!(place.missing(&host()).is_some(), is_missing, "{place:?}");
        assert_eq!(place.missing(&reported), None, "the operator wants it so");
    }
}

/// The story: a container whose host had not mounted the disks formed an empty cluster on the host's system disk.
/// Method: binds of directories and of a whole file system, of one drive and of several, on the
/// disk of the container's own files and on another, which may be the system's as well.
#[test]
fn a_directory_of_the_host_is_no_disk() {
    let container = MachineEnvironment { is_container: true, has_systemd: false, ..host() };
    let reported = MachineEnvironment { rules: EVENTS_SHOWN, ..container.clone() };
    let disk = ground("/srv/d1", "/", DATA);
    assert_eq!(vacancy(&disk, PreviousDrive::NoCluster).missing(&container), None);
    // The directory, and whether a new drive may be there: as one of several, and as the only one.
    let table = [
        ("/var/lib/docker/volumes/a/_data", true, true),
        ("/docker/volumes/a/_data/d1", true, true),
        ("/home/op/data", false, true),
        ("/var/lib/holdfast/d1", false, true),
        ("/mnt/disk1", false, false),
        ("/data/minio", false, false),
        ("/var/lib/kubelet/pods/1/volumes/kubernetes.io~empty-dir/d", false, false),
    ];
    for (within, among_others, alone) in table {
        for device in [DATA, LENT_BY] {
            let lent = ground("/srv/d1", within, device);
            let several = vacancy(&lent, PreviousDrive::NoCluster);
            let beside = DrivePath { has_neighbour: true, ..several.clone() };
            let only = DrivePath { is_alone: true, ..several.clone() };
            for (drive, is_fine) in [(several, among_others), (beside, among_others), (only, alone)]
            {
                assert_eq!(drive.missing(&reported), None, "{drive:?}");
                let missing = drive.missing(&container);
                assert_eq!(missing.is_none(), is_fine, "{drive:?}");
                let Some(MissingDisk { why, may_come }) = missing else { continue };
                assert!(
                    why.cause.contains(&format!("host directory {within}, not a disk")),
                    "{why}"
                );
                for part in ["-v /mnt/DISK:/srv/d1", "--allow-root-disk"] {
                    assert!(why.cure.contains(part), "{why}");
                }
                assert!(!may_come, "the container has to start again");
            }
        }
    }
    let volume = ground("/srv/d1", "/var/lib/docker/volumes/a/_data", LENT_BY);
    let outside = vacancy(&volume, PreviousDrive::NoCluster).missing(&host());
    assert!(outside.is_some(), "it is no volume outside of containers");
    let layer = ground("/", "/srv/d1", SYSTEM);
    let failure =
        vacancy(&layer, PreviousDrive::NoCluster).missing(&container).expect("it vanishes").why;
    assert!(failure.cause.contains("no volume is mounted"), "{failure}");
    assert!(failure.cure.contains("-v holdfast-data:/srv/d1"), "{failure}");
    let lent = ground("/srv/d1", "/mnt/disk1", DATA);
    let was_disk = vacancy(&lent, PreviousDrive::LastPath("/".to_owned()));
    assert!(was_disk.missing(&container).is_some(), "the host did not mount it");
}

/// The story: machines that systemd runs in containers were told to start with `-v`. Method: a
/// directory of the root, on a machine, on one that looks like a container, and in a container of
/// an engine.
#[test]
fn who_mounts_its_own_disks_is_told_how() {
    let layer = ground("/", "/srv/d1", SYSTEM);
    for (is_container, has_systemd) in [(false, true), (false, false), (true, true), (true, false)]
    {
        let machine = MachineEnvironment { is_container, has_systemd, ..host() };
        let missing = vacancy(&layer, PreviousDrive::NoCluster).missing(&machine);
        let cure = missing.expect("no disk is there").why.cure;
        let has_engine = is_container && !has_systemd;
        assert_eq!(cure.contains("adminctl drive prepare"), !has_engine, "{cure}");
        assert_eq!(cure.contains("-v holdfast-data"), has_engine, "{cure}");
    }
}

/// Goal: a single node in a container starts on the directories that compose files have, and not
/// where a disk is missing. Method: directories of the host, of one drive and of several, on one
/// file system and on more; one that took the place of another.
#[test]
fn a_single_node_takes_directories_of_the_host() {
    let rules = DirectoryRules { is_single: true, ..DirectoryRules::default() };
    let container = MachineEnvironment { is_container: true, has_systemd: false, rules, ..host() };
    let table = [
        ("/srv/app/volumes/minio", true),
        ("/data/minio", true),
        ("/Users/me/app/data", true),
        ("/mnt/disk1", false),
        ("/media/usb/minio", false),
        ("/var/lib/kubelet/pods/1/volumes/kubernetes.io~empty-dir/d", false),
    ];
    for (within, is_fine) in table {
        for device in [SYSTEM, DATA, LENT_BY] {
            let lent = ground("/srv/d1", within, device);
            let on_more = vacancy(&lent, PreviousDrive::NoCluster);
            let on_one = DrivePath { is_together: true, has_neighbour: true, ..on_more.clone() };
            let only = DrivePath { is_alone: true, is_together: true, ..on_more.clone() };
            assert!(on_more.missing(&container).is_some(), "one of several disks: {within}");
            for (drive, is_fine) in
                [(on_one, is_fine), (only, is_fine || within.contains(EMPTY_DIR_MARKER))]
            {
                assert_eq!(drive.missing(&container).is_none(), is_fine, "{within} {device}");
            }
        }
    }
    let lent = ground("/srv/d1", "/data/minio", LENT_BY);
    let was_lent = Some("/minio".to_owned());
    let drive = vacancy(&lent, PreviousDrive::NoCluster);
    let exchanged = DrivePath { is_alone: true, is_together: true, was_lent, ..drive };
    let MissingDisk { why, may_come } = exchanged.missing(&container).expect("another folder");
    assert!(!may_come && why.cause.contains("host directory /data/minio"), "{why}");
    let emptied = DrivePath { was_lent: None, ..exchanged.clone() };
    assert_eq!(emptied.missing(&container), None, "somebody emptied it");
    let full = DrivePath { has_files: true, ..exchanged };
    assert_eq!(full.missing(&container), None, "the drive came along");
}

/// Goal: directories that a node makes are told from mount points without their disks. Method:
/// drives in new directories of one directory, in directories of their own, and below these.
#[test]
fn new_directories_are_no_mount_points() {
    let dir = tempfile::tempdir().expect("a folder");
    let paths = |below: &str| -> Vec<String> {
        (1..=2).map(|n| format!("{}/d{n}{below}", dir.path().display())).collect()
    };
    let all = |paths: &[String], past: PreviousDrive| {
        paths.iter().all(|path| PreviousDrive::of_new(path, paths) == past)
    };
    assert!(all(&paths(""), PreviousDrive::NoDirectory));
    for path in paths("") {
        std::fs::create_dir(path).expect("made");
    }
    assert!(all(&paths(""), PreviousDrive::NoCluster));
    assert!(all(&paths("/holdfast/data"), PreviousDrive::NoCluster));
}
