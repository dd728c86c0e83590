//! `testbed bench encryption`: what SSE-S3 adds to the servers' CPU time and memory.

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Context as _, Result, ensure};
use clap::Parser as _;

use super::{
    RunFlags, load,
    statistics::median,
    units::{parse_size, show_size},
};

/// From this size on, CPU time is shown for a GB instead of for a request.
const LARGE_BYTES_MIN: u64 = 1 << 20;

/// Objects of one run at most. The kernel counts CPU time in ticks of 10 ms, which is 1 us each.
const OBJECTS_MAX: u64 = 10_000;

/// Measure PUT and GET in a plain and in an encrypted bucket of the same cluster.
#[derive(clap::Args)]
pub struct Args {
    /// Directory of a `testbed up` cluster.
    #[arg(long)]
    dir: PathBuf,
    /// Object sizes, comma-separated.
    #[arg(long, default_value = "1KiB,8MiB,128MiB", value_parser = parse_size)]
    #[arg(value_delimiter = ',')]
    sizes: Vec<u64>,
    /// Bytes that each run transfers, in at most 10,000 objects.
    #[arg(long, default_value = "512MiB", value_parser = parse_size)]
    bytes: u64,
    /// Runs of each kind. The table shows their median.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
}

/// The results of the runs in one bucket.
#[derive(Default)]
struct RunCosts {
    cpu_micros: Vec<f64>,
    peak_mib: Vec<f64>,
}

/// Prints one row for each size and operation.
pub fn run(args: &Args) -> Result<ExitCode> {
    let runtime = load::runtime()?;
    say!("{:<14}{:>36}{:>30}", "", "server CPU", "peak memory, MiB");
    say!("{:<14}{:>12}{:>12}{:>12}{:>18}{:>12}", "", "plain", "SSE-S3", "added", "plain", "SSE-S3");
    for &size in &args.sizes {
        for operation in ["put", "get"] {
            let [plain, encrypted] = runtime.block_on(measure(args, operation, size))?;
            // Microseconds for 1,000 bytes are seconds for a GB.
            let (scale, unit) =
                if size < LARGE_BYTES_MIN { (1.0, "us") } else { (1e3 / size as f64, "s/GB") };
            let without = median(plain.cpu_micros) * scale;
            let with = median(encrypted.cpu_micros) * scale;
            say!(
                "{:<14}{without:>12.2}{with:>12.2}{:>+12.2} {unit:<5}{:>12.0}{:>12.0}",
                format!("{operation} {}", show_size(size)),
                with - without,
                median(plain.peak_mib),
                median(encrypted.peak_mib)
            );
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The costs without and with encryption. The two take turns in going first, so that a drift of the
/// machine affects both alike.
async fn measure(args: &Args, operation: &str, size: u64) -> Result<[RunCosts; 2]> {
    let objects = (args.bytes / size.max(1)).clamp(1, OBJECTS_MAX);
    let mut costs = [RunCosts::default(), RunCosts::default()];
    for round in 0..args.rounds {
        let is_even = round.is_multiple_of(2);
        for encrypt in [!is_even, is_even] {
            let bucket = if encrypt { "testbed-encrypted" } else { "testbed-plain" };
            let flags = RunFlags::try_parse_from(["bench", operation, "--bucket", bucket])?;
            let dir = Some(args.dir.clone());
            let load = super::Args { dir, size, objects, encrypt, concurrency: 4, ..flags.load };
            let report = super::measure(&load).await?;
            ensure!(report.is_good(), "requests failed: {}", report.error_samples.join("; "));
            let cost = report.server_cpu_ms_per_object.zip(report.server_peak_mib_together);
            let (cpu_ms, peak_mib) = cost.context("the cluster's processes are not running")?;
            let own = &mut costs[usize::from(encrypt)];
            own.cpu_micros.push(cpu_ms * 1e3);
            own.peak_mib.push(peak_mib);
        }
    }
    Ok(costs)
}
