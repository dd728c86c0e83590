use std::path::PathBuf;

use super::*;

/// Two paths that reach one directory, through a symlink or `..`, are refused. Paths that do not
/// exist are accepted.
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

/// Checks the table in the module's documentation: each kind of location with each kind of previous
/// drive, with and without permission to use the system disk.
#[test]
fn a_missing_disk_is_no_new_drive() {
    let own = ground("/srv/d1", "/", DATA);
    let directory = ground("/srv", "/d1", DATA);
    let on_system = ground("/", "/srv/d1", SYSTEM);
    let volume = ground("/srv", "/d1", LENT_BY);
    let lay = |within: &str| PreviousDrive::LastPath(within.to_owned());
    let reported = MachineEnvironment { rules: EVENTS_SHOWN, ..host() };
    // Each row has the location, the previous drive, and whether the disk counts as missing: first
    // by default, then when the system disk is allowed.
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

/// Several empty directories on one file system look like mount points without their disks, so they
/// do not form a cluster by default. Regression test: a node with no disk mounted served an empty
/// cluster from its mount points on a data partition. Containers are covered too, for a single node
/// and for one of several.
#[test]
fn drives_that_share_a_file_system_form_no_cluster_unasked() {
    let directory = ground("/srv", "/d1", DATA);
    let only = vacancy(&directory, PreviousDrive::NoCluster);
    let others = DrivePath { has_others_around: true, ..only.clone() };
    let formed = DrivePath { has_neighbour: true, ..others.clone() };
    let reported = MachineEnvironment { rules: EVENTS_SHOWN, ..host() };
    // A machine may look like a container because it was installed from a container image.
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

/// The error for a missing disk names its line in fstab, or says that there is none. In a
/// container, whose disks are not in fstab, the error does not mention that file.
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

/// Files in the mount point of a missing disk are not mistaken for the drive on that disk.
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

/// In a container, a bind-mounted host directory that may be an empty mount point does not get a
/// new drive. Regression test: a container whose host had not mounted the disks formed an empty
/// cluster on the host's system disk.
#[test]
fn a_directory_of_the_host_is_no_disk() {
    let container = MachineEnvironment { is_container: true, has_systemd: false, ..host() };
    let reported = MachineEnvironment { rules: EVENTS_SHOWN, ..container.clone() };
    let disk = ground("/srv/d1", "/", DATA);
    assert_eq!(vacancy(&disk, PreviousDrive::NoCluster).missing(&container), None);
    // Each row has the host directory, and whether it may get a new drive: first as one of several,
    // then as the only one.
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

/// Only a container without systemd gets the advice to start with `-v`. Other machines, including
/// containers that run systemd, mount their own disks and are pointed to `adminctl drive prepare`.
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

/// A single node in a container starts on the host directories that Compose files typically use,
/// but not on those that suggest a missing disk.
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

/// Drive directories that the node would create side by side are distinguished from existing
/// directories, which may be mount points without their disks, and from paths below those.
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
