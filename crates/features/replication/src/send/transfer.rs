//! One change on its way: the reads at the source and the requests that all protocols use.

use std::{
    ops::Range,
    sync::{Arc, Weak},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use holdfast_engine::ChangeFeed;
use holdfast_engine_api::{
    ObjectMeta, ObjectStore, StoreError,
    api::{GetObject, KeyAccess, ObjectRead, Wanted},
    meta::Mode,
    replication::{ChangeKind, ChangeQueue, LocalVersion, VersionChange},
};
use holdfast_hashes::Md5;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{CallBody, CallError, MultipartUpload, PooledClient, S3Call, S3Sender};
use holdfast_services::destinations::{DestinationKind, DestinationRegistry, RemoteDestination};
use holdfast_sigv4::sign::{escape_path, sha256_hex};
use holdfast_types::{VersionId, seam::Clock};
use http::{HeaderMap, Method, Response};
use parking_lot::Mutex;

use super::{
    error::{SendError, SendResult},
    link::DestinationLink,
    saved_uploads::{DestinationUpload, SavedUploads},
    spare_copy::SwapCopy,
};
use crate::client::{is_listed, object_call, object_path};

/// What all transfers of a node use.
pub(super) struct SenderContext {
    pub(super) cluster: String,
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) registry: Arc<DestinationRegistry>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) uploads: SavedUploads,
    pub(super) feed: Weak<ChangeFeed>,
}

/// The source's current state of the version that a change names.
pub(super) enum SourceState {
    Present(LocalVersion),
    Absent,
    /// The bucket was deleted, and another one may have its name.
    BucketGone,
}

/// The state that a transfer has left at the destination.
pub(super) enum Arrival {
    /// The change or a later state.
    Current,
    /// A state that the source has replaced meanwhile, and that may have overwritten a newer one.
    /// The enclosed change corrects that state.
    Overtaken(Box<VersionChange>),
}

/// What one attempt leaves for the next, and for the end of the transfer.
#[derive(Default)]
pub(super) struct TransferProgress {
    /// The record that is being sent, for the version's replication status.
    pub(super) meta: Option<ObjectMeta>,
    pub(super) upload: Option<DestinationUpload>,
    /// The entry in [`SavedUploads`].
    pub(super) saved: Option<DestinationUpload>,
}

pub(super) struct ChangeTransfer<'a> {
    pub(super) context: &'a SenderContext,
    pub(super) destination: &'a RemoteDestination,
    pub(super) link: &'a Arc<DestinationLink>,
    pub(super) client: Arc<PooledClient>,
    pub(super) change: &'a VersionChange,
    /// The key at the destination. It is that of the change, except for a *spare copy*, which keeps
    /// an object under a temporary key (see `spare_copy`).
    pub(super) key: &'a Bytes,
    pub(super) queue: ChangeQueue,
    /// The size of the body that a small change has bandwidth and memory for.
    pub(super) admitted_bytes: u64,
    pub(super) progress: Mutex<TransferProgress>,
}

impl ChangeTransfer<'_> {
    /// A hash of the destination, path and version that the change writes to. It identifies the
    /// key's lock and the saved upload.
    pub(super) fn name(&self) -> String {
        let version = self.version().unwrap_or(VersionId::NULL);
        sha256_hex(format!("{} {version} {}", self.destination.id, self.path()).as_bytes())
    }

    /// The ID of the version to send; `None` for a mirror, which follows the latest version.
    fn version(&self) -> Option<VersionId> {
        (self.destination.kind != DestinationKind::Mirror).then_some(self.change.version)
    }

    pub(super) fn now_micros(&self) -> u64 {
        self.context.clock.wall_micros()
    }

    /// As [`Self::read_state`], but fails with [`SendError::Gone`] when it first finds that a
    /// write's version was deleted. The write must then wait like a delete, because its content may
    /// have moved to a later write (INV-FEED-5). A mirror that keeps deleted objects is exempt.
    pub(super) async fn read_for_sending(&self) -> SendResult<SourceState> {
        let state = self.read_state().await?;
        let is_there = matches!(&state, SourceState::Present(now) if !now.is_delete_marker
            && (self.change.kind != ChangeKind::Written || now.order >= self.change.order));
        let may_go = is_there || self.change.deleted_micros().is_some() || self.keeps_deleted();
        if may_go { Ok(state) } else { Err(SendError::Gone) }
    }

    pub(super) fn is_spare(&self) -> bool {
        *self.key != self.change.key
    }

    /// The object for a spare copy, unless it has been replaced.
    pub(super) async fn read_for_spare(&self) -> SendResult<LocalVersion> {
        match self.read_state().await? {
            SourceState::Present(state) if state.order == self.change.order => Ok(state),
            _ => Err(SendError::KeyReused),
        }
    }

    /// A transfer of the same destination, for requests about a spare copy.
    pub(super) fn of_spare<'b>(&'b self, spare: &'b SwapCopy) -> ChangeTransfer<'b> {
        ChangeTransfer { key: &spare.key, ..self.of_change(&spare.original) }
    }

    /// A transfer of another change to the same destination.
    pub(super) fn of_change<'b>(&'b self, change: &'b VersionChange) -> ChangeTransfer<'b> {
        ChangeTransfer {
            change,
            key: &change.key,
            client: self.client.clone(),
            admitted_bytes: 0,
            progress: Mutex::default(),
            ..*self
        }
    }

    /// Whether the destination is a mirror to which deletes are not sent.
    pub(super) fn keeps_deleted(&self) -> bool {
        self.destination.kind == DestinationKind::Mirror && !self.destination.deletes
    }

    pub(super) async fn read_state(&self) -> SendResult<SourceState> {
        self.read_version(self.version()).await
    }

    pub(super) async fn read_version(&self, version: Option<VersionId>) -> SendResult<SourceState> {
        let VersionChange { bucket, key, bucket_id, .. } = self.change;
        match self.context.store.version_state(bucket, key, version).await {
            Ok((id, state)) if id == *bucket_id => {
                // An excluded SSE-C object counts as absent, because the destination must not keep
                // its copy of the object that the excluded one has replaced.
                let state = state
                    .filter(|it| !(self.destination.excludes_sse_c && has_customer_key(&it.meta)));
                Ok(state.map_or(SourceState::Absent, SourceState::Present))
            }
            Ok(_) | Err(StoreError::NoSuchBucket { .. }) => Ok(SourceState::BucketGone),
            Err(error) => Err(error.into()),
        }
    }

    /// Notes the record that is about to be sent.
    pub(super) fn note_sending(&self, meta: &ObjectMeta) -> SendResult<()> {
        self.progress.lock().meta = Some(meta.clone());
        if has_customer_key(meta) { Err(SendError::CustomerKey) } else { Ok(()) }
    }

    /// A request for a whole version, with its checksums decrypted.
    pub(super) fn source_request(&self, version: VersionId) -> GetObject {
        GetObject {
            bucket: self.change.bucket.clone(),
            key: self.change.key.clone(),
            version: Some(version),
            key_access: Some(KeyAccess { customer_key: None, wants_checksums: true }),
            ..GetObject::default()
        }
    }

    /// The present record of a version and a range of its bytes, unless it has been replaced.
    pub(super) async fn read(
        &self,
        state: &LocalVersion,
        range: Range<u64>,
    ) -> SendResult<ObjectRead> {
        let mut get = self.source_request(state.version);
        let read = if range.is_empty() {
            self.context.store.head_object(get).await
        } else {
            get.wanted = Wanted::Range { first: range.start, last: Some(range.end - 1) };
            self.context.store.get_object(get).await
        };
        match read {
            Ok(read) if is_same_write(&read.info.meta, &state.meta) => Ok(read),
            Ok(_)
            | Err(
                StoreError::NoSuchBucket { .. }
                | StoreError::NoSuchKey { .. }
                | StoreError::NoSuchVersion
                | StoreError::IsDeleteMarker(_)
                | StoreError::InvalidRange { .. },
            ) => Err(SendError::Outdated),
            Err(error) => Err(error.into()),
        }
    }

    /// The present record of a version, unless it has been replaced.
    pub(super) async fn reread(&self, state: &LocalVersion) -> SendResult<ObjectMeta> {
        Ok(self.read(state, 0..0).await?.info.meta)
    }

    /// Builds the change that corrects this key at the destination.
    pub(super) fn overtaken(&self, kind: ChangeKind, state: &LocalVersion) -> Arrival {
        let is_removed = kind == ChangeKind::Removed;
        Arrival::Overtaken(Box::new(VersionChange {
            kind,
            version: state.version,
            order: state.order,
            size: if is_removed { 0 } else { state.meta.size },
            is_delete_marker: state.is_delete_marker,
            removed: is_removed.then(|| Box::new(state.meta.clone())),
            time_micros: self.now_micros(),
            gone_micros: if is_removed { self.now_micros() } else { 0 },
            ..self.change.clone()
        }))
    }

    fn path(&self) -> String {
        let key = String::from_utf8_lossy(self.key);
        object_path(self.destination, &self.change.bucket, &key)
    }

    /// A request about the key at the destination.
    pub(super) fn key_call(&self, method: Method) -> S3Call {
        let key = String::from_utf8_lossy(self.key);
        object_call(self.destination, method, &self.change.bucket, &key)
    }

    /// A request about the version at the destination.
    pub(super) fn version_call(&self, method: Method) -> S3Call {
        self.key_call(method).query("versionId", self.change.version.to_string())
    }

    /// The `x-amz-copy-source` of a copy of the version onto itself.
    pub(super) fn copy_source(&self) -> String {
        format!("{}?versionId={}", escape_path(&self.path()), self.change.version)
    }

    /// Sends a request without a body, and returns the body of the response.
    pub(super) async fn request(&self, call: S3Call) -> SendResult<Bytes> {
        self.request_with(call, Bytes::new()).await
    }

    /// As [`Self::request`], with an XML document.
    pub(super) async fn request_with(&self, call: S3Call, body: Bytes) -> SendResult<Bytes> {
        Ok(self.send_call(&call, body).await?.into_body())
    }

    /// An upload of the key at the destination.
    pub(super) fn upload(&self, id: &str) -> MultipartUpload<'_> {
        MultipartUpload::new(self, self.key_call(Method::PUT), id)
    }

    /// The headers of an object at the destination; `None` if it is not there.
    pub(super) async fn head(&self, call: S3Call) -> SendResult<Option<HeaderMap>> {
        match Box::pin(self.client.send(&call, CallBody::Whole(Bytes::new()))).await {
            Ok(response) => Ok(Some(response.into_parts().0.headers)),
            Err(CallError::Refused { status, .. }) if status == 404 => Ok(None),
            Err(error @ CallError::Refused { status, .. }) if status == 403 => {
                // The response to a HEAD has no body that could name the cause.
                let is_absent = !self.is_listed().await? && self.version().is_none();
                if is_absent { Ok(None) } else { Err(error.into()) }
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Fails unless the destination's bucket responds. A 404 for an object does not prove that,
    /// because some proxies send it while their server is down.
    pub(super) async fn check_bucket(&self) -> SendResult<()> {
        self.is_listed().await.map(drop)
    }

    async fn is_listed(&self) -> SendResult<bool> {
        let key = String::from_utf8_lossy(self.key);
        Ok(is_listed(&self.client, self.destination, &key).await?)
    }
}

#[dyn_async]
impl S3Sender for ChangeTransfer<'_> {
    /// The request is not retried, because the whole change is.
    async fn send_call(&self, call: &S3Call, body: Bytes) -> Result<Response<Bytes>, CallError> {
        let mut call = call.clone();
        if !body.is_empty() {
            call = call.header("content-md5", STANDARD.encode(Md5::digest(&body)));
        }
        self.client.fetch_once(&call, body).await
    }
}

pub(super) fn is_same_write(one: &ObjectMeta, other: &ObjectMeta) -> bool {
    one.modified_micros == other.modified_micros && one.etag == other.etag
}

pub(super) fn has_customer_key(meta: &ObjectMeta) -> bool {
    meta.envelope().is_some_and(|envelope| envelope.mode() == Mode::Customer)
}
