//! Checks that drives will be mounted after a reboot, from their lines in `/etc/fstab` and the
//! labels of their file systems.

use std::collections::{BTreeMap, BTreeSet};

use super::{Finding, check_dedicated_mount};
use crate::{
    fstab::escape,
    gather::{InspectedDirectory, MachineFacts, mounts::MountFacts},
    report::CheckVerdict,
    text::word,
};

/// The default prefix of the labels that `adminctl drive prepare` creates. The number of the mount
/// point follows it.
const LABEL_PREFIX: &str = "HOLDFAST";

/// Labels for file systems that have none, by their mount points.
pub(super) type NewLabels = BTreeMap<String, String>;

/// Chooses an unused label for each file system without one. It prefers the label that fstab
/// expects, then the one with the mount point's number, then the lowest free number.
pub(super) fn new_labels(facts: &MachineFacts) -> NewLabels {
    let MachineFacts { folders, labels, .. } = facts;
    let waits = |directory: &InspectedDirectory| {
        let entry = directory.planned.as_ref()?;
        let label = entry.source.strip_prefix("LABEL=").filter(|label| !label.is_empty())?;
        Some((entry.point.clone(), label.to_owned()))
    };
    let waited_for: Vec<(String, String)> = folders.iter().filter_map(waits).collect();
    let has = folders.iter().filter_map(|directory| directory.label.clone());
    let mut taken: BTreeSet<String> = labels.iter().cloned().chain(has).collect();
    let mut new = NewLabels::new();
    for directory in folders.iter().filter(|directory| directory.label.as_deref() == Some("")) {
        let Some(MountFacts { point, .. }) = &directory.mount else { continue };
        let is_others = |label: &String| {
            taken.contains(label)
                || waited_for.iter().any(|(other, theirs)| other != point && theirs == label)
        };
        let own = waited_for.iter().find(|(other, _)| other == point).map(|(_, label)| label);
        let numbers = number_of(point).into_iter().chain(1..);
        let numbered = numbers.map(|number| format!("{LABEL_PREFIX}{number}"));
        let label = own.cloned().into_iter().chain(numbered).find(|label| !is_others(label));
        // Two directories may be on the same file system.
        if !new.contains_key(point) {
            let label = label.expect("an endless range has an unused label");
            taken.insert(label.clone());
            new.insert(point.clone(), label);
        }
    }
    new
}

/// The number that a mount point ends with.
fn number_of(point: &str) -> Option<u32> {
    let digits = point.rsplit(|c: char| !c.is_ascii_digit()).next()?;
    digits.parse().ok().filter(|number| (1..1_000).contains(number))
}

/// Checks the fstab line of a drive directory.
pub(super) fn planned(directory: &InspectedDirectory, new: &NewLabels) -> Finding {
    let path = &directory.path;
    let finding = |verdict, text: String| Finding::new(verdict, text, cure(directory, new));
    let Some(entry) = &directory.planned else {
        return check_dedicated_mount(directory, |mount| match mount.kind.as_str() {
            "zfs" => Finding::unknown(format!("{path}: mounted by ZFS, not by /etc/fstab")),
            _ => finding(CheckVerdict::Fail, format!("{path}: not in /etc/fstab")),
        });
    };
    let source = &entry.source;
    let is_named = |kinds: &[&str]| kinds.iter().any(|kind| source.starts_with(kind));
    let named = source.strip_prefix("LABEL=");
    let other = directory.label.as_deref().filter(|has| named.is_some_and(|named| named != *has));
    if source.ends_with(['=', '/']) {
        finding(
            CheckVerdict::Fail,
            format!("{path}: mounted by {source}, which does not identify a drive"),
        )
    } else if let Some(label) = other {
        let has = if label.is_empty() { "no label".to_owned() } else { format!("label {label}") };
        finding(
            CheckVerdict::Fail,
            format!("{path}: mounted by {source}, but its file system has {has}"),
        )
    } else if is_named(&["LABEL=", "/dev/disk/by-label/"]) {
        if entry.options.iter().any(|option| option == "nofail") {
            return Finding::pass();
        }
        let cure = format!("# add nofail to the line of {path} in /etc/fstab");
        Finding::new(CheckVerdict::Warn, format!("{path}: without nofail"), cure)
    } else if is_named(&["UUID=", "PARTUUID=", "PARTLABEL=", "/dev/disk/"]) {
        let text = format!(
            "{path}: mounted by {source}; a replacement drive would need a new fstab entry"
        );
        finding(CheckVerdict::Warn, text)
    } else {
        let text =
            format!("{path}: mounted by {source}, which can be a different drive after a reboot");
        finding(CheckVerdict::Fail, text)
    }
}

/// The commands that make fstab mount a directory's file system by label. If the file system has no
/// label, they set one first.
fn cure(directory: &InspectedDirectory, new: &NewLabels) -> String {
    let path = &directory.path;
    let Some((mount, label)) = directory.mount.as_ref().zip(directory.label.as_ref()) else {
        return format!(
            "# mount {path} by LABEL=... in /etc/fstab, using the label of its file \
             system:\nlsblk --output NAME,LABEL,MOUNTPOINT"
        );
    };
    let (label, label_it) = match new.get(&mount.point) {
        Some(new) => (new, set_label(mount, new)),
        None => (label, String::new()),
    };
    let source = format!("LABEL={}", escape(label));
    let write_it = match &directory.planned {
        Some(entry) if entry.source == format!("LABEL={label}") => String::new(),
        Some(entry) => {
            let (line, old) = (entry.line, &entry.source);
            format!("# in line {line} of /etc/fstab, replace {old} with {source}")
        }
        None => {
            let (point, kind) = (escape(&mount.point), &mount.kind);
            let line = format!("{source} {point} {kind} defaults,noatime,nofail 0 0");
            // `findfs` prevents the edit while no file system has the label. The leading line feed
            // is needed if the file does not end with one.
            let found = word(&format!("LABEL={label}"));
            format!("findfs {found} && printf '\\n%s\\n' {} >> /etc/fstab", word(&line))
        }
    };
    format!("{label_it}\n{write_it}").trim().to_owned()
}

/// The command that labels a mounted file system. XFS must be unmounted first, and unmounting fails
/// while a node uses the file system.
fn set_label(mount: &MountFacts, label: &str) -> String {
    let (device, point) = (word(&mount.source), word(&mount.point));
    let label = word(label);
    match mount.kind.as_str() {
        "xfs" if mount.root == "/" => format!(
            "umount {point} && {{ xfs_admin -L {label} {device}; mount -o noatime {device} {point}; }}"
        ),
        "ext2" | "ext3" | "ext4" => format!("e2label {device} {label}"),
        _ => format!("# give the file system on {device} the label {label}"),
    }
}
