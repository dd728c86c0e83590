//! Decides whether a node without drives joins a cluster whose drives are on other nodes.
//!
//! The node joins if at least one set has enough drives available to admit a new one. This guards
//! against a reinstall in which one machine was not wiped: the wiped nodes must not join that
//! machine's old cluster, which can never serve. They log the reason and wait until the machine is
//! wiped too, or the missing drives are mounted.

use holdfast_placement::{DriveSlot, Layout, SetLayout};

use crate::{
    cluster::bootstrap::{
        BootstrapStep, NodeSurvey, START_OVER_HINT, away, current_layout_on_drives, drives,
        proposals,
    },
    drives::{
        directory_contents::{DirectoryContents, SurveyedDirectory},
        layout_document::LayoutDocument,
    },
};

/// Decides what node `me`, which has no drive of any cluster, does about the cluster of `document`.
#[must_use]
pub fn join(me: usize, nodes: &[NodeSurvey], document: LayoutDocument) -> BootstrapStep {
    let cluster = document.layout.cluster;
    let mine = std::slice::from_ref(&nodes[me]);
    // A proposed layout in a directory shows that a crash interrupted formatting. The node
    // completes the formatting when it opens its drives.
    let is_begun = proposals(mine).any(|proposed| proposed.layout.cluster == cluster);
    let has = |node: &&NodeSurvey| {
        let own = current_layout_on_drives(std::slice::from_ref(node)).ok().flatten();
        own.is_some_and(|own| own.layout.cluster == cluster)
    };
    let known: Vec<&str> = nodes.iter().filter(has).map(|node| node.url.as_str()).collect();
    let known = known.join(", ");
    let layout = &document.layout;
    let index = layout.node(&nodes[me].url);
    let is_in = |set: &SetLayout| set.drives.iter().any(|slot| Some(slot.node) == index);
    if !layout.active_sets().any(is_in) {
        return match layout.adding().filter(|pool| layout.pools[*pool].sets.iter().any(is_in)) {
            Some(pool) => BootstrapStep::Wait(format!("pool {pool} is being formatted")),
            None => BootstrapStep::WaitForOperator(format!(
                "this node is not a member of cluster {cluster}, whose drives are on {known}; for \
                 a new node this is expected until you run `adminctl pool add` or `pool widen`; \
                 otherwise start each node with the volumes and nodes of its own cluster; \
                 {START_OVER_HINT}"
            )),
        };
    }
    let sets: Vec<(usize, usize)> =
        layout.active_sets().map(|set| there(nodes, layout, set)).collect();
    if is_begun || sets.iter().any(|(have, need)| have >= need) {
        return BootstrapStep::Open(document);
    }
    let (have, need) = sets.iter().fold((0, 0), |sum, set| (sum.0 + set.0, sum.1 + set.1));
    let what = format!(
        "only {known} has drives of cluster {cluster}, {have} of the {need} that the cluster needs"
    );
    match away(nodes) {
        Some(away) => BootstrapStep::Wait(format!("{what}; unreachable: {away}")),
        None => BootstrapStep::WaitForOperator(format!(
            "{what}; mount its other drives, or start {known} with the nodes that it belongs to; \
             {START_OVER_HINT}"
        )),
    }
}

/// The number of a set's counting drives that were found on responding nodes, and the number needed
/// to admit a new drive.
fn there(nodes: &[NodeSurvey], layout: &Layout, set: &SetLayout) -> (usize, usize) {
    let is_there = |slot: &&DriveSlot| {
        let holds = |surveyed: &SurveyedDirectory| match &surveyed.found {
            DirectoryContents::Formatted { drive, .. } => *drive == slot.drive,
            _ => false,
        };
        let becomes = |surveyed: &SurveyedDirectory| match &surveyed.found {
            DirectoryContents::Proposed(document) => {
                document.layout.cluster == layout.cluster && surveyed.path == slot.path
            }
            _ => false,
        };
        let mut at_home = nodes.iter().filter(|node| layout.node(&node.url) == Some(slot.node));
        drives(nodes).any(holds) || at_home.any(|node| node.drives.iter().flatten().any(becomes))
    };
    let count = set.drives.len();
    let counting: Vec<&DriveSlot> = set.drives.iter().filter(|slot| !slot.rebuilding).collect();
    let write = usize::from(set.quorum().write());
    let need = write.min(count - 1).min(counting.len());
    (counting.into_iter().filter(is_there).count(), need)
}

#[cfg(test)]
mod tests {
    use holdfast_placement::parse_volumes;
    use holdfast_types::{ClusterId, seam::SeededRandom};

    use super::*;
    use crate::cluster::bootstrap::next_step;

    const NODES: usize = 4;

    fn planned(seed: u64) -> Layout {
        let pools = parse_volumes(&["http://n{1...4}:9000/d{1...2}".to_owned()]).expect("valid");
        let random = SeededRandom::new(seed);
        Layout::plan(ClusterId::draw(&random), &pools, "", &random).expect("a layout")
    }

    /// A survey of every node. In `has`, `Some(true)` gives a node its drives of `layout`,
    /// `Some(false)` gives it blank directories, and `None` means that it does not respond.
    fn nodes(layout: &Layout, has: [Option<bool>; NODES]) -> Vec<NodeSurvey> {
        let document = LayoutDocument::of(layout.clone());
        let node = |(n, has): (usize, Option<bool>)| {
            let directory = |d: usize| {
                let path = format!("/d{d}");
                let slot = layout.slot_at(holdfast_types::NodeIndex(n as u16), &path);
                let (set, at) = slot.expect("planned");
                let (drive, cluster) = (set.drives[at].drive, layout.cluster);
                let formatted = DirectoryContents::Formatted {
                    drive,
                    cluster,
                    document: Some(document.clone()),
                };
                SurveyedDirectory {
                    path,
                    found: if has == Some(true) { formatted } else { DirectoryContents::Blank },
                }
            };
            let drives = has.map(|_| (1..=2).map(directory).collect());
            let url = format!("http://n{}:9000", n + 1);
            NodeSurvey {
                url,
                drives: drives.ok_or_else(|| "refused".to_owned()),
                parity: Default::default(),
            }
        };
        has.into_iter().enumerate().map(node).collect()
    }

    /// Goal: if one of four machines was not wiped before a reinstall, the others do not join its
    /// old cluster, which could never serve. They form a new cluster once that machine is wiped.
    /// Method: that case, and for contrast a cluster that lost one node's drives.
    #[test]
    fn one_old_machine_draws_nobody_into_its_cluster() {
        let (old, fresh) = (planned(1), planned(2));
        let step = |me, has| next_step(me, &nodes(&old, has), &fresh);
        let one_old = [Some(false), Some(false), Some(true), Some(false)];
        for me in [0, 1, 3] {
            let BootstrapStep::WaitForOperator(why) = step(me, one_old) else {
                panic!("{me} is drawn in")
            };
            assert!(why.contains("only http://n3:9000 has drives") && why.contains("2 of the 5"));
            assert!(why.contains("mount its other drives") && !why.contains("wipe"), "{why}");
            let others_start = [None, Some(false), Some(true), Some(false)];
            assert!(me == 0 || matches!(step(me, others_start), BootstrapStep::Wait(_)));
        }
        assert!(
            matches!(step(2, one_old), BootstrapStep::Open(_)),
            "its own drives are enough for itself"
        );
        assert!(matches!(step(0, [Some(false); NODES]), BootstrapStep::Form(_)), "it was emptied");
        let one_lost = [Some(false), Some(true), Some(true), Some(true)];
        assert!(
            matches!(step(0, one_lost), BootstrapStep::Open(_)),
            "its drives are taken in as new ones"
        );
    }

    /// Goal: a node waits, instead of joining or exiting, if another machine has the drives of a
    /// single-node cluster. Method: a survey in which all drives of that cluster are present.
    #[test]
    fn a_cluster_of_others_is_not_joined() {
        let pools = parse_volumes(&["/d{1...2}".to_owned()]).expect("valid");
        let random = SeededRandom::new(3);
        let alone =
            Layout::plan(ClusterId(9), &pools, "http://n3:9000", &random).expect("a layout");
        let mut all = nodes(&planned(1), [Some(false); NODES]);
        let document = LayoutDocument::of(alone.clone());
        let slots = alone.sets().flat_map(|set| &set.drives).map(|slot| slot.drive);
        for (directory, drive) in all[2].drives.iter_mut().flatten().zip(slots) {
            let document = Some(document.clone());
            directory.found =
                DirectoryContents::Formatted { drive, cluster: ClusterId(9), document };
        }
        let BootstrapStep::WaitForOperator(why) = next_step(0, &all, &planned(2)) else {
            panic!("drawn in")
        };
        assert!(why.contains("not a member of") && !why.contains("wipe"), "{why}");
    }

    #[test]
    fn node_of_a_new_pool_waits_until_it_is_formatted() {
        let spec = parse_volumes(&["http://new:9000/d{1...2}".to_owned()]).expect("valid");
        let joining = planned(1).with_pool(&spec[0], &SeededRandom::new(5)).expect("it fits");
        let step = |layout: &Layout| {
            let mut all = nodes(layout, [Some(true); NODES]);
            let blank =
                SurveyedDirectory { path: "/d1".to_owned(), found: DirectoryContents::Blank };
            all.push(NodeSurvey {
                url: "http://new:9000".to_owned(),
                drives: Ok(vec![blank]),
                parity: Default::default(),
            });
            next_step(NODES, &all, &planned(2))
        };
        assert!(matches!(step(&joining), BootstrapStep::Wait(_)));
        for outside in [planned(1), joining.with_retired(1).expect("it has no weight")] {
            let BootstrapStep::WaitForOperator(why) = step(&outside) else {
                panic!("it must wait")
            };
            assert!(why.contains("adminctl pool add"), "{why}");
        }
        assert!(matches!(step(&joining.with_joined(1)), BootstrapStep::Open(_)));
    }

    /// Goal: after `adminctl set recover`, the remaining drives are enough for a node to join.
    /// Method: give up half of the drives.
    #[test]
    fn a_recovered_set_takes_new_drives_in() {
        let mut layout = planned(1);
        let half = [Some(false), Some(false), Some(true), Some(true)];
        assert!(matches!(
            next_step(0, &nodes(&layout, half), &planned(2)),
            BootstrapStep::WaitForOperator(_)
        ));
        for slot in layout.pools.iter_mut().flat_map(|pool| &mut pool.sets[0].drives) {
            slot.rebuilding = slot.node.get() < 2;
        }
        assert!(matches!(next_step(0, &nodes(&layout, half), &planned(2)), BootstrapStep::Open(_)));
    }
}
