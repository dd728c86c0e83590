//! What a matrix gave: the JSON file, and all that the reports are made of.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context as _, Result, bail, ensure};
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use super::{
    job::Outcome,
    machines::Machine,
    plan::{Cell, Plan, STEADY_REQUESTS},
    text::{bytes, counted, size_name, thousands},
};
use crate::bench::{
    report::Latency,
    seen::{Seen, buckets},
};

/// Raised when a field changes its meaning.
const FORMAT: u32 = 1;

/// A matrix with all its runs.
#[derive(Clone, Serialize, Deserialize)]
pub struct Matrix {
    /// [`FORMAT`].
    pub format: u32,
    /// The plan's title.
    pub title: String,
    /// What it was measured on, in the users' words.
    pub system: String,
    /// When it began, in UTC.
    pub began: String,
    /// The servers without TLS.
    pub plain: Vec<String>,
    /// The servers with TLS.
    pub tls: Vec<String>,
    /// The load machines.
    pub machines: Vec<MachineFacts>,
    /// Requests at a time from each.
    pub concurrency: u16,
    /// How long a run measured.
    pub seconds: f64,
    /// How long each but DELETE and a cold GET ran before that.
    pub warm_up_seconds: f64,
    /// The minimum number of requests of a run.
    #[serde(default)]
    pub requests_min: u64,
    /// The most bytes that a cached GET read from; 0 if it read all objects.
    #[serde(default)]
    pub cached_space: u64,
    /// Whether each load machine used only its own server.
    #[serde(default)]
    pub own_node: bool,
    /// Names in an answer to LIST.
    pub page: u16,
    /// What the objects of a PUT run took at most.
    pub put_space: u64,
    /// Sizes, and how many objects of each there were to read.
    pub objects: BTreeMap<u64, u64>,
    /// The runs in the order in which they were made.
    pub runs: Vec<Run>,
}

/// A load machine.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct MachineFacts {
    /// Its address.
    pub name: String,
    /// Its own name.
    pub host: String,
    /// Its processors.
    pub cores: usize,
}

/// One run.
#[derive(Clone, Serialize, Deserialize)]
pub struct Run {
    /// What was measured.
    #[serde(flatten)]
    pub cell: Cell,
    /// Why it says nothing about the servers, or gave wrong answers.
    pub failure: Option<String>,
    /// Load machines that did not take part, and why.
    pub absent: Vec<String>,
    /// `None` when it could not be measured.
    pub figures: Option<Figures>,
}

/// What was measured.
#[derive(Clone, Serialize, Deserialize)]
pub struct Figures {
    /// The measured time: shorter than planned if no objects were left, and longer if requests were
    /// missing.
    pub seconds: f64,
    /// Requests that succeeded after the warm-up.
    pub requests: u64,
    /// Objects they were about.
    pub objects: u64,
    /// Objects a second. One that was under way at an end of the measured time counts in part.
    pub objects_per_second: f64,
    /// MiB of bodies a second.
    pub mib_per_second: f64,
    /// The CPU microseconds of all servers per object, if they ran on the load's machine.
    #[serde(default)]
    pub server_cpu_micros: Option<f64>,
    /// Latencies of the requests that succeeded.
    pub latency_ms: Latency,
    /// Latencies in microseconds, each with the number of requests that took it.
    #[serde(with = "buckets")]
    pub latency_micros: Histogram<u64>,
    /// Requests that failed, the warm-up included.
    pub errors: u64,
    /// Why.
    pub error_kinds: BTreeMap<String, u64>,
    /// The first that differ, in full: status, code and the server's sentence.
    pub error_samples: Vec<String>,
    /// How much later than the first machine the last one may have begun, in milliseconds.
    pub begin_spread_ms: f64,
    /// What each load machine did.
    pub shares: Vec<Share>,
}

/// One load machine's part of a run.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Share {
    /// Its address.
    pub machine: String,
    /// Objects.
    pub objects: u64,
    /// Requests that failed.
    pub errors: u64,
    /// Its own latencies.
    pub latency_ms: Latency,
}

impl Matrix {
    /// One without runs.
    pub fn new(plan: &Plan, machines: &[Machine]) -> Self {
        let endpoints = |tls| {
            let side = plan.sides.iter().find(|side| side.tls == tls);
            side.map(|side| side.servers.endpoints.clone()).unwrap_or_default()
        };
        let facts = |machine: &Machine| MachineFacts {
            name: machine.name.clone(),
            host: machine.host.clone(),
            cores: machine.cores,
        };
        Self {
            format: FORMAT,
            title: plan.title.clone(),
            system: plan.system.clone(),
            began: now(),
            plain: endpoints(false),
            tls: endpoints(true),
            machines: machines.iter().map(facts).collect(),
            concurrency: plan.concurrency,
            seconds: plan.time.as_secs_f64(),
            warm_up_seconds: plan.warm_up.as_secs_f64(),
            requests_min: plan.requests,
            cached_space: plan.cached_space,
            own_node: plan.own_node,
            page: plan.page(),
            put_space: plan.put_space,
            objects: plan.objects.clone(),
            runs: Vec::new(),
        }
    }

    /// Reads a file that a matrix wrote.
    pub fn read(path: &Path) -> Result<Self> {
        let text = fs::read(path).with_context(|| format!("read {}", path.display()))?;
        let matrix: Self = serde_json::from_slice(&text)
            .with_context(|| format!("{} is no result of `testbed matrix`", path.display()))?;
        ensure!(matrix.format == FORMAT, "{} is of another version", path.display());
        Ok(matrix)
    }

    /// Takes in the runs of an earlier matrix, but for those that are `planned` now. Both must have been measured alike.
    pub fn take_in(&mut self, earlier: Self, planned: &[Cell]) -> Result<()> {
        if let Some(difference) = self.differences(&earlier).first() {
            bail!("the earlier result was measured otherwise: {difference}");
        }
        self.runs.extend(earlier.runs.into_iter().filter(|run| !planned.contains(&run.cell)));
        for (own, other) in [(&mut self.plain, earlier.plain), (&mut self.tls, earlier.tls)] {
            if own.is_empty() {
                *own = other;
            }
        }
        Ok(())
    }

    /// What decides about the figures beside the servers: names and values for people.
    pub fn settings(&self) -> Vec<(&'static str, String)> {
        let sizes = self.objects.iter().map(|(size, count)| {
            let space = bytes(size * count);
            format!("{} of {} ({space})", thousands(*count), size_name(*size))
        });
        let sizes: Vec<String> = sizes.collect();
        let machines = self.machines.len() as u64;
        let all = u64::from(self.concurrency) * machines;
        let servers = if self.own_node { "its own server" } else { "all servers" };
        let cached = match self.cached_space {
            0 => "all objects".to_owned(),
            space => format!("up to {} of objects", bytes(space)),
        };
        vec![
            ("Objects to read", sizes.join("\n")),
            ("Load", format!("{all} requests at a time, from {}", counted(machines, "machine"))),
            (
                "Duration",
                format!("{} s a run, after {} s to warm up", self.seconds, self.warm_up_seconds),
            ),
            (
                "Requests",
                format!("at least {} a run, from each machine to {servers}", self.requests_min),
            ),
            ("Cached GET", format!("reads {cached}")),
            ("LIST", format!("answers with up to {}", counted(self.page.into(), "name"))),
            (
                "PUT",
                format!("writes up to {}, then its first objects again", bytes(self.put_space)),
            ),
        ]
    }

    /// Settings that another matrix has otherwise, for people.
    pub fn differences(&self, other: &Self) -> Vec<String> {
        let pairs = self.settings().into_iter().zip(other.settings());
        let unlike = pairs.filter(|((_, ours), (_, theirs))| ours != theirs);
        let tell = |((name, ours), (_, theirs)): ((&str, String), (&str, String))| {
            format!("{name}: {ours} / {theirs}").replace('\n', ", ")
        };
        unlike.map(tell).collect()
    }

    /// The run of a cell.
    pub fn run(&self, cell: Cell) -> Option<&Run> {
        self.runs.iter().find(|run| run.cell == cell)
    }

    /// Runs that say nothing, had errors, or lacked a load machine.
    pub(crate) fn unsound(&self) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(|run| run.is_faulty() || !run.absent.is_empty())
    }

    /// Runs that say nothing, or had errors.
    pub fn faulty(&self) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(|run| run.is_faulty())
    }
}

impl Run {
    /// A run that could not be measured.
    pub const fn failed(cell: Cell, absent: Vec<String>, why: String) -> Self {
        Self { cell, failure: Some(why), absent, figures: None }
    }

    /// A run of some of all `machines`.
    pub fn measured(
        cell: Cell,
        absent: Vec<String>,
        outcomes: &[(usize, Outcome)],
        machines: &[MachineFacts],
    ) -> Self {
        let mut seen = Seen::default();
        outcomes.iter().for_each(|(_, outcome)| seen.merge(&outcome.seen));
        let failure = match (seen.operations, seen.corrupt) {
            (_, 1..) => Some(format!("{} answers were wrong", seen.corrupt)),
            (0, _) => Some("no request succeeded".to_owned()),
            _ => None,
        };
        let figures = Some(Figures::new(seen, outcomes, machines));
        Self { cell, failure, absent, figures }
    }

    /// Whether it says nothing, or had errors.
    pub(crate) fn is_faulty(&self) -> bool {
        self.failure.is_some() || self.errors() > 0
    }

    /// Requests that failed.
    pub fn errors(&self) -> u64 {
        self.figures.as_ref().map_or(0, |figures| figures.errors)
    }

    /// The figures, when they say something.
    pub fn good(&self) -> Option<&Figures> {
        self.figures.as_ref().filter(|figures| figures.requests > 0)
    }
}

impl Figures {
    /// Whether there were too few requests, or too little time, for more than a rough idea.
    pub(crate) fn is_rough(&self) -> bool {
        self.requests < STEADY_REQUESTS || self.seconds < 1.0
    }

    fn new(seen: Seen, outcomes: &[(usize, Outcome)], machines: &[MachineFacts]) -> Self {
        let seconds = outcomes.iter().map(|(_, outcome)| outcome.seconds).fold(1e-6, f64::max);
        let began =
            outcomes.iter().map(|(_, it)| (it.late_micros as f64, it.clock_error_micros as f64));
        let latest = began.clone().map(|(late, error)| late + error).fold(0.0, f64::max);
        let first = began.map(|(late, error)| late - error).fold(latest, f64::min);
        let share = |(place, outcome): &(usize, Outcome)| Share {
            machine: machines[*place].name.clone(),
            objects: outcome.seen.objects,
            errors: outcome.seen.errors,
            latency_ms: Latency::of(&outcome.seen.latency),
        };
        let cpu_nanos: Option<u64> = outcomes.iter().map(|(_, it)| it.server_cpu_nanos).sum();
        let objects = seen.objects_after_warm_up.max(1.0);
        Self {
            seconds,
            server_cpu_micros: cpu_nanos.map(|nanos| nanos as f64 / 1e3 / objects),
            requests: seen.operations,
            objects: seen.objects,
            objects_per_second: seen.objects_within / seconds,
            mib_per_second: seen.bytes_within / seconds / f64::from(1 << 20),
            latency_ms: Latency::of(&seen.latency),
            latency_micros: seen.latency,
            errors: seen.errors,
            error_kinds: seen.error_kinds,
            error_samples: seen.samples,
            begin_spread_ms: (latest - first) / 1_000.0,
            shares: outcomes.iter().map(share).collect(),
        }
    }
}

/// Errors by their reasons, for people: `3 x connection refused, 1 x timed out`.
pub fn reasons(kinds: &BTreeMap<String, u64>) -> String {
    let kinds = kinds.iter().map(|(kind, count)| format!("{} x {kind}", thousands(*count)));
    kinds.collect::<Vec<_>>().join(", ")
}

/// Now, as people write it: `2030-01-31 08:15 UTC`.
pub fn now() -> String {
    const FORMAT: &[time::format_description::BorrowedFormatItem<'_>] =
        time::macros::format_description!("[year]-[month]-[day] [hour]:[minute] UTC");
    time::OffsetDateTime::now_utc().format(FORMAT).expect("a date has a year, a month and so on")
}
