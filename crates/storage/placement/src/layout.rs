//! The layout document, which lists a cluster's pools, sets, drives and nodes, and its encoding.
//! `docs/internals/format/layout.md` describes the format.

use holdfast_types::{
    ClusterId, DriveId, NodeIndex, Parity, Quorum, RegisterKey, SetEpoch, SetIndex,
    codec::CodecError, seam::Random,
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

/// The value of the document's `format` field.
const FORMAT: &str = "holdfast-layout";

/// The format version of the first release. It is written until the layout uses a newer feature.
const VERSION_FIRST: u64 = 2;

/// The version with maps, pool states and changed addresses.
const VERSION_POOLS: u64 = 3;

/// The version with lost sets.
const VERSION_LOSSES: u64 = 4;

/// The version with non-default parities and [`Pool::widens`].
const VERSION_GROWTH: u64 = 5;

/// The version with [`SetLayout::accepted_losses`].
const VERSION_ACCEPTED_LOSSES: u64 = 6;

/// The size limit of a document, which allows 16,384 drives at under 4 KiB each, with their paths.
pub const DOCUMENT_BYTES_MAX: usize = 64 << 20;

/// One *generation* (version) of a cluster's layout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Layout {
    /// The cluster.
    pub cluster: ClusterId,
    /// Starts at 1, and is raised by every change of pools, maps or the registry's set.
    pub generation: u32,
    /// The nodes. A node's index never changes.
    pub nodes: Vec<NodeSpec>,
    /// The pools. A pool's index never changes, even after it is retired.
    pub pools: Vec<Pool>,
    /// The maps from number 2 on. The first map consists of the pools' own weights.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub maps: Vec<PoolMap>,
    /// The set that stores the bucket registry and the cluster's documents.
    #[serde(default = "first_set_index", skip_serializing_if = "is_first_set")]
    pub registry: SetIndex,
    /// The sets that an operator has *abandoned* (declared permanently lost), oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<SetLoss>,
}

/// Sets of one pool that were abandoned together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetLoss {
    /// The sets. No request is sent to them any more.
    pub sets: Vec<SetIndex>,
    /// The map that was added with the loss. It places the keys of the lost sets if their pool has
    /// no other set left.
    pub map: MapId,
    /// Whether other sets have taken over the keys.
    pub is_redirected: bool,
}

/// A node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeSpec {
    /// `http://host:port` or `https://host:port`. The host and port identify the node. The scheme
    /// only records whether the cluster used TLS when the document was written.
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
    /// Its sets, whose number never changes.
    pub sets: Vec<SetLayout>,
    /// The stage of the pool's life: joining, active or retired.
    #[serde(default, skip_serializing_if = "is_default")]
    pub state: PoolState,
    /// The volume argument that it was added with; empty for the cluster's first pools.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub argument: String,
    /// For a retired pool, the number of object versions that were compared with their copies while
    /// the pool was emptied.
    #[serde(default, skip_serializing_if = "is_default")]
    pub compared_versions: u64,
    /// The pool that it was created to replace, on the same disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub widens: Option<usize>,
    /// Whether the pool is retired and empty, and another pool now uses its disks. Nodes delete the
    /// files of such a pool (INV-WIDEN-1).
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_deletable: bool,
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
    /// It is no longer used, and its nodes may be gone.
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
            widens: None,
            is_deletable: false,
        }
    }

    /// The quorums of each of its sets.
    #[must_use]
    pub fn quorum(&self) -> Quorum {
        self.sets[0].quorum()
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
    /// The set's number, counted from 0 across all pools.
    pub index: SetIndex,
    /// Raised by every change of its drives.
    pub epoch: SetEpoch,
    /// From 1 to 16 slots. A drive that replaces another takes its slot.
    pub drives: Vec<DriveSlot>,
    /// The set's parity, which is the same in all sets of a pool and never changes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub parity: Parity,
    /// The stored form of [`Self::losses`]. It is `None` without a loss, and in a membership from
    /// below cluster level 8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepted_losses: Option<u64>,
}

impl SetLayout {
    /// The set's quorums.
    #[must_use]
    pub const fn quorum(&self) -> Quorum {
        Quorum::new(self.drives.len() as u8, self.parity).expect("a checked set has quorums")
    }
}

/// A slot of a set, with the drive that holds it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DriveSlot {
    /// The drive.
    pub drive: DriveId,
    /// The slot's home node. It stays the same if the drive is moved to another node.
    pub node: NodeIndex,
    /// The absolute path of the slot's directory on that node.
    pub path: String,
    /// Whether the drive has taken over the slot, and its rebuild has not finished.
    pub rebuilding: bool,
}

/// The outer object of the document.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct LayoutEnvelope<L> {
    format: String,
    version: u64,
    checksum: String,
    layout: L,
}

/// The fields that every version of the document has, which are read first.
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

    /// The first layout of a new cluster, with generation 1, set epochs of 0 and new drive IDs.
    ///
    /// Each pool's weight is its number of drives, until [`crate::weighted_by_bytes`] is applied.
    /// `local_url` is the URL of a single node whose arguments name no host.
    ///
    /// # Errors
    /// [`PlacementError`] when a pool cannot be divided into sets, only some of the arguments have
    /// ranges, or the layout is invalid, for example because a path is not absolute.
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

    /// Plans the sets of the pool that is appended next, and adds its new nodes to `nodes`.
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
            sets.push(SetLayout {
                index: SetIndex(index as u16),
                epoch: SetEpoch(0),
                drives,
                parity: Parity::DEFAULT,
                accepted_losses: None,
            });
        }
        Ok(sets)
    }

    /// The index of the node with `url`, which is added to `nodes` if it is new.
    fn intern(&mut self, url: &str) -> NodeIndex {
        self.node(url).unwrap_or_else(|| {
            self.nodes.push(NodeSpec::new(url.to_owned()));
            NodeIndex((self.nodes.len() - 1) as u16)
        })
    }

    /// Whether a pool command or a change of address has left a trace in the layout.
    #[must_use]
    pub fn has_pool_history(&self) -> bool {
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

    /// The lowest version that has all fields in use. Readers refuse any other, so it is part of
    /// the format.
    fn version(&self) -> u64 {
        if self.sets().any(|set| set.accepted_losses.is_some()) {
            return VERSION_ACCEPTED_LOSSES;
        }
        let has_chosen_parity = self.sets().any(|set| set.parity != Parity::DEFAULT);
        if has_chosen_parity || self.pools.iter().any(|pool| pool.widens.is_some()) {
            return VERSION_GROWTH;
        }
        if !self.losses.is_empty() {
            return VERSION_LOSSES;
        }
        if self.has_pool_history() { VERSION_POOLS } else { VERSION_FIRST }
    }

    /// Encodes the document as JSON, with its format, version and checksum.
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

    /// Decodes a document and validates it completely, so that other code can rely on the result.
    ///
    /// # Errors
    /// [`PlacementError`] when the document is too large, malformed or inconsistent, has an unknown
    /// version, or fails its checksum.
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
        if !(VERSION_FIRST..=VERSION_ACCEPTED_LOSSES).contains(&head.version) {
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

    /// The XXH3-128 of the layout's compact JSON, which covers every value but no whitespace.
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

    /// The set that stores the registry. This is set 0 only until the registry moves.
    #[must_use]
    pub fn registry_set(&self) -> &SetLayout {
        self.set(self.registry).expect("a checked layout has the registry's set")
    }

    /// The set with this index.
    #[must_use]
    pub fn set(&self, index: SetIndex) -> Option<&SetLayout> {
        self.sets().nth(index.get())
    }

    /// The index of the node with this URL's host and port. The scheme is ignored, so that turning
    /// TLS on or off does not change the cluster.
    #[must_use]
    pub fn node(&self, url: &str) -> Option<NodeIndex> {
        let wanted = authority_of(url);
        let place = self.nodes.iter().position(|node| authority_of(&node.url) == wanted)?;
        Some(NodeIndex(place as u16))
    }

    /// The slot of each of a key's shards: shard `i` is on `set.drives[order[i]]`. An upload and
    /// its parts are placed by their object's key, so all of them have the same order.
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
