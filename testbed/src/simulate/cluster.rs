//! The simulated nodes: their settings, their start, and their metrics.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    io,
    ops::RangeInclusive,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use futures::future::{BoxFuture, LocalBoxFuture, try_join_all};
use tokio::sync::Mutex;

use super::{plan::Plan, selection::Workload};
use crate::{
    admin::metrics,
    bench::{client::Target, sign::Credentials},
    machines::{Action, ClientHost, DriveAction, Listener, Machines, NodeAction, NodeListener},
    torture::{
        BUCKET, Shared, availability::Outage, book::Book, events::Webhook, injector::Injector,
        lifecycle::DAY, moves, pace::Pace, wiping::unhealthy,
    },
};

/// The host of the clients and the webhook. The nodes are `node1`, `node2` and so on.
pub const CLIENT_HOST: &str = "client";

/// The port of every node.
const NODE_PORT: u16 = 9000;

/// The port of the webhook.
pub(super) const WEBHOOK_PORT: u16 = 8080;

/// The root password and the cluster secret, of the first and the second cluster.
const SECRETS: [&str; 2] =
    ["a-secret-of-a-simulated-cluster-only", "the-secret-of-the-second-simulated-cluster"];

const ROOT_USER: &str = "simulator";
const KMS_KEYS: [&str; 2] = [
    "simulated:MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=",
    "simulated:YWJjMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=",
];

/// Drives are healthy within this time after the last fault.
const CONVERGED_WITHIN: Duration = Duration::from_secs(240);

/// Rare paths, and the metrics that count them since a node's last start.
const RARE_PATHS: [(&str, &str); 4] = [
    ("heal", "holdfast_heal_items_total{worker=\"healer\""),
    ("resolve", "holdfast_heal_items_total{worker=\"resolver\""),
    ("purge", "holdfast_heal_items_total{worker=\"purger\""),
    ("re-encode", "holdfast_reencode_versions_total"),
];

/// Simulated machines. All nodes are down at first, and have empty drives.
pub trait Simulator: Machines {
    /// The network and the true time on [`CLIENT_HOST`].
    fn client_host(&self) -> ClientHost;

    /// Listens on a port of [`CLIENT_HOST`].
    fn listen(&self, port: u16) -> BoxFuture<'_, io::Result<Listener>>;

    /// The same, for a port that only nodes connect to.
    fn listen_to_nodes(&self, port: u16) -> BoxFuture<'_, io::Result<NodeListener>>;

    /// Sets the arguments and the environment for the later starts of a node.
    fn configure(&self, node: usize, args: Vec<String>, env: Vec<(String, String)>);

    /// Runs a command line of `adminctl` on [`CLIENT_HOST`], and confirms what it asks. Returns
    /// its output, as an error unless it succeeds.
    fn adminctl(&self, line: Vec<String>) -> LocalBoxFuture<'_, Result<String, String>>;

    /// Makes one sector of a node's disks unreadable that holds any of `markers`. Returns its
    /// drive, if there is such a sector.
    fn break_sector(&self, node: usize, markers: &[&[u8]]) -> Option<usize>;
}

/// The machines of one cluster, which numbers its own nodes from 1.
struct ClusterMachines {
    simulator: Arc<dyn Simulator>,
    nodes_before: usize,
}

impl Machines for ClusterMachines {
    fn apply(&self, action: Action) -> BoxFuture<'_, Result<()>> {
        self.simulator.apply(action.shifted(self.nodes_before))
    }
}

/// A cluster of one run.
pub(super) struct SimulatedCluster {
    pub plan: Plan,
    pub shared: Arc<Shared>,
    pub simulator: Arc<dyn Simulator>,
    /// For each node, held by the fault that stops and starts it.
    pub restarts: Vec<Mutex<()>>,
    /// What was done to the cluster, with the times.
    pub timeline: RefCell<Vec<String>>,
    /// The faults that began, by kind.
    pub faults: RefCell<BTreeMap<String, u64>>,
    /// How often the operator has applied each kind of remedy.
    remedies: RefCell<BTreeMap<String, u64>>,
    /// The number of simulated nodes that belong to an earlier cluster.
    nodes_before: usize,
    injector: Injector,
    running: RefCell<BTreeSet<usize>>,
}

impl SimulatedCluster {
    pub(super) fn new(plan: Plan, simulator: Arc<dyn Simulator>, nodes_before: usize) -> Self {
        let credentials = Arc::new(Credentials {
            access_key: ROOT_USER.to_owned(),
            secret_key: SECRETS[usize::from(nodes_before > 0)].to_owned(),
            region: "us-east-1".to_owned(),
        });
        let target = |node: usize| Target {
            authority: format!("node{}:{NODE_PORT}", nodes_before + node),
            tls: None,
            bucket: BUCKET.to_owned(),
            credentials: credentials.clone(),
            sign_payload: true,
            host: simulator.client_host(),
        };
        let shared = Shared::new(plan.seed, (1..=plan.nodes()).map(target).collect())
            .with_uploads(if plan.has(Workload::Uploads) { 15 } else { 0 });
        let shared = Arc::new(Shared {
            book: Book::new(1),
            mix: plan.mix,
            pace: Pace::in_bursts(),
            ..shared
        });
        let machines = Arc::new(ClusterMachines { simulator: simulator.clone(), nodes_before });
        Self {
            nodes_before,
            injector: Injector { machines, shared: shared.clone() },
            restarts: (0..plan.nodes()).map(|_| Mutex::new(())).collect(),
            timeline: RefCell::default(),
            faults: RefCell::default(),
            remedies: RefCell::default(),
            running: RefCell::default(),
            plan,
            shared,
            simulator,
        }
    }

    /// Starts the first pool, and adds the second one with its move paused.
    pub(super) async fn start(&self) -> Result<()> {
        let first = 1..=self.plan.shape.nodes;
        self.configure(first.clone());
        self.apply_to(first, NodeAction::Start).await?;
        if self.plan.has(Workload::Pools) {
            self.configure(self.nodes());
            let second = self.second_pool();
            let volumes = self.volumes(second.clone());
            let added = moves::add_pool(&self.shared, &volumes);
            tokio::try_join!(self.apply_to(second, NodeAction::Start), added)?;
        }
        self.wait_healthy().await
    }

    /// The root password and the cluster secret.
    pub(super) fn secret(&self) -> &str {
        &self.shared.targets[0].credentials.secret_key
    }

    /// The nodes that have not been removed.
    pub(super) fn nodes(&self) -> RangeInclusive<usize> {
        self.shared.nodes().start + 1..=self.shared.nodes().end
    }

    /// The nodes whose daemons are running.
    pub(super) fn running(&self) -> Vec<usize> {
        self.running.borrow().iter().copied().collect()
    }

    pub(super) fn url(&self, node: usize) -> String {
        format!("http://{}", self.shared.targets[node - 1].authority)
    }

    /// Runs `adminctl --json` with a node as its endpoint.
    pub(super) async fn adminctl(&self, node: usize, words: &[&str]) -> Result<String, String> {
        let url = self.url(node);
        let options = ["--json", "--endpoint", &url, "--user", ROOT_USER, "--password"];
        let line = [&["adminctl"], &options[..], &[self.secret()], words].concat();
        self.simulator.adminctl(line.into_iter().map(str::to_owned).collect()).await
    }

    pub(super) fn count_remedy(&self, kind: &str) {
        *self.remedies.borrow_mut().entry(format!("remedy: {kind}")).or_default() += 1;
    }

    /// Turns the first pool off for good, and takes it out of the other nodes' volumes.
    pub(super) async fn remove_first_pool(&self) -> Result<()> {
        self.shared.removed.store(self.plan.shape.nodes, Ordering::Relaxed);
        self.configure(self.nodes());
        self.shared.availability().retire_first_pool(self.shared.book.now());
        self.apply_to(1..=self.plan.shape.nodes, NodeAction::Kill).await
    }

    /// Turns the second pool off for good.
    pub(super) async fn kill_second_pool(&self) -> Result<()> {
        self.shared.abandoned.store(self.plan.shape.nodes, Ordering::Relaxed);
        self.apply_to(self.second_pool(), NodeAction::Kill).await
    }

    /// Waits until the first pool serves alone. The second one explains no failure after that.
    pub(super) async fn forget_second_pool(&self) -> Result<()> {
        self.configure(self.nodes());
        try_join_all(self.nodes().map(|node| self.injector.wait_ready(node))).await?;
        for node in self.second_pool() {
            self.shared.end_outage(Outage::Node(node), Duration::ZERO);
        }
        Ok(())
    }

    /// Copies all drives at one instant, while the nodes run.
    pub(super) async fn take_snapshot(&self) -> Result<()> {
        self.apply_to_drives(DriveAction::Snapshot).await
    }

    /// Kills all nodes, and starts them from the snapshot.
    pub(super) async fn restore_snapshot(&self) -> Result<()> {
        self.apply_to(self.nodes(), NodeAction::Kill).await?;
        self.apply_to_drives(DriveAction::RollBack).await?;
        self.apply_to(self.nodes(), NodeAction::Start).await
    }

    /// Applies an action, unless the removal of a pool has made it pointless.
    pub(super) async fn apply(&self, action: Action) -> Result<()> {
        let is_possible = match action {
            Action::Node(node, NodeAction::Start) => {
                self.nodes().contains(&node) && self.running.borrow_mut().insert(node)
            }
            Action::Node(node, NodeAction::Stop | NodeAction::Kill | NodeAction::PowerCut) => {
                self.running.borrow_mut().remove(&node)
            }
            _ => true,
        };
        if is_possible {
            self.note(&format!("  {:?}", action.shifted(self.nodes_before)));
            match action {
                Action::Drive(node, drive, DriveAction::Restore)
                    if !self.running.borrow().contains(&node) =>
                {
                    // The node starts with a healthy drive, so no repair remains to be noticed.
                    self.injector.machines.apply(action).await?;
                    self.shared.end_outage(Outage::Drive(node, drive), Duration::ZERO);
                }
                _ => self.injector.apply(action).await?,
            }
        }
        Ok(())
    }

    /// Applies an action to several nodes at the same time.
    pub(super) async fn apply_to(
        &self,
        nodes: RangeInclusive<usize>,
        action: NodeAction,
    ) -> Result<()> {
        try_join_all(nodes.map(|node| self.apply(Action::Node(node, action)))).await.map(drop)
    }

    /// Adds a line to the timeline.
    pub(super) fn note(&self, what: &str) {
        self.timeline.borrow_mut().push(format!("{:>10} {what}", self.shared.book.now()));
    }

    /// Waits until every node reports all drives as healthy.
    pub(super) async fn wait_healthy(&self) -> Result<()> {
        let mut admin = self.shared.admin();
        let begin = Instant::now();
        for (index, node) in self.nodes().enumerate() {
            while let Some(why) = unhealthy(&admin.drives(index).await) {
                ensure!(begin.elapsed() < CONVERGED_WITHIN, "node {node} still reports: {why}");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
        Ok(())
    }

    /// For each prefix, the sum over all nodes of the samples that begin with it.
    pub(super) async fn metric_sums<const N: usize>(&self, prefixes: [&str; N]) -> [u64; N] {
        let mut text = String::new();
        for target in &self.shared.targets[self.shared.nodes()] {
            text.extend(metrics(target).await);
        }
        prefixes.map(|prefix| sum(&text, prefix))
    }

    pub(super) async fn rare_paths(&self) -> BTreeMap<String, u64> {
        let counts = self.metric_sums(RARE_PATHS.map(|(_, prefix)| prefix)).await;
        let paths = RARE_PATHS.iter().map(|(path, _)| (*path).to_owned());
        paths.zip(counts).chain(self.remedies.take()).collect()
    }

    fn second_pool(&self) -> RangeInclusive<usize> {
        self.plan.shape.nodes + 1..=self.plan.nodes()
    }

    /// Records no outage, because the drives stay in step with each other.
    async fn apply_to_drives(&self, action: DriveAction) -> Result<()> {
        for node in self.nodes() {
            self.note(&format!("  {action:?} of node {}", self.nodes_before + node));
            for drive in 1..=self.plan.shape.drives {
                self.injector.machines.apply(Action::Drive(node, drive, action)).await?;
            }
        }
        Ok(())
    }

    fn volumes(&self, nodes: RangeInclusive<usize>) -> Vec<String> {
        let of_node = |node| {
            (1..=self.plan.shape.drives)
                .map(move |drive| format!("http://node{node}:{NODE_PORT}/drive{drive}"))
        };
        nodes.map(|node| self.nodes_before + node).flat_map(of_node).collect()
    }

    /// Gives each of `nodes` the volumes of all of them.
    fn configure(&self, nodes: RangeInclusive<usize>) {
        let mut args =
            vec!["server".to_owned(), "--address".to_owned(), format!("0.0.0.0:{NODE_PORT}")];
        args.extend(self.volumes(nodes.clone()));
        let day = self.plan.day.or(self.plan.has(Workload::Lifecycle).then_some(DAY));
        let scale = format!("1/{}", day.map_or(256, |day| 86_400 / day.as_secs()));
        let settings = [
            ("HOLDFAST_ROOT_USER", ROOT_USER),
            ("HOLDFAST_ROOT_PASSWORD", self.secret()),
            ("HOLDFAST_CLUSTER_SECRET", self.secret()),
            ("HOLDFAST_KMS_KEY", KMS_KEYS[usize::from(self.nodes_before > 0)]),
            ("HOLDFAST_SCALE", &scale),
            ("HOLDFAST_MEMORY", "1GiB"),
            ("HOLDFAST_READ_CACHE", if self.plan.seed.is_multiple_of(3) { "8MiB" } else { "off" }),
        ];
        let mut env = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
        let parity = self.plan.shape.quorum.stored_parity().0;
        env.extend(parity.map(|parity| ("HOLDFAST_PARITY".to_owned(), parity.to_string())));
        if self.plan.has(Workload::Events) {
            env.extend(Webhook::env(&format!("{CLIENT_HOST}:{WEBHOOK_PORT}")));
        }
        for node in nodes {
            self.simulator.configure(self.nodes_before + node, args.clone(), env.clone());
        }
    }
}

/// The sum of the samples that begin with `prefix`.
fn sum(metrics: &str, prefix: &str) -> u64 {
    let samples = metrics.lines().filter(|line| line.starts_with(prefix));
    let values = samples.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    values.map(|value| value as u64).sum()
}
