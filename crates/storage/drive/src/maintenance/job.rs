//! [`Job`]: work for an I/O thread. [`Turn`]: one piece of work at a time.

use std::sync::Arc;

use crate::device::io_pool::Priority;

/// Work for an I/O thread, and what comes of it.
pub struct Job<T> {
    /// What it does, for the list of workers.
    pub name: &'static str,
    /// What it waits behind.
    pub priority: Priority,
    work: Box<dyn FnOnce() -> T + Send>,
}

impl<T: 'static> Job<T> {
    /// A job that brings redundancy or room back.
    pub(crate) fn new(name: &'static str, work: impl FnOnce() -> T + Send + 'static) -> Self {
        Self::behind(Priority::Heal, name, work)
    }

    /// As [`Self::new`], of another priority.
    pub(crate) fn behind(
        priority: Priority,
        name: &'static str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Self {
        Self { name, priority, work: Box::new(work) }
    }

    /// The same job, whose outcome is part of a larger one.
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

/// Lets one piece of work be under way at a time. It is for as long as somebody holds its token, wherever that waits: whatever
/// becomes of the work, once the token is dropped it is the next one's turn.
#[derive(Default)]
pub(crate) struct Turn(Arc<()>);

/// Held by the work under way.
#[derive(Clone)]
pub(crate) struct TurnToken(#[expect(dead_code, reason = "it counts")] Arc<()>);

impl Turn {
    /// Whether work is under way.
    pub fn is_taken(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// The token of work that begins now, or goes on.
    pub fn token(&self) -> TurnToken {
        TurnToken(self.0.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: work that is dropped unfinished does not keep the next from its turn.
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
