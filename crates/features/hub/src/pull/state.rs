//! What the requests of one node share about pull-through.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use holdfast_hub_source::{UpstreamHub, UpstreamRevision};
use holdfast_remote::{Connector, HttpClient};
use holdfast_types::seam::Random;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use super::{record::FetchRecord, settings::PullSettings, shared_calls::SharedCalls};
use crate::bucket::ServedBucket;

/// Below the minute after which proxies give up. Clients do not retry a request for a model's info.
const LOOKUP_WAIT: Duration = Duration::from_secs(50);

/// A stored tag is served after this long, well within the 10 seconds that clients wait.
const RECHECK_WAIT: Duration = Duration::from_secs(3);

const RECHECK_SECONDS: u64 = 600;
const MISS_SECONDS: u64 = 60;

/// Lets a burst of clients share one response or failure.
const BURST_SECONDS: u64 = 2;

/// The memory of one large fetch: four ranges, a piece and two parts.
const FETCH_MEMORY_BYTES: u64 = 80 << 20;

/// What a node needs for pull-through.
pub struct PullConfig {
    /// The upstream and the allowed repositories.
    pub settings: PullSettings,
    /// The upstream's token.
    pub token: Option<String>,
    /// Must have a guard, because upstream's redirects are followed.
    pub connector: Connector,
    /// The name of this node in the status of a fetch.
    pub node: String,
    /// The node's memory, of which fetches take an eighth.
    pub memory_bytes: u64,
    /// For the names of staged pieces.
    pub random: Arc<dyn Random>,
    /// Where the work is counted.
    pub counters: Arc<PullCounters>,
}

/// The metrics of one node's pull-through.
#[derive(Default)]
pub struct PullCounters {
    /// Files that it is fetching.
    pub running: AtomicU64,
    /// Files that it has verified and stored.
    pub stored: AtomicU64,
    /// Fetches that have failed.
    pub failed: AtomicU64,
    /// Bytes of files that it has received.
    pub bytes: AtomicU64,
    /// Revisions that upstream could not be asked about.
    pub failed_lookups: AtomicU64,
}

pub(crate) struct PullThrough {
    pub(crate) config: PullConfig,
    pub(super) bucket: Arc<ServedBucket>,
    pub(super) upstream: UpstreamHub,
    pub(super) lookups: SharedCalls<Arc<UpstreamRevision>>,
    /// Reused for longer, because every file needs one and upstream limits their rate.
    pub(super) commit_lookups: SharedCalls<Arc<UpstreamRevision>>,
    pub(super) stores: SharedCalls<()>,
    pub(super) rechecks: SharedCalls<()>,
    /// The fetches that this node runs or follows, by the keys of their records.
    pub(super) fetches: Mutex<HashMap<String, watch::Receiver<FetchRecord>>>,
    pub(super) large_fetches: Semaphore,
}

impl PullThrough {
    pub(crate) fn new(bucket: Arc<ServedBucket>, config: PullConfig) -> Self {
        let upstream = UpstreamHub {
            http: HttpClient::new(config.connector.clone()),
            base: config.settings.upstream.clone(),
            token: config.token.clone(),
            url_setting: "HOLDFAST_HUB_UPSTREAM",
            token_setting: "HOLDFAST_HUB_UPSTREAM_TOKEN",
            idle_max: Duration::from_secs(30),
            retries_max: 3,
            note: |problem| tracing::info!("upstream hub: {problem}"),
        };
        let clock = &bucket.clock;
        // One client downloads eight files at a time.
        let large_max = (config.memory_bytes / 8 / FETCH_MEMORY_BYTES).clamp(8, 128);
        Self {
            lookups: SharedCalls::new(clock.clone(), LOOKUP_WAIT, |result| match result {
                Err(error) if error.is_miss() => MISS_SECONDS,
                _ => BURST_SECONDS,
            }),
            commit_lookups: SharedCalls::new(clock.clone(), LOOKUP_WAIT, |result| match result {
                Ok(_) => RECHECK_SECONDS,
                Err(error) if error.is_miss() => MISS_SECONDS,
                Err(_) => BURST_SECONDS,
            }),
            stores: SharedCalls::new(clock.clone(), LOOKUP_WAIT, |_| 0),
            rechecks: SharedCalls::new(clock.clone(), RECHECK_WAIT, |result| {
                if result.is_ok() { RECHECK_SECONDS } else { MISS_SECONDS }
            }),
            fetches: Mutex::default(),
            large_fetches: Semaphore::new(large_max as usize),
            upstream,
            bucket,
            config,
        }
    }
}
