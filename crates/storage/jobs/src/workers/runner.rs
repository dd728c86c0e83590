//! Runs the workers of one process. A *round* is one run of a worker's work.

use std::{
    any::Any,
    collections::BTreeMap,
    future::poll_fn,
    panic::AssertUnwindSafe,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use holdfast_macros::dyn_async;
use holdfast_types::{seam::Clock, view::NodeWorkerView};
use parking_lot::Mutex;
use tokio::{task::JoinSet, time::timeout};

use super::{
    election::{WorkerElection, WorkerPeers},
    gate::RoundGate,
    history::{RoundHistory, RunningRound, add_view},
    spread::RuntimeRotation,
    worker::{Worker, WorkerError, WorkerScope},
};

/// Between rounds, a node checks this often whether it is the node that should run the worker.
const ELECTION_EVERY: Duration = Duration::from_secs(1);

/// The pause after a panic.
const RESTART_AFTER: Duration = Duration::from_secs(2);

/// A worker's name, and the number of one of its [`WorkerTask`]s. The worker itself is 0.
type HistoryKey = (&'static str, u64);

/// The workers of this process, and the results of their rounds.
pub struct WorkerRunner {
    /// Lets tests run one round at a time.
    pub gate: RoundGate,
    /// The runtimes for the items of long jobs. The workers themselves stay on one runtime.
    pub runtimes: RuntimeRotation,
    clock: Arc<dyn Clock>,
    before_round: Box<dyn Fn() + Send + Sync>,
    election: OnceLock<WorkerElection>,
    histories: Mutex<BTreeMap<HistoryKey, RoundHistory>>,
    last_task_number: AtomicU64,
    is_stopped: AtomicBool,
    tasks: Mutex<JoinSet<()>>,
}

/// A part of a worker, such as the healing of one erasure set. The code that holds the task
/// schedules its rounds. All tasks with one name are listed as one worker, in the worst state of
/// any of them. Their rounds may wait, as with [`Worker::may_wait`].
pub struct WorkerTask {
    runner: Arc<WorkerRunner>,
    key: HistoryKey,
}

impl WorkerTask {
    /// Runs one round and records its outcome. After [`WorkerError::Panicked`], the caller must
    /// discard whatever the round may have left half changed.
    pub async fn run(
        &self,
        round: BoxFuture<'_, Result<(), WorkerError>>,
    ) -> Result<(), WorkerError> {
        let _permit = self.runner.gate.pass(self.key.0).await;
        let began = self.runner.clock.monotonic_micros();
        let round = async {
            (self.runner.before_round)();
            let running = RunningRound { began, moved: began, rank: 0, may_wait: true };
            self.runner.watch_round(self.key, running, round).await
        };
        let outcome = AssertUnwindSafe(round).catch_unwind().await;
        let outcome = outcome.unwrap_or_else(|it| Err(WorkerError::Panicked(panic_message(&*it))));
        self.runner.record(self.key, &outcome, began);
        outcome
    }

    /// Reports why the task's work makes no progress. `None` reports that the work makes progress.
    /// A stall that lasts becomes a problem in `adminctl status`.
    pub fn report_stall(&self, reason: Option<&str>) {
        let now = self.runner.clock.monotonic_micros();
        self.runner.update(self.key, |history| history.record_stall(reason, now));
    }
}

impl Drop for WorkerTask {
    fn drop(&mut self) {
        let mut histories = self.runner.histories.lock();
        let ended = histories.remove(&self.key).unwrap_or_default();
        histories.entry((self.key.0, 0)).or_default().absorb(ended);
    }
}

impl WorkerRunner {
    /// A runner without workers or peers. `before_round` is for fault injection.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, before_round: Box<dyn Fn() + Send + Sync>) -> Arc<Self> {
        Arc::new(Self {
            gate: RoundGate::new(),
            runtimes: RuntimeRotation::default(),
            clock,
            before_round,
            election: OnceLock::new(),
            histories: Mutex::default(),
            last_task_number: AtomicU64::new(0),
            tasks: Mutex::default(),
            is_stopped: AtomicBool::new(false),
        })
    }

    /// Shares the work with these nodes. Until this is called, only workers with
    /// [`WorkerScope::EveryNode`] run.
    pub fn join_cluster(&self, peers: Arc<dyn WorkerPeers>) {
        self.election.get_or_init(|| WorkerElection::new(peers, self.clock.clone()));
    }

    /// Starts a worker without a pause before its first round. Needs a tokio runtime.
    pub fn start(self: &Arc<Self>, worker: impl Worker) {
        self.spawn(Duration::ZERO, Box::new(worker));
    }

    /// Starts a worker that pauses before its first round. Needs a tokio runtime.
    pub fn start_after_pause(self: &Arc<Self>, worker: impl Worker) {
        self.spawn(worker.pause(), Box::new(worker));
    }

    /// Adds a task to the worker with this name.
    #[must_use]
    pub fn add_task(self: &Arc<Self>, name: &'static str) -> WorkerTask {
        let key = (name, self.last_task_number.fetch_add(1, Ordering::Relaxed) + 1);
        self.update(key, |history| history.set_active(true));
        WorkerTask { runner: self.clone(), key }
    }

    /// Runs one item of a worker's work, so that its panic does not stop the other items.
    ///
    /// # Errors
    /// [`WorkerError::Panicked`], which is already counted.
    pub async fn catch_panic<T>(
        &self,
        name: &'static str,
        item: impl Future<Output = T>,
    ) -> Result<T, WorkerError> {
        AssertUnwindSafe(item).catch_unwind().await.map_err(|it| self.count_panic(name, &*it))
    }

    /// Stops the workers that this runner started, even in the middle of a round. The rounds of
    /// [`WorkerTask`]s continue.
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.tasks.lock().abort_all();
    }

    /// Whether [`Self::stop`] was called, which means that the process is shutting down.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    /// All workers, by name.
    #[must_use]
    pub fn views(&self) -> Vec<NodeWorkerView> {
        let now = self.clock.monotonic_micros();
        let mut views: Vec<NodeWorkerView> = Vec::new();
        for ((name, _), history) in &*self.histories.lock() {
            match views.last_mut().filter(|sum| sum.name == *name) {
                Some(sum) => add_view(sum, history.view(name, now)),
                None => views.push(history.view(name, now)),
            }
        }
        views
    }

    /// Whether this node runs a worker at present.
    #[must_use]
    pub fn is_active(&self, name: &str) -> bool {
        self.view(name).is_some_and(|view| view.is_active)
    }

    /// The last error of a worker that is failing or hung at present.
    #[must_use]
    pub fn current_error(&self, name: &str) -> Option<String> {
        self.view(name).filter(|view| view.failing_seconds.is_some()).map(|view| view.last_error)
    }

    /// As [`Self::current_error`]. If there is no error, returns the reason why the worker, or one
    /// of its tasks, has had to wait since its last successful round.
    #[must_use]
    pub fn current_obstacle(&self, name: &'static str) -> Option<String> {
        self.current_error(name).or_else(|| {
            let histories = self.histories.lock();
            let mut own = histories.range((name, 0)..=(name, u64::MAX));
            own.find_map(|(_, history)| Some(history.wait.as_ref()?.reason.clone()))
        })
    }

    /// Whether another node is known to run a worker with success.
    #[dyn_async]
    pub async fn works_elsewhere(&self, name: &str) -> bool {
        let Some(election) = self.election.get() else { return false };
        election.works_elsewhere(name).await
    }

    pub(crate) fn has_peers(&self) -> bool {
        self.election.get().is_some_and(|election| !election.peers.connected().is_empty())
    }

    fn view(&self, name: &str) -> Option<NodeWorkerView> {
        let now = self.clock.monotonic_micros();
        let histories = self.histories.lock();
        let own = histories.iter().filter(|((known, _), _)| *known == name);
        own.map(|(_, history)| history.view(name, now)).reduce(|mut sum, task| {
            add_view(&mut sum, task);
            sum
        })
    }

    fn spawn(self: &Arc<Self>, pause: Duration, worker: Box<dyn Worker>) {
        let is_active = matches!(worker.scope(), WorkerScope::EveryNode);
        self.update((worker.name(), 0), |history| history.set_active(is_active));
        self.tasks.lock().spawn(self.clone().supervise(worker, pause));
    }

    async fn supervise(self: Arc<Self>, mut worker: Box<dyn Worker>, mut pause: Duration) {
        let name = worker.name();
        loop {
            let rounds = AssertUnwindSafe(self.run_rounds(&mut *worker, pause));
            let Err(panic) = rounds.catch_unwind().await else { break };
            let error = WorkerError::Panicked(panic_message(&*panic));
            self.record((name, 0), &Err(error), self.clock.monotonic_micros());
            worker.reset();
            tokio::time::sleep(RESTART_AFTER).await;
            pause = Duration::ZERO;
        }
        self.histories.lock().remove(&(name, 0));
    }

    async fn run_rounds(&self, worker: &mut dyn Worker, mut pause: Duration) {
        let name = worker.name();
        while !worker.is_finished() {
            let rank = tokio::select! {
                biased;
                rank = self.wait_for_round(worker, pause) => rank,
                // A test decides when the next round starts.
                () = self.gate.closed() => self.wait_for_round(worker, Duration::ZERO).await,
            };
            let _permit = self.gate.pass(name).await;
            let began = self.clock.monotonic_micros();
            (self.before_round)();
            let running = RunningRound { began, moved: began, rank, may_wait: worker.may_wait() };
            let outcome = self.watch_round((name, 0), running, worker.round()).await;
            self.record((name, 0), &outcome, began);
            // If the work fails everywhere, all nodes try it. Nodes that come later in the failover
            // order therefore pause longer after a failure.
            pause = worker.pause() * if outcome.is_err() { rank.max(1) } else { 1 };
        }
    }

    /// Runs a round, and records each time that it is polled. A long round is woken by every reply
    /// that it gets, which distinguishes it from one that hangs.
    async fn watch_round(
        &self,
        key: HistoryKey,
        running: RunningRound,
        mut round: BoxFuture<'_, Result<(), WorkerError>>,
    ) -> Result<(), WorkerError> {
        poll_fn(|context| {
            let running = RunningRound { moved: self.clock.monotonic_micros(), ..running };
            self.update(key, |history| history.running = Some(running));
            round.as_mut().poll(context)
        })
        .await
    }

    /// Waits until the pause is over and this node should do the work. Returns the number of
    /// failing nodes before this node in the failover order.
    async fn wait_for_round(&self, worker: &mut dyn Worker, mut pause: Duration) -> u32 {
        if matches!(worker.scope(), WorkerScope::EveryNode) {
            let _ = timeout(self.clock.align_pause(pause), worker.wait_for_trigger()).await;
            return 0;
        }
        let name = worker.name();
        loop {
            let step = pause.min(ELECTION_EVERY);
            let is_triggered =
                timeout(self.clock.align_pause(step), worker.wait_for_trigger()).await.is_ok();
            pause -= step;
            let rank = match self.election.get() {
                Some(election) => election.rank(name, worker.scope()).await,
                None => None,
            };
            if self.update((name, 0), |history| history.set_active(rank.is_some())) {
                match rank {
                    None => worker.reset(),
                    Some(0) => {}
                    Some(_) => tracing::info!("worker {name} takes over from a failing node"),
                }
            }
            match rank {
                Some(rank) if is_triggered || pause.is_zero() => return rank,
                Some(_) => {}
                None => pause = ELECTION_EVERY,
            }
        }
    }

    fn record(&self, key: HistoryKey, outcome: &Result<(), WorkerError>, began: u64) {
        let name = key.0;
        match outcome {
            Ok(()) => {
                if self.update(key, |it| it.record_success(self.clock.wall_micros())) {
                    tracing::info!("worker {name} works again");
                }
            }
            Err(WorkerError::Waiting(reason)) => {
                let now = self.clock.monotonic_micros();
                self.update(key, |history| history.record_wait(reason, now));
                tracing::debug!("worker {name} waits: {reason}");
            }
            Err(error) => {
                let now = self.clock.monotonic_micros();
                match self.update(key, |history| history.record_failure(error, began, now)) {
                    true => tracing::warn!("worker {name}: {error}"),
                    false => tracing::debug!("worker {name}: {error}"),
                }
            }
        }
    }

    /// Counts a panic. It is not logged here, because the panic hook has done that.
    fn count_panic(&self, name: &'static str, panic: &(dyn Any + Send)) -> WorkerError {
        let error = WorkerError::Panicked(panic_message(panic));
        self.update((name, 0), |history| history.record_panic(&error));
        error
    }

    fn update<T>(&self, key: HistoryKey, edit: impl FnOnce(&mut RoundHistory) -> T) -> T {
        edit(self.histories.lock().entry(key).or_default())
    }
}

pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> String {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted.or(panic.downcast_ref::<&str>().copied()).unwrap_or("see the log").to_owned()
}
