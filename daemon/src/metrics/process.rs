//! The process's resource usage, read from `/proc`.

use std::fs;

use holdfast_node::system::open_files;
use rustix::param::{clock_ticks_per_second, page_size};

use super::exposition::{MetricFamily, labels};
use crate::observe::output;

/// The process's resource usage. A value that Linux does not report is 0.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(crate) struct ProcessStats {
    /// CPU time in seconds.
    pub cpu_seconds: f64,
    /// Resident memory in bytes.
    pub resident_bytes: u64,
    /// The number of threads.
    pub threads: u64,
    /// The number of open file descriptors, and its limit.
    pub open_files: u64,
    pub open_files_max: u64,
    /// The read and write system calls on all kinds of descriptors.
    pub calls: IoCalls,
}

/// The totals of the process's read and write system calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct IoCalls {
    /// Bytes read.
    pub read_bytes: u64,
    /// Bytes written.
    pub written_bytes: u64,
    /// The number of read calls.
    pub reads: u64,
    /// The number of write calls.
    pub writes: u64,
}

impl ProcessStats {
    /// Reads the current values. This causes no device I/O.
    #[must_use]
    pub fn read() -> Self {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let calls = calls_of(&read("/proc/self/io"));
        Self {
            open_files: open_descriptors(),
            open_files_max: open_files::allowed(),
            calls,
            ..of_stat(&read("/proc/self/stat"))
        }
    }
}

/// Parses `/proc/self/stat` (proc_pid_stat(5)).
fn of_stat(text: &str) -> ProcessStats {
    // The second field is the program's name, which may contain any character.
    let behind_name = text.rsplit_once(')').map_or("", |(_, rest)| rest);
    let fields: Vec<&str> = behind_name.split_whitespace().collect();
    let field = |number: usize| fields.get(number - 3).and_then(|field| field.parse().ok());
    let field = |number| field(number).unwrap_or(0_u64);
    let seconds = |ticks: u64| ticks as f64 / clock_ticks_per_second() as f64;
    ProcessStats {
        cpu_seconds: seconds(field(14) + field(15)),
        threads: field(20),
        resident_bytes: field(24) * page_size() as u64,
        ..ProcessStats::default()
    }
}

/// Parses `/proc/self/io`.
fn calls_of(text: &str) -> IoCalls {
    let of = |name: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
        value.unwrap_or(0)
    };
    IoCalls {
        read_bytes: of("rchar:"),
        written_bytes: of("wchar:"),
        reads: of("syscr:"),
        writes: of("syscw:"),
    }
}

/// The number of open descriptors. Linux 6.2 and later report it as the size of `/proc/self/fd`. On
/// older kernels, the directory's entries are counted.
fn open_descriptors() -> u64 {
    let directory = "/proc/self/fd";
    let size = fs::metadata(directory).map_or(0, |directory| directory.len());
    if size > 0 { size } else { fs::read_dir(directory).map_or(0, |all| all.count() as u64) }
}

/// The metrics of the process's resource usage, and of the version that it runs.
pub fn families(
    process: &ProcessStats,
    began_at_micros: u64,
    memory_bytes: u64,
) -> Vec<MetricFamily> {
    let version = labels([("version", env!("CARGO_PKG_VERSION"))]);
    vec![
        MetricFamily::gauge("holdfast_build_info", "Always 1. The label contains the version.")
            .with([(version, true)]),
        MetricFamily::gauge(
            "holdfast_process_start_time_seconds",
            "Start time of the process in seconds since the Unix epoch.",
        )
        .alone(began_at_micros as f64 / 1e6),
        MetricFamily::counter(
            "holdfast_process_cpu_seconds_total",
            "CPU time of the process in seconds.",
        )
        .alone(process.cpu_seconds),
        MetricFamily::gauge("holdfast_process_threads", "Threads.").alone(process.threads),
        MetricFamily::gauge("holdfast_process_resident_memory_bytes", "Resident memory in bytes.")
            .alone(process.resident_bytes),
        MetricFamily::gauge(
            "holdfast_process_max_memory_bytes",
            "Memory budget of the node in bytes.",
        )
        .alone(memory_bytes),
        MetricFamily::gauge("holdfast_process_open_fds", "Open file descriptors.")
            .alone(process.open_files),
        MetricFamily::gauge("holdfast_process_max_fds", "Limit on open file descriptors.")
            .alone(process.open_files_max),
        MetricFamily::counter(
            "holdfast_process_log_lines_dropped_total",
            "Log lines dropped because the log was blocked or could not be written.",
        )
        .alone(output::dropped_lines()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The right fields are read, even if the program's name contains a parenthesis.
    #[test]
    fn the_accounts_of_linux() {
        let text = "7 (a) b) S 1 7 7 0 -1 4 100 0 0 0 250 50 0 0 20 0 12 0 300 9999 25 18446744073709551615";
        let read = of_stat(text);
        let ticks = clock_ticks_per_second() as f64;
        assert!((read.cpu_seconds - 300.0 / ticks).abs() < 1e-9, "{read:?}");
        assert_eq!((read.threads, read.resident_bytes), (12, 25 * page_size() as u64));
        assert_eq!(of_stat(""), ProcessStats::default());
        let calls = calls_of("rchar: 10\nwchar: 20\nsyscr: 3\nsyscw: 4\nread_bytes: 99\n");
        assert_eq!(calls, IoCalls { read_bytes: 10, written_bytes: 20, reads: 3, writes: 4 });
        let own = ProcessStats::read();
        assert!(own.resident_bytes > 1 << 20 && own.threads > 0 && own.open_files >= 3, "{own:?}");
    }
}
