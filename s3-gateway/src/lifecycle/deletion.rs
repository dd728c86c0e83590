//! The bucket jobs that delete expired versions and abort expired uploads. They also start the
//! [transitions](super::transition) that are due.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, future::join_all};
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{DeleteKey, KeyVersion, ListObjects, UploadInfo},
    events::{EventNote, ObjectChange},
    meta::ObjectMeta,
    settings::{AuthorizationHook, BucketSettings, Versioning},
};
use holdfast_jobs::{JobError, JobRun, JobWork, VersionPages, WorkerRunner};
use holdfast_macros::dyn_async;
use holdfast_services::events::Notifier;
use holdfast_types::limits::PAGE_KEYS_MAX;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::{
    abandoned,
    audit::{self, event_origin},
    parts::{self, ScanPart},
    planner::{DueDeletion, ExpiryPlanner},
    rule::VersionFacts,
    scans::{FinishedScan, LifecycleScans, active_rules, read_rules, scan_basis},
    schedule::{EarliestDue, Schedule},
    transition::{
        self, DamagedTiers, MOVED, TransitionContext, TransitionPass, TransitionPlanner, UNMOVED,
    },
};
use crate::{
    activity::Activity,
    hub_bucket::HubBuckets,
    inventory::UploadPages,
    view::{BucketView, ViewedDeletion},
};

/// The job argument with the time at which the rules are evaluated. That time has passed the clock
/// check in [`super::calendar`].
pub(super) const DUE_AT: &str = "due_at_micros";

/// The job argument that identifies the job's round and the version of the bucket's settings. A job
/// that an operator has started has none.
pub(super) const ROUND: &str = "round";

/// The argument of a job that leaves the objects alone, because none can be due.
pub(super) const UPLOADS_ONLY: &str = "uploads_only";

/// The job argument with the [`scan_basis`] at the start of the scan, which parts inherit.
const BASIS: &str = "basis";

/// The counters of a job.
pub(super) const FAILED: &str = "failed";
const DELETED: &str = "deleted";
const ABORTED: &str = "aborted_uploads";

/// The number of keys whose deletions share their messages to the drives. A full page has a batch
/// for each of eight runtimes.
pub(super) const BATCH_KEYS: usize = 128;

/// The most batches that all jobs of a node delete at once.
pub(super) const BATCHES_MAX: usize = 16;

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

#[derive(Clone)]
pub(super) struct ExpiryWork {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) activity: Arc<Activity>,
    /// `None` for the job that only aborts idle uploads.
    pub(super) notifier: Option<Arc<Notifier>>,
    pub(super) transitions: Option<TransitionContext>,
    /// Their views decide which objects must stay.
    pub(super) hub_buckets: Option<Arc<HubBuckets>>,
    pub(super) day: Duration,
    pub(super) kind: ExpiryKind,
    pub(super) scans: Arc<LifecycleScans>,
    pub(super) workers: Arc<WorkerRunner>,
    /// The number of nodes in the cluster.
    pub(super) nodes: Arc<dyn Fn() -> usize + Send + Sync>,
    /// Has [`BATCHES_MAX`] permits.
    pub(super) batches: Arc<Semaphore>,
}

#[dyn_async]
impl JobWork for ExpiryWork {
    fn default_pace(&self) -> u8 {
        50
    }

    async fn run_bucket(&self, run: &mut JobRun, bucket: &str) -> Result<(), JobError> {
        let now = run.job.argument(DUE_AT).parse().unwrap_or(0);
        let damaged = match (&self.transitions, self.kind) {
            (Some(context), ExpiryKind::Rules) => context.find_damaged().await?,
            _ => DamagedTiers::default(),
        };
        let pass = ExpiryPass { work: self.clone(), now, damaged };
        let outcome = match self.kind {
            ExpiryKind::Rules => pass.bucket(bucket, run).await,
            ExpiryKind::IdleUploads(expiry) => pass.idle_uploads(bucket, expiry, run).await,
        };
        let job = self.kind.name();
        let [objects, uploads, failed] = [DELETED, ABORTED, FAILED].map(|it| run.job.count(it));
        if objects + uploads > 0 {
            tracing::info!(bucket, objects, uploads, "{job} deleted expired items");
        }
        if let Some(why) = run.job.progress.findings.first().filter(|_| failed > 0) {
            tracing::warn!(bucket, failed, "{job} could not delete some expired items: {why}");
        }
        transition::log(bucket, &run.job);
        Ok(outcome?)
    }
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
#[derive(Clone)]
struct ExpiryPass {
    work: ExpiryWork,
    now: u64,
    damaged: DamagedTiers,
}

/// A bucket with its rules.
struct RuledBucket {
    name: String,
    schedule: Schedule,
    /// Refuses writes once the rules have changed.
    store: Arc<dyn ObjectStore>,
    is_versioned: bool,
}

/// A key, the number of its deletions that succeeded, and the error that stopped the rest.
type KeyOutcome = (Bytes, u64, Option<StoreError>);

impl ExpiryPass {
    async fn bucket(&self, name: &str, run: &mut JobRun) -> Result<(), StoreError> {
        let ExpiryWork { store, notifier, scans, day, .. } = &self.work;
        let settings = store.newest_settings(name).await?;
        let basis = run.job.arguments.entry(BASIS.to_owned());
        let basis = basis.or_insert_with(|| scan_basis(&**store, &settings)).clone();
        let Some(text) = active_rules(&settings) else { return Ok(()) };
        let mut schedule = read_rules(text, &settings, *day)?;
        let transitions = self.work.transitions.as_ref().filter(|_| schedule.has_transitions());
        let lacks_tiers = match transitions {
            Some(context) => context.drop_unusable(&mut schedule, &settings, run).await,
            None => false,
        };
        let hook = RulesUnchangedHook {
            text: text.to_owned(),
            is_paused: settings.is_paused(),
            notifier: notifier.clone(),
        };
        let bucket = Arc::new(RuledBucket {
            name: name.to_owned(),
            schedule,
            store: store.under(Arc::new(hook)),
            is_versioned: settings.versioning() != Versioning::Unversioned,
        });
        let part = ScanPart::of(&run.job);
        let transitions = transitions.map(|context| TransitionPass::new(context, name, text));
        let earliest = match run.job.argument(UPLOADS_ONLY) {
            "" => self.objects(&bucket, part.as_ref(), transitions, run).await?,
            _ => None,
        };
        // The listing has ignored the transitions to tiers that may be there tomorrow.
        let earliest = earliest.map(|micros| if lacks_tiers { 0 } else { micros });
        let has_failed = run.job.count(FAILED) + run.job.count(UNMOVED) > 0;
        if let Some(mut earliest_due_micros) = earliest.filter(|_| !has_failed) {
            if let Some(part) = &part
                && store.bucket_sets(name).await?.epoch != part.epoch
            {
                // Keys may have moved to a set whose part had passed them.
                earliest_due_micros = 0;
            }
            let is_part = part.is_some();
            let part = part.clone();
            let scan = FinishedScan { basis, started_micros: self.now, earliest_due_micros, part };
            scans.note(name, scan);
            if is_part || run.job.argument(ROUND).is_empty() {
                scans.store_noted().await;
            }
        }
        if part.is_none() {
            for prefix in bucket.schedule.prefixes_of_uploads() {
                self.uploads(&bucket.store, (name, prefix), &bucket.schedule, run).await?;
            }
        }
        Ok(())
    }

    /// Deletes and moves the due versions. Returns a time before which no version that it has seen
    /// can be due, or `None` if it has handed the rest of the bucket to parts. A version that stays
    /// although it is due, for whatever reason, makes that a time in the past.
    async fn objects(
        &self,
        bucket: &Arc<RuledBucket>,
        part: Option<&ScanPart>,
        mut transitions: Option<TransitionPass<'_>>,
        run: &mut JobRun,
    ) -> Result<Option<u64>, StoreError> {
        let RuledBucket { name, schedule, store, is_versioned } = &**bucket;
        let mut earliest = EarliestDue::new(parts::earliest_due_so_far(&run.job));
        let mut may_share = part.is_none();
        let mut listed = 0;
        for prefix in schedule.prefixes_of_objects(*is_versioned) {
            let list = ListObjects {
                bucket: name.clone(),
                prefix: Bytes::copy_from_slice(prefix.as_bytes()),
                limit: PAGE_KEYS_MAX,
                with_attributes: schedule.asks_for_tags(),
                ..ListObjects::default()
            };
            let mut pages = VersionPages::new(&**store, run, list).in_set(part.map(|it| it.set));
            let mut planner = ExpiryPlanner::new(schedule, self.now);
            let mut transition_planner = TransitionPlanner::new(schedule, self.now);
            while let Some(mut page) = pages.next(run).await? {
                let deleted = parts::as_deletions(run.job.count(DELETED), run.job.count(MOVED));
                if may_share && page.next.is_some() && parts::is_large(listed, deleted) {
                    may_share = false;
                    let nodes = parts::useful_nodes((self.work.nodes)(), listed, deleted);
                    if parts::share(&**store, run, nodes, earliest.micros).await? {
                        return Ok(None);
                    }
                }
                listed += page.versions.len() as u64;
                page.versions.retain(|it| part.is_none_or(|part| part.has(&it.object.key)));
                earliest.add(schedule, &page.versions);
                let moves = transitions.is_some().then(|| transition_planner.plan(&page.versions));
                let due = planner.plan(page.versions, page.next.is_none());
                self.delete_page(bucket, &due, run).await?;
                if let Some((pass, moves)) = transitions.as_mut().zip(moves) {
                    pass.move_page(&moves, run).await?;
                }
            }
        }
        Ok(Some(earliest.micros))
    }

    /// Carries out the deletions of a page, and counts them.
    async fn delete_page(
        &self,
        bucket: &Arc<RuledBucket>,
        due: &[DueDeletion],
        run: &mut JobRun,
    ) -> Result<(), StoreError> {
        let by_key: Vec<_> = due.chunk_by(|one, other| one.key == other.key).collect();
        let mut view = None;
        if let Some(hub_buckets) = &self.work.hub_buckets {
            let settings = self.work.store.known_settings(&bucket.name).await?;
            view = hub_buckets.view(&bucket.name, &settings);
        }
        let outcomes = match view {
            Some(view) => self.delete_viewed(bucket, &*view, by_key).await?,
            None => self.delete_keys(bucket, &by_key).await,
        };
        run.add(DELETED, outcomes.iter().map(|(_, deleted, _)| deleted).sum());
        for (key, _, error) in outcomes {
            error.map_or(Ok(()), |error| record_failure(run, &key, error))?;
        }
        Ok(())
    }

    /// As [`Self::delete_keys`], but leaves the current versions that the bucket's view needs.
    async fn delete_viewed(
        &self,
        bucket: &Arc<RuledBucket>,
        view: &dyn BucketView,
        by_key: Vec<&[DueDeletion]>,
    ) -> Result<Vec<KeyOutcome>, StoreError> {
        let (current, old): (Vec<_>, Vec<_>) =
            by_key.into_iter().partition(|due| due.iter().any(|it| it.version.is_none()));
        let key_of =
            |due: &&[DueDeletion]| DeleteKey { key: due[0].key.clone(), ..DeleteKey::default() };
        let keys: Vec<_> = current.iter().map(key_of).collect();
        let outcomes = Mutex::new(Vec::new());
        let delete = |free: Vec<usize>| {
            let free: Vec<_> = free.into_iter().map(|at| current[at]).collect();
            let outcomes = &outcomes;
            let deleting = async move {
                let done = self.delete_keys(bucket, &free).await;
                let is_known =
                    !done.iter().any(|it| matches!(it.2, Some(StoreError::Unknown { .. })));
                outcomes.lock().extend(done);
                Ok(is_known)
            };
            deleting.boxed()
        };
        let refusals = view
            .delete_unneeded(&ViewedDeletion { keys: &keys, headers: None, delete: &delete })
            .await?;
        let mut versions = old.concat();
        for (due, _) in current.iter().zip(refusals).filter(|it| it.1.is_some()) {
            versions.extend(due.iter().filter(|it| it.version.is_some()).cloned());
        }
        let by_key: Vec<_> = versions.chunk_by(|one, other| one.key == other.key).collect();
        let mut all = self.delete_keys(bucket, &by_key).await;
        all.append(&mut outcomes.lock());
        Ok(all)
    }

    /// Carries out the deletions of some keys in batches, each of which runs on the next runtime.
    async fn delete_keys(
        &self,
        bucket: &Arc<RuledBucket>,
        by_key: &[&[DueDeletion]],
    ) -> Vec<KeyOutcome> {
        let mut batches = Vec::new();
        for batch in by_key.chunks(BATCH_KEYS) {
            let batch = self.clone().delete_batch(bucket.clone(), batch.concat());
            batches.push(self.work.workers.runtimes.spread(batch));
        }
        let outcomes = join_all(batches).await.into_iter().flatten();
        outcomes
            .zip(by_key)
            .map(|((deleted, error), due)| (due[0].key.clone(), deleted, error))
            .collect()
    }

    /// Returns the result of [`Self::delete_all`] for each key.
    async fn delete_batch(
        self,
        bucket: Arc<RuledBucket>,
        due: Vec<DueDeletion>,
    ) -> Vec<(u64, Option<StoreError>)> {
        let _permit = self.work.batches.acquire().await;
        let RuledBucket { name, schedule, store, .. } = &*bucket;
        let mut deletions = Vec::new();
        for of_key in due.chunk_by(|one, other| one.key == other.key) {
            deletions.push(self.delete_all(&**store, name, schedule, of_key));
        }
        let mut outcomes = Vec::new();
        store.in_one_batch(Box::pin(async { outcomes = join_all(deletions).await })).await;
        outcomes
    }

    /// Carries out the deletions of one key in order. Skips locked versions. Returns the number of
    /// successful deletions, and the error that stopped the rest, if any.
    async fn delete_all(
        &self,
        store: &dyn ObjectStore,
        bucket: &str,
        schedule: &Schedule,
        deletions: &[DueDeletion],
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
        DueDeletion { key, version, anchor, rule }: &DueDeletion,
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
            let rule =
                schedule.removing_rule_among(&facts.collect::<Vec<_>>(), at, listed, self.now);
            rule.is_some() && !self.damaged.spares(versions, at)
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

pub(super) const fn event_name(creates_marker: bool) -> &'static str {
    match creates_marker {
        true => "s3:LifecycleExpiration:DeleteMarkerCreated",
        false => "s3:LifecycleExpiration:Delete",
    }
}

/// The authorization hook of a lifecycle job. It allows writes only while the bucket has the rules
/// that the job began with, and has not been paused or resumed. It also supplies the event notes
/// for those writes.
struct RulesUnchangedHook {
    text: String,
    is_paused: bool,
    notifier: Option<Arc<Notifier>>,
}

#[dyn_async]
impl AuthorizationHook for RulesUnchangedHook {
    async fn check(&self, _: &str, settings: &Arc<BucketSettings>) -> Result<(), StoreError> {
        if active_rules(settings) == Some(&self.text) && settings.is_paused() == self.is_paused {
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
        self.notifier.as_ref()?.note(settings, name, key, event_origin)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_engine_api::settings::VERSIONING;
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
            activity: Activity::new(clock.clone(), String::new()),
            scans: LifecycleScans::new(store.clone(), clock.clone(), day),
            workers: WorkerRunner::new(clock, Box::new(|| ())),
            nodes: Arc::new(|| 1),
            batches: Arc::new(Semaphore::new(BATCHES_MAX)),
            notifier: None,
            transitions: None,
            hub_buckets: None,
            day,
            kind: ExpiryKind::Rules,
        };
        let pass = ExpiryPass { work, now: 9_000_000, damaged: DamagedTiers::default() };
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
            let due = DueDeletion { key: key.into(), version, anchor, rule: String::new() };
            if is_restored {
                delete(newer).await;
            }
            assert_eq!(pass.delete(&*store, "bkt", &schedule, &due).await, Ok(!is_restored));
        }
    }
}
