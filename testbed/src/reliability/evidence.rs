//! The stored results. Each build has a directory for each set of overrides, so they never mix.

use std::{
    fs,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io::ErrorKind,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::Args;

const BUILD: &str = if cfg!(debug_assertions) { "debug" } else { "release" };

/// Ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Passed,
    NotRun,
    Failed,
}

/// The result of a test, or of one planted bug. The default has not run.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Outcome {
    /// Its length, as `--percent` gives it.
    pub percent: f64,
    pub reports: Vec<Json>,
}

impl Outcome {
    /// A report passes if it has requests, and violations exactly when a bug was planted.
    pub(super) fn verdict(&self) -> Verdict {
        let of_report = |report: &Json| match report["violations"].as_array() {
            _ if report["skipped"].is_string() => Verdict::NotRun,
            // A simulator that is stuck or does not start has a violation, but no requests.
            _ if report["requests"] == 0 => Verdict::Failed,
            Some(found) if found.is_empty() && report["checked"] == 0 => Verdict::Failed,
            Some(found) if found.is_empty() == report["sabotage"].is_null() => Verdict::Passed,
            _ => Verdict::Failed,
        };
        self.reports.iter().map(of_report).max().unwrap_or(Verdict::NotRun)
    }

    /// Whether a run of this length keeps the result. A failure stays, or luck could hide it.
    pub(super) fn is_final(&self, percent: f64) -> bool {
        match self.verdict() {
            Verdict::Passed => self.percent >= percent,
            Verdict::NotRun => false,
            Verdict::Failed => true,
        }
    }
}

/// The results of this program and the ones beside it.
pub(super) struct Evidence {
    /// The version, commit, build and machine, for the page.
    pub origin: String,
    dir: PathBuf,
    version: String,
    programs: [PathBuf; 3],
    build_id: u64,
}

impl Evidence {
    pub(super) fn open(args: &Args) -> Result<Self> {
        let testbed = std::env::current_exe()?;
        let beside = testbed.with_file_name("holdfastd");
        let holdfastd = std::path::absolute(args.holdfastd.as_ref().unwrap_or(&beside))?;
        let version = version(&holdfastd)?;
        let relation = if holdfastd == beside { "as" } else { "tested and simulated by" };
        let origin = format!("{version}, {relation} a {BUILD} build on {}", machine());
        let programs = [holdfastd, testbed.with_file_name("holdfast-sim"), testbed];
        let build_id = build_id(&programs);
        let mut hasher = DefaultHasher::new();
        (build_id, &args.holdfastd, format!("{:?}", args.overrides)).hash(&mut hasher);
        let dir = args.evidence.join(format!("{:016x}", hasher.finish()));
        fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
        Ok(Self { origin, dir, version, programs, build_id })
    }

    /// Adds to a report where it comes from.
    pub(super) fn label(&self, mut report: Json, commit: Option<&str>) -> Json {
        report["origin"] = self.origin.as_str().into();
        report["commit"] = commit.or(commit_of(&self.version)).into();
        report["build"] = BUILD.into();
        report["machine"] = machine().into();
        report
    }

    pub(super) fn file(&self, step: &str) -> PathBuf {
        self.dir.join(format!("{step}.json"))
    }

    pub(super) fn load(&self, step: &str) -> Result<Outcome> {
        let file = self.file(step);
        let context = || format!("read {}; delete it to repeat the test", file.display());
        match fs::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Outcome::default()),
            read => serde_json::from_slice(&read.with_context(context)?).with_context(context),
        }
    }

    pub(super) fn store(&self, step: &str, outcome: &Outcome) -> Result<()> {
        ensure!(
            build_id(&self.programs) == self.build_id,
            "the programs were replaced while {step} ran; run the command again"
        );
        replace_file(&self.file(step), &serde_json::to_string_pretty(outcome)?)
    }
}

/// Writes a file so that neither an interruption nor a parallel run leaves half of it.
pub(super) fn replace_file(path: &Path, text: &str) -> Result<()> {
    let temporary = path.with_extension(std::process::id().to_string());
    let written = fs::write(&temporary, text).and_then(|()| fs::rename(&temporary, path));
    written.with_context(|| format!("write {}", path.display()))
}

/// Changes whenever one of the programs is rebuilt, also without a new commit.
fn build_id(programs: &[PathBuf]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for program in programs {
        let file = fs::metadata(program).ok();
        file.map(|file| (file.len(), file.modified().ok())).hash(&mut hasher);
    }
    hasher.finish()
}

/// The daemon's version and commit, with a note unless the checkout has that commit's code.
fn version(holdfastd: &Path) -> Result<String> {
    let printed = Command::new(holdfastd).arg("--version").output().with_context(|| {
        format!("run {}; build it with `cargo build --workspace`", holdfastd.display())
    })?;
    let version = String::from_utf8(printed.stdout)?.trim().to_owned();
    let Some(commit) = commit_of(&version) else {
        return Ok(format!("{version} **of an unknown commit**"));
    };
    let diff = ["diff", "--quiet", commit, "--", ":/*.rs", ":/*.proto", ":/*Cargo.*"];
    let is_same = Command::new("git").args(diff).output().is_ok_and(|it| it.status.success());
    Ok(if is_same { version } else { format!("{version}, **possibly with other changes**") })
}

fn commit_of(version: &str) -> Option<&str> {
    version.split(['(', ')']).nth(1)
}

/// Cores and processor of this machine, as Linux names them.
fn machine() -> String {
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    let printed = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = printed.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    format!("{cores} cores ({})", model.map_or("unknown processor", |(_, model)| model))
}
