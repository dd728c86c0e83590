//! `testbed reliability`: runs the failure tests, and generates docs/reliability.md.
//!
//! | Module | Job |
//! |---|---|
//! | [`evidence`] | The stored results of one build |
//! | [`document`] | The page |
//! | [`controls`] | The planted bugs, each in the test that must catch it |
//! | [`rebuild`] | Drives wiped under load |
//! | [`rot`], [`victims`] | Corrupt blocks of live shards |
//! | [`hang`] | A hung drive and a paused node |
//! | [`load`] | A steady load and its latencies |
//! | [`home`] | A cluster for one test, and its objects |
//!
//! The simulator, torture and power cuts are commands of their own, and run as child processes.

mod controls;
mod document;
mod evidence;
mod hang;
mod home;
mod load;
mod rebuild;
mod rot;
mod victims;

use std::{
    path::PathBuf,
    process::{Command, ExitCode, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use clap::{ValueEnum, builder::PossibleValuesParser};
use serde_json::{Value as Json, json};

use self::evidence::{Evidence, Outcome, Verdict};

/// The seed of objects, blocks and loads.
const SEED: u64 = 1;

/// Longer torture is split among several seeds, each with a new cluster.
const TORTURE_MINUTES_MAX: f64 = 10.0;

/// Run the failure tests; exit status 1 if one fails or cannot run.
#[derive(clap::Args)]
pub struct Args {
    /// Length of the tests, in percent of a full run of several hours.
    #[arg(long, default_value_t = 100.0)]
    percent: f64,
    /// Tests to run, separated by commas; all by default.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Option<Vec<Test>>,
    /// Bugs that `controls` plants, separated by commas; all by default.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(controls::bugs()))]
    bugs: Option<Vec<String>>,
    /// Directory for the results, from which a later run of the same programs continues.
    #[arg(long, default_value = "target/reliability")]
    evidence: PathBuf,
    /// Write the page to this file after each test, instead of printing it at the end.
    #[arg(long)]
    document: Option<PathBuf>,
    /// Directory for the clusters. Defaults to temporary directories.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Print the tests' reports as JSON instead of the page.
    #[arg(long)]
    json: bool,
}

/// A row of the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Test {
    /// Power cuts of one drive. Needs root.
    Powercut,
    /// Power cuts of a whole cluster. Needs root.
    PowercutCluster,
    /// Clients and faults, with every response verified.
    Torture,
    /// Torture while a pool is added, pools are rebalanced, and the first one is retired.
    Moves,
    /// Drives wiped under load.
    Rebuild,
    /// Corrupt blocks.
    Rot,
    /// A hung drive and a paused node.
    Hang,
    /// Simulated clusters.
    Simulate,
    /// Pairs of simulated clusters that replicate.
    Replication,
    /// Planted bugs, each of which must be caught.
    Controls,
}

/// Runs the tests that have no result yet, and generates the page.
pub fn run(args: &Args) -> Result<ExitCode> {
    ensure!(args.percent > 0.0 && args.percent <= 100.0, "--percent must be above 0, up to 100");
    let evidence = Evidence::open(&args.evidence)?;
    let page = || document::render(&evidence.origin, |step| evidence.load(step));
    let mut outcomes = Vec::new();
    for &test in args.only.as_deref().unwrap_or(Test::value_variants()) {
        let bugs = args.bugs.clone().filter(|_| test == Test::Controls);
        for step in bugs.unwrap_or_else(|| test.steps()) {
            let outcome = load_or_run(args, &evidence, test, &step)?;
            eprintln!("testbed: {:?}: {}", outcome.verdict(), evidence.file(&step).display());
            outcomes.push(outcome);
            if let Some(path) = &args.document {
                evidence::replace_file(path, &page()?)?;
            }
        }
    }
    if args.json {
        let reports: Vec<_> = outcomes.iter().flat_map(|outcome| &outcome.reports).collect();
        say!("{}", serde_json::to_string_pretty(&reports)?);
    } else if args.document.is_none() {
        say!("{}", page()?.trim_end());
    }
    let has_passed = outcomes.iter().all(|outcome| outcome.verdict() == Verdict::Passed);
    Ok(if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn load_or_run(args: &Args, evidence: &Evidence, test: Test, step: &str) -> Result<Outcome> {
    // The search for a planted bug has only one length.
    let percent = if test == Test::Controls { 100.0 } else { args.percent };
    let stored = evidence.load(step)?;
    if stored.is_final(percent) {
        return Ok(stored);
    }
    eprintln!("testbed: running {step}");
    let reports = test.run(args, step).unwrap_or_else(|error| {
        eprintln!("testbed: {step}: {error:#}");
        vec![json!({"error": format!("{error:#}")})]
    });
    let outcome = Outcome { percent, reports };
    evidence.store(step, &outcome)?;
    Ok(outcome)
}

impl Args {
    /// This run's share of an amount of the full run.
    fn scaled(&self, full: u32) -> u32 {
        (f64::from(full) * self.percent / 100.0).round().max(1.0) as u32
    }

    /// Requests per second of the steady load.
    fn rate(&self) -> u32 {
        self.scaled(60).max(15)
    }

    /// Seconds of that load before and after a fault.
    fn seconds(&self) -> u64 {
        self.scaled(20).max(4).into()
    }
}

impl Test {
    /// The names of the parts whose results are stored separately.
    fn steps(self) -> Vec<String> {
        if self == Self::Controls {
            return controls::bugs().map(str::to_owned).collect();
        }
        vec![self.to_possible_value().expect("no variant is skipped").get_name().to_owned()]
    }

    fn run(self, args: &Args, step: &str) -> Result<Vec<Json>> {
        let with_count = |line, full| command(args, &format!("{line}{}", args.scaled(full)));
        let report = match self {
            Self::Powercut => with_count("powercut --runs ", 200),
            Self::PowercutCluster => with_count("powercut --cluster --runs ", 100),
            Self::Torture => return torture(args, "torture", args.scaled(60)),
            Self::Moves => return torture(args, "torture --moves", args.scaled(30)),
            Self::Rebuild => inside(rebuild::run(args)),
            Self::Rot => inside(rot::run(args)),
            Self::Hang => inside(hang::run(args)),
            Self::Simulate => with_count("simulate --seeds 1..", 2_000),
            Self::Replication => with_count("simulate --replication --seeds 1..", 1_000),
            Self::Controls => controls::run(args, step),
        };
        Ok(vec![report?])
    }
}

fn torture(args: &Args, line: &str, total_minutes: u32) -> Result<Vec<Json>> {
    let seeds = (f64::from(total_minutes) / TORTURE_MINUTES_MAX).ceil();
    let minutes = f64::from(total_minutes) / seeds;
    let run = |seed| {
        // Writes without events are settled in another way, so even seeds have none.
        let events = if seed % 2 == 1 { "--events" } else { "" };
        command(args, &format!("{line} --minutes {minutes} --seed {seed} {events}"))
    };
    (1..=seeds as u32).map(run).collect()
}

/// Runs a test in this process, and returns its report.
fn inside<T: serde::Serialize>(test: impl Future<Output = Result<T>>) -> Result<Json> {
    let report = tokio::runtime::Runtime::new()?.block_on(test)?;
    Ok(serde_json::to_value(report)?)
}

/// Runs another command of this program, and returns its report.
fn command(args: &Args, line: &str) -> Result<Json> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(line.split_whitespace()).arg("--json").stdin(Stdio::null());
    if let Some(dir) = args.dir.as_ref().filter(|_| !line.starts_with("simulate")) {
        command.arg("--dir").arg(dir.join(line.replace([' ', '-', '.'], "")));
    }
    let done = command.stderr(Stdio::inherit()).output()?;
    let report = serde_json::from_slice(&done.stdout);
    report.with_context(|| format!("testbed {line}: no report, {}", done.status))
}
