//! Plans count the parity and the records of small objects.

use holdfast_placement::{Layout, PlanError, PoolChange, PoolSpace, parse_volumes};
use holdfast_types::{ClusterId, Footprint, seam::SeededRandom};

const GB: u64 = 1_000_000_000;

/// Decommissions a pool of 2 + 2 or of 12 + 4 drives, each with 100 GB. Returns the bytes that
/// move, and those that the other pool uses afterwards.
fn decommission(pool: usize, used_bytes: u64, footprint: Footprint) -> Result<[u64; 2], PlanError> {
    let pools = ["http://a{1...4}/d", "http://b{1...4}/d{1...4}"].map(str::to_owned);
    let specs = parse_volumes(&pools).expect("valid");
    let layout = Layout::plan(ClusterId(5), &specs, "http://me:1", &SeededRandom::new(1));
    let layout = layout.expect("it fits");
    let mut spaces = [PoolSpace { usable_bytes: 100 * GB, ..PoolSpace::default() }; 2];
    spaces[pool] = PoolSpace { used_bytes, footprint, ..spaces[pool] };
    let plan = PoolChange::Decommission(pool).plan(&layout, &spaces)?;
    plan.check(&layout, &spaces, false)?;
    Ok([plan.map.planned_bytes, plan.final_bytes[1 - pool]])
}

#[test]
fn tiny_objects_grow_in_a_wider_set_and_shrink_in_a_narrower_one() {
    let tiny = Footprint { tiny_bytes: 40 * GB, ..Footprint::default() };
    assert_eq!(decommission(0, 40 * GB, Footprint::default()), Ok([40 * GB; 2]));
    assert_eq!(decommission(0, 40 * GB, tiny), Err(PlanError::TooFull { pool: 1, percent: 96 }));
    assert_eq!(decommission(1, 96 * GB, tiny), Ok([40 * GB; 2]));
}

#[test]
fn empty_objects_can_fill_a_pool() {
    let records = Footprint { record_bytes: 3 * GB, ..Footprint::default() };
    assert_eq!(decommission(0, 0, records), Err(PlanError::TooFull { pool: 1, percent: 108 }));
    assert_eq!(decommission(1, 0, records), Ok([0, 18 * GB]));
}
