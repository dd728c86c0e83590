//! What the requests of one process share about pull-through and the use of commits.
//!
//! The *owner* of a repository or file is the node that fetches it for the whole cluster. The
//! *keeper* is the node that grants space and records when commits are used. A *fetch* downloads
//! one file, and a *pull* fetches many files of one commit.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use holdfast_engine_api::documents::JsonDocument;
use holdfast_hub_format::{PullView, RepoOrigin, Repository};
use holdfast_hub_source::{UpstreamHub, UpstreamRevision};
use holdfast_remote::{Connector, HttpClient};
use holdfast_types::{OperationId, view::ClusterView};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use super::{
    calls::{OwnerCall, SpaceClaim},
    documents::{HubRules, RULES, USES, UseRecord},
    parts::FileFetch,
    settings::PullSettings,
    shared_calls::SharedCalls,
};
use crate::{
    bucket::ServedBucket,
    known_images::KnownImages,
    response::{HubChunks, HubError, HubResult},
};

/// How long a request waits for a lookup, which is less than the minute after which proxies give
/// up. Clients do not retry a request for a model's info.
const LOOKUP_WAIT: Duration = Duration::from_secs(50);

/// If checking a tag with upstream takes longer than this, the stored tag is served. That is well
/// within the 10 seconds that clients wait.
const RECHECK_WAIT: Duration = Duration::from_secs(3);

/// If the drives take longer than this to report their free space, a fetch skips the check for
/// space on them.
const DRIVE_SPACE_WAIT: Duration = Duration::from_secs(2);

const RECHECK_SECONDS: u64 = 600;
const MISS_SECONDS: u64 = 60;

/// Lets a burst of clients share one response or failure.
const BURST_SECONDS: u64 = 2;

/// If a request takes this long to find upstream unreachable, the node declines new work for
/// [`OFFLINE_MICROS`], so that the next node gets it. Otherwise clients would time out while this
/// node's next attempt fails just as slowly.
const SLOW_FAILURE_MICROS: u64 = 5_000_000;
const OFFLINE_MICROS: u64 = 120_000_000;

/// For this long after a wrong hash, a client may come back with a partial file of wrong bytes.
pub(super) const NO_RESUMING_MICROS: u64 = 86_400_000_000;

/// The most attempts at a download that upstream rate-limits, as in `huggingface_hub`. A pull
/// counts them for each file, and a fetch for each part. A fetch that has no bytes yet fails at the
/// first rate limit.
pub(super) const RATE_LIMITS_MAX: u32 = 6;

/// The code of the error for a call that needs the upstream hub, if this node has none configured.
pub(crate) const OFF: &str = "PullThroughOff";

/// Carries out a call as its owner. If the `bool` is true, it does so even if upstream has timed
/// out.
type CallHandler = fn(&Arc<HubNode>, OwnerCall, bool) -> BoxFuture<'_, HubResult<HubChunks>>;

/// Asks all drives for their state.
type ViewCluster = Arc<dyn Fn() -> BoxFuture<'static, ClusterView> + Send + Sync>;

/// What the hub needs to know about its process.
pub struct HubConfig {
    /// The bucket that it serves; `None` if the hub is off.
    pub bucket: Option<String>,
    /// `None` if this process does not fetch.
    pub pull: Option<PullConfig>,
    /// This node's URL, or a gateway's name.
    pub node: String,
    /// Whether this process is a gateway, which has no drives.
    pub is_gateway: bool,
    /// The storage nodes.
    pub peers: Arc<dyn HubPeers>,
    /// Returns a view of the cluster, from which fetches learn the drives' free space.
    pub view_cluster: ViewCluster,
    /// A secret of the whole cluster, which signs the calls between processes.
    pub secret: Vec<u8>,
    /// The process's memory. The budget for fetches is an eighth of it, but at least 64 MiB and at
    /// most 8 GiB.
    pub memory_bytes: u64,
    /// The length of a day, which tests shorten.
    pub day: Duration,
    /// Where the work is counted.
    pub counters: Arc<PullCounters>,
}

/// What a node needs to fetch.
pub struct PullConfig {
    /// The upstream and the allowed repositories.
    pub settings: PullSettings,
    /// The upstream's token.
    pub token: Option<String>,
    /// Must have an address guard (`Connector::with_guard`), because upstream's redirects are
    /// followed.
    pub connector: Connector,
}

/// The other storage nodes.
pub trait HubPeers: Send + Sync {
    /// The URLs of those that are connected.
    fn connected(&self) -> Vec<String>;

    /// A new client for their S3 ports.
    ///
    /// # Errors
    /// When the certificates are unusable.
    fn client(&self) -> Result<HttpClient, String>;
}

/// The metrics of one node's pull-through.
#[derive(Default)]
pub struct PullCounters {
    /// Files that the node is fetching.
    pub running: AtomicU64,
    /// Files that it has verified and stored.
    pub stored: AtomicU64,
    /// Fetches that have failed.
    pub failed: AtomicU64,
    /// Bytes of files that it has received.
    pub bytes: AtomicU64,
    /// Revisions that upstream could not be asked about.
    pub failed_lookups: AtomicU64,
    /// Bytes of files that it has evicted.
    pub evicted_bytes: AtomicU64,
    /// The longest time for which one of its tags has failed to follow upstream.
    pub stale_seconds: AtomicU64,
}

/// A process's part in the cluster's hub.
pub struct HubNode {
    pub(super) config: HubConfig,
    pub(crate) bucket: Arc<ServedBucket>,
    pub(super) rules: JsonDocument<HubRules>,
    pub(super) use_record: JsonDocument<UseRecord>,

    // The state of this process as the receiver of clients' requests.
    pub(super) peer_client: Mutex<Option<HttpClient>>,
    pub(super) lookups: SharedCalls<Option<Repository>>,
    pub(super) rechecks: SharedCalls<()>,
    /// For the history of a replicated tag: the newest commit whose files are all here, and whether
    /// that is the commit that the tag names.
    pub(super) replica_tags: SharedCalls<(Option<String>, bool)>,
    /// The sizes of the whole pieces that pushes have staged, by upload.
    pub(crate) piece_sizes: Mutex<BTreeMap<OperationId, u64>>,
    /// The uses that the keeper has not heard of; `None` while no task sends them.
    pub(super) unsent_uses: Mutex<Option<BTreeMap<String, u64>>>,

    // The state of this process as an owner, which fetches its repositories and files from
    // upstream.
    pub(super) execute: CallHandler,
    upstream: Option<UpstreamHub>,
    /// The monotonic time until which this node declines new work because upstream has timed out.
    pub(super) offline_until_micros: AtomicU64,
    /// Lookups of commits at upstream. Their results are reused for a long time, because every file
    /// needs one and upstream limits the rate of lookups.
    pub(super) commit_lookups: SharedCalls<Arc<UpstreamRevision>>,
    pub(super) updates: SharedCalls<Option<Repository>>,
    /// The size above which a file cannot fit the drives.
    pub(super) drive_space: SharedCalls<u64>,
    pub(super) fetches: Mutex<OwnedFetches>,
    /// The memory budget for the parts of fetches, with one permit for each KiB.
    pub(super) memory: Semaphore,
    /// The pulls by ID, each with the monotonic time of its last change of state.
    pub(super) pulls: Mutex<BTreeMap<String, (watch::Receiver<PullView>, u64)>>,
    /// The tags that fail to follow upstream, by the key of the tag's object.
    pub(super) stale_tags: Mutex<BTreeMap<String, StaleTag>>,
    pub(crate) images: KnownImages,

    // The state of this process as the keeper, which grants space and records the uses of commits.
    /// The claims on space by name, each with its expiry by the monotonic clock.
    pub(super) claims: Mutex<BTreeMap<String, (SpaceClaim, u64)>>,
    /// Held while a claim is decided.
    pub(super) granting: tokio::sync::Mutex<()>,
    pub(super) uses: Mutex<BTreeMap<String, u64>>,
}

#[derive(Default)]
pub(super) struct OwnedFetches {
    /// The running fetches, by the key that the file is fetched to.
    pub(super) running: BTreeMap<String, Arc<FileFetch>>,
    /// The fetches that have ended, the newest last.
    pub(super) ended: VecDeque<Arc<FileFetch>>,
}

/// A tag that fails to follow upstream. Its times are by the monotonic clock.
#[derive(Clone)]
pub(super) struct StaleTag {
    pub(super) repository: Repository,
    pub(super) name: String,
    pub(super) error: HubError,
    pub(super) since_micros: u64,
    pub(super) requested_micros: u64,
}

impl HubConfig {
    /// The configuration for a bucket that only other nodes serve as the hub. This process then
    /// calls them as a gateway does.
    pub(crate) fn as_bystander(&self) -> Self {
        Self {
            bucket: None,
            pull: None,
            node: self.node.clone(),
            is_gateway: true,
            peers: self.peers.clone(),
            view_cluster: self.view_cluster.clone(),
            secret: self.secret.clone(),
            counters: self.counters.clone(),
            ..*self
        }
    }

    /// The memory for the parts of all fetches.
    pub(super) fn budget_kib(&self) -> usize {
        (self.memory_bytes >> 13).clamp(64 << 10, 8 << 20) as usize
    }
}

impl HubNode {
    pub(super) fn new(bucket: Arc<ServedBucket>, config: HubConfig, execute: CallHandler) -> Self {
        let upstream = config.pull.as_ref().map(|pull| UpstreamHub {
            http: HttpClient::new(pull.connector.clone()),
            base: pull.settings.upstream.clone(),
            token: pull.token.clone(),
            url_setting: "HOLDFAST_HUB_UPSTREAM",
            token_setting: "HOLDFAST_HUB_UPSTREAM_TOKEN",
            idle_max: Duration::from_secs(30),
            retries_max: 3,
            is_patient: false,
            note: |problem| tracing::info!("upstream hub: {problem}"),
        });
        let clock = &bucket.clock;
        Self {
            rules: JsonDocument::new(RULES, bucket.store().clone(), bucket.clock.clone()),
            use_record: JsonDocument::new(USES, bucket.store().clone(), bucket.clock.clone()),
            peer_client: Mutex::default(),
            lookups: SharedCalls::new(clock.clone(), LOOKUP_WAIT, |result| match result {
                Ok(_) => 0,
                Err(error) if error.is_miss() => MISS_SECONDS,
                Err(_) => BURST_SECONDS,
            }),
            rechecks: SharedCalls::new(clock.clone(), RECHECK_WAIT, |result| {
                if result.is_ok() { RECHECK_SECONDS } else { MISS_SECONDS }
            }),
            replica_tags: SharedCalls::new(clock.clone(), LOOKUP_WAIT, |result| match result {
                Ok((_, true)) => RECHECK_SECONDS,
                _ => BURST_SECONDS,
            }),
            piece_sizes: Mutex::default(),
            unsent_uses: Mutex::default(),
            execute,
            upstream,
            offline_until_micros: AtomicU64::new(0),
            commit_lookups: SharedCalls::new(clock.clone(), LOOKUP_WAIT, |result| {
                if result.is_ok() { RECHECK_SECONDS } else { 0 }
            }),
            updates: SharedCalls::new(clock.clone(), LOOKUP_WAIT, |_| 0),
            drive_space: SharedCalls::new(clock.clone(), DRIVE_SPACE_WAIT, |_| 0),
            fetches: Mutex::default(),
            memory: Semaphore::new(config.budget_kib()),
            pulls: Mutex::default(),
            stale_tags: Mutex::default(),
            images: KnownImages::new(),
            claims: Mutex::default(),
            granting: tokio::sync::Mutex::default(),
            uses: Mutex::default(),
            bucket,
            config,
        }
    }

    /// Whether to call an owner for a missing revision or file. A gateway needs no settings,
    /// because the nodes have them.
    pub(crate) const fn can_fetch(&self) -> bool {
        self.upstream.is_some() || self.config.is_gateway
    }

    pub(super) fn upstream(&self) -> HubResult<&UpstreamHub> {
        self.upstream.as_ref().ok_or_else(|| {
            let message = "pull-through is off; set HOLDFAST_HUB_UPSTREAM on the storage nodes";
            HubError::new(http::StatusCode::FORBIDDEN, OFF, message)
        })
    }

    pub(super) async fn origin(&self, repository: &Repository) -> HubResult<RepoOrigin> {
        self.bucket.repository(repository).origin().await.map_err(HubError::unavailable)
    }

    /// A gated or private repository must be allowed by its full name.
    pub(super) async fn allows(&self, name: &Repository, is_restricted: bool) -> HubResult<bool> {
        self.upstream()?;
        let has_pattern = |it: &PullConfig| it.settings.allows(name, is_restricted);
        Ok(self.config.pull.as_ref().is_some_and(has_pattern)
            || self.rules.read().await?.allowed.contains(&name.to_lowercase().url_path()))
    }

    pub(crate) async fn check_writable(&self) -> HubResult<()> {
        if self.bucket.is_standby().await? {
            return Err(HubError::unavailable("this site is a standby; fetch at the primary"));
        }
        Ok(())
    }

    /// The length of a day, which tests shorten.
    pub(crate) const fn day(&self) -> Duration {
        self.config.day
    }

    /// Notes whether a request to upstream that began at `began_micros` has timed out.
    pub(super) fn note_reach<T>(&self, began_micros: u64, outcome: &HubResult<T>) {
        let now = self.now_micros();
        let is_offline = outcome.as_ref().is_err_and(|error| error.is_offline);
        let is_slow = is_offline && now - began_micros >= SLOW_FAILURE_MICROS;
        self.offline_until_micros.store(if is_slow { now + OFFLINE_MICROS } else { 0 }, Relaxed);
    }

    /// The time at which a fetch to this key last failed its hash check; `None` if there was no
    /// such failure within the last [`NO_RESUMING_MICROS`].
    pub(crate) async fn rejected_at(&self, key: &str) -> HubResult<Option<u64>> {
        let at = self.rules.read().await?.wrong_hashes.get(key).copied();
        Ok(at.filter(|at| self.bucket.clock.wall_micros().saturating_sub(*at) < NO_RESUMING_MICROS))
    }

    pub(super) fn now_micros(&self) -> u64 {
        self.bucket.clock.monotonic_micros()
    }
}
