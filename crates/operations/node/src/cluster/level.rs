//! Raises the cluster level, and keeps this process up to date with it.
//!
//! A node's *mark* is the level that it writes to its drives. The node refuses peers that do not
//! support that level ([`super::node_level`]). A raise has three steps:
//!
//! 1. Every node reports its build and its connected peers. Nothing has changed yet.
//! 2. Every node marks its open drives and refuses older peers. There is no way back from here.
//! 3. The level is stored in the registry, which enables the level's features.
//!
//! After a crash between steps 2 and 3, a node whose mark is above the stored level repeats the
//! raise. A new cluster reaches the newest level that way, too.
//!
//! A cluster below the floor needs no command, because the last release supports the floor too. The
//! first process of this release takes steps 1 and 2 with the nodes that it reaches, before it
//! opens a drive or serves a request. That needs no quorum. Step 3 follows once there is one.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use holdfast_drive_api::node::Node as _;
use holdfast_engine::Engine;
use holdfast_engine_api::StoreError;
use holdfast_fabric::{Host, PeerList, RemoteNode};
use holdfast_macros::dyn_async;
use holdfast_proto::{RELEASE_MIN, v1, value};
use holdfast_services::control::LevelControl;
use holdfast_types::{ClusterId, ClusterLevel, SharedLevel, seam::Clock, view::LevelView};

use super::wait_logger::WaitLogger;

/// The stored level is read this often while it is below the newest.
const READ_EVERY: Duration = Duration::from_secs(2);

/// A node has this long to report its level.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// The most attempts to store the level. The nodes of a new cluster store it at the same time, and
/// may conflict.
const STORE_TRIES: u32 = 3;

/// The most attempts to raise the level during startup. A node that stays unreachable must not keep
/// the others from serving.
const STARTUP_TRIES: u32 = 6;

/// The pause between those attempts, which is longer than a link waits before it reconnects.
const STARTUP_PAUSE: Duration = Duration::from_millis(500);

/// A node's reply, or a sentence that names the node and the problem.
type LevelResult = Result<v1::LevelReply, String>;

/// A node with drives, as this process reaches it.
enum LevelNode {
    /// This process, and its URL.
    Me(Arc<Host>, String),
    Peer(Arc<RemoteNode>),
}

impl LevelNode {
    fn name(&self) -> &str {
        match self {
            Self::Me(_, url) => url,
            Self::Peer(peer) => peer.name(),
        }
    }

    async fn call(&self, request: v1::LevelRequest) -> LevelResult {
        let name = self.name();
        let reply = match self {
            Self::Me(host, _) => host.level(request).await,
            Self::Peer(peer) => match peer.peer().await {
                Ok(_) => peer.level(request).await,
                Err(_) => return Err(is_unreachable(name)),
            },
        };
        reply.map_err(|error| format!("{name}: {error}"))
    }
}

fn is_older(name: &str) -> String {
    format!("{name} runs an older release; upgrade it")
}

fn is_unreachable(name: &str) -> String {
    format!(
        "{name} is unreachable, so its release is unknown; start it with the new release or, if \
         its pool is gone for good, give up its objects with `adminctl pool abandon`"
    )
}

/// All nodes that have drives.
pub struct LevelNodes {
    /// This process and its URL, unless it has no drives.
    pub me: Option<(Arc<Host>, String)>,
    /// The other nodes.
    pub others: PeerList,
}

impl LevelNodes {
    fn all(&self) -> Vec<LevelNode> {
        let me = self.me.clone().map(|(host, url)| LevelNode::Me(host, url));
        me.into_iter().chain(self.others.now().into_iter().map(LevelNode::Peer)).collect()
    }

    /// Raises the mark of a starting process to the highest mark of a node, and at least to the
    /// floor. While the cluster is below the floor, this waits until no process of a release
    /// without the floor is left, because the mark would lock that process out. `of_drives` is the
    /// highest mark on this process's own drives.
    #[dyn_async]
    pub async fn learn_mark(
        &self,
        mark: &SharedLevel,
        of_drives: ClusterLevel,
        cluster: ClusterId,
        clock: &dyn Clock,
    ) {
        // New drives are formatted at the floor, so that mark does not show the cluster's level.
        if of_drives > ClusterLevel::FLOOR {
            mark.raise(of_drives);
        }
        let mut logger = WaitLogger::new(clock);
        while mark.get() < ClusterLevel::NEWEST {
            let nodes = self.all();
            let replies = Self::query(&nodes, cluster).await;
            for reply in replies.iter().flatten() {
                mark.raise(ClusterLevel(reply.level.min(ClusterLevel::NEWEST.0.into()) as u8));
            }
            let refused = self.others.now().into_iter().filter(|peer| peer.is_incompatible());
            let refused = refused.map(|peer| peer.name().to_owned()).collect();
            let too_old = too_old_for_floor(refused, &replies, of_drives);
            if mark.get() >= ClusterLevel::FLOOR || too_old.is_empty() {
                mark.raise(ClusterLevel::FLOOR);
                return Self::mark_floor(&nodes, &replies, cluster).await;
            }
            logger.calling(&format!(
                "a release before {RELEASE_MIN} runs on {}; install {RELEASE_MIN} here and upgrade \
                 the cluster to it first, or stop all nodes and gateways and start them with this \
                 release",
                Vec::from_iter(too_old).join(", ")
            ));
            tokio::time::sleep(READ_EVERY).await;
        }
    }

    /// Marks the nodes that have replied with a level below the floor. Any other node adopts the
    /// mark in its next handshake, or reads the stored level.
    async fn mark_floor(nodes: &[LevelNode], replies: &[LevelResult], cluster: ClusterId) {
        let floor = ClusterLevel::FLOOR.0;
        let mut calls = Vec::new();
        for (node, reply) in nodes.iter().zip(replies) {
            if reply.as_ref().is_ok_and(|reply| reply.level < floor.into()) {
                calls.push(node.call(request(cluster, floor)));
            }
        }
        for why in join_all(calls).await.into_iter().filter_map(Result::err) {
            tracing::warn!("a node is not marked with cluster level {floor} yet: {why}");
        }
    }

    /// Steps 1 and 2 of a raise.
    ///
    /// # Errors
    /// A message that names every node and gateway in the way.
    pub async fn mark(&self, cluster: ClusterId, level: ClusterLevel) -> Result<(), String> {
        let obstacles = self.obstacles(cluster, level).await;
        if !obstacles.is_empty() {
            return Err(format!("cannot raise the cluster level: {}", obstacles.join(". ")));
        }
        let nodes = self.all();
        let calls = nodes.iter().map(|node| node.call(request(cluster, level.0)));
        let failures: Vec<_> = join_all(calls).await.into_iter().filter_map(Result::err).collect();
        if failures.is_empty() {
            return Ok(());
        }
        Err(format!(
            "the raise has begun and cannot be undone, and finishes when these nodes are ready: {}",
            failures.join(". ")
        ))
    }

    /// Marks the nodes of a new cluster with the newest level.
    ///
    /// # Errors
    /// As [`Self::mark`], after several attempts.
    pub(crate) async fn mark_new_cluster(&self, cluster: ClusterId) -> Result<(), String> {
        for _ in 1..STARTUP_TRIES {
            if self.mark(cluster, ClusterLevel::NEWEST).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(STARTUP_PAUSE).await;
        }
        self.mark(cluster, ClusterLevel::NEWEST).await
    }

    async fn query(nodes: &[LevelNode], cluster: ClusterId) -> Vec<LevelResult> {
        let query = async |node: &LevelNode| {
            let reply = tokio::time::timeout(QUERY_TIMEOUT, node.call(request(cluster, 0))).await;
            reply.unwrap_or_else(|_| Err(is_unreachable(node.name())))
        };
        let queries: Vec<_> = nodes.iter().map(query).collect();
        join_all(queries).await
    }

    /// One sentence for each node or gateway that does not support `level`, or whose support is
    /// unknown.
    async fn obstacles(&self, cluster: ClusterId, level: ClusterLevel) -> Vec<String> {
        let mut obstacles = BTreeSet::new();
        let nodes = self.all();
        for (node, reply) in nodes.iter().zip(Self::query(&nodes, cluster).await) {
            match reply {
                Err(why) => obstacles.extend([why]),
                Ok(reply) if reply.newest < level.0.into() => {
                    obstacles.extend([is_older(node.name())]);
                }
                Ok(reply) => obstacles.extend(reply.older_peers.iter().map(|name| is_older(name))),
            }
        }
        obstacles.into_iter().collect()
    }
}

/// The running nodes and gateways that the floor would lock out. `refused` are the nodes whose
/// release this one refuses, and `of_drives` is the highest mark on this process's drives.
fn too_old_for_floor(
    mut refused: BTreeSet<String>,
    replies: &[LevelResult],
    of_drives: ClusterLevel,
) -> BTreeSet<String> {
    // Such drives were either raised, or formatted for a node of the last release, which reports
    // the older ones. So one stray node cannot keep a raised cluster from starting.
    if of_drives >= ClusterLevel::FLOOR {
        refused.clear();
    }
    // A node reports the peers that do not support its own newest level.
    let replies = replies.iter().flatten();
    let of_floor = replies.filter(|reply| reply.newest == u32::from(ClusterLevel::FLOOR.0));
    refused.extend(of_floor.flat_map(|reply| reply.older_peers.clone()));
    refused
}

fn request(cluster: ClusterId, mark: u8) -> v1::LevelRequest {
    v1::LevelRequest { cluster: value::id(cluster.to_bytes()), mark: mark.into() }
}

/// The cluster level of a running process.
pub struct LevelKeeper {
    /// Stores the level.
    pub engine: Arc<Engine>,
    /// The nodes that must agree to a raise.
    pub nodes: LevelNodes,
    /// The level that this process marks its drives with.
    pub mark: SharedLevel,
}

impl LevelKeeper {
    fn cluster(&self) -> ClusterId {
        self.engine.membership.current_layout().cluster
    }

    /// Finishes a raise that has begun, so that a ready node of a new cluster has all features.
    #[dyn_async]
    pub async fn catch_up_at_startup(&self) {
        for _ in 0..STARTUP_TRIES {
            if self.catch_up().await >= self.mark.get() {
                return;
            }
            tokio::time::sleep(STARTUP_PAUSE).await;
        }
        tracing::warn!("the cluster level is not raised yet; `adminctl level show` says why");
    }

    /// Reads the stored level, and finishes a raise that has begun. Returns a level that is
    /// certainly stored.
    async fn catch_up(&self) -> ClusterLevel {
        let raised = self.raise(self.mark.get()).await;
        self.mark.raise(self.engine.level().min(ClusterLevel::NEWEST));
        match raised {
            Ok(()) => self.engine.level(),
            Err(error) => {
                tracing::debug!(%error, "cannot update the cluster level");
                ClusterLevel::default()
            }
        }
    }

    /// Follows the stored level until it is the newest.
    #[dyn_async]
    pub async fn follow_until_newest(&self) {
        while self.catch_up().await < ClusterLevel::NEWEST {
            tokio::time::sleep(READ_EVERY).await;
        }
    }
}

#[dyn_async]
impl LevelControl for LevelKeeper {
    async fn view(&self) -> Result<LevelView, StoreError> {
        let level = self.engine.read_level().await?.max(ClusterLevel::FLOOR);
        let newest = ClusterLevel::NEWEST;
        let obstacles = match level < newest {
            true => self.nodes.obstacles(self.cluster(), newest).await,
            false => Vec::new(),
        };
        Ok(LevelView { level, newest, obstacles })
    }

    async fn raise(&self, level: ClusterLevel) -> Result<(), StoreError> {
        if level > ClusterLevel::NEWEST {
            let newest = ClusterLevel::NEWEST;
            let message = format!("this node supports levels up to {newest}, not {level}");
            return Err(StoreError::InvalidArgument { message });
        }
        let level = level.max(ClusterLevel::FLOOR);
        if self.engine.read_level().await? >= level {
            return Ok(());
        }
        // The nodes have been marked with the floor at the start of this process.
        if level > ClusterLevel::FLOOR {
            let marked = self.nodes.mark(self.cluster(), level).await;
            marked.map_err(|message| StoreError::InvalidRequest { message })?;
            self.mark.raise(level);
        }
        let mut tries = 1;
        while let Err(error) = self.engine.store_level(level).await {
            if tries == STORE_TRIES {
                return Err(error);
            }
            tries += 1;
        }
        tracing::info!(%level, "raised the cluster level");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_drives_do_not_hide_the_older_peers_of_the_last_release() {
        let floor = ClusterLevel::FLOOR;
        let older_peers = vec!["gateway".to_owned()];
        let replies = [Ok(v1::LevelReply { level: 5, newest: floor.0.into(), older_peers })];
        let find = |of_drives| {
            Vec::from_iter(too_old_for_floor(["node".to_owned()].into(), &replies, of_drives))
        };
        assert_eq!(find(ClusterLevel(5)), ["gateway", "node"]);
        assert_eq!(find(floor), ["gateway"]);
    }
}
