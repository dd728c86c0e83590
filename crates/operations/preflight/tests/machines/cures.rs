//! Each printed command can be run verbatim, and fixes the problem that was found.

use holdfast_preflight::{Check, CheckVerdict, judge_nodes};

use crate::{
    SOUND, on,
    unpacked::{ALTRA, VIRTUAL, but, judged, nodes},
};

fn check_of(text: &str, name: &str) -> Check {
    let report = judged(text, &nodes(2));
    report.checks.into_iter().find(|check| check.name == name).expect("it is there")
}

/// The output of `blkid` for a drive.
fn reported(disk: &str, label: &str) -> String {
    format!(
        "run blkid --probe --output export /dev/{disk} <<\nDEVNAME=/dev/{disk}\n{label}\nTYPE=xfs\n>>"
    )
}

const LABEL_IT: &str = "umount /mnt/holdfast2 && { xfs_admin -L HOLDFAST2 /dev/DISK2; mount -o noatime /dev/DISK2 /mnt/holdfast2; }";
const WRITE_IT: &str = "findfs LABEL=HOLDFAST2 && printf '\\n%s\\n' 'LABEL=HOLDFAST2 /mnt/holdfast2 xfs defaults,noatime,nofail 0 0' >> /etc/fstab";

/// The printed commands make a drive mount after a reboot, for each combination of its label and
/// its fstab line.
#[test]
fn a_drive_is_back_after_a_restart() {
    let table: [(Option<&str>, &str, &[&str]); 6] = [
        (None, "", &[LABEL_IT, WRITE_IT]),
        (None, "LABEL=HOLDFAST2", &[WRITE_IT]),
        (
            None,
            "LABEL=my\\ data",
            &[
                "findfs 'LABEL=my data' && printf '\\n%s\\n' 'LABEL=my\\040data /mnt/holdfast2 xfs defaults,noatime,nofail 0 0' >> /etc/fstab",
            ],
        ),
        (Some("LABEL="), "", &[LABEL_IT, "replace LABEL= with LABEL=HOLDFAST2"]),
        (Some("LABEL=HOLDFAST2"), "", &[LABEL_IT]),
        (Some("LABEL=HOLDFAST2"), "LABEL=DATA", &["replace LABEL=HOLDFAST2 with LABEL=DATA"]),
    ];
    for (at, text) in SOUND.into_iter().enumerate() {
        for (source, label, expected) in table {
            let line = |line: &str| match (line.strip_prefix("LABEL=HOLDFAST2"), source) {
                (Some(rest), source) => source.map(|source| format!("{source}{rest}")),
                (None, _) => Some(line.to_owned()),
            };
            let lines: Vec<String> = text.lines().filter_map(line).collect();
            let text = [lines.join("\n"), reported(&on(at, "DISK2"), label)].join("\n");
            let check = check_of(&text, "fstab");
            assert_eq!(check.verdict, CheckVerdict::Fail, "{source:?} {label}");
            let cure: Vec<&str> = check.cure.lines().collect();
            assert_eq!(cure.len(), expected.len(), "{cure:#?}");
            for (line, expected) in cure.iter().zip(expected) {
                assert!(line.ends_with(&on(at, expected)), "{line}\n{expected}");
            }
        }
    }
}

/// A proposed label is not one that another drive has, that fstab refers to, or that an unmounted
/// disk has.
#[test]
fn a_new_label_is_nobody_elses() {
    let lines = ALTRA.lines().filter(|line| !line.starts_with("LABEL=HOLDFAST2"));
    let mut lines: Vec<String> = lines.map(str::to_owned).collect();
    lines.extend([reported("nvme1n1", "LABEL=HOLDFAST2"), reported("nvme2n1", "")]);
    lines.push("/dev/disk/by-label/HOLDFAST3 = ".to_owned());
    let cure = check_of(&lines.join("\n"), "fstab").cure;
    assert!(cure.contains("xfs_admin -L HOLDFAST4 /dev/nvme2n1"), "{cure}");
}

/// For an unreachable port, the advice is about the firewall if there is a route, and about routing
/// if there is none.
#[test]
fn a_missing_route_is_told() {
    let silent = but(ALTRA, "port 10.0.2.2:9000", "");
    for command in ["ufw allow 9000/tcp", "firewall-cmd --permanent --add-port=9000/tcp"] {
        assert!(check_of(&silent, "ports").cure.contains(command), "{command}");
    }
    let is_route = |line: &&str| line.starts_with("enP1s0f0\t") || line.starts_with("eno1\t");
    let lines: Vec<&str> = silent.lines().filter(|line| !is_route(line)).collect();
    let cure = check_of(&lines.join("\n"), "ports").cure;
    assert!(cure.ends_with("\nip route get 10.0.2.2") && !cure.contains("ufw"), "{cure}");
}

/// If the volumes were given but the machine shows no data drives, the checks do not ask for
/// `--volumes`.
#[test]
fn volumes_that_were_named_are_not_asked_for() {
    for name in ["drives-alike", "drive-health"] {
        let check = check_of(VIRTUAL, name);
        assert_eq!(check.verdict, CheckVerdict::Unknown);
        assert!(!check.found.contains("--volumes"), "{check:?}");
    }
}

/// If no node responds, every comparison is unknown instead of passing.
#[test]
fn nobody_is_like_nobody() {
    for check in judge_nodes(&[], &[]).checks {
        assert_eq!(check.verdict, CheckVerdict::Unknown, "{check:?}");
    }
}
