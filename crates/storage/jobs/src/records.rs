//! The rules for changes of the stored list of jobs. This module does no I/O. A job's *owner* is
//! the node that runs it. The owner stores the job's progress in regular *checkpoints*.

use std::collections::BTreeMap;

use holdfast_types::view::{JobProgress, JobState, JobView, JobsView};

/// An owner that has stored nothing for this long loses its job. This is well above the time
/// between checkpoints plus the allowed clock skew.
const SILENCE_MICROS_MAX: u64 = 30_000_000;

/// The number of ended jobs of each kind that stay in the list.
const HISTORY_MAX: usize = 16;

/// An ended job stays in the list at least this long, even beyond [`HISTORY_MAX`], so that a client
/// that waits for the job sees its result.
const RESULT_MICROS_MIN: u64 = 20_000_000;

/// The most unfinished jobs in the cluster. The limit keeps the stored list small.
pub(crate) const UNFINISHED_MAX: usize = 1000;

/// The argument of a part that has the ID of the job whose work it continues.
pub const PART_OF: &str = "part_of";

pub(crate) fn find<'a>(list: &'a JobsView, id: &str) -> Option<&'a JobView> {
    list.jobs.iter().find(|job| job.id == id)
}

/// Whether `node` may take the job. This includes an unfinished job that `node` owns, as after a
/// restart, so the caller must check that the node is not running the job already.
pub(crate) fn is_free_for(job: &JobView, node: &str, now: u64) -> bool {
    let is_silent = now.abs_diff(job.updated_micros) > SILENCE_MICROS_MAX;
    job.state == JobState::Waiting || (!job.has_ended() && (job.owner == node || is_silent))
}

/// Puts the owner's copy of a job into the list, unless the stored job has ended or has another
/// owner.
pub(crate) fn update(list: &mut JobsView, job: &JobView) {
    match list.jobs.iter_mut().find(|stored| stored.id == job.id) {
        Some(stored) if stored.has_ended() || stored.owner != job.owner => {}
        Some(stored) => stored.clone_from(job),
        None => list.jobs.push(job.clone()),
    }
    trim_history(list, job.updated_micros);
}

pub(crate) fn has_parts(list: &JobsView, whole: &JobView) -> bool {
    list.jobs.iter().any(|job| job.argument(PART_OF) == whole.id)
}

/// Adds a waiting part for each element of `arguments`, which starts at the position of `whole`.
/// Adds none if `whole` was cancelled, has parts already, or if they would leave less than half of
/// the list to other jobs.
pub(crate) fn add_parts(
    list: &mut JobsView,
    whole: &JobView,
    arguments: &[BTreeMap<String, String>],
    now: u64,
) {
    let unfinished = list.jobs.iter().filter(|job| !job.has_ended()).count();
    if unfinished + arguments.len() > UNFINISHED_MAX / 2
        || has_parts(list, whole)
        || find(list, &whole.id).is_some_and(JobView::has_ended)
    {
        return;
    }
    for (index, own) in arguments.iter().enumerate() {
        let JobProgress { bucket, key, .. } = whole.progress.clone();
        let mut part = JobView {
            id: format!("{}{index:02x}", whole.id),
            state: JobState::Waiting,
            owner: String::new(),
            started_micros: now,
            updated_micros: now,
            progress: JobProgress { bucket, key, ..JobProgress::default() },
            ..whole.clone()
        };
        part.arguments.extend(own.clone());
        part.arguments.insert(PART_OF.to_owned(), whole.id.clone());
        list.jobs.push(part);
    }
}

fn trim_history(list: &mut JobsView, now: u64) {
    let mut ends: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for job in list.jobs.iter().filter(|job| job.has_ended()) {
        ends.entry(job.kind.clone()).or_default().push(job.updated_micros);
    }
    list.jobs.retain(|job| {
        !job.has_ended()
            || now.abs_diff(job.updated_micros) < RESULT_MICROS_MIN
            || ends[&job.kind].iter().filter(|end| **end > job.updated_micros).count() < HISTORY_MAX
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(id: u64, owner: &str, state: JobState) -> JobView {
        let updated_micros = id * RESULT_MICROS_MIN;
        let owner = owner.to_owned();
        JobView { id: id.to_string(), owner, state, updated_micros, ..JobView::default() }
    }

    #[test]
    fn a_running_job_is_free_only_after_a_restart_or_silence() {
        let running = job(0, "a", JobState::Running);
        assert!(is_free_for(&running, "a", 1));
        assert!(!is_free_for(&running, "b", SILENCE_MICROS_MAX));
        assert!(is_free_for(&running, "b", SILENCE_MICROS_MAX + 1));
        assert!(!is_free_for(&job(0, "a", JobState::Cancelled), "a", u64::MAX));
    }

    #[test]
    fn a_former_owner_changes_nothing() {
        for stored in [job(1, "b", JobState::Running), job(1, "a", JobState::Cancelled)] {
            let mut list = JobsView { jobs: vec![stored.clone()], ..JobsView::default() };
            update(&mut list, &job(1, "a", JobState::Done));
            assert_eq!(list.jobs, [stored]);
        }
    }

    #[test]
    fn parts_are_added_once_and_only_for_a_live_job_in_a_short_list() {
        let whole = job(1, "a", JobState::Running);
        let cases = [
            (JobState::Running, 2, 2),
            (JobState::Cancelled, 2, 0),
            (JobState::Running, UNFINISHED_MAX / 2, 0),
        ];
        for (stored, asked, added) in cases {
            let mut list = JobsView { jobs: vec![job(1, "a", stored)], ..JobsView::default() };
            for _ in 0..2 {
                add_parts(&mut list, &whole, &vec![BTreeMap::new(); asked], 0);
            }
            assert_eq!(list.jobs.len(), 1 + added);
        }
    }

    #[test]
    fn history_is_limited_for_each_kind_and_spares_unfinished_jobs() {
        let mut list = JobsView::default();
        update(&mut list, &job(0, "a", JobState::Running));
        update(&mut list, &JobView { kind: "rare".to_owned(), ..job(1, "a", JobState::Done) });
        for id in 2..100 {
            update(&mut list, &job(id, "a", JobState::Done));
        }
        let ids: Vec<_> = list.jobs.iter().map(|job| job.id.as_str()).collect();
        assert_eq!((&ids[..3], ids.len()), (&["0", "1", "84"][..], 2 + HISTORY_MAX));
    }
}
