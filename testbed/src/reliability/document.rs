//! docs/reliability.md, made of the JSON that the sections print.

use std::{collections::BTreeSet, fmt::Write as _};

use anyhow::{Result, bail};
use serde_json::Value as Json;

/// What a report may be about.
const KINDS: [&str; 7] =
    ["simulate", "rebuild", "powercut", "powercut-cluster", "torture", "rot", "hang"];

/// The message with which a node refuses requests until it is ready.
const NODE_STARTING: &str = "The node is starting; try again.";

fn text<'a>(report: &'a Json, field: &str) -> &'a str {
    report[field].as_str().unwrap_or_default()
}

fn number(report: &Json, field: &str) -> u64 {
    report[field].as_u64().unwrap_or(0)
}

fn float(report: &Json, field: &str) -> f64 {
    report[field].as_f64().unwrap_or(0.0)
}

fn violations(report: &Json) -> usize {
    report["violations"].as_array().map_or(0, Vec::len)
}

fn pool_commands(report: &Json) -> &[Json] {
    report["pool_commands"].as_array().map_or(&[], Vec::as_slice)
}

/// Whether a report says what it should: nothing wrong; of a planted bug, something.
pub(super) fn is_fine(report: &Json) -> bool {
    report["skipped"].is_string() || (violations(report) > 0) == report["sabotage"].is_string()
}

/// Reports of one kind, of runs with or without a planted bug, that were run.
fn of<'a>(reports: &'a [Json], kind: &str, planted: bool) -> Vec<&'a Json> {
    let fits = |report: &&Json| {
        text(report, "kind") == kind
            && report["sabotage"].is_string() == planted
            && !report["skipped"].is_string()
    };
    reports.iter().filter(fits).collect()
}

/// The whole document. Reports with a planted bug go into the table of controls.
pub(super) fn document(reports: &[Json], commit: Option<&str>) -> Result<String> {
    if let Some(strange) = reports.iter().find(|report| !KINDS.contains(&text(report, "kind"))) {
        bail!("a report of an unknown kind: {}", strange["kind"]);
    }
    let mut out = String::from("# Reliability test results\n\n");
    out += "`testbed reliability` generates this page from the reports in `docs/evidence`. \
         [testbed.md](internals/testbed.md#reliability-report) describes the tests. A violation \
         is any result that breaks a guarantee, such as lost or wrong data. Latencies are in \
         milliseconds.\n";
    if let Some(commit) = commit {
        writeln!(out, "Measured at commit {commit}.")?;
    }
    section(&mut out, "Simulation", &of(reports, "simulate", false), super::simulation::describe)?;
    section(&mut out, "Drives wiped under load", &of(reports, "rebuild", false), rebuild)?;
    let cuts = [of(reports, "powercut", false), of(reports, "powercut-cluster", false)];
    section(&mut out, "Power cuts", &cuts.concat(), |out, _| {
        power(out, &cuts[0], "One drive", "acknowledged records checked")?;
        power(out, &cuts[1], "4 nodes with 4 drives each, all at once", "events checked")
    })?;
    let (steady, moving): (Vec<_>, Vec<_>) =
        of(reports, "torture", false).into_iter().partition(|it| pool_commands(it).is_empty());
    section(&mut out, "Torture test", &steady, torture)?;
    section(&mut out, "Torture test while pools change", &moving, moves)?;
    section(&mut out, "Corrupt blocks", &of(reports, "rot", false), rot)?;
    let hung = of(reports, "hang", false);
    section(&mut out, "A hung drive and a paused node", &hung, hang)?;
    for report in reports.iter().filter(|report| report["skipped"].is_string()) {
        writeln!(out, "\nSkipped: {}: {}", text(report, "kind"), text(report, "skipped"))?;
    }
    out += "\n## Planted bugs\n\n";
    out += "Each of these bugs is enabled on purpose to show that the test can fail. A bug that \
         is not caught means that the test is too weak.\n\n";
    out += "| Test | Bug | Caught | Seed | Seeds tried | After |\n|---|---|---|---|---|---|\n";
    let controls = KINDS.map(|kind| of(reports, kind, true)).concat();
    for report in &controls {
        control(&mut out, text(report, "kind"), report)?;
    }
    measured_at(&mut out, &controls)?;
    Ok(out)
}

/// A section: what was measured where, what was wrong, and what `tell` tells.
fn section(
    out: &mut String,
    title: &str,
    reports: &[&Json],
    tell: impl FnOnce(&mut String, &[&Json]) -> Result<()>,
) -> Result<()> {
    writeln!(out, "\n## {title}\n")?;
    if reports.is_empty() {
        *out += "This test was not run.\n";
        return Ok(());
    }
    tell(out, reports)?;
    measured_at(out, reports)?;
    let mut bad = reports.iter().flat_map(|report| report["violations"].as_array()).flatten();
    if let Some(first) = bad.next() {
        let first: String = first.as_str().unwrap_or_default().chars().take(300).collect();
        writeln!(
            out,
            "\n**{} violations**, the first: {}",
            bad.count() + 1,
            first.replace('|', "/")
        )?;
    }
    Ok(())
}

/// Names the commits, builds and machines of the reports.
fn measured_at(out: &mut String, reports: &[&Json]) -> Result<()> {
    let runs: BTreeSet<String> = reports
        .iter()
        .filter(|report| report["commit"].is_string())
        .map(|report| {
            let (commit, build) = (text(report, "commit"), text(report, "build"));
            match text(report, "machine") {
                "" => format!("{commit} ({build} build)"),
                machine => format!("{commit} ({build} build, {machine})"),
            }
        })
        .collect();
    if !runs.is_empty() {
        let runs: Vec<String> = runs.into_iter().collect();
        writeln!(out, "\nMeasured at commit {}.", runs.join(", "))?;
    }
    Ok(())
}

fn felt_header(out: &mut String, what: &str) {
    *out += &format!(
        "| {what} | Requests | Failed | Read p50 | Read p99 | Write p50 | Write p99 | Slowest |\n"
    );
    *out += "|---|---|---|---|---|---|---|---|\n";
}

fn felt(out: &mut String, when: &str, felt: &Json) -> Result<()> {
    let (read, write) = (&felt["read"], &felt["write"]);
    writeln!(
        out,
        "| {when} | {} | {} | {:.1} | {:.1} | {:.1} | {:.1} | {:.0} |",
        number(felt, "requests"),
        number(felt, "failed"),
        float(read, "p50"),
        float(read, "p99"),
        float(write, "p50"),
        float(write, "p99"),
        float(read, "max").max(float(write, "max")),
    )?;
    Ok(())
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

fn rebuild(out: &mut String, reports: &[&Json]) -> Result<()> {
    for report in reports {
        writeln!(
            out,
            "The cluster stored {} objects ({:.0} MiB) and served {} requests per second. Drives \
             of one erasure set were wiped one after another, the last two at the same time.\n",
            number(report, "objects"),
            mib(number(report, "object_bytes")),
            number(report, "rate"),
        )?;
        *out += "| Drive | Back in service after | Rebuild time | Data rebuilt | MiB/s | \
             Versions verified | At full width | Lacking a shard |\n";
        *out += "|---|---|---|---|---|---|---|---|\n";
        for (place, one) in (1..).zip(report["rebuilds"].as_array().into_iter().flatten()) {
            writeln!(
                out,
                "| {place} | {:.1} s | {} s | {:.0} MiB | {:.1} | {} | {} | {} |",
                float(one, "seconds"),
                number(one, "rebuild_seconds"),
                mib(number(one, "bytes")),
                mib(number(one, "bytes_per_second")),
                number(one, "versions"),
                number(one, "whole"),
                number(one, "short"),
            )?;
        }
        *out += "\nThe last column counts versions that lacked a shard on another drive when the \
             rebuild ended, because they were being written or that drive was wiped too.\n\n";
        felt_header(out, "Client requests");
        felt(out, "Before", &report["before"])?;
        felt(out, "While drives were wiped and rebuilt", &report["during"])?;
        felt(out, "After", &report["after"])?;
        writeln!(
            out,
            "\nAfterwards, a scrub of all drives read {} shards ({:.0} MiB) and found {} \
             corrupt. Every object was then read from every node and compared byte by byte ({} \
             reads). **{} violations.**",
            number(&report["scrub"], "shards"),
            mib(number(&report["scrub"], "bytes")),
            number(&report["scrub"], "found"),
            number(report, "reads_after"),
            violations(report),
        )?;
    }
    Ok(())
}

fn rot(out: &mut String, reports: &[&Json]) -> Result<()> {
    for report in reports {
        let damage = &report["damage"];
        writeln!(
            out,
            "- Damage: {} blocks of live shards were corrupted in {} rounds, on one drive of \
             each node per round: {} flipped, {} zeroed, {} swapped. Of these, {} were in logs. \
             The blocks belonged to {} shards.",
            number(report, "blocks"),
            number(report, "rounds"),
            number(damage, "flipped"),
            number(damage, "zeroed"),
            number(damage, "swapped"),
            number(damage, "in_log"),
            number(report, "shards"),
        )?;
        let last = &report["last_pass"];
        writeln!(
            out,
            "- Detection: readers and the scrub found {} corrupt shards during the scrub passes. \
             The last pass was complete on all {} drives, read {} shards ({:.0} MiB) and found \
             {} corrupt.",
            number(report, "found"),
            number(last, "drives"),
            number(last, "shards"),
            mib(number(last, "bytes")),
            number(last, "found"),
        )?;
        writeln!(
            out,
            "- Reads: while the shards were corrupt, {} reads of whole objects were sent to all \
             nodes, and {} failed. Every byte was compared.",
            number(report, "reads"),
            number(report, "failed"),
        )?;
        writeln!(
            out,
            "- Healing: all objects were back at full width at most {:.1} s after a pass. Every \
             object was then read from every node ({} reads). **{} violations.**",
            float(report, "full_width_seconds"),
            number(report, "reads_after"),
            violations(report),
        )?;
    }
    Ok(())
}

fn hang(out: &mut String, reports: &[&Json]) -> Result<()> {
    for report in reports {
        writeln!(
            out,
            "Clients sent {} requests per second in an open loop, without retries. The onset is \
             the first 5 s of the fault.\n",
            number(report, "rate"),
        )?;
        felt_header(out, "Fault and phase");
        let faults = report["faults"].as_array();
        for fault in faults.into_iter().flatten() {
            let what = text(fault, "fault");
            felt(out, &format!("{what}: before"), &fault["before"])?;
            felt(out, &format!("{what}: onset"), &fault["at_detection"])?;
            felt(out, &format!("{what}: ongoing"), &fault["after"])?;
            felt(out, &format!("{what}: recovered"), &fault["mended"])?;
        }
        *out += "\n";
        for fault in faults.into_iter().flatten() {
            let noticed = match fault["noticed_seconds"].as_f64() {
                Some(seconds) => format!("reported the fault after {seconds:.1} s"),
                None => "did not report the fault".to_owned(),
            };
            let held = fault["within_bound"] == true;
            let held = if held { "within" } else { "**not within**" };
            let what = text(fault, "fault");
            writeln!(
                out,
                "- With {what}, the cluster {noticed}. After detection, p99 latency was {held} \
                 twice the healthy value."
            )?;
        }
        writeln!(
            out,
            "\nEvery object was then read from every node and compared byte by byte ({} reads). \
             **{} violations.**",
            number(report, "reads_after"),
            violations(report),
        )?;
    }
    Ok(())
}

fn torture(out: &mut String, reports: &[&Json]) -> Result<()> {
    *out += "An operation is *checked* if its response gave a definite result, *refused* if it \
         got a 503 with a reason, and *unknown* otherwise. Refused and unknown operations \
         are allowed to take effect later. The shard counts come from a scrub at the end of \
         each run.\n\n";
    torture_runs(out, reports)
}

fn moves(out: &mut String, reports: &[&Json]) -> Result<()> {
    let commands: Vec<&Json> = reports.iter().flat_map(|report| pool_commands(report)).collect();
    let count = |name: &str| commands.iter().filter(|command| **command == name).count();
    writeln!(
        out,
        "In each run, a second pool was added, objects moved back and forth during the faults, and \
         the first pool was retired. These commands took effect: {} `add`, {} `rebalance`, {} \
         `decommission` and {} `cancel`.\n",
        count("add"),
        count("rebalance"),
        count("decommission"),
        count("cancel"),
    )?;
    torture_runs(out, reports)
}

fn torture_runs(out: &mut String, reports: &[&Json]) -> Result<()> {
    *out += "| Seed | Minutes | Operations | Checked | Refused | Unknown | Unknown share | Keys \
         | Buckets | Faults | Shards scrubbed | Corrupt shards | Full width after | \
         Violations |\n";
    *out += "|---|---|---|---|---|---|---|---|---|---|---|---|---|---|\n";
    let (mut minutes, mut operations, mut checked, mut unknown, mut bad) = (0.0, 0, 0, 0, 0);
    let mut sorted = reports.to_vec();
    sorted.sort_by_key(|report| number(report, "seed"));
    for report in sorted {
        let spent = float(report, "minutes");
        let faults = report["faults"].as_object();
        let faults: u64 = faults.map_or(0, |faults| faults.values().filter_map(Json::as_u64).sum());
        writeln!(
            out,
            "| {} | {spent:.1} | {} | {} | {} | {} | {:.2} % | {} | {} | {faults} | {} | {} | \
             {:.1} s | {} |",
            number(report, "seed"),
            number(report, "operations"),
            number(report, "checked"),
            number(report, "refused"),
            number(report, "unknown"),
            float(report, "unknown_percent"),
            number(report, "keys"),
            number(report, "bucket_lives"),
            number(&report["scrub"], "shards"),
            number(&report["scrub"], "found"),
            float(report, "full_width_seconds"),
            violations(report),
        )?;
        minutes += spent;
        operations += number(report, "operations");
        checked += number(report, "checked");
        unknown += number(report, "unknown");
        bad += violations(report);
    }
    let percent = 100.0 * unknown as f64 / operations.max(1) as f64;
    writeln!(
        out,
        "\nIn total: {minutes:.1} minutes, {operations} operations, {checked} checked, {unknown} \
         unknown ({percent:.2} %), **{bad} violations**."
    )?;
    let starting: u64 = reports.iter().map(|it| number(&it["causes"], NODE_STARTING)).sum();
    if starting > 0 {
        writeln!(
            out,
            "\n{starting} of the refusals came from nodes that were starting. Such a node responds \
             at once, and the test's clients do not pause when all nodes refuse."
        )?;
    }
    let sum = |field| reports.iter().map(|it| number(&it["notifications"], field)).sum::<u64>();
    if sum("delivered") > 0 {
        writeln!(
            out,
            "\nThe runs with bucket notifications checked {} events against the writes. The \
             webhook also received {} duplicates.",
            sum("delivered"),
            sum("duplicates")
        )?;
    }
    Ok(())
}

fn power(out: &mut String, reports: &[&Json], what: &str, unit: &str) -> Result<()> {
    let sum = |field| reports.iter().map(|report| number(report, field)).sum::<u64>();
    let bad: usize = reports.iter().map(|report| violations(report)).sum();
    let (runs, checked) = (sum("runs"), sum("checked"));
    writeln!(out, "- {what}: {runs} cuts, {checked} {unit}, **{bad} violations**.")?;
    Ok(())
}

fn control(out: &mut String, kind: &str, report: &Json) -> Result<()> {
    let caught = if violations(report) > 0 { "yes" } else { "**no**" };
    let after = match kind {
        "simulate" => format!("{:.0} CPU seconds", float(report, "cpu_seconds")),
        "torture" => format!("{:.1} minutes of load", float(report, "minutes")),
        _ => format!("{} cuts", number(report, "runs")),
    };
    let tries = match number(report, "tries") {
        0 => String::new(),
        tries => tries.to_string(),
    };
    let (bug, seed) = (text(report, "sabotage"), number(report, "seed"));
    let test = report["command"].as_str().map_or(kind.to_owned(), |line| format!("`{line}`"));
    writeln!(out, "| {test} | {bug} | {caught} | {seed} | {tries} | {after} |")?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the document tells what the reports say, hides no violation, no bug that was missed and no
    /// run that was skipped. Method: reports of each sort.
    #[test]
    fn the_document_tells_what_the_reports_say() {
        let reports = [
            serde_json::json!({"kind": "torture", "seed": 4, "minutes": 2.0, "operations": 1000,
                "checked": 990, "unknown": 5, "unknown_percent": 0.5, "faults": {"kill": 2, "hang": 1},
                "scrub": {"shards": 77, "found": 3}, "violations": [], "sabotage": null,
                "commit": "c0ffee", "machine": "2 x EPYC", "build": "release"}),
            serde_json::json!({"kind": "torture", "seed": 5, "minutes": 2.0, "sabotage": "ack-early",
                "violations": [], "tries": 3, "commit": "badbad", "build": "debug"}),
            serde_json::json!({"kind": "torture", "seed": 6, "minutes": 3.0, "operations": 70,
                "pool_commands": ["add", "cancel", "rebalance", "cancel"], "violations": [],
                "causes": {"The node is starting; try again.": 9, "lost": 2}}),
            serde_json::json!({"kind": "powercut", "runs": 20, "checked": 400, "violations": ["lost"],
                "skipped": null, "sabotage": null}),
            serde_json::json!({"kind": "powercut-cluster", "skipped": "it needs root",
                "violations": [], "sabotage": null}),
            serde_json::json!({"kind": "rot", "blocks": 90, "shards": 31, "found": 30, "reads": 500,
                "damage": {"flipped": 40, "zeroed": 30, "swapped": 20}, "violations": []}),
            serde_json::json!({"kind": "hang", "violations": [], "faults": [{"fault": "one drive hung",
                "within_bound": false, "before": {"requests": 7, "read": {"p99": 4.25}}}]}),
        ];
        let made = document(&reports, Some("abc")).expect("known kinds");
        for line in [
            "| 4 | 2.0 | 1000 | 990 | 0 | 5 | 0.50 % | 0 | 0 | 3 | 77 | 3 | 0.0 s | 0 |",
            "In total: 2.0 minutes, 1000 operations, 990 checked, 5 unknown (0.50 %), **0 \
             violations**.",
            "1 `add`, 1 `rebalance`, 0 `decommission` and 2 `cancel`",
            "In total: 3.0 minutes, 70 operations",
            "- One drive: 20 cuts, 400 acknowledged records checked, **1 violations**.",
            "**1 violations**, the first: lost",
            "Skipped: powercut-cluster: it needs root",
            "| torture | ack-early | **no** | 5 | 3 | 2.0 minutes of load |",
            "at commit badbad (debug build)",
            "9 of the refusals came from nodes that were starting",
            "at commit abc",
            "at commit c0ffee (release build, 2 x EPYC)",
            "40 flipped, 30 zeroed, 20 swapped",
            "| one drive hung: before | 7 | 0 | 0.0 | 4.2 |",
            "did not report the fault. After detection, p99 latency was **not within** twice",
            "## Drives wiped under load\n\nThis test was not run.",
        ] {
            assert!(made.contains(line), "{line}\n{made}");
        }
        assert!(document(&[serde_json::json!({"kind": "tale"})], None).is_err());
    }

    /// Goal: a run with violations is not fine, nor is a bug that was missed. Method: the four cases, and a skip.
    #[test]
    fn a_bug_must_be_caught_and_nothing_else_be_wrong() {
        let report = |sabotage: Option<&str>, violations: &[&str]| serde_json::json!({"sabotage": sabotage, "violations": violations});
        assert!(is_fine(&report(None, &[])) && !is_fine(&report(None, &["lost"])));
        assert!(is_fine(&report(Some("bug"), &["lost"])) && !is_fine(&report(Some("bug"), &[])));
        assert!(is_fine(
            &serde_json::json!({"skipped": "no root", "sabotage": "bug", "violations": []})
        ));
    }
}
