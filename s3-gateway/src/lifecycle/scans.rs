//! Remembers each bucket's last *scan* (a complete listing of the versions that its rules cover),
//! and decides when the next one is needed. This only delays scans, and never decides a deletion.
//!
//! Requests do not report to this module. Instead, each way in which a version can become due is
//! covered by one of these:
//!
//! | Cause | Covered by |
//! |---|---|
//! | A listed version ages, gets tags, becomes current or alone, or loses a lock | Its due time |
//! | A due version stays for replication or because of a conflict | Its due time, which is past |
//! | A new version or marker, which makes another noncurrent | The due time of a write today |
//! | Actions without a number of days | Daily scans while the usage shows versions for them |
//! | Replicas with old times | Daily scans while the bucket has replica writers or is paused |
//! | New rules, versioning, an import, a site switch, a new bucket | The ID of the settings |
//! | An accepted loss | The cluster's number of losses |
//! | A repair that fetches lost versions, a reopened tier | [`LifecycleScans::rescan`] |
//! | A restored backup | The last scan, which is restored with the versions |
//! | Anything else | A scan after [`SKIPPED_DAYS_MAX`] |

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::BucketReport,
    documents::{DocumentFormat, JsonDocument},
    settings::{BucketSettings, Versioning},
};
use holdfast_jobs::bucket_names;
use holdfast_macros::dyn_async;
use holdfast_types::{seam::Clock, view::NextScan};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{parts::ScanPart, schedule::Schedule};
use crate::identity::rules::names;

pub(crate) const DOCUMENT: DocumentFormat<BTreeMap<String, LastScan>> =
    DocumentFormat::json("lifecycle-scans");

/// A bucket is scanned after this many days even if nothing can be due.
const SKIPPED_DAYS_MAX: u64 = 30;

/// The clocks of nodes differ by less than this fraction of a day.
const SKEW_DIVISOR: u64 = 24;

/// The last scan of each bucket.
pub struct LifecycleScans {
    store: Arc<dyn ObjectStore>,
    clock: Arc<dyn Clock>,
    day: Duration,
    stored: JsonDocument<BTreeMap<String, LastScan>>,
    /// The scans that this node has yet to store, by bucket and part. They are stored together,
    /// because the document is written whole.
    noted: Mutex<BTreeMap<(String, usize), FinishedScan>>,
}

/// The result of a scan, or of one of its parts.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct FinishedScan {
    pub(super) basis: String,
    pub(super) started_micros: u64,
    pub(super) earliest_due_micros: u64,
    pub(super) part: Option<ScanPart>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LastScan {
    /// See [`scan_basis`].
    basis: String,
    started_micros: u64,
    /// No version that the scan listed can be due before this time.
    earliest_due_micros: u64,
    /// The job that started parts, and the numbers of those that have not finished.
    #[serde(skip_serializing_if = "String::is_empty")]
    shared_job: String,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    missing_parts: BTreeSet<usize>,
    /// A scan that began before this time does not count.
    rescan_micros: u64,
}

/// What [`LifecycleScans::next`] needs to know about all buckets.
#[derive(Default)]
pub(super) struct KnownScans {
    scans: Arc<BTreeMap<String, LastScan>>,
    /// Empty if the usage is unknown.
    usage: BTreeMap<String, BucketReport>,
}

impl KnownScans {
    /// The number of a bucket's versions and delete markers.
    pub(super) fn size(&self, bucket: &str) -> u64 {
        self.usage.get(bucket).map_or(0, |it| it.usage.versions + it.usage.delete_markers)
    }
}

/// A bucket's lifecycle rules. A bucket is *paused* while it is imported, or is read-only at this
/// site. It then has active rules only if they have transitions.
pub(super) fn active_rules(settings: &BucketSettings) -> Option<&str> {
    let text = settings.get(names::LIFECYCLE);
    text.filter(|text| !settings.is_paused() || text.contains("Transition>"))
}

/// Parses the [`active_rules`] of a bucket. Those of a paused bucket delete nothing.
pub(super) fn read_rules(
    text: &str,
    settings: &BucketSettings,
    day: Duration,
) -> Result<Schedule, StoreError> {
    let schedule = Schedule::read(text, day).map_err(|error| {
        let message = format!("cannot read the rules: {}", error.message().unwrap_or_default());
        StoreError::Internal { message }
    })?;
    Ok(if settings.is_paused() { schedule.without_deletions() } else { schedule })
}

/// The state that must stay the same for a scan to count. The ID of the settings is new after every
/// change, even after one that restores earlier settings.
pub(super) fn scan_basis(store: &dyn ObjectStore, settings: &BucketSettings) -> String {
    format!("{}/{}", settings.id, store.losses())
}

impl LifecycleScans {
    /// Creates a handle without reading anything. `day` is the length of a day in lifecycle rules.
    #[must_use]
    pub fn new(store: Arc<dyn ObjectStore>, clock: Arc<dyn Clock>, day: Duration) -> Arc<Self> {
        let stored = JsonDocument::new(DOCUMENT, store.clone(), clock.clone());
        Arc::new(Self { store, clock, day, stored, noted: Mutex::default() })
    }

    /// The next scans of all buckets with lifecycle rules, or only of `bucket` if it is not empty.
    ///
    /// # Errors
    /// When the store does not respond, or the bucket does not exist.
    #[dyn_async]
    pub async fn list(&self, bucket: &str) -> Result<Vec<NextScan>, StoreError> {
        let known = self.known().await?;
        let buckets = match bucket {
            "" => bucket_names(&*self.store).await?,
            _ => vec![bucket.to_owned()],
        };
        let mut scans = Vec::new();
        for name in buckets {
            let settings = match self.store.newest_settings(&name).await {
                Err(StoreError::NoSuchBucket { .. }) if bucket.is_empty() => continue,
                other => other?,
            };
            if settings.get(names::LIFECYCLE).is_some() {
                scans.push(self.next(&known, &name, &settings));
            }
        }
        Ok(scans)
    }

    /// Makes the next round scan a bucket, after versions with old times were added to it.
    #[dyn_async]
    pub async fn rescan(&self, bucket: &str) {
        let after = self.clock.wall_micros() + self.day_micros() / SKEW_DIVISOR;
        let mark = |all: &mut BTreeMap<String, LastScan>| {
            all.entry(bucket.to_owned()).or_default().rescan_micros = after;
        };
        if let Err(error) = self.stored.change(&mark).await {
            tracing::warn!(
                "lifecycle rules may expire restored versions late: {error}; run `adminctl jobs \
                 lifecycle {bucket} --now`"
            );
        }
    }

    pub(super) async fn known(&self) -> Result<KnownScans, StoreError> {
        let scans = self.stored.read().await?;
        Ok(KnownScans { scans, usage: self.store.usage().await.unwrap_or_default() })
    }

    /// When a bucket with lifecycle rules must be scanned again.
    pub(super) fn next(
        &self,
        known: &KnownScans,
        bucket: &str,
        settings: &BucketSettings,
    ) -> NextScan {
        let day = self.day_micros();
        let now = self.clock.wall_micros();
        let last = known.scans.get(bucket).filter(|last| {
            last.basis == scan_basis(&*self.store, settings)
                && last.missing_parts.is_empty()
                // A scan in the future means that the clock was set back.
                && (last.rescan_micros..=now + day / SKEW_DIVISOR).contains(&last.started_micros)
        });
        let rules = active_rules(settings).map(|text| read_rules(text, settings, self.day));
        let (micros, reason) = match (rules, last) {
            (None, _) => (None, "the rules are paused during an import and at a read-only site"),
            (Some(Err(_)), _) => (None, "this release cannot read the rules"),
            (Some(Ok(_)), None) => (None, "no scan has finished since the bucket last changed"),
            (Some(Ok(rules)), Some(last)) => {
                let (micros, reason) = last.next(day, &rules, settings, known.usage.get(bucket));
                (Some(micros).filter(|micros| *micros > now), reason)
            }
        };
        let last_scan_micros = last.map(|last| last.started_micros);
        NextScan { bucket: bucket.to_owned(), last_scan_micros, micros, reason: reason.to_owned() }
    }

    /// Keeps a scan for [`Self::store_noted`].
    pub(super) fn note(&self, bucket: &str, scan: FinishedScan) {
        let part = scan.part.as_ref().map_or(0, |part| part.number);
        self.noted.lock().insert((bucket.to_owned(), part), scan);
    }

    /// Stores the noted scans, and drops those that are too old to matter. After a failure, the
    /// next call tries again, and until then their buckets are scanned in every round.
    pub(super) async fn store_noted(&self) {
        let new = self.noted.lock().clone();
        if new.is_empty() {
            return;
        }
        let kept = (SKIPPED_DAYS_MAX + 1) * self.day_micros();
        let now = self.clock.wall_micros();
        let add = |all: &mut BTreeMap<String, LastScan>| {
            for ((bucket, _), scan) in &new {
                all.entry(bucket.clone()).or_default().add(scan);
            }
            all.retain(|_, last| now.abs_diff(last.started_micros.max(last.rescan_micros)) < kept);
        };
        match self.stored.change(&add).await {
            Ok(_) => self.noted.lock().retain(|name, scan| new.get(name) != Some(&*scan)),
            Err(error) => tracing::debug!(%error, "cannot store the results of lifecycle scans"),
        }
    }

    fn day_micros(&self) -> u64 {
        u64::try_from(self.day.as_micros()).unwrap_or(u64::MAX).max(1)
    }
}

impl LastScan {
    fn add(&mut self, scan: &FinishedScan) {
        let whole = scan.part.as_ref().map(|part| &part.whole);
        if whole != Some(&self.shared_job) || self.basis != scan.basis {
            *self = Self {
                basis: scan.basis.clone(),
                started_micros: scan.started_micros,
                earliest_due_micros: u64::MAX,
                shared_job: whole.cloned().unwrap_or_default(),
                missing_parts: (1..=scan.part.as_ref().map_or(0, |part| part.count)).collect(),
                rescan_micros: self.rescan_micros,
            };
        }
        self.earliest_due_micros = self.earliest_due_micros.min(scan.earliest_due_micros);
        if let Some(part) = &scan.part {
            self.missing_parts.remove(&part.number);
        }
    }

    /// The time of the next scan, and the reason for it.
    fn next(
        &self,
        day: u64,
        rules: &Schedule,
        settings: &BucketSettings,
        report: Option<&BucketReport>,
    ) -> (u64, &'static str) {
        let today = self.started_micros / day * day;
        let tomorrow = today + day;
        let is_versioned = settings.versioning() != Versioning::Unversioned;
        if settings.is_paused() || settings.replica_writers().next().is_some() {
            return (tomorrow, "the bucket accepts replicas, which may be old");
        }
        if is_versioned && rules.may_delete_at_any_age(report.map(|it| &it.usage)) {
            return (tomorrow, "a rule deletes versions or delete markers at any age");
        }
        // A write that the scan missed may have got its time shortly before the scan began.
        let written =
            rules.earliest_due_after(self.started_micros.saturating_sub(day), is_versioned);
        let times = [
            (self.earliest_due_micros, "a stored version may be due"),
            (written, "a version written since the last scan may be due"),
            (today + SKIPPED_DAYS_MAX * day, "every bucket is scanned once in 30 days"),
        ];
        let (micros, reason) = times.into_iter().min().expect("there are three times");
        (micros.max(tomorrow), reason)
    }
}
