//! `testbed reliability`: what issue after issue promised to survive, brought about and looked at, section by section;
//! and docs/reliability.md, made of what came of it.
//!
//! | module | holds |
//! |---|---|
//! | [`document`] | the document, made of reports |
//! | [`controls`] | the planted bugs, each in the test that must catch it |
//! | [`rebuild`] | drives wiped under load |
//! | [`rot`], [`victims`] | rotten blocks of live shards |
//! | [`hang`] | a drive that hangs, a node that is paused |
//! | [`load`] | a steady load and what its clients felt |
//! | [`home`] | a cluster for one section, and its objects |
//!
//! Torture and power cuts are commands of their own; here they are run as such. Each section leaves its reports in the
//! folder of the evidence and replaces those of its last run; the document is made of all that is there.

mod controls;
mod document;
mod hang;
mod home;
mod load;
mod rebuild;
mod rot;
mod simulation;
mod victims;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
};

use anyhow::{Context as _, Result, bail};
use serde_json::Value as Json;

/// Bring about what must be survived, and make docs/reliability.md of what came of it; exit status 1 on a violation,
/// or when a planted bug is not caught.
#[derive(Clone, clap::Args)]
pub struct Args {
    /// Sections to run, separated by commas; all by default.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Option<Vec<Section>>,
    /// Generate the document from these existing --json reports instead of running anything.
    #[arg(long, num_args = 1.., conflicts_with_all = ["only", "evidence", "document"])]
    from: Vec<PathBuf>,
    /// Directory for the reports.
    #[arg(long, default_value = "docs/evidence")]
    evidence: PathBuf,
    /// Output file for the document. Defaults to standard output.
    #[arg(long)]
    document: Option<PathBuf>,
    /// Commit being measured. Defaults to the current git commit.
    #[arg(long)]
    commit: Option<String>,
    /// Random seed for objects, blocks and loads.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// powercut: number of power cuts of one drive; 0 skips them.
    #[arg(long, default_value_t = 200)]
    runs: u32,
    /// powercut: number of power cuts of a whole cluster; 0 skips them.
    #[arg(long, default_value_t = 100)]
    cluster_runs: u32,
    /// torture, moves: minutes per seed.
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
    /// torture: the seeds, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "1,2,3,4,5,6")]
    seeds: Vec<u64>,
    /// moves: the seeds, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "1,2,3")]
    move_seeds: Vec<u64>,
    /// simulate: the range of seeds.
    #[arg(long, default_value = "1..2000")]
    simulated_seeds: String,
    /// replication: the range of seeds.
    #[arg(long, default_value = "1..300")]
    replication_seeds: String,
    /// rot: number of 4 KiB blocks to corrupt.
    #[arg(long, default_value_t = 10_000)]
    blocks: usize,
    /// rot: number of rounds, each on a different drive of each node.
    #[arg(long, default_value_t = 4, value_parser = positive)]
    rounds: usize,
    /// rebuild: megabytes of objects.
    #[arg(long, default_value_t = 2_000)]
    megabytes: u64,
    /// rebuild: number of wipes to run, in this order: one drive, a second drive, two at once.
    #[arg(long, default_value_t = 3)]
    wipes: usize,
    /// rebuild, hang: load in requests per second.
    #[arg(long, default_value_t = 60)]
    rate: u32,
    /// rebuild, hang: seconds to measure before and after the fault.
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// controls: which bugs, separated by commas; all by default.
    #[arg(long, value_delimiter = ',')]
    bugs: Option<Vec<String>>,
    /// Directory for the clusters. Defaults to temporary directories.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Daemon binary. Defaults to the one next to this program.
    #[arg(long)]
    holdfastd: Option<PathBuf>,
    /// Print the reports as JSON instead of the document.
    #[arg(long)]
    json: bool,
}

fn positive(text: &str) -> Result<usize, String> {
    let number: usize = text.parse().map_err(|error| format!("{error}"))?;
    if number == 0 { Err("at least 1".to_owned()) } else { Ok(number) }
}

/// What can be run by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Section {
    /// Simulated clusters.
    Simulate,
    /// Pairs of simulated clusters that replicate.
    Replication,
    /// Drives wiped under load.
    Rebuild,
    /// Power cuts of one drive and of a whole cluster. Needs root.
    Powercut,
    /// Clients and faults, with every response verified.
    Torture,
    /// Torture while a pool is added, pools are rebalanced, and the first one is retired.
    Moves,
    /// Corrupt blocks.
    Rot,
    /// A hanging drive and a paused node.
    Hang,
    /// Planted bugs, each of which must be caught. Needs a build of the whole workspace.
    Controls,
}

impl Section {
    const ALL: [Self; 9] = [
        Self::Simulate,
        Self::Replication,
        Self::Rebuild,
        Self::Powercut,
        Self::Torture,
        Self::Moves,
        Self::Rot,
        Self::Hang,
        Self::Controls,
    ];
}

/// Runs the sections and makes the document.
pub fn run(args: &Args) -> Result<ExitCode> {
    if !args.from.is_empty() {
        print!("{}", document::document(&read(&args.from)?, args.commit.as_deref())?);
        return Ok(ExitCode::SUCCESS);
    }
    fs::create_dir_all(&args.evidence)
        .with_context(|| format!("create {}", args.evidence.display()))?;
    let mut reports = Vec::new();
    for section in args.only.as_deref().unwrap_or(&Section::ALL) {
        reports.extend(section.run(args)?);
    }
    let fine = reports.iter().all(document::is_fine);
    let mut files = Vec::new();
    for entry in fs::read_dir(&args.evidence)? {
        files.push(entry?.path());
    }
    files.retain(|path| path.extension().is_some_and(|end| end == "json"));
    files.sort();
    let text = document::document(&read(&files)?, None)?;
    match &args.document {
        Some(path) => {
            fs::write(path, text).with_context(|| format!("write {}", path.display()))?;
        }
        None if !args.json => print!("{text}"),
        None => {}
    }
    if args.json {
        say!("{}", serde_json::to_string_pretty(&reports)?);
    }
    Ok(if fine { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn read(files: &[PathBuf]) -> Result<Vec<Json>> {
    let report = |file: &PathBuf| {
        let text = fs::read(file).with_context(|| format!("read {}", file.display()))?;
        serde_json::from_slice(&text)
            .with_context(|| format!("read {}: not one JSON report", file.display()))
    };
    files.iter().map(report).collect()
}

impl Section {
    /// Runs it; its reports, which are kept.
    fn run(self, args: &Args) -> Result<Vec<Json>> {
        eprintln!("testbed: {self:?}");
        let mut reports = Vec::new();
        match self {
            Self::Rebuild => reports.push(keep(args, "rebuild", inside(rebuild::run(args))?)?),
            Self::Simulate => {
                let line = ["simulate", "--seeds", &args.simulated_seeds];
                reports.push(keep(args, "simulate", command(args, &line)?)?);
            }
            Self::Replication => {
                let line = ["simulate", "--replication", "--seeds", &args.replication_seeds];
                reports.push(keep(args, "simulate-replication", command(args, &line)?)?);
            }
            Self::Rot => reports.push(keep(args, "rot", inside(rot::run(args))?)?),
            Self::Hang => reports.push(keep(args, "hang", inside(hang::run(args))?)?),
            Self::Powercut => {
                let seed = args.seed.to_string();
                for (runs, more) in [(args.runs, None), (args.cluster_runs, Some("--cluster"))] {
                    if runs == 0 {
                        continue;
                    }
                    let runs = runs.to_string();
                    let mut line = vec!["powercut", "--runs", &runs, "--seed", &seed];
                    line.extend(more);
                    let name = if more.is_some() { "powercut-cluster" } else { "powercut" };
                    reports.push(keep(args, name, command(args, &line)?)?);
                }
            }
            Self::Torture => reports = torture(args, "torture", &args.seeds, &[])?,
            Self::Moves => reports = torture(args, "moves", &args.move_seeds, &["--moves"])?,
            Self::Controls => reports.extend(controls::run(args)?),
        }
        Ok(reports)
    }
}

/// Runs the torture test once for each seed, and keeps the reports under `name`.
fn torture(args: &Args, name: &str, seeds: &[u64], flags: &[&str]) -> Result<Vec<Json>> {
    let minutes = args.minutes.to_string();
    let run = |seed: &u64| {
        // Writes without events are settled in another way, so even seeds have none.
        let events = (seed % 2 == 1).then_some("--events");
        let seed = seed.to_string();
        let mut line = [&["torture", "--minutes", &minutes, "--seed", &seed], flags].concat();
        line.extend(events);
        keep(args, &format!("{name}-{seed}"), command(args, &line)?)
    };
    seeds.iter().map(run).collect()
}

/// Runs a section of this process to its end.
fn inside<T: serde::Serialize>(section: impl Future<Output = Result<T>>) -> Result<Json> {
    let report = tokio::runtime::Runtime::new()?.block_on(section)?;
    Ok(serde_json::to_value(report)?)
}

/// Runs another command of this program; its report.
fn command(args: &Args, line: &[&str]) -> Result<Json> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(line).arg("--json").stdin(Stdio::null());
    let cluster = line.contains(&"torture") || line.contains(&"--cluster");
    if let Some(holdfastd) = args.holdfastd.as_ref().filter(|_| cluster) {
        command.arg("--holdfastd").arg(holdfastd);
    }
    if let Some(dir) = args.dir.as_ref().filter(|_| line[0] != "simulate") {
        command.arg("--dir").arg(dir.join(line.join("").replace(['-', '.'], "")));
    }
    let done = command.stderr(Stdio::inherit()).output()?;
    let report = serde_json::from_slice(&done.stdout);
    report.with_context(|| format!("testbed {}: no report, {}", line.join(" "), done.status))
}

/// Keeps a report, with the commit, the build and the machine.
fn keep(args: &Args, name: &str, mut report: Json) -> Result<Json> {
    let Some(fields) = report.as_object_mut() else { bail!("{name}: no report") };
    fields.insert("commit".to_owned(), args.commit.clone().or_else(commit).into());
    fields.insert("machine".to_owned(), machine().into());
    let build = if cfg!(debug_assertions) { "debug" } else { "release" };
    fields.insert("build".to_owned(), build.into());
    let file = args.evidence.join(format!("{name}.json"));
    write(&file, &report)?;
    Ok(report)
}

fn write(file: &Path, report: &Json) -> Result<()> {
    fs::write(file, serde_json::to_vec_pretty(report)?)
        .with_context(|| format!("write {}", file.display()))
}

/// Cores and processor of this machine, as Linux names them.
fn machine() -> String {
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    let printed = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = printed.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    format!("{cores} cores, {}", model.map_or("unknown processor", |(_, model)| model))
}

/// The commit of the checkout that this is run in, as git tells; marked when it has changes.
fn commit() -> Option<String> {
    let line = ["describe", "--always", "--dirty", "--exclude=*"];
    let printed = Command::new("git").args(line).stderr(Stdio::null()).output().ok()?;
    let text = String::from_utf8(printed.stdout).ok()?.trim().to_owned();
    (printed.status.success() && !text.is_empty()).then_some(text)
}
