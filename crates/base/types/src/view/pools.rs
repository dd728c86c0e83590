//! The pools of a cluster, the move between them, and the plan of a pool command.

use serde::{Deserialize, Serialize};

use super::{PoolTolerance, PoolView};
use crate::moves::MoveStatus;

/// All pools, and the last command that changed their weights.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolsView {
    /// The pools in layout order, including retired ones.
    pub pools: Vec<PoolStatus>,
    /// `add`, `widen`, `decommission`, `rebalance`, `cancel` or `abandon`; empty if there has been
    /// no command.
    pub command: String,
    /// Whether that command has not finished.
    pub in_progress: bool,
    /// The estimate of the object bytes that the command moves.
    pub planned_bytes: u64,
    /// The time left at the recent rate; `None` while nothing moves.
    pub seconds_left: Option<u64>,
    /// The move's counters and settings.
    pub progress: MoveStatus,
    /// Everything that delays a command, one sentence each.
    pub obstacles: Vec<String>,
    /// Whether the move lacks space, and `pool cancel` would be accepted and has enough of it.
    pub can_cancel_for_space: bool,
    /// What an operator still has to do after the command has finished; empty if nothing.
    pub next_step: String,
}

/// A pool and its part in the current move.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolStatus {
    /// The pool's size. Its byte counts are 0 while the pool is joining or retired.
    #[serde(flatten)]
    pub pool: PoolView,
    /// Its phase.
    pub state: PoolPhase,
    /// Its volume argument; empty if the queried node does not know it.
    pub argument: String,
    /// Its share of the stored bytes, from 0 to 1.
    pub share_now: f64,
    /// Its share of the keys when the move has finished, from 0 to 1.
    pub share_goal: f64,
    /// For a retired pool, the number of object versions that were compared with their copies while
    /// the pool was emptied.
    pub compared_versions: u64,
    /// Its erasure sets that an operator has declared lost.
    pub lost_sets: Vec<u32>,
}

/// The phase in a pool's life cycle.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PoolPhase {
    /// Its drives are being formatted.
    Joining,
    /// It stores its share of the objects.
    #[default]
    Active,
    /// Objects are moving to it.
    Filling,
    /// All objects are moving away from it.
    Draining,
    /// It has no weight and no objects, but is still part of the cluster.
    Empty,
    /// Its nodes may be switched off.
    Retired,
}

impl PoolPhase {
    /// Every phase.
    pub const ALL: [Self; 6] =
        [Self::Joining, Self::Active, Self::Filling, Self::Draining, Self::Empty, Self::Retired];

    /// The name in tables, JSON and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Active => "active",
            Self::Filling => "filling",
            Self::Draining => "draining",
            Self::Empty => "empty",
            Self::Retired => "retired",
        }
    }
}

/// The planned effect of a pool command.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolPlanView {
    /// The plan in one line.
    pub summary: String,
    /// Whether the command changes anything.
    pub has_effect: bool,
    /// The estimate of the object bytes to move.
    pub planned_bytes: u64,
    /// The pools that are not retired.
    pub pools: Vec<PlannedPool>,
    /// What the operator has to do after the command; empty if there is nothing.
    pub next_step: String,
    /// The buckets that lose objects if the command abandons erasure sets.
    pub losses: Vec<BucketLoss>,
}

/// The share of a bucket's keys that is in lost sets. The two bounds differ if the bucket is partly
/// moved.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BucketLoss {
    /// Its name.
    pub bucket: String,
    /// The lower bound, from 0 to 1.
    pub share_min: f64,
    /// The upper bound, from 0 to 1.
    pub share_max: f64,
}

/// A pool before and after a command. Bytes exclude parity.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlannedPool {
    /// Its index in the layout.
    pub index: u32,
    /// The bytes that it can hold.
    pub usable_bytes: u64,
    /// The bytes that it holds now.
    pub stored_bytes: u64,
    /// The bytes that it will hold.
    pub final_bytes: u64,
    /// Its share of the keys afterwards, from 0 to 1.
    pub share_goal: f64,
    /// The failures that it survives.
    pub tolerance: PoolTolerance,
}

impl PoolView {
    /// The approximate size of the pool's objects and parts, without parity.
    #[must_use]
    pub const fn stored_bytes(&self) -> u64 {
        self.usable_bytes.saturating_sub(self.usable_free_bytes)
    }
}
