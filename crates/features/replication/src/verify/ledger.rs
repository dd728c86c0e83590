//! The *ledger*: each destination's last repair, and when the next one is due. This module does no
//! I/O.
//!
//! A *repair* is a job that compares a bucket with its destination, and queues a change for each
//! difference. A destination's *scope* is the versions that it should have. The *first copy* is the
//! repair that fills a new destination with the bucket's existing versions.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_engine_api::documents::{DocumentFormat, DocumentMigration};
use holdfast_types::{
    ClusterLevel,
    view::{JobProgress, JobState, JobView, JobsView},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::arguments::{CONTENT, UNMATCHED, Unmatched};

pub(crate) const DOCUMENT: DocumentFormat<RepairLedger> =
    DocumentFormat::json("replication-repairs")
        .with_migrations(MIGRATIONS)
        .with_twin("replication-corrupt-copies");

const MIGRATIONS: &[DocumentMigration] =
    &[DocumentMigration { level: ClusterLevel::RECORDS, raise: join_ledger, lower: split_ledger }];

/// The names of two arguments of a repair job. `REMOTE_BUCKET_ID` is the remote bucket's ID, if it
/// has one. `REPEATED` is `true` if an earlier repair has made the first copy to that bucket.
pub(super) const REMOTE_BUCKET_ID: &str = "remote_bucket_id";
pub(super) const REPEATED: &str = "repeated";

/// The argument that is `true` from a loss of data at this cluster until a repair completes.
pub(super) const AFTER_LOSS: &str = "after_loss";

/// The counter of the *undecided* versions: one side has deleted or lost them, so they need the
/// operator's decision.
pub(super) const UNDECIDED: &str = "undecided";

/// The counter of the undecided versions that the destination lacks.
pub(super) const LACKING: &str = "undecided_lacking";

/// A repair that leaves undecided versions runs again after ten times its duration, but no sooner
/// than this and no later than a week. It is repeated because those versions may be resolved at the
/// other side.
const UNDECIDED_MICROS_MIN: u64 = 60_000_000;

const WEEK_MICROS: u64 = 7 * 24 * 3_600_000_000;

/// A failed repair continues after a tenth of the time for which it has run, within these limits.
/// The lower limit covers the skew of clocks, so the repair ends later than every change that
/// another node queued for it.
const RETRY_MICROS_MIN: u64 = 10_000_000;
const RETRY_MICROS_MAX: u64 = 300_000_000;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RepairLedger {
    /// By destination ID.
    pub(super) repairs: BTreeMap<String, RepairRecord>,
    /// The IDs of the destinations where a copy had corrupt bytes, and no repair has read all
    /// bodies since. No listing shows such corruption.
    pub(super) corrupt: BTreeSet<String>,
}

/// Version 1 has only `repairs`, and its twin has `corrupt`.
fn join_ledger(twins: Value) -> Value {
    let fields = [("repairs", &twins[0]), ("corrupt", &twins[1])];
    let present = fields.into_iter().filter(|(_, value)| !value.is_null());
    present.map(|(name, value)| (name, value.clone())).collect()
}

fn split_ledger(ledger: Value) -> Value {
    json!([ledger["repairs"], ledger["corrupt"]])
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct RepairRecord {
    /// The value that identified the scope (`DestinationScope::revision`) when the repair began.
    pub(super) scope: String,
    /// The number of times that an operator had given up a set, or accepted its loss of writes,
    /// when the repair began. Either can lose changes that wait in the feed.
    pub(super) losses: usize,
    /// The job of the last repair: its state at the start or, once it is done, its final state.
    pub(super) job: JobView,
    /// Since this time, everything in that scope has either arrived or is in the feed.
    pub(super) complete_micros: Option<u64>,
    /// How far versions are known to have arrived. It is cleared when the destination loses data or
    /// an operator starts a repair, and set again once a repair has queued all that the destination
    /// lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) arrived: Option<ArrivedMark>,
}

/// All versions in a scope that were stored before a time have arrived.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ArrivedMark {
    pub(super) scope: String,
    pub(super) before_micros: u64,
}

/// The repair that a destination needs now.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RepairStep<'a> {
    None,
    /// A repair from the beginning, because the destination is not known to be complete: it is new,
    /// its scope has changed, the feed may have lost changes, or versions are undecided.
    First,
    Weekly,
    /// A repair that continues from the position of this job, which ended early or never started.
    Continue(&'a JobView),
}

impl RepairRecord {
    pub(super) fn latest_job<'a>(&'a self, jobs: &'a JobsView) -> &'a JobView {
        self.listed_job(jobs).unwrap_or(&self.job)
    }

    pub(super) fn next_step<'a>(
        &'a self,
        scope: &str,
        jobs: &'a JobsView,
        now: u64,
    ) -> RepairStep<'a> {
        if self.scope != scope {
            return RepairStep::First;
        }
        if self.listed_job(jobs).is_some_and(|job| !job.has_ended()) {
            return RepairStep::None;
        }
        let job = self.latest_job(jobs);
        let idle = now.saturating_sub(job.updated_micros);
        let age = job.updated_micros.saturating_sub(job.started_micros);
        if self.is_undecided() && idle >= (age * 10).clamp(UNDECIDED_MICROS_MIN, WEEK_MICROS) {
            return RepairStep::First;
        }
        let is_waived = job.state == JobState::Cancelled && self.complete_micros.is_some();
        if self.job.has_ended() || is_waived {
            return if idle >= WEEK_MICROS { RepairStep::Weekly } else { RepairStep::None };
        }
        let is_due = idle >= (age / 10).clamp(RETRY_MICROS_MIN, RETRY_MICROS_MAX);
        if is_due { RepairStep::Continue(job) } else { RepairStep::None }
    }

    /// Whether the repair has ended, but there is no recovery point because versions are undecided.
    pub(super) fn is_undecided(&self) -> bool {
        self.complete_micros.is_none() && self.job.has_ended() && self.job.count(UNDECIDED) > 0
    }

    /// The time since which everything that the destination lacks is in the feed; `None` unless the
    /// record covers this scope and this number of losses. Undecided versions that only the
    /// destination has do not affect the result.
    pub(super) fn compared_micros(&self, scope: &str, losses: usize) -> Option<u64> {
        let has_only_extras = self.is_undecided() && self.arrived.is_some();
        let end = self.complete_micros.or(has_only_extras.then_some(self.job.updated_micros));
        end.filter(|_| self.scope == scope && self.losses >= losses)
    }

    /// Whether the next automatic repair follows a loss at this cluster, which has had `losses`.
    pub(super) fn precedes_loss_repair(&self, losses: usize) -> bool {
        self.losses < losses
            || (self.complete_micros.is_none() && self.job.argument(AFTER_LOSS) == "true")
    }

    /// Returns a copy of this record to replace `old`. Its job's arguments say whether the first
    /// copy was already made, and whether bodies must be compared.
    pub(super) fn following(&self, old: Option<&Self>, has_corrupt_copy: bool) -> Self {
        let has_copied = old.is_some_and(|old| {
            let same_bucket = ["", self.job.argument(REMOTE_BUCKET_ID)];
            same_bucket.contains(&old.job.argument(REMOTE_BUCKET_ID)) && old.has_copied()
        });
        let mut new = self.clone();
        // Only a job that starts from the beginning is made to compare bodies, because a continued
        // job has already passed some of them.
        if has_corrupt_copy && new.job.progress == JobProgress::default() {
            new.job.arguments.insert(CONTENT.to_owned(), "true".to_owned());
        }
        new.job.arguments.insert(REPEATED.to_owned(), has_copied.to_string());
        new
    }

    /// Deletes must wait for the writes that a repair has queued up to the returned time. The time
    /// is `u64::MAX` while the repair may queue more, but a weekly repair keeps the earlier time.
    /// `is_current` says that the record has the present scope and losses.
    ///
    /// A first copy holds back nothing, because the destination has no object that it could lose.
    pub(super) fn horizon(&self, is_current: bool) -> u64 {
        let removes = self.job.argument(UNMATCHED) == Unmatched::Remove.name();
        match self.complete_micros {
            _ if !is_current && self.has_copied() => u64::MAX,
            Some(complete) => complete,
            None if self.job.has_ended() => self.job.updated_micros,
            None if removes || self.has_copied() => u64::MAX,
            None => 0,
        }
    }

    /// Whether this repair or an earlier one has made a bucket's first copy.
    fn has_copied(&self) -> bool {
        let has_ended = self.job.has_ended() || self.complete_micros.is_some();
        (has_ended && !self.scope.is_empty()) || self.job.argument(REPEATED) == "true"
    }

    fn listed_job<'a>(&self, jobs: &'a JobsView) -> Option<&'a JobView> {
        jobs.jobs.iter().find(|job| job.id == self.job.id && !self.job.has_ended())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(state: JobState) -> JobsView {
        JobsView { jobs: vec![JobView { state, ..JobView::default() }], ..JobsView::default() }
    }

    #[test]
    fn a_finished_repair_is_repeated_weekly_and_for_a_new_scope() {
        let job = JobView { state: JobState::Done, ..JobView::default() };
        let record = RepairRecord { job, complete_micros: Some(0), ..RepairRecord::default() };
        let jobs = JobsView::default();
        assert_eq!(record.next_step("", &jobs, WEEK_MICROS - 1), RepairStep::None);
        assert_eq!(record.next_step("", &jobs, WEEK_MICROS), RepairStep::Weekly);
        assert_eq!(record.next_step("other", &jobs, 0), RepairStep::First);
    }

    #[test]
    fn deletes_wait_for_a_repair_unless_it_is_the_first_or_a_weekly_one() {
        let first = RepairRecord { scope: "1".into(), ..RepairRecord::default() };
        assert_eq!([first.horizon(true), first.horizon(false)], [0, 0]);
        let weekly = RepairRecord { complete_micros: Some(7), ..first.clone() };
        assert_eq!([weekly.horizon(true), weekly.horizon(false)], [7, u64::MAX]);
        let mut repeated = first.following(Some(&weekly), false);
        assert_eq!(repeated.horizon(true), u64::MAX);
        repeated.job = JobView { state: JobState::Done, updated_micros: 9, ..repeated.job };
        assert_eq!(repeated.horizon(true), 9);
        let mut restored_standby = RepairRecord::default();
        restored_standby.job.arguments.insert(UNMATCHED.into(), "remove".into());
        assert_eq!(restored_standby.horizon(true), u64::MAX);
    }

    #[test]
    fn a_first_repair_continues_until_it_is_done() {
        let first = RepairRecord::default();
        assert_eq!(first.next_step("", &list(JobState::Running), WEEK_MICROS), RepairStep::None);
        for jobs in [list(JobState::Failed), list(JobState::Cancelled), JobsView::default()] {
            assert_eq!(first.next_step("", &jobs, 1), RepairStep::None);
            let step = first.next_step("", &jobs, RETRY_MICROS_MIN);
            assert_eq!(step, RepairStep::Continue(jobs.jobs.first().unwrap_or(&first.job)));
        }
        let weekly = RepairRecord { complete_micros: Some(0), ..first };
        let cancelled = list(JobState::Cancelled);
        assert_eq!(weekly.next_step("", &cancelled, RETRY_MICROS_MAX), RepairStep::None);
    }
}
