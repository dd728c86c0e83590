//! What only root can read of drives and cards. A node runs without root. So a unit of systemd reads it as root, once an
//! hour, and leaves it in a file for the node (`packaging/systemd/holdfast-hardware.service`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    disks::{self, DiskFacts, DiskHealth},
    mounts::MountTables,
    network::{self, Interface},
    pci::PciDevice,
};
use crate::machine::{Computer, Known};

/// Where a node finds the file.
pub const HARDWARE_FILE: &str = "/run/holdfast/hardware.json";

/// What reads it anew.
pub const READ_AGAIN: &str = "systemctl start holdfast-hardware";

/// A hundred drives and cards take a tenth of it.
const FILE_BYTES_MAX: usize = 1 << 20;

/// `CAP_SYS_ADMIN` among the capabilities of a process. Linux asks for it before it passes questions to drives, and before
/// it shows more of a PCI device than its name.
const ADMIN: u64 = 1 << 21;

/// What root read.
#[derive(Debug, Serialize, Deserialize)]
pub struct Hardware {
    /// Seconds since the machine was started, which the file does not outlive.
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
    /// A name passes on to the next drive in the slot, this number does not. Linux has it from 5.15 on.
    sequence: Option<u64>,
    health: Known<DiskHealth>,
}

impl Hardware {
    /// Reads all there is.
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

/// Adds to drives and cards what only root can read. Returns how many seconds ago root read it; `None` when this process
/// did.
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

/// Whether this process may ask drives and cards. Where the kernel does not say, it finds out when it asks.
fn is_admin(machine: &Computer) -> bool {
    let status = machine.text("/proc/self/status").unwrap_or_default();
    let capabilities = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let capabilities = capabilities.and_then(|digits| u64::from_str_radix(digits.trim(), 16).ok());
    capabilities.is_none_or(|all| all & ADMIN != 0)
}

fn sequence(machine: &Computer, disk: &str) -> Option<u64> {
    machine.number(&format!("/sys/block/{disk}/diskseq")).ok()
}

/// Whole seconds since the machine was started: a clock that nobody sets.
fn uptime(machine: &Computer) -> Option<u64> {
    machine.text("/proc/uptime").ok()?.split('.').next()?.parse().ok()
}
