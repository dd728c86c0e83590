//! Reads that share a stream: credit, cancellation, hung drives, shutdown and restarts.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, future::join_all, stream};
use holdfast_drive_api::{
    DriveError, DriveRequest, ShardRead, UploadTarget,
    node::{Answers, BlockStream, Node, ShardUpload},
};
use holdfast_fabric::{PeerLimits, RemoteNode};
use holdfast_macros::dyn_async;
use holdfast_types::{DriveId, ErrorClass};

use crate::{
    double::Double,
    rig::{DEADLINE, Server},
    streams::read,
};

const HEALTHY: DriveId = DriveId(1);
const COUNTED: DriveId = DriveId(2);
const NEVER_OPENS: DriveId = DriveId(3);
const NEVER_READS: DriveId = DriveId(4);

/// The 512 KiB of the test client's window.
const WINDOW_BLOCKS: usize = 4;

#[derive(Default)]
struct Drives {
    double: Double,
    /// Blocks read from [`COUNTED`]. Each of its open shards holds a reference.
    blocks: Arc<AtomicUsize>,
}

#[dyn_async]
impl Node for Drives {
    fn name(&self) -> &str {
        self.double.name()
    }

    fn heard(&self) -> Option<u64> {
        None
    }

    fn ask(&self, deadline: Duration, batch: Vec<(DriveId, DriveRequest)>) -> Answers {
        self.double.ask(deadline, batch)
    }

    async fn upload(&self, targets: Vec<UploadTarget>) -> Result<Box<dyn ShardUpload>, DriveError> {
        self.double.upload(targets).await
    }

    async fn read_shard(&self, read: ShardRead) -> Result<BlockStream, DriveError> {
        match read.drive {
            NEVER_OPENS => std::future::pending().await,
            NEVER_READS => Ok(stream::pending().boxed()),
            COUNTED => {
                let count = self.blocks.clone();
                let blocks = self.double.read_shard(read).await?;
                Ok(blocks.inspect(move |_| _ = count.fetch_add(1, SeqCst)).boxed())
            }
            _ => self.double.read_shard(read).await,
        }
    }
}

async fn start() -> (Arc<Drives>, Server, RemoteNode) {
    let drives = Arc::new(Drives::default());
    let server = Server::start_over(drives.clone()).await;
    let client = server.client();
    (drives, server, client)
}

async fn count(blocks: BlockStream) -> Result<usize, DriveError> {
    Ok(blocks.try_collect::<Vec<_>>().await?.len())
}

async fn read_healthy(client: &RemoteNode, blocks: u64) -> Result<usize, DriveError> {
    count(client.read_shard(read(HEALTHY, 20, blocks)).await?).await
}

async fn wait_until(condition: impl AsyncFn() -> bool) {
    let waiting = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    // Shorter than the time after which a node ends an abandoned read by itself.
    tokio::time::timeout(DEADLINE * 2 / 3, waiting).await.expect("the condition comes true");
}

#[tokio::test]
async fn a_paused_reader_holds_one_window_and_releases_its_shard_when_dropped() {
    let (drives, _server, client) = start().await;
    let mut paused = client.read_shard(read(COUNTED, 20, 100)).await.unwrap();
    for taken in 1..4 {
        paused.next().await.unwrap().unwrap();
        assert_eq!(read_healthy(&client, 20).await, Ok(20));
        assert_eq!(drives.blocks.load(SeqCst), taken + WINDOW_BLOCKS);
    }
    drop(paused);
    wait_until(async || Arc::strong_count(&drives.blocks) == 1).await;
}

#[tokio::test]
async fn hung_drives_delay_no_other_read_of_their_stream() {
    let (_, _server, client) = start().await;
    let mut unread = client.read_shard(read(NEVER_READS, 0, 1)).await.unwrap();
    let mut unopened = client.read_shard(read(NEVER_OPENS, 0, 1));
    assert!((&mut unopened).now_or_never().is_none());
    assert_eq!(read_healthy(&client, 20).await, Ok(20));
    assert!(unopened.now_or_never().is_none() && unread.next().now_or_never().is_none());
}

#[tokio::test]
async fn reads_beyond_the_limit_are_refused_and_the_stream_stays_usable() {
    let (_, _server, client) = start().await;
    let limit = PeerLimits::default().streams;
    let held = join_all((0..limit).map(|_| client.read_shard(read(NEVER_READS, 0, 1)))).await;
    assert!(held.iter().all(Result::is_ok));
    assert_eq!(read_healthy(&client, 1).await.unwrap_err().class(), ErrorClass::Overloaded);
    drop(held);
    wait_until(async || read_healthy(&client, 1).await == Ok(1)).await;
}

#[tokio::test]
async fn a_node_that_shuts_down_finishes_its_reads_and_starts_no_more() {
    let (_, server, client) = start().await;
    let begun = client.read_shard(read(HEALTHY, 20, 40)).await.unwrap();
    server.service.drain();
    assert!(read_healthy(&client, 1).await.is_err());
    assert_eq!(count(begun).await, Ok(40));
}

#[tokio::test]
async fn a_killed_node_fails_its_reads_and_serves_again_after_a_restart() {
    let (drives, server, client) = start().await;
    let begun = client.read_shard(read(COUNTED, 20, 40)).await.unwrap();
    let address = server.address;
    server.kill().await;
    assert!(count(begun).await.is_err());
    wait_until(async || Arc::strong_count(&drives.blocks) == 1).await;
    let _restarted = Server::start_at(address, 2).await;
    wait_until(async || read_healthy(&client, 5).await == Ok(5)).await;
}
