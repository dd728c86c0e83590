//! [`DestinationProgress`]: the versions that a destination is known to have. Does no I/O.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use holdfast_types::VersionId;

use crate::meta::ObjectMeta;

/// A version that a lifecycle rule would delete.
#[derive(Clone, Copy)]
pub struct DueVersion<'a> {
    /// The object's key.
    pub key: &'a [u8],
    /// The ID that clients know it by.
    pub version: VersionId,
    /// When this cluster last stored it. A replica's Last-Modified can be much earlier.
    pub stored_micros: u64,
    /// Whether it is a delete marker.
    pub is_delete_marker: bool,
    /// Its metadata.
    pub meta: &'a ObjectMeta,
}

/// What one destination has of one bucket. By default, nothing is known.
#[derive(Default)]
pub struct DestinationProgress {
    /// The versions that were stored before this time have arrived, except the unsent ones. It is
    /// `None` while the destination may have lost data.
    pub complete_micros: Option<u64>,
    /// Whether the bucket was compared with the destination under the present rules, and everything
    /// that the destination lacked was queued.
    pub is_compared: bool,
    /// The replicas that were stored before this time came from the destination, because it was the
    /// primary site.
    pub promoted_micros: u64,
    /// The prefixes under which an operator lets versions expire unsent, each with the time of the
    /// command. The command applies to the versions that were stored before that time.
    pub released: Vec<(String, u64)>,
    /// Maps the hash of one version, or of a whole key, to a time. That version, or any version of
    /// that key, counts as unsent if it was stored at that time or later.
    pub unsent: BTreeMap<u64, u64>,
}

impl DestinationProgress {
    /// Notes that a version is unsent if it was stored at `since_micros` or later. Without an ID,
    /// that applies to all versions of the key.
    pub fn add_unsent(&mut self, key: &[u8], version: Option<VersionId>, since_micros: u64) {
        let since = self.unsent.entry(hash_of(key, version)).or_insert(since_micros);
        *since = since_micros.min(*since);
    }

    /// Whether the version counts as unsent according to [`Self::unsent`].
    #[must_use]
    pub fn is_unsent(&self, due: &DueVersion<'_>) -> bool {
        let hashes = [Some(due.version), None].map(|version| hash_of(due.key, version));
        hashes.iter().filter_map(|it| self.unsent.get(it)).any(|since| due.stored_micros >= *since)
    }

    /// Whether the version is old enough to have arrived. Callers must also check `is_unsent`.
    pub(super) fn covers(&self, due: &DueVersion<'_>) -> bool {
        let promoted = if due.meta.origin.is_some() { self.promoted_micros } else { 0 };
        self.complete_micros.is_some_and(|complete| due.stored_micros < complete.max(promoted))
    }

    pub(super) fn is_released(&self, due: &DueVersion<'_>) -> bool {
        self.released.iter().any(|(prefix, micros)| {
            due.key.starts_with(prefix.as_bytes()) && due.stored_micros < *micros
        })
    }
}

/// The hash for [`DestinationProgress::unsent`]. A collision only delays the expiry of a version a
/// little.
fn hash_of(key: &[u8], version: Option<VersionId>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (key, version).hash(&mut hasher);
    hasher.finish()
}
