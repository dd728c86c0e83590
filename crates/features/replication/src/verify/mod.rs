//! Verifies and repairs replication destinations, and computes their recovery points.
//!
//! A *repair* is a job that compares a bucket with its destination, and queues a change for each
//! difference.
//!
//! | module | holds |
//! |---|---|
//! | this one | [`Verifier`], which starts the jobs and computes the recovery point |
//! | `verify_job` | the job that reports the differences that last |
//! | `repair_job` | the job that queues a change for each difference |
//! | `unmatched`, `fetch` | versions that one side has deleted or lost, and copying them back |
//! | `remote_version` | such a version as each kind of destination describes it |
//! | `body_hash` | the check of a fetched body |
//! | `removal` | the proof that such a version may be removed |
//! | `losses` | the end of a recovery point when the destination has lost a version |
//! | `confirm` | separating lasting differences from changes in flight |
//! | `content`, `headers` | the comparison of bodies, and of the headers of a copy |
//! | `identity` | destinations that have lost their objects |
//! | `spot_check` | destinations that were restored from a snapshot |
//! | `progress` | the versions that lifecycle rules may delete |
//! | [`waits`] | what waits for a destination and needs an operator |
//! | `ledger` | each destination's last repair, and when the next one is due |
//! | `delivered_repairs` | the repairs whose changes have arrived |
//! | `inspect` | the comparison of keys, with the requests for what listings do not show |
//! | `listing` | both listings, merged by key |
//! | `pair` | a bucket and its copy |
//! | `compare` | the comparison of one key's listed versions |
//! | `scope` | the versions that a destination should have |
//! | `arguments` | what is stored with a job |

mod arguments;
mod body_hash;
mod compare;
mod confirm;
mod content;
mod delivered_repairs;
mod fetch;
#[cfg(debug_assertions)]
#[doc(hidden)]
pub mod fuzzing;
mod headers;
pub(crate) mod identity;
mod inspect;
pub(crate) mod ledger;
mod listing;
mod losses;
mod pair;
mod progress;
mod remote_version;
mod removal;
mod repair_job;
mod scope;
pub(crate) mod spot_check;
mod unmatched;
mod verify_job;
pub mod waits;

use std::{sync::Arc, time::Duration};

use holdfast_engine::ChangeFeed;
use holdfast_engine_api::{
    StoreError,
    documents::JsonDocument,
    replication::{UNDATED_MICROS, VersionChange},
};
use holdfast_jobs::{Jobs, Worker, WorkerError, WorkerScope};
use holdfast_macros::dyn_async;
use holdfast_services::destinations::{DestinationKind, DestinationRegistry, RemoteDestination};
use holdfast_types::view::{JobProgress, JobState, JobView};

pub(crate) use self::verify_job::SiteCheck;
pub use self::{arguments::Unmatched, identity::IDENTITY_CHECK_EVERY, pair::REPAIR};
use self::{
    arguments::{AUTOMATIC, CONTENT, DESTINATION, UNMATCHED},
    delivered_repairs::DeliveredRepairs,
    ledger::{ArrivedMark, RepairLedger, RepairRecord, RepairStep},
    pair::ComparisonContext,
    repair_job::RepairWork,
    verify_job::VerifyWork,
    waits::HeldExamples,
};
use crate::send::Replicator;

/// The kind of the jobs that report differences.
pub const VERIFY: &str = "verify";

/// The pause between checks for due repairs, and what each destination adds to it.
const CHECK_EVERY: Duration = Duration::from_secs(2);
const CHECK_PER_DESTINATION: Duration = Duration::from_millis(20);

/// A repair's record may be written before its destination is stored, so a record without a
/// destination is kept this long.
const ORPHAN_MICROS_MAX: u64 = 3_600_000_000;

/// How far a destination is known to be complete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecoveryPoint {
    /// Every write that was acknowledged before this time (in Unix microseconds) has arrived,
    /// possibly in a later state. The exception is a write that cannot be sent, and for which an
    /// operator has run `adminctl replicate unblock`.
    At(u64),
    /// The recovery point is unknown. The text says why.
    Unknown(String),
}

impl RecoveryPoint {
    /// The time, if it is known.
    #[must_use]
    pub const fn micros(&self) -> Option<u64> {
        if let Self::At(micros) = self { Some(*micros) } else { None }
    }
}

/// Compares destinations with their source. Its methods take a destination's ID.
pub struct Verifier {
    jobs: Arc<Jobs>,
    context: Arc<ComparisonContext>,
    identities: identity::KnownIdentities,
    delivered_repairs: DeliveredRepairs,
    site_check: Arc<dyn SiteCheck>,
    held: HeldExamples,
}

impl Verifier {
    /// Lets this node run verify and repair jobs. `day` is the length of a day in lifecycle rules.
    #[must_use]
    pub(crate) fn new(
        jobs: Arc<Jobs>,
        feed: Arc<ChangeFeed>,
        registry: Arc<DestinationRegistry>,
        replicator: Arc<Replicator>,
        day: Duration,
        site_check: Arc<dyn SiteCheck>,
    ) -> Arc<Self> {
        let store = jobs.store.clone();
        let clock = jobs.clock.clone();
        let ledger = JsonDocument::new(ledger::DOCUMENT, store.clone(), clock.clone());
        let context =
            Arc::new(ComparisonContext { store, clock, feed, registry, replicator, day, ledger });
        let verify =
            Arc::new(VerifyWork { context: context.clone(), site_check: site_check.clone() });
        let repair = RepairWork { context: context.clone() };
        jobs.register(VERIFY, verify);
        jobs.register(REPAIR, Arc::new(repair));
        let identities = identity::KnownIdentities::new(&jobs);
        let delivered_repairs = DeliveredRepairs::default();
        let held = HeldExamples::new(&jobs);
        let verifier =
            Arc::new(Self { jobs, context, identities, delivered_repairs, site_check, held });
        verifier.context.feed.set_progress(Arc::<Self>::downgrade(&verifier));
        verifier
    }

    /// From now on, starts the repairs and spot checks that are due. Needs a tokio runtime.
    pub(crate) fn keep_repairing(self: &Arc<Self>) {
        self.jobs.workers.start_after_pause(RepairScheduler(self.clone()));
        spot_check::start(self);
    }

    /// The present recovery point (INV-REPAIR-1). It costs a short scan of every set.
    #[dyn_async]
    pub async fn recovery_point(&self, id: &str) -> RecoveryPoint {
        let point = self.read_recovery_point(id).await;
        point.unwrap_or_else(|error| RecoveryPoint::Unknown(error.to_string()))
    }

    /// Starts a job that reports the differences. With `content`, it compares all bytes.
    ///
    /// # Errors
    /// When the destination does not exist, or the job cannot be stored.
    #[dyn_async]
    pub async fn verify(&self, id: &str, content: bool) -> Result<JobView, StoreError> {
        let destination = self.context.destination(id).await?;
        self.jobs.start(self.draft(VERIFY, &destination, content)).await
    }

    /// Starts a repair from the beginning. The recovery point is unknown until it has ended and
    /// its changes have arrived. It removes nothing.
    ///
    /// # Errors
    /// As [`Self::verify`].
    #[dyn_async]
    pub async fn resync(&self, id: &str) -> Result<JobView, StoreError> {
        self.repair(id, false, Unmatched::Report).await
    }

    /// As [`Self::resync`], for a destination that has missed writes but has lost nothing.
    pub(crate) async fn catch_up(&self, id: &str) -> Result<JobView, StoreError> {
        self.start_repair(id, false, &[(UNMATCHED, Unmatched::Report.name())], false).await
    }

    /// As [`Self::resync`], but `unmatched` decides about the versions that only one side has, and
    /// can remove them. With `content`, it compares all bytes.
    ///
    /// # Errors
    /// As [`Self::verify`].
    #[dyn_async]
    pub async fn repair(
        &self,
        id: &str,
        content: bool,
        unmatched: Unmatched,
    ) -> Result<JobView, StoreError> {
        self.start_repair(id, content, &[(UNMATCHED, unmatched.name())], true).await
    }

    /// As [`Self::repair`] with [`Unmatched::Remove`], but also removes the versions that the
    /// `earlier` repair has listed. That repair left them in place because they may be from another
    /// source.
    ///
    /// # Errors
    /// As [`Self::verify`].
    #[dyn_async]
    pub async fn remove_confirmed(
        &self,
        earlier: &JobView,
        content: bool,
    ) -> Result<JobView, StoreError> {
        let confirmed = removal::confirmation_of(earlier);
        let arguments = [(UNMATCHED, Unmatched::Remove.name()), (removal::CONFIRMED, &confirmed)];
        self.start_repair(earlier.argument(DESTINATION), content, &arguments, true).await
    }

    async fn start_repair(
        &self,
        id: &str,
        content: bool,
        arguments: &[(&str, &str)],
        suspects_loss: bool,
    ) -> Result<JobView, StoreError> {
        let destination = self.context.destination(id).await?;
        let scope =
            self.context.scope_of(&destination).await?.map(|it| it.revision).unwrap_or_default();
        let mut job = self.draft(REPAIR, &destination, content);
        job.arguments.extend(arguments.iter().map(|&(name, value)| (name.into(), value.into())));
        job.arguments.insert(AUTOMATIC.into(), "false".into());
        let losses = self.context.feed.losses();
        let mut record = RepairRecord { scope, losses, job, ..RepairRecord::default() };
        loop {
            let ledger = self.context.ledger.read().await?;
            let old = ledger.repairs.get(id);
            record.arrived = arrived_since(old).filter(|_| !suspects_loss || old.is_none());
            if let Some(job) = Box::pin(self.replace_repair(id, old, &record)).await? {
                return Ok(job);
            }
        }
    }

    /// Records that a new site destination needs no first repair, as after a switch of roles.
    ///
    /// # Errors
    /// When the ledger cannot be written.
    #[dyn_async]
    pub(crate) async fn assume_equal(&self, id: &str) -> Result<(), StoreError> {
        let job = JobView { state: JobState::Done, ..self.jobs.draft(REPAIR, "", &[]) };
        let losses = self.context.feed.losses();
        let record =
            RepairRecord { losses, job, complete_micros: Some(0), ..RepairRecord::default() };
        let insert = |ledger: &mut RepairLedger| {
            ledger.repairs.entry(id.to_owned()).or_insert_with(|| record.clone());
        };
        Box::pin(self.context.ledger.change(&insert)).await.map(drop)
    }

    /// Makes the recovery point unknown until all changes up to now have arrived. Returns whether
    /// it was unknown already.
    ///
    /// # Errors
    /// When the feed cannot be read, or the ledger cannot be written.
    #[dyn_async]
    pub(crate) async fn suspend_recovery_point(&self, id: &str) -> Result<bool, StoreError> {
        let was_unknown = self.read_recovery_point(id).await?.micros().is_none();
        let now = self.context.clock.wall_micros();
        let postpone = |ledger: &mut RepairLedger| {
            if let Some(complete) =
                ledger.repairs.get_mut(id).and_then(|it| it.complete_micros.as_mut())
            {
                // The time must increase even if the clock is behind, so that `DeliveredRepairs`
                // notices the change.
                *complete = now.max(*complete + 1);
            }
        };
        Box::pin(self.context.ledger.change(&postpone)).await?;
        Ok(was_unknown)
    }

    /// Starts a repair from the position `progress`. The repair removes nothing. Unlike
    /// [`Self::resync`], this call does not make the recovery point unknown.
    ///
    /// # Errors
    /// As [`Self::verify`].
    #[dyn_async]
    pub(crate) async fn recheck(
        &self,
        id: &str,
        progress: JobProgress,
    ) -> Result<JobView, StoreError> {
        let destination = self.context.destination(id).await?;
        let mut job = JobView { progress, ..self.draft(REPAIR, &destination, false) };
        job.arguments.insert(AUTOMATIC.into(), "true".into());
        self.jobs.start(job).await
    }

    /// The running repair, or else the last one.
    ///
    /// # Errors
    /// When the cluster's documents cannot be read.
    #[dyn_async]
    pub async fn last_repair(&self, id: &str) -> Result<Option<JobView>, StoreError> {
        let ledger = self.context.ledger.read().await?;
        let Some(record) = ledger.repairs.get(id) else { return Ok(None) };
        Ok(Some(record.latest_job(&self.jobs.list().await?).clone()))
    }

    /// As [`Self::recovery_point`], but returns errors, so that the caller can keep an earlier
    /// point during an outage.
    ///
    /// # Errors
    /// When the destination does not exist, or a set or a document cannot be read.
    #[dyn_async]
    pub(crate) async fn read_recovery_point(&self, id: &str) -> Result<RecoveryPoint, StoreError> {
        let unknown = |why: &str| Ok(RecoveryPoint::Unknown(why.to_owned()));
        let destination = self.context.destination(id).await?;
        // Read the ledger before the scan of the feed and the scope after it: the repair must have
        // ended before the scan, and its scope must still apply afterwards.
        let ledger = self.context.ledger.read().await?;
        let is_left_out = |change: &VersionChange| destination.is_left_out(change);
        let delivered = match destination.waived.is_empty() {
            true => self.context.feed.delivered_before(id).await?,
            false => self.context.feed.delivered_before_except(id, Some(&is_left_out)).await?,
        };
        if delivered == UNDATED_MICROS {
            return unknown("changes from a time when the clock was ahead have not arrived yet");
        }
        let scope = self.context.scope_of(&destination).await?;
        if let Some(why) = scope.as_ref().and_then(|it| it.idle_reason) {
            return unknown(why);
        }
        let revision = scope.map(|it| it.revision).unwrap_or_default();
        let Some(record) = ledger.repairs.get(id).filter(|record| record.scope == revision) else {
            return unknown("the existing objects have not been compared yet");
        };
        if record.losses < self.context.feed.losses() {
            return unknown("an abandoned set may have had unsent changes");
        }
        let has_corrupt_copy = ledger.corrupt.contains(id);
        // Version 1 of the ledger is written in two steps, so a record with a corrupt copy can
        // still have `complete_micros`.
        match record.complete_micros.filter(|_| !has_corrupt_copy) {
            Some(complete) if self.delivered_repairs.observe(id, complete, delivered) => {
                Ok(RecoveryPoint::At(delivered))
            }
            Some(_) => unknown("the existing objects are being copied"),
            None if has_corrupt_copy && record.job.has_ended() => unknown(
                "a verification found corrupt or unreadable copies; run `adminctl replicate \
                 verify --content --repair`",
            ),
            None if record.is_undecided() => unknown(&format!(
                "one side has deleted or lost versions that the other still has; see `adminctl \
                 jobs show {}`, then run `adminctl replicate verify {} --repair --unmatched \
                 restore|remove|keep`",
                record.job.id, destination.bucket
            )),
            None if record.job.has_ended() => unknown(
                "a verification found missing or different versions; run `adminctl replicate \
                 verify --repair`",
            ),
            None => match record.latest_job(&self.jobs.list().await?).error.as_str() {
                "" => unknown("the existing objects are being compared"),
                error => unknown(&format!("the existing objects cannot be compared: {error}")),
            },
        }
    }

    fn draft(&self, kind: &str, destination: &RemoteDestination, content: bool) -> JobView {
        let url = destination.url();
        let content = content.to_string();
        let arguments = [
            (DESTINATION, destination.id.as_str()),
            ("url", &url),
            (CONTENT, &content),
            (ledger::REMOTE_BUCKET_ID, &destination.remote_bucket_id),
        ];
        self.jobs.draft(kind, &destination.bucket, &arguments)
    }

    /// Replaces the ledger's record `old` with `new`, cancels the old job and starts the new one.
    /// Returns `None` if the ledger's record is no longer `old`.
    async fn replace_repair(
        &self,
        id: &str,
        old: Option<&RepairRecord>,
        new: &RepairRecord,
    ) -> Result<Option<JobView>, StoreError> {
        let has_corrupt_copy = Box::pin(self.context.ledger.read()).await?.corrupt.contains(id);
        let new = &new.following(old, has_corrupt_copy);
        let replace = |ledger: &mut RepairLedger| {
            if ledger.repairs.get(id) == old {
                ledger.repairs.insert(id.to_owned(), new.clone());
            }
        };
        if self.context.ledger.change(&replace).await?.repairs.get(id) != Some(new) {
            return Ok(None);
        }
        if let Some(old) = old {
            self.jobs.cancel(&|job| job.id == old.job.id).await?;
        }
        self.jobs.start(new.job.clone()).await.map(Some)
    }

    /// Starts the repairs that are due, such as the first copy to a new destination.
    ///
    /// # Errors
    /// When the cluster's documents cannot be read or written.
    #[dyn_async]
    pub async fn start_due_repairs(&self) -> Result<(), StoreError> {
        let registry = &self.context.registry;
        let now = self.context.clock.wall_micros();
        registry.refresh().await?;
        let forget_removed = |ledger: &mut RepairLedger| {
            ledger.repairs.retain(|id, record| {
                registry.get(id).is_some() || now < record.job.updated_micros + ORPHAN_MICROS_MAX
            });
        };
        let ledger = self.context.ledger.change(&forget_removed).await?;
        let jobs = self.jobs.list().await?;
        let losses = self.context.feed.losses();
        for destination in registry.all() {
            let old = ledger.repairs.get(&destination.id);
            let scope = match self.context.scope_of(&destination).await {
                // A new destination is stored before its rule. A repair that started in between
                // would be cancelled by the next one, and take its count of versions with it.
                Ok(Some(scope)) if old.is_some() || scope.idle_reason.is_none() => scope.revision,
                // A site asks for its first repair itself, once all buckets send their changes.
                Ok(None) if old.is_some() => String::new(),
                _ => continue,
            };
            Box::pin(self.share_mirror_cluster(&destination)).await?;
            let mut job = self.draft(REPAIR, &destination, false);
            let mut complete_micros = old.and_then(|old| old.complete_micros);
            job.arguments.insert(AUTOMATIC.into(), "true".into());
            // A standby notices its primary's losses itself.
            if destination.kind != DestinationKind::Site
                && old.is_some_and(|old| old.precedes_loss_repair(losses))
            {
                job.arguments.insert(ledger::AFTER_LOSS.into(), "true".into());
            }
            let valid = old.filter(|old| old.losses >= losses);
            match valid.map_or(RepairStep::First, |old| old.next_step(&scope, &jobs, now)) {
                RepairStep::None => continue,
                RepairStep::First => complete_micros = None,
                RepairStep::Weekly => {}
                RepairStep::Continue(last) => job = self.jobs.continuation(job, last),
            }
            let new =
                RepairRecord { scope, losses, job, complete_micros, arrived: arrived_since(old) };
            self.replace_repair(&destination.id, old, &new).await?;
        }
        Ok(())
    }
}

/// The [`ArrivedMark`] that the next repair takes over from the record `old`. A new destination
/// gets an empty mark, because it has lost nothing.
fn arrived_since(old: Option<&RepairRecord>) -> Option<ArrivedMark> {
    old.map_or_else(|| Some(ArrivedMark::default()), |old| old.arrived.clone())
}

const REPAIR_WORKER: &str = "replication-repair";

struct RepairScheduler(Arc<Verifier>);

#[dyn_async]
impl Worker for RepairScheduler {
    fn name(&self) -> &'static str {
        REPAIR_WORKER
    }

    fn scope(&self) -> WorkerScope {
        WorkerScope::OneNode
    }

    fn pause(&self) -> Duration {
        CHECK_EVERY + CHECK_PER_DESTINATION * self.0.context.registry.all().len() as u32
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let verifier = &self.0;
        let destinations = verifier.context.registry.all();
        if destinations.is_empty() {
            return Ok(());
        }
        verifier.start_due_repairs().await?;
        let ledger = verifier.context.ledger.read().await?;
        for destination in destinations {
            // A failure is only logged, because the older mark stays true, and the recovery point
            // shows the cause.
            if let Err(error) = Box::pin(verifier.advance_mark(&destination, &ledger)).await {
                tracing::debug!(%error, "cannot store how far a destination is complete");
            }
        }
        Ok(())
    }
}
