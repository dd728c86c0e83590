//! The identity file. A drive is identified by its own UUID and its cluster's, not by its mount
//! point (docs/internals/format/identity.md).
//!
//! ```text
//! magic 7 "HFDRIVE" | cluster level u8 | drive 16 | cluster 16 | set hint u16 (0xffff: none)
//!   | parity u8 (0: the default) | formatted at, us u56 | XXH3-128 of all before, 16
//! ```
//!
//! Formatting writes this file last, so a drive without it was never in use. If the file is
//! corrupt, a copy is read instead, so that one bad sector cannot destroy the drive's identity.
//!
//! A build refuses a drive that is marked with a level it does not know, before it writes anything
//! (INV-LEVEL-1).

use holdfast_types::{
    ClusterId, ClusterLevel, DriveId, Parity, Quorum, SetIndex,
    codec::{CodecError, Reader, Writer},
};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    device::{Disk, directory_of, read_file, replace_file},
    error::DriveFault,
};

/// The file, in the drive's root.
pub(crate) const IDENTITY_FILE: &str = "identity";

/// The copy of the file, in a directory that every drive has.
pub const IDENTITY_COPY: &str = "manifest/identity";

/// The file's first bytes. The byte after them is the cluster level, which versions the whole drive
/// format.
const MAGIC: [u8; 7] = *b"HFDRIVE";

/// The size of the file. A longer file is not an identity.
const IDENTITY_BYTES: u64 = 8 + 16 + 16 + 2 + 8 + 16;

/// The content of a drive's identity file, apart from the cluster level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The drive. A wiped or replaced one gets a new id.
    pub drive: DriveId,
    /// The cluster it belongs to.
    pub cluster: ClusterId,
    /// The set that the drive was formatted for. This is only a hint; the layout is authoritative.
    pub set: Option<SetIndex>,
    /// The parity of its set, which decides when the drive may drop older entries.
    pub parity: Parity,
    /// When it was formatted, in microseconds since the Unix epoch.
    pub formatted_at: u64,
}

impl Identity {
    /// The quorums of the drive's set, or `None` if that set cannot have `set_size` drives.
    #[must_use]
    pub const fn quorum(&self, set_size: u8) -> Option<Quorum> {
        Quorum::new(set_size, self.parity)
    }

    fn encode(&self, level: ClusterLevel) -> Vec<u8> {
        let mut out = Writer::with_capacity(IDENTITY_BYTES as usize);
        out.raw(&MAGIC);
        out.raw(&[level.0]);
        out.id(self.drive.to_bytes());
        out.id(self.cluster.to_bytes());
        out.raw(&self.set.map_or(u16::MAX, |set| set.0).to_be_bytes());
        out.raw(&[self.parity.0.unwrap_or_default()]);
        out.raw(&self.formatted_at.to_be_bytes()[1..]);
        let mut bytes = out.into_bytes();
        let checksum = xxh3_128(&bytes);
        bytes.extend_from_slice(&checksum.to_be_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Result<(Self, ClusterLevel), CodecError> {
        let mut input = Reader::new(bytes);
        let magic: [u8; 7] = input.array()?;
        let [level] = input.array()?;
        if magic != MAGIC || !is_supported(level) {
            return Err(CodecError::Unknown("drive format"));
        }
        let drive = DriveId::from_bytes(input.array()?);
        let cluster = ClusterId::from_bytes(input.array()?);
        let set = u16::from_be_bytes(input.array()?);
        let mut time: [u8; 8] = input.array()?;
        let parity = Parity(Some(std::mem::take(&mut time[0])).filter(|parity| *parity > 0));
        let formatted_at = u64::from_be_bytes(time);
        let checksum = u128::from_be_bytes(input.array()?);
        input.finish()?;
        if checksum != xxh3_128(&bytes[..bytes.len() - 16]) {
            return Err(CodecError::Unknown("identity checksum"));
        }
        let set = (set != u16::MAX).then_some(SetIndex(set));
        Ok((Self { drive, cluster, set, parity, formatted_at }, ClusterLevel(level)))
    }

    /// The identity of the drive on `disk`, `None` when it is blank.
    ///
    /// # Errors
    /// When the device fails, the file is too long or was written by a newer release, or both the
    /// file and its copy are corrupt.
    pub fn load(disk: &dyn Disk) -> Result<Option<Self>, DriveFault> {
        Ok(Self::load_with_level(disk)?.map(|(identity, _)| identity))
    }

    /// As [`Self::load`], with the cluster level that the drive is marked with.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub fn load_with_level(disk: &dyn Disk) -> Result<Option<(Self, ClusterLevel)>, DriveFault> {
        let bytes = match read_file(disk, IDENTITY_FILE, IDENTITY_BYTES) {
            Err(error) if error.is_not_found() => return Ok(None),
            Err(error) if error.means_corruption() => Vec::new(),
            other => other?,
        };
        let unreadable = |cause| DriveFault::unreadable(disk.name(), "the identity", cause);
        let found = Self::decode(&bytes).or_else(|cause| match Self::load_copy(disk) {
            Some(copy) if !is_of_another_version(&bytes, &copy.0.encode(copy.1)) => Ok(copy),
            _ => Err(cause),
        });
        found.map(Some).map_err(unreadable)
    }

    /// The identity in the file or its copy, or `None` if both are missing or corrupt. The file is
    /// tried first, and then the copy. The first that has a valid checksum is used, and the call
    /// fails if a newer release wrote it.
    pub(crate) fn load_either(disk: &dyn Disk) -> std::io::Result<Option<Self>> {
        for path in [IDENTITY_FILE, IDENTITY_COPY] {
            let bytes = read_file(disk, path, IDENTITY_BYTES).unwrap_or_default();
            let parts = bytes.split_last_chunk::<16>();
            if parts.is_some_and(|(body, sum)| xxh3_128(body).to_be_bytes() == *sum) {
                let decoded = Self::decode(&bytes).map_err(|_| std::io::ErrorKind::Unsupported)?;
                return Ok(Some(decoded.0));
            }
        }
        Ok(None)
    }

    /// The content of the copy, or `None` if it cannot be read or decoded.
    fn load_copy(disk: &dyn Disk) -> Option<(Self, ClusterLevel)> {
        let bytes = read_file(disk, IDENTITY_COPY, IDENTITY_BYTES).ok()?;
        Self::decode(&bytes).ok()
    }

    /// Writes the identity durably. The copy is written first, because the drive counts as
    /// formatted as soon as the main file exists.
    ///
    /// # Errors
    /// When the device fails.
    pub fn store(&self, disk: &dyn Disk, level: ClusterLevel) -> Result<(), DriveFault> {
        disk.create_dir(directory_of(IDENTITY_COPY))?;
        replace_file(disk, IDENTITY_COPY, &self.encode(level))?;
        Ok(replace_file(disk, IDENTITY_FILE, &self.encode(level))?)
    }

    /// Rewrites the file and the copy if they are corrupt, missing or marked with another level.
    ///
    /// # Errors
    /// When the device fails.
    pub fn keep(&self, disk: &dyn Disk, level: ClusterLevel) -> Result<(), DriveFault> {
        for path in [IDENTITY_COPY, IDENTITY_FILE] {
            let bytes = read_file(disk, path, IDENTITY_BYTES);
            if !bytes.is_ok_and(|bytes| bytes == self.encode(level)) {
                replace_file(disk, path, &self.encode(level))?;
            }
        }
        Ok(())
    }
}

/// Whether a newer release wrote the file, so that an older `copy` must not replace it. The
/// checksum covers the level. If the file has an unknown level but the same checksum as the copy,
/// its level byte is therefore corrupt, not newer.
fn is_of_another_version(bytes: &[u8], copy: &[u8]) -> bool {
    bytes.last_chunk::<16>() != copy.last_chunk()
        && bytes
            .strip_prefix(&MAGIC)
            .is_some_and(|rest| !rest.first().copied().is_some_and(is_supported))
}

fn is_supported(level: u8) -> bool {
    (1..=ClusterLevel::NEWEST.0).contains(&level)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::sim::SimDisk;

    /// A stored identity survives a crash. A corrupt byte or a bad sector is repaired from the
    /// copy. If the copy is corrupt too, loading fails and never returns another identity.
    #[test]
    fn an_identity_is_whole_or_an_error() {
        let disk = SimDisk::new(1 << 20);
        let identity = Identity {
            drive: DriveId(7),
            cluster: ClusterId(8),
            set: Some(SetIndex(3)),
            parity: Parity(Some(2)),
            formatted_at: 9,
        };
        assert_eq!(Identity::load(&disk), Ok(None));
        identity.store(&disk, ClusterLevel::FLOOR).unwrap();
        assert_eq!(Identity::load_with_level(&disk), Ok(Some((identity, ClusterLevel::FLOOR))));
        disk.crash(&holdfast_types::seam::SeededRandom::new(1));
        assert_eq!(Identity::load(&disk), Ok(Some(identity)));
        for at in 0..IDENTITY_BYTES {
            disk.flip_bits(IDENTITY_FILE, at, 0x10);
            assert_eq!(Identity::load(&disk), Ok(Some(identity)), "byte {at}");
            disk.flip_bits(IDENTITY_COPY, at, 0x10);
            assert!(Identity::load(&disk).is_err(), "byte {at}");
            identity.keep(&disk, ClusterLevel::NEWEST).unwrap();
        }
        disk.make_sector_unreadable(IDENTITY_FILE, 0);
        assert_eq!(Identity::load(&disk), Ok(Some(identity)));
        identity.keep(&disk, ClusterLevel::NEWEST).unwrap();
        disk.make_sector_unreadable(IDENTITY_COPY, 0);
        assert_eq!(Identity::load(&disk), Ok(Some(identity)), "it was written anew");
        identity.keep(&disk, ClusterLevel::NEWEST).unwrap();
        let newer = identity.encode(ClusterLevel(ClusterLevel::NEWEST.0 + 1));
        replace_file(&disk, IDENTITY_FILE, &newer).unwrap();
        assert!(Identity::load(&disk).is_err(), "the copy does not replace a newer file");
    }
}
