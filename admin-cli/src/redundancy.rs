//! The measured redundancy of the sets, for `adminctl status` and `adminctl heal status`.

use comfy_table::Cell;
use holdfast_types::view::{RedundancyState, SetView};
use serde::Serialize;
use serde_json::{Value, json};

use crate::tables::{format_timestamp, number, table};

/// How many more drives or nodes can fail while every stored version stays readable. The counts are
/// `None` if they are unknown, or if a set already has too few drives for reads.
#[derive(Serialize)]
pub(crate) struct SurvivedFailures {
    drives: Option<u32>,
    nodes: Option<u32>,
    is_estimate: bool,
    #[serde(skip)]
    has_stopped: bool,
}

impl SurvivedFailures {
    pub(crate) fn of(sets: &[SetView]) -> Self {
        let is_known = sets.iter().all(|set| set.redundancy.error.is_empty());
        let least = |left: fn(&SetView) -> Option<u32>| {
            sets.iter().map(left).min().flatten().filter(|_| is_known)
        };
        Self {
            drives: least(|set| set.read_failures_left),
            nodes: least(|set| set.read_node_failures_left),
            is_estimate: sets.iter().any(|set| set.redundancy.is_estimate),
            has_stopped: sets.iter().any(|set| set.read_failures_left.is_none()),
        }
    }

    pub(crate) fn text(&self) -> String {
        let Some(drives) = self.drives else {
            return match self.has_stopped {
                true => "too few drives are online for some reads".to_owned(),
                false => "the failures that the data survives are unknown".to_owned(),
            };
        };
        if drives == 0 {
            return "right now, objects become unreadable if any drive fails".to_owned();
        }
        let parts = describe_spare(drives, self.nodes);
        let estimate = if self.is_estimate { " (estimated)" } else { "" };
        format!("right now, {parts} can fail and all objects stay readable{estimate}")
    }
}

/// The parts that can fail, as the subject of a sentence.
pub(crate) fn describe_spare(drives: u32, nodes: Option<u32>) -> String {
    let count = |n: u32, noun: &str| format!("{n} {noun}{}", if n == 1 { "" } else { "s" });
    match (drives, nodes) {
        (0, _) => "no drive".to_owned(),
        (_, None) => count(drives, "drive"),
        (_, Some(0)) => format!("{}, but no whole node,", count(drives, "drive")),
        (_, Some(nodes)) => format!("{} or {}", count(drives, "drive"), count(nodes, "node")),
    }
}

/// The set with the least redundancy; among equals, the one that was compared longest ago.
fn worst(sets: &[SetView]) -> Option<&SetView> {
    sets.iter().min_by_key(|set| {
        let last = set.redundancy.last.as_ref();
        (set.redundancy.state, last.map(|last| (last.spare_shards, last.finished_at)))
    })
}

/// The redundancy of the worst set, with its index.
pub(crate) fn to_json(sets: &[SetView]) -> Value {
    worst(sets).map_or(Value::Null, |set| {
        let mut value = json!(set.redundancy);
        value["set"] = set.set.into();
        value
    })
}

/// Like [`summary`], but without details unless a check has found something.
pub(crate) fn brief(sets: &[SetView]) -> String {
    let Some(SetView { redundancy, .. }) = worst(sets) else { return summary(sets) };
    match (redundancy.state, &redundancy.last) {
        (RedundancyState::Full, Some(last)) => {
            format!("full redundancy, checked at {}", format_timestamp(last.finished_at))
        }
        (RedundancyState::Unknown, None) if redundancy.error.is_empty() => {
            "the weekly check for missing shards has no result yet".to_owned()
        }
        _ => summary(sets),
    }
}

/// One line about the worst set.
fn summary(sets: &[SetView]) -> String {
    let Some(SetView { set, redundancy, .. }) = worst(sets) else { return "unknown".to_owned() };
    let mut line = match redundancy.state {
        RedundancyState::Full => "full redundancy".to_owned(),
        RedundancyState::Reduced => format!("reduced redundancy in set {set}"),
        RedundancyState::Partial => format!("set {set} was compared without some of its drives"),
        RedundancyState::Unknown if redundancy.error.is_empty() => {
            format!("the redundancy of set {set} has not been measured yet")
        }
        RedundancyState::Unknown => {
            format!("the redundancy of set {set} is unknown: {}", redundancy.error)
        }
    };
    if let Some(last) = &redundancy.last {
        let when = format_timestamp(last.finished_at);
        line += &format!("; fewest spare shards at {when}: {}", last.spare_shards);
        if last.spare_shards_found < last.spare_shards {
            line += &format!(" ({} before healing)", last.spare_shards_found);
        }
        line += &format!("; checked the indexes and a sample of {} shards", last.shards_sampled);
        if last.shards_corrupt > 0 {
            line += &format!(" ({} were corrupt)", last.shards_corrupt);
        }
        match last.scrubbed_since {
            0 => line += "; no scrub had read all data yet",
            since => line += &format!("; all data was scrubbed after {}", format_timestamp(since)),
        }
    }
    if !redundancy.suspect_drives.is_empty() {
        line += &format!("; waiting for the scrub of {}", redundancy.suspect_drives.join(", "));
    } else if sets.iter().any(|set| set.redundancy.running) {
        line += "; a comparison is in progress";
    } else if redundancy.state != RedundancyState::Full && redundancy.error.is_empty() {
        line += "; `adminctl heal start` measures it now";
    }
    line
}

/// The summary, and the last and the current comparison of each set.
pub(crate) fn details(sets: &[SetView]) -> String {
    let mut rows = table(&[
        "SET",
        "COMPARED",
        "ENTRIES",
        "SAMPLED",
        "CORRUPT",
        "SPARE SHARDS",
        "HEALED",
        "REMOVED",
        "NOT HEALED",
        "UNRECOVERABLE",
        "DRIVES LEFT OUT",
    ]);
    for SetView { set, redundancy, .. } in sets {
        if redundancy.last.is_none() && redundancy.current.is_none() {
            let when = if redundancy.error.is_empty() { "never" } else { "unknown" };
            rows.add_row([number(set), Cell::new(when)]);
        }
        for pass in redundancy.last.iter().chain(&redundancy.current) {
            let when = match pass.finished_at {
                0 => format!("now, by {}", pass.node),
                seconds => format_timestamp(seconds),
            };
            rows.add_row([
                number(set),
                Cell::new(when),
                number(pass.entries),
                number(pass.shards_sampled),
                number(pass.shards_corrupt),
                number(pass.spare_shards),
                number(pass.healed),
                number(pass.removed),
                number(pass.degraded),
                number(pass.unrecoverable),
                number(pass.drives_unseen),
            ]);
        }
    }
    format!("{}\n{rows}", summary(sets))
}
