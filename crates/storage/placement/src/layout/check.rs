//! Validates layouts and memberships, so that other code can rely on their consistency.

use std::collections::HashSet;

use holdfast_types::{ClusterId, DriveId, Quorum, SetIndex, quorum::DRIVES_MAX};

use super::{DriveSlot, Layout, Pool, PoolState, SetLayout};
use crate::{
    endpoint::{authority_of, is_absolute_path, is_node_url},
    error::PlacementError,
    notation::ENDPOINTS_MAX,
};

/// The most pools in a cluster. Placing a key computes a score for every pool.
const POOLS_MAX: usize = 256;

/// The most maps in a cluster. Each change of the pools' weights adds a map, and no map is ever
/// removed.
const MAPS_MAX: usize = 10_000;

/// Checks everything that the users of a [`Layout`] rely on.
///
/// # Errors
/// [`PlacementError::DocumentInvalid`], which describes the problem.
pub(super) fn check_layout(layout: &Layout) -> Result<(), PlacementError> {
    check_outline(layout)?;
    let mut drives = HashSet::new();
    let mut places = HashSet::new();
    for (index, set) in layout.sets().enumerate() {
        if set.index.get() != index {
            return invalid(format!("set {} is at position {index}", set.index));
        }
        set.check()?;
        // The directories of a retired pool may be used again.
        let is_retired = layout.state_of(set.index) == Some(PoolState::Retired);
        for slot in &set.drives {
            check_node(layout, slot)?;
            if !drives.insert(slot.drive) {
                return invalid(format!("drive {} has two slots", slot.drive));
            }
            if !is_retired && !places.insert((slot.node, &slot.path)) {
                return invalid(format!(
                    "directory {} of node {} appears twice",
                    slot.path, slot.node
                ));
            }
        }
    }
    if layout.pools.iter().any(|pool| pool.sets.iter().any(|it| it.parity != pool.sets[0].parity)) {
        return invalid("the sets of a pool differ in their parity".to_owned());
    }
    check_maps(layout)?;
    check_losses(layout)
}

/// Checks that each time sets were declared lost, other sets remained that could take over all
/// their keys.
fn check_losses(layout: &Layout) -> Result<(), PlacementError> {
    if !layout.losses.is_sorted_by_key(|loss| !loss.is_redirected) {
        return invalid("a loss is redirected before an earlier one".to_owned());
    }
    let mut lost = HashSet::new();
    for loss in &layout.losses {
        let pool = loss.sets.first().and_then(|set| layout.pool_of(*set));
        let is_new = |set: &SetIndex| layout.pool_of(*set) == pool && lost.insert(*set);
        if pool.is_none() || !loss.sets.iter().all(is_new) {
            return invalid("a loss must name sets of one pool, each only once".to_owned());
        }
        let has_sets = |(pool, weight): (&Pool, u64)| {
            weight == 0 || pool.sets.iter().any(|set| !lost.contains(&set.index))
        };
        let weights = layout.weights(loss.map);
        if !weights.is_some_and(|weights| layout.pools.iter().zip(weights).all(has_sets)) {
            return invalid(format!("map {} cannot place the keys of a lost set", loss.map));
        }
    }
    Ok(())
}

fn check_maps(layout: &Layout) -> Result<(), PlacementError> {
    if layout.maps.len() > MAPS_MAX {
        return invalid(format!("it has more than {MAPS_MAX} maps"));
    }
    let count = layout.pools.len();
    for (number, map) in (2..).zip(&layout.maps) {
        if map.weights.len() > count || map.weights.iter().all(|weight| *weight == 0) {
            return invalid(format!("map {number} has no weight, or more than there are pools"));
        }
        let stays = |pool: &usize| *pool >= count || map.weight(*pool) > 0;
        if map.retiring.iter().any(stays) {
            return invalid(format!("map {number} retires a pool that it cannot"));
        }
    }
    let goal = layout.goal_map();
    for (index, pool) in layout.pools.iter().enumerate() {
        if pool.state != PoolState::Active && goal.weight(index) > 0 {
            return invalid(format!("pool {index} has a weight, but is not active"));
        }
        if pool.widens.is_some_and(|old| old >= index) {
            return invalid(format!("pool {index} widens a pool that is not older"));
        }
        if pool.is_deletable && pool.state != PoolState::Retired {
            return invalid(format!("pool {index} is deletable, but is not retired"));
        }
    }
    if layout.state_of(layout.registry) != Some(PoolState::Active) {
        return invalid(format!("the registry's set {} is not active", layout.registry));
    }
    Ok(())
}

fn check_outline(layout: &Layout) -> Result<(), PlacementError> {
    if layout.cluster == ClusterId::NIL || layout.generation == 0 {
        return invalid("cluster id or generation is zero".to_owned());
    }
    if layout.nodes.is_empty() || layout.nodes.len() > ENDPOINTS_MAX {
        return invalid(format!("it names {} nodes", layout.nodes.len()));
    }
    let mut known = HashSet::new();
    let mut odd = |url: &str| !is_node_url(url) || !known.insert(authority_of(url).to_owned());
    if let Some(node) = layout.nodes.iter().find(|node| odd(&node.url)) {
        return invalid(format!("node URL {:?} is malformed or repeated", node.url));
    }
    if layout.pools.is_empty() || layout.pools.len() > POOLS_MAX {
        return invalid(format!("it has {} pools", layout.pools.len()));
    }
    if layout.pools.iter().all(|pool| pool.weight == 0) {
        return invalid("no pool has weight".to_owned());
    }
    if layout.pools.iter().any(|pool| pool.sets.is_empty()) {
        return invalid("a pool has no sets".to_owned());
    }
    let drives = layout.sets().map(|set| set.drives.len()).sum::<usize>();
    if drives > ENDPOINTS_MAX {
        return invalid(format!("it has {drives} drives"));
    }
    Ok(())
}

fn check_node(layout: &Layout, slot: &DriveSlot) -> Result<(), PlacementError> {
    let DriveSlot { drive, node, .. } = slot;
    if node.get() >= layout.nodes.len() {
        return invalid(format!("drive {drive} is on node {node}, which does not exist"));
    }
    Ok(())
}

impl SetLayout {
    /// Checks the properties of a set that do not depend on the rest of the layout.
    ///
    /// # Errors
    /// [`PlacementError::DocumentInvalid`], which describes the problem.
    pub(super) fn check(&self) -> Result<(), PlacementError> {
        let (index, count) = (self.index, self.drives.len());
        if self.drives.is_empty() || count > usize::from(DRIVES_MAX) {
            return invalid(format!("set {index} has {count} drives"));
        }
        if Quorum::new(count as u8, self.parity).map(Quorum::stored_parity) != Some(self.parity) {
            return invalid(format!("set {index} has an impossible parity, or names the default"));
        }
        for (at, DriveSlot { drive, path, .. }) in self.drives.iter().enumerate() {
            if *drive == DriveId::NIL {
                return invalid(format!("a drive of set {index} has no id"));
            }
            if self.drives[..at].iter().any(|other| other.drive == *drive) {
                return invalid(format!("drive {drive} has two slots"));
            }
            if !is_absolute_path(path) {
                return invalid(format!("drive {drive} has path {path:?}"));
            }
        }
        Ok(())
    }
}

fn invalid(cause: String) -> Result<(), PlacementError> {
    Err(PlacementError::DocumentInvalid { cause })
}
