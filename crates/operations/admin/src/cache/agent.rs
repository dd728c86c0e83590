//! [`CacheAgent`]: the worker that warms a gateway's disk cache. It also runs on a gateway without
//! a disk cache, to report that there is none.
//!
//! The *plan* is the cluster document with the requests of `adminctl cache warm`. It also has a
//! numbered *slot* for each gateway. The slot's number selects the document for that gateway's
//! reports. A *pin* is a request whose data stays cached.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use holdfast_diagnosis::{GatewayCacheView, WarmProgress, WarmState};
use holdfast_disk_cache::DiskCache;
use holdfast_engine::Engine;
use holdfast_engine_api::StoreError;
use holdfast_jobs::{Worker, WorkerError, WorkerRunner};
use holdfast_macros::dyn_async;
use holdfast_types::seam::{Clock, Random};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{
    documents::{
        CacheDocuments, CachePlan, GONE_SECONDS, GatewayReport, GatewaySlot, REPORT_SECONDS,
        WarmRequest,
    },
    task::{WORKER, WarmContext, WarmTask},
};

/// The longest that a starting or stopping gateway waits for its change to the plan.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(3);

/// Keeps a gateway in the list of gateways, carries out the requests, and reports.
pub struct CacheAgent {
    name: String,
    instance: String,
    documents: CacheDocuments,
    /// `None` without a disk cache.
    context: Option<Arc<WarmContext>>,
    /// Cancelled once the gateway is listed.
    joined: CancellationToken,
    /// By the ID of the request.
    tasks: Mutex<BTreeMap<String, RunningWarm>>,
}

struct RunningWarm {
    progress: Arc<Mutex<WarmProgress>>,
    /// Cancelled when later requests may begin.
    turn_ended: CancellationToken,
    ready_seconds: u64,
    /// Ends the task when it is dropped.
    _task: JoinSet<()>,
}

#[dyn_async]
impl CacheAgent {
    /// Starts the worker of the gateway `name`.
    pub fn start(
        name: String,
        engine: &Arc<Engine>,
        cache: Option<Arc<DiskCache>>,
        workers: &Arc<WorkerRunner>,
        clock: &Arc<dyn Clock>,
        random: &dyn Random,
    ) -> Arc<Self> {
        let agent = Arc::new(Self {
            name,
            instance: format!("{:016x}", random.next_u64()),
            documents: CacheDocuments::new(engine.store.clone(), clock.clone()),
            context: cache.map(|cache| WarmContext::new(engine, cache, workers, clock)),
            joined: CancellationToken::new(),
            tasks: Mutex::default(),
        });
        workers.start(CacheWorker { agent: agent.clone(), reported: None, healthy_seconds: None });
        agent
    }

    /// Waits briefly until the gateway is listed, so that no `cache warm` overlooks a gateway that
    /// already reports itself as ready.
    pub async fn wait_until_listed(&self) {
        let _ = tokio::time::timeout(CHANGE_TIMEOUT, self.joined.cancelled()).await;
    }

    /// Removes the gateway from the list, after its worker was stopped. If that fails, the gateway
    /// is dropped from the list once its last report is old enough.
    pub async fn leave(&self) {
        self.tasks.lock().clear();
        let remove = |plan: &mut CachePlan| {
            plan.slots.retain(|_, slot| slot.instance != self.instance);
            Ok::<_, StoreError>(())
        };
        let _ = tokio::time::timeout(CHANGE_TIMEOUT, self.documents.change(remove)).await;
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
    /// Takes a slot, and frees those of gateways that are gone.
    async fn join(&self, plan: &CachePlan) -> Result<u32, StoreError> {
        let now = self.documents.now_seconds();
        let mut gone = self.documents.reports(plan).await?;
        // A starting gateway frees any slot with its own name, which is usually left from its
        // previous run. If the slot belongs to another running gateway of the same name, that
        // gateway joins again, and then both are listed.
        let is_new = !self.joined.is_cancelled();
        gone.retain(|report| {
            now.abs_diff(report.written_seconds) >= GONE_SECONDS
                || (is_new && report.view.name == self.name)
        });
        let own = GatewaySlot {
            name: self.name.clone(),
            instance: self.instance.clone(),
            has_cache: self.context.is_some(),
            joined_seconds: now,
        };
        let add = |plan: &mut CachePlan| {
            let is_kept =
                |id: &String| *id != own.instance && gone.iter().all(|it| it.instance != *id);
            plan.slots.retain(|_, slot| is_kept(&slot.instance));
            let free = (0..u32::MAX).find(|slot| !plan.slots.contains_key(slot)).unwrap_or(0);
            plan.slots.insert(free, own.clone());
            Ok(free)
        };
        self.documents.change(add).await
    }

    /// Starts and ends tasks to match the plan. Pins take their space in the plan's order. Other
    /// requests are fetched oldest first, so that an old one never evicts a new one.
    fn follow(&self, plan: &CachePlan, now: u64) {
        let Some(context) = &self.context else { return };
        let mut active: Vec<&WarmRequest> =
            plan.requests.iter().filter(|it| it.is_active(now) && it.is_for(&self.name)).collect();
        active.sort_by_key(|request| (!request.pinned).then_some(request.created_seconds));
        let pins = Vec::from_iter(active.iter().filter(|it| it.pinned).map(|it| it.name()));
        let mut tasks = self.tasks.lock();
        tasks.retain(|id, _| active.iter().any(|request| request.id == *id));
        context.cache.retain_pins(|name| pins.iter().any(|pin| pin == name));
        let mut earlier = Vec::new();
        for request in active {
            let running = tasks.entry(request.id.clone()).or_insert_with(|| {
                let task = WarmTask::new(context.clone(), request.clone());
                let progress = task.progress.clone();
                let turn_ended = task.turn_ended.clone();
                let mut set = JoinSet::new();
                set.spawn(task.run(earlier.clone()));
                RunningWarm { progress, turn_ended, ready_seconds: now, _task: set }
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
            ..GatewayCacheView::default()
        }
    }
}

struct CacheWorker {
    agent: Arc<CacheAgent>,
    /// The last report, and the slot that has it.
    reported: Option<(u32, GatewayReport)>,
    /// When the cache last had no fault.
    healthy_seconds: Option<u64>,
}

#[dyn_async]
impl Worker for CacheWorker {
    fn name(&self) -> &'static str {
        WORKER
    }

    fn pause(&self) -> Duration {
        Duration::from_millis(if self.agent.joined.is_cancelled() { 1_000 } else { 200 })
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let agent = &self.agent;
        let plan = agent.documents.plan().await?;
        let now = agent.documents.now_seconds();
        agent.follow(&plan, now);
        let slot = match plan.slots.iter().find(|(_, slot)| slot.instance == agent.instance) {
            Some((slot, _)) => *slot,
            None => agent.join(&plan).await?,
        };
        agent.joined.cancel();
        let mut view = agent.view(now);
        let healthy = self.healthy_seconds.filter(|_| !view.fault.is_empty()).unwrap_or(now);
        self.healthy_seconds = Some(healthy);
        view.fault_seconds = now.saturating_sub(healthy);
        let is_current = self.reported.as_ref().is_some_and(|(last_slot, last)| {
            *last_slot == slot
                && now.abs_diff(last.written_seconds) < REPORT_SECONDS
                && (&last.view.requests, &last.view.fault) == (&view.requests, &view.fault)
        });
        let report = GatewayReport {
            instance: agent.instance.clone(),
            written_seconds: now,
            view,
            ignores_machines: false,
        };
        if !is_current && agent.documents.write_report(slot, &report).await? {
            self.reported = Some((slot, report));
        }
        Ok(())
    }
}
