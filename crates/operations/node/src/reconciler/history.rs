//! What the reconciler remembers ([`crate::reconciler`]).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use holdfast_drive::host::supervisor::Trouble;
use holdfast_placement::Layout;
use holdfast_types::DriveId;

/// The pause after the first failure at a seat. It doubles with each failure.
const PAUSE_FIRST: Duration = Duration::from_secs(2);

/// The longest pause between two tries to make a drive, for people may have repaired the cause meanwhile.
pub(crate) const MAKING_PAUSE_MAX: Duration = Duration::from_secs(30);

/// The longest pause between two tries to open a drive. Each reads its log.
pub(crate) const OPENING_PAUSE_MAX: Duration = Duration::from_secs(120);

/// Pauses after failures, by seat: the number of failures, and the time of the next try.
#[derive(Default)]
pub(crate) struct Pauses(BTreeMap<usize, (u32, Instant)>);

impl Pauses {
    /// Notes a try. The pause after it grows each time, up to `longest`.
    pub(crate) fn begin(&mut self, at: usize, longest: Duration) {
        let times = self.0.get(&at).map_or(0, |(times, _)| *times);
        let pause = (PAUSE_FIRST * 2_u32.saturating_pow(times)).min(longest);
        self.0.insert(at, (times.saturating_add(1), Instant::now() + pause));
    }

    pub(crate) fn is_paused(&self, at: usize) -> bool {
        self.0.get(&at).is_some_and(|(_, until)| Instant::now() < *until)
    }

    /// Forgets the failures of a seat.
    pub(crate) fn end(&mut self, at: usize) {
        self.0.remove(&at);
    }
}

/// What a reconciler remembers from one round to the next.
#[derive(Default)]
pub struct History {
    /// The number of rounds.
    pub(crate) looks: u32,
    /// The layout that was last written to the drives.
    pub(crate) written: Option<Layout>,
    /// The quarantine's count of changes when it was last saved; `None` until it is loaded.
    pub(crate) saved_quarantine: Option<u64>,
    /// Why the open counts could not be saved the last time.
    pub(crate) unsaved_counts: Option<String>,
    /// Whether the sets were asked for their members since the cluster became ready.
    pub(crate) has_learnt: bool,
    /// The drives that served, and their folders, when the peers were told last.
    pub(crate) announced: Vec<(DriveId, String)>,
    /// The directories whose drives have served since the process started.
    pub(crate) served: BTreeSet<String>,
    /// Since when a seat's action depends on the folders of other nodes.
    pub(crate) since: BTreeMap<usize, Instant>,
    /// Openings of drives that were at other nodes before, by seat and open count. Each is tried once.
    pub(crate) tried: BTreeSet<(usize, DriveId, u64)>,
    /// Seats whose drive was missing, or closed to this user. Such a drive is opened when it comes back.
    pub(crate) absent: BTreeSet<usize>,
    /// Seats where no drive could be made.
    pub(crate) makings: Pauses,
    /// Seats whose drive did not open.
    pub(crate) openings: Pauses,
    /// Since when bad sectors keep the drive of a seat closed.
    pub(crate) unread: BTreeMap<usize, Instant>,
    /// The last report about a seat that could not be reconciled.
    pub(crate) troubles: BTreeMap<usize, String>,
    /// The last warnings of drives that are lost together.
    pub(crate) advice: Vec<String>,
    /// Drives that have a slot and could not be made. They never existed anywhere, so that another try needs no new
    /// epoch.
    pub(crate) unborn: BTreeSet<DriveId>,
}

impl History {
    /// Notes what is the matter with a seat at `now`. Returns how long bad sectors have kept its drive closed, however
    /// often it was tried.
    pub(crate) fn unread_for(&mut self, at: usize, trouble: Trouble, now: Instant) -> Duration {
        if trouble != Trouble::Unread {
            self.unread.remove(&at);
            return Duration::ZERO;
        }
        now.saturating_duration_since(*self.unread.entry(at).or_insert(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The story: a slot was given away thirty times a second, because no drive could be made. Method: failures, one
    /// after the other.
    #[test]
    fn each_failure_is_waited_for_longer() {
        let mut pauses = Pauses::default();
        assert!(!pauses.is_paused(1));
        let mut last = Instant::now();
        for _ in 0..40 {
            pauses.begin(1, MAKING_PAUSE_MAX);
            let (_, until) = pauses.0[&1];
            assert!(until >= last && until <= Instant::now() + MAKING_PAUSE_MAX);
            last = until;
        }
        assert!(pauses.is_paused(1) && !pauses.is_paused(2));
        assert!(last > Instant::now() + MAKING_PAUSE_MAX / 2);
        pauses.end(1);
        assert!(!pauses.is_paused(1));
    }

    /// Goal: only a drive that stays closed for bad sectors counts, from the first time on. Method: its states, one
    /// after the other.
    #[test]
    fn bad_sectors_count_while_nothing_else_is_the_matter() {
        let (mut history, begun) = (History::default(), Instant::now());
        let mut after = |seconds, trouble| {
            history.unread_for(1, trouble, begun + Duration::from_secs(seconds)).as_secs()
        };
        assert_eq!((after(0, Trouble::Unread), after(500, Trouble::Unread)), (0, 500));
        assert_eq!((after(501, Trouble::Other), after(502, Trouble::Unread)), (0, 0));
        assert_eq!(after(1102, Trouble::Unread), 600);
    }
}
