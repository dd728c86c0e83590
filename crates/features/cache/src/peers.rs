//! What the cache offers its peers, and its calls to the store for them.

use std::{collections::HashSet, io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_peers::{
    HashRequest, PEER_BLOCK_BYTES, PeerAnnouncement, PeerBytes, PeerHost, PeerMachine, PeerPort,
    PeerSettings, PeerStream, SharedContent, TrackerReply,
};
use http::Method;
use serde::Serialize;
use tokio::net::{TcpListener, TcpStream};

use crate::{content::NamedContent, disk::DiskBlocks, limits::BLOCK_BYTES, own_key::KeyedClient};

const _: () = assert!(BLOCK_BYTES == PEER_BLOCK_BYTES);

const TRACKER_PATH: &str = "/minio/admin/holdfast/v1/cache/peers";
const HASHES_PATH: &str = "/minio/admin/holdfast/v1/cache/hashes";

/// The pause after a connection could not be accepted, which means that files or memory are short.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

struct CacheHost(KeyedClient);

/// Serves `listener`, and makes the fills of the client's cache use peers. The caller must run
/// [`PeerMachine::announce`].
pub fn share_with_peers(
    client: KeyedClient,
    settings: PeerSettings,
    listener: TcpListener,
) -> Arc<PeerMachine> {
    let proxy = client.proxy.clone();
    let clock = client.clock.clone();
    let new = || PeerMachine::new(settings, Arc::new(CacheHost(client)), clock);
    let machine = proxy.peers.get_or_init(new).clone();
    let port = PeerPort::new(machine.clone());
    tokio::spawn(async move {
        loop {
            match listener.accept().await.and_then(|(stream, _)| prepare(stream)) {
                Ok(stream) => port.accept(stream),
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            }
        }
    });
    machine
}

fn prepare(stream: TcpStream) -> io::Result<Box<dyn PeerStream>> {
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

impl CacheHost {
    async fn post(&self, path: &str, body: &(impl Serialize + Sync)) -> Result<Bytes, String> {
        let body = serde_json::to_vec(body).expect("the request serializes to JSON");
        self.0.call(Method::POST, (path, &[]), body.into()).await.map_err(|it| it.to_string())
    }
}

#[dyn_async]
impl PeerHost for CacheHost {
    async fn announce(&self, announcement: PeerAnnouncement) -> Result<TrackerReply, String> {
        let json = self.post(TRACKER_PATH, &announcement).await?;
        serde_json::from_slice(&json).map_err(|_| "the store does not offer peers".to_owned())
    }

    async fn hashes(&self, request: HashRequest) -> Result<Bytes, String> {
        self.post(HASHES_PATH, &request).await
    }

    fn held(&self) -> Vec<PeerBytes> {
        let contents = self.0.proxy.sources.blocks.disk.iter().flat_map(DiskBlocks::whole);
        let mut seen = HashSet::new();
        let shared = contents.filter(|content| content.is_shared() && seen.insert(content.id));
        shared.map(|content| PeerBytes(content.id)).collect()
    }

    /// An encrypted object has another name on the disk, so it is never found.
    async fn read(&self, content: SharedContent, block: u64) -> Option<Bytes> {
        let content = NamedContent { id: content.id.0, size: content.size, is_encrypted: false };
        let disk = self.0.proxy.sources.blocks.disk.as_ref()?;
        let block = content.block_at(block * BLOCK_BYTES);
        match disk.files.read_partial(content, block.clone()).await {
            None => disk.read(content, &block).await.map(|piece| piece.bytes),
            found => found,
        }
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Box<dyn PeerStream>> {
        prepare(TcpStream::connect(address).await?)
    }
}
