//! The cluster level: which stored formats and internode messages a cluster may use.
//!
//! A build reads every level up to [`ClusterLevel::NEWEST`], but writes only what the cluster's
//! level allows. Nodes can therefore be upgraded and downgraded one at a time until an operator
//! raises the level. A level never falls (INV-LEVEL-1).

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
};

use serde::{Deserialize, Serialize};

/// A generation of formats and messages. The comments on the constants name only some of the
/// features that each level adds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterLevel(pub u8);

impl ClusterLevel {
    /// The formats of the first release.
    pub const FIRST: Self = Self(1);

    /// Adds versions, object lock, typed metadata, usage counts, quotas and encryption.
    pub const VERSIONS: Self = Self(2);

    /// Adds pool management: layout version 3, and bucket records that name maps.
    pub const POOLS: Self = Self(3);

    /// Adds bucket notifications: event notes in entries, and the keyspace of the feed.
    pub const EVENTS: Self = Self(3);

    /// Adds the records of recovery commands, and moves that several nodes share.
    pub const RECOVERY: Self = Self(4);

    /// Adds the records with which a cluster checks its drives and its copies at other sites.
    pub const INTEGRITY: Self = Self(5);

    /// Adds pools with a chosen parity, and pools that share disks.
    pub const GROWTH: Self = Self(6);

    /// Adds the records that keep the cost of a change or a job apart from the cluster's size.
    pub const SCALE: Self = Self(7);

    /// The highest level that this build supports.
    pub const NEWEST: Self = Self::SCALE;
}

impl Default for ClusterLevel {
    /// The first level. Data and messages without a level were written before levels existed.
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for ClusterLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A level that the parts of a process share, and that only rises. Clones share the value.
#[derive(Clone, Debug)]
pub struct SharedLevel(Arc<AtomicU8>);

impl SharedLevel {
    /// Starts at `level`.
    #[must_use]
    pub fn new(level: ClusterLevel) -> Self {
        Self(Arc::new(AtomicU8::new(level.0)))
    }

    /// The current level.
    #[must_use]
    pub fn get(&self) -> ClusterLevel {
        ClusterLevel(self.0.load(Ordering::Acquire))
    }

    /// Raises the level to at least `level`, and returns whether it was lower.
    pub fn raise(&self, level: ClusterLevel) -> bool {
        self.0.fetch_max(level.0, Ordering::AcqRel) < level.0
    }
}

impl PartialEq for SharedLevel {
    fn eq(&self, other: &Self) -> bool {
        self.get() == other.get()
    }
}

impl Eq for SharedLevel {}

impl Default for SharedLevel {
    fn default() -> Self {
        Self::new(ClusterLevel::FIRST)
    }
}
