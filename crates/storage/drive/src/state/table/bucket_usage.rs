//! [`UsageCounts`]: how much each bucket contains on this drive (INV-USAGE-1).
//!
//! Only the head of each register is counted, so a write counts as soon as this drive accepts it.
//! Each change of a register adjusts the counts by the difference that it makes, also during
//! replay. When the counts are unknown, a walk over all objects restores them:
//!
//! ```text
//! registers:  counted; changes are applied  |  changes are ignored until the walk arrives
//!                                         cursor
//! ```
//!
//! Counting never fails a request. If a change cannot be counted, the walk starts again.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_register::RegisterState;
use holdfast_types::{BucketId, BucketUsage, Keyspace, RegisterKey, VersionId, codec::Reader};

use crate::{
    id_map::IdMap,
    lsm::{
        checkpoint::CountedBucket,
        front::{key_of, version_of},
        layers::{BaseError, Layers},
    },
    value::Value,
};

use super::latest::{LatestLookupError, LatestVersions, LiveVersion};

/// The range of all objects' registers.
pub(super) const OBJECTS: [u8; 1] = [Keyspace::Object as u8];
pub(super) const OBJECTS_END: [u8; 1] = [Keyspace::Object as u8 + 1];

/// The number of registers in one page of the walk.
pub(super) const PAGE: usize = 1024;

/// The usage of all buckets.
#[derive(Default)]
pub struct UsageCounts {
    buckets: IdMap<BucketId, CountedBucket>,
    /// Where the walk continues; `None` when the counts are complete.
    cursor: Option<Bytes>,
    latest: LatestVersions,
    /// The register that is about to change, and the latest of its key's other versions.
    prepared: Option<(Bytes, Option<LiveVersion>)>,
}

impl UsageCounts {
    /// Restores the counts from a manifest. `saved` is `None` if the manifest has none, and the
    /// walk then starts from the beginning.
    pub(super) fn restore(saved: Option<&[(BucketId, CountedBucket)]>) -> Self {
        Self {
            buckets: saved.into_iter().flatten().copied().collect(),
            cursor: saved.is_none().then(|| Bytes::from_static(&OBJECTS)),
            ..Self::default()
        }
    }

    /// The counts for a manifest; `None` until they are complete.
    pub(crate) fn saved(&self) -> Option<Vec<(BucketId, CountedBucket)>> {
        let used = self.buckets.iter().filter(|(_, count)| count.usage != BucketUsage::default());
        self.is_complete().then(|| used.map(|(bucket, count)| (*bucket, *count)).collect())
    }

    /// Whether all registers are counted.
    pub(crate) const fn is_complete(&self) -> bool {
        self.cursor.is_none()
    }

    /// The usage of a bucket, as far as it is counted.
    pub(crate) fn of(&self, bucket: BucketId) -> BucketUsage {
        self.buckets.get(&bucket).map(|count| count.usage).unwrap_or_default()
    }

    /// Discards all counts, so that the walk restores them.
    pub(crate) fn reset(&mut self) {
        *self = Self::restore(None);
    }

    /// Discards the count of a deleted bucket.
    pub(super) fn forget(&mut self, bucket: BucketId) {
        self.buckets.remove(&bucket);
    }

    /// Looks up in advance what [`Self::change`] needs for this register, because that call cannot
    /// wait for the device.
    ///
    /// # Errors
    /// [`BaseError::Waits`] only.
    pub(super) fn prepare(&mut self, layers: &Layers, register: &Bytes) -> Result<(), BaseError> {
        self.prepared = None;
        if self.depends_on_other_versions(register) {
            match self.latest.beside(layers, register) {
                Ok(rival) => self.prepared = Some((register.clone(), rival)),
                Err(LatestLookupError::Base(waits @ BaseError::Waits(_))) => return Err(waits),
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Counts the change of a register.
    pub(super) fn change(
        &mut self,
        layers: &Layers,
        register: &Bytes,
        (before, after): (&RegisterState, &RegisterState),
    ) {
        let Some(bucket) = bucket_of(register) else { return };
        let version = version_of(register);
        let was = LiveVersion::of(version, before);
        let is = LiveVersion::of(version, after);
        let is_erased = is.is_none() && !self.buckets.contains_key(&bucket);
        let key = key_of(register);
        if was == is || is_erased || !self.is_counted(key) {
            return self.latest.note(key, version, is.is_some());
        }
        let is_counted = self.is_counted(register);
        let count = self.buckets.entry(bucket).or_default();
        count.has_versions |= !version.is_null();
        let mut rival = None;
        if count.has_versions {
            let found = match self.prepared.take().filter(|(prepared, _)| prepared == register) {
                Some((_, rival)) => Ok(rival),
                None => self.latest.beside(layers, register),
            };
            let Ok(found) = found else { return self.reset() };
            rival = found;
        }
        self.latest.note(key, version, is.is_some());
        let usage_with = |own: &Option<LiveVersion>| {
            let objects = objects_of(own.iter().chain(&rival));
            match own {
                Some(own) if is_counted => Some(BucketUsage { objects, ..own.usage }),
                _ => (objects > 0).then(|| BucketUsage { objects, ..BucketUsage::default() }),
            }
        };
        if let Some(added) = usage_with(&is) {
            count.usage += added;
        }
        if let Some(removed) = usage_with(&was) {
            count.usage -= removed;
        }
    }

    /// Counts the next page of the walk, except for the buckets for which `is_deleted` is true.
    ///
    /// # Errors
    /// When a lookup fails or has to wait. Nothing is counted then.
    pub(crate) fn count_page(
        &mut self,
        layers: &Layers,
        is_deleted: impl Fn(BucketId) -> bool,
    ) -> Result<(), LatestLookupError> {
        let Some(cursor) = self.cursor.clone() else { return Ok(()) };
        let page = layers.scan(&cursor, Some(&OBJECTS_END), PAGE)?;
        // An object is counted with the first page that reaches its key. A page may end among a
        // key's versions, so the latest version of the page's last key is looked up separately.
        let last =
            page.next.as_ref().and_then(|next| RegisterKey::decode(&mut Reader::new(next)).ok());
        let last = last.map(|key| Bytes::from(key.encode())).filter(|key| *key >= cursor);
        let latest = last.as_ref().map(|key| self.latest.of_key(layers, key)).transpose()?;
        let mut add = |key: &[u8], usage: BucketUsage, has_versions: bool| {
            if let Some(bucket) = bucket_of(key).filter(|bucket| !is_deleted(*bucket)) {
                let count = self.buckets.entry(bucket).or_default();
                count.usage += usage;
                count.has_versions |= has_versions;
            }
        };
        if let Some((key, [null, newest])) = last.as_ref().zip(latest) {
            let objects = objects_of(null.iter().chain(&newest));
            add(key, BucketUsage { objects, ..BucketUsage::default() }, newest.is_some());
        }
        for registers in page.items.chunk_by(|(one, _), (next, _)| key_of(one) == key_of(next)) {
            let key = key_of(&registers[0].0);
            let live: Vec<_> = registers.iter().filter_map(live_version).collect();
            let mut usage = BucketUsage::default();
            live.iter().for_each(|(_, live)| usage += live.usage);
            if *key >= cursor[..] && last.as_deref() != Some(key) {
                usage.objects = objects_of(live.iter().map(|(_, live)| live));
            }
            add(key, usage, live.iter().any(|(version, _)| !version.is_null()));
        }
        self.cursor = page.next;
        Ok(())
    }

    /// Whether `position` is before the walk's cursor. For a register, this means that the walk has
    /// counted it. For a key, it means that the walk has at least begun on the key's registers.
    fn is_counted(&self, position: &[u8]) -> bool {
        self.cursor.as_ref().is_none_or(|cursor| position < &cursor[..])
    }

    /// Whether other versions of a register's key matter to its count.
    fn depends_on_other_versions(&self, register: &[u8]) -> bool {
        let has_versions = |bucket| self.buckets.get(&bucket).is_some_and(|one| one.has_versions);
        bucket_of(register).is_some_and(|id| !version_of(register).is_null() || has_versions(id))
            && self.is_counted(key_of(register))
    }
}

/// 1 if the latest of a key's versions is an object, else 0.
fn objects_of<'a>(versions: impl Iterator<Item = &'a LiveVersion>) -> u64 {
    versions.min_by_key(|live| live.rank).map_or(0, |latest| latest.usage.versions)
}

fn live_version((register, value): &(Bytes, Arc<Value>)) -> Option<(VersionId, LiveVersion)> {
    let Value::Register(record) = &**value else { return None };
    let version = version_of(register);
    Some((version, LiveVersion::of(version, &record.state)?))
}

/// The bucket of an object's encoded key or register; `None` in other keyspaces.
pub(super) fn bucket_of(key: &[u8]) -> Option<BucketId> {
    key.strip_prefix(&OBJECTS)?.first_chunk().copied().map(BucketId::from_bytes)
}
