//! Every check distinguishes good machines from bad ones, on both architectures. Text files in
//! `tests/machines` describe each machine's files in `/proc`, `/sys` and `/etc`, and the responses
//! of its programs and network. The tests unpack them into a directory, and check that like a real
//! machine.

use std::fs;

use holdfast_preflight::{CheckVerdict, Computer, MachineFacts, judge};

use unpacked::{
    ALTRA, ALTRA_BARE, Answers, EPYC, OWNER, VIRTUAL, but, judged, nodes, odd, unpack, verdicts,
};

mod compared;
mod cures;
mod firewalld;
mod unpacked;
mod without_root;

#[test]
fn good_machines_pass_every_check() {
    for (name, text) in [("altra", ALTRA), ("epyc", EPYC)] {
        let report = judged(text, &nodes(2));
        let odd: Vec<_> =
            report.checks.iter().filter(|check| check.verdict != CheckVerdict::Pass).collect();
        assert!(odd.is_empty() && report.checks.len() == 24, "{name}: {odd:#?}");
        assert!(report.checks.iter().all(|check| check.cure.is_empty() && !check.found.is_empty()));
    }
}

/// A new server with a default Ubuntu installation, on which nothing has been tuned yet.
#[test]
fn a_bare_machine_is_told_what_to_do() {
    use CheckVerdict::{Fail, Unknown, Warn};
    let report = judged(ALTRA_BARE, &nodes(3));
    let expected = [
        ("cpu-governor", Warn),
        ("iommu", Warn),
        ("huge-pages", Warn),
        ("swappiness", Warn),
        ("open-files", Fail),
        ("open-files-of-all", Warn),
        ("listen-queue", Warn),
        ("clock", Fail),
        ("drive-link", Fail),
        ("drive-transfers", Warn),
        ("drives-alike", Warn),
        ("drive-health", Fail),
        ("drives-mounted", Fail),
        ("drives-named", CheckVerdict::Pass),
        ("file-system", Unknown),
        ("fstab", Unknown),
        ("noatime", Unknown),
        ("drive-owner", Unknown),
        ("drive-room", Unknown),
        ("network-card", Warn),
        ("host-names", Fail),
        ("data-network", Fail),
        ("ports", Fail),
        ("mtu", Fail),
    ];
    let text = report.text();
    assert_eq!(verdicts(&report), expected, "{text}");
    for reported in [
        "schedutil on 2 processors",
        "nvme1n1: 8 GT/s x4 instead of 16 GT/s x4",
        "GRUB_CMDLINE_LINUX=\"$GRUB_CMDLINE_LINUX iommu.passthrough=1\"",
        "MaxReadReq 512 instead of 4096",
        "storage-node1 resolves to 127.0.1.1",
        "192.168.7.2 and is reached over eno1 at 1000 Mbps instead of enP1s0f0 at 200000",
        "storage-node3: packets of 9000 bytes do not arrive",
        "nvme2n1 reports a critical health warning",
    ] {
        assert!(text.contains(reported), "{reported}\n{text}");
    }
}

/// A check that lacks its facts neither passes nor fails, and says why.
#[test]
fn a_virtual_machine_is_not_blamed() {
    let report = judged(VIRTUAL, &[]);
    let reported = ["huge-pages", "swappiness", "open-files", "open-files-of-all", "listen-queue"];
    for check in &report.checks {
        let is_reported = reported.contains(&check.name) && check.name != "huge-pages";
        let expected = if is_reported { CheckVerdict::Pass } else { CheckVerdict::Unknown };
        assert_eq!(check.verdict, expected, "{check:?}");
        assert!(!check.found.is_empty() && !check.why.is_empty(), "{check:?}");
    }
    assert!(!report.has_failed());
}

/// Correctly configured machines, one of each architecture.
const SOUND: [&str; 2] = [ALTRA, EPYC];

/// Placeholders in the faults below, and their values on each machine in `SOUND`.
const WORDS: [(&str, [&str; 2]); 15] = [
    ("GOVERNOR", ["cpu1/cpufreq/scaling_governor", "cpu0/cpufreq/scaling_governor"]),
    ("CLOCK", ["run chronyc -c tracking", "run timedatectl timesync-status"]),
    ("LATE", ["A,b,3,1.0,7.5,0,0,0,0,0,0,0,0,Normal", "Offset: +7.5s"]),
    ("EARLY", ["A,b,3,1.0,-0.7,0,0,0,0,0,0,0,0,Normal", "Offset: -700ms"]),
    ("DRIVE", ["pci0000:00/0000:00:01.0/0000:01:00.0", "pci0000:00/0000:00:01.1/0000:01:00.0"]),
    ("FIRMWARE", ["nvme/nvme1/firmware_rev", "nvme/nvme0/firmware_rev"]),
    (
        "SMART",
        [
            "nvme smart-log /dev/nvme1n1 --output-format=json",
            "smartctl --json=c --all /dev/nvme0n1",
        ],
    ),
    ("DISK1", ["nvme1n1", "nvme0n1"]),
    ("DISK2", ["nvme2n1", "nvme1n1"]),
    ("NUMBER1", ["259:1", "259:0"]),
    ("NUMBER2", ["259:2", "259:1"]),
    ("OWNER", ["998", "997"]),
    ("CARD", ["pci0001:00/0001:00:01.0/0001:01:00.0", "pci0000:e0/0000:e0:01.1/0000:e1:00.0"]),
    ("PORT", ["10.0.2.2:9000", "[fd00::2]:9000"]),
    ("PING", ["8972 10.0.2.2", "8952 fd00::2"]),
];

/// Replaces the placeholders in `text` with their values for `SOUND[machine]`.
fn on(machine: usize, text: &str) -> String {
    WORDS.iter().fold(text.to_owned(), |text, (word, each)| text.replace(word, each[machine]))
}

const PAGES: &str = "/sys/kernel/mm/transparent_hugepage/enabled";
const ROOM: &str = "room /mnt/holdfast2";

/// A file or query, its faulty value, and the verdict and check that report it.
const FAULTS: [(&str, &str, CheckVerdict, &str); 21] = [
    ("/sys/devices/system/cpu/GOVERNOR", "powersave", CheckVerdict::Warn, "cpu-governor"),
    (PAGES, "[always] never", CheckVerdict::Warn, "huge-pages"),
    (PAGES, "?", CheckVerdict::Unknown, "huge-pages"),
    ("/proc/sys/fs/nr_open", "1024", CheckVerdict::Fail, "open-files"),
    ("/proc/sys/fs/file-max", "1048576", CheckVerdict::Warn, "open-files-of-all"),
    ("/proc/sys/net/core/somaxconn", "1024", CheckVerdict::Warn, "listen-queue"),
    ("CLOCK", "LATE", CheckVerdict::Fail, "clock"),
    ("CLOCK", "EARLY", CheckVerdict::Warn, "clock"),
    ("/sys/devices/DRIVE/current_link_width", "2", CheckVerdict::Fail, "drive-link"),
    ("/sys/devices/DRIVE/current_link_speed", "Unknown", CheckVerdict::Unknown, "drive-link"),
    ("/sys/devices/DRIVE/FIRMWARE", "0105", CheckVerdict::Warn, "drives-alike"),
    // Each of the tools finds its own warning.
    (
        "run SMART",
        r#"{"critical_warning":1,"percent_used":3,"smart_status":{"passed":false}}"#,
        CheckVerdict::Fail,
        "drive-health",
    ),
    ("run SMART", "! not root", CheckVerdict::Unknown, "drive-health"),
    (ROOM, "0 15353449078784 15246311079936 1500000000", CheckVerdict::Fail, "drive-owner"),
    (ROOM, "OWNER 15353449078784 153534490787 1500000000", CheckVerdict::Warn, "drive-room"),
    (ROOM, "OWNER 15353449078784 15246311079936 100", CheckVerdict::Warn, "drive-room"),
    (
        "/sys/devices/CARD/config hex",
        "34:60 60:10 64:02 68:50 69:20",
        CheckVerdict::Warn,
        "network-card",
    ),
    (
        "/sys/devices/DRIVE/config hex",
        "34:60 60:10 64:02 68:50 69:20",
        CheckVerdict::Warn,
        "drive-transfers",
    ),
    ("host storage-node2", "", CheckVerdict::Fail, "host-names"),
    ("port PORT", "", CheckVerdict::Fail, "ports"),
    ("run ping -c 1 -W 1 -M do -s PING", "! lost", CheckVerdict::Unknown, "mtu"),
];

/// Each fault is reported by its own check and by no other.
#[test]
fn one_fault_is_one_verdict() {
    for (at, text) in SOUND.into_iter().enumerate() {
        for (path, value, verdict, check) in FAULTS {
            let (path, value) = (on(at, path), on(at, value));
            let report = judged(&but(text, &path, &value), &nodes(2));
            let mut odd = odd(&report);
            // A node without an address cannot be contacted, so other checks become unknown.
            odd.retain(|(_, found)| *found != CheckVerdict::Unknown || *found == verdict);
            assert_eq!(odd, [(check, verdict)], "{path} = {value}");
        }
    }
}

/// Faults that span several files or queries, for each machine in `SOUND`, and the verdict and
/// check that report them.
const LARGER_FAULTS: [([&str; 2], CheckVerdict, &str); 3] = [
    (
        ["/proc/cmdline = ro quiet\n/sys/kernel/iommu_groups/0/type = DMA-FQ"; 2],
        CheckVerdict::Warn,
        "iommu",
    ),
    (
        ["/proc/sys/vm/swappiness = 60\n/proc/swaps <<\nFilename Type Size\n/dev/dm-1 partition 2097148\n>>";
            2],
        CheckVerdict::Warn,
        "swappiness",
    ),
    // The route to the other node uses the management NIC.
    (
        [
            "host storage-node2 = 192.168.7.2
port 192.168.7.2:9000 = answers
run ping -c 1 -W 1 -M do -s 1472 192.168.7.2 = 1480 bytes",
            "host storage-node2 = fd07::2
port [fd07::2]:9000 = answers
run ping -c 1 -W 1 -M do -s 1452 fd07::2 = 1460 bytes
/sys/devices/pci0000:00/0000:00:04.0/0000:04:00.0/net/eno1/speed = 1000
/sys/devices/pci0000:00/0000:00:04.0/0000:04:00.0/net/eno1/mtu = 1500
/sys/devices/pci0000:00/0000:00:04.0/0000:04:00.0/net/eno1/operstate = up
/sys/class/net/eno1 -> ../../devices/pci0000:00/0000:00:04.0/0000:04:00.0/net/eno1
/proc/net/ipv6_route <<
fd000000000000000000000000000000 40 0 00 0 00000100 00000001 00000000 00000001 bond0.70
fd070000000000000000000000000000 40 0 00 0 00000100 00000001 00000000 00000001 eno1
>>",
        ],
        CheckVerdict::Fail,
        "data-network",
    ),
];

/// A fault that spans several files is also reported by only one check. Its lines are appended to
/// the machine's description, where they override earlier ones.
#[test]
fn larger_faults_are_one_verdict_too() {
    for (at, text) in SOUND.into_iter().enumerate() {
        for (lines, verdict, check) in LARGER_FAULTS {
            let report = judged(&[text, lines[at]].join("\n"), &nodes(2));
            assert_eq!(odd(&report), [(check, verdict)], "{}", report.text());
        }
    }
}

/// A NIC with 16 lanes does not pass on a narrower PCIe link. It passes if it does not report its
/// link.
#[test]
fn cards_are_held_up_by_narrow_slots() {
    use CheckVerdict::{Fail, Pass, Warn};
    for (at, text) in SOUND.into_iter().enumerate() {
        let card = on(at, "/sys/devices/CARD");
        let slot = card.rsplit_once('/').expect("a slot").0;
        // Another NIC is equally fast, but carries no data.
        let idle = "/sys/devices/pci0000:00/0000:00:04.0/0000:04:00.0/net/eno1/speed = 200000";
        for (used, lanes, verdict) in [(16, 16, Pass), (8, 8, Warn), (8, 16, Fail), (0, 8, Pass)] {
            let ends = [(&*card, "current", used), (&*card, "max", 16), (slot, "max", lanes)];
            let links = ends.map(|(end, which, lanes)| {
                let link = format!("{end}/{which}_link");
                format!("{link}_speed = 16.0 GT/s PCIe\n{link}_width = {lanes}")
            });
            let report = judged(&[text, idle, &links.join("\n")].join("\n"), &nodes(2));
            let expected = (verdict != Pass).then_some(("network-card", verdict));
            assert_eq!(odd(&report), Vec::from_iter(expected), "{used} of {lanes} lanes");
        }
    }
}

/// Each fault in the mount table or in fstab is reported by its own check.
#[test]
fn mounts_are_judged_by_their_lines() {
    use CheckVerdict::{Fail, Warn};
    for (at, text) in SOUND.into_iter().enumerate() {
        let lines = text.lines().filter(|line| !line.starts_with("LABEL=HOLDFAST2"));
        let forgotten = lines.collect::<Vec<_>>().join("\n");
        let with = |old: &str, new: &str| text.replace(&on(at, old), &on(at, new));
        let on_one_disk = with("NUMBER2 / /mnt/holdfast2", "NUMBER1 /d2 /mnt/holdfast2")
            .replace(&on(at, "/dev/DISK2 rw"), &on(at, "/dev/DISK1 rw"));
        // Only the mounts' device numbers show that both are on the same zram device.
        let in_memory = with("NUMBER1 / /mnt/holdfast1", "251:0 /d1 /mnt/holdfast1")
            .replace(&on(at, "NUMBER2 / /mnt/holdfast2"), "251:0 /d2 /mnt/holdfast2")
            .replace(&on(at, "/dev/DISK1 rw"), "/dev/zram0 rw")
            .replace(&on(at, "/dev/DISK2 rw"), "/dev/zram0 rw");
        let cases = [
            (in_memory, Fail, "drives-mounted"),
            (with("LABEL=HOLDFAST2", "LABEL="), Fail, "fstab"),
            (with("LABEL=HOLDFAST2", "UUID="), Fail, "fstab"),
            (forgotten, Fail, "fstab"),
            (with("LABEL=HOLDFAST2", "/dev/DISK2"), Fail, "fstab"),
            (with("LABEL=HOLDFAST2", "UUID=7e11"), Warn, "fstab"),
            (with("noatime,nofail", "noatime"), Warn, "fstab"),
            (with("rw,noatime", "rw,relatime"), Warn, "noatime"),
            (with("noatime,nofail", "nofail"), Warn, "noatime"),
            (with("shared:51 - xfs", "shared:51 - ext4"), Warn, "file-system"),
            (on_one_disk, Fail, "drives-mounted"),
        ];
        for (text, verdict, check) in cases {
            assert_eq!(odd(&judged(&text, &nodes(2))), [(check, verdict)]);
        }
    }
}

/// A prepared drive that the volumes omit or misspell is reported before the cluster is formed.
#[test]
fn volumes_name_what_is_prepared() {
    for text in SOUND {
        let mut nodes = nodes(2);
        nodes.iter_mut().for_each(|node| drop(node.folders.pop()));
        let report = judged(text, &nodes);
        assert_eq!(odd(&report), [("drives-named", CheckVerdict::Warn)]);
        assert!(report.text().contains("/mnt/holdfast2 is prepared"), "{}", report.text());
        nodes.iter_mut().for_each(|node| node.folders = vec!["/mnt/holdfst1".to_owned()]);
        let report = judged(text, &nodes).text();
        assert!(report.contains("the first prepared drive is /mnt/holdfast1"), "{report}");
    }
}

/// No truncated, binary or very long file causes a panic or a hang, or puts an escape sequence into
/// the report. Each file is damaged in turn.
#[test]
fn odd_files_do_no_harm() {
    let root = tempfile::tempdir().expect("a folder");
    let answers = unpack(EPYC, root.path()).0;
    let names: Vec<&str> = EPYC.lines().filter(|line| line.starts_with('/')).collect();
    let names = names.iter().filter(|line| !line.contains(" -> "));
    for (at, name) in names.filter_map(|line| line.split(' ').next()).enumerate() {
        let path = root.path().join(&name[1..]);
        let Ok(sound) = fs::read(&path) else { continue };
        let half = &sound[..sound.len() / 2];
        let odd = [&b"\xff\xfe\x00 - \x1b[2J,,,:::|-- "[..], &b"9".repeat(5_000)];
        for odd in [half, odd[at % 2]] {
            fs::write(&path, odd).expect("a file");
            let machine = Computer::at(root.path(), Box::new(Answers(answers.clone())));
            let report = judge(&MachineFacts::gather(&machine, &nodes(2), OWNER), OWNER);
            assert!(!report.text().contains('\u{1b}'), "{name}");
        }
        fs::write(&path, sound).expect("a file");
    }
}
