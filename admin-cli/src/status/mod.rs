//! `adminctl status`: the cluster's capacity, problems, level and version, and whether a node can
//! be stopped safely.

mod request;
pub(crate) mod stop;
mod versions;
mod workers;

use clap::Subcommand;
use holdfast_diagnosis::{self as problems, Diagnosis, Problem, fullest};
use holdfast_types::{
    ClusterLevel, ErrorCause,
    amount::show_bytes,
    view::{self, ClusterView},
};
use serde::Serialize;

use self::stop::StopCheck;
use crate::{
    client::{Client, ClientError, routes},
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
    /// The part of the used bytes that is extra parity, which is not shown as objects.
    #[serde(skip)]
    extra_parity_bytes: u64,
}

/// Runs an `adminctl status` command. Returns the output, and false if `status stop` finds that the
/// node must not stop.
pub(crate) async fn run(
    client: &Client,
    asked: &StatusArgs,
    json: bool,
) -> Result<(String, bool), ClientError> {
    let text = match &asked.question {
        None => summarize(client, json).await?,
        Some(StatusSubcommand::Request { id }) => {
            request::explain(client, id.as_deref(), json).await?
        }
        Some(StatusSubcommand::Capacity) => {
            let capacity = capacity(&read_cluster(client).await?);
            print(json, &capacity, || capacity.text())?
        }
        Some(StatusSubcommand::Problems) => {
            let found = diagnose(client).await?.problems;
            print(json, &problems::to_json(&found), || problems::text(&found))?
        }
        Some(StatusSubcommand::Workers) => {
            let nodes = client.call(routes::NODES, &[]).await.map_err(explain)?;
            print(json, &workers::to_json(&nodes), || workers::text(&nodes))?
        }
        Some(StatusSubcommand::Stop { node }) => {
            let stop = stop::check(client, &read_cluster(client).await?, node.as_deref()).await?;
            return Ok((print(json, &stop, || stop.text())?, stop.may_stop));
        }
    };
    Ok((text, true))
}

async fn summarize(client: &Client, json: bool) -> Result<String, ClientError> {
    let Diagnosis { problems, cluster, nodes, site } = diagnose(client).await?;
    let stop = stop::check(client, &cluster, None).await?;
    let capacity = capacity(&cluster);
    let destinations: Vec<_> = nodes.iter().flat_map(|it| &it.destinations).collect();
    let survives = redundancy::SurvivedFailures::of(&cluster.sets);
    let all = serde_json::json!({
        "capacity": capacity, "problems": problems::to_json(&problems), "stop": stop,
        "level": cluster.level,
        "destinations": destinations, "site": site, "survives": survives,
        "pools": cluster.pools,
        "redundancy": redundancy::to_json(&cluster.sets),
        "versions": versions::to_json(&nodes),
    });
    let mut text = overview(&capacity, &problems, &stop, &cluster);
    text += &format!("\nsafety    {}; {}", survives.text(), redundancy::brief(&cluster.sets));
    text.extend(cluster.pools.iter().map(describe_parity));
    text += &format!("\nversion   {}", versions::summary(&nodes));
    for problem in problems::find_backup(&nodes) {
        text += &format!("\nbackup    {}", problem.sentence());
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
    print(json, &all, || text)
}

/// The line with a pool's parity.
fn describe_parity(pool: &view::PoolView) -> String {
    let tolerance = pool.tolerance;
    let view::PoolTolerance { data_shards, parity, write_drives, write_nodes, .. } = tolerance;
    // The limit for writes gets a sentence of its own.
    let for_reads = view::PoolTolerance { write_drives: parity, ..tolerance };
    let mut line = format!(
        "\nparity    pool {} splits objects into {data_shards} data + {parity} parity shards; \
         when healthy, it {for_reads}",
        pool.index
    );
    if write_drives < parity {
        let spare = redundancy::describe_spare(write_drives.into(), Some(write_nodes.into()));
        line += &format!(". Writes continue with {spare} offline");
    }
    line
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
    let problems = match problems {
        [] => "none".to_owned(),
        _ => problems::text(problems).replace('\n', "\n          "),
    };
    let has_outage = problems::has_outage(cluster);
    let stop = match has_outage && !stop.may_stop {
        true => format!("{} must not stop until writes work again", stop.node),
        false if cluster.nodes.len() == 1 => {
            "this is the only node, so a restart interrupts all requests".to_owned()
        }
        false => stop.text(),
    };
    let online = describe_online(cluster);
    let capacity = capacity.text();
    let mut text =
        format!("problems  {problems}\nonline    {online}\ncapacity  {capacity}\nrestart   {stop}");
    // A node that could not read the stored level reports a lower one.
    if cluster.level < ClusterLevel::NEWEST && !has_outage {
        text += &format!("\nupgrade   the cluster is at level {}", level::summary(cluster.level));
    }
    text
}

fn describe_online(cluster: &ClusterView) -> String {
    let share = |online: usize, all: usize, noun: &str| {
        format!("{online} of {all} {noun}{}", if all == 1 { "" } else { "s" })
    };
    let nodes = || cluster.nodes.iter().filter(|node| node.drives > 0);
    let serving = cluster.drives.iter().filter(|drive| drive.state.serves()).count();
    let nodes = share(nodes().filter(|node| node.answers).count(), nodes().count(), "node");
    format!("{nodes}, {}", share(serving, cluster.drives.len(), "drive"))
}

async fn read_cluster(client: &Client) -> Result<ClusterView, ClientError> {
    client.call(routes::CLUSTER, &[]).await.map_err(explain)
}

async fn diagnose(client: &Client) -> Result<Diagnosis, ClientError> {
    client.call(routes::PROBLEMS, &[]).await.map_err(explain)
}

fn capacity(cluster: &ClusterView) -> CapacityReport {
    let sets = cluster.sets.iter().map(|set| (fullest(cluster, set.set), set.set));
    let (fullest_percent, fullest_set) = sets.max().unwrap_or_default();
    let bytes = cluster.capacity();
    let estimated_drives = cluster.drives.iter().filter(|drive| drive.capacity_bytes == 0).count();
    // An object that waits for re-encoding has at least one data shard fewer than usual.
    let extra_parity = |set: &view::SetView| {
        set.space.reencode_bytes.checked_div(u64::from(set.quorum().data()) - 1)
    };
    let waiting = cluster.sets.iter().filter(|set| set.space.reencode_bytes > 0);
    CapacityReport {
        extra_parity_bytes: waiting.filter_map(extra_parity).sum(),
        percent: bytes.percent(),
        bytes,
        estimated_drives,
        fullest_set,
        fullest_percent,
    }
}

impl CapacityReport {
    fn text(&self) -> String {
        let Self { percent, bytes, estimated_drives, fullest_set, fullest_percent, .. } = self;
        let mut parts = vec![format!(
            "{percent} % full: {} of objects stored, {} more fit ({} used of {} raw)",
            show_bytes(bytes.usable_used_bytes.saturating_sub(self.extra_parity_bytes)),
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

#[cfg(test)]
mod tests {
    use holdfast_types::{
        DriveState,
        view::{DriveView, NodeView, SetView},
    };

    use super::*;

    /// Two nodes with one drive each. The drives form one set, which survives one drive failure.
    pub(super) fn cluster() -> ClusterView {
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
        let stop = StopCheck::new("n2".to_owned(), vec![0], Vec::new());
        cluster.nodes.iter_mut().for_each(|node| node.drives = 1);
        cluster.nodes[0].answers = true;
        cluster.drives[1].state = DriveState::Offline;
        let text = overview(&full, &[], &stop, &cluster);
        assert!(
            text.starts_with("problems  none\nonline    1 of 2 nodes, 1 of 2 drives\n"),
            "{text}"
        );
        assert_eq!(text.lines().count(), 5);
        assert!(text.ends_with("upgraded, run `adminctl level raise`"), "{text}");
        assert!(text.contains("n2 must not stop now: writes to set 0 would stop"), "{text}");
        cluster.sets[0].write_failures_left = None;
        let text = overview(&full, &[], &stop, &cluster);
        assert!(!text.contains("upgrade") && !text.contains("would stop"), "{text}");
    }
}
