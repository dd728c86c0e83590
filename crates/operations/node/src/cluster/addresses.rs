//! Lets a node change its address. Its drives show which of the layout's nodes it is.
//!
//! A node with drives writes its new address into the layout itself. The other nodes read the
//! address from the layout register. They can also get the layout from the moved node itself, if
//! their own volumes setting has its new address. A node with empty disks has no layout, so the
//! other nodes write its address.
//!
//! If the volumes name none of the layout's addresses, the drives may be copies whose originals
//! still run at those addresses. The node never contacts those addresses, and forgets them once
//! most nodes run at the new ones (INV-BACKUP-3). The layout counts such a move as a *separation*,
//! and counts a restore from a backup as one too. Nodes with different numbers of separations
//! refuse each other.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use futures::future::join_all;
use holdfast_macros::dyn_async;
use holdfast_placement::{Layout, PoolSpec, endpoint::authority_of};
use holdfast_types::{DriveId, NodeIndex, drive_path::volume_of, seam::Clock};

use crate::{
    cluster::{
        bootstrap::{NodeSurvey, current_layout_on_drives, drives},
        layout_discovery::StartupNode,
        peers::Peers,
        wait_logger::WaitLogger,
    },
    drives::{
        directory_contents::{DirectoryContents, SurveyedDirectory},
        layout_document::LayoutDocument,
    },
    failure::FatalError,
};

/// How often a node looks for the other nodes at their new addresses, when its volumes name none of
/// the layout's addresses.
const CHECK_EVERY: Duration = Duration::from_millis(200);

/// Returns the layout with this node at the address that its volumes give it. `named` has the URLs
/// of all nodes in the volumes, and `own` has the contents of this node's directories.
///
/// # Errors
/// [`FatalError`] when the node has moved and the move is refused: a node with the same drives
/// still runs at the old address, or the resulting layout is invalid.
#[dyn_async]
pub async fn enter_own(
    document: &LayoutDocument,
    named: &[String],
    own: &NodeSurvey,
    peers: &Peers,
    clock: &dyn Clock,
) -> Result<LayoutDocument, FatalError> {
    let layout = &document.layout;
    let Some(node) = moved_node(layout, named, own) else { return Ok(document.clone()) };
    let old = &layout.nodes[node.get()].url;
    let new = &own.url;
    let refused = |cause: &str, cure: &str| {
        FatalError::new(format!("cannot move this node from {old} to {new}: {cause}"), cure)
            .in_setting("HOLDFAST_VOLUMES")
    };
    if is_elsewhere(layout, named) {
        if layout.nodes.len() > 1 {
            wait_for_most_nodes(named, new, peers, clock).await;
        }
        tracing::info!("this node moved from {old} to {new}, and all other addresses are new too");
        return Ok(LayoutDocument::of(layout.without_addresses().with_address(node, new)?));
    }
    if layout.nodes.len() > 1 {
        // If this machine also has the old address, the probe reaches this node itself, which
        // reports its new URL.
        let there = StartupNode::Peer(peers.probe(old)).inventory().await;
        let has_copy = |directory: &SurveyedDirectory| {
            drive_of(directory, layout)
                .is_some_and(|drive| own_drives(layout, own).contains(&drive))
        };
        if there.is_ok_and(|there| there.url != *new && there.directories.iter().any(has_copy)) {
            return Err(refused(
                "a node with the same drives still runs there",
                "never use a copy of a drive beside its original; for a restore drill, name none \
                 of the original's addresses in the volumes",
            ));
        }
    }
    tracing::info!("this node moved from {old} to {new}");
    Ok(LayoutDocument::of(layout.with_address(node, new)?))
}

/// Waits until most of the `named` hosts run under their new names. Forgetting the old addresses
/// cannot be undone, so a mistake in the volumes of a few nodes must not lead to it.
async fn wait_for_most_nodes(named: &[String], own: &str, peers: &Peers, clock: &dyn Clock) {
    let has_moved = async |url: &String| {
        url == own || {
            let inventory = StartupNode::Peer(peers.reach(url)).inventory().await;
            inventory.is_ok_and(|there| there.url == *url)
        }
    };
    let mut logger = WaitLogger::new(clock);
    loop {
        let moved =
            join_all(named.iter().map(has_moved)).await.into_iter().filter(|it| *it).count();
        if 2 * moved > named.len() {
            return;
        }
        logger.waiting(&format!(
            "the volumes name none of this cluster's addresses, and only {moved} of their {} hosts \
             run with the new ones; start the other nodes with the same volumes, or restore the \
             old volumes",
            named.len()
        ));
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

/// The number of separations that a starting node reports to its peers, according to its `own`
/// drives. `None` means that the node adopts its peers' number. A node without a layout does that.
/// So does a node that is about to make the cluster's first separation, because its peers may have
/// moved one at a time, which counts as no separation.
#[must_use]
pub fn separations_at_start(own: NodeSurvey, named: &[String]) -> Option<u32> {
    let layout = current_layout_on_drives(&[own]).ok()??.layout;
    match (layout.separations(), is_elsewhere(&layout, named)) {
        (0, true) => None,
        (count, is_leaving) => Some(count + u32::from(is_leaving)),
    }
}

/// Whether the volumes have hosts, and none of them is in the layout.
fn is_elsewhere(layout: &Layout, named: &[String]) -> bool {
    !named.is_empty() && named.iter().all(|url| layout.node(url).is_none())
}

/// Returns the layout in which new nodes in the volumes replace those that the volumes omit. `None`
/// unless all the new nodes have only empty disks, and none of the old ones responds.
pub(crate) async fn enter_empty_nodes(
    layout: &Layout,
    volumes: &[PoolSpec],
    peers: &Peers,
) -> Option<Layout> {
    let replacements = find_replacements(layout, volumes)?;
    let inventory = |url: &str| {
        let node = StartupNode::Peer(peers.reach(url));
        async move { node.inventory().await.ok() }
    };
    let is_empty = |directory: &SurveyedDirectory| directory.found == DirectoryContents::Blank;
    let new = join_all(replacements.iter().map(|(_, url)| inventory(url))).await;
    if !new.iter().all(|node| node.as_ref().is_some_and(|it| it.directories.iter().all(is_empty))) {
        return None;
    }
    let old_url = |node: &NodeIndex| &layout.nodes[node.get()].url;
    let old = join_all(replacements.iter().map(|(node, _)| inventory(old_url(node)))).await;
    if old.iter().any(Option::is_some) {
        return None;
    }
    replacements.iter().try_fold(layout.clone(), |layout, (node, url)| {
        tracing::info!("{url} has empty disks, and replaces node {}", old_url(node));
        layout.with_address(*node, url).ok()
    })
}

/// Pairs, in order, the layout's nodes that the volumes omit with the volumes' hosts that the
/// layout lacks. `None` unless the volumes differ from the layout only in these addresses.
fn find_replacements<'a>(
    layout: &Layout,
    volumes: &'a [PoolSpec],
) -> Option<Vec<(NodeIndex, &'a str)>> {
    let endpoints = volumes.iter().flat_map(|pool| &pool.endpoints);
    let hosts: Vec<&str> = endpoints.filter_map(|endpoint| endpoint.node.as_deref()).collect();
    let mut seen = HashSet::new();
    let distinct = hosts.iter().copied().filter(|url| seen.insert(*url));
    let (known, unknown): (Vec<_>, Vec<_>) = distinct.partition(|url| layout.node(url).is_some());
    let named: HashSet<_> = known.iter().filter_map(|url| layout.node(url)).collect();
    let mut vacated = BTreeMap::<NodeIndex, HashSet<&str>>::new();
    for set in layout.unretired_sets() {
        // Each set must keep a node that the volumes list. Otherwise the new hosts are a new pool
        // that is listed instead of an old one, and they do not replace the old pool's nodes.
        set.drives.iter().find(|slot| named.contains(&slot.node))?;
        for slot in set.drives.iter().filter(|slot| !named.contains(&slot.node)) {
            vacated.entry(slot.node).or_default().insert(volume_of(&slot.path));
        }
    }
    let drive_counts = unknown.iter().map(|url| hosts.iter().filter(|it| *it == url).count());
    let has_same_shape = !unknown.is_empty() && drive_counts.eq(vacated.values().map(HashSet::len));
    has_same_shape.then(|| vacated.into_keys().zip(unknown).collect())
}

/// Finds this node in the layout under its old address. It is the layout's node that the volumes
/// omit, and that has most of its drives on this machine.
fn moved_node(layout: &Layout, named: &[String], own: &NodeSurvey) -> Option<NodeIndex> {
    // Volumes without hosts say nothing about the address.
    if named.is_empty() || layout.node(&own.url).is_some() {
        return None;
    }
    let here = own_drives(layout, own);
    let is_named = |url: &str| named.iter().any(|it| authority_of(it) == authority_of(url));
    let is_mostly_here = |node: &NodeIndex| {
        let slots = layout.unretired_sets().flat_map(|set| &set.drives);
        let slots: Vec<_> = slots.filter(|it| it.node == *node).collect();
        2 * slots.iter().filter(|slot| here.contains(&slot.drive)).count() > slots.len()
    };
    let vacated = (0..).zip(&layout.nodes).filter(|(_, node)| !is_named(&node.url));
    vacated.map(|(index, _)| NodeIndex(index)).find(is_mostly_here)
}

fn own_drives(layout: &Layout, own: &NodeSurvey) -> Vec<DriveId> {
    drives(std::slice::from_ref(own)).filter_map(|directory| drive_of(directory, layout)).collect()
}

fn drive_of(directory: &SurveyedDirectory, layout: &Layout) -> Option<DriveId> {
    match directory.found {
        DirectoryContents::Formatted { drive, cluster, .. } if cluster == layout.cluster => {
            Some(drive)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_placement::parse_volumes;
    use holdfast_types::{ClusterId, seam::SeededRandom};

    use super::*;

    #[test]
    fn node_is_recognized_by_most_of_its_drives() {
        let pools = parse_volumes(&["http://n{1...2}/d{1...4}".to_owned()]).expect("valid");
        let layout = Layout::plan(ClusterId(7), &pools, "", &SeededRandom::new(1)).expect("fits");
        let moved = |hosts: [&str; 2], drives: usize| {
            let slots = layout.pools[0].slots().filter(|slot| slot.node == NodeIndex(1));
            let directories = slots.take(drives).map(|slot| SurveyedDirectory {
                path: slot.path.clone(),
                found: DirectoryContents::Formatted {
                    drive: slot.drive,
                    cluster: layout.cluster,
                    document: None,
                },
            });
            let named = hosts.map(|host| format!("http://{host}:9000"));
            let own = NodeSurvey {
                url: named[1].clone(),
                drives: Ok(directories.collect()),
                parity: Default::default(),
            };
            moved_node(&layout, &named, &own)
        };
        assert_eq!(moved(["m1", "m2"], 4), Some(NodeIndex(1)));
        assert_eq!(moved(["n1", "m2"], 3), Some(NodeIndex(1)));
        assert_eq!(moved(["m1", "m2"], 2), None, "half of its drives are not enough");
        assert_eq!(moved(["n1", "n2"], 4), None, "it has not moved");
        assert_eq!(moved(["n2", "m2"], 4), None, "its old address is still named");
    }

    #[test]
    fn unknown_hosts_replace_only_unnamed_nodes_of_the_same_shape() {
        let pools = |arguments: &str| {
            let arguments: Vec<_> = arguments.split(' ').map(|it| format!("http://{it}")).collect();
            parse_volumes(&arguments).expect("valid")
        };
        let planned = pools("n{1...4}/d{1...2} p{1...2}/d{1...2}");
        let layout = Layout::plan(ClusterId(7), &planned, "", &SeededRandom::new(1)).expect("fits");
        let replaced = |arguments: &str| {
            let volumes = pools(arguments);
            let found = find_replacements(&layout, &volumes).unwrap_or_default().into_iter();
            Vec::from_iter(found.map(|(node, url)| format!("{node} {}", authority_of(url))))
        };
        assert_eq!(replaced("n{3...6}/d{1...2} p{1...2}/d{1...2}"), ["0 n5:9000", "1 n6:9000"]);
        for unchanged in [
            "n{1...4}/d{1...2} p{1...2}/d{1...2}",
            "n{1...4}/d{1...2} p{1...2}/d{1...2} q{1...2}/d{1...2}",
            "n{1...4}/d{1...2} q{1...2}/d{1...2}",
            "n{2...5}/d{1...2} p{1...2}/d{1...2} q{1...2}/d{1...2}",
            "n{2...5}/d{1...4} p{1...2}/d{1...2}",
        ] {
            assert!(replaced(unchanged).is_empty(), "{unchanged}");
        }
    }
}
