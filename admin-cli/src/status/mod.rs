//! `adminctl status`: the cluster's capacity, problems, level and version, and whether a node can
//! be stopped safely.

mod request;
mod versions;
mod workers;

use clap::Subcommand;
use futures::TryFutureExt as _;
use holdfast_diagnosis::{self as problems, BackgroundReports, Problem, ReportError, fullest};
use holdfast_types::{
    ClusterLevel, ErrorCause,
    amount::show_bytes,
    node_url::is_named,
    view::{self, ClusterView, NodeConditionView, SizesView},
};
use serde::{Deserialize, Serialize};

use crate::{
    client::{Client, ClientError, documents},
    level, redundancy, replicate, site,
    tables::print,
};

/// The fullest set is named only if the usage of its fullest drive is more than this many
/// percentage points above the cluster's average. Smaller differences are normal.
const EVEN_PERCENT: u64 = 5;

/// The arguments of `adminctl status`. Without a subcommand, it shows a summary.
#[derive(clap::Args, Default)]
pub(crate) struct StatusArgs {
    #[command(subcommand)]
    question: Option<StatusSubcommand>,
}

#[derive(Subcommand)]
enum StatusSubcommand {
    /// Show used and free capacity.
    Capacity,
    /// List current problems, each with its fix.
    Problems,
    /// List the background workers of all nodes, with their last errors.
    Workers,
    /// Check whether a node can be stopped without interrupting writes or pending repairs. Exits
    /// with code 0 if it can, and 1 if not.
    Stop {
        /// URL or host name of the node. Defaults to the node at --endpoint.
        node: Option<String>,
    },
    /// Explain why a request was slow, or list the slowest and the failed requests.
    Request {
        /// Request ID from the x-amz-request-id response header. Omit it to list the slowest and
        /// the failed requests.
        id: Option<String>,
    },
}

/// How full the cluster is.
#[derive(Serialize, Default, PartialEq, Eq, Debug)]
struct CapacityReport {
    percent: u64,
    #[serde(flatten)]
    bytes: view::Capacity,
    /// The number of drives that report no capacity, and whose share is therefore estimated.
    estimated_drives: usize,
    fullest_set: u32,
    fullest_percent: u64,
}

/// Whether a node may stop.
#[derive(Serialize)]
struct StopCheck {
    node: String,
    may_stop: bool,
    /// The sets that would lose their write quorum.
    stopped_sets: Vec<u32>,
    pending_repairs: Vec<DriveBacklog>,
    /// The sets with versions that lack shards and would become unreadable.
    reduced_sets: Vec<u32>,
}

/// The pending repairs of another node's drive.
#[derive(Serialize, Deserialize)]
struct DriveBacklog {
    drive: String,
    repairs: u64,
    /// Whether their number has stopped falling.
    stalled: bool,
}

/// Runs an `adminctl status` command. Returns the output, and false if `status stop` finds that the
/// node must not stop.
pub(crate) async fn run(
    client: &Client,
    asked: &StatusArgs,
    json: bool,
) -> Result<(String, bool), ClientError> {
    if let Some(StatusSubcommand::Request { id }) = &asked.question {
        return request::explain(client, id.as_deref(), json).await.map(|text| (text, true));
    }
    let cluster: ClusterView = client.view("/_admin/v1/cluster").await.map_err(explain)?;
    match &asked.question {
        Some(StatusSubcommand::Capacity) => {
            let capacity = capacity(&cluster);
            print(json, &capacity, || capacity.text()).map(|text| (text, true))
        }
        Some(StatusSubcommand::Problems) => {
            let (nodes, work) = tokio::join!(conditions(client), background(client, &cluster));
            let found = problems::find(&cluster, &nodes?, &work);
            print(json, &found, || problems::text(&found)).map(|text| (text, true))
        }
        Some(StatusSubcommand::Workers) => {
            let nodes = conditions(client).await?;
            let text = print(json, &workers::to_json(&nodes), || workers::text(&nodes))?;
            Ok((text, true))
        }
        Some(StatusSubcommand::Stop { node }) => {
            let stop = stop(client, &cluster, node.as_deref()).await?;
            let text = print(json, &stop, || stop.text())?;
            Ok((text, stop.may_stop))
        }
        _ => {
            let asked = tokio::try_join!(stop(client, &cluster, None), conditions(client));
            let (stop, conditions) = asked?;
            let work = background(client, &cluster).await;
            let capacity = capacity(&cluster);
            let problems = problems::find(&cluster, &conditions, &work);
            let level = cluster.level;
            let destinations: Vec<_> = conditions.iter().flat_map(|it| &it.destinations).collect();
            let site = site::if_paired(client, &cluster).await;
            let survives = redundancy::SurvivedFailures::of(&cluster.sets);
            let all = serde_json::json!({
                "capacity": capacity, "problems": problems, "stop": stop, "level": level,
                "destinations": destinations, "site": site, "survives": survives,
                "pools": cluster.pools,
                "redundancy": redundancy::to_json(&cluster.sets),
                "versions": versions::to_json(&conditions),
            });
            let mut text = overview(&capacity, &problems, &stop, &cluster);
            let measured = redundancy::summary(&cluster.sets);
            text += &format!("\nshards    {}; {measured}", survives.text());
            text.extend(cluster.pools.iter().filter_map(describe_parity));
            text += &format!("\nversion   {}", versions::summary(&conditions));
            for problem in problems::find_backup(&conditions).chunks(1) {
                text += &format!("\nbackup    {}", problems::text(problem));
            }
            if let Some(summary) = replicate::tables::summary(&destinations) {
                text += &format!("\nreplicas  {summary}");
            }
            if let Some(site) = &site {
                text += &format!("\nsite      this cluster is {}", site::summary(site));
                for stopped in site::stopped_destinations(site) {
                    text += &format!("\nstopped   {stopped}");
                }
            }
            print(json, &all, || text).map(|text| (text, true))
        }
    }
}

/// The line with a pool's parity; `None` if the node runs an older release, which does not report
/// the parity.
fn describe_parity(pool: &view::PoolView) -> Option<String> {
    let tolerance = pool.tolerance?;
    let view::PoolTolerance { data_shards, parity, .. } = tolerance;
    let index = pool.index;
    Some(format!(
        "\nparity    pool {index}: {data_shards} + {parity}; when healthy, it {tolerance}"
    ))
}

/// Explains a `NoQuorum` error: without a read quorum, a node cannot read the users, so it
/// authorizes only root.
fn explain(error: ClientError) -> ClientError {
    match error {
        ClientError::Refused { code, cause: cause @ Some(ErrorCause::NoQuorum), .. } => {
            let message = "reads and writes have stopped because too few drives are online; \
                           until they are back, only root can see the cluster's state";
            ClientError::Refused { code, message: message.to_owned(), cause }
        }
        other => other,
    }
}

fn overview(
    capacity: &CapacityReport,
    problems: &[Problem],
    stop: &StopCheck,
    cluster: &ClusterView,
) -> String {
    let worst = match problems {
        [] => "none".to_owned(),
        [only] => only.what.clone(),
        [worst, ..] => {
            let count = problems.len();
            format!("{count}, `adminctl status problems` lists them; the worst: {}", worst.what)
        }
    };
    let has_outage = problems::has_outage(cluster);
    let stop = match has_outage && !stop.may_stop {
        true => format!("{} must not stop until writes work again", stop.node),
        false => stop.text(),
    };
    // A node that could not read the stored level reports the lowest level.
    let level = match has_outage && cluster.level < ClusterLevel::NEWEST {
        true => "unknown without a quorum".to_owned(),
        false => level::summary(cluster.level),
    };
    format!("capacity  {}\nproblems  {worst}\nstop      {stop}\nlevel     {level}", capacity.text())
}

/// Requests the condition of every node.
async fn conditions(client: &Client) -> Result<Vec<NodeConditionView>, ClientError> {
    documents(&client.get("/_admin/v1/nodes", &[]).await?)
}

async fn background(client: &Client, cluster: &ClusterView) -> BackgroundReports {
    let failed = |error: ClientError| {
        let message = error.to_string();
        let code = if let ClientError::Refused { code, .. } = error { code } else { String::new() };
        ReportError { code, message }
    };
    BackgroundReports::read(cluster, |path| client.get(path, &[]).map_err(failed)).await
}

fn capacity(cluster: &ClusterView) -> CapacityReport {
    let sets = cluster.sets.iter().map(|set| (fullest(cluster, set.set), set.set));
    let (fullest_percent, fullest_set) = sets.max().unwrap_or_default();
    let bytes = cluster.capacity();
    let estimated_drives = cluster.drives.iter().filter(|drive| drive.capacity_bytes == 0).count();
    CapacityReport {
        percent: bytes.percent(),
        bytes,
        estimated_drives,
        fullest_set,
        fullest_percent,
    }
}

impl CapacityReport {
    fn text(&self) -> String {
        let Self { percent, bytes, estimated_drives, fullest_set, fullest_percent } = self;
        let mut parts = vec![format!(
            "{percent} % full: {} of objects stored, {} more fit ({} used of {} raw)",
            show_bytes(bytes.usable_used_bytes),
            show_bytes(bytes.usable_free_bytes),
            show_bytes(bytes.used_bytes),
            show_bytes(bytes.capacity_bytes)
        )];
        if *fullest_percent > percent + EVEN_PERCENT {
            parts.push(format!("set {fullest_set} is the fullest, with {fullest_percent} %"));
        }
        if *estimated_drives > 0 {
            parts.push(format!("offline drives ({estimated_drives}) are estimated"));
        }
        parts.join("; ")
    }
}

async fn stop(
    client: &Client,
    cluster: &ClusterView,
    named: Option<&str>,
) -> Result<StopCheck, ClientError> {
    let node = match named {
        Some(named) => find(cluster, named)?,
        None => client.view::<SizesView>("/_admin/v1/sizes").await?.node,
    };
    let stopped_sets = cluster.stopped_sets(false, Some(&node));
    let pending_repairs = match client.get("/_admin/v1/repairs", &[("node", &node)]).await {
        // A node of an older release lacks this route.
        Err(ClientError::Refused { code, .. }) if code == "NotImplemented" => Vec::new(),
        reply => serde_json::from_slice(&reply?)?,
    };
    Ok(StopCheck::new(node, stopped_sets, pending_repairs).with_redundancy(cluster))
}

/// Finds a node's URL, given that URL or its host. The port is needed if several nodes share the
/// host.
fn find(cluster: &ClusterView, named: &str) -> Result<String, ClientError> {
    let named = named.trim_end_matches('/');
    let mut found = cluster.nodes.iter().filter(|node| is_named(&node.node, named));
    match (found.next(), found.next()) {
        (Some(node), None) => Ok(node.node.clone()),
        (None, _) => Err(ClientError::InvalidArguments(format!(
            "there is no node {named}: `adminctl cluster info` lists the nodes"
        ))),
        _ => Err(ClientError::InvalidArguments(format!(
            "several nodes run on {named}; add the port"
        ))),
    }
}

impl StopCheck {
    fn new(node: String, stopped_sets: Vec<u32>, pending_repairs: Vec<DriveBacklog>) -> Self {
        let may_stop = stopped_sets.is_empty() && pending_repairs.iter().all(|it| it.stalled);
        Self { node, may_stop, stopped_sets, pending_repairs, reduced_sets: Vec::new() }
    }

    fn with_redundancy(self, cluster: &ClusterView) -> Self {
        let reduced_sets = cluster.sets_that_need(&self.node);
        Self { may_stop: self.may_stop && reduced_sets.is_empty(), reduced_sets, ..self }
    }

    fn text(&self) -> String {
        let node = &self.node;
        let backlogs =
            self.pending_repairs.iter().map(|it| format!("{} on {}", it.repairs, it.drive));
        let backlogs = backlogs.collect::<Vec<_>>().join(", ");
        if self.may_stop && backlogs.is_empty() {
            return format!("{node} may stop now");
        }
        if self.may_stop {
            return format!(
                "{node} may stop now, but the number of pending repairs is not falling \
                 ({backlogs}); see `adminctl heal status`"
            );
        }
        if let ([], [set, ..]) = (&self.stopped_sets[..], &self.reduced_sets[..]) {
            return format!(
                "{node} must not stop now: objects in set {set} lack shards and would become \
                 unreadable; see `adminctl status problems`"
            );
        }
        if self.stopped_sets.is_empty() {
            return format!("{node} must not stop now: waiting for repairs ({backlogs})");
        }
        let sets = self.stopped_sets.iter().map(u32::to_string).collect::<Vec<_>>().join(", ");
        format!("{node} must not stop now: writes to set {sets} would stop")
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{
        DriveState,
        view::{DriveView, NodeView, SetView},
    };

    use super::*;

    /// Two nodes with one drive each. The drives form one set, which survives one drive failure.
    fn cluster() -> ClusterView {
        let node = |n: u32| NodeView { node: format!("http://n{n}:9000"), ..NodeView::default() };
        let drive = |n: u64| {
            let drive = serde_json::json!({
                "node": format!("http://n{n}:9000"), "drive": "d", "path": "/d", "state": DriveState::Healthy,
                "capacity_bytes": 100, "used_bytes": 10 * n, "free_bytes": 80 - 10 * n,
            });
            serde_json::from_value::<DriveView>(drive).expect("a drive")
        };
        let set = SetView { drives: 2, write_failures_left: Some(1), ..SetView::default() };
        let (nodes, drives) = (vec![node(1), node(2)], vec![drive(1), drive(2)]);
        ClusterView { nodes, drives, sets: vec![set], ..ClusterView::default() }
    }

    #[test]
    fn the_stop_check_names_the_repairs_that_it_waits_for() {
        for (stalled, start) in [(false, "n2 must not stop now"), (true, "n2 may stop now, but")] {
            let backlog = DriveBacklog { drive: "n1/d".to_owned(), repairs: 7, stalled };
            let stop = StopCheck::new("n2".to_owned(), Vec::new(), vec![backlog]);
            assert_eq!(stop.may_stop, stalled);
            assert!(stop.text().starts_with(start) && stop.text().contains("(7 on n1/d)"));
        }
    }

    #[test]
    fn reduced_redundancy_is_a_problem_and_keeps_the_needed_nodes_running() {
        let mut cluster = cluster();
        cluster.sets[0].redundancy.state = view::RedundancyState::Reduced;
        cluster.sets[0].redundancy.needed_nodes = vec!["n2".to_owned()];
        let check = |node: &str| {
            StopCheck::new(node.to_owned(), Vec::new(), Vec::new()).with_redundancy(&cluster)
        };
        assert!(check("n1").may_stop && !check("n2").may_stop);
        assert!(check("n2").text().contains("objects in set 0 lack shards"));
        let found = problems::find(&cluster, &[], &BackgroundReports::default());
        assert!(found[0].what.starts_with("set 0 has reduced redundancy"));
    }

    /// Goal: each result is correct and fits a line. Method: a cluster with known values, and one
    /// that tolerates no failure.
    #[test]
    fn answers_are_a_line_each() {
        let mut cluster = cluster();
        let full = capacity(&cluster);
        assert_eq!((full.percent, full.fullest_percent), (25, 25));
        let line = "25 % full: 20 B of objects stored, 60 B more fit (30 B used of 200 B raw)";
        assert_eq!(full.text(), line);
        assert_eq!(capacity(&ClusterView::default()), CapacityReport::default());
        let mut shared = cluster.clone();
        shared.drives.iter_mut().for_each(|drive| (drive.used_bytes, drive.free_bytes) = (0, 0));
        assert_eq!(capacity(&shared).percent, 100, "the files of others have taken all");
        assert_eq!(find(&cluster, "n2").expect("known"), "http://n2:9000");
        let nobody = find(&cluster, "n3").expect_err("it is not there");
        assert!(nobody.to_string().contains("`adminctl cluster info` lists the nodes"));
        assert!(!nobody.cure().contains("drive list"), "{}", nobody.cure());
        assert!(cluster.stopped_sets(false, Some("http://n2:9000")).is_empty());
        cluster.sets[0].write_failures_left = Some(0);
        let stopped_sets = cluster.stopped_sets(false, Some("http://n2:9000"));
        let stop = StopCheck::new("n2".to_owned(), stopped_sets, Vec::new());
        let text = overview(&full, &[], &stop, &cluster);
        assert_eq!(text.lines().count(), 4);
        assert!(text.ends_with("upgraded, run `adminctl level raise`"), "{text}");
        assert!(text.contains("n2 must not stop now: writes to set 0 would stop"), "{text}");
        cluster.sets[0].write_failures_left = None;
        let text = overview(&full, &[], &stop, &cluster);
        assert!(!text.contains("upgrade") && !text.contains("would stop"), "{text}");
    }
}
