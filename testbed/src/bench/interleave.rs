//! `testbed bench interleave`: the CPU time of two running clusters for the same requests.
//!
//! The speed of a shared machine drifts by tens of percent within minutes, but hardly within a
//! second. Each round therefore sends two short slices of requests to each cluster, in random
//! order, and only slices of the same round are compared. A's two slices against each other are the
//! control, which shows the noise that remains.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::Parser as _;
use rand::{SeedableRng as _, seq::SliceRandom as _};
use rand_chacha::ChaCha8Rng;
use serde::Serialize;
use tokio::time::sleep;

use crate::cluster::Cluster;

use super::{
    RunFlags, load,
    statistics::Estimate,
    threads::ThreadSnapshot,
    units::parse_duration,
    workload::{Workload, WorkloadRun},
};

const WORKLOADS: &str = "get:10KiB,stat,get:100KiB,get:1MiB,range:400,model:400,get:8MiB,\
                         get:64MiB,list,put:10KiB,delete,put:8MiB,put:64MiB";

/// Fewer samples have no 95 % interval.
const ROUNDS_MIN: usize = 6;

/// A slice of writes also pays for the settles that follow its responses.
const AFTER_WRITES: Duration = Duration::from_millis(100);

/// The kernel updates a thread's CPU time when the thread goes to sleep.
const AFTER_READS: Duration = Duration::from_millis(2);

/// Compare the CPU time of two running clusters. Fails if any response is wrong.
#[derive(clap::Args)]
pub struct Args {
    /// Directory of the `testbed up` cluster that is the baseline.
    a: PathBuf,
    /// Directory of the cluster to compare with it. Defaults to the same cluster.
    b: Option<PathBuf>,
    /// Workloads, comma-separated: get:SIZE, put:SIZE, stat, list (1,000 keys), delete (20 keys),
    /// range:PARTS (random 4 KiB) and model:PARTS (consecutive ranges of 8 MiB). A part has 5 MiB.
    #[arg(long, default_value = WORKLOADS, value_delimiter = ',')]
    workloads: Vec<Workload>,
    /// Duration of each workload. It runs for at least six rounds.
    #[arg(long, default_value = "30s", value_parser = parse_duration)]
    duration: Duration,
    /// Number of concurrent requests.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=4096))]
    concurrency: u16,
    /// Add this many uncounted requests to each of B's slices, to check that the comparison sees
    /// them. One is 2 % of a slice of small requests.
    #[arg(long, default_value_t = 0)]
    extra_requests: u16,
    /// Print one line of JSON for each workload.
    #[arg(long)]
    json: bool,
}

/// The CPU microseconds per request of each cluster's two slices.
type RoundCosts = [[f64; 2]; 2];

/// The result for one workload.
#[derive(Serialize)]
struct CpuComparison {
    workload: String,
    rounds: usize,
    /// The mean CPU time per request. Unlike a median, it includes periodic work.
    a_micros: f64,
    b_micros: f64,
    /// B against A.
    ratio: Estimate,
    /// A against A.
    control: Estimate,
}

/// One cluster under a workload.
struct MeasuredCluster {
    pids: Vec<u32>,
    run: WorkloadRun,
    /// How long the servers are given to finish a slice's work.
    pause: Duration,
}

/// Prints one row for each workload.
pub fn run(args: &Args) -> Result<ExitCode> {
    let runtime = load::runtime()?;
    if !args.json {
        let means = format!("{:>10}{:>10}{:>8}", "A, us", "B, us", "B/A");
        say!("{:<12}{:>7}{means}{:>25}{:>25}", "workload", "rounds", "median B/A", "control A/A");
    }
    for &workload in &args.workloads {
        let rounds = runtime.block_on(measure(args, workload));
        let row = CpuComparison::of(workload, &rounds.with_context(|| format!("run {workload}"))?);
        if args.json {
            say!("{}", serde_json::to_string(&row)?);
            continue;
        }
        let CpuComparison { workload, rounds, a_micros, b_micros, ratio, control } = row;
        let means = format!("{a_micros:>10.0}{b_micros:>10.0}{:>8.3}", b_micros / a_micros);
        say!("{workload:<12}{rounds:>7}{means}{ratio:>25}{control:>25}");
    }
    Ok(ExitCode::SUCCESS)
}

async fn measure(args: &Args, workload: Workload) -> Result<Vec<RoundCosts>> {
    let mut clusters = Vec::new();
    for dir in [&args.a, args.b.as_ref().unwrap_or(&args.a)] {
        let started = MeasuredCluster::start(dir, workload, args.concurrency.into()).await;
        clusters.push(started.with_context(|| format!("prepare {}", dir.display()))?);
    }
    let requests = workload.slice_requests();
    let sent = [requests, requests + u64::from(args.extra_requests)];
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut order = [(0, 0), (0, 1), (1, 0), (1, 1)];
    let mut rounds = Vec::new();
    let begin = Instant::now();
    while rounds.len() <= ROUNDS_MIN || begin.elapsed() < args.duration {
        order.shuffle(&mut random);
        let mut costs = RoundCosts::default();
        for (side, slice) in order {
            costs[side][slice] = clusters[side].slice_micros(sent[side]).await? / requests as f64;
        }
        rounds.push(costs);
    }
    // The first round opens the connections and warms the caches.
    Ok(rounds.split_off(1))
}

impl MeasuredCluster {
    async fn start(dir: &Path, workload: Workload, concurrency: usize) -> Result<Self> {
        let cluster = Cluster::load(dir)?;
        let flags = RunFlags::try_parse_from(["bench", "get", "--bucket", "testbed-interleave"])?;
        let targets = super::targets(&flags.load, Some(&cluster))?;
        Ok(Self {
            pids: super::pids(&flags.load, Some(&cluster)),
            run: WorkloadRun::start(workload, &targets, concurrency).await?,
            pause: if workload.is_write() { AFTER_WRITES } else { AFTER_READS },
        })
    }

    /// Sends a slice, and returns the CPU time that all servers took for it.
    async fn slice_micros(&mut self, requests: u64) -> Result<f64> {
        self.run.refill(requests).await?;
        sleep(self.pause).await;
        let before = ThreadSnapshot::take(&self.pids);
        self.run.send(requests).await?;
        sleep(self.pause).await;
        let nanos = ThreadSnapshot::take(&self.pids).nanos_since(&before).all;
        ensure!(nanos > 0, "/proc shows no CPU time for the servers; run this on their machine");
        Ok(nanos as f64 / 1e3)
    }
}

impl CpuComparison {
    fn of(workload: Workload, rounds: &[RoundCosts]) -> Self {
        let mean = |side: usize| {
            rounds.iter().flat_map(|round| round[side]).sum::<f64>() / (2 * rounds.len()) as f64
        };
        let ratios = rounds.iter().map(|[a, b]| (b[0] + b[1]) / (a[0] + a[1]));
        Self {
            workload: workload.to_string(),
            rounds: rounds.len(),
            a_micros: mean(0),
            b_micros: mean(1),
            ratio: Estimate::of(ratios.collect()),
            control: Estimate::of(rounds.iter().map(|[a, _]| a[1] / a[0]).collect()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drift_and_a_stall_do_not_hide_two_percent() {
        let round = |speed: f64| [[speed; 2], [1.02 * speed; 2]];
        let mut rounds: Vec<RoundCosts> = (100..200).map(f64::from).map(round).collect();
        rounds[7][0][1] = 50_000.0;
        let result = CpuComparison::of(Workload::Stat, &rounds);
        assert_eq!(result.ratio.to_string(), "1.020 (1.020 to 1.020)");
        assert_eq!(result.control.to_string(), "1.000 (1.000 to 1.000)");
        assert!(result.a_micros > 2.0 * result.b_micros, "the mean shows the stall");
    }
}
