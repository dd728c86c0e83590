//! `testbed matrix`: a fixed set of runs against any S3 servers, from several load machines at once, and a report of
//! them. `testbed client`: such a load machine.
//!
//! Never speaks to the servers but by S3. The load generator is that of [`crate::bench`]; this module has it run in
//! many places at a time.
//!
//! | module | holds |
//! |---|---|
//! | [`plan`] | the file, and the runs that follow from it |
//! | [`conduct`] | the coordinator: objects, run after run, clean-up |
//! | [`machines`], [`client`] | the load machines, from the coordinator's side and from their own |
//! | [`wire`], [`identity`] | what the two say, and how they know each other |
//! | [`job`] | one machine's part of a run |
//! | [`bucket`] | the bucket, known by a marker |
//! | [`result`], [`report`], [`compare`] | what came of it: JSON, HTML, two of them side by side |
//! | [`small`] | clusters of `testbed up` as the servers |
//! | [`progress`], [`text`] | what people see meanwhile, and figures as they read them |

use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use rand::Rng as _;
use tokio::signal::unix::{Signal, SignalKind, signal};

use self::{conduct::Conductor, plan::Plan, result::Matrix, small::Local, text::counted};

/// Adds formatted text to a `String`.
macro_rules! put {
    ($out:expr, $($text:tt)*) => {
        std::fmt::Write::write_fmt($out, format_args!($($text)*)).expect("a String takes all")
    };
}

mod bucket;
pub mod client;
mod compare;
mod conduct;
mod identity;
mod job;
mod machines;
mod plan;
mod progress;
mod report;
mod result;
mod small;
#[cfg(test)]
mod tests;
mod text;
mod wire;

/// Measure S3 servers by a fixed set of runs, or compare two such measurements. Exits with 1 when a run failed or had
/// errors.
#[derive(clap::Args)]
pub struct Args {
    /// Benchmark plan: a file like testbed/matrix/cluster.toml.
    #[arg(required_unless_present_any = ["small", "compare"])]
    plan: Option<PathBuf>,
    /// Directory of a `testbed up` cluster to measure instead of the plan's servers. Pass a second
    /// one for TLS.
    #[arg(long, value_name = "DIR", conflicts_with = "small")]
    dir: Vec<PathBuf>,
    /// Run a short version of all runs against temporary clusters on this machine.
    #[arg(long, conflicts_with = "plan")]
    small: bool,
    /// Runs to include, comma-separated: operations, sizes, `plain`, `tls`, and `cold` or `cached`
    /// for one kind of GET. Defaults to all.
    #[arg(long, value_delimiter = ',', value_name = "WORDS")]
    only: Vec<String>,
    /// Seconds per run, overriding the plan.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: Option<u64>,
    /// Merge the other runs from an earlier result (JSON), for example from before TLS was enabled
    /// on the servers.
    #[arg(long, value_name = "RESULT")]
    with: Option<PathBuf>,
    /// Write NAME.html and NAME.json. Defaults to `matrix-` followed by the time.
    #[arg(long, value_name = "NAME")]
    out: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// Show the runs, their duration and the space they need, without running them.
    #[arg(long, conflicts_with = "small")]
    dry_run: bool,
    /// Remove the data left by an interrupted matrix, and exit.
    #[arg(long, conflicts_with = "small")]
    clean: bool,
    /// Put two results (JSON) side by side.
    #[arg(long, num_args = 2, value_names = ["A", "B"], conflicts_with_all = ["plan", "small"])]
    compare: Vec<PathBuf>,
}

/// Measures or compares.
pub fn command(args: &Args) -> Result<ExitCode> {
    if let [a, b] = &args.compare[..] {
        return compare::run(a, b, args.out.as_deref(), args.json).map(|()| ExitCode::SUCCESS);
    }
    // Before the clusters start and the load begins: whoever mistyped a name learns it now.
    let earlier = args.with.as_deref().map(Matrix::read).transpose()?;
    let runtime = crate::bench::load::runtime()?;
    // From here on a signal ends the matrix in good order: clusters that it started go, too.
    let mut signals = {
        let _within = runtime.enter();
        Signals::new()?
    };
    let (local, mut plan) = match &args.plan {
        Some(path) if args.dir.is_empty() => (None, Plan::read(path)?),
        Some(path) => (None, small::read_plan(path, &args.dir)?),
        None => Local::start(&std::env::temp_dir()).map(|(local, plan)| (Some(local), plan))?,
    };
    plan.time = args.seconds.map_or(plan.time, Duration::from_secs);
    plan.keep(&args.only)?;
    if args.clean {
        return runtime.block_on(clean(&plan)).map(|()| ExitCode::SUCCESS);
    }
    eprintln!("{}", plan.outlook());
    if plan.system.is_empty() {
        eprintln!("the report will not say on which machines: write it into `system` of the plan");
    }
    if args.dry_run {
        plan.runs.iter().for_each(|run| say!("{run}"));
        return Ok(ExitCode::SUCCESS);
    }
    let out = args.out.clone().unwrap_or_else(default_name);
    let matrix = runtime.block_on(measure(&plan, earlier, &out, &mut signals))?;
    drop(local);
    show(&matrix, &out, args.json)?;
    let is_whole = plan.runs.iter().all(|cell| matrix.run(*cell).is_some());
    Ok(if is_whole && matrix.faulty().count() == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn default_name() -> PathBuf {
    const FORMAT: &[time::format_description::BorrowedFormatItem<'_>] =
        time::macros::format_description!("matrix-[year][month][day]-[hour][minute]");
    let now = time::OffsetDateTime::now_utc();
    now.format(FORMAT).expect("a date has a year, a month and so on").into()
}

/// Removes the buckets that a matrix of this plan left.
async fn clean(plan: &Plan) -> Result<()> {
    for side in &plan.sides {
        let (name, first) = (&side.servers.bucket, &side.servers.endpoints[0]);
        match bucket::remove(&side.servers).await? {
            true => say!("{first}: bucket {name} removed"),
            false => say!("{first}: no matrix left a bucket {name}"),
        }
    }
    Ok(())
}

/// All runs, and the clean-up whatever became of them. A signal ends the runs, a second one the clean-up.
async fn measure(
    plan: &Plan,
    earlier: Option<Matrix>,
    out: &Path,
    signals: &mut Signals,
) -> Result<Matrix> {
    let probe = with_end(out, "json.new");
    fs::write(&probe, "").with_context(|| format!("write {}", probe.display()))?;
    fs::remove_file(&probe)?;
    let id = format!("{} {:08x}", result::now(), rand::rng().random::<u32>());
    let mut conductor = tokio::select! {
        conductor = Conductor::new(plan, id) => conductor?,
        () = signals.any() => bail!("stopped"),
    };
    if let Some(earlier) = earlier {
        conductor.matrix.take_in(earlier, &plan.runs)?;
    }
    let taken_in = conductor.matrix.runs.len();
    // Not cut short: a bucket without its marker would stay for ever.
    let mut done = conductor.open().await;
    if done.is_ok() {
        done = tokio::select! {
            done = make_runs(&mut conductor, out) => done,
            () = signals.any() => Err(anyhow::anyhow!("stopped")),
        };
    }
    conductor.stop();
    eprintln!("cleaning up");
    let cleaned = tokio::select! {
        cleaned = conductor.clean() => cleaned,
        () = signals.any() => Err(anyhow::anyhow!("stopped")),
    };
    let cleaned = cleaned.context("the bucket is still there; `--clean` removes it");
    let Err(error) = done else { return cleaned.map(|()| conductor.matrix) };
    if let Err(error) = cleaned {
        eprintln!("testbed: {error:#}");
    }
    Err(match conductor.matrix.runs.len() - taken_in {
        0 => error,
        made => {
            let (report, made) = (with_end(out, "html"), counted(made as u64, "run"));
            error.context(format!("{} has what was measured, {made}", report.display()))
        }
    })
}

/// What ends a program, the end of its terminal included.
struct Signals([Signal; 3]);

impl Signals {
    fn new() -> Result<Self> {
        let kinds = [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()];
        let [term, int, hup] = kinds.map(signal);
        Ok(Self([term?, int?, hup?]))
    }

    async fn any(&mut self) {
        let [term, int, hup] = &mut self.0;
        tokio::select! {
            _ = term.recv() => (),
            _ = int.recv() => (),
            _ = hup.recv() => (),
        }
    }
}

async fn make_runs(conductor: &mut Conductor<'_>, out: &Path) -> Result<()> {
    conductor.prepare().await?;
    for number in 0..conductor.runs() {
        conductor.run(number).await?;
        // After each run: whatever happens to the rest, this one is kept.
        save(&conductor.matrix, out)?;
    }
    Ok(())
}

/// Writes both files, each as a whole or not at all.
fn save(matrix: &Matrix, out: &Path) -> Result<()> {
    let write = |end: &str, text: String| {
        let (path, new) = (with_end(out, end), with_end(out, &format!("{end}.new")));
        let written = fs::write(&new, text).and_then(|()| fs::rename(&new, &path));
        written.with_context(|| format!("write {}", path.display()))
    };
    write("json", serde_json::to_string(matrix)?)?;
    write("html", report::page(matrix))
}

/// `a.b` becomes `a.b.html`: names may have dots.
fn with_end(out: &Path, end: &str) -> PathBuf {
    let mut name = out.as_os_str().to_owned();
    name.push(".");
    name.push(end);
    name.into()
}

/// The end, for people or programs.
fn show(matrix: &Matrix, out: &Path, json: bool) -> Result<()> {
    if json {
        say!("{}", serde_json::to_string_pretty(matrix)?);
    }
    let faulty: Vec<String> = matrix
        .faulty()
        .map(|run| format!("  {}: {}", run.cell, progress::line(run).trim()))
        .collect();
    let runs = counted(matrix.runs.len() as u64, "run");
    eprintln!("{runs}, {} of them with faults", faulty.len());
    faulty.iter().for_each(|line| eprintln!("{line}"));
    eprintln!("report: {}", with_end(out, "html").display());
    Ok(())
}
