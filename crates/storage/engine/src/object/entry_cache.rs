//! [`EntryCache`]: the entries of multipart objects that were read recently, with their decoded
//! records.
//!
//! A client loads a large model with thousands of range requests, and the object's entry can be a
//! megabyte in size. Every read still queries its quorum, but names the cached entry. Drives that
//! hold that entry confirm it instead of sending it. An operation ID and a ballot always identify
//! the same entry, so the cache needs no invalidation (INV-CACHE-2).

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use holdfast_engine_api::{ObjectMeta, StoreError, meta::PartMeta};
use holdfast_register::Candidate;
use holdfast_types::{Entry, PartList, RegisterKey, VersionId, fifo_cache::FifoCache};
use parking_lot::RwLock;
use xxhash_rust::xxh3::xxh3_64;

use crate::{drives::read_query::ReadQuery, knobs::Knobs, live_meta::live_meta};

/// Objects with fewer parts are not cached, because their part lists cost less to send than the
/// rest of a reply.
const PARTS_MIN: usize = 4;

/// The memory of one part in all lists of a [`CachedObject`], without its strings.
const PART_BYTES: usize = 256;

/// The cache's size is the memory for bodies divided by this. That is enough for 300,000 parts on a
/// node with 16 GiB.
const BODY_MEMORY_DIVISOR: usize = 32;

/// The cache is split only into partitions of at least this size, which is enough for several
/// objects of 10,000 parts.
const PARTITION_BYTES_MIN: usize = 32 << 20;

/// The most partitions of the cache, which gives a large node one for each core.
const PARTITIONS_MAX: usize = 128;

/// An entry, and what was derived from it.
pub(super) struct CachedObject {
    pub(super) entry: Entry,
    pub(super) meta: ObjectMeta,
    /// The parts of an encrypted object with their checksums, once a read has authenticated them.
    pub(super) revealed_parts: OnceLock<PartList<PartMeta>>,
}

/// Each lock has a cache line to itself, so that reads in different partitions do not contend.
#[repr(align(128))]
struct Partition(RwLock<FifoCache<(RegisterKey, Option<VersionId>), Arc<CachedObject>>>);

/// The last entry that was found for each key and requested version.
pub(crate) struct EntryCache(Vec<Partition>);

impl EntryCache {
    pub(crate) fn new(knobs: &Knobs) -> Self {
        let bytes = knobs.body_bytes_max / BODY_MEMORY_DIVISOR;
        let count = (bytes / PARTITION_BYTES_MIN).clamp(1, PARTITIONS_MAX);
        Self((0..count).map(|_| Partition(RwLock::new(FifoCache::new(bytes / count)))).collect())
    }

    fn partition(&self, query: &ReadQuery) -> &Partition {
        &self.0[xxh3_64(&query.route.key.name) as usize % self.0.len()]
    }

    /// What this query found last. Only a read quorum can say whether it is still current.
    pub(super) fn last_found(&self, query: &ReadQuery) -> Option<Arc<CachedObject>> {
        let key = (query.route.key.clone(), query.version);
        self.partition(query).0.read().get(&key).cloned()
    }

    /// The record of the live object that a query has found. Afterwards, `cached` is the cache's
    /// entry for the found object, or `None` if the object has too few parts to be cached.
    pub(super) fn record_of(
        &self,
        query: &ReadQuery,
        found: &Candidate,
        cached: &mut Option<Arc<CachedObject>>,
    ) -> Result<ObjectMeta, StoreError> {
        cached.take_if(|cached| cached.entry.id() != found.entry.id());
        if let Some(cached) = cached {
            return Ok(cached.meta.clone());
        }
        let meta = live_meta(Some(found))?.expect("a live object has a record");
        if meta.parts.len() >= PARTS_MIN {
            // A copy, so that the request's buffer is not kept.
            let name = Bytes::copy_from_slice(&query.route.key.name);
            let entry = found.entry.clone();
            let bytes = name.len() + 3 * entry.metadata.len() + PART_BYTES * meta.parts.len();
            let key = (RegisterKey { name, ..query.route.key }, query.version);
            let object =
                CachedObject { entry, meta: meta.clone(), revealed_parts: OnceLock::new() };
            let object = cached.insert(Arc::new(object)).clone();
            self.partition(query).0.write().insert(key, object, bytes);
        }
        Ok(meta)
    }
}
