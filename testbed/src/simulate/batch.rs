//! `testbed simulate`: runs each seed in a process of its own, and sums up the reports.

use std::{
    cell::Cell,
    future::ready,
    ops::RangeInclusive,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, stream};
use tokio::process::Command;

use super::{
    report::{Report, Summary},
    selection::Selection,
};

/// A seed that takes this long in real time is stuck. Most take seconds.
const SEED_TIMEOUT: Duration = Duration::from_secs(900);

/// Simulate clusters; exit status 1 if a seed fails.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// One seed, or a range such as 1..100, which includes both ends.
    #[arg(long, alias = "seed", default_value = "1..20", value_parser = parse_seeds)]
    seeds: RangeInclusive<u64>,
    /// Start no more seeds after this many minutes.
    #[arg(long)]
    minutes: Option<f64>,
    /// Number of seeds that run at the same time. Defaults to the number of processors.
    #[arg(long)]
    jobs: Option<std::num::NonZeroUsize>,
    /// Run each seed twice, and fail if the runs differ.
    #[arg(long)]
    twice: bool,
    /// Start no more seeds after one has failed.
    #[arg(long)]
    until_failure: bool,
    /// Print the summary as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    selection: Selection,
}

/// Runs the seeds, and returns whether all of them passed.
pub(crate) fn run(args: &Args) -> Result<bool> {
    args.selection.check()?;
    let program = std::env::current_exe()?.with_file_name("holdfast-sim");
    let path = program.display();
    ensure!(program.exists(), "{path} is missing; run `cargo build -p holdfast-sim`");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut summary = runtime.block_on(run_seeds(args, &program))?;
    ensure!(summary.seeds > 0, "no seed was run; --minutes must be above zero");
    summary.cpu_seconds = cpu_seconds_of_children()?;
    if args.json {
        say!("{}", serde_json::to_string_pretty(&summary)?);
    } else {
        summary.print();
    }
    Ok(summary.failures.is_empty())
}

async fn run_seeds(args: &Args, program: &Path) -> Result<Summary> {
    let jobs = args.jobs.map_or_else(std::thread::available_parallelism, Ok)?;
    let begin = Instant::now();
    let has_time = || args.minutes.is_none_or(|most| begin.elapsed().as_secs_f64() < most * 60.0);
    let is_done = Cell::new(false);
    let mut reports = stream::iter(args.seeds.clone())
        .take_while(|_| ready(has_time() && !is_done.get()))
        .map(|seed| check_seed(args, program, seed))
        .buffer_unordered(jobs.get());
    let mut summary = Summary::default();
    while let Some(report) = reports.next().await {
        let mut replay = vec![format!("testbed simulate --seeds {}", report.seed)];
        replay.extend(args.selection.arguments());
        replay.extend(args.twice.then(|| "--twice".to_owned()));
        let replay = replay.join(" ");
        if !report.violations.is_empty() {
            eprintln!("{}\n  replay: {replay}", report.describe());
            is_done.set(args.until_failure);
        }
        summary.add(report, replay);
    }
    Ok(summary)
}

async fn check_seed(args: &Args, program: &Path, seed: u64) -> Report {
    let run = async || {
        let failed = |error| Report { violations: vec![format!("{error:#}")], ..Report::default() };
        Report { seed, ..run_seed(&args.selection, program, seed).await.unwrap_or_else(failed) }
    };
    let mut report = run().await;
    if args.twice {
        let second = run().await;
        if second != report {
            let hashes = [&report, &second].map(|it| format!("{}/{}", it.history, it.trace));
            report.violations.insert(0, format!("two runs differ: {}", hashes.join(" and ")));
        }
    }
    report
}

async fn run_seed(selection: &Selection, program: &Path, seed: u64) -> Result<Report> {
    let child = Command::new(program)
        .args(["--seed", &seed.to_string()])
        .args(selection.arguments())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(if selection.log.is_some() { Stdio::inherit() } else { Stdio::piped() })
        .kill_on_drop(true)
        .spawn()?;
    let output = tokio::time::timeout(SEED_TIMEOUT, child.wait_with_output()).await;
    let output = output.context("the simulator is stuck")??;
    serde_json::from_slice(&output.stdout).with_context(|| {
        let errors = String::from_utf8_lossy(&output.stderr);
        format!("the simulator gave no report ({}): {errors}", output.status)
    })
}

fn parse_seeds(text: &str) -> Result<RangeInclusive<u64>> {
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    let seeds = first.parse()?..=last.parse()?;
    ensure!(!seeds.is_empty(), "the first seed is above the last");
    Ok(seeds)
}

/// The sum of `cutime` and `cstime`, which are the 14th and 15th fields after the program's name.
fn cpu_seconds_of_children() -> Result<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    let ticks: u64 = fields.skip(13).take(2).flat_map(str::parse::<u64>).sum();
    Ok(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}
