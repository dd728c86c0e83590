//! The steps of a restore that concern all nodes.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use holdfast_engine_api::StoreError;
use holdfast_placement::Layout;
use holdfast_types::{NodeIndex, view::NodeQuery};

use super::{PoolManager, refused};
use crate::cluster::bootstrap::current_layout_on_drives;

/// The time limit for one node's reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the nodes have to store a layout.
const STORE_TIMEOUT: Duration = Duration::from_secs(20);
const STORE_POLL: Duration = Duration::from_millis(100);

/// In a restored cluster, ends the backup that was in progress when the drives were copied, and
/// separates the cluster from its original (INV-BACKUP-3).
pub(super) async fn note_restore(manager: &PoolManager) -> Result<String, StoreError> {
    manager.engine.restore().note_restore().await?;
    if manager.layout().nodes.len() > 1 {
        let layout = manager.engine.change_layout(&|now| Ok(now.separated())).await?;
        let slots = layout.unretired_sets().flat_map(|set| &set.drives);
        let nodes: BTreeSet<_> = slots.map(|slot| slot.node).collect();
        let stored = nodes.into_iter().map(|node| wait_until_stored(manager, &layout, node));
        join_all(stored).await.into_iter().collect::<Result<(), _>>()?;
    }
    Ok("the cluster is separated from its original".to_owned())
}

/// Waits until a node has stored on its drives the layout that records the restore. If the node
/// restarted with an older layout, the other nodes would refuse its connections (see
/// `cluster::addresses`).
async fn wait_until_stored(
    manager: &PoolManager,
    layout: &Layout,
    index: NodeIndex,
) -> Result<(), StoreError> {
    let node = manager.reach(layout, index);
    let stored = async {
        loop {
            // This query makes the node read the layout now.
            let _ = node.report::<u32>(&NodeQuery::LayoutGeneration, REPLY_TIMEOUT).await;
            let survey = node.survey().await;
            let has_responded = survey.drives.is_ok();
            // A node with empty disks gets the layout when it formats them.
            let has_stored = current_layout_on_drives(&[survey]).is_ok_and(|stored| {
                stored.is_none_or(|it| it.layout.separations() >= layout.separations())
            });
            if has_responded && has_stored {
                return;
            }
            tokio::time::sleep(STORE_POLL).await;
        }
    };
    tokio::time::timeout(STORE_TIMEOUT, stored).await.map_err(|_| {
        let url = &layout.nodes[index.get()].url;
        refused(format!("{url} has not stored the new layout; check its drives and its log"))
    })
}
