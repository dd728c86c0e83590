//! `testbed bench index`: what object entries cost a drive, at any number of them, and its index beside them.
//!
//! It runs the product's own drive on real files, without network: the requests are the ones of a node, decided and logged on one
//! thread, and its background jobs run beside them on the threads of a drive, ticked as its actor does. Names and operations
//! follow from a number, so that memory is the drive's and not the benchmark's.
//!
//! ```text
//! grow     format, write all entries in scattered order, make a queue of repairs and work it off   (a process)
//! full     or make a drive that is full, without requests and without its data
//! restart  drop the page cache of its files, open, look up cold, warm, absent, list, delete        (another)
//! below    the runs and the index under the drive, asked for the same; the index built anew        (another)
//! replay   write, with shards, too, or delete, until a checkpoint is due; end without it, and open   (two each)
//! ```
//!
//! Each step is a process of its own, so that what it holds in memory is what a drive holds there.
//!
//! | module | holds |
//! |---|---|
//! | [`entries`] | the object with a number |
//! | [`subject`] | the drive, and its threads |
//! | [`meter`] | CPU, memory, bytes on disk, latencies |
//! | [`grow`], [`full`], [`restart`], [`below`], [`replay`] | the steps |
//! | [`purged`] | a listing behind purged keys |
//! | [`report`] | what they found, as table and JSON |

use std::{
    fs,
    path::PathBuf,
    process::{Command, ExitCode, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use holdfast_drive::index::IndexBackend;
use serde::de::DeserializeOwned;

use super::units::{parse_duration, parse_size};
use entries::Names;
use report::{Below, Beside, Grown, Replay, Replayed, Report, Restarted};

mod below;
mod entries;
mod full;
mod grow;
mod meter;
mod purged;
mod replay;
mod report;
mod restart;
mod subject;
#[cfg(test)]
mod tests;

/// Measure what object entries cost a drive: insert, look up, list, restart, reindex.
#[derive(clap::Args, Clone)]
pub struct Args {
    /// Number of object entries. Several comma-separated values are measured in turn and shown side
    /// by side.
    #[arg(long, default_value = "1000000", value_delimiter = ',', value_parser = clap::value_parser!(u64).range(1_000..=1_000_000_000))]
    entries: Vec<u64>,
    /// Length of each object name in bytes.
    #[arg(long, default_value_t = 22, value_parser = clap::value_parser!(u16).range(22..=1_024))]
    name_bytes: u16,
    /// Index to use in addition to the sorted runs.
    #[arg(long, value_enum, default_value_t = Kept::Runs)]
    index: Kept,
    /// Memtable size. Above 32 MiB, log segments have the same size. A 15 TB drive uses 256 MiB.
    #[arg(long, default_value = "32MiB", value_parser = parse_size)]
    memtable: u64,
    /// Simulate a full drive of this size, such as 15TB. Entries are written directly to sorted
    /// runs, and sparse volumes get fragmented allocation maps.
    #[arg(long, value_parser = parse_size)]
    full: Option<u64>,
    /// Empty or new directory for the drive, on the file system to be measured.
    #[arg(long)]
    dir: PathBuf,
    /// Stop inserting after this time and measure what is there by then.
    #[arg(long, default_value = "20m", value_parser = parse_duration)]
    time: Duration,
    /// Number of lookups of each kind.
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u64).range(100..=10_000_000))]
    lookups: u64,
    /// Number of repair records to create. All but every hundredth are then processed.
    #[arg(long, default_value_t = 100_000)]
    repairs: u64,
    /// Measure only a listing after a restart, behind this many purged keys and behind none.
    #[arg(long)]
    purged: Option<u64>,
    /// Keep the drive's files afterwards.
    #[arg(long)]
    keep: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// The step to run, in a process of its own.
    #[arg(long, hide = true)]
    step: Option<Step>,
}

/// What sled holds. The runs hold everything.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kept {
    /// Do not use sled.
    Off,
    /// The production setup: uploads, repair records and drive facts in sled, object entries only
    /// in the sorted runs.
    Runs,
    /// No longer supported.
    #[value(hide = true)]
    Sled,
}

/// The answer to who asks for what was measured once.
const SLED_IS_GONE: &str =
    "--index sled is not measured any more: object entries live in the runs alone";

impl Kept {
    const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Runs => "runs",
            Self::Sled => "sled",
        }
    }

    /// How the drive in `root` keeps its index then.
    fn backend(self, root: &std::path::Path) -> IndexBackend {
        if self == Self::Off {
            return IndexBackend::Off;
        }
        // A minute: a machine that others work on, too, is no hang.
        IndexBackend::Sled { root: root.to_owned(), timeout: Duration::from_secs(60) }
    }
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Grow,
    Restart,
    Below,
    Writes,
    Shards,
    Deletes,
    Open,
}

impl Args {
    /// The entries of one measurement.
    fn count(&self) -> u64 {
        self.entries.first().copied().unwrap_or_default()
    }

    fn names(&self) -> Names {
        Names { bytes: self.name_bytes.into() }
    }
}

/// Runs the steps, each in a process of its own, and prints what they found.
pub fn run(args: &Args) -> Result<ExitCode> {
    if args.index == Kept::Sled {
        bail!(SLED_IS_GONE);
    }
    if let Some(step) = args.step {
        return one_step(args, step);
    }
    fs::create_dir_all(&args.dir).with_context(|| format!("make {}", args.dir.display()))?;
    if fs::read_dir(&args.dir)?.next().is_some() {
        bail!("{} is not empty: name a new folder", args.dir.display());
    }
    if let Some(count) = args.purged {
        let report = purged::run(args, count)?;
        if !args.keep {
            fs::remove_dir_all(&args.dir)?;
        }
        say!("{}", if args.json { serde_json::to_string(&report)? } else { report.to_string() });
        return Ok(ExitCode::SUCCESS);
    }
    let mut reports = Vec::new();
    for entries in &args.entries {
        let dir = args.dir.join(entries.to_string());
        fs::create_dir(&dir)?;
        reports.push(measure(&Args { entries: vec![*entries], dir, ..args.clone() })?);
    }
    if !args.keep {
        fs::remove_dir_all(&args.dir)?;
    }
    match (&reports[..], args.json) {
        ([report], true) => say!("{}", serde_json::to_string_pretty(report)?),
        (reports, true) => say!("{}", serde_json::to_string_pretty(reports)?),
        (reports, false) => {
            for report in reports {
                say!("{report}");
            }
            print!("{}", Beside(reports));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The steps for one number of entries.
fn measure(args: &Args) -> Result<Report> {
    let grown: Grown = in_process(args, Step::Grow, args.count())?;
    let restarted: Restarted = in_process(args, Step::Restart, grown.entries)?;
    let below: Below = in_process(args, Step::Below, grown.entries)?;
    let crashed = |behind| {
        let objects = in_process(args, behind, grown.entries)?;
        anyhow::Ok(Replay { objects, opening: in_process(args, Step::Open, grown.entries)? })
    };
    let (writes, shards) = (crashed(Step::Writes)?, crashed(Step::Shards)?);
    let replayed = Replayed { writes, shards, deletes: crashed(Step::Deletes)? };
    if !args.keep {
        fs::remove_dir_all(&args.dir)?;
    }
    Ok(Report { index: args.index.name().to_owned(), grown, restarted, below, replayed })
}

/// Runs one step as a process: the same command with the step named.
fn in_process<T: DeserializeOwned>(args: &Args, step: Step, entries: u64) -> Result<T> {
    let name = format!("{step:?}").to_lowercase();
    eprintln!("testbed: {name}, {entries} entries, index {}", args.index.name());
    let child = Command::new(std::env::current_exe()?)
        .args(["bench", "index", "--step", &name, "--index", args.index.name()])
        .args(["--entries", &entries.to_string(), "--lookups", &args.lookups.to_string()])
        .args(["--repairs", &args.repairs.to_string()])
        .args(["--name-bytes", &args.name_bytes.to_string()])
        .args(["--time", &format!("{}ms", args.time.as_millis())])
        .args(["--memtable", &args.memtable.to_string()])
        .args(args.full.map(|bytes| format!("--full={bytes}")))
        .arg("--dir")
        .arg(&args.dir)
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("start the step {name}"))?;
    if !child.status.success() {
        bail!("the step {name} failed: see above");
    }
    serde_json::from_slice(&child.stdout).with_context(|| format!("read what {name} found"))
}

fn one_step(args: &Args, step: Step) -> Result<ExitCode> {
    let found = match step {
        Step::Grow => serde_json::to_string(&match args.full {
            Some(capacity) => full::run(args, capacity)?,
            None => grow::run(args)?,
        }),
        Step::Restart => serde_json::to_string(&restart::run(args)?),
        Step::Below => serde_json::to_string(&below::run(args)?),
        Step::Writes => serde_json::to_string(&replay::behind_writes(args)?),
        Step::Shards => serde_json::to_string(&replay::behind_shards(args)?),
        Step::Deletes => serde_json::to_string(&replay::behind_deletes(args)?),
        Step::Open => serde_json::to_string(&restart::open_cold(args)?.1),
    };
    say!("{}", found?);
    Ok(ExitCode::SUCCESS)
}
