//! Receives a client's body. A body that is small enough for inline shards is collected in memory,
//! and a larger one is streamed to the drives in constant memory.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use holdfast_engine_api::{StoreError, api::BoxBody};
use holdfast_types::{BucketStamp, Geometry, Keyspace, OperationId, RegisterKey, limits};

use super::{
    Bodies, DOCUMENT_WIDTH,
    admission::Permit,
    data::{Data, Received, UploadedShards},
    hashed::hashed,
    inline_max,
    intake::{Intake, IntakeUnit},
    reupload::{UploadPlan, Uploader},
    source::{UploadSource, stream_of},
};

impl Bodies {
    /// The number of data shards for a new body of `size` bytes. See `SetDrives::width`.
    pub(crate) fn width(&self, key: &RegisterKey, size: u64) -> u8 {
        if key.space == Keyspace::Document { DOCUMENT_WIDTH } else { self.drives.width(size) }
    }

    /// Receives a body. An inline body is returned in memory. A larger one is stored durably on the
    /// drives under `operation`, or under a new ID if the upload had to restart.
    ///
    /// # Errors
    /// The error of the body's stream; [`StoreError::EntityTooLarge`]; [`StoreError::BelowQuorum`]
    /// or [`StoreError::Full`] when too few drives can take their shards;
    /// [`StoreError::Overloaded`].
    #[tracing::instrument(name = "set.receive", target = "holdfast_trace", skip_all, fields(set = %self.drives.index, ?key))]
    pub(crate) async fn receive(
        &self,
        scope: BucketStamp,
        key: &RegisterKey,
        operation: OperationId,
        mut body: BoxBody,
        length: Option<u64>,
    ) -> Result<Received, StoreError> {
        self.drives.writable().await?;
        if length.is_some_and(|length| length > limits::STORED_BODY_BYTES_MAX) {
            return Err(StoreError::EntityTooLarge);
        }
        let inline_width = self.width(key, u64::MAX);
        let inline_max = inline_max(inline_width);
        let unit = match length.and_then(|length| usize::try_from(length).ok()) {
            Some(length) if length <= inline_max => IntakeUnit::Inline(length),
            _ => {
                let shape = Geometry::new(inline_width, self.drives.n(), length.unwrap_or(0));
                IntakeUnit::Stripe(shape.stripe_bytes().min(length.unwrap_or(u64::MAX)) as usize)
            }
        };
        let mut intake = Intake::open(self, &mut body, unit, length).await?;
        let pieces = match gather(&mut intake, inline_max).await? {
            BodyHead::More(pieces) => pieces,
            BodyHead::Whole(bytes) => {
                let permit = intake.into_permit().await?;
                let size = bytes.len() as u64;
                let digest = body.digest();
                return Ok(Received { data: Data::Inline(bytes), size, digest, permit });
            }
        };
        let route = self.drives.route(key)?;
        let plan = UploadPlan { operation, length, width_max: inline_width };
        let source = UploadSource::new(stream_of(pieces), Some(&mut intake));
        let uploader = Uploader { bodies: self, scope, route: &route };
        let uploaded = Box::pin(uploader.upload(plan, source)).await?;
        let uploaded = uploaded.keeping(intake.into_kept().map(Arc::new));
        let permit = Permit::default();
        let size = uploaded.geometry.size;
        Ok(Received { data: Data::Uploaded(uploaded), size, digest: body.digest(), permit })
    }

    /// Prepares a body for an entry in this set. `first` is the set that received the body. An
    /// uploaded body is uploaded again if its key has moved here, or if its operation ID must not
    /// be used again (see `Data::mark_spent`). The permit is for the new copy, and must be held
    /// until the entry is written.
    ///
    /// Later attempts reuse the new upload. During a move, the bucket's epoch changes faster than a
    /// large body can be sent, so a write that sent the body again for each attempt would never
    /// end.
    pub(crate) async fn transfer_body_from(
        &self,
        first: &Self,
        scope: BucketStamp,
        key: &RegisterKey,
        data: Data,
    ) -> Result<(Data, Option<Permit>), StoreError> {
        match data {
            Data::Uploaded(uploaded)
                if first.drives.index != self.drives.index || uploaded.is_spent() =>
            {
                Box::pin(self.receive_from(first, scope, key, uploaded)).await
            }
            data => Ok((data, None)),
        }
    }

    async fn receive_from(
        &self,
        first: &Self,
        scope: BucketStamp,
        key: &RegisterKey,
        uploaded: UploadedShards,
    ) -> Result<(Data, Option<Permit>), StoreError> {
        let moved = uploaded.moved.lock().clone().filter(|(_, moved)| !moved.is_spent());
        if let Some((_, moved)) = moved.filter(|(set, _)| *set == self.drives.index) {
            return Ok((Data::Uploaded(moved), None));
        }
        let route = first.drives.route(key)?;
        let bytes = Uploader { bodies: first, scope, route: &route }.replay(&uploaded);
        let operation = OperationId::draw(self.drives.random.as_ref());
        let length = Some(uploaded.geometry.size);
        let received = self.receive(scope, key, operation, hashed(bytes), length);
        let Received { data, permit, .. } = received.await?;
        if let Data::Uploaded(moved) = &data {
            *uploaded.moved.lock() = Some((self.drives.index, moved.clone()));
        }
        Ok((data, Some(permit)))
    }
}

/// The beginning of a body.
enum BodyHead {
    /// The whole body, which is within the limit that was passed to [`gather`].
    Whole(Bytes),
    /// The first pieces of a body that exceeds the limit.
    More(Vec<Bytes>),
}

/// Receives bytes until the body ends or there are more than `most`.
async fn gather(body: &mut Intake<'_>, most: usize) -> Result<BodyHead, StoreError> {
    let mut pieces: Vec<Bytes> = Vec::new();
    let mut total = 0;
    while total <= most {
        let Some(chunk) = body.next().await? else {
            return Ok(BodyHead::Whole(join(pieces, total)));
        };
        total += chunk.len();
        pieces.push(chunk);
    }
    Ok(BodyHead::More(pieces))
}

/// Concatenates the pieces. A single piece is not copied.
fn join(mut pieces: Vec<Bytes>, total: usize) -> Bytes {
    if pieces.len() == 1 {
        return pieces.pop().expect("there is exactly one piece");
    }
    let mut whole = BytesMut::with_capacity(total);
    pieces.iter().for_each(|piece| whole.extend_from_slice(piece));
    assert_eq!(whole.len(), total, "the joined body has all received bytes");
    whole.freeze()
}
