//! `adminctl`: the command-line tool that inspects and manages a Holdfast cluster.
//!
//! This crate defines the command line, and prints results as tables or JSON. It sends signed
//! requests to the S3 endpoints of nodes, and each change is made by the node that it concerns.
//! Commands that prepare this machine need no node.
//!
//! | module | holds |
//! |---|---|
//! | `accept` | continuing with drives that have lost writes |
//! | `anonymous` | bucket policies for the image's `mc anonymous set` |
//! | `applications` | a bucket and a key for an application |
//! | `apply` | buckets and users from a provisioning file |
//! | `backup` | making sure that copies of the drives are consistent with each other |
//! | `buckets` | creating buckets, and their usage and quotas |
//! | `cache` | warming caches and gateways, and their status |
//! | `cache_path` | a model as a directory on this machine |
//! | `client` | signing admin requests and sending them to a node |
//! | `confirm` | the question before a command with lasting effects |
//! | `events` | the targets of bucket notifications |
//! | `help` | the commands of `--help`, grouped by task |
//! | `hub` | the repositories and tokens of the model hub |
//! | `import` | copies objects, settings and users from MinIO or another S3 server |
//! | `jobs` | bucket jobs |
//! | `level` | the cluster level |
//! | `kms` | the keys for encryption at rest |
//! | `kms_removal` | removing a key, and starting a new key ring |
//! | `losses` | listing the keys that a command will give up |
//! | `members` | the commands `drive`, `set` and `heal`, and which nodes they are sent to |
//! | `metrics` | Prometheus metrics, and the token for scraping them |
//! | `nodes` | checking the machines of all nodes, and the network between them |
//! | `perf` | how fast drives, network and objects are |
//! | `pools` | planning, adding, widening, rebalancing and decommissioning pools |
//! | `preflight` | whether this machine is fit for a node |
//! | `prepare` | file systems and mounts for this machine's data drives |
//! | `progress_bar` | the progress of a command that waits for the nodes |
//! | `quarantine` | versions that cannot be restored |
//! | `quorum_warning` | the warning before a command costs a set its quorum |
//! | `redundancy` | the measured redundancy of the erasure sets |
//! | `replicate` | the replication and mirroring of buckets |
//! | `scrub` | controlling the scrub and showing its status |
//! | `settings` | the endpoint, credentials and volumes of the node on this machine |
//! | `site` | the standby site, and failover |
//! | `sizes` | the limits and buffer sizes of each node |
//! | `status` | capacity, problems, whether a node can be stopped, and why a request was slow |
//! | `support` | an archive of diagnostic data for troubleshooting |
//! | `tables` | tables for people |
//! | `tiers` | the tiers to which lifecycle rules move versions |
//! | `top` | live rates of requests, drive I/O and network traffic |
//! | `trace` | printing client requests as they complete |
//! | `users` | users, groups, policies and access keys |
//! | `volumes` | parsing the drive directories that a command line names |
//! | `wipe` | removes a cluster's files from this machine |

mod accept;
mod anonymous;
mod applications;
mod apply;
mod backup;
mod buckets;
mod cache;
mod cache_path;
mod client;
mod confirm;
mod events;
mod help;
mod hub;
mod import;
mod jobs;
mod kms;
mod kms_removal;
mod level;
mod losses;
mod members;
mod metrics;
mod nodes;
mod perf;
mod pools;
mod preflight;
mod prepare;
mod progress_bar;
mod quarantine;
mod quorum_warning;
mod redundancy;
mod replicate;
mod scrub;
mod settings;
mod site;
mod sizes;
mod status;
mod support;
mod tables;
mod tiers;
mod top;
mod trace;
mod users;
mod volumes;
mod wipe;

use std::{
    ffi::OsString,
    io::{ErrorKind, Write as _},
    path::PathBuf,
    process::ExitCode,
};

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand, parser::ValueSource};
pub use client::transport::AdminHost;
use client::{Client, ClientError, routes};
use holdfast_preflight::text::printable;
use holdfast_types::amount::parse_bytes;
use losses::LossOptions;
use metrics::MetricsCommand;

/// Inspect and manage a Holdfast cluster.
///
/// Exit code 0 means that the command ran, even if it reports an unhealthy cluster. The checks
/// `health`, `status stop`, `preflight`, `perf`, `kms status`, `replicate verify` and `import` exit
/// with code 1 when they fail. So does a command that did only part of its work.
#[derive(Parser)]
#[command(name = "adminctl", version = env!("BUILD_VERSION"))]
struct Arguments {
    /// S3 endpoint of any node. On a node, the default follows the service's settings.
    #[arg(long, global = true, env = "HOLDFAST_ENDPOINT", default_value = settings::ENDPOINT)]
    endpoint: String,
    /// CA certificate (PEM) for verifying an https:// endpoint. Defaults to the system's CAs and,
    /// on a node, those of its certificates directory.
    #[arg(long, global = true, env = "HOLDFAST_CA", value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Print JSON instead of tables.
    #[arg(long, global = true)]
    json: bool,
    /// Access key. On a node, the default is the root user from the service's settings.
    #[arg(long, global = true, env = "HOLDFAST_ROOT_USER")]
    user: Option<String>,
    /// Secret key. Prefer the environment variable, which is not visible in the process list.
    #[arg(
        long,
        global = true,
        env = "HOLDFAST_ROOT_PASSWORD",
        hide_env_values = true,
        allow_hyphen_values = true
    )]
    password: Option<String>,
    /// Session token, if the access key and secret key are temporary credentials (STS).
    #[arg(long, global = true, env = "HOLDFAST_SESSION_TOKEN", hide_env_values = true)]
    session_token: Option<String>,
    #[command(subcommand)]
    subject: AdminCommand,
}

#[derive(Subcommand)]
enum AdminCommand {
    /// Check that a node accepts writes (exit code 0 if it does). Needs no credentials, so it suits
    /// container health checks and scripts.
    Health,
    /// Show capacity, current problems, and whether the node is safe to stop.
    Status(status::StatusArgs),
    /// Stream client requests from all nodes, one line per completed request, until Ctrl-C.
    Trace(trace::Trace),
    /// Show live request, drive and network activity until Ctrl-C.
    #[command(subcommand)]
    Top(top::Top),
    /// Benchmark a live cluster. The tests use at most half of a drive's or NIC's throughput.
    #[command(subcommand)]
    Perf(perf::Perf),
    /// Collect diagnostic data for troubleshooting.
    #[command(subcommand)]
    Support(support::Support),
    /// Check that this machine is ready to run a node: CPUs, drives, network and clock.
    ///
    /// Works without a running daemon. With --nodes, checks all nodes through their daemons, and
    /// the network between them. Exits with code 1 if a check fails.
    Preflight(preflight::Preflight),
    /// Show cluster information and limits, or wipe a cluster.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Show the cluster level, or raise it after an upgrade to enable new features.
    #[command(subcommand)]
    Level(level::LevelCommand),
    /// List, prepare and replace drives, or take them offline.
    #[command(subcommand)]
    Drive(DriveCommand),
    /// Plan, add, widen, rebalance and decommission server pools.
    #[command(subcommand)]
    Pool(pools::PoolSubcommand),
    /// Inspect and recover erasure sets.
    #[command(subcommand)]
    Set(SetCommand),
    /// Monitor and control healing and drive rebuilds on all nodes.
    #[command(subcommand)]
    Heal(HealCommand),
    /// Monitor and control the scrub, which rereads all live data on every drive to find and heal
    /// silent corruption (bit rot).
    #[command(subcommand)]
    Scrub(ScrubCommand),
    /// Make sure that your copies or snapshots of the drives are of one moment. See
    /// docs/backup.md.
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Inspect object versions that have too few intact shards to be restored. Their remaining
    /// shards are kept.
    #[command(subcommand)]
    Quarantine(QuarantineCommand),
    /// Create or update the buckets, policies, users, groups and access keys that a file lists.
    ///
    /// Validates the whole file first. Disables the users and access keys that the file no longer
    /// has, and withdraws its other former grants. Needs the root credentials. See
    /// docs/provisioning.md for the format.
    Apply(apply::ApplyArgs),
    /// Create buckets, show how much they contain, and set their quotas and handling of keys.
    #[command(subcommand)]
    Bucket(buckets::BucketSubcommand),
    /// Manage the webhook, Kafka and NATS targets of bucket notifications, and show their backlogs.
    #[command(subcommand)]
    Events(events::EventsCommand),
    /// Manage the buckets on other S3 servers to which lifecycle rules move old objects.
    #[command(subcommand)]
    Tier(tiers::TierCommand),
    /// Replicate or mirror buckets to other servers, and show their recovery points.
    #[command(subcommand)]
    Replicate(replicate::ReplicateCommand),
    /// Keep a read-only standby cluster, and switch or fail over to it.
    #[command(subcommand)]
    Site(site::SiteCommand),
    /// Manage the model hub, from which Hugging Face clients load models and datasets.
    ///
    /// Needs HOLDFAST_HUB_BUCKET on the nodes. Name a model as ORG/NAME, a dataset as
    /// datasets/ORG/NAME, and a kernel as kernels/ORG/NAME.
    #[command(subcommand)]
    Hub(hub::HubCommand),
    /// Get a model as a directory from `holdfastd cache`, and warm or inspect the caches.
    #[command(subcommand)]
    Cache(cache::CacheCommand),
    /// Move buckets and users from MinIO or another S3 server into this cluster.
    ///
    /// Keeps versions with their IDs, times, ETags, tags and locks, and never writes to the source.
    /// Run `plan`, repeat `run` until it finds little to copy, stop the writes to the source, then
    /// `run --last-pass` and `finish`. Set SOURCE_ACCESS_KEY and SOURCE_SECRET_KEY to the source's
    /// credentials, or pass --drives to read the drives of a stopped MinIO. The source can also be
    /// the directory that `holdfastd salvage` has written.
    #[command(subcommand)]
    Import(import::ImportCommand),
    /// Monitor and control bucket jobs: lifecycle, heal, rewrap, and replication's verify and
    /// repair.
    #[command(subcommand)]
    Jobs(jobs::JobsCommand),
    /// Show where an object is stored.
    #[command(subcommand)]
    Object(ObjectCommand),
    /// Give an application its bucket and a key that is limited to it.
    #[command(subcommand)]
    App(applications::AppCommand),
    /// Manage users.
    #[command(subcommand)]
    User(users::UserCommand),
    /// Manage groups of users that share policies.
    #[command(subcommand)]
    Group(users::GroupCommand),
    /// Manage IAM policies, and find out why a request is allowed or denied.
    #[command(subcommand)]
    Policy(users::PolicyCommand),
    /// Manage access keys (service accounts) for applications.
    #[command(subcommand, name = "accesskey")]
    AccessKey(users::AccessKeyCommand),
    /// Manage the keys for encryption at rest.
    #[command(subcommand)]
    Kms(kms::KmsCommand),
    /// Show Prometheus metrics, or create a token for scraping them.
    #[command(subcommand)]
    Metrics(MetricsCommand),
    /// Set anonymous access in the bucket policy on standard input, and print the result.
    #[command(hide = true)]
    AnonymousPolicy(anonymous::AnonymousArgs),
}

#[derive(Subcommand)]
enum ClusterCommand {
    /// Show nodes, pools, erasure sets, capacity, and how many more failures each set tolerates.
    Info,
    /// Show each node's concurrency limits and buffer sizes, and the resources that they are
    /// derived from.
    Sizes,
    /// Forget a node's crashes, or the faults of one of its disks, after fixing their cause.
    ///
    /// Otherwise, `adminctl status` reports them until a week after the last one.
    ClearFaults {
        /// URL or host name of the node.
        node: String,
        /// Path of the disk on that node. Omit it to forget the node's crashes.
        path: Option<String>,
    },
    /// Permanently delete a cluster's files from this machine's drives.
    ///
    /// Refuses to run while a daemon is running. Lists the data to be deleted, then asks you to
    /// confirm with the cluster ID.
    Wipe(wipe::Wipe),
}

#[derive(Subcommand)]
enum DriveCommand {
    /// List all drives and their states.
    List,
    /// Format and mount this machine's empty data drives, and set their owner.
    ///
    /// Works without a running daemon. Shows the plan first and skips steps that are already done.
    /// Never erases a disk that contains data, unless you pass it both as DEVICE and with --erase.
    Prepare(prepare::PrepareArgs),
    /// Show one drive.
    Show {
        /// Drive ID, or the drive's path if no other drive has the same path.
        drive: String,
    },
    /// Take a drive offline until you bring it back online or its node restarts.
    Offline {
        /// Drive ID, or the drive's path if no other drive has the same path.
        drive: String,
        /// Do not ask for confirmation if the drive's erasure set would lose its quorum.
        #[arg(long)]
        yes: bool,
    },
    /// Bring an offline drive back online.
    Online {
        /// Drive ID, or the drive's path if no other drive has the same path.
        drive: String,
    },
    /// Continue with drives that have lost writes, after a restore from a backup or after damage.
    ///
    /// Shows what may be lost, and asks before it changes anything. Covers the whole cluster, needs
    /// no quorum, and is safe to repeat. Drives that their erasure set can rebuild are left alone.
    Accept(accept::AcceptArgs),
    /// Move a drive's files aside and rebuild it as a new drive in the same directory.
    ///
    /// First lists the versions that have too few shards without this drive. It asks for
    /// confirmation if there are any, or if the drive's erasure set would lose its quorum.
    Replace {
        /// Drive ID, or the drive's path if no other drive has the same path.
        drive: String,
        #[command(flatten)]
        options: LossOptions,
    },
}

#[derive(Subcommand)]
enum SetCommand {
    /// List all erasure sets with their failure tolerance and running rebuilds.
    List,
    /// Show one erasure set and its drives.
    Show {
        /// Index of the erasure set.
        set: u32,
    },
    /// Recover an erasure set that has permanently lost more drives than it tolerates.
    ///
    /// Objects with too few remaining shards are lost. The command lists them first, and asks for
    /// confirmation.
    Recover {
        /// Index of the erasure set.
        set: u32,
        /// IDs of the permanently lost drives.
        #[arg(long, required = true, num_args = 1..)]
        dead: Vec<String>,
        #[command(flatten)]
        options: LossOptions,
    },
}

#[derive(Subcommand)]
enum HealCommand {
    /// Run pending repairs, and compare all drives to find and restore missing shards. The
    /// comparison also runs every seven days. Drive rebuilds start automatically.
    Start,
    /// Show the progress, throughput and remaining time of rebuilds and healing, the measured
    /// redundancy, and the objects that wait to be re-encoded after an outage.
    Status,
    /// Pause rebuilds, healing, comparisons and re-encoding. A node resumes them when it restarts.
    Pause,
    /// Resume paused rebuilds, healing, comparisons and re-encoding.
    Resume,
    /// Limit the throughput of rebuilds, healing, comparisons and re-encoding on each node, until
    /// that node restarts.
    Rate {
        /// Bytes per second, such as 50000000, 50M or 48MiB. Use 0 for no limit.
        #[arg(value_parser = parse_bytes)]
        bytes: u64,
    },
}

#[derive(Subcommand)]
enum ScrubCommand {
    /// Start a scrub pass now, or resume a paused one. A pass starts automatically every seven
    /// days.
    Start,
    /// Show each drive's progress, the corruption found, and its last complete pass.
    Status,
    /// Pause the scrub.
    Pause,
    /// Resume a paused scrub.
    Resume,
    /// Set the scrub's read rate on each drive.
    Rate {
        /// Bytes per second, such as 50000000, 50M or 48MiB.
        #[arg(value_parser = parse_bytes)]
        bytes: u64,
    },
}

#[derive(Subcommand)]
enum QuarantineCommand {
    /// List the quarantined versions on all nodes. An entry disappears when the version is healed,
    /// overwritten or deleted.
    List,
    /// Show the quarantined versions of one object.
    Show {
        /// Bucket name.
        bucket: String,
        /// Object key.
        key: String,
    },
    /// Try to restore an object now and report the result, for example after offline drives have
    /// come back. This also keeps a version that only some drives have, and ends the report of a
    /// lost write whose key has its previous state again.
    Restore {
        /// Bucket name.
        bucket: String,
        /// Object key.
        key: String,
    },
}

#[derive(Subcommand)]
enum ObjectCommand {
    /// Show where each shard of an object is stored.
    Locate {
        /// Bucket name.
        bucket: String,
        /// Object key.
        key: String,
    },
}

impl Arguments {
    /// Reads a command line.
    fn read<T: Into<OsString> + Clone>(
        line: impl IntoIterator<Item = T>,
    ) -> clap::error::Result<Self> {
        let matches = help::with_groups(Self::command()).try_get_matches_from(line)?;
        let mut read = Self::from_arg_matches(&matches)?;
        let node = settings::NodeSettings::load();
        let is_default = matches.value_source("endpoint") == Some(ValueSource::DefaultValue);
        if is_default || read.endpoint.is_empty() {
            read.endpoint = volumes::local_endpoint(&node);
        }
        read.ca = read.ca.or_else(|| node.certs_dir());
        [read.user, read.password] = node.complete_credentials([read.user, read.password]);
        if let AdminCommand::Policy(users::PolicyCommand::Explain(asked)) = &mut read.subject {
            let is_typed = |name| matches.value_source(name) == Some(ValueSource::CommandLine);
            let is_alone = read.user.is_none() || (is_typed("password") && !is_typed("user"));
            read.user = asked.resolve_user_option(is_alone).or(read.user);
        }
        Ok(read)
    }
}

/// The command line, for its man pages and completions.
#[must_use]
pub fn command() -> clap::Command {
    Arguments::command()
}

/// Carries out the command line of this process, and prints the result.
pub async fn start() -> ExitCode {
    let arguments = Arguments::read(std::env::args_os()).unwrap_or_else(|error| error.exit());
    let json = arguments.json;
    match &arguments.subject {
        AdminCommand::Preflight(asked) if asked.nodes.is_none() => {
            return preflight::run(asked, json);
        }
        AdminCommand::Drive(DriveCommand::Prepare(asked)) => return prepare::run(asked, json),
        AdminCommand::Cluster(ClusterCommand::Wipe(asked)) => return wipe::run(asked, json),
        AdminCommand::Pool(pools::PoolSubcommand::Plan(args)) => {
            return finish(pools::shapes::run(args, json));
        }
        AdminCommand::AnonymousPolicy(args) => return finish(anonymous::run(args)),
        _ => {}
    }
    let (text, code) = match run(AdminHost::real(), arguments).await {
        Ok((text, code)) if json => (as_json(text), code),
        // Keys, paths and messages from drives are untrusted text, so make them safe to print.
        Ok((text, code)) => (printable(&text), code),
        // A reader that has seen enough (`| head`) closes the pipe, which is no error.
        Err(ClientError::Output(error)) if error.kind() == ErrorKind::BrokenPipe => {
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            eprintln!("adminctl: {}\n{}", printable(&error.to_string()), error.cure());
            if !json {
                return ExitCode::FAILURE;
            }
            let document = serde_json::json!({ "error": error.to_string(), "cure": error.cure() });
            (format!("{document:#}"), ExitCode::FAILURE)
        }
    };
    print(&text, code)
}

/// Runs a command for a cluster on another host, such as a simulated one, and returns its output.
/// `line` must name the endpoint and the credentials.
///
/// # Errors
/// The output or the error of a command that would not exit with code 0.
pub async fn run_on(host: AdminHost, line: Vec<String>) -> Result<String, String> {
    let parsed = Arguments::try_parse_from(line).map_err(|error| error.to_string())?;
    match run(host, Arguments { ca: None, session_token: None, ..parsed }).await {
        Ok((text, code)) if code == ExitCode::SUCCESS => Ok(text),
        Ok((text, _)) => Err(text),
        Err(error) => Err(format!("{error}\n{}", error.cure())),
    }
}

/// Prints the result of a command that needs no node.
fn finish(done: Result<String, String>) -> ExitCode {
    match done {
        Ok(text) => print(&text, ExitCode::SUCCESS),
        Err(error) => {
            eprintln!("adminctl: {}", printable(&error));
            ExitCode::FAILURE
        }
    }
}

/// Prints an error, and returns exit code 2, which `clap` also uses for invalid arguments.
fn refuse(error: &str) -> ExitCode {
    eprintln!("adminctl: {error}");
    ExitCode::from(2)
}

fn print(text: &str, code: ExitCode) -> ExitCode {
    match writeln!(std::io::stdout(), "{text}") {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            eprintln!("adminctl: cannot write the output: {error}");
            ExitCode::FAILURE
        }
        _ => code,
    }
}

/// Returns a command's output as JSON. Output that is not JSON already becomes the `message` field
/// of an object.
fn as_json(text: String) -> String {
    match serde_json::from_str::<serde::de::IgnoredAny>(&text) {
        Ok(_) => text,
        Err(_) => format!("{:#}", serde_json::json!({ "message": text })),
    }
}

async fn run(host: AdminHost, arguments: Arguments) -> Result<(String, ExitCode), ClientError> {
    if let AdminCommand::Cache(cache::CacheCommand::Path(args)) = &arguments.subject {
        let keys = [arguments.user, arguments.password, arguments.session_token];
        let ca = arguments.ca.as_deref();
        let caller = cache_path::CacheCaller { host, endpoint: &arguments.endpoint, ca, keys };
        let path = Box::pin(cache_path::run(caller, args, arguments.json)).await?;
        return Ok((path, ExitCode::SUCCESS));
    }
    let (user, password) = match (arguments.user, arguments.password) {
        (Some(user), Some(password)) => (user, password),
        // The health check needs no credentials, so empty ones are enough.
        _ if matches!(arguments.subject, AdminCommand::Health) => Default::default(),
        _ => return Err(ClientError::NoCredentials),
    };
    if let AdminCommand::Metrics(MetricsCommand::Token { days }) = arguments.subject {
        return Ok((metrics::token(&user, &password, days), ExitCode::SUCCESS));
    }
    let client = Client::new(host, &arguments.endpoint, arguments.ca.as_deref(), user, password)?
        .with_session_token(arguments.session_token);
    let json = arguments.json;
    let (text, is_good) = match arguments.subject {
        AdminCommand::Status(asked) => status::run(&client, &asked, json).await?,
        AdminCommand::Apply(args) => (apply::run(client, &args, json).await?, true),
        AdminCommand::Kms(command) => kms::run(&client, &command, json).await?,
        AdminCommand::Tier(command) => Box::pin(tiers::run(client, command, json)).await?,
        AdminCommand::Import(command) => Box::pin(import::run(client, &command, json)).await?,
        AdminCommand::Perf(test) => perf::run(client, &test, json).await?,
        AdminCommand::Trace(asked) => match trace::run(&client, &asked, json).await? {},
        AdminCommand::Preflight(asked) => {
            nodes::run(client, &asked.nodes.unwrap_or_default(), json).await?
        }
        subject => match answer(&client, subject, json).await {
            Err(ClientError::PartlyDone(report)) => (report, false),
            done => (done?, true),
        },
    };
    Ok((text, if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }))
}

/// Runs a command that returns only its output, with no separate verdict for the exit code.
async fn answer(client: &Client, subject: AdminCommand, json: bool) -> Result<String, ClientError> {
    match subject {
        AdminCommand::Health => client.get("/_health/ready", &[]).await.map(|_| "ready".to_owned()),
        AdminCommand::Support(support::Support::Bundle(asked)) => {
            support::bundle(client, &asked).await
        }
        AdminCommand::Top(what) => top::run(client, &what, json).await,
        AdminCommand::Status(_)
        | AdminCommand::Apply(_)
        | AdminCommand::Import(_)
        | AdminCommand::Kms(_)
        | AdminCommand::Perf(_)
        | AdminCommand::Preflight(_)
        | AdminCommand::Tier(_)
        | AdminCommand::Trace(_) => {
            unreachable!("it was answered with a code")
        }
        AdminCommand::Drive(
            command @ (DriveCommand::Show { .. }
            | DriveCommand::Offline { .. }
            | DriveCommand::Online { .. }
            | DriveCommand::Replace { .. }),
        ) => members::drive(client, &command, json).await,
        AdminCommand::Drive(DriveCommand::Accept(args)) => {
            Box::pin(accept::run(client, &args, json)).await
        }
        AdminCommand::Backup(command) => backup::run(client, &command).await,
        AdminCommand::Bucket(command) => buckets::run(client, &command, json).await,
        AdminCommand::Events(command) => events::run(client, &command, json).await,
        AdminCommand::Site(command) => Box::pin(site::run(client, &command, json)).await,
        AdminCommand::Hub(command) => Box::pin(hub::run(client, &command, json)).await,
        AdminCommand::Cache(command) => Box::pin(cache::run(client, &command, json)).await,
        AdminCommand::Jobs(command) => jobs::run(client, &command, json).await,
        AdminCommand::Replicate(command) => replicate::run(client, &command, json).await,
        AdminCommand::Level(command) => level::run(client, &command, json).await,
        AdminCommand::Pool(command) => pools::run(client, &command, json).await,
        AdminCommand::Set(command) => members::set(client, command, json).await,
        AdminCommand::Scrub(command) => scrub::scrub(client, &command, json).await,
        AdminCommand::Quarantine(command) => quarantine::quarantine(client, &command, json).await,
        AdminCommand::Heal(command) => members::heal(client, &command, json).await,
        AdminCommand::App(command) => Box::pin(applications::run(client, command, json)).await,
        AdminCommand::User(command) => users::user(client, command, json).await,
        AdminCommand::Group(command) => users::group(client, command, json).await,
        AdminCommand::Policy(command) => users::policy(client, command, json).await,
        AdminCommand::AccessKey(command) => users::access_key(client, command, json).await,
        AdminCommand::Cluster(ClusterCommand::Sizes) => sizes::sizes(client, json).await,
        AdminCommand::Cluster(ClusterCommand::ClearFaults { node, path }) => {
            members::clear_faults(client, &node, path.as_deref()).await
        }
        AdminCommand::Cluster(ClusterCommand::Info) => {
            client.fetch(routes::CLUSTER, &[], &()).await?.show(json, tables::cluster)
        }
        AdminCommand::Drive(DriveCommand::List) => {
            client.fetch(routes::DRIVES, &[], &()).await?.show(json, |all| tables::drives(all))
        }
        AdminCommand::Object(ObjectCommand::Locate { bucket, key }) => {
            let query = [("bucket", bucket.as_str()), ("key", key.as_str())];
            client.fetch(routes::OBJECT, &query, &()).await?.show(json, tables::object)
        }
        AdminCommand::Metrics(_) => metrics::show(client).await,
        AdminCommand::Drive(DriveCommand::Prepare(_))
        | AdminCommand::AnonymousPolicy(_)
        | AdminCommand::Cluster(ClusterCommand::Wipe(_)) => {
            unreachable!("it was carried out without a node")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        command().debug_assert();
    }

    #[test]
    fn flags_stand_anywhere() {
        let line = ["adminctl", "object", "locate", "b", "k//..", "--json", "--user", "u"];
        let parsed = Arguments::try_parse_from(line).unwrap();
        assert!(parsed.json);
        let AdminCommand::Object(ObjectCommand::Locate { key, .. }) = parsed.subject else {
            panic!("another command");
        };
        assert_eq!(key, "k//..");
    }

    #[test]
    fn programs_get_json_whatever_was_asked() {
        assert_eq!(as_json("[1]".to_owned()), "[1]");
        let message: serde_json::Value =
            serde_json::from_str(&as_json("done \"x\"".to_owned())).unwrap();
        assert_eq!(message["message"], "done \"x\"");
    }
}
