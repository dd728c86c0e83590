//! The read-ahead control: bodies are read as fast as their clients take them.
//!
//! ```text
//!            a stripe was not taken in time: all that was read ahead is dropped
//!  Whole ------------------------------------------------------------------------> Pieces(one block)
//!    ^                                                                              |  ^
//!    '-- a piece as long as a stripe was taken at once -- a piece: twice as long --'  '-- not in time
//! ```
//!
//! The engine reads ahead without end for a client that keeps up, on streams that stay open. For one that does not it reads
//! piece by piece, each when the client asks for it, none longer than what the client takes in a moment: so a client that
//! pauses holds no memory, no place among the bytes in flight and no stream, however many do it. The body's bytes stay
//! pinned on their drives meanwhile, and the client goes on where it was.

use std::{ops::Range, sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use holdfast_drive_api::{DriveRequest, Pin};
use holdfast_engine_api::{StoreError, api::ByteStream, fair_pool::Seniority, waits::UserHash};
use holdfast_register::Candidate;
use holdfast_types::{BucketStamp, OperationId, RegisterKey, limits};

use crate::{drives::SetDrives, task};

use super::{
    Bodies,
    admission::{MemoryUse, Permit},
    buffer::{Buffer, buffer},
    stored::RegisterAt,
    stripes::{Piece, StripeReader, pieces},
};

/// Stripes of one request in memory at most: one that the client takes, one that lies ready, one being read,
/// one ahead in the drives' streams.
const STRIPES_IN_MEMORY: u64 = 4;

/// The most stripes that are ready for the client while the next one is read.
const STRIPES_READY: u64 = 2;

/// The next part is opened when this many stripes of a part are left. The drives have sent those by
/// then, and streams that were opened earlier could time out.
const STRIPES_OVERLAP: u64 = 4;

/// A client takes so much in one go: it is in its socket's buffers.
const SHORT_BYTES: u64 = 1 << 20;

/// A body of one piece that takes longer is pinned.
const PIN_AFTER: Duration = Duration::from_millis(250);

impl Bodies {
    /// The bytes `range` of a candidate's body, its first stripe read already (of a large stripe,
    /// its first block). Every chunk is verified, and the same entry is read to the end.
    ///
    /// # Errors
    /// [`StoreError::BelowQuorum`] when fewer than k shards can be read.
    pub(crate) async fn open(
        &self,
        scope: BucketStamp,
        key: &RegisterKey,
        candidate: &Candidate,
        range: Range<u64>,
    ) -> Result<ByteStream, StoreError> {
        assert!(range.end <= candidate.entry.body_len(), "a range lies in its body");
        let (buffer, mut buffered) = buffer(range.end - range.start);
        let drives = self.drives.clone();
        let lease = OperationId::draw(drives.random.as_ref());
        let route = drives.route(key)?;
        let register = RegisterAt { drives, route, scope, version: candidate.version };
        let (bodies, candidate) = (self.clone(), candidate.clone());
        let user = UserHash::current();
        let reader = BodyReader { bodies, register, range, candidate, lease, user };
        task::detach(reader.run(buffer));
        match buffered.next().await {
            Some(first) => {
                let first = first?;
                Ok(stream::once(async { Ok(first) }).chain(buffered).boxed())
            }
            None => Ok(stream::empty().boxed()),
        }
    }
}

/// Reads one body for one client.
struct BodyReader {
    bodies: Bodies,
    register: RegisterAt,
    /// What of the body is wanted.
    range: Range<u64>,
    candidate: Candidate,
    lease: OperationId,
    user: UserHash,
}

impl BodyReader {
    fn drives(&self) -> &Arc<SetDrives> {
        &self.register.drives
    }

    async fn run(self, buffer: Buffer) {
        let all = pieces(&self.candidate, &self.range);
        // An open stream keeps its drive's bytes, so a body of one piece needs pins only when
        // reading it takes long, or when the cache takes the place of its streams.
        let mut is_pinned = false;
        let ended = tokio::select! {
            biased;
            () = buffer.abandoned() => Ok(()),
            silent = async {
                if all.len() <= 1 {
                    let _ = tokio::time::timeout(PIN_AFTER, buffer.pins_wanted()).await;
                }
                is_pinned = true;
                self.keep(&all, &buffer).await
            } => Err(silent),
            ended = self.serve(&buffer) => ended,
        };
        if let Err(error) = ended {
            buffer.fail(error);
        }
        if is_pinned {
            self.pin(&all, Duration::ZERO);
        }
    }

    /// Keeps the body's bytes on their drives; returns why not any longer.
    async fn keep(&self, all: &[Piece], buffer: &Buffer) -> StoreError {
        let lease = self.drives().knobs.pin_lease;
        let silence = limits::READER_IDLE;
        let (mut taken, mut since) = (buffer.taken(), task::after(silence));
        loop {
            self.pin(all, lease);
            tokio::time::sleep(lease / 3).await;
            let now = buffer.taken();
            if now != taken || buffer.is_wanted() {
                (taken, since) = (now, task::after(silence));
            } else if task::until(since).is_zero() {
                let message = format!("the client read nothing for {silence:?}");
                return StoreError::BodyRejected { code: "RequestTimeout", message };
            }
        }
    }

    /// Pins the body's operations on the drives (zero gives the pins back), so that an overwrite meanwhile does not
    /// free what is yet to be read. All drives: after a pause others may be gone than were when the body was begun.
    /// Nobody waits for it.
    fn pin(&self, all: &[Piece], lease: Duration) {
        let pin = Pin {
            operations: all.iter().map(|piece| piece.operation).collect(),
            lease: self.lease,
            ttl_micros: lease.as_micros() as u64,
            discards_uploads: false,
        };
        let slots = self.register.route.slots.iter().copied();
        let up = slots.filter(|slot| !self.drives().health.is_down(*slot));
        let requests = up.map(|slot| (slot, DriveRequest::Pin(pin.clone()))).collect();
        let drives = self.drives().clone();
        task::detach(async move {
            drives.ask_slots(requests).await;
        });
    }

    /// Reads until the client has all.
    async fn serve(&self, buffer: &Buffer) -> Result<(), StoreError> {
        let now = || self.drives().clock.monotonic_micros();
        let at_once = self.drives().knobs.client_pause.as_micros() as u64 / 4;
        // Bytes that are read in one go, and whether the client kept up with the last of them.
        let (mut ahead, mut keeps_up) = (u64::MAX, false);
        loop {
            let began = now();
            buffer.wanted().await;
            let from = self.range.start + buffer.taken();
            assert!(from <= self.range.end, "a client takes no more than it asked for");
            if from == self.range.end {
                return Ok(());
            }
            if keeps_up && now().saturating_sub(began) < at_once {
                ahead = ahead.saturating_mul(2);
            }
            let end = self.range.end.min(from.saturating_add(ahead));
            let run = pieces(&self.candidate, &(from..end));
            let shape = run.first().expect("bytes are wanted that the body has").geometry;
            let room = self.room(&run, from == self.range.start).await?;
            keeps_up = self.read(run, buffer).await?;
            drop(room);
            if !keeps_up {
                buffer.clear();
                ahead = u64::from(shape.block_payload());
            } else if ahead > shape.stripe_bytes() {
                ahead = u64::MAX;
            }
        }
    }

    /// Room for what will be in memory of a run. A client in the midst of its body waits for it as long as it takes:
    /// whoever has it gives it back within a moment, or makes progress.
    async fn room(&self, run: &[Piece], is_first: bool) -> Result<Permit, StoreError> {
        let widest = run.iter().map(|piece| piece.geometry.stripe_bytes()).max();
        let wanted: u64 = run.iter().map(|piece| piece.range.end - piece.range.start).sum();
        let stripe = wanted.min(widest.unwrap_or_default());
        let streams = u64::from(run[0].geometry.data_shards);
        let windows = streams * self.drives().knobs.extra_window_bytes;
        // The next part has its first stripe in memory, and one more in its streams.
        let next_part = if run.len() > 1 { 2 * stripe + windows } else { 0 };
        let bytes = stripe * STRIPES_IN_MEMORY + windows + next_part;
        // Of a short run no more than its bytes, and what they are made of.
        let bytes = bytes.min(wanted.saturating_mul(2)) as usize;
        let purpose = if self.range.end - self.range.start <= SHORT_BYTES {
            MemoryUse::ShortRead
        } else {
            MemoryUse::StreamedRead
        };
        let seniority = if is_first { Seniority::New } else { Seniority::Started };
        self.bodies.admission.bytes(purpose, self.user, bytes, seniority).await
    }

    /// Reads `run` into the buffer until the client has taken it; false when the client does not keep up.
    async fn read(&self, run: Vec<Piece>, buffer: &Buffer) -> Result<bool, StoreError> {
        let Bodies { cache, hedges, admission, .. } = &self.bodies;
        let _counted = admission.reader();
        let mut readers = run
            .iter()
            .map(|piece| StripeReader::new(&self.register, cache, hedges, &self.candidate, piece));
        let mut next = readers.next();
        let mut stripe = 0;
        while let Some(mut reader) = next.take() {
            stripe = reader.stripe_bytes();
            if !self.deliver(&mut reader, STRIPES_OVERLAP, buffer).await? {
                return Ok(false);
            }
            next = readers.next();
            // Other readers may wait for the stripe that is read ahead, so it is polled to its end.
            let ahead = async {
                if let Some(next) = &mut next {
                    next.read_ahead(buffer).await;
                }
                Ok(())
            };
            let rest = async {
                match self.deliver(&mut reader, 0, buffer).await {
                    Ok(true) => Ok(()),
                    stopped => Err(stopped),
                }
            };
            if let Err(stopped) = futures::try_join!(rest, ahead) {
                return stopped;
            }
        }
        let pause = self.drives().knobs.client_pause;
        while buffer.lying() > 0 {
            if !buffer.drains_to(buffer.lying().saturating_sub(stripe), pause).await {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads into the buffer until `left` stripes are left; false when the client does not keep up.
    async fn deliver(
        &self,
        reader: &mut StripeReader,
        left: u64,
        buffer: &Buffer,
    ) -> Result<bool, StoreError> {
        let pause = self.drives().knobs.client_pause;
        while reader.stripes_left() > left {
            reader.deliver_stripe(buffer).await?;
            let stripe = reader.stripe_bytes();
            let share = self.bodies.admission.read_ahead_share();
            // When the share has shrunk, the client still has to take only one stripe in time.
            let least = buffer.lying().saturating_sub(stripe + stripe / 4).max(stripe / 2);
            if !buffer.drains_to(share.max(least).min(STRIPES_READY * stripe), pause).await {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
