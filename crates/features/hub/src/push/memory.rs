//! The memory that a node's pushes share. A request takes it as its bytes arrive, so a slow client
//! holds only what it has sent.
//!
//! Requests that each hold a share could wait for each other forever. One request at a time may
//! therefore exceed the budget: it gets the *overdraft*, and waits for nothing until it ends.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

#[derive(Clone)]
pub(crate) struct PushMemory {
    /// A permit for each KiB.
    budget: Arc<Semaphore>,
    budget_kib: usize,
    overdraft: Arc<Semaphore>,
}

/// The memory of one request.
pub(super) struct MemoryLease {
    memory: PushMemory,
    share: Option<OwnedSemaphorePermit>,
    overdraft: Option<OwnedSemaphorePermit>,
}

impl PushMemory {
    /// The budget is an eighth of the process's memory, but at least 256 MiB and at most 8 GiB.
    pub(crate) fn new(process_bytes: u64) -> Self {
        let budget_kib = (process_bytes >> 13).clamp(256 << 10, 8 << 20) as usize;
        let budget = Arc::new(Semaphore::new(budget_kib));
        Self { budget, budget_kib, overdraft: Arc::new(Semaphore::new(1)) }
    }

    pub(super) fn lease(&self) -> MemoryLease {
        MemoryLease { memory: self.clone(), share: None, overdraft: None }
    }
}

impl MemoryLease {
    pub(super) fn held_bytes(&self) -> usize {
        self.share.as_ref().map_or(0, OwnedSemaphorePermit::num_permits) << 10
    }

    /// Waits until the request may hold `bytes` in all.
    pub(super) async fn grow_to(&mut self, bytes: usize) {
        let missing = self.missing_kib(bytes);
        if missing == 0 || self.overdraft.is_some() {
            return;
        }
        let budget = self.memory.budget.clone();
        let overdraft = self.memory.overdraft.clone();
        tokio::select! {
            biased;
            share = budget.acquire_many_owned(missing as u32) => self.add(share.ok()),
            permit = overdraft.acquire_owned() => self.overdraft = permit.ok(),
        }
    }

    /// Takes `bytes` more if half of the budget stays free. It is for work that only gets faster.
    pub(super) fn take_spare(&mut self, bytes: usize) -> bool {
        let kib = bytes.div_ceil(1 << 10);
        let PushMemory { budget, budget_kib, .. } = &self.memory;
        if budget.available_permits() < kib + budget_kib / 2 {
            return false;
        }
        let share = budget.clone().try_acquire_many_owned(kib as u32).ok();
        let is_taken = share.is_some();
        self.add(share);
        is_taken
    }

    pub(super) fn clear(&mut self) {
        self.share = None;
        self.overdraft = None;
    }

    fn missing_kib(&self, bytes: usize) -> usize {
        bytes.div_ceil(1 << 10).min(self.memory.budget_kib).saturating_sub(self.held_bytes() >> 10)
    }

    fn add(&mut self, more: Option<OwnedSemaphorePermit>) {
        match (&mut self.share, more) {
            (Some(share), Some(more)) => share.merge(more),
            (None, more) => self.share = more,
            (Some(_), None) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn one_request_at_a_time_exceeds_a_budget_that_is_used_up() {
        let memory = PushMemory::new(0);
        let mut first = memory.lease();
        let mut second = memory.lease();
        first.grow_to(128 << 20).await;
        assert!(!second.take_spare(1));
        second.grow_to(128 << 20).await;
        assert!(first.grow_to(200 << 20).now_or_never().is_some());
        assert!(second.grow_to(200 << 20).now_or_never().is_none());
        first.clear();
        second.grow_to(200 << 20).await;
        assert_eq!(second.held_bytes(), 200 << 20);
    }
}
