//! Applies the nodes' parity settings to a new cluster, and reports the parity of an existing one.

use holdfast_placement::{Layout, ParitySettings, PlacementError, PoolState};

use crate::{cluster::bootstrap::NodeSurvey, failure::FatalError};

/// The layout of a new cluster, with the parities on which `nodes` agree.
pub(super) fn agreed(fresh: &Layout, nodes: &[NodeSurvey]) -> Result<Layout, FatalError> {
    let settings = || nodes.iter().map(|node| &node.parity);
    (0..fresh.pools.len())
        .try_fold(fresh.clone(), |layout, pool| layout.with_agreed_parity(pool, settings()))
        .map_err(|error| FatalError::new(error.to_string(), error.cure()))
}

/// Checks a new cluster's proposed layout against this node's parity settings. The first node has
/// normally done so already, but an older release ignores those settings.
pub(crate) fn check_proposal(layout: &Layout, own: &ParitySettings) -> Result<(), String> {
    match find_difference(layout, own) {
        Ok(None) => Ok(()),
        Ok(Some(pool)) => Err(format!("{} has another parity for pool {pool}", own.node)),
        Err(error) => Err(error.to_string()),
    }
}

/// Logs the failures that each pool survives, and warns if the settings ask for another parity.
pub fn log_pools(layout: &Layout, own: &ParitySettings) {
    for index in pools_in_use(layout) {
        let pool = &layout.pools[index];
        tracing::info!("pool {index} has {}, and {}", pool.describe_sets(), pool.tolerance());
    }
    if own.assignments.is_empty() {
        return;
    }
    match find_difference(layout, own) {
        Ok(None) => {}
        Ok(Some(pool)) => tracing::warn!(
            "{} applies only to new pools; pool {pool} keeps its parity of {}",
            own.assignments.join(" and "),
            layout.pools[pool].quorum().parity()
        ),
        Err(error) => tracing::warn!("{error}; existing pools keep their parity"),
    }
}

/// The first pool whose parity is not the one that the settings would give it.
fn find_difference(layout: &Layout, own: &ParitySettings) -> Result<Option<usize>, PlacementError> {
    for pool in pools_in_use(layout) {
        if own.quorum_of(layout, pool)? != layout.pools[pool].quorum() {
            return Ok(Some(pool));
        }
    }
    Ok(None)
}

fn pools_in_use(layout: &Layout) -> impl Iterator<Item = usize> {
    (0..layout.pools.len()).filter(|pool| layout.pools[*pool].state != PoolState::Retired)
}
