//! [`Job`] is work for an I/O thread. [`Turn`] limits a component to one piece of work at a time.

use std::sync::Arc;

use crate::device::io_pool::Priority;

/// Blocking work for an I/O thread, with an outcome of type `T`.
pub struct Job<T> {
    /// The job's name in log messages. A shutdown and tests also select jobs by it.
    pub name: &'static str,
    /// Its priority in the queue of the I/O threads.
    pub priority: Priority,
    work: Box<dyn FnOnce() -> T + Send>,
}

impl<T: 'static> Job<T> {
    /// Creates a job with the priority of healing, which most maintenance uses.
    pub(crate) fn new(name: &'static str, work: impl FnOnce() -> T + Send + 'static) -> Self {
        Self::behind(Priority::Heal, name, work)
    }

    /// Creates a job with the given priority.
    pub(crate) fn behind(
        priority: Priority,
        name: &'static str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Self {
        Self { name, priority, work: Box::new(work) }
    }

    /// Converts the job's outcome with `into`.
    pub(crate) fn map<U>(self, into: impl FnOnce(T) -> U + Send + 'static) -> Job<U> {
        let Self { name, priority, work } = self;
        Job { name, priority, work: Box::new(move || into(work())) }
    }

    /// Does the work. Blocks.
    #[must_use]
    pub fn run(self) -> T {
        (self.work)()
    }
}

/// Tracks whether a component has work in progress. The work owns a [`TurnToken`] wherever it is
/// queued or running. The turn ends when the token is dropped, even if the work was abandoned.
#[derive(Default)]
pub(crate) struct Turn(Arc<()>);

/// Keeps a [`Turn`] taken for as long as the token or a clone of it exists.
#[derive(Clone)]
pub(crate) struct TurnToken(#[expect(dead_code, reason = "it counts")] Arc<()>);

impl Turn {
    /// Whether any token exists.
    pub fn is_taken(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// Creates a token for work that starts or continues now.
    pub fn token(&self) -> TurnToken {
        TurnToken(self.0.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Work that is dropped unfinished ends its turn, so that the next work can start.
    #[test]
    fn a_turn_ends_with_its_work() {
        let turn = Turn::default();
        let token = turn.token();
        let work = move || drop(token);
        assert!(turn.is_taken());
        drop(work);
        assert!(!turn.is_taken());
    }
}
