//! `--from`: the page of what this command, or a test's own command, printed with `--json`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
};

use anyhow::{Context as _, Result};
use clap::ValueEnum as _;
use serde_json::Value as Json;

use super::{Test, document, evidence::Outcome};

/// Each file holds one report or a list of them.
pub(super) fn render(files: &[PathBuf], commit: Option<&str>) -> Result<String> {
    let steps = Test::value_variants().iter().flat_map(|test| test.steps());
    let mut outcomes: BTreeMap<_, _> = steps.map(|step| (step, Outcome::default())).collect();
    let mut origins = BTreeSet::new();
    for file in files {
        let context = || format!("read {}", file.display());
        let bytes = fs::read(file).with_context(context)?;
        let reports = match serde_json::from_slice(&bytes).with_context(context)? {
            Json::Array(reports) => reports,
            report => vec![report],
        };
        for report in reports {
            let origin = report["origin"].as_str().or(report["commit"].as_str());
            origins.insert(origin.unwrap_or("an unknown build").to_owned());
            let outcome = step(&report).and_then(|step| outcomes.get_mut(step));
            let outcome = outcome.context("not the --json report of a known test");
            outcome.with_context(context)?.reports.push(report);
        }
    }
    let origin = Vec::from_iter(origins).join(" and ");
    document::render(&origin, commit, |step| Ok(outcomes[step].clone()))
}

/// Only the reports of this command name their step.
fn step(report: &Json) -> Option<&str> {
    let has_pairs = |shapes: &Json| shapes.to_string().contains(" and ");
    let kind = match report["kind"].as_str() {
        Some("torture") if report["pool_commands"][0].is_string() => Some("moves"),
        Some("simulate") if has_pairs(&report["shapes"]) => Some("replication"),
        kind => kind,
    };
    report["step"].as_str().or(report["sabotage"].as_str()).or(kind)
}
