//! A pool of worker threads that hash many bodies at once (`holdfast-hashes`).
//!
//! - A *lane* is one of the streams that a worker hashes in parallel. Each has one body.
//! - In one *turn*, a worker hashes a *slice* of the same length in each of its lanes.
//! - A body is *pressed* while its task waits for the pool, because the body has ended or has
//!   exceeded its limit of unhashed bytes.
//! - A body is *ripe*, and enters the queue, when it has [`RIPE_BYTES`] waiting, or has any bytes
//!   waiting and is pressed.
//!
//! Hashing eight bodies together costs little more than hashing one. The pool therefore lets bytes
//! wait, while their upload continues, until three quarters of the lanes can be filled. A pressed
//! body does not wait for the lanes to fill. A worker ends when it has too few bodies and none of
//! them is pressed. It then returns the unhashed bytes to their bodies.
//!
//! A body is hashed more slowly beside others than alone. Each body therefore gets its own worker
//! while there are several processors for each body. Bodies share a worker as soon as their lanes
//! together are as fast as those lone workers ([`HashMachine::shape`]). They are then packed: a
//! worker starts only if the others have no free lane, and a half-empty one leaves its bodies to
//! them.

use std::{
    cmp::Reverse,
    collections::VecDeque,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker},
};

use bytes::{Buf, Bytes};
use parking_lot::{Mutex, MutexGuard};

use crate::checksum::Digester;

/// The longest slice. A turn then takes about 20 us with one lane and 50 us with all lanes, after
/// which the worker checks the queue.
const SLICE_BYTES: usize = 16 << 10;

/// A slice consists of whole hash blocks. The remainder of a piece is hashed separately.
const BLOCK_BYTES: usize = 64;

/// A body enters the queue once this many of its bytes are waiting. Hashing fewer bytes is not
/// worth the use of a lane.
const RIPE_BYTES: usize = 256 << 10;

/// A body is not read further while it has more unhashed bytes than this. This limits the memory of
/// one upload.
const BACKLOG_BYTES_MAX: usize = 2 << 20;

/// The most unhashed bytes of all bodies together, except that each may always have
/// [`BACKLOG_BYTES_MIN`]. With many bodies, a few bytes of each are enough to fill the lanes.
const BACKLOG_BYTES_ALL: usize = 32 << 20;

/// Every body may have this many unhashed bytes: [`RIPE_BYTES`] that a lane is hashing, and the
/// same amount that arrives meanwhile.
const BACKLOG_BYTES_MIN: usize = 2 * RIPE_BYTES;

/// If at most this many bytes wait when a body ends, they are hashed inline, which is cheaper than
/// waking a thread.
const LAST_BYTES: usize = 64 << 10;

/// The target number of lanes for each processor, over all workers. A worker's throughput grows
/// with its lanes, up to 6 GB/s with 16. If a worker has few lanes, more workers are needed to keep
/// up with the network. If a worker has many lanes, a smaller number of workers keeps the lanes
/// fuller.
const LANES_A_PROCESSOR: usize = 2;

/// Each body gets its own worker while there are at least this many processors for each body.
const PROCESSORS_PER_LONE_BODY: usize = 4;

/// How many lanes it takes to hash as fast as 100 lone bodies. On a Neoverse N1, a step takes 10
/// cycles with NEON and 4.5 without. Vector instructions on x86 have half of NEON's latency.
const LANES_PER_100_LONE: usize = if cfg!(target_arch = "aarch64") { 250 } else { 150 };

/// Up to this many lanes, a turn takes no longer than one with fewer. More slow each body down.
const FAST_LANES: usize = 8;

const _: () = assert!(BACKLOG_BYTES_MIN <= BACKLOG_BYTES_MAX);

/// The hashing thread ended early.
#[derive(Debug)]
pub(crate) struct HasherGone;

/// A body's hash state, and the bytes that it has yet to hash.
#[derive(Default)]
struct BodyState {
    /// The hash state; `None` while a worker has it.
    hashes: Option<Box<Digester>>,
    waiting: VecDeque<Bytes>,
    waiting_bytes: usize,
    /// Bytes that a worker has taken and not yet hashed.
    bytes_with_worker: usize,
    listed: bool,
    lost: bool,
    /// Wakes the task that waits for buffer space or for the final hashes.
    waker: Option<Waker>,
    has_ended: bool,
}

impl BodyState {
    /// Removes the waiting bytes for hashing, and counts them in `bytes_with_worker`.
    fn take(&mut self) -> VecDeque<Bytes> {
        self.bytes_with_worker = std::mem::take(&mut self.waiting_bytes);
        std::mem::take(&mut self.waiting)
    }

    fn is_ripe(&self) -> bool {
        self.waiting_bytes >= RIPE_BYTES || (self.waker.is_some() && self.waiting_bytes > 0)
    }

    const fn is_pressed(&self) -> bool {
        self.waker.is_some()
    }

    /// Records that a worker has hashed `len` bytes, and returns the task to wake, if any. A task
    /// that waits for buffer space is woken when the unhashed bytes are down to half of
    /// `backlog_bytes`. It can then refill the buffer while the rest is hashed.
    fn hashed(&mut self, len: usize, backlog_bytes: usize) -> Option<Waker> {
        self.bytes_with_worker -= len;
        let has_room = self.waiting_bytes + self.bytes_with_worker <= backlog_bytes / 2;
        self.waker.take_if(|_| has_room && !self.has_ended)
    }

    /// Marks a ripe body as queued. Returns true if the caller must now add it to the queue.
    fn list(&mut self) -> bool {
        self.is_ripe() && !std::mem::replace(&mut self.listed, true)
    }
}

type SharedBody = Arc<Mutex<BodyState>>;

/// One body in the pool.
pub(crate) struct PooledBody {
    inner: SharedBody,
    pool: &'static HashPool,
}

impl Drop for PooledBody {
    fn drop(&mut self) {
        self.pool.bodies.fetch_sub(1, Relaxed);
        // The hash is not needed any more. `bytes_with_worker` stays, because a worker subtracts
        // from it.
        let mut inner = self.inner.lock();
        (inner.waker, inner.waiting_bytes) = (None, 0);
        inner.waiting.clear();
    }
}

impl PooledBody {
    /// Adds a body to this process's pool. Its beginning may have been hashed already.
    pub(crate) fn new(hashes: Box<Digester>) -> Self {
        Self::within(&POOL, hashes)
    }

    fn within(pool: &'static HashPool, hashes: Box<Digester>) -> Self {
        pool.bodies.fetch_add(1, Relaxed);
        let inner = BodyState { hashes: Some(hashes), ..BodyState::default() };
        Self { inner: Arc::new(Mutex::new(inner)), pool }
    }

    /// Adds the next bytes of the body. They are shared, not copied.
    pub(crate) fn push(&self, bytes: &Bytes) {
        let mut inner = self.inner.lock();
        inner.waiting_bytes += bytes.len();
        inner.waiting.push_back(bytes.clone());
        self.note(inner);
    }

    /// Ready when more bytes may be pushed.
    pub(crate) fn poll_room(&self, context: &Context<'_>) -> Poll<Result<(), HasherGone>> {
        let mut inner = self.inner.lock();
        if inner.lost {
            return Poll::Ready(Err(HasherGone));
        }
        if inner.waiting_bytes + inner.bytes_with_worker <= self.pool.backlog_bytes() {
            inner.waker = None;
            return Poll::Ready(Ok(()));
        }
        self.wait(inner, context);
        Poll::Pending
    }

    /// Marks the body as pressed, and stores the waker of the calling task.
    fn wait(&self, mut inner: MutexGuard<'_, BodyState>, context: &Context<'_>) {
        inner.waker = Some(context.waker().clone());
        self.note(inner);
    }

    /// Notifies the pool if the body is ripe or pressed. A worker that is already hashing the body
    /// finds the new bytes by itself.
    fn note(&self, mut inner: MutexGuard<'_, BodyState>) {
        let (list, is_pressed) = (inner.list(), inner.is_pressed() && inner.waiting_bytes > 0);
        drop(inner);
        if list || is_pressed {
            self.pool.note(&self.inner, list, is_pressed);
        }
    }

    /// The hashes of everything pushed. Must not be called again after it has returned `Ready`.
    pub(crate) fn poll_finish(
        &self,
        context: &Context<'_>,
    ) -> Poll<Result<Box<Digester>, HasherGone>> {
        let mut inner = self.inner.lock();
        if inner.lost {
            return Poll::Ready(Err(HasherGone));
        }
        if inner.waiting_bytes <= LAST_BYTES
            && let Some(mut hashes) = inner.hashes.take()
        {
            let last = inner.take();
            drop(inner);
            last.iter().for_each(|bytes| hashes.update(bytes));
            return Poll::Ready(Ok(hashes));
        }
        inner.has_ended = true;
        self.wait(inner, context);
        Poll::Pending
    }
}

/// The queue of the pool.
#[derive(Default)]
struct HashQueue {
    /// Ripe bodies, in order of arrival until [`HashWorker::fill`] sorts them.
    listed: VecDeque<SharedBody>,
    workers: usize,
    /// The lanes of all workers that have a body.
    lanes_in_use: usize,
}

/// The pool that all bodies of this process share. More bodies fill more lanes.
struct HashPool {
    queue: Mutex<HashQueue>,
    /// The number of bodies in the pool.
    bodies: AtomicUsize,
    machine: HashMachine,
}

/// The pool of this process.
static POOL: LazyLock<HashPool> = LazyLock::new(|| {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    HashPool::new(HashMachine::new(processors, Digester::at_once(), LANES_PER_100_LONE))
});

/// The limits that follow from a machine's processors.
#[derive(Clone, Copy)]
struct HashMachine {
    /// The most workers whose bodies share lanes.
    workers_max: usize,
    /// The most lanes of a worker. One more lane would double the cost of a turn.
    lanes_max: usize,
    /// The most workers that hash one body each.
    lone_workers_max: usize,
    /// From this many bodies on, they share workers.
    packed_bodies_min: usize,
}

impl HashMachine {
    /// The workers get at most half of the processors, rounded up, so that the rest are left for
    /// requests.
    fn new(processors: usize, lanes_max: usize, lanes_per_100_lone: usize) -> Self {
        assert!(lanes_max > 0, "a hash worker has at least one lane");
        let lone_workers_max = processors / PROCESSORS_PER_LONE_BODY;
        let workers = (processors * LANES_A_PROCESSOR).div_ceil(lanes_max);
        Self {
            workers_max: workers.min(processors.div_ceil(2)).max(lone_workers_max),
            lanes_max,
            lone_workers_max,
            packed_bodies_min: (lone_workers_max * lanes_per_100_lone).div_ceil(100),
        }
    }

    /// Returns the most workers and the most lanes per worker for this many bodies. Another body
    /// never lowers their total rate.
    fn shape(self, bodies: usize) -> (usize, usize) {
        if bodies < self.packed_bodies_min {
            (bodies.min(self.lone_workers_max), 1)
        } else if bodies < self.lone_workers_max * self.lanes_max {
            (self.workers_max, self.lanes_max.min(FAST_LANES))
        } else {
            (self.workers_max, self.lanes_max)
        }
    }
}

impl HashPool {
    fn new(machine: HashMachine) -> Self {
        Self { queue: Mutex::default(), bodies: AtomicUsize::new(0), machine }
    }

    /// [`HashMachine::shape`] for the current number of bodies.
    fn shape(&self) -> (usize, usize) {
        self.machine.shape(self.bodies.load(Relaxed))
    }

    /// The number of lanes that make a turn worth its cost: three quarters of those that could be
    /// filled.
    fn enough(&self) -> usize {
        (self.shape().1.min(self.bodies.load(Relaxed)) * 3).div_ceil(4)
    }

    /// How many bytes of each body may wait now.
    fn backlog_bytes(&self) -> usize {
        let share = BACKLOG_BYTES_ALL / self.bodies.load(Relaxed).max(1);
        share.clamp(BACKLOG_BYTES_MIN, BACKLOG_BYTES_MAX)
    }

    /// Whether to start a worker: a body is pressed or enough bodies are queued, the running
    /// workers have too few free lanes for them, and the limit allows it.
    fn lacks_worker(&self, queue: &HashQueue, is_pressed: bool) -> bool {
        let (workers_max, lanes_max) = self.shape();
        (is_pressed || queue.listed.len() >= self.enough())
            && queue.listed.len() + queue.lanes_in_use > queue.workers * lanes_max
            && queue.workers < workers_max
    }

    /// Queues the body if `list` is set, and starts a worker if one is needed.
    fn note(&'static self, body: &SharedBody, list: bool, is_pressed: bool) {
        let mut queue = self.queue.lock();
        if list {
            queue.listed.push_back(body.clone());
        }
        if self.lacks_worker(&queue, is_pressed) {
            // Create the worker outside the closure, so that dropping it corrects the count even if
            // it never runs. A worker that panics marks the bodies in its lanes as lost.
            let worker = HashWorker::new(self, &mut queue);
            drop(queue);
            drop(holdfast_blocking::spawn(move || worker.run()));
        }
    }
}

/// A body that a worker is hashing. Dropping it returns the hash state and the unhashed bytes to
/// the body.
struct HashLane {
    body: SharedBody,
    hashes: Option<Box<Digester>>,
    bytes: VecDeque<Bytes>,
}

impl Drop for HashLane {
    fn drop(&mut self) {
        let mut inner = self.body.lock();
        inner.bytes_with_worker = 0;
        while let Some(last) = self.bytes.pop_back() {
            inner.waiting_bytes += last.len();
            inner.waiting.push_front(last);
        }
        // After a panic, the hash state may contain only part of a slice.
        inner.hashes = self.hashes.take().filter(|_| !std::thread::panicking());
        inner.lost |= inner.hashes.is_none();
        let waker = inner.waker.take();
        drop(inner);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl HashLane {
    /// Takes over a queued body, if it has waiting bytes and no other worker is hashing it.
    fn of(body: SharedBody) -> Option<Self> {
        let mut inner = body.lock();
        inner.listed = false;
        if inner.waiting.is_empty() {
            return None;
        }
        let hashes = inner.hashes.take()?;
        let bytes = inner.take();
        drop(inner);
        Some(Self { body, hashes: Some(hashes), bytes })
    }

    /// Whether the next piece has a whole block to hash. An empty lane takes more bytes from its
    /// body if the body is ripe again and no other body waits for a lane. Pieces shorter than a
    /// block are hashed here, because in a turn they would shorten every lane's slice.
    fn has_block(&mut self, others_wait: bool) -> bool {
        loop {
            let Some(front) = self.bytes.front() else {
                let mut inner = self.body.lock();
                if others_wait || !inner.is_ripe() {
                    return false;
                }
                self.bytes = inner.take();
                continue;
            };
            if front.len() >= BLOCK_BYTES {
                return true;
            }
            self.hashes.as_mut().expect("a lane keeps its hashers until it ends").update(front);
            self.body.lock().bytes_with_worker -= front.len();
            self.bytes.pop_front();
        }
    }

    /// The longest slice that this lane can supply from contiguous memory.
    fn next_slice_len(&self) -> usize {
        self.bytes.front().map_or(0, |bytes| bytes.len().min(SLICE_BYTES))
    }

    /// The hash state, and the next `len` bytes to hash.
    fn slice(&mut self, len: usize) -> (&mut Digester, &[u8]) {
        let bytes = self.bytes.front().map_or(&[][..], Bytes::as_ref);
        let hashes = self.hashes.as_mut().expect("a lane keeps its hashers until it ends");
        (hashes, &bytes[..len])
    }

    /// Releases `len` hashed bytes. Returns false when the lane has nothing more to hash.
    fn advance(&mut self, len: usize, backlog_bytes: usize, others_wait: bool) -> bool {
        let waker = self.body.lock().hashed(len, backlog_bytes);
        waker.into_iter().for_each(Waker::wake);
        if let Some(front) = self.bytes.front_mut() {
            front.advance(len);
        }
        self.has_block(others_wait)
    }
}

struct HashWorker {
    pool: &'static HashPool,
    /// Whether the worker is included in [`HashQueue::workers`]. A worker that panics stays
    /// included until it is dropped.
    counted: bool,
    /// Its share of [`HashQueue::lanes_in_use`].
    lanes_in_use: usize,
    /// Whether queued bodies are waiting for a lane. Bodies then use the lanes in rotation.
    others_wait: bool,
}

impl Drop for HashWorker {
    fn drop(&mut self) {
        if self.counted {
            self.leave(&mut self.pool.queue.lock());
        }
    }
}

impl HashWorker {
    const fn new(pool: &'static HashPool, queue: &mut HashQueue) -> Self {
        queue.workers += 1;
        Self { pool, counted: true, lanes_in_use: 0, others_wait: false }
    }

    /// Removes the worker from the queue's counts.
    const fn leave(&mut self, queue: &mut HashQueue) {
        queue.workers -= 1;
        queue.lanes_in_use -= self.lanes_in_use;
        self.counted = false;
    }

    /// Hashes turn after turn, until [`Self::fill`] finds too little work.
    fn run(mut self) {
        let mut lanes: Vec<HashLane> = Vec::with_capacity(self.pool.machine.lanes_max);
        while self.fill(&mut lanes) {
            let others_wait = self.others_wait;
            lanes.retain_mut(|lane| lane.has_block(others_wait));
            // All slices have the same length, because a turn costs as much as its longest slice.
            let next_slice_len = lanes.iter().map(HashLane::next_slice_len).min();
            let len = next_slice_len.unwrap_or(0) / BLOCK_BYTES * BLOCK_BYTES;
            let slices = lanes.iter_mut().map(|lane| lane.slice(len));
            Digester::update_many(&mut slices.collect::<Vec<_>>());
            let backlog_bytes = self.pool.backlog_bytes();
            lanes.retain_mut(|lane| lane.advance(len, backlog_bytes, others_wait));
        }
    }

    /// Fills the free lanes. Returns false if the worker must end, because too few bodies have
    /// bytes, and either none is pressed or the other workers have lanes for them. In that case,
    /// the worker is subtracted from [`HashQueue::workers`] under the lock that [`HashPool::note`]
    /// takes, so that `note` never relies on a worker that is ending.
    ///
    /// Pressed bodies come first, followed by those with the most bytes. Pressed bodies are not
    /// ranked by size, because one that has ended has few bytes and would wait the longest.
    fn fill(&mut self, lanes: &mut Vec<HashLane>) -> bool {
        let pool = self.pool;
        let mut queue = pool.queue.lock();
        let (_, lanes_max) = pool.shape();
        let free = lanes_max.saturating_sub(lanes.len());
        if free > 0 && queue.listed.len() > free {
            let rank = |body: &SharedBody| {
                let inner = body.lock();
                let is_pressed = inner.is_pressed();
                (!is_pressed, Reverse(if is_pressed { 0 } else { inner.waiting_bytes }))
            };
            queue.listed.make_contiguous().sort_by_cached_key(rank);
        }
        while lanes.len() < lanes_max {
            let Some(body) = queue.listed.pop_front() else { break };
            lanes.extend(HashLane::of(body));
        }
        self.others_wait = !queue.listed.is_empty();
        queue.lanes_in_use = queue.lanes_in_use - self.lanes_in_use + lanes.len();
        self.lanes_in_use = lanes.len();
        let is_spare = queue.lanes_in_use <= (queue.workers - 1) * lanes_max;
        let is_pressed = || lanes.iter().any(|lane| lane.body.lock().is_pressed());
        let enough = pool.enough().min(lanes_max);
        if lanes.is_empty() || (lanes.len() < enough && (is_spare || !is_pressed())) {
            self.leave(&mut queue);
            drop(queue);
            lanes.clear();
        }
        self.counted
    }
}

#[cfg(test)]
mod tests;
