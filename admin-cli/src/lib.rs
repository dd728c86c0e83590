//! `adminctl`: asks a Holdfast cluster how it is, and tells its nodes what to do about drives.
//!
//! Owns the command line, its tables and its JSON. Talks to nodes' S3 endpoints with signed requests;
//! what it changes is done by the node it is about. Commands that prepare this machine need no node.
//!
//! | module | holds |
//! |---|---|
//! | `client` | one signed request |
//! | `environment` | what variables say of the cluster to ask |
//! | `members` | drives, sets and healing: which nodes are asked |
//! | `metrics` | figures for Prometheus, and its token |
//! | `nodes` | whether all nodes of the cluster are fit, and the network between them |
//! | `perf` | how fast drives, network and objects are |
//! | `preflight` | whether this machine is fit for a node |
//! | `prepare` | file systems and mounts for this machine's data drives |
//! | `quarantine` | versions that cannot be restored |
//! | `scrub` | the scrub: orders and its table |
//! | `sizes` | what each node takes on at a time |
//! | `status` | how full it is, what is wrong, what may stop, why a request was slow |
//! | `support` | an archive with all that helps to find a fault |
//! | `tables` | tables for people |
//! | `top` | what requests, drives and the network do now |
//! | `trace` | requests as they end |
//! | `users` | users, groups, policies and access keys |
//! | `volumes` | volumes on the command line |
//! | `wipe` | removes a cluster's files from this machine |

mod client;
mod environment;
mod members;
mod metrics;
mod nodes;
mod perf;
mod preflight;
mod prepare;
mod quarantine;
mod scrub;
mod sizes;
mod status;
mod support;
mod tables;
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
use client::{Client, ClientError};
use holdfast_preflight::text::printable;
use holdfast_types::{
    amount::parse_bytes,
    view::{ClusterView, DriveView, ObjectView},
};
use metrics::MetricsCommand;
use serde::{Serialize, de::DeserializeOwned};

/// Asks a Holdfast cluster how it is, and tells it what to do about drives. Exit code 0 means that it answered, however ill it is.
#[derive(Parser)]
#[command(name = "adminctl", version)]
struct Arguments {
    /// S3 endpoint of any node.
    #[arg(long, global = true, env = "HOLDFAST_ENDPOINT", default_value = environment::ENDPOINT)]
    endpoint: String,
    /// The authority (PEM) that the endpoint's certificate is checked against, for https://; those of the
    /// operating system when left out.
    #[arg(long, global = true, env = "HOLDFAST_CA", value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Print JSON for programs instead of tables for people.
    #[arg(long, global = true)]
    json: bool,
    /// Access key.
    #[arg(long, global = true, env = "HOLDFAST_ROOT_USER")]
    user: Option<String>,
    /// Secret key. The environment keeps it out of the list of processes.
    #[arg(
        long,
        global = true,
        env = "HOLDFAST_ROOT_PASSWORD",
        hide_env_values = true,
        allow_hyphen_values = true
    )]
    password: Option<String>,
    #[command(subcommand)]
    subject: AdminCommand,
}

#[derive(Subcommand)]
enum AdminCommand {
    /// Whether a node takes writes: exit code 0 when it does. Needs no credentials; for containers and scripts.
    Health,
    /// How full the cluster is, what is wrong, and whether the node asked may stop now.
    Status(status::StatusArgs),
    /// The requests of all nodes' clients, a line each as they end, until Ctrl-C.
    Trace(trace::Trace),
    /// What requests, drives and the network do now, until Ctrl-C.
    #[command(subcommand)]
    Top(top::Top),
    /// How fast the cluster is, while it serves: tests take half of a drive or network card at most.
    #[command(subcommand)]
    Perf(perf::Perf),
    /// Help for those who look for a fault.
    #[command(subcommand)]
    Support(support::Support),
    /// Check whether this machine is fit for a node: processors, drives, network, clock. Needs no daemon. With --nodes,
    /// check all nodes through their daemons, and the network between them. Exit code 1 when something failed.
    Preflight(preflight::Preflight),
    /// The cluster as a whole.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Drives.
    #[command(subcommand)]
    Drive(DriveCommand),
    /// Sets.
    #[command(subcommand)]
    Set(SetCommand),
    /// Rebuilding and healing, at every node.
    #[command(subcommand)]
    Heal(HealCommand),
    /// The scrub of every drive, at every node: each live byte is read again, and rot that no reader met
    /// is found and healed.
    #[command(subcommand)]
    Scrub(ScrubCommand),
    /// Versions that too few good shards are left of to restore them. Nothing of them is deleted.
    #[command(subcommand)]
    Quarantine(QuarantineCommand),
    /// Objects.
    #[command(subcommand)]
    Object(ObjectCommand),
    /// Users: who may sign requests, besides root.
    #[command(subcommand)]
    User(users::UserCommand),
    /// Groups of users who share policies.
    #[command(subcommand)]
    Group(users::GroupCommand),
    /// Policies: what users and groups may do.
    #[command(subcommand)]
    Policy(users::PolicyCommand),
    /// Access keys of users, for applications.
    #[command(subcommand, name = "accesskey")]
    AccessKey(users::AccessKeyCommand),
    /// Figures for Prometheus.
    #[command(subcommand)]
    Metrics(MetricsCommand),
}

#[derive(Subcommand)]
enum ClusterCommand {
    /// Nodes, pools, sets, capacity, and how many more failures each set survives.
    Info,
    /// What each node takes on at a time and how large it makes things, and what that follows from.
    Sizes,
    /// Remove a cluster's files from this machine's drives, for good. Needs no daemon, and refuses while one runs. Shows
    /// what goes, and asks for the cluster's id.
    Wipe(wipe::Wipe),
}

#[derive(Subcommand)]
enum DriveCommand {
    /// Every drive with its state.
    List,
    /// Give this machine's empty data drives file systems, mounts and an owner. Needs no daemon. Shows the plan first,
    /// leaves what is done, and never touches a disk that holds anything, unless it is named twice.
    Prepare(prepare::PrepareArgs),
    /// One drive.
    Show {
        /// Its id, or its path when that is the only one of its kind.
        drive: String,
    },
    /// Take a drive out of service until it is put back or its node restarts.
    Offline {
        /// Its id, or its path.
        drive: String,
    },
    /// Put it back.
    Online {
        /// Its id, or its path.
        drive: String,
    },
    /// Set a drive's files aside and rebuild it as a new drive in its folder.
    Replace {
        /// Its id, or its path.
        drive: String,
    },
}

#[derive(Subcommand)]
enum SetCommand {
    /// Every set, how much it survives, and what is being rebuilt.
    List,
    /// One set with its drives.
    Show {
        /// Its index.
        set: u32,
    },
    /// Give up drives that are gone for good, more of them than the set can do without. What has too few
    /// shards left is lost, and listed by the rebuilds of the drives that take their places.
    Recover {
        /// Its index.
        set: u32,
        /// The ids of the drives that are gone.
        #[arg(long, required = true, num_args = 1..)]
        dead: Vec<String>,
    },
}

#[derive(Subcommand)]
enum HealCommand {
    /// Heal what can be healed now; rebuilding begins by itself.
    Start,
    /// What is rebuilt and healed, how fast, and how long it takes.
    Status,
    /// Hold rebuilding, until a node restarts.
    Pause,
    /// Let it go on.
    Resume,
    /// Bound what rebuilding brings at each node, until it restarts.
    Rate {
        /// Bytes a second, as 50000000, 50M or 48MiB; 0: no bound.
        #[arg(value_parser = parse_bytes)]
        bytes: u64,
    },
}

#[derive(Subcommand)]
enum ScrubCommand {
    /// Begin a pass now; one that is held goes on. Passes begin by themselves every seven days.
    Start,
    /// How far each drive is, what it found, and when it last read every live byte.
    Status,
    /// Hold it.
    Pause,
    /// Let it go on.
    Resume,
    /// How fast each drive reads.
    Rate {
        /// Bytes a second, as 50000000, 50M or 48MiB.
        #[arg(value_parser = parse_bytes)]
        bytes: u64,
    },
}

#[derive(Subcommand)]
enum QuarantineCommand {
    /// What every node has on record: what is whole again, or was overwritten or deleted, leaves by itself.
    List,
    /// One object.
    Show {
        /// The bucket.
        bucket: String,
        /// The key.
        key: String,
    },
    /// Try to restore it at once, and say what came of it: after drives that were away are back, say.
    Restore {
        /// The bucket.
        bucket: String,
        /// The key.
        key: String,
    },
}

#[derive(Subcommand)]
enum ObjectCommand {
    /// Where each shard of an object lies.
    Locate {
        /// The bucket.
        bucket: String,
        /// The key.
        key: String,
    },
}

impl Arguments {
    /// Reads a command line.
    fn read<T: Into<OsString> + Clone>(
        line: impl IntoIterator<Item = T>,
    ) -> clap::error::Result<Self> {
        let matches = Self::command().try_get_matches_from(line)?;
        let mut read = Self::from_arg_matches(&matches)?;
        let keys = (&mut read.user, &mut read.password);
        environment::settle(&mut read.endpoint, keys, |name| std::env::var(name).ok());
        if let AdminCommand::Policy(users::PolicyCommand::Explain(asked)) = &mut read.subject {
            let is_typed = |name| matches.value_source(name) == Some(ValueSource::CommandLine);
            let is_alone = read.user.is_none() || (is_typed("password") && !is_typed("user"));
            read.user = asked.settle(is_alone).or(read.user);
        }
        Ok(read)
    }
}

/// The command line, for its man pages and completions.
#[must_use]
pub fn command() -> clap::Command {
    Arguments::command()
}

/// Carries out the command line of this process, and prints what came of it.
pub async fn start() -> ExitCode {
    let arguments = Arguments::read(std::env::args_os()).unwrap_or_else(|error| error.exit());
    let json = arguments.json;
    match &arguments.subject {
        AdminCommand::Preflight(asked) if asked.nodes.is_none() => {
            return preflight::run(asked, json);
        }
        AdminCommand::Drive(DriveCommand::Prepare(asked)) => return prepare::run(asked, json),
        AdminCommand::Cluster(ClusterCommand::Wipe(asked)) => return wipe::run(asked, json),
        _ => {}
    }
    let (text, code) = match run(arguments).await {
        Ok((text, code)) if json => (as_json(text), code),
        // Keys, paths and what drives say are other people's text.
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

/// Prints what came of a command that needs no node.
fn finish(done: Result<String, String>) -> ExitCode {
    match done {
        Ok(text) => print(&text, ExitCode::SUCCESS),
        Err(error) => {
            eprintln!("adminctl: {}", printable(&error));
            ExitCode::FAILURE
        }
    }
}

/// Refuses arguments as `clap` does, with the same code.
fn refuse(error: &str) -> ExitCode {
    eprintln!("adminctl: {error}");
    ExitCode::from(2)
}

fn print(text: &str, code: ExitCode) -> ExitCode {
    match writeln!(std::io::stdout(), "{text}") {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            eprintln!("adminctl: write what was answered: {error}");
            ExitCode::FAILURE
        }
        _ => code,
    }
}

/// Prints the answer to an order: a line for people, `message` for programs.
fn as_json(text: String) -> String {
    match serde_json::from_str::<serde::de::IgnoredAny>(&text) {
        Ok(_) => text,
        Err(_) => format!("{:#}", serde_json::json!({ "message": text })),
    }
}

async fn run(arguments: Arguments) -> Result<(String, ExitCode), ClientError> {
    let (user, password) = match (arguments.user, arguments.password) {
        (Some(user), Some(password)) => (user, password),
        // Nobody looks at its keys.
        _ if matches!(arguments.subject, AdminCommand::Health) => Default::default(),
        _ => return Err(ClientError::NoCredentials),
    };
    if let AdminCommand::Metrics(MetricsCommand::Token { days }) = arguments.subject {
        return Ok((metrics::token(&user, &password, days), ExitCode::SUCCESS));
    }
    let client = Client::new(&arguments.endpoint, arguments.ca.as_deref(), user, password)?;
    let json = arguments.json;
    let (text, is_good) = match arguments.subject {
        AdminCommand::Status(asked) => status::run(&client, &asked, json).await?,
        AdminCommand::Perf(test) => perf::run(client, &test, json).await?,
        AdminCommand::Trace(asked) => match trace::run(&client, &asked, json).await? {},
        AdminCommand::Preflight(asked) => {
            nodes::run(client, &asked.nodes.unwrap_or_default(), json).await?
        }
        subject => (answer(&client, subject, json).await?, true),
    };
    Ok((text, if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }))
}

/// What a node answers when the answer is neither good nor bad.
async fn answer(client: &Client, subject: AdminCommand, json: bool) -> Result<String, ClientError> {
    match subject {
        AdminCommand::Health => client.get("/_health/ready", &[]).await.map(|_| "ready".to_owned()),
        AdminCommand::Support(support::Support::Bundle(asked)) => {
            support::bundle(client, &asked).await
        }
        AdminCommand::Top(what) => top::run(client, &what, json).await,
        AdminCommand::Status(_)
        | AdminCommand::Perf(_)
        | AdminCommand::Preflight(_)
        | AdminCommand::Trace(_) => {
            unreachable!("it was answered with a code")
        }
        AdminCommand::Drive(
            command @ (DriveCommand::Show { .. }
            | DriveCommand::Offline { .. }
            | DriveCommand::Online { .. }
            | DriveCommand::Replace { .. }),
        ) => members::drive(client, &command, json).await,
        AdminCommand::Set(command) => members::set(client, command, json).await,
        AdminCommand::Scrub(command) => scrub::scrub(client, &command, json).await,
        AdminCommand::Quarantine(command) => quarantine::quarantine(client, &command, json).await,
        AdminCommand::Heal(command) => members::heal(client, &command, json).await,
        AdminCommand::User(command) => users::user(client, command, json).await,
        AdminCommand::Group(command) => users::group(client, command, json).await,
        AdminCommand::Policy(command) => users::policy(client, command, json).await,
        AdminCommand::AccessKey(command) => users::access_key(client, command, json).await,
        AdminCommand::Cluster(ClusterCommand::Sizes) => sizes::sizes(client, json).await,
        AdminCommand::Cluster(ClusterCommand::Info) => {
            let view = client.get("/_admin/v1/cluster", &[]).await?;
            shown::<ClusterView>(&view, json, tables::cluster)
        }
        AdminCommand::Drive(DriveCommand::List) => {
            let view = client.get("/_admin/v1/drives", &[]).await?;
            shown::<Vec<DriveView>>(&view, json, |drives| tables::drives(drives))
        }
        AdminCommand::Object(ObjectCommand::Locate { bucket, key }) => {
            let query = [("bucket", bucket.as_str()), ("key", key.as_str())];
            let view = client.get("/_admin/v1/object", &query).await?;
            shown::<ObjectView>(&view, json, tables::object)
        }
        AdminCommand::Metrics(_) => metrics::show(client).await,
        AdminCommand::Drive(DriveCommand::Prepare(_))
        | AdminCommand::Cluster(ClusterCommand::Wipe(_)) => {
            unreachable!("it was carried out without a node")
        }
    }
}

/// JSON passes through as the server wrote it, so that newer fields reach newer programs.
fn shown<T: DeserializeOwned + Serialize>(
    answer: &[u8],
    json: bool,
    table: impl FnOnce(&T) -> String,
) -> Result<String, ClientError> {
    if json {
        let value: serde_json::Value = serde_json::from_slice(answer)?;
        return Ok(serde_json::to_string_pretty(&value)?);
    }
    Ok(table(&serde_json::from_slice(answer)?))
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

    /// Goal: JSON keeps fields that this version does not know, and tables ignore them.
    #[test]
    fn unknown_fields_pass() {
        let answer = br#"{"cluster":"c","weather":"fine","drives":[]}"#;
        let json = shown::<ClusterView>(answer, true, tables::cluster).unwrap();
        assert!(json.contains("weather"));
        let table = shown::<ClusterView>(answer, false, tables::cluster).unwrap();
        assert!(table.contains("cluster c"), "{table}");
    }
}
