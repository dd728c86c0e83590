//! The shapes of pools, and the widenings between them that need `--force`.

use holdfast_placement::{Layout, PoolShape, WideningOutcome, parse_volumes};
use holdfast_types::{ClusterId, Parity, seam::SeededRandom};

const TIB: u64 = 1 << 40;

fn shape((nodes, drives, parity): (usize, usize, u8)) -> PoolShape {
    let all = PoolShape::with_each_parity(nodes, drives).expect("possible");
    all.into_iter().find(|it| it.tolerance.parity == parity).expect("a possible parity")
}

fn outcome(old: PoolShape, new: PoolShape) -> WideningOutcome {
    let bytes = |shape: PoolShape| shape.data_drives() as u64 * TIB;
    WideningOutcome {
        old,
        old_bytes: bytes(old),
        new,
        new_bytes: bytes(new),
        is_parity_named: false,
    }
}

fn small_shapes() -> impl Iterator<Item = PoolShape> {
    let counts = (1..=20).flat_map(|nodes| (1..=8).map(move |drives| (nodes, drives)));
    counts.filter_map(|(nodes, drives)| PoolShape::with_each_parity(nodes, drives).ok()).flatten()
}

#[test]
fn a_calculated_shape_is_that_of_the_formatted_pool() {
    for shape in small_shapes() {
        let node = |node| (0..shape.drives_per_node).map(move |it| format!("http://n{node}/d{it}"));
        let specs = parse_volumes(&(0..shape.nodes).flat_map(node).collect::<Vec<_>>()).unwrap();
        let layout = Layout::plan(ClusterId(5), &specs, "", &SeededRandom::new(1)).unwrap();
        assert_eq!(layout.pools[0].quorum().parity(), shape.default_parity());
        let layout = layout.with_parity(0, Parity(Some(shape.tolerance.parity)), "").unwrap();
        assert_eq!(PoolShape::of_pool(&layout, 0), shape);
        assert_eq!(layout.pools[0].usable_bytes(|_| Some(1)), Some(shape.data_drives() as u64));
    }
}

#[test]
fn next_steps_need_no_force_and_no_smaller_step_is_good() {
    for old in small_shapes() {
        for step in old.next_steps() {
            assert_eq!(outcome(old, step).objection(), None);
            let nodes = (old.nodes + 1..step.nodes).map(|it| (it, old.drives_per_node));
            let drives = (old.drives_per_node + 1..step.drives_per_node).map(|it| (old.nodes, it));
            let smaller = nodes.chain(drives).map(|it| PoolShape::with_each_parity(it.0, it.1));
            for new in smaller.flatten().flatten() {
                let is_mirror = old.tolerance.parity == 0;
                assert!(is_mirror || outcome(old, new).objection().is_some(), "{old:?} {new:?}");
            }
        }
    }
}

/// Regression: a fifth node beside four rewrote all data for no gain, and a ninth beside eight
/// would have shrunk the cluster.
#[test]
fn a_bad_widening_names_its_drawback_and_a_better_choice() {
    for (old, new, drawback, better) in [
        ((4, 4, 4), (5, 4, 4), "gain no space", "6 nodes with 4 drives each and `--parity 4`"),
        ((8, 8, 4), (9, 8, 4), "40.0 TiB usable instead of 48.0", "11 nodes with 8 drives each"),
        ((4, 4, 4), (5, 4, 2), "fewer drives than now (2 instead of 4)", "6 nodes"),
        ((5, 4, 4), (5, 6, 4), "fewer nodes than now (1 instead of 2)", "`--parity 6`"),
        ((1, 4, 2), (3, 4, 2), "a new cluster of that shape (0 instead of 1)", "`--parity 4`"),
        ((1, 5, 2), (1, 6, 3), "gain no space", "`--parity 2`, which adds 33%"),
        ((1, 3, 1), (1, 4, 2), "instead of space, give `--parity 2`", "`--parity 1`"),
        ((4, 4, 4), (5, 4, 4), "on these drives, `--parity 3` would add 17%", "6 nodes"),
    ] {
        let text = outcome(shape(old), shape(new)).objection().unwrap_or_default();
        assert!(text.contains(drawback), "{text}");
        assert!(text.contains(&format!("a better choice is {better}")), "{text}");
    }
}

#[test]
fn more_parity_needs_no_force_if_it_is_named_or_the_first() {
    for (old, new) in [((4, 4, 4), (4, 4, 8)), ((1, 3, 1), (1, 4, 2))] {
        let named = WideningOutcome { is_parity_named: true, ..outcome(shape(old), shape(new)) };
        assert_eq!(named.objection(), None);
    }
    let mirror = outcome(shape((1, 1, 0)), shape((1, 2, 1)));
    assert_eq!(WideningOutcome { new_bytes: TIB / 2, ..mirror }.objection(), None);
}

#[test]
fn a_small_disk_that_cancels_the_gain_is_named() {
    let good = outcome(shape((1, 4, 2)), shape((1, 5, 2)));
    let text = WideningOutcome { new_bytes: good.old_bytes, ..good }.objection().unwrap();
    assert!(text.contains("gain no space") && text.contains("as much as the smallest"), "{text}");
}
