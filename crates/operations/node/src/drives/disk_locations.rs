//! The disk that each drive of the cluster was on when it was last opened, and the drive's path in
//! that disk's file system.
//!
//! The path distinguishes a drive whose disk is not mounted from one that was wiped. The disk shows
//! which drives would fail together. Nodes store and exchange the disk and the path together with
//! the open counts ([`crate::drives::incarnations`]).

use std::{collections::BTreeMap, fmt::Write as _, path::Path};

use holdfast_types::DriveId;

use crate::drives::mounts::DirectoryLocation;

/// The first word of a location's line in the `opens` file. Lines with open counts begin with a
/// drive ID.
const MARK: &str = "site";

/// The disk of a drive, and its path on that disk.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct DiskLocation {
    /// The path of the directory within its file system; `/` if the drive has the whole file
    /// system.
    pub within: String,
    /// The disk's name on its node. A name with a colon is a file system without a disk.
    pub disk: String,
}

impl From<DirectoryLocation> for DiskLocation {
    fn from(ground: DirectoryLocation) -> Self {
        Self { within: ground.within, disk: ground.disk }
    }
}

impl DiskLocation {
    /// Whether a file system has since been mounted over the drive's directory or one of its
    /// parents. That is the case if the mount point in `now` is deeper than the earlier mount
    /// point. The earlier mount point is the directory's path without the suffix `within`.
    #[must_use]
    pub(crate) fn is_covered(&self, now: &DirectoryLocation) -> bool {
        let within = Path::new(self.within.trim_start_matches('/'));
        let point = now.place.ancestors().nth(within.components().count());
        let point = point.filter(|point| now.place.strip_prefix(point) == Ok(within));
        point.is_some_and(|point| now.point != point && now.point.starts_with(point))
    }
}

/// The known locations, each with the open count under which it was recorded.
#[derive(Default)]
pub(crate) struct DiskLocations(BTreeMap<DriveId, (u64, DiskLocation)>);

impl DiskLocations {
    /// Records a reported location, unless its path is empty or the known location has the same or
    /// a higher open count. Returns whether it did.
    pub fn learn(&mut self, drive: DriveId, count: u64, site: DiskLocation) -> bool {
        let is_news = self.0.get(&drive).is_none_or(|(known, _)| *known < count);
        if is_news && !site.within.is_empty() {
            self.0.insert(drive, (count, site));
            return true;
        }
        false
    }

    /// The last location of a drive; `None` if no node has reported one.
    #[must_use]
    pub fn of(&self, drive: DriveId) -> Option<&DiskLocation> {
        self.0.get(&drive).map(|(_, site)| site)
    }

    /// Forgets the drives that are not members of the cluster.
    pub fn retain(&mut self, is_member: impl Fn(DriveId) -> bool) {
        self.0.retain(|drive, _| is_member(*drive));
    }

    /// A line for each drive: `site <drive> <count> <disk> <within>`.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = String::new();
        for (drive, (count, DiskLocation { within, disk })) in &self.0 {
            writeln!(text, "{MARK} {drive} {count} {disk} {within}")
                .expect("writing to a string does not fail");
        }
        text
    }

    /// Reads a line of [`Self::text`], and ignores any other line.
    pub fn read(&mut self, line: &str) {
        let read = || {
            let mut words = line.strip_prefix(MARK)?.strip_prefix(' ')?.splitn(4, ' ');
            let drive = words.next()?.parse().ok()?;
            let count = words.next()?.parse().ok()?;
            let disk = words.next()?.to_owned();
            Some((drive, count, DiskLocation { disk, within: words.next()?.to_owned() }))
        };
        if let Some((drive, count, site)) = read() {
            self.learn(drive, count, site);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a disk that was mounted over a drive's directory is distinguished from one that
    /// replaced another disk. Method: drives on the root file system, on a partition and on whole
    /// disks, and the later mounts at the same directories.
    #[test]
    fn a_late_mount_covers_what_lay_below() {
        let table = [
            ("/srv/d1", "/srv/d1", "/srv/d1", true),
            ("/srv/d1", "/d1", "/srv/d1", true),
            ("/srv/d1/holdfast", "/d1/holdfast", "/srv/d1", true),
            ("/srv/d1", "/d1", "/srv", false),
            ("/srv/d1", "/", "/srv/d1", false),
            ("/srv/d1/holdfast", "/holdfast", "/srv/d1", false),
            ("/srv/d1", "/", "/srv", false),
            ("/data", "/volumes/a/_data", "/data", false),
        ];
        for (place, was, point, is_covered) in table {
            let site = DiskLocation { within: was.to_owned(), disk: "sda".to_owned() };
            let now = DirectoryLocation {
                place: place.into(),
                point: point.into(),
                within: "/".to_owned(),
                is_bound: false,
                device: 1,
                disk: "sda".to_owned(),
            };
            assert_eq!(site.is_covered(&now), is_covered, "{place}: {was}, now at {point}");
        }
    }

    /// Goal: the location with the highest open count wins, and is read back unchanged from the
    /// file. Method: learn locations out of order, write them, and read them back among other
    /// lines.
    #[test]
    fn the_latest_site_is_kept() {
        let site =
            |within: &str| DiskLocation { within: within.to_owned(), disk: "sda".to_owned() };
        let mut sites = DiskLocations::default();
        assert!(sites.learn(DriveId(1), 4, site("/with space")));
        assert!(!sites.learn(DriveId(1), 3, site("/older")));
        assert!(!sites.learn(DriveId(1), 4, site("/again")));
        assert!(!sites.learn(DriveId(2), 1, DiskLocation::default()), "nobody said");
        assert!(sites.learn(DriveId(3), 1, site("/")));
        let mut read = DiskLocations::default();
        let text = format!("{} 7\nsite torn\n{}", DriveId(9), sites.text());
        text.lines().for_each(|line| read.read(line));
        assert_eq!(read.text(), sites.text());
        assert_eq!(read.of(DriveId(1)), Some(&site("/with space")));
        read.retain(|drive| drive == DriveId(3));
        assert_eq!((read.of(DriveId(1)), read.of(DriveId(3))), (None, Some(&site("/"))));
    }
}
