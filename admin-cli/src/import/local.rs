//! The sources that are read from this machine's files: MinIO's drives, and the output of
//! `holdfastd salvage`. Their listings have all metadata, tags and locks, and they report
//! everything that cannot be read.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use holdfast_remote::s3::{CallBody, CallError};

use super::{
    details::SourceDetails,
    drives::{BucketOnDrives, VersionOnDrives},
    salvage::{SalvageLine, SalvageOutput, SalvagedBucket},
};

pub(super) enum BucketInFiles {
    Drives(Box<BucketOnDrives>),
    Salvage(SalvagedBucket),
}

impl BucketInFiles {
    /// Whether a key that the listing lacks may still have existed.
    pub(super) fn may_lack_keys(&self) -> bool {
        matches!(self, Self::Salvage(bucket) if bucket.may_lack_keys())
    }

    /// A setting's document: empty if it is not set, `None` if the source does not support it.
    pub(super) fn document(&self, name: &str) -> Result<Option<Bytes>, CallError> {
        match self {
            Self::Drives(bucket) => Ok(bucket.settings.document(name).map(Bytes::copy_from_slice)),
            Self::Salvage(bucket) => bucket.document(name).map(Some),
        }
    }
}

pub(super) enum VersionInFiles {
    Drives(Box<VersionOnDrives>),
    Salvage(Arc<SalvageOutput>, Box<SalvageLine>),
}

impl std::fmt::Debug for VersionInFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Drives(version) => version.fmt(f),
            Self::Salvage(_, line) => line.fmt(f),
        }
    }
}

impl VersionInFiles {
    pub(super) fn details(&self) -> SourceDetails {
        match self {
            Self::Drives(version) => version.details(),
            Self::Salvage(_, line) => line.details(),
        }
    }

    pub(super) fn body(&self, range: &Range<u64>) -> Result<CallBody, CallError> {
        match self {
            Self::Drives(version) => version.body(range),
            Self::Salvage(output, line) => line.body(&output.root, range),
        }
    }

    pub(super) async fn digest(&self, range: &Range<u64>) -> Result<[u8; 16], CallError> {
        match self {
            Self::Drives(version) => version.digest(range).await,
            Self::Salvage(output, line) => line.digest(&output.root, range).await,
        }
    }

    /// The size of a part. The first has the number 1.
    pub(super) fn part_size(&self, number: usize) -> Option<u64> {
        match self {
            Self::Drives(version) => version.stored.part_sizes().nth(number - 1),
            Self::Salvage(_, line) => line.part_sizes.get(number - 1).copied(),
        }
    }
}
