//! The bucket jobs that delete expired versions and abort expired uploads.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{KeyVersion, ListObjects, UploadInfo},
    events::{EventNote, ObjectChange},
    meta::ObjectMeta,
    settings::{AuthorizationHook, BucketSettings, Versioning},
};
use holdfast_jobs::{JobError, JobRun, JobWork, VersionPages};
use holdfast_macros::dyn_async;
use holdfast_notify::event::EventOrigin;
use holdfast_services::events::Notifier;
use holdfast_types::limits::PAGE_KEYS_MAX;

use super::{
    abandoned, audit,
    planner::{DueDeletion, ExpiryPlanner},
    rule::VersionFacts,
    schedule::Schedule,
};
use crate::{activity::Activity, identity::rules::names, inventory::UploadPages};

/// The job argument with the time at which the rules are evaluated. That time has passed the clock
/// check in [`super::calendar`].
pub(super) const DUE_AT: &str = "due_at_micros";

/// The counters of a job.
pub(super) const FAILED: &str = "failed";
const DELETED: &str = "deleted";
const ABORTED: &str = "aborted_uploads";

/// The number of keys whose versions are deleted concurrently.
const AT_ONCE: usize = 64;

/// This many failures end a job, because their cause is then unlikely to be individual keys.
const FAILED_MAX: u64 = 100;

/// What a job does in its bucket.
#[derive(Clone, Copy)]
pub(super) enum ExpiryKind {
    /// Applies the bucket's lifecycle rules.
    Rules,
    /// Aborts the uploads that have been idle for this long.
    IdleUploads(Duration),
}

impl ExpiryKind {
    pub(super) const fn job_kind(self) -> &'static str {
        match self {
            Self::Rules => "lifecycle",
            Self::IdleUploads(_) => "upload-expiry",
        }
    }

    /// The name by which log lines and audit records refer to the job.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Rules => "lifecycle rules",
            Self::IdleUploads(_) => "the expiry of abandoned uploads",
        }
    }
}

pub(super) struct ExpiryWork {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) activity: Arc<Activity>,
    /// `None` for the job that only aborts idle uploads.
    pub(super) notifier: Option<Arc<Notifier>>,
    pub(super) day: Duration,
    pub(super) kind: ExpiryKind,
}

#[dyn_async]
impl JobWork for ExpiryWork {
    fn default_pace(&self) -> u8 {
        50
    }

    async fn run_bucket(&self, run: &mut JobRun, bucket: &str) -> Result<(), JobError> {
        let pass = ExpiryPass { work: self, now: run.job.argument(DUE_AT).parse().unwrap_or(0) };
        let outcome = match self.kind {
            ExpiryKind::Rules => pass.bucket(bucket, run).await,
            ExpiryKind::IdleUploads(expiry) => pass.idle_uploads(bucket, expiry, run).await,
        };
        let job = self.kind.name();
        let [objects, uploads, failed] = [DELETED, ABORTED, FAILED].map(|it| run.job.count(it));
        if objects + uploads > 0 {
            tracing::info!(bucket, objects, uploads, "{job} deleted expired items");
        }
        if let Some(why) = run.job.progress.findings.first() {
            tracing::warn!(bucket, failed, "{job} could not delete some expired items: {why}");
        }
        Ok(outcome?)
    }
}

/// A bucket's lifecycle rules; `None` if it has none, is being imported, or is read-only at this
/// site.
pub(super) fn active_rules(settings: &BucketSettings) -> Option<&str> {
    settings.get(names::LIFECYCLE).filter(|_| !settings.is_paused())
}

/// Records that a key could not be deleted, unless the cause is a concurrent write, changed rules
/// or a deleted bucket. Returns the error if it must end the job.
fn record_failure(run: &mut JobRun, key: &[u8], error: StoreError) -> Result<(), StoreError> {
    match error {
        // A client is writing the key.
        StoreError::ConditionalConflict => return Ok(()),
        StoreError::AccessDenied { .. } | StoreError::NoSuchBucket { .. } => return Err(error),
        _ => {}
    }
    run.report(FAILED, format!("{:?}: {error}", String::from_utf8_lossy(key)));
    if run.job.count(FAILED) < FAILED_MAX { Ok(()) } else { Err(error) }
}

/// Deletes what was due at `now`.
struct ExpiryPass<'a> {
    work: &'a ExpiryWork,
    now: u64,
}

impl ExpiryPass<'_> {
    async fn bucket(&self, bucket: &str, run: &mut JobRun) -> Result<(), StoreError> {
        let settings = self.work.store.known_settings(bucket).await?;
        let Some(text) = active_rules(&settings) else { return Ok(()) };
        let read = Schedule::read(text, self.work.day);
        let schedule = read.map_err(|error| {
            let message = format!("cannot read the rules: {}", error.message().unwrap_or_default());
            StoreError::Internal { message }
        })?;
        let store = self
            .work
            .store
            .under(Arc::new(RulesUnchangedHook(text.to_owned(), self.work.notifier.clone())));
        let is_versioned = settings.versioning() != Versioning::Unversioned;
        for prefix in schedule.prefixes_of_objects(is_versioned) {
            self.objects(&store, (bucket, prefix), &schedule, run).await?;
        }
        for prefix in schedule.prefixes_of_uploads() {
            self.uploads(&store, (bucket, prefix), &schedule, run).await?;
        }
        Ok(())
    }

    async fn objects(
        &self,
        store: &Arc<dyn ObjectStore>,
        (bucket, prefix): (&str, &str),
        schedule: &Schedule,
        run: &mut JobRun,
    ) -> Result<(), StoreError> {
        let list = ListObjects {
            bucket: bucket.to_owned(),
            prefix: Bytes::copy_from_slice(prefix.as_bytes()),
            limit: PAGE_KEYS_MAX,
            with_attributes: schedule.asks_for_tags(),
            ..ListObjects::default()
        };
        let mut pages = VersionPages::new(&**store, run, list);
        let mut planner = ExpiryPlanner::new(schedule, self.now);
        while let Some(page) = pages.next(run).await? {
            let due = planner.plan(page.versions, page.next.is_none());
            let by_key: Vec<_> = due.chunk_by(|one, other| one.key == other.key).collect();
            for some in by_key.chunks(AT_ONCE) {
                let deleting =
                    some.iter().map(|due| self.delete_all(&**store, bucket, schedule, due));
                let outcomes = join_all(deleting).await;
                for (due, (deleted, error)) in some.iter().zip(outcomes) {
                    run.add(DELETED, deleted);
                    error.map_or(Ok(()), |error| record_failure(run, &due[0].key, error))?;
                }
            }
        }
        Ok(())
    }

    /// Carries out the deletions of one key in order. Skips locked versions. Returns the number of
    /// successful deletions, and the error that stopped the rest, if any.
    async fn delete_all(
        &self,
        store: &dyn ObjectStore,
        bucket: &str,
        schedule: &Schedule,
        deletions: &[DueDeletion<'_>],
    ) -> (u64, Option<StoreError>) {
        let mut deleted = 0;
        for due in deletions {
            match self.delete(store, bucket, schedule, due).await {
                Ok(is_gone) => deleted += u64::from(is_gone),
                Err(StoreError::ObjectLocked { .. }) => {}
                Err(error) => return (deleted, Some(error)),
            }
        }
        (deleted, None)
    }

    /// Deletes a version, and returns whether it was deleted. The write evaluates the rules again,
    /// and keeps a version that is no longer due, for example because it has become current.
    async fn delete(
        &self,
        store: &dyn ObjectStore,
        bucket: &str,
        schedule: &Schedule,
        DueDeletion { key, version, anchor, rule }: &DueDeletion<'_>,
    ) -> Result<bool, StoreError> {
        let (anchor, listed) = anchor.unzip();
        let is_expired = |meta: &ObjectMeta| {
            schedule.expiring_rule(&VersionFacts::of(key, meta), self.now).is_some()
        };
        let is_removable = |versions: &[KeyVersion], at: usize| {
            let facts = versions.iter().map(|version| VersionFacts {
                is_marker: version.is_delete_marker,
                ..VersionFacts::of(key, &version.meta)
            });
            schedule.removing_rule_among(&facts.collect::<Vec<_>>(), at, listed, self.now).is_some()
        };
        let deleted = match *version {
            Some(version) => {
                store.expire_version(bucket, key, version, anchor, &is_removable).await?
            }
            None => store.expire_object(bucket, key, &is_expired).await?,
        };
        if let Some(deleted) = &deleted {
            self.work
                .activity
                .report(|| audit::deletion(bucket, key, version.is_some(), deleted, by_rule(rule)));
            if let Some(notifier) = &self.work.notifier {
                let name = event_name(deleted.delete_marker && version.is_none());
                notifier.announce_deletion(name, bucket, key, deleted, event_origin);
            }
        }
        Ok(deleted.is_some())
    }

    async fn uploads(
        &self,
        store: &Arc<dyn ObjectStore>,
        (bucket, prefix): (&str, &str),
        schedule: &Schedule,
        run: &mut JobRun,
    ) -> Result<(), StoreError> {
        let mut pages = UploadPages::new(&**store, bucket, prefix);
        while let Some(uploads) = pages.next().await? {
            for upload in &uploads {
                let end = schedule.end_of_upload(&upload.key, upload.created_micros);
                if let Some((_, rule)) = end.filter(|(moment, _)| self.now >= *moment) {
                    self.abort(&**store, bucket, upload, by_rule(rule), run).await?;
                }
            }
        }
        Ok(())
    }

    async fn idle_uploads(
        &self,
        bucket: &str,
        expiry: Duration,
        run: &mut JobRun,
    ) -> Result<(), StoreError> {
        let since = abandoned::idle_since(self.now, expiry);
        let mut pages = UploadPages::new(&*self.work.store, bucket, "");
        while let Some(uploads) = pages.next().await? {
            for upload in &uploads {
                match abandoned::idle_bytes(&*self.work.store, bucket, upload, since).await {
                    Ok(Some(_)) => {
                        let why = self.work.kind.name().to_owned();
                        self.abort(&*self.work.store, bucket, upload, why, run).await?;
                    }
                    Ok(None) => {}
                    Err(error) => record_failure(run, &upload.key, error)?,
                }
            }
        }
        Ok(())
    }

    async fn abort(
        &self,
        store: &dyn ObjectStore,
        bucket: &str,
        upload: &UploadInfo,
        why: String,
        run: &mut JobRun,
    ) -> Result<(), StoreError> {
        match store.abort_upload(bucket, &upload.key, upload.upload).await {
            Ok(()) => {
                run.add(ABORTED, 1);
                self.work.activity.report(|| audit::abort(bucket, &upload.key, why));
            }
            Err(StoreError::NoSuchUpload) => {}
            Err(error) => record_failure(run, &upload.key, error)?,
        }
        Ok(())
    }
}

fn by_rule(id: &str) -> String {
    format!("lifecycle rule {id:?}")
}

const fn event_name(creates_marker: bool) -> &'static str {
    match creates_marker {
        true => "s3:LifecycleExpiration:DeleteMarkerCreated",
        false => "s3:LifecycleExpiration:Delete",
    }
}

fn event_origin() -> EventOrigin {
    EventOrigin { principal: audit::LIFECYCLE.to_owned(), ..EventOrigin::default() }
}

/// The authorization hook of a lifecycle job. It allows writes only while the bucket's active rules
/// still equal the text in the first field. It also supplies the event notes for those writes.
struct RulesUnchangedHook(String, Option<Arc<Notifier>>);

#[dyn_async]
impl AuthorizationHook for RulesUnchangedHook {
    async fn check(&self, _: &str, settings: &Arc<BucketSettings>) -> Result<(), StoreError> {
        if active_rules(settings) == Some(&self.0) {
            return Ok(());
        }
        let message = "the rules have changed; the next scan uses the new ones".to_owned();
        Err(StoreError::AccessDenied { message })
    }

    async fn check_source(&self, _: &str, _: &[u8], _: &ObjectMeta) -> Result<(), StoreError> {
        Ok(())
    }

    fn event_note(
        &self,
        _: &str,
        settings: &Arc<BucketSettings>,
        key: &[u8],
        change: ObjectChange,
    ) -> Option<EventNote> {
        let name = event_name(change == ObjectChange::MarkerCreated);
        self.1.as_ref()?.note(settings, name, key, event_origin)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_engine_api::{api::DeleteKey, settings::VERSIONING};
    use holdfast_memory_cluster::memory_store;
    use holdfast_types::{
        ClusterLevel,
        seam::{Clock, ManualClock},
    };

    use super::{super::schedule::Neighbours, *};

    /// A version that became current after the listing is kept. The test creates two delete markers
    /// as versions. The older one is due, and is deleted only if the newer one still exists.
    #[tokio::test]
    async fn a_restored_version_is_not_deleted() {
        let clock: Arc<dyn Clock> = Arc::new(ManualClock::at(1_000_000));
        let store = memory_store(clock.clone(), ClusterLevel::NEWEST);
        let versioning = [(VERSIONING.to_owned(), "Enabled".to_owned())];
        store.create_bucket_with("bkt", "", versioning.into()).await.expect("a bucket");
        let day = Duration::from_secs(1);
        let rules = "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status>\
            <NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>\
            </NoncurrentVersionExpiration></Rule></LifecycleConfiguration>";
        let schedule = Schedule::read(rules, day).expect("rules");
        let work = ExpiryWork {
            store: store.clone(),
            activity: Activity::new(clock, String::new()),
            notifier: None,
            day,
            kind: ExpiryKind::Rules,
        };
        let pass = ExpiryPass { work: &work, now: 9_000_000 };
        let cases =
            [("a", false, false), ("b", true, false), ("c", false, true), ("d", true, true)];
        for (key, is_restored, is_anchored) in cases {
            let delete = async |version| {
                let key = DeleteKey { key: key.into(), version, ..DeleteKey::default() };
                store.delete_object("bkt", key).await.expect("a deletion").version
            };
            let version = delete(None).await;
            let newer = delete(None).await;
            let listed = Neighbours { successor_micros: 1_000_000, is_oldest: true };
            let anchor = newer.filter(|_| is_anchored).map(|newer| (newer, listed));
            let due = DueDeletion { key: key.into(), version, anchor, rule: "" };
            if is_restored {
                delete(newer).await;
            }
            assert_eq!(pass.delete(&*store, "bkt", &schedule, &due).await, Ok(!is_restored));
        }
    }
}
