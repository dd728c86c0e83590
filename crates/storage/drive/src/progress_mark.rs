//! [`DriveProgress`]: how far a drive has written (INV-MEMBER-3).

/// A progress mark: a point in a drive's life. Marks are ordered by open count, then by batch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct DriveProgress {
    /// The number of times that the drive had been opened.
    pub open_count: u64,
    /// The number of a durable log batch.
    pub batch: u64,
}

impl DriveProgress {
    /// The value of `batch` in a mark whose open count the drive has skipped. A drive skips a count
    /// to invalidate all earlier records of its progress.
    pub const SKIPPED: u64 = u64::MAX;

    /// The mark at which the previous incarnation ended. `self` is the end of the recovered log,
    /// and `open_count` is the number of the new incarnation.
    pub(crate) const fn before_opening(self, open_count: u64) -> Self {
        if self.open_count + 1 == open_count {
            return self;
        }
        Self { open_count: open_count - 1, batch: Self::SKIPPED }
    }
}
