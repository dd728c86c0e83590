//! Starts, resumes and cancels jobs, and stores the positions of those that this node runs.
//!
//! A job's *owner* is the node that runs it. Its *pace* is the percentage of the time in which it
//! works. Its *position* is the key up to which it is done, which the owner stores in regular
//! *checkpoints*.

use std::{collections::BTreeMap, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures::FutureExt as _;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    documents::{DocumentFormat, JsonDocument},
};
use holdfast_macros::dyn_async;
use holdfast_types::{
    seam::{Clock, Random},
    view::{JobProgress, JobState, JobView, JobsView},
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{
    pages::bucket_names,
    records::{self, PART_OF, UNFINISHED_MAX},
    run::{JobError, JobRun, JobWork},
    workers::{Worker, WorkerError, WorkerRunner, panic_message},
};

/// The cluster document that lists the jobs.
pub(crate) const DOCUMENT: DocumentFormat<JobsView> = DocumentFormat::json("jobs");

/// The name of the worker that resumes jobs. Stalled jobs are also reported under this name.
const WORKER: &str = "jobs";

/// An owner stores its position this often, and learns of a cancellation or a new pace then.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(3);

/// A node looks for jobs without an owner this often.
const RESUME_EVERY: Duration = Duration::from_secs(5);

/// The name of a job argument. Its value is the node on which the job's last attempt failed.
const FAILED_ON: &str = "failed_on";

/// The node that [`FAILED_ON`] names leaves the job to the other nodes for this long, which is
/// twice [`RESUME_EVERY`].
const AVOID_MICROS: u64 = 10_000_000;

/// A node takes no further background job of a kind while it runs this many. [`Jobs::run`] ignores
/// the limit. Parts ignore it and do not count, so that a large job holds up no other.
const SLOTS_PER_KIND: usize = 4;

/// The jobs of the cluster, and this node's part in running them.
pub struct Jobs {
    /// The object store, which is not restricted to any user's permissions.
    pub store: Arc<dyn ObjectStore>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The runner for the workers that start jobs.
    pub workers: Arc<WorkerRunner>,
    random: Arc<dyn Random>,
    node: String,
    list: Arc<JsonDocument<JobsView>>,
    kinds: Mutex<BTreeMap<&'static str, Arc<dyn JobWork>>>,
    /// The kind of each job that this node runs, by ID; `None` for a part.
    running: Mutex<BTreeMap<String, Option<String>>>,
    new_parts: Arc<Notify>,
}

/// Marks a job as running on this node until it is dropped.
struct JobSlot {
    jobs: Arc<Jobs>,
    id: String,
    work: Arc<dyn JobWork>,
}

impl Drop for JobSlot {
    fn drop(&mut self) {
        self.jobs.running.lock().remove(&self.id);
    }
}

impl Jobs {
    /// `node` names this node as an owner, and stays the same after a restart.
    #[must_use]
    pub fn new(
        store: Arc<dyn ObjectStore>,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
        node: String,
        workers: Arc<WorkerRunner>,
    ) -> Arc<Self> {
        let list = Arc::new(JsonDocument::new(DOCUMENT, store.clone(), clock.clone()));
        let kinds = Mutex::default();
        let running = Mutex::default();
        let new_parts = Arc::default();
        Arc::new(Self { store, clock, workers, random, node, list, kinds, running, new_parts })
    }

    /// Lets this node run the jobs of a kind.
    pub fn register(&self, kind: &'static str, work: Arc<dyn JobWork>) {
        self.kinds.lock().insert(kind, work);
    }

    /// From now on, takes the jobs that wait or have lost their owner. Needs a tokio runtime.
    pub fn keep_resuming(self: &Arc<Self>) {
        self.workers.start_after_pause(JobResumer(self.clone()));
    }

    /// Creates a *draft*, a job that is neither stored nor started. An empty `bucket` stands for
    /// all buckets.
    #[must_use]
    pub fn draft(&self, kind: &str, bucket: &str, arguments: &[(&str, &str)]) -> JobView {
        let now = self.clock.wall_micros();
        JobView {
            id: format!("{:016x}", self.random.next_u128() >> 64),
            kind: kind.to_owned(),
            bucket: bucket.to_owned(),
            arguments: arguments.iter().map(|&(name, value)| (name.into(), value.into())).collect(),
            owner: self.node.clone(),
            started_micros: now,
            updated_micros: now,
            ..JobView::default()
        }
    }

    /// Makes a draft continue a job that ended early. If the earlier job failed, a node other than
    /// its owner is preferred, because the cause may be the owner's network.
    #[must_use]
    pub fn continuation(&self, draft: JobView, last: &JobView) -> JobView {
        let JobView { mut arguments, started_micros, progress, owner, .. } = last.clone();
        arguments.remove(FAILED_ON);
        if last.state == JobState::Failed && self.workers.has_peers() {
            arguments.insert(FAILED_ON.to_owned(), owner);
        }
        JobView { arguments, started_micros, progress, ..draft }
    }

    /// Stores a draft, which then runs in the background.
    ///
    /// # Errors
    /// When it cannot be stored, or too many jobs are unfinished.
    #[dyn_async]
    pub async fn start(self: &Arc<Self>, mut job: JobView) -> Result<JobView, StoreError> {
        let list = self.list.read().await?;
        if list.jobs.iter().filter(|job| !job.has_ended()).count() >= UNFINISHED_MAX {
            let message = "too many jobs are unfinished; see `adminctl jobs list`".to_owned();
            return Err(StoreError::Overloaded { message });
        }
        let slot = self.take_slot(&job, SLOTS_PER_KIND);
        if slot.is_none() {
            job.state = JobState::Waiting;
            job.owner.clear();
        }
        self.list.change(&|list| records::update(list, &job)).await?;
        if let Some(slot) = slot {
            slot.spawn(job.clone());
        }
        Ok(job)
    }

    /// Runs a draft to its end, even if nothing can be stored. A job leaves no record if it
    /// succeeds before its first checkpoint and has added to no counter.
    ///
    /// # Errors
    /// The reason why the job ended early.
    ///
    /// # Panics
    /// If the job's kind is not registered, or this node is already running the job. Also if the
    /// draft continues a job that failed on this node, and is still left to the other nodes.
    #[dyn_async]
    pub async fn run(self: &Arc<Self>, job: JobView) -> Result<(), JobError> {
        let slot = self.take_slot(&job, usize::MAX).expect("the job's kind is registered");
        Box::pin(slot.run(job, false)).await
    }

    /// All unfinished and recent jobs, and the pace of each kind.
    ///
    /// # Errors
    /// When they cannot be read.
    #[dyn_async]
    pub async fn list(&self) -> Result<JobsView, StoreError> {
        let mut list = Arc::unwrap_or_clone(self.list.read().await?);
        for (kind, work) in &*self.kinds.lock() {
            list.paces.entry((*kind).to_owned()).or_insert_with(|| work.default_pace());
        }
        Ok(list)
    }

    /// Cancels the unfinished jobs that match. Their owners stop within seconds.
    ///
    /// # Errors
    /// When that cannot be stored.
    #[dyn_async]
    pub async fn cancel(
        &self,
        matches: &(dyn Fn(&JobView) -> bool + Sync),
    ) -> Result<(), StoreError> {
        let cancel = |list: &mut JobsView| {
            for job in list.jobs.iter_mut().filter(|job| !job.has_ended() && matches(job)) {
                job.state = JobState::Cancelled;
                job.updated_micros = self.clock.wall_micros();
            }
        };
        self.list.change(&cancel).await.map(drop)
    }

    /// Sets the percentage of the time in which the jobs of a kind work. 0 pauses them.
    ///
    /// # Errors
    /// When the kind is unknown, or the pace cannot be stored.
    #[dyn_async]
    pub async fn set_pace(&self, kind: &str, percent: u8) -> Result<(), StoreError> {
        let kinds: Vec<String> = self.list().await?.paces.into_keys().collect();
        if !kinds.iter().any(|known| known == kind) {
            let message = format!("{kind} is not a kind of job; use one of {}", kinds.join(", "));
            return Err(StoreError::InvalidArgument { message });
        }
        self.list.change(&|list| list.paces.extend([(kind.to_owned(), percent)])).await?;
        // Read the list again, because this node's jobs take their pace from the cached copy.
        self.list.read().await.map(drop)
    }

    fn take_slot(self: &Arc<Self>, job: &JobView, slots: usize) -> Option<JobSlot> {
        let work = self.kinds.lock().get(job.kind.as_str())?.clone();
        let is_new = self.clock.wall_micros().abs_diff(job.updated_micros) < AVOID_MICROS;
        if is_new && job.arguments.get(FAILED_ON) == Some(&self.node) {
            return None;
        }
        let mut running = self.running.lock();
        let kind = job.argument(PART_OF).is_empty().then(|| job.kind.clone());
        let used = running.values().filter(|other| other.is_some() && **other == kind).count();
        if used >= slots || running.contains_key(&job.id) {
            return None;
        }
        running.insert(job.id.clone(), kind);
        Some(JobSlot { jobs: self.clone(), id: job.id.clone(), work })
    }

    async fn resume_free_jobs(self: &Arc<Self>) -> Result<(), StoreError> {
        let now = self.clock.wall_micros();
        let list = self.list.read().await?;
        // A node takes one part of each job at a time, which leaves the others to the other nodes.
        let mut shared = Vec::new();
        for free in list.jobs.iter().filter(|job| records::is_free_for(job, &self.node, now)) {
            let whole = free.arguments.get(PART_OF);
            if whole.is_some_and(|whole| shared.contains(&whole)) {
                continue;
            }
            let Some(slot) = self.take_slot(free, SLOTS_PER_KIND) else { continue };
            let owner = self.node.clone();
            let job =
                JobView { owner, state: JobState::Running, updated_micros: now, ..free.clone() };
            let claim = |list: &mut JobsView| {
                if let Some(stored) = list.jobs.iter_mut().find(|stored| *stored == free) {
                    stored.clone_from(&job);
                }
            };
            if self.list.change(&claim).await?.jobs.contains(&job) {
                let JobView { id, kind, bucket, progress, .. } = &job;
                tracing::info!(id, bucket, after = progress.key, "resuming a {kind} job");
                slot.spawn(job);
                shared.extend(whole);
            }
        }
        Ok(())
    }

    /// Stores this node's state of a job that it runs. Returns `false` if the job was cancelled or
    /// taken over.
    async fn save(&self, mut job: JobView) -> bool {
        job.updated_micros = self.clock.wall_micros();
        match self.list.change(&|list| records::update(list, &job)).await {
            Ok(list) => records::find(&list, &job.id) == Some(&job),
            Err(error) => {
                tracing::debug!(id = job.id, %error, "cannot store the position of a job");
                true
            }
        }
    }
}

struct JobResumer(Arc<Jobs>);

#[dyn_async]
impl Worker for JobResumer {
    fn name(&self) -> &'static str {
        WORKER
    }

    fn pause(&self) -> Duration {
        RESUME_EVERY
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        Ok(self.0.resume_free_jobs().await?)
    }

    async fn wait_for_trigger(&mut self) {
        self.0.new_parts.notified().await;
    }
}

impl JobSlot {
    fn spawn(self, job: JobView) {
        tokio::spawn(async move {
            if let Err(error) = Box::pin(self.run(job.clone(), true)).await {
                tracing::warn!(id = job.id, bucket = job.bucket, "{} job ended: {error}", job.kind);
            }
        });
    }

    async fn run(self, job: JobView, mut is_stored: bool) -> Result<(), JobError> {
        let jobs = &self.jobs;
        let checkpoint = Arc::new(Mutex::new(job.clone()));
        let mut run = JobRun {
            job,
            checkpoint: checkpoint.clone(),
            list: jobs.list.clone(),
            clock: jobs.clock.clone(),
            new_parts: jobs.new_parts.clone(),
            default_pace: self.work.default_pace(),
            rested_micros: jobs.clock.monotonic_micros(),
        };
        let keep_saving = async {
            let task = jobs.workers.add_task(WORKER);
            let mut position = JobProgress::default();
            loop {
                tokio::time::sleep(CHECKPOINT_EVERY).await;
                is_stored = true;
                let job = checkpoint.lock().clone();
                let has_advanced =
                    std::mem::replace(&mut position, job.progress.clone()) != position;
                let stall = format!("{} job {} does not advance", job.kind, job.id);
                task.report_stall((!has_advanced).then_some(&stall));
                if !jobs.save(job).await {
                    break;
                }
            }
        };
        let outcome = tokio::select! {
            biased;
            outcome = AssertUnwindSafe(self.run_buckets(&mut run)).catch_unwind() => outcome,
            () = keep_saving => {
                return Err(JobError::Other("it was cancelled, or moved to another node".into()));
            }
        };
        let outcome = outcome.unwrap_or_else(|panic| {
            Err(JobError::Other(WorkerError::Panicked(panic_message(&*panic)).to_string()))
        });
        let job = match &outcome {
            Ok(()) => JobView { state: JobState::Done, ..run.job },
            Err(error) => JobView { state: JobState::Failed, error: error.to_string(), ..run.job },
        };
        if is_stored || outcome.is_err() || !job.progress.counts.is_empty() {
            jobs.save(job).await;
        }
        outcome
    }

    async fn run_buckets(&self, run: &mut JobRun) -> Result<(), JobError> {
        let is_for_all = run.job.bucket.is_empty();
        let mut buckets = match is_for_all {
            true => bucket_names(&*self.jobs.store).await?,
            false => vec![run.job.bucket.clone()],
        };
        buckets.retain(|bucket| *bucket >= run.job.progress.bucket);
        run.rest().await;
        for bucket in buckets {
            if bucket != run.job.progress.bucket {
                run.job.progress.bucket.clone_from(&bucket);
                run.advance("").await;
            }
            match self.work.run_bucket(run, &bucket).await {
                Err(JobError::Store(StoreError::NoSuchBucket { .. })) if is_for_all => {}
                outcome => outcome?,
            }
        }
        self.work.finish(run).await
    }
}
