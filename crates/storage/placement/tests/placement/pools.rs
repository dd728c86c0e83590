//! A cluster that grows and shrinks: maps, plans, addresses, and volumes compared with the layout.

use holdfast_placement::{
    Layout, MapId, NamedVolumes, PlacementError, PlanError, PoolChange, PoolMap, PoolSpace,
    PoolSpec, PoolState, needs_rebalance, parse_volumes,
};
use holdfast_types::{BucketId, ClusterId, NodeIndex, RegisterKey, SetIndex, seam::SeededRandom};

const OLD: &str = "http://old{1...4}/d{1...4}";
const NEW: &str = "http://new{1...4}/d{1...4}";
const GIB: u64 = 1 << 30;

fn specs(arguments: &[&str]) -> Vec<PoolSpec> {
    let arguments: Vec<_> = arguments.iter().map(|text| (*text).to_owned()).collect();
    parse_volumes(&arguments).expect("valid")
}

fn formatted(arguments: &[&str]) -> Layout {
    Layout::plan(ClusterId(5), &specs(arguments), "http://me:1", &SeededRandom::new(1))
        .expect("it fits")
}

fn joined(layout: &Layout, argument: &str) -> Layout {
    let random = SeededRandom::new(100 + u64::from(layout.generation));
    let joining = layout.with_pool(&specs(&[argument])[0], &random).expect("it fits");
    joining.with_joined(layout.pools.len())
}

/// Used and usable GiB of each pool.
fn spaces(pools: &[(u64, u64)]) -> Vec<PoolSpace> {
    let space = |&(used, usable): &(u64, u64)| PoolSpace {
        usable_bytes: usable * GIB,
        used_bytes: used * GIB,
        fullest_percent: (100 * used).checked_div(usable).unwrap_or_default(),
        ..PoolSpace::default()
    };
    pools.iter().map(space).collect()
}

fn change(
    layout: &Layout,
    change: &PoolChange,
    pools: &[(u64, u64)],
    force: bool,
) -> Result<Layout, PlanError> {
    let spaces = spaces(pools);
    let plan = change.plan(layout, &spaces)?;
    plan.check(layout, &spaces, force)?;
    Ok(layout.with_goal(plan.map).expect("a plan is a valid goal"))
}

/// Two equal pools, of which the first is being emptied.
fn draining() -> Layout {
    let layout = formatted(&[OLD, NEW]);
    change(&layout, &PoolChange::Decommission(0), &[(10, 100); 2], false).expect("it fits")
}

fn retired() -> Layout {
    draining().with_registry(SetIndex(1)).with_retired(0).expect("it has no weight")
}

/// The old weights are numbers of drives, as in the first release, and do not match the sizes.
#[test]
fn added_pool_takes_its_share_and_nothing_else_moves() {
    let layout = joined(&formatted(&[OLD, "http://mid{1...4}/d{1...8}"]), NEW);
    let sizes = [(30, 100), (60, 100), (0, 50)];
    assert_eq!(layout.adding(), Some(2));
    let layout = change(&layout, &PoolChange::Add(2), &sizes, false).expect("it fits");
    assert_eq!(layout.adding(), None);
    let planned = layout.goal_map().planned_bytes;
    assert!(planned.abs_diff(18 * GIB) < GIB / 100, "a fifth of 90 GiB, not {planned} bytes");
    let mut moved = 0;
    for n in 0..20_000_u32 {
        let set = |map| layout.set_for_name(map, BucketId(1), &n.to_be_bytes()).expect("known");
        if set(MapId::FIRST) != set(layout.goal()) {
            assert_eq!(layout.pool_of(set(layout.goal())), Some(2));
            moved += 1;
        }
    }
    assert!((3_800..=4_200).contains(&moved), "a fifth within 5%, not {moved}");
}

#[test]
fn version_3_is_written_only_when_needed_and_round_trips() {
    let version = |layout: &Layout| {
        assert_eq!(Layout::from_bytes(&layout.to_bytes()).as_ref(), Ok(layout));
        let document: serde_json::Value = serde_json::from_slice(&layout.to_bytes()).expect("JSON");
        document["version"].as_u64()
    };
    let first = formatted(&[OLD]);
    assert_eq!(version(&first), Some(2));
    let moved = first.with_address(NodeIndex(0), "http://other:1").expect("unused");
    for layout in [joined(&first, NEW), draining(), retired(), moved] {
        assert_eq!(version(&layout), Some(3));
    }
    let release = include_bytes!("layout-v2.json");
    assert_eq!(Layout::from_bytes(release).expect("valid").to_bytes(), release);
}

#[test]
fn unknown_maps_place_nothing_and_documents_follow_the_registry() {
    let layout = retired();
    let key = RegisterKey::object(BucketId(1), &b"key"[..]);
    for unknown in [MapId(0), MapId(3)] {
        assert_eq!(layout.set_in(unknown, &key), Ok(None));
        assert_eq!(layout.sets_in(unknown), None);
    }
    assert_eq!(layout.sets_in(layout.goal()), Some(vec![SetIndex(1)]));
    assert_eq!(layout.set_of(&RegisterKey::document("layout")).expect("valid").index, SetIndex(1));
    assert_eq!(layout.active_sets().count(), 1);
}

#[test]
fn contradicting_changes_are_refused() {
    assert!(draining().with_retired(0).is_err(), "it stores the registry");
    assert!(draining().with_retired(1).is_err(), "it has a weight");
    for weights in [vec![1, 1], vec![0, 0], vec![0, 1, 1]] {
        assert!(retired().with_goal(PoolMap::new(weights)).is_err());
    }
    let again = draining().with_pool(&specs(&[OLD])[0], &SeededRandom::new(9));
    assert!(matches!(again, Err(PlacementError::AlreadyMember { pool: 0, .. })));
    let reused = joined(&retired(), OLD);
    assert_eq!((reused.nodes.len(), reused.pools[2].state), (8, PoolState::Active));
    assert_eq!(reused.pool_at(&specs(&[OLD])[0].endpoints[0]), Some(2));
}

#[test]
fn plans_that_do_not_fit_are_refused() {
    let two = formatted(&[OLD, NEW]);
    let empty =
        |sizes: [(u64, u64); 2], force| change(&two, &PoolChange::Decommission(0), &sizes, force);
    assert!(empty([(45, 100); 2], false).is_ok());
    assert_eq!(empty([(48, 100); 2], false), Err(PlanError::TooFull { pool: 1, percent: 96 }));
    assert!(empty([(48, 100); 2], true).is_ok());
    assert_eq!(empty([(60, 100); 2], true), Err(PlanError::TooFull { pool: 1, percent: 120 }));
    assert_eq!(empty([(0, 0), (1, 100)], true), Err(PlanError::UnknownSize(0)));
    for (asked, refusal) in [
        (PoolChange::Decommission(1), PlanError::NoPoolLeft),
        (PoolChange::Decommission(0), PlanError::Retiring(0)),
        (PoolChange::Decommission(2), PlanError::NoSuchPool(2)),
        (PoolChange::Weights(vec![(1, u64::MAX)]), PlanError::WeightTooLarge(1)),
    ] {
        assert_eq!(change(&draining(), &asked, &[(1, 100); 2], true), Err(refusal));
    }
}

#[test]
fn full_cluster_takes_a_pool_but_a_weaker_one_needs_force() {
    let add = |argument, force| {
        let layout = joined(&formatted(&[OLD]), argument);
        change(&layout, &PoolChange::Add(1), &[(100, 100), (0, 100)], force).map(drop)
    };
    assert_eq!(add(NEW, false), Ok(()));
    let narrow = "http://new{1...4}/d";
    assert_eq!(
        add(narrow, false),
        Err(PlanError::Weaker { command: "add", what: "drives", new: 2, now: 4 })
    );
    let one_host = "http://new/d{1...16}";
    assert_eq!(
        add(one_host, false),
        Err(PlanError::Weaker { command: "add", what: "nodes", new: 0, now: 1 })
    );
    assert_eq!(add(one_host, true), Ok(()));
}

#[test]
fn a_plan_warns_when_it_empties_the_safest_pool() {
    let layout = formatted(&[OLD, "http://new/d{1...16}"]);
    let space = PoolSpace { usable_bytes: 1 << 30, ..PoolSpace::default() };
    let warning = |pool| {
        let plan = PoolChange::Decommission(pool).plan(&layout, &[space; 2]);
        plan.expect("a pool is left").warning(&layout)
    };
    let expected = "fewer nodes may fail in the pools that remain (0 instead of 1)";
    assert_eq!([warning(0), warning(1)], [Some(expected.to_owned()), None]);
}

#[test]
fn cancel_restores_the_weights_once() {
    let cancel = |layout: &Layout| change(layout, &PoolChange::Cancel, &[(5, 100); 2], false);
    let restored = cancel(&draining()).expect("in progress");
    assert_eq!(restored.weights(MapId(3)), restored.weights(MapId::FIRST));
    assert!(restored.goal_map().retiring.is_empty());
    for layout in [restored, retired(), formatted(&[OLD, NEW])] {
        assert_eq!(cancel(&layout), Err(PlanError::NothingToCancel));
    }
}

#[test]
fn automatic_rebalance_needs_a_full_set_and_weights_that_help() {
    let layout = formatted(&[OLD, NEW]);
    let uneven = [(86, 100), (86, 600)];
    assert!(needs_rebalance(&layout, &spaces(&uneven)));
    assert!(!needs_rebalance(&layout, &spaces(&[(84, 100), (84, 600)])));
    assert!(!needs_rebalance(&layout, &spaces(&[(90, 100), (20, 100)])), "the weights are right");
    let balanced = change(&layout, &PoolChange::Rebalance, &uneven, false).expect("it fits");
    assert_eq!(balanced.goal_map().weights, [100 << 10, 600 << 10]);
    assert!(!needs_rebalance(&balanced, &spaces(&uneven)));
    for manual in [PoolChange::Weights(vec![(0, 1), (1, 1)]), PoolChange::Cancel] {
        let layout = change(&balanced, &manual, &uneven, false).expect("it fits");
        assert!(!needs_rebalance(&layout, &spaces(&uneven)), "{manual:?}");
    }
}

#[test]
fn addresses_merge_across_generations() {
    let first = formatted(&[OLD]);
    let moved = first.with_address(NodeIndex(1), "http://renamed:1").expect("unused");
    let grown = joined(&first, NEW);
    let merged = moved.clone().merged(&grown);
    assert_eq!(merged, grown.clone().merged(&moved));
    assert_eq!((merged.node("http://renamed:1"), merged.pools.len()), (Some(NodeIndex(1)), 2));
    assert!(first.with_address(NodeIndex(1), "http://old1:9000").is_err());
    let clash = first.with_address(NodeIndex(1), "http://new1:9000").expect("unused so far");
    assert_eq!(grown.clone().merged(&clash), grown);
}

#[test]
fn volumes_are_matched_by_directory() {
    let compare =
        |volumes: &[&str], layout: &Layout| NamedVolumes::compare(&specs(volumes), layout);
    let one = formatted(&[OLD]);
    assert_eq!(compare(&[OLD], &one), NamedVolumes::default());
    assert_eq!(compare(&["http://old{1...4}/e{1...4}"], &one), NamedVolumes::default());
    assert_eq!(compare(&[NEW, OLD], &one).new_pools, specs(&[NEW]));
    let wider = compare(&["http://old{1...4}/d{1...8}"], &one);
    assert!(matches!(wider.wider_pools[..], [(0, _)]) && wider.new_pools.is_empty());
    assert_eq!(compare(&[NEW], &draining()).unnamed_drives, 16);
    assert_eq!(compare(&[NEW], &retired()), NamedVolumes::default());
    let lingering = compare(&[OLD, NEW], &retired());
    assert!(lingering.retired_pools.contains(&0) && lingering.new_pools.is_empty());
    let two = formatted(&["/a", "/b"]);
    assert_eq!(compare(&["/a", "/b", "/e{1...2}"], &two).new_pools, specs(&["/e{1...2}"]));
}

/// Regression: a longer list became a second pool, and left the first drive without parity.
#[test]
fn listed_drives_wait_for_a_command_that_fits_their_shape() {
    let table: [(&[&str], &[&str], &str); 11] = [
        (&["/d{1...4}"], &["/d5"], "pool widen '/d1' '/d2' '/d3' '/d4' '/d5'`, or restore"),
        (&["/d{1...4}"], &["/d6", "/d5"], "'/d6' '/d5'`, or restore"),
        (&["/d{1...5}"], &["/d6"], "'/d6' --parity 2`, or restore"),
        (&["/d{1...1}"], &["/d{2...4}"], "pool widen '/d1' '/d2' '/d3' '/d4'`, or restore"),
        (&["http://a/d"], &["http://b{1...2}/d{1...2}"], "separate pool with `adminctl pool add"),
        (&["/a"], &["/b"], "a mirror with `adminctl pool widen '/a' '/b'`"),
        (&["/a"], &["/b", "/c"], "`adminctl pool widen '/a' '/b' '/c'`, or restore"),
        (&["/a"], &["/b{1...2}"], "`adminctl pool widen '/a' '/b1' '/b2'`, or restore"),
        (&["/a", "/b"], &["/c", "/d's"], r"pool with `adminctl pool add '/c' '/d'\''s'`"),
        (&["http://a/d", "http://b/d"], &["http://c/d"], "'http://c:9000/d'`, or restore"),
        (&["http://a/d", "http://b/d"], &["http://a/e"], "same number of drives, or restore"),
    ];
    for (old, added, expected) in table {
        let volumes = specs(&[old, added].concat());
        let layout = formatted(old);
        assert_eq!(NamedVolumes::compare(&volumes, &layout).new_pools, [], "{added:?}");
        let warnings = holdfast_placement::volume_warnings(&volumes, &layout).concat();
        assert!(warnings.contains(expected), "{warnings}");
    }
}

/// Release 0.4 made a second pool of a longer list, so one list can name several pools.
#[test]
fn a_list_of_two_pools_matches_and_extends_the_larger() {
    let added = &specs(&["/b", "/c"])[0];
    let joining = formatted(&["/a"]).with_pool(added, &SeededRandom::new(3)).expect("it fits");
    let compare = |list: &[&str]| NamedVolumes::compare(&specs(list), &joining.with_joined(1));
    assert_eq!(compare(&["/a", "/b", "/c"]), NamedVolumes::default());
    let wider = specs(&["/b", "/c", "/d"]).remove(0);
    assert_eq!(compare(&["/a", "/b", "/c", "/d"]).wider_pools, [(1, wider)]);
}
