//! Refuses to start a node on a copy of drives while their original cluster runs (INV-BACKUP-3).
//!
//! A copy whose volumes name only new addresses never meets its original ([`super::addresses`]).
//! These checks are for a copy whose volumes name some or all of the old addresses. The checks run
//! before the node serves, reports its drives as opened, or announces its address.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use holdfast_drive::host::supervisor::{SeatProblem, SeatReport};
use holdfast_drive_api::node::Node as _;
use holdfast_fabric::RemoteNode;
use holdfast_macros::dyn_async;
use holdfast_placement::{Layout, SetLayout, endpoint::authority_of};
use holdfast_types::{DriveId, NodeIndex, node_url::UNKNOWN_HOST_SUFFIX, view::NodeQuery};

use crate::{
    cluster::layout_discovery::StartupNode, drives::incarnations::Incarnations, failure::FatalError,
};

/// The number of peers that are asked which drives serve. Each of them queries all drives.
const PEERS_ASKED: usize = 2;

/// How long a starting node waits for the replies of those peers. It waits for `SUSPECT_WAIT`
/// instead if most of its drives are amnesic, as older copies would be.
const USUAL_WAIT: Duration = Duration::from_secs(1);
const SUSPECT_WAIT: Duration = Duration::from_secs(8);

/// A node whose drives have been opened, but do not serve yet.
pub struct StartingNode<'a> {
    /// The layout, with this node's new address.
    pub layout: &'a Layout,
    /// This node's index.
    pub me: NodeIndex,
    /// Whether the node has left its old address, and the cluster as a whole has not.
    pub has_moved_alone: bool,
    /// The URLs in its volumes.
    pub named: &'a [String],
    /// The other nodes.
    pub peers: &'a [Arc<RemoteNode>],
}

/// Whether the node at `url` moves while the other nodes stay. `layout` is the layout before the
/// move, and `moved` the layout after it.
#[must_use]
pub fn moves_alone(layout: &Layout, url: &str, moved: &Layout) -> bool {
    let old = moved.node(url).and_then(|me| layout.nodes.get(me.get()));
    layout.node(url).is_none()
        && moved.separations() == layout.separations()
        && old.is_some_and(|old| !old.url.ends_with(UNKNOWN_HOST_SUFFIX))
}

impl StartingNode<'_> {
    /// Checks the node, whose directories are in the state `seats`.
    ///
    /// # Errors
    /// [`FatalError`] when its drives are copies, and the original cluster runs.
    #[dyn_async]
    pub async fn refuse_copy(
        &self,
        seats: Vec<SeatReport>,
        incarnations: &Incarnations,
    ) -> Result<(), FatalError> {
        let omitted = self.omitted_peer();
        let known = self.named.iter().filter(|url| self.layout.node(url).is_some()).count();
        if let Some(url) = omitted.filter(|_| self.has_moved_alone || known <= 1) {
            return Err(refused(&format!("{url} runs, but the volumes name another host instead")));
        }
        let is_mine = |drive: &DriveId| {
            incarnations.place_of(self.layout, *drive).is_some_and(|(node, _)| node == self.me)
        };
        let own: Vec<_> = seats.iter().filter_map(|seat| seat.drive).filter(is_mine).collect();
        let outdated = seats.iter().filter(|it| !it.serves && it.problem == SeatProblem::Amnesic);
        let is_outdated = 2 * outdated.count() > seats.len();
        let serving = self.serving(if is_outdated { SUSPECT_WAIT } else { USUAL_WAIT }).await;
        if 2 * own.iter().filter(|drive| serving.contains(drive)).count() > own.len() {
            return Err(refused("another process serves the same drives"));
        }
        // If a set has no write quorum without these drives, the other nodes may have been restored
        // from copies too. They then need these drives, so the node is not refused.
        let has_quorum = |set: &SetLayout| {
            let count = set.drives.iter().filter(|slot| serving.contains(&slot.drive)).count();
            count >= usize::from(set.quorum().write())
        };
        let mut sets = own.iter().filter_map(|drive| self.layout.slot_of(*drive));
        let has_other_addresses = self.has_moved_alone || omitted.is_some();
        if is_outdated && has_other_addresses && sets.all(|(set, _)| has_quorum(set)) {
            return Err(refused("they are older copies, and the volumes have other addresses"));
        }
        Ok(())
    }

    /// The URL of a running node that this node's volumes do not name. It is always `None` if every
    /// node that the volumes name is in the layout.
    fn omitted_peer(&self) -> Option<&str> {
        self.named.iter().find(|url| self.layout.node(url).is_none())?;
        let is_named =
            |url: &str| self.named.iter().any(|it| authority_of(it) == authority_of(url));
        let running = self.peers.iter().filter(|peer| peer.is_up());
        running.map(|peer| peer.name()).find(|url| !is_named(url))
    }

    /// The drives that serve, according to up to [`PEERS_ASKED`] connected peers.
    async fn serving(&self, wait: Duration) -> BTreeSet<DriveId> {
        let running = self.peers.iter().filter(|peer| peer.is_up()).take(PEERS_ASKED);
        let peers: Vec<_> = running.cloned().map(StartupNode::Peer).collect();
        let query = NodeQuery::ServingDrives;
        let reports = peers.iter().map(|peer| peer.report::<Vec<DriveId>>(&query, wait));
        join_all(reports).await.into_iter().flatten().flatten().collect()
    }
}

fn refused(cause: &str) -> FatalError {
    FatalError::new(
        format!("cannot join the running cluster with these drives: {cause}"),
        "for a restore drill, name none of the original's addresses in the volumes; for a node of \
         that cluster, list its current addresses, and replace copies of drives with empty disks",
    )
    .in_setting("HOLDFAST_VOLUMES")
}
