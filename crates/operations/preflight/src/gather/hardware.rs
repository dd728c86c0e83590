//! The facts about drives and NICs that only root can read. A node does not run as root, so a
//! systemd unit (`packaging/systemd/holdfast-hardware.service`) collects them every hour and writes
//! them to the *hardware file*, which the node reads.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    disks::{self, DiskFacts, DiskHealth},
    mounts::MountTables,
    network::{self, Interface},
    pci::PciDevice,
};
use crate::machine::{Computer, Known};

/// The path of the hardware file.
pub const HARDWARE_FILE: &str = "/run/holdfast/hardware.json";

/// The command that rewrites the hardware file.
pub const READ_AGAIN: &str = "systemctl start holdfast-hardware";

/// The size limit of the hardware file. A hundred drives and NICs need a tenth of it.
const FILE_BYTES_MAX: usize = 1 << 20;

/// The bit of `CAP_SYS_ADMIN` in a process's capabilities. Linux requires it for sending commands
/// to drives, and for reading a PCI device's configuration beyond its header.
const ADMIN: u64 = 1 << 21;

/// The contents of the hardware file.
#[derive(Debug, Serialize, Deserialize)]
pub struct Hardware {
    /// When the facts were collected, in seconds since boot. The file does not survive a reboot.
    uptime: u64,
    /// Drives by their names.
    drives: BTreeMap<String, DriveHardware>,
    /// Network cards.
    cards: Vec<PciDevice>,
    /// The controllers of NVMe drives.
    #[serde(default)]
    controllers: Vec<PciDevice>,
}

#[derive(Debug, Serialize, Deserialize)]
struct DriveHardware {
    /// The kernel's `diskseq`, available from Linux 5.15. A replacement drive can get the same
    /// name, but not the same number.
    sequence: Option<u64>,
    health: Known<DiskHealth>,
}

impl Hardware {
    /// Collects the facts, which needs root's privileges.
    #[must_use]
    pub fn gather(machine: &Computer) -> Self {
        let mut disks = disks::gather(machine, &MountTables::gather(machine));
        disks::ask_health(machine, &mut disks);
        let drive = |disk: DiskFacts| {
            let sequence = sequence(machine, &disk.name);
            (disk.name, DriveHardware { sequence, health: disk.health })
        };
        Self {
            uptime: uptime(machine).unwrap_or_default(),
            controllers: disks.iter().filter_map(|disk| disk.pci.clone()).collect(),
            drives: disks.into_iter().filter(disks::has_health).map(drive).collect(),
            cards: network::interfaces(machine).into_iter().flat_map(|one| one.cards).collect(),
        }
    }

    fn read(machine: &Computer) -> Known<Self> {
        let text = machine.text(HARDWARE_FILE).map_err(|_| {
            format!(
                "only root can read this: run `adminctl preflight` on that machine, or \
                 `{READ_AGAIN}` to make it available to the node"
            )
        })?;
        let sized = Some(text).filter(|text| text.len() <= FILE_BYTES_MAX);
        let known = sized.and_then(|text| serde_json::from_str(&text).ok());
        known
            .ok_or_else(|| format!("{HARDWARE_FILE} is not valid; recreate it with `{READ_AGAIN}`"))
    }

    fn health(&self, machine: &Computer, name: &str) -> Known<DiskHealth> {
        let drive = self.drives.get(name);
        let same = drive.filter(|drive| drive.sequence == sequence(machine, name));
        same.map_or_else(
            || Err(format!("{name} was added after the last hardware scan; run `{READ_AGAIN}`")),
            |drive| drive.health.clone(),
        )
    }
}

/// Adds the facts that only root can read to `disks` and `interfaces`. Returns the age of the
/// hardware file in seconds, or `None` if this process read the hardware itself or the file is not
/// available.
pub(super) fn complete(
    machine: &Computer,
    disks: &mut [DiskFacts],
    interfaces: &mut [Interface],
) -> Option<u64> {
    if is_admin(machine) {
        disks::ask_health(machine, disks);
        return None;
    }
    let known = Hardware::read(machine);
    for disk in disks.iter_mut().filter(|disk| disks::has_health(disk)) {
        disk.health = match &known {
            Ok(known) => known.health(machine, &disk.name),
            Err(reason) => Err(reason.clone()),
        };
    }
    let cards = interfaces.iter_mut().flat_map(|interface| &mut interface.cards);
    for card in cards.chain(disks.iter_mut().filter_map(|disk| disk.pci.as_mut())) {
        let read = known.as_ref().map_err(Clone::clone);
        let read = read.map(|known| {
            known.cards.iter().chain(&known.controllers).find(|one| one.address == card.address)
        });
        match read {
            Ok(Some(read)) => {
                (card.transfers, card.port_payload_max) =
                    (read.transfers.clone(), read.port_payload_max);
            }
            Ok(None) => {
                card.transfers = Err(format!(
                    "{} was added after the last hardware scan; run `{READ_AGAIN}`",
                    card.address
                ));
            }
            Err(reason) => card.transfers = Err(reason),
        }
    }
    Some(uptime(machine)?.saturating_sub(known.ok()?.uptime))
}

/// Whether this process may query drives and NICs. If its capabilities are unknown, it tries.
fn is_admin(machine: &Computer) -> bool {
    let status = machine.text("/proc/self/status").unwrap_or_default();
    let capabilities = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let capabilities = capabilities.and_then(|digits| u64::from_str_radix(digits.trim(), 16).ok());
    capabilities.is_none_or(|all| all & ADMIN != 0)
}

fn sequence(machine: &Computer, disk: &str) -> Option<u64> {
    machine.number(&format!("/sys/block/{disk}/diskseq")).ok()
}

/// Whole seconds since boot. Unlike the wall clock, this cannot be set.
fn uptime(machine: &Computer) -> Option<u64> {
    machine.text("/proc/uptime").ok()?.split('.').next()?.parse().ok()
}
