//! [`StoredObject`]: an object's stripes as the drives store them, for warming a disk cache.
//!
//! Nothing is decrypted, so no key is needed, not even for SSE-C. The read cache in memory is not
//! used.

use std::ops::Range;

use bytes::Bytes;
use holdfast_disk_cache::CachedBody;
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_register::Candidate;

use crate::task;

use super::{
    Bodies, is_inline_geometry,
    stored::RegisterLocator,
    stripes::{Piece, StripeReader, pieces},
};

/// The version of an object that a read quorum has named.
pub struct StoredObject {
    pub(crate) bodies: Bodies,
    pub(crate) register: RegisterLocator,
    pub(crate) candidate: Candidate,
}

#[dyn_async]
impl StoredObject {
    /// The object's own body, or its parts. Empty for an inline object, whose bytes arrive with the
    /// quorum's replies and are never cached.
    #[must_use]
    pub fn cacheable_bodies(&self) -> Vec<CachedBody> {
        let entry = &self.candidate.entry;
        if entry.parts.is_empty() && is_inline_geometry(&entry.geometry) {
            return Vec::new();
        }
        let all = pieces(&self.candidate, &(0..entry.body_len())).into_iter();
        let all = all.filter(|piece| !piece.range.is_empty());
        all.map(|Piece { operation, geometry, .. }| CachedBody { operation, geometry }).collect()
    }

    /// Returns the verified data blocks of each of the `stripes` of `body`. If clients are reading,
    /// this then sleeps for as long as the read took.
    ///
    /// # Errors
    /// If too few shards can be read, as after an overwrite.
    pub async fn fetch_stripes(
        &self,
        body: CachedBody,
        stripes: Range<u64>,
    ) -> Result<Vec<Vec<Bytes>>, StoreError> {
        let CachedBody { operation, geometry } = body;
        let offset = |stripe: u64| geometry.size.min(stripe * geometry.stripe_bytes());
        let piece =
            Piece { operation, geometry, range: offset(stripes.start)..offset(stripes.end) };
        let began = task::after(std::time::Duration::ZERO);
        let reader = StripeReader::new(
            &self.register,
            &self.bodies,
            &self.candidate,
            &piece,
            Default::default(),
        );
        let fetched = reader.fetch_all().await?;
        if self.bodies.admission.has_readers() {
            tokio::time::sleep(task::since(began)).await;
        }
        Ok(fetched)
    }
}
