//! Reports the buckets, access keys and nodes whose requests keep being refused.
//!
//! A load balancer spreads the requests for a bucket or with a key, so the counts of all nodes are
//! added up.

use std::collections::BTreeMap;

use holdfast_types::{
    amount::show_bytes,
    view::{NodeConditionView, RefusalCause, RefusalSeries},
};

use crate::{
    codes::REQUESTS_FAILED,
    fix::{Fix, shell_word},
    problem::{Problem, codes, problem},
};

codes! {
    QUOTA_FULL = "quota-full" in Other;
    EVICTION_BEHIND = "eviction-behind" in Other;
    ACCESS_KEY_EXPIRED = "access-key-expired" in Other;
    NODE_OVERLOADED = "node-overloaded" in Other;
}

/// Refusals are a problem once they have gone on for this long. One request with its retries, or a
/// burst of load, is over sooner.
const LASTING_SECONDS: u64 = 20;

/// Fewer refusals than this are no problem, however far apart they are.
const REQUESTS_MIN: u64 = 6;

type NodeSeries<'a> = (&'a NodeConditionView, &'a RefusalSeries);

pub(crate) fn find(nodes: &[NodeConditionView]) -> Vec<Problem> {
    let mut by_cause = BTreeMap::<_, Vec<NodeSeries<'_>>>::new();
    for node in nodes {
        for series in &node.refusals {
            let subject = if series.subject.is_empty() { &node.node } else { &series.subject };
            by_cause.entry((series.cause, subject)).or_default().push((node, series));
        }
    }
    let describe = |((cause, subject), seen): ((_, &String), Vec<NodeSeries<'_>>)| {
        let found = describe(cause, subject, seen[0].0, &count_if_lasting(&seen)?)?;
        Some(found.on_nodes(seen.iter().map(|(node, _)| &node.node)))
    };
    by_cause.into_iter().filter_map(describe).collect()
}

/// Such as `12 requests in the last 40 s`.
fn count_if_lasting(seen: &[NodeSeries<'_>]) -> Option<String> {
    let series = || seen.iter().map(|(_, series)| series);
    let requests: u64 = series().map(|it| it.requests).sum();
    let first = series().map(|it| it.seconds_since_first).max()?;
    let last = series().map(|it| it.seconds_since_last).min()?;
    let time = if first < 120 { format!("{first} s") } else { format!("{} minutes", first / 60) };
    let is_lasting = requests >= REQUESTS_MIN && first.saturating_sub(last) >= LASTING_SECONDS;
    is_lasting.then(|| format!("{requests} requests in the last {time}"))
}

fn describe(
    cause: RefusalCause,
    subject: &str,
    node: &NodeConditionView,
    count: &str,
) -> Option<Problem> {
    const SPREAD: &str = "or spread the clients over more nodes, or lower their concurrency";
    let word = shell_word(subject);
    let (code, why, fix) = match cause {
        RefusalCause::Quota => (
            QUOTA_FULL,
            format!("the quota of bucket {subject} has refused"),
            format!(
                "raise it with `adminctl bucket quota set {word} SIZE`, or permanently delete \
                 objects or old versions there"
            ),
        ),
        RefusalCause::Eviction => (
            EVICTION_BEHIND,
            format!("eviction in bucket {subject} does not keep up, and has delayed or refused"),
            format!(
                "fix any problems of drives or workers; otherwise write fewer or larger objects, \
                 or raise the quota with `adminctl bucket quota set {word} SIZE --evict`"
            ),
        ),
        RefusalCause::ExpiredKey => (
            ACCESS_KEY_EXPIRED,
            format!("access key {subject} has expired, but has signed"),
            format!(
                "give its application a new key from `adminctl accesskey create`, and run \
                 `adminctl accesskey remove {word}`"
            ),
        ),
        RefusalCause::Connections => (
            NODE_OVERLOADED,
            format!("all connections of {subject} are busy, and it has refused"),
            format!(
                "raise its limit of {} open files (`LimitNOFILE`, `ulimit -n`) and restart it, \
                 {SPREAD}",
                node.sizes.open_files_max
            ),
        ),
        RefusalCause::Memory => (
            NODE_OVERLOADED,
            format!("{subject} has too little memory for its load, and has refused"),
            format!(
                "give it more than {} (HOLDFAST_MEMORY, or its container's limit), remove any \
                 HOLDFAST_REQUESTS, and restart it, {SPREAD}",
                show_bytes(node.sizes.memory_bytes)
            ),
        ),
        RefusalCause::Other => return None,
    };
    let symptoms: &[_] = if code == NODE_OVERLOADED { &[REQUESTS_FAILED] } else { &[] };
    Some(problem(code, format!("{why} {count}"), Fix::external(fix)).explaining(symptoms))
}

#[cfg(test)]
mod tests {
    use holdfast_types::view::ClusterView;

    use super::*;

    /// The problems if each node has this number of refusals, from and until these seconds ago.
    fn problems(cause: RefusalCause, subject: &str, seen: &[(u64, u64, u64)]) -> Vec<Problem> {
        let node = |(at, (requests, first, last)): (usize, &(u64, u64, u64))| NodeConditionView {
            node: format!("n{at}"),
            refusals: vec![RefusalSeries {
                cause,
                subject: subject.to_owned(),
                requests: *requests,
                seconds_since_first: *first,
                seconds_since_last: *last,
            }],
            ..NodeConditionView::default()
        };
        let nodes = Vec::from_iter(seen.iter().enumerate().map(node));
        crate::tests::find(&ClusterView::default(), &nodes)
    }

    #[test]
    fn only_lasting_refusals_are_a_problem() {
        let count = |seen| problems(RefusalCause::Quota, "photos", &[seen]).len();
        assert_eq!(count((500, 40, 30)), 0, "a burst");
        assert_eq!(count((2, 50, 0)), 0, "too few");
        assert_eq!(count((6, 50, 30)), 1);
    }

    #[test]
    fn refusals_of_a_key_add_up_across_nodes_and_those_of_a_node_do_not() {
        let seen = [(3, 30, 20), (3, 12, 2)];
        let found = problems(RefusalCause::ExpiredKey, "APP", &seen);
        let what = "access key APP has expired, but has signed 6 requests in the last 30 s";
        assert_eq!(found[0].what, what);
        assert_eq!(problems(RefusalCause::Connections, "", &seen), []);
        let found = problems(RefusalCause::Memory, "", &[(3, 30, 0), (9, 30, 0)]);
        assert!(found.len() == 1 && found[0].what.starts_with("n1 has too little"), "{found:?}");
    }

    #[test]
    fn reports_of_other_releases_are_read() {
        let newer = r#"{"refusals": [{"cause": "new", "requests": 9, "seconds_since_first": 99}]}"#;
        let nodes = ["{}", newer].map(|json| serde_json::from_str(json).unwrap());
        assert_eq!(find(&nodes), []);
    }
}
