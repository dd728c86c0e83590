//! `adminctl preflight --nodes`: checks the machines of all nodes, and the network between them.
//! Each daemon collects the facts about its own machine, and adminctl evaluates them.

use std::time::Duration;

use holdfast_placement::notation;
use holdfast_preflight::{CheckVerdict, NodeFacts, NodeLink, Report, judge_nodes, report::Check};

use holdfast_types::node_url::{authority_of, is_named};

use crate::{
    client::{Client, ClientError, routes},
    perf,
};

/// The time limit for the nodes' reports. A node queries its drives, and each may take seconds.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(300);

/// The duration of the network test for each pair of nodes, and the size limit of one transfer.
const LINK_TIME: Duration = Duration::from_millis(300);
const LINK_BYTES: u64 = 16 << 20;

/// Runs the checks. Returns the output, and whether no check failed.
pub(crate) async fn run(
    client: Client,
    names: &[String],
    json: bool,
) -> Result<(String, bool), ClientError> {
    let report = report(client, names).await?;
    let is_good = !report.has_failed();
    let text = if json {
        serde_json::to_string_pretty(&report).expect("the report serializes to JSON")
    } else {
        report.text()
    };
    Ok((text, is_good))
}

/// Checks the named nodes, or all nodes if `names` is empty.
pub(crate) async fn report(client: Client, names: &[String]) -> Result<Report, ClientError> {
    let wanted = expand(names)?;
    let client = reachable(client, &wanted).await?.with_timeout(TIMEOUT);
    let answers = client.call(routes::NODES_MACHINE, &[]).await?;
    let is_wanted = |url: &str| wanted.is_empty() || wanted.iter().any(|name| is_named(url, name));
    let (mut nodes, mut silent): (Vec<NodeFacts>, Vec<(String, String)>) = Default::default();
    let mut known = Vec::new();
    for answer in answers {
        let url = answer["node"].as_str().unwrap_or_default().to_owned();
        known.push(url.clone());
        let error = answer["error"].as_str().map(str::to_owned);
        match serde_json::from_value::<NodeFacts>(answer) {
            _ if !is_wanted(&url) => {}
            Ok(facts) => nodes.push(facts),
            Err(strange) => {
                let why = error.unwrap_or_else(|| {
                    format!("its report is from an incompatible release: {strange}")
                });
                silent.push((url, why));
            }
        }
    }
    let is_known = |name: &&String| known.iter().any(|url| is_named(url, name));
    let unknown: Vec<_> = wanted.iter().filter(|name| !is_known(name)).cloned().collect();
    nodes.sort_by(|one, other| one.node.cmp(&other.node));
    let mut links: Vec<NodeLink> = perf::links(&client, LINK_BYTES, LINK_TIME).await?;
    let runs = |url: &str| links.iter().any(|link| link.from == url && link.error.is_empty());
    let daemons = daemons(nodes.len(), &silent, &unknown, runs);
    // An unreachable node gets one line in the `daemons` check, instead of one for each link.
    let answers = |url: &str| nodes.iter().any(|node| node.node == url);
    links.retain(|link| answers(&link.from) && answers(&link.to));
    let mut report = judge_nodes(&nodes, &links);
    report.checks.insert(0, daemons);
    Ok(report)
}

/// The check that all nodes respond to the node at `--endpoint`. `silent` has the nodes without a
/// usable report. `runs` returns whether another node could reach such a node.
fn daemons(
    count: usize,
    silent: &[(String, String)],
    unknown: &[String],
    runs: impl Fn(&str) -> bool,
) -> Check {
    let line = |(node, why): &(String, String)| match runs(node) {
        true => format!("{node} responds to other nodes, but not to the endpoint node: {why}"),
        false => format!("{node}: {why}"),
    };
    let (cut_off, down): (Vec<_>, Vec<_>) = silent.iter().partition(|(node, _)| runs(node));
    let cures = [
        (!unknown.is_empty()).then_some("adminctl cluster info"),
        (!down.is_empty()).then_some("systemctl status holdfast"),
        (!cut_off.is_empty()).then_some("# check the firewalls between these nodes"),
    ];
    let unknown = unknown.iter().map(|name| format!("{name}: not a node of this cluster"));
    let lines: Vec<_> = silent.iter().map(line).chain(unknown).collect();
    let (verdict, found) = match lines[..] {
        [] => (CheckVerdict::Pass, format!("{count} responding")),
        _ => (CheckVerdict::Fail, lines.join("\n")),
    };
    let why = "an unreachable node does not serve the cluster, and its machine cannot be checked";
    let cure = cures.into_iter().flatten().collect::<Vec<_>>().join("\n");
    Check { name: "daemons", verdict, found, why, cure }
}

/// Expands patterns such as `storage-node{1...8}` into names.
fn expand(names: &[String]) -> Result<Vec<String>, ClientError> {
    let wrong = |error: holdfast_placement::PlacementError| {
        ClientError::InvalidArguments(format!("invalid --nodes: {error}; {}", error.cure()))
    };
    let mut all = Vec::new();
    for name in names {
        all.extend(notation::expand(name.trim_end_matches('/')).map_err(wrong)?);
    }
    Ok(all)
}

/// Returns `client` if its endpoint is reachable, and otherwise a client for the first `wanted`
/// node that responds. A name without a port gets the endpoint's port.
async fn reachable(client: Client, wanted: &[String]) -> Result<Client, ClientError> {
    let alive = client.get("/_health/live", &[]).await;
    let Err(refused @ ClientError::Unreachable { .. }) = alive else { return Ok(client) };
    let (scheme, rest) = client.endpoint().split_once("://").unwrap_or(("http", ""));
    let port = rest.trim_end_matches('/').rsplit_once(':').map_or("9000", |(_, port)| port);
    for name in wanted {
        let named = authority_of(name);
        let has_port = named.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let authority = if has_port { named.to_owned() } else { format!("{named}:{port}") };
        let other = client.at(&format!("{scheme}://{authority}"))?;
        if other.get("/_health/live", &[]).await.is_ok() {
            return Ok(other);
        }
    }
    Err(refused)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_named_as_people_do() {
        let names = expand(&["n{1...3}".to_owned(), "http://m:9000/".to_owned()]).expect("names");
        assert_eq!(names, ["n1", "n2", "n3", "http://m:9000"]);
        assert!(expand(&["n{1..3}".to_owned()]).is_err());
        for name in ["n1", "n1:9000", "http://n1:9000"] {
            assert!(is_named("http://n1:9000", name), "{name}");
        }
        assert!(!is_named("http://n1:9000", "n") && !is_named("http://n1:9000", "9000"));
    }

    #[test]
    fn silent_nodes_fail() {
        assert_eq!(daemons(2, &[], &[], |_| true).verdict, CheckVerdict::Pass);
        let silent =
            [("n8", "late"), ("n9", "refused")].map(|(n, why)| (n.to_owned(), why.to_owned()));
        let failed = daemons(1, &silent, &[], |node| node == "n8");
        assert_eq!(failed.verdict, CheckVerdict::Fail);
        assert!(
            failed.found.starts_with("n8 responds to other nodes")
                && failed.found.ends_with("\nn9: refused")
        );
        assert!(failed.cure.contains("firewall") && failed.cure.contains("systemctl"));
        let misspelt = daemons(1, &[], &["n0".to_owned()], |_| false);
        assert_eq!(
            (misspelt.verdict, misspelt.cure.as_str()),
            (CheckVerdict::Fail, "adminctl cluster info")
        );
    }
}
