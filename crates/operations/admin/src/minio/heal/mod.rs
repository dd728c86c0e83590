//! `heal/BUCKET/PREFIX`: locates the shards of every object under the prefix, and restores the
//! missing ones. A *run* is such a heal job together with the results that wait for its client,
//! which polls for them.
//!
//! ```text
//! POST heal/B/P ---> a run begins: list, locate and heal each object --> locate again
//!                                                                                    |
//! POST heal/B/P?clientToken=T ---> the next results,  `running` ... `finished`  <----+
//! ```
//!
//! A run queries every drive, so it also heals shards that have no repair record.

mod status;
mod work;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use holdfast_jobs::Jobs;
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, coded, invalid},
};
use holdfast_types::view::JobView;
use http::StatusCode;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{sync::mpsc, task::AbortHandle};

pub(crate) use self::status::status;

use self::work::HealWork;
use super::refusals;
use crate::operations::Admin;

/// The name of this kind of job. The next three constants name its arguments.
const HEAL: &str = "heal";
const PREFIX: &str = "prefix";
const RECURSIVE: &str = "recursive";
const DRY_RUN: &str = "dry_run";

/// The most concurrent runs on a node. Each lists and locates objects.
const RUNS_MAX: usize = 8;

/// The most results that wait for the client. The job pauses while the queue is full.
const ITEMS_MAX: usize = 1000;

/// A client that has not polled for this long is dropped if its queue is full, or when another run
/// starts. The job continues without the client.
const IDLE_MICROS_MAX: u64 = 600_000_000;

/// A message from the job to its client.
enum HealMessage {
    Item(Value),
    /// The job failed with this error.
    Failure(String),
}

struct HealRun {
    /// The objects to heal, as `bucket/prefix`.
    target: String,
    /// The start time, as it is reported to the client.
    began: String,
    asked_at: u64,
    /// Whether the client has been notified that the run ended.
    is_over: bool,
    found: mpsc::Receiver<HealMessage>,
    sender: mpsc::WeakSender<HealMessage>,
    task: AbortHandle,
}

/// The runs that were started on this node, by client token.
#[derive(Clone)]
pub(crate) struct HealRuns(Arc<Mutex<BTreeMap<String, HealRun>>>);

/// The options in the body of a request.
#[derive(Clone, Copy, Default)]
struct Settings {
    is_recursive: bool,
    /// Whether to only report missing shards.
    is_dry: bool,
}

impl Settings {
    /// Parses a body, and rejects the options that Holdfast does not support.
    fn of(body: &[u8]) -> AdminResult<Self> {
        if body.is_empty() {
            return Ok(Self::default());
        }
        let asked: Value = serde_json::from_slice(body).map_err(|error| {
            invalid("XMinioAdminConfigBadJSON", format!("invalid request body: {error}"))
        })?;
        let is = |name: &str| asked[name].as_bool().unwrap_or_default();
        if is("remove") {
            return Err(refusals::refused(
                "healing never deletes objects; adminctl quarantine list shows the ones that \
                 cannot be restored",
            ));
        }
        // Mode 1 checks that shards exist, and mode 2 reads them all.
        if asked["scanMode"].as_u64().is_some_and(|mode| mode > 1) {
            return Err(refusals::refused(
                "the scrub rereads all data automatically; run adminctl scrub start to start it \
                 now",
            ));
        }
        Ok(Self { is_recursive: is("recursive"), is_dry: is("dryRun") })
    }
}

/// Whether a request may change something. Polls and dry runs do not, except for a dry run with
/// `forceStart` or `forceStop`, which may stop a run that heals.
pub(crate) fn has_effect(request: &AdminRequest<'_>, body: &[u8]) -> bool {
    let is_forced = request.is_true("forceStop") || request.is_true("forceStart");
    request.value("clientToken").is_empty()
        && Settings::of(body).is_ok_and(|settings| is_forced || !settings.is_dry)
}

/// `heal/...`: starts a run, returns its new results, or stops it.
pub(crate) async fn call(
    admin: &Admin,
    runs: &HealRuns,
    request: &AdminRequest<'_>,
    path: &str,
    body: &Bytes,
) -> AdminResult<Value> {
    let token = request.value("clientToken");
    if !token.is_empty() {
        return runs.progress(token, admin.clock.monotonic_micros());
    }
    let (ends, restarts) = (request.is_true("forceStop"), request.is_true("forceStart"));
    let settings = Settings::of(body)?;
    let target = path.strip_prefix("heal/").unwrap_or_default();
    let (bucket, prefix) = target.split_once('/').unwrap_or((target, ""));
    if ends || restarts {
        runs.end(target);
        let is_same = |job: &JobView| {
            job.kind == HEAL && job.bucket == bucket && job.argument(PREFIX) == prefix
        };
        admin.jobs.cancel(&is_same).await?;
    }
    let [recursive, dry_run] = [settings.is_recursive, settings.is_dry].map(|it| it.to_string());
    let arguments = [(PREFIX, prefix), (RECURSIVE, &recursive), (DRY_RUN, &dry_run)];
    let job = admin.jobs.draft(HEAL, bucket, &arguments);
    let began = json!({ "clientToken": job.id, "clientAddress": "", "startTime": admin.now() });
    if ends {
        return Ok(began);
    }
    if !bucket.is_empty() {
        admin.require_bucket(bucket).await?;
    }
    admin.view()?;
    runs.begin(admin.jobs.clone(), job, target, &began)?;
    Ok(began)
}

impl HealRuns {
    /// Creates an empty set of runs, and lets this node run heal jobs.
    pub(crate) fn new(admin: &Admin) -> Self {
        let runs = Self(Arc::default());
        if let Ok(view) = admin.view() {
            let work =
                HealWork { store: admin.store.clone(), view: view.clone(), runs: runs.clone() };
            admin.jobs.register(HEAL, Arc::new(work));
        }
        runs
    }

    fn begin(&self, jobs: Arc<Jobs>, job: JobView, target: &str, began: &Value) -> AdminResult<()> {
        let now = jobs.clock.monotonic_micros();
        let mut runs = self.0.lock();
        runs.retain(|_, run| !run.is_over && now.saturating_sub(run.asked_at) < IDLE_MICROS_MAX);
        if runs.len() >= RUNS_MAX {
            let message =
                "too many heals are running on this node; wait for one to finish, or stop one";
            return Err(coded("XMinioHealAlreadyRunning", StatusCode::BAD_REQUEST, message));
        }
        let (send, found) = mpsc::channel(ITEMS_MAX);
        let text = |name: &str| began[name].as_str().unwrap_or_default().to_owned();
        let sender = send.downgrade();
        let task = tokio::spawn(async move {
            if let Err(error) = jobs.run(job).await {
                let _ = send.send(HealMessage::Failure(error.to_string())).await;
            }
        });
        let run = HealRun {
            target: target.to_owned(),
            began: text("startTime"),
            asked_at: now,
            is_over: false,
            found,
            sender,
            task: task.abort_handle(),
        };
        runs.insert(text("clientToken"), run);
        Ok(())
    }

    /// Returns the results of a run since the last poll.
    fn progress(&self, token: &str, now: u64) -> AdminResult<Value> {
        let mut runs = self.0.lock();
        let Some(run) = runs.get_mut(token) else {
            let message = "this heal is unknown on this node: it has finished, or another node \
                           started it; start it again";
            return Err(coded("XMinioHealNoSuchProcess", StatusCode::BAD_REQUEST, message));
        };
        run.asked_at = now;
        let (mut items, mut summary, mut detail) = (Vec::new(), "running", String::new());
        while items.len() < ITEMS_MAX && summary == "running" {
            match run.found.try_recv() {
                Ok(HealMessage::Item(item)) => items.push(item),
                Ok(HealMessage::Failure(why)) => (summary, detail) = ("stopped", why),
                Err(mpsc::error::TryRecvError::Empty) => break,
                Err(mpsc::error::TryRecvError::Disconnected) => summary = "finished",
            }
        }
        run.is_over = summary != "running";
        Ok(json!({
            "summary": summary,
            "detail": detail,
            "startTime": run.began,
            "items": items,
        }))
    }

    /// Stops the runs for `target`.
    fn end(&self, target: &str) {
        let mut runs = self.0.lock();
        for run in runs.values().filter(|run| run.target == target) {
            run.task.abort();
        }
        runs.retain(|_, run| run.target != target);
    }
}
