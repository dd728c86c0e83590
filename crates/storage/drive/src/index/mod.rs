//! The drive's index: a disposable, ordered copy of some of the keys in the sorted runs.
//!
//! The runs and the log's tail are the drive's state (docs/internals/drive.md). The index only
//! makes scans faster, and can be lost at any time. No acknowledgement and no release of space
//! depends on it. Keys and values are opaque bytes here.
//!
//! Each new run is added to the index, which is then *certified*: a durable *certificate* stores
//! the run's log position and a digest of all records. An index that does not match its certificate
//! when it is opened is discarded and rebuilt.
//!
//! | Module | Content |
//! |---|---|
//! | [`keeper`] | [`IndexKeeper`], which opens, updates, discards and rebuilds a drive's index |
//! | `span` | The key ranges that the index contains |
//! | `sample` | The comparison of samples of the index with the runs |
//! | `record` | The formats of a record and of the certificate |
//! | `sled` | [`SledIndex`], the index on a real disk |
//! | `memory` | [`MemoryIndex`], the index for simulations and tests |

pub mod keeper;
#[cfg(test)]
mod keeper_tests;
pub(crate) mod memory;
pub(crate) mod record;
pub(crate) mod sample;
pub(crate) mod sled;
pub(crate) mod span;

use bytes::Bytes;
use holdfast_types::Lsn;

pub use self::{
    keeper::{IndexBackend, IndexKeeper},
    memory::{MemoryIndex, MemoryMedium},
    sled::SledIndex,
};

/// The largest value that is stored in the index. For a larger value, the index only records that
/// it is in the runs. The limit is low because a leaf of sled should have many records, and because
/// sled stores values above about 128 KiB in files that it does not sync.
pub(crate) const INDEX_VALUE_BYTES_MAX: usize = 4 << 10;

/// The most records in one page of a scan. The verification of a [`SledIndex`] reports progress
/// after each page, so this also limits the work between two reports.
pub(crate) const SCAN_PAGE_MAX: usize = 1024;

/// The index's record for a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum IndexValue {
    /// The value is stored in the index.
    Value {
        /// The log position the value was written at.
        lsn: Lsn,
        /// The value.
        bytes: Bytes,
    },
    /// The value is larger than `INDEX_VALUE_BYTES_MAX`, and must be read from the runs.
    InRuns {
        /// The log position the value was written at.
        lsn: Lsn,
    },
}

impl IndexValue {
    /// The log position at which the value was written.
    #[must_use]
    pub(crate) const fn lsn(&self) -> Lsn {
        match self {
            Self::Value { lsn, .. } | Self::InRuns { lsn } => *lsn,
        }
    }
}

/// One page of a scan, in strictly ascending key order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct IndexScanPage {
    /// The keys and their records.
    pub items: Vec<(Bytes, IndexValue)>,
    /// Whether keys of the range may follow the last item.
    pub more: bool,
}

/// Why an index cannot be trusted. In every case, the drive discards the index, serves scans from
/// the runs, and rebuilds it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IndexError {
    /// A record or page is not what was written.
    #[error("read index failed: {what}")]
    Damaged {
        /// A description of the damage.
        what: String,
    },
    /// The certificate and the content disagree, or there is no certificate.
    #[error("open index failed: {what}")]
    Mismatch {
        /// A description of the mismatch.
        what: String,
    },
    /// The underlying database failed or panicked.
    #[error("use index failed: {what}")]
    Failed {
        /// Its error message.
        what: String,
    },
    /// The underlying database has stopped making progress.
    #[error("use index failed: no progress within {waited_ms} ms")]
    Stalled {
        /// How long the drive waited for progress, in milliseconds.
        waited_ms: u64,
    },
}

impl IndexError {
    /// Creates an [`IndexError::Damaged`].
    pub fn damaged(what: impl Into<String>) -> Self {
        Self::Damaged { what: what.into() }
    }
}

/// An ordered map from keys to values. It may lose its content, but detects wrong content.
///
/// A read returns either the value with the highest log position or an error (INV-INDEX-1). Each
/// record has a checksum over its key and value. [`Self::certify`] stores a digest of all records,
/// which is verified when the index is opened.
///
/// Any thread may read, but only one thread at a time may write.
pub trait MetaIndex: Send + Sync {
    /// Stores `value`, which was written at `lsn`. Does nothing if the key has a value from a
    /// higher position, so that updates can be repeated. A value above `INDEX_VALUE_BYTES_MAX` is
    /// stored as [`IndexValue::InRuns`], so it must already be in a run.
    ///
    /// # Errors
    /// After any error, the index must be discarded.
    fn put(&self, key: &[u8], lsn: Lsn, value: &[u8]) -> Result<(), IndexError>;

    /// Removes `key`, unless it has a value from a higher position.
    ///
    /// # Errors
    /// As [`Self::put`].
    fn remove(&self, key: &[u8], lsn: Lsn) -> Result<(), IndexError>;

    /// Records from `start` (inclusive) to `end` (exclusive, unbounded when `None`), at most
    /// `limit.min(SCAN_PAGE_MAX)`, in key order.
    ///
    /// # Errors
    /// As [`Self::put`]. It is also an error if the underlying database returns keys out of order
    /// or out of range.
    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<IndexScanPage, IndexError>;

    /// Makes the content durable, and certifies that it has all changes up to `lsn`. An index can
    /// be opened again only if it has not changed since its last certificate.
    ///
    /// # Errors
    /// As [`Self::put`].
    fn certify(&self, lsn: Lsn) -> Result<(), IndexError>;

    /// The position of the last certificate.
    fn certified(&self) -> Option<Lsn>;
}
