//! Versions whose bodies are in a tier (`docs/internals/protocol/tiers.md`).
//!
//! The engine knows only that such a body is elsewhere. It reads the body through
//! [`RemoteBodyReader`], and lets the owner of the tiers exchange bodies through [`BodyExchange`].
//! Both deal in the bytes as they are stored, so neither needs an encryption key.

use std::ops::Range;

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_types::{BucketId, OperationId, VersionId};

pub use crate::meta::RemoteBody;
use crate::{api::ByteStream, error::StoreError, meta::ObjectMeta};

/// A version, by the names that clients know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionName {
    /// Its bucket.
    pub bucket: String,
    /// Its key.
    pub key: Bytes,
    /// Its ID.
    pub version: VersionId,
}

/// Reads bodies from tiers.
#[dyn_async]
pub trait RemoteBodyReader: Send + Sync {
    /// Opens a range of the stored bytes. Returns once the first bytes are verified (INV-TIER-2).
    async fn open(
        &self,
        name: &VersionName,
        remote: &RemoteBody,
        range: Range<u64>,
    ) -> Result<ByteStream, StoreError>;
}

/// The engine's side of transitions and restores.
#[dyn_async]
pub trait BodyExchange: Send + Sync {
    /// A linearizable read of a version. `None` if it or its bucket does not exist, or if it is a
    /// delete marker.
    async fn find(&self, name: &VersionName) -> Result<Option<Box<dyn FoundBody>>, StoreError>;

    /// Whether a backup is in progress, which any change of a body would spoil.
    async fn is_backing_up(&self) -> Result<bool, StoreError>;

    /// Whether this cluster may be a copy of one that still runs (INV-BACKUP-4).
    async fn may_be_copy(&self) -> Result<bool, StoreError>;
}

/// What a read of a version has found.
#[derive(Clone, Debug)]
pub struct FoundState {
    /// The ID of its bucket.
    pub bucket_id: BucketId,
    /// The write that was found. Every change of the version is a write with a new ID.
    pub operation: OperationId,
    /// Its record as it is stored.
    pub meta: ObjectMeta,
    /// How many of the body's stored bytes the drives have, from the first one on.
    pub local_bytes: u64,
}

/// A change of where a body is. Clients see only the new storage class, and no event is sent.
pub enum BodyChange {
    /// Frees the bytes on the drives. The caller has verified the remote ones (INV-TIER-1).
    Release(RemoteBody),
    /// Changes only the record. `None` needs the whole body on the drives.
    Record(Option<RemoteBody>),
    /// Stores the `length` bytes that follow [`FoundState::local_bytes`], and changes the record.
    /// The engine sets [`RemoteBody::is_local`] with the last byte.
    Append {
        /// The new record.
        remote: RemoteBody,
        /// The stored bytes.
        bytes: ByteStream,
        /// Their number, which is at most that of a part.
        length: u64,
    },
}

/// One write of a version.
#[dyn_async]
pub trait FoundBody: Send + Sync {
    /// What was found.
    fn state(&self) -> &FoundState;

    /// Opens a range of the bytes on the drives.
    async fn read(&self, range: Range<u64>) -> Result<ByteStream, StoreError>;

    /// Applies `change`, unless the version was written or sealed since it was found. A caller that
    /// gets `false` or an error cannot conclude that the change had no effect.
    async fn change(&self, change: BodyChange) -> Result<bool, StoreError>;

    /// Makes every [`BodyChange::Release`] of this write fail that has not taken effect yet, on
    /// whichever node it runs (INV-TIER-3).
    async fn seal(&self) -> Result<(), StoreError>;
}
