//! `testbed bench`: load with verified content, latencies to p99.99, the servers' CPU, memory and drive
//! bytes.
//!
//! | module | holds |
//! |---|---|
//! | [`content`] | what objects hold, and its verification |
//! | [`sign`], [`client`] | a small S3 client |
//! | [`prepare`] | what is there before a run |
//! | [`load`], [`mix`] | the workers, and what they do in a mixed run |
//! | [`seen`] | what they saw: latencies, bytes, errors by reason |
//! | [`schedule`] | when the requests of an open loop are due |
//! | [`servers`], [`timeline`] | CPU, memory and drive bytes of the servers, in all and over time |
//! | [`threads`], [`tcp_copy`] | usable cores and context switches; the cost of a plain TCP copy |
//! | [`serial`] | the shares of locks and single tasks, and counts for each object |
//! | [`events`] | system calls, timers and semaphore releases for each object |
//! | [`report`] | table and JSON |
//! | [`compare`] | two files of reports as ratios |
//! | [`interleave`], [`workload`] | the CPU time of two running builds, in alternating slices |
//! | [`statistics`] | medians and their confidence intervals |
//! | [`encryption`] | what SSE-S3 adds to the cost of the same load |
//! | [`index`] | one drive by hand: what object entries cost it |
//! | [`versions`] | the cost of a key with many versions |

use std::{
    io::IsTerminal as _,
    path::PathBuf,
    process::ExitCode,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use holdfast_sigv4::sign::Credentials;
use holdfast_tls::{HTTP_1, roots};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use tokio_rustls::TlsConnector;

pub use holdfast_sigv4::sign;

use crate::{
    cluster::Cluster,
    fault::control::{self, SerialSection},
};

use self::{
    client::{PAGE_KEYS_MAX, Target},
    content::Content,
    events::EventCounters,
    load::{Load, Objects, Progress},
    mix::{Mix, Operation},
    report::Report,
    serial::SerialCost,
    servers::Servers,
    threads::ThreadSnapshot,
    timeline::Timeline,
    units::{parse_duration, parse_size, show_size},
};

pub mod ask;
pub mod client;
mod compare;
pub mod content;
mod encryption;
mod events;
mod failure;
mod index;
mod interleave;
pub mod load;
pub mod mix;
pub mod prepare;
pub mod report;
mod schedule;
pub mod seen;
mod serial;
mod servers;
mod statistics;
mod tcp_copy;
#[cfg(test)]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod threads;
mod timeline;
pub mod units;
mod versions;
mod workload;

/// From this object size on, the servers' CPU time is compared with that of a plain TCP copy.
const TCP_COPY_OBJECT_BYTES_MIN: u64 = 1 << 20;

/// Put load on a cluster, or compare what two loads gave.
#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Bench {
    #[command(subcommand)]
    other: Option<Other>,
    #[command(flatten)]
    load: Option<Args>,
}

#[derive(clap::Subcommand)]
enum Other {
    /// Compare two files of --json reports: B against A.
    Compare(compare::Args),
    /// Measure the CPU time and memory that encryption at rest adds.
    Encryption(encryption::Args),
    /// Measure the cost of object entries on a drive, with and without sled.
    Index(index::Args),
    /// Compare the CPU time of two running clusters, precisely even on a busy machine.
    Interleave(interleave::Args),
    /// Compare requests for a key with many versions and a key with one.
    Versions(versions::Args),
}

/// Runs what was asked for.
pub fn command(bench: &Bench) -> Result<ExitCode> {
    match (&bench.other, &bench.load) {
        (Some(Other::Compare(args)), _) => compare::run(args).map(|()| ExitCode::SUCCESS),
        (Some(Other::Encryption(args)), _) => encryption::run(args),
        (Some(Other::Index(args)), _) => index::run(args),
        (Some(Other::Interleave(args)), _) => interleave::run(args),
        (Some(Other::Versions(args)), _) => versions::run(args),
        (None, Some(args)) => run(args),
        (None, None) => bail!("say what to do, as in `testbed bench put --dir D`"),
    }
}

/// Put load on a cluster. Exits with 1 when a request failed or an answer was wrong.
#[derive(clap::Args)]
pub struct Args {
    /// Workload to run.
    #[arg(value_enum)]
    operation: Operation,
    /// S3 endpoints, comma-separated. Defaults to all endpoints of the --dir cluster.
    #[arg(long, value_delimiter = ',')]
    endpoint: Vec<String>,
    /// Directory of a `testbed up` cluster, which supplies endpoints, credentials and server PIDs.
    #[arg(long)]
    dir: Option<PathBuf>,
    // The variables are not clap's `env`, which would make this group present beside a subcommand.
    /// CA certificate (PEM) for an https:// --endpoint. Defaults to $HOLDFAST_CA, that of the --dir
    /// cluster, or else the system's CAs.
    #[arg(long)]
    ca: Option<PathBuf>,
    /// Access key for --endpoint. Defaults to $HOLDFAST_ROOT_USER, or that of the --dir cluster.
    #[arg(long)]
    access_key: Option<String>,
    /// Secret key for --endpoint. Defaults to $HOLDFAST_ROOT_PASSWORD, or that of the --dir
    /// cluster.
    #[arg(long)]
    secret_key: Option<String>,
    /// Region to sign for.
    #[arg(long, default_value = "us-east-1")]
    region: String,
    /// Server PIDs, comma-separated. Defaults to those of the --dir cluster.
    #[arg(long, value_delimiter = ',')]
    pids: Vec<u32>,
    /// Object size.
    #[arg(long, default_value = "10KiB", value_parser = parse_size)]
    size: u64,
    /// Number of objects. Every workload except `put` first writes the missing ones.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    objects: u64,
    /// Number of concurrent requests.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=4096))]
    concurrency: u16,
    /// Requests per second, sent on schedule even if earlier ones have not finished (open loop).
    /// Latency counts from the scheduled time. Defaults to as fast as --concurrency allows.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    rate: Option<u32>,
    /// Proportions of the operations in a mixed run.
    #[arg(long, default_value = "get=70,put=25,stat=5")]
    mix: Mix,
    /// Interval for sampling the servers during the run.
    #[arg(long, default_value = "1s", value_parser = parse_duration)]
    interval: Duration,
    /// Duration of the run. Defaults to one pass over all objects (for `list`, one pass per
    /// worker).
    #[arg(long, value_parser = parse_duration)]
    duration: Option<Duration>,
    /// Keys per delete request. A value of 1 uses DeleteObject.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1000))]
    batch: u64,
    /// Bucket to use. It is created if it does not exist.
    #[arg(long, default_value = "testbed")]
    bucket: String,
    /// Make SSE-S3 the bucket's default first. Existing objects stay as they are, so use a bucket
    /// of its own.
    #[arg(long)]
    encrypt: bool,
    /// Seed for the objects' names and contents.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Also hash and sign the bodies of PUT requests.
    #[arg(long)]
    sign_payload: bool,
    /// Have the daemons measure their serial sections and count requests, which costs some CPU.
    #[arg(long, requires = "dir", conflicts_with = "pids")]
    serial: bool,
    /// Sleep 1 ms in each pass through a serial section, and report how many run side by side.
    #[arg(long, value_enum, requires = "serial")]
    slow: Option<SerialSection>,
    /// Count the servers' system calls, timers and semaphore releases, which slows them down. Needs
    /// root, `perf` and `nm`.
    #[arg(long)]
    events: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// The flags of one run, for the subcommands that start runs of their own.
#[derive(clap::Parser)]
struct RunFlags {
    #[command(flatten)]
    load: Args,
}

/// Runs the load and prints the report.
fn run(args: &Args) -> Result<ExitCode> {
    let runtime = load::runtime()?;
    let mut report = runtime.block_on(measure(args))?;
    let has_large_bodies = report.mib_per_second > 0.0 && args.size >= TCP_COPY_OBJECT_BYTES_MIN;
    if has_large_bodies && report.cost.is_some() {
        // Without it, the report is still complete.
        if let Ok(baseline) = tcp_copy::cpu_seconds_per_gb() {
            report.compare_with_tcp_copy(baseline);
        }
    }
    if args.json {
        say!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        print!("{report}");
    }
    Ok(if report.is_good() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Prepares, runs and measures.
async fn measure(args: &Args) -> Result<Report> {
    let cluster = args.dir.as_deref().map(Cluster::load).transpose()?;
    let targets = targets(args, cluster.as_ref())?;
    let mut load = load_of(args);
    if args.encrypt {
        prepare::encrypt(&targets).await.context("set the bucket's default encryption")?;
    }
    let count = prepare::prepare(&load, &targets).await;
    load.objects.count = count.context("prepare the bucket")?;
    let pids = pids(args, cluster.as_ref());
    let servers = Arc::new(Servers::new(&pids));
    let progress = Arc::new(Progress::default());
    let bar = bar_of(&load, &progress);
    let timeline = Timeline::default();
    let every = args.interval.max(Duration::from_millis(10));
    let follow = (!servers.is_empty())
        .then(|| timeline.follow(Arc::clone(&servers), Arc::clone(&progress), every));
    let clients = load::connected(&load, &targets).await;
    let counted = args.dir.as_deref().filter(|_| args.serial);
    let events = args.events.then(|| EventCounters::start(&pids)).transpose()?;
    counted.map(|dir| control::start_counters(dir, args.slow)).transpose()?;
    let threads_before = ThreadSnapshot::take(&pids);
    let (before, begin) = (servers.usage(), Instant::now());
    let seen = load::run(&load, clients, &progress).await;
    let (took, after) = (begin.elapsed(), servers.usage());
    let threads_after = ThreadSnapshot::take(&pids);
    let threads = threads_after.cost_since(&threads_before, seen.objects);
    let counters = counted.map(control::stop_counters).transpose()?;
    let events = events.map(|events| events.stop(seen.objects)).transpose()?;
    let serial = counters.zip(cluster).map(|(counters, cluster)| {
        let nanos = threads_after.nanos_since(&threads_before);
        SerialCost::new(&counters, &nanos, seen.objects, &cluster, took)
    });
    bar.abort();
    follow.inspect(tokio::task::AbortHandle::abort);
    let cost = (!servers.is_empty()).then(|| servers.cost(before, after));
    Ok(Report {
        threads,
        serial,
        events,
        ..Report::new(&load, seen, took, cost, timeline.points())
    })
}

fn load_of(args: &Args) -> Load {
    Load {
        operation: args.operation,
        objects: Objects {
            prefix: format!("{}/{}/", args.seed, show_size(args.size)),
            count: args.objects,
            size: args.size,
            content: Content::new(args.seed),
        },
        concurrency: args.concurrency.into(),
        duration: args.duration,
        warm_up: Duration::ZERO,
        requests_min: 0,
        is_single_pass: false,
        batch: args.batch,
        page: PAGE_KEYS_MAX,
        rate: args.rate,
        mix: args.mix.clone(),
    }
}

/// The endpoints with the credentials for them.
fn targets(args: &Args, cluster: Option<&Cluster>) -> Result<Vec<Target>> {
    let of_cluster = || cluster.map(|cluster| cluster.endpoints.clone()).unwrap_or_default();
    let endpoints = if args.endpoint.is_empty() { of_cluster() } else { args.endpoint.clone() };
    if endpoints.is_empty() {
        bail!("no endpoint: give --endpoint http://HOST:PORT or --dir of a cluster");
    }
    let tls = match endpoints.iter().any(|endpoint| endpoint.starts_with("https://")) {
        true => Some(tls_of(args, cluster)?),
        false => None,
    };
    let key = |flag: &Option<String>, variable: &str, of: fn(&Cluster) -> &String| {
        // What is given explicitly, the environment included, goes with explicit endpoints.
        let ours = cluster.map(of).cloned();
        let given = flag.clone().or_else(|| std::env::var(variable).ok());
        if args.endpoint.is_empty() { ours } else { given.or(ours) }
    };
    let missing = "no credentials: give --access-key and --secret-key or --dir of a cluster";
    let access_key = key(&args.access_key, "HOLDFAST_ROOT_USER", |cluster| &cluster.access_key);
    let secret_key = key(&args.secret_key, "HOLDFAST_ROOT_PASSWORD", |cluster| &cluster.secret_key);
    let credentials = Arc::new(Credentials {
        access_key: access_key.context(missing)?,
        secret_key: secret_key.context(missing)?,
        region: args.region.clone(),
    });
    let target = |endpoint: &String| {
        Target::new(endpoint, tls.as_ref(), &args.bucket, &credentials, args.sign_payload)
    };
    endpoints.iter().map(target).collect()
}

/// TLS that trusts what was named, or what the cluster's certificates are of.
fn tls_of(args: &Args, cluster: Option<&Cluster>) -> Result<TlsConnector> {
    let of_cluster = cluster.and_then(|cluster| cluster.ca.as_deref());
    let given = args.ca.clone().or_else(|| std::env::var_os("HOLDFAST_CA").map(PathBuf::from));
    let ca = given.as_deref().filter(|_| !args.endpoint.is_empty()).or(of_cluster);
    Ok(TlsConnector::from(roots::client_config(ca, &[HTTP_1])?))
}

fn pids(args: &Args, cluster: Option<&Cluster>) -> Vec<u32> {
    let of_cluster =
        || cluster.into_iter().flat_map(|cluster| cluster.nodes.iter().filter_map(|node| node.pid));
    if args.pids.is_empty() { of_cluster().collect() } else { args.pids.clone() }
}

/// A progress bar on a terminal, nothing elsewhere.
fn bar_of(load: &Load, progress: &Arc<Progress>) -> tokio::task::AbortHandle {
    const EVERY: Duration = Duration::from_millis(200);
    let (progress, begin) = (Arc::clone(progress), Instant::now());
    let duration = load.duration.map(|duration| duration.as_secs());
    let once = if load.operation == Operation::List { load.concurrency as u64 } else { 1 };
    let total = duration.unwrap_or(load.objects.count * once);
    let task = async move {
        if !std::io::stderr().is_terminal() {
            return;
        }
        let bar = ProgressBar::new(total).with_finish(ProgressFinish::AndClear);
        let style = ProgressStyle::with_template("{bar:40} {pos}/{len} {msg}");
        bar.set_style(style.expect("the template is well formed"));
        loop {
            tokio::time::sleep(EVERY).await;
            let (done, seconds) = (progress.done.load(Ordering::Relaxed), begin.elapsed());
            bar.set_position(if duration.is_some() { seconds.as_secs() } else { done });
            bar.set_message(format!("{:.0} objects/s", done as f64 / seconds.as_secs_f64()));
        }
    };
    tokio::spawn(task).abort_handle()
}
