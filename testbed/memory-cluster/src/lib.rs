//! A cluster in memory for tests: real drives on simulated disks, nodes that inject faults, and an
//! engine over them.
//!
//! The engine's own tests include these files as a module, so paths here start with `super`.

#![cfg(any(debug_assertions, feature = "testing"))]

mod node;
mod observed;

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use futures::{Stream, stream};
use holdfast_drive_api::Standing::Counting;
use holdfast_jobs::WorkerRunner;
use holdfast_placement::{DriveSlot, Layout, NodeSpec, Pool, SetLayout};
use holdfast_types::{
    BucketEpoch, BucketId, BucketPhase, BucketStamp, ClusterId, ClusterLevel, DriveId, NodeIndex,
    Parity, SetEpoch, SetIndex,
    seam::{Clock, SeededRandom},
};

pub use node::{Fuse, MemoryNode};
pub use observed::MemoryDrive;

use holdfast_engine::{Connect, Engine, EngineConfig, Knobs};
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{Body, BodyDigest, BoxBody},
};

/// A clock that follows tokio's, paused or not, from a fixed date on.
pub struct TokioClock {
    start: tokio::time::Instant,
}

/// 2026-01-01, microseconds since the Unix epoch.
const EPOCH_MICROS: u64 = 1_767_225_600_000_000;

impl Default for TokioClock {
    fn default() -> Self {
        Self { start: tokio::time::Instant::now() }
    }
}

impl Clock for TokioClock {
    fn wall_micros(&self) -> u64 {
        EPOCH_MICROS + self.monotonic_micros()
    }

    fn monotonic_micros(&self) -> u64 {
        // A minute ahead, so that memories begun at zero are complete.
        60_000_000 + self.start.elapsed().as_micros() as u64
    }
}

/// `nodes` nodes of `drives` drives each in one set, and an engine that is part of node 0. Background
/// workers are off; times are those of the product.
///
/// # Panics
/// When `nodes * drives` is not 1 to 16.
#[must_use]
pub fn cluster(nodes: usize, drives: usize) -> (Arc<Engine>, Vec<Arc<MemoryNode>>) {
    cluster_with(nodes, drives, Knobs { background: false, ..Knobs::default() })
}

/// As [`cluster`], with knobs.
///
/// # Panics
/// When `nodes * drives` is not 1 to 16.
#[must_use]
pub fn cluster_with(
    nodes: usize,
    drives: usize,
    knobs: Knobs,
) -> (Arc<Engine>, Vec<Arc<MemoryNode>>) {
    let cluster = Cluster::new(nodes, drives);
    let engine = cluster.engine(Some(NodeIndex(0)), 1, knobs);
    (engine, cluster.nodes)
}

/// The store of an empty cluster at `level`, with one node of four drives and no background work.
/// Must be called within a tokio runtime.
#[must_use]
pub fn memory_store(clock: Arc<dyn Clock>, level: ClusterLevel) -> Arc<dyn ObjectStore> {
    let cluster = Cluster { level, ..Cluster::with_clock(1, 4, 1, clock) };
    let knobs = Knobs { background: false, ..Knobs::default() };
    cluster.engine(Some(NodeIndex(0)), 1, knobs).store.clone()
}

/// Nodes that several engines may share.
pub struct Cluster {
    /// The nodes, in layout order.
    pub nodes: Vec<Arc<MemoryNode>>,
    /// Their layout: one pool.
    pub layout: Arc<Layout>,
    /// Their clock.
    pub clock: Arc<dyn Clock>,
    /// The level that new engines start with.
    pub level: ClusterLevel,
    /// While this is set, every round of background work panics.
    pub workers_panic: Arc<AtomicBool>,
}

impl Cluster {
    /// `nodes` nodes of `drives` drives each in one set.
    ///
    /// # Panics
    /// When `nodes * drives` is not 1 to 16.
    #[must_use]
    pub fn new(nodes: usize, drives: usize) -> Self {
        Self::with_sets(nodes, drives, 1)
    }

    /// `nodes` nodes of `drives` drives each in `sets` sets, which every node has as many drives of.
    ///
    /// # Panics
    /// When the sets do not divide the drives of a node, or have more than 16.
    #[must_use]
    pub fn with_sets(nodes: usize, drives: usize, sets: usize) -> Self {
        Self::with_clock(nodes, drives, sets, Arc::new(TokioClock::default()))
    }

    fn with_clock(nodes: usize, drives: usize, sets: usize, clock: Arc<dyn Clock>) -> Self {
        assert_eq!(drives % sets, 0, "every node has as many drives of each set");
        let per_set = drives / sets;
        let id = |node: usize, at: usize| DriveId(((node + 1) * 100 + at + 1) as u128);
        let path = |at: usize| format!("/mnt/drive{}", at + 1);
        // Hosts vary fastest, as in real layouts.
        let slots = |set: usize| {
            let drives = set * per_set..(set + 1) * per_set;
            drives.flat_map(|at| (0..nodes).map(move |node| (node, at)))
        };
        let slot = |(node, at): (usize, usize)| DriveSlot {
            drive: id(node, at),
            node: NodeIndex(node as u16),
            path: path(at),
            rebuilding: false,
        };
        let set = |index: usize| SetLayout {
            index: SetIndex(index as u16),
            epoch: SetEpoch(1),
            drives: slots(index).map(slot).collect(),
            parity: Parity::DEFAULT,
            accepted_losses: None,
        };
        let specs = (0..nodes).map(|node| NodeSpec::new(format!("http://node{}:9000", node + 1)));
        let pools = vec![Pool::new(1, (0..sets).map(set).collect())];
        Self::with_layout(Layout::new(ClusterId(1), specs.collect(), pools), clock)
    }

    /// The nodes and drives of all pools in `layout`.
    #[must_use]
    pub fn of_layout(layout: &Layout) -> Self {
        Self::with_layout(layout.clone(), Arc::new(TokioClock::default()))
    }

    fn with_layout(layout: Layout, clock: Arc<dyn Clock>) -> Self {
        let memory = |(index, node): (usize, &NodeSpec)| {
            let mut drives = Vec::new();
            for set in layout.sets() {
                for slot in set.drives.iter().filter(|slot| slot.node.get() == index) {
                    let path = slot.path.clone();
                    drives.push(MemoryDrive::new(
                        slot.drive,
                        path,
                        set.parity,
                        Counting,
                        clock.clone(),
                    ));
                }
            }
            Arc::new(MemoryNode::new(node.url.clone(), clock.clone(), drives))
        };
        let nodes = layout.nodes.iter().enumerate().map(memory).collect();
        Self {
            nodes,
            layout: Arc::new(layout),
            clock,
            level: ClusterLevel::NEWEST,
            workers_panic: Arc::default(),
        }
    }

    /// The way to the nodes, also to those that the layout does not have yet.
    #[must_use]
    pub fn connect(&self) -> Arc<Connect> {
        let nodes = self.nodes.clone();
        Arc::new(move |index, _| nodes[index.get()].clone() as _)
    }

    /// Adds `nodes` nodes of one drive each, and returns them as a pool of one set with this index.
    /// The layout stays as it is.
    pub fn add_nodes(&mut self, nodes: usize, index: SetIndex) -> (Vec<NodeSpec>, Pool) {
        let mut specs = Vec::new();
        let mut drives = Vec::new();
        for node in self.nodes.len()..self.nodes.len() + nodes {
            let drive = DriveId((node as u128 + 1) * 100 + 1);
            let path = "/mnt/drive1".to_owned();
            let name = format!("http://node{}:9000", node + 1);
            let memory = MemoryDrive::new(
                drive,
                path.clone(),
                Parity::DEFAULT,
                Counting,
                self.clock.clone(),
            );
            specs.push(NodeSpec::new(name.clone()));
            self.nodes.push(Arc::new(MemoryNode::new(name, self.clock.clone(), vec![memory])));
            drives.push(DriveSlot { drive, node: NodeIndex(node as u16), path, rebuilding: false });
        }
        (
            specs,
            Pool::new(
                0,
                vec![SetLayout {
                    index,
                    epoch: SetEpoch(1),
                    drives,
                    parity: Parity::DEFAULT,
                    accepted_losses: None,
                }],
            ),
        )
    }

    /// An engine of its own over the nodes; engines of one cluster need different seeds.
    #[must_use]
    pub fn engine(&self, local: Option<NodeIndex>, seed: u64, knobs: Knobs) -> Arc<Engine> {
        let panics = self.workers_panic.clone();
        let before_round = move || assert!(!panics.load(Ordering::SeqCst), "injected fault");
        Engine::new(EngineConfig {
            layout: self.layout.clone(),
            nodes: self.nodes[..self.layout.nodes.len()]
                .iter()
                .map(|node| node.clone() as _)
                .collect(),
            connect: self.connect(),
            local,
            clock: self.clock.clone(),
            random: Arc::new(SeededRandom::new(seed)),
            knobs,
            level: self.level,
            runner: WorkerRunner::new(self.clock.clone(), Box::new(before_round)),
        })
    }
}

/// The stamp of a live bucket that no registry knows: for tests below the buckets.
#[must_use]
pub const fn bucket_stamp() -> BucketStamp {
    BucketStamp { id: BucketId(0xb0c4), epoch: BucketEpoch(1), phase: BucketPhase::Live }
}

/// A body of these chunks, its digest a plain hash of its length.
#[must_use]
pub(crate) fn body_of(chunks: Vec<Bytes>) -> BoxBody {
    body_from(stream::iter(chunks.into_iter().map(Ok)))
}

/// A body of these bytes.
#[must_use]
pub fn body(bytes: impl Into<Bytes>) -> BoxBody {
    body_of(vec![bytes.into()])
}

/// A body from a stream.
#[must_use]
pub fn body_from(
    chunks: impl Stream<Item = Result<Bytes, StoreError>> + Send + 'static,
) -> BoxBody {
    Box::pin(TestBody { chunks: Box::pin(chunks), seen: 0 })
}

struct TestBody {
    chunks: std::pin::Pin<Box<dyn Stream<Item = Result<Bytes, StoreError>> + Send>>,
    seen: u64,
}

impl Stream for TestBody {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Self::Item>> {
        let polled = self.chunks.as_mut().poll_next(cx);
        if let std::task::Poll::Ready(Some(Ok(chunk))) = &polled {
            self.seen += chunk.len() as u64;
        }
        polled
    }
}

impl Body for TestBody {
    fn digest(&mut self) -> BodyDigest {
        BodyDigest { etag: format!("{:032x}", self.seen), checksum: None }
    }
}

/// Reproducible bytes that do not compress.
#[must_use]
pub fn pattern(seed: u64, len: usize) -> Bytes {
    use holdfast_types::seam::Random;
    let random = SeededRandom::new(seed);
    let mut bytes = Vec::with_capacity(len + 8);
    while bytes.len() < len {
        bytes.extend_from_slice(&random.next_u64().to_le_bytes());
    }
    bytes.truncate(len);
    bytes.into()
}
