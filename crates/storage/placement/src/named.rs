//! Compares the volumes that a node was started with to the cluster's layout. A pool is known by
//! its directories, not by its position among the arguments.
//!
//! A *widening* replaces a pool with a new pool on the same disks, usually with additional volumes.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use holdfast_types::{NodeIndex, drive_path::volume_of};

use crate::{
    endpoint::Endpoint,
    layout::{DriveSlot, Layout, PoolState, SetLayout},
    sets::plan_sets,
    shape::PoolShape,
    volumes::PoolSpec,
};

/// The differences between a node's volumes and the layout.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NamedVolumes {
    /// The pools that the layout does not have.
    pub new_pools: Vec<PoolSpec>,
    /// The volumes of an existing pool together with additional volumes, each with the index of
    /// that pool. The additional volumes wait for a command, because pools cannot be merged.
    pub wider_pools: Vec<(usize, PoolSpec)>,
    /// The retired pools that are still named.
    pub retired_pools: BTreeSet<usize>,
    /// How many drives of the layout are not named.
    pub unnamed_drives: usize,
}

impl NamedVolumes {
    /// Compares `volumes` to `layout`.
    ///
    /// A drive is recognized by the ID that is stored on it, so an unknown directory may be a known
    /// drive at a new path. Unknown directories therefore count as a new pool only if they
    /// outnumber the layout's drives that the volumes do not name.
    #[must_use]
    pub fn compare(volumes: &[PoolSpec], layout: &Layout) -> Self {
        let is_retired = |set: &SetLayout| layout.state_of(set.index) == Some(PoolState::Retired);
        // Retired sets come first, so that a pool that reuses the volumes of a retired pool
        // overwrites the retired pool's entries in `places`.
        let sets = layout.sets().filter(|set| is_retired(set)).chain(layout.unretired_sets());
        let places: HashMap<_, _> =
            sets.flat_map(|set| set.drives.iter().map(move |slot| (home_of(slot), set))).collect();
        let set_of = |endpoint: &Endpoint| {
            places.get(&(layout.node_of(endpoint)?, volume_of(&endpoint.path))).copied()
        };
        let pool_of = |endpoint: &Endpoint| layout.pool_of(set_of(endpoint)?.index);
        let is_retired_pool = |pool: &usize| layout.pools[*pool].state == PoolState::Retired;
        let endpoints = volumes.iter().flat_map(|spec| &spec.endpoints);
        let in_use = endpoints.filter_map(set_of).filter(|set| !is_retired(set)).count();
        let drives = places.values().filter(|set| !is_retired(set)).count();
        let mut named = Self { unnamed_drives: drives.saturating_sub(in_use), ..Self::default() };
        for spec in volumes {
            let pools: BTreeSet<usize> = spec.endpoints.iter().filter_map(pool_of).collect();
            let mut retired = pools.iter().copied().filter(is_retired_pool);
            // The argument of a cancelled widening has the old pool's volumes and more.
            let old =
                retired.find_map(|it| layout.pools[it].widens.filter(|it| pools.contains(it)));
            if let Some(old) = old.filter(|old| !is_retired_pool(old)) {
                named.wider_pools.push((old, spec.clone()));
                continue;
            }
            named.retired_pools.extend(pools.into_iter().filter(is_retired_pool));
            let unknown = spec.endpoints.iter().filter(|endpoint| pool_of(endpoint).is_none());
            let endpoints: Vec<Endpoint> = unknown.cloned().collect();
            if endpoints.len() <= named.unnamed_drives {
                named.unnamed_drives -= endpoints.len();
                continue;
            }
            match spec.endpoints.iter().find_map(pool_of).filter(|_| spec.pattern.is_some()) {
                Some(pool) if is_retired_pool(&pool) => named.new_pools.push(spec.clone()),
                Some(pool) => named.wider_pools.push((pool, spec.clone())),
                None => {
                    let added = PoolSpec { endpoints, pattern: spec.pattern.clone() };
                    match extend_pool(volumes, &added, layout) {
                        Some(wider) => named.wider_pools.push(wider),
                        None => named.new_pools.push(added),
                    }
                }
            }
        }
        named
    }
}

/// The pool that the unknown drives `added` extend, and its drives together with them. A range
/// extends only a cluster of one drive, which has no parity. Of several pools, one that is listed
/// without ranges is preferred, and then the largest.
fn extend_pool(
    volumes: &[PoolSpec],
    added: &PoolSpec,
    layout: &Layout,
) -> Option<(usize, PoolSpec)> {
    let is_only_drive = layout.unretired_sets().flat_map(|set| &set.drives).count() == 1;
    if added.pattern.is_some() && !is_only_drive {
        return None;
    }
    let mut pools = BTreeMap::<usize, (bool, Vec<Endpoint>)>::new();
    for spec in volumes {
        for endpoint in &spec.endpoints {
            if let Some(pool) = layout.pool_at(endpoint) {
                let (is_listed, drives) = pools.entry(pool).or_default();
                *is_listed |= spec.pattern.is_none();
                drives.push(endpoint.clone());
            }
        }
    }
    let (pool, (_, mut endpoints)) =
        pools.into_iter().max_by_key(|(_, (is_listed, drives))| (*is_listed, drives.len()))?;
    endpoints.extend(added.endpoints.iter().cloned());
    Some((pool, PoolSpec { endpoints, pattern: None }))
}

fn home_of(slot: &DriveSlot) -> (NodeIndex, &str) {
    (slot.node, volume_of(&slot.path))
}

/// The warnings about a node's volumes that an operator has to act on.
#[must_use]
pub fn volume_warnings(volumes: &[PoolSpec], layout: &Layout) -> Vec<String> {
    let compared = NamedVolumes::compare(volumes, layout);
    let wider = compared.wider_pools.iter().map(|(pool, spec)| wider_warning(layout, *pool, spec));
    let endpoints = volumes.iter().flat_map(|spec| &spec.endpoints);
    let named: BTreeSet<_> =
        endpoints.map(|it| (layout.node_of(it), volume_of(&it.path))).collect();
    let is_named = |slot: &DriveSlot| named.contains(&(Some(slot.node), volume_of(&slot.path)));
    let warning = |index: usize| {
        let pool = &layout.pools[index];
        let is_partial = pool.slots().any(is_named) && !pool.slots().all(is_named);
        if pool.widens.is_none() || !is_partial || compared.unnamed_drives == 0 {
            return host_warning(volumes, layout, index);
        }
        // A widening that is in progress may still be cancelled.
        layout.disk_partner(index).is_none().then(|| {
            format!(
                "this node's volumes leave out drives that were added to pool {index}; replace \
                 the pool's argument with {} on all nodes, and restart them one at a time",
                pool.argument
            )
        })
    };
    let is_in_use = |pool: &usize| layout.pools[*pool].state != PoolState::Retired;
    wider.chain((0..layout.pools.len()).filter(is_in_use).filter_map(warning)).collect()
}

/// The warning about the drives that `wider` adds to `pool`, with the commands that use them.
fn wider_warning(layout: &Layout, pool: usize, wider: &PoolSpec) -> String {
    let command = |name: &str, spec: &PoolSpec, options: &str| {
        let quote = |argument: &String| format!("'{}'", argument.replace('\'', r"'\''"));
        let arguments: Vec<String> = spec.arguments().iter().map(quote).collect();
        format!("`adminctl pool {name} {}{options}`", arguments.join(" "))
    };
    let old = PoolShape::of_pool(layout, pool);
    let has_default = |shape: &PoolShape| shape.tolerance.parity == shape.default_parity();
    let size = |spec: &PoolSpec| {
        let nodes = spec.by_node().len().max(1);
        (nodes, spec.endpoints.len() / nodes)
    };
    let (nodes, drives) = size(wider);
    let widen = match plan_sets(wider).map(|_| old.step_to(nodes, drives)) {
        Ok(Some(new)) => {
            let parity = match has_default(&old) && has_default(&new) {
                true => String::new(),
                false => format!(" --parity {}", new.tolerance.parity),
            };
            format!("add them with {}", command("widen", wider, &parity))
        }
        Ok(None) if old.tolerance.parity == 0 => {
            format!("make them a mirror with {}", command("widen", wider, ""))
        }
        Ok(None) => format!(
            "they add no space, or the pool would survive too few failures, so add more drives, \
             accept that with {}",
            command("widen", wider, " --force")
        ),
        Err(error) => format!("to widen the pool, {}", error.cure()),
    };
    let added = wider.endpoints.iter().filter(|endpoint| layout.pool_at(endpoint).is_none());
    let added = PoolSpec { endpoints: added.cloned().collect(), pattern: None };
    let (nodes, drives) = size(&added);
    let is_as_safe = |new: &PoolShape| {
        new.tolerance.parity >= old.tolerance.parity.max(1)
            && new.tolerance.nodes >= old.tolerance.nodes
    };
    let is_pool = wider.pattern.is_none()
        && drives > 0
        && plan_sets(&added).is_ok()
        && PoolShape::with_each_parity(nodes, drives)
            .is_ok_and(|shapes| shapes.iter().any(|it| has_default(it) && is_as_safe(it)));
    let other = match is_pool && (old.tolerance.parity > 0 || plan_sets(wider).is_err()) {
        true => format!("make them a separate pool with {}", command("add", &added, "")),
        false => "restore the pool's argument".to_owned(),
    };
    format!(
        "this node's volumes add drives to pool {pool}, which are not in use; {widen}, or {other}"
    )
}

/// A warning if the volumes name some hosts of a pool, but not all.
fn host_warning(volumes: &[PoolSpec], layout: &Layout, pool: usize) -> Option<String> {
    let drives = volumes.iter().flat_map(|spec| &spec.endpoints);
    let urls: BTreeSet<&str> = drives.filter_map(|drive| drive.node.as_deref()).collect();
    let named: BTreeSet<_> = urls.iter().filter_map(|url| layout.node(url)).collect();
    // An unknown host may be the old address of a node that has moved.
    let has_unknown = named.len() < urls.len();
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
}
