//! When an unconditional write that lost against another one succeeds (INV-REG-9).

use super::*;

/// A write at tick 10 that the first `accepting` of four drives accepted and the others refused.
/// It is now reading the drives.
fn refused_write(accepting: u8) -> UnconditionalWrite {
    let drives = Drives::all_up(4);
    let mut machine =
        UnconditionalWrite::new(drives, NULL, entry(1, Ballot::ZERO), drives.up).last_writer_wins();
    machine.start();
    machine.on_ballot(ballot(10));
    for drive in 0..4 {
        let reply = match drive < accepting {
            true => Reply::Accepted(ShardStatus::Present),
            false => Reply::Refused(Refusal::Stale { highest: ballot(20) }),
        };
        machine.on_reply(Round(1), drive, reply);
    }
    machine
}

/// Replies to a Read in which the first `holders` drives show operation 2 under `at`.
fn read(
    machine: &mut UnconditionalWrite,
    round: u32,
    at: Ballot,
    holders: u8,
) -> Step<WriteOutcome> {
    let mut step = Step::Wait;
    for drive in 0..4 {
        let mut state = key(&[(1, 10)]);
        if drive < holders {
            state.apply_accept(NULL, held(2, at));
        }
        let view = state.view(Ballot::ZERO, true, false);
        step = machine.on_reply(Round(round), drive, Reply::View(view));
        if !matches!(step, Step::Wait | Step::Grace) {
            break;
        }
    }
    step
}

#[test]
fn a_write_overwritten_by_an_unconditional_write_succeeds_without_a_prepare() {
    let mut machine = refused_write(2);
    let step = read(&mut machine, 2, mark_unconditional(ballot(20)), 4);
    assert!(matches!(step, Step::Done(Ok(_))), "{step:?}");
    assert_eq!(machine.settlement(), None, "it was never chosen, so it must not be settled");
}

#[test]
fn a_conditional_write_does_not_count_as_an_overwrite() {
    let step = read(&mut refused_write(2), 2, ballot(20), 4);
    assert!(matches!(step, Step::Ballot { .. }), "{step:?}");
}

#[test]
fn a_write_without_a_spare_shard_does_not_count_as_an_overwrite() {
    let step = read(&mut refused_write(2), 2, mark_unconditional(ballot(20)), 2);
    assert!(matches!(step, Step::Ballot { .. }), "{step:?}");
}

/// With one acceptance the other write may have been acknowledged before this one began, by a node
/// whose clock is ahead. A write that appears after that first Read is certainly newer.
#[test]
fn a_write_that_may_have_finished_earlier_does_not_count_as_an_overwrite() {
    let mut machine = refused_write(1);
    let step = read(&mut machine, 2, mark_unconditional(ballot(20)), 4);
    assert!(matches!(step, Step::Ballot { .. }), "{step:?}");
    machine.on_ballot(ballot(30));
    machine.on_reply(Round(3), 0, Reply::Refused(Refusal::Stale { highest: ballot(40) }));
    let step = read(&mut machine, 4, mark_unconditional(ballot(40)), 4);
    assert!(matches!(step, Step::Done(Ok(_))), "{step:?}");
}
