//! The file `manifest/faults` (docs/internals/format/identity.md).
//!
//! The file is overwritten in place, so that a node can record its shutdown on a full disk. A torn
//! file is ignored, because the node's other drives have copies.

use holdfast_drive::device::{Access, Disk, DiskError, read_file};

use super::record::FaultRecord;
use crate::drives::incarnations::checksum;

/// A wiped or unmounted drive lacks this directory, so the file is never created there.
const DIRECTORY: &str = "manifest";
const PATH: &str = "manifest/faults";

/// The size limit of the file, which is enough for a thousand failing disks.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// `None` if the file is missing or corrupt.
pub(super) fn read(disk: &dyn Disk) -> Option<FaultRecord> {
    let bytes = read_file(disk, PATH, FILE_BYTES_MAX).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let (sum, json) = text.lines().next()?.split_once(' ')?;
    serde_json::from_str(json).ok().filter(|_| checksum(json) == sum)
}

pub(super) fn write(disk: &dyn Disk, record: &FaultRecord) -> Result<(), DiskError> {
    let json = serde_json::to_string(record).expect("the record serializes to JSON");
    let file = match disk.open(PATH, Access::Cached) {
        Err(error) if error.is_not_found() => disk.create(PATH, Access::Cached)?,
        opened => opened?,
    };
    file.write_at(0, format!("{} {json}\n", checksum(&json)).as_bytes())?;
    file.sync()?;
    disk.sync_dir(DIRECTORY)
}

#[cfg(test)]
mod tests {
    use holdfast_drive::device::sim::SimDisk;

    use super::*;

    #[test]
    fn a_shorter_record_replaces_a_longer_one_and_a_corrupt_one_is_ignored() {
        let disk = SimDisk::new(1 << 20);
        disk.create_dir(DIRECTORY).expect("a directory");
        let mut record = FaultRecord::default();
        for version in [u64::MAX, 1] {
            record.version = version;
            write(&disk, &record).expect("written");
            assert_eq!(read(&disk).as_ref(), Some(&record));
        }
        disk.open(PATH, Access::Cached).and_then(|file| file.write_at(0, b"x")).expect("written");
        assert_eq!(read(&disk), None);
    }
}
