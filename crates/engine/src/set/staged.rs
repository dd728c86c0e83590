//! A draft made ready for its drives: shaped, encoded, and turned into one Accept a shard.

use bytes::Bytes;
use holdfast_drive_api::ShardSource;
use holdfast_erasure::encode_body;
use holdfast_register::HolderMask;
use holdfast_types::{Ballot, BucketStamp, Entry, Geometry};

use crate::{
    body::{Bodies, data::Data, rides_inline, upload::BodyUpload},
    drives::{SetDrives, placement::Route},
    error::StoreError,
};

use super::draft::Draft;

/// A draft in the shape in which its drives will hold it.
pub(crate) struct Staged {
    pub(crate) draft: Draft,
    pub(crate) geometry: Geometry,
    /// Shards that travel inside Accept, by shard index; empty when none do.
    inline: Vec<Bytes>,
}

impl Staged {
    /// Shapes a draft for the set as it stands now. A body whose shards are too large for Accept, as
    /// may be when drives are away, is uploaded.
    pub(crate) async fn new(
        bodies: &Bodies,
        scope: BucketStamp,
        route: &Route,
        draft: Draft,
    ) -> Result<Self, StoreError> {
        let body = match &draft.data {
            Data::None => return Ok(Self { draft, geometry: Geometry::EMPTY, inline: Vec::new() }),
            Data::Uploaded(uploaded) => {
                let geometry = uploaded.geometry;
                return Ok(Self { draft, geometry, inline: Vec::new() });
            }
            Data::Inline(body) => body.clone(),
        };
        let drives = &bodies.drives;
        let geometry = drives.geometry(body.len() as u64);
        if rides_inline(&geometry) {
            let salts = drives.salts(route, draft.operation);
            let encode = || encode_body(&geometry, &body, &salts);
            let inline = if body.is_empty() { Vec::new() } else { encode() };
            let is_whole = |block: &Bytes| block.len() == geometry.block_len(0) as usize;
            assert!(inline.iter().all(is_whole), "a shard of one stripe is one block");
            debug_assert!(body.is_empty() || inline.len() == usize::from(drives.n()));
            return Ok(Self { draft, geometry, inline });
        }
        let uploaded = Box::pin(async {
            let upload = BodyUpload::open(bodies, scope, route, draft.operation, geometry).await?;
            upload.send_whole(&body).await
        });
        let uploaded = uploaded.await?;
        let geometry = uploaded.geometry;
        let draft = draft.with_data(Data::Uploaded(uploaded));
        Ok(Self { draft, geometry, inline: Vec::new() })
    }

    /// Shards that the writer has, of those whose drives are up.
    pub(crate) fn own(&self, up: HolderMask) -> HolderMask {
        let Data::Uploaded(uploaded) = &self.draft.data else { return up };
        let with = uploaded.handles.iter().enumerate().filter(|(_, handle)| handle.is_some());
        let there = with.fold(HolderMask::default(), |mask, (shard, _)| mask.with(shard as u8));
        there.intersection(up)
    }

    /// Bytes of each shard that travels inside Accept.
    pub(crate) fn inline_shard_bytes(&self) -> usize {
        self.inline.first().map_or(0, Bytes::len)
    }

    /// Whether it can be shaped anew for fewer drives.
    pub(crate) const fn is_reshapable(&self) -> bool {
        !matches!(self.draft.data, Data::Uploaded(_))
    }

    /// Whether the set as it stands now asks for another shape.
    pub(crate) fn is_misshaped(&self, drives: &SetDrives) -> bool {
        self.geometry.has_data() && drives.width(self.geometry.size) != self.geometry.data_shards
    }

    /// The entry under a ballot the writer draws for it.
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

    /// Where the drive of a shard finds its bytes.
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
