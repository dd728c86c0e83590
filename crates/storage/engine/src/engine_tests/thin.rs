//! A version that a client has seen survives the loss of a drive (INV-QUORUM-3), and an interrupted
//! write does not make its key unreadable on full drives or hold up a rebuild.

use std::time::Duration;

use bytes::Bytes;
use holdfast_drive_api::{Accept, DriveRequest};
use holdfast_engine_api::{
    StoreError,
    api::{Conditions, EtagCondition, PutObject},
};
use holdfast_types::{
    Ballot, DriveId, Keyspace, OperationId, SetIndex, ShardIndex, VersionId, WriterId,
};
use tokio::time::timeout;

use super::{World, healing::is_whole, register};
use crate::{
    Knobs, ReplacedDriveData,
    body::hashed::hashed,
    set::{draft::Draft, staged::Staged},
    testing::{Cluster, body, bucket_stamp, pattern},
};

/// One size with inline shards, and one with streamed shards.
const SIZES: [usize; 2] = [100_000, 1 << 20];

#[derive(Clone, Copy, Debug)]
enum Observer {
    Get,
    List,
    Condition,
}

const OBSERVERS: [Observer; 3] = [Observer::Get, Observer::List, Observer::Condition];

/// Leaves the key `k` as if its writer had died after reaching the first `nodes` nodes.
pub(super) async fn interrupt_put(world: &World, bytes: &Bytes, nodes: usize) -> OperationId {
    world.put("twin", bytes).await.unwrap();
    let scope = bucket_stamp();
    let key = register("k");
    let set = world.engine.sets().of(&key);
    let twin = set.read(scope, &register("twin"), None).await.unwrap().unwrap().entry;
    let operation = world.engine.sets().draw_operation();
    let stream = hashed(Box::pin(futures::stream::iter([Ok(bytes.clone())])));
    let size = Some(bytes.len() as u64);
    let received = set.bodies.receive(scope, &key, operation, stream, size).await.unwrap();
    let draft = Draft::record(operation, twin.metadata).with_data(received.data);
    let route = set.drives.route(&key).unwrap();
    let staged = Staged::new(&set.bodies, scope, &route, draft).await.unwrap();
    let ballot = Ballot { writer: WriterId(1), ..twin.ballot };
    for slot in (0..set.drives.n().into()).filter(|slot| set.drives.slot(*slot).node.get() < nodes)
    {
        let shard = route.shard_of(slot);
        let accept = Accept {
            scope: set.drives.scope(scope),
            key: key.clone(),
            version: VersionId::NULL,
            entry: staged.entry(ballot).adopted_under(ballot),
            shard: ShardIndex(shard),
            source: staged.source(shard),
            guard: None,
        };
        let replies = set.drives.ask_slots(vec![(slot, DriveRequest::Accept(Box::new(accept)))]);
        replies.await.remove(0).1.unwrap();
    }
    world.settle().await;
    operation
}

async fn observe(world: &World, observer: Observer, bytes: &Bytes) {
    match observer {
        Observer::Get => assert!(world.get("k").await.unwrap() == *bytes),
        Observer::List => {
            let set = world.engine.sets().of(&register("k"));
            let page = set.scan(bucket_stamp(), Keyspace::Object, Bytes::new(), None, 10).await;
            assert_eq!(page.unwrap().entries[0].0, register("k"));
        }
        Observer::Condition => {
            let conditions =
                Conditions { if_none_match: Some(EtagCondition::Any), ..Conditions::default() };
            let put = PutObject { key: "k".into(), conditions, ..PutObject::default() };
            let put = world.engine.store.objects.put_under(bucket_stamp(), put, body("new")).await;
            assert!(matches!(put, Err(StoreError::PreconditionFailed { .. })), "{put:?}");
        }
    }
}

/// Regression: 12 of 16 drives had a version when a client read it, and one was then wiped.
#[tokio::test(start_paused = true)]
async fn a_version_that_was_seen_survives_the_loss_of_a_drive() {
    for size in SIZES {
        for observer in OBSERVERS {
            for is_node_down in [false, true] {
                let world = World::new(4, 4);
                let bytes = pattern(1, size);
                interrupt_put(&world, &bytes, 3).await;
                world.nodes[3].set_all_down(is_node_down);
                observe(&world, observer, &bytes).await;
                world.nodes[3].set_all_down(false);
                let (node, drive) = &world.drives()[0];
                node.set_down(*drive, true);
                world.settle().await;
                world.settle().await;
                let case = format!("{size} bytes, {observer:?}, {is_node_down}");
                assert!(world.get("k").await.expect(&case) == bytes, "{case}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_write_can_be_read_on_full_drives() {
    for size in SIZES {
        for observer in OBSERVERS {
            for (drives, reached, is_node_down) in [(4, 3, false), (4, 3, true), (1, 2, true)] {
                let world = World::new(4, drives);
                let bytes = pattern(1, size);
                interrupt_put(&world, &bytes, reached).await;
                for (node, drive) in world.drives() {
                    node.set_full(drive, true);
                }
                world.nodes[3].set_all_down(is_node_down);
                observe(&world, observer, &bytes).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_hung_node_delays_a_thin_version_only_until_it_counts_as_down() {
    for size in SIZES {
        for observer in OBSERVERS {
            let world = World::new(4, 4);
            let bytes = pattern(1, size);
            interrupt_put(&world, &bytes, 4).await;
            for (node, drive) in &world.drives()[12..] {
                node.set_delay(*drive, Duration::from_secs(3_600));
            }
            let observed = timeout(Duration::from_secs(4), observe(&world, observer, &bytes)).await;
            assert!(observed.is_ok(), "{size} bytes, {observer:?}");
        }
    }
}

/// Regression: with one of three nodes down, a delete got 503 because a concurrent write had
/// reached only two drives so far. That is too few to adopt it, and too many to ignore it.
#[tokio::test(start_paused = true)]
async fn a_condition_waits_for_a_writer_whose_entry_cannot_be_adopted() {
    let cluster = Cluster::new(3, 2);
    let engine = |seed| cluster.engine(None, seed, Knobs { background: false, ..Knobs::default() });
    let other = engine(2);
    let world = World { engine: engine(1), nodes: cluster.nodes.clone() };
    let bytes = pattern(1, 1_000);
    interrupt_put(&world, &bytes, 1).await;
    world.nodes[2].set_all_down(true);
    let finish = async {
        world.settle().await;
        super::put(&other, "k", &bytes).await.unwrap();
    };
    tokio::join!(observe(&world, Observer::Condition, &bytes), finish);
}

#[tokio::test(start_paused = true)]
async fn a_reader_writes_no_revision_that_only_some_drives_have_space_for() {
    let world = World::new(3, 4);
    let bytes = pattern(1, SIZES[0]);
    interrupt_put(&world, &bytes, 2).await;
    world.nodes[2].set_all_down(true);
    for (node, drive) in &world.drives()[..4] {
        node.set_full(*drive, true);
    }
    observe(&world, Observer::Get, &bytes).await;
}

/// INV-MEMBER-8. An overwrite had reached 10 of 16 drives when four others were lost. It could be
/// neither read nor ruled out, so the new drives never counted.
#[tokio::test(start_paused = true)]
async fn an_interrupted_write_does_not_hold_up_the_rebuild_of_several_drives() {
    const SET: SetIndex = SetIndex(0);
    for previous in [Some(pattern(1, SIZES[0])), Some(pattern(1, SIZES[1])), None] {
        let world = World::new(8, 2);
        if let Some(bytes) = &previous {
            world.put("k", bytes).await.unwrap();
        }
        interrupt_put(&world, &pattern(2, SIZES[0]), 5).await;
        let membership = &world.engine.membership;
        let fresh = [1, 2, 3, 4].map(|number| DriveId(0xf5e0 + number));
        for ((node, old), fresh) in world.drives()[12..].iter().zip(fresh) {
            node.wipe(*old, fresh);
            membership.assign_slot(SET, *old, fresh, ReplacedDriveData::Lost).await.unwrap();
            membership.admit_drive(SET, fresh).await.unwrap();
        }
        assert!(matches!(world.get("k").await, Err(StoreError::BelowQuorum { .. })));
        for drive in fresh {
            world.engine.rebuilds.rebuild_drive(SET, drive).await.unwrap();
        }
        world.settle().await;
        match previous {
            Some(bytes) => {
                assert!(is_whole(&world, "k").await && world.get("k").await.unwrap() == bytes);
            }
            None => assert!(matches!(world.get("k").await, Err(StoreError::NoSuchKey { .. }))),
        }
    }
}
