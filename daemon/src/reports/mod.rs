//! What operators want to know of nodes. Every node answers for itself; the one that an operator asks brings the
//! answers of all together.
//!
//! | question | answered by |
//! |---|---|
//! | `Counters` | `counters` |
//! | `Metrics`, `BucketMetrics` | `metrics` |
//! | `Requests`, `Remembered` | `requests` |
//! | `Process`, `Order` | [`process`] |
//! | `Healing`, `HealNow` | `health` |
//! | `Condition`, `Log`, `LogFeed`, `Machine` | [`parts`] |
//! | `DriveSpeed`, `LinkSpeed`, `ObjectSpeed` | [`speed`] |
//! | `Time`, `Payload` | [`speed::links`], for other nodes |

mod counters;
pub mod documents;
mod health;
mod metrics;
pub mod parts;
pub mod process;
mod requests;
pub mod speed;

use std::sync::Arc;

use async_trait::async_trait;
use futures::{StreamExt, future::join_all};
use holdfast_drive_api::node::Node as _;
use holdfast_fabric::RemoteNode;
use holdfast_s3_gateway::admin::reports::{NodeReport, NodeReports, ReportStream};
use holdfast_types::view::NodeQuestion;
use tokio_util::sync::CancellationToken;

use crate::reports::{
    documents::why,
    parts::NodeParts,
    process::ProcessReports,
    speed::{drives, links, objects},
};

/// What a node answers questions from.
pub(crate) struct LocalReports {
    /// Its URL.
    pub node: String,
    /// Set when the process ends: reports that go on would keep their connections open.
    pub ending: CancellationToken,
    /// What it answers from.
    pub parts: NodeParts,
    /// Its process.
    pub process: ProcessReports,
}

impl LocalReports {
    /// Answers for this node.
    ///
    /// # Errors
    /// Why it cannot.
    pub fn answer(&self, question: &NodeQuestion) -> Result<ReportStream, String> {
        let (node, parts, sources) = (&*self.node, &self.parts, &self.parts.sources);
        let report = match question {
            NodeQuestion::Requests(filter) => {
                let requests = requests::follow(&sources.activity, node, filter.clone());
                return Ok(self.until_end(requests));
            }
            NodeQuestion::Time => return Ok(links::time(&parts.clock)),
            NodeQuestion::Payload(bytes) => return Ok(links::payload(*bytes)),
            NodeQuestion::Metrics => return Ok(metrics::report(sources.clone(), false)),
            NodeQuestion::BucketMetrics => return Ok(metrics::report(sources.clone(), true)),
            NodeQuestion::Counters => counters::report(node, &*parts.clock, sources),
            NodeQuestion::Remembered(id) => requests::remembered(&sources.activity, id.as_deref()),
            NodeQuestion::Condition => parts.condition(node),
            NodeQuestion::Process => self.process.report(node),
            NodeQuestion::Order(order) => self.process.order(node, *order),
            NodeQuestion::Healing => health::healing(&sources.engine),
            NodeQuestion::HealNow => health::heal(sources.engine.clone()),
            NodeQuestion::Log => parts.log(node),
            NodeQuestion::LogFeed => self.until_end(parts.log_feed(node)),
            NodeQuestion::Settings => parts.settings_report(),
            NodeQuestion::Machine => parts.machine(node),
            NodeQuestion::DriveSpeed(bounds) => drives::measure(parts, node, *bounds),
            NodeQuestion::LinkSpeed(bounds) => links::measure(parts, node, *bounds),
            NodeQuestion::ObjectSpeed(bounds) => objects::measure(parts, node, *bounds),
        };
        Ok(parts.secrets.hidden_in(report))
    }

    /// A report that goes on until the process ends.
    fn until_end(&self, report: ReportStream) -> ReportStream {
        report.take_until(self.ending.clone().cancelled_owned()).boxed()
    }
}

/// This node's reports and those of its peers.
pub(crate) struct ClusterReports {
    /// This node.
    pub here: Arc<LocalReports>,
    /// The other nodes.
    pub peers: Vec<Arc<RemoteNode>>,
}

impl ClusterReports {
    /// What all nodes tell from now on, those as well that come back later.
    fn follow_all(&self, question: &NodeQuestion, text: &str) -> Vec<NodeReport> {
        let here = [&self.here]
            .into_iter()
            .map(|here| NodeReport { node: here.node.clone(), report: here.answer(question) });
        let peers = self.peers.iter().map(|peer| {
            let report = requests::follow_peer(peer.clone(), text.to_owned());
            NodeReport { node: peer.name().to_owned(), report: Ok(self.here.until_end(report)) }
        });
        here.chain(peers).collect()
    }

    /// What a peer answers.
    async fn ask_peer(peer: &RemoteNode, text: String) -> NodeReport {
        let report = peer.report(text).await;
        let report = report.map(|parts| parts.map(|part| part.map_err(why)));
        let report = report.map(StreamExt::boxed).map_err(why);
        NodeReport { node: peer.name().to_owned(), report }
    }
}

#[async_trait]
impl NodeReports for ClusterReports {
    async fn ask_here(&self, question: &NodeQuestion) -> NodeReport {
        NodeReport { node: self.here.node.clone(), report: self.here.answer(question) }
    }

    async fn ask(&self, node: &str, question: &NodeQuestion) -> NodeReport {
        match self.peers.iter().find(|peer| peer.name() == node) {
            Some(peer) => Self::ask_peer(peer, text_of(question)).await,
            None => self.ask_here(question).await,
        }
    }

    async fn ask_all(&self, question: &NodeQuestion) -> Vec<NodeReport> {
        let text = text_of(question);
        match question {
            NodeQuestion::Requests(filter) => {
                let mut followed = self.follow_all(question, &text);
                followed.retain(|one| filter.takes_node(&one.node));
                return followed;
            }
            NodeQuestion::LogFeed => return self.follow_all(question, &text),
            _ => {}
        }
        let mut reports = vec![self.ask_here(question).await];
        let asked = self.peers.iter().map(|peer| Self::ask_peer(peer, text.clone()));
        reports.extend(join_all(asked).await);
        reports
    }
}

fn text_of(question: &NodeQuestion) -> String {
    serde_json::to_string(question).expect("questions are plain values")
}
