//! The health of a node's hardware.

use serde::{Deserialize, Serialize};

/// The faults that one node has recorded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HardwareView {}
