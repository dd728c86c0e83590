//! Lets a node's concurrent requests for the same thing share one call. The call continues if those
//! requests are dropped, and its result is reused for a while.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use holdfast_types::{fifo_cache::FifoCache, seam::Clock};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use crate::response::{HubError, HubResult};

const RESULTS_MAX: usize = 2048;

/// The most calls that run at once. There is a limit because each may hold a list of files.
const RUNNING_MAX: usize = 64;

#[derive(Clone)]
struct SharedCall<T> {
    started_micros: u64,
    /// The call's result and the monotonic time at which it expires; `None` while the call runs.
    result: watch::Receiver<Option<(HubResult<T>, u64)>>,
}

pub(crate) struct SharedCalls<T> {
    calls: Mutex<FifoCache<String, SharedCall<T>>>,
    running: Arc<Semaphore>,
    clock: Arc<dyn Clock>,
    /// Nobody waits for a call that is older than this.
    wait_max: Duration,
    reuse_seconds: fn(&HubResult<T>) -> u64,
}

impl<T: Clone + Send + Sync + 'static> SharedCalls<T> {
    pub(crate) fn new(
        clock: Arc<dyn Clock>,
        wait_max: Duration,
        reuse_seconds: fn(&HubResult<T>) -> u64,
    ) -> Self {
        let calls = Mutex::new(FifoCache::new(RESULTS_MAX));
        let running = Arc::new(Semaphore::new(RUNNING_MAX));
        Self { calls, running, clock, wait_max, reuse_seconds }
    }

    pub(crate) async fn run(
        &self,
        key: String,
        work: BoxFuture<'static, HubResult<T>>,
    ) -> HubResult<T> {
        let mut call = self.join(key, work)?;
        let age = Duration::from_micros(self.clock.monotonic_micros() - call.started_micros);
        let waiting = call.result.wait_for(Option::is_some);
        let done = tokio::time::timeout(self.wait_max.saturating_sub(age), waiting).await;
        let slow = || HubError::unavailable("the upstream hub is slow or rate-limiting; try again");
        done.ok().and_then(|done| done.ok()?.clone()).ok_or_else(slow)?.0
    }

    fn join(
        &self,
        key: String,
        work: BoxFuture<'static, HubResult<T>>,
    ) -> HubResult<SharedCall<T>> {
        let now = self.clock.monotonic_micros();
        let mut calls = self.calls.lock();
        let is_current = |call: &&SharedCall<T>| match &*call.result.borrow() {
            Some((_, expires_micros)) => now < *expires_micros,
            None => call.result.has_changed().is_ok(),
        };
        if let Some(call) = calls.get(&key).filter(is_current) {
            return Ok(call.clone());
        }
        let busy = |_| HubError::unavailable("too many requests wait for upstream; try again");
        let permit = self.running.clone().try_acquire_owned().map_err(busy)?;
        let (sender, result) = watch::channel(None);
        let clock = self.clock.clone();
        let reuse_seconds = self.reuse_seconds;
        tokio::spawn(async move {
            let result = work.await;
            let expires_micros = clock.monotonic_micros() + reuse_seconds(&result) * 1_000_000;
            sender.send_replace(Some((result, expires_micros)));
            drop(permit);
        });
        let call = SharedCall { started_micros: now, result };
        calls.insert(key, call.clone(), 1);
        Ok(call)
    }
}
