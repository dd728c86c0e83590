//! Finishing a write when the drives have just restarted, and remember nothing.

use super::*;
use crate::finish::is_unchanged_since;

/// The entries of the first three drives, as operations and ticks. The fourth drive is offline.
type Holdings<'a> = [&'a [(u128, u64)]; 3];

/// One drive accepts operation 1 at tick 10, one is silent, and two refuse. Returns the writer's
/// step after its Prepare.
fn finish<M: Machine>(machine: &mut M, round: u32, holdings: Holdings<'_>) -> Step<M::Outcome> {
    let refused = || Reply::Refused(Refusal::Promised { promise: ballot(20) });
    for (drive, reply) in [(0, OK), (3, Reply::Silent), (1, refused()), (2, refused())] {
        machine.on_reply(Round(round), drive, reply);
    }
    machine.on_ballot(ballot(30));
    machine.on_reply(Round(round + 1), 3, Reply::Silent);
    for drive in [1, 2, 0] {
        let view = KeyView { remembers: false, ..view(holdings[usize::from(drive)]) };
        match machine.on_reply(Round(round + 1), drive, Reply::View(view)) {
            Step::Wait | Step::Grace => {}
            step => return step,
        }
    }
    Step::Wait
}

fn unconditional(holdings: Holdings<'_>) -> Step<WriteOutcome> {
    finish(&mut blind(&[]).0, 1, holdings)
}

fn with_condition(holdings: Holdings<'_>) -> Step<DecideOutcome> {
    let drives = Drives::all_up(4);
    let mut machine = Conditional::new(drives, NULL, Subject::Register, OperationId(99));
    machine.start();
    machine.on_ballot(ballot(10));
    for drive in 0..4 {
        machine.on_reply(Round(1), drive, Reply::View(view(&[])));
    }
    let entry = entry(1, Ballot::ZERO);
    machine.on_decision(Decision::Write { entry, own: drives.up, keeps_order: false });
    finish(&mut machine, 2, holdings)
}

#[test]
fn a_write_is_repeated_if_its_register_has_not_changed() {
    let overwrite: Holdings<'_> = [&[(1, 10), (7, 5)], &[(7, 5)], &[(7, 5)]];
    let new_key: Holdings<'_> = [&[(1, 10)], &[], &[]];
    for holdings in [overwrite, new_key] {
        assert!(is_accept(&unconditional(holdings)), "{holdings:?}");
        assert!(matches!(with_condition(holdings), Step::Evaluate(_)), "{holdings:?}");
    }
}

#[test]
fn a_write_that_may_have_been_read_and_replaced_is_not_repeated() {
    let replaced: Holdings<'_> = [&[(1, 10)], &[(7, 25)], &[(7, 25)]];
    let purged: Holdings<'_> = [&[], &[], &[]];
    for holdings in [replaced, purged] {
        assert!(matches!(unconditional(holdings), Step::Done(Err(Failure::Unknown { .. }))));
        assert!(matches!(with_condition(holdings), Step::Done(Err(Failure::Unknown { .. }))));
    }
}

/// All drives were too busy for the Accept, so none holds an entry that would rule out a purge.
#[test]
fn a_write_that_reached_no_drive_is_repeated_unless_it_may_have_been_purged() {
    let restarted = |floor: Option<Ballot>| KeyView {
        remembers: false,
        purge_floor: floor.map(Box::new),
        ..view(&[])
    };
    let unpurged = || restarted(Some(ballot(9)));
    let moved = Ballot { generation: ballot(9).generation + 1, ..ballot(9) };
    for (case, second, is_repeated) in [
        ("an older purge", unpurged(), true),
        ("a complete memory", view(&[]), true),
        ("a purge of the write itself", restarted(Some(ballot(10))), false),
        ("a purge in a newer layout", restarted(Some(moved)), false),
        ("an older release", restarted(None), false),
        ("a drive that is being rebuilt", KeyView { counts: false, ..unpurged() }, false),
    ] {
        let drives = Drives::all_up(4);
        let mut machine = blind(&[]).0;
        for drive in 0..4 {
            machine.on_reply(Round(1), drive, Reply::Silent);
        }
        let mut machine = machine.again(drives, entry(1, Ballot::ZERO), drives.up);
        machine.start();
        machine.on_ballot(ballot(30));
        machine.on_reply(Round(2), 3, Reply::Silent);
        machine.on_reply(Round(2), 2, Reply::View(restarted(None)));
        machine.on_reply(Round(2), 0, Reply::View(unpurged()));
        let step = machine.on_reply(Round(2), 1, Reply::View(second));
        assert_eq!(is_accept(&step), is_repeated, "{case}: {step:?}");
    }
}

/// The version may have been chosen, moved to another set and purged here.
#[test]
fn a_withdrawn_version_is_not_repeated_because_its_register_is_empty() {
    let drives = Drives::all_up(4);
    let own = entry(1, Ballot::ZERO);
    let mut machine =
        UnconditionalWrite::new(drives, crate::Destination::NewVersion, own, drives.up);
    machine.start();
    machine.on_ballot(ballot(10));
    machine.withdraw();
    let step = finish(&mut machine, 1, [&[], &[], &[]]);
    assert!(matches!(step, Step::Done(Err(Failure::Unknown { .. }))));
}

/// The resolver, the re-encoder or the writer's own seal wrote under a ballot above the writer's.
#[test]
fn a_rewritten_head_counts_as_unchanged_only_if_its_value_is_older() {
    let replica = Ballot { generation: 0, ..ballot(5) };
    for (case, operation, order, own_order, expected) in [
        ("an older value", 7, ballot(5), ballot(10), true),
        ("the own seal", 99, ballot(25), ballot(10), true),
        ("a revision of the own value", 7, ballot(10), ballot(10), false),
        ("a newer value", 7, ballot(25), ballot(10), false),
        ("a replica", 7, replica, ballot(10), false),
        ("a revision that may follow the own one", 7, ballot(5), ballot(5), false),
    ] {
        let mut view = view(&[(operation, 25)]);
        state::entries_mut(&mut view.registers).for_each(|held| held.entry.order = order);
        let answers = vec![Answer::View(view); 4];
        let own = [ballot(10)];
        let is_unchanged = is_unchanged_since(
            Quorum::with_default_parity(4),
            &answers,
            NULL,
            &own,
            own_order,
            OperationId(99),
        );
        assert_eq!(is_unchanged, expected, "{case}");
    }
}

/// INV-REG-8. A power cut left a write on one drive. As a record of the feed, it held back all
/// deletes for as long as the other drives replied first.
#[test]
fn a_sweep_seals_a_lost_write_on_the_slowest_drive() {
    let reach = ResolveMode::Sweep(OperationId(9));
    let mut machine = Resolve::new(Drives::all_up(4), Target::Version(NULL), reach);
    machine.start();
    machine.on_ballot(ballot(30));
    for drive in 0..3 {
        assert!(matches!(machine.on_reply(Round(1), drive, Reply::View(view(&[]))), Step::Wait));
    }
    assert!(is_accept(&machine.on_reply(Round(1), 3, Reply::View(view(&[(1, 10)])))));
}

/// INV-REG-8. A drive missed the Settle and then lost its shard. It gets a repair record only once
/// its entry is settled, so the shard was never healed.
#[test]
fn a_sweep_repeats_a_settle_although_shards_are_lost() {
    let reach = ResolveMode::Sweep(OperationId(9));
    let mut machine = Resolve::new(Drives::all_up(4), Target::Version(NULL), reach);
    machine.start();
    machine.on_ballot(ballot(30));
    for drive in 0..4 {
        let mut view = view(&[(1, 10)]);
        for held in state::entries_mut(&mut view.registers) {
            held.settled = drive < 2;
            held.shard = if held.settled { ShardStatus::Present } else { ShardStatus::Missing };
        }
        machine.on_reply(Round(1), drive, Reply::View(view));
    }
    assert_eq!(machine.settlement().map(|it| it.holders), Some(HolderMask(0b11)));
}

/// INV-REG-8. The remains of a failed write require an adoption, but too few shards are left.
#[test]
fn a_sweep_repeats_a_settle_although_it_cannot_adopt_the_head() {
    let reach = ResolveMode::Sweep(OperationId(9));
    let mut machine = Resolve::new(Drives::all_up(4), Target::Version(NULL), reach);
    machine.start();
    machine.on_ballot(ballot(30));
    let mut step = Step::Wait;
    for drive in 0..4 {
        let mut view = if drive == 3 { view(&[(2, 20), (1, 10)]) } else { view(&[(1, 10)]) };
        let entries = state::entries_mut(&mut view.registers);
        for held in entries.filter(|held| held.entry.operation == OperationId(1)) {
            held.settled = drive == 0;
            held.shard = if held.settled { ShardStatus::Present } else { ShardStatus::Missing };
        }
        step = machine.on_reply(Round(1), drive, Reply::View(view));
    }
    assert!(matches!(step, Step::Done(Err(Failure::Short { need: 2, have: 1, .. }))));
    assert_eq!(machine.settlement().map(|it| it.holders), Some(HolderMask(0b1)));
}

/// On three drives, drive 0 accepts the write and drive 1 refuses it, so the writer gives up its
/// round. `late` is drive 2's reply to that round. The other writer's entry then replaces the write
/// everywhere. Returns the writer's step after its Prepare.
fn lose_race<M: Machine>(
    machine: &mut M,
    round: u32,
    restarted: u8,
    late: Reply,
) -> Step<M::Outcome> {
    machine.on_reply(Round(round), 0, OK);
    let step = machine.on_reply(Round(round), 1, promised(20));
    assert!(matches!(step, Step::Ballot { .. }), "the writer does not wait for drive 2");
    machine.on_ballot(ballot(30));
    machine.on_reply(Round(round), 2, late);
    let remembered = Remembered { operation: OperationId(1), ballot: ballot(10), at: drive().now };
    let mut steps = (0..3).map(|drive| {
        let mut view = KeyView { remembers: drive != restarted, ..view(&[(7, 20)]) };
        view.memory.extend((drive == 0).then_some(remembered));
        machine.on_reply(Round(round + 1), drive, Reply::View(view))
    });
    steps.find(|step| !matches!(step, Step::Wait | Step::Grace)).unwrap()
}

fn promised(tick: u64) -> Reply {
    Reply::Refused(Refusal::Promised { promise: ballot(tick) })
}

#[test]
fn the_loser_of_a_race_knows_that_a_restarted_drive_refused_it() {
    for (case, restarted, late, is_known) in [
        ("it refused in time", 1, Reply::Silent, true),
        ("it refused late", 2, promised(20), true),
        ("it never replied", 2, Reply::Silent, false),
        ("it accepted late, and has restarted since", 2, OK, false),
    ] {
        let drives = Drives::all_up(3);
        let own = Entry { geometry: Geometry::new(2, 3, 1), ..entry(1, Ballot::ZERO) };
        let mut machine = UnconditionalWrite::new(drives, NULL, own.clone(), drives.up);
        machine.start();
        machine.on_ballot(ballot(10));
        let step = lose_race(&mut machine, 1, restarted, late.clone());
        assert_eq!(is_accept(&step), is_known, "{case}: {step:?}");

        let mut machine = Conditional::new(drives, NULL, Subject::Register, OperationId(99));
        machine.start();
        machine.on_ballot(ballot(10));
        for drive in 0..3 {
            machine.on_reply(Round(1), drive, Reply::View(view(&[])));
        }
        machine.on_decision(Decision::Write { entry: own, own: drives.up, keeps_order: false });
        let step = lose_race(&mut machine, 2, restarted, late);
        assert_eq!(matches!(step, Step::Evaluate(Some(_))), is_known, "{case}: {step:?}");
    }
}
