//! [`Footprint`]: counters for the space that object versions take beyond their size and their
//! set's normal parity.

use std::ops::{AddAssign, SubAssign};

use crate::{
    entry::{Entry, EntryKind},
    limits,
    quorum::Parity,
};

/// The bytes that a drive stores for a version besides its key, metadata and shard: ballots, IDs,
/// checksums and the location of the shard.
const VERSION_RECORD_BYTES: u64 = 200;

/// The additional bytes that a drive stores for each part of a version.
const PART_RECORD_BYTES: u64 = 80;

/// A record needs space three times: in the log, in a sorted run, and in the space that the drive
/// keeps free for merging its runs.
const RECORD_COPIES: u64 = 3;

/// Sums over object versions. All drives of a fully healed set arrive at the same sums.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Versions with a [narrow](crate::Geometry::is_narrow) body or part.
    pub narrow_versions: u64,
    /// The size of those bodies and parts, without parity.
    pub narrow_bytes: u64,
    /// The size of the bodies of up to [`limits::TINY_OBJECT_BYTES`], which have more parity.
    pub tiny_bytes: u64,
    /// The approximate size of the keys and records.
    pub record_bytes: u64,
}

impl Footprint {
    /// The footprint of one version or delete marker in a set with `parity`.
    #[must_use]
    pub fn of_version(key_bytes: usize, entry: &Entry, parity: Parity) -> Self {
        if entry.kind == EntryKind::Tombstone {
            return Self::default();
        }
        let mut sum = Self::of_record(key_bytes + entry.metadata.len());
        sum.record_bytes += PART_RECORD_BYTES * entry.parts.len() as u64;
        for body in entry.parts.iter().map(|part| part.geometry).chain([entry.geometry]) {
            if body.is_narrow(parity) {
                sum.narrow_versions = 1;
                sum.narrow_bytes += body.size;
            }
            if body.size <= limits::TINY_OBJECT_BYTES {
                sum.tiny_bytes += body.size;
            }
        }
        sum
    }

    /// The footprint of a version without a body, whose key and metadata have `bytes` together.
    #[must_use]
    pub fn of_record(bytes: usize) -> Self {
        Self { record_bytes: VERSION_RECORD_BYTES + bytes as u64, ..Self::default() }
    }

    /// The space that the records take on each drive of the set.
    #[must_use]
    pub const fn overhead_bytes(&self) -> u64 {
        self.record_bytes.saturating_mul(RECORD_COPIES)
    }

    /// The counters, in the order in which they are stored and sent.
    #[must_use]
    pub const fn to_counters(self) -> [u64; 4] {
        [self.narrow_versions, self.narrow_bytes, self.tiny_bytes, self.record_bytes]
    }

    /// The inverse of [`Self::to_counters`].
    #[must_use]
    pub const fn from_counters(counters: [u64; 4]) -> Self {
        let [narrow_versions, narrow_bytes, tiny_bytes, record_bytes] = counters;
        Self { narrow_versions, narrow_bytes, tiny_bytes, record_bytes }
    }

    fn combined(self, other: Self, combine: fn(u64, u64) -> u64) -> Self {
        let own = self.to_counters();
        let other = other.to_counters();
        Self::from_counters(std::array::from_fn(|at| combine(own[at], other[at])))
    }
}

impl AddAssign for Footprint {
    fn add_assign(&mut self, other: Self) {
        *self = self.combined(other, u64::saturating_add);
    }
}

impl SubAssign for Footprint {
    fn sub_assign(&mut self, other: Self) {
        *self = self.combined(other, u64::saturating_sub);
    }
}
