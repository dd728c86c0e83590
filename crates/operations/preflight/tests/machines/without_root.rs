//! A node without root privileges uses the facts about drives and NICs that root saved for it. Each
//! machine is read first as root, and then as a process that sees only 64 bytes of each PCI device
//! and cannot query drives.

use std::fs;

use holdfast_preflight::{
    CheckVerdict, Computer, HARDWARE_FILE, Hardware, MachineFacts, Report, gather::READ_AGAIN,
    judge,
};

use crate::{
    SOUND, on,
    unpacked::{ALTRA, OWNER, but, nodes, odd, unpack},
};

/// The file that root writes 1,000 seconds after boot.
fn read_by_root(text: &str) -> String {
    let root = tempfile::tempdir().expect("a folder");
    let answers = unpack(&but(text, "/proc/uptime", "1000.25 900.00"), root.path());
    let hardware = Hardware::gather(&Computer::at(root.path(), Box::new(answers)));
    serde_json::to_string(&hardware).expect("texts are JSON")
}

/// A node's report `uptime` seconds after boot, given root's `file`.
fn judged_by_node(text: &str, uptime: u64, file: Option<&str>) -> Report {
    let root = tempfile::tempdir().expect("a folder");
    let text = but(text, "/proc/uptime", &format!("{uptime}.50 900.00"));
    let text =
        format!("{text}\n/proc/self/status <<\nName:\tholdfastd\nCapEff:\t0000000000000000\n>>");
    let mut answers = unpack(&text, root.path());
    answers.0.retain(|question, _| {
        !["nvme", "smartctl", "ping"]
            .iter()
            .any(|tool| question.starts_with(&format!("run {tool}")))
    });
    for line in text.lines() {
        if let Some((device, _)) = line.split_once("/config hex = ") {
            let path = root.path().join(&device[1..]).join("config");
            let bytes = fs::read(&path).expect("it was written");
            fs::write(path, &bytes[..64]).expect("written");
        }
    }
    if let Some(file) = file {
        let path = root.path().join(&HARDWARE_FILE[1..]);
        fs::create_dir_all(path.parent().expect("a folder")).expect("folders");
        fs::write(path, file).expect("written");
    }
    let machine = Computer::at(root.path(), Box::new(answers));
    judge(&MachineFacts::gather(&machine, &nodes(2), OWNER), OWNER)
}

/// The findings and fixes of the checks that need root.
fn reported(report: &Report) -> [String; 2] {
    ["drive-health", "network-card"].map(|name| {
        let check = report.checks.iter().find(|check| check.name == name).expect("it is there");
        format!("{}\n{}", check.found, check.cure)
    })
}

const MTU: (&str, CheckVerdict) = ("mtu", CheckVerdict::Unknown);
const NOTHING: [(&str, CheckVerdict); 4] = [
    ("drive-transfers", CheckVerdict::Unknown),
    ("drive-health", CheckVerdict::Unknown),
    ("network-card", CheckVerdict::Unknown),
    MTU,
];

#[test]
fn a_node_knows_what_root_read() {
    for text in SOUND {
        let file = read_by_root(text);
        assert_eq!(odd(&judged_by_node(text, 4_600, Some(&file))), [MTU]);

        let alone = judged_by_node(text, 4_600, None);
        assert_eq!(odd(&alone), NOTHING);
        for reported in reported(&alone) {
            assert!(
                reported.starts_with("only root can read this: run `adminctl preflight`"),
                "{reported}"
            );
            assert_eq!(reported.trim_end().lines().count(), 1, "{reported}");
        }

        let late = judged_by_node(text, 1_000 + 4 * 86_400, Some(&file));
        assert_eq!(odd(&late), NOTHING);
        for reported in reported(&late) {
            assert!(
                reported.contains("was collected 4 days ago") && reported.ends_with(READ_AGAIN),
                "{reported}"
            );
        }
    }
}

/// Problems in root's file are reported, with the command that refreshes the file after a fix.
/// Here, they are a failing drive and a NIC with a small read request size.
#[test]
fn what_root_found_is_judged() {
    let smart = r#"{"critical_warning":1,"percent_used":3,"smart_status":{"passed":false}}"#;
    let card = "34:60 60:10 64:02 68:50 69:20";
    for (at, text) in SOUND.into_iter().enumerate() {
        let text = but(text, &on(at, "run SMART"), smart);
        let text = but(&text, &on(at, "/sys/devices/CARD/config hex"), card);
        let report = judged_by_node(&text, 1_001, Some(&read_by_root(&text)));
        let expected =
            [("drive-health", CheckVerdict::Fail), ("network-card", CheckVerdict::Warn), MTU];
        assert_eq!(odd(&report), expected);
        assert!(
            reported(&report).iter().all(|reported| reported.ends_with(READ_AGAIN)),
            "{report:?}"
        );
    }
}

/// A new drive with the same name but another `diskseq` does not inherit the old drive's health.
#[test]
fn a_new_drive_is_not_taken_for_the_old_one() {
    let number = "/sys/devices/pci0000:00/0000:00:01.0/0000:01:00.0/nvme/nvme1/nvme1n1/diskseq";
    let file = read_by_root(&but(ALTRA, number, "7"));
    assert_eq!(odd(&judged_by_node(&but(ALTRA, number, "7"), 1_001, Some(&file))), [MTU]);
    let [reported, _] = reported(&judged_by_node(&but(ALTRA, number, "8"), 1_001, Some(&file)));
    assert!(reported.starts_with("nvme1n1 was added after the last hardware scan"), "{reported}");
}

/// A truncated, invalid or oversized file is ignored and reported, and escape sequences in a valid
/// one are not printed raw.
#[test]
fn an_odd_file_is_as_none() {
    let file = read_by_root(ALTRA);
    let long = file.replacen('{', &format!("{{{}", " ".repeat(1 << 20)), 1);
    for odd_file in [&file[..file.len() / 2], "{}", "[[[", "\u{1b}[2J", &long] {
        let report = judged_by_node(ALTRA, 1_001, Some(odd_file));
        assert_eq!(odd(&report), NOTHING);
        let [reported, _] = reported(&report);
        assert!(reported.contains("is not valid; recreate it"), "{reported}");
    }
    let healthy = r#"{"Ok":{"is_critical":false,"used_percent":0,"media_errors":0}}"#;
    let rude = file.replacen(healthy, r#"{"Err":"\u001b[2J"}"#, 1);
    let text = judged_by_node(ALTRA, 1_001, Some(&rude)).text();
    assert!(text.contains("\\u{1b}[2J") && !text.contains('\u{1b}'), "{text}");
}
