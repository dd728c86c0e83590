//! Describes outages and unreachable nodes, with their causes, in one sentence each.

use holdfast_types::{
    DriveCause,
    view::{ACCEPT_COMMAND, ClusterView, DriveView, NodeView, SetView},
};

use crate::{
    cluster::{drives_of, is_full, is_unreachable},
    codes::{MISSING_DRIVE_SYMPTOMS, NO_QUORUM, NODE_UNREACHABLE, OUTAGE_SYMPTOMS},
    drives::{fix_for_drive, with_steps},
    fix::Fix,
    problem::{Problem, critical, join, name_sets, problem},
    space,
};

/// The one problem that every page of the console shows: an outage, or else unreachable nodes.
#[must_use]
pub fn headline(cluster: &ClusterView) -> Option<Problem> {
    find(cluster).or_else(|| space::find_full(cluster)).or_else(|| {
        let what = format!("{}; reads and writes continue", unreachable(down_nodes(cluster))?);
        Some(problem(NODE_UNREACHABLE, what, Fix::hardware("")))
    })
}

/// One problem for all sets that have too few working drives to accept writes.
pub(crate) fn find(cluster: &ClusterView) -> Option<Problem> {
    let has_stopped = |set: &&SetView| set.write_failures_left.is_none() && !is_full(cluster, set);
    let sets: Vec<&SetView> = cluster.sets.iter().filter(has_stopped).collect();
    if sets.is_empty() {
        return None;
    }
    let missing = cluster.drives.iter().filter(|drive| !drive.state.serves());
    let missing = missing.filter(|drive| sets.iter().any(|set| set.set == drive.set));
    let (on_down_nodes, others): (Vec<&DriveView>, Vec<&DriveView>) =
        missing.partition(|drive| is_unreachable(cluster, &drive.node));
    let offline = others.iter().filter(|drive| drive.has_cause(DriveCause::Operator)).count();
    let refused = others.iter().filter(|drive| drive.has_cause(DriveCause::LostWrites)).count();
    let nodes = down_nodes(cluster).filter(|it| on_down_nodes.iter().any(|on| on.node == it.node));
    let causes = [
        unreachable(nodes),
        count_drives(offline, "was taken offline", "were taken offline"),
        count_drives(refused, "has lost writes", "have lost writes")
            .map(|cause| format!("{cause} (see {ACCEPT_COMMAND})")),
        count_drives(
            others.len().saturating_sub(offline + refused),
            "is out of service",
            "are out of service",
        ),
    ];
    let causes: Vec<String> = causes.into_iter().flatten().collect();
    let because = if causes.is_empty() { "" } else { " because " };
    let explanation = if offline == 1 {
        String::new()
    } else if offline > 0 {
        "run `adminctl drive online ID` for the drives that `adminctl drive list` shows as offline"
            .to_owned()
    } else if !on_down_nodes.is_empty() {
        "bring the nodes back (`journalctl -u holdfast` there shows why they stopped); if their \
         drives are permanently lost, see `adminctl set list`"
            .to_owned()
    } else if let Some(drive) = only_drive(cluster, sets[0]) {
        let steps = with_steps(cluster, drive);
        format!("{steps}; keep its disk, because it has the only copy of the store")
    } else if let [only] = sets[..] {
        only.cure.clone()
    } else {
        format!("set {}: {}; `adminctl set list` shows the other sets", sets[0].set, sets[0].cure)
    };
    let with_cause = |cause| others.iter().find(|drive| drive.has_cause(cause));
    let fix = match with_cause(DriveCause::Operator).or(with_cause(DriveCause::LostWrites)) {
        Some(drive) if offline > 0 || on_down_nodes.is_empty() => fix_for_drive(cluster, drive),
        _ if !on_down_nodes.is_empty() => Fix::hardware(""),
        _ => fix_for_set(cluster, sets[0]),
    };
    let what = format!("{}{because}{}", effect(&sets), join(causes));
    let mut found = critical(NO_QUORUM, what, fix.explained(explanation))
        .on_sets(sets.iter().map(|set| set.set))
        .on_nodes(on_down_nodes.iter().map(|drive| &drive.node))
        .explaining(OUTAGE_SYMPTOMS);
    // While the advice is about drives that were taken offline, each node keeps its own.
    if offline == 0 {
        found = found.explaining(&[NODE_UNREACHABLE]);
    }
    Some(others.into_iter().fold(found, Problem::on_drive))
}

/// The fix for a set that cannot accept writes although its nodes are reachable.
fn fix_for_set(cluster: &ClusterView, set: &SetView) -> Fix {
    let SetView { pool, set: index, dead_drives, .. } = set;
    let gone = drives_of(cluster, *index).filter(|drive| !drive.state.serves()).count() as u32;
    let repair = Fix::hardware("");
    if let Some(drive) = only_drive(cluster, set) {
        repair.or_run(&format!("drive replace {}", drive.drive)).losing_data()
    } else if set.drives.saturating_sub(gone) < set.quorum().read().into() {
        repair.or_run(&format!("pool abandon {pool} --set {index}")).losing_data()
    } else if !dead_drives.is_empty() {
        let dead = dead_drives.join(" ");
        repair.or_run(&format!("set recover {index} --dead {dead}")).losing_data()
    } else if set.drives_serving == set.drives && !drives_of(cluster, *index).any(lacks_space) {
        Fix::automatic("")
    } else {
        repair
    }
}

/// The failed drive of a store that began with one drive. Its set has the buckets and users, and so
/// cannot be abandoned.
fn only_drive<'a>(cluster: &'a ClusterView, set: &SetView) -> Option<&'a DriveView> {
    let is_store = set.drives == 1 && (set.set == 0 || cluster.sets.len() == 1);
    let has_failed = |it: &&DriveView| !it.state.serves() && it.has_cause(DriveCause::Other);
    drives_of(cluster, set.set).find(has_failed).filter(|_| is_store)
}

const fn lacks_space(drive: &DriveView) -> bool {
    drive.free_bytes == 0 && drive.capacity_bytes > 0
}

/// A problem for each unreachable node that has drives.
pub(crate) fn nodes(cluster: &ClusterView) -> impl Iterator<Item = Problem> {
    down_nodes(cluster).map(|node| {
        let fix = "check the log on that node (`journalctl -u holdfast`), and restart it. If the \
                   machine is lost, start another with the same host name and settings, and with \
                   the old disks or blank ones; or replace its pool with `adminctl pool add` and \
                   `adminctl pool decommission`";
        let cause = match plain_cause(&node.detail).as_str() {
            "" => String::new(),
            cause => format!(" ({cause})"),
        };
        let what = format!("{} is unreachable{cause}", node.node);
        let drives = cluster.drives.iter().filter(|drive| drive.node == node.node);
        problem(NODE_UNREACHABLE, what, Fix::hardware(fix))
            .on_nodes([&node.node])
            .on_sets(drives.map(|drive| drive.set))
            .explaining(MISSING_DRIVE_SYMPTOMS)
    })
}

/// Shortens a chain of errors by removing the parts that only name a layer of the network stack.
fn plain_cause(chain: &str) -> String {
    let chain = chain.split(" (os error").next().unwrap_or_default();
    let is_cause = |link: &&str| !matches!(*link, "transport error" | "connection error");
    chain.split(": ").filter(is_cause).collect::<Vec<_>>().join(": ")
}

fn down_nodes(cluster: &ClusterView) -> impl Iterator<Item = &NodeView> {
    cluster.nodes.iter().filter(|node| !node.answers && node.drives > 0)
}

fn effect(stopped: &[&SetView]) -> String {
    let name = |sets: &[&SetView]| name_sets(&Vec::from_iter(sets.iter().map(|set| set.set)));
    let unreadable: Vec<&SetView> =
        stopped.iter().copied().filter(|set| set.read_failures_left.is_none()).collect();
    let reads = match unreadable.len() {
        0 => String::new(),
        count if count == stopped.len() => " or serve reads".to_owned(),
        _ => format!(" and {} cannot serve reads", name(&unreadable)),
    };
    format!("{} cannot accept writes{reads}", name(stopped))
}

fn unreachable<'a>(nodes: impl Iterator<Item = &'a NodeView>) -> Option<String> {
    let urls: Vec<String> = nodes.map(|node| node.node.clone()).collect();
    match urls.len() {
        0 => None,
        1 => Some(format!("node {} is unreachable", join(urls))),
        _ => Some(format!("nodes {} are unreachable", join(urls))),
    }
}

fn count_drives(count: usize, singular: &str, plural: &str) -> Option<String> {
    match count {
        0 => None,
        1 => Some(format!("1 drive {singular}")),
        _ => Some(format!("{count} drives {plural}")),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{
        DriveState,
        view::{NodeConditionView, NodeWarning, WarningKind},
    };

    use super::*;
    use crate::{fix::RemedyKind, tests::drive};

    #[test]
    fn an_outage_of_many_sets_is_one_sentence_without_its_consequences() {
        let set = |set| SetView {
            set,
            read_failures_left: (set > 0).then_some(0),
            cure: "run set recover".to_owned(),
            ..SetView::default()
        };
        let down = NodeView {
            node: "http://b".to_owned(),
            drives: 1,
            detail: "Connection refused (os error 111): transport error".to_owned(),
            ..NodeView::default()
        };
        let cluster = ClusterView {
            nodes: vec![down],
            sets: (0..8).map(set).collect(),
            drives: vec![
                DriveView {
                    cause: Some(DriveCause::Operator),
                    ..drive("http://a", DriveState::Offline, "an operator took it out")
                },
                drive("http://a", DriveState::Faulty, "fsync failed"),
                drive("http://b", DriveState::Offline, "transport error"),
            ],
            ..ClusterView::default()
        };
        let error = "set 0 lacks drives: need 2, have 1: transport error";
        let warnings = vec![NodeWarning::new(WarningKind::Site, error)];
        let node = NodeConditionView { warnings, ..NodeConditionView::default() };
        let found = crate::tests::find(&cluster, &[node]);
        assert_eq!(
            found[0].what,
            "sets 0, 1, 2 and 5 more cannot accept writes and set 0 cannot serve reads because \
             node http://b is unreachable, 1 drive was taken offline and 1 drive is out of service"
        );
        let text = crate::text(&found);
        assert!(!text.contains("transport") && !text.contains("recover"), "{text}");
    }

    #[test]
    fn a_full_set_needs_hardware_even_while_it_is_rebuilt() {
        let kind = |free_bytes| {
            let rebuilt = drive("http://a", DriveState::Rebuilding, "");
            let drives = vec![DriveView { capacity_bytes: 10, free_bytes, ..rebuilt }; 4];
            let sets = vec![SetView { drives: 4, drives_serving: 4, ..SetView::default() }];
            find(&ClusterView { sets, drives, ..ClusterView::default() }).unwrap().remedy.kind
        };
        assert_eq!(kind(0), RemedyKind::Hardware);
        assert_eq!(kind(5), RemedyKind::Automatic);
    }

    #[test]
    fn the_last_resort_depends_on_the_number_of_dead_drives() {
        let command = |dead: u32| {
            let drives = vec![drive("http://a", DriveState::Faulty, ""); dead as usize];
            let dead_drives = vec!["x".to_owned(), "y".to_owned()];
            let set =
                SetView { drives: 4, drives_serving: 4 - dead, dead_drives, ..Default::default() };
            let cluster = ClusterView { sets: vec![set], drives, ..ClusterView::default() };
            find(&cluster).unwrap().remedy.command.join(" ")
        };
        assert_eq!(command(2), "adminctl set recover 0 --dead x y");
        assert_eq!(command(3), "adminctl pool abandon 0 --set 0");
    }

    #[test]
    fn a_cause_does_not_name_the_layers_that_reported_it() {
        let reset = "transport error: connection error: connection reset";
        assert_eq!(plain_cause(reset), "connection reset");
        assert_eq!(plain_cause("transport error"), "");
    }
}
