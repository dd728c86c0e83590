//! The repair schedule of a set's actor. A job is with the actor while it waits and in a task of
//! its own during a pass, so passes of one job never overlap.

use std::time::Duration;

use actix::{Handler, Message};
use holdfast_macros::dyn_async;

use super::SetActor;

/// Every so many passes, a job also takes the work that other nodes have left undone.
const PASSES_PER_SWEEP: u64 = 4;

/// The longest wait after passes that achieved nothing.
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// Recurring work on one set.
#[dyn_async]
pub(crate) trait RepairJob: Send + 'static {
    /// Runs one pass.
    async fn pass(&mut self, is_sweep: bool) -> NextPass;
}

/// When a job should run again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NextPass {
    /// After the usual wait.
    Usual,
    /// After twice the last wait.
    BackOff,
    /// The engine is gone.
    Never,
}

/// Schedules the next pass of a job.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ScheduleRepair {
    job: Box<dyn RepairJob>,
    passes: u64,
    last_wait: Duration,
    next: NextPass,
}

impl ScheduleRepair {
    pub(crate) fn first(job: Box<dyn RepairJob>) -> Self {
        Self { job, passes: 0, last_wait: Duration::ZERO, next: NextPass::Usual }
    }
}

impl Handler<ScheduleRepair> for SetActor {
    type Result = ();

    fn handle(&mut self, schedule: ScheduleRepair, ctx: &mut Self::Context) {
        let Some(drives) = self.drives.upgrade() else { return };
        let ScheduleRepair { mut job, passes, last_wait, next } = schedule;
        let wait = match next {
            NextPass::Usual => drives.knobs.pending_every,
            NextPass::BackOff => (last_wait * 2).min(BACKOFF_MAX),
            NextPass::Never => return,
        };
        ctx.run_later(wait, move |_, ctx| {
            let pass = async move {
                let passes = passes + 1;
                let next = job.pass(passes.is_multiple_of(PASSES_PER_SWEEP)).await;
                ScheduleRepair { job, passes, last_wait: wait, next }
            };
            ctx.spawn(pass, |schedule, actor, ctx| actor.handle(schedule, ctx));
        });
    }
}
