//! [`SlotSpan`]: bytes that are stored in fixed-size slots of a file, with one checksum over all.

use holdfast_types::DriveId;
use xxhash_rust::xxh3::Xxh3;

use crate::{
    device::{DiskError, DiskFile},
    volume::read::Medium,
};

/// The location and checksum of a manifest's page or patch (see `pages` and `segments`).
#[derive(Clone, Copy, Debug)]
pub struct SlotSpan<'a> {
    /// The slots that hold its parts, in order.
    pub slots: &'a [u32],
    /// Its total length.
    pub bytes: u32,
    /// XXH3-128 over the drive's ID and the stored bytes.
    pub checksum: u128,
}

impl SlotSpan<'_> {
    /// Reads the bytes; `None` if they are corrupt.
    ///
    /// # Errors
    /// When the device fails.
    pub fn read(
        &self,
        (file, slot_bytes): (&dyn DiskFile, usize),
        medium: Medium,
        drive: DriveId,
    ) -> Result<Option<Vec<u8>>, DiskError> {
        let mut bytes = vec![0; self.bytes as usize];
        for (slot, part) in self.slots.iter().zip(bytes.chunks_mut(slot_bytes)) {
            match medium.fill(file, u64::from(*slot) * slot_bytes as u64, part) {
                Err(error) if error.means_corruption() => return Ok(None),
                other => other?,
            }
        }
        Ok((checksum(drive, &bytes) == self.checksum).then_some(bytes))
    }
}

/// XXH3-128 over the drive's ID and `bytes`.
pub fn checksum(drive: DriveId, bytes: &[u8]) -> u128 {
    let mut hash = Xxh3::new();
    hash.update(&drive.to_bytes());
    hash.update(bytes);
    hash.digest128()
}
