//! How corrupt shards affect the evaluation of replies, a drive's memory, and finishing a write.

use super::*;

/// The entry of operation 1 under ballot 10, with 2 data shards of 3. `shard` says whether the
/// drive has its shard.
fn mine(shard: ShardStatus) -> Held {
    let entry = Entry { geometry: Geometry::new(2, 3, 1), ..entry(1, ballot(10)) };
    Held { entry, shard, settled: false, holders: HolderMask::default() }
}

fn showing(entries: Vec<Held>) -> KeyView {
    let highest = entries.first().map(|held| held.entry.ballot).unwrap_or_default();
    let registers = Registers::from_iter([(NULL, RegisterState { entries })]);
    KeyView { registers, highest, counts: true, remembers: true, ..KeyView::default() }
}

const HERE: ShardStatus = ShardStatus::Present;
const GONE: ShardStatus = ShardStatus::Missing;

fn judged(basis: Basis, views: [KeyView; 3]) -> Option<Verdict> {
    match judge(basis, Quorum::with_default_parity(3), &views.map(Answer::View), NULL) {
        Judgement::Found(found) => Some(found.verdict),
        Judgement::Absent | Judgement::Unknown { .. } => None,
    }
}

/// Two of three drives accepted an entry, and one of them has lost its shard. The entry counts as
/// lost only if all drives replied to the same Prepare. It stays open after Reads, and while the
/// third drive is rebuilding. It is settled if a drive has it marked as settled.
#[test]
fn what_lost_its_spare_shard_is_out_after_one_prepare_alone() {
    let two = |shard| [showing(vec![mine(HERE)]), showing(vec![mine(shard)])];
    let with = |basis, shard, third: KeyView| {
        let [first, second] = two(shard);
        judged(basis, [first, second, third])
    };
    let prepare = Basis::Prepare;
    assert_eq!(with(prepare, HERE, view(&[])), Some(Verdict::Settled));
    assert_eq!(with(prepare, GONE, view(&[])), None, "never acknowledged, never readable again");
    assert_eq!(with(Basis::Reads, GONE, view(&[])), Some(Verdict::Open), "it may have it by now");
    let unknown = KeyView { counts: false, ..view(&[]) };
    assert_eq!(with(prepare, GONE, unknown), Some(Verdict::Open));
    let flagged = Held { settled: true, ..mine(HERE) };
    let views = [showing(vec![flagged]), showing(vec![mine(GONE)]), view(&[])];
    assert_eq!(judged(prepare, views), Some(Verdict::Settled), "a Settle names A_v holders");
}

/// An offline drive may have the shard that makes a version readable. Here two of five drives show
/// a shard and three shards are needed, so the version is open until the fifth drive replies.
#[test]
fn nothing_is_lost_while_a_drive_is_silent() {
    let shown = Held {
        entry: Entry { geometry: Geometry::new(3, 5, 1), ..mine(HERE).entry },
        ..mine(HERE)
    };
    let with = |fifth: Answer| {
        let two = [showing(vec![shown.clone()]), showing(vec![shown.clone()])];
        let answers: Vec<Answer> = two
            .into_iter()
            .chain([view(&[]), view(&[])])
            .map(Answer::View)
            .chain([fifth])
            .collect();
        judge(Basis::Prepare, Quorum::with_default_parity(5), &answers, NULL)
    };
    let silent = with(Answer::None);
    assert!(
        matches!(&silent, Judgement::Found(head) if head.verdict == Verdict::Open),
        "{silent:?}"
    );
    assert_eq!(with(Answer::View(view(&[]))), Judgement::Absent);
}

/// A higher ballot in a reply to a Read does not prove that a candidate is lost. It shows what that
/// drive did before it replied, but not what the other drives did after they replied.
///
/// Found by `testbed model --part corruption` with seed 8032752: drives 1 and 2 chose a version,
/// and a client read it. While its writer was finishing, drive 0 made a promise, sent an empty view
/// to the next reader, and then accepted the version. The shard on drive 1 was corrupted. The write
/// was retried with another geometry, which all three drives accepted, and then drive 1 replied to
/// the reader. The ballot in the reply of drive 0 suggested that this drive could never get the
/// version.
///
/// Here two drives hold the entry with one shard between them. The third shows a higher promise or
/// a higher entry.
#[test]
fn answers_to_reads_never_show_that_a_version_is_lost() {
    let above = entry(7, ballot(30));
    let above = Held { entry: above, ..mine(HERE) };
    for third in [KeyView { promise: ballot(11), ..view(&[]) }, showing(vec![above])] {
        let views = [showing(vec![mine(HERE)]), showing(vec![mine(GONE)]), third.clone()];
        let answers = views.map(Answer::View);
        let ignored = [OperationId(7)];
        let judged =
            |basis| judge_without(basis, Quorum::with_default_parity(3), &answers, NULL, &ignored);
        let open = |found: &Judgement| matches!(found, Judgement::Found(head) if head.verdict == Verdict::Open);
        assert!(open(&judged(Basis::Reads)), "{third:?}");
        assert_eq!(judged(Basis::Prepare), Judgement::Absent);
    }
}

/// INV-REG-4: a drive that loses the shard of an unsettled entry also removes the operation from
/// its memory, so the outcome is unknown. It keeps remembering a settled entry.
#[test]
fn a_drive_does_not_vouch_for_what_it_lost() {
    let remembered = Remembered { operation: OperationId(1), ballot: ballot(10), at: drive().now };
    for (settled, took) in [(false, false), (true, true)] {
        let mut states = [KeyState::default(), KeyState::default()];
        for state in &mut states {
            state.apply_accept(NULL, mine(HERE));
            state.remember(remembered, HybridTime(0));
        }
        if settled {
            states[1].apply_settle(NULL, OperationId(1), HolderMask::full(3), true);
        }
        assert_eq!(states[1].apply_loss(OperationId(1)), !settled);
        assert_eq!(states[1].memory.is_empty(), !settled);
        let views = states.map(|state| Answer::View(state.view(Ballot::ZERO, true, true)));
        let third = Answer::View(KeyView { remembers: true, ..view(&[]) });
        let found = effect(
            Quorum::with_default_parity(3),
            &[views[0].clone(), views[1].clone(), third],
            OperationId(1),
            &FailedRounds::default(),
        );
        let expected =
            if took { OperationEffect::Took(vec![ballot(10)]) } else { OperationEffect::Unknown };
        assert_eq!(found, expected, "settled: {settled}");
    }
}

/// A delayed duplicate of an Accept does not restore a shard below a promise, because the sender of
/// the Prepare may have concluded that the entry is lost.
#[test]
fn a_late_repetition_brings_nothing_back_below_a_promise() {
    let mut state = KeyState::default();
    state.apply_accept(NULL, mine(GONE));
    let again = mine(HERE).entry;
    let ask = |state: &KeyState| decide_accept(state, &drive(), NULL, &again, HERE);
    assert_eq!(ask(&state), Ok(AcceptVerdict::AddShard));
    state.promise = ballot(11);
    assert_eq!(ask(&state), Ok(AcceptVerdict::Already));
}

/// INV-REG-4: a write that cannot be restored does not succeed, even if it has been replaced since.
///
/// Found by `testbed model --part corruption` with seeds 111 and 231: two of three drives accepted
/// a write and the third refused it, so it was chosen but not acknowledged. One of the two lost its
/// shard to corruption, but still remembered the operation. A sweep found too few shards and sealed
/// the register with a tombstone. The finishing writer took the tombstone for a later deletion, and
/// reported success.
///
/// Here all three drives hold the tombstone, and the drive without its shard remembers nothing. In
/// the second case no shard is lost, so the tombstone is a real deletion.
#[test]
fn a_write_corrupted_before_it_was_acknowledged_is_unknown() {
    for (shard, unknown) in [(GONE, true), (HERE, false)] {
        let entry = Entry { ballot: Ballot::ZERO, ..mine(HERE).entry };
        let mut machine =
            UnconditionalWrite::new(Drives::all_up(3), NULL, entry, HolderMask::full(3));
        machine.start();
        machine.on_ballot(ballot(10));
        machine.on_reply(Round(1), 2, stale());
        machine.on_reply(Round(1), 0, OK);
        machine.on_ballot(ballot(60));
        let gone = Entry {
            kind: EntryKind::Tombstone,
            geometry: Geometry::EMPTY,
            ..super::entry(9, ballot(40))
        };
        let gone = Held { entry: gone, shard: ShardStatus::NoData, ..mine(HERE) };
        let taken = Remembered { operation: OperationId(1), ballot: ballot(10), at: drive().now };
        let mut step = Step::Wait;
        for (drive, shard) in [Some(HERE), Some(shard), None].into_iter().enumerate() {
            let mut view = showing([gone.clone()].into_iter().chain(shard.map(mine)).collect());
            if shard == Some(HERE) {
                view.memory.push(taken);
            }
            step = machine.on_reply(Round(2), drive as u8, Reply::View(view));
            if matches!(step, Step::Done(_)) {
                break;
            }
        }
        let reported = matches!(step, Step::Done(Err(Failure::Unknown { .. })));
        assert!(reported == unknown && matches!(step, Step::Done(_)), "{step:?}");
    }
}
