//! Measures how fast this node writes and reads objects, using the sets and drives of the whole
//! cluster. Each node has its own test bucket, which is deleted with its objects after the test. If
//! the process ends during a test, the next start deletes them.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, future::try_join_all, stream};
use holdfast_admin::reports::ReportStream;
use holdfast_admin::reports::documents::one;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{Body, BodyDigest, DeleteKey, GetObject, ListObjects, PutObject},
    shared_settings::local_bucket_settings,
};
use holdfast_preflight::nodes::median;
use holdfast_types::{
    amount::show_bytes,
    view::{ClusterView, ObjectSpeedView, RequestSpeed, SpeedTestLimits},
};
use rand::RngCore as _;
use tokio::{sync::oneshot, time::Instant};

use crate::reports::{
    parts::NodeParts,
    speed::{LEFT_PERCENT, RunningTest, rate},
};

/// The name under which this test is listed in [`super::SpeedTests`] while it runs.
const TESTED: &str = "objects";

/// The number of concurrent requests: enough to keep a set busy, but far below a node's limit.
const AT_ONCE: usize = 4;

/// The most bytes that a node writes in one test. The first [`AT_ONCE`] objects are written even if
/// they exceed this limit.
const WRITTEN_BYTES_MAX: u64 = 64 << 30;

/// All nodes together use at most the free space divided by this. Clients need the rest.
const FREE_SPACE_DIVISOR: u64 = 4;

/// The number of attempts to empty and delete the bucket. A cancelled PUT of the test may still
/// complete after the bucket was emptied.
const LOOKS_MAX: usize = 5;

/// The pause between attempts to clean up after a start, while the sets are unavailable.
const AGAIN: Duration = Duration::from_secs(30);

/// The prefix of the test's keys. No other object is ever deleted.
const PREFIX: &str = "holdfast-perf/";

/// The size of the pieces in which a body is sent.
const PIECE_BYTES: usize = 1 << 20;

/// Tests this node. The test cleans up even if the caller stops waiting for it.
pub fn measure(parts: &NodeParts, node: &str, bounds: SpeedTestLimits) -> ReportStream {
    if parts.sources.drives.is_none() {
        return stream::empty().boxed();
    }
    let (store, running) = (parts.sources.engine.store.clone(), parts.tests.begin(TESTED));
    let (bucket, node, admin) = (bucket_of(parts), node.to_owned(), parts.admin.clone());
    let (mut sender, heard) = oneshot::channel();
    tokio::spawn(async move {
        let mut view =
            ObjectSpeedView { node, object_bytes: bounds.bytes, ..ObjectSpeedView::default() };
        let tested = async {
            let _running: RunningTest = running?;
            let room = room(&admin.cluster().await, bounds.bytes)?;
            let test = Test { store, bucket, bounds, room };
            let outcome = tokio::select! {
                outcome = test.run(&mut view) => outcome,
                () = sender.closed() => Ok(()),
            };
            outcome.and(test.clean().await)
        };
        view.error = tested.await.err().unwrap_or_default();
        let _ = sender.send(view);
    });
    one(async move { heard.await.map_err(|_| "the test ended early".to_owned()) })
}

/// Deletes the remains of a test that the previous process did not finish, as soon as the sets are
/// available.
pub fn clean(parts: &NodeParts) {
    if parts.sources.drives.is_none() {
        return;
    }
    let bounds = SpeedTestLimits { bytes: 0, millis: 0 };
    let room = 0;
    let store = parts.sources.engine.store.clone();
    let test = Test { store, bucket: bucket_of(parts), bounds, room };
    let tests = parts.tests.clone();
    tokio::spawn(async move {
        // A test that is in progress cleans up by itself.
        while let Ok(running) = tests.begin(TESTED) {
            if test.clean().await.is_ok() {
                return;
            }
            drop(running);
            tokio::time::sleep(AGAIN).await;
        }
    });
}

/// The bytes that each node may write in a test. The fullest drive decides, because all objects may
/// be placed in its set.
fn room(cluster: &ClusterView, object_bytes: u64) -> Result<u64, String> {
    let known = cluster.drives.iter().filter(|drive| drive.capacity_bytes > 0);
    let of_set = |drive: &holdfast_types::view::DriveView| {
        let set = cluster.sets.iter().find(|set| set.set == drive.set);
        // Assume the fewest data shards that such an object can get.
        let quorum = set.map(holdfast_types::view::SetView::quorum);
        let data = quorum.map_or(1, |it| u64::from(it.width(object_bytes, it.away())));
        let space = drive.space();
        let left = space.shard_space_bytes() / 100 * LEFT_PERCENT;
        space.free_bytes.saturating_sub(left).saturating_mul(data)
    };
    let free = known.map(of_set).min().unwrap_or_default();
    let room = free / FREE_SPACE_DIVISOR / (cluster.nodes.len() as u64).max(1);
    let need = object_bytes.saturating_mul(AT_ONCE as u64);
    if room >= need {
        return Ok(room);
    }
    let [room, need] = [room, need].map(show_bytes);
    Err(format!(
        "the fullest drives have space for {room} of test objects, but the test needs {need}; \
         use a smaller --size, or free up space"
    ))
}

/// The name of this node's test bucket. It ends with the node's position in the sorted list of
/// nodes, counted from 1.
fn bucket_of(parts: &NodeParts) -> String {
    format!("holdfast-perf-{}", parts.place() + 1)
}

struct Test {
    store: Arc<dyn ObjectStore>,
    bucket: String,
    bounds: SpeedTestLimits,
    /// The bytes that the test may write.
    room: u64,
}

impl Test {
    async fn run(&self, view: &mut ObjectSpeedView) -> Result<(), String> {
        // An earlier test may have been interrupted by the end of its process.
        self.clean().await?;
        match self.store.create_bucket_with(&self.bucket, "", local_bucket_settings()).await {
            // The bucket still exists if it contains objects that are not the test's.
            Ok(_) | Err(StoreError::BucketExists { .. }) => {}
            Err(error) => return Err(format!("cannot create bucket {}: {error}", self.bucket)),
        }
        let mut piece = vec![0; PIECE_BYTES];
        rand::rng().fill_bytes(&mut piece);
        let piece = Bytes::from(piece);
        let written_max = WRITTEN_BYTES_MAX.min(self.room) / self.bounds.bytes.max(1);
        let (put, written) = self.in_bursts(written_max, |n| self.put(n, piece.clone())).await?;
        view.put = put;
        view.get = self.in_bursts(written, |n| self.get(n)).await?.0;
        Ok(())
    }

    /// Calls `work` for objects 0, 1, ... in bursts of [`AT_ONCE`]. The first burst always runs.
    /// Stops when the time is up, or when another burst would exceed `most` objects. Returns the
    /// speed and the number of objects.
    async fn in_bursts<F>(
        &self,
        most: u64,
        work: impl Fn(u64) -> F,
    ) -> Result<(RequestSpeed, u64), String>
    where
        F: Future<Output = Result<(), StoreError>>,
    {
        let ends = Instant::now() + Duration::from_millis(self.bounds.millis);
        let (mut times, mut busy, mut next) = (Vec::new(), Duration::ZERO, 0);
        while next == 0 || (next + AT_ONCE as u64 <= most && Instant::now() < ends) {
            let burst = Instant::now();
            let one = |n| {
                let work = work(n);
                async move {
                    work.await.map_err(|error| error.to_string())?;
                    Ok::<_, String>(burst.elapsed().as_micros() as u64)
                }
            };
            times.extend(try_join_all((next..next + AT_ONCE as u64).map(one)).await?);
            next += AT_ONCE as u64;
            let took = burst.elapsed();
            busy += took;
            tokio::time::sleep(took).await;
        }
        let speed = RequestSpeed {
            requests: next,
            rate: rate(next.saturating_mul(self.bounds.bytes), busy),
            longest_micros: times.iter().copied().max().unwrap_or_default(),
            median_micros: median(times),
        };
        Ok((speed, next))
    }

    async fn put(&self, number: u64, piece: Bytes) -> Result<(), StoreError> {
        let put = PutObject {
            bucket: self.bucket.clone(),
            key: key(number),
            length: Some(self.bounds.bytes),
            ..PutObject::default()
        };
        let body = TestBody { left: self.bounds.bytes, piece };
        self.store.put_object(put, Box::pin(body)).await.map(drop)
    }

    async fn get(&self, number: u64) -> Result<(), StoreError> {
        let (bucket, key) = (self.bucket.clone(), key(number));
        let mut read =
            self.store.get_object(GetObject { bucket, key, ..GetObject::default() }).await?;
        let mut came = 0;
        while let Some(bytes) = read.body.next().await {
            came += bytes?.len() as u64;
        }
        if came == self.bounds.bytes {
            return Ok(());
        }
        let message = format!("only {came} of {} bytes were read back", self.bounds.bytes);
        Err(StoreError::Internal { message })
    }

    /// Removes the test's objects, and its bucket when nothing else is in it.
    async fn clean(&self) -> Result<(), String> {
        let failed = |error| format!("cannot delete the test objects in {}: {error}", self.bucket);
        for _ in 0..LOOKS_MAX {
            if !self.remove_objects().await.map_err(failed)? {
                return Ok(());
            }
            match self.store.delete_bucket(&self.bucket).await {
                Err(StoreError::BucketNotEmpty { .. }) => {}
                Ok(()) | Err(StoreError::NoSuchBucket { .. }) => return Ok(()),
                Err(error) => return Err(failed(error)),
            }
        }
        Ok(())
    }

    /// Deletes the test's objects, and returns whether the bucket exists.
    async fn remove_objects(&self) -> Result<bool, StoreError> {
        loop {
            let list = ListObjects {
                bucket: self.bucket.clone(),
                prefix: PREFIX.into(),
                limit: 1000,
                ..ListObjects::default()
            };
            let page = match self.store.list_objects(list).await {
                Err(StoreError::NoSuchBucket { .. }) => return Ok(false),
                page => page?,
            };
            if page.objects.is_empty() {
                return Ok(true);
            }
            let key = |object: holdfast_engine_api::api::ListedObject| DeleteKey {
                key: object.key,
                ..DeleteKey::default()
            };
            let keys = page.objects.into_iter().map(key).collect();
            let deleted = self.store.delete_objects(&self.bucket, keys).await?;
            deleted.into_iter().collect::<Result<Vec<_>, _>>()?;
        }
    }
}

fn key(number: u64) -> Bytes {
    format!("{PREFIX}{number}").into()
}

/// A body that repeats one piece.
struct TestBody {
    left: u64,
    piece: Bytes,
}

impl Stream for TestBody {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = self.left.min(self.piece.len() as u64);
        self.left -= next;
        Poll::Ready((next > 0).then(|| Ok(self.piece.slice(..next as usize))))
    }
}

impl Body for TestBody {
    /// The ETag is a placeholder, because nothing checks it.
    fn digest(&mut self) -> BodyDigest {
        BodyDigest { etag: "0".repeat(32), checksum: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The fullest drive determines how much a speed test may write, and the speed test is refused
    /// if too little space is left.
    #[test]
    fn nearly_full_drives_are_left_alone() {
        let drive = |free: u64| {
            serde_json::json!({
                "node": "http://n1:9000", "drive": "d", "path": "/d", "state": "healthy",
                "capacity_bytes": 200 << 20, "used_bytes": (100 << 20) - free, "free_bytes": free,
            })
        };
        let cluster = |free: u64| {
            let drives = [drive(64 << 20), drive(64 << 20), drive(free), drive(64 << 20)];
            let sender = serde_json::json!({ "drives": drives, "nodes": [{}, {}], "sets": [{ "drives": 4 }] });
            serde_json::from_value::<ClusterView>(sender).expect("a cluster")
        };
        assert_eq!(room(&cluster(21 << 20), 1 << 20), Ok(4 << 20));
        let refused = room(&cluster(21 << 20), (1 << 20) + 1).expect_err("no room");
        assert!(refused.contains("--size"), "{refused}");
        assert!(room(&cluster(5 << 20), 1).is_err() && room(&ClusterView::default(), 1).is_err());
    }
}
