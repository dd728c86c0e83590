//! Removes the copies of versions that the source has deleted. Removals wait until the whole bucket
//! has been listed, because only then is it known whether they are a mass deletion.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_remote::s3::CallError;
use holdfast_types::view::ImportedVersion;

use super::{
    destination::DestinationBucket,
    identity::check_unchanged,
    lookup::find_versions,
    report::{FindingSubject, ImportReport, PassMode},
    source::SourceBucket,
};

/// The most removals that wait in memory. Reaching this number always counts as a mass deletion.
const WAITING_MAX: usize = 100_000;

pub(super) struct PendingRemovals<'a> {
    source: &'a SourceBucket<'a>,
    destination: DestinationBucket<'a>,
    report: &'a ImportReport,
    workers: usize,
    allows_mass_delete: bool,
    by_key: RefCell<BTreeMap<String, Vec<ImportedVersion>>>,
    /// The number of versions to remove, including those for which `by_key` had no space.
    count: Cell<usize>,
}

impl<'a> PendingRemovals<'a> {
    pub(super) fn new(
        source: &'a SourceBucket<'a>,
        destination: DestinationBucket<'a>,
        report: &'a ImportReport,
        workers: usize,
        allows_mass_delete: bool,
    ) -> Self {
        let by_key = RefCell::default();
        Self {
            source,
            destination,
            report,
            workers,
            allows_mass_delete,
            by_key,
            count: Cell::new(0),
        }
    }

    pub(super) fn has_key(&self, key: &str) -> bool {
        self.by_key.borrow().contains_key(key)
    }

    /// Queues the copies in `gone` for removal. The caller has found that the source lacks these
    /// versions of `key` (see `lookup`).
    pub(super) async fn add(&self, key: &str, gone: Vec<ImportedVersion>) -> Result<(), CallError> {
        if gone.is_empty() || self.has_key(key) {
            return Ok(());
        }
        for stored in &gone {
            if !self.report.difference(self.subject(stored), "the source does not have it") {
                self.report.count(self.source.name, |counts| counts.removed += 1);
            }
        }
        let before = self.count.replace(self.count.get() + gone.len());
        if before < WAITING_MAX {
            self.by_key.borrow_mut().insert(key.to_owned(), gone);
        }
        if self.allows_mass_delete && self.count.get() >= WAITING_MAX {
            Box::pin(self.remove_waiting()).await?;
        }
        Ok(())
    }

    /// Carries out the waiting removals at the end of a pass, unless they are a mass deletion that
    /// the command line does not allow. `stored` is the number of versions at the destination.
    pub(super) async fn apply(&self, stored: usize) -> Result<(), CallError> {
        let count = self.count.get();
        if self.allows_mass_delete || !is_mass_delete(count, stored) {
            return self.remove_waiting().await;
        }
        Err(CallError::Invalid(format!(
            "the source no longer has {count} of the {stored} copied versions, and none was \
             removed here. If they were deleted on purpose, pass --allow-mass-delete to `run`; to \
             keep them, use `finish --force`"
        )))
    }

    async fn remove_waiting(&self) -> Result<(), CallError> {
        let waiting = self.by_key.take();
        self.count.set(0);
        if waiting.is_empty() || self.report.mode != PassMode::Run {
            return Ok(());
        }
        check_unchanged(self.source, self.destination).await?;
        let keys = stream::iter(&waiting).map(Ok);
        keys.try_for_each_concurrent(self.workers, |(key, gone)| self.remove(key, gone)).await
    }

    /// Looks the key up again before removing its copies, because the source may have lacked them
    /// only temporarily.
    async fn remove(&self, key: &str, gone: &[ImportedVersion]) -> Result<(), CallError> {
        let found = find_versions(self.source, key, &[], gone).await?;
        for stored in gone {
            let subject = self.subject(stored);
            let id = stored.version.parse().ok();
            if found.iter().any(|version| Some(version.id) == id) {
                self.report.warn(subject, "kept, because the source has it again; repeat the pass");
                continue;
            }
            match self.destination.remove(stored).await {
                Ok(()) => self.report.count(subject.bucket, |counts| counts.removed += 1),
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => self.report.problem(subject, &error.to_string()),
            }
        }
        Ok(())
    }

    fn subject<'b>(&'b self, stored: &'b ImportedVersion) -> FindingSubject<'b> {
        FindingSubject { bucket: self.source.name, key: &stored.key, version: &stored.version }
    }
}

/// Whether so many removals need `--allow-mass-delete`. The fewer removals there are, the larger
/// their share of the `stored` versions must be, so that ordinary changes of a small bucket do not
/// count.
const fn is_mass_delete(removed: usize, stored: usize) -> bool {
    removed >= WAITING_MAX
        || (removed >= 10 && removed * 4 > stored)
        || (removed >= 3 && removed * 2 > stored)
        || (removed > 0 && removed >= stored)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mass_deletion_is_everything_or_more_than_a_quarter() {
        for (removed, stored) in [(1, 1), (3, 5), (10, 39), (51, 200), (100_000, 9_000_000)] {
            assert!(is_mass_delete(removed, stored), "{removed} of {stored}");
        }
        for (removed, stored) in [(0, 0), (2, 3), (50, 200), (99_999, 9_000_000)] {
            assert!(!is_mass_delete(removed, stored), "{removed} of {stored}");
        }
    }
}
