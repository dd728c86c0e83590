//! The checks, which are pure functions of the facts.
//!
//! A check can cover several items of one kind, such as all drives, and makes a *finding* for each.
//! A finding that reports a problem has a *cure*: shell commands that the operator can copy to fix
//! it. Manual steps are written as shell comments.

use crate::{
    gather::{DiskFacts, InspectedDirectory, MachineFacts, READ_AGAIN, mounts::MountFacts},
    report::{Check, CheckVerdict, Report},
    text::counted,
};

mod directories;
mod drives;
mod firewall;
mod fstab;
mod kernel;
mod network;
mod nodes;
mod pcie;

pub use nodes::{gigabits, judge_nodes};

/// The limit on open files that the service requests in `packaging/systemd/holdfast.service`.
const OPEN_FILES: u64 = 1_048_576;

/// The *hardware file*, with the facts that only root can read, is rewritten every hour. If it is
/// older than this many seconds, the systemd timer that rewrites it is not running.
const ROOT_READ_AGO_MAX: u64 = 3 * 3_600;

/// Runs all checks on a machine. `owner` is the user that the service runs as.
#[must_use]
pub fn judge(facts: &MachineFacts, owner: &str) -> Report {
    let data = data_disks(facts);
    let checks = [
        kernel::all(&facts.kernel),
        vec![kernel::clock(&facts.clock)],
        drives::all(&data, !facts.folders.is_empty(), facts.root_read_ago),
        directories::all(facts, owner),
        network::all(&facts.network, facts.root_read_ago),
        Vec::from_iter(firewall::open_port(&facts.network)),
    ];
    Report { checks: checks.concat() }
}

/// The disks that contain drive directories, except system disks. If there are none, returns the
/// NVMe disks that could be used for drives.
fn data_disks(facts: &MachineFacts) -> Vec<&DiskFacts> {
    let named = |disk: &&DiskFacts| {
        facts.folders.iter().any(|directory| directory.disk.as_ref() == Some(&disk.name))
    };
    let used: Vec<&DiskFacts> =
        facts.disks.iter().filter(named).filter(|disk| !disk.is_system()).collect();
    let is_meant = |disk: &&DiskFacts| {
        disk.is_nvme() && disk.is_physical && !disk.is_removable && !disk.is_system()
    };
    if used.is_empty() { facts.disks.iter().filter(is_meant).collect() } else { used }
}

/// The result of a check for one item.
struct Finding {
    verdict: CheckVerdict,
    text: String,
    cure: String,
}

impl Finding {
    fn pass() -> Self {
        Self::new(CheckVerdict::Pass, String::new(), String::new())
    }

    fn new(verdict: CheckVerdict, text: impl Into<String>, cure: impl Into<String>) -> Self {
        Self { verdict, text: text.into(), cure: cure.into() }
    }

    /// The item could not be checked.
    fn unknown(reason: impl Into<String>) -> Self {
        Self::new(CheckVerdict::Unknown, reason, "")
    }
}

/// Combines findings into a check with the worst of their verdicts. `fine` is the text to show if
/// all of them pass.
fn check(name: &'static str, why: &'static str, fine: String, findings: Vec<Finding>) -> Check {
    let verdict =
        findings.iter().map(|finding| finding.verdict).max().unwrap_or(CheckVerdict::Unknown);
    // A line that several findings share is shown only once.
    let (mut texts, mut cures): (Vec<&str>, Vec<&str>) = (Vec::new(), Vec::new());
    for finding in &findings {
        for (all, one) in [(&mut texts, &finding.text), (&mut cures, &finding.cure)] {
            for line in one.lines().filter(|line| !line.is_empty()) {
                if !all.contains(&line) {
                    all.push(line);
                }
            }
        }
    }
    let passed = findings.iter().filter(|finding| finding.verdict == CheckVerdict::Pass).count();
    let others = match passed {
        0 => String::new(),
        passed => format!("\npassed: {passed} of {}", findings.len()),
    };
    let is_bad = matches!(verdict, CheckVerdict::Warn | CheckVerdict::Fail);
    debug_assert!(
        !is_bad || !cures.is_empty(),
        "{name} reports a problem without a fix: {texts:?}"
    );
    let found = if verdict == CheckVerdict::Pass { fine } else { texts.join("\n") + &others };
    Check { name, verdict, found, why, cure: cures.join("\n") }
}

/// A check with a single finding.
fn single(name: &'static str, why: &'static str, finding: Finding) -> Check {
    let fine = finding.text.clone();
    check(name, why, fine, vec![finding])
}

/// Adjusts a check whose facts come from the hardware file, written `ago` seconds ago. An old file
/// cannot give a pass. The command that rewrites the file is added to the cure if the file is old.
/// It is also added after any other cure, because the check sees a fix only once the file has been
/// rewritten.
fn with_hardware_file_age(mut check: Check, ago: Option<u64>) -> Check {
    let Some(ago) = ago else { return check };
    let (is_old, hours) = (ago > ROOT_READ_AGO_MAX, (ago / 3_600) as usize);
    if is_old {
        let time = if hours < 48 { counted(hours, "hour") } else { counted(hours / 24, "day") };
        check.verdict = check.verdict.max(CheckVerdict::Unknown);
        check.found += &format!("\nthis hardware data was collected {time} ago");
    }
    if is_old || !check.cure.is_empty() {
        check.cure = format!("{}\n{READ_AGAIN}", check.cure).trim_start().to_owned();
    }
    check
}

/// A check that has nothing to examine, for this reason.
fn idle(name: &'static str, why: &'static str, reason: &str) -> Check {
    single(name, why, Finding::unknown(reason))
}

/// Inspects the file system of a drive directory, unless the directory is on the system disk.
fn check_dedicated_mount(
    directory: &InspectedDirectory,
    look: impl FnOnce(&MountFacts) -> Finding,
) -> Finding {
    match directory.mount.as_ref().filter(|_| !directory.is_on_system) {
        Some(mount) => look(mount),
        None => Finding::unknown(format!("{}: nothing is mounted there", directory.path)),
    }
}
