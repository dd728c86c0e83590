//! Unit tests of the drives' decisions and of the state machines. The model checker
//! (`testbed model`) tests how they work together.

mod corruption;
mod failed_rounds;
pub mod matrix;
mod memory;
mod overwrite;
mod plain;
mod races;
mod restarts;
mod retry;
mod stories;
mod thin;

use bytes::Bytes;
use holdfast_types::{
    Ballot, Entry, EntryKind, Geometry, HybridTime, OperationId, PartList, Quorum, SetEpoch,
    VersionId, WriterId, limits,
};

use crate::{
    command::{Command, Drives, Failure, Machine, Reply, Round, Step},
    decide::{
        AcceptVerdict, DriveContext, Refusal, SettleVerdict, decide_accept, decide_install,
        decide_prepare, decide_settle, raised_ceiling, remembers_since,
    },
    finish::{FailedRounds, OperationEffect, effect},
    judge::{Answer, Basis, Judgement, Verdict, judge, judge_without},
    state::{Held, HolderMask, KeyState, KeyView, RegisterState, Remembered, ShardStatus},
    *,
};

const NULL: VersionId = VersionId::NULL;
const NOW: u64 = 1_000_000_000;

impl Drives {
    const fn all_up(n: u8) -> Self {
        Self::new(Quorum::with_default_parity(n))
    }
}

fn ballot(tick: u64) -> Ballot {
    let time = HybridTime(HybridTime::from_micros(NOW).0 + tick);
    Ballot { generation: 1, time, writer: WriterId(u128::from(tick)) }
}

fn entry(operation: u128, at: Ballot) -> Entry {
    Entry {
        ballot: at,
        order: at,
        operation: OperationId(operation),
        kind: EntryKind::Put,
        geometry: Geometry::new(2, 4, 1),
        metadata: Bytes::new(),
        parts: PartList::EMPTY,
    }
}

fn held(operation: u128, at: Ballot) -> Held {
    let holders = HolderMask::default();
    Held { entry: entry(operation, at), shard: ShardStatus::Present, settled: false, holders }
}

fn drive() -> DriveContext {
    DriveContext {
        now: HybridTime::from_micros(NOW),
        floor: Ballot::ZERO,
        purge_floor: Ballot::ZERO,
        set_epoch: SetEpoch(0),
        memory_since: HybridTime(0),
        ahead_of_clock: false,
    }
}

fn key(entries: &[(u128, u64)]) -> KeyState {
    let mut state = KeyState::default();
    for (operation, tick) in entries {
        state.apply_accept(NULL, held(*operation, ballot(*tick)));
    }
    state
}

fn view_of(versions: &[(u128, &[(u128, u64)])]) -> KeyView {
    let registers = versions.iter().map(|(version, entries)| {
        let entries = entries.iter().map(|(op, tick)| held(*op, ballot(*tick))).collect();
        (VersionId(*version), RegisterState { entries })
    });
    let registers: Registers = registers.collect();
    let heads = registers.values().filter_map(RegisterState::head);
    let highest = heads.map(|h| h.entry.ballot).max().unwrap_or_default();
    KeyView { registers, highest, counts: true, remembers: true, ..KeyView::default() }
}

fn view(entries: &[(u128, u64)]) -> KeyView {
    if entries.is_empty() { view_of(&[]) } else { view_of(&[(0, entries)]) }
}

fn answers(views: &[&[(u128, u64)]]) -> Vec<Answer> {
    views.iter().map(|entries| Answer::View(view(entries))).collect()
}

/// A drive accepts exactly the entries that `docs/internals/protocol/registers.md` allows.
#[test]
fn accept_follows_each_rule() {
    let mut state = key(&[(1, 10)]);
    state.promise = ballot(20);
    let present = ShardStatus::Present;
    let ask = |op, tick| decide_accept(&state, &drive(), NULL, &entry(op, ballot(tick)), present);
    assert_eq!(ask(1, 10), Ok(AcceptVerdict::Already));
    assert_eq!(ask(2, 10), Err(Refusal::BallotReused));
    assert_eq!(ask(2, 9), Err(Refusal::Stale { highest: ballot(10) }));
    assert_eq!(ask(2, 19), Err(Refusal::Promised { promise: ballot(20) }));
    assert_eq!(ask(2, 20), Ok(AcceptVerdict::Record));
    let skew = limits::CLOCK_SKEW_MICROS_MAX + 1;
    let mut wild = entry(2, ballot(30));
    wild.ballot.time = HybridTime::from_micros(NOW + skew);
    let refused = decide_accept(&state, &drive(), NULL, &wild, present);
    assert_eq!(refused, Err(Refusal::TooFarAhead { now: drive().now }));
    let ahead_of_clock = DriveContext { ahead_of_clock: true, ..drive() };
    assert_eq!(
        decide_accept(&state, &ahead_of_clock, NULL, &wild, present),
        Ok(AcceptVerdict::Record)
    );
    assert_eq!(decide_prepare(&state, &ahead_of_clock, wild.ballot), Ok(()));
    let purged = DriveContext { purge_floor: ballot(40), ..drive() };
    let refused = decide_accept(&state, &purged, NULL, &entry(2, ballot(40)), present);
    assert_eq!(refused, Err(Refusal::Purged { floor: ballot(40) }));
}

/// A repeated Accept adds a missing shard. The drive still recognises the Accept after a newer
/// entry has been settled.
#[test]
fn repeated_accepts_change_nothing_but_a_missing_shard() {
    let mut state = KeyState::default();
    let missing = Held { shard: ShardStatus::Missing, ..held(1, ballot(10)) };
    state.apply_accept(NULL, missing);
    let ask = |state: &KeyState| {
        decide_accept(state, &drive(), NULL, &entry(1, ballot(10)), ShardStatus::Present)
    };
    assert_eq!(ask(&state), Ok(AcceptVerdict::AddShard));
    let (operation, at) = (OperationId(1), drive().now);
    state.remember(Remembered { operation, ballot: ballot(10), at }, HybridTime(0));
    state.apply_accept(NULL, held(2, ballot(11)));
    state.apply_settle(NULL, OperationId(2), HolderMask::full(4), true);
    assert_eq!(ask(&state), Ok(AcceptVerdict::Already));
}

/// Restarts do not push the floor beyond the limit for clock skew. The clock stands still during
/// 100 restarts, and each is followed by a promise one tick above the floor.
#[test]
fn restarts_do_not_ratchet_the_ceiling() {
    assert!(decide_prepare(&key(&[(1, 10)]), &drive(), ballot(10)).is_err());
    let mut view = drive();
    let mut ceiling = HybridTime(0);
    for _ in 0..100 {
        let time = view.floor.time.max(view.now).tick();
        let promised = Ballot { generation: 1, time, writer: WriterId(1) };
        assert_eq!(decide_prepare(&KeyState::default(), &view, promised), Ok(()));
        ceiling = raised_ceiling(view.now, ceiling, promised).unwrap_or(ceiling);
        view.floor = Ballot::ceiling(1, ceiling);
    }
    assert!(ceiling.micros() <= NOW + limits::CLOCK_SKEW_MICROS_MAX / 2);
}

/// An Install ignores promises. It is refused below a settled entry, and at or below the purge
/// floor.
#[test]
fn install_is_bound_by_what_is_settled_only() {
    let mut state = key(&[(2, 20)]);
    state.promise = ballot(90);
    let old = entry(1, ballot(10));
    let ask = |state: &KeyState, view: &DriveContext| {
        decide_install(state, view, NULL, &old, ShardStatus::Present)
    };
    assert_eq!(ask(&state, &drive()), Ok(AcceptVerdict::Record));
    state.apply_settle(NULL, OperationId(2), HolderMask::full(4), true);
    assert_eq!(ask(&state, &drive()), Err(Refusal::Stale { highest: ballot(20) }));
    let purged = DriveContext { purge_floor: ballot(10), ..drive() };
    let refused = Err(Refusal::Purged { floor: ballot(10) });
    assert_eq!(ask(&KeyState::default(), &purged), refused);
}

/// A Settle drops older entries only if it names at least `A_v` holders, which is three in a set of
/// four.
#[test]
fn settle_drops_what_lies_below_at_a_v() {
    let state = key(&[(1, 10), (2, 20)]);
    let ask = |holders| {
        decide_settle(
            state.registers.get(&NULL),
            Quorum::with_default_parity(4),
            OperationId(2),
            holders,
        )
    };
    assert_eq!(ask(HolderMask(0b11)), SettleVerdict::Mark { drop_below: false });
    assert_eq!(ask(HolderMask(0b111)), SettleVerdict::Mark { drop_below: true });
    let unknown = decide_settle(
        state.registers.get(&NULL),
        Quorum::with_default_parity(4),
        OperationId(9),
        HolderMask(7),
    );
    assert_eq!(unknown, SettleVerdict::Ignore);
}

/// A drive does not claim to remember all accepts of a key if its memory started too late, has
/// overflowed, or lacks an entry that the drive holds.
#[test]
fn memory_knows_what_it_does_not_know() {
    let since = ballot(5).time;
    assert!(remembers_since(&KeyState::default(), &drive(), since));
    let restarted = DriveContext { memory_since: HybridTime::from_micros(NOW - 1), ..drive() };
    assert!(!remembers_since(&KeyState::default(), &restarted, since));
    // With `ahead_of_clock`, no drive has checked the operation's first ballot against its clock,
    // so the ballot's time does not show that the operation started after the restart.
    let soon = HybridTime::from_micros(NOW + limits::CLOCK_SKEW_MICROS_MAX);
    assert!(remembers_since(&KeyState::default(), &restarted, soon));
    let ahead_of_clock = DriveContext { ahead_of_clock: true, ..restarted };
    assert!(!remembers_since(&KeyState::default(), &ahead_of_clock, soon));
    assert!(!remembers_since(&key(&[(1, 10)]), &drive(), since));
    let mut state = key(&[(1, 10)]);
    let remembered =
        |tick| Remembered { operation: OperationId(1), ballot: ballot(tick), at: drive().now };
    state.remember(remembered(10), HybridTime(0));
    assert!(remembers_since(&state, &drive(), since));
    for tick in 11..11 + state::MEMORY_MAX as u64 {
        state.remember(remembered(tick), HybridTime(0));
    }
    assert!(!remembers_since(&state, &drive(), since));
}

fn verdict(views: &[Answer]) -> Option<(u128, Verdict)> {
    match judge(Basis::Reads, Quorum::with_default_parity(4), views, NULL) {
        Judgement::Found(found) => Some((found.entry.operation.0, found.verdict)),
        Judgement::Absent | Judgement::Unknown { .. } => None,
    }
}

/// The verdicts are those of `docs/internals/protocol/registers.md`, here for
/// n = 4, W = 3 and R = 2.
#[test]
fn judging_counts_one_ballot_and_every_unknown() {
    let same: &[(u128, u64)] = &[(1, 10)];
    assert_eq!(verdict(&answers(&[same, same, same, &[]])), Some((1, Verdict::Settled)));
    assert_eq!(verdict(&answers(&[same, same, &[], &[]])), None);
    // Three drives hold the operation, but under different ballots: an adoption is in progress.
    assert_eq!(verdict(&answers(&[same, same, &[(1, 12)], &[]])), Some((1, Verdict::Open)));
    let mut views = answers(&[same, same, &[], &[]]);
    views[3] = Answer::None;
    assert_eq!(verdict(&views), Some((1, Verdict::Open)));
    views[3] = Answer::View(KeyView { counts: false, ..view(&[]) });
    assert_eq!(verdict(&views), Some((1, Verdict::Open)), "a rebuilding drive is unknown");
    // Only one of the two required shards exists, and no other drive can have one.
    views[0] = Answer::View(view(&[]));
    let narrow = [views[3].clone(), views[1].clone(), views[0].clone(), views[2].clone()];
    assert_eq!(verdict(&narrow), None, "never acknowledged, never readable again");
}

/// The version with the highest order is the latest. The verdict is `Open` if only one drive shows
/// a version that was adopted after the other drives replied.
#[test]
fn the_latest_is_judged_on_one_view() {
    let full = view_of(&[(2, &[(1, 10)]), (1, &[(2, 20)])]);
    let views = vec![Answer::View(full); 4];
    let Judgement::Found(head) = judge_latest(Basis::Reads, Quorum::with_default_parity(4), &views)
    else {
        panic!("absent")
    };
    assert_eq!((head.version, head.verdict), (VersionId(1), Verdict::Settled));
    let mut late = view_of(&[(1, &[(1, 30)])]);
    for register in late.registers.iter_mut().map(|(_, register)| register) {
        register.entries[0].settled = true;
    }
    let early = view_of(&[(3, &[(3, 5)])]);
    let views =
        vec![Answer::View(late), Answer::View(early.clone()), Answer::View(early), Answer::None];
    let Judgement::Found(head) = judge_latest(Basis::Reads, Quorum::with_default_parity(4), &views)
    else {
        panic!("absent")
    };
    assert_eq!(head.verdict, Verdict::Open);
}

/// An operation took effect if three of four drives show it. With two, it had no effect if the
/// drives' memory is complete, and the outcome is unknown otherwise.
#[test]
fn effects_are_proved_by_memory() {
    let judged = |yes: usize, certain: bool| {
        let views = (0..4).map(|index| {
            let mut view = if index < yes { view(&[(1, 10)]) } else { view(&[]) };
            view.remembers = certain;
            Answer::View(view)
        });
        effect(
            Quorum::with_default_parity(4),
            &views.collect::<Vec<_>>(),
            OperationId(1),
            &FailedRounds::default(),
        )
    };
    assert_eq!(judged(3, false), OperationEffect::Took(vec![ballot(10)]));
    assert_eq!(judged(2, true), OperationEffect::None);
    assert_eq!(judged(2, false), OperationEffect::Unknown);
}

// ---- machines ----------------------------------------------------------------------------------

const OK: Reply = Reply::Accepted(ShardStatus::Present);

fn stale() -> Reply {
    Reply::Refused(Refusal::Stale { highest: ballot(50) })
}

/// Starts an unconditional write under ballot 10 on four drives, and gives it `replies`. Returns
/// the machine and its step after the last reply.
fn blind(replies: &[Reply]) -> (UnconditionalWrite, Step<WriteOutcome>) {
    let all = HolderMask::full(4);
    let mut machine = UnconditionalWrite::new(Drives::all_up(4), NULL, entry(1, Ballot::ZERO), all);
    assert!(matches!(machine.start(), Step::Ballot { attempt: 1, .. }));
    let mut step = machine.on_ballot(ballot(10));
    for (drive, reply) in replies.iter().enumerate() {
        step = machine.on_reply(Round(1), drive as u8, reply.clone());
    }
    (machine, step)
}

/// Each combination of accepts, refusals and missing replies leads to the step that
/// `docs/internals/protocol/writes.md` prescribes.
#[test]
fn a_blind_write_follows_each_mix() {
    let (machine, step) = blind(&[OK, OK, OK, OK]);
    assert!(matches!(step, Step::Done(Ok(_))));
    assert_eq!(machine.settlement().map(|s| s.holders), Some(HolderMask::full(4)));
    let (mut machine, step) = blind(&[OK, OK, OK]);
    assert_eq!(step, Step::Grace);
    assert!(matches!(machine.on_grace(), Step::Done(Ok(_))));
    assert_eq!(machine.on_reply(Round(1), 3, OK), Step::Wait);
    assert_eq!(machine.settlement().map(|s| s.holders), Some(HolderMask::full(4)));
    let (mut machine, step) = blind(&[stale(), stale(), stale(), stale()]);
    assert_eq!(step, Step::Ballot { above: ballot(50), attempt: 2 });
    assert!(is_accept(&machine.on_ballot(ballot(51))), "nothing was left behind: write again");
    let (mut machine, step) = blind(&[OK, stale(), stale(), Reply::Silent]);
    assert_eq!(step, Step::Wait, "late: it asks for a ballot at the second refusal");
    assert!(is_prepare(&machine.on_ballot(ballot(51))), "traces are left: finish");
    let (mut machine, _) = blind(&[Reply::Silent, stale(), stale(), stale()]);
    assert!(is_prepare(&machine.on_ballot(ballot(51))), "silence may be an accept: finish");
    let (_, step) = blind(&[OK, OK, Reply::Silent, Reply::Silent]);
    assert_eq!(step, Step::Done(Err(Failure::Unknown { need: 3, have: 2 })));
    let lost = Reply::Refused(Refusal::UploadLost);
    let (_, step) = blind(&[OK, OK, lost, Reply::Silent]);
    assert_eq!(step, Step::Done(Err(Failure::Unknown { need: 3, have: 2 })));
    let crowded = Reply::Refused(Refusal::Crowded);
    let (_, step) = blind(&[crowded.clone(), crowded.clone(), crowded.clone(), crowded]);
    assert_eq!(step, Step::Done(Err(Failure::Refused(Refusal::Crowded))));
}

fn is_accept<O>(step: &Step<O>) -> bool {
    matches!(step, Step::Send { commands, .. } if matches!(commands[0].1, Command::Accept { .. }))
}

fn is_prepare<O>(step: &Step<O>) -> bool {
    matches!(step, Step::Send { commands, .. } if matches!(commands[0].1, Command::Prepare { .. }))
}

/// A partly accepted write is sent again only if the drives' memory proves that it had no effect.
/// If the drives have restarted, its outcome is unknown.
#[test]
fn finish_rests_on_memory() {
    for (certain, writes) in [(true, true), (false, false)] {
        let (mut machine, _) = blind(&[OK, stale(), stale(), Reply::Silent]);
        machine.on_ballot(ballot(51));
        let mut step = Step::Wait;
        for drive in 0..4 {
            let mut view = view(&[(7, 50)]);
            view.remembers = certain;
            let reply = if drive == 3 { Reply::Silent } else { Reply::View(view) };
            step = machine.on_reply(Round(2), drive, reply);
            if is_accept(&step) {
                break;
            }
        }
        assert_eq!(is_accept(&step), writes);
        assert_eq!(matches!(step, Step::Done(Err(Failure::Unknown { .. }))), !writes);
    }
}

/// A write that took effect and was overwritten first adopts the newer entry, if that has no spare
/// shard. Otherwise the loss of one drive loses both, as the model checker showed. Here three of
/// five drives hold the newer entry, which has three data shards.
#[test]
fn an_overtaken_write_waits_for_its_successor() {
    let wide = |op, tick| {
        let mut held = held(op, ballot(tick));
        held.entry.geometry = Geometry::new(3, 5, 1);
        held
    };
    let all = HolderMask::full(5);
    let mut machine = UnconditionalWrite::new(Drives::all_up(5), NULL, wide(1, 0).entry, all);
    machine.start();
    machine.on_ballot(ballot(10));
    for (drive, reply) in [OK, stale(), stale()].into_iter().enumerate() {
        machine.on_reply(Round(1), drive as u8, reply);
    }
    machine.on_ballot(ballot(60));
    let mut step = Step::Wait;
    for drive in 0..5 {
        let mut view = view(&[]);
        let entries = if drive < 3 { vec![wide(7, 50), wide(1, 10)] } else { Vec::new() };
        if drive < 3 {
            view.registers.insert(NULL, RegisterState { entries });
        }
        step = machine.on_reply(Round(2), drive, Reply::View(view));
        if is_accept(&step) {
            break;
        }
    }
    let Step::Send { commands, .. } = step else { panic!("{step:?}") };
    assert!(matches!(&commands[0].1, Command::Accept { entry, .. }
        if entry.operation == OperationId(7)));
}

/// With two of four drives online, a write fails before it sends anything.
#[test]
fn a_write_without_quorum_sends_nothing() {
    let drives = Drives { quorum: Quorum::with_default_parity(4), up: HolderMask(0b11) };
    let mut machine =
        UnconditionalWrite::new(drives, NULL, entry(1, Ballot::ZERO), HolderMask::full(4));
    let failure = Failure::Unavailable { need: 3, have: 2 };
    assert_eq!(machine.start(), Step::Done(Err(failure)));
}

fn conditional() -> Conditional {
    let mut machine = Conditional::new(Drives::all_up(4), NULL, Subject::Latest, OperationId(99));
    machine.start();
    assert!(is_prepare(&machine.on_ballot(ballot(30))));
    machine
}

/// A condition is never evaluated against an open head. Here two of four drives hold the head, and
/// two do not reply.
#[test]
fn an_open_head_is_adopted_before_the_decision() {
    let mut machine = conditional();
    let mut step = Step::Wait;
    for drive in 0..4 {
        let reply = if drive < 2 { Reply::View(view(&[(7, 10)])) } else { Reply::Silent };
        step = machine.on_reply(Round(1), drive, reply);
    }
    let Step::Send { commands, .. } = step else { panic!("{step:?}") };
    let adopts = |command: &Command| {
        matches!(command, Command::Accept { entry, .. }
            if entry.ballot == ballot(30) && entry.order == ballot(10))
    };
    assert!(commands.iter().all(|(_, command)| adopts(command)));
}

/// A conditional write that one drive accepted seals the register before it reports that its
/// condition failed, so that its entry cannot be chosen later.
#[test]
fn a_failed_condition_seals_its_traces() {
    let mut machine = conditional();
    machine.on_reply(Round(1), 0, Reply::View(view(&[])));
    assert_eq!(machine.on_reply(Round(1), 1, Reply::View(view(&[]))), Step::Evaluate(None));
    let own = HolderMask::full(4);
    let write = Decision::Write { entry: entry(1, Ballot::ZERO), own, keeps_order: false };
    assert!(is_accept(&machine.on_decision(write)));
    for (drive, reply) in [OK, stale(), stale()].into_iter().enumerate() {
        machine.on_reply(Round(2), drive as u8, reply);
    }
    assert!(is_prepare(&machine.on_ballot(ballot(60))));
    let mut other = view(&[(7, 50)]);
    for register in other.registers.iter_mut().map(|(_, register)| register) {
        register.entries[0].settled = true;
        register.entries[0].entry.order = ballot(5);
    }
    machine.on_reply(Round(3), 1, Reply::View(other.clone()));
    let step = machine.on_reply(Round(3), 2, Reply::View(other));
    assert!(matches!(&step, Step::Evaluate(Some(c)) if c.entry.operation == OperationId(7)));
    let seal = machine.on_decision(Decision::Keep);
    let Step::Send { commands, .. } = &seal else { panic!("{seal:?}") };
    assert!(matches!(&commands[0].1, Command::Accept { entry, .. }
        if entry.operation == OperationId(7) && entry.ballot == ballot(60)));
    let mut step = Step::Wait;
    for drive in 0..4 {
        step = machine.on_reply(Round(4), drive, OK);
    }
    assert_eq!(step, Step::Done(Ok(Decided::Kept)));
}

/// A read queries R drives, and queries more only if their replies leave the head open.
#[test]
fn a_read_asks_just_enough_drives() {
    let mut machine = QuorumRead::new(Drives::all_up(4), Target::Latest, &[2, 0, 1, 3]);
    let step = machine.start();
    assert!(matches!(&step, Step::Send { commands, .. } if commands.len() == 2));
    machine.on_reply(Round(0), 2, Reply::View(view(&[])));
    let step = machine.on_reply(Round(0), 0, Reply::View(view(&[])));
    assert_eq!(step, Step::Done(Ok(ReadResult::Found(None))));
    let mut machine = QuorumRead::new(Drives::all_up(4), Target::Latest, &[2, 0, 1, 3]);
    machine.start();
    machine.on_reply(Round(0), 2, Reply::View(view(&[(1, 10)])));
    let step = machine.on_reply(Round(0), 0, Reply::View(view(&[])));
    assert!(matches!(&step, Step::Send { commands, .. } if commands.len() == 2));
}

/// Resolving an open version with too few shards fails with the numbers of available and required
/// shards.
#[test]
fn resolving_without_shards_names_what_is_missing() {
    let target = Target::Version(NULL);
    let mut machine = Resolve::new(Drives::all_up(4), target, ResolveMode::Open);
    machine.start();
    machine.on_ballot(ballot(30));
    let mut step = Step::Wait;
    for drive in 0..4 {
        let reply = match drive {
            0 => Reply::View(view(&[(1, 10)])),
            1 => Reply::View(view(&[])),
            _ => Reply::Silent,
        };
        step = machine.on_reply(Round(1), drive, reply);
    }
    let failure = Failure::Short { operation: OperationId(1), need: 2, have: 1 };
    assert_eq!(step, Step::Done(Err(failure)));
}
