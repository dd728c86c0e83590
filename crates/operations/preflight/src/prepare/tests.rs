use super::*;

const OWNER: u32 = 998;

/// A machine with a system disk, as a plan sees it.
struct Scene {
    disks: Vec<(DiskFacts, Known<DiskContents>)>,
    mounts: MountTables,
    points: Vec<(String, MountPointState)>,
}

fn disk(name: &str, contents: DiskContents) -> (DiskFacts, Known<DiskContents>) {
    let disk = DiskFacts {
        name: name.to_owned(),
        bytes: 15_360_950_534_144,
        is_physical: !name.starts_with("loop"),
        is_removable: false,
        is_read_only: false,
        is_rotating: false,
        model: String::new(),
        firmware: String::new(),
        pci: None,
        partitions: Vec::new(),
        holders: Vec::new(),
        mounts: Vec::new(),
        has_swap: false,
        health: Err(String::new()),
    };
    (disk, Ok(contents))
}

fn labelled(kind: &str, label: &str) -> DiskContents {
    DiskContents::Labelled { kind: kind.to_owned(), label: label.to_owned() }
}

fn request(devices: &[&str], erase: &[&str]) -> PrepareRequest {
    let names = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
    PrepareRequest {
        devices: names(devices),
        erase: names(erase),
        secure_erase: false,
        bytes: None,
        mount_prefix: "/mnt/holdfast".to_owned(),
        label_prefix: "HOLDFAST".to_owned(),
        owner: OWNER,
        volumes: BTreeSet::new(),
    }
}

impl Scene {
    fn new(data: Vec<(DiskFacts, Known<DiskContents>)>) -> Self {
        let mut system = disk("nvme0n1", DiskContents::Other("gpt".to_owned()));
        system.0.partitions = vec!["nvme0n1p1".to_owned()];
        system.0.mounts = vec!["/boot/efi".to_owned(), "/".to_owned()];
        let disks = [vec![system], data].concat();
        Self { disks, mounts: MountTables::default(), points: Vec::new() }
    }

    fn plan(&self, request: &PrepareRequest) -> Result<Plan, String> {
        let label = |(_, contents): &(DiskFacts, Known<DiskContents>)| match contents {
            Ok(DiskContents::Labelled { label, .. }) => Some(label.clone()),
            _ => None,
        };
        let point = |path: &str| {
            self.points.iter().find(|(known, _)| known == path).map(|(_, point)| *point)
        };
        let found = ExistingSetup {
            disks: &self.disks,
            mounts: &self.mounts,
            labels: self.disks.iter().filter_map(label).collect(),
            point: &point,
            is_source_of: &|source, disk| {
                let names = ["LABEL=minio1", "LABEL=HOLDFAST2", "UUID=ab-12", "/dev/nvme1n1"];
                disk.name == "nvme1n1" && names.iter().any(|name| name.eq_ignore_ascii_case(source))
            },
        };
        Plan::new(request, &found)
    }

    /// Changes the machine as running `plan` would.
    fn carry_out(&mut self, plan: &Plan) {
        for job in &plan.jobs {
            let (disk, contents) =
                self.disks.iter_mut().find(|(disk, _)| disk.name == job.disk).expect("a disk");
            *contents = Ok(labelled("xfs", &job.label));
            disk.partitions.clear();
            disk.mounts = vec![job.point.clone()];
            self.points.push((
                job.point.clone(),
                MountPointState { owner: OWNER, has_files: true, has_failed: false },
            ));
            self.mounts.mounted.push(MountFacts {
                number: String::new(),
                root: "/".to_owned(),
                point: job.point.clone(),
                options: Vec::new(),
                kind: "xfs".to_owned(),
                source: String::new(),
            });
            if job.fstab.is_some() {
                self.mounts.planned.push(FstabEntry {
                    line: 1,
                    source: format!("LABEL={}", job.label),
                    point: job.point.clone(),
                    kind: "xfs".to_owned(),
                    options: Vec::new(),
                });
            }
        }
    }
}

fn places(plan: &Plan) -> Vec<(&str, &str, bool)> {
    plan.jobs.iter().map(|job| (&*job.disk, &*job.label, job.formats)).collect()
}

/// Empty drives get mount points in numerical order, and a second plan has nothing to do.
#[test]
fn a_plan_is_made_once() {
    let names = ["nvme10n1", "nvme2n1", "nvme1n1"];
    let mut scene = Scene::new(names.map(|name| disk(name, DiskContents::Nothing)).to_vec());
    scene.disks.push(disk("loop0", DiskContents::Nothing));
    let plan = scene.plan(&request(&[], &[])).expect("a plan");
    let all = [
        ("nvme1n1", "HOLDFAST1", true),
        ("nvme2n1", "HOLDFAST2", true),
        ("nvme10n1", "HOLDFAST3", true),
    ];
    assert_eq!(places(&plan), all);
    assert_eq!(plan.left.len(), 1, "the system's disk: {:?}", plan.left);
    let line = "LABEL=HOLDFAST1 /mnt/holdfast1 xfs defaults,noatime,nofail 0 0";
    assert_eq!(plan.jobs[0].fstab.as_deref(), Some(line));
    scene.carry_out(&plan);
    let again = scene.plan(&request(&[], &[])).expect("a plan");
    assert!(again.jobs.len() == 3 && again.jobs.iter().all(DrivePlan::is_done), "{again:?}");

    // The second drive fails and is replaced. Its line is still in fstab.
    scene.disks.retain(|(disk, _)| disk.name != "nvme2n1");
    scene.mounts.mounted.retain(|mount| mount.point != "/mnt/holdfast2");
    scene.points.retain(|(path, _)| path != "/mnt/holdfast2");
    scene.disks.push(disk("nvme11n1", DiskContents::Nothing));
    let repaired = scene.plan(&request(&[], &[])).expect("a plan");
    let new: Vec<_> = repaired.jobs.iter().filter(|job| !job.is_done()).collect();
    assert_eq!(new.len(), 1);
    assert_eq!(
        (&*new[0].disk, &*new[0].point, &new[0].fstab),
        ("nvme11n1", "/mnt/holdfast2", &None)
    );
}

/// An interrupted plan is resumed: a drive that is labelled but not mounted keeps its mount point
/// and is not formatted again.
#[test]
fn a_labelled_drive_keeps_its_place() {
    let drives =
        vec![disk("nvme1n1", DiskContents::Nothing), disk("nvme2n1", labelled("xfs", "HOLDFAST1"))];
    let plan = Scene::new(drives).plan(&request(&[], &[])).expect("a plan");
    assert_eq!(places(&plan), [("nvme2n1", "HOLDFAST1", false), ("nvme1n1", "HOLDFAST2", true)]);
    assert!(plan.jobs[0].mounts && plan.jobs[0].fstab.is_some());
}

/// A disk that is in use or has data is never selected automatically. One with data is erased only
/// if it is named both as a device and with `--erase`, and one in use never is.
#[test]
fn data_is_lost_only_on_a_double_order() {
    let with = |change: &dyn Fn(&mut DiskFacts)| {
        let mut one = disk("nvme1n1", DiskContents::Nothing);
        change(&mut one.0);
        one
    };
    let some = |text: &str| vec![text.to_owned()];
    let cases = [
        ("a file system", disk("nvme1n1", labelled("ext4", "data")), true),
        ("another label", disk("nvme1n1", labelled("xfs", "HOLDFAST01")), true),
        ("unknown bytes", disk("nvme1n1", DiskContents::Other("data".to_owned())), true),
        ("partitions", with(&|disk| disk.partitions = some("nvme1n1p1")), true),
        ("a mount", with(&|disk| disk.mounts = some("/srv")), false),
        ("a mirror", with(&|disk| disk.holders = some("md0")), false),
        ("swap", with(&|disk| disk.has_swap = true), false),
        ("read-only", with(&|disk| disk.is_read_only = true), false),
        ("no medium", with(&|disk| disk.bytes = 0), false),
        (
            "no permission",
            (disk("nvme1n1", DiskContents::Nothing).0, Err("sudo".to_owned())),
            false,
        ),
    ];
    for (what, drive, is_erasable) in cases {
        let scene = Scene::new(vec![drive]);
        assert_eq!(scene.plan(&request(&[], &[])).map(|plan| plan.jobs), Ok(vec![]), "{what}");
        scene.plan(&request(&["nvme1n1"], &[])).expect_err(what);
        scene.plan(&request(&[], &["nvme1n1"])).expect_err(what);
        let erased = scene.plan(&request(&["nvme1n1"], &["nvme1n1"]));
        assert_eq!(erased.is_ok(), is_erasable, "{what}");
        assert!(erased.is_ok_and(|plan| plan.jobs[0].erases.is_some()) == is_erasable);
    }
    let scene = Scene::new(Vec::new());
    for erase in [&[][..], &["nvme0n1"]] {
        let refused = scene.plan(&request(&["nvme0n1"], erase)).expect_err("the system's disk");
        assert!(refused.contains("system"), "{refused}");
    }
    scene.plan(&request(&["nvme0n1p1"], &[])).expect_err("no whole disk");
}

/// A secure erase applies only to disks that are about to be formatted and that support it.
#[test]
fn only_what_gets_a_file_system_erases_itself() {
    let plan = |disks: Vec<(DiskFacts, Known<DiskContents>)>, devices: &[&str], erase: &[&str]| {
        let secure = PrepareRequest { secure_erase: true, ..request(devices, erase) };
        Scene::new(disks).plan(&secure)
    };
    let one = |contents| vec![disk("nvme1n1", contents)];
    let full = || one(labelled("ext4", "data"));
    let asked = plan(one(DiskContents::Nothing), &[], &[]).expect("a plan");
    assert!(asked.jobs[0].secure_erase && asked.jobs[0].formats);
    assert_eq!(plan(full(), &[], &[]).map(|plan| plan.jobs), Ok(vec![]), "it holds data");
    plan(full(), &["nvme1n1"], &[]).expect_err("it was named once");
    let twice = plan(full(), &["nvme1n1"], &["nvme1n1"]).expect("it was named twice");
    assert!(twice.jobs[0].secure_erase && twice.jobs[0].erases.is_some());
    let ready = plan(one(labelled("xfs", "HOLDFAST1")), &["nvme1n1"], &[]).expect("a plan");
    assert!(!ready.jobs[0].secure_erase, "it is prepared");
    for (names, reason) in [(["sda", "sdb"], "not an NVMe drive"), (["nvme1n1", "nvme1n2"], "both")]
    {
        let disks = || names.map(|name| disk(name, DiskContents::Nothing)).to_vec();
        let left = plan(disks(), &[], &[]).expect("a plan");
        assert_eq!((left.jobs.len(), left.left.len()), (0, 3), "{left:?}");
        let refused = plan(disks(), &names[..1], &[]).expect_err(reason);
        assert!(refused.contains(reason) && refused.contains(": "), "{refused}");
    }
}

/// A plan is refused if a mount point has files or an fstab line for another device, two drives
/// have the same label, the size does not fit, or the label is too long.
#[test]
fn places_that_are_taken_are_refused() {
    let empty = || vec![disk("nvme1n1", DiskContents::Nothing)];
    let mut scene = Scene::new(empty());
    scene.points.push((
        "/mnt/holdfast1".to_owned(),
        MountPointState { owner: 0, has_files: true, has_failed: false },
    ));
    assert!(scene.plan(&request(&[], &[])).expect_err("files").contains("contains files"));
    let mut scene = Scene::new(empty());
    let entry = |source: &str| FstabEntry {
        line: 1,
        source: source.to_owned(),
        point: "/mnt/holdfast1".to_owned(),
        kind: String::new(),
        options: Vec::new(),
    };
    scene.mounts.planned.push(entry("UUID=1"));
    assert!(scene.plan(&request(&[], &[])).expect_err("another line").contains("UUID=1"));
    let twins = ["nvme1n1", "nvme2n1"].map(|name| disk(name, labelled("xfs", "HOLDFAST1")));
    assert!(
        Scene::new(twins.to_vec()).plan(&request(&[], &[])).expect_err("twins").contains("both")
    );
    let size = |bytes| PrepareRequest { bytes: Some(bytes), ..request(&[], &[]) };
    let sized = |bytes| Scene::new(empty()).plan(&size(bytes)).expect("a plan");
    assert_eq!(sized(15_360_000_000_000).jobs.len(), 1);
    let other = sized(7_680_000_000_000);
    let is_reported = other.left.iter().any(|(_, why)| why == "its size is 15.36 TB, not 7.68 TB");
    assert!(other.jobs.is_empty() && is_reported, "{other:?}");
    let long = PrepareRequest { label_prefix: "HOLDFASTHOLD".to_owned(), ..request(&[], &[]) };
    assert!(Scene::new(empty()).plan(&long).expect_err("long").contains("exceeds"));
}

impl Scene {
    /// A machine on which `count` drives, nvme1n1 and up, have been prepared.
    fn prepared(count: u32) -> Self {
        let disks = (1..=count).map(|n| disk(&format!("nvme{n}n1"), DiskContents::Nothing));
        let mut scene = Self::new(disks.collect());
        scene.carry_out(&scene.plan(&request(&[], &[])).expect("a plan"));
        scene
    }
}

/// Goal: no line that waits for an erased file system is left to stop the boot, and no other line
/// is removed. Method: each way to name the disk, beside a line of another disk.
#[test]
fn erasing_removes_the_fstab_lines_of_the_old_file_system() {
    for (lines, expected) in [
        ("LABEL=\"minio1\" /mnt/minio1 xfs", vec![2]),
        ("/dev/nvme1n1 /mnt/minio1 xfs", vec![2]),
        ("UUID=ab-12 /mnt/minio1/ xfs\n/mnt/minio1/data /srv none bind", vec![2, 3]),
        ("UUID=ab-12 /mnt/holdfast3 xfs", vec![2]),
        ("/mnt/minio10 /srv none bind", vec![]),
    ] {
        let mut scene = Scene::new(vec![disk("nvme1n1", labelled("xfs", "minio1"))]);
        scene.mounts = scene.mounts.with_fstab(&format!("LABEL=minio10 /mnt/minio10 xfs\n{lines}"));
        let plan = scene.plan(&request(&["nvme1n1"], &["nvme1n1"])).expect(lines);
        let removed: Vec<usize> = plan.jobs[0].fstab_removed.iter().map(|it| it.line).collect();
        assert_eq!(removed, expected, "{lines}");
        let place = if lines.contains("holdfast3") { "/mnt/holdfast3" } else { "/mnt/holdfast1" };
        assert_eq!((&*plan.jobs[0].point, plan.jobs[0].fstab.is_some()), (place, true));
    }
}

/// Goal: a drive that is erased keeps its mount point and its line, although a lower one is free.
#[test]
fn an_erased_drive_keeps_its_place() {
    let mut scene = Scene::new(vec![disk("nvme1n1", labelled("xfs", "HOLDFAST2"))]);
    scene.mounts = scene.mounts.with_fstab("LABEL=HOLDFAST2 /mnt/holdfast2 xfs");
    let plan = scene.plan(&request(&["nvme1n1"], &["nvme1n1"])).expect("a plan");
    assert_eq!(places(&plan), [("nvme1n1", "HOLDFAST2", true)]);
    assert!(plan.jobs[0].fstab.is_none() && plan.jobs[0].fstab_removed.is_empty());
}

/// Goal: a replacement never gets a new mount point beside a dead disk's. Method: a file system
/// that returns errors, and one whose device has been pulled.
#[test]
fn a_dead_disk_must_be_unmounted_before_it_is_replaced() {
    for is_pulled in [false, true] {
        let mut scene = Scene::prepared(2);
        if is_pulled {
            scene.disks.pop();
            scene.mounts.mounted[1].source = "/dev/nvme2n1".to_owned();
        } else {
            scene.points[1].1.has_failed = true;
        }
        scene.disks.push(disk("nvme9n1", DiskContents::Nothing));
        for devices in [&[][..], &["nvme9n1"]] {
            let refused = scene.plan(&request(devices, &[])).expect_err("a dead mount");
            assert!(refused.contains("umount --lazy /mnt/holdfast2"), "{refused}");
        }
    }
}

/// Goal: no disk is mounted where the node would not use it. Method: a third disk on a node whose
/// volumes name two mount points, then three.
#[test]
fn new_drives_get_only_mount_points_that_the_volumes_name() {
    let mut scene = Scene::prepared(2);
    scene.disks.push(disk("nvme9n1", DiskContents::Nothing));
    let plan = |devices: &[&str], numbers: &[u32]| {
        let volumes = numbers.iter().map(|n| format!("/mnt/holdfast{n}/data")).collect();
        scene.plan(&PrepareRequest { volumes, ..request(devices, &[]) })
    };
    assert!(plan(&["nvme9n1"], &[1, 2]).expect_err("no place").contains("volumes"));
    let spare = plan(&[], &[1, 2]).expect("a plan");
    assert!(spare.jobs.len() == 2 && spare.left.iter().any(|(name, _)| name == "nvme9n1"));
    let placed = plan(&["nvme9n1"], &[1, 2, 30]).expect("a plan");
    assert_eq!(places(&placed), [("nvme9n1", "HOLDFAST30", true)]);
}
