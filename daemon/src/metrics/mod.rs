//! Prometheus metrics: this node's under Holdfast's names, and the cluster's under the names that
//! MinIO's dashboards read. The response for one path is called a *page*.
//!
//! | path | page |
//! |---|---|
//! | `/_metrics` | this node; docs/metrics.md lists the names |
//! | `/minio/v2/metrics/cluster`, `/minio/prometheus/metrics` | all nodes |
//! | `/minio/v2/metrics/node`, `/minio/v2/metrics/resource` | this node and its drives |
//! | `/minio/v2/metrics/bucket` | the requests of all nodes and the usage, by bucket |
//!
//! A scrape reads counters in memory. Depending on the page, it also reads `/proc`, the status of
//! the cluster's drives, the other nodes' metrics, the bucket list, the status of a move between
//! pools, and the key ring. Each wait is limited, usually to [`TIMEOUT`]. MinIO's cluster and
//! bucket pages also query the usage of the buckets ([`holdfast_services::usage`]). Abandoned
//! uploads and the cluster's problems are counted in the background.

mod access;
pub(crate) mod cache;
mod cluster;
mod disk_cache;
mod drives;
mod events;
mod eviction;
mod exposition;
mod hub;
mod minio;
mod pools;
mod problems;
mod process;
mod read_cache;
mod redundancy;
mod reencoding;
mod replication;
mod requests;
mod tiers;
mod upkeep;
mod workers;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_admin::{Admin, CacheAgent, CacheSharing, find_problems};
use holdfast_drive::host::supervisor::{NodeHandle, SeatMetrics};
use holdfast_engine::Engine;
use holdfast_fabric::PeerList;
use holdfast_node::node_sizes::NodeSizes;
use holdfast_s3_gateway::{
    GatewayService,
    activity::Activity,
    lifecycle::{AbandonedCounter, EvictionCounters},
};
use holdfast_services::Services;
use holdfast_tls::Certs;
use holdfast_types::seam::Clock;
use http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use http_body_util::Full;
use tokio::sync::Semaphore;

use crate::{
    destinations::DestinationMonitor,
    events::{BACKLOG_WORKER, EventMonitor},
};

use self::{
    access::MetricsAccess, exposition::MetricFamily, problems::RecentProblems,
    process::ProcessStats,
};

/// How long a scrape waits for a source. Prometheus allows ten seconds for the whole scrape.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The limit on concurrent scrapes, which allows for a few Prometheus servers with several jobs
/// each. Further scrapes are refused, because anyone can request public metrics.
const SCRAPES_MAX: usize = 32;

/// The parts of a node that its metrics are read from.
pub struct MetricSources {
    /// Its host and port, for MinIO's `server` label.
    pub server: String,
    /// When its process started, in microseconds since 1970.
    pub began_at: u64,
    /// The counters of its clients' requests.
    pub activity: Arc<Activity>,
    /// The engine, with the sets and their repair jobs.
    pub engine: Arc<Engine>,
    /// Its drives; a gateway has none.
    pub drives: Option<NodeHandle>,
    /// The other nodes.
    pub peers: PeerList,
    /// Its limits, such as the number of concurrent requests.
    pub sizes: Arc<NodeSizes>,
    /// Whether this node has the process to itself, so that the process's statistics are the
    /// node's.
    pub owns_process: bool,
    /// Its certificates; `None` without TLS.
    pub certs: Option<Arc<Certs>>,
    /// Counts the cluster's abandoned uploads; use it through `abandoned_counter`.
    pub abandoned: AbandonedCounter,
    /// Its bucket notifications.
    pub(crate) events: Arc<EventMonitor>,
    /// Its replication.
    pub(crate) destinations: Arc<DestinationMonitor>,
    /// The counters of the quotas that evict.
    pub(crate) eviction: Arc<EvictionCounters>,
    /// The counters of its model hub.
    pub(crate) hub: Arc<holdfast_hub::PullCounters>,
    /// Its tiers.
    pub(crate) tiers: Arc<holdfast_tiers::Tiers>,
    /// Its part in the sharing between caches.
    pub(crate) sharing: Arc<CacheSharing>,
    /// The shared state and the workers.
    pub(crate) services: Arc<Services>,
}

/// The measurements for one scrape.
#[derive(Default)]
struct Measured {
    seats: Vec<SeatMetrics>,
    process: ProcessStats,
}

/// The state of the node that only the listener knows.
#[derive(Debug, Clone, Copy)]
pub struct ListenerLoad {
    /// Whether the node is ready for requests.
    pub is_ready: bool,
    /// Connections and requests that were refused because all connections were busy.
    pub refused_connections: u64,
}

impl MetricSources {
    /// When this process started, in microseconds since 1970. The monotonic clock starts with the
    /// process. The start time in `/proc` is not used, because a restart by `exec` does not reset
    /// it.
    #[must_use]
    pub fn began_at(clock: &dyn Clock) -> u64 {
        clock.wall_micros().saturating_sub(clock.monotonic_micros())
    }

    /// The counter of abandoned uploads, if this node counts for the cluster. One node counts for
    /// all, because a count lists every open upload.
    pub(crate) fn abandoned_counter(&self) -> Option<&AbandonedCounter> {
        self.services.workers.is_active(BACKLOG_WORKER).then_some(&self.abandoned)
    }

    /// Measures the drives and the process. This runs on a blocking thread, because a drive may be
    /// locked while it evaluates requests.
    async fn measure(&self) -> Measured {
        let drives = self.drives.clone();
        let owns_process = self.owns_process;
        let read = move || {
            let seats = drives.map(|drives| drives.metrics()).unwrap_or_default();
            let process = owns_process.then(ProcessStats::read);
            Measured { seats, process: process.unwrap_or_default() }
        };
        let measured = tokio::time::timeout(TIMEOUT, holdfast_blocking::spawn(read)).await;
        measured.ok().and_then(Result::ok).unwrap_or_default()
    }

    /// This node's part of MinIO's cluster page or bucket page, as JSON documents for another node.
    pub async fn report(&self, by_bucket: bool) -> Vec<Bytes> {
        let families = match by_bucket {
            true => minio::of_buckets(self),
            false => minio::of_node(self, &self.measure().await),
        };
        let parts = families.iter().flat_map(MetricFamily::parts);
        parts.filter_map(|part| serde_json::to_vec(&part).ok().map(Bytes::from)).collect()
    }
}

/// A page of metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricsPage {
    /// This node, under Holdfast's names.
    Own,
    /// All nodes, under MinIO's names.
    MinioCluster,
    /// This node, under MinIO's names.
    MinioNode,
    /// The requests of all nodes and the usage, by bucket, under MinIO's names.
    MinioBuckets,
    /// A page that MinIO has and Holdfast does not.
    Unknown,
}

impl MetricsPage {
    /// The page that a request is for; `None` if it is not a scrape.
    #[must_use]
    pub fn of<B>(request: &Request<B>) -> Option<Self> {
        let is_asked = matches!(*request.method(), Method::GET | Method::HEAD);
        match request.uri().path() {
            _ if !is_asked => None,
            "/_metrics" => Some(Self::Own),
            "/minio/prometheus/metrics"
            | "/minio/v2/metrics"
            | "/minio/v2/metrics/"
            | "/minio/v2/metrics/cluster" => Some(Self::MinioCluster),
            "/minio/v2/metrics/node" | "/minio/v2/metrics/resource" => Some(Self::MinioNode),
            "/minio/v2/metrics/bucket" => Some(Self::MinioBuckets),
            path if path.starts_with("/minio/metrics/v3") => Some(Self::Unknown),
            _ => None,
        }
    }
}

/// Serves scrapes.
pub struct Metrics {
    sources: Arc<MetricSources>,
    admin: Arc<Admin>,
    cache_agent: Option<Arc<CacheAgent>>,
    access: MetricsAccess,
    scrapes: Semaphore,
    problems: RecentProblems,
}

impl Metrics {
    /// Serves metrics from `sources`. They are public if `reader` is `None`. Metrics with bucket
    /// names are public only if `names_buckets` is also true.
    #[must_use]
    pub fn new(
        sources: Arc<MetricSources>,
        gateway: &GatewayService,
        admin: Arc<Admin>,
        cache_agent: Option<Arc<CacheAgent>>,
        reader: Option<String>,
        names_buckets: bool,
    ) -> Self {
        let access = MetricsAccess::new(reader, names_buckets, gateway.clone());
        let scrapes = Semaphore::new(SCRAPES_MAX);
        Self { sources, admin, cache_agent, access, scrapes, problems: RecentProblems::default() }
    }

    /// Responds to a request for a page.
    pub async fn answer(
        &self,
        page: MetricsPage,
        parts: &Parts,
        load: ListenerLoad,
    ) -> Response<Full<Bytes>> {
        if let Err(why) = self.access.admit(parts, page).await {
            return text_response(StatusCode::FORBIDDEN, why);
        }
        let Ok(_place) = self.scrapes.try_acquire() else {
            let why = format!("{SCRAPES_MAX} scrapes are already in progress; retry later\n");
            return text_response(StatusCode::SERVICE_UNAVAILABLE, why);
        };
        let families = match page {
            MetricsPage::Own => self.own(&load).await,
            MetricsPage::MinioNode => {
                let measured = self.sources.measure().await;
                minio::of_node_and_drives(&self.sources, &measured)
            }
            MetricsPage::MinioBuckets => minio::of_all_buckets(&self.sources, &self.admin).await,
            MetricsPage::MinioCluster => minio::of_cluster(&self.sources, &self.admin).await,
            MetricsPage::Unknown => {
                let why = "MinIO metrics version 3 is not supported. Scrape \
                           /minio/v2/metrics/cluster, or /_metrics on every node.\n";
                return text_response(StatusCode::NOT_FOUND, why.to_owned());
            }
        };
        text_response(StatusCode::OK, exposition::text(&families))
    }

    async fn own(&self, load: &ListenerLoad) -> Vec<MetricFamily> {
        let sources = &self.sources;
        let (measured, view, uploads, keys, pools, problems) = tokio::join!(
            sources.measure(),
            self.admin.health.view(),
            upkeep::of_uploads(sources),
            upkeep::of_keys(sources),
            pools::families(sources),
            self.problems()
        );
        let mut all = cluster::families(sources, load, view.as_deref(), &measured.seats);
        all.extend(upkeep::of_capacity(view.as_deref()));
        all.extend(redundancy::families(view.as_deref()));
        all.extend(problems::families(problems.as_ref(), sources.drives.is_some()));
        all.extend(uploads);
        all.extend(keys);
        all.extend(pools);
        all.extend(reencoding::families(&sources.engine.overview.heal().reencoding));
        all.extend(events::families(&sources.events));
        all.extend(replication::families(sources));
        all.extend(eviction::families(&sources.eviction));
        all.extend(hub::families(&sources.hub));
        all.extend(tiers::families(&sources.tiers));
        let help = "Bytes of objects that were hashed for caches that fill each other.";
        let hashed = MetricFamily::counter("holdfast_peer_hashed_bytes_total", help);
        all.push(hashed.alone(sources.sharing.hashed_bytes()));
        all.extend(workers::families(&sources.services.workers.views()));
        all.push(upkeep::of_certificates(sources));
        all.extend(requests::families(sources, load));
        all.extend(read_cache::families(sources.engine.read_cache()));
        all.extend(disk_cache::families(sources.engine.disk_cache()));
        all.extend(disk_cache::of_warming(self.cache_agent.as_deref()));
        all.extend(drives::families(sources, &measured.seats));
        let memory_bytes = sources.sizes.current().machine.memory_bytes;
        all.extend(process::families(&measured.process, sources.began_at, memory_bytes));
        all
    }

    /// The cluster's problems, if this node is the one that counts for the cluster.
    async fn problems(&self) -> Option<problems::ProblemLabels> {
        if !self.sources.services.workers.is_active(BACKLOG_WORKER) {
            return None;
        }
        let admin = self.admin.clone();
        let search = Box::pin(async move {
            let found = find_problems(&admin).await.ok()?;
            Some(found.iter().map(|problem| problem.labels().map(str::to_owned)).collect())
        });
        self.problems.find(search, TIMEOUT).await
    }
}

pub(crate) fn text_response(status: StatusCode, text: String) -> Response<Full<Bytes>> {
    let mut answer = Response::new(Full::new(text.into()));
    *answer.status_mut() = status;
    let headers = answer.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(exposition::CONTENT_TYPE));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_scrapes_are_taken_from_s3() {
        let ask = |method: &str, path: &str| {
            MetricsPage::of(
                &Request::builder().method(method).uri(path).body(()).expect("a request"),
            )
        };
        assert_eq!(ask("GET", "/_metrics"), Some(MetricsPage::Own));
        assert_eq!(ask("GET", "/minio/v2/metrics/cluster?a=b"), Some(MetricsPage::MinioCluster));
        assert_eq!(ask("GET", "/minio/prometheus/metrics"), Some(MetricsPage::MinioCluster));
        assert_eq!(ask("GET", "/minio/v2/metrics/resource"), Some(MetricsPage::MinioNode));
        assert_eq!(ask("GET", "/minio/metrics/v3/api"), Some(MetricsPage::Unknown));
        for (method, path) in [("PUT", "/_metrics"), ("GET", "/_metrics/a"), ("GET", "/minio/v2/a")]
        {
            assert_eq!(ask(method, path), None, "{method} {path}");
        }
    }
}
