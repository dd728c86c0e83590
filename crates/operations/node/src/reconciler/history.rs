//! The state that the reconciler keeps between rounds.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use holdfast_drive::host::supervisor::SeatProblem;
use holdfast_placement::Layout;
use holdfast_types::{Backoff, DriveId};

/// The pause between two attempts to create a drive. It stays short, because an operator may have
/// fixed the cause.
pub(crate) const CREATION_BACKOFF: Backoff =
    Backoff::new(Duration::from_secs(2), Duration::from_secs(30));

/// The pause between two attempts to open a drive. Each attempt reads the drive's log.
pub(crate) const OPENING_BACKOFF: Backoff =
    Backoff::new(Duration::from_secs(2), Duration::from_secs(120));

/// Exponential backoff for each seat: the number of attempts, and the time of the next one.
#[derive(Default)]
pub(crate) struct SeatBackoff(BTreeMap<usize, (u32, Instant)>);

impl SeatBackoff {
    /// Starts the pause after an attempt.
    pub(crate) fn begin(&mut self, at: usize, backoff: Backoff) {
        let times = self.0.get(&at).map_or(1, |(times, _)| times.saturating_add(1));
        self.0.insert(at, (times, Instant::now() + backoff.pause(times)));
    }

    pub(crate) fn is_paused(&self, at: usize) -> bool {
        self.0.get(&at).is_some_and(|(_, until)| Instant::now() < *until)
    }

    /// Forgets the failures of a seat.
    pub(crate) fn end(&mut self, at: usize) {
        self.0.remove(&at);
    }
}

/// The reconciler's state between rounds. Seats are identified by their index.
#[derive(Default)]
pub struct History {
    /// The number of rounds.
    pub(crate) looks: u32,
    /// The layout that was last written to the drives.
    pub(crate) written: Option<Layout>,
    /// The quarantine's count of changes when it was last saved; `None` until it is loaded.
    pub(crate) saved_quarantine: Option<u64>,
    /// The error of the last attempt to save the open counts, if it failed.
    pub(crate) unsaved_counts: Option<String>,
    /// The number of *deletable* pools in the layout: those that are retired and empty, and have
    /// left their disks to another pool.
    pub(crate) deletable_pools: usize,
    /// The time at which to close the drives of the pool that most recently became deletable.
    pub(crate) close_at: Option<Instant>,
    /// Why the last round did not delete the files of a deletable pool's drive: the deletion
    /// failed, or the files may still be needed.
    pub(crate) undeleted: Option<String>,
    /// Whether the sets' membership registers have been read since the cluster became ready.
    pub(crate) has_learnt: bool,
    /// The serving drives and their directories at the last exchange of open counts with the peers.
    pub(crate) announced: Vec<(DriveId, String)>,
    /// The directories whose drives have served since the process started.
    pub(crate) served: BTreeSet<String>,
    /// Since when each seat's action has depended on the directories of other nodes.
    pub(crate) since: BTreeMap<usize, Instant>,
    /// The attempts to open a drive that was last on another node, by seat, drive and open count.
    /// Each attempt is made only once.
    pub(crate) tried: BTreeSet<(usize, DriveId, u64)>,
    /// The seats whose drive was missing or inaccessible. Such a drive is opened when it comes
    /// back.
    pub(crate) absent: BTreeSet<usize>,
    /// The backoff of seats in which creating a drive failed.
    pub(crate) creation_backoff: SeatBackoff,
    /// The backoff of seats whose drive failed to open.
    pub(crate) openings: SeatBackoff,
    /// Since when bad sectors have kept each seat's drive from opening.
    pub(crate) unread: BTreeMap<usize, Instant>,
    /// The last logged failure of each seat.
    pub(crate) logged_failures: BTreeMap<usize, String>,
    /// The last logged warnings about drives that would fail together.
    pub(crate) advice: Vec<String>,
    /// New drives that have a slot but could not be formatted. Such a drive has never stored
    /// anything, so a retry can reuse its ID and needs no new set epoch.
    pub(crate) unformatted_drives: BTreeSet<DriveId>,
}

impl History {
    /// Records a seat's current `problem`. Returns how long bad sectors have kept its drive closed,
    /// over all attempts to open it.
    pub(crate) fn unread_for(&mut self, at: usize, problem: SeatProblem, now: Instant) -> Duration {
        if problem != SeatProblem::Unread {
            self.unread.remove(&at);
            return Duration::ZERO;
        }
        now.saturating_duration_since(*self.unread.entry(at).or_insert(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each failure at a seat lengthens the pause, up to the limit. Without the pause, a slot whose
    /// drive cannot be created would be reassigned many times a second.
    #[test]
    fn each_failure_is_waited_for_longer() {
        let mut pauses = SeatBackoff::default();
        assert!(!pauses.is_paused(1));
        let mut last = Instant::now();
        for _ in 0..40 {
            pauses.begin(1, CREATION_BACKOFF);
            let (_, until) = pauses.0[&1];
            assert!(until >= last && until <= Instant::now() + CREATION_BACKOFF.max);
            last = until;
        }
        assert!(pauses.is_paused(1) && !pauses.is_paused(2));
        assert!(last > Instant::now() + CREATION_BACKOFF.max / 2);
        pauses.end(1);
        assert!(!pauses.is_paused(1));
    }

    /// The time counts from the first failure because of bad sectors, and any other problem resets
    /// it.
    #[test]
    fn bad_sectors_count_while_nothing_else_is_the_matter() {
        let (mut history, begun) = (History::default(), Instant::now());
        let mut after = |seconds, problem| {
            history.unread_for(1, problem, begun + Duration::from_secs(seconds)).as_secs()
        };
        assert_eq!((after(0, SeatProblem::Unread), after(500, SeatProblem::Unread)), (0, 500));
        assert_eq!((after(501, SeatProblem::Other), after(502, SeatProblem::Unread)), (0, 0));
        assert_eq!(after(1102, SeatProblem::Unread), 600);
    }
}
