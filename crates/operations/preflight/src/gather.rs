//! Gathers facts about a machine. Each submodule has the facts and parsers for one part of it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use clock::ClockFacts;
pub use directories::{InspectedDirectory, Planned, SystemUsers};
pub use disks::{DiskFacts, DiskHealth, gather as disks};
pub use hardware::{HARDWARE_FILE, Hardware, READ_AGAIN};
pub use kernel::{Iommu, Kernel, ProcessorFamily};
pub(crate) use network::CONSOLE_PORT;
pub use network::{FirewallZone, FullPackets, Interface, NetworkFacts, Peer};
pub use pci::{PciDevice, PciLink, Transfers};
pub use system::System;

use crate::machine::Computer;

mod clock;
mod directories;
mod disks;
mod firewall;
mod hardware;
mod kernel;
pub mod mounts;
mod network;
mod pci;
mod system;

/// A node as it appears in the volumes setting.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NamedNode {
    /// Its host name or address.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The directories of its drives.
    pub folders: Vec<String>,
}

impl NamedNode {
    /// The node at `authority`, a host with an optional port.
    ///
    /// # Panics
    /// If the port is invalid. The caller must have validated the volumes.
    #[must_use]
    pub fn at(authority: &str, folders: Vec<String>) -> Self {
        let (host, port) = authority.rsplit_once(':').unwrap_or((authority, "9000"));
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        Self { host, port: port.parse().expect("the port of a volume was checked"), folders }
    }
}

/// What is known about a machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MachineFacts {
    /// The operating system and the machine's size.
    pub system: System,
    /// The kernel and its settings.
    pub kernel: Kernel,
    /// The clock.
    pub clock: ClockFacts,
    /// Whole disks.
    pub disks: Vec<DiskFacts>,
    /// The directories of this machine's drives.
    pub folders: Vec<InspectedDirectory>,
    /// Mount points of data drives that the volumes do not name.
    #[serde(default)]
    pub left_out: BTreeSet<String>,
    /// Labels of all file systems that the machine shows.
    #[serde(default)]
    pub labels: BTreeSet<String>,
    /// Whether the service's user exists on the machine.
    pub has_owner: bool,
    /// Interfaces, and the cluster's nodes.
    pub network: NetworkFacts,
    /// The age in seconds of the facts from [`HARDWARE_FILE`]. `None` if this process has root's
    /// privileges and read the hardware itself, or if the file is not available.
    #[serde(default)]
    pub root_read_ago: Option<u64>,
}

impl MachineFacts {
    /// Inspects a machine that is meant to be one of `nodes`. `owner` is the user that the service
    /// runs as.
    #[must_use]
    pub fn gather(machine: &Computer, nodes: &[NamedNode], owner: &str) -> Self {
        let mut network = NetworkFacts::gather(machine, nodes);
        network.firewalld = firewall::gather(machine, &network.peers);
        // If this machine cannot be identified among the nodes, inspect the directories of all of
        // them, which are usually the same.
        let is_known = network.peers.iter().any(|peer| peer.is_here);
        let here = nodes.iter().zip(&network.peers).filter(|(_, peer)| peer.is_here || !is_known);
        let mut paths: BTreeSet<String> =
            here.flat_map(|(node, _)| node.folders.iter().cloned()).collect();
        let mounts = mounts::MountTables::gather(machine);
        let prepared = mounts.points_that_begin(directories::USUAL);
        if nodes.is_empty() {
            paths.clone_from(&prepared);
        }
        let left_out = prepared.difference(&paths).cloned().collect();
        let mut disks = disks::gather(machine, &mounts);
        let users = SystemUsers::gather(machine);
        let folders: Vec<InspectedDirectory> =
            directories::gather(machine, &mounts, &disks, &users, &paths);
        let root_read_ago = hardware::complete(machine, &mut disks, &mut network.interfaces);
        let has_owner = users.of(owner).is_some();
        let (kernel, clock) = (Kernel::gather(machine), ClockFacts::gather(machine));
        let (system, labels) = (System::gather(machine), machine.names("/dev/disk/by-label"));
        Self {
            system,
            kernel,
            clock,
            disks,
            folders,
            left_out,
            labels,
            has_owner,
            network,
            root_read_ago,
        }
    }
}
