//! `adminctl jobs`: lists and controls bucket jobs. Other commands use it to wait for a job.

use std::time::Duration;

use clap::Subcommand;
use holdfast_admin_api::{JobList, JobWithVerdict};
use holdfast_types::view::{JobState, JobView, NextScan};

use crate::{
    client::{ApiRoute, AsJson, Client, ClientError, routes},
    tables::{format_timestamp, print, table},
};

/// The pause between polls grows by this much with each of the first [`SLOW_POLL`] polls.
const POLL_STEP: Duration = Duration::from_millis(100);
const SLOW_POLL: u32 = 10;

/// Polls in a row that may fail, for example while the node restarts.
const FAILED_POLLS_MAX: u32 = 60;

#[derive(Subcommand)]
pub(crate) enum JobsCommand {
    /// List the unfinished and the recent jobs, and the pace of each kind.
    List,
    /// Show a job's result, position, counters and first findings.
    Show {
        /// Job ID.
        id: String,
    },
    /// Show until when lifecycle rules skip each bucket, and why.
    Lifecycle {
        /// Only this bucket.
        bucket: Option<String>,
        /// Start a job that applies the bucket's rules now. It touches only what is due.
        #[arg(long, requires = "bucket")]
        now: bool,
    },
    /// Cancel a job. Lifecycle jobs and necessary repairs start again by themselves; pause them
    /// with `pace` instead.
    Cancel {
        /// Job ID.
        id: String,
    },
    /// Set the share of the time in which the jobs of a kind work. It survives restarts.
    Pace {
        /// Kind of job, such as lifecycle, heal, rewrap, verify or repair.
        kind: String,
        /// From 1 to 100, or 0 to pause them.
        #[arg(value_parser = clap::value_parser!(u8).range(0..=100))]
        percent: u8,
    },
}

pub(crate) async fn run(
    client: &Client,
    command: &JobsCommand,
    json: bool,
) -> Result<String, ClientError> {
    match command {
        JobsCommand::List => {
            let view = client.call(routes::JOBS, &[]).await?;
            print(json, &view, || list(&view))
        }
        JobsCommand::Show { id } => {
            let shown = client.call(routes::JOBS_SHOW, &[("id", id)]).await?;
            print(json, &shown, || describe_with(&shown.job, &shown.verdict))
        }
        JobsCommand::Lifecycle { bucket, now } => {
            let query = [("bucket", bucket.as_deref().unwrap_or_default())];
            if *now {
                let job = client.call(routes::LIFECYCLE_START, &query).await?;
                let started =
                    || format!("started lifecycle job {}; see `adminctl jobs list`", job.id);
                return print(json, &job, started);
            }
            let view = client.call(routes::LIFECYCLE_SCANS, &query).await?;
            print(json, &view, || list_scans(&view.buckets))
        }
        JobsCommand::Cancel { id } => client.call(routes::JOBS_CANCEL, &[("id", id)]).await,
        JobsCommand::Pace { kind, percent } => {
            let percent = percent.to_string();
            client.call(routes::JOBS_PACE, &[("kind", kind), ("percent", &percent)]).await
        }
    }
}

/// Polls `route` until all `jobs` have ended, and returns them in the same order.
pub(crate) async fn wait(
    client: &Client,
    route: &ApiRoute<AsJson<JobView>>,
    mut jobs: Vec<JobView>,
) -> Result<Vec<JobView>, ClientError> {
    let mut polls = 0;
    let mut failures = 0;
    while let Some(first) = jobs.iter().find(|job| !job.has_ended()) {
        polls += 1;
        if polls == SLOW_POLL {
            let id = &first.id;
            eprintln!(
                "waiting for job {id}, which continues after Ctrl-C; see `adminctl jobs list`"
            );
        }
        tokio::time::sleep(POLL_STEP * polls.min(SLOW_POLL)).await;
        for job in jobs.iter_mut().filter(|job| !job.has_ended()) {
            let polled = client.call(route, &[("id", &job.id)]).await;
            match polled {
                Ok(newer) => *job = newer,
                Err(error) if failures == FAILED_POLLS_MAX => return Err(error),
                Err(_) => {
                    failures += 1;
                    break;
                }
            }
            failures = 0;
        }
    }
    Ok(jobs)
}

fn list(view: &JobList) -> String {
    let mut rows = table(&["ID", "KIND", "BUCKET", "STATE", "NODE", "STARTED", "RESULT"]);
    for JobWithVerdict { job, verdict } in &view.jobs {
        let is_paused = !job.has_ended() && view.paces.get(&job.kind) == Some(&0);
        let state = if is_paused { "paused" } else { state_name(job.state) };
        let started = format_timestamp(job.started_micros / 1_000_000);
        let result =
            if verdict.is_empty() { counts(job).join("\n") } else { verdict.replace(", ", ",\n") };
        rows.add_row([&*job.id, &job.kind, scope(job), state, &job.owner, &started, &result]);
    }
    let jobs = if view.jobs.is_empty() { "no recent jobs".to_owned() } else { rows.to_string() };
    let paces: Vec<_> = view.paces.iter().map(|(kind, pace)| format!("{kind} {pace}%")).collect();
    format!("{jobs}\npace: {}", paces.join(", "))
}

fn list_scans(scans: &[NextScan]) -> String {
    if scans.is_empty() {
        return "no lifecycle rules".to_owned();
    }
    let time = |micros: Option<u64>, otherwise: &str| {
        micros.map_or_else(|| otherwise.to_owned(), |micros| format_timestamp(micros / 1_000_000))
    };
    let mut rows = table(&["BUCKET", "LAST SCAN", "SKIPPED UNTIL", "REASON"]);
    for scan in scans {
        let last = time(scan.last_scan_micros, "-");
        let until = time(scan.micros, "-");
        rows.add_row([&scan.bucket, &last, &until, &scan.reason]);
    }
    format!("{rows}\nto scan a bucket now, run `adminctl jobs lifecycle BUCKET --now`")
}

/// Describes a job in several lines.
pub(crate) fn describe(job: &JobView) -> String {
    describe_with(job, "")
}

fn describe_with(job: &JobView, verdict: &str) -> String {
    let JobView { id, kind, progress, .. } = job;
    let has_position = job.state != JobState::Done && !progress.bucket.is_empty();
    let position = has_position.then(|| format!("{}/{}", progress.bucket, progress.key));
    let facts = [
        ("result", verdict.to_owned()),
        ("error", job.error.clone()),
        ("node", job.owner.clone()),
        ("started", format_timestamp(job.started_micros / 1_000_000)),
        ("updated", format_timestamp(job.updated_micros / 1_000_000)),
        ("position", position.unwrap_or_default()),
        ("progress", counts(job).join(", ")),
    ];
    let arguments = job.arguments.iter().map(|(name, value)| (name.as_str(), value.clone()));
    let known = facts.into_iter().chain(arguments).filter(|(_, value)| !value.is_empty());
    let mut lines = vec![format!("{kind} job {id} for {}: {}", scope(job), state_name(job.state))];
    lines.extend(known.map(|(name, value)| format!("  {name}: {value}")));
    lines.extend(progress.findings.iter().cloned());
    lines.join("\n")
}

pub(crate) fn scope(job: &JobView) -> &str {
    if job.bucket.is_empty() { "all buckets" } else { &job.bucket }
}

fn counts(job: &JobView) -> Vec<String> {
    let counts = job.progress.counts.iter();
    let counts = counts.map(|(name, count)| format!("{count} {}", name.replace('_', " ")));
    counts.collect()
}

const fn state_name(state: JobState) -> &'static str {
    match state {
        JobState::Running => "running",
        JobState::Waiting => "waiting",
        JobState::Done => "done",
        JobState::Failed => "failed",
        JobState::Cancelled => "cancelled",
    }
}
