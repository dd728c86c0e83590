//! The file `manifest/progress` (docs/internals/format/identity.md).
//!
//! The file is overwritten in place, which takes one flush. Each line has a checksum and states a
//! fact that stays true. A torn write, or lines left over from a longer version of the file,
//! therefore cannot make a drive look as if it was rolled back.

use holdfast_drive::{
    DriveProgress, Identity,
    device::{Access, Disk, DiskError, read_file},
};
use holdfast_types::DriveId;
use parking_lot::Mutex;

use super::ledger::{Mark, MarkLedger, ProgressRecord};
use crate::drives::incarnations::checksum;

/// The directory that contains the file. A wiped or unmounted drive lacks it, so the file is never
/// created in a blank drive directory.
const DIRECTORY: &str = "manifest";
const PATH: &str = "manifest/progress";

/// The size limit of the file, which is enough for 100,000 drives.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The state of one drive's file during one incarnation of that drive.
#[derive(Default)]
pub(super) struct ProgressFile {
    /// The version of this node's progress records (see `ledger`) that was saved last.
    version: u64,
    /// The drive's own progress mark in that version. This mark is the first line of the file.
    own: Option<Mark>,
    is_failing: bool,
}

impl ProgressFile {
    /// Whether an older copy has replaced the drive's files while it was open.
    pub(super) fn is_reverted(&self, disk: &dyn Disk, drive: DriveId) -> bool {
        let first = read_text(disk).lines().next().and_then(parse);
        let Some(ProgressRecord::Mark(of, mark)) = first else { return false };
        of == drive && Some(mark) < self.own
    }

    /// Saves the ledger if it has changed. The next call retries after a failure.
    pub fn save(&mut self, disk: &dyn Disk, drive: DriveId, ledger: &Mutex<MarkLedger>) {
        let ledger = ledger.lock();
        let version = ledger.version;
        if version == self.version {
            return;
        }
        let mut records = ledger.records();
        let own = ledger.stored().find(|(of, _)| *of == drive).map(|(_, mark)| mark);
        drop(ledger);
        // Another file system may have been mounted over the drive.
        if !matches!(Identity::load(disk), Ok(Some(found)) if found.drive == drive) {
            return;
        }
        records
            .sort_by_key(|record| !matches!(record, ProgressRecord::Mark(of, _) if *of == drive));
        match self.write(disk, &records) {
            Ok(()) => *self = Self { version, own, is_failing: false },
            Err(_) if self.is_failing => {}
            Err(error) => {
                tracing::warn!(path = disk.name(), %error, "cannot save the drives' progress");
                self.is_failing = true;
            }
        }
    }

    fn write(&self, disk: &dyn Disk, records: &[ProgressRecord]) -> Result<(), DiskError> {
        let file = match disk.open(PATH, Access::Cached) {
            Err(error) if error.is_not_found() => disk.create(PATH, Access::Cached)?,
            opened => opened?,
        };
        file.write_at(0, records.iter().map(line).collect::<String>().as_bytes())?;
        file.sync()?;
        if self.version == 0 { disk.sync_dir(DIRECTORY) } else { Ok(()) }
    }
}

/// The intact records of a drive's file. Corrupt lines are skipped, because other drives have
/// copies.
pub(super) fn read(disk: &dyn Disk) -> Vec<ProgressRecord> {
    read_text(disk).lines().filter_map(parse).collect()
}

fn read_text(disk: &dyn Disk) -> String {
    String::from_utf8_lossy(&read_file(disk, PATH, FILE_BYTES_MAX).unwrap_or_default()).into_owned()
}

fn line(record: &ProgressRecord) -> String {
    let words = |Mark { progress, wall_micros }: &Mark| {
        format!("{} {} {wall_micros}", progress.open_count, progress.batch)
    };
    let text = match record {
        ProgressRecord::Mark(drive, mark) => format!("mark {drive} {}", words(mark)),
        ProgressRecord::First(drive, mark) => format!("first {drive} {}", words(mark)),
        ProgressRecord::End(drive, end) => format!("end {drive} {} {}", end.open_count, end.batch),
    };
    format!("{text} {}\n", checksum(&text))
}

fn parse(line: &str) -> Option<ProgressRecord> {
    let (text, _) = line.rsplit_once(' ').filter(|(text, sum)| checksum(text) == *sum)?;
    let mut words = text.split(' ');
    let kind = words.next()?;
    let drive = words.next()?.parse().ok()?;
    let mut number = || words.next()?.parse::<u64>().ok();
    let progress = DriveProgress { open_count: number()?, batch: number()? };
    match kind {
        "mark" => Some(ProgressRecord::Mark(drive, Mark { progress, wall_micros: number()? })),
        "first" => Some(ProgressRecord::First(drive, Mark { progress, wall_micros: number()? })),
        "end" => Some(ProgressRecord::End(drive, progress)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_torn_file_yields_only_records_that_were_written() {
        let version = |batch| {
            let progress = DriveProgress { open_count: 2, batch };
            let mark = Mark { progress, wall_micros: 7 };
            [
                ProgressRecord::Mark(DriveId(1), mark),
                ProgressRecord::End(DriveId(2), progress),
                ProgressRecord::First(DriveId(2), mark),
            ]
        };
        let versions = [version(199), version(200)];
        let [old, new] = versions.map(|records| records.iter().map(line).collect::<String>());
        assert_eq!(Vec::from_iter(new.lines().filter_map(parse)), versions[1]);
        for cut in 0..new.len() {
            let torn = format!("{}{}", &new[..cut], &old[cut..]);
            let is_written = |record| versions.as_flattened().contains(&record);
            assert!(torn.lines().filter_map(parse).all(is_written), "{torn}");
        }
    }
}
