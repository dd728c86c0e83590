//! Controls how far a GET reads ahead, so that a body is read as fast as its client takes it.
//!
//! A body is read in *runs*: byte ranges that each have their own streams and reserved memory. The
//! first run is the whole requested range, and a client that keeps up needs no further run.
//!
//! If the client does not take a stripe within `client_pause`, the run ends and the buffer is
//! cleared. The next run starts when the client wants more, and is one block long. Each further run
//! is twice as long if the client took the last one promptly. Once the client has kept up with a
//! run that is longer than a stripe, the next run covers all the rest again.
//!
//! A paused client therefore holds no buffer memory, no share of the read-ahead budget and no
//! stream. The body is *pinned* meanwhile: the drives keep its bytes even if it is overwritten, so
//! the client can continue where it stopped.

use std::{ops::Range, sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use holdfast_drive_api::{DriveRequest, Pin, ReadFlow};
use holdfast_engine_api::{
    StoreError, api::ByteStream, fair_pool::RequestPriority, waits::UserHash,
};
use holdfast_register::Candidate;
use holdfast_types::{BucketStamp, OperationId, RegisterKey, limits};

use crate::{drives::SetDrives, task};

use super::{
    Bodies,
    admission::{MemoryUse, Permit},
    buffer::{Buffer, buffer},
    link_load::LinkShare,
    stored::RegisterLocator,
    stripes::{Piece, StripeReader, pieces},
};

/// The number of stripes for which a run reserves memory: one that the client is taking, one in the
/// buffer, one being read, and one in the drives' streams.
const STRIPES_IN_MEMORY: u64 = 4;

/// The most stripes that are ready for the client while the next one is read.
const STRIPES_READY: u64 = 2;

/// The next part is opened when this many stripes of the current part are left. The drives have
/// sent those stripes by then. If the next part's streams were opened earlier, they could time out.
const STRIPES_OVERLAP: u64 = 4;

/// A client takes a response of up to this size at once, because it fits into the socket buffers.
const SHORT_BYTES: u64 = 1 << 20;

/// A range within a single [`Piece`] (an entry's own data, or one part) is pinned only if reading
/// it takes longer than this, or if its streams are closed early.
const PIN_AFTER: Duration = Duration::from_millis(250);

impl Bodies {
    /// Streams `range` of a candidate's body. Returns once the first stripe is read, or the first
    /// block of a large stripe. Every chunk is verified, and all are from the same entry.
    ///
    /// # Errors
    /// [`StoreError::BelowQuorum`] when fewer than k shards can be read; [`StoreError::Overloaded`]
    /// when no memory is available.
    pub(crate) async fn open(
        &self,
        scope: BucketStamp,
        key: &RegisterKey,
        candidate: &Candidate,
        range: Range<u64>,
    ) -> Result<ByteStream, StoreError> {
        assert!(range.end <= candidate.entry.body_len(), "the range is within the body");
        let (buffer, mut buffered) = buffer(range.end - range.start);
        let drives = self.drives.clone();
        let lease = OperationId::draw(drives.random.as_ref());
        let route = drives.route(key)?;
        let register = RegisterLocator { drives, route, scope, version: candidate.version };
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
    register: RegisterLocator,
    /// The requested bytes of the body.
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
        // A drive keeps the bytes of an open stream, so a body of one piece needs pins only if
        // reading it takes long, or if its streams were closed after a cache hit.
        let mut is_pinned = false;
        // This is kept while the client pauses, because its connection may hold some chunks.
        let large_chunks = self.try_large_chunks(&all);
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
            ended = self.serve(&buffer, large_chunks.is_some()) => ended,
        };
        if let Err(error) = ended {
            buffer.fail(error);
        }
        if is_pinned {
            self.pin(&all, Duration::ZERO);
        }
        if let Some(disk) = self.bodies.cache.disk.get() {
            let taken = self.range.start..self.range.start + buffer.taken();
            for piece in pieces(&self.candidate, &taken) {
                disk.record_read(piece.operation, piece.geometry, &piece.range);
            }
        }
    }

    /// Room for large chunks, if the body is long enough for them and few other GETs have them.
    fn try_large_chunks(&self, all: &[Piece]) -> Option<LinkShare<'_>> {
        let long = all.iter().find(|piece| piece.stream_bytes() > limits::CHUNK_BYTES as u64)?;
        // The next part is opened before the current one ends.
        let streams = long.streams() * all.len().min(2) as u64;
        let limit = self.drives().knobs.large_chunk_streams;
        self.bodies.admission.link.try_large_chunks(streams, limit)
    }

    /// Renews the body's pins until the client has been idle for too long, and then returns a
    /// timeout error.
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

    /// Pins the body's operations, so that an overwrite does not free the unread bytes. A `lease`
    /// of zero releases the pins. Does not wait for the replies.
    ///
    /// The pins go to all online drives, because the read may continue from other drives after a
    /// pause.
    fn pin(&self, all: &[Piece], lease: Duration) {
        let pin = Pin {
            operations: all.iter().map(|piece| piece.operation).collect(),
            lease: self.lease,
            ttl_micros: lease.as_micros() as u64,
            discards_uploads: false,
            discarded_upload: None,
        };
        let slots = self.register.route.slots.iter().copied();
        let up = slots.filter(|slot| !self.drives().health.is_down(*slot));
        let requests = up.map(|slot| (slot, DriveRequest::Pin(pin.clone()))).collect();
        let drives = self.drives().clone();
        task::detach(async move {
            drives.ask_slots(requests).await;
        });
    }

    /// Reads one run after the other, until the client has taken all bytes.
    async fn serve(&self, buffer: &Buffer, has_large_chunks: bool) -> Result<(), StoreError> {
        let now = || self.drives().clock.monotonic_micros();
        let at_once = self.drives().knobs.client_pause.as_micros() as u64 / 4;
        // The length of the next run, and whether the client kept up with the last one.
        let (mut ahead, mut keeps_up) = (u64::MAX, false);
        loop {
            let began = now();
            buffer.wanted().await;
            let from = self.range.start + buffer.taken();
            assert!(from <= self.range.end, "the read position is within the requested range");
            if from == self.range.end {
                return Ok(());
            }
            if keeps_up && now().saturating_sub(began) < at_once {
                ahead = ahead.saturating_mul(2);
            }
            let end = self.range.end.min(from.saturating_add(ahead));
            let run = pieces(&self.candidate, &(from..end));
            let shape = run.first().expect("the requested range overlaps the body").geometry;
            let room = self.room(&run, from == self.range.start).await?;
            keeps_up = self.read(run, has_large_chunks, buffer).await?;
            drop(room);
            if !keeps_up {
                buffer.clear();
                ahead = u64::from(shape.block_payload());
            } else if ahead > shape.stripe_bytes() {
                ahead = u64::MAX;
            }
        }
    }

    /// Waits for the memory that a run needs. Only the first run has a time limit for the wait.
    /// Later runs need none, because every holder of memory either makes progress or soon releases
    /// it.
    async fn room(&self, run: &[Piece], is_first: bool) -> Result<Permit, StoreError> {
        let widest = run.iter().map(|piece| piece.geometry.stripe_bytes()).max();
        let wanted: u64 = run.iter().map(|piece| piece.range.end - piece.range.start).sum();
        let stripe = wanted.min(widest.unwrap_or_default());
        let windows = run[0].streams() * self.drives().knobs.extra_window_bytes;
        // The next part has its first stripe in memory, and one more in its streams.
        let next_part = if run.len() > 1 { 2 * stripe + windows } else { 0 };
        let bytes = stripe * STRIPES_IN_MEMORY + windows + next_part;
        // A short run needs no more than its bytes and the blocks that they are decoded from.
        let bytes = bytes.min(wanted.saturating_mul(2)) as usize;
        let purpose = if self.range.end - self.range.start <= SHORT_BYTES {
            MemoryUse::ShortRead
        } else {
            MemoryUse::StreamedRead
        };
        let seniority = if is_first { RequestPriority::New } else { RequestPriority::Started };
        self.bodies.admission.bytes(purpose, self.user, bytes, seniority).await
    }

    /// Reads `run` into the buffer, and waits until the client has taken it. Returns `false` if the
    /// client does not keep up.
    async fn read(
        &self,
        run: Vec<Piece>,
        has_room_for_large_chunks: bool,
        buffer: &Buffer,
    ) -> Result<bool, StoreError> {
        let _counted = self.bodies.admission.reader();
        let link = &self.bodies.admission.link;
        let streams = run[0].streams();
        let _streams = link.count_streams(streams);
        let mut readers = run.iter().map(|piece| {
            let window_bytes = link.window_bytes(streams, piece.stream_bytes());
            let flow = ReadFlow { window_bytes, has_room_for_large_chunks };
            StripeReader::new(&self.register, &self.bodies, &self.candidate, piece, flow)
        });
        let mut next = readers.next();
        let mut stripe = 0;
        while let Some(mut reader) = next.take() {
            stripe = reader.stripe_bytes();
            if !self.deliver(&mut reader, STRIPES_OVERLAP, buffer).await? {
                return Ok(false);
            }
            next = readers.next();
            // Other readers may wait in the cache for the stripe that is read ahead, so its fetch
            // is polled until it ends.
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
        while buffer.buffered_bytes() > 0 {
            if !buffer.drains_to(buffer.buffered_bytes().saturating_sub(stripe), pause).await {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads into the buffer until `left` stripes remain. Returns `false` if the client does not
    /// keep up.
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
            // Even if this GET's share of the read-ahead budget has shrunk, the client has to take
            // only about one stripe within `pause`.
            let least = buffer.buffered_bytes().saturating_sub(stripe + stripe / 4).max(stripe / 2);
            if !buffer.drains_to(share.max(least).min(STRIPES_READY * stripe), pause).await {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
