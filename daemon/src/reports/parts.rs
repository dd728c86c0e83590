//! [`NodeParts`]: the parts of a node that reports read, and the reports about its condition, log,
//! settings and machine.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt as _, future::ready, stream};
use holdfast_admin::reports::documents::{Secrets, document, one};
use holdfast_admin::{
    AdminView,
    reports::{ReportStream, keys},
};
use holdfast_drive_api::node::Node as _;
use holdfast_node::cluster::widening_space::{find_full_disk, pools_to_widen};
use holdfast_placement::{PoolSpec, volume_warnings};
use holdfast_preflight::{Computer, MachineFacts, NamedNode, NodeFacts, gather::SystemUsers};
use holdfast_types::{
    node_url::authority_of,
    seam::Clock,
    view::{
        AcceptNodeCommand, BackupView, LogView, NodeConditionView, NodeWarning, ReplicationPause,
        WarningKind,
    },
};
use tokio::time::MissedTickBehavior;

use crate::{metrics::MetricSources, observe::log_tail, reports::speed::SpeedTests};

/// The release of this process.
const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The time limit for inspecting the machine, because a hanging disk can block the inspection
/// forever. `adminctl` waits longer, so that it still gets the other nodes' reports.
const MACHINE_TIME: Duration = Duration::from_secs(120);

/// The time limit for reading the state of a backup. If an erasure set does not reply in time, the
/// node's condition is reported without that state.
const BACKUP_TIME: Duration = Duration::from_secs(2);

/// The interval at which a live log gets new lines. Sending lines can itself cause new lines to be
/// logged, and those wait for the next interval.
const LOG_LOOK_EVERY: Duration = Duration::from_secs(1);

/// The parts of a node, or of a gateway.
pub struct NodeParts {
    /// Its interface for administration.
    pub admin: Arc<dyn AdminView>,
    /// The sources of its metrics, including its engine, drives, request statistics and peers.
    pub sources: Arc<MetricSources>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The cluster's nodes, as the volumes setting names them.
    pub volumes: Vec<NamedNode>,
    /// The volumes setting, divided into pools.
    pub pools: Vec<PoolSpec>,
    /// Its settings without secrets.
    pub settings: BTreeMap<String, String>,
    /// The program's commit, or empty.
    pub commit: &'static str,
    /// Its secrets, which are removed from reports.
    pub secrets: Secrets,
    /// The speed tests in progress.
    pub tests: SpeedTests,
}

impl NodeParts {
    /// This node's rank among all nodes, sorted by host and port.
    pub(super) fn place(&self) -> usize {
        let MetricSources { peers, server, .. } = &*self.sources;
        peers.now().iter().filter(|peer| authority_of(peer.name()) < server.as_str()).count()
    }

    /// The node's condition, including its healing, workers, recent failures and warnings.
    pub(super) fn condition(&self, node: &str) -> ReportStream {
        let MetricSources { activity, sizes, .. } = &*self.sources;
        let (node, admin, sizes) = (node.to_owned(), self.admin.clone(), sizes.view());
        let remembered = activity.memory.all();
        // 501 is not a failure of the node: the client requested an unsupported feature.
        let has_failed = |status: u16| status >= 500 && status != 501;
        let failed = remembered.iter().filter(|request| has_failed(request.status)).count();
        let sources = self.sources.clone();
        let mut warnings = self.warnings();
        let commit = self.commit.to_owned();
        let layout = sources.engine.membership.current_layout();
        let widened = pools_to_widen(&self.pools, &layout);
        one(async move {
            if !widened.is_empty() {
                let cluster = sources.engine.overview.cluster().await;
                let full = find_full_disk(&widened, &layout, &cluster, &sources.sizes);
                // The warnings about added drives come first among those about volumes.
                let advice = warnings.iter_mut().find(|it| it.kind == WarningKind::Volumes);
                if let Some((advice, full)) = advice.zip(full) {
                    advice.text =
                        format!("{}. Before `pool widen`, make room: {full}", advice.text);
                }
            }
            let abandoned = async { sources.abandoned_counter()?.look().await };
            let ring = keys::status(&sources.engine.keys);
            let backup = tokio::time::timeout(BACKUP_TIME, backup_state(&sources));
            let (abandoned_uploads, quarantine, ring, backup) =
                tokio::join!(abandoned, admin.quarantine(), ring, backup);
            let (backup, replication_pause) = backup.unwrap_or_default();
            warnings.extend(ring.iter().flat_map(keys::warnings));
            Ok(NodeConditionView {
                node,
                release: RELEASE.to_owned(),
                commit,
                heal: admin.heal().await,
                hardware: admin.hardware(),
                quarantine,
                sizes,
                workers: sources.services.workers.views(),
                failed_requests: failed as u64,
                refusals: sources.activity.refusals(),
                reply_times: sources.peers.now().iter().filter_map(|it| it.reply_times()).collect(),
                lacks_key: ring.is_some_and(|ring| ring.missing.is_some()),
                abandoned_uploads,
                destinations: sources.destinations.measured(),
                backup,
                replication_pause,
                warnings,
                ..NodeConditionView::default()
            })
        })
    }

    /// The warnings that the node knows without reading the store.
    fn warnings(&self) -> Vec<NodeWarning> {
        let of_kind = |kind| move |text: String| NodeWarning::new(kind, text);
        let layout = self.sources.engine.membership.current_layout();
        let certificates = self.sources.certs.iter().flat_map(|certs| certs.warnings());
        let volumes = volume_warnings(&self.pools, &layout).into_iter();
        let settings = self.sources.peers.settings_warnings().into_iter();
        let accept = self.admin.unfinished_acceptance();
        let mut warnings = self.sources.events.warnings();
        warnings.extend(certificates.map(of_kind(WarningKind::Certificate)));
        warnings.extend(volumes.map(of_kind(WarningKind::Volumes)));
        warnings.extend(settings.map(of_kind(WarningKind::Settings)));
        warnings.extend(accept.map(of_kind(WarningKind::UnfinishedAccept)));
        warnings
    }

    /// Reloads the notification targets, and reports their counters.
    pub(super) fn event_targets(&self) -> ReportStream {
        let sources = self.sources.clone();
        one(async move {
            let refreshed = sources.services.notifier.targets.refresh().await;
            refreshed.map(|()| sources.events.targets()).map_err(|error| error.to_string())
        })
    }

    /// Reloads the replication destinations, and reports their counters.
    pub(super) fn destinations(&self) -> ReportStream {
        let sources = self.sources.clone();
        one(async move {
            sources.services.destinations.refresh().await.map_err(|error| error.to_string())?;
            Ok(sources.destinations.counters())
        })
    }

    /// Starts to send this node's share of the changes that repair a replication destination.
    pub(super) fn send_repairs(&self) -> ReportStream {
        self.sources.engine.feed.changes().send_repairs();
        one(ready(Ok(true)))
    }

    /// The background workers.
    pub(super) fn workers(&self) -> ReportStream {
        one(ready(Ok(self.sources.services.workers.views())))
    }

    /// Reads the layout again, and reports its generation, which counts the changes of pools and
    /// maps.
    pub(super) fn layout_generation(&self) -> ReportStream {
        let engine = self.sources.engine.clone();
        one(async move {
            let layout = engine.search_layout().await;
            layout.map(|layout| layout.generation).map_err(|error| error.to_string())
        })
    }

    /// The drives that this node reaches.
    pub(super) fn serving_drives(&self) -> ReportStream {
        let engine = self.sources.engine.clone();
        one(async move { Ok(engine.membership.serving_drives().await) })
    }

    /// Runs a step of `adminctl drive accept` on this node, and reports a document for each drive.
    pub(super) fn accept_drives(&self, order: AcceptNodeCommand) -> ReportStream {
        let admin = self.admin.clone();
        let documents = async move {
            match admin.accept_drives(order).await {
                Ok(drives) => drives.iter().map(document).collect(),
                Err(why) => vec![Err(why)],
            }
        };
        stream::once(documents).flat_map(stream::iter).boxed()
    }

    /// The last lines of the log.
    pub(super) fn log(&self, node: &str) -> ReportStream {
        let view =
            LogView { node: node.to_owned(), lines: log_tail::lines(), error: String::new() };
        one(async move { Ok(view) })
    }

    /// The last lines of the log, followed by new lines as they are written.
    pub(super) fn log_feed(&self, node: &str) -> ReportStream {
        let mut looks = tokio::time::interval(LOG_LOOK_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let news = stream::unfold((looks, 0), |(mut looks, seen)| async move {
            looks.tick().await;
            let (lines, seen) = log_tail::lines_after(seen);
            Some((lines, (looks, seen)))
        });
        let node = node.to_owned();
        let to_document = move |lines: Vec<String>| {
            let is_news = !lines.is_empty();
            let view = LogView { node: node.clone(), lines, error: String::new() };
            ready(is_news.then(|| document(&view)))
        };
        news.filter_map(to_document).boxed()
    }

    /// The settings, without secrets.
    pub(super) fn settings_report(&self) -> ReportStream {
        let settings = self.settings.clone();
        one(async move { Ok(settings) })
    }

    /// The facts about the machine. Gathering them takes seconds, because it runs programs and
    /// contacts other nodes.
    pub(super) fn machine(&self, node: &str) -> ReportStream {
        let (node, volumes, settings) =
            (node.to_owned(), self.volumes.clone(), self.settings.clone());
        let unlike = self.sources.peers.settings_warnings();
        let gather = move || {
            let machine = Computer::here();
            let owner = SystemUsers::gather(&machine).name_of(rustix::process::getuid().as_raw());
            let facts = MachineFacts::gather(&machine, &volumes, &owner);
            NodeFacts { node, release: RELEASE.to_owned(), owner, settings, unlike, facts }
        };
        one(async move {
            match tokio::time::timeout(MACHINE_TIME, holdfast_blocking::spawn(gather)).await {
                Ok(gathered) => {
                    gathered.map_err(|error| format!("cannot inspect the machine: {error}"))
                }
                Err(_) => Err(format!(
                    "inspecting the machine did not finish within {MACHINE_TIME:?}; a disk may \
                     be hanging"
                )),
            }
        })
    }
}

/// Returns the unfinished backup and the replication pause, where they exist. The pause is not read
/// if the cluster has no replication destination.
async fn backup_state(sources: &MetricSources) -> (Option<BackupView>, Option<ReplicationPause>) {
    let backup = sources.engine.moves.backup().await.unwrap_or_default();
    if sources.services.destinations.all().is_empty() {
        return (backup, None);
    }
    (backup, sources.engine.replication_pause().await.unwrap_or_default())
}
