//! The walk over all buckets with lifecycle rules.
//!
//! ```text
//! every quarter of a day: its turn? --> list what the rules name --due--> delete, if the object is still due
//! ```
//! A node walks soon after its start, too, so that a machine that is on for some hours a day comes to it.
//!
//! The nodes share the buckets. Which node has a bucket's turn changes from walk to walk, so that a node that is away delays what is due
//! by a quarter of a day. Two that walk over one bucket at a time do no harm.
//!
//! If an expiry for abandoned uploads is set, a second walk of the same kind aborts them in every
//! bucket.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use holdfast_engine::{
    ObjectStore, StoreError,
    api::{KeyVersion, ListObjects, UploadInfo},
    events::{EventNote, ObjectChange},
    meta::ObjectMeta,
    settings::{BucketSettings, Terms, Versioning},
};
use holdfast_macros::dyn_async;
use holdfast_notify::event::EventOrigin;
use holdfast_types::seam::Clock;
use tokio::task::JoinHandle;

use super::{
    abandoned, audit, calendar,
    planner::{DueDeletion, ExpiryPlanner},
    rule::VersionFacts,
    schedule::Schedule,
};
use crate::{
    activity::Activity,
    events::Notifier,
    identity::rules::names,
    inventory::{self, UploadPages, VersionPages},
};

/// Walks a day. The first after midnight finds nearly everything.
const WALKS_A_DAY: u32 = 4;

/// Whether a walk is due is looked at this often, for clocks are set.
const LOOK_MAX: Duration = Duration::from_secs(60);

/// However short the expiry of uploads is, walks are at least this far apart.
const PERIOD_MIN: Duration = Duration::from_secs(1);

/// Keys whose versions are deleted at a time.
const AT_ONCE: usize = 64;

/// So many keys of a bucket that cannot be deleted end the walk over it: then it is not for the keys.
const FAILED_MAX: usize = 100;

/// Which buckets are this node's.
#[derive(Clone)]
pub struct Turns {
    here: String,
    others: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
}

impl Turns {
    /// Those of node `here` beside `others`, by names that all nodes have for each other.
    #[must_use]
    pub fn new(here: &str, others: &[String]) -> Self {
        let others = others.to_vec();
        Self::following(here, Arc::new(move || others.clone()))
    }

    /// Like [`Self::new`], for a cluster that gains and loses nodes while this one runs.
    #[must_use]
    pub fn following(here: &str, others: Arc<dyn Fn() -> Vec<String> + Send + Sync>) -> Self {
        Self { here: here.to_owned(), others }
    }

    fn is_mine(&self, bucket: &str, walk: u64) -> bool {
        let others = (self.others)();
        let before = others.iter().filter(|other| **other < self.here).count();
        let sum: u64 = bucket.bytes().map(u64::from).sum();
        (sum + walk) % (others.len() as u64 + 1) == before as u64
    }
}

/// Deletes what is due by the rules of buckets, as long as the store is there. Must be called within a tokio runtime.
pub fn keep(
    store: &Arc<dyn ObjectStore>,
    clock: Arc<dyn Clock>,
    activity: Arc<Activity>,
    day: Duration,
    turns: Turns,
    notifier: &Arc<Notifier>,
) {
    let notifier = Arc::downgrade(notifier);
    tokio::spawn(run(Arc::downgrade(store), clock, activity, notifier, day, turns, WalkJob::Rules));
}

/// Aborts uploads that have received no part for `expiry`, as long as the store exists. Must be
/// called within a tokio runtime.
pub fn expire_uploads(
    store: &Arc<dyn ObjectStore>,
    clock: Arc<dyn Clock>,
    activity: Arc<Activity>,
    day: Duration,
    turns: Turns,
    expiry: Duration,
) {
    let job = WalkJob::IdleUploads(expiry);
    tokio::spawn(run(Arc::downgrade(store), clock, activity, Weak::new(), day, turns, job));
}

/// The work of a walk in each bucket.
#[derive(Clone, Copy)]
enum WalkJob {
    /// Applies the bucket's lifecycle rules.
    Rules,
    /// Aborts the uploads that have been idle for this long.
    IdleUploads(Duration),
}

impl WalkJob {
    /// The time between two walks.
    fn period(self, day: Duration) -> Duration {
        match self {
            Self::Rules => day / WALKS_A_DAY,
            Self::IdleUploads(expiry) => (expiry.min(day) / WALKS_A_DAY).max(PERIOD_MIN),
        }
    }

    /// The subject of the walk's log lines.
    const fn name(self) -> &'static str {
        match self {
            Self::Rules => "lifecycle rules",
            Self::IdleUploads(_) => "the expiry of abandoned uploads",
        }
    }
}

async fn run(
    store: Weak<dyn ObjectStore>,
    clock: Arc<dyn Clock>,
    activity: Arc<Activity>,
    notifier: Weak<Notifier>,
    day: Duration,
    turns: Turns,
    job: WalkJob,
) {
    let day_micros = u64::try_from(day.as_micros()).unwrap_or(u64::MAX);
    let period = job.period(day);
    let period_micros = u64::try_from(period.as_micros()).unwrap_or(u64::MAX);
    let mut looked = None;
    // The last walk whose delay was logged.
    let mut warned = None;
    // The walk that comes next, and the time that it goes by.
    let mut next: Option<(u64, u64)> = None;
    let mut walking: Option<JoinHandle<Result<(), StoreError>>> = None;
    loop {
        tokio::time::sleep(LOOK_MAX.min(day / 100).min(period / 4)).await;
        let Some(store) = store.upgrade() else { return };
        if let Some(ended) = walking.take_if(|walking| walking.is_finished())
            && let Ok(Err(error)) = ended.await
        {
            tracing::warn!("the lifecycle scan failed: {error}; retrying in a minute");
            looked = None;
        }
        let walk = clock.wall_micros() / period_micros;
        if looked != Some(walk) {
            // Also while a long walk is under way: the calendar is about clocks, not about work.
            match calendar::is_open(&store, &*clock, day_micros).await {
                Ok(open) => (looked, next) = (Some(walk), open.map(|now| (walk, now))),
                Err(error) if warned.replace(walk) != Some(walk) => {
                    tracing::warn!("lifecycle expiration is delayed: {error}; will retry");
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot check the lifecycle schedule; will retry");
                }
            }
        }
        if let Some((walk, now)) = next.take_if(|_| walking.is_none()) {
            let activity = activity.clone();
            let turns = turns.clone();
            let notifier = notifier.upgrade();
            let clock = clock.clone();
            let new = Walking { store, clock, activity, notifier, day, turns, job, walk, now };
            walking = Some(tokio::spawn(async move { new.all().await }));
        }
    }
}

/// What a walk did in a bucket.
#[derive(Debug, Default)]
struct Done {
    objects: usize,
    uploads: usize,
    /// Keys that could not be deleted.
    failed: usize,
    /// Why the first of them could not.
    why: String,
}

impl Done {
    /// Takes note of a failure.
    ///
    /// # Errors
    /// When there are so many that it is not for the keys.
    fn fail(&mut self, key: &[u8], error: StoreError) -> Result<(), StoreError> {
        match error {
            // Somebody writes it.
            StoreError::ConditionalConflict => return Ok(()),
            StoreError::AccessDenied { .. } | StoreError::NoSuchBucket { .. } => return Err(error),
            _ => {}
        }
        if self.failed == 0 {
            self.why = format!("{:?}: {error}", String::from_utf8_lossy(key));
        }
        self.failed += 1;
        if self.failed < FAILED_MAX { Ok(()) } else { Err(error) }
    }
}

/// One walk.
struct Walking {
    store: Arc<dyn ObjectStore>,
    clock: Arc<dyn Clock>,
    activity: Arc<Activity>,
    /// `None` in a walk that deletes no objects.
    notifier: Option<Arc<Notifier>>,
    day: Duration,
    turns: Turns,
    job: WalkJob,
    walk: u64,
    /// When it began. What comes to be due later is for the next one, whatever becomes of the clock.
    now: u64,
}

impl Walking {
    async fn all(&self) -> Result<(), StoreError> {
        let mut outcome = Ok(());
        for bucket in inventory::bucket_names(&*self.store).await? {
            if self.turns.is_mine(&bucket, self.walk) {
                outcome = outcome.and(self.tell(&bucket).await);
            }
        }
        outcome
    }

    /// Walks over a bucket, and tells operators what came of it.
    ///
    /// # Errors
    /// When a full store ended the walk. The space is needed, so the walk is retried soon.
    async fn tell(&self, bucket: &str) -> Result<(), StoreError> {
        let mut done = Done::default();
        let ended = match self.job {
            WalkJob::Rules => self.bucket(bucket, &mut done).await,
            WalkJob::IdleUploads(expiry) => self.idle_uploads(bucket, expiry, &mut done).await,
        };
        let job = self.job.name();
        let Done { objects, uploads, failed, why } = done;
        if objects + uploads > 0 {
            tracing::info!(bucket, objects, uploads, "{job} deleted expired items");
        }
        if failed > 0 {
            tracing::warn!(bucket, failed, "{job} could not delete some expired items: {why}");
        }
        match ended {
            Ok(()) | Err(StoreError::NoSuchBucket { .. }) => {}
            Err(error @ StoreError::Full { .. }) => return Err(error),
            Err(error) => tracing::warn!(bucket, "cannot apply {job}: {error}"),
        }
        Ok(())
    }

    async fn bucket(&self, bucket: &str, done: &mut Done) -> Result<(), StoreError> {
        let settings = self.store.known_settings(bucket).await?;
        let text = settings.get(names::LIFECYCLE).filter(|_| !settings.is_importing());
        let Some(text) = text else { return Ok(()) };
        let read = Schedule::read(text, self.day);
        let schedule = read.map_err(|error| {
            let message = format!("cannot read the rules: {}", error.message().unwrap_or_default());
            StoreError::Internal { message }
        })?;
        let store = self.store.under(Arc::new(Unchanged(text.to_owned(), self.notifier.clone())));
        let is_versioned = settings.versioning() != Versioning::Unversioned;
        for prefix in schedule.prefixes_of_objects(is_versioned) {
            self.objects(&store, (bucket, prefix), &schedule, done).await?;
        }
        for prefix in schedule.prefixes_of_uploads() {
            self.uploads(&store, (bucket, prefix), &schedule, done).await?;
        }
        Ok(())
    }

    async fn objects(
        &self,
        store: &Arc<dyn ObjectStore>,
        (bucket, prefix): (&str, &str),
        schedule: &Schedule,
        done: &mut Done,
    ) -> Result<(), StoreError> {
        let list = ListObjects {
            bucket: bucket.to_owned(),
            prefix: Bytes::copy_from_slice(prefix.as_bytes()),
            with_attributes: schedule.asks_for_tags(),
            ..ListObjects::default()
        };
        let mut pages = VersionPages::new(&**store, &*self.clock, list);
        let mut planner = ExpiryPlanner::new(schedule, self.now);
        while let Some(page) = pages.next().await? {
            let due = planner.plan(page.versions, page.next.is_none());
            let by_key: Vec<_> = due.chunk_by(|one, other| one.key == other.key).collect();
            for some in by_key.chunks(AT_ONCE) {
                let deleting =
                    some.iter().map(|due| self.delete_all(&**store, bucket, schedule, due));
                let outcomes = join_all(deleting).await;
                for (due, (deleted, error)) in some.iter().zip(outcomes) {
                    done.objects += deleted;
                    error.map_or(Ok(()), |error| done.fail(&due[0].key, error))?;
                }
            }
        }
        Ok(())
    }

    /// Carries out the deletions of one key in order. Returns their number, and the error that
    /// stopped them.
    async fn delete_all(
        &self,
        store: &dyn ObjectStore,
        bucket: &str,
        schedule: &Schedule,
        deletions: &[DueDeletion<'_>],
    ) -> (usize, Option<StoreError>) {
        let mut deleted = 0;
        for due in deletions {
            match self.delete(store, bucket, schedule, due).await {
                Ok(is_gone) => deleted += usize::from(is_gone),
                Err(StoreError::ObjectLocked { .. }) => {}
                Err(error) => return (deleted, Some(error)),
            }
        }
        (deleted, None)
    }

    /// Deletes a version if it is still due under the write. One that was restored since the
    /// listing is current by then, and stays.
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
            self.activity
                .report(|| audit::deletion(bucket, key, version.is_some(), deleted, by_rule(rule)));
            if let Some(notifier) = &self.notifier {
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
        done: &mut Done,
    ) -> Result<(), StoreError> {
        let mut pages = UploadPages::new(&**store, bucket, prefix);
        while let Some(uploads) = pages.next().await? {
            for upload in &uploads {
                let end = schedule.end_of_upload(&upload.key, upload.created_micros);
                if let Some((_, rule)) = end.filter(|(moment, _)| self.now >= *moment) {
                    self.abort(&**store, bucket, upload, by_rule(rule), done).await?;
                }
            }
        }
        Ok(())
    }

    async fn idle_uploads(
        &self,
        bucket: &str,
        expiry: Duration,
        done: &mut Done,
    ) -> Result<(), StoreError> {
        let since = abandoned::idle_since(self.now, expiry);
        let mut pages = UploadPages::new(&*self.store, bucket, "");
        while let Some(uploads) = pages.next().await? {
            for upload in &uploads {
                match abandoned::idle_bytes(&*self.store, bucket, upload, since).await {
                    Ok(Some(_)) => {
                        let why = self.job.name().to_owned();
                        self.abort(&*self.store, bucket, upload, why, done).await?;
                    }
                    Ok(None) => {}
                    Err(error) => done.fail(&upload.key, error)?,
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
        done: &mut Done,
    ) -> Result<(), StoreError> {
        match store.abort_upload(bucket, &upload.key, upload.upload).await {
            Ok(()) => {
                done.uploads += 1;
                self.activity.report(|| audit::abort(bucket, &upload.key, why));
            }
            Err(StoreError::NoSuchUpload) => {}
            Err(error) => done.fail(&upload.key, error)?,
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

/// A bucket's rules are still these.
struct Unchanged(String, Option<Arc<Notifier>>);

#[dyn_async]
impl Terms for Unchanged {
    async fn check(&self, _: &str, settings: &Arc<BucketSettings>) -> Result<(), StoreError> {
        if settings.get(names::LIFECYCLE) == Some(&self.0) && !settings.is_importing() {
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
    use holdfast_engine::{api::DeleteKey, settings::VERSIONING, testing::memory_store};
    use holdfast_types::{ClusterLevel, seam::ManualClock};

    use super::{super::schedule::Neighbours, *};

    /// Goal: a version that became current after the listing stays. Method: two delete markers as
    /// versions; the older one's deletion is carried out with and without the newer one.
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
        let walking = Walking {
            store: store.clone(),
            activity: Activity::new(clock.clone(), String::new()),
            notifier: None,
            clock,
            day,
            turns: Turns::new("", &[]),
            job: WalkJob::Rules,
            walk: 0,
            now: 9_000_000,
        };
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
            assert_eq!(walking.delete(&*store, "bkt", &schedule, &due).await, Ok(!is_restored));
        }
    }

    /// Goal: each walk comes to each bucket, by another node each time. Method: the turns of three nodes.
    #[test]
    fn nodes_take_turns() {
        let names = ["c:9000", "a:9000", "b:9000"].map(str::to_owned);
        let turns = [0, 1, 2].map(|at| {
            let others: Vec<String> = names
                .iter()
                .enumerate()
                .filter(|(n, _)| *n != at)
                .map(|(_, n)| n.clone())
                .collect();
            Turns::new(&names[at], &others)
        });
        for bucket in ["tmp", "a", "z-9"] {
            let whose = |walk| turns.iter().position(|turns| turns.is_mine(bucket, walk));
            let mut seen = [100, 101, 102].map(|walk| whose(walk).expect("it is somebody's"));
            seen.sort_unstable();
            assert_eq!(seen, [0, 1, 2], "{bucket}");
            for walk in 0..9 {
                let mine = turns.iter().filter(|turns| turns.is_mine(bucket, walk)).count();
                assert_eq!(mine, 1, "one node at a time");
            }
        }
    }
}
