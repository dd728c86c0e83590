//! [`CacheAgent`]: the worker that warms the disk of a gateway or a cache. It also runs without a
//! disk, to report that there is none.
//!
//! A *pin* is a request whose data stays cached.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use holdfast_diagnosis::{GatewayCacheView, WarmProgress, WarmState};
use holdfast_disk_cache::DiskCache;
use holdfast_jobs::{Worker, WorkerError, WorkerRunner};
use holdfast_macros::dyn_async;
use holdfast_types::seam::{Clock, Random};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{
    documents::{MachineReport, REPORT_SECONDS, WarmRequest},
    in_cache::UpstreamSource,
    in_gateway::EngineSource,
    source::WarmSource,
    task::{WORKER, WarmContext, WarmTask},
};

/// The longest that a starting or stopping machine waits for its change to the list.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(3);

/// The kind of process that an agent runs in.
pub enum AgentHost {
    /// `holdfastd gateway`.
    Gateway(Box<EngineSource>),
    /// `holdfastd cache`.
    Cache(UpstreamSource),
}

/// Keeps a machine in the list of `adminctl cache status`, carries out the requests, and reports.
pub struct CacheAgent {
    name: String,
    instance: String,
    source: Arc<dyn WarmSource>,
    clock: Arc<dyn Clock>,
    /// `None` without a disk cache.
    context: Option<Arc<WarmContext>>,
    /// Cancelled once the machine is listed.
    joined: CancellationToken,
    has_report_failed: AtomicBool,
    /// By the ID of the request.
    tasks: Mutex<BTreeMap<String, RunningWarm>>,
}

struct RunningWarm {
    is_pinned: bool,
    progress: Arc<Mutex<WarmProgress>>,
    /// Cancelled when later requests may begin.
    turn_ended: CancellationToken,
    ready_seconds: u64,
    /// Ends the task when it is dropped.
    _task: JoinSet<()>,
}

#[dyn_async]
impl CacheAgent {
    /// Starts the worker of the machine `name`.
    pub fn start(
        name: String,
        host: AgentHost,
        cache: Option<Arc<DiskCache>>,
        workers: &Arc<WorkerRunner>,
        clock: &Arc<dyn Clock>,
        random: &dyn Random,
    ) -> Arc<Self> {
        let source: Arc<dyn WarmSource> = match host {
            AgentHost::Gateway(source) => Arc::new(*source),
            AgentHost::Cache(source) => Arc::new(source),
        };
        let agent = Arc::new(Self {
            name,
            instance: format!("{:016x}", random.next_u64()),
            context: cache.map(|cache| WarmContext::new(source.clone(), cache, workers, clock)),
            source,
            clock: clock.clone(),
            joined: CancellationToken::new(),
            has_report_failed: AtomicBool::new(false),
            tasks: Mutex::default(),
        });
        workers.start(CacheWorker {
            agent: agent.clone(),
            reported: None,
            healthy_seconds: None,
            sharing_seconds: None,
        });
        agent
    }

    /// Waits briefly until the machine is listed, so that no `cache warm` overlooks a machine that
    /// already reports itself as ready.
    pub async fn wait_until_listed(&self) {
        let _ = tokio::time::timeout(CHANGE_TIMEOUT, self.joined.cancelled()).await;
    }

    /// Removes the machine from the list, after its worker was stopped. If that fails, the machine
    /// is dropped from the list once its last report is old enough.
    pub async fn leave(&self) {
        self.tasks.lock().clear();
        let _ = tokio::time::timeout(CHANGE_TIMEOUT, self.report(None)).await;
    }

    /// Whether the last report has failed, so that `adminctl cache` may overlook this machine.
    #[must_use]
    pub fn has_report_failed(&self) -> bool {
        self.has_report_failed.load(Relaxed)
    }

    /// The number of pins that have failed. `None` without a disk cache.
    #[must_use]
    pub fn failed_pins(&self) -> Option<usize> {
        self.context.as_ref()?;
        let has_failed = |it: &&RunningWarm| it.progress.lock().state == WarmState::Failed;
        Some(self.tasks.lock().values().filter(|it| it.is_pinned).filter(has_failed).count())
    }

    /// The numbers of ready, warming and failed requests, and the bytes that are not cached yet.
    /// `None` without a disk cache.
    #[must_use]
    pub fn request_totals(&self) -> Option<([usize; 3], u64)> {
        self.context.as_ref()?;
        let all = Vec::from_iter(self.tasks.lock().values().map(|it| it.progress.lock().clone()));
        let count = |state| all.iter().filter(|it| it.state == state).count();
        let missing = all.iter().map(|it| it.total_bytes.saturating_sub(it.cached_bytes)).sum();
        Some(([WarmState::Ready, WarmState::Warming, WarmState::Failed].map(count), missing))
    }
}

impl CacheAgent {
    async fn report(&self, view: Option<GatewayCacheView>) -> Result<(), WorkerError> {
        let is_new = !self.joined.is_cancelled();
        let report = MachineReport { instance: self.instance.clone(), is_new, view };
        let outcome = self.source.report(report).await;
        self.has_report_failed.store(outcome.is_err(), Relaxed);
        outcome
    }

    /// Starts and ends tasks to match the requests. Pins take their space in the given order. Other
    /// requests are fetched oldest first, so that an old one never evicts a new one.
    fn follow(&self, mut active: Vec<WarmRequest>, now: u64) {
        let Some(context) = &self.context else { return };
        active.sort_by_key(|request| (!request.pinned).then_some(request.created_seconds));
        let pins = Vec::from_iter(active.iter().filter(|it| it.pinned).map(WarmRequest::name));
        let mut tasks = self.tasks.lock();
        tasks.retain(|id, _| active.iter().any(|request| request.id == *id));
        context.cache.retain_pins(|name| pins.iter().any(|pin| pin == name));
        let mut earlier = Vec::new();
        for request in active {
            let running = tasks.entry(request.id.clone()).or_insert_with(|| {
                let is_pinned = request.pinned;
                let task = WarmTask::new(context.clone(), request);
                let progress = task.progress.clone();
                let turn_ended = task.turn_ended.clone();
                let mut set = JoinSet::new();
                set.spawn(task.run(earlier.clone()));
                RunningWarm { is_pinned, progress, turn_ended, ready_seconds: now, _task: set }
            });
            earlier.push(running.turn_ended.clone());
        }
        if earlier[..pins.len()].iter().all(CancellationToken::is_cancelled) {
            context.cache.resume_eviction();
        }
    }

    fn view(&self, now: u64) -> GatewayCacheView {
        let name = self.name.clone();
        let Some(context) = &self.context else {
            return GatewayCacheView { name, ..GatewayCacheView::default() };
        };
        let mut requests = BTreeMap::new();
        for (id, task) in &mut *self.tasks.lock() {
            let progress = task.progress.lock().clone();
            if progress.state == WarmState::Ready {
                task.ready_seconds = now;
            }
            // In whole minutes, because every change causes a report.
            let incomplete_seconds = now.saturating_sub(task.ready_seconds) / 60 * 60;
            requests.insert(id.clone(), WarmProgress { incomplete_seconds, ..progress });
        }
        let stats = context.cache.stats();
        GatewayCacheView {
            name,
            has_cache: true,
            capacity_bytes: stats.capacity_bytes,
            used_bytes: stats.used_bytes,
            pinned_bytes: stats.pinned_bytes,
            hit_bytes: stats.hit_bytes,
            miss_bytes: stats.miss_bytes,
            fault: context.cache.problem().unwrap_or_default(),
            requests,
            peers: self.source.sharing(),
            ..GatewayCacheView::default()
        }
    }
}

struct CacheWorker {
    agent: Arc<CacheAgent>,
    /// The last report, and its time.
    reported: Option<(GatewayCacheView, u64)>,
    /// When the cache last had no fault.
    healthy_seconds: Option<u64>,
    /// When the cache could last find peers.
    sharing_seconds: Option<u64>,
}

#[dyn_async]
impl Worker for CacheWorker {
    fn name(&self) -> &'static str {
        WORKER
    }

    fn pause(&self) -> Duration {
        let is_starting = !self.agent.joined.is_cancelled() && !self.agent.has_report_failed();
        Duration::from_millis(if is_starting { 200 } else { 1_000 })
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let agent = &self.agent;
        let now = agent.clock.monotonic_micros() / 1_000_000;
        if let Some(requests) = agent.source.requests(&agent.name).await? {
            agent.follow(requests, now);
        }
        let mut view = agent.view(now);
        view.fault_seconds = age_of(&view.fault, &mut self.healthy_seconds, now);
        if let Some(peers) = &mut view.peers {
            peers.problem_seconds = age_of(&peers.problem, &mut self.sharing_seconds, now);
        }
        // A past repair is shown, but does not count as a failing disk.
        if let Some(context) = agent.context.as_ref().filter(|_| view.fault.is_empty()) {
            view.fault = context.cache.last_repair().unwrap_or_default();
        }
        let is_current = self.reported.as_ref().is_some_and(|(last, seconds)| {
            now < seconds + REPORT_SECONDS
                && (&last.requests, &last.fault) == (&view.requests, &view.fault)
        });
        if !is_current {
            agent.report(Some(view.clone())).await?;
            agent.joined.cancel();
            self.reported = Some((view, now));
        }
        Ok(())
    }
}

/// For how many seconds `fault` has not been empty. `empty_seconds` keeps when it last was.
fn age_of(fault: &str, empty_seconds: &mut Option<u64>, now: u64) -> u64 {
    let since = empty_seconds.filter(|_| !fault.is_empty()).unwrap_or(now);
    *empty_seconds = Some(since);
    now.saturating_sub(since)
}
