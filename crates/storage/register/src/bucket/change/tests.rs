//! Tests of the state machine that changes a bucket.

use std::collections::VecDeque;

use super::*;
use crate::{
    bucket::ReplacementDecision,
    tests::matrix::{table, tables, variant},
};

type Change = BucketChange<&'static str>;

const NOW: u64 = 1_000_000_000;

/// A reply with the registration of bucket `id`.
fn registered(id: u128, phase: BucketPhase, is_overdue: bool) -> BucketReply<&'static str> {
    let fresh = Registration::creating(BucketId(id), NOW);
    let stamp = BucketStamp { phase, ..fresh.stamp };
    let deadline_micros = if is_overdue { 0 } else { fresh.deadline_micros };
    BucketReply::Registered(Some(Registration { stamp, deadline_micros, ..fresh }))
}

fn matrix(first: Change) -> Vec<String> {
    use BucketPhase::{Creating, Deleting, Live};
    let replies = [
        ("nothing", BucketReply::Registered(None)),
        ("creating", registered(7, Creating, false)),
        ("creating overdue", registered(7, Creating, true)),
        ("live", registered(7, Live, true)),
        ("deleting", registered(7, Deleting, false)),
        ("deleting overdue", registered(7, Deleting, true)),
        ("another creating", registered(8, Creating, false)),
        ("another live", registered(8, Live, true)),
        ("replaced", BucketReply::Replaced),
        ("installed", BucketReply::Installed),
        ("empty", BucketReply::Listed { is_empty: true }),
        ("not empty", BucketReply::Listed { is_empty: false }),
        ("outdated", BucketReply::Outdated),
        ("waited", BucketReply::Waited),
        ("failed", BucketReply::Failed("cause")),
    ];
    let name = |change: &Change| {
        let name = variant(&change.state) + if change.is_settling { "*" } else { "" };
        match &change.state {
            BucketStep::Deciding(_, outcome, error) => {
                let mark = if error.is_some() { "!" } else { "" };
                format!("{name}{mark} {:?}", outcome.stamp.phase)
            }
            BucketStep::Closing(outcome) => format!("{name} {:?}", outcome.stamp.phase),
            BucketStep::Informing(creating, _) | BucketStep::Confirming(creating, _)
                if creating.stamp.id != BucketId(7) =>
            {
                name + " other"
            }
            _ => name,
        }
    };
    table(first, &replies, name, |change, reply| change.on_reply(reply, NOW))
}

/// Gives every reply to every reachable state, and compares the transitions with `matrix.txt`.
/// There, `*` marks the steps that complete an interrupted change, and `!` marks a state that has
/// saved an error.
#[test]
fn the_matrix_of_changes() {
    let firsts = [
        ("settle", Change::settle()),
        ("delete", Change::delete()),
        ("create", Change::create(BucketId(7), NOW)),
        ("configure", Change::configure(OperationId(5))),
    ];
    let found = tables(firsts.map(|(name, first)| (name, matrix(first))));
    assert!(found == include_str!("matrix.txt"), "{found}");
}

/// A change ends with `Contended` if the drives report a newer stamp in every round.
#[test]
fn a_change_gives_up_in_the_end() {
    let mut change = Change::delete();
    for _ in 0..2 * ROUNDS_MAX {
        let reply = match change.command() {
            BucketCommand::Read => registered(8, BucketPhase::Live, true),
            _ => BucketReply::Outdated,
        };
        match change.on_reply(reply, NOW) {
            ControlFlow::Continue(next) => change = next,
            ControlFlow::Break(outcome) => return assert_eq!(outcome, BucketOutcome::Contended),
        }
    }
    panic!("it goes on: {change:?}");
}

/// The deletions take turns at one instant, so their marks are equal.
#[test]
fn only_one_of_two_simultaneous_deletions_succeeds() {
    let mut stored = Registration::creating(BucketId(7), NOW).into_phase(BucketPhase::Live, NOW);
    let mut running = VecDeque::from([Change::delete(), Change::delete()]);
    let mut outcomes = Vec::new();
    while let Some(change) = running.pop_front() {
        let reply = match change.command() {
            BucketCommand::Read => BucketReply::Registered(stored),
            BucketCommand::Replace(replacement) => match replacement.decide(stored) {
                ReplacementDecision::Write => {
                    let Replacement { to, .. } = replacement;
                    stored = (to.stamp.phase != BucketPhase::Deleted).then_some(to);
                    BucketReply::Replaced
                }
                ReplacementDecision::AlreadyApplied => BucketReply::Replaced,
                ReplacementDecision::Overtaken => BucketReply::Registered(stored),
            },
            BucketCommand::Install(_) => BucketReply::Installed,
            BucketCommand::List(_) => BucketReply::Listed { is_empty: true },
            BucketCommand::Wait => BucketReply::Waited,
        };
        match change.on_reply(reply, NOW) {
            ControlFlow::Continue(next) => running.push_back(next),
            ControlFlow::Break(outcome) => outcomes.push(outcome),
        }
    }
    assert!(outcomes.contains(&BucketOutcome::Deleted(BucketId(7))), "{outcomes:?}");
    assert!(outcomes.contains(&BucketOutcome::NoBucket), "{outcomes:?}");
}
