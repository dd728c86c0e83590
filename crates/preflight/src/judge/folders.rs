//! The file systems that drives live on.

use std::collections::BTreeSet;

use super::{Finding, check, fstab, idle, on_own};
use crate::{
    gather::{Folder, MachineFacts},
    report::{Check, CheckVerdict},
    text::{counted, decimal, word},
};

/// Below a tenth free, a drive refuses writes soon after it begins.
const FREE_PARTS: u64 = 10;

/// A drive has a file for each of its volumes, log segments and runs: some thousands.
const INODES_FREE_MIN: u64 = 100_000;

type FolderCheck<'a> = &'a dyn Fn(&Folder) -> Finding;

pub(super) fn all(facts: &MachineFacts, owner: &str) -> Vec<Check> {
    let (has_owner, folders) = (facts.has_owner, &facts.folders);
    let (count, new_labels) = (folders.len(), fstab::new_labels(facts));
    let smallest =
        folders.iter().filter_map(|folder| Some(folder.room.as_ref().ok()?.bytes_free)).min();
    let checks: [(&str, &str, String, FolderCheck<'_>); 6] = [
        (
            "drives-mounted",
            "without its own disk a drive would fill the system's, and be lost together with others",
            format!("{}, each on a disk of its own", counted(count, "folder")),
            &|folder| mounted(folder, folders, &facts.left_out),
        ),
        (
            "file-system",
            "drives allocate large files in advance and sync small writes; XFS is what that was measured on",
            format!("{count} with XFS"),
            &kind,
        ),
        (
            "fstab",
            "a drive has to be back after a restart, whichever name its device has then; a dead one must not hold the start",
            format!("{count} mounted by label"),
            &|folder| fstab::planned(folder, &new_labels),
        ),
        ("noatime", "otherwise reads cause writes", format!("{count} with noatime"), &noatime),
        (
            "drive-owner",
            "the service runs as a user of its own, who has to write there",
            format!("{count} belong to {owner}"),
            &|folder| owned(folder, owner, has_owner),
        ),
        (
            "drive-room",
            "a drive that begins nearly full refuses writes",
            format!("at least {} free on each", decimal(smallest.unwrap_or_default())),
            &room,
        ),
    ];
    let make = |(name, why, fine, look): (&'static str, &'static str, String, FolderCheck<'_>)| {
        match folders.is_empty() {
            true => idle(name, why, "no folders of drives are known: name the --volumes"),
            false => check(name, why, fine, folders.iter().map(look).collect()),
        }
    };
    let mut checks: Vec<Check> = checks.into_iter().map(make).collect();
    checks.insert(1, named(facts));
    checks
}

/// Whether the volumes name every drive that was prepared.
fn named(facts: &MachineFacts) -> Check {
    let (name, why) = ("drives-named", "a cluster keeps the number of drives that it begins with");
    let left_out = |path: &String| {
        let text = format!("{path} is prepared, and the volumes do not name it");
        Finding::new(
            CheckVerdict::Warn,
            text,
            "# correct the volumes before the cluster's first start",
        )
    };
    if facts.folders.is_empty() {
        return idle(name, why, "no folders of drives are known: name the --volumes");
    }
    let mut findings: Vec<Finding> = facts.left_out.iter().map(left_out).collect();
    if findings.is_empty() {
        findings.push(Finding::pass());
    }
    check(name, why, "all that are prepared".to_owned(), findings)
}

fn mounted(folder: &Folder, all: &[Folder], left_out: &BTreeSet<String>) -> Finding {
    let path = &folder.path;
    if folder.is_on_system {
        let (text, cure) = match (&folder.planned, &folder.room, left_out.first()) {
            (Some(entry), ..) => {
                ("nothing is mounted there", format!("mount {}", word(&entry.point)))
            }
            (None, Err(_), Some(other)) => (
                "there is no such folder",
                format!("# correct the volumes: what is prepared begins with {other}"),
            ),
            _ => ("it is on the system's disk", "adminctl drive prepare".to_owned()),
        };
        return Finding::new(CheckVerdict::Fail, format!("{path}: {text}"), cure);
    }
    if let Err(reason) = &folder.room {
        return Finding::new(CheckVerdict::Fail, reason, format!("mkdir -p {}", word(path)));
    }
    // Disks that the kernel makes, as of compressed memory or of ZFS, are not known by name.
    let number = |folder: &Folder| Some(folder.mount.as_ref()?.number.clone());
    let shares = |other: &Folder| {
        let is_same = |one: Option<String>, two: Option<String>| one.is_some() && one == two;
        is_same(other.disk.clone(), folder.disk.clone()) || is_same(number(other), number(folder))
    };
    match all.iter().find(|other| other.path != *path && shares(other)) {
        Some(other) => {
            let text = format!("{path} shares its disk with {}", other.path);
            Finding::new(CheckVerdict::Fail, text, "# name one folder of each disk in the volumes")
        }
        None => Finding::pass(),
    }
}

fn kind(folder: &Folder) -> Finding {
    on_own(folder, |mount| match mount.kind.as_str() {
        "xfs" => Finding::pass(),
        other => {
            let cure =
                "# it works; for the measured speed give new disks to adminctl drive prepare";
            Finding::new(CheckVerdict::Warn, format!("{}: {other}", folder.path), cure)
        }
    })
}

fn noatime(folder: &Folder) -> Finding {
    let has_it = |options: &[String]| options.iter().any(|option| option == "noatime");
    on_own(folder, |mount| {
        if has_it(&mount.options) {
            // What was mounted by hand with it comes back without it.
            if folder.planned.as_ref().is_none_or(|entry| has_it(&entry.options)) {
                return Finding::pass();
            }
            let text = format!("{}: without noatime from the next restart on", folder.path);
            let cure = format!("# add noatime to the line of {} in /etc/fstab", folder.path);
            return Finding::new(CheckVerdict::Warn, text, cure);
        }
        let point = word(&mount.point);
        let cure =
            format!("mount -o remount,noatime {point}\n# add noatime to its line in /etc/fstab");
        Finding::new(CheckVerdict::Warn, format!("{}: without noatime", folder.path), cure)
    })
}

fn owned(folder: &Folder, owner: &str, has_owner: bool) -> Finding {
    let path = &folder.path;
    if folder.room.is_err() || folder.is_on_system {
        return Finding::unknown(format!("{path}: nothing is mounted there"));
    }
    if folder.owner == owner {
        return Finding::pass();
    }
    let make =
        format!("useradd --system --no-create-home --shell /usr/sbin/nologin {}\n", word(owner));
    let make = if has_owner { "" } else { &make };
    let cure = format!("{make}chown {}: {}", word(owner), word(path));
    Finding::new(CheckVerdict::Fail, format!("{path} belongs to {}", folder.owner), cure)
}

fn room(folder: &Folder) -> Finding {
    let path = &folder.path;
    match &folder.room {
        _ if folder.is_on_system => Finding::unknown(format!("{path}: nothing is mounted there")),
        Err(reason) => Finding::unknown(reason),
        Ok(room) if room.bytes_free < room.bytes / FREE_PARTS => {
            let (free, all) = (decimal(room.bytes_free), decimal(room.bytes));
            let text = format!("{path}: {free} of {all} free");
            Finding::new(CheckVerdict::Warn, text, format!("du -xh --max-depth=1 {}", word(path)))
        }
        Ok(room) if room.inodes_free < INODES_FREE_MIN => {
            let text = format!("{path}: only {} more files can be made", room.inodes_free);
            Finding::new(CheckVerdict::Warn, text, format!("df -i {}", word(path)))
        }
        Ok(_) => Finding::pass(),
    }
}
