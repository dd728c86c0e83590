//! [`FaultRecord`]: the faults that a node remembers, and the rules for counting and forgetting
//! them. Times are seconds since the Unix epoch.

use std::collections::BTreeSet;

use holdfast_types::{
    ClusterId, DriveId,
    view::{FailingDiskView, HardwareView},
};
use serde::{Deserialize, Serialize};

const DAY_SECONDS: u64 = 24 * 60 * 60;

/// A reported fault is forgotten after this time without another. The scrub reads every byte of a
/// disk once in this time.
const WEEK_SECONDS: u64 = 7 * DAY_SECONDS;

/// Crashes and flaps are reported from this count on, if each came within a day of the previous
/// one. A power cut or a reseated cable explains one or two.
const REPEATS: u64 = 3;

/// The faults of one node and its disks.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct FaultRecord {
    pub cluster: ClusterId,
    /// The node's index in the layout.
    pub node: usize,
    /// Rises with each change, so that the newest copy can be found.
    pub version: u64,
    /// True from the node's start until it begins to shut down.
    pub is_running: bool,
    crashes: FaultCount,
    disks: Vec<DiskRecord>,
}

/// The faults of one disk. A disk is recognized by its drives, because it may get another path.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct DiskRecord {
    volume: String,
    drives: BTreeSet<DriveId>,
    /// Whether its drive's files were set aside, so that the next drive in `volume` is on it too.
    is_set_aside: bool,
    /// Whether its drive has failed and not come back yet.
    has_failed: bool,
    bad_sectors: FaultCount,
    corrupt_shards: FaultCount,
    flaps: FaultCount,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
struct FaultCount {
    count: u64,
    last: u64,
}

/// A seat's drive, and what has happened to it since the last round.
#[derive(Clone, Debug, Default)]
pub(super) struct DriveNews {
    pub drive: DriveId,
    pub volume: String,
    pub serves: bool,
    /// Whether it served in the last round, and is faulty now.
    pub has_failed: bool,
    pub bad_sectors: u64,
    pub corrupt_shards: u64,
}

impl FaultRecord {
    /// Records a start of the node, and a crash if the previous process did not shut down.
    pub(super) fn start(&mut self, now: u64) {
        self.expire(now);
        self.crashes.add(self.is_running.into(), now);
        self.is_running = true;
    }

    /// Records the news of all seats, and forgets old faults and swapped disks.
    pub(super) fn observe(&mut self, seats: &[DriveNews], now: u64) {
        self.disks.retain_mut(|disk| disk.follow(seats));
        self.expire(now);
        for news in seats {
            let disk = self.disk_of(news);
            disk.bad_sectors.add(news.bad_sectors, now);
            disk.corrupt_shards.add(news.corrupt_shards, now);
            disk.flaps.add((disk.has_failed && news.serves).into(), now);
            disk.has_failed = news.has_failed || (disk.has_failed && !news.serves);
        }
        self.disks.retain(|disk| disk.has_failed || disk.counts().iter().any(|it| it.count > 0));
    }

    /// Records that a new drive will replace `drive` on the same disk.
    pub(super) fn note_set_aside(&mut self, drive: DriveId) {
        for disk in self.disks.iter_mut().filter(|disk| disk.drives.contains(&drive)) {
            disk.is_set_aside = true;
        }
    }

    pub(super) fn clear_crashes(&mut self) {
        self.crashes = FaultCount::default();
    }

    pub(super) fn clear_disk(&mut self, volume: &str) {
        self.disks.retain(|disk| disk.volume != volume);
    }

    /// The faults that are worth reporting.
    pub(super) fn view(&self, now: u64) -> HardwareView {
        let crashes = self.crashes.if_repeated();
        let failing = |disk: &DiskRecord| {
            let flaps = disk.flaps.if_repeated();
            let counts = [disk.bad_sectors, disk.corrupt_shards, flaps];
            let last = counts.iter().filter(|it| it.count > 0).map(|it| it.last).max()?;
            Some(FailingDiskView {
                path: disk.volume.clone(),
                drives: disk.drives.iter().map(DriveId::to_string).collect(),
                bad_sectors: disk.bad_sectors.count,
                corrupt_shards: disk.corrupt_shards.count,
                flaps: flaps.count,
                seconds_since_fault: now.saturating_sub(last),
            })
        };
        HardwareView {
            failing_disks: self.disks.iter().filter_map(failing).collect(),
            crashes: crashes.count,
            seconds_since_crash: now.saturating_sub(crashes.last) * crashes.count.min(1),
            ..HardwareView::default()
        }
    }

    fn expire(&mut self, now: u64) {
        self.crashes.expire(REPEATS, now);
        for disk in &mut self.disks {
            disk.bad_sectors.expire(1, now);
            disk.corrupt_shards.expire(1, now);
            disk.flaps.expire(REPEATS, now);
        }
    }

    /// The record of a drive's disk, which is created if there is none.
    fn disk_of(&mut self, news: &DriveNews) -> &mut DiskRecord {
        let known = self.disks.iter().position(|disk| disk.drives.contains(&news.drive));
        let at = known.unwrap_or_else(|| {
            let volume = news.volume.clone();
            let drives = BTreeSet::from([news.drive]);
            self.disks.push(DiskRecord { volume, drives, ..DiskRecord::default() });
            self.disks.len() - 1
        });
        &mut self.disks[at]
    }
}

impl DiskRecord {
    /// Follows the disk to another path, and to new drives on it. Returns false if another disk has
    /// taken its place.
    fn follow(&mut self, seats: &[DriveNews]) -> bool {
        let is_known = |seat: &DriveNews| self.drives.contains(&seat.drive);
        if let Some(seat) = seats.iter().find(|seat| seat.serves && is_known(seat)) {
            self.volume.clone_from(&seat.volume);
        }
        let here = || seats.iter().filter(|seat| seat.volume == self.volume);
        let Some(new) = here().find(|seat| seat.serves && !is_known(seat)) else { return true };
        // A widening creates a new drive beside the known one.
        let is_same_disk = self.is_set_aside || here().any(is_known);
        self.drives.insert(new.drive);
        self.is_set_aside = false;
        self.has_failed = false;
        is_same_disk
    }

    const fn counts(&self) -> [FaultCount; 3] {
        [self.bad_sectors, self.corrupt_shards, self.flaps]
    }
}

impl FaultCount {
    const fn add(&mut self, count: u64, now: u64) {
        if count > 0 {
            *self = Self { count: self.count.saturating_add(count), last: now };
        }
    }

    /// Forgets the faults after a week, or after a day if there are fewer than `reported_from`. A
    /// time in the future, from a wrong clock, is moved back so that it cannot extend the week.
    fn expire(&mut self, reported_from: u64, now: u64) {
        self.last = self.last.min(now);
        let kept = if self.count >= reported_from { WEEK_SECONDS } else { DAY_SECONDS };
        if now - self.last >= kept {
            *self = Self::default();
        }
    }

    fn if_repeated(self) -> Self {
        if self.count >= REPEATS { self } else { Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000;

    fn seat(drive: u128, volume: &str) -> DriveNews {
        let volume = volume.to_owned();
        DriveNews { drive: DriveId(drive), volume, serves: true, ..DriveNews::default() }
    }

    fn with_bad_sectors() -> FaultRecord {
        let mut record = FaultRecord::default();
        record.observe(&[DriveNews { bad_sectors: 2, ..seat(1, "/a") }, seat(2, "/b")], NOW);
        record
    }

    fn failing(record: &mut FaultRecord, seats: &[DriveNews], now: u64) -> Vec<String> {
        record.observe(seats, now);
        record.view(now).failing_disks.into_iter().map(|disk| disk.path).collect()
    }

    #[test]
    fn a_disk_is_reported_until_a_week_after_its_last_fault() {
        let mut record = with_bad_sectors();
        let later = NOW + 3 * DAY_SECONDS;
        record.observe(&[DriveNews { corrupt_shards: 1, ..seat(1, "/a") }], later);
        assert_eq!(failing(&mut record, &[seat(1, "/a")], later + WEEK_SECONDS - 1), ["/a"]);
        assert!(failing(&mut record, &[seat(1, "/a")], later + WEEK_SECONDS).is_empty());
        assert_eq!(record, FaultRecord::default());
    }

    #[test]
    fn faults_stay_with_the_disk() {
        let after = |seats: &[DriveNews]| failing(&mut with_bad_sectors(), seats, NOW);
        assert!(after(&[seat(3, "/a"), seat(2, "/b")]).is_empty(), "it was swapped");
        assert_eq!(after(&[seat(2, "/a"), seat(1, "/b")]), ["/b"], "it was moved");
        let mut widened = with_bad_sectors();
        widened.observe(&[seat(1, "/a"), seat(3, "/a")], NOW);
        assert_eq!(failing(&mut widened, &[seat(3, "/a")], NOW), ["/a"]);
        let mut rebuilt = with_bad_sectors();
        rebuilt.note_set_aside(DriveId(1));
        assert_eq!(failing(&mut rebuilt, &[seat(3, "/a")], NOW), ["/a"]);
        assert!(failing(&mut rebuilt, &[seat(4, "/a")], NOW).is_empty(), "then it was swapped");
    }

    #[test]
    fn a_drive_flaps_when_it_has_come_back_three_times() {
        let mut record = FaultRecord::default();
        let down = DriveNews { serves: false, ..seat(1, "/a") };
        for times in 1..=3 {
            record.observe(&[DriveNews { has_failed: true, ..down.clone() }], NOW);
            assert!(failing(&mut record, std::slice::from_ref(&down), NOW).is_empty());
            assert_eq!(failing(&mut record, &[seat(1, "/a")], NOW).len(), usize::from(times == 3));
        }
    }

    #[test]
    fn only_repeated_crashes_are_reported() {
        let after_four_starts = |pause: u64, shuts_down: bool| {
            let mut record = FaultRecord::default();
            for start in 0..4 {
                record.start(NOW + start * pause);
                record.is_running = !shuts_down;
            }
            record
        };
        assert_eq!(after_four_starts(60, true).view(NOW).crashes, 0);
        assert_eq!(after_four_starts(DAY_SECONDS, false).view(NOW).crashes, 0);
        let mut record = after_four_starts(0, false);
        for (now, crashes) in [(NOW + WEEK_SECONDS - 1, 3), (NOW + WEEK_SECONDS, 0)] {
            record.observe(&[], now);
            assert_eq!(record.view(now).crashes, crashes);
        }
    }
}
