//! Limits the memory that bodies use on this node.
//!
//! A new request that finds no free memory waits in a queue for about as long as a client would,
//! and then fails with [`StoreError::Overloaded`]. A request that is already streaming its body
//! waits without a time limit. The number of concurrent requests is limited elsewhere, in the
//! gateway.
//!
//! Each [`MemoryUse`] has its own pool, so reads never wait for uploads, nor small requests for
//! large ones. Any request may also take memory from a shared pool, but no request waits for that
//! pool. Two further uses have separate limits: *kept* bodies, which stay in memory in case they
//! must be uploaded again, and shards that are being restored.
//!
//! There is no deadlock, because an upload always waits in the same order: for an upload slot, for
//! `Receiving`, and then for `Sending` or `InlineWrite`. A stripe that is being sent depends only
//! on the drives. In a copy, the read of the source releases its memory when the upload stops
//! taking bytes.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};

use holdfast_engine_api::{
    StoreError,
    fair_pool::{FairPool, PoolGrant, RequestPriority},
    wait_queue::{AdmissionRefusal, CountGuard, WaitQueue},
    waits::{UserHash, limit_reached},
};
use holdfast_types::limits;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use crate::knobs::Knobs;

use super::link_load::LinkLoad;

/// Each streamed upload needs a *slot*. A node has one slot per this many bytes of its memory for
/// bodies. Slots limit the memory that the pools do not count: streams to other nodes, and the
/// buffers of decoders and hashes.
const BYTES_PER_SLOT: usize = 6 << 20;

/// [`BYTES_PER_SLOT`] would give a node with little memory too few slots. Such a *small* node has
/// one slot per this many bytes instead, up to [`SMALL_NODE_SLOTS`].
const SMALL_NODE_BYTES_PER_SLOT: usize = 768 << 10;

/// The most slots that a small node gets: enough for one user to have 200 uploads in progress.
const SMALL_NODE_SLOTS: usize = 320;

/// The limit on kept bodies is the memory for bodies divided by this. It comes on top of the pools.
const KEPT_SHARE: usize = 8;

/// The memory for restored shards, divided by this, is reserved for adoptions. That is enough,
/// because each adoption takes at most two stripes, and few run at once.
const ADOPTED_SHARE: usize = 4;

/// The typical memory use of one streamed body.
const STREAM_BYTES: usize = 4 << 20;

/// The read-ahead budget of all GETs together is the memory for bodies divided by this.
const READ_AHEAD_SHARE: usize = 256;

/// The bytes that one permit of a [`WaitQueue`] stands for. With one permit for each byte, a queue
/// would be limited to 4 GiB.
const UNIT_BYTES: usize = 1 << 10;

/// Memory that is returned when the last clone is dropped. The default holds none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Permit {
    _grant: Option<Arc<PoolGrant>>,
}

impl Permit {
    pub(super) fn of(grant: PoolGrant) -> Self {
        Self { _grant: Some(Arc::new(grant)) }
    }
}

/// What memory is needed for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MemoryUse {
    /// A response that the client takes in one piece.
    ShortRead,
    /// The read-ahead of a longer response.
    StreamedRead,
    /// A body whose shards are sent inside Accept.
    InlineWrite,
    /// A stripe that is arriving.
    Receiving,
    /// An encoded stripe on its way to the drives.
    Sending,
}

/// Why missing shards are restored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RestorePurpose {
    /// To adopt a write that another request began, while a request waits for the adoption.
    Adoption,
    /// To heal or rebuild a drive.
    Repair,
}

/// The memory limits and load counters of one engine.
pub(crate) struct Admission {
    /// The client operations in progress.
    operations: AtomicUsize,
    /// GETs that are reading from the drives.
    readers: AtomicUsize,
    read_ahead_bytes: usize,
    pub(super) link: LinkLoad,
    /// Whether an object was read or written since this was last cleared.
    has_served: AtomicBool,
    short_reads: Arc<FairPool>,
    streamed_reads: Arc<FairPool>,
    inline_writes: Arc<FairPool>,
    receiving: Arc<FairPool>,
    sending: Arc<FairPool>,
    shared: Arc<FairPool>,
    upload_slots: Arc<FairPool>,
    kept: WaitQueue,
    adopted: WaitQueue,
    repaired: WaitQueue,
    stragglers: Arc<Mutex<Stragglers>>,
    stragglers_max: Stragglers,
}

/// Totals of the writes that were acknowledged but still wait for some drives. No request waits for
/// the limit on these totals, so it needs no queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Stragglers {
    pub(crate) writes: usize,
    /// The size of the shards that are still being sent to those drives.
    pub(crate) bytes: usize,
}

/// Counts one write among the [`Stragglers`] until it is dropped.
pub(crate) struct StragglerPermit {
    all: Arc<Mutex<Stragglers>>,
    bytes: usize,
}

impl Drop for StragglerPermit {
    fn drop(&mut self) {
        let mut all = self.all.lock();
        assert!(all.writes > 0 && all.bytes >= self.bytes, "the totals include this write");
        *all = Stragglers { writes: all.writes - 1, bytes: all.bytes - self.bytes };
    }
}

impl Admission {
    pub(crate) fn new(knobs: &Knobs) -> Self {
        let line =
            |places, waiting_max| WaitQueue::new(places, waiting_max, limits::ADMISSION_WAIT);
        let units = units(knobs.body_bytes_max);
        let restored = self::units(knobs.restored_bytes_max);
        let adopted = restored / ADOPTED_SHARE;
        assert!(units >= KEPT_SHARE && adopted > 0, "every admission queue has capacity");
        let bytes = knobs.body_bytes_max;
        // With the shared pool, reads can take 13/16 of `bytes` and uploads 14/16. Together they
        // can take 20/16.
        let sixteenths = |count: usize, waiting_max| FairPool::new(bytes / 16 * count, waiting_max);
        let slots_min = (bytes / SMALL_NODE_BYTES_PER_SLOT).clamp(1, SMALL_NODE_SLOTS);
        let slots = (bytes / BYTES_PER_SLOT).max(slots_min).min(knobs.peer_uploads_max);
        Self {
            operations: AtomicUsize::new(0),
            link: LinkLoad::default(),
            readers: AtomicUsize::new(0),
            read_ahead_bytes: bytes / READ_AHEAD_SHARE,
            has_served: AtomicBool::new(false),
            short_reads: sixteenths(1, usize::MAX),
            streamed_reads: sixteenths(5, knobs.streams_waiting_max),
            inline_writes: sixteenths(1, usize::MAX),
            receiving: sixteenths(4, usize::MAX),
            sending: sixteenths(2, usize::MAX),
            shared: sixteenths(7, 0),
            upload_slots: FairPool::new(slots, knobs.streams_waiting_max),
            kept: line(units / KEPT_SHARE, 0),
            adopted: line(adopted, usize::MAX),
            repaired: line(restored - adopted, usize::MAX),
            stragglers: Arc::default(),
            stragglers_max: Stragglers {
                writes: knobs.stragglers_max,
                bytes: knobs.straggler_bytes_max,
            },
        }
    }

    /// Counts a client operation as in progress until the guard is dropped.
    pub(crate) fn operation(&self) -> CountGuard<'_> {
        CountGuard::of(&self.operations)
    }

    /// Counts a GET among those that share the read-ahead budget, until the guard is dropped.
    pub(super) fn reader(&self) -> CountGuard<'_> {
        CountGuard::of(&self.readers)
    }

    /// Whether a GET is reading a streamed body.
    pub(super) fn has_readers(&self) -> bool {
        self.readers.load(Ordering::Relaxed) > 0
    }

    /// Each GET's share of the read-ahead budget. The share is unlimited if only one GET is
    /// reading.
    pub(super) fn read_ahead_share(&self) -> u64 {
        match self.readers.load(Ordering::Relaxed) {
            0 | 1 => u64::MAX,
            readers => (self.read_ahead_bytes / readers) as u64,
        }
    }

    /// As [`Self::operation`], for the read or write of an object.
    pub(crate) fn object_operation(&self) -> CountGuard<'_> {
        // Reading first keeps the cache line shared among the cores.
        if !self.has_served.load(Ordering::Relaxed) {
            self.has_served.store(true, Ordering::Relaxed);
        }
        self.operation()
    }

    /// Whether an object was read or written since the last call.
    pub(crate) fn take_has_served(&self) -> bool {
        self.has_served.swap(false, Ordering::Relaxed)
    }

    /// Memory from the pool for `purpose`, or from the shared pool if that avoids a wait.
    pub(crate) async fn bytes(
        &self,
        purpose: MemoryUse,
        user: UserHash,
        bytes: usize,
        seniority: RequestPriority,
    ) -> Result<Permit, StoreError> {
        let own = self.pool(purpose).try_take(user, bytes);
        match own.or_else(|| self.try_shared(user, bytes)) {
            Some(grant) => Ok(Permit::of(grant)),
            None => self.reserve(purpose, user, bytes, seniority).await.map(Permit::of),
        }
    }

    /// Waits for `bytes` from the pool for `purpose`, or for the whole pool if it is smaller.
    pub(super) async fn reserve(
        &self,
        purpose: MemoryUse,
        user: UserHash,
        bytes: usize,
        seniority: RequestPriority,
    ) -> Result<PoolGrant, StoreError> {
        // Boxed, so that requests that do not wait have smaller futures.
        let taken = Box::pin(self.pool(purpose).take(user, bytes, seniority)).await;
        admitted(taken, "request and response bodies in memory")
    }

    /// Memory from the shared pool, at once or not at all.
    pub(super) fn try_shared(&self, user: UserHash, bytes: usize) -> Option<PoolGrant> {
        self.shared.try_take(user, bytes)
    }

    /// Waits for a slot for a streamed upload.
    pub(super) async fn upload_slot(&self, user: UserHash) -> Result<PoolGrant, StoreError> {
        admitted(self.upload_slots.take(user, 1, RequestPriority::New).await, "concurrent uploads")
    }

    /// Memory to keep a body after its upload. `None` if the memory is not free at once.
    pub(crate) fn kept(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.kept.try_enter(units(bytes))
    }

    /// Waits for `bytes` of memory for restoring the shards of a body.
    pub(crate) async fn restored(
        &self,
        purpose: RestorePurpose,
        bytes: usize,
    ) -> Result<OwnedSemaphorePermit, StoreError> {
        let units = units(bytes);
        let line = match purpose {
            RestorePurpose::Repair => &self.repaired,
            // Adoptions use their own share only when the share of repairs is exhausted.
            RestorePurpose::Adoption => match self.repaired.try_enter(units) {
                Some(room) => return Ok(room),
                None => &self.adopted,
            },
        };
        admitted(line.enter(units).await, "shards being restored in memory")
    }

    /// The client load, by which background work throttles itself: the operations in progress, plus
    /// one for every [`STREAM_BYTES`] of streamed bodies in memory.
    pub(crate) fn client_load(&self) -> usize {
        let pools = [&self.streamed_reads, &self.receiving, &self.sending, &self.shared];
        let bytes: usize = pools.iter().map(|pool| pool.taken()).sum();
        self.operations.load(Ordering::Relaxed) + bytes / STREAM_BYTES
    }

    /// Lets a write wait for its last drives in the background. Returns `None` at the limit instead
    /// of waiting, so that no client is delayed.
    pub(crate) fn straggler(&self, bytes: usize) -> Option<StragglerPermit> {
        let mut all = self.stragglers.lock();
        let with_it = Stragglers { writes: all.writes + 1, bytes: all.bytes + bytes };
        if with_it.writes > self.stragglers_max.writes || with_it.bytes > self.stragglers_max.bytes
        {
            return None;
        }
        *all = with_it;
        Some(StragglerPermit { all: self.stragglers.clone(), bytes })
    }

    #[cfg(test)]
    pub(crate) fn stragglers(&self) -> Stragglers {
        *self.stragglers.lock()
    }

    const fn pool(&self, purpose: MemoryUse) -> &Arc<FairPool> {
        match purpose {
            MemoryUse::ShortRead => &self.short_reads,
            MemoryUse::StreamedRead => &self.streamed_reads,
            MemoryUse::InlineWrite => &self.inline_writes,
            MemoryUse::Receiving => &self.receiving,
            MemoryUse::Sending => &self.sending,
        }
    }
}

const fn units(bytes: usize) -> usize {
    bytes.div_ceil(UNIT_BYTES)
}

fn admitted<T>(entered: Result<T, AdmissionRefusal>, what: &str) -> Result<T, StoreError> {
    let refused = |crowded| {
        let why = match crowded {
            AdmissionRefusal::Full => "and the queue is full",
            AdmissionRefusal::Late => "and the request timed out in the queue",
        };
        limit_reached(format!("limit on {what} reached, {why}"))
    };
    entered.map_err(refused)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    impl Admission {
        /// Memory for a new request of the default user.
        pub(crate) async fn ask(
            &self,
            purpose: MemoryUse,
            bytes: usize,
        ) -> Result<Permit, StoreError> {
            self.bytes(purpose, UserHash::default(), bytes, RequestPriority::New).await
        }
    }

    /// The limit is enforced, a wait times out, and released memory can be taken again.
    #[tokio::test(start_paused = true)]
    async fn what_finds_no_room_in_time_is_refused() {
        let admission = Admission::new(&Knobs { body_bytes_max: 100 << 10, ..Knobs::default() });
        let all = admission.ask(MemoryUse::StreamedRead, 1 << 30).await.unwrap();
        let _shared = admission.try_shared(UserHash::default(), (700 << 10) / 16).unwrap();
        let second = admission.ask(MemoryUse::StreamedRead, 1).await;
        assert!(matches!(second, Err(StoreError::Overloaded { .. })));
        drop(all);
        assert!(admission.ask(MemoryUse::StreamedRead, 1).await.is_ok());
    }

    /// Long bodies take all their memory and fill their queue. A short body still gets memory at
    /// once, and one more long body is refused.
    #[tokio::test(start_paused = true)]
    async fn short_bodies_do_not_wait_for_long_ones() {
        let knobs = Knobs { body_bytes_max: 8 << 20, streams_waiting_max: 3, ..Knobs::default() };
        let admission = Admission::new(&knobs);
        let _shared = admission.try_shared(UserHash::default(), (56 << 20) / 16).unwrap();
        let _all = admission.ask(MemoryUse::StreamedRead, usize::MAX).await.unwrap();
        let waiting = futures::future::join_all(
            (0..3).map(|_| admission.ask(MemoryUse::StreamedRead, 1 << 20)),
        );
        let others = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let began = tokio::time::Instant::now();
            assert!(admission.ask(MemoryUse::ShortRead, 30 << 10).await.is_ok());
            let refused =
                admission.ask(MemoryUse::StreamedRead, 1 << 20).await.unwrap_err().to_string();
            assert!(refused.contains("the queue is full"), "{refused}");
            assert_eq!(began.elapsed(), Duration::ZERO);
        };
        let (waited, ()) = tokio::join!(waiting, others);
        assert!(waited.iter().all(Result::is_err), "nobody gave room back");
    }

    /// Short bodies use the shared pool too, but leave the other pools alone.
    #[tokio::test(start_paused = true)]
    async fn short_bodies_have_what_is_free() {
        let admission = Admission::new(&Knobs { body_bytes_max: 16 << 20, ..Knobs::default() });
        let mut held = Vec::new();
        while let Ok(permit) = admission.ask(MemoryUse::InlineWrite, 1 << 20).await {
            held.push(permit);
        }
        assert_eq!(held.len(), 1 + 5);
        for purpose in [MemoryUse::ShortRead, MemoryUse::StreamedRead, MemoryUse::Receiving] {
            assert!(admission.ask(purpose, usize::MAX).await.is_ok());
        }
    }

    /// An adoption does not wait behind repairs. Otherwise, a rebuild on a small node would take
    /// all memory for restored shards, and delay the reads that have to adopt a write.
    #[tokio::test(start_paused = true)]
    async fn adoptions_do_not_wait_for_repairs() {
        let admission = Admission::new(&Knobs { restored_bytes_max: 16 << 20, ..Knobs::default() });
        let all = admission.restored(RestorePurpose::Repair, usize::MAX).await;
        let waiting = admission.restored(RestorePurpose::Repair, 3 << 20);
        let adoption = async {
            let began = tokio::time::Instant::now();
            assert!(admission.restored(RestorePurpose::Adoption, 3 << 20).await.is_ok());
            assert_eq!(began.elapsed(), Duration::ZERO);
        };
        let (waited, ()) = tokio::join!(waiting, adoption);
        assert!(waited.is_err() && all.is_ok(), "nobody gave room back");
    }

    /// While no repair runs, an adoption that exceeds the share of adoptions does not make a small
    /// one wait.
    #[tokio::test(start_paused = true)]
    async fn a_large_adoption_takes_the_room_of_repairs() {
        let admission = Admission::new(&Knobs { restored_bytes_max: 16 << 20, ..Knobs::default() });
        let began = tokio::time::Instant::now();
        let large = admission.restored(RestorePurpose::Adoption, 12 << 20).await;
        let small = admission.restored(RestorePurpose::Adoption, 1 << 20).await;
        assert!(large.is_ok() && small.is_ok());
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    /// A node with much memory can use it, and is not limited to the 4 GiB of a semaphore that
    /// counts bytes.
    #[tokio::test(start_paused = true)]
    async fn large_machines_have_large_rooms() {
        let admission = Admission::new(&Knobs { body_bytes_max: 128 << 30, ..Knobs::default() });
        let mut held = Vec::new();
        for _ in 0..1_500 {
            held.push(admission.ask(MemoryUse::StreamedRead, 48 << 20).await.unwrap());
        }
        assert_eq!(admission.client_load(), held.len() * 12);
    }
}
