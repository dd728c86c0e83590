//! The report of an import command: counts, problems and warnings.
//!
//! A *pass* compares the source with the destination once.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, BufWriter, Write as _},
    path::{Path, PathBuf},
};

use comfy_table::Cell;
use serde::Serialize;

use crate::{
    client::ClientError,
    tables::{bytes, number, table},
};

/// The most problems that are printed. The report file has all of them.
const SHOWN_MAX: usize = 50;

/// The most distinct warnings that are printed.
const WARNINGS_MAX: usize = 1_000;

/// The most keys with problems that are remembered. Further keys may be reported twice.
const PROBLEM_KEYS_MAX: usize = 100_000;

/// What a pass does about differences.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PassMode {
    /// Count them.
    Plan,
    /// Fix them by changing the destination.
    Run,
    /// Report each as a problem.
    Verify,
}

/// What a problem or warning is about. `bucket` is empty if it is about users or the whole import,
/// and `key` is empty if it is about a bucket or its settings.
#[derive(Clone, Copy, Default)]
pub(super) struct FindingSubject<'a> {
    pub(super) bucket: &'a str,
    pub(super) key: &'a str,
    pub(super) version: &'a str,
}

impl<'a> FindingSubject<'a> {
    pub(super) const fn bucket(bucket: &'a str) -> Self {
        Self { bucket, key: "", version: "" }
    }
}

#[derive(Serialize)]
struct ImportFinding {
    level: &'static str,
    bucket: String,
    key: String,
    version: String,
    message: String,
    /// The number of equal warnings that this one represents.
    count: u64,
}

impl ImportFinding {
    fn line(&self) -> String {
        let Self { level, bucket, key, version, message, count } = self;
        let place = match (bucket.is_empty(), key.is_empty()) {
            (true, _) => String::new(),
            (false, true) => format!("{bucket}: "),
            (false, false) if *count > 1 => format!("{bucket}/{key} and {} more: ", count - 1),
            (false, false) if version.is_empty() => format!("{bucket}/{key}: "),
            (false, false) => format!("{bucket}/{key} (version {version}): "),
        };
        format!("{level}: {place}{message}")
    }
}

/// The counts of one bucket. In `plan` and `verify`, the fields from `copied` on count what `run`
/// would do.
#[derive(Clone, Default, Serialize)]
pub(super) struct ImportCounts {
    /// Versions at the source, without delete markers.
    pub(super) versions: u64,
    pub(super) delete_markers: u64,
    pub(super) bytes: u64,
    pub(super) copied: u64,
    pub(super) copied_bytes: u64,
    /// Versions whose metadata, tags or lock changed.
    pub(super) updated: u64,
    pub(super) removed: u64,
    pub(super) settings_changed: u64,
}

#[derive(Default, Serialize)]
struct ImportSummary {
    buckets: BTreeMap<String, ImportCounts>,
    /// Users, groups, policies and access keys that were added, updated or removed.
    identities_changed: u64,
    problem_count: u64,
    problems: Vec<ImportFinding>,
    warnings: Vec<ImportFinding>,
    /// The buckets that were opened to clients.
    finished: Vec<String>,
}

pub(super) struct ImportReport {
    pub(super) mode: PassMode,
    summary: RefCell<ImportSummary>,
    /// The buckets and keys that have a problem.
    problem_keys: RefCell<BTreeSet<(String, String)>>,
    /// The report file, or the first error in writing it.
    file: Option<(PathBuf, RefCell<io::Result<BufWriter<File>>>)>,
}

impl ImportReport {
    pub(super) fn new(mode: PassMode, path: Option<&Path>) -> Result<Self, ClientError> {
        let open = |path: &Path| match File::create(path) {
            Ok(file) => Ok((path.to_owned(), RefCell::new(Ok(BufWriter::new(file))))),
            Err(error) => Err(not_written(path, &error)),
        };
        Ok(Self {
            mode,
            summary: RefCell::default(),
            problem_keys: RefCell::default(),
            file: path.map(open).transpose()?,
        })
    }

    pub(super) fn count(&self, bucket: &str, change: impl FnOnce(&mut ImportCounts)) {
        change(self.summary.borrow_mut().buckets.entry(bucket.to_owned()).or_default());
    }

    pub(super) fn count_identity(&self) {
        self.summary.borrow_mut().identities_changed += 1;
    }

    pub(super) fn note_finished(&self, bucket: &str) {
        self.summary.borrow_mut().finished.push(bucket.to_owned());
    }

    /// The sum of a count over all buckets.
    pub(super) fn total(&self, count: impl Fn(&ImportCounts) -> u64) -> u64 {
        self.summary.borrow().buckets.values().map(count).sum()
    }

    pub(super) fn is_clean(&self) -> bool {
        self.summary.borrow().problem_count == 0
    }

    pub(super) fn has_problem(&self, bucket: &str, key: &str) -> bool {
        self.problem_keys.borrow().contains(&(bucket.to_owned(), key.to_owned()))
    }

    /// Records a difference, which is a problem for `verify`. Returns whether this pass should fix
    /// it.
    pub(super) fn difference(&self, subject: FindingSubject<'_>, message: &str) -> bool {
        if self.mode == PassMode::Verify {
            self.problem(subject, message);
        }
        self.mode == PassMode::Run
    }

    /// Records something that makes the command fail.
    pub(super) fn problem(&self, subject: FindingSubject<'_>, message: &str) {
        let finding = self.record("problem", subject, message);
        let mut keys = self.problem_keys.borrow_mut();
        if keys.len() < PROBLEM_KEYS_MAX {
            keys.insert((finding.bucket.clone(), finding.key.clone()));
        }
        let mut summary = self.summary.borrow_mut();
        summary.problem_count += 1;
        if summary.problems.len() < SHOWN_MAX {
            summary.problems.push(finding);
        }
    }

    /// Records a warning. Equal warnings are printed once for each bucket.
    pub(super) fn warn(&self, subject: FindingSubject<'_>, message: &str) {
        let finding = self.record("warning", subject, message);
        let warnings = &mut self.summary.borrow_mut().warnings;
        let is_same = |it: &ImportFinding| it.bucket == subject.bucket && it.message == message;
        match warnings.iter().rposition(is_same) {
            Some(at) => warnings[at].count += 1,
            None if warnings.len() < WARNINGS_MAX => warnings.push(finding),
            None => {}
        }
    }

    fn record(
        &self,
        level: &'static str,
        subject: FindingSubject<'_>,
        message: &str,
    ) -> ImportFinding {
        let finding = ImportFinding {
            level,
            bucket: subject.bucket.to_owned(),
            key: subject.key.to_owned(),
            version: subject.version.to_owned(),
            message: message.to_owned(),
            count: 1,
        };
        self.write_line(&finding);
        finding
    }

    fn write_line(&self, value: &impl Serialize) {
        let Some((_, file)) = &self.file else { return };
        let mut file = file.borrow_mut();
        let Ok(writer) = &mut *file else { return };
        let written = serde_json::to_writer(&mut *writer, value).map_err(io::Error::from);
        if let Err(error) = written.and_then(|()| writeln!(writer)) {
            *file = Err(error);
        }
    }

    /// Ends the report file with the summary, and returns what is printed.
    pub(super) fn close(self, json: bool) -> Result<String, ClientError> {
        self.write_line(&*self.summary.borrow());
        let summary = self.summary.into_inner();
        if let Some((path, file)) = self.file {
            let flushed = file.into_inner().and_then(|mut writer| writer.flush());
            flushed.map_err(|error| not_written(&path, &error))?;
        }
        crate::tables::print(json, &summary, || summary.text(self.mode))
    }
}

impl ImportSummary {
    fn text(&self, mode: PassMode) -> String {
        let changes = match mode {
            PassMode::Run => ["COPIED", "COPIED SIZE", "UPDATED", "REMOVED"],
            _ => ["TO COPY", "SIZE TO COPY", "TO UPDATE", "TO REMOVE"],
        };
        let mut rows = table(&[["BUCKET", "VERSIONS", "DELETE MARKERS", "SIZE"], changes].concat());
        for (bucket, counts) in &self.buckets {
            rows.add_row([
                Cell::new(bucket),
                number(counts.versions),
                number(counts.delete_markers),
                number(bytes(counts.bytes)),
                number(counts.copied),
                number(bytes(counts.copied_bytes)),
                number(counts.updated),
                number(counts.removed),
            ]);
        }
        let mut lines = Vec::from_iter((!self.buckets.is_empty()).then(|| rows.to_string()));
        let settings: u64 = self.buckets.values().map(|counts| counts.settings_changed).sum();
        if settings + self.identities_changed > 0 {
            let verb = if mode == PassMode::Run { "changed" } else { "to change" };
            let identities = self.identities_changed;
            lines.push(format!(
                "bucket settings {verb}: {settings}; users, groups, policies and keys: {identities}"
            ));
        }
        lines.extend(self.warnings.iter().chain(&self.problems).map(ImportFinding::line));
        let more = self.problem_count - self.problems.len() as u64;
        lines.extend((more > 0).then(|| format!("{more} more problems; --report FILE lists all")));
        lines.push(self.conclusion(mode));
        lines.join("\n")
    }

    fn conclusion(&self, mode: PassMode) -> String {
        let count = self.problem_count;
        match (mode, count) {
            _ if !self.finished.is_empty() => {
                format!("the import is finished; clients can write to {}", self.finished.join(", "))
            }
            (PassMode::Plan, 0) => "nothing was changed; `adminctl import run` starts".to_owned(),
            (PassMode::Plan, _) => format!("problems: {count}; nothing was changed"),
            (PassMode::Run, 0) => "the pass is complete".to_owned(),
            (PassMode::Run, _) => format!("problems: {count}; fix them and run the pass again"),
            (PassMode::Verify, 0) => "no differences".to_owned(),
            (PassMode::Verify, _) => format!(
                "differences: {count}; stop all writes to the source, and run `adminctl import run \
                 --last-pass`; `finish --force` accepts the differences that remain"
            ),
        }
    }
}

fn not_written(path: &Path, error: &io::Error) -> ClientError {
    ClientError::Import(format!("cannot write the report {}: {error}", path.display()))
}
