//! The parity of pools and sets, and the failures that it lets them survive.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::SetView;
use crate::{Parity, Quorum, quorum::DRIVES_MAX};

/// The failures that a healthy pool survives, whichever drives or nodes fail.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolTolerance {
    /// The data shards of an object.
    pub data_shards: u8,
    /// Its parity shards. This is also how many drives can fail without a loss of data.
    pub parity: u8,
    /// How many nodes can fail without a loss of data.
    pub nodes: u8,
    /// How many drives can be offline while writes continue.
    pub write_drives: u8,
    /// How many nodes can be offline while writes continue.
    pub write_nodes: u8,
}

impl fmt::Display for PoolTolerance {
    /// For example, `survives the loss of 4 drives or 2 nodes (writes: 3 drives or 1 node)`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "survives the loss of {}", describe_failures(self.parity, self.nodes))?;
        if self.write_drives < self.parity {
            write!(f, " (writes: {})", describe_failures(self.write_drives, self.write_nodes))?;
        }
        Ok(())
    }
}

fn describe_failures(drives: u8, nodes: u8) -> String {
    let count =
        |count: u8, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    match (drives, nodes) {
        (0, _) => "no drive".to_owned(),
        (_, 0) => format!("{} but no node", count(drives, "drive")),
        _ => format!("{} or {}", count(drives, "drive"), count(nodes, "node")),
    }
}

impl SetView {
    /// The set's quorums. An invalid number of drives is replaced by the nearest valid number, and
    /// an invalid parity by the default.
    #[must_use]
    pub fn quorum(&self) -> Quorum {
        let drives = self.drives.clamp(1, DRIVES_MAX.into()) as u8;
        Quorum::new(drives, Parity(self.parity)).unwrap_or(Quorum::with_default_parity(drives))
    }
}
