//! Eviction on a cluster in memory, with tokio's clock paused.

use futures::future::join_all;
use holdfast_engine::Knobs;
use holdfast_engine_api::{
    api::{DeleteKey, ListObjects, ListedObject, PutObject},
    eviction::EVICTING_QUOTA,
    settings::{QUOTA, SITE},
};
use holdfast_memory_cluster::{Cluster, body};
use holdfast_types::{NodeIndex, seam::SeededRandom};

use super::*;

const OBJECT_BYTES: u64 = 10;

/// Two nodes of a cluster with the bucket `bkt`.
struct EvictingCluster {
    cluster: Cluster,
    nodes: Vec<(Arc<Jobs>, Arc<Activity>)>,
}

impl EvictingCluster {
    async fn new() -> Self {
        Self::of(Cluster::new(2, 1)).await
    }

    async fn of(cluster: Cluster) -> Self {
        let node = |node: u16| {
            let knobs = Knobs { background: false, ..Knobs::default() };
            let store =
                cluster.engine(Some(NodeIndex(node)), 1 + u64::from(node), knobs).store.clone();
            let clock = cluster.clock.clone();
            let workers = WorkerRunner::new(clock.clone(), Box::new(|| ()));
            let random = Arc::new(SeededRandom::new(1));
            let activity = Activity::new(clock.clone(), String::new());
            (Jobs::new(store, clock, random, String::new(), workers), activity)
        };
        let it = Self { nodes: vec![node(0), node(1)], cluster };
        it.store(0).create_bucket("bkt", "").await.expect("a bucket");
        it
    }

    fn store(&self, node: usize) -> &dyn ObjectStore {
        &*self.nodes[node].0.store
    }

    fn start_worker(&self, node: usize) -> Arc<EvictionCounters> {
        let (jobs, activity) = &self.nodes[node];
        start_eviction_worker(jobs, &node.to_string(), activity.clone(), None)
    }

    fn evictor(&self, node: usize) -> Arc<Evictor> {
        let (jobs, activity) = &self.nodes[node];
        Evictor::new(jobs, &node.to_string(), activity.clone(), None)
    }

    async fn set(&self, names: &[&str], text: &str) {
        let edit = |texts: &mut BTreeMap<String, String>| {
            texts.extend(names.iter().map(|name| ((*name).to_owned(), text.to_owned())));
            Ok(())
        };
        self.store(0).configure("bkt", &edit).await.expect("a setting");
    }

    async fn set_quota(&self, objects: u64) -> EvictingQuota {
        let bytes = objects * OBJECT_BYTES;
        self.set(&[QUOTA, EVICTING_QUOTA], &bytes.to_string()).await;
        EvictingQuota { bytes }
    }

    /// The order of the keys has nothing to do with that of their numbers.
    fn key(number: u64) -> String {
        format!("{:03}-{number}", number * 389 % 1000)
    }

    async fn put(&self, node: usize, number: u64, bytes: u64) -> Result<(), StoreError> {
        sleep(Duration::from_millis(1)).await;
        let key = Self::key(number).into();
        let put =
            PutObject { bucket: "bkt".into(), key, length: Some(bytes), ..Default::default() };
        self.store(node).put_object(put, body(vec![0; bytes as usize])).await.map(drop)
    }

    async fn fill(&self, objects: u64) {
        for number in 0..objects {
            self.put(0, number, OBJECT_BYTES).await.expect("an object");
        }
    }

    async fn list(&self) -> Vec<ListedObject> {
        let list = ListObjects { bucket: "bkt".into(), limit: 1000, ..ListObjects::default() };
        self.store(0).list_objects(list).await.expect("a listing").objects
    }

    /// The numbers of the objects, once eviction has had the time to end.
    async fn numbers(&self) -> Vec<u64> {
        sleep(Duration::from_secs(1)).await;
        let number = |it: &ListedObject| String::from_utf8_lossy(&it.key[4..]).parse();
        let mut numbers: Vec<u64> = self.list().await.iter().flat_map(number).collect();
        numbers.sort_unstable();
        numbers
    }
}

/// Writers at both nodes outrun eviction, so they have to wait for it.
#[tokio::test(start_paused = true)]
async fn ten_times_the_quota_is_written_without_a_refusal() {
    const WRITERS: u64 = 4;
    let it = EvictingCluster::new().await;
    let counters = [it.start_worker(0), it.start_worker(1)];
    let quota = it.set_quota(30).await;
    let write = async |writer: u64| {
        for number in (writer..300).step_by(WRITERS as usize) {
            it.put(writer as usize % 2, number, OBJECT_BYTES).await.expect("no refusal");
            let used = it.store(0).quota_usage("bkt", 0).await.expect("the usage");
            assert!(used <= quota.bytes + (WRITERS + 1) * OBJECT_BYTES, "{used}");
        }
    };
    join_all((0..WRITERS).map(write)).await;
    let left = it.numbers().await.len() as u64;
    assert!((24..=27).contains(&left), "{left}");
    let sum = |of: fn(&EvictionCounters) -> &AtomicU64| -> u64 {
        counters.iter().map(|it| of(it).load(Relaxed)).sum()
    };
    assert_eq!(sum(|it| &it.objects), 300 - left);
    assert_eq!(sum(|it| &it.bytes), (300 - left) * OBJECT_BYTES);
    assert!(sum(|it| &it.delayed_writes) > 0);
}

#[tokio::test(start_paused = true)]
async fn exactly_the_oldest_objects_are_evicted_and_only_above_nine_tenths() {
    let it = EvictingCluster::new().await;
    it.start_worker(0);
    it.set_quota(20).await;
    it.fill(18).await;
    assert_eq!(it.numbers().await.len(), 18);
    it.put(0, 18, OBJECT_BYTES).await.expect("an object");
    assert_eq!(it.numbers().await, Vec::from_iter(3..19));
    it.set_quota(10).await;
    assert_eq!(it.numbers().await, Vec::from_iter(11..19), "a lower quota needs no write");

    let refusal = it.put(0, 19, 8 * OBJECT_BYTES + 1).await;
    assert!(matches!(refusal, Err(StoreError::InvalidRequest { .. })), "{refusal:?}");
    assert_eq!(it.numbers().await.len(), 8, "an object that cannot stay evicts nothing");
    it.put(0, 20, 8 * OBJECT_BYTES).await.expect("the largest object");
    assert_eq!(it.numbers().await, [20]);

    let requests = || it.cluster.nodes.iter().map(|node| node.calls()).sum::<u64>();
    sleep(Duration::from_secs(1)).await;
    let counted = requests();
    sleep(Duration::from_secs(1)).await;
    let views = it.nodes[0].0.workers.views();
    assert!(views[0].is_working() && requests() - counted < 10, "an idle bucket is not polled");
}

/// The marks of an earlier pass say that everything may go, but a client has deleted objects since.
#[tokio::test(start_paused = true)]
async fn a_pass_deletes_no_more_than_the_current_usage_calls_for() {
    let it = EvictingCluster::new().await;
    it.fill(10).await;
    let pass = EvictionPass::new(it.evictor(1), "bkt", it.set_quota(10).await);
    let key = DeleteKey { key: EvictingCluster::key(9).into(), ..DeleteKey::default() };
    it.store(0).delete_object("bkt", key).await.expect("a deletion");
    pass.run(Some(u64::MAX)).await.expect("a pass");
    assert_eq!(it.numbers().await, Vec::from_iter(1..9));
}

#[tokio::test(start_paused = true)]
async fn a_pass_deletes_only_the_listed_write_and_only_under_its_quota() {
    let it = EvictingCluster::new().await;
    it.fill(4).await;
    let pass = EvictionPass::new(it.evictor(1), "bkt", it.set_quota(10).await);
    let listed = it.list().await;
    it.put(0, 0, OBJECT_BYTES).await.expect("an overwrite with the same bytes");
    assert_eq!(pass.delete(&listed[0]).await, Ok(false));
    assert_eq!(pass.delete(&listed[1]).await, Ok(true));
    it.set_quota(20).await;
    assert!(matches!(pass.delete(&listed[2]).await, Err(StoreError::AccessDenied { .. })));
    it.set_quota(10).await;
    it.set(&[SITE], r#"{"role": "standby", "term": 1}"#).await;
    assert!(matches!(pass.delete(&listed[2]).await, Err(StoreError::AccessDenied { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_claim_is_taken_over_only_once_it_is_no_longer_renewed() {
    let it = EvictingCluster::new().await;
    it.fill(11).await;
    let other = it.evictor(1);
    other.claims.claim("bkt", &mut WatchedClaim::default()).await.expect("the claim");
    it.start_worker(0);
    it.set_quota(10).await;
    let _ = tokio::time::timeout(Duration::from_secs(8), other.claims.keep("bkt")).await;
    assert_eq!(it.list().await.len(), 11);
    it.put(0, 11, OBJECT_BYTES).await.expect("a write that waits for the takeover");
    let refusals = it.nodes[0].1.refusals();
    assert_eq!((refusals[0].cause, refusals[0].requests), (RefusalCause::Eviction, 1));
    assert_eq!(it.numbers().await, Vec::from_iter(3..12));
}

/// Half of the drives are offline, which is enough to list but not to delete.
#[tokio::test(start_paused = true)]
async fn stuck_eviction_fails_its_worker_refuses_writes_and_recovers() {
    let it = EvictingCluster::of(Cluster::new(4, 1)).await;
    let set_down = |is_down| it.cluster.nodes[2..].iter().for_each(|it| it.set_all_down(is_down));
    it.fill(11).await;
    it.set_quota(10).await;
    assert_eq!(it.numbers().await.len(), 11);
    set_down(true);
    it.start_worker(0);
    let refusal = it.put(0, 11, OBJECT_BYTES).await.expect_err("no space");
    assert!(refusal.to_string().contains("eviction does not keep up"), "{refusal}");
    let (refusal, waited) = {
        let began = it.cluster.clock.monotonic_micros();
        (it.put(0, 11, OBJECT_BYTES).await, it.cluster.clock.monotonic_micros() - began)
    };
    assert!(refusal.is_err() && waited < 1_000_000, "further writes hold no permits: {waited}");
    let error = || it.nodes[0].0.workers.current_error(WORKER);
    sleep(Duration::from_secs(30)).await;
    assert!(
        error().is_some_and(|it| it.starts_with("cannot evict from bucket bkt")),
        "{:?}",
        error()
    );
    set_down(false);
    sleep(Duration::from_secs(70)).await;
    assert_eq!((it.list().await.len(), error()), (8, None));
}
