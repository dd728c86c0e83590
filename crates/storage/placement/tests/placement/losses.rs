//! Lost sets, cancelled decommissions, and volumes that leave hosts out.

use std::collections::BTreeSet;

use holdfast_placement::{
    Layout, MapId, NamedVolumes, PlanError, PoolChange, PoolSpace, PoolSpec, PoolState,
    parse_volumes, volume_warnings,
};
use holdfast_types::{BucketId, ClusterId, SetIndex, seam::SeededRandom};

/// Set 0, sets 1 to 3, and set 4.
const POOLS: [&str; 3] =
    ["http://a{1...4}/d{1...4}", "http://b{1...4}/d{1...12}", "http://c{1...4}/d{1...4}"];

fn specs(arguments: &[&str]) -> Vec<PoolSpec> {
    let arguments: Vec<_> = arguments.iter().map(|text| (*text).to_owned()).collect();
    parse_volumes(&arguments).expect("valid")
}

fn formatted() -> Layout {
    Layout::plan(ClusterId(5), &specs(&POOLS), "", &SeededRandom::new(1)).expect("it fits")
}

fn changed(layout: &Layout, change: &PoolChange) -> Result<Layout, PlanError> {
    let space = PoolSpace { usable_bytes: 1 << 40, ..PoolSpace::default() };
    Ok(layout.with_goal(change.plan(layout, &[space; 3])?.map).expect("a valid goal"))
}

fn draining(pools: &[usize]) -> Layout {
    let drain = |layout, pool: &usize| changed(&layout, &PoolChange::Decommission(*pool));
    pools.iter().try_fold(formatted(), drain).expect("a pool is left")
}

fn placed(layout: &Layout, map: MapId) -> Vec<SetIndex> {
    let set = |key: u32| layout.set_for_name(map, BucketId(1), &key.to_be_bytes());
    (0..1_000).map(|key| set(key).expect("a known map")).collect()
}

/// INV-LOSS-1, in every map, for losses that follow each other.
#[test]
fn only_the_keys_of_a_lost_set_get_another_set() {
    for order in [[2, 4, 1, 3], [4, 3, 2, 1], [1, 2, 3, 4]] {
        let mut layout = draining(&[0]);
        for lost in order.map(SetIndex) {
            let pending = layout.with_loss(&[lost]).expect("not the registry's set");
            let next = pending.with_losses_redirected();
            for map in (1..=layout.goal().0).map(MapId) {
                let before = placed(&layout, map);
                let after = placed(&next, map);
                assert_eq!(placed(&pending, map), before);
                assert!(before.iter().zip(&after).all(|(old, new)| (old == new) == (*old != lost)));
                let used: BTreeSet<_> = after.into_iter().collect();
                assert!(!used.iter().any(|set| next.is_lost(*set)));
                assert_eq!(next.sets_in(map), Some(used.into_iter().collect()));
            }
            assert_eq!(Layout::from_bytes(&next.to_bytes()).as_ref(), Ok(&next));
            layout = next;
        }
        assert_eq!(layout.pools[1].state, PoolState::Retired);
        assert!(layout.goal_map().retiring.is_empty(), "pool 0 has no target left");
    }
}

#[test]
fn a_loss_is_checked_and_cannot_be_cancelled() {
    let layout = formatted().with_loss(&[SetIndex(2)]).expect("valid");
    for wrong in [&[SetIndex(0)][..], &[SetIndex(2)], &[SetIndex(3), SetIndex(4)]] {
        assert!(layout.with_loss(wrong).is_err(), "{wrong:?}");
    }
    assert_eq!(changed(&layout, &PoolChange::Cancel), Err(PlanError::NothingToCancel));
    assert_eq!(NamedVolumes::compare(&specs(&POOLS), &layout), NamedVolumes::default());
    assert!((layout.share_of_sets(MapId::FIRST, &[SetIndex(2)]) - 0.2).abs() < 0.02);
}

#[test]
fn a_pool_is_still_added_after_another_is_lost() {
    let spec = &specs(&["http://e{1...4}/d"])[0];
    let joining = formatted().with_pool(spec, &SeededRandom::new(77)).expect("it fits");
    let layout = joining.with_loss(&[SetIndex(4)]).expect("valid");
    assert_eq!(layout.with_joined(3).adding(), Some(3));
}

#[test]
fn keeping_one_draining_pool_leaves_the_other_draining() {
    let layout = changed(&draining(&[1, 2]), &PoolChange::Keep(1)).expect("it is draining");
    assert_eq!(layout.goal_map().weights, [16, 48, 0]);
    assert_eq!(layout.goal_map().retiring, [2]);
    assert_eq!(changed(&layout, &PoolChange::Keep(1)), Err(PlanError::NothingToCancel));
    let layout = changed(&layout, &PoolChange::Keep(2)).expect("it is draining");
    assert_eq!(layout.goal_map().weights, [16, 48, 16]);
}

#[test]
fn volumes_that_leave_out_a_host_of_a_pool_get_a_warning() {
    let warnings = |volumes: &[&str]| volume_warnings(&specs(volumes), &formatted()).concat();
    assert_eq!(warnings(&POOLS), "");
    assert_eq!(warnings(&POOLS[..1]), "", "a pool is added without a restart of the old nodes");
    for volumes in ["http://a{1...3}/d{1...4}", "http://a{0...3}/d{1...4}"] {
        let expected = "3 of the 4 hosts of pool 0, and leave out http://a4:9000";
        assert!(warnings(&[volumes]).contains(expected), "{volumes}");
    }
}
