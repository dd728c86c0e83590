//! Unconditional (*blind*) writes, which normally take one round
//! (`docs/internals/protocol/writes.md`). `attempts` handles their failures.

use std::{sync::Arc, time::Duration};

use holdfast_engine_api::StoreError;
use holdfast_register::{Destination, Drives, Machine, UnconditionalWrite};
use holdfast_types::{
    Ballot, VersionId,
    sabotage::{Bug, planted},
};

use crate::drives::{health::Wait, restarts::read_bounds};

use super::{
    attempts::Attempts,
    coordinator::Pause,
    draft::Draft,
    key_locks::KeyLock,
    owed::{expect_event, has_note, store_event},
    staged::Staged,
};

/// If a key's lock does not change hands for [`Wait::Stuck`] plus this time, the lock's owner
/// probably waits for offline drives. A waiting write then skips the lock, and risks losing to a
/// higher ballot.
const LOCK_SLACK: Duration = Duration::from_secs(1);

/// The longest time that a write waits for its key's lock while the lock keeps changing hands,
/// unless drives may hold its entry already. The time is short enough for the write to end within
/// `limits::REQUEST_MICROS_MAX`.
const TURN_MAX: Duration = Duration::from_secs(20);

/// Writes `draft`, and returns its version ID.
pub(super) async fn write(
    mut attempts: Attempts<'_>,
    destination: Destination,
    draft: Draft,
) -> Result<VersionId, StoreError> {
    let Attempts { set, route, scope, .. } = attempts;
    attempts.wait_until_writable().await?;
    attempts.staged = Some(Arc::new(Staged::new(&set.bodies, scope, route, draft).await?));
    let mut resumed = None;
    loop {
        let lock = take_turn(&attempts).await;
        let staged = attempts.staged.clone().expect("the draft was staged above");
        let mut coordinator = attempts.begin(|up| machine(up, destination, &staged, resumed));
        let event = expect_event(set, &route.key, &staged.draft.metadata);
        coordinator.staged = Some(staged);
        let first = coordinator.machine.start();
        let Pause::Done(outcome) = coordinator.run(first).await else {
            unreachable!("blind writes have no condition")
        };
        drop(event);
        // The key's next writer need not wait for this one's event or pause.
        drop(lock);
        let version = coordinator.machine.version();
        match outcome.and_then(|written| attempts.check_parity(&coordinator).map(|()| written)) {
            Ok(written) => {
                if has_note(&route.key, &written.entry) {
                    Box::pin(store_event(&mut coordinator, version, &written.entry)).await?;
                }
                coordinator.settle_written(Some(&written.entry));
                return Ok(version);
            }
            Err(failure) => {
                resumed = Box::pin(attempts.after_failure(coordinator, failure, version)).await?;
            }
        }
    }
}

/// Waits until the next attempt is likely to have the key's highest ballot.
async fn take_turn<'a>(attempts: &Attempts<'a>) -> Option<KeyLock<'a>> {
    let Attempts { set, route, scope, .. } = *attempts;
    let was_resumed = attempts.facts.was_resumed;
    if !was_resumed && set.drives.restarts.is_recent() && !planted(Bug::CeilingIgnored) {
        // A drive has restarted recently, and may refuse a ballot with the current time. Raise this
        // process's ballots above each drive's bound, if the bound is within the clock skew limit.
        for bound in Box::pin(read_bounds(&set.drives, scope, route)).await {
            set.draw_above(bound);
        }
    }
    let timeout = set.drives.deadline(Wait::Stuck) + LOCK_SLACK;
    let most = if was_resumed { timeout } else { TURN_MAX };
    set.coordination.locks.take_in_turn(&route.key, timeout, most).await
}

fn machine(
    drives: Drives,
    destination: Destination,
    staged: &Staged,
    resumed: Option<Box<UnconditionalWrite>>,
) -> UnconditionalWrite {
    let own = staged.own(drives.up);
    let entry = staged.entry(Ballot::ZERO);
    match resumed {
        Some(machine) => machine.again(drives, entry, own),
        None if staged.draft.client.is_some() => {
            UnconditionalWrite::new(drives, destination, entry, own).last_writer_wins()
        }
        None => UnconditionalWrite::new(drives, destination, entry, own),
    }
}
