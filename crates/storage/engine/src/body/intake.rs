//! Receives a client's bytes, and accounts for their memory until they are encoded.
//!
//! Bytes are charged to the shared memory pool (see `admission`) as they arrive. Uploads with
//! partial stripes could fill that pool and wait for each other forever, so no upload waits for it.
//! An upload that finds the shared pool full waits for a *reservation* from another pool instead.
//! The reservation covers the whole rest of the upload's current stripe.
//!
//! Small streamed bodies of known length are also *kept* in memory, if enough is free, so that they
//! can be uploaded again.

use bytes::Bytes;
use futures::StreamExt;
use holdfast_engine_api::{
    StoreError,
    api::BoxBody,
    fair_pool::{PoolGrant, RequestPriority},
    waits::UserHash,
};

use super::{
    Bodies,
    admission::{MemoryUse, Permit},
    data::KeptBody,
};

/// Memory is charged in steps of this size, which is that of a connection's buffer. An inline body
/// that fits into one step is charged only when it is complete.
const STEP_BYTES: usize = 64 << 10;

/// An inline body takes this many times its size: itself, its shards and their parity.
const INLINE_COPIES: usize = 3;

/// An upload that holds a reservation fails if its client sends nothing for this many times
/// `client_pause`. That applies only while other requests wait for the reservation's pool, and the
/// upload's bytes do not fit into the shared pool.
const PAUSES_MAX: u32 = 5;

/// How much of a body has to arrive before it can be encoded.
#[derive(Clone, Copy)]
pub(super) enum IntakeUnit {
    /// The whole body, of this size.
    Inline(usize),
    /// A stripe of this size.
    Stripe(usize),
}

/// A body that is being received, and the memory that it holds.
pub(super) struct Intake<'a> {
    body: &'a mut BoxBody,
    bodies: &'a Bodies,
    user: UserHash,
    unit: IntakeUnit,
    seniority: RequestPriority,
    /// Bytes that have arrived and are not encoded yet.
    buffered: usize,
    shared: Option<PoolGrant>,
    reservation: Option<PoolGrant>,
    kept: Option<KeptBody>,
    _slot: Option<PoolGrant>,
}

impl<'a> Intake<'a> {
    /// Starts to receive a body. A streamed body first waits for one of the node's upload slots.
    ///
    /// # Errors
    /// [`StoreError::Overloaded`] when the queue for slots is full, or the wait times out.
    pub(super) async fn open(
        bodies: &'a Bodies,
        body: &'a mut BoxBody,
        unit: IntakeUnit,
        length: Option<u64>,
    ) -> Result<Self, StoreError> {
        let admission = &bodies.admission;
        let user = UserHash::current();
        let slot = match unit {
            IntakeUnit::Inline(_) => None,
            IntakeUnit::Stripe(_) => Some(admission.upload_slot(user).await?),
        };
        let streamed = length.filter(|_| slot.is_some());
        Ok(Self {
            body,
            bodies,
            user,
            unit,
            seniority: RequestPriority::New,
            buffered: 0,
            shared: None,
            reservation: None,
            kept: streamed.and_then(|length| KeptBody::begin(admission, length)),
            _slot: slot,
        })
    }

    /// The next bytes, `None` at the end. Safe to cancel.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, StoreError> {
        let wanted = (self.buffered + 1).next_multiple_of(STEP_BYTES);
        if !matches!(self.unit, IntakeUnit::Inline(..=STEP_BYTES)) {
            self.cover(wanted).await?;
        }
        let pause = self.bodies.drives.knobs.client_pause;
        let mut pauses = 0;
        loop {
            if let Ok(chunk) = tokio::time::timeout(pause, self.body.next()).await {
                let Some(chunk) = chunk.transpose()? else { return Ok(None) };
                self.buffered += chunk.len();
                if matches!(self.unit, IntakeUnit::Stripe(_)) {
                    self.seniority = RequestPriority::Started;
                }
                if let Some(kept) = &mut self.kept {
                    kept.pieces.push(chunk.clone());
                }
                return Ok(Some(chunk));
            }
            pauses += 1;
            if !self.reservation.as_ref().is_some_and(PoolGrant::is_contested) {
                continue;
            }
            if self.try_share(self.buffered) {
                self.reservation = None;
            } else if pauses >= PAUSES_MAX {
                let message = "too many clients have stalled in the middle of a body".to_owned();
                return Err(StoreError::Overloaded { message });
            }
        }
    }

    /// Waits for memory for a whole stripe, before one is read back from the drives.
    pub(super) async fn cover_stripe(&mut self) -> Result<(), StoreError> {
        let (IntakeUnit::Inline(bytes) | IntakeUnit::Stripe(bytes)) = self.unit;
        self.cover(bytes).await
    }

    /// Counts bytes that were read back from the drives.
    pub(super) const fn note_read_back(&mut self, bytes: usize) {
        self.buffered += bytes;
    }

    /// Releases the memory of a stripe that was encoded. The unencoded rest of the last chunk is
    /// charged again before the next chunk is read.
    pub(super) fn release(&mut self, bytes: usize) {
        self.buffered = self.buffered.saturating_sub(bytes);
        self.shared = None;
        self.reservation = None;
        self.seniority = RequestPriority::Started;
    }

    /// The bytes received so far, if the body is kept.
    pub(super) const fn kept(&self) -> Option<&KeptBody> {
        self.kept.as_ref()
    }

    /// Ends a streamed body, and returns it if it was kept.
    pub(super) fn into_kept(self) -> Option<KeptBody> {
        self.kept
    }

    /// Ends an inline body. Returns the memory that it needs until it is written.
    pub(super) async fn into_permit(mut self) -> Result<Permit, StoreError> {
        if matches!(self.unit, IntakeUnit::Inline(_))
            && let Some(reservation) = self.reservation.take()
        {
            return Ok(Permit::of(reservation));
        }
        let bytes = self.buffered * INLINE_COPIES;
        let admission = &self.bodies.admission;
        admission.bytes(MemoryUse::InlineWrite, self.user, bytes, RequestPriority::New).await
    }

    /// Waits until the upload holds enough memory for `bytes`.
    async fn cover(&mut self, bytes: usize) -> Result<(), StoreError> {
        if self.reservation.is_some() || self.try_share(bytes) {
            return Ok(());
        }
        let held = self.shared.as_ref().map_or(0, PoolGrant::amount);
        let (purpose, rest) = match self.unit {
            IntakeUnit::Inline(size) => (MemoryUse::InlineWrite, size * INLINE_COPIES),
            IntakeUnit::Stripe(size) => (MemoryUse::Receiving, size.max(bytes) - held),
        };
        let admission = &self.bodies.admission;
        self.reservation = Some(admission.reserve(purpose, self.user, rest, self.seniority).await?);
        Ok(())
    }

    /// Tries to hold `bytes` of the shared pool, without waiting.
    fn try_share(&mut self, bytes: usize) -> bool {
        if let Some(shared) = &mut self.shared {
            return shared.try_grow_to(bytes);
        }
        self.shared = self.bodies.admission.try_shared(self.user, bytes);
        self.shared.is_some()
    }
}
