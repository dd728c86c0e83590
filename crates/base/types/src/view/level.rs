//! The cluster level, and whether it can be raised.

use serde::{Deserialize, Serialize};

use crate::level::ClusterLevel;

/// The cluster level, as the queried node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LevelView {
    /// The stored level.
    pub level: ClusterLevel,
    /// The highest level that the build of this node supports.
    pub newest: ClusterLevel,
    /// One sentence for each node or gateway that prevents a raise to `newest`.
    pub obstacles: Vec<String>,
}
