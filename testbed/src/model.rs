//! `testbed model`: what the model checker finds, told to whoever reads.

use std::time::{Duration, Instant};

use clap::ValueEnum as _;
use holdfast_model::{Bug, Part, SearchResult, exhaustive, run, search};

/// Checks the register protocol by random walks: exit code 1 when a property does not hold.
#[derive(clap::Args, Debug)]
pub struct Args {
    /// Plant a named bug and check that it is found. Use `list` to see the names.
    #[arg(long)]
    bug: Option<String>,
    /// Part of the protocol to check. A planted bug selects its own part.
    #[arg(long, value_enum, default_value_t)]
    part: Part,
    /// Duration of the random walk in seconds.
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// First seed. Defaults to 1 or, with a planted bug, to a seed shortly before one that reveals
    /// it.
    #[arg(long)]
    seed: Option<u64>,
    /// Walk only configurations with this in their name (`n4-versioned-steady`).
    #[arg(long, default_value = "")]
    config: String,
    /// Run this seed alone and print its trace.
    #[arg(long)]
    replay: Option<u64>,
    /// Search small scenarios exhaustively instead of walking randomly. The time limit covers all
    /// of them.
    #[arg(long)]
    exhaustive: bool,
    /// Only scenarios with this in their name (`n4-put-delete-lost`).
    #[arg(long, default_value = "", requires = "exhaustive")]
    scenario: String,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command; true when nothing was violated.
pub fn command(args: &Args) -> anyhow::Result<bool> {
    if args.bug.as_deref() == Some("list") {
        for (_, name, what) in Bug::ALL {
            say!("{name:24} {what}");
        }
        return Ok(true);
    }
    let bug = match &args.bug {
        None => None,
        Some(name) => Some(Bug::named(name).ok_or_else(|| {
            anyhow::anyhow!("no planted bug is called {name}; `--bug list` names them")
        })?),
    };
    let part = bug.map_or(args.part, Bug::part);
    if let Some(seed) = args.replay {
        let report = run(part, seed, bug, true);
        for line in &report.trace {
            say!("{line}");
        }
        return Ok(report.violation.is_none());
    }
    if args.exhaustive {
        return exhaust(bug, args);
    }
    let time = Duration::from_secs(args.seconds);
    let first = args.seed.or(bug.map(Bug::seed)).unwrap_or(1);
    let result = search(part, bug, (first, &args.config), time);
    print(&result, args.json, part, bug)?;
    Ok(result.violations.is_empty())
}

/// What an exhaustive search came to.
#[derive(serde::Serialize)]
struct Exhaustion {
    /// Says what `complete` covers.
    method: &'static str,
    /// Scenarios begun.
    runs: usize,
    /// Whether every one of the scenarios was searched to its end.
    complete: bool,
    violations: Vec<String>,
    scenarios: Vec<exhaustive::Exhausted>,
}

/// Searches the scenarios until time is over; true when nothing was violated.
fn exhaust(bug: Option<Bug>, args: &Args) -> anyhow::Result<bool> {
    let end = Instant::now() + Duration::from_secs(args.seconds);
    let mut scenarios = Vec::new();
    let names = exhaustive::names();
    for name in names.iter().filter(|name| name.contains(&args.scenario)) {
        let left = end.saturating_duration_since(Instant::now());
        let Some(result) = exhaustive::search(name, bug, left) else { continue };
        if !args.json {
            say!("{result}");
        }
        scenarios.push(result);
    }
    anyhow::ensure!(!scenarios.is_empty(), "no scenario has {} in its name", args.scenario);
    let broken =
        scenarios.iter().filter_map(|s| Some(format!("{}: {}", s.scenario, s.violation.as_ref()?)));
    let result = Exhaustion {
        method: "exhaustive: every order of events within the bounds of each scenario that is complete, \
                 nothing of the others; docs/internals/testbed.md says what the scenarios \
                 leave out",
        runs: scenarios.len(),
        complete: scenarios.iter().all(|scenario| scenario.complete),
        violations: broken.collect(),
        scenarios,
    };
    if args.json {
        say!("{}", serde_json::to_string_pretty(&result)?);
    } else {
        let complete = result.scenarios.iter().filter(|scenario| scenario.complete).count();
        say!("{complete} of {} complete, {} violations", result.runs, result.violations.len());
    }
    Ok(result.violations.is_empty())
}

/// Tells what a search came to.
fn print(result: &SearchResult, json: bool, part: Part, bug: Option<Bug>) -> anyhow::Result<()> {
    if json {
        say!("{}", serde_json::to_string_pretty(result)?);
        return Ok(());
    }
    let planted = bug.map_or(String::new(), |bug| format!(" with {} planted", bug.name()));
    say!(
        "{} runs, {} events in {:.1} s{planted}: {} violations",
        result.runs,
        result.events,
        result.seconds,
        result.violations.len()
    );
    for violation in &result.violations {
        say!("seed {} ({}): {}", violation.seed, violation.config, violation.property);
        let with = match (bug, part.to_possible_value()) {
            (Some(bug), _) => format!(" --bug {}", bug.name()),
            (None, Some(part)) => format!(" --part {}", part.get_name()),
            (None, None) => String::new(),
        };
        say!("replay: testbed model{with} --replay {}", violation.seed);
    }
    Ok(())
}
