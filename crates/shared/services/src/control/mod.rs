//! The interfaces through which the admin API changes a node and its cluster. `holdfast-node`
//! implements them. They are here so that neither `holdfast-admin` nor `holdfast-node` depends on
//! the other.

mod drives;
mod level;
mod pools;

pub use drives::DriveControl;
pub use level::LevelControl;
pub use pools::{CommandOptions, MoveControl, PoolCommand, PoolControl};
