//! Checks that the cluster can do without a pool's nodes before it reports the pool as retired,
//! because operators may stop those nodes at once (INV-RETIRE-1).

use std::{collections::BTreeSet, sync::atomic::Ordering::Relaxed, time::Duration};

use futures::future::join_all;
use holdfast_placement::{Layout, PoolState, SetLayout};
use holdfast_types::{
    DriveId, NodeIndex,
    view::{NodeKmsView, NodeQuery},
};

use super::{PoolManager, shorten};
use crate::{
    cluster::layout_discovery::StartupNode,
    drives::directory_contents::{DirectoryContents, SurveyedDirectory},
};

/// The time limit for a node to unwrap the key ring. The node's own timeout for the KMS is shorter.
const KEYS_TIMEOUT: Duration = Duration::from_secs(20);

/// The time limit for a node to read a new layout. A slower node gets the layout with its next
/// periodic read.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks the nodes that remain after the retirement. Each one that responds and has drives must
/// have stored `layout`, and must be able to unwrap the key ring. Together, those nodes must have a
/// write quorum of every remaining set.
pub(super) async fn check_remaining_nodes(
    manager: &PoolManager,
    layout: &Layout,
) -> Result<(), String> {
    announce(manager, layout).await;
    let goal = layout.goal_map();
    let stays = |set: &&SetLayout| {
        layout.pool_of(set.index).is_some_and(|pool| !goal.retiring.contains(&pool))
    };
    let sets: Vec<&SetLayout> = layout.active_sets().filter(stays).collect();
    let hosts = manager.engine.membership.nodes_of_sets();
    let nodes: BTreeSet<NodeIndex> =
        sets.iter().flat_map(|set| hosts[set.index.get()].clone()).collect();
    let nodes: Vec<_> = nodes.into_iter().map(|node| manager.reach(layout, node)).collect();
    let mut confirmed = Vec::new();
    let mut problems = Vec::new();
    for reply in join_all(nodes.iter().map(|node| confirmed_drives(node, layout))).await {
        match reply {
            Ok(drives) => confirmed.extend(drives),
            Err(problem) => problems.push(problem),
        }
    }
    let lacks_quorum = |set: &&SetLayout| {
        let have = set.drives.iter().filter(|slot| confirmed.contains(&slot.drive)).count();
        let need = usize::from(set.quorum().write());
        (have < need).then(|| {
            format!(
                "{have} drives of set {} are known to store the new layout, and {need} must; \
                 start its nodes, and check `adminctl drive list`",
                set.index
            )
        })
    };
    match shorten(problems, ". ").or_else(|| sets.iter().find_map(lacks_quorum)) {
        Some(why) => Err(format!("the emptied pool is still needed: {why}")),
        None => Ok(()),
    }
}

/// Tells the other nodes to read a layout that takes sets out of service, once for each generation.
/// Until a node has read that layout, it needs those sets to create buckets and to be ready.
pub(super) async fn announce(manager: &PoolManager, layout: &Layout) {
    let removes_sets = !layout.goal_map().retiring.is_empty()
        || layout.sets().any(|set| layout.state_of(set.index) == Some(PoolState::Retired));
    if !removes_sets || manager.announced.load(Relaxed) >= layout.generation {
        return;
    }
    let peers = manager.nodes.peers.connected().into_iter().map(StartupNode::Peer);
    let notify = |peer: StartupNode| async move {
        peer.report::<u32>(&NodeQuery::LayoutGeneration, ANNOUNCE_TIMEOUT).await
    };
    join_all(peers.map(notify)).await;
    manager.announced.fetch_max(layout.generation, Relaxed);
}

/// Those of a node's drives that store `layout` or a newer one; none if the node is unreachable.
async fn confirmed_drives(node: &StartupNode, layout: &Layout) -> Result<Vec<DriveId>, String> {
    let survey = node.survey().await;
    let url = &survey.url;
    let Ok(directories) = &survey.drives else { return Ok(Vec::new()) };
    let stored = |directory: &SurveyedDirectory| match &directory.found {
        DirectoryContents::Formatted { drive, cluster, document: Some(document) }
            if *cluster == layout.cluster =>
        {
            Some((*drive, document.layout.generation))
        }
        _ => None,
    };
    let mut drives: Vec<(DriveId, u32)> = directories.iter().filter_map(stored).collect();
    if drives.is_empty() {
        return Ok(Vec::new());
    }
    drives.retain(|(_, generation)| *generation >= layout.generation);
    if drives.is_empty() {
        return Err(format!("{url} has not stored the new layout yet; if this lasts, see its log"));
    }
    let keys = node.report::<NodeKmsView>(&NodeQuery::Keys, KEYS_TIMEOUT).await;
    match keys.as_ref().map_or_else(Some, NodeKmsView::unwrap_failure) {
        Some(why) => Err(format!(
            "{url} cannot unwrap the key ring ({why}); restart it with the KMS settings of the old \
             nodes, and check `adminctl kms status`; if no node can unwrap a key, give it up with \
             `adminctl kms remove`, or run `adminctl kms reset` if the root key is lost"
        )),
        None => Ok(drives.into_iter().map(|(drive, _)| drive).collect()),
    }
}
