//! What this node reports about itself. [`holdfast_admin::reports`] gathers the reports of all
//! nodes, and produces those that need nothing from the process or the machine.
//!
//! | query | handled by |
//! |---|---|
//! | `Counters` | [`counters`] |
//! | `Metrics`, `BucketMetrics` | `metrics` |
//! | `Requests`, `Remembered` | [`requests`] |
//! | `Process`, `Order` | [`process`] |
//! | `Healing`, `HealNow` | [`health`] |
//! | `Events`, `EventTargets` | [`holdfast_services::events`] |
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
use holdfast_types::view::NodeQuestion;
use tokio_util::sync::CancellationToken;

use crate::reports::{
    parts::NodeParts,
    process::ProcessReports,
    speed::{drives, links, objects},
};

/// Produces this node's report for each [`NodeQuestion`].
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

    fn answer(&self, question: &NodeQuestion) -> Result<ReportStream, String> {
        let (node, parts, sources) = (&*self.node, &self.parts, &self.parts.sources);
        let report = match question {
            NodeQuestion::Requests(filter) => {
                let requests = requests::follow(&sources.activity, node, filter.clone());
                return Ok(self.until_end(requests));
            }
            NodeQuestion::Events(bucket) => {
                let events = sources.services.notifier.listen(bucket);
                return Ok(self.until_end(events.map(Ok).boxed()));
            }
            NodeQuestion::EventTargets => return Ok(parts.event_targets()),
            NodeQuestion::Destinations => return Ok(parts.destinations()),
            NodeQuestion::SendRepairs => return Ok(parts.send_repairs()),
            NodeQuestion::Workers => return Ok(parts.workers()),
            NodeQuestion::LayoutGeneration => return Ok(parts.layout_generation()),
            NodeQuestion::ServingDrives => return Ok(parts.serving_drives()),
            NodeQuestion::Accept(order) => return Ok(parts.accept_drives(order.clone())),
            NodeQuestion::Time => return Ok(links::time(&parts.clock)),
            NodeQuestion::Payload(bytes) => return Ok(links::payload(*bytes)),
            NodeQuestion::Metrics => return Ok(metrics::report(sources.clone(), false)),
            NodeQuestion::BucketMetrics => return Ok(metrics::report(sources.clone(), true)),
            NodeQuestion::Counters => {
                counters::report(node, &*parts.clock, &sources.activity, &sources.peers.now())
            }
            NodeQuestion::Remembered(id) => requests::remembered(&sources.activity, id.as_deref()),
            NodeQuestion::Condition => parts.condition(node),
            NodeQuestion::Process => self.process.report(node),
            NodeQuestion::Order(order) => self.process.order(node, *order),
            NodeQuestion::Healing => health::healing(&sources.engine),
            NodeQuestion::HealNow => health::heal(sources.engine.clone()),
            NodeQuestion::Keys => keys::report(sources.engine.keys.clone(), node),
            NodeQuestion::ProbeRootKey(probe) => keys::probe(&sources.engine.keys, probe.clone()),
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
}

impl LocalReports {
    /// Ends a live report at shutdown.
    fn until_end(&self, report: ReportStream) -> ReportStream {
        report.take_until(self.ending.clone().cancelled_owned()).boxed()
    }
}
