//! Makes the stored versions of a key equal to the source's, or reports how they differ.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
};

use holdfast_remote::s3::{CallError, PageMarker, PagedLister as _, ServerRole};
use holdfast_types::view::ImportedVersion;
use tokio::sync::Semaphore;

use super::{
    compare::{KeyStep, steps},
    destination::{DestinationBucket, PlacedVersion},
    details::{SourceDetails, SourceEncryption, difference, listing_agrees},
    prerequisites::ImportPrerequisites,
    refusals::check_version,
    replacement::{check_replacement, is_overwritten},
    report::{FindingSubject, ImportReport, PassMode},
    rows::SourceVersion,
    source::SourceBucket,
    transfer::{BodyTransfer, TransferOutcome},
};

/// After this many versions in a row have run out of retries, a server is assumed to be down. The
/// exception is a source that still serves a listing.
const FAILURES_IN_A_ROW_MAX: u32 = 8;

/// The storage classes whose objects are on the source's own drives.
const LOCAL_CLASSES: [&str; 3] = ["", "STANDARD", "REDUCED_REDUNDANCY"];

/// The storage classes of AWS whose objects cannot be read until they are restored.
const ARCHIVE_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];

/// How thoroughly a version that is stored is compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CompareDepth {
    /// Compare only the attributes in the source's listing.
    Listing,
    /// Also compare metadata, tags and lock, with separate requests if the listing lacks them.
    Details,
    /// Also compare the bytes.
    Content,
}

/// The command-line options that control a pass over the keys of a bucket.
#[derive(Clone, Copy)]
pub(super) struct PassOptions<'a> {
    pub(super) prefix: &'a str,
    pub(super) workers: usize,
    pub(super) depth: CompareDepth,
    pub(super) allows_mass_delete: bool,
    pub(super) accepts_new_source: bool,
    pub(super) prerequisites: &'a ImportPrerequisites,
}

pub(super) struct ObjectPass<'a> {
    source: &'a SourceBucket<'a>,
    destination: DestinationBucket<'a>,
    options: PassOptions<'a>,
    report: &'a ImportReport,
    streams: Semaphore,
    failures_in_a_row: Cell<u32>,
    /// Whether `plan` has found that the source's access key can read a version.
    has_tried_details: Cell<bool>,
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
            has_tried_details: Cell::new(false),
            missing_keys: RefCell::default(),
        }
    }

    /// Copies and updates the versions of one key. Both lists are newest first. Returns the copies
    /// that the source does not have, and fails only if the whole pass has to stop.
    pub(super) async fn key(
        &self,
        key: &str,
        source: &[SourceVersion],
        stored: &[ImportedVersion],
    ) -> Result<Vec<ImportedVersion>, CallError> {
        let mut gone = Vec::new();
        if source.iter().any(|version| version.is_malformed) {
            let subject = FindingSubject { bucket: self.source.name, key, version: "" };
            let message = "the source lists it without a valid time or size; upload it there again";
            self.report.problem(subject, message);
            return Ok(gone);
        }
        for step in steps(source, stored) {
            let id = match &step {
                KeyStep::Check(_, stored) | KeyStep::Remove(stored) => stored.version.clone(),
                KeyStep::Copy { placed, .. } => placed.version.id.to_string(),
            };
            let subject = FindingSubject { bucket: self.source.name, key, version: &id };
            let outcome = match step {
                KeyStep::Check(version, stored) => self.check(subject, version, stored).await,
                KeyStep::Copy { placed, replaces, why } => {
                    self.copy(subject, placed, &replaces, why).await
                }
                KeyStep::Remove(stored) => {
                    check_is_replica(stored).map(|()| gone.push(stored.clone()))
                }
            };
            self.record(subject, outcome).await?;
        }
        Ok(gone)
    }

    /// Reports the failure of a request. Fails only if a server seems to be down.
    pub(super) async fn record(
        &self,
        subject: FindingSubject<'_>,
        outcome: Result<(), CallError>,
    ) -> Result<(), CallError> {
        let is_transient = outcome.as_ref().is_err_and(CallError::is_transient);
        let failures = if is_transient { self.failures_in_a_row.get() + 1 } else { 0 };
        self.failures_in_a_row.set(failures);
        let Err(error) = outcome else { return Ok(()) };
        if failures >= FAILURES_IN_A_ROW_MAX {
            // If the source still serves a listing, it is not down, and only these objects are
            // unreadable. The pass must then continue with the remaining objects.
            if !error.is_from(ServerRole::Source) {
                return Err(error);
            }
            self.source.list(subject.key, PageMarker::default()).await?;
            self.failures_in_a_row.set(0);
        }
        if !matches!(error.status_from(ServerRole::Source), Some(404 | 405 | 412)) {
            self.report.problem(subject, &error.to_string());
        } else if self.options.depth >= CompareDepth::Details {
            self.report.problem(subject, "changed at the source after it was listed");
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
            _ if depth == CompareDepth::Details && !self.source.server.shows_all_details => false,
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
                self.destination.digest(stored, whole.clone())
            )?;
            if original != copy {
                let order_micros = stored.order_micros.unwrap_or_default();
                let placed = PlacedVersion { version, order_micros };
                if self.report.mode == PassMode::Verify {
                    // This is called for its error, which says which side is corrupt.
                    Box::pin(check_replacement(&self.transfer(placed), stored, false)).await?;
                }
                return self.copy(subject, placed, &[stored], "different content").await;
            }
        }
        let wanted = self.source.details(version).await?.or_stored(&stored.details);
        if let Some(why) = difference(&wanted, &stored.details) {
            if self.report.mode == PassMode::Plan {
                check_version(version, &wanted)?;
            }
            if self.report.difference(subject, &why) {
                self.destination.revise(stored, &wanted).await?;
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
            Box::pin(self.plan_copy(subject, version)).await?;
        }
        let lacks_key = version.listed.as_ref().is_some_and(|it| self.lacks_key(subject, it));
        if lacks_key && self.report.mode == PassMode::Run {
            return Ok(());
        }
        if self.report.difference(subject, why) {
            self.store(subject, placed, replaces).await?;
        }
        self.report.count(subject.bucket, |counts| {
            counts.copied += 1;
            counts.copied_bytes += version.size;
        });
        Ok(())
    }

    fn transfer<'b>(&'b self, placed: PlacedVersion<'b>) -> BodyTransfer<'b> {
        BodyTransfer {
            source: self.source,
            destination: self.destination,
            placed,
            streams: &self.streams,
            kms_key: self.options.prerequisites.kms_key.as_deref(),
            requires_etag_match: false,
        }
    }

    async fn store(
        &self,
        subject: FindingSubject<'_>,
        placed: PlacedVersion<'_>,
        replaces: &[&ImportedVersion],
    ) -> Result<(), CallError> {
        let mut transfer = self.transfer(placed);
        for stored in replaces {
            let checking = check_replacement(&transfer, stored, self.options.accepts_new_source);
            let matches_etag = Box::pin(checking).await?;
            transfer.requires_etag_match |= matches_etag;
        }
        for stored in replaces.iter().filter(|stored| !is_overwritten(stored, placed)) {
            self.destination.remove(stored).await?;
        }
        if placed.version.is_delete_marker {
            return self.destination.put_marker(placed).await;
        }
        let message = match transfer.run().await? {
            TransferOutcome::Checked => return Ok(()),
            TransferOutcome::EtagMismatch => {
                "the source's ETag does not match its content, which may be corrupt; it was copied \
                 as two reads returned it"
            }
            TransferOutcome::OpaqueEtag => {
                "its ETag is not its MD5, as with MinIO's --no-compat; it was verified only with \
                 the checksums of its blocks and any parity"
            }
        };
        self.report.warn(subject, message);
        Ok(())
    }

    /// Whether a version needs a key that the destination lacks. Each key is reported once.
    fn lacks_key(&self, subject: FindingSubject<'_>, found: &SourceDetails) -> bool {
        let prerequisites = &self.options.prerequisites;
        let need = match &found.encryption {
            SourceEncryption::None | SourceEncryption::Customer => None,
            SourceEncryption::Kms(key) => prerequisites.missing_key(key),
            SourceEncryption::S3 => prerequisites.missing_root_key(),
        };
        let Some(need) = need else { return false };
        if self.missing_keys.borrow_mut().insert(need.clone()) {
            self.report.problem(subject, &need);
        }
        true
    }

    /// Fails if `run` could not copy a version, as far as that is known without reading the whole
    /// body.
    async fn plan_copy(
        &self,
        subject: FindingSubject<'_>,
        version: &SourceVersion,
    ) -> Result<(), CallError> {
        let trusts_listing = self.source.server.shows_all_details && self.has_tried_details.get();
        let found = match &version.listed {
            _ if version.is_delete_marker => SourceDetails::default(),
            Some(listed) if trusts_listing => listed.clone(),
            _ => {
                let found = self.source.details(version).await?;
                self.has_tried_details.set(true);
                found
            }
        };
        self.warn_of_plan(subject, version, &found);
        self.lacks_key(subject, &found);
        check_version(version, &found.details)?;
        if !LOCAL_CLASSES.contains(&version.storage_class.as_str()) {
            // The object may be archived, or its tier unreachable.
            self.source.digest(version, &(0..version.size.min(1))).await?;
        }
        Ok(())
    }

    /// Warns about anything that an operator should know before a version is copied.
    fn warn_of_plan(
        &self,
        subject: FindingSubject<'_>,
        version: &SourceVersion,
        found: &SourceDetails,
    ) {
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
        if found.has_unnamed_metadata {
            warn("its metadata with an empty name is left out");
        }
        if found.details.retention.as_ref().is_some_and(|(mode, _)| mode == "COMPLIANCE") {
            warn(
                "has a compliance retention, so even a trial copy cannot be deleted until it ends",
            );
        }
    }
}

/// Fails if a client wrote this version, because an import never destroys a client's data.
fn check_is_replica(stored: &ImportedVersion) -> Result<(), CallError> {
    let message = "a client wrote this version to the destination, so the import leaves it alone";
    stored.order_micros.map(drop).ok_or_else(|| CallError::Invalid(message.to_owned()))
}
