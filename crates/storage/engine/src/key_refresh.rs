//! [`KeyRefresh`]: the worker that keeps this node's copy of the key ring current.

use std::{sync::Weak, time::Duration};

use holdfast_engine_api::keys::KeyRing;
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;

use crate::background::worker_error;

pub(crate) struct KeyRefresh {
    pub(crate) keys: Weak<KeyRing>,
    pub(crate) has_failed: bool,
}

#[dyn_async]
impl Worker for KeyRefresh {
    fn name(&self) -> &'static str {
        "key-ring"
    }

    fn pause(&self) -> Duration {
        self.keys.upgrade().map(|keys| keys.refresh_pause(self.has_failed)).unwrap_or_default()
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let Some(keys) = self.keys.upgrade() else { return Ok(()) };
        let outcome = keys.refresh().await;
        self.has_failed = outcome.is_err();
        outcome.map_err(worker_error)
    }

    fn is_finished(&self) -> bool {
        self.keys.strong_count() == 0
    }
}
