//! Writes beside a full drive of 4 x 4, and the failures that the set then reports to survive
//! (INV-QUORUM-4).

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_engine_api::api::{Conditions, EtagCondition, PutObject};
use holdfast_types::view::SetView;

use super::{World, register};
use crate::testing::{MemoryNode, body_from, bucket_stamp, pattern};

/// An inline body, one that stays in memory, and one that has to be read back from the drives.
const SIZES: [usize; 3] = [100_000, 3 << 20, (9 << 20) + 17];

fn set_full(node: &Arc<MemoryNode>, count: usize, is_full: bool) {
    node.drives()[..count].iter().for_each(|drive| node.set_full(*drive, is_full));
}

async fn view(world: &World) -> SetView {
    world.settle().await;
    world.engine.overview.cluster().await.sets.remove(0)
}

/// The numbers of drive failures and of node failures that reads survive.
async fn survived(world: &World) -> (Option<u32>, Option<u32>) {
    let set = view(world).await;
    (set.read_failures_left, set.read_node_failures_left)
}

/// Writes key `k`, while `count` drives of the first node fill after `offset` bytes.
async fn put_while_filling(world: &World, put: PutObject, bytes: &Bytes, at: (usize, usize)) {
    let (count, offset) = at;
    let node = world.nodes[0].clone();
    let fills = stream::once(async move { set_full(&node, count, true) });
    let chunks = |bytes: Bytes| {
        let chunks: Vec<_> = bytes.chunks(300_000).map(|it| Ok(bytes.slice_ref(it))).collect();
        stream::iter(chunks)
    };
    let head = chunks(bytes.slice(..offset)).chain(fills.filter_map(|()| async { None }));
    let body = body_from(head.chain(chunks(bytes.slice(offset..))));
    world.engine.store.objects.put_under(bucket_stamp(), put, body).await.unwrap();
}

/// Regression: beside a full drive, uploads got 15 of 16 shards and no extra parity, so the loss of
/// another node destroyed them. Here the writer does not even know yet that the drive is full.
#[tokio::test(start_paused = true)]
async fn a_write_beside_full_drives_survives_the_loss_of_a_node() {
    for size in SIZES {
        let bytes = pattern(1, size);
        for at in [(1, 0), (1, size / 2), (1, size), (4, 0)] {
            for if_none_match in [None, Some(EtagCondition::Any)] {
                let case = format!("{size} bytes, {at:?}, {if_none_match:?}");
                let world = World::new(4, 4);
                let conditions = Conditions { if_none_match, ..Conditions::default() };
                let put = PutObject { key: "k".into(), conditions, ..PutObject::default() };
                put_while_filling(&world, put, &bytes, at).await;
                assert_eq!(survived(&world).await, (Some(4), Some(1)), "{case}");
                world.nodes[3].set_all_down(true);
                assert!(world.get("k").await.expect(&case) == bytes, "{case}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn writes_get_the_usual_parity_again_once_the_drive_has_space() {
    let cluster = crate::testing::Cluster::new(4, 4);
    let engine = cluster.engine(None, 1, crate::Knobs::default());
    let set = engine.sets().of(&register("k"));
    for (is_full, width) in [(true, 11), (false, 12)] {
        set_full(&cluster.nodes[0], 1, is_full);
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(set.drives.width(1 << 20), width);
    }
}

/// A drive that misses a write unnoticed leaves a version with 15 shards, of which 12 are needed.
#[tokio::test(start_paused = true)]
async fn a_set_survives_no_more_than_a_version_that_waits_for_healing() {
    let world = World::new(4, 4);
    assert_eq!(survived(&world).await, (Some(4), Some(1)));
    let (node, drive) = world.drives()[0].clone();
    node.set_down(drive, true);
    world.put("k", &pattern(1, SIZES[0])).await.unwrap();
    node.set_down(drive, false);
    node.set_full(drive, true);
    world.settle().await;
    assert_eq!(survived(&world).await, (Some(3), Some(0)));
    let set = view(&world).await;
    assert_eq!((set.write_failures_left, set.write_node_failures_left), (Some(3), Some(0)));
    assert_eq!((set.redundancy.full_drives.len(), set.redundancy.is_estimate), (1, false));

    // These keys sort first, so the view no longer reads the repair record of the weak version.
    for number in 0..70 {
        world.put(&format!("a{number}"), &pattern(1, 10)).await.unwrap();
    }
    assert_eq!(survived(&world).await, (Some(3), Some(0)));
    assert!(view(&world).await.redundancy.is_estimate);

    node.set_full(drive, false);
    world.engine.workers.work_off(holdfast_types::NodeIndex(1)).await;
    assert_eq!(survived(&world).await, (Some(4), Some(1)));
    assert!(view(&world).await.redundancy.unhealed_drives.is_empty());
}
