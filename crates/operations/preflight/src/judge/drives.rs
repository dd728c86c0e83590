//! Checks of the data drives' hardware: PCIe links, health, and whether the drives are alike.

use std::collections::BTreeMap;

use super::{Finding, check, idle, pcie, with_hardware_file_age};
use crate::{
    gather::DiskFacts,
    report::{Check, CheckVerdict},
    text::{counted, decimal},
};

/// Runs the checks of the data drives. `has_directories` says whether any drive directories are
/// known.
pub(super) fn all(
    data: &[&DiskFacts],
    has_directories: bool,
    root_read_ago: Option<u64>,
) -> Vec<Check> {
    let nothing = match has_directories {
        true => "the drive directories are not on a disk that can be queried",
        false => "no data drives are known; pass --volumes",
    };
    let transfers = with_hardware_file_age(transfers(data), root_read_ago);
    vec![
        links(data),
        transfers,
        alike(data, nothing),
        with_hardware_file_age(health(data, nothing), root_read_ago),
    ]
}

fn link(disk: &DiskFacts) -> Finding {
    let name = &disk.name;
    let Some(pci) = &disk.pci else {
        return Finding::unknown(format!("{name}: no PCI device is known"));
    };
    pcie::link(name, pci, "the drive, its cable or its riser")
        .unwrap_or_else(|reason| Finding::unknown(format!("{name}: {reason}")))
}

fn links(data: &[&DiskFacts]) -> Check {
    let why = "a drive on a slow link slows its whole erasure set, because an object waits for its \
         slowest shards";
    let nvme: Vec<&&DiskFacts> = data.iter().filter(|disk| disk.is_nvme()).collect();
    if nvme.is_empty() {
        return idle("drive-link", why, "there are no NVMe data drives");
    }
    let first = nvme[0].pci.as_ref().and_then(|pci| pci.link.clone().ok());
    let fine =
        format!("{}, {}", counted(nvme.len(), "drive"), first.map(pcie::show).unwrap_or_default());
    check("drive-link", why, fine, nvme.into_iter().map(|disk| link(disk)).collect())
}

fn transfers(data: &[&DiskFacts]) -> Check {
    let name = "drive-transfers";
    let why = "a drive with a small PCIe read request size (MaxReadReq) fetches writes more slowly";
    let inspect = |disk: &&DiskFacts| match &disk.pci {
        Some(pci) => pcie::transfers(pci, "nvme"),
        None => Finding::unknown(format!("{}: no PCI device is known", disk.name)),
    };
    let findings: Vec<Finding> = data.iter().filter(|disk| disk.is_nvme()).map(inspect).collect();
    if findings.is_empty() {
        return idle(name, why, "there are no NVMe data drives");
    }
    let fine =
        format!("{} with MaxReadReq {}", counted(findings.len(), "drive"), pcie::READ_REQUEST);
    check(name, why, fine, findings)
}

fn alike(data: &[&DiskFacts], nothing: &str) -> Check {
    let why = "an erasure set is limited by its smallest and slowest drive, and mixed firmware \
               makes failures harder to diagnose";
    if data.is_empty() {
        return idle("drives-alike", why, nothing);
    }
    let mut kinds: BTreeMap<(String, bool), Vec<&str>> = BTreeMap::new();
    for disk in data {
        let unnamed = |text: &str, else_: &str| {
            if text.is_empty() { else_.to_owned() } else { text.to_owned() }
        };
        let kind = match (disk.is_nvme(), disk.is_rotating) {
            (true, _) => "NVMe",
            (false, true) => "hard disk",
            (false, false) => "SSD",
        };
        let (model, firmware) =
            (unnamed(&disk.model, "no model"), unnamed(&disk.firmware, "unknown"));
        let size = decimal(disk.bytes);
        let kind = format!("{kind}, {model}, {size}, firmware {firmware}");
        let is_slow = disk.is_rotating && !disk.is_nvme();
        kinds.entry((kind, is_slow)).or_default().push(&disk.name);
    }
    let mut findings: Vec<Finding> = Vec::new();
    let fine = kinds
        .keys()
        .next()
        .map(|(kind, _)| format!("{} of {kind}", data.len()))
        .unwrap_or_default();
    for ((kind, is_slow), names) in &kinds {
        let (verdict, cure) = match (is_slow, kinds.len()) {
            (true, _) => (CheckVerdict::Warn, "# replace the hard disks with NVMe drives"),
            (false, 1) => (CheckVerdict::Pass, ""),
            _ => (
                CheckVerdict::Warn,
                "# replace the drives that differ, or expect the speed of the slowest",
            ),
        };
        findings.push(Finding::new(verdict, format!("{}: {kind}", names.join(" ")), cure));
    }
    check("drives-alike", why, fine, findings)
}

fn health(data: &[&DiskFacts], nothing: &str) -> Check {
    let why = "a new cluster should not start with drives that will soon need replacing";
    if data.is_empty() {
        return idle("drive-health", why, nothing);
    }
    let look = |disk: &&DiskFacts| {
        let name = &disk.name;
        let log = format!("smartctl --all /dev/{name}");
        match &disk.health {
            Err(reason) => {
                let is_missing = reason.contains("smartctl is not installed");
                let cure = if is_missing { "apt-get install --yes smartmontools" } else { "" };
                Finding::new(CheckVerdict::Unknown, reason, cure)
            }
            Ok(health) if health.is_critical => {
                let text = format!("{name} reports a critical health warning");
                Finding::new(CheckVerdict::Fail, text, format!("# replace the drive\n{log}"))
            }
            Ok(health) if health.used_percent >= 90 || health.media_errors > 0 => {
                let (used, errors) = (health.used_percent, health.media_errors);
                let text = format!("{name}: {used} % of its endurance used, {errors} media errors");
                Finding::new(CheckVerdict::Warn, text, log)
            }
            Ok(_) => Finding::pass(),
        }
    };
    let used = data.iter().filter_map(|disk| Some(disk.health.as_ref().ok()?.used_percent)).max();
    let fine =
        format!("{}, at most {} % worn", counted(data.len(), "drive"), used.unwrap_or_default());
    check("drive-health", why, fine, data.iter().map(look).collect())
}
