//! The result of one seed, and the summary of a batch.

use std::{collections::BTreeMap, process::ExitCode};

use serde::{Deserialize, Serialize};

type Counts = BTreeMap<String, u64>;

/// The count among the rare paths that only runs of two clusters have.
pub(crate) const RECOVERY_CHECKS: &str = "recovery point checked";

/// The violations of a seed that are printed. Later ones mostly follow from the first.
const VIOLATIONS_SHOWN: usize = 3;

/// The result of one seed. Two runs of a seed with one build have equal reports.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    pub(super) seed: u64,
    pub(super) shape: String,
    pub(super) workloads: Vec<String>,
    pub(super) clients: u64,
    pub(super) virtual_seconds: f64,
    pub(super) requests: u64,
    pub(super) faults: Counts,
    pub(super) timeline: Vec<String>,
    /// Failed requests, by the fault or the exception in the manual that explains them.
    pub(super) explained: Counts,
    /// A hash of the clients' requests.
    pub(super) history: String,
    /// A hash of the network traffic and the disk writes.
    pub trace: String,
    /// How often the nodes took each rare path.
    pub rare_paths: Counts,
    /// What went wrong.
    pub violations: Vec<String>,
}

impl Report {
    /// Prints the report as one line of JSON, and returns the exit code.
    pub fn print(&self) -> ExitCode {
        say!("{}", serde_json::to_string(self).expect("all keys are strings"));
        if self.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    pub(super) fn add_second_cluster(&mut self, other: Self) {
        self.shape = format!("{} and {}", self.shape, other.shape);
        self.clients += other.clients;
        self.requests += other.requests;
        self.history += &other.history;
        // Each line begins with its time, aligned to the right.
        self.timeline.extend(other.timeline);
        self.timeline.sort();
        add_counts(&mut self.faults, other.faults);
        add_counts(&mut self.explained, other.explained);
        add_counts(&mut self.rare_paths, other.rare_paths);
        self.violations.extend(other.violations.iter().map(|what| format!("side 1: {what}")));
    }

    /// Describes a failed run.
    pub(super) fn describe(&self) -> String {
        let Self { seed, shape, clients, .. } = self;
        let workloads = self.workloads.join(",");
        let mut lines =
            vec![format!("seed {seed} FAILED: {shape}, {clients} clients, {workloads}")];
        lines.push("timeline, in microseconds:".to_owned());
        lines.extend(self.timeline.iter().cloned());
        let shown = self.violations.iter().take(VIOLATIONS_SHOWN);
        lines.extend(shown.map(|what| format!("violation: {what}")));
        lines.join("\n  ")
    }
}

/// A seed that failed.
#[derive(Serialize)]
pub(super) struct Failure {
    seed: u64,
    replay: String,
    violations: Vec<String>,
}

/// The totals of a batch.
#[derive(Default, Serialize)]
#[serde(tag = "kind", rename = "simulate")]
pub(super) struct Summary {
    pub seeds: u64,
    virtual_hours: f64,
    pub cpu_seconds: f64,
    requests: u64,
    shapes: Counts,
    workloads: Counts,
    faults: Counts,
    explained: Counts,
    rare_paths: Counts,
    pub failures: Vec<Failure>,
    /// The first line of each failure.
    violations: Vec<String>,
}

impl Summary {
    pub(super) fn add(&mut self, report: Report, replay: String) {
        self.seeds += 1;
        self.virtual_hours += report.virtual_seconds / 3_600.0;
        self.requests += report.requests;
        add_counts(&mut self.shapes, [(report.shape, 1)]);
        add_counts(&mut self.workloads, report.workloads.into_iter().map(|name| (name, 1)));
        add_counts(&mut self.faults, report.faults);
        add_counts(&mut self.explained, report.explained);
        add_counts(&mut self.rare_paths, report.rare_paths);
        if let Some(first) = report.violations.first() {
            let line = first.lines().next().unwrap_or_default();
            self.violations.push(format!("seed {}: {line:.400}", report.seed));
            let violations = report.violations.into_iter().take(VIOLATIONS_SHOWN).collect();
            self.failures.push(Failure { seed: report.seed, replay, violations });
            self.failures.sort_by_key(|failure| failure.seed);
        }
    }

    pub(super) fn print(&self) {
        let Self { seeds, virtual_hours, cpu_seconds, requests, .. } = self;
        say!("{seeds} seeds, {requests} requests, {virtual_hours:.2} virtual hours");
        say!("CPU: {cpu_seconds:.1} s");
        say!("faults: {:?}", self.faults);
        say!("failed requests: {:?}", self.explained);
        say!("rare paths: {:?}", self.rare_paths);
        say!("failed seeds: {:?}", Vec::from_iter(self.failures.iter().map(|it| it.seed)));
    }
}

fn add_counts(totals: &mut Counts, counts: impl IntoIterator<Item = (String, u64)>) {
    for (name, count) in counts {
        *totals.entry(name).or_default() += count;
    }
}
