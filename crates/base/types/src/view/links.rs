//! The links from a node to its peers.

use serde::{Deserialize, Serialize};

/// A link that does not work.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokenLink {}
