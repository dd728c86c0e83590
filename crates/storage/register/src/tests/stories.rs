//! Regression tests, mostly for bugs that the model checker found. Each uses one state machine and
//! a few replies.

use super::*;

/// The view of a drive with two registers. One holds operation 1 under the ballot of an adoption.
/// The other holds the tombstone (operation 9) of a newer version.
fn adopted_below_a_deleted_version() -> KeyView {
    let mine =
        Held { entry: Entry { ballot: ballot(30), ..entry(1, ballot(10)) }, ..held(1, NOW_0) };
    let gone =
        Entry { kind: EntryKind::Tombstone, geometry: Geometry::EMPTY, ..entry(9, ballot(40)) };
    let gone = Held { settled: true, shard: ShardStatus::NoData, ..of(gone) };
    let mut view = view_of(&[]);
    view.registers.insert(VersionId::of(ballot(10)), RegisterState { entries: vec![mine] });
    view.registers.insert(VersionId::of(ballot(20)), RegisterState { entries: vec![gone] });
    view.highest = ballot(40);
    view
}

const NOW_0: Ballot = Ballot::ZERO;

fn of(entry: Entry) -> Held {
    Held { entry, shard: ShardStatus::Present, settled: false, holders: HolderMask::default() }
}

/// A write of a new version at tick 10 that one drive accepted and two refused. It has sent its
/// Prepare at tick 60.
fn finishing() -> UnconditionalWrite {
    let all = HolderMask::full(4);
    let mut machine =
        UnconditionalWrite::new(Drives::all_up(4), Destination::NewVersion, entry(1, NOW_0), all);
    machine.start();
    machine.on_ballot(ballot(10));
    let stale = Reply::Refused(Refusal::Stale { highest: ballot(20) });
    let accepted = Reply::Accepted(ShardStatus::Present);
    for (drive, reply) in [accepted, stale.clone(), stale].into_iter().enumerate() {
        machine.on_reply(Round(1), drive as u8, reply);
    }
    machine.on_ballot(ballot(60));
    machine
}

/// A write whose version may have been read below a newer one does not succeed as the latest.
///
/// Found by `testbed model --replay 5290450`: some drives accepted a write and others refused it. A
/// second version was then written and acknowledged. A reader adopted the first version with its
/// old order, below the second, which was then deleted. The first writer finished, found its
/// version on top, gave it a new order and reported success. But clients had already seen that
/// version while it was not the latest.
///
/// Here three drives hold the adopted version and the tombstone.
#[test]
fn a_write_seen_below_a_version_since_deleted_is_unknown() {
    let mut machine = finishing();
    let mut step = Step::Wait;
    for drive in 0..4 {
        let view = if drive < 3 { adopted_below_a_deleted_version() } else { view(&[]) };
        step = machine.on_reply(Round(2), drive, Reply::View(view));
    }
    assert!(matches!(step, Step::Done(Err(Failure::Unknown { .. }))), "{step:?}");
}

/// The first Accept that `machine` sends when only one drive holds its version, and a newer version
/// has an entry of `kind`.
fn accept_of_unchosen_write(
    machine: &mut UnconditionalWrite,
    kind: EntryKind,
) -> (VersionId, Entry) {
    for drive in 0..4 {
        let mut view = adopted_below_a_deleted_version();
        view.registers.remove(&VersionId::of(ballot(10)));
        entries_mut(&mut view.registers).for_each(|above| above.entry.kind = kind);
        if drive == 0 {
            let mine = RegisterState { entries: vec![held(1, ballot(10))] };
            view.registers.insert(VersionId::of(ballot(10)), mine);
        }
        if let Step::Send { commands, .. } = machine.on_reply(Round(2), drive, Reply::View(view))
            && let Command::Accept { version, entry, .. } = &commands[0].1
        {
            return (*version, entry.clone());
        }
    }
    panic!("nothing was sent");
}

/// With the same tombstone as in the previous test, a version that only one drive holds is written
/// again, because no client can have read it.
#[test]
fn a_write_that_nobody_chose_becomes_the_latest() {
    let (version, entry) = accept_of_unchosen_write(&mut finishing(), EntryKind::Tombstone);
    assert_eq!(version, VersionId::of(ballot(10)));
    assert_eq!((entry.operation, entry.order), (OperationId(1), ballot(10)));
}

/// INV-VERSION-2: below a live version, the write is sealed and never repeated under its ID.
#[test]
fn an_overtaken_write_is_sealed() {
    let mut machine = finishing();
    let (version, entry) = accept_of_unchosen_write(&mut machine, EntryKind::DeleteMarker);
    assert_eq!((version, entry.kind), (VersionId::of(ballot(10)), EntryKind::Tombstone));
    let accepted = |drive| machine.on_reply(Round(3), drive, Reply::Accepted(ShardStatus::NoData));
    let steps: Vec<_> = (0..4).map(accepted).collect();
    assert_eq!(steps[3], Step::Done(Err(Failure::Overtaken)));
}

/// INV-VERSION-1: if two new versions had the same time, their IDs could rank the later one lower.
#[test]
fn a_version_needs_a_later_time_than_the_key_has_seen() {
    let same_time = Ballot { writer: WriterId(u128::MAX), ..ballot(10) };
    let state = key(&[(1, 10)]);
    let verdict = |version| {
        decide_accept(&state, &drive(), version, &entry(2, same_time), ShardStatus::Present)
    };
    assert_eq!(verdict(NULL), Ok(AcceptVerdict::Record));
    assert_eq!(verdict(VersionId::of(same_time)), Err(Refusal::Stale { highest: ballot(10) }));
}

/// INV-REG-5: a version that may have been read keeps its rank among the key's versions.
///
/// Found by `testbed model --replay 20597428`: a reader adopted a version, read it as the latest
/// and settled it. A newer, open version was then adopted and read as the latest. The writer of the
/// first version, whose Prepare came in between, wrote it again with its new ballot as the order.
/// Two of four drives accepted that. It was not chosen, but those drives had the version marked as
/// settled, so readers took it for the latest again.
///
/// Here all drives hold the version as the reader adopted it, with and without the settled flag.
#[test]
fn a_write_that_others_chose_keeps_its_place() {
    for settled in [true, false] {
        let mut machine = finishing();
        let mut step = Step::Wait;
        for drive in 0..4 {
            let mut view = adopted_below_a_deleted_version();
            view.registers.remove(&VersionId::of(ballot(20)));
            view.highest = ballot(30);
            let mine = view.registers.get_mut(&VersionId::of(ballot(10))).unwrap();
            mine.entries[0].settled = settled;
            step = machine.on_reply(Round(2), drive, Reply::View(view));
            if is_accept(&step) {
                break;
            }
        }
        let Step::Send { commands, .. } = step else { panic!("{step:?}") };
        let kept = |command: &Command| {
            matches!(command, Command::Accept { entry, .. }
                if entry.ballot == ballot(60) && entry.order == ballot(10))
        };
        assert!(commands.iter().all(|(_, command)| kept(command)), "{commands:?}");
    }
}

/// A conditional write that must seal waits for the replies that can show an open head to be
/// settled. A read quorum alone cannot show that if R < W, so a write that adopted the head at once
/// would repeat the adoption until it ran out of attempts.
///
/// Here three of four drives hold the head. Two reply first, and then the third.
#[test]
fn sealing_waits_for_what_settles_an_open_head() {
    let machine = Conditional::new(Drives::all_up(4), NULL, Subject::Register, OperationId(99));
    let mut machine = machine.sealing();
    machine.start();
    machine.on_ballot(ballot(30));
    machine.on_reply(Round(1), 0, Reply::View(view(&[(7, 10)])));
    let step = machine.on_reply(Round(1), 1, Reply::View(view(&[(7, 10)])));
    assert_eq!(step, Step::Grace);
    let step = machine.on_reply(Round(1), 2, Reply::View(view(&[(7, 10)])));
    assert!(matches!(&step, Step::Evaluate(Some(head)) if head.verdict == Verdict::Settled));
}

/// A write with 2 data shards of 4 that two drives accepted and two did not reply to. It is being
/// retried as operation 2, on three drives.
fn begun_again() -> UnconditionalWrite {
    let all = HolderMask::full(4);
    let mut machine = UnconditionalWrite::new(Drives::all_up(4), NULL, entry(1, NOW_0), all);
    machine.start();
    machine.on_ballot(ballot(10));
    let mut step = Step::Wait;
    for drive in 0..4 {
        let accepted = Reply::Accepted(ShardStatus::Present);
        let reply = if drive < 2 { accepted } else { Reply::Silent };
        step = machine.on_reply(Round(1), drive, reply);
    }
    assert!(matches!(step, Step::Done(Err(Failure::Unknown { .. }))), "{step:?}");
    let three = Drives { up: HolderMask(0b111), ..Drives::all_up(4) };
    let mut machine = machine.again(three, entry(2, NOW_0), three.up);
    assert!(matches!(machine.start(), Step::Ballot { above, .. } if above == ballot(10)));
    machine.on_ballot(ballot(20));
    machine
}

/// A retried write takes effect only once. Here three drives remember that the first attempt was
/// adopted at tick 15, and operation 7 has overwritten it, so nothing is written again.
#[test]
fn a_write_begun_again_is_not_written_over_what_overtook_it() {
    let mut machine = begun_again();
    let mut step = Step::Wait;
    for drive in 0..3 {
        let mut overtaken = view(&[(7, 18)]);
        overtaken
            .registers
            .iter_mut()
            .map(|(_, register)| register)
            .for_each(|r| r.entries[0].settled = true);
        let at = HybridTime::from_micros(NOW);
        overtaken.memory = vec![Remembered { operation: OperationId(1), ballot: ballot(15), at }];
        step = machine.on_reply(Round(2), drive, Reply::View(overtaken));
    }
    assert!(matches!(step, Step::Done(Ok(_))), "{step:?}");
}

/// If the first attempt is the head, the retry replaces it under the new ballot and keeps its
/// order. Two drives hold the first attempt, with and without a third one.
#[test]
fn a_write_begun_again_takes_the_place_of_its_first_shape() {
    for third in [&[(1, 10)][..], &[]] {
        let mut machine = begun_again();
        let mut step = Step::Wait;
        for (drive, held) in [&[(1, 10)][..], &[(1, 10)], third].into_iter().enumerate() {
            step = machine.on_reply(Round(2), drive as u8, Reply::View(view(held)));
            if is_accept(&step) {
                break;
            }
        }
        let Step::Send { commands, .. } = step else { panic!("{step:?}") };
        let Command::Accept { entry, .. } = &commands[0].1 else { panic!("{commands:?}") };
        assert_eq!((entry.operation, entry.ballot), (OperationId(2), ballot(20)));
        assert_eq!(entry.order, ballot(10), "it may have been read in that place (INV-REG-5)");
    }
}

/// A version that was adopted late is not the latest just because a read's replies show no other.
///
/// Found by `testbed model --replay 23784004`: one drive replied to a read while it held nothing,
/// and then accepted a version that was acknowledged. Another drive missed that version, accepted
/// the late adoption of a version with a lower order, and replied. The reader took the adopted
/// version for the latest.
///
/// The cases are those two replies, two replies from after the adoption, and a `null` version.
#[test]
fn a_version_that_stands_alone_is_judged_on_one_view() {
    let settled = |version: u128| {
        let mut view = view_of(&[(version, &[(1, 30)])]);
        let registers = entries_mut(&mut view.registers);
        registers.for_each(|held| held.settled = true);
        Answer::View(view)
    };
    let judged = |answers: [Answer; 2]| {
        let [first, second] = answers;
        match judge_latest(
            Basis::Reads,
            Quorum::with_default_parity(4),
            &[first, second, Answer::None, Answer::None],
        ) {
            Judgement::Found(head) => head.verdict,
            other => panic!("{other:?}"),
        }
    };
    let early = || Answer::View(view_of(&[]));
    assert_eq!(judged([early(), settled(1)]), Verdict::Open);
    assert_eq!(judged([settled(1), settled(1)]), Verdict::Settled);
    assert_eq!(judged([early(), settled(0)]), Verdict::Settled);
}

/// A drive's early, empty reply is not combined with replies from after an adoption to prove that a
/// version was never chosen.
///
/// Found by the model checker: a read queried a drive that held nothing yet. Three of four drives,
/// including that one, then accepted version 1, which was acknowledged. After that, version 2 was
/// adopted with a lower order. Two late replies showed the adoption, but one of those drives had
/// missed version 1. With the early reply, two drives seemed to lack version 1, so it counted as
/// never chosen.
///
/// The cases are those three replies, and the same with a late reply from the first drive.
#[test]
fn early_answers_prove_nothing_beside_late_ones() {
    let late = |both: bool| {
        let mut view = view_of(&[(2, &[(1, 30)]), (1, &[(2, 20)])]);
        for held in entries_mut(&mut view.registers) {
            held.entry.order = held.entry.ballot;
        }
        let adopted = &mut view.registers.get_mut(&VersionId(2)).unwrap().entries[0];
        (adopted.entry.order, adopted.settled) = (ballot(10), true);
        if !both {
            view.registers.remove(&VersionId(1));
        }
        Answer::View(view)
    };
    let judged = |first: Answer| match judge_latest(
        Basis::Reads,
        Quorum::with_default_parity(4),
        &[first, late(true), late(false), Answer::None],
    ) {
        Judgement::Found(head) => (head.version.0, head.verdict),
        other => panic!("{other:?}"),
    };
    assert_eq!(judged(Answer::View(view_of(&[]))), (1, Verdict::Open));
    assert_eq!(judged(late(true)), (1, Verdict::Open));
}

/// A conditional create with 2 data shards of 4 that two drives accepted and two did not reply to.
/// It is being retried as operation 2, on three drives.
fn create_begun_again() -> Conditional {
    let mut machine = Conditional::new(Drives::all_up(4), NULL, Subject::Register, OperationId(99));
    machine.start();
    machine.on_ballot(ballot(10));
    let mut step = Step::Wait;
    for drive in 0..4 {
        step = machine.on_reply(Round(1), drive, Reply::View(view(&[])));
    }
    assert!(matches!(step, Step::Wait), "decided on two answers: {step:?}");
    let own = HolderMask::full(4);
    machine.on_decision(Decision::Write { entry: entry(1, NOW_0), own, keeps_order: false });
    for drive in 0..4 {
        let accepted = Reply::Accepted(ShardStatus::Present);
        let reply = if drive < 2 { accepted } else { Reply::Silent };
        step = machine.on_reply(Round(2), drive, reply);
    }
    assert!(matches!(step, Step::Done(Err(Failure::Unknown { .. }))), "{step:?}");
    let three = Drives { up: HolderMask(0b111), ..Drives::all_up(4) };
    let mut machine = machine.again(three, entry(2, NOW_0), three.up);
    machine.start();
    machine.on_ballot(ballot(20));
    machine
}

/// A retried conditional write replaces its first attempt if that is the head, and keeps its order.
/// The condition is not evaluated again, because the first attempt would make it fail.
#[test]
fn a_create_begun_again_does_not_fail_on_its_own_first_shape() {
    let mut machine = create_begun_again();
    let mut step = Step::Wait;
    for (drive, held) in [&[(1, 10)][..], &[(1, 10)], &[]].into_iter().enumerate() {
        step = machine.on_reply(Round(3), drive as u8, Reply::View(view(held)));
        if is_accept(&step) {
            break;
        }
    }
    let Step::Send { commands, round } = step.clone() else { panic!("{step:?}") };
    assert_eq!(commands.len(), 3);
    let Command::Accept { entry, .. } = &commands[0].1 else { panic!("{commands:?}") };
    assert_eq!((entry.operation, entry.ballot), (OperationId(2), ballot(20)));
    assert_eq!(entry.order, ballot(10), "it may have been read in that place (INV-REG-5)");
    for drive in 0..3 {
        step = machine.on_reply(round, drive, Reply::Accepted(ShardStatus::Present));
    }
    let Step::Done(Ok(Decided::Written(written))) = step else { panic!("{step:?}") };
    assert_eq!(written.operation, OperationId(2));
}

/// A retried create succeeds without writing if its first attempt was chosen and then overwritten.
/// Three drives remember an adoption of the first attempt, and hold operation 7 as settled.
#[test]
fn a_create_begun_again_is_not_written_over_what_overtook_it() {
    let mut machine = create_begun_again();
    let mut step = Step::Wait;
    for drive in 0..3 {
        let mut overtaken = view(&[(7, 18)]);
        overtaken
            .registers
            .iter_mut()
            .map(|(_, register)| register)
            .for_each(|r| r.entries[0].settled = true);
        let at = HybridTime::from_micros(NOW);
        overtaken.memory = vec![Remembered { operation: OperationId(1), ballot: ballot(15), at }];
        step = machine.on_reply(Round(3), drive, Reply::View(overtaken));
    }
    assert!(matches!(step, Step::Done(Ok(Decided::Written(_)))), "{step:?}");
}

/// If the first attempt cannot have been chosen, the condition is evaluated again. Three drives
/// hold operation 7 as settled, and do not remember the create.
#[test]
fn a_create_begun_again_that_nobody_chose_is_decided_anew() {
    let mut machine = create_begun_again();
    let mut step = Step::Wait;
    for drive in 0..3 {
        let mut others = view(&[(7, 18)]);
        others
            .registers
            .iter_mut()
            .map(|(_, register)| register)
            .for_each(|r| r.entries[0].settled = true);
        step = machine.on_reply(Round(3), drive, Reply::View(others));
        if matches!(step, Step::Evaluate(_)) {
            break;
        }
    }
    assert!(matches!(&step, Step::Evaluate(Some(head)) if head.entry.operation == OperationId(7)));
}

/// One drive accepts the deletion of a version, one refuses it and one is offline. All have
/// restarted, so none remembers. Another client's tombstone is settled in the register.
#[test]
fn a_deletion_that_lost_to_another_needs_no_memory() {
    let version = VersionId::of(ballot(1));
    let tombstone = |operation, at| Entry {
        kind: EntryKind::Tombstone,
        geometry: Geometry::EMPTY,
        ..entry(operation, at)
    };
    let showing = |entry: Entry| {
        let mut view = KeyView { highest: entry.ballot, remembers: false, ..view(&[]) };
        let entries = vec![Held { settled: true, ..of(entry) }];
        view.registers.insert(version, RegisterState { entries });
        Reply::View(view)
    };
    let three = Drives { up: HolderMask(0b111), ..Drives::all_up(4) };
    let mut machine = Conditional::new(three, version, Subject::Register, OperationId(99));
    machine.start();
    machine.on_ballot(ballot(10));
    for drive in 0..2 {
        machine.on_reply(Round(1), drive, showing(entry(7, ballot(1))));
    }
    let entry = tombstone(1, NOW_0);
    machine.on_decision(Decision::Write { entry, own: three.up, keeps_order: false });
    machine.on_reply(Round(2), 0, Reply::Accepted(ShardStatus::NoData));
    machine.on_reply(Round(2), 1, Reply::Refused(Refusal::Promised { promise: ballot(20) }));
    machine.on_ballot(ballot(30));
    machine.on_reply(Round(3), 0, showing(tombstone(2, ballot(20))));
    let step = machine.on_reply(Round(3), 1, showing(tombstone(2, ballot(20))));
    let is_other = |head: &Candidate| head.entry.operation == OperationId(2);
    assert!(matches!(&step, Step::Evaluate(Some(head)) if is_other(head)), "{step:?}");
}
