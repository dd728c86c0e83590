//! Tests of the state machine that changes an upload.

use super::*;
use crate::tests::matrix::{table, tables, variant};

type Change = UploadChange<u8, &'static str>;

const OWN: OperationId = OperationId(1);
const NOW: u64 = 1_000_000_000;

fn matrix(first: Change) -> Vec<String> {
    let completing = |operation, deadline_micros| {
        let request = Bytes::new();
        Some(UploadStatus::Completing { operation, request, deadline_micros })
    };
    let completed =
        |request| Some(UploadStatus::Completed { request, answer: 7, deadline_micros: NOW });
    let replies = [
        ("nothing", UploadReply::Status(None)),
        ("open", UploadReply::Status(Some(UploadStatus::Open))),
        ("another completing", UploadReply::Status(completing(OperationId(2), NOW))),
        ("another overdue", UploadReply::Status(completing(OperationId(2), 0))),
        ("completed", UploadReply::Status(completed(Bytes::new()))),
        ("completed otherwise", UploadReply::Status(completed(Bytes::from_static(b"other")))),
        ("frozen", UploadReply::Changed(completing(OWN, NOW + SETTLE_AFTER_MICROS))),
        ("changed", UploadReply::Changed(None)),
        ("sealed, written", UploadReply::Sealed(Some(7))),
        ("sealed, not written", UploadReply::Sealed(None)),
        ("part written", UploadReply::PartWritten),
        ("object written", UploadReply::ObjectWritten(7)),
        ("not open", UploadReply::NotOpen),
        ("rejected", UploadReply::Rejected("rejected")),
        ("outdated", UploadReply::Outdated("outdated")),
        ("waited", UploadReply::Waited),
        ("failed", UploadReply::Failed("failed")),
    ];
    let name = |change: &Change| {
        let mark = match &change.state {
            UploadStep::Sealing(_, after)
            | UploadStep::Finishing(_, _, after)
            | UploadStep::Reopening(_, after) => match after {
                After::Read => "",
                After::Refused => "?",
                After::Unknown(_) => "!",
            },
            _ => "",
        };
        variant(&change.state) + mark
    };
    table(first, &replies, name, |change, reply| change.on_reply(reply, NOW))
}

/// Gives every reply to every reachable state, and compares the transitions with `matrix.txt`.
/// There, `?` marks the steps that clean up the request's own completion after the drives refused
/// it, and `!` marks those after an error.
#[test]
fn the_matrix_of_changes() {
    let firsts = [
        ("settle", Change::settle()),
        ("part", Change::part()),
        ("complete", Change::complete(OWN, Bytes::new())),
        ("abort", Change::abort()),
    ];
    let found = tables(firsts.map(|(name, first)| (name, matrix(first))));
    assert!(found == include_str!("matrix.txt"), "{found}");
}

/// A completion ends with `Contended` if another completion gets ahead of it in every round.
#[test]
fn a_completion_gives_up_in_the_end() {
    let other = || {
        let (operation, request) = (OperationId(2), Bytes::new());
        Some(UploadStatus::Completing { operation, request, deadline_micros: NOW })
    };
    let mut change = Change::complete(OWN, Bytes::new());
    for _ in 0..2 * ROUNDS_MAX {
        let reply = match change.command() {
            UploadCommand::Read => UploadReply::Status(Some(UploadStatus::Open)),
            _ => UploadReply::Status(other()),
        };
        match change.on_reply(reply, NOW) {
            ControlFlow::Continue(next) => change = next,
            ControlFlow::Break(outcome) => return assert_eq!(outcome, UploadOutcome::Contended),
        }
    }
    panic!("it goes on: {change:?}");
}
