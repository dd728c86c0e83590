//! Decides whether a starting node opens an existing cluster, formats a new one, or waits. The
//! decisions are pure functions of the nodes' *surveys*, which list what their directories contain.
//!
//! If every directory of every node is blank, the first node creates a layout, and formats the
//! cluster in two steps:
//!
//! 1. Every directory stores the layout as a *proposal*.
//! 2. Every node formats its directories according to that proposal.
//!
//! INV-FORM-ONCE: step 2 begins only when *every* directory holds the same proposal. A crash in
//! step 1 therefore leaves no formatted drive, and the first node proposes again, with the same
//! layout if it finds a copy. After a crash in step 2, every directory has the layout, and each
//! node completes its own drives.
//!
//! A blank directory beside a formatted drive was therefore wiped or replaced. It never gets the
//! drive ID in the layout, but joins its set as a new drive ([`crate::reconciler`]). [`mod@join`]
//! decides whether a node without drives joins an existing cluster.

pub mod join;
pub mod parity;

use std::collections::BTreeMap;

use holdfast_placement::{Layout, NamedVolumes, ParitySettings, PoolSpec, volume_warnings};
use holdfast_types::ClusterId;

use self::join::join;
use crate::{
    drives::{
        directory_contents::{DirectoryContents, REMAINS, SurveyedDirectory},
        layout_document::LayoutDocument,
    },
    failure::FatalError,
};

/// The advice at the end of messages about an existing cluster that is in the way. It does not name
/// the command that wipes a cluster, because the operator may not have checked what the cluster
/// stores.
pub(crate) const START_OVER_HINT: &str = "if that cluster's data is no longer needed, see \"Start \
                                     over\" in deploy.md (/usr/share/doc/holdfast)";

/// The result of surveying one node.
#[derive(Debug, Clone)]
pub struct NodeSurvey {
    /// Its URL, for messages.
    pub url: String,
    /// The contents of its directories, or why it does not respond.
    pub drives: Result<Vec<SurveyedDirectory>, String>,
    /// Its settings for the parity of new pools.
    pub parity: ParitySettings,
}

/// The next step of a starting node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootstrapStep {
    /// The cluster has this layout. Open the drives.
    Open(LayoutDocument),
    /// Format a new cluster with this layout.
    Form(LayoutDocument),
    /// Survey again later. The text says what the node is waiting for.
    Wait(String),
    /// As `Wait`, but an operator has to act. The text has the cause and the fix.
    WaitForOperator(String),
    /// Exit with this error.
    Refuse(FatalError),
}

/// Decides the next step of node `me`. `fresh` is the layout for a new cluster, which is used
/// unless there is an earlier proposal for the same directories.
#[must_use]
pub(crate) fn next_step(me: usize, nodes: &[NodeSurvey], fresh: &Layout) -> BootstrapStep {
    if let Some(step) = existing_cluster(me, nodes) {
        return step;
    }
    if let Some(failure) = unusable(&nodes[me]) {
        return BootstrapStep::Refuse(failure);
    }
    if let Some(missing) = missing(&nodes[me]) {
        return BootstrapStep::WaitForOperator(format!(
            "the usable drives have no existing cluster, and a new one cannot be formed without \
             drive {missing}"
        ));
    }
    if let Some(away) = away(nodes) {
        // An invalid parity setting is not fatal yet, because the unreachable nodes may have an
        // existing cluster that this node can join.
        return match parity::agreed(fresh, &nodes[me..=me]) {
            Ok(_) => BootstrapStep::Wait(format!("to form the cluster, this node needs {away}")),
            Err(failure) => BootstrapStep::WaitForOperator(format!(
                "{}; until then, this node can only join an existing cluster, and needs {away}",
                failure.line()
            )),
        };
    }
    if let Some(unusable) = first_unusable(nodes) {
        return BootstrapStep::Wait(format!(
            "to form the cluster, this node needs drive {unusable}"
        ));
    }
    if let Some(failure) = other_volumes(nodes, fresh) {
        return BootstrapStep::Refuse(failure);
    }
    let fresh = match parity::agreed(fresh, nodes) {
        Ok(fresh) => fresh,
        Err(failure) => return BootstrapStep::Refuse(failure),
    };
    if me != 0 {
        return BootstrapStep::Wait(format!("{} is formatting the cluster", nodes[0].url));
    }
    let earlier = proposals(nodes).find(|document| is_same_plan(&document.layout, &fresh));
    BootstrapStep::Form(earlier.cloned().unwrap_or_else(|| LayoutDocument::of(fresh)))
}

/// The next step of node `me`, if it or another node has formatted drives.
pub(crate) fn existing_cluster(me: usize, nodes: &[NodeSurvey]) -> Option<BootstrapStep> {
    let mine = std::slice::from_ref(&nodes[me]);
    Some(match (current_layout_on_drives(mine), current_layout_on_drives(nodes)) {
        (Ok(None), Ok(None)) => return None,
        (Ok(None), Ok(Some(document))) => join(me, nodes, document),
        // The problem is on the other nodes' drives, so this node waits instead of exiting.
        (Ok(None), Err(failure)) => BootstrapStep::WaitForOperator(failure.line()),
        (own, _) if is_cluster_undecided(mine) => ask_others(me, nodes, own.ok().flatten()),
        // A node's own drives identify the cluster, so it can start without its peers.
        (Ok(Some(document)), _) => BootstrapStep::Open(document),
        (Err(failure), _) => BootstrapStep::Refuse(failure),
    })
}

/// Merges into `document` the pools, maps and addresses in the layouts on the surveyed drives.
pub(crate) fn merge_surveyed_layouts(
    document: LayoutDocument,
    nodes: &[NodeSurvey],
) -> LayoutDocument {
    drives(nodes).fold(document, |known, directory| match &directory.found {
        DirectoryContents::Formatted { document: Some(other), .. }
            if other.layout.cluster == known.layout.cluster && other.layout.has_pool_history() =>
        {
            known.merged(other)
        }
        _ => known,
    })
}

/// Decides the next step of a node that has too few available drives to identify its cluster. `own`
/// is the layout on those drives. That layout alone is not trusted, because the drives may be
/// reused disks of another cluster, and the node's real disks may be mounted later.
fn ask_others(me: usize, nodes: &[NodeSurvey], own: Option<LayoutDocument>) -> BootstrapStep {
    let current =
        current_layout_on_drives(nodes).ok().flatten().filter(|_| !is_cluster_undecided(nodes));
    match current {
        Some(document) if own.is_some_and(|own| own.layout.cluster == document.layout.cluster) => {
            BootstrapStep::Open(document)
        }
        Some(document) => join(me, nodes, document),
        None => BootstrapStep::WaitForOperator(format!(
            "too few drives are available to determine which cluster this node belongs to: {}",
            first_unusable(&nodes[me..=me]).unwrap_or_default()
        )),
    }
}

/// Whether the cluster is undecided: the missing and unusable directories could give another
/// cluster the most drives.
fn is_cluster_undecided(nodes: &[NodeSurvey]) -> bool {
    let (mut clusters, mut unknown) = (BTreeMap::<ClusterId, usize>::new(), 0);
    for surveyed in drives(nodes) {
        match &surveyed.found {
            DirectoryContents::Formatted { cluster, .. } => {
                *clusters.entry(*cluster).or_default() += 1;
            }
            DirectoryContents::Missing(_) | DirectoryContents::Unusable(_) => unknown += 1,
            DirectoryContents::Blank
            | DirectoryContents::Proposed(_)
            | DirectoryContents::Remains => {}
        }
    }
    let mut counts: Vec<usize> = clusters.into_values().collect();
    counts.sort_unstable_by(|one, other| other.cmp(one));
    let of = |rank: usize| counts.get(rank).copied().unwrap_or_default();
    unknown > 0 && of(1) + unknown > of(0)
}

/// The nodes that do not respond, with the reasons, for a message.
pub(crate) fn away(nodes: &[NodeSurvey]) -> Option<String> {
    let why = |node: &NodeSurvey| Some(format!("{} ({})", node.url, node.drives.as_ref().err()?));
    let away: Vec<_> = nodes.iter().filter_map(why).collect();
    (!away.is_empty()).then(|| away.join(", "))
}

/// Why a node's drives can be neither formatted nor used. Waiting does not help.
fn unusable(node: &NodeSurvey) -> Option<FatalError> {
    let why = |surveyed: &SurveyedDirectory| match &surveyed.found {
        DirectoryContents::Unusable(why) => {
            Some(format!("cannot use drive {}: {why}", surveyed.path))
        }
        DirectoryContents::Remains => Some(format!(
            "cannot use drive {}: {REMAINS}; to keep its data, copy `manifest/identity` to \
             `identity` there; a new cluster can only be formatted on empty drives",
            surveyed.path
        )),
        _ => None,
    };
    let all: Vec<_> = node.drives.iter().flatten().filter_map(why).collect();
    let cure =
        "check the directory's contents; a new cluster can only be formatted on empty drives";
    let FatalError { cause, cure, .. } = FatalError::of_line(all.first()?, cure);
    Some(match all.len() - 1 {
        0 => FatalError::new(cause, cure),
        others => FatalError::new(
            cause,
            format!("{cure}; {others} more of this node's drives also need attention"),
        ),
    })
}

/// The path and reason of a node's first directory whose disk is missing.
fn missing(node: &NodeSurvey) -> Option<String> {
    let why = |surveyed: &SurveyedDirectory| match &surveyed.found {
        DirectoryContents::Missing(why) => Some(format!("{}: {why}", surveyed.path)),
        _ => None,
    };
    node.drives.iter().flatten().find_map(why)
}

/// The current layout according to the formatted drives. If they belong to several clusters, the
/// one with the most drives wins. Its layouts are merged, which yields the newest generation and
/// the newest membership of each set.
pub(crate) fn current_layout_on_drives(
    nodes: &[NodeSurvey],
) -> Result<Option<LayoutDocument>, FatalError> {
    let mut clusters: BTreeMap<ClusterId, (usize, Option<LayoutDocument>)> = BTreeMap::new();
    for surveyed in drives(nodes) {
        let DirectoryContents::Formatted { cluster, document, .. } = &surveyed.found else {
            continue;
        };
        let (count, newest) = clusters.entry(*cluster).or_default();
        *count += 1;
        if let Some(document) = document.as_ref().filter(|d| d.layout.cluster == *cluster) {
            *newest = Some(match newest.take() {
                Some(known) => known.merged(document),
                None => document.clone(),
            });
        }
    }
    let most = clusters.values().map(|(count, _)| *count).max().unwrap_or(0);
    let mut leading = clusters.iter().filter(|(_, (count, _))| *count == most && most > 0);
    match (leading.next(), leading.next()) {
        (None, _) => Ok(None),
        (Some((one, _)), Some((other, _))) => Err(FatalError::new(
            format!(
                "cannot choose a cluster: as many drives belong to cluster {one} as to cluster \
                 {other}"
            ),
            "remove the drives of one of the two clusters from the volumes",
        )),
        (Some((_, (_, Some(document)))), None) => Ok(Some(document.clone())),
        (Some((cluster, _)), None) => Err(FatalError::new(
            format!(
                "cannot load the layout: no drive of cluster {cluster} has the layout document"
            ),
            "copy the file `layout` from a drive on another node of the cluster into this node's \
             drive directories",
        )),
    }
}

pub(crate) fn drives(nodes: &[NodeSurvey]) -> impl Iterator<Item = &SurveyedDirectory> {
    nodes.iter().filter_map(|node| node.drives.as_ref().ok()).flatten()
}

pub(crate) fn proposals(nodes: &[NodeSurvey]) -> impl Iterator<Item = &LayoutDocument> {
    drives(nodes).filter_map(|surveyed| match &surveyed.found {
        DirectoryContents::Proposed(document) => Some(document),
        _ => None,
    })
}

fn first_unusable(nodes: &[NodeSurvey]) -> Option<String> {
    nodes.iter().find_map(|node| {
        node.drives.as_ref().ok()?.iter().find_map(|surveyed| match &surveyed.found {
            DirectoryContents::Unusable(why) | DirectoryContents::Missing(why) => {
                Some(format!("{}{}: {why}", node.url, surveyed.path))
            }
            DirectoryContents::Remains => Some(format!("{}{}: {REMAINS}", node.url, surveyed.path)),
            _ => None,
        })
    })
}

/// The error for the first node that was started with different volumes than this one.
fn other_volumes(nodes: &[NodeSurvey], fresh: &Layout) -> Option<FatalError> {
    let places = places(fresh);
    let differs = |node: &&NodeSurvey| {
        let planned: Vec<_> =
            places.iter().filter(|(url, _)| *url == node.url).map(|(_, path)| *path).collect();
        let mut has: Vec<_> = node.drives.iter().flatten().map(|s| s.path.as_str()).collect();
        has.sort_unstable();
        has != planned
    };
    let node = nodes.iter().find(differs)?;
    Some(FatalError::new(
        format!(
            "the volumes differ: {} was started with different drives than this node expects",
            node.url
        ),
        "start all nodes with the same volumes",
    ))
}

/// Compares the volumes to the current layout, and logs the differences.
pub fn check_volumes(volumes: &[PoolSpec], in_force: &Layout) {
    let named = NamedVolumes::compare(volumes, in_force);
    for warning in volume_warnings(volumes, in_force) {
        tracing::warn!("{warning}");
    }
    // The drives that `pool widen` has added are found even if the volumes do not list them.
    if named.unnamed_drives > 0 && in_force.unretired_pools().all(|pool| pool.widens.is_none()) {
        tracing::warn!(
            missing = named.unnamed_drives,
            "the volumes list fewer drives than the cluster has; those of this node that are not \
             listed are offline, so list all pools in the volumes"
        );
    }
    for pool in named.retired_pools {
        tracing::warn!("pool {pool} is retired; remove its argument from the volumes");
    }
    for pool in named.new_pools {
        tracing::info!(
            "{} is a new pool; it is added when most nodes list it, or by `adminctl pool add`",
            pool.arguments().join(" ")
        );
    }
}

/// Whether two layouts have the same directories and the same parity.
fn is_same_plan(one: &Layout, other: &Layout) -> bool {
    places(one) == places(other)
        && one.sets().map(|it| it.parity).eq(other.sets().map(|it| it.parity))
}

/// URL and path of every drive, sorted.
fn places(layout: &Layout) -> Vec<(&str, &str)> {
    let slots = layout.sets().flat_map(|set| &set.drives);
    let place = |slot: &'_ holdfast_placement::DriveSlot| slot.node.get();
    let mut places: Vec<_> =
        slots.map(|slot| (layout.nodes[place(slot)].url.as_str(), slot.path.as_str())).collect();
    places.sort_unstable();
    places
}

/// The log line for a new cluster. The line includes a warning, because the directories may be the
/// mount points of an existing cluster whose disks are missing.
#[must_use]
pub(crate) fn new_cluster_message(layout: &Layout) -> String {
    let mut paths = layout.sets().flat_map(|set| &set.drives).map(|slot| slot.path.as_str());
    let (first, others) = (paths.next().unwrap_or_default(), paths.count());
    let more = if others > 0 { format!(" and {others} more directories") } else { String::new() };
    format!(
        "creating a new, empty store in {first}{more}; if you expected existing data, stop this \
         node, mount its disks or volumes there, and start it again"
    )
}

#[cfg(test)]
mod tests {
    use holdfast_placement::parse_volumes;
    use holdfast_types::{DriveId, seam::SeededRandom};

    use super::*;
    use crate::drives::directory_contents::may_format;

    /// 2 nodes with 2 drives each.
    fn layout(seed: u64) -> Layout {
        let volumes = ["http://n{1...2}:9000/d{1...2}".to_owned()];
        let pools = parse_volumes(&volumes).expect("valid");
        let random = SeededRandom::new(seed);
        Layout::plan(ClusterId::draw(&random), &pools, "", &random).expect("a layout")
    }

    fn node(n: usize, found: [DirectoryContents; 2]) -> NodeSurvey {
        let drive = |(i, found)| SurveyedDirectory { path: format!("/d{}", i + 1), found };
        let drives = found.into_iter().enumerate().map(drive).collect();
        NodeSurvey {
            url: format!("http://n{n}:9000"),
            drives: Ok(drives),
            parity: Default::default(),
        }
    }

    fn away(n: usize) -> NodeSurvey {
        NodeSurvey {
            url: format!("http://n{n}:9000"),
            drives: Err("connection refused".to_owned()),
            parity: Default::default(),
        }
    }

    fn formatted(document: &LayoutDocument, n: u128) -> DirectoryContents {
        let cluster = document.layout.cluster;
        DirectoryContents::Formatted {
            drive: DriveId(n),
            cluster,
            document: Some(document.clone()),
        }
    }

    const BLANK: [DirectoryContents; 2] = [DirectoryContents::Blank, DirectoryContents::Blank];

    fn step(me: usize, nodes: &[NodeSurvey]) -> BootstrapStep {
        next_step(me, nodes, &layout(9))
    }

    fn waits_for(step: BootstrapStep, what: &str) {
        let BootstrapStep::Wait(why) = step else { panic!("{step:?} is no wait for {what}") };
        assert!(why.contains(what), "{why}");
    }

    fn refused_for(step: BootstrapStep, what: &str) {
        let BootstrapStep::Refuse(failure) = step else {
            panic!("{step:?} is no refusal for {what}")
        };
        assert!(failure.cause.contains(what), "{failure}");
    }

    /// Only the first node formats a new cluster, and only after it has seen that every drive is
    /// blank.
    #[test]
    fn the_first_node_forms_when_every_drive_is_seen_blank() {
        let all = [node(1, BLANK), node(2, BLANK)];
        assert_eq!(step(0, &all), BootstrapStep::Form(LayoutDocument::of(layout(9))));
        waits_for(step(1, &all), "n1:9000 is formatting");
        waits_for(step(0, &[node(1, BLANK), away(2)]), "n2:9000 (connection refused)");
        waits_for(step(1, &[away(1), node(2, BLANK)]), "n1:9000");
        let corrupt = DirectoryContents::Unusable("device failed".to_owned());
        let bad = [DirectoryContents::Blank, corrupt];
        waits_for(step(0, &[node(1, BLANK), node(2, bad.clone())]), "n2:9000/d2: device failed");
        refused_for(step(0, &[node(1, bad), node(2, BLANK)]), "device failed");
        let mut fewer = node(2, BLANK);
        fewer.drives.as_mut().expect("drives").pop();
        refused_for(step(0, &[node(1, BLANK), fewer]), "different drives");
    }

    /// Goal: a layout that was proposed before a crash is used for formatting. Method: a proposal
    /// on one drive of either node; then a proposal for other volumes, which is not reused.
    #[test]
    fn a_proposal_from_before_is_taken_up_again() {
        let before = LayoutDocument::of(layout(3));
        let one = [DirectoryContents::Proposed(before.clone()), DirectoryContents::Blank];
        for all in [[node(1, one.clone()), node(2, BLANK)], [node(1, BLANK), node(2, one.clone())]]
        {
            assert_eq!(step(0, &all), BootstrapStep::Form(before.clone()));
            waits_for(step(1, &all), "is formatting");
        }
        let pools = parse_volumes(&["http://n{1...2}/e{1...2}".to_owned()]).expect("valid");
        let random = SeededRandom::new(4);
        let other = Layout::plan(ClusterId(5), &pools, "", &random).expect("a layout");
        let other =
            [DirectoryContents::Proposed(LayoutDocument::of(other)), DirectoryContents::Blank];
        let all = [node(1, other), node(2, BLANK)];
        assert_eq!(step(0, &all), BootstrapStep::Form(LayoutDocument::of(layout(9))));
    }

    #[test]
    fn a_cluster_forms_only_with_the_parity_that_all_nodes_have() {
        let with = |parity: &str, mut node: NodeSurvey| {
            node.parity.assignments.push(format!("HOLDFAST_PARITY={parity}"));
            node
        };
        let before = DirectoryContents::Proposed(LayoutDocument::of(layout(3)));
        let first = node(1, [before, DirectoryContents::Blank]);
        let BootstrapStep::Form(formed) = step(0, &[with("1", first), with("1", node(2, BLANK))])
        else {
            panic!("the nodes agree")
        };
        assert_eq!(formed.layout.pools[0].quorum().parity(), 1, "the old proposal is not reused");
        for me in [0, 1] {
            refused_for(step(me, &[with("1", node(1, BLANK)), node(2, BLANK)]), "disagree");
        }
        let invalid = with("3", node(1, BLANK));
        refused_for(step(0, &[invalid.clone(), node(2, BLANK)]), "impossible");
        assert!(matches!(step(0, &[invalid, away(2)]), BootstrapStep::WaitForOperator(_)));
        let existing = with("3", node(1, [1, 2].map(|drive| formatted(&formed, drive))));
        assert_eq!(step(0, &[existing, away(2)]), BootstrapStep::Open(formed));
    }

    /// Goal: once one drive is formatted, no node formats with a new layout, whichever node is
    /// offline (INV-FORM-ONCE). Method: one formatted drive in each position, and the decisions of
    /// both nodes.
    #[test]
    fn one_formatted_drive_settles_the_layout() {
        let document = LayoutDocument::of(layout(3));
        for place in 0..4 {
            let mut all = [node(1, BLANK), node(2, BLANK)];
            let drives = all[place / 2].drives.as_mut().expect("drives");
            drives[place % 2].found = formatted(&document, 7);
            let other = 1 - place / 2;
            assert_eq!(step(place / 2, &all), BootstrapStep::Open(document.clone()), "{place}");
            let BootstrapStep::WaitForOperator(why) = step(other, &all) else {
                panic!("{place}: too few for {other}")
            };
            assert!(why.contains("of the 3 that the cluster needs"), "{why}");
            all[other] = away(other + 1);
            assert_eq!(step(place / 2, &all), BootstrapStep::Open(document.clone()));
        }
        let proposed = DirectoryContents::Proposed(document.clone());
        assert!(may_format(&proposed, &document));
        assert!(!may_format(&DirectoryContents::Blank, &document));
        assert!(!may_format(&proposed, &LayoutDocument::of(layout(4))));
        assert!(!may_format(&formatted(&document, 1), &document));
    }

    /// Goal: a node does not open another cluster because a reused disk of that cluster is mounted
    /// seconds before its own three disks. Method: that case for a single node, and for a node
    /// whose peer has drives of either cluster.
    #[test]
    fn a_minority_of_drives_settles_no_cluster_while_others_are_missing() {
        let (ours, other) = (LayoutDocument::of(layout(3)), LayoutDocument::of(layout(4)));
        let missing = || DirectoryContents::Missing("nothing is mounted there".to_owned());
        let four = |n: usize, found: [DirectoryContents; 4]| {
            let [one, two, three, four] = found;
            let mut all = node(n, [one, two]);
            let more = node(n, [three, four]).drives.expect("drives");
            let more = more.into_iter().zip(["/d3", "/d4"]);
            let more =
                more.map(|(drive, path)| SurveyedDirectory { path: path.to_owned(), ..drive });
            all.drives.as_mut().expect("drives").extend(more);
            all
        };
        let early = || four(1, [formatted(&other, 9), missing(), missing(), missing()]);
        let BootstrapStep::WaitForOperator(why) = step(0, &[early()]) else {
            panic!("it is no majority")
        };
        assert!(why.contains("http://n1:9000/d2: nothing is mounted there"), "{why}");
        let tie = four(1, [formatted(&other, 9), formatted(&ours, 2), missing(), missing()]);
        assert!(matches!(step(0, &[tie]), BootstrapStep::WaitForOperator(_)), "the others decide");
        let late = [formatted(&other, 9), formatted(&ours, 2), formatted(&ours, 3), missing()];
        assert_eq!(step(0, &[four(1, late)]), BootstrapStep::Open(ours.clone()));
        let half = [formatted(&ours, 1), formatted(&ours, 2), missing(), missing()];
        assert_eq!(step(0, &[four(1, half)]), BootstrapStep::Open(ours.clone()));
        let whole = |document| four(2, [5, 6, 7, 8].map(|n| formatted(document, n)));
        assert_eq!(step(0, &[early(), whole(&other)]), BootstrapStep::Open(other.clone()));
        assert!(matches!(step(0, &[early(), away(2)]), BootstrapStep::WaitForOperator(_)));
        let BootstrapStep::WaitForOperator(why) = step(0, &[early(), whole(&ours)]) else {
            panic!("its own drive does not decide")
        };
        assert!(why.contains("only http://n2:9000 has drives of cluster"), "{why}");
    }

    /// Goal: the newest layout on a cluster's drives is used. A tie between two clusters is
    /// refused, and so is a cluster without a layout document.
    #[test]
    fn the_cluster_of_most_drives_rules() {
        let (ours, foreign) = (LayoutDocument::of(layout(3)), LayoutDocument::of(layout(4)));
        let mixed = [formatted(&ours, 1), formatted(&foreign, 2)];
        refused_for(step(0, &[node(1, mixed), away(2)]), "as many drives belong to");
        let mut newer = layout(3);
        newer.generation = 2;
        let newer = LayoutDocument::of(newer);
        let both = [formatted(&ours, 1), formatted(&newer, 2)];
        assert_eq!(step(0, &[node(1, both), away(2)]), BootstrapStep::Open(newer));
        let lost = DirectoryContents::Formatted {
            drive: DriveId(1),
            cluster: ClusterId(1),
            document: None,
        };
        refused_for(
            step(0, &[node(1, [lost, DirectoryContents::Blank]), away(2)]),
            "layout document",
        );
    }
}
