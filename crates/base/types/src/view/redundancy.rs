//! The redundancy of an erasure set, as the comparison of its drives has measured it.

use serde::{Deserialize, Serialize};

use super::ClusterView;

/// The known redundancy of a set. A worse state compares as smaller.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RedundancyState {
    /// Online drives lack shards.
    Reduced,
    /// No comparison has finished, or its result cannot be read.
    #[default]
    Unknown,
    /// The last comparison had to leave out drives.
    Partial,
    /// After the last comparison, every drive listed all its shards, and a sample was intact.
    Full,
}

/// The comparisons of one set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RedundancyView {
    /// The conclusion.
    pub state: RedundancyState,
    /// Whether a comparison is in progress or has been requested.
    pub running: bool,
    /// The comparison in progress.
    pub current: Option<ComparisonView>,
    /// The last comparison that finished.
    pub last: Option<ComparisonView>,
    /// The URLs of the nodes that must stay online, because some versions that already lack shards
    /// would be unreadable without them.
    pub needed_nodes: Vec<String>,
    /// The drives with corrupt shards. Their shards do not count towards the redundancy until their
    /// scrub has finished.
    pub suspect_drives: Vec<String>,
    /// The online drives that lack shards, so that the affected versions survive fewer failures.
    pub unhealed_drives: Vec<String>,
    /// Those of them that cannot be healed until they have free space.
    pub full_drives: Vec<String>,
    /// Whether so many versions wait for healing that only some were examined. The others are then
    /// assumed to lack shards on the same drives as the examined ones, and to have no extra parity.
    pub is_estimate: bool,
    /// Why the stored result cannot be read now. The other fields are then the last known ones.
    pub error: String,
}

/// One comparison. It counts entries: versions, uploads, parts and the cluster's own records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ComparisonView {
    /// The URL of the node that worked on it last.
    pub node: String,
    /// When it began, in seconds since 1970.
    pub started_at: u64,
    /// When it finished; 0 while it runs.
    pub finished_at: u64,
    /// Entries compared.
    pub entries: u64,
    /// Shards of which a random block was read and verified.
    pub shards_sampled: u64,
    /// Those of them that were corrupt.
    pub shards_corrupt: u64,
    /// The time since which the drives' scrubs have verified every byte; 0 if some bytes have never
    /// been verified.
    pub scrubbed_since: u64,
    /// The fewest spare shards of any entry after healing, at most the set's parity. *Spare* shards
    /// are those beyond the number that a read needs. The value is negative if an entry cannot be
    /// read. Shards on drives that the comparison left out do not count.
    pub spare_shards: i32,
    /// Like `spare_shards`, but before healing.
    pub spare_shards_found: i32,
    /// Entries whose missing shards were restored.
    pub healed: u64,
    /// Deleted entries that were removed from drives that still had them.
    pub removed: u64,
    /// Entries that online drives still lack.
    pub degraded: u64,
    /// Entries with too few shards on all drives together.
    pub unrecoverable: u64,
    /// The largest number of drives that the comparison had to leave out at one time.
    pub drives_unseen: u32,
    /// The error of the last entry that could not be healed.
    pub error: String,
}

impl ClusterView {
    /// The sets with versions that lack shards, and would be unreadable if `node` stopped.
    #[must_use]
    pub fn sets_that_need(&self, node: &str) -> Vec<u32> {
        let sets = self.sets.iter();
        let sets = sets.filter(|set| set.redundancy.needed_nodes.iter().any(|it| it == node));
        sets.map(|set| set.set).collect()
    }
}

/// The backlog of one drive that is online and has space.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PendingRepairs {
    /// The drive's node and path.
    pub drive: String,
    /// The estimated number of entries that the drive lacks, plus its unsettled entries from
    /// interrupted writes.
    pub repairs: u64,
    /// Whether the backlog has stopped shrinking, so that waiting would not help.
    pub stalled: bool,
}
