//! Uploads that survive the loss of a node (`docs/internals/adr/0005-writes-begin-again.md`).
//!
//! The *width* of an upload is its number of data shards.
//!
//! ```text
//! source --> upload at the current width --all bytes on A_v drives--> uploaded
//!   ^              | drives are lost or full: finish with the bytes taken so far
//!   `--------------' replay them, from memory or from the k shards left, under a new operation ID
//! ```
//!
//! The client waits while its bytes are replayed. Memory stays at a few stripes for any body size.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_engine_api::{
    StoreError, api::ByteStream, fair_pool::RequestPriority, waits::UserHash,
};
use holdfast_erasure::decode_stripe;
use holdfast_types::{BucketStamp, Geometry, OperationId, VersionId};

use crate::{drives::placement::Route, task};

use super::{
    Bodies,
    admission::MemoryUse,
    data::{KeptBody, UploadedShards},
    restore::RestoreSources,
    source::{UploadSource, stream_of},
    stored::RegisterLocator,
    upload::BodyUpload,
};

/// The most restarts of one upload: one for each node of a set in a rolling restart.
const RESTARTS_MAX: u32 = 16;

/// The most restarts of one upload that may follow a timeout. Each timeout makes the client wait,
/// and clients give up after 60 s.
const STALLS_MAX: u32 = 2;

/// Uploads bodies for one key.
#[derive(Clone, Copy)]
pub(crate) struct Uploader<'a> {
    pub(crate) bodies: &'a Bodies,
    pub(crate) scope: BucketStamp,
    pub(crate) route: &'a Route,
}

/// What to upload.
pub(super) struct UploadPlan {
    /// The operation ID of the first attempt.
    pub(super) operation: OperationId,
    /// The size of the body, if it is known.
    pub(super) length: Option<u64>,
    /// The most data shards to use. If drives come back online, a restart could use more data
    /// shards, which makes each shard smaller. Readers infer from the shard size whether a body is
    /// inline, so without this limit they could mistake a streamed body for an inline one.
    pub(super) width_max: u8,
}

impl Uploader<'_> {
    /// Streams all of `source` to at least `A_v` drives.
    ///
    /// # Errors
    /// The source's error; [`StoreError::BelowQuorum`], [`StoreError::Full`] or
    /// [`StoreError::Overloaded`] when too few drives take their shards.
    pub(super) async fn upload(
        self,
        plan: UploadPlan,
        mut source: UploadSource<'_, '_>,
    ) -> Result<UploadedShards, StoreError> {
        let Self { bodies, scope, route } = self;
        let UploadPlan { mut operation, length, mut width_max } = plan;
        let mut restarts = 0;
        let mut stalls = 0;
        loop {
            bodies.drives.writable().await?;
            let width = bodies.drives.width(length.unwrap_or(u64::MAX)).min(width_max);
            let geometry = Geometry::new(width, bodies.drives.n(), length.unwrap_or(0));
            let mut upload = BodyUpload::open(bodies, scope, route, operation, geometry).await;
            let size = upload.send_body(&mut source).await?;
            let uploaded = upload.finish(size).await;
            let holders = uploaded.holders();
            let have = holders.count();
            bodies.drives.flush_reports().await;
            stalls += u32::from(upload.has_stalled());
            let may_restart = restarts < RESTARTS_MAX && stalls <= STALLS_MAX;
            let is_weak = bodies.drives.needs_more_parity(route, uploaded.geometry, holders);
            if source.has_ended() && have >= upload.needed() && !(is_weak && may_restart) {
                return Ok(uploaded);
            }
            let error = upload.shortage();
            if !may_restart || !(is_weak || upload.has_lost_drives()) {
                return Err(error);
            }
            if is_weak {
                // Limit the next attempt to the present width. A drive that was too full for its
                // shard may soon report some free space, which would raise the width again.
                width_max = bodies.drives.width(length.unwrap_or(u64::MAX)).min(width);
            }
            upload.avoid_silent_drives();
            if size > 0 && !source.rewind_from_memory() {
                if have < width {
                    return Err(error);
                }
                source.rewind(self.read_back(uploaded));
            }
            tracing::debug!(set = %bodies.drives.index, size, %error, "restarting an upload");
            restarts += 1;
            operation = OperationId::draw(bodies.drives.random.as_ref());
        }
    }

    /// Uploads a body that is in memory, with at most `width_max` data shards.
    pub(crate) async fn upload_whole(
        self,
        operation: OperationId,
        body: Bytes,
        width_max: u8,
    ) -> Result<UploadedShards, StoreError> {
        let size = body.len() as u64;
        let plan = UploadPlan { operation, length: Some(size), width_max };
        let pieces = vec![body];
        let uploaded =
            self.upload(plan, UploadSource::new(stream_of(pieces.clone()), None)).await?;
        let kept = KeptBody::begin(&self.bodies.admission, size);
        Ok(uploaded.keeping(kept.map(|kept| Arc::new(KeptBody { pieces, ..kept }))))
    }

    /// Uploads a body again under a new operation ID, for the drives that are up now.
    pub(crate) async fn reupload(self, old: &UploadedShards) -> Result<UploadedShards, StoreError> {
        let bytes = if old.body.is_some() { 0 } else { old.geometry.stripe_bytes() as usize };
        let admission = &self.bodies.admission;
        let user = UserHash::current();
        let _memory =
            admission.bytes(MemoryUse::Receiving, user, bytes, RequestPriority::New).await?;
        let replay = self.replay(old);
        let plan = UploadPlan {
            operation: OperationId::draw(self.bodies.drives.random.as_ref()),
            length: Some(old.geometry.size),
            width_max: old.geometry.data_shards,
        };
        let uploaded = self.upload(plan, UploadSource::new(replay, None)).await?;
        assert_eq!(uploaded.geometry.size, old.geometry.size, "the whole body is uploaded again");
        Ok(uploaded.keeping(old.body.clone()))
    }

    /// The bytes of an upload, from memory if they were kept.
    pub(super) fn replay(self, uploaded: &UploadedShards) -> ByteStream {
        match &uploaded.body {
            Some(kept) => stream_of(kept.pieces.clone()),
            None => self.read_back(uploaded.clone()),
        }
    }

    /// The bytes of an upload, decoded from k verified shards. The stream holds the upload's lease
    /// (see `lease`), so that the shards are not freed meanwhile.
    pub(crate) fn read_back(self, uploaded: UploadedShards) -> ByteStream {
        let geometry = uploaded.geometry;
        let drives = self.bodies.drives.clone();
        let register = RegisterLocator {
            drives,
            route: self.route.clone(),
            scope: self.scope,
            version: VersionId::NULL,
        };
        let body = register.body(uploaded.operation, geometry);
        let holders = uploaded.holders();
        let missing: Vec<u8> =
            (0..self.bodies.drives.n()).filter(|shard| !holders.has(*shard)).collect();
        let stripes = async move {
            let sources = RestoreSources::open(&body, &missing).await?;
            let state = (sources, 0, uploaded.lease);
            Ok::<_, StoreError>(stream::try_unfold(
                state,
                move |(mut sources, stripe, lease)| async move {
                    if stripe == geometry.stripe_count() {
                        return Ok::<_, StoreError>(None);
                    }
                    let pieces = decode_next(&mut sources, geometry, stripe).await?;
                    Ok(Some((stream_of(pieces), (sources, stripe + 1, lease))))
                },
            ))
        };
        stream::once(stripes).try_flatten().try_flatten().boxed()
    }
}

async fn decode_next(
    sources: &mut RestoreSources,
    geometry: Geometry,
    stripe: u64,
) -> Result<Vec<Bytes>, StoreError> {
    let payloads = sources.next(stripe).await?;
    let decoded = task::heavy(move || decode_stripe(&geometry, stripe, &payloads)).await;
    decoded.map_err(|error| StoreError::Internal { message: format!("decode stripe: {error}") })
}
