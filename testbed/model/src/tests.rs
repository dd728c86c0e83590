//! The model as a test: a short walk that breaks nothing, and every planted bug found.

use std::time::Duration;

use super::{
    bugs::{Bug, Part},
    run, search,
};

/// Goal: the protocol holds. Method: random walks over all configurations, the same on every machine; more are run by
/// hand with `testbed model --seconds`.
#[test]
fn a_short_walk_breaks_nothing() {
    let parts = [
        (Part::Register, 6_000),
        (Part::Rot, 5_000),
        (Part::Ahead, 4_000),
        (Part::Replaced, 6_000),
        (Part::Joined, 5_000),
        (Part::Purged, 6_000),
        (Part::Versions, 4_000),
        (Part::Expiry, 3_000),
        (Part::Events, 4_000),
        (Part::Withdrawals, 4_000),
        (Part::Buckets, 12_000),
        (Part::Settings, 8_000),
        (Part::Locks, 5_000),
        (Part::Uploads, 8_000),
        (Part::Completions, 3_000),
        (Part::Moves, 3_000),
    ];
    for (part, walks) in parts {
        for seed in 1..=walks {
            assert_eq!(run(part, seed, None, false).violation, None, "{part:?}, seed {seed}");
        }
    }
}

/// Goal: the model can see what it is for. Method: plant each bug and search for it as the command does: from a
/// seed on that is known to show it, and on to others when a change of the model has moved what the seeds do.
#[test]
#[ignore = "long"]
fn every_planted_bug_is_found() {
    for (bug, name, _) in Bug::ALL {
        let result = search(bug.part(), Some(bug), (bug.seed(), ""), Duration::from_secs(120));
        assert_eq!(result.violations.len(), 1, "{name} was not found");
    }
}

/// Goal: what a walk has found stays found. Method: the seeds, with what they were about; the stories are
/// told where the rule is (a seed's run changes with the model, the tests of the rule do not).
#[test]
fn seeds_that_broke_a_property_do_so_no_more() {
    let found = [
        // A write was read below a version since deleted, and then answered as the latest.
        (Part::Register, 5_290_450),
        // A writer that finished moved its version above another, which was read as the latest.
        (Part::Register, 20_597_428),
        (Part::Register, 63_586),
        // A version stood alone in answers of different times.
        (Part::Register, 23_784_004),
        (Part::Register, 31_079_140),
        // A writer was told success of what had rotted away: sealed since, or simply gone.
        (Part::Rot, 111),
        (Part::Rot, 231),
        // A reader put together answers of different times, and took what was acknowledged for lost.
        (Part::Rot, 24_063),
        // The same, by the word of a ballot that one of them showed.
        (Part::Rot, 8_032_752),
        // An Accept came twice, and its refusal was heard before its acceptance.
        (Part::Rot, 8_208_948),
        // A drive that had just been rebuilt showed neither a write that a reader was too early for elsewhere, nor the one below.
        (Part::Replaced, 9_316),
        (Part::Replaced, 20_003_953),
        // What was not acknowledged was installed while a sweeper found it lost.
        (Part::Rot, 3_000_621),
        // A writer of `null` took its own seal for a write that had overwritten it.
        (Part::Ahead, 1_137),
        // An early reply and one with a late adoption of `null` hid the version above it.
        (Part::Versions, 345),
        // A version expired because of a successor that the loss of one drive then removed.
        (Part::Versions, 50_877),
        // A part was chosen, by a drive that had missed the freeze, after it was judged.
        (Part::Uploads, 1_055_164),
        // A write went on after its key had left the set and returned.
        (Part::Moves, 2_610),
        (Part::Moves, 26_779),
    ];
    for (part, seed) in found {
        let report = run(part, seed, None, false);
        assert_eq!(report.violation, None, "{part:?} {seed}");
    }
}

/// Goal: a seed is a run, for ever. Method: the same seed twice, with and without its trace.
#[test]
fn a_seed_replays() {
    for seed in 1..50 {
        let (first, second) =
            (run(Part::Register, seed, None, false), run(Part::Register, seed, None, true));
        assert_eq!((first.events, first.excused), (second.events, second.excused));
        assert!(!second.trace.is_empty());
        for part in [Part::Buckets, Part::Settings, Part::Locks, Part::Uploads, Part::Moves] {
            let (first, second) = (run(part, seed, None, false), run(part, seed, None, true));
            assert_eq!(first.events, second.events);
            assert!(!second.trace.is_empty());
        }
    }
}
