//! `testbed torture`: clients of every kind on a cluster of real daemons while faults come and go, and
//! a checker of everything they saw.
//!
//! | module | holds |
//! |---|---|
//! | [`plan`] | which faults, drawn from the seed |
//! | [`faults`] | brings them into effect |
//! | [`injector`], [`processes`] | applies and records each step; real daemons |
//! | [`lasting`], [`small_drives`] | faults that last for the whole run instead |
//! | [`moves`] | pool commands during the run |
//! | [`wiping`] | waits for what a wiped drive needs before and after |
//! | [`epochs`] | whether drives still listen to who has missed that |
//! | [`client`] | clients of objects |
//! | [`uploads`], [`left`] | their multipart uploads, completed in the end |
//! | [`life`] | clients of buckets that come and go |
//! | [`versions`] | clients of a bucket with versioning and object lock |
//! | [`suspended`] | older versions below the objects, with `--suspended` |
//! | [`events`] | a webhook and the check of its events, with `--events` |
//! | [`lifecycle`] | a client that watches a lifecycle rule, in the simulator |
//! | [`ingest`] | a client that writes each key once, in the simulator |
//! | [`mix`], [`pace`] | which requests the clients send, and when |
//! | [`availability`] | whether each failed request had a cause |
//! | [`book`] | what the clients did and saw |
//! | [`checker`] | whether one copy of the data could have answered so |
//! | [`settle`] | the end: full width, the same from every node, the check |
//! | [`resources`] | after that: no leaked space, CPU, memory or log |

use std::{
    net::{Ipv4Addr, TcpListener},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use futures::future::OptionFuture;
use holdfast_types::sabotage;
use serde::Serialize;
use tokio::task::JoinHandle;

pub use self::client::{Shared, Worker};
pub(crate) use self::{book::key_name, faults::start_all, processes::defects};

use self::{
    events::{Notifications, Webhook},
    injector::Injector,
    lasting::Degraded,
    mix::Mix,
    plan::{Episode, Kind, Lasting, Shape},
    processes::Processes,
    small_drives::SmallDrives,
    versions::{VersionBook, VersionCounts},
};
use crate::{
    bench::{client::Client, client::Target, sign::Credentials},
    cluster::Cluster,
    down,
    machines::ClientHost,
    pool, strangers, up,
};

pub(crate) mod availability;
pub(crate) mod book;
mod checker;
mod client;
pub(crate) mod direct;
mod epochs;
pub(crate) mod events;
mod faults;
pub(crate) mod ingest;
pub(crate) mod injector;
mod lasting;
mod left;
pub(crate) mod life;
pub(crate) mod lifecycle;
pub(crate) mod mix;
pub(crate) mod moves;
pub(crate) mod outcome;
pub(crate) mod pace;
pub(crate) mod plan;
mod processes;
pub(crate) mod resources;
pub mod settle;
mod small_drives;
pub(crate) mod suspended;
mod uploads;
pub(crate) mod versions;
pub(crate) mod wiping;

/// The bucket of the objects.
pub(crate) const BUCKET: &str = "torture";

/// Connections of strangers at a time.
const STRANGERS: u64 = 100;

/// Torture a 4 x 4 cluster of real daemons; exit status 1 on a violation.
#[derive(clap::Args)]
pub struct Args {
    /// Duration of the run in minutes.
    #[arg(long, default_value_t = 1.0)]
    minutes: f64,
    /// Random seed for faults and operations.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of object clients.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=256))]
    clients: u64,
    /// Number of clients of a bucket with versioning and object lock. `--lasting full` has none.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(0..=64))]
    version_clients: u64,
    /// Give the objects older versions, and suspend the versioning of their bucket.
    #[arg(long)]
    suspended: bool,
    /// Send the objects' events to a webhook that has an outage, and check them against the writes.
    #[arg(long)]
    events: bool,
    /// Kinds of faults, separated by commas; all by default.
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Option<Vec<Kind>>,
    /// Keep one fault up for the whole run, instead of many short ones.
    #[arg(long, value_enum, conflicts_with = "faults")]
    lasting: Option<Lasting>,
    /// Add a second pool, and rebalance, cancel and decommission the first pool during the faults.
    #[arg(long, conflicts_with = "lasting")]
    moves: bool,
    /// Directory for the cluster. Defaults to a temporary directory.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Daemon binary. Defaults to the one next to this program.
    #[arg(long)]
    holdfastd: Option<PathBuf>,
    /// A bug to plant, or `list`. Needs a development build, or the feature `sabotage`.
    #[arg(long)]
    sabotage: Option<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// What a run came to.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Always `torture`.
    pub kind: &'static str,
    /// The seed.
    pub seed: u64,
    /// How long clients worked.
    pub minutes: f64,
    /// The planted bug, if any.
    pub sabotage: Option<String>,
    /// Requests that reached a server, or may have.
    pub operations: u64,
    /// Those whose answer says what happened; each is in a history that was checked.
    pub checked: u64,
    /// Those refused with 503 by a server that says why; checked as if they might still take effect.
    pub refused: u64,
    /// Those whose outcome nobody knows; checked as if they might still take effect.
    pub unknown: u64,
    /// `unknown` in percent of `operations`.
    pub unknown_percent: f64,
    /// Events of the histories: a list is one for each key it covers.
    pub events: usize,
    /// Keys.
    pub keys: usize,
    /// Buckets that came and went.
    pub bucket_lives: usize,
    /// What was done in the bucket with versioning and object lock.
    pub versions: VersionCounts,
    /// What the webhook received, with `--events`.
    pub notifications: Option<Notifications>,
    /// Connections of strangers, who keep nobody from anything.
    pub strangers: u64,
    /// Faults brought about, by kind.
    pub faults: faults::Done,
    /// The pool commands that took effect, in order.
    pub pool_commands: Vec<&'static str>,
    /// The fault that lasted for the whole run, if any.
    pub lasting: Option<Lasting>,
    /// What the cluster used at the end; not measured after another violation.
    pub resources: Option<resources::Resources>,
    /// Seconds from the last fault to full width: after the scrubs.
    pub full_width_seconds: f64,
    /// The scrubs of all drives at the end.
    pub scrub: settle::Scrubbed,
    /// Why there was no answer that says what happened: how often.
    pub causes: std::collections::BTreeMap<String, u64>,
    /// Failed requests, by the fault or the exception in the manual that explains them.
    pub explained: availability::Explained,
    /// What must not be.
    pub violations: Vec<String>,
}

/// Runs the torture and prints the report.
pub fn run(args: &Args) -> Result<ExitCode> {
    if args.sabotage.as_deref() == Some("list") {
        print_bugs();
        return Ok(ExitCode::SUCCESS);
    }
    let (dir, passing) = match &args.dir {
        Some(dir) => (dir.clone(), false),
        None => {
            (std::env::temp_dir().join(format!("holdfast-torture-{}", std::process::id())), true)
        }
    };
    let mut up = up_args(args, &dir)?;
    let webhook = args.events.then(|| TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).transpose()?;
    if let Some(webhook) = &webhook {
        webhook.set_nonblocking(true)?;
        up.env.extend(Webhook::env(&webhook.local_addr()?.to_string()));
    }
    let is_full = args.lasting == Some(Lasting::Full);
    let drives = is_full.then(|| SmallDrives::mount(up.drive_paths())).transpose()?.map(Arc::new);
    let (_, dir, _) = up::bring_up(&up)?;
    let runtime = tokio::runtime::Runtime::new()?;
    let report = runtime.block_on(torture(args, &dir, drives.clone(), webhook));
    down::take_down(&dir)?;
    drop(drives);
    let report = report?;
    // The drives of a run take gigabytes, and the violations of a planted bug need no explanation.
    if passing && (report.violations.is_empty() || args.sabotage.is_some()) {
        std::fs::remove_dir_all(&dir).with_context(|| format!("remove {}", dir.display()))?;
    } else if passing {
        eprintln!("testbed: logs and drives stay in {}", dir.display());
    }
    show(args, &report)?;
    Ok(if report.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print_bugs() {
    for (_, name, what) in sabotage::BUGS {
        say!("{name}: {what}");
    }
}

fn up_args(args: &Args, dir: &Path) -> Result<up::Args> {
    let mut up = up::Args::detached(dir, args.holdfastd.clone());
    up.mixed_threads = true;
    up.env.push(("HOLDFAST_MEMORY".to_owned(), resources::MEMORY_BYTES.to_string()));
    // Small enough that stripes are evicted, and that most reads still reach the drives.
    up.env.push(("HOLDFAST_READ_CACHE".to_owned(), "8MiB".to_owned()));
    if args.lasting == Some(Lasting::Full) {
        up.scale = Some(small_drives::SCALE.to_owned());
    }
    if let Some(name) = &args.sabotage {
        sabotage::named(name)
            .with_context(|| format!("no bug is called {name}: see --sabotage list"))?;
        up.env.push(("HOLDFAST_SABOTAGE".to_owned(), name.clone()));
    }
    Ok(up)
}

fn show(args: &Args, report: &Report) -> Result<()> {
    if args.json {
        say!("{}", serde_json::to_string_pretty(report)?);
        return Ok(());
    }
    let Report { operations, checked, refused, unknown, unknown_percent, events, keys, .. } =
        report;
    say!(
        "seed {}: {operations} operations, {checked} checked, {refused} refused, {unknown} unknown \
         ({unknown_percent:.2} %), {keys} keys, {events} events; faults {:?}; full width after {:.1} s",
        report.seed,
        report.faults,
        report.full_width_seconds
    );
    let VersionCounts { keys, written, deleted, refused } = report.versions;
    say!("{written} versions of {keys} keys; {deleted} deletes by ID, {refused} refused by locks");
    if let Some(Notifications { delivered, duplicates, refused }) = report.notifications {
        say!("webhook: {delivered} events, {duplicates} duplicates, {refused} requests refused");
    }
    if !report.pool_commands.is_empty() {
        say!("pool commands: {}", report.pool_commands.join(", "));
    }
    if let Some(used) = &report.resources {
        say!(
            "{} bytes on the drives for {} bytes of objects, {} without them; idle CPU {} %, peak \
             memory {} MiB, log {} KiB",
            used.used_bytes,
            used.live_bytes,
            used.used_bytes_when_empty,
            used.idle_cpu_percent,
            used.memory_bytes >> 20,
            used.log_bytes >> 10
        );
    }
    say!("failed requests: {:?}", report.explained);
    say!("{} violations", report.violations.len());
    Ok(())
}

/// The nodes of a cluster, for clients of the torture's bucket.
pub fn targets(cluster: &Cluster) -> Result<Vec<Target>> {
    let credentials = Arc::new(Credentials {
        access_key: cluster.access_key.clone(),
        secret_key: cluster.secret_key.clone(),
        region: "us-east-1".to_owned(),
    });
    let target = |endpoint: &String| {
        let authority = endpoint.strip_prefix("http://");
        let authority = authority.with_context(|| format!("{endpoint} is not http://HOST:PORT"))?;
        Ok(Target {
            authority: authority.to_owned(),
            tls: None,
            bucket: BUCKET.to_owned(),
            credentials: credentials.clone(),
            sign_payload: true,
            host: ClientHost::real(),
        })
    };
    cluster.endpoints.iter().map(target).collect()
}

fn shape_of(cluster: &Cluster) -> Result<Shape> {
    let drives = cluster.nodes.iter().map(|node| node.drives.len()).max().unwrap_or(0);
    let nodes = cluster.nodes.len();
    if !(2..=16).contains(&(nodes * drives)) {
        bail!("the schedule is made for one set of up to 16 drives");
    }
    let shape = Shape::of(nodes, drives);
    let Some(parity) = cluster.env.get("HOLDFAST_PARITY") else { return Ok(shape) };
    let shape = parity.parse().ok().and_then(|parity| shape.with_parity(parity));
    shape.ok_or_else(|| {
        anyhow::anyhow!("HOLDFAST_PARITY must be a number from 1 to half of the set")
    })
}

fn schedule(args: &Args, shape: Shape, length: Duration) -> Vec<Episode> {
    if args.lasting.is_some() {
        return Vec::new();
    }
    let mut kinds = args.faults.clone().unwrap_or_else(|| plan::DEFAULT.to_vec());
    // A wiped drive of a pool that retires meanwhile is never rebuilt.
    kinds.retain(|kind| !args.moves || *kind != Kind::Wipe);
    let mut episodes = plan::plan(args.seed, length.as_millis() as u64, shape, &kinds);
    if args.moves {
        moves::spread(&mut episodes, shape);
    }
    episodes
}

/// Starts the faults and the pool commands. The task ends after both, with what they did.
async fn disturb(
    args: &Args,
    dir: &Path,
    injector: &Injector,
) -> Result<(Instant, JoinHandle<(faults::Done, Vec<&'static str>)>)> {
    let shared = &injector.shared;
    let cluster = Cluster::load(dir)?;
    let shape = shape_of(&cluster)?;
    let secret = cluster.env["HOLDFAST_CLUSTER_SECRET"].clone();
    if args.moves {
        let volumes = pool::start(dir, shape.nodes as u16, shape.drives as u16, false)?;
        moves::add_pool(shared, &volumes).await?;
    }
    let length = Duration::from_secs_f64(args.minutes * 60.0);
    let nodes = Cluster::load(dir)?.nodes.len();
    let end = Instant::now() + length;
    let episodes = schedule(args, shape, length);
    let faults = faults::run(injector.clone(), secret, episodes, nodes, end);
    let shared = shared.clone();
    let has_moves = args.moves;
    let seed = args.seed;
    let both = async move {
        if !has_moves {
            return (faults.await, Vec::new());
        }
        let done = tokio::join!(faults, moves::run(&shared, seed, end));
        moves::finish(&shared).await;
        done
    };
    Ok((end, tokio::spawn(both)))
}

/// Creates the bucket of the objects. Nodes that have only just found each other may refuse for a moment.
pub async fn create_bucket(client: &mut Client) -> Result<()> {
    const TRIES: usize = 50;
    for _ in 1..TRIES {
        if client.create_bucket().await.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    client.create_bucket().await.context("create the bucket")
}

/// Creates the objects' bucket, and the state that its clients share.
async fn prepare(args: &Args, cluster: &Cluster) -> Result<Arc<Shared>> {
    let targets = targets(cluster)?;
    create_bucket(&mut Client::new(targets[0].clone())).await?;
    // Leaks of multipart objects show only when many are overwritten.
    let uploads = if args.lasting.is_some() { 10 } else { 0 };
    let shared = Shared::new(args.seed, targets).with_uploads(uploads);
    let mix = Mix { is_suspended: args.suspended, ..Mix::default() };
    Ok(Arc::new(Shared { mix, ..shared }))
}

/// Runs all clients until `end`. Returns how many buckets came and went, and how many anonymous
/// connections there were.
async fn run_clients(
    args: &Args,
    cluster: &Cluster,
    shared: &Arc<Shared>,
    version_book: &Arc<VersionBook>,
    end: Instant,
) -> Result<(usize, u64)> {
    let workers: Vec<_> = (0..args.clients)
        .map(|number| tokio::spawn(Worker::new(shared.clone(), args.seed, number).work(end)))
        .chain([tokio::spawn(version_book.clone().run(args.seed, end))])
        .collect();
    let lives = tokio::spawn(life::live(shared.clone(), args.seed, end));
    let nodes = strangers::nodes(cluster)?;
    let strangers = tokio::spawn(strangers::bother(nodes, &[], STRANGERS, args.seed, end));
    for worker in workers {
        worker.await.context("a client")?;
    }
    Ok((lives.await?, strangers.await?.values().sum()))
}

/// The fields of [`Report`] that describe the load and the faults.
struct Activity {
    bucket_lives: usize,
    strangers: u64,
    faults: faults::Done,
    pool_commands: Vec<&'static str>,
}

/// Runs the clients and the faults to their end.
async fn run_load(
    args: &Args,
    dir: &Path,
    shared: &Arc<Shared>,
    version_book: &Arc<VersionBook>,
    drives: Option<Arc<SmallDrives>>,
    webhook: Option<&Webhook>,
) -> Result<Activity> {
    let cluster = Cluster::load(dir)?;
    let injector =
        Injector { machines: Arc::new(Processes(dir.to_owned())), shared: shared.clone() };
    let (end, disturbances) = disturb(args, dir, &injector).await?;
    webhook.iter().for_each(|webhook| webhook.plan_outage(end));
    let degraded = Degraded { injector, shared: shared.clone(), seed: args.seed, drives };
    let lasting = args.lasting.map(|fault| tokio::spawn(degraded.run(fault, end)));
    let (bucket_lives, strangers) = run_clients(args, &cluster, shared, version_book, end).await?;
    let (faults, pool_commands) = disturbances.await?;
    OptionFuture::from(lasting).await.transpose()?;
    Ok(Activity { bucket_lives, strangers, faults, pool_commands })
}

async fn torture(
    args: &Args,
    dir: &Path,
    drives: Option<Arc<SmallDrives>>,
    webhook: Option<TcpListener>,
) -> Result<Report> {
    let cluster = Cluster::load(dir)?;
    let shared = prepare(args, &cluster).await?;
    let _probes = processes::watch_stalls(dir, &shared)?;
    // Versions would never free the space that clients of full drives wait for.
    let version_clients = if drives.is_some() { 0 } else { args.version_clients };
    let version_book = VersionBook::create(&shared, version_clients).await?;
    let older = if args.suspended {
        suspended::prepare(&shared, suspended::GROUPS).await?
    } else {
        Vec::new()
    };
    let listener = webhook.map(tokio::net::TcpListener::from_std).transpose()?;
    let webhook = listener.map(|it| Webhook::subscribe(events::accept_from(it), &shared));
    let webhook = OptionFuture::from(webhook).await.transpose()?;
    let Activity { bucket_lives, strangers, faults, pool_commands } =
        run_load(args, dir, &shared, &version_book, drives, webhook.as_deref()).await?;
    let counts = shared.book.counts();
    settle::finish_uploads(&shared, args.seed).await;
    let scrub = settle::scrub_to_full_width(&shared).await;
    settle::read_all(&shared, args.seed).await;
    let keys = shared.book.keys().len();
    let events = settle::check_all(&shared);
    let notifications = OptionFuture::from(webhook.as_ref().map(|it| it.check(&shared))).await;
    let versions = version_book.check_all(args.seed).await;
    suspended::check(&shared, &older).await?;
    // The checks delete the objects, which explain a violation.
    let resources = match shared.book.violations().is_empty() {
        true => Some(resources::check(dir, &shared, &version_book, args.minutes).await?),
        false => None,
    };
    let shape = shape_of(&cluster)?;
    let explained = shared.check_availability(shape);
    let failing = shared.availability().nodes_with_io_errors(shape);
    defects(dir, &failing)?.into_iter().for_each(|what| shared.book.violation(what));
    Ok(Report {
        kind: "torture",
        seed: args.seed,
        minutes: args.minutes,
        sabotage: args.sabotage.clone(),
        operations: counts.operations,
        checked: counts.checked,
        refused: counts.refused,
        unknown: counts.unknown,
        unknown_percent: 100.0 * counts.unknown as f64 / counts.operations.max(1) as f64,
        events,
        keys,
        bucket_lives,
        versions,
        notifications,
        strangers,
        faults,
        pool_commands,
        lasting: args.lasting,
        resources,
        full_width_seconds: scrub.seconds,
        scrub,
        causes: shared.book.causes(),
        explained,
        violations: shared.book.violations(),
    })
}
