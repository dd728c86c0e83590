//! [`LevelControl`]: the cluster level, as operators show and raise it.

use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_types::{ClusterLevel, view::LevelView};

/// The cluster level. `holdfast-node` implements this trait, because a raise involves every node.
#[dyn_async]
pub trait LevelControl: Send + Sync + 'static {
    /// The stored level, and the obstacles to raising it.
    async fn view(&self) -> Result<LevelView, StoreError>;

    /// Raises the cluster to at least `level`. Repeating this is harmless.
    async fn raise(&self, level: ClusterLevel) -> Result<(), StoreError>;
}
