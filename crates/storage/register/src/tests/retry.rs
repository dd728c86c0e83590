//! The retry policy, as a table, and the rules that hold for all its inputs.

use std::time::Duration;

use super::*;
use crate::retry::{Facts, Next, Retry, RetryPause, decide, is_last_attempt};

const FAILURES: [Failure; 8] = [
    Failure::Unknown { need: 3, have: 2 },
    Failure::Overtaken,
    Failure::Withdrawn,
    Failure::Contended { attempts: 24 },
    Failure::Refused(Refusal::Crowded),
    Failure::Refused(Refusal::Locked),
    Failure::Short { operation: OperationId(1), need: 2, have: 1 },
    Failure::Unavailable { need: 3, have: 2 },
];

/// Each row has the facts that hold, and the verdict for each of [`FAILURES`]. `a/b` is `a` for a
/// plain write and `b` for a conditional one.
const TABLE: &str = "
    facts          | unknown overtaken withdrawn contended crowded locked short unavailable
                   | machine new       fail      draft/409 draft   fail   draft fail
    resumed        | machine new       fail      draft/409 draft   fail   draft fail
    last           | fail    fail/409  fail      fail/409  fail    fail   fail  fail
    last resumed   | fail    new       fail      fail/409  fail    fail   fail  fail
    stopped        | fail    fail      fail      fail      fail    fail   fail  fail
    bucket         | machine new       fail      fail      fail    fail   fail  fail
    bucket set     | machine new       fail      fail      fail    fail   fail  fail
    set            | machine new       fail      draft     draft   draft  draft draft
    set shape      | machine new       fail      new       new     new    new   new
    set full       | fail    new       fail      draft     draft   draft  draft draft
    set last       | fail    fail/409  fail      fail/409  fail    fail   fail  fail
    drives         | machine new       fail      draft/409 draft   fail   draft draft
    drives full    | fail    new       fail      draft/409 draft   fail   draft draft
    shape          | machine new       fail      new/409   new     fail   new   new
    shape full     | fail    new       fail      new/409   new     fail   new   new
    duplicate      | fail    new       fail      draft/409 draft   fail   draft fail
    undetermined   | machine/fail new  fail      draft/409 draft   fail   draft fail";

const FACTS: [&str; 11] = [
    "conditional",
    "last",
    "resumed",
    "stopped",
    "bucket",
    "set",
    "drives",
    "shape",
    "full",
    "duplicate",
    "undetermined",
];

/// The facts of a sixth attempt, which is the first to meet an entry with too few shards.
fn facts(holds: impl Fn(&str) -> bool) -> Facts {
    Facts {
        attempt: 6,
        shortages: 1,
        is_undetermined: holds("undetermined"),
        is_conditional: holds("conditional"),
        is_last: holds("last"),
        was_resumed: holds("resumed"),
        is_stopped: holds("stopped"),
        bucket_changed: holds("bucket"),
        set_changed: holds("set"),
        drives_changed: holds("drives"),
        needs_reshaping: holds("shape"),
        lacks_space: holds("full"),
        prefers_duplicate: holds("duplicate"),
    }
}

fn word(next: Next) -> &'static str {
    match next {
        Next::Fail => "fail",
        Next::Conflict => "409",
        Next::Retry(Retry::SameMachine, _) => "machine",
        Next::Retry(Retry::SameDraft, _) => "draft",
        Next::Retry(Retry::NewOperation, _) => "new",
    }
}

#[test]
fn the_policy_follows_its_table() {
    for row in TABLE.trim().lines().skip(1) {
        let (names, cells) = row.split_once('|').unwrap();
        let names: Vec<&str> = names.split_whitespace().collect();
        assert!(names.iter().all(|name| FACTS.contains(name)), "{row}");
        let plain = facts(|name| names.contains(&name));
        let verdicts = FAILURES.map(|failure| {
            let [plain, conditional] = [false, true]
                .map(|is_conditional| word(decide(failure, Facts { is_conditional, ..plain })));
            if plain == conditional { plain.to_owned() } else { format!("{plain}/{conditional}") }
        });
        assert_eq!(verdicts[..], cells.split_whitespace().collect::<Vec<_>>(), "{names:?}");
    }
}

/// Tries every failure with every combination of the facts.
#[test]
fn no_input_repeats_a_write_that_may_have_taken_effect() {
    for (bits, failure) in (0..1 << FACTS.len()).flat_map(|bits| FAILURES.map(|it| (bits, it))) {
        let bit = |name: &str| FACTS.iter().position(|it| *it == name).unwrap();
        let facts = facts(|name| bits >> bit(name) & 1 == 1);
        let next = word(decide(failure, facts));
        let allowed: &[&str] = match failure {
            _ if facts.is_stopped => &["fail"],
            Failure::Withdrawn => &["fail"],
            Failure::Unknown { .. } => &["fail", "machine"],
            Failure::Overtaken => &["fail", "409", "new"],
            _ if facts.bucket_changed => &["fail"],
            _ if facts.needs_reshaping => &["fail", "409", "new"],
            _ => &["fail", "409", "draft"],
        };
        assert!(allowed.contains(&next), "{failure:?}, {facts:?}: {next}");
        assert!(next != "409" || facts.is_conditional, "{failure:?}, {facts:?}");
        // The one retry after the last attempt has a new machine, so it is not followed by another.
        let is_extra = failure == Failure::Overtaken && facts.was_resumed;
        assert!(!facts.is_last || is_extra || matches!(next, "fail" | "409"), "{facts:?}");
    }
}

/// A write outwaits a drive that hangs for 3 s, but does not sleep past its deadline.
#[test]
fn the_pauses_of_a_write_fit_into_its_deadline() {
    let total = |failure| -> Duration {
        let pause = |attempt| {
            let is_last = is_last_attempt(attempt, false);
            match decide(
                failure,
                Facts { attempt, shortages: attempt, is_last, ..Facts::default() },
            ) {
                Next::Retry(
                    _,
                    RetryPause::For(it) | RetryPause::Below(it) | RetryPause::AfterSweep(it),
                ) => Some(it),
                Next::Fail | Next::Conflict => None,
            }
        };
        (1..100).map_while(pause).sum()
    };
    let totals = FAILURES.map(|failure| total(failure).as_millis());
    assert_eq!(totals, [7_660, 3_064, 0, 3_064, 7_660, 0, 2_540, 0]);
    assert!(totals.iter().all(|millis| *millis < u128::from(limits::CALL_MICROS / 1_000)));
}
