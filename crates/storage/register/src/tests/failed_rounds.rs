//! A writer of a new version knows which of its own rounds failed, although a drive is offline.

use super::*;

/// What the two drives that accept the write report to its two Prepares.
#[derive(Clone, Copy)]
struct History {
    /// The ticks at which they have accepted it by the first Prepare, and by the second.
    ticks: [&'static [u64]; 2],
    /// Whether all drives have just restarted, so that their memory proves nothing.
    restarted: bool,
}

/// The reply of a drive that accepted operation 1 at each of `ticks`. With `newer`, it also holds
/// another client's settled version.
fn reply(ticks: &[u64], newer: bool, restarted: bool) -> Reply {
    let mut view = KeyView { remembers: !restarted, ..view(&[]) };
    if let Some(last) = ticks.last() {
        let mut own = held(1, ballot(10));
        own.entry.ballot = ballot(*last);
        view.registers.insert(VersionId::of(ballot(10)), RegisterState { entries: vec![own] });
        view.highest = ballot(*last);
    }
    if newer {
        let other = Held { settled: true, ..held(2, ballot(40)) };
        view.registers.insert(VersionId::of(ballot(40)), RegisterState { entries: vec![other] });
        view.highest = ballot(40);
    }
    for tick in ticks {
        let remembered =
            Remembered { operation: OperationId(1), ballot: ballot(*tick), at: drive().now };
        view.memory.push(remembered);
    }
    Reply::View(view)
}

/// Two of the three online drives accept the write at tick 10, and its adoption at tick 30. A newer
/// version then wins. Returns the writer's next step.
fn lose_twice<M: Machine>(machine: &mut M, write_round: u32, history: History) -> Step<M::Outcome> {
    let accepted = || Reply::Accepted(ShardStatus::Present);
    let refused = |tick| Reply::Refused(Refusal::Promised { promise: ballot(tick) });
    let views = |own, newer| [own, own, &[][..]].map(|it| reply(it, newer, history.restarted));
    let rounds = [
        (None, [accepted(), accepted(), refused(20)]),
        (Some(30), views(history.ticks[0], false)),
        (None, [accepted(), accepted(), refused(40)]),
        (Some(50), views(history.ticks[1], true)),
    ];
    let mut last = Step::Wait;
    for (round, (tick, replies)) in (write_round..).zip(rounds) {
        if let Some(tick) = tick {
            machine.on_ballot(ballot(tick));
        }
        for (drive, reply) in (0..).zip(replies) {
            match machine.on_reply(Round(round), drive, reply) {
                Step::Wait => {}
                step => last = step,
            }
        }
    }
    last
}

fn three_of_four() -> Drives {
    Drives { up: HolderMask(0b111), ..Drives::all_up(4) }
}

fn unconditional(history: History) -> Step<WriteOutcome> {
    let drives = three_of_four();
    let entry = entry(1, Ballot::ZERO);
    let mut machine = UnconditionalWrite::new(drives, Destination::NewVersion, entry, drives.up);
    machine.start();
    machine.on_ballot(ballot(10));
    lose_twice(&mut machine, 1, history)
}

fn with_condition(history: History) -> Step<DecideOutcome> {
    let drives = three_of_four();
    let seal = OperationId(99);
    let mut machine = Conditional::new(drives, Destination::NewVersion, Subject::Latest, seal);
    machine.start();
    machine.on_ballot(ballot(10));
    for drive in 0..3 {
        machine.on_reply(Round(1), drive, reply(&[], false, history.restarted));
    }
    let entry = entry(1, Ballot::ZERO);
    machine.on_decision(Decision::Write { entry, own: drives.up, keeps_order: false });
    lose_twice(&mut machine, 2, history)
}

fn is_seal<O>(step: &Step<O>) -> bool {
    let Step::Send { commands, .. } = step else { return false };
    let seals = |command: &Command| match command {
        Command::Accept { entry, .. } => entry.kind == EntryKind::Tombstone,
        _ => false,
    };
    commands.len() == 3 && commands.iter().all(|(_, command)| seals(command))
}

#[test]
fn a_version_that_only_its_writer_tried_to_adopt_is_sealed() {
    for restarted in [false, true] {
        let history = History { ticks: [&[10], &[10, 30]], restarted };
        let step = unconditional(history);
        assert!(is_seal(&step), "{step:?}");
        let step = with_condition(history);
        assert!(is_seal(&step), "{step:?}");
    }
}

/// A reader's adoption, at tick 25 or 35, may have reached the offline drive as well.
#[test]
fn a_version_that_a_reader_may_have_adopted_is_not_sealed() {
    for history in [
        History { ticks: [&[10, 25], &[10, 25, 30]], restarted: false },
        History { ticks: [&[25], &[30]], restarted: true },
        History { ticks: [&[10], &[10, 30, 35]], restarted: false },
        History { ticks: [&[10], &[35]], restarted: true },
    ] {
        let step = unconditional(history);
        assert!(matches!(step, Step::Done(Err(Failure::Unknown { .. }))), "{step:?}");
        let step = with_condition(history);
        assert!(matches!(step, Step::Done(Err(Failure::Unknown { .. }))), "{step:?}");
    }
}

/// The fourth drive never replies, so it may have accepted the write. A newer version has been
/// written and deleted since. The error must not blame missing drives, because three are online.
#[test]
fn an_undetermined_version_does_not_report_missing_drives() {
    let drives = Drives::all_up(4);
    let own = entry(1, Ballot::ZERO);
    let mut machine = UnconditionalWrite::new(drives, Destination::NewVersion, own, drives.up);
    machine.start();
    machine.on_ballot(ballot(10));
    machine.on_reply(Round(1), 3, Reply::Silent);
    machine.on_reply(Round(1), 2, Reply::Refused(Refusal::Promised { promise: ballot(20) }));
    machine.on_ballot(ballot(50));
    for (drive, ticks) in (0..).zip([&[10][..], &[10], &[]]) {
        let Reply::View(mut view) = reply(ticks, true, false) else { unreachable!() };
        let newer = view.registers.get_mut(&VersionId::of(ballot(40))).unwrap();
        newer.entries[0].entry.kind = EntryKind::Tombstone;
        machine.on_reply(Round(2), drive, Reply::View(view));
    }
    let step = machine.on_reply(Round(2), 3, Reply::Silent);
    assert!(matches!(step, Step::Done(Err(Failure::Unknown { need: 2, have: 3 }))), "{step:?}");
}
