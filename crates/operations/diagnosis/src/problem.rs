//! A problem, its code and the parts that it concerns, as JSON and as text.

use std::collections::BTreeSet;

use holdfast_types::view::DriveView;
use serde::{Deserialize, Serialize};

use crate::fix::{Fix, Remedy};

/// The most items in a list of nodes or sets. In a list that had to be shortened, the last item is
/// the number of omitted names.
const NAMES_MAX: usize = 4;

/// The text shows this many details of a problem. The JSON has all of them.
const DETAILS_MAX: usize = 8;

/// A kind of problem. Its name never changes, because scripts and alerts depend on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Code {
    pub(crate) name: &'static str,
    pub(crate) area: Area,
}

/// Defines a constant for each code, and the list `CODES`.
macro_rules! codes {
    ($($constant:ident = $name:literal in $area:ident;)*) => {
        $(pub(crate) const $constant: $crate::problem::Code =
            $crate::problem::Code { name: $name, area: $crate::problem::Area::$area };)*
        #[cfg(test)]
        pub(crate) const CODES: &[$crate::problem::Code] = &[$($constant),*];
    };
}
pub(crate) use codes;

/// How urgent a problem is. The most urgent sorts first.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    /// Writes have stopped, objects cannot be restored, or a write was lost.
    Critical,
    /// Something has failed, but the cluster works.
    Warning,
    /// Nothing has failed, but the setup is less safe than it looks.
    Risk,
}

/// The topic of a problem. The console links to the page for that topic.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Area {
    Drives,
    Repair,
    Kms,
    Events,
    Replication,
    Caches,
    #[serde(other)]
    Other,
}

/// The parts of the cluster that a problem concerns.
#[derive(Serialize, Deserialize, Default, PartialEq, Eq, Debug)]
#[serde(default)]
pub(crate) struct ProblemParts {
    /// The URLs of nodes.
    pub(crate) nodes: BTreeSet<String>,
    pub(crate) drives: BTreeSet<DrivePlace>,
    pub(crate) sets: BTreeSet<u32>,
}

/// The URL of a drive's node, and its path there.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct DrivePlace {
    node: String,
    path: String,
}

/// A problem of the cluster, with its fix.
#[derive(Serialize, Deserialize, PartialEq, Eq, Debug)]
pub struct Problem {
    /// The kind of problem, as docs/troubleshooting.md lists it.
    pub code: String,
    /// The description of the problem.
    pub what: String,
    /// The fix in words. It is empty if `what` includes it.
    pub(crate) cure: String,
    pub(crate) remedy: Remedy,
    pub(crate) severity: Severity,
    pub(crate) area: Area,
    #[serde(default)]
    pub(crate) parts: ProblemParts,
    /// Its symptoms, and the same problem at other parts. They need no fix of their own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) details: Vec<Problem>,
    /// The codes of the problems that it can cause.
    #[serde(skip)]
    pub(crate) symptoms: Vec<Code>,
    /// Whether it becomes one problem with others that have the same code and fix.
    #[serde(skip)]
    pub(crate) is_grouped: bool,
}

/// A problem whose severity is [`Severity::Warning`].
pub(crate) fn problem(code: Code, what: impl Into<String>, fix: Fix) -> Problem {
    let what = what.into();
    let (cure, remedy) = fix.into_advice(&what);
    Problem {
        code: code.name.to_owned(),
        what,
        cure,
        remedy,
        severity: Severity::Warning,
        area: code.area,
        parts: ProblemParts::default(),
        details: Vec::new(),
        symptoms: Vec::new(),
        is_grouped: false,
    }
}

pub(crate) fn critical(code: Code, what: impl Into<String>, fix: Fix) -> Problem {
    Problem { severity: Severity::Critical, ..problem(code, what, fix) }
}

pub(crate) fn risk(code: Code, what: impl Into<String>, fix: Fix) -> Problem {
    Problem { severity: Severity::Risk, ..problem(code, what, fix) }
}

impl Problem {
    /// The values of the labels `code`, `severity` and `remedy` in the metric of problems.
    #[must_use]
    pub fn labels(&self) -> [&str; 3] {
        [&self.code, self.severity_name(), self.remedy.kind.name()]
    }

    /// The description and the fix in one line.
    #[must_use]
    pub fn sentence(&self) -> String {
        match self.cure.as_str() {
            "" => self.what.clone(),
            cure => format!("{}: {cure}", self.what),
        }
    }

    pub(crate) fn has_code(&self, code: Code) -> bool {
        self.code == code.name
    }

    pub(crate) fn on_nodes(mut self, urls: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.parts.nodes.extend(urls.into_iter().map(Into::into));
        self
    }

    /// Names a drive, with its node and its set.
    pub(crate) fn on_drive(mut self, drive: &DriveView) -> Self {
        self.parts.drives.insert(DrivePlace { node: drive.node.clone(), path: drive.path.clone() });
        self.on_nodes([&drive.node]).on_sets([drive.set])
    }

    pub(crate) fn on_sets(mut self, sets: impl IntoIterator<Item = u32>) -> Self {
        self.parts.sets.extend(sets);
        self
    }

    /// Makes the problems with these codes its details, if they concern the same parts.
    pub(crate) fn explaining(mut self, symptoms: &[Code]) -> Self {
        self.symptoms.extend(symptoms);
        self
    }

    /// Makes it one problem with the others that have the same code and fix.
    pub(crate) fn grouped(self) -> Self {
        Self { is_grouped: true, ..self }
    }

    fn tag(&self) -> String {
        format!("{} [{}]", self.severity_name(), self.code)
    }

    const fn severity_name(&self) -> &'static str {
        match self.severity {
            Severity::Critical => "critical",
            Severity::Warning => "warning",
            Severity::Risk => "risk",
        }
    }
}

/// Formats the problems as text: one line for each, and its details indented below it.
#[must_use]
pub fn text(problems: &[Problem]) -> String {
    if problems.is_empty() {
        return "nothing is wrong".to_owned();
    }
    let mut lines = Vec::new();
    for problem in problems {
        lines.push(format!("{} {}", problem.tag(), problem.sentence()));
        let (shown, others) = problem.details.split_at(problem.details.len().min(DETAILS_MAX));
        lines.extend(shown.iter().map(|detail| format!("  also: {}", detail.what)));
        if !others.is_empty() {
            lines.push(format!("  and {} more, which --json lists", others.len()));
        }
    }
    lines.join("\n")
}

/// Formats the problems for `--json`. Each detail is an entry of its own after its cause, because
/// scripts search that list for symptoms too. Its field `part_of` has the code of the cause.
#[must_use]
pub fn to_json(problems: &[Problem]) -> Vec<serde_json::Value> {
    let mut entries = Vec::new();
    for problem in problems {
        let mut cause = serde_json::json!(problem);
        if let Some(fields) = cause.as_object_mut() {
            fields.remove("details");
        }
        entries.push(cause);
        for detail in &problem.details {
            let mut entry = serde_json::json!(detail);
            entry["part_of"] = problem.code.as_str().into();
            entries.push(entry);
        }
    }
    entries
}

/// Joins names as `a, b and c`. A long list ends with the number of omitted names.
pub(crate) fn join(names: impl IntoIterator<Item = impl ToString>) -> String {
    let mut names = Vec::from_iter(names.into_iter().map(|name| name.to_string()));
    if names.len() > NAMES_MAX {
        let others = names.split_off(NAMES_MAX - 1).len();
        names.push(format!("{others} more"));
    }
    let last = names.pop().unwrap_or_default();
    if names.is_empty() { last } else { format!("{} and {last}", names.join(", ")) }
}

/// Names sets as `set 0` or `sets 0 and 1`.
pub(crate) fn name_sets(sets: &[u32]) -> String {
    format!("{} {}", if sets.len() == 1 { "set" } else { "sets" }, join(sets))
}
