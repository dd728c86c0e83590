//! Moves between pools with busy clients, dead movers, offline drives and unreadable objects.

use std::{cell::Cell, collections::BTreeMap, time::Duration};

use holdfast_engine_api::api::DeleteKey;
use holdfast_placement::PoolMap;
use holdfast_register::{
    Judgement,
    bucket::{KeyRange, Ownership},
};
use holdfast_types::{
    DriveId, EntryKind, NodeIndex, OperationId, SetIndex,
    seam::{Random, SeededRandom},
};
use tokio::time::{Instant, sleep, timeout};

use super::{
    moves::{Pools, check, fill, finish, keys, small_windows},
    multipart::{at, completion, create, part},
    *,
};
use crate::{multipart::assembly::request_digest, testing::Fuse};

/// Gives every drive another latency, so that requests and the mover's steps interleave.
pub(super) fn slow_down(pools: &Pools, seed: u64) {
    let random = SeededRandom::new(seed);
    for node in &pools.cluster.nodes {
        node.set_delay(node.drives()[0], Duration::from_millis(1 + random.next_u64() % 6));
    }
}

pub(super) async fn delete(engine: &Engine, key: &str) -> Result<(), StoreError> {
    let key = DeleteKey { key: key.to_owned().into(), ..DeleteKey::default() };
    engine.store.delete_object("b", key).await.map(drop)
}

async fn value(engine: &Engine, key: &str) -> Option<Bytes> {
    match exists(engine, key).await {
        true => Some(read_whole(engine, key).await.into()),
        false => None,
    }
}

async fn exists(engine: &Engine, key: &str) -> bool {
    let bucket = "b".to_owned();
    let key = key.to_owned().into();
    match engine.store.head_object(GetObject { bucket, key, ..GetObject::default() }).await {
        Err(StoreError::NoSuchKey { .. }) => false,
        found => found.map(|_| true).unwrap(),
    }
}

/// Writes, deletes and reads its own key until `is_over`, and returns the key's last value.
pub(super) async fn client(
    pools: &Pools,
    key: &str,
    seed: u64,
    is_over: &Cell<bool>,
) -> Option<Bytes> {
    let writer = pools.cluster.engine(None, 1_000 + seed, quiet());
    let random = SeededRandom::new(seed);
    let mut last = None;
    while !is_over.get() {
        let draw = random.next_u64();
        let next = (!draw.is_multiple_of(3)).then(|| pattern(draw, 100));
        loop {
            let outcome = match &next {
                Some(bytes) => put_object(&writer, key, bytes.clone(), None).await.map(drop),
                None => delete(&writer, key).await,
            };
            match outcome {
                Err(StoreError::Unknown { .. }) => {}
                outcome => break outcome.unwrap(),
            }
        }
        sleep(Duration::from_millis(draw % 40)).await;
        assert_eq!(value(&pools.gateway, key).await, next, "{key}");
        last = next;
    }
    last
}

#[tokio::test(start_paused = true)]
pub(super) async fn clients_read_their_writes_and_lists_are_complete_during_moves() {
    for seed in 1..=3 {
        let pools = Pools::new(6).await;
        let mut objects = fill(&pools.gateway, 24).await;
        slow_down(&pools, seed);
        let is_over = Cell::new(false);
        let busy = ["d0/busy", "d2/busy", "d3/busy", "d4/busy"];
        let clients = (10 * seed..).zip(busy).map(|(at, key)| client(&pools, key, at, &is_over));
        let lister = async {
            while !is_over.get() {
                let mut listed = keys(&pools.gateway, 1_000).await;
                listed.retain(|key| !key.ends_with("busy"));
                assert!(listed.iter().eq(objects.keys()), "{listed:?}");
            }
        };
        let moves = async {
            for weights in [[1, 1], [0, 1], [1, 0]] {
                pools.move_to(weights).await;
            }
            pools.mover.moves.move_registry(SetIndex(1)).await.unwrap();
            is_over.set(true);
        };
        let (last, (), ()) = tokio::join!(futures::future::join_all(clients), lister, moves);
        let last = busy.into_iter().zip(last);
        objects.extend(last.filter_map(|(key, bytes)| Some((key.to_owned(), bytes?))));
        check(&pools.gateway, &objects).await;
    }
}

/// Each mover lives a little longer than the one before, so they die at every step.
#[tokio::test(start_paused = true)]
async fn movers_that_die_at_any_step_lose_nothing() {
    let pools = Pools::new(6).await;
    let mut objects = fill(&pools.gateway, 8).await;
    slow_down(&pools, 1);
    pools.aim([0, 1]).await;
    for millis in (5..).step_by(9) {
        let mover = pools.cluster.engine(Some(NodeIndex(1)), 100 + millis, small_windows());
        mover.read_layout().await.unwrap();
        if timeout(Duration::from_millis(millis), mover.moves.round()).await == Ok(Ok(true)) {
            assert!(millis > 100, "many movers have died");
            break;
        }
        let (gone, _) = objects.pop_first().unwrap();
        delete(&pools.gateway, &gone).await.unwrap();
        let key = format!("e{millis:05}");
        let bytes = pattern(millis, 500);
        put_object(&pools.gateway, &key, bytes.clone(), None).await.unwrap();
        objects.insert(key, bytes);
        check(&pools.gateway, &objects).await;
    }
    for millis in (5..).step_by(9) {
        let mover = pools.cluster.engine(Some(NodeIndex(1)), 10_000 + millis, small_windows());
        mover.adopt_layout(&pools.mover.membership.current_layout());
        let moving = mover.moves.move_registry(SetIndex(1));
        if let Ok(outcome) = timeout(Duration::from_millis(millis), moving).await {
            outcome.unwrap();
            break;
        }
        let name = format!("bucket-{}", millis % 2);
        pools.gateway.store.buckets.create(&name, "").await.unwrap();
        pools.gateway.store.delete_bucket(&name).await.unwrap();
    }
    check(&pools.gateway, &objects).await;
    assert_eq!(pools.mover.store.list_buckets("", "", 9).await.unwrap().buckets.len(), 1);
    assert_eq!(pools.mover.moves.prove_empty(0).await.unwrap().left_keys, Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn a_waiting_request_ends_the_freeze_of_a_dead_mover() {
    let pools = Pools::new(4).await;
    let objects = fill(&pools.gateway, 10).await;
    pools.aim([0, 1]).await;
    let buckets = &pools.mover.store.buckets;
    let range = KeyRange { start: "d1".into(), end: Some("d2".into()) };
    let window = Ownership::uniform(1).opened(range, 2, OperationId(1)).unwrap().frozen().unwrap();
    buckets.change_ownership("b", buckets.scope("b").await.unwrap(), &window).await.unwrap();
    buckets.install_stamp(buckets.scope("b").await.unwrap()).await.unwrap();
    for (key, seconds) in [("d0/000", 0), ("d1/001", 2), ("d1/006", 0)] {
        let began = Instant::now();
        assert!(read_whole(&pools.gateway, key).await == objects[key]);
        assert_eq!(began.elapsed().as_secs(), seconds, "{key}");
    }
    finish(&pools.mover).await;
    check(&pools.gateway, &objects).await;
}

/// The copy's only holder is offline while the object is deleted and the key is handed over.
#[tokio::test(start_paused = true)]
async fn half_a_copy_does_not_bring_a_deleted_object_back() {
    let pools = Pools::new(4).await;
    let Pools { mover, gateway, cluster, .. } = &pools;
    put_object(gateway, "k", Bytes::new(), None).await.unwrap();
    pools.aim([0, 1]).await;
    let key = RegisterKey::object(gateway.store.buckets.scope("b").await.unwrap().id, "k");
    let holds = |node: &MemoryNode| {
        node.with_drive(node.drives()[0], |drive| !drive.state(&key).registers.is_empty())
    };
    // Three drives reply to the window stamp and the Prepare, and two of them a scan, but none the
    // Accept.
    for answers in 1.. {
        cluster.nodes[5..].iter().for_each(|it| it.set_fuse(Some(Fuse::new(answers, 0, false))));
        let dying = cluster.engine(Some(NodeIndex(0)), 50 + answers as u64, small_windows());
        dying.read_layout().await.unwrap();
        let _ = timeout(Duration::from_millis(500), dying.moves.round()).await;
        if holds(&cluster.nodes[4]) {
            break;
        }
    }
    cluster.nodes[5..].iter().for_each(|node| node.set_fuse(None));
    let holders = cluster.nodes[4..].iter().filter(|node| holds(node)).count();
    assert!(holders < 3, "the copy was not chosen");
    down(&cluster.nodes[4], true);
    delete(gateway, "k").await.unwrap();
    sleep(Knobs::default().tombstone_age * 2).await;
    mover.workers.work_off(NodeIndex(0)).await;
    assert!(holds(&cluster.nodes[0]), "the tombstone is not purged in the window");

    finish(mover).await;
    down(&cluster.nodes[4], false);
    for offline in 5..8 {
        down(&cluster.nodes[offline], true);
        assert!(!exists(&cluster.engine(Some(NodeIndex(0)), 70, quiet()), "k").await);
        down(&cluster.nodes[offline], false);
    }
    sleep(Knobs::default().tombstone_age * 2).await;
    mover.workers.work_off(NodeIndex(0)).await;
    assert!(!holds(&cluster.nodes[0]), "it is purged afterwards");
}

/// A read could otherwise complete the write in the old set, whose pool would then never be empty.
#[tokio::test(start_paused = true)]
async fn a_move_deletes_a_failed_write_that_only_one_drive_holds() {
    for holder in 0..4 {
        let pools = Pools::new(4).await;
        let Pools { mover, gateway, cluster, .. } = &pools;
        let objects = fill(gateway, 3).await;
        let stamp = gateway.store.buckets.scope("b").await.unwrap();
        let key = RegisterKey::object(stamp.id, "failed");
        let others = || (0..4).filter(|at| *at != holder).map(|at| &cluster.nodes[at]);
        others().for_each(|node| down(node, true));
        put_object(gateway, "failed", Bytes::new(), None).await.unwrap_err();
        others().for_each(|node| down(node, false));
        pools.move_to([0, 1]).await;

        let stamp = mover.store.buckets.newest("b").await.unwrap().stamp;
        let left = mover
            .sets()
            .first()
            .evaluate_version_on_all_drives(stamp, &key, VersionId::NULL)
            .await
            .unwrap();
        let Judgement::Found(left) = left else { panic!("drive {holder}: {left:?}") };
        assert_eq!(left.entry.kind, EntryKind::Tombstone);
        check(mover, &objects).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_goes_on_with_a_dead_drive_in_each_set_and_reports_a_lost_quorum() {
    let pools = Pools::new(6).await;
    let objects = fill(&pools.gateway, 20).await;
    for node in [3, 4, 5, 6] {
        down(&pools.cluster.nodes[node], true);
    }
    pools.aim([0, 1]).await;
    assert_eq!(pools.mover.moves.round().await, Ok(false));
    let blockers = pools.gateway.moves.status().await.unwrap().blockers;
    assert!(blockers[0].cause.contains("node6:9000/mnt/drive1"), "{blockers:?}");
    check(&pools.gateway, &objects).await;
    for node in [5, 6] {
        down(&pools.cluster.nodes[node], false);
    }
    finish(&pools.mover).await;
    assert_eq!(pools.gateway.moves.status().await.unwrap().blockers, []);
    check(&pools.gateway, &objects).await;
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_object_stays_behind_until_its_loss_is_accepted() {
    let pools = Pools::new(4).await;
    let Pools { mover, gateway, cluster, .. } = &pools;
    let objects = fill(gateway, 10).await;
    put_object(gateway, "d2/rotten", pattern(1, 600_000), None).await.unwrap();
    let stamp = gateway.store.buckets.scope("b").await.unwrap();
    let key = RegisterKey::object(stamp.id, "d2/rotten");
    let entry = gateway.sets().first().read(stamp, &key, None).await.unwrap().unwrap().entry;
    sleep(Duration::from_secs(1)).await;
    for node in &cluster.nodes[..3] {
        assert!(node.rot(node.drives()[0], entry.operation));
    }
    pools.aim([0, 1]).await;
    for _ in 0..2 {
        assert_eq!(mover.moves.round().await, Ok(false));
        sleep(Duration::from_secs(30)).await;
    }
    let status = mover.moves.status().await.unwrap();
    assert!(status.blockers.iter().map(|it| &it.key).eq(["d2/rotten"]), "{status:?}");
    assert_eq!([pools.set_of("d2/rotten").await, pools.set_of("d4/009").await], [0, 1]);
    assert!(exists(gateway, "d2/rotten").await);
    mover.moves.accept_loss().await.unwrap();
    finish(mover).await;
    check(gateway, &objects).await;
}

#[tokio::test(start_paused = true)]
async fn a_completion_that_its_gateway_left_half_done_is_settled_before_the_move() {
    let pools = Pools::new(4).await;
    let engine = &pools.gateway;
    let upload = create(engine, "k").await;
    let parts = vec![part(engine, &upload, 1, pattern(1, 100)).await.unwrap()];
    let request = request_digest(&parts);
    let complete = completion(&upload, parts);
    let at = at(engine, &upload).await;
    engine.store.uploads.freeze_for_tests(&at, OperationId(9), &request, Some(&complete)).await;
    pools.move_to([0, 1]).await;
    let began = Instant::now();
    engine.store.complete_upload(complete).await.unwrap();
    assert_eq!(began.elapsed().as_secs(), 0);
    assert!(read_whole(engine, "k").await == pattern(1, 100));
}

#[tokio::test(start_paused = true)]
async fn copies_in_an_open_window_neither_are_listed_nor_keep_their_bucket() {
    let pools = Pools::new(4).await;
    let Pools { mover, gateway, .. } = &pools;
    let objects = fill(gateway, 20).await;
    gateway.moves.set_rate(1_000).await.unwrap();
    pools.aim([0, 1]).await;
    assert!(timeout(Duration::from_secs(16), mover.moves.round()).await.is_err());
    assert!(pools.shards_on(4..8).await > 4 * 12, "the second window has copies");
    for key in objects.keys() {
        delete(gateway, key).await.unwrap();
    }
    check(gateway, &BTreeMap::new()).await;
    gateway.store.delete_bucket("b").await.unwrap();
    finish(mover).await;
    assert_eq!(pools.shards_on(0..8).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_copy_ranks_below_later_writes_even_if_its_order_is_ahead_of_the_clock() {
    let pools = Pools::new(4).await;
    let engine = &pools.gateway;
    versions::set_versioning(engine, "Enabled").await.unwrap();
    // The key's next ballots are above this tombstone's, which is five seconds ahead.
    let stamp = engine.store.buckets.scope("b").await.unwrap();
    let ahead = holdfast_types::HybridTime::from_micros(engine.sets().now_micros() + 5_000_000);
    let original = crate::set::draft::Original { ballot_time: ahead, order: None };
    let key = RegisterKey::object(stamp.id, "k");
    let tombstone = Draft::tombstone(OperationId(3));
    let set = engine.sets().first();
    set.write_copy(stamp, (&key, VersionId::NULL), tombstone, original).await.unwrap();
    let first = versions::put(engine, "first").await;
    pools.aim([0, 1]).await;
    pools.mover.moves.round().await.unwrap();
    let second = versions::put(&pools.cluster.engine(None, 7, quiet()), "second").await;
    assert_eq!(versions::listed(engine).await, [second, first]);
}

#[tokio::test(start_paused = true)]
async fn a_drive_is_replaced_after_the_registry_has_moved_there_and_back() {
    let pools = Pools::new(4).await;
    let Pools { mover, gateway, cluster, .. } = &pools;
    let objects = fill(gateway, 5).await;
    pools.move_to([1, 1]).await;
    for set in [1, 0] {
        mover.moves.move_registry(SetIndex(set)).await.unwrap();
    }
    let (old, fresh) = (cluster.nodes[2].drives()[0], DriveId(0xf5e5));
    cluster.nodes[2].wipe(old, fresh);
    mover.membership.replace_drive(SetIndex(0), old, fresh).await.unwrap();
    mover.membership.admit_drive(SetIndex(0), fresh).await.unwrap();
    mover.rebuilds.rebuild_drive(SetIndex(0), fresh).await.unwrap();
    let has_record = |drive: &mut crate::testing::MemoryDrive| {
        !drive.state(&RegisterKey::bucket("b")).registers.is_empty()
    };
    assert!(cluster.nodes[2].with_drive(fresh, has_record));
    check(&cluster.engine(None, 8, quiet()), &objects).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_appends_faster_than_the_rate_limit_does_not_keep_the_move_from_ending() {
    let pools = Pools::new(4).await;
    let Pools { mover, gateway, .. } = &pools;
    let mut objects = fill(gateway, 30).await;
    gateway.moves.set_rate(1_000).await.unwrap();
    pools.aim([0, 1]).await;
    let is_over = Cell::new(false);
    let appender = async {
        for at in (0..2_000).take_while(|_| !is_over.get()) {
            let key = format!("d1/log/{at:04}");
            let bytes = pattern(at, 1_000);
            put_object(gateway, &key, bytes.clone(), None).await.unwrap();
            objects.insert(key, bytes);
            sleep(Duration::from_millis(330)).await;
        }
        assert!(is_over.get(), "the mover is still behind the client");
    };
    let moving = async {
        finish(mover).await;
        is_over.set(true);
    };
    tokio::join!(appender, moving);
    assert!(keys(gateway, 1_000).await.iter().eq(objects.keys()));
}

/// Rebuilds were once scheduled only for the sets that were in service when a node started.
#[tokio::test(start_paused = true)]
async fn a_replaced_drive_is_rebuilt_in_a_pool_that_was_added_later() {
    let pools = Pools::new(4).await;
    let Pools { mover, gateway, cluster, .. } = &pools;
    fill(gateway, 5).await;
    let node = cluster.engine(Some(NodeIndex(1)), 9, Knobs::default());
    pools.move_to([0, 1]).await;
    node.read_layout().await.unwrap();
    let old = cluster.nodes[4].drives()[0];
    let fresh = DriveId(0xf5e5);
    cluster.nodes[4].wipe(old, fresh);
    mover.membership.replace_drive(SetIndex(1), old, fresh).await.unwrap();
    mover.membership.admit_drive(SetIndex(1), fresh).await.unwrap();
    node.membership.hear().await;
    // Only the first pool's nodes can be started before the layout has the second pool.
    cluster.nodes[4].carry(fresh, &cluster.nodes[1]);
    let places = BTreeMap::from([(fresh, (NodeIndex(1), Arc::from("/mnt/drive2")))]);
    node.membership.locate_drives(places).await;
    sleep(Duration::from_secs(120)).await;
    let rebuilds = node.rebuilds.views();
    assert!(rebuilds.iter().any(|it| it.set == 1 && it.phase == "done"), "{rebuilds:?}");
}

#[tokio::test(start_paused = true)]
async fn the_registry_does_not_move_to_a_pool_that_is_being_decommissioned() {
    let pools = Pools::new(4).await;
    pools.move_to([1, 1]).await;
    let goal = PoolMap { retiring: vec![1], ..PoolMap::new(vec![1, 0]) };
    pools.mover.change_layout(&|now| Ok(now.with_goal(goal.clone()).unwrap())).await.unwrap();
    let refused = pools.gateway.moves.move_registry(SetIndex(1)).await;
    assert!(matches!(refused, Err(StoreError::InvalidArgument { .. })), "{refused:?}");
}
