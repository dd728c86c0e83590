//! A cache that hands out directories, in front of a mock store.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use holdfast_cache::{KeyedClient, ModelDirectories};
use holdfast_cache_api::{
    DIRECTORY_PATH, DirectoryEvent, DirectoryFailure, DirectoryRequest, ReadyDirectory,
    RequestedFile,
};
use holdfast_disk_cache::{DiskCache, DiskCacheConfig};
use holdfast_remote::{Connector, HttpClient, HttpResponse};
use holdfast_sigv4::sign::Credentials;
use holdfast_types::seam::ManualClock;
use http::Request;
use tempfile::TempDir;

use crate::{
    rig::{Cache, MEMORY, Reply, open, until},
    store::{Flavor, Server, Store, listen, serve},
};

pub const MINUTE: u64 = 60;
pub const DAY: u64 = 86_400;

pub struct DirectoryRig {
    pub store: Store,
    pub cache: Cache,
    pub models: Arc<ModelDirectories>,
    pub disk: Arc<DiskCache>,
    clock: Arc<ManualClock>,
    node: Server,
    pub server: Server,
    directory: TempDir,
}

#[derive(Clone, Copy, Default)]
pub struct Options {
    pub has_key: bool,
    pub allows_plaintext: bool,
}

impl DirectoryRig {
    pub async fn start(flavor: Flavor, capacity_mib: u64) -> Self {
        let rig = Self::start_without_pins(flavor, capacity_mib).await;
        rig.disk.resume_eviction();
        rig
    }

    /// A cache that has not read its pins yet.
    pub async fn start_without_pins(flavor: Flavor, capacity_mib: u64) -> Self {
        let store = Store::new(flavor);
        let node = store.node().await;
        let directory = TempDir::new().unwrap();
        let config = DiskCacheConfig {
            directory: directory.path().to_owned(),
            capacity_bytes: capacity_mib << 20,
            expiry: Duration::from_secs(8 * DAY),
        };
        let clock = Arc::new(ManualClock::at(1_800_000_000_000_000));
        let disk = DiskCache::start(config, MEMORY.disk_queue_bytes, clock.clone());
        let disk = Arc::new(disk.unwrap());
        disk.leave_free(0);
        until("the disk is open", || disk.stats().is_healthy).await;
        let (cache, models, server) = start_cache(&node, &disk, Options::default()).await;
        Self { store, cache, models, disk, clock, node, server, directory }
    }

    /// Starts a cache that has nothing but the files of the last one.
    pub async fn restart(&mut self, options: Options) {
        let old = Arc::downgrade(&self.models);
        (self.cache, self.models, self.server) = start_cache(&self.node, &self.disk, options).await;
        until("the old cache has stopped", || old.strong_count() == 0).await;
        self.models.upkeep().await;
    }

    pub fn root(&self) -> PathBuf {
        self.directory.path().join("holdfast-models")
    }

    pub async fn advance(&self, seconds: u64) {
        self.clock.advance_micros(seconds * 1_000_000);
        until("the disk has seen the time", || self.disk.stats().is_healthy).await;
    }

    /// The objects below `prefix`, as `user` would presign them.
    pub fn request(&self, user: &str, prefix: &str) -> DirectoryRequest {
        let state = self.store.state.lock();
        let files = state.objects.iter().filter_map(|(name, object)| {
            Some(RequestedFile {
                path: name.strip_prefix(prefix)?.to_owned(),
                target: format!("{name}?Expires={}&Signature={user}", state.now + 1_000),
                size: object.bytes.len() as u64,
                etag: Some(object.etag.clone()),
            })
        });
        DirectoryRequest { model: prefix.to_owned(), files: files.collect(), ..Default::default() }
    }

    pub async fn post(&self, request: &DirectoryRequest) -> HttpResponse {
        let body = Bytes::from(serde_json::to_vec(request).unwrap());
        let request = Request::post(DIRECTORY_PATH).header("host", "localhost:9000").body(body);
        open(&HttpClient::new(Connector::default()), self.server.address, request.unwrap()).await
    }

    pub async fn ask(
        &self,
        request: &DirectoryRequest,
    ) -> Result<ReadyDirectory, DirectoryFailure> {
        outcome(self.post(request).await).await
    }

    pub async fn path(&self, prefix: &str) -> PathBuf {
        self.ask(&self.request("ann", prefix)).await.unwrap().path.into()
    }

    pub async fn refusal(&self, prefix: &str) -> DirectoryFailure {
        self.ask(&self.request("ann", prefix)).await.unwrap_err()
    }

    /// The bytes of the files that are being fetched.
    pub fn partial_bytes(&self) -> u64 {
        let files = fs::read_dir(self.root().join("partial")).into_iter().flatten().flatten();
        files.filter_map(|file| file.metadata().ok()).map(|it| it.len()).sum()
    }
}

/// Without this, a user other than root could not delete the directory.
impl Drop for DirectoryRig {
    fn drop(&mut self) {
        let mut left = vec![self.root()];
        while let Some(path) = left.pop() {
            let _ = fs::set_permissions(&path, fs::Permissions::from_mode(0o700));
            left.extend(fs::read_dir(path).into_iter().flatten().flatten().map(|it| it.path()));
        }
    }
}

pub async fn outcome(response: HttpResponse) -> Result<ReadyDirectory, DirectoryFailure> {
    let body = Reply::read(response).await.unwrap().body;
    let last = str::from_utf8(&body).unwrap().lines().last().unwrap();
    match serde_json::from_str(last).unwrap() {
        DirectoryEvent::Ready(ready) => Ok(ready),
        DirectoryEvent::Failed(failure) => Err(failure),
        DirectoryEvent::Progress { .. } => panic!("the response has ended early"),
    }
}

#[track_caller]
pub fn assert_has(directory: &Path, name: &str, bytes: &[u8]) {
    assert!(fs::read(directory.join(name)).unwrap() == bytes, "{name} has other bytes");
}

async fn start_cache(
    node: &Server,
    disk: &Arc<DiskCache>,
    options: Options,
) -> (Cache, Arc<ModelDirectories>, Server) {
    let cache = Cache::start(listen().await, &[node.address], MEMORY, Some(disk.clone())).await;
    let key = options.has_key.then(|| own_key(&cache));
    let models = ModelDirectories::new(&cache.proxy, key, options.allows_plaintext);
    let served = models.clone();
    let handle = move |request| served.clone().handle(request, [127, 0, 0, 1].into(), false);
    (cache, models, serve(listen().await, handle).await)
}

pub fn own_key(cache: &Cache) -> KeyedClient {
    let [access_key, secret_key, region] = ["cache", "secret", "here"].map(str::to_owned);
    let credentials = Credentials { access_key, secret_key, region };
    KeyedClient::new(cache.proxy.clone(), credentials, cache.clock.clone())
}
