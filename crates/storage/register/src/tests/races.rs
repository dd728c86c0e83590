//! A conditional write whose Accept raced with another writer's Prepare ends without a further
//! round if the drives show what became of it.

use holdfast_types::Parity;

use super::*;

/// Two of four drives accept operation 1 at tick 10. Returns the machine and its step after a
/// Prepare at tick 50, to which each drive replies with `reply`.
fn after_race(to: Destination, reply: &KeyView) -> (Conditional, Step<DecideOutcome>) {
    let drives = Drives::all_up(4);
    let subject = if to.is_ranked() { Subject::Latest } else { Subject::Register };
    let mut machine = Conditional::new(drives, to, subject, OperationId(99));
    machine.start();
    machine.on_ballot(ballot(10));
    for drive in 0..4 {
        machine.on_reply(Round(1), drive, Reply::View(view(&[])));
    }
    let entry = entry(1, Ballot::ZERO);
    machine.on_decision(Decision::Write { entry, own: drives.up, keeps_order: false });
    let refused = || Reply::Refused(Refusal::Promised { promise: ballot(20) });
    for (drive, reply) in (0..).zip([OK, OK, refused(), refused()]) {
        machine.on_reply(Round(2), drive, reply);
    }
    machine.on_ballot(ballot(50));
    let mut steps = (0..4).map(|it| machine.on_reply(Round(3), it, Reply::View(reply.clone())));
    let step = steps.find(|step| !matches!(step, Step::Wait | Step::Grace)).unwrap();
    (machine, step)
}

/// A settled entry that was first written at tick `order`, and last at `tick`.
fn settled(operation: u128, order: u64, tick: u64) -> RegisterState {
    let entry = Entry { order: ballot(order), ..entry(operation, ballot(tick)) };
    let entries = vec![Held { entry, settled: true, ..held(operation, ballot(tick)) }];
    RegisterState { entries }
}

fn remembering(accepts: &[(u128, u64)]) -> KeyView {
    let remembered = |(operation, tick): &(u128, u64)| Remembered {
        operation: OperationId(*operation),
        ballot: ballot(*tick),
        at: drive().now,
    };
    let memory = accepts.iter().map(remembered).collect();
    KeyView { memory, promise: ballot(50), ..view(&[]) }
}

/// An older value under a higher ballot is not enough, because only one drive may have that ballot.
#[test]
fn a_loser_needs_no_seal_below_a_newer_value() {
    for (order, needs_seal) in [(20, false), (5, true)] {
        let mut reply = remembering(&[(2, 20)]);
        reply.registers.insert(NULL, settled(2, order, 20));
        let (mut machine, step) = after_race(NULL.into(), &reply);
        assert!(matches!(step, Step::Evaluate(Some(_))), "{step:?}");
        let step = machine.on_decision(Decision::Keep);
        assert_eq!(is_accept(&step), needs_seal, "{step:?}");
        assert_eq!(step == Step::Done(Ok(Decided::Kept)), !needs_seal, "{step:?}");
    }
}

/// Another coordinator adopts the version at tick 30, and another version's register is written.
#[test]
fn an_adopted_version_succeeds_only_if_the_latest_version_was_unchanged_until_its_adoption() {
    for (tick, kind, succeeds) in
        [(40, EntryKind::Put, true), (20, EntryKind::Put, false), (20, EntryKind::Tombstone, true)]
    {
        let mut reply = remembering(&[(1, 30), (2, tick)]);
        let mut other = settled(2, tick, tick);
        other.entries[0].entry.kind = kind;
        reply.registers.insert(VersionId::of(ballot(10)), settled(1, 10, 30));
        reply.registers.insert(VersionId::of(ballot(tick)), other);
        let (_, step) = after_race(Destination::NewVersion, &reply);
        assert_eq!(matches!(step, Step::Done(Ok(Decided::Written(_)))), succeeds, "{step:?}");
        assert_eq!(matches!(step, Step::Done(Err(Failure::Unknown { .. }))), !succeeds, "{step:?}");
    }
}

/// The write has traces, and then loses one Prepare after the other.
#[test]
fn a_resumed_write_gets_new_ballots() {
    let (mut machine, _) = after_race(NULL.into(), &view(&[]));
    let drives = Drives::all_up(4);
    machine = machine.again(drives, entry(1, Ballot::ZERO), drives.up);
    let mut step = machine.start();
    let mut tick = 60;
    while let Step::Ballot { .. } = step {
        tick += 2;
        let Step::Send { round, .. } = machine.on_ballot(ballot(tick)) else { panic!("a Prepare") };
        let refusal = Refusal::Promised { promise: ballot(tick + 1) };
        step = machine.on_reply(round, 0, Reply::Refused(refusal));
    }
    assert!(matches!(step, Step::Done(Err(Failure::Unknown { .. }))), "{step:?}");
    let step = machine.again(drives, entry(1, Ballot::ZERO), drives.up).start();
    assert!(matches!(step, Step::Ballot { .. }), "{step:?}");
}

/// Regression: with parity 1, two of six replies are a read quorum, but five must show an entry to
/// prove it chosen. If the others came after the grace time, a seal adopted its own tombstone again
/// until it ran out of ballots, and AbortMultipartUpload got 503 on a healthy cluster.
#[test]
fn a_machine_does_not_adopt_its_own_seal_again_because_replies_are_slow() {
    let drives = Drives::new(Quorum::new(6, Parity(Some(1))).unwrap());
    let mut machine = Conditional::new(drives, NULL, Subject::Register, OperationId(99)).sealing();
    machine.start();
    machine.on_ballot(ballot(10));
    for drive in 0..2 {
        machine.on_reply(Round(1), drive, Reply::View(view(&[])));
    }
    assert!(is_accept(&machine.on_decision(Decision::Keep)));
    for drive in 0..6 {
        machine.on_reply(Round(2), drive, OK);
    }
    machine.on_ballot(ballot(20));
    let sealed = || Reply::View(view(&[(99, 10)]));
    for drive in 0..4 {
        assert_eq!(machine.on_reply(Round(3), drive, sealed()), Step::Wait);
    }
    assert_eq!(machine.on_grace(), Step::Wait);
    assert!(matches!(machine.on_reply(Round(3), 4, sealed()), Step::Evaluate(Some(_))));
}
