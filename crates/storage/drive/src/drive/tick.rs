//! Runs the components in `maintenance`. This module collects their jobs for the I/O threads,
//! delivers the outcomes, and runs the steps that may have to wait for a lookup.
//!
//! A *tick* is one call of [`Drive::tick`], which the drive's maintenance timer makes five times a
//! second. A request is *parked* when it is set aside until its data is in memory or the log has
//! another segment.

use std::sync::Arc;

use crate::{
    log::record::Record,
    lsm::layers::BaseError,
    maintenance::{
        defragmentation::{self, DefragmentationNext},
        job::Job,
        level_mark, log_compaction, log_segments, lsm,
        scrub::{self, ScrubNext, owners::OwningRegister},
        space,
        verification::{self, LostShard},
    },
    state::{decision::Rejection, run_corruption},
};

use super::{Drive, parts::Parts};

/// Work for an I/O thread; its outcome goes to [`Drive::job_done`].
pub type BackgroundJob = Job<JobOutcome>;

/// The outcome of a [`BackgroundJob`].
pub struct JobOutcome(ComponentOutcome);

/// A job's outcome, tagged with the component that it goes to.
enum ComponentOutcome {
    Space(space::SpaceOutcome),
    LevelMark(level_mark::MarkOutcome),
    LogSegment(log_segments::SegmentOutcome),
    LogCompaction(log_compaction::CompactionStep),
    Lsm(lsm::LsmOutcome),
    Defragmentation(defragmentation::DefragmentationStep),
    Verification(verification::ShardVerdict),
    Scrub(scrub::ScrubStep),
    Owners(Result<Vec<OwningRegister>, BaseError>),
}

/// Wraps a component's jobs as [`BackgroundJob`]s, whose outcomes are tagged by `into`.
fn named<T: 'static>(
    jobs: impl IntoIterator<Item = Job<T>>,
    into: fn(T) -> ComponentOutcome,
) -> impl Iterator<Item = BackgroundJob> {
    jobs.into_iter().map(move |job| tagged(job, into))
}

fn tagged<T: 'static>(job: Job<T>, into: fn(T) -> ComponentOutcome) -> BackgroundJob {
    job.map(move |outcome| JobOutcome(into(outcome)))
}

impl Drive {
    /// Expires leases, uploads and parked requests, drops old cached state, and returns jobs for
    /// the I/O threads. Call this several times a second, and [`Self::take_batch`] after it.
    pub fn tick(&mut self) -> Vec<BackgroundJob> {
        let core = &mut self.parts.core;
        core.table.layers.forget_lookups();
        core.promises.forget(core.now());
        let unpinned = core.pins.expire(core.micros());
        core.release(unpinned);
        core.uploads.expire(core.micros());
        self.parked.expire(&mut self.parts);
        let Parts { core, space, verification, .. } = &mut self.parts;
        core.fence_if_device_failed();
        let mut jobs: Vec<_> = named(space.ask(core), ComponentOutcome::Space).collect();
        match core.commits.fenced() {
            None => self.maintain(&mut jobs),
            Some(cause) => verification.fail_queued(core, &cause),
        }
        jobs
    }

    fn maintain(&mut self, jobs: &mut Vec<BackgroundJob>) {
        let mark = self.parts.level_mark.job(&self.parts.core);
        jobs.extend(named(mark, ComponentOutcome::LevelMark));
        self.record_corruption();
        self.recount();
        self.parts.log_segments.recycle(&mut self.parts.core);
        self.erase();
        self.survey_tombstones();
        self.count_usage();
        let Parts { core, lsm, .. } = &mut self.parts;
        core.log.append_idle(core.clock.monotonic_micros());
        core.note_begun();
        jobs.extend(named(lsm.jobs(core), ComponentOutcome::Lsm));
        self.retire_corruption();
        let Parts { core, log_segments, space, defragmentation, log_compaction, .. } =
            &mut self.parts;
        core.share_space();
        jobs.extend(named(log_segments.job(core), ComponentOutcome::LogSegment));
        jobs.extend(named(log_segments.surplus_job(core), ComponentOutcome::LogSegment));
        jobs.extend(named(space.volume_job(core), ComponentOutcome::Space));
        jobs.extend(named(defragmentation.job(core), ComponentOutcome::Defragmentation));
        let moving = log_compaction.next_job(core).or_else(|| log_compaction.begin_job(core));
        jobs.extend(named(moving, ComponentOutcome::LogCompaction));
        let was_compacting = core.room.is_compacting;
        core.room.is_compacting = log_compaction.is_busy();
        if was_compacting && !core.room.is_compacting {
            self.parked.retry_waiting_for_log(&mut self.parts);
        }
        let looks = self.parts.verification.jobs(&mut self.parts.core);
        jobs.extend(named(looks, ComponentOutcome::Verification));
        self.verify_scrub_findings();
        let owners = self.parts.scrub.owners.job(&self.parts.core);
        jobs.extend(named(owners, ComponentOutcome::Owners));
        jobs.extend(named(self.scrub_step(), ComponentOutcome::Scrub));
        self.parts.scrub.save_state(&mut self.parts.core);
    }

    /// The next job that cannot wait for a tick. Such a job prepares a new log segment, releases
    /// space, or takes the next step of emptying a segment or volume or of the scrub. A new segment
    /// is urgent because a fast writer can fill one between two ticks. Call
    /// [`Self::take_load_jobs`] after this.
    pub fn urgent_job_for_log(&mut self) -> Option<BackgroundJob> {
        let Parts { core, log_segments, log_compaction, defragmentation, space, .. } =
            &mut self.parts;
        if core.commits.fenced().is_some() {
            return None;
        }
        if let Some(job) = log_segments.urgent_job(core) {
            return Some(tagged(job, ComponentOutcome::LogSegment));
        }
        if let Some(job) = space.release_job(core) {
            return Some(tagged(job, ComponentOutcome::Space));
        }
        if let Some(job) = log_compaction.next_job(core) {
            return Some(tagged(job, ComponentOutcome::LogCompaction));
        }
        if let Some(job) = defragmentation.next_job(core) {
            return Some(tagged(job, ComponentOutcome::Defragmentation));
        }
        if !self.parts.scrub.take_progress() {
            return None;
        }
        self.scrub_step().map(|job| tagged(job, ComponentOutcome::Scrub))
    }

    /// Delivers a job's outcome to its component.
    pub fn job_done(&mut self, outcome: JobOutcome) {
        let core = &mut self.parts.core;
        match outcome.0 {
            ComponentOutcome::Space(outcome) => self.parts.space.done(core, outcome),
            ComponentOutcome::LevelMark(outcome) => self.parts.level_mark.done(core, outcome),
            ComponentOutcome::LogSegment(outcome) => {
                self.parts.log_segments.done(core, outcome);
                self.parked.retry_waiting_for_log(&mut self.parts);
            }
            ComponentOutcome::LogCompaction(step) => {
                if let Some(token) = self.parts.log_compaction.done(core, step) {
                    self.work(move |parts| {
                        let _in_flight = &token;
                        parts.log_compaction.move_part(&mut parts.core)
                    });
                }
            }
            ComponentOutcome::Lsm(outcome) => self.parts.lsm.done(core, outcome),
            ComponentOutcome::Defragmentation(step) => {
                if let Some(next) = self.parts.defragmentation.done(core, step) {
                    self.defragment(next);
                }
            }
            ComponentOutcome::Verification(verified) => {
                if let Some(lost) = self.parts.verification.done(core, verified) {
                    self.record_loss(lost);
                }
            }
            ComponentOutcome::Scrub(step) => self.parts.scrub.done(core, step),
            ComponentOutcome::Owners(found) => self.parts.scrub.owners.found(core, found),
        }
    }

    /// Runs a component's step. If the step needs data that is not in memory, it is parked and run
    /// again after the lookup. A parked step can also be abandoned, for example if its lookup
    /// fails, and this method then runs no cleanup. A step that needs a cleanup must call
    /// `Parked::work` directly.
    fn work(&mut self, work: impl FnMut(&mut Parts) -> Result<(), Rejection> + Send + 'static) {
        self.parked.work(&mut self.parts, work, |_, _| ());
    }

    /// Runs the part of a defragmentation step that needs lookups, after its I/O job has finished.
    fn defragment(&mut self, next: DefragmentationNext) {
        let next = Arc::new(next);
        let abandoned = next.clone();
        let work = move |parts: &mut Parts| {
            let Parts { core, defragmentation, verification, scrub, .. } = parts;
            let outcome = defragmentation.go_on(core, verification, &next);
            defragmentation.unowned.drain(..).for_each(|lost| scrub.owners.want(lost));
            outcome
        };
        self.parked.work(&mut self.parts, work, move |parts, _| {
            if let Some(corrupt) = abandoned.abandon(&parts.core) {
                parts.scrub.owners.want(corrupt);
            }
        });
    }

    /// Writes a log record that a shard is corrupt. If this step is abandoned, the shard is checked
    /// again later.
    fn record_loss(&mut self, lost: LostShard) {
        let operation = lost.operation;
        let work = move |parts: &mut Parts| parts.verification.record_loss(&mut parts.core, &lost);
        self.parked.work(&mut self.parts, work, move |parts, stop| {
            parts.verification.fail_loss(&parts.core, operation, stop);
            parts.scrub.owners.want(operation);
        });
    }

    /// Writes log records for the corrupt ranges that were found since the last call.
    pub(super) fn record_corruption(&mut self) {
        for met in self.parts.core.table.layers.take_found_corruption() {
            if let Some(record) = run_corruption::record_of(&self.parts.core, &met) {
                self.work(move |parts| parts.core.record_best_effort(&record));
            }
        }
    }

    /// Writes a log record that removes the healed ranges from the list of corrupt ones.
    fn retire_corruption(&mut self) {
        let Some(ranges) = self.parts.lsm.take_retired() else { return };
        tracing::info!(drive = %self.parts.core.id(), ranges = ranges.len(), "corrupt key ranges \
             are healed");
        let record = Record::Healed(ranges);
        self.work(move |parts| parts.core.record_best_effort(&record));
    }

    /// Continues rebuilding the records and counts that corruption has made unreliable.
    pub(super) fn recount(&mut self) {
        let Some(token) = self.parts.recount.begin(&self.parts.core) else { return };
        self.work(move |parts| {
            let _in_flight = &token;
            parts.recount.go_on(&mut parts.core, &mut parts.erasing)
        });
    }

    /// Erases some registers of a deleted bucket.
    fn erase(&mut self) {
        let Parts { core, erasing, .. } = &mut self.parts;
        let Some(token) = erasing.begin(core) else { return };
        self.work(move |parts| {
            let _in_flight = &token;
            parts.erasing.erase(&mut parts.core)
        });
    }

    /// Reads some pages of new tombstones, so that scans can skip them.
    fn survey_tombstones(&mut self) {
        let Parts { core, tombstone_survey, .. } = &mut self.parts;
        let Some(token) = tombstone_survey.begin(&mut core.table.layers) else { return };
        self.work(move |parts| {
            let _in_flight = &token;
            parts.tombstone_survey.step(&mut parts.core.table.layers)
        });
    }

    /// Counts some pages of objects while the usage of buckets is unknown.
    fn count_usage(&mut self) {
        let Some(token) = self.parts.usage_count.begin(&self.parts.core) else { return };
        self.work(move |parts| {
            let _in_flight = &token;
            parts.usage_count.step(&mut parts.core.table)
        });
    }

    /// Starts the verification of shards that the scrub found corrupt, once their registers are
    /// known.
    fn verify_scrub_findings(&mut self) {
        for _ in 0..self.parts.scrub.owners.named() {
            let Parts { scrub, verification, .. } = &mut self.parts;
            let Some(((register, operation), look)) = scrub.owners.next_named(verification) else {
                continue;
            };
            let work = move |parts: &mut Parts| {
                parts.verification.verify_scrub_finding(
                    &mut parts.core,
                    &register,
                    operation,
                    &look,
                )
            };
            let retry = move |parts: &mut Parts, _| parts.scrub.owners.want(operation);
            self.parked.work(&mut self.parts, work, retry);
        }
    }

    /// The next step of the scrub, if it is time.
    fn scrub_step(&mut self) -> Option<Job<scrub::ScrubStep>> {
        let Parts { core, scrub, .. } = &mut self.parts;
        match scrub.next(core)? {
            ScrubNext::Step(job) => Some(job),
            ScrubNext::Plan(token) => {
                self.work(move |parts| {
                    let _in_flight = &token;
                    parts.scrub.plan(&mut parts.core)
                });
                self.parts.scrub.read_planned(&self.parts.core)
            }
        }
    }
}

/// Runs a drive's jobs and lookups on this thread until it has none left. For tests.
pub fn run_jobs(drive: &mut Drive) {
    loop {
        let mut jobs = drive.tick();
        drive.flush();
        jobs.extend(drive.urgent_job_for_log());
        let loads = drive.take_load_jobs();
        if jobs.is_empty() && loads.is_empty() {
            return;
        }
        for load in loads {
            let outcome = load.run();
            drive.on_loaded(outcome);
        }
        for job in jobs {
            let outcome = job.run();
            drive.job_done(outcome);
        }
    }
}
