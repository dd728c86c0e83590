//! Compares the volumes that a node was started with to the cluster's layout. A pool is known by
//! its directories, not by its position among the arguments.

use std::collections::{BTreeSet, HashMap};

use crate::{
    endpoint::Endpoint,
    error::PlacementError,
    layout::{Layout, PoolState},
    volumes::PoolSpec,
};

/// The differences between a node's volumes and the layout.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NamedVolumes {
    /// The pools that the layout does not have.
    pub new_pools: Vec<PoolSpec>,
    /// The retired pools that are still named.
    pub retired_pools: BTreeSet<usize>,
    /// How many drives of the layout are not named.
    pub unnamed_drives: usize,
}

impl NamedVolumes {
    /// Compares `volumes` to `layout`.
    ///
    /// Drives are known by their identity, so their directories may have been renamed. Unknown
    /// directories therefore count as a new pool only if they cannot stand for unnamed drives.
    ///
    /// # Errors
    /// [`PlacementError::Widened`] for a range that names a pool's drives and more.
    pub fn compare(volumes: &[PoolSpec], layout: &Layout) -> Result<Self, PlacementError> {
        // A later pool that reuses the directories of a retired one replaces its entries.
        let places: HashMap<_, _> = layout
            .sets()
            .flat_map(|set| set.drives.iter().map(move |slot| (slot, set.index)))
            .map(|(slot, index)| ((slot.node, slot.path.as_str()), index))
            .collect();
        let set_of = |endpoint: &Endpoint| {
            places.get(&(layout.node_of(endpoint)?, endpoint.path.as_str())).copied()
        };
        let pool_of = |endpoint: &Endpoint| layout.pool_of(set_of(endpoint)?);
        let known = volumes.iter().flat_map(|spec| &spec.endpoints).filter_map(set_of);
        let (retired, in_use): (Vec<_>, Vec<_>) =
            known.partition(|set| layout.state_of(*set) == Some(PoolState::Retired));
        let retired = retired.into_iter().filter_map(|set| layout.pool_of(set));
        let is_retired = |pool: &usize| layout.pools[*pool].state == PoolState::Retired;
        let drives: usize = layout.unretired_sets().map(|set| set.drives.len()).sum();
        let mut named = Self {
            new_pools: Vec::new(),
            retired_pools: retired.filter(is_retired).collect(),
            unnamed_drives: drives.saturating_sub(in_use.len()),
        };
        for spec in volumes {
            let unknown = spec.endpoints.iter().filter(|endpoint| pool_of(endpoint).is_none());
            let endpoints: Vec<Endpoint> = unknown.cloned().collect();
            if endpoints.len() <= named.unnamed_drives {
                named.unnamed_drives -= endpoints.len();
                continue;
            }
            if let (Some(argument), Some(pool)) =
                (&spec.pattern, spec.endpoints.iter().find_map(pool_of))
            {
                if layout.pools[pool].state == PoolState::Retired {
                    named.new_pools.push(spec.clone());
                    continue;
                }
                return Err(PlacementError::Widened { argument: argument.clone(), pool });
            }
            named.new_pools.push(PoolSpec { endpoints, pattern: spec.pattern.clone() });
        }
        Ok(named)
    }
}

/// A warning for each pool of which the volumes name some hosts, but not all.
#[must_use]
pub fn host_warnings(volumes: &[PoolSpec], layout: &Layout) -> Vec<String> {
    let drives = volumes.iter().flat_map(|spec| &spec.endpoints);
    let urls: BTreeSet<&str> = drives.filter_map(|drive| drive.node.as_deref()).collect();
    let named: BTreeSet<_> = urls.iter().filter_map(|url| layout.node(url)).collect();
    // An unknown host may be the old address of a node that has moved.
    let has_unknown = named.len() < urls.len();
    let warning = |pool: usize| {
        let slots = layout.remaining_sets(pool).flat_map(|set| &set.drives);
        let hosts: BTreeSet<_> = slots.map(|slot| slot.node).collect();
        let missing = hosts.difference(&named).map(|node| &layout.nodes[node.get()]);
        let missing = missing.filter(|node| node.epoch == 0 || !has_unknown);
        let missing: Vec<&str> = missing.map(|node| node.url.as_str()).collect();
        (!missing.is_empty() && !hosts.is_disjoint(&named)).then(|| {
            format!(
                "this node's volumes name {} of the {} hosts of pool {pool}, and leave out {}; \
                 restart it with the same volumes as the other nodes",
                hosts.len() - missing.len(),
                hosts.len(),
                missing.join(", ")
            )
        })
    };
    let is_in_use = |pool: &usize| layout.pools[*pool].state != PoolState::Retired;
    (0..layout.pools.len()).filter(is_in_use).filter_map(warning).collect()
}
