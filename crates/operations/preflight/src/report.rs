//! The results of the checks, as text and as JSON.

use serde::Serialize;

use crate::text::printable;

/// The result of a check, ordered from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckVerdict {
    /// No problem was found.
    Pass,
    /// The check could not run, because a permission, a device or a tool is missing.
    Unknown,
    /// A node would run, but more slowly or less safely than it could.
    Warn,
    /// A node would fail to start, lose data, or lose a large part of its speed.
    Fail,
}

impl CheckVerdict {
    const fn mark(self) -> &'static str {
        match self {
            Self::Pass => "pass",
            Self::Unknown => "  ? ",
            Self::Warn => "WARN",
            Self::Fail => "FAIL",
        }
    }
}

/// One check.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Check {
    /// The check's name, which is stable across releases.
    pub name: &'static str,
    /// The result.
    pub verdict: CheckVerdict,
    /// The values found, or why there are none.
    pub found: String,
    /// Why it matters.
    pub why: &'static str,
    /// The steps that fix the problem, as shell commands and `#` comments; empty if there are none.
    pub cure: String,
}

/// All checks of a machine.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Report {
    /// The checks, in the order in which their problems are best fixed.
    pub checks: Vec<Check>,
}

impl Report {
    /// Whether a check failed.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.checks.iter().any(|check| check.verdict == CheckVerdict::Fail)
    }

    /// Formats a line for each check, followed by the reason and the fix if it found a problem.
    #[must_use]
    pub fn text(&self) -> String {
        let width = self.checks.iter().map(|check| check.name.len()).max().unwrap_or_default();
        let mut text = String::new();
        for check in &self.checks {
            let Check { name, verdict, found, why, cure } = check;
            let margin = " ".repeat(width + 8);
            let found = printable(found).replace('\n', &format!("\n{margin}"));
            text += &format!("{}  {name:width$}  {found}\n", verdict.mark());
            if *verdict >= CheckVerdict::Warn {
                text += &format!("{margin}why: {why}\n");
            }
            for line in printable(cure).lines() {
                // Manual steps are written as shell comments, and get no prompt.
                let prompt = if line.starts_with('#') { "" } else { "$ " };
                text += &format!("{margin}{prompt}{line}\n");
            }
        }
        let count = |verdict| self.checks.iter().filter(|check| check.verdict == verdict).count();
        let [passed, unknown, warned, failed] =
            [CheckVerdict::Pass, CheckVerdict::Unknown, CheckVerdict::Warn, CheckVerdict::Fail]
                .map(count);
        text + &format!(
            "{passed} passed, {warned} warnings, {failed} failed, {unknown} not checked"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The explanation and the fix are printed below a failed check, without terminal control
    /// characters.
    #[test]
    fn cures_stand_below_faults() {
        let check = |verdict, found: &str, cure: &str| Check {
            name: "label",
            verdict,
            found: found.to_owned(),
            why: "because",
            cure: cure.to_owned(),
        };
        let checks = vec![
            check(CheckVerdict::Pass, "fine", ""),
            check(CheckVerdict::Fail, "\u{1b}c\nb", "# plug in\nmount a"),
        ];
        let report = Report { checks };
        assert!(report.has_failed());
        let text = report.text();
        let shown = "pass  label  fine\nFAIL  label  \\u{1b}c\n             b\n             why: because\n             # plug in\n             $ mount a\n";
        assert!(text.starts_with(shown), "{text}");
        assert!(text.ends_with("1 passed, 0 warnings, 1 failed, 0 not checked"), "{text}");
    }
}
