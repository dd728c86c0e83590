//! Describes outages and unreachable nodes, with their causes, in one sentence each.

use holdfast_types::{
    DriveCause,
    view::{ACCEPT_COMMAND, ClusterView, DriveView, NodeView, SetView},
};

use crate::{Area, Fix, Problem, critical, fix_for_drive, is_unreachable, problem};

/// The most items in a list of nodes or sets. In a list that had to be shortened, the last item is
/// the number of omitted names.
const NAMES_MAX: usize = 4;

/// Whether a message reports that a request found no quorum. It matches the text, because warnings
/// have no field for their cause.
pub(crate) fn is_quorum_error(message: &str) -> bool {
    message.contains(" lacks drives: need ")
}

/// The one problem that every page of the console shows: an outage, or else unreachable nodes.
#[must_use]
pub fn headline(cluster: &ClusterView) -> Option<Problem> {
    find(cluster).or_else(|| {
        let cause = unreachable(down_nodes(cluster))?;
        Some(problem(
            Area::Drives,
            format!("{cause}; reads and writes continue"),
            Fix::hardware(""),
        ))
    })
}

/// Whether any set cannot accept writes.
#[must_use]
pub fn has_outage(cluster: &ClusterView) -> bool {
    cluster.sets.iter().any(|set| set.write_failures_left.is_none())
}

/// One problem for all sets that cannot accept writes.
pub(crate) fn find(cluster: &ClusterView) -> Option<Problem> {
    let sets: Vec<&SetView> =
        cluster.sets.iter().filter(|set| set.write_failures_left.is_none()).collect();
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
    let explanation = if offline > 0 {
        "run `adminctl drive online ID` for the drives that `adminctl drive list` shows as offline"
            .to_owned()
    } else if !on_down_nodes.is_empty() {
        "bring the nodes back (`journalctl -u holdfast` there shows why they stopped); if their \
         drives are permanently lost, see `adminctl set list`"
            .to_owned()
    } else if let [only] = sets[..] {
        only.cure.clone()
    } else {
        format!("set {}: {}; `adminctl set list` shows the other sets", sets[0].set, sets[0].cure)
    };
    let with_cause = |cause| others.iter().find(|drive| drive.has_cause(cause));
    let fix = match with_cause(DriveCause::Operator).or(with_cause(DriveCause::LostWrites)) {
        Some(drive) if offline > 0 || on_down_nodes.is_empty() => fix_for_drive(cluster, drive),
        _ if !on_down_nodes.is_empty() => Fix::hardware(""),
        _ => fix_for_set(sets[0]),
    };
    let what = format!("{}{because}{}", effect(&sets), join(causes));
    Some(critical(Area::Drives, what, fix.explained(explanation)))
}

/// The fix for a set that cannot accept writes although its nodes are reachable. The command of
/// last resort is taken from the advice that the node wrote for the set. That is safe because the
/// command's arguments are only numbers and IDs.
fn fix_for_set(set: &SetView) -> Fix {
    let SetView { pool, set: index, cure, .. } = set;
    if let Some((_, arguments)) = cure.split_once("adminctl set recover ") {
        Fix::hardware("").or_run(&format!("set recover {arguments}")).losing_data()
    } else if cure.contains("adminctl pool abandon") {
        Fix::hardware("").or_run(&format!("pool abandon {pool} --set {index}")).losing_data()
    } else if cure.ends_with("writes resume automatically") {
        Fix::automatic("")
    } else {
        Fix::hardware("")
    }
}

/// A problem for each unreachable node that has drives.
pub(crate) fn nodes(cluster: &ClusterView) -> impl Iterator<Item = Problem> {
    down_nodes(cluster).map(|node| {
        let fix = "check the log on that node (`journalctl -u holdfast`); restart the node, or \
                   move its drives to other nodes";
        let cause = match plain_cause(&node.detail).as_str() {
            "" => String::new(),
            cause => format!(" ({cause})"),
        };
        problem(Area::Drives, format!("{} is unreachable{cause}", node.node), Fix::hardware(fix))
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
    let name = |sets: &[&SetView]| {
        let noun = if sets.len() == 1 { "set" } else { "sets" };
        format!("{noun} {}", join(sets.iter().map(|set| set.set.to_string()).collect()))
    };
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

/// Joins names as `a, b and c`. A long list ends with the number of omitted names.
fn join(mut names: Vec<String>) -> String {
    if names.len() > NAMES_MAX {
        let others = names.split_off(NAMES_MAX - 1).len();
        names.push(format!("{others} more"));
    }
    let last = names.pop().unwrap_or_default();
    if names.is_empty() { last } else { format!("{} and {last}", names.join(", ")) }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{DriveState, view::NodeConditionView};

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
        let key_warnings = vec!["set 0 lacks drives: need 2, have 1: transport error".to_owned()];
        let node = NodeConditionView { key_warnings, ..NodeConditionView::default() };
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
        let kind = |cure: &str| {
            let set = SetView { drives_rebuilding: 1, cure: cure.to_owned(), ..SetView::default() };
            fix_for_set(&set).into_advice("").1.kind
        };
        assert_eq!(kind("drives are full: free up space"), RemedyKind::Hardware);
        let rebuilding = "a drive is being rebuilt; writes resume automatically";
        assert_eq!(kind(rebuilding), RemedyKind::Automatic);
    }

    #[test]
    fn a_cause_does_not_name_the_layers_that_reported_it() {
        let reset = "transport error: connection error: connection reset";
        assert_eq!(plain_cause(reset), "connection reset");
        assert_eq!(plain_cause("transport error"), "");
    }
}
