//! What came of the checks, for people and programs.

use serde::Serialize;

use crate::text::printable;

/// What came of a check.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckVerdict {
    /// As it should be.
    Pass,
    /// It cannot be told here: no permission, no such thing on this machine, a tool that is missing.
    Unknown,
    /// A node runs, but slower or less safely than it could.
    Warn,
    /// A node would not start, lose data, or lose a large part of its speed.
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
    /// Its name, which stays.
    pub name: &'static str,
    /// What came of it.
    pub verdict: CheckVerdict,
    /// The values found, or why there are none.
    pub found: String,
    /// Why it matters.
    pub why: &'static str,
    /// Commands to copy, a line each; empty when nothing is to be done.
    pub cure: String,
}

/// All checks of a machine.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Report {
    /// In the order in which they are best cured.
    pub checks: Vec<Check>,
}

impl Report {
    /// Whether a check failed.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.checks.iter().any(|check| check.verdict == CheckVerdict::Fail)
    }

    /// For people: a line for each check, and reason and cure below those that did not pass.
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
                // What only hands can do is a comment.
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

    /// Goal: what people need stands below what did not pass, and nothing of it moves their cursor.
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
