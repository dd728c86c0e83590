//! The lock under which a node deletes files for an S3 client or a lifecycle rule.
//!
//! Writers take it for the lock of a *sweep*, a command that deletes unused files, and wait. It is
//! stored without an S3 request, so it needs no permission and causes no notification.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::Stream;
use holdfast_engine_api::{
    StoreError,
    api::{Body, BodyDigest, DeleteKey, PutObject},
};
use holdfast_hub_format::{Repository, new_sweep_key};
use holdfast_types::VersionId;

use super::commits::CommitReader;

const EMPTY_MD5: &str = "d41d8cd98f00b204e9800998ecf8427e";

/// A lock that is not released expires.
pub(super) struct DeletionLock {
    key: Bytes,
    version: VersionId,
}

struct EmptyBody;

impl DeletionLock {
    /// `None` if the bucket is full.
    pub(super) async fn acquire(
        reader: &CommitReader,
        repository: &Repository,
    ) -> Result<Option<Self>, StoreError> {
        let key = new_sweep_key(repository);
        let key = Bytes::from(key.map_err(|it| StoreError::Internal { message: it.to_string() })?);
        let bucket = reader.bucket.clone();
        let put = PutObject { bucket, key: key.clone(), length: Some(0), ..PutObject::default() };
        match reader.store.put_object(put, Box::pin(EmptyBody)).await {
            Err(StoreError::QuotaExceeded { .. } | StoreError::Full { .. }) => Ok(None),
            stored => Ok(Some(Self { key, version: stored?.version })),
        }
    }

    /// A version that Object Lock protects is hidden by a delete marker.
    pub(super) async fn release(self, reader: &CommitReader) {
        let current = DeleteKey { key: self.key, ..DeleteKey::default() };
        let version = DeleteKey { version: Some(self.version), ..current.clone() };
        let mut outcome = reader.store.delete_object(&reader.bucket, version).await;
        if outcome.is_err() {
            outcome = reader.store.delete_object(&reader.bucket, current).await;
        }
        if let Err(error) = outcome {
            tracing::debug!(%error, "cannot release the lock of a deletion in the hub");
        }
    }
}

impl Stream for EmptyBody {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Poll::Ready(None)
    }
}

impl Body for EmptyBody {
    fn digest(&mut self) -> BodyDigest {
        BodyDigest { etag: EMPTY_MD5.to_owned(), checksum: None }
    }
}
