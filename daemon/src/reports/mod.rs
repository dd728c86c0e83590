//! What this node reports about itself. [`holdfast_admin::reports`] gathers the reports of all
//! nodes, and itself produces the reports that need nothing from the process or the machine.
//!
//! | query | handled by |
//! |---|---|
//! | `Counters` | [`counters`] |
//! | `Metrics`, `BucketMetrics` | `metrics` |
//! | `Requests`, `Remembered` | [`requests`] |
//! | `Process`, `Order` | [`process`] |
//! | `Healing`, `HealNow` | [`health`] |
//! | `Events`, `EventTargets` | [`holdfast_services::events`] |
//! | `Links` | [`holdfast_admin::reports::links`], for other nodes |
//! | `Keys`, `ProbeRootKey` | [`keys`] |
//! | `Condition`, `Destinations`, `Log`, `LogFeed`, `Machine`, `Settings` | [`parts`] |
//! | `LayoutGeneration`, `ServingDrives`, `Workers`, `Accept` | [`parts`], for other nodes |
//! | `SendRepairs` | [`parts`], for the node that runs a repair |
//! | `DriveSpeed`, `LinkSpeed`, `ObjectSpeed` | [`speed`] |
//! | `Time`, `Payload` | [`speed::links`], for other nodes |

mod metrics;
pub mod parts;
pub mod process;
pub mod speed;

use futures::StreamExt as _;
use holdfast_admin::reports::{
    ReportStream, cluster::ReportSource, counters, health, keys, requests,
};
use holdfast_types::view::NodeQuery;
use tokio_util::sync::CancellationToken;

use crate::reports::{
    parts::NodeParts,
    process::ProcessReports,
    speed::{drives, links, objects},
};

/// Produces this node's report for each [`NodeQuery`].
pub(crate) struct LocalReports {
    /// The node's URL.
    pub node: String,
    /// Cancelled at shutdown, to end the live reports that would keep their connections open.
    pub ending: CancellationToken,
    /// The parts of the node that the reports read.
    pub parts: NodeParts,
    /// The reports about the process.
    pub process: ProcessReports,
}

impl ReportSource for LocalReports {
    fn node(&self) -> &str {
        &self.node
    }

    fn answer(&self, query: &NodeQuery) -> Result<ReportStream, String> {
        let (node, parts, sources) = (&*self.node, &self.parts, &self.parts.sources);
        let report = match query {
            NodeQuery::Requests(filter) => {
                let requests = requests::follow(&sources.activity, node, filter.clone());
                return Ok(self.until_end(requests));
            }
            NodeQuery::Events(bucket) => {
                let events = sources.services.notifier.listen(bucket);
                return Ok(self.until_end(events.map(Ok).boxed()));
            }
            NodeQuery::EventTargets => return Ok(parts.event_targets()),
            NodeQuery::Destinations => return Ok(parts.destinations()),
            NodeQuery::SendRepairs => return Ok(parts.send_repairs()),
            NodeQuery::Workers => return Ok(parts.workers()),
            NodeQuery::LayoutGeneration => return Ok(parts.layout_generation()),
            NodeQuery::ServingDrives => return Ok(parts.serving_drives()),
            NodeQuery::Accept(order) => return Ok(parts.accept_drives(order.clone())),
            NodeQuery::Links => return Ok(holdfast_admin::reports::links::report(&sources.peers)),
            NodeQuery::Time => return Ok(links::time(&parts.clock)),
            NodeQuery::Payload(bytes) => return Ok(links::payload(*bytes)),
            NodeQuery::Metrics => return Ok(metrics::report(sources.clone(), false)),
            NodeQuery::BucketMetrics => return Ok(metrics::report(sources.clone(), true)),
            NodeQuery::Counters => {
                counters::report(node, &*parts.clock, &sources.activity, &sources.peers.now())
            }
            NodeQuery::Remembered(id) => requests::remembered(&sources.activity, id.as_deref()),
            NodeQuery::Condition => parts.condition(node),
            NodeQuery::Process => self.process.report(node),
            NodeQuery::Order(order) => self.process.order(node, *order),
            NodeQuery::Healing => health::healing(&sources.engine),
            NodeQuery::HealNow => health::heal(sources.engine.clone()),
            NodeQuery::Keys => keys::report(sources.engine.keys.clone(), node),
            NodeQuery::ProbeRootKey(probe) => keys::probe(&sources.engine.keys, probe.clone()),
            NodeQuery::Log => parts.log(node),
            NodeQuery::LogFeed => self.until_end(parts.log_feed(node)),
            NodeQuery::Settings => parts.settings_report(),
            NodeQuery::Machine => parts.machine(node),
            NodeQuery::DriveSpeed(bounds) => drives::measure(parts, node, *bounds),
            NodeQuery::LinkSpeed(bounds) => links::measure(parts, node, *bounds),
            NodeQuery::ObjectSpeed(bounds) => objects::measure(parts, node, *bounds),
        };
        Ok(parts.secrets.redact_report(report))
    }
}

impl LocalReports {
    /// Answers another node's query or call; `None` if it is unknown.
    pub(crate) fn answer_peer(&self, json: &str) -> Option<Result<ReportStream, String>> {
        match serde_json::from_str(json) {
            Ok(query) => Some(self.answer(&query)),
            Err(_) => self.parts.sources.sharing.clone().serve_peer(json).map(Ok),
        }
    }

    /// Ends a live report at shutdown.
    fn until_end(&self, report: ReportStream) -> ReportStream {
        report.take_until(self.ending.clone().cancelled_owned()).boxed()
    }
}
