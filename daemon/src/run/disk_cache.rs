//! Starts a gateway's disk cache and the worker for `adminctl cache warm`, and reports the cache's
//! problems.

use std::{sync::Arc, time::Duration};

use holdfast_admin::{AgentHost, CacheAgent, EngineSource};
use holdfast_disk_cache::{DiskCache, DiskCacheConfig};
use holdfast_engine::Engine;
use holdfast_jobs::{Worker, WorkerError, WorkerRunner};
use holdfast_macros::dyn_async;
use holdfast_node::failure::FatalError;
use holdfast_types::seam::Clock;

use super::{Process, sizes::memory_bytes};

/// Data that waits to be written to the cache takes at most `1 / QUEUE_SHARE` of the memory. A
/// gateway can spare this share because it has no drives.
const QUEUE_SHARE: u64 = 8;

/// The upper limit on the data that waits to be written to the cache. A longer queue would not help
/// a disk that is slower than the network.
const QUEUE_BYTES_MAX: u64 = 4 << 30;

/// Starts the cache if one is configured. Does not touch the disk.
pub(super) fn start(process: &Process) -> Result<(), FatalError> {
    let Some(config) = process.config.disk_cache.clone() else { return Ok(()) };
    let queue_bytes = memory_bytes(&*process.platform, &process.config) / QUEUE_SHARE;
    let free_percent = process.config.cache_free_percent;
    let cache = open(config, free_percent, queue_bytes, process.clock.clone(), &process.workers)?;
    process.disk_cache.get_or_init(|| cache);
    Ok(())
}

/// Starts a cache, and the worker that logs its problems.
pub(super) fn open(
    config: DiskCacheConfig,
    free_percent: Option<u8>,
    queue_bytes: u64,
    clock: Arc<dyn Clock>,
    workers: &Arc<WorkerRunner>,
) -> Result<Arc<DiskCache>, FatalError> {
    let cache = DiskCache::start(config, queue_bytes.min(QUEUE_BYTES_MAX), clock);
    let cache = Arc::new(cache.map_err(|error| {
        FatalError::new(
            format!("cannot start the disk cache: {error}"),
            "raise this user's thread limit (`ulimit -u`)",
        )
    })?);
    if let Some(percent) = free_percent {
        cache.leave_free(percent);
    }
    workers.start_after_pause(DiskCacheMonitor(cache.clone()));
    Ok(cache)
}

/// Lets reads use the cache, and starts the agent that carries out `adminctl cache warm`.
pub(super) fn attach(process: &Process, engine: &Arc<Engine>) {
    let cache = process.disk_cache.get().cloned();
    if let Some(cache) = &cache {
        engine.attach_disk_cache(cache.clone());
    }
    let Process { workers, clock, random, config, .. } = process;
    let name = machine_name(config.cache_name.clone(), config.listen.port);
    let host = AgentHost::Gateway(EngineSource::new(engine.clone(), clock.clone()).into());
    let start = || CacheAgent::start(name, host, cache, workers, clock, random.as_ref());
    process.cache_agent.get_or_init(start);
}

/// The name in `adminctl cache status`.
pub(super) fn machine_name(configured: Option<String>, port: u16) -> String {
    let read_host = || std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!("{}:{port}", configured.unwrap_or_else(read_host).trim())
}

/// A worker whose rounds fail while the cache has a problem, so that the problem is logged.
struct DiskCacheMonitor(Arc<DiskCache>);

#[dyn_async]
impl Worker for DiskCacheMonitor {
    fn name(&self) -> &'static str {
        "disk-cache"
    }

    fn pause(&self) -> Duration {
        Duration::from_secs(1)
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        self.0.problem().map_or(Ok(()), |problem| Err(WorkerError::Failed(problem)))
    }
}
