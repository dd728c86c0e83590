//! Restarts or stops the processes of all nodes.
//!
//! Where writes go on without each of the nodes, they restart one after the other: the next one when the one before takes requests
//! again. Where they do not, all restart at once, which is one short break. The node that is asked is the last, so that it can
//! tell of all others.
//!
//! ```text
//! POST service?action=restart ---> node 2 ends, begins, is ready ---> node 3 ... ---> this one ends
//!                                                                                     `---> {"results":[...]}
//! ```
//!
//! The client may leave before that: what was ordered is carried out.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use holdfast_types::{
    node_url::authority_of,
    view::{ClusterView, NodeQuestion, ProcessOrder, ProcessView},
};
use tokio::sync::Mutex;

use crate::{
    cluster::AdminView,
    reports::{NodeReport, NodeReports},
};

/// A node takes requests again within this time, or the others stay as they are.
const BACK_WAIT: Duration = Duration::from_secs(120);

/// How often it is looked for.
const LOOK_AGAIN: Duration = Duration::from_millis(250);

/// One restart at a time is under way from here.
pub(crate) type RestartTurn = Arc<Mutex<()>>;

/// What became of a node: nothing, or why its order is not carried out.
pub(crate) type NodeOutcome = Result<(), String>;

/// The nodes that take orders.
pub(crate) struct Nodes {
    pub(crate) reports: Arc<dyn NodeReports>,
    pub(crate) view: Arc<dyn AdminView>,
}

impl Nodes {
    /// Whether each node could carry out an order.
    pub(crate) async fn look(&self, is_restart: bool) -> Vec<(String, NodeOutcome)> {
        let question = match is_restart {
            true => NodeQuestion::Order(ProcessOrder::CheckRestart),
            false => NodeQuestion::Process,
        };
        let said = self.reports.ask_all(&question).await.into_iter().map(process);
        join_all(said).await.into_iter().map(|(node, said)| (node, said.map(drop))).collect()
    }

    /// Gives all nodes an order at once, and then this one.
    pub(crate) async fn order_all(&self, order: ProcessOrder) -> Vec<(String, NodeOutcome)> {
        let (here, others) = self.names().await;
        let others = join_all(others.into_iter().map(|node| self.give(node, order))).await;
        let here = self.give(here, order).await;
        let all = others.into_iter().chain([here]);
        all.map(|(node, said)| (node, said.map(drop))).collect()
    }

    pub(crate) async fn restart(&self) -> Vec<(String, NodeOutcome)> {
        let (here, others) = self.names().await;
        let view = self.view.cluster().await;
        let goes_on = |node: &String| view.stopped_sets(false, Some(node)).is_empty();
        if !others.iter().chain([&here]).all(goes_on) {
            return self.order_all(ProcessOrder::Restart).await;
        }
        let (mut outcomes, mut missing) = (Vec::new(), None);
        for node in others.into_iter().chain([here.clone()]) {
            if let Some(missing) = &missing {
                outcomes.push((node, Err(format!("not restarted because {missing} is not back"))));
                continue;
            }
            let outcome = self.restart_one(&node, node == here).await;
            if matches!(outcome, Ok(false)) {
                missing = Some(authority_of(&node).to_owned());
            }
            let reported = outcome.and_then(|is_back| {
                let seconds = BACK_WAIT.as_secs();
                is_back.then_some(()).ok_or(format!("not back after {seconds} s; check its log"))
            });
            outcomes.push((node, reported));
        }
        outcomes
    }

    /// Restarts a node once it is not needed. Returns whether it is back, or true for this node.
    async fn restart_one(&self, node: &str, is_here: bool) -> Result<bool, String> {
        let mut why = "the state of the cluster is unknown";
        let spared = async {
            while let Some(reason) = why_needed(&self.view.cluster().await, node) {
                why = reason;
                tokio::time::sleep(LOOK_AGAIN).await;
            }
        };
        let waited = tokio::time::timeout(BACK_WAIT, spared).await;
        waited.map_err(|_| format!("not restarted because {why}"))?;
        let before = self.give(node.to_owned(), ProcessOrder::Restart).await.1?;
        let is_back = async {
            loop {
                let said = process(self.reports.ask(node, &NodeQuestion::Process).await).await.1;
                if said.is_ok_and(|now| now.began_at != before.began_at && now.is_ready) {
                    return;
                }
                tokio::time::sleep(LOOK_AGAIN).await;
            }
        };
        Ok(is_here || tokio::time::timeout(BACK_WAIT, is_back).await.is_ok())
    }

    /// This node, and the others.
    async fn names(&self) -> (String, Vec<String>) {
        let asked = self.reports.ask_all(&NodeQuestion::Process).await;
        let mut names = asked.into_iter().map(|node| node.node);
        let here = names.next().expect("this node is the first");
        (here, names.collect())
    }

    /// Gives a node an order; its process as it was.
    async fn give(
        &self,
        node: String,
        order: ProcessOrder,
    ) -> (String, Result<ProcessView, String>) {
        process(self.reports.ask(&node, &NodeQuestion::Order(order)).await).await
    }
}

/// The reason why `node` must not stop now, if there is one.
fn why_needed(cluster: &ClusterView, node: &str) -> Option<&'static str> {
    if !cluster.stopped_sets(false, Some(node)).is_empty() {
        return Some("writes would stop without it");
    }
    let why = "objects with reduced redundancy need it; see `adminctl status problems`";
    (!cluster.sets_that_need(node).is_empty()).then_some(why)
}

/// The process that a node tells of.
async fn process(said: NodeReport) -> (String, Result<ProcessView, String>) {
    said.first().await
}
