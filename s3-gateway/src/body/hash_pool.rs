//! Hashes many bodies at once, each in a lane of its own (`holdfast-hashes`).
//!
//! ```text
//! body 1: bytes wait ----------------+   enough bodies have some, or one is pressed
//! body 2: bytes wait ----------------+--> worker: a slice of each, turn by turn
//! body 3: it ended, or waits long ---+      `--> too few are left and none is pressed: the rest goes home
//! ```
//! Eight bodies together cost little more than one alone. The pool therefore lets bytes wait while their body goes on,
//! until three quarters of the lanes have something to do. A body is *pressed* when it has ended or has no room for
//! more bytes. The pool serves a pressed body at once, however few others there are. The body is no longer pressed when
//! half of its bytes are hashed.
//!
//! A body in a lane is slower than one alone. While a machine has few bodies for its processors,
//! each body therefore has a worker to itself.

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
use holdfast_engine_api::checksum::Digester;
use parking_lot::{Mutex, MutexGuard};

/// Bytes that each lane hashes between two looks at the queue: about 20 us for one lane, 50 us for all lanes.
const SLICE_BYTES: usize = 16 << 10;

/// Slices are whole blocks of the hash. The rest of a piece is hashed by itself.
const BLOCK_BYTES: usize = 64;

/// A body enters the queue when this many of its bytes wait. Fewer are not worth a lane.
const RIPE_BYTES: usize = 256 << 10;

/// The most bytes of one body that wait for their hash. This bounds the memory of one upload.
const BACKLOG_BYTES_MAX: usize = 2 << 20;

/// The most bytes of all bodies that wait, as long as each may have [`BACKLOG_BYTES_MIN`]. Many bodies fill the lanes
/// with few bytes of each.
const BACKLOG_BYTES_ALL: usize = 32 << 20;

/// Every body may have this many bytes waiting: enough for a lane, and as many again that come meanwhile.
const BACKLOG_BYTES_MIN: usize = 2 * RIPE_BYTES;

/// A body that ends with no more bytes than this is hashed where it is, which is cheaper than waking a thread.
const LAST_BYTES: usize = 64 << 10;

/// Workers together have this many lanes for each processor. A worker hashes more with more lanes, up to 6 GB/s with 16: of
/// narrow ones it takes more to keep up with the network, and fewer wide ones have fuller lanes.
const LANES_A_PROCESSOR: usize = 2;

/// Bodies are hashed alone while there are this many processors for each.
const PROCESSORS_PER_LONE_BODY: usize = 4;

const _: () = assert!(BACKLOG_BYTES_MIN <= BACKLOG_BYTES_MAX);

/// The hashing thread ended early.
#[derive(Debug)]
pub(crate) struct HasherGone;

/// A body's hashes and the bytes that they have not seen.
#[derive(Default)]
struct BodyState {
    /// `None` while a worker has them.
    hashes: Option<Box<Digester>>,
    waiting: VecDeque<Bytes>,
    waiting_bytes: usize,
    /// Bytes that a worker has taken.
    away_bytes: usize,
    listed: bool,
    lost: bool,
    /// Of the task that waits for room, or for the end.
    waker: Option<Waker>,
    has_ended: bool,
}

impl BodyState {
    /// Takes the waiting bytes out.
    fn take(&mut self) -> VecDeque<Bytes> {
        self.away_bytes = std::mem::take(&mut self.waiting_bytes);
        std::mem::take(&mut self.waiting)
    }

    fn is_ripe(&self) -> bool {
        self.waiting_bytes >= RIPE_BYTES || (self.waker.is_some() && self.waiting_bytes > 0)
    }

    const fn is_pressed(&self) -> bool {
        self.waker.is_some()
    }

    /// Notes that a worker has hashed `len` bytes, and returns the task to wake. A task that waits for room is woken
    /// when half of its bytes are done, and has as many again ready when the rest is.
    fn hashed(&mut self, len: usize, backlog_bytes: usize) -> Option<Waker> {
        self.away_bytes -= len;
        let has_room = self.waiting_bytes + self.away_bytes <= backlog_bytes / 2;
        self.waker.take_if(|_| has_room && !self.has_ended)
    }

    /// Whether the body is to enter the queue now: it is ripe and was not in it.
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
        // Nobody waits for the hash any more. A worker counts the bytes that it has down by itself.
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

    /// Takes in bytes. They are shared, not copied.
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
        if inner.waiting_bytes + inner.away_bytes <= self.pool.backlog_bytes() {
            inner.waker = None;
            return Poll::Ready(Ok(()));
        }
        self.wait(inner, context);
        Poll::Pending
    }

    /// Has the waiting bytes hashed, and the caller woken then.
    fn wait(&self, mut inner: MutexGuard<'_, BodyState>, context: &Context<'_>) {
        inner.waker = Some(context.waker().clone());
        self.note(inner);
    }

    /// Tells the pool of a body that is ripe or pressed. A worker that has the body's hashes sees its bytes by itself.
    fn note(&self, mut inner: MutexGuard<'_, BodyState>) {
        let (list, is_pressed) = (inner.list(), inner.is_pressed() && inner.waiting_bytes > 0);
        drop(inner);
        if list || is_pressed {
            self.pool.note(&self.inner, list, is_pressed);
        }
    }

    /// The hashes of everything pushed. Must not be called again once it was ready.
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
    /// Ripe bodies in the order in which they came.
    listed: VecDeque<SharedBody>,
    workers: usize,
}

/// The pool that all bodies of this process share. More bodies fill more lanes.
struct HashPool {
    queue: Mutex<HashQueue>,
    /// All bodies there are.
    bodies: AtomicUsize,
    workers_max: usize,
    /// Lanes of a worker. One lane more would double the cost of a turn.
    lanes_max: usize,
    /// Up to this many bodies have a worker each.
    lone_bodies_max: usize,
}

/// The pool of this process.
static POOL: LazyLock<HashPool> = LazyLock::new(|| {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    HashPool::for_machine(processors, Digester::at_once())
});

/// How many workers there are at most. Half of the processors are left to the requests, however narrow the workers are.
fn workers(processors: usize, lanes: usize) -> usize {
    assert!(lanes > 0, "a worker hashes something");
    (processors * LANES_A_PROCESSOR).div_ceil(lanes).min(processors.div_ceil(2))
}

impl HashPool {
    fn new(workers_max: usize, lanes_max: usize) -> Self {
        let bodies = AtomicUsize::new(0);
        Self { queue: Mutex::default(), bodies, workers_max, lanes_max, lone_bodies_max: 0 }
    }

    fn for_machine(processors: usize, lanes: usize) -> Self {
        let lone_bodies_max = processors / PROCESSORS_PER_LONE_BODY;
        Self { lone_bodies_max, ..Self::new(workers(processors, lanes), lanes) }
    }

    /// The most workers, and the most lanes of each, for the bodies that there are now.
    fn shape(&self) -> (usize, usize) {
        let bodies = self.bodies.load(Relaxed);
        if (1..=self.lone_bodies_max).contains(&bodies) {
            (bodies, 1)
        } else if bodies > 0 && self.lone_bodies_max > 0 {
            // Packing these into fewer workers would lower the total rate. Rounding the lanes down
            // keeps every worker busy, and the remaining bodies take turns.
            let lanes = (bodies / self.lone_bodies_max).min(self.lanes_max);
            (self.lone_bodies_max.max(self.workers_max), lanes)
        } else {
            (self.workers_max, self.lanes_max)
        }
    }

    /// The number of lanes that make a turn worth its cost: three quarters of those that could be filled.
    fn enough(&self) -> usize {
        (self.shape().1.min(self.bodies.load(Relaxed)) * 3).div_ceil(4)
    }

    /// How many bytes of each body may wait now.
    fn backlog_bytes(&self) -> usize {
        let share = BACKLOG_BYTES_ALL / self.bodies.load(Relaxed).max(1);
        share.clamp(BACKLOG_BYTES_MIN, BACKLOG_BYTES_MAX)
    }

    /// Queues a body, and starts a worker when there is reason for one.
    fn note(&'static self, body: &SharedBody, list: bool, is_pressed: bool) {
        let mut queue = self.queue.lock();
        if list {
            queue.listed.push_back(body.clone());
        }
        let is_worth = is_pressed || queue.listed.len() >= self.enough();
        if is_worth && queue.workers < self.shape().0 {
            queue.workers += 1;
            drop(queue);
            // The worker is made here, so that dropping it corrects the count even when it never runs. A worker that
            // panics marks the bodies in its lanes as lost.
            let worker = HashWorker { pool: self, counted: true, others_wait: false };
            drop(holdfast_blocking::spawn(move || worker.run()));
        }
    }
}

/// A body that a worker hashes.
struct HashLane {
    body: SharedBody,
    hashes: Option<Box<Digester>>,
    bytes: VecDeque<Bytes>,
}

impl Drop for HashLane {
    fn drop(&mut self) {
        let mut inner = self.body.lock();
        inner.away_bytes = 0;
        while let Some(last) = self.bytes.pop_back() {
            inner.waiting_bytes += last.len();
            inner.waiting.push_front(last);
        }
        // Half of a slice may be in them when the worker panics.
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
    /// Takes a queued body over, if it has bytes and no worker has its hashes.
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

    /// Whether there is a block to hash at the front. The lane takes more bytes from its body when the body is ripe
    /// again and no other body waits for the lane. Pieces shorter than a block are hashed here by themselves: in a turn
    /// they would shorten every lane's slice.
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
            self.hashes.as_mut().expect("a lane has its hashes until it is over").update(front);
            self.body.lock().away_bytes -= front.len();
            self.bytes.pop_front();
        }
    }

    /// The length of the next slice: bytes that lie together in memory.
    fn at_hand(&self) -> usize {
        self.bytes.front().map_or(0, |bytes| bytes.len().min(SLICE_BYTES))
    }

    /// The hashes, and the next `len` bytes for them.
    fn slice(&mut self, len: usize) -> (&mut Digester, &[u8]) {
        let bytes = self.bytes.front().map_or(&[][..], Bytes::as_ref);
        let hashes = self.hashes.as_mut().expect("a lane has its hashes until it is over");
        (hashes, &bytes[..len])
    }

    /// Releases `len` hashed bytes. Returns false when the lane is over.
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
    /// Whether the worker counts among the pool's workers. One that panics counts until it is dropped.
    counted: bool,
    /// Whether there are more bodies than lanes. Bodies then take turns.
    others_wait: bool,
}

impl Drop for HashWorker {
    fn drop(&mut self) {
        if self.counted {
            self.pool.queue.lock().workers -= 1;
        }
    }
}

impl HashWorker {
    /// Hashes for as long as it is worth it.
    fn run(mut self) {
        let mut lanes: Vec<HashLane> = Vec::with_capacity(self.pool.lanes_max);
        while self.fill(&mut lanes) {
            let others_wait = self.others_wait;
            lanes.retain_mut(|lane| lane.has_block(others_wait));
            // Every lane hashes as many bytes, for a turn costs what its longest slice does.
            let at_hand = lanes.iter().map(HashLane::at_hand).min();
            let len = at_hand.unwrap_or(0) / BLOCK_BYTES * BLOCK_BYTES;
            let slices = lanes.iter_mut().map(|lane| lane.slice(len));
            Digester::update_many(&mut slices.collect::<Vec<_>>());
            let backlog_bytes = self.pool.backlog_bytes();
            lanes.retain_mut(|lane| lane.advance(len, backlog_bytes, others_wait));
        }
    }

    /// Fills free lanes. Pressed bodies come first, in the order of the queue, for one that has ended has the fewest
    /// bytes; then the bodies with the most bytes. Returns false when the worker is to end because too few bodies have
    /// bytes and none is pressed. The worker leaves the count under the lock that [`HashPool::note`] takes.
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
        let is_pressed = || lanes.iter().any(|lane| lane.body.lock().is_pressed());
        let enough = pool.enough().min(lanes_max);
        if lanes.is_empty() || !(lanes.len() >= enough || is_pressed()) {
            queue.workers -= 1;
            self.counted = false;
            drop(queue);
            lanes.clear();
        }
        self.counted
    }
}

#[cfg(test)]
mod tests;
