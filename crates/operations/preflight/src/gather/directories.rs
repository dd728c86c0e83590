//! Facts about the drive directories: their file systems, owners and fstab entries.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{
    disks::DiskFacts,
    mounts::{FstabEntry, MountFacts, MountTables},
};
use crate::machine::{Computer, FreeSpace, Known};

/// The default prefix of the drives' mount points.
pub(super) const USUAL: &str = "/mnt/holdfast";

/// The fstab entry of a drive directory.
pub type Planned = FstabEntry;

/// The directory of a drive.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct InspectedDirectory {
    /// Its path.
    pub path: String,
    /// The file system that it is on.
    pub mount: Option<MountFacts>,
    /// Whether the directory is on the system disk or the root file system.
    pub is_on_system: bool,
    /// The disk that it is on, when it has one.
    pub disk: Option<String>,
    /// The label of its file system, which is empty if there is none. `None` if the directory is on
    /// the system disk, or if the label cannot be read. Reading it needs root's privileges.
    #[serde(default)]
    pub label: Option<String>,
    /// The fstab entry that mounts the directory or a directory above it.
    pub planned: Option<Planned>,
    /// Its owner's ID and the free space.
    pub room: Known<FreeSpace>,
    /// Its owner's name, or the user ID if the owner has no name. Empty if the directory cannot be
    /// inspected.
    pub owner: String,
}

/// The machine's users: name, user id and group id.
pub struct SystemUsers(Vec<(String, u32, u32)>);

impl SystemUsers {
    /// Reads `/etc/passwd`.
    #[must_use]
    pub fn gather(machine: &Computer) -> Self {
        let text = machine.text("/etc/passwd").unwrap_or_default();
        let user = |line: &str| {
            let fields: Vec<&str> = line.split(':').collect();
            let id = |at: usize| fields.get(at)?.parse().ok();
            Some((fields[0].to_owned(), id(2)?, id(3)?))
        };
        Self(text.lines().filter_map(user).collect())
    }

    /// The ids of a user and its group.
    #[must_use]
    pub fn of(&self, name: &str) -> Option<(u32, u32)> {
        self.0.iter().find(|(known, ..)| known == name).map(|(_, user, group)| (*user, *group))
    }

    /// A user's name, or its number when it has none.
    #[must_use]
    pub fn name_of(&self, id: u32) -> String {
        let known = self.0.iter().find(|(_, known, _)| *known == id);
        known.map_or_else(|| id.to_string(), |(name, ..)| name.clone())
    }
}

pub(super) fn gather(
    machine: &Computer,
    mounts: &MountTables,
    disks: &[DiskFacts],
    users: &SystemUsers,
    paths: &BTreeSet<String>,
) -> Vec<InspectedDirectory> {
    let look = |path: &String| {
        let mount = mounts.of(path).cloned();
        let disk = mount.as_ref().and_then(|mount| {
            disks.iter().find(|disk| disk.is_physical && disk.mounts.contains(&mount.point))
        });
        let is_on_system = disk.is_some_and(DiskFacts::is_system)
            || mount.as_ref().is_none_or(|mount| mount.point == "/");
        let own = mount.as_ref().filter(|_| !is_on_system);
        let above = path.rsplit_once('/').map(|(above, _)| above).filter(|above| !above.is_empty());
        let planned = match own {
            Some(mount) => mounts.plan_for(&mount.point),
            None => mounts.plan_for(path).or_else(|| mounts.plan_for(above?)),
        };
        let room = machine.live().room(path);
        let owner = room.as_ref().map(|room| users.name_of(room.owner)).unwrap_or_default();
        InspectedDirectory {
            path: path.clone(),
            is_on_system,
            disk: disk.map(|disk| disk.name.clone()),
            label: own.and_then(|mount| label(machine, &mount.source)),
            planned: planned.cloned(),
            mount,
            room,
            owner,
        }
    };
    paths.iter().map(look).collect()
}

/// The label of a device's file system.
fn label(machine: &Computer, device: &str) -> Option<String> {
    let run = machine.live().run(&["blkid", "--probe", "--output", "export", device]).ok()?;
    let value = |key: &str| run.output.lines().find_map(|line| line.strip_prefix(key));
    // `blkid` escapes shell metacharacters with a backslash.
    value("TYPE=").map(|_| value("LABEL=").unwrap_or_default().replace('\\', ""))
}
