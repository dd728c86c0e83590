//! `adminctl hub pull` and `hub status`.

use std::time::{Duration, Instant, UNIX_EPOCH};

use comfy_table::Cell;
use holdfast_hub_format::{FetchState, HubStatus, PullRequest, PullView, Repository};
use holdfast_preflight::text::printable;
use serde::Serialize;

use super::{bucket::HubBucket, commands::HubPullArgs};
use crate::{
    client::{Client, ClientError, routes},
    progress_bar::ProgressBar,
    tables::{self, bytes, number},
};

const POLL_PAUSE: Duration = Duration::from_millis(250);

/// Polls may fail for this long, for example while the node restarts.
const FAILING_MAX: Duration = Duration::from_secs(60);

const FETCHES_SHOWN_MAX: usize = 20;

#[derive(Serialize)]
struct PulledRevision {
    #[serde(flatten)]
    view: PullView,
    s3_url: String,
}

pub(super) async fn run(
    client: &Client,
    bucket: &HubBucket,
    args: &HubPullArgs,
    json: bool,
) -> Result<String, ClientError> {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    let request = PullRequest {
        id: format!("{:x}-{:x}", now.as_nanos(), std::process::id()),
        repository: args.target.repository.url_path(),
        revision: args.target.revision.clone().unwrap_or_else(|| "main".to_owned()),
        include: args.selection.include.iter().map(ToString::to_string).collect(),
        exclude: args.selection.exclude.iter().map(ToString::to_string).collect(),
        pin: args.pin,
    };
    let view = wait(client, &request).await?;
    let repository = Repository::parse(&view.repository);
    let Some(repository) = repository.filter(|_| view.state == FetchState::Stored) else {
        let name = format!("{}@{}", view.repository, view.revision);
        return Err(ClientError::Hub(format!("cannot pull {name}: {}", printable(&view.error))));
    };
    let s3_url = format!("s3://{}/{}", bucket.name, repository.files_prefix(&view.commit));
    let pulled = PulledRevision { view, s3_url };
    tables::print(json, &pulled, || pulled.describe())
}

/// Shows the progress until the pull has ended.
async fn wait(client: &Client, request: &PullRequest) -> Result<PullView, ClientError> {
    let mut view = start(client, request).await?;
    let mut bar = ProgressBar::default();
    let mut answered_at = Instant::now();
    while view.state == FetchState::Running {
        tokio::time::sleep(POLL_PAUSE).await;
        view = match poll(client, request).await {
            Ok(view) => view,
            Err(ClientError::Refused { code, message, cause }) if code == "AccessDenied" => {
                return Err(ClientError::Refused { code, message, cause });
            }
            Err(error) if answered_at.elapsed() > FAILING_MAX => return Err(error),
            Err(_) => continue,
        };
        answered_at = Instant::now();
        let percent = (view.fetched_bytes * 100).checked_div(view.bytes).unwrap_or(0);
        let is_over = view.state != FetchState::Running;
        let mut line =
            format!("{percent} %, {} of {}", bytes(view.fetched_bytes), bytes(view.bytes));
        if !is_over && !view.error.is_empty() {
            line = format!("{line}; {}", printable(&view.error));
        }
        bar.show(percent, &line, is_over);
    }
    Ok(view)
}

async fn start(client: &Client, request: &PullRequest) -> Result<PullView, ClientError> {
    client.fetch(routes::HUB_PULL, &[], request).await?.parse()
}

/// Returns the state of the pull. If no node knows the pull, the node that ran it has stopped, so
/// the pull is started again.
async fn poll(client: &Client, request: &PullRequest) -> Result<PullView, ClientError> {
    let status = client.call(routes::HUB, &[]).await?;
    match status.pulls.into_iter().find(|pull| pull.id == request.id) {
        Some(view) => Ok(view),
        None => start(client, request).await,
    }
}

impl PulledRevision {
    fn describe(&self) -> String {
        let PullView { repository, commit, files, other_files, pin, .. } = &self.view;
        let pin = pin.as_ref().map_or(String::new(), |tag| format!(", pinned as {tag}"));
        let others = match other_files {
            0 => String::new(),
            count => format!("; {count} more are fetched when clients of the hub request them"),
        };
        format!(
            "pulled {repository}@{commit}{pin}: {files} files, {}{others}\nload it from: {}",
            bytes(self.view.bytes),
            self.s3_url
        )
    }
}

pub(super) async fn status(client: &Client, json: bool) -> Result<String, ClientError> {
    let status = client.call(routes::HUB, &[]).await?;
    tables::print(json, &status, || describe_status(&status))
}

fn describe_status(status: &HubStatus) -> String {
    let mut lines =
        vec![format!("size limit: {}", status.limit_bytes.map_or("none".into(), bytes))];
    lines.push(match &status.prune_rule {
        Some(rule) => format!("pruning every hour: {rule}; `hub prune --never` ends that"),
        None => "pruning every hour: off".to_owned(),
    });
    if !status.allowed.is_empty() {
        let names = Vec::from_iter(status.allowed.iter().map(String::as_str));
        lines.push(format!("allowed by pulls: {}", names.join(", ")));
    }
    lines.extend(status.silent_nodes.iter().map(|node| format!("no status from {node}")));
    for tag in &status.stale_tags {
        let error = printable(&tag.error);
        lines.push(format!(
            "{}@{} is stale for {} s: {error}",
            tag.repository, tag.tag, tag.seconds
        ));
    }
    for pull in status.pulls.iter().filter(|pull| pull.state == FetchState::Running) {
        let amounts = format!("{} of {}", bytes(pull.fetched_bytes), bytes(pull.bytes));
        let wait = printable(&pull.error);
        let line = format!("pulling {}@{}: {amounts}; {wait}", pull.repository, pull.revision);
        lines.push(line.trim_end_matches([';', ' ']).to_owned());
    }
    let mut table = tables::table(&["file", "node", "fetched", "size", "state"]);
    for fetch in status.fetches.iter().take(FETCHES_SHOWN_MAX) {
        table.add_row([
            Cell::new(printable(&format!("{}/{}", fetch.repository, fetch.path))),
            Cell::new(&fetch.node),
            number(bytes(fetch.fetched_bytes)),
            number(bytes(fetch.size)),
            Cell::new(match fetch.state {
                FetchState::Stored => "stored".into(),
                _ if fetch.error.is_empty() => "running".into(),
                _ => printable(&fetch.error),
            }),
        ]);
    }
    lines.push(if status.fetches.is_empty() {
        "no recent fetches".into()
    } else {
        table.to_string()
    });
    lines.join("\n")
}
