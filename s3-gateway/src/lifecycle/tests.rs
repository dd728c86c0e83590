//! Rounds, scans and parts on a cluster in memory. Tokio's clock is paused, and days are short.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use holdfast_engine::Knobs;
use holdfast_engine_api::{
    ObjectStore,
    api::{DeleteKey, ListObjects, ListVersions, PutObject, Replica, Revision},
    attributes::Tags,
    settings::{IMPORTING, REPLICA_WRITERS, VERSIONING},
};
use holdfast_jobs::{Jobs, WorkerRunner};
use holdfast_memory_cluster::{Cluster, body};
use holdfast_types::{
    HybridTime, NodeIndex, VersionId,
    seam::SeededRandom,
    view::{JobState, JobView, NextScan},
};
use tokio::time::sleep;

use super::{
    BucketAssignment, LifecycleScans, deletion::ExpiryKind, scheduler, start_lifecycle_job,
};
use crate::{activity::Activity, identity::rules::names};

const DAY: Duration = Duration::from_secs(200);
const DAY_MICROS: u64 = DAY.as_micros() as u64;

const LONE_MARKERS: &str =
    "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>";

fn after_days(days: u32) -> String {
    format!("<Expiration><Days>{days}</Days></Expiration>")
}

fn rule(filter: &str, actions: &str) -> String {
    format!("<Rule><Filter>{filter}</Filter><Status>Enabled</Status>{actions}</Rule>")
}

/// A cluster whose nodes all run lifecycle jobs.
struct ExpiringCluster {
    cluster: Cluster,
    store: Arc<dyn ObjectStore>,
    jobs: Arc<Jobs>,
}

impl ExpiringCluster {
    fn start(cluster: Cluster) -> Self {
        let names: Vec<_> = (0..cluster.nodes.len()).map(|node| format!("node{node}")).collect();
        let start_node = |(node, name): (usize, &String)| {
            let knobs = Knobs { background: false, ..Knobs::default() };
            let engine = cluster.engine(Some(NodeIndex(node as u16)), 1 + node as u64, knobs);
            let clock = &cluster.clock;
            let workers = WorkerRunner::new(clock.clone(), Box::new(|| ()));
            let random = Arc::new(SeededRandom::new(100 + node as u64));
            let jobs =
                Jobs::new(engine.store.clone(), clock.clone(), random, name.clone(), workers);
            let others: Vec<_> = names.iter().filter(|other| *other != name).cloned().collect();
            let turns = BucketAssignment::new(name, &others);
            let activity = Activity::new(clock.clone(), String::new());
            jobs.keep_resuming();
            scheduler::start(&jobs, activity, DAY, turns, None, None, ExpiryKind::Rules);
            jobs
        };
        let jobs = names.iter().enumerate().map(start_node).collect::<Vec<_>>().swap_remove(0);
        Self { cluster, store: jobs.store.clone(), jobs }
    }

    async fn create(&self, bucket: &str, is_versioned: bool) {
        let versioning = is_versioned.then(|| (VERSIONING.to_owned(), "Enabled".to_owned()));
        let settings = versioning.into_iter().collect();
        self.store.create_bucket_with(bucket, "", settings).await.expect("a bucket");
    }

    async fn set(&self, bucket: &str, name: &str, text: Option<&str>) {
        let edit = |texts: &mut BTreeMap<String, String>| {
            texts.remove(name);
            texts.extend(text.map(|text| (name.to_owned(), text.to_owned())));
            Ok(())
        };
        self.store.configure(bucket, &edit).await.expect("a setting");
    }

    async fn set_rules(&self, bucket: &str, rules: &str) {
        let xml = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
        self.set(bucket, names::LIFECYCLE, Some(&xml)).await;
    }

    async fn put(&self, bucket: &str, key: &str) {
        let key = key.to_owned().into();
        let put = PutObject { bucket: bucket.to_owned(), key, ..PutObject::default() };
        self.store.put_object(put, body("v")).await.expect("an object");
    }

    /// Writes a delete marker for each of `count` keys.
    async fn put_markers(&self, bucket: &str, count: usize) {
        let key = |n| DeleteKey { key: format!("{n:05}").into(), ..DeleteKey::default() };
        for keys in (0..count).map(key).collect::<Vec<_>>().chunks(1000) {
            self.store.delete_objects(bucket, keys.to_vec()).await.expect("delete markers");
        }
    }

    /// Writes a delete marker from long ago, as an import or a replication source does.
    async fn put_old_marker(&self, bucket: &str) {
        let modified_micros = self.cluster.clock.wall_micros() - 1000 * DAY_MICROS;
        let order = HybridTime::from_micros(modified_micros);
        let version: VersionId = "0f8fad5b-d9cb-469f-a165-70867728950e".parse().expect("an ID");
        let replica = Replica { version, order, modified_micros, ..Replica::default() };
        self.store.put_replica_marker(bucket, &"old".into(), &replica).await.expect("a replica");
    }

    /// The number of versions and delete markers, up to 1,000.
    async fn left(&self, bucket: &str) -> usize {
        let list = ListObjects { bucket: bucket.to_owned(), limit: 1000, ..ListObjects::default() };
        let page = self.store.list_versions(ListVersions { list, after_version: None }).await;
        page.expect("a list").versions.len()
    }

    fn scans(&self) -> Arc<LifecycleScans> {
        LifecycleScans::new(self.store.clone(), self.cluster.clock.clone(), DAY)
    }

    async fn next_scan(&self, bucket: &str) -> NextScan {
        self.scans().list(bucket).await.expect("the scans").remove(0)
    }

    async fn all_jobs(&self) -> Vec<JobView> {
        self.jobs.list().await.expect("the jobs").jobs
    }

    /// The number of keys that all drives have listed.
    fn listed(&self) -> u64 {
        let of_nodes = self.cluster.nodes.iter().flat_map(|node| {
            node.drives().into_iter().map(move |drive| node.with_drive(drive, |it| it.listed))
        });
        of_nodes.sum()
    }
}

/// Goal: a bucket with the usual rules and nothing due is read once in 30 days, and at once on
/// request. Method: the drives count the keys that they list.
#[tokio::test(start_paused = true)]
async fn a_bucket_with_nothing_due_is_scanned_once_in_30_days() {
    let it = ExpiringCluster::start(Cluster::new(1, 4));
    it.create("bkt", true).await;
    for n in 0..2000 {
        it.put("bkt", &n.to_string()).await;
    }
    let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation>\
        </AbortIncompleteMultipartUpload>";
    let rules = [rule("", &after_days(365)), rule("", LONE_MARKERS), rule("", abort)];
    it.set_rules("bkt", &rules.concat()).await;
    let listed_in = async |time| {
        let before = it.listed();
        sleep(time).await;
        it.listed() - before
    };
    let scan = listed_in(DAY / 2).await;
    assert!(scan >= 2000, "{scan}");
    let NextScan { last_scan_micros, micros, .. } = it.next_scan("bkt").await;
    assert_eq!(micros, last_scan_micros.map(|last| (last / DAY_MICROS + 30) * DAY_MICROS));
    let skipping = listed_in(28 * DAY).await;
    assert!(skipping < scan / 2, "{skipping} of {scan}");
    assert!(listed_in(2 * DAY).await > scan / 2);
    start_lifecycle_job(&it.jobs, DAY, "bkt").await.expect("a job");
    assert!(listed_in(DAY / 10).await > scan / 2);
}

/// Goal: whatever makes a version due in a bucket that was scanned, it is deleted within a day of
/// its time. Method: one bucket for each cause, with no other reason for a scan in those days.
#[tokio::test(start_paused = true)]
async fn versions_that_become_due_after_a_scan_are_deleted_on_time() {
    let it = ExpiringCluster::start(Cluster::new(1, 4));
    let tag = "<Tag><Key>a</Key><Value>1</Value></Tag>";
    let noncurrent = |inner: &str| {
        rule("", &format!("<NoncurrentVersionExpiration>{inner}</NoncurrentVersionExpiration>"))
    };
    let yearly = rule("", &after_days(365));
    // Each bucket has its versioning, its rules, and the versions that stay in the end.
    let cases = [
        ("count", true, noncurrent("<NewerNoncurrentVersions>1</NewerNoncurrentVersions>"), 2),
        ("fetch", true, yearly.clone(), 1),
        ("import", true, yearly.clone(), 1),
        ("marker", true, rule("", LONE_MARKERS), 1),
        ("new", false, rule("<Prefix>new</Prefix>", &after_days(10)), 1),
        ("noncurrent", true, noncurrent("<NoncurrentDays>10</NoncurrentDays>"), 1),
        ("replica", true, yearly.clone(), 1),
        ("rules", false, yearly.clone(), 0),
        ("tags", false, rule(tag, &after_days(10)), 0),
    ];
    for (bucket, is_versioned, rules, _) in &cases {
        it.create(bucket, *is_versioned).await;
        it.put(bucket, "k").await;
        it.set_rules(bucket, rules).await;
    }
    it.set("replica", REPLICA_WRITERS, Some("key")).await;
    sleep(2 * DAY + DAY / 2).await;
    it.put("new", "new").await;
    it.put("noncurrent", "k").await;
    sleep(10 * DAY).await;
    assert_eq!([it.left("new").await, it.left("noncurrent").await], [2, 2], "not due yet");
    for (bucket, ..) in &cases {
        assert!(it.next_scan(bucket).await.micros.is_some(), "{bucket} is skipped");
    }

    it.put("count", "k").await;
    it.put("count", "k").await;
    it.put_old_marker("fetch").await;
    it.scans().rescan("fetch").await;
    it.set("import", IMPORTING, Some("true")).await;
    it.put_old_marker("import").await;
    it.set("import", IMPORTING, None).await;
    it.put_markers("marker", 1).await;
    it.put_old_marker("replica").await;
    it.set_rules("rules", &rule("", &after_days(1))).await;
    let tags = Revision::Tags(Tags::from([("a".into(), "1".into())]));
    it.store.revise("tags", &"k".into(), None, tags).await.expect("tags");
    sleep(DAY * 7 / 10).await;
    for (bucket, _, _, left) in cases {
        assert_eq!(it.left(bucket).await, left, "{bucket}");
    }
}

/// Goal: every node deletes a part of a large bucket, with few messages, and the scan counts once
/// all parts have finished.
#[tokio::test(start_paused = true)]
async fn all_nodes_share_a_large_bucket() {
    const MARKERS: u64 = 9000;
    let it = ExpiringCluster::start(Cluster::with_sets(4, 2, 2));
    it.create("bkt", true).await;
    it.put_markers("bkt", MARKERS as usize).await;
    it.put("bkt", "kept").await;
    it.set_rules("bkt", &rule("", LONE_MARKERS)).await;
    let calls = || it.cluster.nodes.iter().map(|node| node.calls()).sum::<u64>();
    let before = calls();
    sleep(DAY / 5).await;
    let calls = calls() - before;
    assert!(calls < MARKERS, "{calls} messages");
    assert_eq!(it.left("bkt").await, 1);
    assert!(it.next_scan("bkt").await.micros.is_some());
    let jobs = it.all_jobs().await;
    assert!(jobs.iter().all(|job| job.state == JobState::Done), "{jobs:?}");
    assert_eq!(jobs.iter().map(|job| job.count("deleted")).sum::<u64>(), MARKERS);
    let parts = jobs.iter().filter(|job| job.argument("parts") == "4");
    let owners: BTreeSet<_> =
        parts.filter(|job| job.count("deleted") > 500).map(|job| &job.owner).collect();
    assert_eq!(owners.len(), 4, "{jobs:?}");
}

/// Goal: a scan with a cancelled part does not count, so the next round deletes the rest.
#[tokio::test(start_paused = true)]
async fn a_scan_with_a_missing_part_is_repeated() {
    let it = ExpiringCluster::start(Cluster::with_sets(1, 8, 2));
    it.create("bkt", true).await;
    it.put_markers("bkt", 8000).await;
    it.set_rules("bkt", &rule("", LONE_MARKERS)).await;
    let is_last = |job: &JobView| job.argument("part") == "2";
    while !it.all_jobs().await.iter().any(is_last) {
        sleep(Duration::from_secs(1)).await;
    }
    it.jobs.cancel(&is_last).await.expect("a cancellation");
    sleep(DAY / 10).await;
    assert_eq!((it.left("bkt").await, it.next_scan("bkt").await.micros), (1000, None));
    sleep(DAY / 4).await;
    assert_eq!(it.left("bkt").await, 0);
}

/// Goal: a job that takes days holds up no other bucket, in its own round or in later ones.
/// Method: slow drives and the lowest pace.
#[tokio::test(start_paused = true)]
async fn a_large_bucket_holds_up_no_other() {
    let it = ExpiringCluster::start(Cluster::new(1, 4));
    for (bucket, markers) in [("large", 4000), ("small", 1)] {
        it.create(bucket, true).await;
        it.put_markers(bucket, markers).await;
        it.set_rules(bucket, &rule("", LONE_MARKERS)).await;
    }
    it.jobs.set_pace("lifecycle", 1).await.expect("a pace");
    let node = &it.cluster.nodes[0];
    node.drives().into_iter().for_each(|drive| node.set_delay(drive, Duration::from_millis(600)));
    for _ in 0..2 {
        sleep(DAY * 6 / 10).await;
        assert_eq!([it.left("small").await, it.left("large").await], [0, 1000]);
        it.put_markers("small", 1).await;
    }
    let jobs = it.all_jobs().await;
    assert_eq!(jobs.iter().filter(|job| job.bucket == "large").count(), 1, "{jobs:?}");
}
