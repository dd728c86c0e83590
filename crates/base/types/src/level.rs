//! The cluster level: which stored formats and internode messages a cluster may use.
//!
//! A build knows two levels: that of the last release, which is the *floor*, and its own. It reads
//! the data of every earlier level, and raises that data to the floor when it opens it. It writes
//! nothing above the floor until an operator raises the level, so nodes can be upgraded and rolled
//! back one at a time. A level never falls (INV-LEVEL-1).

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
};

use serde::{Deserialize, Serialize};

/// A generation of formats and messages. The default is 0, which stands for a level that is not
/// known yet, and is below all others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterLevel(pub u8);

impl ClusterLevel {
    /// The level of the last release. Every cluster that runs this build has it, so no code checks
    /// for it.
    pub const FLOOR: Self = Self(7);

    /// Stores facts as fields that level 7 encodes in other values, and the model hub's files by
    /// their content.
    pub const RECORDS: Self = Self(8);

    /// The highest level that this build supports. A level above the floor gets a constant of its
    /// own, which is deleted with its checks when the floor reaches it.
    pub const NEWEST: Self = Self::RECORDS;
}

impl fmt::Display for ClusterLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A level that the parts of a process share, and that only rises. Clones share the value.
#[derive(Clone, Debug, Default)]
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
