//! `testbed`: local clusters of real daemons, faults, benchmarks.
//!
//! Owns everything that is done *to* a cluster from outside: starting and stopping it, hurting it on
//! purpose, measuring it. Never part of the product: only the simulator depends on it, and it
//! speaks to daemons only as operators and S3 clients do.
//!
//! | module | command |
//! |---|---|
//! | `up`, `down` | `testbed up`, `testbed down`: a cluster on free loopback ports |
//! | `pool` | `testbed pool`: the nodes of one more pool |
//! | `certs` | `testbed certs`: a certificates folder for test clusters with TLS |
//! | `fault` | `testbed fault`: what may happen to nodes, drives and links |
//! | `torture` | `testbed torture`: clients and faults, and a checker of all that was seen |
//! | `simulate` | `testbed simulate`: the same in virtual time, reproducible from a seed |
//! | `machines` | the interface between those two and the cluster under test |
//! | `strangers` | `testbed strangers`: who has no key, and does what costs most |
//! | `powercut` | `testbed powercut`: power that goes under load, on real XFS |
//! | `reliability` | `testbed reliability`: the tests of docs/reliability.md |
//! | `bench` | `testbed bench`: load with verified content, latencies, the servers' CPU |
//! | `matrix` | `testbed matrix`, `testbed client`: runs from several machines, and a report |
//! | `model` | `testbed model`: the model checker of the register protocol |
//! | `admin` | what operators ask of a cluster, for the commands above |
//! | `clock` | the machine's clocks, for drives inside this process |
//! | `cluster` | `cluster.json`, what the commands know of a cluster |
//! | `process`, `health`, `ports` | daemons as processes, their readiness, their ports |

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// A line to whoever reads. When nobody does any more (`| head`), the work goes on, and so does its exit code.
macro_rules! say {
    ($($line:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($line)*);
    }};
}

mod admin;
mod bench;
mod certs;
mod clock;
mod cluster;
mod down;
mod fault;
mod health;
pub mod machines;
mod matrix;
mod model;
mod pool;
mod ports;
mod powercut;
mod process;
mod reliability;
pub mod simulate;
mod strangers;
mod torture;
mod up;

/// Start local Holdfast clusters, inject faults and run benchmarks.
#[derive(Parser)]
#[command(name = "testbed", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start a cluster of real daemons on free loopback ports; returns (or waits) when all are ready.
    Up(up::Args),
    /// Stop a cluster with SIGTERM, then SIGKILL.
    Down(down::Args),
    /// Start the nodes of one more pool, which wait for `adminctl pool add`, and print its volumes.
    Pool(pool::Args),
    /// Create a certificate directory for tests, with a new CA and one certificate for all nodes.
    Certs(certs::Args),
    /// Inject or undo a fault, and wait until the change has taken effect.
    Fault(fault::Args),
    /// Run clients against a cluster while injecting faults, and verify every response.
    Torture(torture::Args),
    /// Run whole clusters with clients and faults in virtual time. A seed reproduces a run.
    Simulate(simulate::batch::Args),
    /// Load a test cluster with misbehaving unauthenticated clients while other clients use it.
    Strangers(strangers::Args),
    /// Simulate power cuts under load and verify that every acknowledged write survives.
    Powercut(powercut::Args),
    /// The writer process that `powercut` runs.
    #[command(hide = true)]
    PowercutDrive(powercut::writer::Args),
    /// Run the failure scenarios and generate docs/reliability.md from the results.
    Reliability(Box<reliability::Args>),
    /// Put load on a cluster and measure it, or compare two measurements.
    Bench(bench::Bench),
    /// Benchmark S3 servers with a fixed set of runs from several machines, and write a report.
    Matrix(Box<matrix::Args>),
    /// Generate load on S3 servers for a `testbed matrix` coordinator on another machine.
    Client(matrix::client::Args),
    /// Check the register protocol with the model checker.
    Model(model::Args),
}

/// Runs the command that the arguments name.
pub fn main() -> ExitCode {
    let done = match Cli::parse().command {
        Command::Up(args) => up::run(&args).map(|()| ExitCode::SUCCESS),
        Command::Down(args) => down::run(&args).map(|()| ExitCode::SUCCESS),
        Command::Pool(args) => pool::run(&args).map(|()| ExitCode::SUCCESS),
        Command::Certs(args) => certs::run(&args).map(|()| ExitCode::SUCCESS),
        Command::Fault(args) => fault::run(&args).map(|()| ExitCode::SUCCESS),
        Command::Torture(args) => torture::run(&args),
        Command::Simulate(args) => simulate::batch::run(&args).map(as_exit),
        Command::Strangers(args) => strangers::run(&args),
        Command::Powercut(args) => powercut::run(&args),
        Command::PowercutDrive(args) => powercut::writer::run(&args).map(|()| ExitCode::SUCCESS),
        Command::Reliability(args) => reliability::run(&args),
        Command::Bench(args) => bench::command(&args),
        Command::Matrix(args) => matrix::command(&args),
        Command::Client(args) => matrix::client::run(&args).map(|()| ExitCode::SUCCESS),
        Command::Model(args) => model::command(&args).map(as_exit),
    };
    done.unwrap_or_else(|error| {
        eprintln!("testbed: {error:#}");
        ExitCode::FAILURE
    })
}

/// The exit code of a command that finds something or does not.
fn as_exit(fine: bool) -> ExitCode {
    if fine { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
