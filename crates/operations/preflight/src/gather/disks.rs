//! Whole disks, as `/sys/block` shows them, and how they are used.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{mounts::MountTables, pci::PciDevice};
use crate::machine::{Computer, Known};

/// The most layers of devices on a disk that are followed. For example, dm-crypt on LVM on RAID on
/// partitions has four.
const LAYERS_MAX: usize = 8;

/// Sizes in `/sys` are in sectors of 512 bytes, whatever the disk's sector size is.
const SECTOR: u64 = 512;

/// The mount points that make a disk the system disk.
const SYSTEM: [&str; 6] = ["/", "/boot", "/boot/efi", "/usr", "/var", "/etc"];

/// A drive's SMART health data.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DiskHealth {
    /// Whether the drive reports that it is failing or has failed.
    pub is_critical: bool,
    /// Percent of its endurance that is used; may exceed 100.
    pub used_percent: u64,
    /// The number of errors that the drive's error correction could not fix.
    pub media_errors: u64,
}

/// A whole disk.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct DiskFacts {
    /// Its name: `nvme0n1`.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    /// Whether it is real hardware, as opposed to a virtual device such as a loop device.
    pub is_physical: bool,
    /// Whether its medium is removable.
    pub is_removable: bool,
    /// Whether it cannot be written.
    pub is_read_only: bool,
    /// Whether it is a rotating hard disk.
    pub is_rotating: bool,
    /// Its model; empty if unknown.
    pub model: String,
    /// Its firmware.
    pub firmware: String,
    /// The PCI device, if it is an NVMe drive.
    pub pci: Option<PciDevice>,
    /// Its partitions.
    pub partitions: Vec<String>,
    /// The devices that are built on it or on its partitions, such as RAID arrays and logical
    /// volumes.
    pub holders: Vec<String>,
    /// Where file systems on it are mounted.
    pub mounts: Vec<String>,
    /// Whether the machine swaps to it.
    pub has_swap: bool,
    /// Its SMART health data.
    pub health: Known<DiskHealth>,
}

impl DiskFacts {
    /// Whether it contains the operating system or a swap area.
    #[must_use]
    pub fn is_system(&self) -> bool {
        self.has_swap || self.mounts.iter().any(|point| SYSTEM.contains(&point.as_str()))
    }

    /// Whether it is an NVMe drive.
    #[must_use]
    pub(crate) fn is_nvme(&self) -> bool {
        self.name.starts_with("nvme")
    }
}

/// All disks that the machine shows.
#[must_use]
pub fn gather(machine: &Computer, mounts: &MountTables) -> Vec<DiskFacts> {
    let names = machine.names("/sys/block");
    // With NVMe multipath, each path to a drive has a hidden device of its own.
    let is_shown =
        |name: &String| machine.text(&format!("/sys/block/{name}/hidden")).as_deref() != Ok("1");
    names.into_iter().filter(is_shown).filter_map(|name| disk(machine, mounts, name)).collect()
}

fn disk(machine: &Computer, mounts: &MountTables, name: String) -> Option<DiskFacts> {
    let home = format!("/sys/block/{name}");
    let real = machine.real(&home)?;
    let flag = |file: &str| machine.text(&format!("{home}/{file}")).as_deref() == Ok("1");
    let is_partition = |part: &String| machine.text(&format!("{home}/{part}/partition")).is_ok();
    let partitions: Vec<String> = machine.names(&home).into_iter().filter(is_partition).collect();
    let mut layers = vec![name.clone()];
    layers.extend(partitions.iter().cloned());
    let first_holder = layers.len();
    let mut next = 0;
    for _ in 0..LAYERS_MAX {
        let end = layers.len();
        for at in next..end {
            for holder in machine.names(&format!("/sys/class/block/{}/holders", layers[at])) {
                if !layers.contains(&holder) {
                    layers.push(holder);
                }
            }
        }
        next = end;
    }
    let (mounted, has_swap) = uses(machine, mounts, &layers);
    let device = device_of(machine, &real);
    let attribute = |file: &str| machine.text(&format!("{device}/{file}")).ok();
    Some(DiskFacts {
        bytes: machine.number(&format!("{home}/size")).unwrap_or_default().saturating_mul(SECTOR),
        is_physical: !device.contains("/virtual/"),
        is_removable: flag("removable"),
        is_read_only: flag("ro"),
        is_rotating: flag("queue/rotational"),
        model: attribute("model").unwrap_or_default(),
        firmware: attribute("firmware_rev").or_else(|| attribute("rev")).unwrap_or_default(),
        pci: PciDevice::of_path(machine, &device).filter(|_| name.starts_with("nvme")),
        partitions,
        holders: layers.split_off(first_holder),
        mounts: mounted,
        has_swap,
        health: Err("the drive's health was not queried".to_owned()),
        name,
    })
}

/// The sysfs directory of the device behind a disk. A multipath NVMe drive is under a subsystem
/// directory, which has links to the controllers.
fn device_of(machine: &Computer, real: &str) -> String {
    let parent = real.rsplit_once('/').map_or(real, |(parent, _)| parent);
    if parent.contains("/nvme-subsystem/") {
        let is_controller = |name: &String| {
            let number = name.strip_prefix("nvme").unwrap_or_default();
            !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
        };
        let controller = machine.names(parent).into_iter().find(is_controller);
        return controller
            .and_then(|name| machine.real(&format!("{parent}/{name}")))
            .unwrap_or_else(|| parent.to_owned());
    }
    match parent.rsplit_once('/') {
        // A SCSI disk is .../0:0:0:0/block/sda.
        Some((device, "block")) if !parent.contains("/virtual/") => device.to_owned(),
        _ => parent.to_owned(),
    }
}

/// The mount points of `devices`, and whether any of the devices is used for swap.
fn uses(machine: &Computer, mounts: &MountTables, devices: &[String]) -> (Vec<String>, bool) {
    let number = |name: &String| machine.text(&format!("/sys/class/block/{name}/dev")).ok();
    let numbers: Vec<String> = devices.iter().filter_map(number).collect();
    // Sources are compared too, because btrfs has its own device numbers. They are resolved first,
    // because the names of logical volumes are symbolic links.
    let is_ours = |source: &str| {
        let real = machine.real(source).unwrap_or_else(|| source.to_owned());
        real.strip_prefix("/dev/").is_some_and(|name| devices.iter().any(|device| device == name))
    };
    let mounted = mounts.mounted.iter();
    let mounted = mounted.filter(|mount| numbers.contains(&mount.number) || is_ours(&mount.source));
    let points = mounted.map(|mount| mount.point.clone()).collect();
    (points, mounts.swaps.iter().any(|swap| is_ours(swap)))
}

/// Whether a disk could store data, so that its health matters.
pub(super) fn has_health(disk: &DiskFacts) -> bool {
    disk.is_physical && !disk.is_removable
}

/// Queries the health of the disks for which `has_health` is true.
pub(super) fn ask_health(machine: &Computer, disks: &mut [DiskFacts]) {
    for disk in disks.iter_mut().filter(|disk| has_health(disk)) {
        disk.health = health(machine, disk);
    }
}

fn health(machine: &Computer, disk: &DiskFacts) -> Known<DiskHealth> {
    let device = format!("/dev/{}", disk.name);
    let nvme = ["nvme", "smart-log", &device, "--output-format=json"];
    let smartctl = ["smartctl", "--json=c", "--all", &device];
    let ask = |command: &[&str], parse: fn(&Value) -> Option<DiskHealth>| {
        let run = machine.live().run(command)?;
        // The exit status of smartctl is a bit mask of findings, so only its output is used.
        let value: Value = serde_json::from_str(&run.output).unwrap_or_default();
        let message = value["smartctl"]["messages"][0]["string"].as_str().map(str::to_owned);
        parse(&value).ok_or_else(|| message.unwrap_or(run.complaint))
    };
    let first = if disk.is_nvme() { ask(&nvme, of_nvme) } else { Err(String::new()) };
    first.or_else(|reason| {
        ask(&smartctl, of_smartctl).map_err(|other| match reason.is_empty() {
            true => other,
            false => format!("{reason}; {other}"),
        })
    })
}

/// Older versions of `nvme` print the warning as a number, and newer ones as an object that
/// contains the number.
fn of_nvme(log: &Value) -> Option<DiskHealth> {
    let warning = &log["critical_warning"];
    let warning = warning.as_u64().or_else(|| warning["value"].as_u64())?;
    Some(DiskHealth {
        is_critical: warning != 0,
        used_percent: log["percent_used"].as_u64().or_else(|| log["percentage_used"].as_u64())?,
        media_errors: count(&log["media_errors"]),
    })
}

fn of_smartctl(all: &Value) -> Option<DiskHealth> {
    let is_skipped = all["smart_status"]["passed"].as_bool()?;
    let log = &all["nvme_smart_health_information_log"];
    Some(DiskHealth {
        is_critical: !is_skipped || count(&log["critical_warning"]) != 0,
        used_percent: count(&log["percentage_used"]),
        media_errors: count(&log["media_errors"]),
    })
}

/// A count of 128 bits may be printed as text, or as a number with a fraction.
fn count(value: &Value) -> u64 {
    let text = || value.as_str().and_then(|text| text.replace(',', "").parse().ok());
    let rounded = || value.as_f64().map(|count| count as u64);
    value.as_u64().or_else(text).or_else(rounded).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_is_read_from_both_tools() {
        let read = |text: &str, parse: fn(&Value) -> Option<DiskHealth>| {
            parse(&serde_json::from_str(text).expect("JSON"))
        };
        let worn = Some(DiskHealth { is_critical: true, used_percent: 104, media_errors: 3 });
        let logs = [
            r#"{"critical_warning":4,"percent_used":104,"media_errors":"3"}"#,
            r#"{"critical_warning":{"value":4},"percentage_used":104,"media_errors":3.0}"#,
        ];
        assert_eq!(logs.map(|log| read(log, of_nvme)), [worn.clone(), worn.clone()]);
        let all = r#"{"smart_status":{"passed":false},"nvme_smart_health_information_log":{"percentage_used":104,"media_errors":3}}"#;
        assert_eq!(read(all, of_smartctl), worn);
        for odd in ["[]", "null", "{}", r#"{"critical_warning":"x"}"#, r#"{"smart_status":1}"#] {
            assert_eq!([read(odd, of_nvme), read(odd, of_smartctl)], [None, None], "{odd}");
        }
    }
}
