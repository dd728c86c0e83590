//! Moves between pools: what clients and operators see of them.

use std::{collections::BTreeMap, time::Duration};

use futures::{TryStreamExt, stream};
use holdfast_engine_api::{
    api::{DeleteKey, Document, KeyAccess, ListObjects, ListUploads, ListVersions, Revision, Sse},
    keys::Key,
    settings::OBJECT_LOCK,
};
use holdfast_placement::{Layout, NodeSpec, Pool, PoolMap};
use holdfast_types::{NodeIndex, ObjectLock, OperationId, SetIndex};
use tokio::time::{Instant, sleep};

use super::{
    multipart::{completion, create, part},
    versions::{self, set_versioning},
    *,
};
use crate::testing::body_from;

/// A cluster of 4 x 1 with a bucket `b`, and the nodes of a second pool.
pub(super) struct Pools {
    pub(super) cluster: Cluster,
    added: (Vec<NodeSpec>, Pool),
    /// The engine that changes the layout and moves the data.
    pub(super) mover: Arc<Engine>,
    /// An engine that learns of changes only from drives.
    pub(super) gateway: Arc<Engine>,
}

/// Windows of a few keys, one right after the other.
pub(super) fn small_windows() -> Knobs {
    Knobs { window_registers: 12, window_every: Duration::ZERO, ..quiet() }
}

impl Pools {
    pub(super) async fn new(width: usize) -> Self {
        let mut cluster = Cluster::new(4, 1);
        let added = cluster.add_nodes(width, SetIndex(1));
        let mover = cluster.engine(Some(NodeIndex(0)), 1, small_windows());
        let gateway = cluster.engine(None, 2, quiet());
        gateway.store.buckets.create("b", "").await.unwrap();
        Self { cluster, added, mover, gateway }
    }

    /// Stores a new goal, and the second pool if that is new.
    pub(super) async fn aim(&self, weights: [u64; 2]) {
        let change = |layout: &Layout| {
            let mut next = layout.clone();
            if next.pools.len() == 1 {
                next.nodes.extend(self.added.0.clone());
                next.pools.push(self.added.1.clone());
            }
            Ok(next.with_goal(PoolMap::new(weights.to_vec())).unwrap())
        };
        self.mover.change_layout(&change).await.unwrap();
    }

    pub(super) async fn move_to(&self, weights: [u64; 2]) {
        self.aim(weights).await;
        finish(&self.mover).await;
    }

    /// The set that stores a key of `b` now.
    pub(super) async fn set_of(&self, key: &str) -> u16 {
        let live = self.mover.store.buckets.newest("b").await.unwrap();
        self.mover.store.buckets.owner(&live, key.as_bytes()).index().0
    }

    /// The shards on the drives of these nodes, once pending settles have arrived.
    pub(super) async fn shards_on(&self, nodes: std::ops::Range<usize>) -> usize {
        sleep(Duration::from_secs(1)).await;
        let of = |node: &Arc<MemoryNode>| node.with_drive(node.drives()[0], |it| it.shard_count());
        self.cluster.nodes[nodes].iter().map(of).sum()
    }
}

pub(super) async fn finish(engine: &Engine) {
    for _ in 0..200 {
        if engine.moves.round().await == Ok(true) {
            return;
        }
        sleep(Duration::from_secs(1)).await;
    }
    panic!("the move does not end: {:?}", engine.moves.status().await);
}

/// Puts `count` small objects, and returns their bytes by key.
pub(super) async fn fill(engine: &Engine, count: usize) -> BTreeMap<String, Bytes> {
    let mut objects = BTreeMap::new();
    for at in 0..count {
        let key = format!("d{}/{at:03}", at % 5);
        let bytes = pattern(at as u64, 1_000);
        put_object(engine, &key, bytes.clone(), None).await.unwrap();
        objects.insert(key, bytes);
    }
    objects
}

pub(super) async fn keys(engine: &Engine, limit: usize) -> Vec<String> {
    let mut list = ListObjects { bucket: "b".to_owned(), limit, ..ListObjects::default() };
    let mut keys = Vec::new();
    loop {
        let page = engine.store.list_objects(list.clone()).await.unwrap();
        keys.extend(page.objects.iter().map(|it| String::from_utf8_lossy(&it.key).into_owned()));
        let Some(next) = page.next else { return keys };
        list.after = next;
    }
}

pub(super) async fn check(engine: &Engine, objects: &BTreeMap<String, Bytes>) {
    assert!(keys(engine, 7).await.iter().eq(objects.keys()));
    for (key, bytes) in objects {
        assert!(read_whole(engine, key).await == *bytes, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_pool_gets_its_share_and_nothing_else_moves() {
    let pools = Pools::new(6).await;
    let objects = fill(&pools.gateway, 120).await;
    pools.move_to([1, 3]).await;
    check(&pools.gateway, &objects).await;
    let mut moved = 0;
    for key in objects.keys() {
        moved += u64::from(pools.set_of(key).await);
    }
    assert!((75..=105).contains(&moved), "{moved} of 120");
    let status = pools.gateway.moves.status().await.unwrap();
    assert!(status.is_done() && status.finished_micros > 0 && status.active.is_empty());
    assert_eq!([status.versions_moved, status.versions_compared], [moved; 2]);
    assert_eq!(status.bytes_moved, moved * 1_000);
    assert_eq!(pools.shards_on(0..4).await as u64, 4 * (120 - moved), "the source is cleared");
    assert_eq!(pools.shards_on(4..10).await as u64, 6 * moved);

    let calls = |nodes: &[Arc<MemoryNode>]| nodes.iter().map(|node| node.calls()).sum::<u64>();
    let (old, new) = pools.cluster.nodes.split_at(4);
    for key in objects.keys().take(8) {
        let other = if pools.set_of(key).await == 0 { new } else { old };
        sleep(Duration::from_secs(1)).await;
        let before = calls(other);
        put_object(&pools.gateway, key, "new".into(), None).await.unwrap();
        assert_eq!(read_whole(&pools.gateway, key).await, b"new");
        assert_eq!(calls(other), before, "a PUT and a GET ask one set");
    }
}

/// INV-MOVE-1. A stalled write was acknowledged although it had only taken effect in a set that
/// did not own its key at that time.
#[tokio::test(start_paused = true)]
async fn a_write_is_withdrawn_if_its_key_has_left_and_returned() {
    let pools = Pools::new(4).await;
    let buckets = &pools.mover.store.buckets;
    let writer = buckets.writer_of("b", &buckets.newest("b").await.unwrap());
    for (weights, may_continue) in
        [([2, 0], true), ([3, 0], true), ([0, 1], false), ([1, 0], false)]
    {
        pools.move_to(weights).await;
        let stamp = buckets.newest("b").await.unwrap().stamp;
        let key = holdfast_types::RegisterKey::object(stamp.id, "k".to_owned());
        let decision = writer.reconsider(stamp, SetIndex(0), &key).await;
        assert_eq!(decision.is_ok(), may_continue, "{weights:?}: {decision:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn bodies_of_every_shape_move_to_narrower_and_wider_sets() {
    for width in [1, 16] {
        let pools = Pools::new(width).await;
        let mut objects = BTreeMap::new();
        for size in [0, 1, 16 << 10, 100_000, 500_000, 2_500_000] {
            let key = format!("k{size}");
            let bytes = pattern(size as u64, size);
            put_object(&pools.gateway, &key, bytes.clone(), None).await.unwrap();
            objects.insert(key, bytes);
        }
        for weights in [[0, 1], [1, 0]] {
            pools.move_to(weights).await;
            check(&pools.gateway, &objects).await;
        }
        assert_eq!(pools.shards_on(4..4 + width).await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn versions_markers_tags_and_locks_are_unchanged() {
    let pools = Pools::new(6).await;
    let engine = &pools.gateway;
    versions::put(engine, "null").await;
    set_versioning(engine, "Enabled").await.unwrap();
    let enable_lock = |texts: &mut BTreeMap<String, String>| {
        texts.insert(OBJECT_LOCK.to_owned(), "Enabled".to_owned());
        Ok(())
    };
    engine.store.configure("b", &enable_lock).await.unwrap();
    let lock = ObjectLock { retention: None, legal_hold: Some(true) };
    let attributes = Some(ObjectAttributes { lock, ..ObjectAttributes::default() });
    let held = put_object(engine, "k", pattern(1, 400_000), attributes).await.unwrap().version;
    let removed = versions::put(engine, "removed").await;
    versions::delete(engine, Some(removed)).await;
    versions::delete(engine, None).await;
    let tags = Revision::Tags([("a".to_owned(), "b".to_owned())].into_iter().collect());
    engine.store.revise("b", &versions::KEY, Some(held), tags).await.unwrap();
    let list = ListObjects {
        bucket: "b".to_owned(),
        limit: 100,
        with_attributes: true,
        ..ListObjects::default()
    };
    let listed =
        || engine.store.list_versions(ListVersions { list: list.clone(), after_version: None });
    let before = listed().await.unwrap();
    assert_eq!(before.versions.len(), 3);

    for weights in [[0, 1], [1, 0], [0, 1]] {
        pools.move_to(weights).await;
        assert_eq!(listed().await.unwrap(), before);
        assert_eq!(versions::get(engine, Some(held)).await, Ok(pattern(1, 400_000)));
        let key = DeleteKey { key: versions::KEY, version: Some(held), ..DeleteKey::default() };
        let refused = engine.store.delete_object("b", key).await;
        assert!(matches!(refused, Err(StoreError::ObjectLocked { .. })), "{refused:?}");
    }
    assert_eq!(pools.shards_on(0..4).await, 0, "the lock does not keep the old copy");
    let newest = versions::put(engine, "newest").await;
    assert_eq!(versions::listed(engine).await[0], newest);
}

#[tokio::test(start_paused = true)]
async fn an_encrypted_object_moves_without_its_key() {
    let pools = Pools::new(6).await;
    let bytes = pattern(1, 300_000);
    let key = Key::from_slice(&[7; 32]);
    let put = PutObject {
        bucket: "b".to_owned(),
        key: "k".into(),
        encryption: key.clone().map(Sse::Customer),
        ..PutObject::default()
    };
    let written = pools.gateway.store.put_object(put, body(bytes.clone())).await.unwrap();
    pools.move_to([0, 1]).await;
    let key_access = Some(KeyAccess { customer_key: key, wants_checksums: false });
    let get =
        GetObject { bucket: "b".to_owned(), key: "k".into(), key_access, ..GetObject::default() };
    let read = pools.gateway.store.get_object(get).await.unwrap();
    assert_eq!(read.info.meta.etag, written.meta.etag);
    let chunks: Vec<Bytes> = read.body.try_collect().await.unwrap();
    assert!(chunks.concat() == bytes);
}

#[tokio::test(start_paused = true)]
async fn finished_and_open_uploads_move_with_their_parts() {
    let pools = Pools::new(6).await;
    let engine = &pools.gateway;
    let bytes = [pattern(1, 5 << 20), pattern(2, 10)];
    let mut uploads = Vec::new();
    for key in ["finished", "open"] {
        let upload = create(engine, key).await;
        let first = part(engine, &upload, 1, bytes[0].clone()).await.unwrap();
        uploads.push((upload, vec![first]));
    }
    let (finished, parts) = &mut uploads[0];
    parts.push(part(engine, finished, 4, bytes[1].clone()).await.unwrap());
    let repeated = completion(finished, parts.clone());
    let done = engine.store.complete_upload(repeated.clone()).await.unwrap();

    pools.move_to([0, 1]).await;
    assert_eq!(pools.shards_on(0..4).await, 0);
    assert_eq!(pools.shards_on(4..10).await, 6 * 3, "each part is stored once");
    assert_eq!(engine.store.complete_upload(repeated).await, Ok(done));
    let list = ListUploads { bucket: "b".to_owned(), limit: 10, ..ListUploads::default() };
    let (open, parts) = &mut uploads[1];
    assert_eq!(engine.store.list_uploads(list).await.unwrap().uploads, std::slice::from_ref(open));
    parts.push(part(engine, open, 2, bytes[1].clone()).await.unwrap());
    engine.store.complete_upload(completion(open, parts.clone())).await.unwrap();
    engine.store.uploads.clean_up().await.unwrap();
    down(&pools.cluster.nodes[4], true);
    for key in ["finished", "open"] {
        assert!(read_whole(engine, key).await == bytes.concat(), "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_that_is_streamed_during_the_hand_over_follows_its_key() {
    let pools = Pools::new(6).await;
    let bytes = pattern(1, 9 << 20);
    let (go_on, moved) = tokio::sync::oneshot::channel();
    let head = bytes.slice(..4 << 20);
    let tail = bytes.slice(4 << 20..);
    let rest = async move { moved.await.map(|()| tail).map_err(|_| StoreError::NoSuchUpload) };
    let chunks = stream::iter([Ok(head)]).chain(stream::once(rest));
    let put = PutObject { bucket: "b".to_owned(), key: "k".into(), ..PutObject::default() };
    let moving = async {
        sleep(Duration::from_millis(100)).await;
        pools.move_to([0, 1]).await;
        go_on.send(()).unwrap();
    };
    let (written, ()) =
        tokio::join!(pools.gateway.store.put_object(put, body_from(chunks)), moving);
    written.unwrap();
    assert_eq!(pools.shards_on(0..4).await, 0);
    assert!(read_whole(&pools.mover, "k").await == bytes);
}

#[tokio::test(start_paused = true)]
async fn the_first_pool_is_retired_with_buckets_and_documents() {
    let pools = Pools::new(6).await;
    let Pools { mover, gateway, cluster, .. } = &pools;
    let objects = fill(gateway, 20).await;
    let users = pattern(9, 200_000);
    let stored = gateway.store.replace_document("users", OperationId::NIL, users.clone()).await;
    assert_eq!(stored, Ok(true));
    gateway.store.buckets.create("deleted", "").await.unwrap();
    gateway.store.delete_bucket("deleted").await.unwrap();
    let asleep = cluster.engine(None, 3, quiet());
    check(&asleep, &objects).await;

    pools.aim([0, 1]).await;
    assert!(mover.moves.prove_empty(0).await.is_err(), "nothing has moved yet");
    gateway.store.buckets.create("born-meanwhile", "").await.unwrap();
    put(gateway, "born-meanwhile", "k", b"x").await.unwrap();
    assert_eq!(mover.moves.status().await.unwrap().buckets_left, 1, "it has the new map");
    finish(mover).await;
    assert!(mover.moves.prove_empty(0).await.is_err(), "the registry has not moved yet");
    for _ in 0..2 {
        mover.moves.move_registry(SetIndex(1)).await.unwrap();
    }
    gateway.store.buckets.create("late", "").await.unwrap();
    let proof = mover.moves.prove_empty(0).await.unwrap();
    assert_eq!((proof.left, proof.versions_compared), (0, 20));
    let layout = mover.change_layout(&|layout| Ok(layout.with_retired(0).unwrap())).await.unwrap();
    assert_eq!(pools.shards_on(0..4).await, 0);

    cluster.nodes[..4].iter().for_each(|node| down(node, true));
    asleep.adopt_layout(&layout);
    assert_eq!(asleep.membership.set_below_quorum().await, None);
    check(&asleep, &objects).await;
    assert!(exists(&asleep, "born-meanwhile", "k").await);
    let buckets = asleep.store.list_buckets("", "", 10).await.unwrap().buckets;
    assert!(buckets.iter().map(|it| &it.name).eq(["b", "born-meanwhile", "late"]));
    let document = asleep.store.document("users", OperationId::NIL).await.unwrap();
    assert!(matches!(document, Document::Changed(_, bytes) if bytes == users));
    asleep.store.delete_bucket("late").await.unwrap();
    assert_eq!(asleep.moves.status().await.unwrap().proofs, [proof]);
    assert_eq!(asleep.overview.cluster().await.nodes.len(), 6);
}

#[tokio::test(start_paused = true)]
async fn the_proof_names_a_key_that_is_left_behind() {
    let pools = Pools::new(4).await;
    pools.move_to([0, 1]).await;
    pools.mover.moves.move_registry(SetIndex(1)).await.unwrap();
    let stamp = pools.mover.store.buckets.scope("b").await.unwrap();
    let stray = Draft::record(OperationId(5), ObjectMeta::default().to_bytes());
    let key = RegisterKey::object(stamp.id, "stray");
    pools.mover.sets().first().write(stamp, key, VersionId::NULL, stray).await.unwrap();
    let proof = pools.mover.moves.prove_empty(0).await.unwrap();
    assert_eq!((proof.left, proof.left_keys), (1, vec!["b/stray".to_owned()]));
    let unaware = pools.gateway.store.list_buckets("", "", 10).await;
    assert!(matches!(unaware, Err(StoreError::Overloaded { .. })), "{unaware:?}");
    pools.gateway.adopt_layout(&pools.mover.membership.current_layout());
    assert_eq!(keys(&pools.gateway, 10).await, Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn a_move_keeps_its_rate() {
    let pools = Pools::new(4).await;
    fill(&pools.gateway, 100).await;
    pools.gateway.moves.set_rate(2_000).await.unwrap();
    pools.aim([0, 1]).await;
    let began = Instant::now();
    pools.mover.moves.round().await.unwrap();
    let seconds = began.elapsed().as_secs_f64();
    assert!((45.0..=55.0).contains(&seconds), "100,000 bytes took {seconds} s");
}

#[tokio::test(start_paused = true)]
async fn a_pause_closes_the_window_and_a_cancel_brings_everything_back() {
    let pools = Pools::new(4).await;
    let Pools { mover, gateway, .. } = &pools;
    let objects = fill(gateway, 60).await;
    gateway.moves.set_rate(1_000).await.unwrap();
    pools.aim([0, 1]).await;
    let pause = async {
        sleep(Duration::from_secs(17)).await;
        assert_eq!(gateway.moves.status().await.unwrap().active[0].bucket, "b");
        gateway.moves.set_paused(true).await.unwrap();
    };
    assert_eq!(tokio::join!(mover.moves.round(), pause).0, Ok(false));
    assert_eq!(mover.moves.round().await, Ok(false));
    let status = gateway.moves.status().await.unwrap();
    assert!(status.paused && !status.is_done() && status.active.is_empty(), "{status:?}");
    assert_eq!(pools.shards_on(4..8).await, 4 * 12, "one window has moved, and one was given up");
    check(gateway, &objects).await;

    gateway.moves.set_paused(false).await.unwrap();
    pools.move_to([1, 0]).await;
    assert_eq!(gateway.moves.status().await.unwrap().versions_moved, 12);
    assert_eq!(pools.shards_on(4..8).await, 0);
    check(gateway, &objects).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_to_a_full_set_waits_for_the_move() {
    let pools = Pools::new(4).await;
    let Pools { mover, gateway, cluster, .. } = &pools;
    pools.aim([0, 1]).await;
    gateway.read_layout().await.unwrap();
    cluster.nodes[..4].iter().for_each(|it| it.set_full(it.drives()[0], true));
    crate::space_worker::measure(&gateway.overview).await;
    let slow = put_object(gateway, "k", "late".into(), None).await;
    assert!(matches!(slow, Err(StoreError::Overloaded { .. })), "{slow:?}");
    let moving = async {
        sleep(Duration::from_secs(20)).await;
        finish(mover).await;
    };
    tokio::join!(put_object(gateway, "k", "in time".into(), None), moving).0.unwrap();
    assert_eq!(pools.set_of("k").await, 1);
}

#[tokio::test(start_paused = true)]
async fn nodes_move_buckets_and_heal_the_new_pool_by_themselves() {
    let pools = Pools::new(4).await;
    let objects = fill(&pools.gateway, 30).await;
    let knobs = Knobs { background: true, ..small_windows() };
    let start =
        |node: u16| pools.cluster.engine(Some(NodeIndex(node)), 9 + u64::from(node), knobs.clone());
    let nodes = [start(1), start(2)];
    down(&pools.cluster.nodes[7], true);
    pools.aim([0, 1]).await;
    for node in &nodes {
        node.read_layout().await.unwrap();
    }
    sleep(Duration::from_secs(30)).await;
    let status = pools.gateway.moves.status().await.unwrap();
    assert!(status.is_done() && status.versions_moved == 30, "{status:?}");
    check(&pools.gateway, &objects).await;

    // A drive that moves to an old node is healed by that node's workers.
    let from = &pools.cluster.nodes[4];
    let to = &pools.cluster.nodes[1];
    let drive = from.drives()[0];
    from.carry(drive, to);
    let places = BTreeMap::from([(drive, (NodeIndex(1), Arc::from("/mnt/drive2")))]);
    nodes[0].membership.locate_drives(places).await;
    down(&pools.cluster.nodes[7], false);
    sleep(Duration::from_secs(30)).await;
    assert_eq!(pools.shards_on(7..8).await, 30);
}
