//! Which requests the clients send.

use std::time::Duration;

use rand::Rng;

use super::book::GROUP_KEYS;

/// The settings that all clients of a run share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mix {
    /// The keys in use in each group.
    pub keys: usize,
    /// The keys in use in the bucket with versioning.
    pub versioned_keys: u64,
    /// The percentages of bodies below 16 KB and below 400 KB. The rest have 1 to 2.5 MB.
    pub size_percentiles: [u32; 2],
    /// The percentage of operations that are multipart uploads above 5 MiB.
    pub large_upload_percent: f64,
    /// Whether some objects are written by CopyObject.
    pub has_copies: bool,
    /// Whether half of the writes use SSE-S3.
    pub has_encryption: bool,
    /// Whether the versioning of the objects' bucket is suspended.
    pub is_suspended: bool,
    /// Whether versions get retention and legal holds.
    pub has_locks: bool,
    /// The longest compliance retention.
    pub compliance_max: Duration,
    /// Whether the clients of versions also read. A read excuses an undetermined write.
    pub has_version_reads: bool,
    /// How far the clock of a node may be from the clients' clock.
    pub skew: Duration,
}

impl Default for Mix {
    fn default() -> Self {
        Self {
            keys: GROUP_KEYS,
            versioned_keys: 3,
            size_percentiles: [60, 92],
            large_upload_percent: 3.0,
            has_copies: true,
            has_encryption: false,
            is_suspended: false,
            has_locks: true,
            compliance_max: Duration::from_secs(30),
            has_version_reads: true,
            skew: Duration::ZERO,
        }
    }
}

impl Mix {
    /// Draws the size of a body.
    pub(super) fn size(&self, random: &mut impl Rng) -> u64 {
        let [small, medium] = self.size_percentiles;
        match random.random_range(0..100) {
            0..5 => random.random_range(1..200),
            drawn if drawn < small => random.random_range(200..16_000),
            drawn if drawn < medium => random.random_range(16_000..400_000),
            _ => random.random_range(900_000..2_500_000),
        }
    }

    /// Draws the encryption headers of a write.
    pub(super) fn encryption(&self, random: &mut impl Rng) -> Vec<(&'static str, String)> {
        match self.has_encryption && random.random() {
            true => vec![("x-amz-server-side-encryption", "AES256".to_owned())],
            false => Vec::new(),
        }
    }
}
