//! The section of docs/reliability.md about the simulator.

use std::fmt::Write as _;

use anyhow::Result;
use serde_json::Value as Json;

use crate::simulate::RECOVERY_CHECKS;

/// The counts of a summary, and the headings of their tables.
const TABLES: [(&str, &str); 5] = [
    ("shapes", "Nodes x drives | Seeds"),
    ("workloads", "Workload | Seeds"),
    ("faults", "Fault | Times"),
    ("explained", "Why a request failed | Requests"),
    ("rare_paths", "Rare path | Times"),
];

/// Describes summaries of `testbed simulate`.
pub(super) fn describe(out: &mut String, summaries: &[&Json]) -> Result<()> {
    for (index, summary) in summaries.iter().enumerate() {
        if index > 0 {
            writeln!(out)?;
        }
        let subject = if summary["rare_paths"][RECOVERY_CHECKS].is_null() {
            "[The simulator](internals/testbed.md#simulation)"
        } else {
            "With [two clusters that replicate](internals/testbed.md#two-clusters), the simulator"
        };
        let number = |field: &str| summary[field].as_f64().unwrap_or(0.0);
        writeln!(
            out,
            "{subject} ran {} seeds with {} requests in {:.1} virtual \
             hours, at {:.1} CPU seconds per seed. **{} seeds failed.**",
            summary["seeds"],
            summary["requests"],
            number("virtual_hours"),
            number("cpu_seconds") / number("seeds"),
            summary["failures"].as_array().map_or(0, Vec::len),
        )?;
        for (field, headings) in TABLES {
            writeln!(out, "\n| {headings} |\n|---|---|")?;
            for (name, count) in summary[field].as_object().into_iter().flatten() {
                writeln!(out, "| {name} | {count} |")?;
            }
        }
    }
    Ok(())
}
