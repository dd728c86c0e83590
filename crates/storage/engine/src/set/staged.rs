//! [`Staged`]: a *draft* (the content of a write) whose body is erasure-coded and, if it is large,
//! uploaded to the drives.
//!
//! A body's *shape* is its geometry. The number of data shards depends on how many drives are up.
//! An operation has only one shape, so a body in a new shape needs a new operation ID.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_drive_api::ShardSource;
use holdfast_engine_api::StoreError;
use holdfast_erasure::encode_body;
use holdfast_register::HolderMask;
use holdfast_types::{Ballot, BucketStamp, Entry, Geometry, OperationId};

use crate::{
    body::{Bodies, data::Data, is_inline_geometry, lease::UploadLease, reupload::Uploader},
    drives::placement::Route,
};

use super::draft::Draft;

/// A draft in the shape in which its drives will hold it.
pub(crate) struct Staged {
    pub(crate) draft: Draft,
    pub(crate) geometry: Geometry,
    /// The shards that are sent inside Accept, by shard index. Empty unless the body is inline.
    inline: Vec<Bytes>,
}

impl Staged {
    /// Encodes a draft for the drives that are up now. A buffered body is uploaded if its shards
    /// are too large for Accept, which can happen while drives are offline. An uploaded body that
    /// has too few drives left is uploaded again. Either may change the operation ID.
    pub(crate) async fn new(
        bodies: &Bodies,
        scope: BucketStamp,
        route: &Route,
        draft: Draft,
    ) -> Result<Self, StoreError> {
        let body = match &draft.data {
            Data::None => return Ok(Self { draft, geometry: Geometry::EMPTY, inline: Vec::new() }),
            Data::Uploaded(old) => {
                let staged = Self::of_upload(draft.clone());
                if staged.fits(bodies, route) {
                    return Ok(staged);
                }
                let uploaded = Box::pin(Uploader { bodies, scope, route }.reupload(old)).await?;
                return Ok(Self::of_upload(draft.with_data(Data::Uploaded(uploaded))));
            }
            Data::Inline(body) => body.clone(),
        };
        let drives = &bodies.drives;
        let geometry = match body.len() as u64 {
            0 => Geometry::EMPTY,
            size => Geometry::new(bodies.width(&route.key, size), drives.n(), size),
        };
        if is_inline_geometry(&geometry) {
            let salts = drives.salts(route, draft.operation);
            let encode = || encode_body(&geometry, &body, &salts);
            let inline = if body.is_empty() { Vec::new() } else { encode() };
            let is_whole = |block: &Bytes| block.len() == geometry.block_len(0) as usize;
            assert!(inline.iter().all(is_whole), "a shard of one stripe is one block");
            debug_assert!(body.is_empty() || inline.len() == usize::from(drives.n()));
            return Ok(Self { draft, geometry, inline });
        }
        let uploader = Uploader { bodies, scope, route };
        let upload = uploader.upload_whole(draft.operation, body, geometry.data_shards);
        let uploaded = Box::pin(upload).await?;
        Ok(Self::of_upload(draft.with_data(Data::Uploaded(uploaded))))
    }

    fn of_upload(draft: Draft) -> Self {
        let Data::Uploaded(uploaded) = &draft.data else {
            unreachable!("the caller uploaded the body")
        };
        Self { geometry: uploaded.geometry, draft, inline: Vec::new() }
    }

    /// Encodes the same body for the drives that are up now. It gets a new operation ID, because
    /// drives may hold shards of the old shape.
    pub(crate) async fn reshaped(
        &self,
        bodies: &Bodies,
        scope: BucketStamp,
        route: &Route,
    ) -> Result<Self, StoreError> {
        let draft = self.draft.clone();
        draft.data.mark_spent();
        if let Data::Uploaded(old) = &self.draft.data {
            let uploaded = Uploader { bodies, scope, route }.reupload(old).await?;
            return Ok(Self::of_upload(draft.with_data(Data::Uploaded(uploaded))));
        }
        let operation = OperationId::draw(bodies.drives.random.as_ref());
        Self::new(bodies, scope, route, Draft { operation, ..draft }).await
    }

    /// Whether this shape suits the drives that are up now.
    pub(crate) fn fits(&self, bodies: &Bodies, route: &Route) -> bool {
        let Geometry { data_shards, size, .. } = self.geometry;
        let drives = &bodies.drives;
        match &self.draft.data {
            Data::Uploaded(_) => {
                self.own(drives.seen(route).up).count() >= drives.quorum.acknowledged(data_shards)
            }
            _ => size == 0 || bodies.width(&route.key, size) == data_shards,
        }
    }

    /// The drives in `up` for which the writer has a shard.
    pub(crate) fn own(&self, up: HolderMask) -> HolderMask {
        let Data::Uploaded(uploaded) = &self.draft.data else { return up };
        uploaded.holders().intersection(up)
    }

    /// The claim that keeps the uploaded shards on their drives, if the body was uploaded.
    pub(crate) fn lease(&self) -> Option<Arc<UploadLease>> {
        let Data::Uploaded(uploaded) = &self.draft.data else { return None };
        Some(uploaded.lease.clone())
    }

    /// The size of each inline shard, or 0 if there are none.
    pub(crate) fn inline_shard_bytes(&self) -> usize {
        self.inline.first().map_or(0, Bytes::len)
    }

    /// The draft's entry, with `ballot` as its ballot and its order.
    pub(crate) fn entry(&self, ballot: Ballot) -> Entry {
        Entry {
            ballot,
            order: ballot,
            operation: self.draft.operation,
            kind: self.draft.kind,
            geometry: self.geometry,
            metadata: self.draft.metadata.clone(),
            parts: self.draft.parts.clone(),
        }
    }

    /// The source from which a drive gets the bytes of `shard`.
    pub(crate) fn source(&self, shard: u8) -> ShardSource {
        let at = usize::from(shard);
        debug_assert!(!self.geometry.has_data() || shard < self.geometry.total_shards);
        match &self.draft.data {
            _ if !self.geometry.has_data() => ShardSource::NoData,
            Data::None => ShardSource::NoData,
            Data::Inline(_) => ShardSource::Inline(self.inline[at].clone()),
            Data::Uploaded(uploaded) => {
                uploaded.handles[at].map_or(ShardSource::Missing, ShardSource::Upload)
            }
        }
    }
}
