//! Drives as operators and coordinators see them.

use serde::{Deserialize, Serialize};

/// A position in the drive's log: the number of a batch. Rises over all opens of the drive.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Lsn(pub u64);

/// Raised whenever a set's membership changes; a drive refuses requests of an older one.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct SetEpoch(pub u64);

/// What a drive's scrub is told. The scrub reads every live byte again, to find rot that no reader met.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScrubOrder {
    /// Nothing: how does it stand?
    Status,
    /// Begin a pass now; one that is held goes on.
    Start,
    /// Hold it, passes that would be due as well.
    Pause,
    /// Let it go on.
    Resume,
    /// Read so many bytes a second, from now on and for good.
    Rate(u64),
}

/// What a drive's device was asked for since the drive was opened. Figures only rise, but for [`Self::waiting`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DriveIo {
    /// Reads of files. The system may have had the bytes in memory.
    pub reads: u64,
    /// Their bytes.
    pub read_bytes: u64,
    /// Writes of files.
    pub writes: u64,
    /// Their bytes.
    pub written_bytes: u64,
    /// Calls that clients waited for: look-ups, reads of shards, batches of the log with their flush.
    pub calls: u64,
    /// The time of all of them together.
    pub call_micros: u64,
    /// Calls that are under way or wait for their turn now.
    pub waiting: u64,
}

/// Why a drive is out of service, where that decides what an operator should do. Nodes exchange
/// the numbers.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DriveCause {
    /// An operator ran `adminctl drive offline`.
    Operator = 1,
    /// It may have lost acknowledged writes, and `adminctl drive accept` would open it.
    LostWrites = 2,
    /// Any other cause, or none.
    #[default]
    #[serde(other)]
    Other = 0,
}

impl DriveCause {
    /// The cause with this number.
    #[must_use]
    pub fn numbered(number: u32) -> Self {
        let known = [Self::Operator, Self::LostWrites];
        known.into_iter().find(|cause| *cause as u32 == number).unwrap_or_default()
    }
}

/// The state of a drive.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DriveState {
    /// Serves.
    Healthy,
    /// Serves, but slow against its siblings.
    Suspect,
    /// Its node does not answer, or an operator took it out.
    Offline,
    /// Failed, foreign, stale, blank or amnesic: serves nothing until an operator or a rebuild acts.
    Faulty,
    /// Serves from its runs while the local index is built anew.
    Reindexing,
    /// Takes writes, counts as unknown for reads.
    Rebuilding,
    /// Taken out for good.
    Retired,
}

impl DriveState {
    /// Every state.
    pub const ALL: [Self; 7] = [
        Self::Healthy,
        Self::Suspect,
        Self::Offline,
        Self::Faulty,
        Self::Reindexing,
        Self::Rebuilding,
        Self::Retired,
    ];

    /// Whether requests are sent to it at all.
    #[must_use]
    pub const fn serves(self) -> bool {
        matches!(self, Self::Healthy | Self::Suspect | Self::Reindexing | Self::Rebuilding)
    }

    /// Whether its answers count for reads, promises and memory
    /// (docs/internals/protocol/healing.md, "Membership").
    #[must_use]
    pub const fn counts(self) -> bool {
        matches!(self, Self::Healthy | Self::Suspect | Self::Reindexing)
    }

    /// The name used in tables and JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Suspect => "suspect",
            Self::Offline => "offline",
            Self::Faulty => "faulty",
            Self::Reindexing => "reindexing",
            Self::Rebuilding => "rebuilding",
            Self::Retired => "retired",
        }
    }
}
