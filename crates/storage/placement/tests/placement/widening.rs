//! The layouts and plans of a widening, and how a node's volumes compare with them.

use holdfast_placement::{
    Layout, MapReason, NamedVolumes, ParitySettings, PlacementError, PlanError, PoolChange,
    PoolSpace, PoolSpec, kept_parity, parse_volumes, volume_warnings,
};
use holdfast_types::{ClusterId, Parity, SetIndex, seam::SeededRandom};

const GIB: u64 = 1 << 30;
const FOUR: &str = "/d{1...4}";
const FIVE: &str = "/d{1...5}";

fn specs(volumes: &str) -> Vec<PoolSpec> {
    parse_volumes(&volumes.split(' ').map(str::to_owned).collect::<Vec<_>>()).expect("valid")
}

fn formatted(volumes: &str) -> Layout {
    Layout::plan(ClusterId(5), &specs(volumes), "http://me:1", &SeededRandom::new(1)).expect("fits")
}

fn widened(layout: &Layout, to: &str, parity: Option<u8>) -> Result<Layout, PlacementError> {
    let joining = layout.with_widening(0, &specs(to)[0], parity, &SeededRandom::new(2))?;
    Ok(joining.with_joined(layout.pools.len()))
}

/// The spaces of pools, each with its usable and its used GiB.
fn spaces<const N: usize>(sizes: [(u64, u64); N]) -> [PoolSpace; N] {
    sizes.map(|(usable, used)| PoolSpace {
        usable_bytes: usable * GIB,
        used_bytes: used * GIB,
        ..PoolSpace::default()
    })
}

fn taken_over(layout: &Layout, pool: usize) -> Layout {
    let plan = PoolChange::TakeOver(pool).plan(layout, &spaces([(200, 10), (300, 10)]));
    layout.with_goal(plan.expect("planned").map).expect("valid")
}

fn moving() -> Layout {
    taken_over(&widened(&formatted(FOUR), FIVE, None).expect("valid"), 1)
}

fn finished() -> Layout {
    moving().with_registry(SetIndex(1)).with_emptied(0).expect("valid")
}

fn cancelled() -> Layout {
    taken_over(&moving(), 0).with_emptied(1).expect("valid")
}

#[test]
fn the_new_pool_shares_the_volumes() {
    let layout = moving();
    assert_eq!(layout.pools[1].sets[0].drives[4].path, "/d5/pool@1");
    assert_eq!((layout.widening(), layout.disk_partner(1)), (Some((0, 1)), Some(0)));
    assert_eq!(Layout::from_bytes(&finished().to_bytes()), Ok(finished()));
    let parity = |from: &str, to: &str, parity| {
        widened(&formatted(from), to, parity).map(|it| it.pools[1].quorum().parity())
    };
    assert_eq!(parity("/d{1...5}", "/d{1...6}", None), Ok(3));
    assert_eq!(parity("/d1", FOUR, None), Ok(2));
    assert_eq!(parity(FOUR, FOUR, Some(1)), Ok(1));
    assert!(matches!(parity(FOUR, FIVE, Some(3)), Err(PlacementError::ParityRange { .. })));
}

#[test]
fn only_a_chosen_parity_is_kept() {
    let kept = |from: &str, stored, setting: &str, to: &str| {
        let layout = formatted(from).with_parity(0, Parity(stored), "").expect("possible");
        let assignments = setting.split_whitespace().map(str::to_owned).collect();
        let settings = ParitySettings { assignments, ..ParitySettings::default() };
        kept_parity(&layout, 0, &specs(to)[0], &[ParitySettings::default(), settings])
    };
    let twelve = "/d{1...12}";
    assert_eq!(kept(FOUR, None, "", twelve), None);
    assert_eq!(kept(FOUR, None, "HOLDFAST_PARITY=default", twelve), None);
    assert_eq!(kept(FOUR, None, "HOLDFAST_PARITY=1", twelve), None, "it was set later");
    assert_eq!(kept("/d1", None, "HOLDFAST_PARITY=0", twelve), None);
    assert_eq!(kept(FOUR, None, "MINIO_STORAGE_CLASS_STANDARD=EC:2", twelve), Some(2));
    assert_eq!(kept(FOUR, Some(1), "", twelve), Some(1));
    assert_eq!(kept("/d{1...16}", Some(8), "", "/d{1...20}"), Some(5));
}

#[test]
fn no_other_pool_gets_a_volume_that_is_in_use() {
    let added = finished().with_pool(&specs("/d{5...8}")[0], &SeededRandom::new(3));
    assert!(matches!(added, Err(PlacementError::AlreadyMember { pool: 1, .. })));
    let taken = widened(&formatted("/d{1...4} /d{5...8}"), FIVE, None);
    assert!(matches!(taken, Err(PlacementError::AlreadyMember { pool: 1, .. })));
}

#[test]
fn one_pool_of_a_widening_is_always_retiring() {
    let goal = moving().goal_map();
    assert_eq!((goal.weight(0), &goal.retiring[..], goal.reason), (0, &[0][..], MapReason::Widen));
    let goal = taken_over(&moving(), 0).goal_map();
    assert_eq!((goal.weight(1), &goal.retiring[..], goal.reason), (0, &[1][..], MapReason::Cancel));
    let other = PoolChange::Decommission(1).plan(&moving(), &spaces([(200, 10), (300, 10)]));
    assert_eq!(other, Err(PlanError::Widening(1)));
}

#[test]
fn the_plan_refuses_data_that_does_not_fit_and_a_weaker_pool() {
    let check = |parity, sizes, force| {
        let layout = widened(&formatted(FOUR), FIVE, parity).expect("valid");
        let plan = PoolChange::TakeOver(1).plan(&layout, &spaces(sizes)).expect("planned");
        plan.check(&layout, &spaces(sizes), force)
    };
    assert_eq!(check(None, [(200, 150), (300, 0)], false), Ok(()));
    let too_full = Err(PlanError::TooFull { pool: 1, percent: 150 });
    assert_eq!(check(None, [(200, 150), (100, 0)], true), too_full);
    let weaker = check(Some(1), [(200, 150), (400, 0)], false);
    assert!(matches!(weaker, Err(PlanError::Weaker { new: 1, now: 2, .. })));
    assert_eq!(check(Some(1), [(200, 150), (400, 0)], true), Ok(()));
}

/// INV-WIDEN-1: neither a discarded pool nor an ordinary decommissioned one is deletable.
#[test]
fn only_an_emptied_pool_that_shared_its_disks_is_deletable() {
    let deletable = |layout: Layout| Vec::from_iter(layout.pools.iter().map(|it| it.is_deletable));
    assert_eq!(deletable(moving()), [false, false]);
    assert_eq!(deletable(finished()), [true, false]);
    assert_eq!(deletable(cancelled()), [false, true]);
    let discarded = moving().with_registry(SetIndex(1)).with_retired(0).expect("valid");
    assert_eq!(deletable(discarded), [false, false]);
    let two = formatted("/d{1...4} /e{1...4}");
    let plan = PoolChange::Decommission(1).plan(&two, &spaces([(200, 10); 2])).expect("planned");
    let retired = two.with_goal(plan.map).and_then(|it| it.with_emptied(1)).expect("valid");
    assert_eq!(deletable(retired), [false, false]);
    assert!(moving().with_emptied(1).is_err(), "it has the weight");
}

#[test]
fn old_and_new_volumes_are_never_taken_for_another_pool() {
    let table = [
        (formatted(FOUR), FIVE, "pool widen '/d{1...5}'"),
        (moving(), FOUR, ""),
        (moving(), FIVE, ""),
        (finished(), FOUR, "replace the pool's argument with /d{1...5}"),
        (finished(), FIVE, ""),
        (cancelled(), FOUR, ""),
        (cancelled(), FIVE, "not in use"),
        (cancelled(), "/d1 /d2 /d3 /d4 /d5", "not in use"),
    ];
    for (layout, volumes, expected) in table {
        let named = NamedVolumes::compare(&specs(volumes), &layout);
        assert!(named.new_pools.is_empty() && named.retired_pools.is_empty(), "{named:?}");
        let warnings = volume_warnings(&specs(volumes), &layout).concat();
        assert!(warnings.contains(expected), "{volumes}: {warnings}");
        assert_eq!(warnings.is_empty(), expected.is_empty(), "{volumes}: {warnings}");
    }
}
