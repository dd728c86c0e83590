//! The planted bugs, each in the test that must catch it, in a bounded time.

use anyhow::{Context as _, Result, ensure};
use serde_json::Value as Json;

use super::{Args, command};

/// Violations of a caught bug that its report keeps.
const VIOLATIONS_KEPT: usize = 3;

/// The seeds that a test of real processes tries until it catches the bug.
const REAL_SEEDS: u32 = 5;

/// The same for the simulator. Which of them catches a bug changes with the code.
const SIMULATED_SEEDS: u32 = 300;

/// Every bug, with the workloads and faults under which it shows. Others only take time.
const CONTROLS: [(&str, &str); 32] = [
    ("skip-log-sync", "powercut --runs 40"),
    ("skip-volume-sync", "powercut --runs 40"),
    (
        "extent-reused-early",
        "simulate --shapes 1x4 --workloads large --faults blackout --overlap 4 --clients 4",
    ),
    ("ack-early", "simulate --shapes 4x1 --workloads objects --faults partition"),
    ("read-below-quorum", "simulate --shapes 4x1 --workloads objects --faults partition"),
    ("heal-stale-shard", "simulate --shapes 4x1 --workloads versions --faults kill"),
    ("repairs-dropped", "simulate --shapes 4x1 --workloads versions --faults kill"),
    ("wait-hidden", "simulate --shapes 1x4 --workloads objects --faults hang --overlap 1"),
    ("set-epoch-ignored", "simulate --shapes 4x1 --workloads objects --faults wipe"),
    ("bucket-epoch-ignored", "simulate --shapes 4x1 --workloads buckets --faults none"),
    ("retention-ignored", "simulate --shapes 1x4 --workloads locks --faults none"),
    ("tombstone-hides-older", "simulate --shapes 1x4 --workloads versions --faults none"),
    ("null-ranks-oldest", "simulate --shapes 1x4 --workloads suspended --faults none"),
    (
        "move-skips-last-pass",
        "simulate --shapes 1x4 --workloads pools,versions --faults none --clients 2",
    ),
    ("move-drops-markers", "simulate --shapes 1x4 --workloads pools,versions --faults none"),
    ("events-not-stored", "simulate --shapes 1x4 --workloads events --faults kill"),
    (
        "reencode-only-latest",
        "simulate --shapes 3x1 --workloads writers --faults rolling --overlap 1 --clients 5",
    ),
    (
        "delete-needs-memory",
        "simulate --shapes 4x1 --workloads writers --faults rolling --overlap 1 --clients 8",
    ),
    (
        "ceiling-ignored",
        "simulate --shapes 4x4 --workloads ingest,large --faults rolling --overlap 1",
    ),
    (
        "failed-rounds-forgotten",
        "simulate --shapes 4x1 --workloads writers --faults kill --overlap 1 --clients 6",
    ),
    (
        "replica-age-ignored",
        "simulate --shapes 1x4 --faults none --replication one-way --wan-faults very-late",
    ),
    (
        "replica-delete-unrecorded",
        "simulate --shapes 1x4 --faults none --replication one-way --wan-faults late",
    ),
    (
        "replica-tombstone-ignored",
        "simulate --shapes 1x4 --faults none --replication one-way --wan-faults late",
    ),
    (
        "replica-delete-keeps-lock",
        "simulate --shapes 1x4 --faults none --replication one-way --wan-faults cut",
    ),
    (
        "replica-delete-any-null",
        "simulate --shapes 1x4 --faults none --replication site --wan-faults late-deletes",
    ),
    (
        "replica-delete-not-echoed",
        "simulate --shapes 1x4 --faults none --replication two-way --wan-faults one-way-cut",
    ),
    (
        "delete-overtakes-write",
        "simulate --shapes 1x4 --faults none --replication rename --wan-faults lossy",
    ),
    (
        "unsent-version-expires",
        "simulate --shapes 1x4 --faults none --replication expire --wan-faults none",
    ),
    (
        "restore-unnoticed",
        "simulate --shapes 1x4 --faults none --replication restore --wan-faults none",
    ),
    (
        "lost-set-unreported",
        "simulate --shapes 1x4 --faults none --replication abandon --wan-faults none",
    ),
    (
        "repair-removes-lost",
        "simulate --shapes 1x4 --faults none --replication restore --wan-faults none",
    ),
    ("tier-frees-early", "simulate --shapes 1x4 --faults none --tiers wrong-writes,down"),
];

pub(super) fn bugs() -> impl Iterator<Item = &'static str> {
    CONTROLS.iter().map(|control| control.0)
}

/// Returns the report of the seed that caught the bug, or of the last seed.
pub(super) fn run(args: &Args, bug: &str) -> Result<Json> {
    let (_, line) = *CONTROLS.iter().find(|control| control.0 == bug).context("unknown bug")?;
    let is_simulated = line.starts_with("simulate");
    let mut report =
        search(args, line, bug, if is_simulated { SIMULATED_SEEDS } else { REAL_SEEDS })?;
    if is_simulated {
        let seed = &report["seed"];
        let plain = command(args, &format!("{line} --seed {seed}"))?;
        ensure!(!has_violations(&plain), "seed {seed} also fails without {bug}");
    }
    report["sabotage"] = bug.into();
    report["command"] = line.into();
    // One bug breaks thousands of things; a few show that it is caught.
    if let Some(all) = report["violations"].as_array_mut() {
        all.truncate(VIOLATIONS_KEPT);
    }
    Ok(report)
}

/// Runs each seed by itself, so that the report counts only the requests of the last one.
fn search(args: &Args, line: &str, bug: &str, seeds: u32) -> Result<Json> {
    let mut report = Json::Null;
    for seed in 1..=seeds {
        report = command(args, &format!("{line} --seed {seed} --sabotage {bug}"))?;
        report["seed"] = seed.into();
        report["tries"] = seed.into();
        if has_violations(&report) || report["skipped"].is_string() {
            break;
        }
    }
    Ok(report)
}

fn has_violations(report: &Json) -> bool {
    report["violations"].as_array().is_some_and(|all| !all.is_empty())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Goal: every bug that can be planted has a control. Method: the product's own table.
    #[test]
    fn every_bug_has_a_control() {
        let controlled: BTreeSet<&str> = bugs().collect();
        assert_eq!(controlled.len(), CONTROLS.len());
        for (_, bug, _) in holdfast_types::sabotage::BUGS {
            assert!(controlled.contains(bug), "{bug} has none");
        }
    }
}
