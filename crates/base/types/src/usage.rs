//! [`BucketUsage`]: how much a bucket contains.

use std::ops::{AddAssign, SubAssign};

use crate::{
    entry::{Entry, EntryKind},
    remote_size::remote_size_in,
};

/// The sizes in bytes at which one range of [`BucketUsage::by_size`] ends and the next begins.
const SIZE_BOUNDS: [u64; 6] = [1 << 10, 1 << 20, 10 << 20, 64 << 20, 128 << 20, 512 << 20];

/// The number of counters in a [`BucketUsage`].
pub const COUNTERS: usize = 4 + SIZE_BOUNDS.len() + 1;

/// How much a bucket contains. Incomplete multipart uploads are not included.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BucketUsage {
    /// Bytes of all versions, without parity. Versions in tiers count too.
    pub bytes: u64,
    /// Versions, current and noncurrent, without delete markers.
    pub versions: u64,
    /// Delete markers.
    pub delete_markers: u64,
    /// Keys whose latest version is not a delete marker.
    pub objects: u64,
    /// Versions in each of MinIO's size ranges: below 1 KiB, 1 MiB, 10 MiB, 64 MiB, 128 MiB and
    /// 512 MiB, and larger.
    pub by_size: [u64; SIZE_BOUNDS.len() + 1],
}

impl BucketUsage {
    /// The usage of one version. [`Self::objects`] is 0, because it depends on the key's other
    /// versions.
    #[must_use]
    pub fn of_version(entry: &Entry) -> Self {
        let mut usage = Self::default();
        match entry.kind {
            EntryKind::Put => {
                usage.versions = 1;
                usage.bytes = remote_size_in(&entry.metadata).unwrap_or_else(|| entry.body_len());
                usage.by_size[SIZE_BOUNDS.partition_point(|bound| *bound <= usage.bytes)] = 1;
            }
            EntryKind::DeleteMarker => usage.delete_markers = 1,
            EntryKind::Tombstone => {}
        }
        usage
    }

    /// The counters, in the order in which they are stored and sent.
    #[must_use]
    pub fn to_counters(self) -> [u64; COUNTERS] {
        let totals = [self.bytes, self.versions, self.delete_markers, self.objects];
        std::array::from_fn(|at| totals.get(at).copied().unwrap_or_else(|| self.by_size[at - 4]))
    }

    /// The inverse of [`Self::to_counters`].
    #[must_use]
    pub const fn from_counters(counters: [u64; COUNTERS]) -> Self {
        let [bytes, versions, delete_markers, objects, by_size @ ..] = counters;
        Self { bytes, versions, delete_markers, objects, by_size }
    }

    fn combined(self, other: Self, combine: fn(u64, u64) -> u64) -> Self {
        let own = self.to_counters();
        let other = other.to_counters();
        Self::from_counters(std::array::from_fn(|at| combine(own[at], other[at])))
    }
}

impl AddAssign for BucketUsage {
    fn add_assign(&mut self, other: Self) {
        *self = self.combined(other, u64::saturating_add);
    }
}

impl SubAssign for BucketUsage {
    fn sub_assign(&mut self, other: Self) {
        *self = self.combined(other, u64::saturating_sub);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Ballot, Geometry, OperationId};

    #[test]
    fn a_size_at_a_bound_belongs_to_the_larger_range() {
        let mut usage = BucketUsage::default();
        for size in [0, 1023, 1024, (1 << 20) - 1, 1 << 20, 5 << 30] {
            usage += BucketUsage::of_version(&Entry {
                ballot: Ballot::ZERO,
                order: Ballot::ZERO,
                operation: OperationId(1),
                kind: EntryKind::Put,
                geometry: Geometry::new(1, 1, size),
                metadata: bytes::Bytes::new(),
                parts: crate::PartList::EMPTY,
            });
        }
        assert_eq!((usage.versions, usage.by_size), (6, [2, 2, 1, 0, 0, 0, 1]));
        assert_eq!(usage.bytes, 2046 + (2 << 20) + (5 << 30));
    }
}
