//! Runs of one seed after the other.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use super::{
    bugs::{Bug, Part},
    config, scopes,
    walk::{self, Report},
};

/// A seed that broke a property.
#[derive(serde::Serialize)]
pub struct Violation {
    /// The seed.
    pub seed: u64,
    /// The name of its run's configuration.
    pub config: String,
    /// What broke, and how.
    pub property: String,
}

/// What a search came to.
#[derive(serde::Serialize)]
pub struct SearchResult {
    /// Says what the figures are worth.
    pub method: &'static str,
    /// Runs, each of a seed of its own.
    pub runs: u64,
    /// What happened in them, together.
    pub events: u64,
    /// Runs that lost more than is promised and were not judged.
    pub excused: u64,
    /// How long it took.
    pub seconds: f64,
    /// What broke; a search ends with the first.
    pub violations: Vec<Violation>,
    /// Runs of each configuration.
    pub configs: BTreeMap<String, u64>,
}

/// The run of a seed.
pub fn run(part: Part, seed: u64, bug: Option<Bug>, traced: bool) -> Report {
    match part {
        Part::Register
        | Part::Rot
        | Part::Ahead
        | Part::Replaced
        | Part::Joined
        | Part::Purged
        | Part::Versions
        | Part::Expiry
        | Part::Withdrawals
        | Part::Events => walk::run(part, seed, bug, traced),
        Part::Buckets
        | Part::Settings
        | Part::Locks
        | Part::Uploads
        | Part::Completions
        | Part::Moves => scopes::run(part, seed, bug, traced),
    }
}

/// The name of the configuration that a seed's run has.
fn config_name(part: Part, seed: u64) -> String {
    match part {
        Part::Register
        | Part::Rot
        | Part::Ahead
        | Part::Replaced
        | Part::Joined
        | Part::Purged
        | Part::Versions
        | Part::Expiry
        | Part::Withdrawals
        | Part::Events => config::name(walk::config_of(part, seed), walk::quorum_of(part, seed)),
        Part::Buckets => format!("{}-buckets", config::set_name(scopes::quorum_of(seed))),
        Part::Locks => format!("{}-locks", config::set_name(scopes::quorum_of(seed))),
        Part::Moves => format!("{}-moves", config::set_name(scopes::quorum_of(seed))),
        Part::Settings => format!("{}-settings", config::set_name(scopes::quorum_of(seed))),
        Part::Completions => format!("{}-completions", config::set_name(scopes::quorum_of(seed))),
        Part::Uploads => format!("{}-uploads", config::set_name(scopes::quorum_of(seed))),
    }
}

/// Walks from `seed` on, through the configurations with `named` in their name, until time is over or a run
/// breaks a property.
pub fn search(
    part: Part,
    bug: Option<Bug>,
    (seed, named): (u64, &str),
    time: Duration,
) -> SearchResult {
    let start = Instant::now();
    let mut result = SearchResult {
        method: "random walks: nothing is exhausted, see --exhaustive",
        runs: 0,
        events: 0,
        excused: 0,
        seconds: 0.0,
        violations: Vec::new(),
        configs: BTreeMap::new(),
    };
    let needs = bug.and_then(Bug::needs);
    let fits = |seed: u64| {
        needs.is_none_or(|faults| config::has(walk::config_of(part, seed), faults))
            && config_name(part, seed).contains(named)
    };
    for seed in (seed..).filter(|seed| fits(*seed)) {
        let report = run(part, seed, bug, false);
        result.runs += 1;
        result.events += u64::from(report.events);
        result.excused += u64::from(report.excused);
        *result.configs.entry(config_name(part, seed)).or_default() += 1;
        if let Some(property) = report.violation {
            let config = config_name(part, seed);
            result.violations.push(Violation { seed, config, property });
            break;
        }
        if start.elapsed() >= time {
            break;
        }
    }
    result.seconds = start.elapsed().as_secs_f64();
    result
}
