//! A cache in front of a mock store, and a client.

use std::{fs, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_cache::{CacheProxy, KeyedCallError, KeyedClient, ProxyMemory};
use holdfast_disk_cache::{DiskCache, DiskCacheConfig};
use holdfast_remote::{Connector, HttpClient, HttpResponse};
use holdfast_sigv4::sign::Credentials;
use holdfast_types::seam::{ManualClock, Random as _, SeededRandom};
use http::{HeaderMap, Request};
use tempfile::TempDir;
use tokio::net::TcpListener;

use crate::store::{Flavor, Server, Store, authorization, listen, serve};

pub const MIB: usize = 1 << 20;

/// Memory for a few blocks, so that most hits come from the disk.
pub const MEMORY: ProxyMemory = ProxyMemory {
    blocks_bytes: 4 << 20,
    disk_queue_bytes: 64 << 20,
    headers_bytes: 1 << 20,
    requests: 64,
};

pub struct Rig {
    pub store: Store,
    pub nodes: Vec<Server>,
    pub cache: Cache,
    pub disk: Arc<DiskCache>,
    directory: TempDir,
}

pub struct Cache {
    pub proxy: Arc<CacheProxy>,
    /// It stands still, so a busy machine never counts as a slow node.
    pub clock: Arc<ManualClock>,
    pub server: Server,
    client: HttpClient,
}

#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

pub fn noise(seed: u64, length: usize) -> Bytes {
    let random = SeededRandom::new(seed);
    let mut bytes = vec![0; length.next_multiple_of(8)];
    bytes.chunks_mut(8).for_each(|word| word.copy_from_slice(&random.next_u64().to_le_bytes()));
    Bytes::from(bytes).slice(..length)
}

pub async fn until(what: &str, condition: impl Fn() -> bool) {
    for _ in 0..12_000 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("timed out: {what}");
}

/// A GET whose signature covers its host and all of `headers`, as those of AWS's clients do.
pub fn signed(user: &str, target: &str, headers: &[(&str, &str)]) -> Request<Bytes> {
    let mut request = Request::get(target).header("host", "localhost:9000");
    let mut names = "host".to_owned();
    for (name, value) in headers {
        names = format!("{names};{name}");
        if !value.is_empty() {
            request = request.header(*name, *value);
        }
    }
    let signature = authorization(user, target, &names, request.headers_ref().unwrap());
    request.header("authorization", signature).body(Bytes::new()).unwrap()
}

pub async fn open(
    client: &HttpClient,
    at: SocketAddr,
    mut request: Request<Bytes>,
) -> HttpResponse {
    *request.uri_mut() = format!("http://{at}{}", request.uri()).parse().unwrap();
    client.send(request).await.unwrap()
}

impl Reply {
    pub async fn read(response: HttpResponse) -> Result<Self, String> {
        let status = response.status.as_u16();
        let headers = response.headers.clone();
        Ok(Self { status, headers, body: response.bytes(usize::MAX).await? })
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }

    pub fn result(&self) -> &str {
        self.header("x-holdfast-cache").unwrap()
    }
}

impl Cache {
    pub async fn start(
        listener: TcpListener,
        nodes: &[SocketAddr],
        memory: ProxyMemory,
        disk: Option<Arc<DiskCache>>,
    ) -> Self {
        let urls = nodes.iter().map(|node| format!("http://{node}").parse().unwrap()).collect();
        let clock = Arc::new(ManualClock::at(0));
        let proxy = CacheProxy::start(urls, Connector::default(), memory, disk, clock.clone());
        let proxy = Arc::new(proxy.unwrap());
        let served = proxy.clone();
        let server = serve(listener, move |request| {
            let proxy = served.clone();
            async move { proxy.handle(request, [127, 0, 0, 1].into(), false).await }
        });
        Self { proxy, clock, server: server.await, client: HttpClient::new(Connector::default()) }
    }

    pub async fn open(&self, request: Request<Bytes>) -> HttpResponse {
        open(&self.client, self.server.address, request).await
    }

    pub async fn send(&self, request: Request<Bytes>) -> Reply {
        Reply::read(self.open(request).await).await.unwrap()
    }

    pub async fn get(&self, target: &str, headers: &[(&str, &str)]) -> Reply {
        self.send(signed("ann", target, headers)).await
    }

    /// The body bytes that the cache has read from the store.
    pub fn fetched(&self) -> usize {
        self.proxy.stats().upstreams.iter().map(|node| node.2 as usize).sum()
    }

    /// Reads all of `bytes` in ranges of this length, and returns the cache's results.
    pub async fn load(&self, path: &str, bytes: &Bytes, length: usize) -> Vec<String> {
        let mut results = Vec::new();
        for (number, expected) in bytes.chunks(length).enumerate() {
            let range = format!("bytes={}-{}", number * length, (number + 1) * length - 1);
            let reply = self.get(path, &[("range", &range)]).await;
            assert!(reply.status == 206 && reply.body == expected, "{range}: {}", reply.status);
            results.push(reply.result().to_owned());
        }
        results.dedup();
        results
    }
}

impl Rig {
    pub async fn start(flavor: Flavor, node_count: usize) -> Self {
        let store = Store::new(flavor);
        let mut nodes = Vec::new();
        for _ in 0..node_count {
            nodes.push(store.node().await);
        }
        let directory = TempDir::new().unwrap();
        let config = DiskCacheConfig {
            directory: directory.path().to_owned(),
            capacity_bytes: 256 << 20,
            expiry: Duration::from_secs(86_400),
        };
        // The clock stands still, so a busy machine never counts as a slow disk.
        let clock = Arc::new(ManualClock::at(1_800_000_000_000_000));
        let disk = Arc::new(DiskCache::start(config, MEMORY.disk_queue_bytes, clock).unwrap());
        disk.leave_free(0);
        disk.resume_eviction();
        disk.wait_until_open().await.unwrap();
        let cache = Self::start_cache(&nodes, &disk).await;
        Self { store, nodes, cache, disk, directory }
    }

    async fn start_cache(nodes: &[Server], disk: &Arc<DiskCache>) -> Cache {
        let nodes: Vec<_> = nodes.iter().map(|node| node.address).collect();
        let cache = Cache::start(listen().await, &nodes, MEMORY, Some(disk.clone())).await;
        until("the nodes are up", || cache.proxy.stats().upstreams.iter().all(|it| it.1)).await;
        cache
    }

    /// Starts a cache that has nothing but the files of the last one.
    pub async fn restart(&mut self) {
        self.flush().await;
        self.cache = Self::start_cache(&self.nodes, &self.disk).await;
    }

    /// Stores an object as the warmer does.
    pub async fn warm(&self, path: &str) -> Result<(), KeyedCallError> {
        let [access_key, secret_key, region] = ["cache", "secret", "here"].map(str::to_owned);
        let credentials = Credentials { access_key, secret_key, region };
        let clock = Arc::new(ManualClock::at(0));
        let client = KeyedClient::new(self.cache.proxy.clone(), credentials, clock);
        let (bucket, key) = path[1..].split_once('/').unwrap();
        let object = client.look_up(bucket, key).await?.unwrap();
        let blocks = client.fetch_blocks(&object, 0..object.body.geometry.stripe_count()).await?;
        for (stripe, block) in (0..).zip(blocks) {
            self.disk.store(&object.body.whole_stripe(stripe), &[block]).await.unwrap();
        }
        Ok(())
    }

    pub async fn flush(&self) {
        until("the disk is written", || self.disk.stats().queued_bytes == 0).await;
    }

    pub fn files(&self) -> Vec<PathBuf> {
        let list = |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten();
        let directories = list(self.directory.path().join("holdfast-cache"));
        let mut files: Vec<_> =
            directories.flat_map(|it| list(it.path())).map(|it| it.path()).collect();
        files.sort();
        files
    }
}
