//! A node's records of the progress of drives, and the rules that detect a stale drive. No I/O.
//!
//! A *stale* drive was rolled back to a copy or snapshot. An *opening* is one incarnation of a
//! drive, and a *mark* here is a progress mark. A stale drive that keeps writing eventually passes
//! any batch number. The test is therefore whether a mark is part of the drive's own history, and
//! not whether the drive is ahead of the mark.

use std::collections::{BTreeMap, VecDeque};

use holdfast_drive::{DriveProgress, host::supervisor::SeatProgress};
use holdfast_types::DriveId;

/// The most marks that are remembered for an open drive, enough for over two hours of constant
/// writing.
const PUBLISHED_MAX: usize = 4096;

/// The most earlier openings that are remembered for a drive of this node.
const ENDS_MAX: usize = 16;

/// A drive's progress, as its node has published it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Mark {
    pub progress: DriveProgress,
    /// The wall-clock time at which the mark was published. After a rollback, a drive can reach the
    /// same open count and batch again, and only this time distinguishes the two marks. The time
    /// never decreases within an opening.
    pub wall_micros: u64,
}

/// One line of the progress file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ProgressRecord {
    /// The newest mark that the drive's own node has sent.
    Mark(DriveId, Mark),
    /// The last batch of an opening, as the next opening found it.
    End(DriveId, DriveProgress),
    /// The first mark of an opening.
    First(DriveId, Mark),
}

/// The progress records of all drives that this node has heard of.
#[derive(Default)]
pub(super) struct MarkLedger {
    drives: BTreeMap<DriveId, DriveRecords>,
    /// Increases when a drive is opened or a newer mark is stored, so that the records are saved
    /// again.
    pub version: u64,
}

#[derive(Default)]
struct DriveRecords {
    /// The newest mark from the drive's own node. This mark may prove a rollback that the drive's
    /// node has not learned of yet, so a mark from a third node never replaces it.
    stored: Option<Mark>,
    /// The newest mark from any node.
    heard: Option<Mark>,
    /// The last batches of earlier openings, by open count.
    ends: BTreeMap<u64, u64>,
    /// The first mark of each earlier opening and of the current opening, by open count.
    firsts: BTreeMap<u64, Mark>,
    /// The open count under which the drive was found stale.
    stale_at: Option<u64>,
    /// Present while the drive serves at this node.
    open: Option<OpenDrive>,
}

struct OpenDrive {
    current: DriveProgress,
    published: VecDeque<Mark>,
}

impl MarkLedger {
    /// Updates which drives serve at this node, and checks the newly opened ones.
    pub fn observe(&mut self, seats: &[SeatProgress]) {
        for (drive, records) in &mut self.drives {
            records.open.take_if(|open| {
                let count = open.current.open_count;
                !seats.iter().any(|seat| seat.drive == *drive && seat.current.open_count == count)
            });
        }
        for seat in seats {
            let records = self.drives.entry(seat.drive).or_default();
            if let Some(open) = &mut records.open {
                open.current = seat.current;
                continue;
            }
            records.open = Some(OpenDrive { current: seat.current, published: VecDeque::new() });
            records.add_end(seat.previous);
            records.heard.into_iter().for_each(|mark| records.check(mark));
            self.version += 1;
        }
    }

    /// Creates a mark for each drive that has advanced. Returns whether it created any mark.
    pub fn publish(&mut self, wall_micros: u64) -> bool {
        let before = self.version;
        for records in self.drives.values_mut().filter(|records| !records.is_stale()) {
            let Some(open) = &mut records.open else { continue };
            if open.published.back().is_some_and(|last| last.progress == open.current) {
                continue;
            }
            if open.published.len() == PUBLISHED_MAX {
                open.published.pop_front();
            }
            let last_micros = open.published.back().map_or(0, |last| last.wall_micros);
            let mark = Mark { progress: open.current, wall_micros: wall_micros.max(last_micros) };
            open.published.push_back(mark);
            if open.published.len() == 1 {
                records.add_first(mark);
            }
            records.stored = Some(mark);
            records.heard = Some(mark);
            self.version += 1;
        }
        self.version > before
    }

    /// Notes a mark from any node. If the drive is this node's and its history lacks the mark, the
    /// drive counts as stale.
    pub fn check(&mut self, drive: DriveId, mark: Mark) {
        self.drives.entry(drive).or_default().check(mark);
    }

    /// Stores a mark that the drive's own node has sent.
    pub fn store(&mut self, drive: DriveId, mark: Mark) {
        let records = self.drives.entry(drive).or_default();
        records.check(mark);
        if records.stored < Some(mark) {
            records.stored = Some(mark);
            self.version += 1;
        }
    }

    /// Adds a record from a file. Old and repeated records are harmless.
    pub fn load(&mut self, record: ProgressRecord) {
        match record {
            ProgressRecord::Mark(drive, mark) => self.store(drive, mark),
            ProgressRecord::End(drive, end) => self.drives.entry(drive).or_default().add_end(end),
            ProgressRecord::First(drive, it) => self.drives.entry(drive).or_default().add_first(it),
        }
    }

    pub fn retain(&mut self, is_member: impl Fn(DriveId) -> bool) {
        self.drives.retain(|drive, records| records.open.is_some() || is_member(*drive));
    }

    /// The progress that a drive must have in order to be opened.
    pub fn expected(&self, drive: DriveId) -> DriveProgress {
        let Some(records) = self.drives.get(&drive) else { return DriveProgress::default() };
        let missed =
            records.stale_at.map(|count| DriveProgress { open_count: count + 1, batch: 0 });
        records.heard.map(|mark| mark.progress).max(missed).unwrap_or_default()
    }

    pub(super) fn has_opening_after(&self, drive: DriveId, open_count: u64) -> bool {
        let heard = self.drives.get(&drive).and_then(|records| records.heard);
        heard.is_some_and(|mark| mark.progress.open_count > open_count)
    }

    /// The drives that are stale but still serve, with their open counts.
    pub fn stale(&self) -> impl Iterator<Item = (DriveId, u64)> {
        let stale = self.drives.iter().filter(|(_, records)| records.is_stale());
        stale.filter_map(|(drive, records)| Some((*drive, records.stale_at?)))
    }

    /// The newest marks of the drives that serve at this node.
    pub fn published(&self) -> impl Iterator<Item = (DriveId, Mark)> {
        let valid = self.drives.iter().filter(|(_, records)| !records.is_stale());
        valid.filter_map(|(drive, it)| Some((*drive, *it.open.as_ref()?.published.back()?)))
    }

    pub fn stored(&self) -> impl Iterator<Item = (DriveId, Mark)> {
        self.drives.iter().filter_map(|(drive, records)| Some((*drive, records.stored?)))
    }

    pub fn records(&self) -> Vec<ProgressRecord> {
        let mut all: Vec<_> =
            self.stored().map(|(drive, it)| ProgressRecord::Mark(drive, it)).collect();
        for (drive, records) in &self.drives {
            for (&open_count, &batch) in &records.ends {
                all.push(ProgressRecord::End(*drive, DriveProgress { open_count, batch }));
            }
            all.extend(records.firsts.values().map(|first| ProgressRecord::First(*drive, *first)));
        }
        all
    }
}

impl DriveRecords {
    fn is_stale(&self) -> bool {
        self.open.as_ref().is_some_and(|open| self.stale_at == Some(open.current.open_count))
    }

    fn add_end(&mut self, end: DriveProgress) {
        let batch = self.ends.entry(end.open_count).or_default();
        *batch = end.batch.max(*batch);
        if self.ends.len() > ENDS_MAX {
            self.ends.pop_first();
        }
    }

    fn add_first(&mut self, mark: Mark) {
        let first = self.firsts.entry(mark.progress.open_count).or_insert(mark);
        first.wall_micros = first.wall_micros.min(mark.wall_micros);
        if self.firsts.len() > ENDS_MAX + 1 {
            self.firsts.pop_first();
        }
    }

    fn check(&mut self, mark: Mark) {
        self.heard = self.heard.max(Some(mark));
        let open_count = match (&self.open, self.ends.last_key_value()) {
            (Some(open), _) => open.current.open_count,
            (None, Some((previous, _))) => previous.saturating_add(1),
            (None, None) => return,
        };
        let is_lost = match &self.open {
            Some(open) if mark.progress.open_count >= open_count => !open.has_published(mark),
            _ => self.lacked(mark, open_count),
        };
        if is_lost {
            self.stale_at = Some(open_count);
        }
    }

    /// Whether the earlier openings show that the drive lacks `mark`: the opening with the mark's
    /// count ended before the mark's batch, or published its first mark after the mark's time.
    /// `open_count` is that of the current opening.
    fn lacked(&self, mark: Mark, open_count: u64) -> bool {
        let progress = mark.progress;
        let first = self.firsts.get(&progress.open_count);
        let began_after = first.is_some_and(|first| mark.wall_micros < first.wall_micros);
        // The records prove nothing if any open count since the mark was skipped or is unknown,
        // because an operator may have accepted the loss in that opening.
        let end_of =
            |count| self.ends.get(&count).filter(|batch| **batch != DriveProgress::SKIPPED);
        (progress.open_count..open_count).all(|count| end_of(count).is_some())
            && end_of(progress.open_count).is_some_and(|end| *end < progress.batch || began_after)
    }
}

impl OpenDrive {
    /// Whether this opening has published `mark`. If the list is full, a mark that is older than
    /// all remembered ones counts as published.
    fn has_published(&self, mark: Mark) -> bool {
        match self.published.binary_search(&mark) {
            Ok(_) => true,
            Err(position) => position == 0 && self.published.len() == PUBLISHED_MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRIVE: DriveId = DriveId(1);

    fn mark(open_count: u64, batch: u64, wall_micros: u64) -> Mark {
        Mark { progress: DriveProgress { open_count, batch }, wall_micros }
    }

    /// Publishes `mark` for a drive whose previous opening ended at batch `end`.
    fn advance(ledger: &mut MarkLedger, end: u64, mark: Mark) -> bool {
        let current = mark.progress;
        let previous = DriveProgress { open_count: current.open_count - 1, batch: end };
        ledger.observe(&[SeatProgress { drive: DRIVE, path: String::new(), previous, current }]);
        ledger.publish(mark.wall_micros)
    }

    fn is_stale_after(ledger: &mut MarkLedger, mark: Mark) -> bool {
        ledger.check(DRIVE, mark);
        ledger.stale().count() == 1
    }

    fn restart(ledger: &MarkLedger) -> MarkLedger {
        let mut next = MarkLedger::default();
        ledger.records().into_iter().for_each(|record| next.load(record));
        next
    }

    /// INV-MEMBER-3, for a virtual machine that resumes from a memory snapshot taken at batch 10.
    #[test]
    fn a_resumed_drive_is_stale_whether_it_is_behind_level_or_ahead() {
        for batch in [10, 19, 20, 500] {
            let mut ledger = MarkLedger::default();
            advance(&mut ledger, 0, mark(1, 10, 100));
            advance(&mut ledger, 0, mark(1, batch, 300));
            assert!(is_stale_after(&mut ledger, mark(1, 20, 200)), "{batch}");
            assert!(!advance(&mut ledger, 0, mark(1, 600, 400)));
            assert_eq!(ledger.published().count(), 0);
            assert_eq!(ledger.expected(DRIVE).open_count, 2);
        }
    }

    #[test]
    fn late_and_reordered_marks_raise_no_alarm() {
        let mut ledger = MarkLedger::default();
        let mut peer = MarkLedger::default();
        // The clock runs backwards, and more marks are published than are remembered.
        let publish = |batch| {
            assert!(advance(&mut ledger, 0, mark(1, batch, 9_000 - batch)));
            ledger.published().next().unwrap().1
        };
        let marks: Vec<_> = (1..=5_000).map(publish).collect();
        let mut restarted = restart(&ledger);
        advance(&mut restarted, 5_000, mark(2, 5_000, 1));
        for mark in marks.iter().rev() {
            peer.store(DRIVE, *mark);
            assert!(!is_stale_after(&mut ledger, *mark) && !is_stale_after(&mut restarted, *mark));
        }
        assert_eq!(peer.expected(DRIVE).batch, 5_000);
        assert!(!ledger.publish(10_000), "an idle drive gets no new mark");
    }

    #[test]
    fn restarts_without_peers_do_not_hide_a_rollback() {
        let mut ledger = MarkLedger::default();
        advance(&mut ledger, 10, mark(2, 30, 300));
        let mut closed = restart(&ledger);
        closed.check(DRIVE, mark(1, 11, 200));
        assert_eq!(closed.expected(DRIVE).open_count, 3);
        let mut ledger = restart(&ledger);
        advance(&mut ledger, 31, mark(3, 40, 400));
        assert!(!is_stale_after(&mut ledger, mark(1, 10, 100)));
        assert!(is_stale_after(&mut ledger, mark(1, 11, 200)));
    }

    /// The drive was rolled back to a copy from before its second opening, and then used the open
    /// count 2 again.
    #[test]
    fn a_restart_does_not_hide_a_rollback_that_has_overtaken_the_mark() {
        let mut ledger = MarkLedger::default();
        advance(&mut ledger, 10, mark(2, 11, 300));
        advance(&mut ledger, 10, mark(2, 50, 400));
        let mut ledger = restart(&ledger);
        advance(&mut ledger, 51, mark(3, 52, 500));
        assert!(!is_stale_after(&mut ledger, mark(2, 11, 300)));
        assert!(is_stale_after(&mut ledger, mark(2, 20, 200)));
    }

    #[test]
    fn a_skipped_open_count_voids_earlier_marks() {
        let mut ledger = MarkLedger::default();
        ledger.check(DRIVE, mark(1, 20, 200));
        assert!(!advance(&mut ledger, 10, mark(2, 10, 300)), "the mark came during the opening");
        assert!(advance(&mut ledger, DriveProgress::SKIPPED, mark(5, 11, 400)));
        let mut ledger = restart(&ledger);
        advance(&mut ledger, 12, mark(6, 12, 500));
        assert!(!is_stale_after(&mut ledger, mark(1, 20, 200)));
    }

    #[test]
    fn a_third_node_does_not_replace_a_stored_mark() {
        let mut peer = MarkLedger::default();
        peer.store(DRIVE, mark(1, 20, 200));
        peer.check(DRIVE, mark(2, 10, 300));
        assert_eq!(Vec::from_iter(peer.stored()), [(DRIVE, mark(1, 20, 200))]);
    }
}
