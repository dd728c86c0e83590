//! The results of a worker's rounds. This module does no I/O. Times are microseconds of the
//! monotonic clock.

use holdfast_types::view::NodeWorkerView;

use super::{election::FAILOVER_MICROS, worker::WorkerError};

/// A failure of the store is logged once it has lasted this long.
const STORE_GRACE_MICROS: u64 = 30_000_000;

/// The shortest time between two warnings about one series of failures, if the cause has changed.
const NEW_WARNING_MICROS: u64 = 10_000_000;

/// The shortest time between two such warnings if the cause is unchanged, or is a failure of the
/// store.
const REMINDER_MICROS: u64 = 600_000_000;

/// A round is *silent* if its future has not been polled for this long. A silent round counts as
/// hung, unless it has [`RunningRound::may_wait`].
const SILENCE_MICROS_MAX: u64 = 60_000_000;

/// If a round on the first-choice node takes longer than this, one more node starts the work. The
/// round does not count as failed, but it may be retrying without success. Rounds with
/// [`RunningRound::may_wait`] are exempt.
const ALONE_MICROS_MAX: u64 = 600_000_000;

/// After a failure, a worker counts as working again once its next round has run for this long.
/// This applies only to rounds with [`RunningRound::may_wait`].
const RECOVERED_MICROS: u64 = 10_000_000;

/// A round that has not ended.
#[derive(Clone, Copy)]
pub(super) struct RunningRound {
    pub(super) began: u64,
    /// When it was last polled.
    pub(super) moved: u64,
    pub(super) rank: u32,
    /// Whether it may wait on purpose, as for a rate limit. Its silence is then not a failure.
    pub(super) may_wait: bool,
}

/// A time during which work has made no progress.
pub(super) struct WorkerWait {
    since: u64,
    /// The latest reason.
    pub(super) reason: String,
}

impl WorkerWait {
    /// Starts a wait, or continues the one in `wait`.
    fn extend(wait: &mut Option<Self>, reason: &str, now: u64) {
        let since = wait.as_ref().map_or(now, |wait| wait.since);
        *wait = Some(Self { since, reason: reason.to_owned() });
    }
}

#[derive(Default)]
pub(super) struct RoundHistory {
    view: NodeWorkerView,
    pub(super) running: Option<RunningRound>,
    /// When the first round of the present series of failures began.
    failing_since: Option<u64>,
    /// The time and text of the last warning about that series.
    warned: Option<(u64, String)>,
    /// The present series of rounds that ended because they had to wait. A failure does not end the
    /// series, so that rounds which wait and fail in turn are still reported.
    pub(super) wait: Option<WorkerWait>,
    /// The lack of progress that `WorkerTask::report_stall` has reported. The outcome of a round
    /// does not change it.
    stall: Option<WorkerWait>,
}

impl RoundHistory {
    pub(super) fn view(&self, name: &str, now: u64) -> NodeWorkerView {
        let mut view = NodeWorkerView { name: name.to_owned(), ..self.view.clone() };
        // A round that may wait can take days, so the worker counts as recovered before the round
        // ends. If that round fails too, the earlier series of failures continues.
        let long_round = self.running.filter(|round| round.may_wait);
        let has_recovered = long_round.is_some_and(|it| now >= it.began + RECOVERED_MICROS);
        let mut failing_since = self.failing_since.filter(|_| !has_recovered);
        let waits = self.wait.iter().filter(|_| !has_recovered).chain(&self.stall);
        let silence = long_round.filter(|round| now >= round.moved + SILENCE_MICROS_MAX);
        let silence = silence.map(|round| (round.moved, "it gets no reply, or is rate limited"));
        if let Some((since, reason)) =
            waits.map(|wait| (wait.since, wait.reason.as_str())).chain(silence).min()
        {
            view.waiting_seconds = Some(now.saturating_sub(since) / 1_000_000);
            reason.clone_into(&mut view.waiting_for);
        }
        if let Some(RunningRound { began, moved, rank, may_wait: false }) = self.running {
            let hangs = now >= moved + SILENCE_MICROS_MAX;
            view.needs_failover |= hangs || (rank == 0 && now >= began + ALONE_MICROS_MAX);
            if hangs {
                failing_since = failing_since.or(Some(moved));
                "its work makes no progress; restart the node if this lasts"
                    .clone_into(&mut view.last_error);
                view.cause = None;
            }
        }
        view.failing_seconds = failing_since.map(|at| now.saturating_sub(at) / 1_000_000);
        view
    }

    /// Keeps the counts and the last error of a task that has ended.
    pub(super) fn absorb(&mut self, ended: Self) {
        add_view(&mut self.view, NodeWorkerView { needs_failover: false, ..ended.view });
    }

    /// Counts a panic that did not end a round.
    pub(super) fn record_panic(&mut self, error: &WorkerError) {
        self.view.last_error = error.to_string();
        self.view.cause = None;
        self.view.failures += 1;
        self.view.panics += 1;
    }

    /// Records whether this node runs the worker, and returns whether that has changed.
    pub(super) fn set_active(&mut self, is_active: bool) -> bool {
        if !is_active {
            self.end_failures();
            self.wait = None;
            self.view.last_success_micros = None;
        }
        std::mem::replace(&mut self.view.is_active, is_active) != is_active
    }

    /// Records a successful round. Returns whether it ends a series of failures about which a
    /// warning was logged.
    pub(super) fn record_success(&mut self, wall_micros: u64) -> bool {
        self.running = None;
        self.wait = None;
        self.view.last_success_micros = Some(wall_micros);
        self.end_failures()
    }

    /// Records a round that ended because it has to wait.
    pub(super) fn record_wait(&mut self, reason: &str, now: u64) {
        self.running = None;
        WorkerWait::extend(&mut self.wait, reason, now);
        self.end_failures();
    }

    pub(super) fn record_stall(&mut self, reason: Option<&str>, now: u64) {
        match reason {
            Some(reason) => WorkerWait::extend(&mut self.stall, reason, now),
            None => self.stall = None,
        }
    }

    /// Records a failed round. Returns whether a warning is due.
    pub(super) fn record_failure(&mut self, error: &WorkerError, began: u64, now: u64) -> bool {
        self.running = None;
        let lasted = now.saturating_sub(*self.failing_since.get_or_insert(began));
        let view = &mut self.view;
        view.last_error = error.to_string();
        view.cause = error.cause();
        view.failures += 1;
        view.panics += u64::from(matches!(error, WorkerError::Panicked(_)));
        let is_blocked = matches!(error, WorkerError::Blocked(_) | WorkerError::BlockedBy(..));
        view.needs_failover = lasted >= FAILOVER_MICROS && !is_blocked;
        let is_of_store = matches!(error, WorkerError::Store(_));
        let is_due = match &self.warned {
            None => !is_of_store || lasted >= STORE_GRACE_MICROS,
            Some((at, text)) if is_of_store || *text == view.last_error => {
                now >= at + REMINDER_MICROS
            }
            Some((at, _)) => now >= at + NEW_WARNING_MICROS,
        };
        if is_due {
            self.warned = Some((now, view.last_error.clone()));
        }
        is_due
    }

    fn end_failures(&mut self) -> bool {
        self.failing_since = None;
        self.view.needs_failover = false;
        self.warned.take().is_some()
    }
}

/// Adds the view of one task to that of its worker, which gets the worst state of its tasks.
pub(super) fn add_view(sum: &mut NodeWorkerView, task: NodeWorkerView) {
    let is_worse = task.failing_seconds > sum.failing_seconds;
    if is_worse || (sum.failing_seconds.is_none() && !task.last_error.is_empty()) {
        sum.last_error = task.last_error;
        sum.cause = task.cause;
    }
    if task.waiting_seconds > sum.waiting_seconds {
        sum.waiting_seconds = task.waiting_seconds;
        sum.waiting_for = task.waiting_for;
    }
    sum.is_active |= task.is_active;
    sum.needs_failover |= task.needs_failover;
    sum.failing_seconds = sum.failing_seconds.max(task.failing_seconds);
    sum.last_success_micros = sum.last_success_micros.max(task.last_success_micros);
    sum.failures += task.failures;
    sum.panics += task.panics;
}
