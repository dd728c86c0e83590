//! `testbed reliability`: runs the failure tests, and generates docs/reliability.md.
//!
//! | Module | Job |
//! |---|---|
//! | [`evidence`] | The stored results of one build |
//! | [`overrides`] | The options for single amounts and seeds |
//! | [`document`] | The page |
//! | [`saved`] | Reports that are read from files |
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
mod overrides;
mod rebuild;
mod rot;
mod saved;
mod victims;

use std::{
    path::PathBuf,
    process::{Command, ExitCode, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use clap::{ValueEnum, builder::PossibleValuesParser};
use serde_json::{Value as Json, json};

use self::{
    evidence::{Evidence, Outcome, Verdict},
    overrides::Overrides,
};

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
    /// Print the page of these saved --json reports instead of running anything.
    #[arg(long, num_args = 1.., conflicts_with_all = ["only", "evidence", "document"])]
    from: Vec<PathBuf>,
    /// Commit to name on the page and in the reports.
    #[arg(long)]
    commit: Option<String>,
    /// Daemon binary. Defaults to the one next to this program.
    #[arg(long)]
    holdfastd: Option<PathBuf>,
    #[command(flatten)]
    overrides: Overrides,
}

/// A row of the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Test {
    /// Power cuts of one drive, and then `powercut-cluster`. Needs root.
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
    let commit = args.commit.as_deref();
    if !args.from.is_empty() {
        say!("{}", saved::render(&args.from, commit)?.trim_end());
        return Ok(ExitCode::SUCCESS);
    }
    let evidence = Evidence::open(args)?;
    let page = || document::render(&evidence.origin, commit, |step| evidence.load(step));
    let mut outcomes = Vec::new();
    for test in args.tests() {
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
        let reports = outcomes.iter().flat_map(|outcome| outcome.reports.clone());
        let reports: Vec<_> = reports.map(|report| evidence.label(report, commit)).collect();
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
    let mut reports = test.run(args, step).unwrap_or_else(|error| {
        eprintln!("testbed: {step}: {error:#}");
        vec![json!({"error": format!("{error:#}")})]
    });
    for report in &mut reports {
        report["step"] = step.into();
        report["is_standard"] = (percent >= 100.0 && args.overrides == Overrides::default()).into();
    }
    let outcome = Outcome { percent, reports };
    evidence.store(step, &outcome)?;
    Ok(outcome)
}

impl Args {
    fn tests(&self) -> Vec<Test> {
        let mut tests = self.only.as_deref().unwrap_or(Test::value_variants()).to_vec();
        if tests.contains(&Test::Powercut) && !tests.contains(&Test::PowercutCluster) {
            tests.push(Test::PowercutCluster);
        }
        tests.retain(|test| match test {
            Test::Powercut => self.overrides.runs != Some(0),
            Test::PowercutCluster => self.overrides.cluster_runs != Some(0),
            _ => true,
        });
        tests
    }

    /// The seed of power cuts, objects, blocks and loads.
    fn seed(&self) -> u64 {
        self.overrides.seed.unwrap_or(1)
    }

    /// This run's share of an amount of the full run.
    fn scaled(&self, full: u32) -> u32 {
        (f64::from(full) * self.percent / 100.0).round().max(1.0) as u32
    }

    /// Requests per second of the steady load.
    fn rate(&self) -> u32 {
        self.overrides.rate.unwrap_or(self.scaled(60).max(15))
    }

    /// Seconds of that load before and after a fault.
    fn seconds(&self) -> u64 {
        self.overrides.seconds.unwrap_or(self.scaled(20).max(4)).into()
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
        let given = &args.overrides;
        let powercut = |flag: &str, runs: Option<u32>, full| {
            let runs = runs.unwrap_or(args.scaled(full));
            command(args, &format!("powercut {flag} --runs {runs} --seed {}", args.seed()))
        };
        let simulate = |flag: &str, seeds: Option<&str>, full| {
            let scaled = format!("1..{}", args.scaled(full));
            command(args, &format!("simulate {flag} --seeds {}", seeds.unwrap_or(&scaled)))
        };
        let report = match self {
            Self::Powercut => powercut("", given.runs, 200),
            Self::PowercutCluster => powercut("--cluster", given.cluster_runs, 100),
            Self::Torture => return torture(args, "", given.seeds.as_deref(), 60),
            Self::Moves => return torture(args, "--moves", given.move_seeds.as_deref(), 30),
            Self::Rebuild => inside(rebuild::run(args)),
            Self::Rot => inside(rot::run(args)),
            Self::Hang => inside(hang::run(args)),
            Self::Simulate => simulate("", given.simulated_seeds.as_deref(), 2_000),
            Self::Replication => {
                simulate("--replication", given.replication_seeds.as_deref(), 1_000)
            }
            Self::Controls => controls::run(args, step),
        };
        Ok(vec![report?])
    }
}

fn torture(args: &Args, flag: &str, seeds: Option<&[u64]>, full_minutes: u32) -> Result<Vec<Json>> {
    let total_minutes = f64::from(args.scaled(full_minutes));
    let count = (total_minutes / TORTURE_MINUTES_MAX).ceil();
    let minutes = args.overrides.minutes.unwrap_or(total_minutes / count);
    let scaled = Vec::from_iter(1..=count as u64);
    let run = |seed: &u64| {
        // Writes without events are settled in another way, so even seeds have none.
        let events = if seed % 2 == 1 { "--events" } else { "" };
        command(args, &format!("torture {flag} --minutes {minutes} --seed {seed} {events}"))
    };
    seeds.unwrap_or(&scaled).iter().map(run).collect()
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
    let has_daemons = line.starts_with("torture") || line.starts_with("powercut --cluster");
    if let Some(holdfastd) = args.holdfastd.as_ref().filter(|_| has_daemons) {
        command.arg("--holdfastd").arg(holdfastd);
    }
    if let Some(dir) = args.dir.as_ref().filter(|_| !line.starts_with("simulate")) {
        command.arg("--dir").arg(dir.join(line.replace([' ', '-', '.'], "")));
    }
    let done = command.stderr(Stdio::inherit()).output()?;
    let report = serde_json::from_slice(&done.stdout);
    report.with_context(|| format!("testbed {line}: no report, {}", done.status))
}
