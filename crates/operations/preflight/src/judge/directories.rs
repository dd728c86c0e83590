//! Checks of the drive directories and their file systems.

use std::collections::BTreeSet;

use super::{Finding, check, check_dedicated_mount, fstab, idle};
use crate::{
    gather::{InspectedDirectory, MachineFacts},
    report::{Check, CheckVerdict},
    text::{counted, decimal, word},
};

/// A file system should have at least `1 / FREE_PARTS` of its size free, or a new drive soon
/// rejects writes.
const FREE_PARTS: u64 = 10;

/// A drive needs a file for each volume, log segment and sorted run, which is several thousand.
const INODES_FREE_MIN: u64 = 100_000;

type DirectoryCheck<'a> = &'a dyn Fn(&InspectedDirectory) -> Finding;

pub(super) fn all(facts: &MachineFacts, owner: &str) -> Vec<Check> {
    let has_owner = facts.has_owner;
    let directories = &facts.folders;
    let count = directories.len();
    let new_labels = fstab::new_labels(facts);
    let smallest = directories
        .iter()
        .filter_map(|directory| Some(directory.room.as_ref().ok()?.bytes_free))
        .min();
    let checks: [(&str, &str, String, DirectoryCheck<'_>); 6] = [
        (
            "drives-mounted",
            "without a dedicated disk, a drive fills the system disk and fails together with \
             other drives",
            format!("{}, each on a dedicated disk", counted(count, "drive")),
            &|directory| mounted(directory, directories, &facts.left_out),
        ),
        (
            "file-system",
            "drives preallocate large files and sync small writes, and this was benchmarked on XFS",
            format!("{count} with XFS"),
            &kind,
        ),
        (
            "fstab",
            "a drive must be mounted after a reboot even if its device name changes, and a dead \
             drive must not block the boot",
            format!("{count} mounted by label"),
            &|directory| fstab::planned(directory, &new_labels),
        ),
        (
            "noatime",
            "without noatime, reads cause writes",
            format!("{count} with noatime"),
            &noatime,
        ),
        (
            "drive-owner",
            "the service runs as its own user, which needs write access to the drives",
            format!("{count} owned by {owner}"),
            &|directory| owned(directory, owner, has_owner),
        ),
        (
            "drive-room",
            "a drive that starts nearly full will soon reject writes",
            format!("at least {} free on each", decimal(smallest.unwrap_or_default())),
            &room,
        ),
    ];
    let make =
        |(name, why, fine, look): (&'static str, &'static str, String, DirectoryCheck<'_>)| {
            match directories.is_empty() {
                true => idle(name, why, "no drive directories are known; pass --volumes"),
                false => check(name, why, fine, directories.iter().map(look).collect()),
            }
        };
    let mut checks: Vec<Check> = checks.into_iter().map(make).collect();
    checks.insert(1, named(facts));
    checks
}

/// Whether the volumes name every drive that was prepared.
fn named(facts: &MachineFacts) -> Check {
    let (name, why) =
        ("drives-named", "a cluster keeps the number of drives that it first starts with");
    let left_out = |path: &String| {
        let text = format!("{path} is prepared but is missing from the volumes");
        Finding::new(
            CheckVerdict::Warn,
            text,
            "# correct the volumes before the cluster's first start",
        )
    };
    if facts.folders.is_empty() {
        return idle(name, why, "no drive directories are known; pass --volumes");
    }
    let mut findings: Vec<Finding> = facts.left_out.iter().map(left_out).collect();
    if findings.is_empty() {
        findings.push(Finding::pass());
    }
    check(name, why, "all prepared drives are in the volumes".to_owned(), findings)
}

fn mounted(
    directory: &InspectedDirectory,
    all: &[InspectedDirectory],
    left_out: &BTreeSet<String>,
) -> Finding {
    let path = &directory.path;
    if directory.is_on_system {
        let (text, cure) = match (&directory.planned, &directory.room, left_out.first()) {
            (Some(entry), ..) => {
                ("nothing is mounted there", format!("mount {}", word(&entry.point)))
            }
            (None, Err(_), Some(other)) => (
                "the directory does not exist",
                format!("# correct the volumes: the first prepared drive is {other}"),
            ),
            _ => ("the directory is on the system disk", "adminctl drive prepare".to_owned()),
        };
        return Finding::new(CheckVerdict::Fail, format!("{path}: {text}"), cure);
    }
    if let Err(reason) = &directory.room {
        return Finding::new(CheckVerdict::Fail, reason, format!("mkdir -p {}", word(path)));
    }
    // Virtual devices such as zram or ZFS have no disk name, so device numbers are compared too.
    let number = |directory: &InspectedDirectory| Some(directory.mount.as_ref()?.number.clone());
    let shares = |other: &InspectedDirectory| {
        let is_same = |one: Option<String>, two: Option<String>| one.is_some() && one == two;
        is_same(other.disk.clone(), directory.disk.clone())
            || is_same(number(other), number(directory))
    };
    match all.iter().find(|other| other.path != *path && shares(other)) {
        Some(other) => {
            let text = format!("{path} shares its disk with {}", other.path);
            Finding::new(
                CheckVerdict::Fail,
                text,
                "# list only one directory per disk in the volumes",
            )
        }
        None => Finding::pass(),
    }
}

fn kind(directory: &InspectedDirectory) -> Finding {
    check_dedicated_mount(directory, |mount| match mount.kind.as_str() {
        "xfs" => Finding::pass(),
        other => {
            let cure = "# this works, but for the benchmarked speed format new disks with adminctl \
                 drive prepare";
            Finding::new(CheckVerdict::Warn, format!("{}: {other}", directory.path), cure)
        }
    })
}

fn noatime(directory: &InspectedDirectory) -> Finding {
    let has_it = |options: &[String]| options.iter().any(|option| option == "noatime");
    check_dedicated_mount(directory, |mount| {
        if has_it(&mount.options) {
            // The option survives a reboot only if fstab has it too.
            if directory.planned.as_ref().is_none_or(|entry| has_it(&entry.options)) {
                return Finding::pass();
            }
            let text = format!("{}: noatime will be lost at the next reboot", directory.path);
            let cure = format!("# add noatime to the line of {} in /etc/fstab", directory.path);
            return Finding::new(CheckVerdict::Warn, text, cure);
        }
        let point = word(&mount.point);
        let cure =
            format!("mount -o remount,noatime {point}\n# add noatime to its line in /etc/fstab");
        Finding::new(CheckVerdict::Warn, format!("{}: without noatime", directory.path), cure)
    })
}

fn owned(directory: &InspectedDirectory, owner: &str, has_owner: bool) -> Finding {
    let path = &directory.path;
    if directory.room.is_err() || directory.is_on_system {
        return Finding::unknown(format!("{path}: nothing is mounted there"));
    }
    if directory.owner == owner {
        return Finding::pass();
    }
    let make =
        format!("useradd --system --no-create-home --shell /usr/sbin/nologin {}\n", word(owner));
    let make = if has_owner { "" } else { &make };
    let cure = format!("{make}chown {}: {}", word(owner), word(path));
    Finding::new(CheckVerdict::Fail, format!("{path} is owned by {}", directory.owner), cure)
}

fn room(directory: &InspectedDirectory) -> Finding {
    let path = &directory.path;
    match &directory.room {
        _ if directory.is_on_system => {
            Finding::unknown(format!("{path}: nothing is mounted there"))
        }
        Err(reason) => Finding::unknown(reason),
        Ok(room) if room.bytes_free < room.bytes / FREE_PARTS => {
            let (free, all) = (decimal(room.bytes_free), decimal(room.bytes));
            let text = format!("{path}: {free} of {all} free");
            Finding::new(CheckVerdict::Warn, text, format!("du -xh --max-depth=1 {}", word(path)))
        }
        Ok(room) if room.inodes_free < INODES_FREE_MIN => {
            let text = format!("{path}: only {} inodes are free", room.inodes_free);
            Finding::new(CheckVerdict::Warn, text, format!("df -i {}", word(path)))
        }
        Ok(_) => Finding::pass(),
    }
}
