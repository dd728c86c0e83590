//! A body on its way in, cut into stripes and encoded one by one, off the runtime's workers when that takes long.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_erasure::{Salt, StripeBody, StripeCutter, encode_pieces};
use holdfast_types::{Geometry, limits};

use crate::{error::StoreError, task};

use super::intake::Intake;

/// From this size on encoding takes longer than a task may hold a worker (about 500 us at 1 GB/s).
const HEAVY_BYTES: usize = 256 << 10;

/// A body on its way in, cut and encoded stripe by stripe.
pub(super) struct IncomingBody<'a> {
    /// `None` once the rest was taken.
    cutter: Option<StripeCutter>,
    rest: Option<Intake<'a>>,
    geometry: Geometry,
    salts: Arc<[Salt]>,
    stripe: u64,
    total: u64,
}

impl<'a> IncomingBody<'a> {
    /// A body that begins with `head` and goes on with what comes in, if anything does.
    pub(super) fn new(
        geometry: Geometry,
        salts: Arc<[Salt]>,
        head: Vec<Bytes>,
        rest: Option<Intake<'a>>,
    ) -> Self {
        assert_eq!(salts.len(), usize::from(geometry.total_shards), "each shard has its salt");
        let cutter = Some(StripeCutter::new(&geometry));
        let mut incoming = Self { cutter, rest, geometry, salts, stripe: 0, total: 0 };
        head.into_iter().for_each(|piece| incoming.push(piece));
        incoming
    }

    /// Bytes that came, and where they came from.
    pub(super) fn into_source(self) -> (u64, Option<Intake<'a>>) {
        (self.total, self.rest)
    }

    /// The blocks of the next stripe, by shard; `None` behind the end.
    pub(super) async fn next_blocks(&mut self) -> Result<Option<Vec<Bytes>>, StoreError> {
        let Some(body) = self.next_stripe().await? else { return Ok(None) };
        let (geometry, salts, stripe) = (self.geometry, self.salts.clone(), self.stripe);
        self.stripe += 1;
        let encode = move |body: &StripeBody| encode_pieces(&geometry, stripe, body, &salts);
        let blocks = match body.len() < HEAVY_BYTES {
            true => encode(&body),
            false => task::heavy(move || encode(&body)).await,
        };
        assert_eq!(blocks.len(), usize::from(geometry.total_shards), "each shard has its block");
        Ok(Some(blocks))
    }

    fn push(&mut self, chunk: Bytes) {
        self.total += chunk.len() as u64;
        if let Some(cutter) = &mut self.cutter {
            cutter.push(chunk);
        }
    }

    async fn next_stripe(&mut self) -> Result<Option<StripeBody>, StoreError> {
        let stripe = self.gather_stripe().await?;
        if let Some(rest) = &mut self.rest {
            rest.resume().await;
        }
        Ok(stripe)
    }

    async fn gather_stripe(&mut self) -> Result<Option<StripeBody>, StoreError> {
        loop {
            let Some(cutter) = &mut self.cutter else { return Ok(None) };
            if let Some(full) = cutter.next_stripe() {
                return Ok(Some(full));
            }
            let chunk = match &mut self.rest {
                Some(body) => body.next().await?,
                None => None,
            };
            match chunk {
                Some(chunk) => self.push(chunk),
                None => return Ok(self.cutter.take().and_then(StripeCutter::finish)),
            }
            if self.total > limits::PART_BYTES_MAX {
                return Err(StoreError::EntityTooLarge);
            }
        }
    }
}
