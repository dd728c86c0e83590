//! The layout document: which pools, sets, drives and nodes a cluster has. Its bytes are described in
//! `docs/internals/format/layout.md`.

use holdfast_types::{
    ClusterId, DriveId, NodeIndex, RegisterKey, SetEpoch, SetIndex, codec::CodecError, seam::Random,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    endpoint::authority_of,
    error::PlacementError,
    hash::KeyHash,
    sets::plan_sets,
    volumes::{PoolSpec, check_notation},
};

mod changes;
mod check;
mod maps;
mod membership;

use check::check_layout;
pub use maps::{MapId, MapReason, PoolMap};

/// What the document says it is.
const FORMAT: &str = "holdfast-layout";

/// The version written while the layout uses nothing that the first release lacks.
const VERSION_FIRST: u64 = 2;

/// The version with maps, pool states and changed addresses.
const VERSION_POOLS: u64 = 3;

/// The version with lost sets.
const VERSION_LOSSES: u64 = 4;

/// Bytes of a document at most: 16,384 drives at under 4 KiB each, path included.
pub const DOCUMENT_BYTES_MAX: usize = 64 << 20;

/// A cluster's layout under one generation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Layout {
    /// The cluster.
    pub cluster: ClusterId,
    /// Raised by every change of pools, maps or the registry's set. From 1.
    pub generation: u32,
    /// Nodes; a node keeps its place for ever.
    pub nodes: Vec<NodeSpec>,
    /// Pools; a pool keeps its place for ever, also when it is retired.
    pub pools: Vec<Pool>,
    /// The maps after the first one, which the pools' own weights make up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub maps: Vec<PoolMap>,
    /// The set that stores the bucket registry and the cluster's documents.
    #[serde(default = "first_set_index", skip_serializing_if = "is_first_set")]
    pub registry: SetIndex,
    /// The sets that were abandoned, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<SetLoss>,
}

/// Sets of one pool that were abandoned together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetLoss {
    /// The sets. No request is sent to them any more.
    pub sets: Vec<SetIndex>,
    /// The map that was added with the loss. It places the sets' keys if their pool has none left.
    pub map: MapId,
    /// Whether other sets have taken over the keys.
    pub is_redirected: bool,
}

/// A node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeSpec {
    /// `http://host:port` or `https://host:port`. Host and port make it that node; the scheme says how
    /// the cluster spoke when the document was written.
    pub url: String,
    /// Raised by every change of its address.
    #[serde(default, skip_serializing_if = "is_default")]
    pub epoch: u32,
}

impl NodeSpec {
    /// A node at its first address.
    #[must_use]
    pub const fn new(url: String) -> Self {
        Self { url, epoch: 0 }
    }
}

/// A pool: sets that share one weight.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pool {
    /// Its weight in the first map; 0 for a pool that was added later.
    pub weight: u64,
    /// Its sets, never more or fewer than the pool was made with.
    pub sets: Vec<SetLayout>,
    /// Whether it is in service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub state: PoolState,
    /// The volume argument that it was added with; empty for the cluster's first pools.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub argument: String,
    /// For a retired pool, the versions that were compared while it was emptied.
    #[serde(default, skip_serializing_if = "is_default")]
    pub compared_versions: u64,
}

/// The stages of a pool's life.
///
/// ```text
/// Joining --> Active --> Retired
///    `---------------------^
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PoolState {
    /// Its drives are being formatted. No map gives it a weight.
    Joining,
    /// In service.
    #[default]
    Active,
    /// It stores nothing, and its nodes may be gone.
    Retired,
}

impl Pool {
    /// An active pool with this weight in the first map.
    #[must_use]
    pub const fn new(weight: u64, sets: Vec<SetLayout>) -> Self {
        Self {
            weight,
            sets,
            state: PoolState::Active,
            argument: String::new(),
            compared_versions: 0,
        }
    }

    /// The slots of all its sets.
    pub fn slots(&self) -> impl Iterator<Item = &DriveSlot> {
        self.sets.iter().flat_map(|set| &set.drives)
    }
}

/// An erasure set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetLayout {
    /// Counted over all pools.
    pub index: SetIndex,
    /// Raised by every change of its drives.
    pub epoch: SetEpoch,
    /// 1 to 16; a drive that replaces another takes its slot.
    pub drives: Vec<DriveSlot>,
}

/// A drive's place in a set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DriveSlot {
    /// The drive.
    pub drive: DriveId,
    /// The node it is on.
    pub node: NodeIndex,
    /// Its folder there, absolute.
    pub path: String,
    /// Whether it took the slot over and does not hold yet what it should.
    pub rebuilding: bool,
}

/// The document around a layout.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct LayoutEnvelope<L> {
    format: String,
    version: u64,
    checksum: String,
    layout: L,
}

/// What every version of the document has, read first.
#[derive(Deserialize)]
struct LayoutHeader {
    format: String,
    version: u64,
}

impl Layout {
    /// A layout of generation 1 with only the first map.
    #[must_use]
    pub const fn new(cluster: ClusterId, nodes: Vec<NodeSpec>, pools: Vec<Pool>) -> Self {
        let registry = first_set_index();
        Self {
            cluster,
            generation: 1,
            nodes,
            pools,
            maps: Vec::new(),
            registry,
            losses: Vec::new(),
        }
    }

    /// The first layout of a cluster that is formatted now: generation 1, set epochs 0, fresh drive
    /// ids, each pool's weight its number of drives until [`crate::weighted_by_bytes`] is applied.
    /// `local_url` is the node's own URL, for a single
    /// node whose arguments name no host.
    ///
    /// # Errors
    /// [`PlacementError`] when a pool cannot be cut into sets or a path is not absolute.
    pub fn plan(
        cluster: ClusterId,
        pools: &[PoolSpec],
        local_url: &str,
        random: &dyn Random,
    ) -> Result<Self, PlacementError> {
        check_notation(pools)?;
        let mut layout = Self::new(cluster, Vec::new(), Vec::new());
        for spec in pools {
            let sets = layout.plan_next_sets(spec, local_url, random)?;
            layout.pools.push(Pool::new(spec.endpoints.len() as u64, sets));
        }
        check_layout(&layout)?;
        Ok(layout)
    }

    /// The sets of a pool that is appended next. Its new nodes join the list.
    fn plan_next_sets(
        &mut self,
        spec: &PoolSpec,
        local_url: &str,
        random: &dyn Random,
    ) -> Result<Vec<SetLayout>, PlacementError> {
        let mut sets = Vec::new();
        for (index, endpoints) in (self.sets().count()..).zip(plan_sets(spec)?) {
            let slot = |endpoint: crate::Endpoint| DriveSlot {
                drive: DriveId::draw(random),
                node: self.intern(endpoint.node.as_deref().unwrap_or(local_url)),
                path: endpoint.path,
                rebuilding: false,
            };
            let drives = endpoints.into_iter().map(slot).collect();
            sets.push(SetLayout { index: SetIndex(index as u16), epoch: SetEpoch(0), drives });
        }
        Ok(sets)
    }

    /// The index of the node with `url`, which joins the list when it is new.
    fn intern(&mut self, url: &str) -> NodeIndex {
        self.node(url).unwrap_or_else(|| {
            self.nodes.push(NodeSpec::new(url.to_owned()));
            NodeIndex((self.nodes.len() - 1) as u16)
        })
    }

    /// Whether the layout uses anything that needs the cluster level of pools.
    #[must_use]
    pub fn needs_pool_level(&self) -> bool {
        let is_changed = |pool: &Pool| {
            pool.state != PoolState::Active
                || !pool.argument.is_empty()
                || pool.compared_versions > 0
        };
        !self.maps.is_empty()
            || !is_first_set(&self.registry)
            || self.nodes.iter().any(|node| node.epoch > 0)
            || self.pools.iter().any(is_changed)
    }

    fn version(&self) -> u64 {
        if !self.losses.is_empty() {
            return VERSION_LOSSES;
        }
        if self.needs_pool_level() { VERSION_POOLS } else { VERSION_FIRST }
    }

    /// The document: JSON with format, version and checksum.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let document = LayoutEnvelope {
            format: FORMAT.to_owned(),
            version: self.version(),
            checksum: self.checksum(),
            layout: self,
        };
        let mut bytes = serde_json::to_vec_pretty(&document)
            .expect("numbers, strings and lists always serialize");
        bytes.push(b'\n');
        bytes
    }

    /// Reads a document and checks all of it: what this returns can be worked with.
    ///
    /// # Errors
    /// [`PlacementError`] when the bytes are not a document, of an unknown version, were changed, or
    /// contradict themselves.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, PlacementError> {
        let syntax = |cause: String| PlacementError::DocumentSyntax { cause };
        if bytes.len() > DOCUMENT_BYTES_MAX {
            return Err(syntax(format!("longer than {DOCUMENT_BYTES_MAX} bytes")));
        }
        let head: LayoutHeader =
            serde_json::from_slice(bytes).map_err(|error| syntax(error.to_string()))?;
        if head.format != FORMAT {
            return Err(syntax(format!("format is not {FORMAT}")));
        }
        if !(VERSION_FIRST..=VERSION_LOSSES).contains(&head.version) {
            return Err(PlacementError::DocumentVersion { found: head.version });
        }
        let document: LayoutEnvelope<Self> =
            serde_json::from_slice(bytes).map_err(|error| syntax(error.to_string()))?;
        if document.checksum != document.layout.checksum() {
            return Err(PlacementError::DocumentChecksum);
        }
        if document.version != document.layout.version() {
            return Err(syntax(format!("its fields are not those of version {}", head.version)));
        }
        check_layout(&document.layout)?;
        Ok(document.layout)
    }

    /// XXH3-128 of the layout's compact JSON: spacing does not count, every value does.
    fn checksum(&self) -> String {
        let compact =
            serde_json::to_vec(self).expect("numbers, strings and lists always serialize");
        format!("{:032x}", xxh3_128(&compact))
    }

    /// All sets, in the order of their index.
    pub fn sets(&self) -> impl Iterator<Item = &SetLayout> {
        self.pools.iter().flat_map(|pool| &pool.sets)
    }

    /// The sets of the active pools, without the lost ones.
    pub fn active_sets(&self) -> impl Iterator<Item = &SetLayout> {
        let active = self.pools.iter().filter(|pool| pool.state == PoolState::Active);
        active.flat_map(|pool| &pool.sets).filter(|set| !self.is_lost(set.index))
    }

    /// The sets of the joining and active pools, without the lost ones.
    pub fn unretired_sets(&self) -> impl Iterator<Item = &SetLayout> {
        self.unretired_pools().flat_map(|pool| &pool.sets).filter(|set| !self.is_lost(set.index))
    }

    /// The sets of a pool that are not lost.
    pub fn remaining_sets(&self, pool: usize) -> impl Iterator<Item = &SetLayout> {
        self.pools[pool].sets.iter().filter(|set| !self.is_lost(set.index))
    }

    /// Whether a set was abandoned.
    #[must_use]
    pub fn is_lost(&self, set: SetIndex) -> bool {
        self.losses.iter().any(|loss| loss.sets.contains(&set))
    }

    /// The pools that are joining or active.
    pub fn unretired_pools(&self) -> impl Iterator<Item = &Pool> {
        self.pools.iter().filter(|pool| pool.state != PoolState::Retired)
    }

    /// The index of the pool that a set belongs to.
    #[must_use]
    pub fn pool_of(&self, set: SetIndex) -> Option<usize> {
        self.pools.iter().position(|pool| pool.sets.last().is_some_and(|last| set <= last.index))
    }

    /// The state of the pool that a set belongs to. A lost set counts as retired.
    #[must_use]
    pub fn state_of(&self, set: SetIndex) -> Option<PoolState> {
        let state = self.pools[self.pool_of(set)?].state;
        Some(if self.is_lost(set) { PoolState::Retired } else { state })
    }

    /// The set of the registries.
    #[must_use]
    pub fn first_set(&self) -> &SetLayout {
        self.set(self.registry).expect("a checked layout has the registry's set")
    }

    /// The set with this index.
    #[must_use]
    pub fn set(&self, index: SetIndex) -> Option<&SetLayout> {
        self.sets().nth(index.get())
    }

    /// The index of the node with this URL's host and port: a cluster that is started with TLS, or
    /// without, stays the same cluster.
    #[must_use]
    pub fn node(&self, url: &str) -> Option<NodeIndex> {
        let wanted = authority_of(url);
        let place = self.nodes.iter().position(|node| authority_of(&node.url) == wanted)?;
        Some(NodeIndex(place as u16))
    }

    /// Where a key's shards live: shard `i` on `set.drives[order[i]]`. Depends on bucket and placing
    /// name only, so an object, its uploads and their parts share it.
    ///
    /// # Errors
    /// [`CodecError`] when the name of an upload or part is malformed.
    pub fn order(&self, set: &SetLayout, key: &RegisterKey) -> Result<Vec<usize>, CodecError> {
        Ok(self.hash(key)?.order(set.drives.len()))
    }

    fn hash(&self, key: &RegisterKey) -> Result<KeyHash, CodecError> {
        Ok(KeyHash::new(self.cluster, key.bucket, &key.placing_name()?))
    }
}

const fn first_set_index() -> SetIndex {
    SetIndex(0)
}

fn is_first_set(set: &SetIndex) -> bool {
    *set == first_set_index()
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
