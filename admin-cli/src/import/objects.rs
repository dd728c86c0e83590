//! One pass over the objects of a bucket. It keeps no state: both sides are listed and compared.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
};

use futures::{SinkExt, StreamExt, TryStreamExt, channel::mpsc, stream};
use holdfast_types::view::ImportedVersion;
use tokio::sync::Semaphore;

use super::{
    compare::{KeyStep, steps},
    destination::{DestinationBucket, PlacedVersion},
    details::{SourceEncryption, difference, listing_agrees},
    listing::{KeyOnBothSides, MergedListing, stored_versions},
    prerequisites::ImportPrerequisites,
    report::{FindingSubject, ImportReport, PassMode},
    source::{PageMarker, SourceBucket, SourceVersion},
    transfer::{BodyTransfer, TransferOutcome},
};
use crate::client::pool::{CallError, ServerRole};

/// Keys that the listing is ahead of the copies, so that these never wait for a page.
const KEYS_AHEAD: usize = 1_000;

/// After this many versions in a row have run out of retries, a server is taken to be down.
const FAILURES_IN_A_ROW_MAX: u32 = 8;

/// The storage classes whose objects are on the source's own drives.
const LOCAL_CLASSES: [&str; 3] = ["", "STANDARD", "REDUCED_REDUNDANCY"];

/// The storage classes of AWS whose objects cannot be read until they are restored.
const ARCHIVE_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];

/// How thoroughly a version that is stored is compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CompareDepth {
    /// By what the source's listing shows.
    Listing,
    /// Also by its metadata, tags and lock, with a request of its own if the listing lacks them.
    Details,
    /// Also by its bytes.
    Content,
}

/// The choices of the command line.
#[derive(Clone, Copy)]
pub(super) struct PassOptions<'a> {
    pub(super) prefix: &'a str,
    pub(super) workers: usize,
    pub(super) depth: CompareDepth,
    pub(super) prerequisites: &'a ImportPrerequisites,
}

pub(super) struct ObjectPass<'a> {
    source: &'a SourceBucket<'a>,
    destination: DestinationBucket<'a>,
    options: PassOptions<'a>,
    report: &'a ImportReport,
    streams: Semaphore,
    failures_in_a_row: Cell<u32>,
    /// The KMS keys that were reported as missing.
    missing_keys: RefCell<BTreeSet<String>>,
}

impl<'a> ObjectPass<'a> {
    pub(super) fn new(
        source: &'a SourceBucket<'a>,
        destination: DestinationBucket<'a>,
        options: PassOptions<'a>,
        report: &'a ImportReport,
    ) -> Self {
        Self {
            source,
            destination,
            options,
            report,
            streams: Semaphore::new(options.workers),
            failures_in_a_row: Cell::new(0),
            missing_keys: RefCell::default(),
        }
    }

    /// Handles every key that either side lists.
    pub(super) async fn listed_keys(&self) -> Result<(), CallError> {
        let (mut sender, keys) = mpsc::channel(KEYS_AHEAD);
        let listing = async move {
            let mut merged =
                MergedListing::new(self.source, &self.destination, self.options.prefix);
            while let Some(key) = merged.next_key().await? {
                sender.feed(key).await.expect("the receiver lives as long as the listing");
            }
            Ok::<(), CallError>(())
        };
        let working =
            keys.map(Ok).try_for_each_concurrent(self.options.workers, |key| async move {
                self.key(&key, None).await
            });
        futures::try_join!(listing, working).map(drop)
    }

    /// Handles the current versions of keys that the source may hide from its listings.
    pub(super) async fn named_keys(&self, keys: &[&str]) -> Result<(), CallError> {
        let keys = keys.iter().filter(|key| key.starts_with(self.options.prefix));
        let keys = stream::iter(keys).map(Ok);
        keys.try_for_each_concurrent(self.options.workers, |key| self.named_key(key)).await
    }

    async fn named_key(&self, key: &str) -> Result<(), CallError> {
        let Some(version) = self.source.current(key).await? else { return Ok(()) };
        let id = version.id.to_string();
        let stored = stored_versions(&self.destination, key).await?.into_iter();
        let (stored, older): (Vec<_>, Vec<_>) = stored.partition(|it| it.version == id);
        let floor = older.iter().filter_map(|it| Some(it.order_micros? + 1)).max();
        let versions = KeyOnBothSides { key: key.to_owned(), source: vec![version], stored };
        self.key(&versions, Some(floor.unwrap_or(0))).await
    }

    /// Fails only if the whole pass has to stop. `unlisted_floor` is set for a version that was not
    /// found by the listing, and ranks it above the others of its key.
    async fn key(
        &self,
        versions: &KeyOnBothSides,
        unlisted_floor: Option<u64>,
    ) -> Result<(), CallError> {
        let bucket = self.source.name;
        for step in steps(&versions.source, &versions.stored, unlisted_floor.unwrap_or(0)) {
            let (listed, id) = match &step {
                KeyStep::Check(version, stored) => (Some(*version), stored.version.clone()),
                KeyStep::Copy { placed, .. } => {
                    (Some(placed.version), placed.version.id.to_string())
                }
                KeyStep::Remove(stored) => (None, stored.version.clone()),
            };
            let subject = FindingSubject { bucket, key: &versions.key, version: &id };
            let outcome = match step {
                KeyStep::Check(version, stored) => self.check(subject, version, stored).await,
                KeyStep::Copy { placed, replaces, why } => {
                    self.copy(subject, placed, &replaces, why).await
                }
                KeyStep::Remove(stored) => self.remove(subject, stored).await,
            };
            self.record(subject, outcome).await?;
            if let Some(version) = listed.filter(|_| unlisted_floor.is_none()) {
                self.report.count(bucket, |counts| {
                    counts.versions += u64::from(!version.is_delete_marker);
                    counts.delete_markers += u64::from(version.is_delete_marker);
                    counts.bytes += version.size;
                });
            }
        }
        Ok(())
    }

    async fn record(
        &self,
        subject: FindingSubject<'_>,
        outcome: Result<(), CallError>,
    ) -> Result<(), CallError> {
        let is_transient = outcome.as_ref().is_err_and(CallError::is_transient);
        let failures = if is_transient { self.failures_in_a_row.get() + 1 } else { 0 };
        self.failures_in_a_row.set(failures);
        let Err(error) = outcome else { return Ok(()) };
        if failures >= FAILURES_IN_A_ROW_MAX {
            // Objects that the source has lost must not keep a pass from those behind them.
            if !error.is_from(ServerRole::Source) {
                return Err(error);
            }
            self.source.page(subject.key, PageMarker::default()).await?;
            self.failures_in_a_row.set(0);
        }
        if !matches!(error.status_from(ServerRole::Source), Some(404 | 405 | 412)) {
            self.report.problem(subject, &error.to_string());
        } else if self.report.difference(subject, "changed at the source after it was listed") {
            self.report.warn(subject, "changed at the source during the pass; run it again");
        }
        Ok(())
    }

    async fn check(
        &self,
        subject: FindingSubject<'_>,
        version: &SourceVersion,
        stored: &ImportedVersion,
    ) -> Result<(), CallError> {
        let depth = self.options.depth;
        let is_unchanged = match &version.listed {
            _ if version.is_delete_marker => true,
            _ if depth == CompareDepth::Content => false,
            Some(listed) => listing_agrees(&listed.details, &stored.details),
            None => depth == CompareDepth::Listing && !version.has_whole_seconds,
        };
        if is_unchanged {
            return Ok(());
        }
        if depth == CompareDepth::Content {
            let whole = 0..version.size;
            let (original, copy) = futures::try_join!(
                self.source.digest(version, &whole),
                self.destination.digest(stored)
            )?;
            if original != copy {
                let order_micros = stored.order_micros.unwrap_or_default();
                let placed = PlacedVersion { version, order_micros };
                return self.copy(subject, placed, &[stored], "different content").await;
            }
        }
        let found = self.source.details(version).await?;
        if let Some(why) = difference(&found.details, &stored.details) {
            if self.report.difference(subject, &why) {
                self.destination.revise(stored, &found.details).await?;
            }
            self.report.count(subject.bucket, |counts| counts.updated += 1);
        }
        Ok(())
    }

    async fn copy(
        &self,
        subject: FindingSubject<'_>,
        placed: PlacedVersion<'_>,
        replaces: &[&ImportedVersion],
        why: &str,
    ) -> Result<(), CallError> {
        let version = placed.version;
        if version.listed.as_ref().is_some_and(|it| it.encryption == SourceEncryption::Customer) {
            let message = "encrypted with SSE-C, so only a client with its key can copy it";
            return Err(CallError::Invalid(message.to_owned()));
        }
        replaces.iter().try_for_each(|stored| check_is_replica(stored))?;
        if self.report.mode == PassMode::Plan {
            self.warn_of_plan(subject, version);
        }
        if self.lacks_key(subject, version) && self.report.mode == PassMode::Run {
            return Ok(());
        }
        if self.report.difference(subject, why) {
            for stored in replaces {
                let gives_way = version.id.is_null()
                    && stored.order_micros < Some(placed.order_micros)
                    && stored.details.legal_hold != Some(true);
                if !gives_way {
                    self.destination.remove(stored).await?;
                }
            }
            self.store(subject, placed).await?;
        }
        self.report.count(subject.bucket, |counts| {
            counts.copied += 1;
            counts.copied_bytes += version.size;
        });
        Ok(())
    }

    async fn store(
        &self,
        subject: FindingSubject<'_>,
        placed: PlacedVersion<'_>,
    ) -> Result<(), CallError> {
        if placed.version.is_delete_marker {
            return self.destination.put_marker(placed).await;
        }
        let transfer = BodyTransfer {
            source: self.source,
            destination: self.destination,
            placed,
            streams: &self.streams,
            kms_key: self.options.prerequisites.kms_key.as_deref(),
        };
        if transfer.run().await? == TransferOutcome::EtagMismatch {
            let message = "the source's ETag does not match its content, which may be corrupt; \
                           it was copied as two reads returned it";
            self.report.warn(subject, message);
        }
        Ok(())
    }

    /// A listing alone never removes anything, because listings can lack what the source has.
    async fn remove(
        &self,
        subject: FindingSubject<'_>,
        stored: &ImportedVersion,
    ) -> Result<(), CallError> {
        check_is_replica(stored)?;
        let id = stored.version.parse().map_err(|error| CallError::Invalid(format!("{error}")))?;
        if self.source.still_has(&stored.key, id).await? {
            self.report
                .warn(subject, "kept, because the source has it although it does not list it");
            return Ok(());
        }
        if self.report.difference(subject, "the source does not have it") {
            self.destination.remove(stored).await?;
        }
        self.report.count(subject.bucket, |counts| counts.removed += 1);
        Ok(())
    }

    /// Whether a version needs a KMS key that the destination lacks. Each is reported once.
    fn lacks_key(&self, subject: FindingSubject<'_>, version: &SourceVersion) -> bool {
        let encryption = version.listed.as_ref().map(|listed| &listed.encryption);
        let Some(SourceEncryption::Kms(key)) = encryption else { return false };
        let Some(need) = self.options.prerequisites.missing_key(key) else { return false };
        if self.missing_keys.borrow_mut().insert(key.clone()) {
            self.report.problem(subject, &need);
        }
        true
    }

    /// Names what an operator should know before a version is copied.
    fn warn_of_plan(&self, subject: FindingSubject<'_>, version: &SourceVersion) {
        let warn = |message: &str| self.report.warn(subject, message);
        if !version.keeps_its_id() {
            warn("its version ID is not a UUID, so it gets a new one");
        }
        let class = version.storage_class.as_str();
        if ARCHIVE_CLASSES.contains(&class) {
            warn(&format!("in the storage class {class}; restore it at the source first"));
        } else if !LOCAL_CLASSES.contains(&class) {
            warn(&format!(
                "in the tier or storage class {class}; it is read from there and stored here"
            ));
        }
        let Some(listed) = &version.listed else { return };
        if listed.details.retention.as_ref().is_some_and(|(mode, _)| mode == "COMPLIANCE") {
            warn(
                "has a compliance retention, so even a trial copy cannot be deleted until it ends",
            );
        }
        let is_encrypted = listed.encryption != SourceEncryption::None;
        if is_encrypted && self.options.prerequisites.lacks_root_key() {
            warn("is encrypted, but Holdfast has no root key to protect it; set HOLDFAST_KMS_KEY");
        }
    }
}

/// An import never destroys what a client has written.
fn check_is_replica(stored: &ImportedVersion) -> Result<(), CallError> {
    let message = "a client wrote this version to the destination, so the import leaves it alone";
    stored.order_micros.map(drop).ok_or_else(|| CallError::Invalid(message.to_owned()))
}
