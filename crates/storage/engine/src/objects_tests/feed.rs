//! The feed: which events writes have, and that none is lost (INV-FEED-1 to 3).

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use holdfast_engine_api::{
    api::{CopyObject, DeleteKey, Revision},
    events::{Event, EventNote, EventRecipient, EventSink, ObjectChange},
    settings::{AuthorizationHook, BucketSettings, IMPORTING, NOTIFICATION},
};
use holdfast_macros::dyn_async;
use holdfast_register::upload::status::SETTLE_AFTER_MICROS;
use holdfast_types::{DriveId, NodeIndex, SetIndex};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{
    moves::Pools,
    multipart::{completion, create, part},
    versions::{if_absent, set_versioning},
    *,
};
use crate::testing::Fuse;

/// Within this time, each of four nodes has had its turn to deliver a backlog.
const SWEPT: Duration = Duration::from_secs(150);

/// Sends every change to the targets that the setting names.
struct EveryChange;

#[dyn_async]
impl AuthorizationHook for EveryChange {
    async fn check(&self, _: &str, _: &Arc<BucketSettings>) -> Result<(), StoreError> {
        Ok(())
    }

    async fn check_source(&self, _: &str, _: &[u8], _: &ObjectMeta) -> Result<(), StoreError> {
        Ok(())
    }

    fn event_note(
        &self,
        _: &str,
        settings: &Arc<BucketSettings>,
        _: &[u8],
        change: ObjectChange,
    ) -> Option<EventNote> {
        let targets = settings.get(NOTIFICATION).expect("only buckets with rules are asked");
        let to = |target: &str| EventRecipient { target: target.into(), rule: "rule".into() };
        let recipients = targets.split(' ').map(to).collect();
        Some(EventNote { name: format!("{change:?}"), recipients, context: "user".into() })
    }
}

/// The target `hook` takes all events but those of keys that begin with `bad`. The target `hung`
/// never responds, `slow` responds after 40 s, and all others are unreachable.
#[derive(Default)]
struct Targets(Mutex<Vec<Event>>);

#[dyn_async]
impl EventSink for Targets {
    async fn deliver(&self, target: &str, events: &[Event]) -> Vec<bool> {
        match target {
            "hook" => {}
            "slow" => sleep(Duration::from_secs(40)).await,
            "hung" => std::future::pending().await,
            _ => return Vec::new(),
        }
        assert!(!events.iter().any(|event| event.key.starts_with(b"panic")), "injected fault");
        let is_good = |event: &Event| !event.key.starts_with(b"bad");
        self.0.lock().extend(events.iter().filter(|event| is_good(event)).cloned());
        events.iter().map(is_good).collect()
    }
}

impl Targets {
    fn of(engine: &Engine) -> Arc<Self> {
        let targets = Arc::new(Self::default());
        engine.feed.start(targets.clone());
        targets
    }

    /// What has arrived since the last call, after `wait`.
    async fn take(&self, wait: Duration) -> Vec<Event> {
        sleep(wait).await;
        std::mem::take(&mut *self.0.lock())
    }

    async fn fresh(&self) -> Vec<Event> {
        self.take(Duration::from_secs(1)).await
    }
}

async fn set(engine: &Engine, name: &str, text: &str) {
    let edit = |texts: &mut std::collections::BTreeMap<String, String>| {
        texts.insert(name.to_owned(), text.to_owned());
        Ok(())
    };
    engine.store.configure("b", &edit).await.unwrap();
}

/// A cluster whose bucket `b` notifies `targets`, and its first node.
async fn notifying(targets: &str) -> (Cluster, Arc<Engine>) {
    let cluster = Cluster::new(4, 1);
    let engine = cluster.engine(Some(NodeIndex(0)), 1, quiet());
    engine.store.buckets.create("b", "").await.unwrap();
    set(&engine, NOTIFICATION, targets).await;
    (cluster, engine)
}

fn client(engine: &Engine) -> Arc<dyn ObjectStore> {
    engine.store.under(Arc::new(EveryChange))
}

#[tokio::test(start_paused = true)]
async fn reencoding_causes_no_event() {
    let cluster = Cluster::new(3, 1);
    let start = |node| cluster.engine(Some(NodeIndex(node)), 1 + u64::from(node), Knobs::default());
    let nodes = [0, 1, 2].map(start);
    let targets = nodes.each_ref().map(|node| Targets::of(node));
    down(&cluster.nodes[2], true);
    nodes[0].store.buckets.create("b", "").await.unwrap();
    set(&nodes[0], NOTIFICATION, "hook").await;
    upload(&nodes[0], "k", 1_000).await.unwrap();
    down(&cluster.nodes[2], false);
    sleep(SWEPT).await;
    assert_eq!(nodes.iter().map(|it| it.overview.heal().reencoding[0].done).sum::<u64>(), 1);
    assert_eq!(targets.iter().map(|target| target.0.lock().len()).sum::<usize>(), 1);
}

fn request(key: &str) -> PutObject {
    PutObject { bucket: "b".into(), key: key.to_owned().into(), ..PutObject::default() }
}

async fn upload(engine: &Engine, key: &str, size: usize) -> Result<ObjectInfo, StoreError> {
    client(engine).put_object(request(key), body(pattern(1, size))).await
}

fn deletion(key: &str, version: Option<VersionId>) -> DeleteKey {
    DeleteKey { key: key.to_owned().into(), version, ..DeleteKey::default() }
}

fn names(events: &[Event]) -> Vec<&str> {
    events.iter().map(|event| event.name.as_str()).collect()
}

fn keys_of(events: &[Event]) -> BTreeSet<Bytes> {
    events.iter().map(|event| event.key.clone()).collect()
}

async fn waiting(engine: &Engine) -> Vec<(String, u64)> {
    let backlog = engine.feed.backlog().await.unwrap();
    backlog.into_iter().map(|it| (it.target, it.events)).collect()
}

/// Every node resolves, heals and purges what is old enough.
async fn work_off(engine: &Engine) {
    sleep(Duration::from_secs(20)).await;
    for node in 0..4 {
        engine.workers.work_off(NodeIndex(node)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_write_has_one_event_and_a_refused_one_has_none() {
    let (_cluster, engine) = notifying("hook").await;
    let targets = Targets::of(&engine);
    let store = client(&engine);
    let key = Bytes::from_static(b"k");
    let mut put = request("k");
    put.attributes.headers.insert("content-type".into(), "text/plain".into());
    put.attributes.user.insert("color".into(), "red".into());
    let info = store.put_object(put, body(pattern(1, 100))).await.unwrap();
    let tags = Revision::Tags([("a".to_owned(), "b".to_owned())].into());
    store.revise("b", &key, None, tags).await.unwrap();
    let refused = PutObject { conditions: if_absent(), ..request("k") };
    store.put_object(refused, body(pattern(1, 7))).await.unwrap_err();
    let source = GetObject { bucket: "b".into(), key: key.clone(), ..GetObject::default() };
    let copy = CopyObject { source, bucket: "b".into(), key: key.clone(), ..CopyObject::default() };
    store.copy_object(copy).await.unwrap();
    let begun = create(&engine, "k").await;
    let parts = vec![part(&engine, &begun, 1, pattern(1, 64)).await.unwrap()];
    store.complete_upload(completion(&begun, parts)).await.unwrap();
    store.expire_object("b", &key, &|_| false).await.unwrap();
    store.expire_object("b", &key, &|_| true).await.unwrap();
    work_off(&engine).await;

    let events = targets.take(SWEPT).await;
    assert_eq!(names(&events), ["Created", "Tags", "Created", "Created", "Removed"]);
    let expected = Event {
        name: "Created".into(),
        rule: "rule".into(),
        context: "user".into(),
        bucket: "b".into(),
        key,
        version: None,
        size: 100,
        etag: info.meta.etag,
        content_type: "text/plain".into(),
        user_metadata: [("color".to_owned(), "red".to_owned())].into(),
        ..events[0].clone()
    };
    assert_eq!(events[0], expected);
    assert_eq!(events[0].sequencer, events[1].sequencer, "tags keep the version's sequencer");
    assert!(events[1..].is_sorted_by(|one, next| one.sequencer < next.sequencer));
    assert_eq!(waiting(&engine).await, []);
}

#[tokio::test(start_paused = true)]
async fn events_name_versions_and_markers() {
    let (_cluster, engine) = notifying("hook").await;
    set_versioning(&engine, "Enabled").await.unwrap();
    let targets = Targets::of(&engine);
    let store = client(&engine);
    let id = upload(&engine, "k", 5).await.unwrap().version;
    let marker = store.delete_object("b", deletion("k", None)).await.unwrap().version;
    store.delete_object("b", deletion("k", marker)).await.unwrap();
    store.delete_object("b", deletion("k", marker)).await.unwrap();
    store.expire_version("b", &"k".into(), id, None, &|_, _| true).await.unwrap();
    let events = targets.fresh().await;
    assert_eq!(names(&events), ["Created", "MarkerCreated", "Removed", "Removed"]);
    assert!(events.iter().map(|event| event.version).eq([Some(id), marker, marker, Some(id)]));
}

#[tokio::test(start_paused = true)]
async fn only_buckets_with_rules_pay_for_events_and_imports_have_none() {
    let (one, two, cluster) = two_engines().await;
    let targets = Targets::of(&two);
    let cost = async |store: Arc<dyn ObjectStore>| {
        let calls = || cluster.nodes.iter().map(|node| node.calls()).sum::<u64>();
        sleep(Duration::from_millis(200)).await;
        let before = calls();
        store.put_object(request("k"), body(pattern(1, 5))).await.unwrap();
        sleep(Duration::from_millis(200)).await;
        calls() - before
    };
    assert_eq!(cost(client(&two)).await, cost(two.store.clone()).await);
    set(&one, NOTIFICATION, "hook").await;
    upload(&two, "k", 5).await.unwrap();
    assert_eq!(names(&targets.fresh().await), ["Created"], "its settings were outdated");
    set(&one, IMPORTING, "source").await;
    upload(&two, "k", 5).await.unwrap();
    assert_eq!(targets.take(SWEPT).await, []);
}

#[tokio::test(start_paused = true)]
async fn the_events_of_a_bulk_delete_share_records() {
    let (cluster, engine) = notifying("down").await;
    let registers = || cluster.nodes[0].with_drive(DriveId(101), |drive| drive.key_count());
    let before = registers();
    let keys = (0..1_000).map(|at| deletion(&format!("k{at}"), None)).collect();
    let results = client(&engine).delete_objects("b", keys).await.unwrap();
    assert!(results.iter().all(Result::is_ok));
    assert_eq!(waiting(&engine).await, [("down".to_owned(), 1_000)]);
    let records = registers() - before - 1_000;
    assert!((2..50).contains(&records), "{records}");
}

/// The requests that a PUT costs each drive of its set, and its mean duration.
/// The clients pause for varying times, so that their writes do not run in step.
async fn put_costs(sets: usize, clients: u64, has_rule: bool) -> (f64, Duration) {
    const PUTS: u64 = 100;
    let cluster = Cluster::with_sets(4, sets, sets);
    let engine = cluster.engine(None, 1, quiet());
    engine.store.buckets.create("b", "").await.unwrap();
    if has_rule {
        set(&engine, NOTIFICATION, "hook").await;
    }
    let targets = Targets::of(&engine);
    for node in &cluster.nodes {
        node.drives().into_iter().for_each(|it| node.set_delay(it, Duration::from_millis(10)));
    }
    let node = &cluster.nodes[0];
    let of_drive = |drive| node.with_drive(drive, |drive| drive.requests);
    let requests = || node.drives().into_iter().map(of_drive).sum::<u64>();
    let before = requests();
    let client = async |client: u64| {
        let mut took = Duration::ZERO;
        for put in 0..PUTS {
            sleep(Duration::from_millis((client * 31 + put * put * (client + 1)) % 7)).await;
            let begun = crate::task::after(Duration::ZERO);
            upload(&engine, &format!("{client}/{put}"), 5).await.unwrap();
            took += begun.elapsed();
        }
        took
    };
    let took: Duration = join_all((0..clients).map(client)).await.into_iter().sum();
    let puts = clients * PUTS;
    assert_eq!(targets.fresh().await.len() as u64, u64::from(has_rule) * puts);
    let requests = requests() - before;
    assert_eq!(waiting(&engine).await, []);
    (requests as f64 / puts as f64, took / puts as u32)
}

/// Eight clients are one node's share of 32. A record for each event would cost over two requests.
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn events_stay_within_their_budget_of_drive_requests() {
    for (sets, budget) in [(1, 0.65), (4, 0.9)] {
        let (without, _) = put_costs(sets, 8, false).await;
        let (with, _) = put_costs(sets, 8, true).await;
        let per_event = with - without;
        assert!(
            per_event <= budget,
            "{sets} sets: {without} requests for a PUT, {with} with a rule"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_event_of_a_lone_put_waits_for_no_other() {
    let (_, without) = put_costs(1, 1, false).await;
    let (_, with) = put_costs(1, 1, true).await;
    assert!(with <= 2 * without + Duration::from_millis(1), "{with:?} and {without:?}");
}

/// The writer is a gateway that loses all drives after its n-th request, for every n. The last
/// request may take effect without a reply. A reader may meet the entry before the resolver does.
#[tokio::test(start_paused = true)]
async fn a_write_that_took_effect_has_its_event_wherever_its_writer_dies() {
    let mut unacknowledged = 0;
    for (unheard, is_read) in [(0, false), (0, true), (2, false), (2, true)] {
        for answered in 0.. {
            let (cluster, engine) = notifying("hook").await;
            let writer = cluster.engine(None, 2, quiet());
            writer.store.buckets.scope("b").await.unwrap();
            let sent = Targets::of(&writer);
            let fuse = Fuse::new(answered, unheard, false);
            cluster.nodes.iter().for_each(|node| node.set_fuse(Some(fuse.clone())));
            let is_acknowledged = upload(&writer, "k", 5).await.is_ok();
            let mut events = sent.take(Duration::from_secs(1)).await;
            let has_died = fuse.is_burnt();
            drop(writer);
            sleep(Duration::from_secs(30)).await;
            cluster.nodes.iter().for_each(|node| node.set_fuse(None));
            if is_read {
                exists(&engine, "b", "k").await;
            }
            let targets = Targets::of(&engine);
            work_off(&engine).await;
            events.extend(targets.take(SWEPT).await);
            let is_there = exists(&engine, "b", "k").await;
            let case = format!("{answered} answered, {unheard} unheard: {events:?}");
            assert!(is_there || !is_acknowledged, "{case}");
            assert_eq!(is_there, !events.is_empty(), "{case}");
            assert!(events.iter().all(|event| *event == events[0]), "{case}");
            assert_eq!(waiting(&engine).await, [], "{case}");
            unacknowledged += u32::from(is_there && !is_acknowledged);
            if !has_died {
                break;
            }
        }
    }
    assert!(unacknowledged > 0, "no writer died between its entry and its event");
}

/// Writes the key `k` on all four drives of the first set, and dies before its event is stored.
async fn orphan(cluster: &Cluster) {
    let writer = cluster.engine(None, 9, quiet());
    writer.store.buckets.scope("b").await.unwrap();
    let fuse = Fuse::new(4, 0, false);
    cluster.nodes.iter().for_each(|node| node.set_fuse(Some(fuse.clone())));
    let error = upload(&writer, "k", 5).await.unwrap_err();
    assert!(error.to_string().contains("its event is not stored"), "{error}");
    cluster.nodes.iter().for_each(|node| node.set_fuse(None));
}

#[tokio::test(start_paused = true)]
async fn a_revision_stores_the_event_of_the_entry_that_it_replaces() {
    let (cluster, engine) = notifying("hook").await;
    let targets = Targets::of(&engine);
    orphan(&cluster).await;
    let tags = Revision::Tags(Default::default());
    client(&engine).revise("b", &"k".into(), None, tags).await.unwrap();
    assert_eq!(names(&targets.fresh().await), ["Created", "Tags"]);
}

/// The writers of two deletes die before their events are stored, so a reader sends no Settle for
/// them. The drives reply too far apart to show that the tombstones are chosen.
#[tokio::test(start_paused = true)]
async fn a_reader_resolves_each_delete_once_although_its_event_is_not_stored() {
    let cluster = Cluster::new(4, 4);
    let engine = cluster.engine(Some(NodeIndex(0)), 1, quiet());
    engine.store.buckets.create("b", "").await.unwrap();
    set(&engine, NOTIFICATION, "hook").await;
    set_versioning(&engine, "Enabled").await.unwrap();
    let targets = Targets::of(&engine);
    let mut versions = Vec::new();
    for _ in 0..3 {
        versions.push(upload(&engine, "k", 5).await.unwrap().version);
    }
    assert_eq!(targets.fresh().await.len(), 3);
    for (seed, version) in [(8, versions[1]), (9, versions[2])] {
        let writer = cluster.engine(None, seed, quiet());
        writer.store.buckets.scope("b").await.unwrap();
        // A Prepare and an Accept for each of the 16 drives.
        let fuse = Fuse::new(32, 0, false);
        cluster.nodes.iter().for_each(|node| node.set_fuse(Some(fuse.clone())));
        let delete = deletion("k", Some(version));
        let error = client(&writer).delete_object("b", delete).await.unwrap_err();
        assert!(error.to_string().contains("its event is not stored"), "{error}");
        drop(writer);
        sleep(Duration::from_secs(30)).await;
        cluster.nodes.iter().for_each(|node| node.set_fuse(None));
    }
    for (node, millis) in cluster.nodes.iter().zip([0, 70, 170, 310]) {
        let delay = Duration::from_millis(millis);
        node.drives().into_iter().for_each(|drive| node.set_delay(drive, delay));
    }
    let get = GetObject { bucket: "b".into(), key: "k".into(), ..GetObject::default() };
    let head = tokio::time::timeout(Duration::from_secs(3), engine.store.head_object(get)).await;
    assert_eq!(head.expect("the read ends").unwrap().info.version, versions[0]);
    work_off(&engine).await;
    assert_eq!(names(&targets.take(SWEPT).await), ["Removed", "Removed"]);
}

#[tokio::test(start_paused = true)]
async fn events_outlast_the_replacement_of_every_drive() {
    let (cluster, engine) = notifying("hook").await;
    upload(&engine, "acknowledged", 5).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    orphan(&cluster).await;
    for (at, node) in cluster.nodes.iter().enumerate() {
        let old = node.drives()[0];
        let fresh = DriveId(900 + at as u128);
        node.wipe(old, fresh);
        engine.membership.replace_drive(SetIndex(0), old, fresh).await.unwrap();
        engine.membership.admit_drive(SetIndex(0), fresh).await.unwrap();
        engine.rebuilds.rebuild_drive(SetIndex(0), fresh).await.unwrap();
    }
    let events = Targets::of(&engine).take(SWEPT).await;
    assert_eq!(keys_of(&events), ["acknowledged".into(), "k".into()].into());
}

#[tokio::test(start_paused = true)]
async fn a_completion_that_another_node_finishes_has_its_event_before_the_response() {
    let mut finished_by_others = 0;
    for answered in 0.. {
        let (cluster, engine) = notifying("down").await;
        let begun = create(&engine, "k").await;
        let parts = vec![part(&engine, &begun, 1, pattern(1, 64)).await.unwrap()];
        let writer = cluster.engine(None, 2, quiet());
        let fuse = Fuse::new(answered, 0, false);
        cluster.nodes.iter().for_each(|node| node.set_fuse(Some(fuse.clone())));
        let first = client(&writer).complete_upload(completion(&begun, parts.clone())).await;
        drop(writer);
        sleep(Duration::from_micros(2 * SETTLE_AFTER_MICROS)).await;
        cluster.nodes.iter().for_each(|node| node.set_fuse(None));
        if first.is_ok() {
            break;
        }
        sleep(Duration::from_secs(2)).await;
        let is_written = exists(&engine, "b", "k").await;
        finished_by_others += u32::from(is_written && waiting(&engine).await.is_empty());
        client(&engine).complete_upload(completion(&begun, parts)).await.unwrap();
        assert!(!waiting(&engine).await.is_empty(), "{answered} answered");
    }
    assert!(finished_by_others > 0);
}

#[tokio::test(start_paused = true)]
async fn dead_targets_delay_nothing_and_keep_their_backlog_until_it_is_dropped() {
    let (cluster, engine) = notifying("down hook hung").await;
    let targets = Targets::of(&engine);
    let begun = engine.sets().now_micros();
    for at in 0..50 {
        upload(&engine, &format!("k{at}"), 5).await.unwrap();
    }
    assert!(engine.sets().now_micros() - begun < 1_000_000);
    assert_eq!(targets.fresh().await.len(), 50);
    sleep(SWEPT).await;
    work_off(&engine).await;
    assert_eq!(waiting(&engine).await, [("down".to_owned(), 50), ("hung".to_owned(), 50)]);
    let oldest = engine.feed.backlog().await.unwrap()[0].oldest_micros;
    assert!((begun..begun + 100_000).contains(&oldest));

    assert_eq!(engine.feed.drop_backlog("down").await, Ok(50));
    assert_eq!(waiting(&engine).await, [("hung".to_owned(), 50)]);
    assert_eq!(engine.feed.drop_backlog("hung").await, Ok(50));
    // The deliveries that hang give up their claims in this time.
    sleep(6 * SWEPT).await;
    work_off(&engine).await;
    let feed = holdfast_types::BucketStamp::UNFENCED.id;
    let left = cluster.nodes[0].with_drive(DriveId(101), |drive| drive.registers_of(feed));
    assert_eq!(left, 0, "the tombstones of records are purged");
}

#[tokio::test(start_paused = true)]
async fn a_backlog_of_a_day_is_delivered_in_order_without_its_bucket_and_a_node() {
    let (cluster, engine) = notifying("hook").await;
    for at in 0..100 {
        upload(&engine, "k", at).await.unwrap();
        sleep(Duration::from_millis(1)).await;
    }
    client(&engine).delete_object("b", deletion("k", None)).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    engine.store.delete_bucket("b").await.unwrap();
    sleep(Duration::from_secs(86_400)).await;
    down(&cluster.nodes[0], true);
    let other = cluster.engine(Some(NodeIndex(1)), 2, quiet());
    let events = Targets::of(&other).take(SWEPT).await;
    assert!(events.iter().map(|event| event.size).eq((0..100).chain([0])), "{events:?}");
    assert_eq!(waiting(&other).await, []);
}

#[tokio::test(start_paused = true)]
async fn a_target_that_is_slower_than_a_turn_gets_each_event_once() {
    let (cluster, engine) = notifying("slow").await;
    let other = cluster.engine(Some(NodeIndex(1)), 2, quiet());
    let targets = Targets::of(&engine);
    other.feed.start(targets.clone());
    for at in 0..20 {
        upload(&engine, &format!("k{at}"), 5).await.unwrap();
    }
    let events = targets.take(4 * SWEPT).await;
    assert_eq!([events.len(), keys_of(&events).len()], [20, 20]);
    assert_eq!(waiting(&engine).await, []);
}

#[tokio::test(start_paused = true)]
async fn rejected_events_block_no_others() {
    let (_cluster, engine) = notifying("hook").await;
    for at in 0..500 {
        upload(&engine, &format!("bad{at}"), 5).await.unwrap();
    }
    sleep(Duration::from_secs(1)).await;
    let mixed: Vec<String> = (0..20).map(|at| format!("{}{at}", ["bad", "good"][at % 2])).collect();
    join_all(mixed.iter().map(|key| upload(&engine, key, 5))).await;
    let events = Targets::of(&engine).take(2 * SWEPT).await;
    assert_eq!([events.len(), keys_of(&events).len()], [10, 10]);
    assert_eq!(waiting(&engine).await, [("hook".to_owned(), 510)]);
}

#[tokio::test(start_paused = true)]
async fn an_event_that_panics_blocks_no_others() {
    let (_cluster, engine) = notifying("hook").await;
    for key in ["panic", "good1", "good2", "good3", "good4", "good5"] {
        upload(&engine, key, 5).await.unwrap();
        sleep(Duration::from_secs(1)).await;
    }
    let events = Targets::of(&engine).take(2 * SWEPT).await;
    assert_eq!(keys_of(&events).len(), 5);
    assert_eq!(waiting(&engine).await, [("hook".to_owned(), 1)]);
}

#[tokio::test(start_paused = true)]
async fn a_move_adds_no_events_and_takes_the_backlog_out_of_its_pool() {
    let pools = Pools::new(4).await;
    set(&pools.mover, NOTIFICATION, "down").await;
    for at in 0..20 {
        upload(&pools.gateway, &format!("k{at}"), 5).await.unwrap();
    }
    sleep(Duration::from_secs(1)).await;
    orphan(&pools.cluster).await;
    pools.move_to([0, 1]).await;
    pools.mover.moves.move_registry(SetIndex(1)).await.unwrap();
    let proof = pools.mover.moves.prove_empty(0).await.unwrap();
    assert_eq!(proof.left, 0, "{proof:?}");
    sleep(Duration::from_secs(1)).await;
    assert_eq!(waiting(&pools.mover).await, [("down".to_owned(), 21)]);
    let stamp = holdfast_types::BucketStamp::UNFENCED;
    let old = pools.mover.sets().first();
    let left = old.scan(stamp, holdfast_types::Keyspace::Feed, Bytes::new(), None, 100).await;
    assert!(left.unwrap().entries.is_empty());
}
