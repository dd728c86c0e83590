//! The cluster document in which a process *claims* a bucket for one pass, and leaves its
//! [`AgeMarks`] for the next.
//!
//! Every process that writes to a crowded bucket wants to evict. A claim only saves them from
//! repeating each other's work: passes are safe to overlap, and run without a claim if the document
//! cannot be written.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use holdfast_engine_api::{
    ObjectStore,
    documents::{DocumentFormat, JsonDocument},
};
use holdfast_types::seam::Clock;
use serde::{Deserialize, Serialize};

use super::ages::AgeMarks;

pub(crate) const DOCUMENT: DocumentFormat<BTreeMap<String, EvictionEntry>> =
    DocumentFormat::json("eviction");

/// How often a pass renews its claim.
const RENEW_EVERY: Duration = Duration::from_secs(1);

/// A claim is taken over after it was seen unchanged for this long, so clocks need not agree.
const TAKEOVER_MICROS: u64 = 4_000_000;

/// The most buckets that the document lists, at about 1 KiB each. A bucket that was dropped needs
/// one more listing.
const ENTRIES_MAX: usize = 64;

/// What the document says about one bucket.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct EvictionEntry {
    /// The process that has the claim; empty if none has.
    owner: String,
    /// When it last wrote the entry.
    updated_micros: u64,
    marks: AgeMarks,
}

/// The other process's claim that a process waits for.
#[derive(Default)]
pub(super) struct WatchedClaim {
    updated_micros: u64,
    /// The monotonic time at which that value was first seen.
    since: Option<u64>,
}

/// This process's access to the document.
pub(super) struct EvictionClaims {
    document: JsonDocument<BTreeMap<String, EvictionEntry>>,
    clock: Arc<dyn Clock>,
    owner: String,
}

impl EvictionClaims {
    pub(super) fn new(store: Arc<dyn ObjectStore>, clock: Arc<dyn Clock>, owner: String) -> Self {
        Self { document: JsonDocument::new(DOCUMENT, store, clock.clone()), clock, owner }
    }

    /// Claims a bucket and returns its marks, or `None` while another process works on it.
    pub(super) async fn claim(&self, bucket: &str, watched: &mut WatchedClaim) -> Option<AgeMarks> {
        let now = self.clock.monotonic_micros();
        let is_overdue = watched.since.is_some_and(|since| now >= since + TAKEOVER_MICROS);
        let abandoned = is_overdue.then_some(watched.updated_micros);
        let claim = |entry: &mut EvictionEntry| {
            if entry.owner.is_empty() || abandoned == Some(entry.updated_micros) {
                entry.owner.clone_from(&self.owner);
            }
        };
        let Some(entry) = self.change(bucket, claim).await else {
            return Some(AgeMarks::default());
        };
        if watched.since.is_none() || watched.updated_micros != entry.updated_micros {
            *watched = WatchedClaim { updated_micros: entry.updated_micros, since: Some(now) };
        }
        (entry.owner == self.owner).then_some(entry.marks)
    }

    /// Renews this process's claim until the future is dropped.
    pub(super) async fn keep(&self, bucket: &str) -> Infallible {
        loop {
            tokio::time::sleep(RENEW_EVERY).await;
            self.change(bucket, |_| ()).await;
        }
    }

    /// Gives up the claim, and stores the marks for the next pass.
    pub(super) async fn release(&self, bucket: &str, marks: &AgeMarks) {
        let release = |entry: &mut EvictionEntry| {
            if entry.owner == self.owner {
                entry.owner.clear();
                entry.marks = marks.clone();
            }
        };
        self.change(bucket, release).await;
    }

    /// Edits a bucket's entry, and renews it if it is this process's. `None` if that fails.
    async fn change(
        &self,
        bucket: &str,
        edit: impl Fn(&mut EvictionEntry) + Sync,
    ) -> Option<EvictionEntry> {
        let now = self.clock.wall_micros();
        let edit = |entries: &mut BTreeMap<String, EvictionEntry>| {
            if entries.len() >= ENTRIES_MAX && !entries.contains_key(bucket) {
                let oldest = entries.iter().min_by_key(|(_, entry)| entry.updated_micros);
                let oldest = oldest.map(|(name, _)| name.clone());
                entries.remove(&oldest.unwrap_or_default());
            }
            let entry = entries.entry(bucket.to_owned()).or_default();
            edit(entry);
            if entry.owner == self.owner {
                entry.updated_micros = now;
            }
        };
        match self.document.change(&edit).await {
            Ok(entries) => entries.get(bucket).cloned(),
            Err(error) => {
                tracing::debug!(bucket, %error, "cannot change the claim for eviction");
                None
            }
        }
    }
}
