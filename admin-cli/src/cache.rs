//! `adminctl cache`: warms the disks of caches and gateways, and shows what they have.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use comfy_table::Cell;
use holdfast_admin_api::{AcceptedWarm, matches_machine};
use holdfast_diagnosis::{CacheView, GatewayCacheView, WarmProgress, WarmState};
use holdfast_preflight::text::printable;
use holdfast_types::ClusterLevel;
use serde_json::json;

use crate::{
    cache_path::CachePathArgs,
    client::{Client, ClientError, routes},
    hub,
    progress_bar::ProgressBar,
    tables::{bytes, number, print, table},
};

const POLL_PAUSE: Duration = Duration::from_millis(500);

/// Polls may fail for this long, for example while the node restarts.
const FAILING_MAX: Duration = Duration::from_secs(60);

#[derive(Subcommand)]
pub(crate) enum CacheCommand {
    /// Print the path of a read-only directory with a model's files, after waiting for them.
    ///
    /// The endpoint must be the `holdfastd cache` of this machine. Without adminctl's own key, it
    /// uses HF_TOKEN, or else AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or else no credentials.
    /// The cache continues to fetch after Ctrl-C.
    Path(CachePathArgs),
    /// Fetch a model to the disks of the caches before a rollout, and wait until each has it.
    ///
    /// This covers every `holdfastd cache` that has a key, and every gateway.
    ///
    /// Exits with code 1 if there is no such machine, or one is unreachable or lacks a disk cache
    /// or space. Machines that start or become reachable in the next 24 hours are filled too.
    /// Warming continues after Ctrl-C.
    Warm(WarmArgs),
    /// Show each machine's cache, and its progress with each request.
    Status,
    /// Withdraw a request and its pin. Its data stays cached until it is evicted or expires.
    #[command(visible_alias = "unpin")]
    Forget {
        /// The request, as `cache status` shows it. With only its target, the request for all
        /// files and machines, or else every request for that target.
        #[arg(required_unless_present = "gateway")]
        target: Option<String>,
        /// Instead, remove a machine that is gone from the list. That happens by itself after five
        /// minutes.
        #[arg(long, visible_alias = "machine", value_name = "NAME", conflicts_with = "target")]
        gateway: Option<String>,
    },
}

#[derive(Args)]
pub(crate) struct WarmArgs {
    /// s3://BUCKET/PREFIX, or ORG/NAME[@REVISION] for a model of the hub.
    target: String,
    /// Keep the data in the caches and in the hub until `cache forget`, and follow overwrites, new
    /// keys and tags.
    #[arg(long)]
    pin: bool,
    /// Only on these machines: names as `cache status` shows them, with or without the port, or
    /// patterns such as 'gpu-a*'.
    #[arg(long, value_name = "MACHINE", value_delimiter = ',')]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    on: Vec<String>,
    #[command(flatten)]
    selection: hub::PatternArgs,
    /// Only store the request.
    #[arg(long)]
    no_wait: bool,
    /// Wait only for the machines that have a disk cache.
    #[arg(long, conflicts_with = "no_wait")]
    only_with_cache: bool,
}

pub(crate) async fn run(
    client: &Client,
    command: &CacheCommand,
    json: bool,
) -> Result<String, ClientError> {
    match command {
        CacheCommand::Path(_) => unreachable!("it was carried out without a node"),
        CacheCommand::Warm(args) => warm(client, args, json).await,
        CacheCommand::Status => {
            let view = client.call(routes::CACHE, &[]).await?;
            print(json, &view, || status(&view))
        }
        CacheCommand::Forget { target, gateway } => {
            let mut target = target.clone().unwrap_or_default();
            let end = [" on ", " --"].iter().filter_map(|it| target.find(it)).min();
            let end = end.unwrap_or(target.len());
            if !target[..end].contains('@') && !target.starts_with("s3://") {
                target.insert_str(end, "@main");
            } else if target[..end].strip_prefix("s3://").is_some_and(|path| !path.contains('/')) {
                target.insert(end, '/');
            }
            let query = gateway.as_deref().map_or(("target", &*target), |name| ("gateway", name));
            client.call(routes::CACHE_FORGET, &[query]).await
        }
    }
}

/// The parameters of the request.
async fn warm_query(
    client: &Client,
    args: &WarmArgs,
) -> Result<Vec<(&'static str, String)>, ClientError> {
    let mut query = match args.target.strip_prefix("s3://") {
        Some(path) => {
            let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
            vec![("bucket", bucket.to_owned()), ("prefix", prefix.to_owned())]
        }
        None => hub::locate_revision(client, &args.target).await?,
    };
    query.extend([("pin", args.pin.to_string()), ("machines", args.on.join(","))]);
    let patterns = args.selection.patterns();
    if !patterns.is_empty() {
        // A node of release 0.5 would ignore the parameter, and warm every file.
        let needed = ClusterLevel::RECORDS;
        if client.call(routes::LEVEL, &[]).await?.level < needed {
            return Err(ClientError::Hub(format!(
                "--include and --exclude need cluster level {needed}; see docs/upgrade.md"
            )));
        }
        query.push(("patterns", serde_json::to_string(&patterns)?));
    }
    Ok(query)
}

async fn warm(client: &Client, args: &WarmArgs, json: bool) -> Result<String, ClientError> {
    let query = warm_query(client, args).await?;
    let query: Vec<_> = query.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let AcceptedWarm { target, mut notes } = client.call(routes::CACHE_WARM, &query).await?;
    if args.no_wait {
        let text = format!("requested {target}; `adminctl cache status` shows the progress");
        let view = json!({ "target": target, "notes": notes });
        return print(json, &view, || with_notes(text, &notes));
    }
    let (gateways, unreachable) = wait(client, &target, args.only_with_cache).await?;
    notes.extend(BTreeSet::from_iter(gateways.iter().flat_map(|(_, it)| it.notes.clone())));
    let mut problems = Vec::from_iter(unreachable.iter().map(|name| {
        format!(
            "machine {name} is unreachable, and is filled if it returns; if it is gone, run \
             `adminctl cache forget --machine {name}`"
        )
    }));
    let names = || gateways.iter().map(|(name, _)| name).chain(&unreachable);
    let unmatched = args.on.iter().filter(|it| !names().any(|name| matches_machine(it, name)));
    problems.extend(unmatched.map(|pattern| format!("no machine matches {pattern}")));
    notes.retain(|note| !problems.contains(note));
    let failed = gateways.iter().filter(|(_, it)| it.state != WarmState::Ready);
    problems.extend(failed.map(|(name, it)| format!("machine {name}: {}", it.error)));
    if gateways.is_empty() && unreachable.is_empty() {
        let which = if args.only_with_cache { " with a disk cache" } else { "" };
        problems.push(format!(
            "there is no machine{which}; a cache needs HOLDFAST_CACHE_ACCESS_KEY to be listed"
        ));
    }
    let rows = gateways.iter().map(|(name, it)| json!({ "name": name, "progress": it }));
    let rows: Vec<_> = rows.collect();
    let is_ready = problems.is_empty();
    let view = json!({
        "target": target, "ready": is_ready, "gateways": rows, "problems": problems, "notes": notes
    });
    let text = match gateways.first().filter(|_| is_ready) {
        Some((_, it)) => format!("{target} is on every machine ({}): {}", gateways.len(), size(it)),
        None => format!(
            "{target} is not on every machine:\n  {}\nthe request stays until it is withdrawn with \
             `adminctl cache forget`, or for 24 hours if it has no pin",
            problems.join("\n  ")
        ),
    };
    let text = print(json, &view, || with_notes(text, &notes))?;
    if is_ready { Ok(text) } else { Err(ClientError::PartlyDone(text)) }
}

fn with_notes(text: String, notes: &[String]) -> String {
    notes.iter().fold(text, |text, note| format!("{text}\nnote: {}", printable(note)))
}

/// Shows the progress until no gateway is warming. Returns each reachable gateway's name and final
/// progress, and the names of the unreachable ones.
async fn wait(
    client: &Client,
    target: &str,
    only_with_cache: bool,
) -> Result<(Vec<(String, WarmProgress)>, Vec<String>), ClientError> {
    let mut bar = ProgressBar::default();
    let mut answered_at = Instant::now();
    loop {
        tokio::time::sleep(POLL_PAUSE).await;
        let mut view = match client.call(routes::CACHE, &[]).await {
            Ok(view) => view,
            Err(error) if is_denied(&error) || answered_at.elapsed() > FAILING_MAX => {
                return Err(error);
            }
            Err(_) => continue,
        };
        answered_at = Instant::now();
        if !view.requests.iter().any(|request| request.target == target) {
            return Err(ClientError::PartlyDone(format!("the request {target} was withdrawn")));
        }
        view.gateways
            .retain(|it| it.requests.contains_key(target) && (it.has_cache || !only_with_cache));
        let (reachable, unreachable): (Vec<_>, Vec<_>) =
            view.gateways.into_iter().partition(|it| it.silent_seconds.is_none());
        let of =
            |mut it: GatewayCacheView| (it.name, it.requests.remove(target).unwrap_or_default());
        let gateways: Vec<_> = reachable.into_iter().map(of).collect();
        let is_over = gateways.iter().all(|(_, it)| it.state != WarmState::Warming);
        let (percent, line) = progress_line(&gateways);
        bar.show(percent, &line, is_over);
        if is_over {
            return Ok((gateways, unreachable.into_iter().map(|it| it.name).collect()));
        }
    }
}

fn is_denied(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { code, .. } if code == "AccessDenied")
}

fn progress_line(gateways: &[(String, WarmProgress)]) -> (u64, String) {
    let all = || gateways.iter().map(|(_, progress)| progress);
    // A gateway that has not begun does not know the size yet.
    let largest = all().map(|it| it.total_bytes).max().unwrap_or(0);
    let total = largest.saturating_mul(gateways.len() as u64);
    let cached = all().map(|it| it.cached_bytes).fold(0, u64::saturating_add).min(total);
    let percent = cached.saturating_mul(100).checked_div(total).unwrap_or(0);
    let ready = all().filter(|it| it.state == WarmState::Ready).count();
    let amounts = format!("{} of {}", bytes(cached), bytes(total));
    (percent, format!("{percent} %, {amounts}, {ready} of {} machines ready", gateways.len()))
}

fn size(progress: &WarmProgress) -> String {
    let size = format!("{} in {} objects", bytes(progress.total_bytes), progress.objects);
    match progress.small_objects {
        0 => size,
        small => {
            format!("{size}; {small} more are too small to be cached, and come from the nodes")
        }
    }
}

fn status(view: &CacheView) -> String {
    let mut gateways = table(&["MACHINE", "SIZE", "USED", "PINNED", "HIT RATE", "STATE"]);
    for it in &view.gateways {
        let state = match it.silent_seconds {
            Some(seconds) => format!("unreachable for {seconds} s"),
            None if !it.has_cache => "no disk cache".to_owned(),
            None if it.fault.is_empty() => "ok".to_owned(),
            None => it.fault.clone(),
        };
        let read_bytes = it.hit_bytes.saturating_add(it.miss_bytes);
        let rate = it.hit_bytes.saturating_mul(100).checked_div(read_bytes);
        let rate = number(rate.map_or_else(String::new, |percent| format!("{percent} %")));
        let [size, used, pinned] =
            [it.capacity_bytes, it.used_bytes, it.pinned_bytes].map(|it| number(bytes(it)));
        gateways.add_row([Cell::new(&it.name), size, used, pinned, rate, Cell::new(state)]);
    }
    let mut requests = table(&["REQUEST", "PINNED", "MACHINE", "STATE", "CACHED", "DETAIL"]);
    for request in &view.requests {
        let pinned = if request.pinned { "yes" } else { "no" };
        if !view.gateways.iter().any(|it| it.requests.contains_key(&request.target)) {
            requests.add_row([&*request.target, pinned]);
        }
        for gateway in &view.gateways {
            let Some(it) = gateway.requests.get(&request.target) else { continue };
            let state = match it.state {
                WarmState::Warming => "warming",
                WarmState::Ready => "ready",
                WarmState::Failed => "failed",
            };
            let detail = if it.error.is_empty() { size(it) } else { it.error.clone() };
            let detail = with_notes(detail, &it.notes);
            let cached = bytes(it.cached_bytes);
            requests.add_row([&*request.target, pinned, &gateway.name, state, &cached, &detail]);
        }
    }
    let gateways =
        if view.gateways.is_empty() { "no machines".into() } else { gateways.to_string() };
    let requests =
        if view.requests.is_empty() { "no requests".into() } else { requests.to_string() };
    format!("{gateways}\n{}{requests}", sharing(view))
}

/// Empty if no machine is set to share.
fn sharing(view: &CacheView) -> String {
    let mut rows = table(&["MACHINE", "PEER ADDRESS", "FROM PEERS", "FROM STORE", "TO PEERS"]);
    let mut notes = String::new();
    for GatewayCacheView { name, peers, .. } in &view.gateways {
        let Some(it) = peers else { continue };
        let amounts =
            [it.received_bytes, it.store_bytes, it.sent_bytes].map(|it| number(bytes(it)));
        rows.add_row([name, &it.address].map(Cell::new).into_iter().chain(amounts));
        for note in &it.notes {
            notes += &printable(&format!("note: {name} {note}"));
            notes.push('\n');
        }
    }
    if rows.is_empty() { String::new() } else { format!("{rows}\n{notes}") }
}
