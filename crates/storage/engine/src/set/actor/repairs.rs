//! The repair schedule of a set's actor. The actor owns a job between passes, and moves it into a
//! task for each pass, so passes of one job never overlap. The worker runner records the outcome of
//! each pass, and catches its panic.

use std::{sync::Arc, time::Duration};

use actix::{Handler, Message};
use futures::TryFutureExt as _;
use holdfast_engine_api::StoreError;
use holdfast_jobs::{WorkerError, WorkerRunner, WorkerTask};
use holdfast_macros::dyn_async;
use holdfast_types::{
    Backoff,
    sabotage::{Bug, planted},
};

use crate::background::worker_error;

use super::SetActor;

/// One pass in this many is a *sweep*, which also takes the work that other nodes have left undone.
const PASSES_PER_SWEEP: u64 = 4;

/// The longest wait between the passes of a job that [backs off](RepairJob::backs_off).
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// Recurring work on one set.
#[dyn_async]
pub(crate) trait RepairJob: Send + 'static {
    /// The worker in `adminctl status workers` that this job is a part of. It never changes.
    fn name(&self) -> &'static str;

    /// Runs one pass. If a job skips its work in a pass, it should return its previous result
    /// again.
    async fn pass(&mut self, is_sweep: bool) -> Result<(), StoreError>;

    /// Returns the reason if the job has work left and its last pass made no progress on it.
    fn stall(&self) -> Option<String> {
        None
    }

    /// Whether the wait before the next pass should be twice as long as the previous wait.
    fn backs_off(&self) -> bool {
        false
    }

    /// Discards the state that a panicking pass may have left inconsistent.
    fn reset(&mut self) {}
}

/// Schedules the next pass of a job.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ScheduleRepair {
    job: Box<dyn RepairJob>,
    task: WorkerTask,
    passes: u64,
    /// The number of passes in a row after which the job has backed off.
    backoffs: u32,
}

impl ScheduleRepair {
    pub(crate) fn first(job: Box<dyn RepairJob>, runner: &Arc<WorkerRunner>) -> Self {
        Self { task: runner.add_task(job.name()), job, passes: 0, backoffs: 0 }
    }

    async fn run_pass(mut self) -> Self {
        self.passes += 1;
        let pass = self.job.pass(self.passes.is_multiple_of(PASSES_PER_SWEEP));
        let outcome = self.task.run(Box::pin(pass.map_err(worker_error))).await;
        if let Err(WorkerError::Panicked(_)) = outcome {
            self.job.reset();
        }
        self.task.report_stall(self.job.stall().filter(|_| !planted(Bug::WaitHidden)).as_deref());
        self
    }
}

impl Handler<ScheduleRepair> for SetActor {
    type Result = ();

    fn handle(&mut self, mut schedule: ScheduleRepair, ctx: &mut Self::Context) {
        let Some(drives) = self.drives.upgrade() else { return };
        schedule.backoffs = if schedule.job.backs_off() { schedule.backoffs + 1 } else { 0 };
        let every = drives.knobs.pending_every;
        let wait = Backoff::new(every, BACKOFF_MAX.max(every)).pause(schedule.backoffs + 1);
        ctx.run_later(drives.clock.align_pause(wait), move |_, ctx| {
            ctx.spawn(schedule.run_pass(), |schedule, actor, ctx| actor.handle(schedule, ctx));
        });
    }
}
