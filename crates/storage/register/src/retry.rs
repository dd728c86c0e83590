//! The retry policy: what a write does after its machine has failed
//! (`docs/internals/protocol/writes.md`). The engine and the model checker both call [`decide`].
//!
//! An *attempt* is one run of a machine, from its start to its outcome. A *draft* is the content of
//! a write, and its *shape* is the way in which that content is erasure-coded.

use std::time::Duration;

use holdfast_types::Backoff;

use crate::{command::Failure, decide::Refusal};

/// The most attempts of one write, except as [`decide`] says for an overtaken one.
const ATTEMPTS_MAX: u32 = 12;

/// The most attempts that fail to adopt another writer's entry. Their pauses add up to 2.5 s, which
/// is how long a reader waits for such an entry.
const SHORTAGES_MAX: u32 = 8;

/// The most attempts of a conditional write whose outcome no drive of the set can tell. Each looks
/// at one more version. Unlike a plain write, it cannot succeed by being overwritten later.
const UNDETERMINED_ATTEMPTS_MAX: u32 = 6;

/// The pause while a write waits for drives, or for another writer that does. The pauses of all
/// attempts add up to 7.7 s, which outlasts the time until a silent drive counts as offline.
const WAIT: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(1_280));

/// The limit on the pause after a lost race. It starts at two round trips with their flushes.
const RACE: Backoff = Backoff::new(Duration::from_millis(8), Duration::from_millis(512));

/// Whether an attempt, counted from 1, is the last. The first attempt that begins after the write's
/// deadline is still made, because the one before it may have spent all the time on dead drives.
#[must_use]
pub const fn is_last_attempt(attempt: u32, is_past_deadline: bool) -> bool {
    attempt >= ATTEMPTS_MAX || is_past_deadline
}

/// What is known about a failed attempt, besides its [`Failure`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Facts {
    /// Whether the write has a condition.
    pub is_conditional: bool,
    /// The number of the attempt, from 1.
    pub attempt: u32,
    /// The number of attempts, including this one, that ended as [`Failure::Short`].
    pub shortages: u32,
    /// The result of [`is_last_attempt`] when the attempt began.
    pub is_last: bool,
    /// Whether the attempt continued the machine of an earlier one.
    pub was_resumed: bool,
    /// Whether the write may send nothing more, because it was not authorized again, for example.
    pub is_stopped: bool,
    /// Whether a drive named a newer stamp of the bucket.
    pub bucket_changed: bool,
    /// Whether a drive named a newer membership of the set than the attempt's last ballot used.
    pub set_changed: bool,
    /// Whether a drive went offline, came back or lost a shard during the attempt.
    pub drives_changed: bool,
    /// Whether the draft's shape no longer suits the drives.
    pub needs_reshaping: bool,
    /// Whether so many drives are full that the others cannot acknowledge the write.
    pub lacks_space: bool,
    /// Whether all drives are online, and could not tell the outcome of an earlier attempt.
    pub is_undetermined: bool,
    /// Whether drives could not tell the outcome before, and the caller may store a duplicate
    /// instead. That is faster than asking again.
    pub prefers_duplicate: bool,
}

/// What a write does after a failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Next {
    /// Report the failure.
    Fail,
    /// Report a conflict with other writers. Nothing was written.
    Conflict,
    /// Pause, and make another attempt.
    Retry(Retry, RetryPause),
}

/// What the next attempt keeps of the failed one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retry {
    /// Drives may hold the entry, so its machine must find out what became of it. The draft gets a
    /// new shape if it needs one.
    SameMachine,
    /// Nothing was written, so a new machine sends the same operation.
    SameDraft,
    /// A new machine sends the content under a new operation ID, because an operation has only one
    /// shape and one order (INV-VERSION-2).
    NewOperation,
}

/// The wait before the next attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RetryPause {
    /// This long.
    For(Duration),
    /// A random time below this limit, so that the writers of a key take turns.
    Below(Duration),
    /// Settle the register's open entries, and then wait this long.
    AfterSweep(Duration),
}

/// Decides what a write does after `failure`.
///
/// Writes with and without a condition differ only in when they give up. A conditional write that
/// keeps losing to other writers reports a conflict, because its client can read the key and decide
/// again. It also stops sooner to ask drives that cannot tell its outcome.
#[must_use]
pub fn decide(failure: Failure, facts: Facts) -> Next {
    let wait = WAIT.pause(facts.attempt);
    let race = RetryPause::Below(RACE.pause(facts.attempt));
    let keeps_draft = if facts.needs_reshaping { Retry::NewOperation } else { Retry::SameDraft };
    let gives_up = if facts.is_conditional { Next::Conflict } else { Next::Fail };
    match failure {
        _ if facts.is_stopped => Next::Fail,
        // The request must be decided again under the bucket's new settings (INV-BUCKET-6).
        Failure::Withdrawn => Next::Fail,

        // A write that has waited out an outage may learn only in its last attempt that it was
        // overtaken, so it gets one more. Its seal needed no space, so full drives prove nothing.
        Failure::Overtaken if facts.is_last && !facts.was_resumed => gives_up,
        Failure::Overtaken => Next::Retry(Retry::NewOperation, race),

        Failure::Unknown { .. } if facts.is_last || facts.lacks_space => Next::Fail,
        Failure::Unknown { .. } if facts.prefers_duplicate => Next::Fail,
        Failure::Unknown { .. }
            if facts.is_conditional
                && facts.is_undetermined
                && facts.attempt >= UNDETERMINED_ATTEMPTS_MAX =>
        {
            Next::Fail
        }
        Failure::Unknown { .. } => Next::Retry(Retry::SameMachine, RetryPause::For(wait)),

        // The other failures wrote nothing. If the bucket has changed, the request starts again.
        _ if facts.bucket_changed => Next::Fail,
        _ if facts.set_changed && !facts.is_last => Next::Retry(keeps_draft, RetryPause::For(wait)),
        Failure::Contended { .. } if facts.is_conditional => Next::Conflict,
        _ if facts.is_last => Next::Fail,
        Failure::Contended { .. } => Next::Retry(keeps_draft, race),
        Failure::Refused(Refusal::Crowded) => {
            Next::Retry(keeps_draft, RetryPause::AfterSweep(wait))
        }
        Failure::Refused(_) => Next::Fail,
        // The entry's writer is probably about to finish or replace it.
        Failure::Short { .. } if facts.shortages < SHORTAGES_MAX => {
            Next::Retry(keeps_draft, RetryPause::For(WAIT.pause(facts.shortages)))
        }
        Failure::Short { .. } => Next::Fail,
        Failure::Unavailable { .. } if facts.needs_reshaping || facts.drives_changed => {
            Next::Retry(keeps_draft, RetryPause::For(wait))
        }
        Failure::Unavailable { .. } => Next::Fail,
    }
}
