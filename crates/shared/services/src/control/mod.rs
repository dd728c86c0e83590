//! The interfaces through which the admin API changes a node and its cluster. `holdfast-node`
//! implements them. They are here so that neither of those two crates depends on the other.

mod level;
mod pools;

pub use level::LevelControl;
pub use pools::{CommandOptions, MoveControl, PoolCommand, PoolControl};
