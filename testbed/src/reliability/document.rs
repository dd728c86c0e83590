//! docs/reliability.md: each promise, the test behind it and the result.

use anyhow::Result;
use clap::ValueEnum as _;
use serde_json::Value as Json;

use super::{
    Test,
    evidence::{Outcome, Verdict},
};

/// The page says this only if every test has passed.
const CONCLUSION: &str = " Through power cuts, corruption, and failures of drives, nodes and links \
                          that its parity covers,\na cluster lost no acknowledged write and \
                          returned no stale or corrupt data.";

const TABLE_HEAD: &str = "| Promise | Test | Result | Details |\n|---|---|---|---|\n";

const ENDING: &str = "
## Limits

- All nodes share one machine. Except in the simulator, a cluster is 4 real processes with 4 drives
  each.
- A power cut discards the unflushed writes of disk images. The tests assume that your drives honour
  flushes.
- In torture and in the simulator, a request may fail only because of a fault, such as a lost
  quorum, or in a [documented case](troubleshooting.md#when-requests-get-503).
- The simulator does not cover races between threads, TLS or memory use.

## Run the tests

This command generates the page. It needs root and several hours; `--percent` shortens it.

```sh
cargo build --release --workspace --all-features
target/release/testbed reliability --document docs/reliability.md
```
";

/// Renders the page from the outcome that `load` returns for each step.
pub(super) fn render(
    origin: &str,
    commit: Option<&str>,
    load: impl Fn(&str) -> Result<Outcome>,
) -> Result<String> {
    let mut rows = String::new();
    let mut passed = 0;
    let mut length = "";
    for &test in Test::value_variants() {
        let outcomes: Vec<_> = test.steps().iter().map(|step| load(step)).collect::<Result<_>>()?;
        let verdict = outcomes.iter().map(Outcome::verdict).max();
        passed += usize::from(verdict == Some(Verdict::Passed));
        let done = outcomes.iter().filter(|it| it.verdict() != Verdict::NotRun);
        if done.flat_map(|it| &it.reports).any(|it| it["is_standard"] == false) {
            length = " The run was shortened or changed to these amounts.";
        }
        let result = match verdict {
            Some(Verdict::Passed) => "Passed",
            Some(Verdict::Failed) => "**Failed**",
            _ if outcomes.iter().any(|it| it.verdict() == Verdict::Passed) => "**Incomplete**",
            _ => "**Not run**",
        };
        let (promise, method) = describe(test);
        rows += &format!("| {promise} | {method} | {result} | {} |\n", details(test, &outcomes));
    }
    let count = Test::value_variants().len();
    let label = commit.map(|it| format!(" Measured at commit {it}.")).unwrap_or_default();
    let conclusion = if passed == count { CONCLUSION } else { "" };
    Ok(format!(
        "# Reliability\n\n**{passed} of {count} tests passed.**{conclusion}\n\n{TABLE_HEAD}{rows}\n\
         All results are from {origin}.{label}{length}\n{ENDING}"
    ))
}

/// The promise, and how the test checks it.
const fn describe(test: Test) -> (&'static str, &'static str) {
    match test {
        Test::Powercut => {
            ("A drive keeps what it acknowledged.", "One drive loses power while it writes.")
        }
        Test::PowercutCluster => (
            "Acknowledged writes survive a power loss of all nodes.",
            "All drives lose power at once under load. Every key is then read back.",
        ),
        Test::Torture => (
            "Reads, writes and listings are strongly consistent.",
            "Torture: clients use all nodes while nodes, drives and links fail. Each key's history \
             must be linearizable.",
        ),
        Test::Moves => (
            "Moving objects between pools loses nothing.",
            "Torture runs while a pool is added and the first one is decommissioned.",
        ),
        Test::Rebuild => (
            "A replaced drive is rebuilt automatically.",
            "Drives are wiped under load. No request may fail. Every object must regain all its \
             shards, and is compared from every node.",
        ),
        Test::Rot => (
            "Corrupt data is never returned, and is healed.",
            "Blocks are corrupted on 4 of 16 drives. Every read must succeed, and every corrupt \
             shard must be found and healed.",
        ),
        Test::Hang => (
            "A hung drive or node does not stop the others.",
            "A drive hangs, and then a node is paused. No request to a running node may fail.",
        ),
        Test::Simulate => (
            "These promises hold when faults overlap.",
            "The simulator runs the server's code in virtual time. Each seed picks a cluster, \
             workloads and faults.",
        ),
        Test::Replication => (
            "A replica has every change from before its recovery point.",
            "Two simulated clusters replicate over a faulty network, with failovers and restores.",
        ),
        Test::Controls => (
            "The tests can fail.",
            "Bugs such as a skipped flush are planted, one at a time. The simulator or the power \
             cuts must catch each.",
        ),
    }
}

/// How much the test did, or why it did nothing.
fn details(test: Test, outcomes: &[Outcome]) -> String {
    let reports = &outcomes[0].reports;
    let sum = |path| reports.iter().map(|report| total(report.pointer(path))).sum::<f64>();
    let count = |path, noun| counted(sum(path), noun);
    let amounts = match test {
        Test::Controls => return planted_bugs(outcomes),
        _ if reports.is_empty() => return String::new(),
        _ if reports[0]["error"].is_string() => return "It ended with an error".to_owned(),
        Test::Powercut => vec![count("/runs", "cut"), count("/checked", "checked record")],
        Test::PowercutCluster => vec![count("/runs", "cut"), count("/read", "request")],
        Test::Torture | Test::Moves => vec![
            count("/minutes", "minute"),
            count("/faults", "fault"),
            count("/checked", "checked request"),
        ],
        Test::Rebuild => vec![
            count("/rebuilds", "drive"),
            count("/objects", "object"),
            format!("{} of {} failed", sum("/during/failed"), count("/during/requests", "request")),
        ],
        Test::Rot => vec![count("/blocks", "block"), count("/reads", "read")],
        Test::Hang => vec![
            count("/requests", "request"),
            format!("the slowest took {:.1} s", sum("/slowest_ms") / 1e3),
        ],
        Test::Simulate | Test::Replication => {
            vec![count("/seeds", "seed"), count("/faults", "fault"), count("/requests", "request")]
        }
    }
    .join(", ");
    match reports[0]["skipped"].as_str() {
        Some(reason) => format!("Skipped because {reason}"),
        None if sum("/violations") == 0.0 => amounts,
        None => format!("{amounts}, **{}**", count("/violations", "violation")),
    }
}

fn planted_bugs(outcomes: &[Outcome]) -> String {
    let with = |verdict| -> Vec<String> {
        let bugs = Test::Controls.steps().into_iter().zip(outcomes);
        bugs.filter(|(_, outcome)| outcome.verdict() == verdict).map(|(bug, _)| bug).collect()
    };
    let mut text = format!("{} of {} caught", with(Verdict::Passed).len(), outcomes.len());
    if let count @ 1.. = with(Verdict::NotRun).len() {
        text += &format!(", {count} not run");
    }
    for bug in with(Verdict::Failed) {
        text += &format!(", `{bug}` failed");
    }
    text
}

/// A number, the length of a list, or the sum of a map. A missing field shows as NaN, not as 0.
fn total(field: Option<&Json>) -> f64 {
    match field {
        Some(Json::Array(items)) => items.len() as f64,
        Some(Json::Object(map)) => map.values().filter_map(Json::as_u64).sum::<u64>() as f64,
        _ => field.and_then(Json::as_f64).unwrap_or(f64::NAN),
    }
}

fn counted(count: f64, noun: &str) -> String {
    format!("{count:.0} {noun}{}", if count == 1.0 { "" } else { "s" })
}
