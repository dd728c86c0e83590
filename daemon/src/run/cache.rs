//! Runs `holdfastd cache`, which has no engine, no fabric and no cluster secret.

use std::{collections::HashMap, sync::Arc, time::Duration};

use holdfast_admin::{AgentHost, CacheAgent, UpstreamSource};
use holdfast_cache::{CacheProxy, KeyedClient, ModelDirectories, ProxyMemory};
use holdfast_disk_cache::DiskCache;
use holdfast_jobs::{Worker, WorkerError, WorkerRunner};
use holdfast_macros::dyn_async;
use holdfast_node::{
    failure::FatalError,
    system::{open_files, sizing::TransferSizes},
};
use holdfast_placement::Scheme;
use holdfast_tls_stream::TlsAcceptor;
use holdfast_types::amount::show_bytes;
use tokio::{runtime::Handle, sync::watch};

use super::{StopSignal, cache_peers, disk_cache, sizes};
use crate::{
    config::cache::CacheSettings,
    metrics::MetricSources,
    observe::{container, systemd::notify},
    platform::Platform,
    server::{cache::CacheRoutes, listener, router::RequestRouter, tls},
};

/// Serves until `stop` resolves. The cache starts even while the store is down.
///
/// # Errors
/// [`FatalError`] for problems that an operator has to solve.
#[dyn_async]
pub async fn run(
    platform: &dyn Platform,
    settings: CacheSettings,
    env: &HashMap<String, String>,
    stop: StopSignal,
    other_runtimes: Vec<Handle>,
) -> Result<(), FatalError> {
    let certs = settings.open_certs()?;
    let socket = platform.bind(settings.listen).await?;
    tracing::info!("starting holdfastd {} as a cache", env!("CARGO_PKG_VERSION"));
    let clock = platform.clock();
    let workers = platform.worker_runner();
    tls::keep_renewing(certs.clone(), &workers);
    let memory_bytes = sizes::memory(platform.memory(), settings.memory_bytes).bytes;
    let memory = divide_memory(memory_bytes, settings.read_cache_bytes);
    let open = |config| {
        let free_percent = settings.cache_free_percent;
        disk_cache::open(config, free_percent, memory.disk_queue_bytes, clock.clone(), &workers)
    };
    let disk = settings.disk_cache.clone().map(open).transpose()?;
    let upstreams = settings.upstreams.clone();
    let proxy =
        CacheProxy::start(upstreams, settings.connector(), memory, disk.clone(), clock.clone());
    let proxy = proxy.map(Arc::new).map_err(|error| {
        FatalError::new(format!("cannot start the cache: {error}"), "allow that system call")
    })?;
    cache_peers::start(&settings, &proxy, clock.clone(), &workers).await?;
    let models = start_models(platform, &settings, &proxy, &workers);
    let agent = start_agent(platform, &settings, &proxy, disk.clone(), &workers).await;
    let scheme = if certs.is_some() { Scheme::Https } else { Scheme::Http };
    let url = container::local_url(settings.listen, scheme);
    let _health_url = container::publish_health_url(&format!("{url}/_health/live"));
    log_ready(&url, &settings, memory);
    let began_at = MetricSources::began_at(&*clock);
    let is_tls = certs.is_some();
    let routes =
        CacheRoutes { proxy, models, disk, agent: agent.clone(), began_at, memory_bytes, is_tls };
    let stopping = watch::Sender::new(false);
    let serving = tokio::spawn(listener::serve(
        socket,
        RequestRouter::for_cache(routes),
        certs.map(|certs| TlsAcceptor::from(certs.server_config())),
        open_files::raise_connection_limit(),
        TransferSizes::of(memory_bytes),
        stopping.subscribe(),
        other_runtimes,
    ));
    if let Err(error) = notify(env.get("NOTIFY_SOCKET").map(String::as_str), "READY=1") {
        tracing::warn!("cannot notify systemd: {error}");
    }
    stop.await;
    stopping.send_replace(true);
    // A panic has been logged, and the process ends anyway.
    let _ = serving.await;
    workers.stop();
    if let Some(agent) = agent {
        agent.leave().await;
    }
    Ok(())
}

fn start_models(
    platform: &dyn Platform,
    settings: &CacheSettings,
    proxy: &Arc<CacheProxy>,
    workers: &Arc<WorkerRunner>,
) -> Arc<ModelDirectories> {
    let key = settings.key.as_ref();
    let client =
        key.map(|key| KeyedClient::new(proxy.clone(), key.credentials(), platform.clock()));
    let models = ModelDirectories::new(proxy, client, settings.allows_plaintext);
    workers.start(ModelUpkeep(models.clone()));
    models
}

/// Evicts, verifies and repairs the directories of models.
struct ModelUpkeep(Arc<ModelDirectories>);

#[dyn_async]
impl Worker for ModelUpkeep {
    fn name(&self) -> &'static str {
        "model-directories"
    }

    fn pause(&self) -> Duration {
        Duration::from_secs(1)
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        self.0.upkeep().await;
        Ok(())
    }
}

/// Starts the worker that warms the disk, if the cache has a key.
async fn start_agent(
    platform: &dyn Platform,
    settings: &CacheSettings,
    proxy: &Arc<CacheProxy>,
    disk: Option<Arc<DiskCache>>,
    workers: &Arc<WorkerRunner>,
) -> Option<Arc<CacheAgent>> {
    let Some(key) = &settings.key else {
        tracing::info!("this cache cannot be warmed, because HOLDFAST_CACHE_ACCESS_KEY is not set");
        // There are no pins to wait for.
        disk.iter().for_each(|disk| disk.resume_eviction());
        return None;
    };
    let clock = platform.clock();
    let client = KeyedClient::new(proxy.clone(), key.credentials(), clock.clone());
    let host = AgentHost::Cache(UpstreamSource::new(client, &settings.pins, clock.clone()));
    let name = disk_cache::machine_name(settings.name.clone(), settings.listen.port);
    let agent = CacheAgent::start(name, host, disk, workers, &clock, &*platform.random());
    agent.wait_until_listed().await;
    Some(agent)
}

fn divide_memory(memory_bytes: u64, read_cache_bytes: Option<u64>) -> ProxyMemory {
    let memory = ProxyMemory::of(memory_bytes, read_cache_bytes);
    if read_cache_bytes.is_some_and(|bytes| bytes != memory.blocks_bytes) {
        tracing::warn!(
            "HOLDFAST_READ_CACHE is below 16 MiB, or too large for the memory; using {}",
            show_bytes(memory.blocks_bytes)
        );
    }
    memory
}

fn log_ready(url: &str, settings: &CacheSettings, memory: ProxyMemory) {
    let disk = settings.disk_cache.as_ref().map_or_else(
        || "no disk (set HOLDFAST_CACHE_DIR and HOLDFAST_CACHE_SIZE)".to_owned(),
        |disk| format!("{} in {}", show_bytes(disk.capacity_bytes), disk.directory.display()),
    );
    tracing::info!(
        "the cache serves {url} from {} of memory and {disk}",
        show_bytes(memory.blocks_bytes)
    );
}
