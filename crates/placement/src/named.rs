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
        let pools = layout.pools.iter().enumerate();
        let places: HashMap<_, _> = pools
            .flat_map(|(index, pool)| pool.slots().map(move |slot| (slot, index)))
            .map(|(slot, index)| ((slot.node, slot.path.as_str()), index))
            .collect();
        let pool_of = |endpoint: &Endpoint| {
            places.get(&(layout.node_of(endpoint)?, endpoint.path.as_str())).copied()
        };
        let known = volumes.iter().flat_map(|spec| &spec.endpoints).filter_map(pool_of);
        let (retired, in_use): (Vec<usize>, Vec<usize>) =
            known.partition(|pool| layout.pools[*pool].state == PoolState::Retired);
        let drives: usize = layout.unretired_pools().map(|pool| pool.slots().count()).sum();
        let mut named = Self {
            new_pools: Vec::new(),
            retired_pools: retired.into_iter().collect(),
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
