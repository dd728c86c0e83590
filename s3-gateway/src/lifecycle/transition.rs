//! The transitions of a lifecycle job: finding the versions that are due for a tier, and having
//! them moved. A tier that fails never keeps the job from its deletions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{KeyVersion, ListedVersion},
    meta::ObjectMeta,
    remote_body::VersionName,
    settings::BucketSettings,
};
use holdfast_jobs::JobRun;
use holdfast_services::{
    Services,
    events::Notifier,
    tiers::{TierService, TransitionOutcome},
};
use holdfast_types::{
    VersionId,
    seam::Clock,
    view::{JobView, TierPhase},
};
use parking_lot::Mutex;

use super::{
    audit::event_origin,
    configuration::LifecycleRules,
    rule::VersionFacts,
    schedule::{RuleTransition, Schedule, can_move},
};
use crate::{identity::rules::names, xml::document};

/// The counters of a job.
pub(super) const MOVED: &str = "moved";
pub(super) const UNMOVED: &str = "unmoved";
const MISSING_TIERS: &str = "missing_tiers";

const TRANSITIONS_AT_ONCE: usize = 16;

/// After this many transitions, a job stores its counters, rests, and looks at the rules again.
const BATCH_VERSIONS: usize = 64;

/// After this many failures in a row, a tier is left to the next job.
const FAILURES_MAX: usize = 100;

/// The tiers that the lifecycle rules in a bucket's settings name.
#[must_use]
pub fn tiers_in_rules(settings: &BTreeMap<String, String>) -> BTreeSet<String> {
    let text = settings.get(names::LIFECYCLE);
    let rules = text.and_then(|text| document::read::<LifecycleRules>(text.as_bytes()).ok());
    rules.map(|rules| rules.tiers()).unwrap_or_default()
}

/// What the lifecycle jobs of a node need for transitions.
#[derive(Clone)]
pub(super) struct TransitionContext {
    tiers: Arc<dyn TierService>,
    notifier: Arc<Notifier>,
    clock: Arc<dyn Clock>,
    store: Arc<dyn ObjectStore>,
    day: Duration,
}

impl TransitionContext {
    pub(super) fn new(services: &Services, day: Duration) -> Option<Self> {
        Some(Self {
            tiers: services.tiers().ok()?,
            notifier: services.notifier.clone(),
            clock: services.jobs.clock.clone(),
            store: services.store.clone(),
            day,
        })
    }

    pub(super) async fn find_damaged(&self) -> Result<DamagedTiers, StoreError> {
        let tiers = self.tiers.list().await?.into_iter().filter(|tier| !tier.lost.is_empty());
        Ok(DamagedTiers(tiers.map(|tier| tier.settings.name).collect()))
    }

    /// Drops the transitions to tiers that take no versions, and returns whether there were any.
    pub(super) async fn drop_unusable(
        &self,
        schedule: &mut Schedule,
        settings: &BucketSettings,
        run: &mut JobRun,
    ) -> bool {
        let tiers = match self.tiers.list().await {
            Ok(tiers) => tiers,
            Err(error) => {
                run.report(UNMOVED, format!("cannot read the list of tiers: {error}"));
                return !schedule.keep_tiers(&|_| false).is_empty();
            }
        };
        let has = |name: &str, phase| {
            tiers.iter().any(|tier| tier.settings.name == name && tier.phase == phase)
        };
        let dropped = schedule.keep_tiers(&|name| has(name, TierPhase::Open));
        // A standby has its primary's rules, and may do without their tiers.
        for name in dropped.iter().filter(|it| !has(it, TierPhase::Closed) && !settings.is_paused())
        {
            let advice = "add it with `adminctl tier add`, or change the rule";
            run.report(MISSING_TIERS, format!("tier {name} does not exist; {advice}"));
        }
        !dropped.is_empty()
    }
}

/// The tiers that have lost objects. They name only some, so all their objects are suspect.
#[derive(Clone, Default)]
pub(super) struct DamagedTiers(BTreeSet<String>);

impl DamagedTiers {
    /// Whether `versions[at]` may be the last readable one of its key (INV-VERSION-8).
    pub(super) fn spares(&self, versions: &[KeyVersion], at: usize) -> bool {
        let is_suspect = |version: &KeyVersion| {
            version.meta.remote.as_ref().is_some_and(|it| !it.is_local && self.0.contains(&it.tier))
        };
        at > 0 && !versions[at].is_delete_marker && versions[..at].iter().all(is_suspect)
    }
}

/// A version that was due for a tier when it was listed.
pub(super) struct DueTransition<'s> {
    key: Bytes,
    version: VersionId,
    modified_micros: u64,
    action: RuleTransition<'s>,
}

/// Finds the due transitions in one listing, without I/O.
pub(super) struct TransitionPlanner<'s> {
    schedule: &'s Schedule,
    now: u64,
    /// The last version seen: its key, its time, and the number of versions that are newer.
    last: Option<(Bytes, u64, usize)>,
}

impl<'s> TransitionPlanner<'s> {
    pub(super) const fn new(schedule: &'s Schedule, now: u64) -> Self {
        Self { schedule, now, last: None }
    }

    /// Takes the next page. Of several transitions, a version gets the one that was due first.
    pub(super) fn plan(&mut self, page: &[ListedVersion]) -> Vec<DueTransition<'s>> {
        let mut due = Vec::new();
        for version in page {
            let facts = VersionFacts::listed(version);
            let key = &version.object.key;
            let successor = self.last.take().filter(|(last, ..)| last == key);
            let newer = successor.as_ref().map_or(0, |(.., newer)| newer + 1);
            self.last = Some((key.clone(), facts.modified_micros, newer));
            if !can_move(version) {
                continue;
            }
            let applies = |it: &RuleTransition<'_>| {
                let has_position = match &it.rule.noncurrent_transition {
                    Some((age, _)) if it.is_for_noncurrent => newer > age.kept,
                    _ => newer == 0,
                };
                has_position && self.now >= it.due_micros && it.rule.selects(&facts)
            };
            let actions = self.schedule.transitions(&facts, successor.map(|it| it.1));
            due.extend(actions.filter(applies).min_by_key(|it| it.due_micros).map(|action| {
                DueTransition {
                    key: key.clone(),
                    version: version.object.version,
                    modified_micros: facts.modified_micros,
                    action,
                }
            }));
        }
        due
    }
}

/// Carries out the transitions of one job.
pub(super) struct TransitionPass<'a> {
    context: &'a TransitionContext,
    bucket: &'a str,
    /// The text of the rules that the job applies.
    rules: &'a str,
    /// No transition starts after this monotonic time. The job then finishes its deletions, so a
    /// backlog of transitions delays those by a day at most.
    end_micros: u64,
    /// For each tier, the failures since its last success.
    failures: BTreeMap<String, usize>,
}

impl<'a> TransitionPass<'a> {
    pub(super) fn new(context: &'a TransitionContext, bucket: &'a str, rules: &'a str) -> Self {
        let end_micros = context.clock.monotonic_micros() + context.day.as_micros() as u64;
        Self { context, bucket, rules, end_micros, failures: BTreeMap::new() }
    }

    /// Moves the due versions of a page, and counts them.
    pub(super) async fn move_page(
        &mut self,
        due: &[DueTransition<'_>],
        run: &mut JobRun,
    ) -> Result<(), StoreError> {
        for batch in due.chunks(BATCH_VERSIONS) {
            if self.context.clock.monotonic_micros() > self.end_micros {
                break;
            }
            let settings = self.context.store.recent_settings(self.bucket).await?;
            if settings.get(names::LIFECYCLE) != Some(self.rules) {
                break;
            }
            let mut moves = Vec::new();
            for due in batch {
                if self.failures.get(due.action.tier).is_none_or(|count| *count < FAILURES_MAX) {
                    moves.push(self.move_version(&settings, due));
                }
            }
            let outcomes: Vec<_> =
                stream::iter(moves).buffer_unordered(TRANSITIONS_AT_ONCE).collect().await;
            for (due, outcome) in outcomes {
                self.count(due, outcome, run);
            }
            let position = run.job.progress.key.clone();
            run.advance(&position).await;
        }
        Ok(())
    }

    fn count(
        &mut self,
        due: &DueTransition<'_>,
        outcome: Result<bool, StoreError>,
        run: &mut JobRun,
    ) {
        let tier = due.action.tier;
        match outcome {
            Ok(true) => {
                self.failures.remove(tier);
                run.add(MOVED, 1);
            }
            Ok(false) => {}
            Err(error) => {
                *self.failures.entry(tier.to_owned()).or_default() += 1;
                run.report(UNMOVED, format!("{:?}: {error}", String::from_utf8_lossy(&due.key)));
            }
        }
    }

    /// Returns whether the version has moved. It stays if it was overwritten since the listing, or
    /// if the rule no longer selects it.
    async fn move_version<'d>(
        &self,
        settings: &BucketSettings,
        due: &'d DueTransition<'d>,
    ) -> (&'d DueTransition<'d>, Result<bool, StoreError>) {
        let DueTransition { key, version, modified_micros, action } = due;
        let name =
            VersionName { bucket: self.bucket.to_owned(), key: key.clone(), version: *version };
        let found = Mutex::new(None);
        let is_due = |meta: &ObjectMeta| {
            let is_due = meta.modified_micros == *modified_micros
                && action.rule.selects(&VersionFacts::of(key, meta));
            *found.lock() = is_due.then(|| meta.clone().without_parts());
            is_due
        };
        let outcome = self.context.tiers.transition(&name, action.tier, &is_due).await;
        let event = match &outcome {
            Ok(TransitionOutcome::Moved) => Some("s3:LifecycleTransition"),
            Ok(_) => None,
            Err(_) => Some("s3:ObjectTransition:Failed"),
        };
        if let Some(event) = event {
            let meta = found.lock().take().unwrap_or_default();
            self.context.notifier.announce_version(event, settings, &name, &meta, event_origin);
        }
        (due, outcome.map(|outcome| outcome == TransitionOutcome::Moved))
    }
}

/// Logs the transitions of a job that has ended.
pub(super) fn log(bucket: &str, job: &JobView) {
    let [moved, unmoved, missing] = [MOVED, UNMOVED, MISSING_TIERS].map(|it| job.count(it));
    if moved > 0 {
        tracing::info!(bucket, moved, "lifecycle rules moved versions to tiers");
    }
    if let Some(why) = job.progress.findings.first().filter(|_| unmoved + missing > 0) {
        tracing::warn!(bucket, unmoved, "lifecycle rules could not move some versions: {why}");
    }
}

#[cfg(test)]
mod tests {
    use holdfast_engine_api::{api::ListedObject, meta::ListedMeta};
    use holdfast_services::tiers::TRANSITION_BYTES_MIN;

    use super::{super::schedule::EarliestDue, *};

    const DAY: u64 = 1_000_000;

    const RULES: &str = "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status>\
        <Expiration><Days>50</Days></Expiration>\
        <Transition><Days>10</Days><StorageClass>WARM</StorageClass></Transition>\
        <NoncurrentVersionTransition><NoncurrentDays>2</NoncurrentDays>\
        <NewerNoncurrentVersions>1</NewerNoncurrentVersions><StorageClass>OLD</StorageClass>\
        </NoncurrentVersionTransition></Rule>\
        <Rule><Filter><Prefix>now/</Prefix></Filter><Status>Enabled</Status>\
        <Transition><Days>0</Days><StorageClass>COLD</StorageClass></Transition></Rule>\
        <Rule><Filter><Tag><Key>a</Key><Value>1</Value></Tag></Filter><Status>Enabled</Status>\
        <Transition><Days>9</Days><StorageClass>TAGGED</StorageClass></Transition></Rule>\
        </LifecycleConfiguration>";

    fn schedule() -> Schedule {
        Schedule::read(RULES, Duration::from_micros(DAY)).expect("rules")
    }

    /// A version that was written at noon. Its ID is the day.
    fn version(key: &'static str, day: u64) -> ListedVersion {
        let modified_micros = day * DAY + DAY / 2;
        let object = ListedObject {
            envelope: None,
            key: key.into(),
            version: VersionId(day.into()),
            meta: ListedMeta {
                size: TRANSITION_BYTES_MIN,
                modified_micros,
                ..ListedMeta::default()
            },
            attributes: None,
        };
        ListedVersion { object, is_latest: false, is_delete_marker: false }
    }

    /// Each version is a page of its own.
    fn planned(schedule: &Schedule, listing: &[ListedVersion], now: u64) -> String {
        let mut planner = TransitionPlanner::new(schedule, now);
        let due = listing.chunks(1).flat_map(|page| planner.plan(page));
        due.map(|it| format!("{}:{}", it.version.0, it.action.tier)).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn versions_move_when_their_age_and_position_are_due() {
        let mut listing =
            [version("k", 5), version("k", 3), version("k", 0), version("now/k", 6)].to_vec();
        listing.extend([version("small", 1), version("moved", 2)]);
        listing[4].object.meta.size -= 1;
        listing[5].object.meta.remote = Some(Box::default());
        for (now, expected) in [
            (6 * DAY - 1, ""),
            (6 * DAY, "0:OLD"),
            (6 * DAY + DAY / 2, "0:OLD 6:COLD"),
            (16 * DAY - 1, "0:OLD 6:COLD"),
            (16 * DAY, "5:WARM 0:OLD 6:COLD"),
            (40 * DAY, "5:WARM 0:OLD 6:COLD"),
        ] {
            assert_eq!(planned(&schedule(), &listing, now), expected, "{now}");
        }
        let mut without_cold = schedule();
        assert_eq!(without_cold.keep_tiers(&|name| name != "COLD"), ["COLD".to_owned()].into());
        assert_eq!(planned(&without_cold, &listing[3..], 40 * DAY), "6:WARM");
    }

    /// A version may get the tag of the earliest rule at any time. Once it has moved, only its
    /// expiration needs a scan.
    #[test]
    fn a_bucket_is_skipped_only_until_a_version_may_move() {
        let earliest = |version: &ListedVersion| {
            let mut earliest = EarliestDue::new(u64::MAX);
            earliest.add(&schedule(), std::slice::from_ref(version));
            earliest.micros
        };
        let mut version = version("k", 0);
        assert_eq!(earliest(&version), 10 * DAY);
        version.object.meta.remote = Some(Box::default());
        assert_eq!(earliest(&version), 51 * DAY);
        assert_eq!(schedule().earliest_due_after(7, false), 7);
    }

    #[test]
    fn the_rules_of_a_paused_bucket_move_and_do_not_delete() {
        let listing = [version("k", 0)];
        let facts = VersionFacts::listed(&listing[0]);
        assert!(schedule().expiring_rule(&facts, 99 * DAY).is_some());
        let paused = schedule().without_deletions();
        assert!(paused.expiring_rule(&facts, 99 * DAY).is_none());
        assert_eq!(planned(&paused, &listing, 99 * DAY), "0:WARM");
    }
}
