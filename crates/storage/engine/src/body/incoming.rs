//! Cuts an incoming body into stripes, and encodes them one at a time.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_engine_api::{StoreError, fair_pool::RequestPriority, waits::UserHash};
use holdfast_erasure::{Salt, StripeBody, StripeCutter, StripeEncoder};
use holdfast_types::{Geometry, limits};
use tokio::sync::Notify;

use super::{
    admission::{Admission, MemoryUse, Permit},
    source::UploadSource,
};

/// The blocks of a stripe, and the permit for their memory. There is one buffer for each *group*:
/// the shards whose blocks are sent to a node in one message.
pub(super) struct EncodedStripe {
    pub(super) blocks: Vec<Bytes>,
    _memory: Permit,
}

/// The state of cutting and encoding one body.
pub(super) struct IncomingBody {
    /// `None` once the last, partial stripe was taken.
    cutter: Option<StripeCutter>,
    geometry: Geometry,
    salts: Arc<[Salt]>,
    stripe: u64,
    total: u64,
}

impl IncomingBody {
    pub(super) fn new(geometry: Geometry, salts: Arc<[Salt]>) -> Self {
        assert_eq!(salts.len(), usize::from(geometry.total_shards), "each shard has its salt");
        let cutter = Some(StripeCutter::new(&geometry));
        Self { cutter, geometry, salts, stripe: 0, total: 0 }
    }

    /// The number of bytes taken from the source.
    pub(super) const fn size(&self) -> u64 {
        self.total
    }

    /// The blocks of the next stripe for `groups` of shards, or `None` at the end. Once `stop` is
    /// notified, the body ends with the bytes that were already taken.
    pub(super) async fn next_blocks(
        &mut self,
        groups: &[&[u8]],
        admission: &Admission,
        source: &mut UploadSource<'_, '_>,
        stop: &Notify,
    ) -> Result<Option<EncodedStripe>, StoreError> {
        let body = self.gather_stripe(source, stop).await?;
        let Some(body) = body else { return Ok(None) };
        let size = body.len();
        let bytes = size.div_ceil(usize::from(self.geometry.data_shards)) * self.salts.len();
        let user = UserHash::current();
        let memory =
            admission.bytes(MemoryUse::Sending, user, bytes, RequestPriority::Started).await?;
        let mut encoder =
            StripeEncoder::new(&self.geometry, self.stripe, &body, &self.salts, groups);
        while encoder.step() {
            tokio::task::yield_now().await;
        }
        let blocks = encoder.finish();
        self.stripe += 1;
        source.release(size);
        Ok(Some(EncodedStripe { blocks, _memory: memory }))
    }

    async fn gather_stripe(
        &mut self,
        source: &mut UploadSource<'_, '_>,
        stop: &Notify,
    ) -> Result<Option<StripeBody>, StoreError> {
        loop {
            let Some(cutter) = &mut self.cutter else { return Ok(None) };
            if let Some(full) = cutter.next_stripe() {
                return Ok(Some(full));
            }
            let chunk = tokio::select! {
                biased;
                () = stop.notified() => None,
                chunk = source.next() => chunk?,
            };
            let Some(chunk) = chunk else {
                return Ok(self.cutter.take().and_then(StripeCutter::finish));
            };
            self.total += chunk.len() as u64;
            cutter.push(chunk);
            if self.total > limits::STORED_BODY_BYTES_MAX {
                return Err(StoreError::EntityTooLarge);
            }
        }
    }
}
