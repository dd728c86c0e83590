//! Reads over a simulated link with a long round trip, counted in round trips on the paused clock.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use holdfast_drive_api::{
    DriveError, DriveRequest, ShardRead, UploadTarget,
    node::{Answers, BlockStream, Node, ShardUpload},
};
use holdfast_engine_api::ObjectStore as _;
use holdfast_macros::dyn_async;
use holdfast_types::{DriveId, seam::SeededRandom};

use crate::{
    Engine, EngineConfig, task,
    testing::{Cluster, MemoryNode, pattern},
};

use super::{
    multipart::{completion, create, part},
    put_object, quiet, read_whole,
};

const ROUND_TRIP: Duration = Duration::from_millis(5);

/// The window of a shard stream on a small node: 512 KiB.
const WINDOW_BLOCKS: usize = 4;

const PART_BYTES: usize = 8 << 20;

/// Opening a stream takes a round trip, and so does refilling its window after a block was taken.
struct LongLink(Arc<MemoryNode>);

#[dyn_async]
impl Node for LongLink {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn heard(&self) -> Option<u64> {
        self.0.heard()
    }

    fn ask(&self, deadline: Duration, batch: Vec<(DriveId, DriveRequest)>) -> Answers {
        self.0.ask(deadline, batch)
    }

    async fn upload(&self, targets: Vec<UploadTarget>) -> Result<Box<dyn ShardUpload>, DriveError> {
        self.0.upload(targets).await
    }

    async fn read_shard(&self, read: ShardRead) -> Result<BlockStream, DriveError> {
        let arrivals = VecDeque::from([task::after(ROUND_TRIP); WINDOW_BLOCKS]);
        let blocks = self.0.read_shard(read).await?;
        let delayed = stream::unfold((blocks, arrivals), |(mut blocks, mut arrivals)| async move {
            tokio::time::sleep_until(arrivals.pop_front()?).await;
            arrivals.push_back(task::after(ROUND_TRIP));
            Some((blocks.next().await?, (blocks, arrivals)))
        });
        Ok(delayed.boxed())
    }
}

#[tokio::test(start_paused = true)]
async fn a_multipart_object_takes_no_more_round_trips_than_a_single_upload() {
    let cluster = Cluster::new(4, 4);
    let engine = Engine::new(EngineConfig {
        runner: holdfast_jobs::WorkerRunner::new(cluster.clock.clone(), Box::new(|| {})),
        layout: cluster.layout.clone(),
        nodes: cluster.nodes.iter().map(|node| Arc::new(LongLink(node.clone())) as _).collect(),
        connect: cluster.connect(),
        local: None,
        clock: cluster.clock.clone(),
        random: Arc::new(SeededRandom::new(1)),
        knobs: quiet(),
        level: cluster.level,
    });
    engine.store.buckets.create("b", "").await.unwrap();
    let bytes = pattern(1, 4 * PART_BYTES);
    put_object(&engine, "single", bytes.clone(), None).await.unwrap();
    let upload = create(&engine, "parts").await;
    let mut parts = Vec::new();
    for (number, start) in (1..).zip((0..bytes.len()).step_by(PART_BYTES)) {
        let body = bytes.slice(start..start + PART_BYTES);
        parts.push(part(&engine, &upload, number, body).await.unwrap());
    }
    engine.store.complete_upload(completion(&upload, parts)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let round_trips = async |key| {
        let begun = task::after(Duration::ZERO);
        assert!(read_whole(&engine, key).await == bytes);
        begun.elapsed().as_millis() / ROUND_TRIP.as_millis()
    };
    // 22 stripes, four in each round trip. Parts that are opened one after the other take 8.
    assert_eq!((round_trips("single").await, round_trips("parts").await), (6, 5));
}
