//! [`ReadCache`]: verified stripes in the memory of the node that serves a GET.
//!
//! A stripe is cached under the ID of the operation that wrote its body, and an operation's bytes
//! never change. Every GET still asks a read quorum which operation its key holds, so nothing is
//! ever invalidated and reads stay linearizable (INV-CACHE-1).
//!
//! ```text
//! absent or remembered --read--> being fetched
//!     being fetched --there is space, other readers wait, or it was remembered--> cached
//!     being fetched --none of these--> remembered
//!     being fetched --failed or cancelled--> not cached; the waiting readers fetch it themselves
//! ```
//!
//! Unless other readers wait for it, a stripe that is read for the first time is cached only in
//! free space, or in place of *idle* stripes, which were not read for [`IDLE_AFTER`]. Otherwise the
//! stripe is only *remembered*: its key is kept, and a second read caches it. The oldest keys are
//! forgotten once the remembered stripes together are larger than the cache. A scan of more data
//! than the cache holds therefore evicts nothing that is in use.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    ops::Range,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use holdfast_disk_cache::DiskCache;
use holdfast_types::{Geometry, OperationId};
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

use crate::task;

/// The overhead of a cached stripe, for its keys and allocations.
const ENTRY_BYTES: u64 = 1 << 10;

/// Larger stripes are copied on a blocking thread, so that they do not stall a runtime worker.
const HEAVY_BYTES: u64 = 2 << 20;

/// A first read may evict a stripe that was not read for this long. Otherwise, once the cache is
/// full, a stripe would be cached only at its second read, and be a hit only at its third.
const IDLE_AFTER: Duration = Duration::from_secs(600);

/// Verified data blocks of one stripe, in order.
pub(super) type DataBlocks = Arc<[Bytes]>;

/// Identifies a range of data blocks in one stripe. Reads of the same byte range have equal keys.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct StripeKey {
    pub(super) operation: OperationId,
    pub(super) geometry: Geometry,
    pub(super) stripe: u64,
    pub(super) blocks: Range<u8>,
}

impl StripeKey {
    /// The key of all data blocks of the stripe that contain bytes of the body.
    fn whole(&self) -> Self {
        let payload = u64::from(self.geometry.payload_len(self.stripe));
        let count = self.geometry.stripe_len(self.stripe).div_ceil(payload);
        Self { blocks: 0..count as u8, ..self.clone() }
    }

    fn payload_bytes(&self) -> u64 {
        self.blocks.len() as u64 * u64::from(self.geometry.payload_len(self.stripe))
    }

    fn memory_bytes(&self) -> u64 {
        self.payload_bytes() + ENTRY_BYTES
    }
}

/// Metrics of the read cache. Bytes are those of whole data blocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReadCacheStats {
    /// The limit on `used_bytes`; zero when the cache is off.
    pub capacity_bytes: u64,
    /// Memory of the cached stripes.
    pub used_bytes: u64,
    /// Bytes that were served from the cache, or from another reader's fetch.
    pub hit_bytes: u64,
    /// Bytes that had to be fetched from drives or the disk cache.
    pub miss_bytes: u64,
    /// Bytes that were evicted to make space.
    pub evicted_bytes: u64,
}

/// The read cache of one engine.
pub(crate) struct ReadCache {
    capacity_bytes: u64,
    state: Mutex<CacheState>,
    /// The disk cache that is consulted after a miss, if there is one.
    pub(crate) disk: OnceLock<Arc<DiskCache>>,
}

#[derive(Default)]
struct CacheState {
    cached: HashMap<StripeKey, CachedStripe>,
    /// The keys of `cached`, in the order in which CLOCK eviction examines them.
    clock: VecDeque<StripeKey>,
    /// The stripes that are being fetched, with the first blocks if those are passed on early.
    fetching: HashMap<StripeKey, watch::Sender<Option<DataBlocks>>>,
    recent: RecentMisses,
    stats: ReadCacheStats,
}

struct CachedStripe {
    blocks: DataBlocks,
    /// Whether it was read since eviction last examined it. If so, it is spared once.
    is_referenced: bool,
    idle_at: Instant,
}

/// The result of looking up a stripe.
pub(super) enum CacheLookup<'a> {
    Hit(Vec<Bytes>),
    /// The caller must fetch the stripe, and pass it to the ticket if there is one.
    Miss(Option<FetchTicket<'a>>),
}

impl ReadCache {
    pub(crate) fn new(capacity_bytes: u64) -> Self {
        Self { capacity_bytes, state: Mutex::default(), disk: OnceLock::new() }
    }

    pub(crate) fn stats(&self) -> ReadCacheStats {
        ReadCacheStats { capacity_bytes: self.capacity_bytes, ..self.state.lock().stats }
    }

    /// Whether a small range should be read without the cache. That is the case on the first read
    /// of an uncached range, or if the range's blocks are larger than the cache. On a first read
    /// the range's key is remembered, so that the next read fetches and caches the whole blocks.
    pub(super) fn bypass_first_read(&self, key: &StripeKey) -> bool {
        if key.memory_bytes() > self.capacity_bytes {
            return true;
        }
        let mut state = self.state.lock();
        let is_known = state.cached.contains_key(key)
            || state.cached.contains_key(&key.whole())
            || state.fetching.contains_key(key)
            || state.recent.keys.contains(key);
        if !is_known {
            state.stats.miss_bytes += key.payload_bytes();
            state.recent.remember(key.clone(), self.capacity_bytes);
        }
        !is_known
    }

    /// Looks a stripe up, and waits for it if another reader is fetching it. `on_first_blocks` gets
    /// the blocks that such a reader has so far, each time that it passes some on.
    pub(super) async fn lookup(
        &self,
        key: StripeKey,
        mut on_first_blocks: impl FnMut(&[Bytes]),
    ) -> CacheLookup<'_> {
        if key.memory_bytes() > self.capacity_bytes {
            return CacheLookup::Miss(None);
        }
        let mut fetched = {
            let mut state = self.state.lock();
            if let Some(blocks) = state.get(&key) {
                state.stats.hit_bytes += key.payload_bytes();
                return CacheLookup::Hit(blocks);
            }
            let Some(fetch) = state.fetching.get(&key) else {
                state.stats.miss_bytes += key.payload_bytes();
                state.fetching.insert(key.clone(), watch::Sender::new(None));
                return CacheLookup::Miss(Some(FetchTicket { cache: self, key: Some(key) }));
            };
            fetch.subscribe()
        };
        let shared = loop {
            let blocks = fetched.borrow_and_update().clone();
            match blocks {
                Some(blocks) if blocks.len() == key.blocks.len() => break Some(blocks),
                Some(blocks) => on_first_blocks(&blocks),
                None => {}
            }
            if fetched.changed().await.is_err() {
                break None;
            }
        };
        let stats = &mut self.state.lock().stats;
        // If `shared` is `None`, the other reader has failed. Fetch without a ticket, because
        // otherwise the waiting readers would retry one after the other, each waiting for all
        // before it.
        let Some(blocks) = shared else {
            stats.miss_bytes += key.payload_bytes();
            return CacheLookup::Miss(None);
        };
        stats.hit_bytes += key.payload_bytes();
        CacheLookup::Hit(blocks.to_vec())
    }
}

impl CacheState {
    /// The blocks of `key`, from its own entry or from that of the whole stripe.
    fn get(&mut self, key: &StripeKey) -> Option<Vec<Bytes>> {
        [key.clone(), key.whole()].into_iter().find_map(|holder| {
            let entry = self.cached.get_mut(&holder)?;
            entry.is_referenced = true;
            entry.idle_at = task::after(IDLE_AFTER);
            let first = usize::from(key.blocks.start - holder.blocks.start);
            Some(entry.blocks[first..][..key.blocks.len()].to_vec())
        })
    }

    /// Whether a fetched stripe should be cached. Idle stripes that are evicted to make space for
    /// it are added to `evicted`.
    fn admits(&mut self, key: &StripeKey, capacity: u64, evicted: &mut Vec<CachedStripe>) -> bool {
        if self.fetching[key].receiver_count() > 0 || self.recent.keys.contains(key) {
            return true;
        }
        while self.stats.used_bytes + key.memory_bytes() > capacity {
            let oldest = self.clock.pop_front().expect("a stripe fits the empty cache");
            let entry = &self.cached[&oldest];
            if task::until(entry.idle_at).is_zero() {
                evicted.extend(self.evict(&oldest));
                continue;
            }
            // Move a stripe that is in use to the back, so that it does not block the eviction of
            // the idle stripes behind it.
            if entry.is_referenced {
                self.clock.push_back(oldest);
            } else {
                self.clock.push_front(oldest);
            }
            return false;
        }
        true
    }

    /// Removes a stripe whose key was already removed from `clock`.
    fn evict(&mut self, key: &StripeKey) -> Option<CachedStripe> {
        self.stats.used_bytes -= key.memory_bytes();
        self.stats.evicted_bytes += key.payload_bytes();
        self.cached.remove(key)
    }

    /// Adds a stripe. Returns the evicted ones, so that they are freed outside the lock.
    fn insert(&mut self, key: StripeKey, blocks: DataBlocks, capacity: u64) -> Vec<CachedStripe> {
        let mut evicted = Vec::new();
        while self.stats.used_bytes + key.memory_bytes() > capacity {
            let oldest = self.clock.pop_front().expect("a stripe fits the empty cache");
            let entry =
                self.cached.get_mut(&oldest).expect("the eviction queue has only cached stripes");
            if std::mem::take(&mut entry.is_referenced) {
                self.clock.push_back(oldest);
            } else {
                evicted.extend(self.evict(&oldest));
            }
        }
        self.stats.used_bytes += key.memory_bytes();
        self.clock.push_back(key.clone());
        let idle_at = task::after(IDLE_AFTER);
        let former =
            self.cached.insert(key, CachedStripe { blocks, is_referenced: false, idle_at });
        assert!(former.is_none(), "only one reader at a time has the ticket of an uncached stripe");
        evicted
    }
}

/// The most recent stripes that were fetched but not cached.
#[derive(Default)]
struct RecentMisses {
    keys: HashSet<StripeKey>,
    order: VecDeque<StripeKey>,
    /// The memory that they would take in the cache.
    bytes: u64,
}

impl RecentMisses {
    fn remember(&mut self, key: StripeKey, capacity: u64) {
        self.bytes += key.memory_bytes();
        self.keys.insert(key.clone());
        self.order.push_back(key);
        while self.bytes > capacity {
            let oldest = self.order.pop_front().expect("bytes counts the stripes in order");
            self.bytes -= oldest.memory_bytes();
            self.keys.remove(&oldest);
        }
    }
}

/// The obligation to fetch a stripe for all readers that wait for it. If the ticket is dropped,
/// they fetch it themselves.
pub(super) struct FetchTicket<'a> {
    cache: &'a ReadCache,
    /// `None` once the key was removed from `fetching`.
    key: Option<StripeKey>,
}

impl FetchTicket<'_> {
    /// Passes the first verified blocks of the stripe to the waiting readers.
    pub(super) fn pass_on(&self, blocks: DataBlocks) {
        let key = self.key.as_ref().expect("the ticket is not fulfilled yet");
        assert!(blocks.len() < key.blocks.len(), "a complete stripe fulfils the ticket");
        self.cache.state.lock().fetching[key].send_replace(Some(blocks));
    }

    /// Caches the verified blocks and passes them to the waiting readers, if the cache admits them.
    /// The cache always admits blocks that a reader waits for.
    ///
    /// Returns the blocks to send on. These are the cache's copies if it has made any, which frees
    /// the buffers that the blocks arrived in for the next stripe.
    pub(super) async fn fulfil(mut self, blocks: Vec<Bytes>) -> Vec<Bytes> {
        let key = self.key.clone().expect("a ticket is fulfilled once");
        assert_eq!(blocks.len(), key.blocks.len(), "the block count matches the cache key");
        let capacity = self.cache.capacity_bytes;
        // Evicted stripes are collected here, so that they are freed outside the lock.
        let mut idle = Vec::new();
        let cache = self.cache;
        if !self.is_admitted(&mut cache.state.lock(), &key, &mut idle) {
            return blocks;
        }
        idle.clear();
        // A block is a slice of a larger network buffer, which the cache must not keep alive.
        let copy = move || blocks.iter().map(|block| Bytes::copy_from_slice(block)).collect();
        let copies: DataBlocks =
            if key.payload_bytes() > HEAVY_BYTES { task::heavy(copy).await } else { copy() };
        let blocks = copies.to_vec();
        let mut state = cache.state.lock();
        // Another stripe may have taken the space meanwhile.
        if !self.is_admitted(&mut state, &key, &mut idle) {
            return blocks;
        }
        let waiting = state.fetching.remove(&key).expect("the ticket's stripe is being fetched");
        self.key = None;
        let evicted = state.insert(key, copies.clone(), capacity);
        drop(state);
        waiting.send_replace(Some(copies));
        drop(evicted);
        blocks
    }

    /// Whether the cache admits the stripe. If not, the fetch ends and the stripe is remembered.
    fn is_admitted(
        &mut self,
        state: &mut CacheState,
        key: &StripeKey,
        evicted: &mut Vec<CachedStripe>,
    ) -> bool {
        let capacity = self.cache.capacity_bytes;
        let is_admitted = state.admits(key, capacity, evicted);
        if !is_admitted {
            state.fetching.remove(key);
            state.recent.remember(key.clone(), capacity);
            self.key = None;
        }
        is_admitted
    }
}

impl Drop for FetchTicket<'_> {
    fn drop(&mut self) {
        if let Some(key) = &self.key {
            self.cache.state.lock().fetching.remove(key);
        }
    }
}
