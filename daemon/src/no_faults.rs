//! Replaces the module `faults` in release builds, which contain no fault injection. Development
//! builds compile this module too, so that the compiler checks it.

#![cfg_attr(any(debug_assertions, feature = "testing"), allow(dead_code))]

use std::{collections::HashMap, sync::Arc};

use holdfast_drive::device::Disk;
use holdfast_fabric::Dialer;
use holdfast_jobs::WorkerRunner;

/// The faults of a process that has none.
pub(crate) struct NoFaults;

impl NoFaults {
    /// Logs a warning if the environment asks for faults.
    #[must_use]
    pub(crate) fn from_env(env: &HashMap<String, String>) -> Arc<Self> {
        if env.get("HOLDFAST_FAULTS").is_some_and(|directory| !directory.is_empty()) {
            tracing::warn!(
                "HOLDFAST_FAULTS is ignored; use a development build, or build holdfastd with \
                 `--features testing`"
            );
        }
        Arc::new(Self)
    }

    /// Returns `disk`.
    pub(crate) fn disk(&self, _path: &str, disk: Arc<dyn Disk>) -> Arc<dyn Disk> {
        disk
    }

    /// Returns `dialer`.
    pub(crate) fn dialer(&self, _name: &str, dialer: Arc<dyn Dialer>) -> Arc<dyn Dialer> {
        dialer
    }

    /// Returns a function that never panics.
    #[must_use]
    pub(crate) fn worker_panics(&self) -> Box<dyn Fn() + Send + Sync> {
        Box::new(|| {})
    }

    /// Starts nothing.
    pub(crate) fn start_meter(&self, _workers: &Arc<WorkerRunner>) {}
}
