//! [`Footprints`]: the [`Footprint`] of each bucket on this drive, and where its narrow versions
//! are.
//!
//! A *footprint* is a set of sums over a bucket's versions. The sums show why the bucket takes more
//! space than its data and the usual parity need. Footprints are counted like the usage (see
//! `bucket_usage`). When they are unknown, a separate *walk* over all objects restores them,
//! because a manifest may contain the usage and no footprints.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use bytes::Bytes;
use holdfast_register::RegisterState;
use holdfast_types::{BucketId, Footprint, Parity};

use crate::{
    lsm::layers::{BaseError, Layers, prefix_end},
    value::Value,
};

use super::bucket_usage::{OBJECTS, OBJECTS_END, PAGE, bucket_of};

/// Memory for the keys of narrow versions: about 40,000 of them. Any more are found by a scan.
const CACHE_BYTES_MAX: usize = 4 << 20;

/// The memory of a cached key beyond its length.
const CACHE_ENTRY_BYTES: usize = 48;

/// The footprints of all buckets.
#[derive(Default)]
pub struct Footprints {
    /// The parity of the drive's set.
    pub(crate) parity: Parity,
    buckets: BTreeMap<BucketId, Footprint>,
    total: Footprint,
    /// Where the walk continues; `None` when the counts are complete.
    cursor: Option<Bytes>,
    /// A cache of the narrow registers. No scan is needed while it contains all of them.
    cache: BTreeSet<Bytes>,
    cache_bytes: usize,
}

impl Footprints {
    /// Restores the counts from a manifest. `saved` is `None` if the manifest has none, and the
    /// walk then starts from the beginning.
    pub(crate) fn restore(saved: Option<&[(BucketId, Footprint)]>, parity: Parity) -> Self {
        let mut total = Footprint::default();
        saved.into_iter().flatten().for_each(|(_, footprint)| total += *footprint);
        Self {
            parity,
            buckets: saved.into_iter().flatten().copied().collect(),
            total,
            cursor: saved.is_none().then(|| Bytes::from_static(&OBJECTS)),
            ..Self::default()
        }
    }

    /// The counts for a manifest; `None` until they are complete.
    pub(crate) fn saved(&self) -> Option<Vec<(BucketId, Footprint)>> {
        let used = self.buckets.iter().filter(|(_, count)| **count != Footprint::default());
        self.total().map(|_| used.map(|(bucket, count)| (*bucket, *count)).collect())
    }

    /// The sum over all buckets; `None` until the counts are complete.
    pub(crate) fn total(&self) -> Option<Footprint> {
        self.cursor.is_none().then_some(self.total)
    }

    /// Discards all counts, so that the walk restores them.
    pub(crate) fn reset(&mut self) {
        *self = Self::restore(None, self.parity);
    }

    /// Discards the count of a deleted bucket.
    pub(super) fn forget(&mut self, bucket: BucketId) {
        let count = self.buckets.remove(&bucket).unwrap_or_default();
        self.total -= count;
        if count.narrow_versions > 0 {
            self.cache.retain(|register| bucket_of(register) != Some(bucket));
            self.cache_bytes = self.cache.iter().map(|it| it.len() + CACHE_ENTRY_BYTES).sum();
        }
    }

    /// Counts the change of a register.
    pub(super) fn change(&mut self, register: &[u8], from: &RegisterState, to: &RegisterState) {
        let is_counted = self.cursor.as_ref().is_none_or(|cursor| register < &cursor[..]);
        let Some(bucket) = bucket_of(register).filter(|_| is_counted) else { return };
        let before = footprint_of(register, from, self.parity);
        let after = footprint_of(register, to, self.parity);
        if before == after {
            return;
        }
        // The registers of a deleted bucket are erased after its count was discarded.
        if before != Footprint::default()
            && let Some(count) = self.buckets.get_mut(&bucket)
        {
            *count -= before;
            self.total -= before;
        }
        if before.narrow_versions > 0 && self.cache.remove(register) {
            self.cache_bytes -= register.len() + CACHE_ENTRY_BYTES;
        }
        self.add(bucket, register, after);
    }

    /// Counts the next page of the walk, except for the buckets for which `is_deleted` is true.
    ///
    /// # Errors
    /// When the scan fails or has to wait. Nothing is counted then.
    pub(crate) fn count_page(
        &mut self,
        layers: &Layers,
        is_deleted: impl Fn(BucketId) -> bool,
    ) -> Result<(), BaseError> {
        let Some(cursor) = &self.cursor else { return Ok(()) };
        let page = layers.scan(cursor, Some(&OBJECTS_END), PAGE)?;
        for (register, value) in &page.items {
            if let Value::Register(record) = &**value
                && let Some(bucket) = bucket_of(register).filter(|bucket| !is_deleted(*bucket))
            {
                self.add(bucket, register, footprint_of(register, &record.state, self.parity));
            }
        }
        self.cursor = page.next;
        Ok(())
    }

    /// Up to `limit` narrow registers from `start` on, and the position at which the search
    /// continues. One call scans at most one page of registers, and skips the buckets that have no
    /// narrow versions. Until the counts are complete, it returns only cached registers.
    ///
    /// # Errors
    /// When the scan fails or has to wait.
    pub(crate) fn find_narrow(
        &mut self,
        layers: &Layers,
        start: &[u8],
        limit: usize,
    ) -> Result<(Vec<Bytes>, Option<Bytes>), BaseError> {
        if self.cursor.is_some() || self.cache.len() as u64 == self.total.narrow_versions {
            let rest = self.cache.range::<[u8], _>((Bound::Included(start), Bound::Unbounded));
            let mut rest = rest.cloned();
            return Ok((rest.by_ref().take(limit).collect(), rest.next()));
        }
        let affected = self.buckets.iter().filter(|(_, count)| count.narrow_versions > 0);
        let prefixes = affected.map(|(bucket, _)| [&OBJECTS[..], &bucket.to_bytes()].concat());
        let ahead = prefixes.filter(|prefix| start < &prefix[..] || start.starts_with(prefix));
        let Some(prefix) = ahead.min() else { return Ok((Vec::new(), None)) };
        let end = prefix_end(&prefix).map(Bytes::from);
        let page = layers.scan(start.max(&prefix[..]), end.as_deref(), PAGE)?;
        let parity = self.parity;
        let mut narrow = page.items.into_iter().filter_map(|(register, value)| {
            let Value::Register(record) = &*value else { return None };
            (footprint_of(&register, &record.state, parity).narrow_versions > 0).then_some(register)
        });
        let found: Vec<Bytes> = narrow.by_ref().take(limit).collect();
        found.iter().for_each(|register| self.cache_key(register));
        Ok((found, narrow.next().or(page.next).or(end)))
    }

    fn add(&mut self, bucket: BucketId, register: &[u8], footprint: Footprint) {
        if footprint != Footprint::default() {
            match self.buckets.get_mut(&bucket) {
                Some(count) => *count += footprint,
                None => _ = self.buckets.insert(bucket, footprint),
            }
            self.total += footprint;
        }
        if footprint.narrow_versions > 0 {
            self.cache_key(register);
        }
    }

    fn cache_key(&mut self, register: &[u8]) {
        let bytes = self.cache_bytes + register.len() + CACHE_ENTRY_BYTES;
        // A copy, so that the buffer of a page or a log batch is not kept.
        if bytes <= CACHE_BYTES_MAX && self.cache.insert(Bytes::copy_from_slice(register)) {
            self.cache_bytes = bytes;
        }
    }
}

/// The footprint of a register, which is that of its head, or zero if it has no entries.
fn footprint_of(register: &[u8], state: &RegisterState, parity: Parity) -> Footprint {
    let footprint = state.head().map(|it| Footprint::of_version(register.len(), &it.entry, parity));
    footprint.unwrap_or_default()
}
