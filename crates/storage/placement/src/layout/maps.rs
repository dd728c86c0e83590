//! Maps, which are numbered lists of pool weights, and the lookup of a key's set in a map.

use std::{collections::BTreeSet, fmt};

use holdfast_types::{BucketId, Keyspace, RegisterKey, SetIndex, codec::CodecError};
use serde::{Deserialize, Serialize};

use super::{Layout, SetLayout, SetLoss, is_default, membership::set_of_document};
use crate::hash::KeyHash;

/// The number of a map, from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MapId(pub u32);

impl MapId {
    /// The weights that the cluster was formatted with.
    pub const FIRST: Self = Self(1);
}

impl Default for MapId {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for MapId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The weights of the pools. A map never changes once it is in the layout.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PoolMap {
    /// The weight of each pool. Pools that were added after this map are not listed.
    pub weights: Vec<u64>,
    /// The command that created it.
    pub reason: MapReason,
    /// The pools that are retired when all keys are placed by this map.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retiring: Vec<usize>,
    /// Whether an operator chose the weights, which turns automatic rebalancing off.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_manual: bool,
    /// The estimate of the object bytes to move, when the map was created.
    #[serde(default, skip_serializing_if = "is_default")]
    pub planned_bytes: u64,
}

/// The command that created a map.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MapReason {
    /// A pool was added.
    Add,
    /// A pool is replaced by another on the same disks.
    Widen,
    /// A pool is emptied.
    Decommission,
    /// Only the weights changed.
    #[default]
    Rebalance,
    /// An earlier command was undone.
    Cancel,
    /// Sets were declared lost.
    Abandon,
}

impl MapReason {
    /// The name of the command.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Add => "add",
            Self::Widen => "widen",
            Self::Decommission => "decommission",
            Self::Rebalance => "rebalance",
            Self::Cancel => "cancel",
            Self::Abandon => "abandon",
        }
    }
}

impl PoolMap {
    /// A map that only sets weights.
    #[must_use]
    pub fn new(weights: Vec<u64>) -> Self {
        Self { weights, ..Self::default() }
    }

    /// The weight of a pool.
    #[must_use]
    pub fn weight(&self, pool: usize) -> u64 {
        self.weights.get(pool).copied().unwrap_or_default()
    }

    /// A pool's share of the keys, from 0 to 1.
    #[must_use]
    pub fn share(&self, pool: usize) -> f64 {
        let total: f64 = self.weights.iter().map(|weight| *weight as f64).sum();
        self.weight(pool) as f64 / total.max(1.0)
    }
}

impl Layout {
    /// The number of the newest map, towards which all keys move.
    #[must_use]
    pub fn goal(&self) -> MapId {
        MapId(self.maps.len() as u32 + 1)
    }

    /// The newest map.
    #[must_use]
    pub fn goal_map(&self) -> PoolMap {
        self.map(self.goal()).expect("the goal is one of the maps")
    }

    /// A map with a weight for every pool; `None` if this layout is older than the map.
    #[must_use]
    pub fn map(&self, id: MapId) -> Option<PoolMap> {
        let mut map = match id {
            MapId::FIRST => PoolMap::new(self.pools.iter().map(|pool| pool.weight).collect()),
            _ => self.later_map(id)?.clone(),
        };
        map.weights.resize(self.pools.len(), 0);
        Some(map)
    }

    /// The weight of every pool in a map; `None` for an unknown map.
    #[must_use]
    pub fn weights(&self, map: MapId) -> Option<Vec<u64>> {
        Some(self.map(map)?.weights)
    }

    /// The sets that a map places keys in; `None` for an unknown map.
    #[must_use]
    pub fn sets_in(&self, map: MapId) -> Option<Vec<SetIndex>> {
        let of_map = |map| {
            let pools = self.pools.iter().zip(self.weights(map)?).filter(|(_, weight)| *weight > 0);
            Some(pools.flat_map(|(pool, _)| &pool.sets).map(|set| set.index))
        };
        let mut sets: BTreeSet<SetIndex> = of_map(map)?.collect();
        let losses = self.redirected_losses();
        for (at, loss) in losses.iter().enumerate() {
            let set = loss.sets[0];
            if sets.contains(&set) && self.siblings(set, &losses[..=at]).next().is_none() {
                sets.extend(of_map(loss.map)?);
            }
        }
        Some(sets.into_iter().filter(|set| survives(*set, losses)).collect())
    }

    /// The share of the keys, from 0 to 1, that a map places in these sets. It is estimated from a
    /// sample, and is 0 only if the map places no key there.
    #[must_use]
    pub fn share_of_sets(&self, map: MapId, sets: &[SetIndex]) -> f64 {
        const SAMPLES: u32 = 10_000;
        if !self.sets_in(map).is_some_and(|used| used.iter().any(|set| sets.contains(set))) {
            return 0.0;
        }
        let set_of = |key: u32| self.set_for_name(map, BucketId::NIL, &key.to_be_bytes());
        let hits = (0..SAMPLES).filter_map(set_of).filter(|set| sets.contains(set)).count();
        hits.max(1) as f64 / f64::from(SAMPLES)
    }

    /// The set of a key in the first map.
    ///
    /// # Errors
    /// [`CodecError`] when the name of an upload or part is malformed.
    pub fn set_of(&self, key: &RegisterKey) -> Result<&SetLayout, CodecError> {
        Ok(self.set_in(MapId::FIRST, key)?.expect("every layout has the first map"))
    }

    /// The set of a key in a map, or `None` for an unknown map. Weighted rendezvous hashing selects
    /// the pool, and a hash of the bucket ID and the object's key selects the set within it.
    ///
    /// In every map, bucket records and cluster documents are in the registry's set, except that a
    /// set's membership is in that set itself.
    ///
    /// # Errors
    /// [`CodecError`] when the name of an upload or part is malformed.
    pub fn set_in(&self, map: MapId, key: &RegisterKey) -> Result<Option<&SetLayout>, CodecError> {
        if matches!(key.space, Keyspace::Bucket | Keyspace::Document) {
            let named = set_of_document(key).and_then(|set| self.set(set));
            return Ok(Some(named.unwrap_or_else(|| self.registry_set())));
        }
        Ok(self.set_of_hash(map, &self.hash(key)?))
    }

    /// The set of an object key in a map; `None` for an unknown map.
    #[must_use]
    pub fn set_for_name(&self, map: MapId, bucket: BucketId, name: &[u8]) -> Option<SetIndex> {
        Some(self.set_of_hash(map, &KeyHash::new(self.cluster, bucket, name))?.index)
    }

    fn set_of_hash(&self, map: MapId, hash: &KeyHash) -> Option<&SetLayout> {
        self.set_after(self.redirected_losses(), map, hash)
    }

    /// The set of a key after the sets in `losses` were declared lost. The keys of a lost set are
    /// spread over the other sets of its pool, or over the other pools if its pool has no set left.
    /// No other key changes its set (INV-LOSS-1).
    fn set_after(&self, losses: &[SetLoss], map: MapId, hash: &KeyHash) -> Option<&SetLayout> {
        let mut set = self.original_set(map, hash)?;
        for (at, loss) in losses.iter().enumerate() {
            let index = set.index;
            if loss.sets.contains(&index) {
                let siblings = || self.siblings(index, &losses[..=at]);
                set = match siblings().count() {
                    0 => self.set_after(&losses[..at], loss.map, hash)?,
                    count => siblings().nth(hash.replacement(index.0, count))?,
                };
            }
        }
        Some(set)
    }

    /// The sets in the pool of `set` that are left after these losses.
    fn siblings<'a>(
        &'a self,
        set: SetIndex,
        losses: &[SetLoss],
    ) -> impl Iterator<Item = &'a SetLayout> {
        let pool = self.pool_of(set).expect("the lost sets of a checked layout exist");
        self.pools[pool].sets.iter().filter(move |set| survives(set.index, losses))
    }

    fn redirected_losses(&self) -> &[SetLoss] {
        &self.losses[..self.losses.partition_point(|loss| loss.is_redirected)]
    }

    fn original_set(&self, map: MapId, hash: &KeyHash) -> Option<&SetLayout> {
        let pool = match map {
            MapId::FIRST => hash.pool(self.pools.iter().map(|pool| pool.weight)),
            _ => hash.pool(self.later_map(map)?.weights.iter().copied()),
        };
        let pool = pool.expect("every map of a checked layout has a weight");
        let sets = &self.pools[pool].sets;
        Some(&sets[hash.set(pool as u16, sets.len())])
    }

    fn later_map(&self, id: MapId) -> Option<&PoolMap> {
        self.maps.get((id.0 as usize).checked_sub(2)?)
    }
}

fn survives(set: SetIndex, losses: &[SetLoss]) -> bool {
    !losses.iter().any(|loss| loss.sets.contains(&set))
}
