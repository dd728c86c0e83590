//! System calls, timers and semaphore releases of the servers, counted from outside by `perf stat`.
//!
//! tokio counts neither timers nor releases, so hardware breakpoints count the calls of the two
//! functions that do this work under a lock. The daemon needs no code for that.

use std::{
    fmt, fs,
    io::{Read as _, Write as _},
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use serde::Serialize;

/// The tracepoint that every system call passes.
const SYSTEM_CALLS: &str = "raw_syscalls:sys_enter";

/// Parts of the mangled names of tokio's functions that add a timer to the runtime's wheel, and
/// that return permits to a semaphore.
const FUNCTIONS: [[&str; 2]; 2] =
    [["5tokio7runtime4time", "10reregister"], ["15batch_semaphore", "18add_permits_locked"]];

/// Events of all servers for each object.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct EventCost {
    system_calls_per_object: f64,
    timers_per_object: f64,
    semaphore_releases_per_object: f64,
}

/// One running `perf stat` for each server. They end when this is dropped.
pub(super) struct EventCounters(Vec<Child>);

impl EventCounters {
    /// Starts counting in servers that all run the same binary.
    pub(super) fn start(pids: &[u32]) -> Result<Self> {
        let first = pids.first().context("--events needs the servers: give --dir or --pids")?;
        let mut nm = Command::new("nm");
        let symbols = nm.args(["--no-sort", &format!("/proc/{first}/exe")]).output();
        let symbols = symbols.context("run nm: install binutils")?.stdout;
        let symbols = String::from_utf8_lossy(&symbols);
        let offsets = FUNCTIONS.iter().map(|parts| function_offset(&symbols, parts));
        let offsets = offsets.collect::<Result<Vec<_>>>()?;
        pids.iter().map(|pid| start_perf(*pid, &offsets)).collect::<Result<_>>().map(Self)
    }

    /// Stops counting.
    pub(super) fn stop(mut self, objects: u64) -> Result<EventCost> {
        self.0.iter_mut().for_each(|perf| drop(perf.stdin.take()));
        let mut totals = [0; 3];
        for perf in self.0 {
            let counts = parse_counts(&String::from_utf8_lossy(&perf.wait_with_output()?.stderr))?;
            totals.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
        }
        let [system_calls, timers, releases] = totals.map(|n| n as f64 / objects.max(1) as f64);
        Ok(EventCost {
            system_calls_per_object: system_calls,
            timers_per_object: timers,
            semaphore_releases_per_object: releases,
        })
    }
}

/// Starts `perf stat`, which counts for as long as its `cat` has input.
fn start_perf(pid: u32, offsets: &[u64]) -> Result<Child> {
    let base = load_address(pid).with_context(|| format!("cannot read /proc/{pid}/maps"))?;
    let mut command = Command::new("perf");
    command.args(["stat", "-x", ",", "-p", &pid.to_string(), "-e", SYSTEM_CALLS]);
    for offset in offsets {
        command.args(["-e", &format!("mem:{:#x}:x", base + offset)]);
    }
    command.args(["--", "cat"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut perf = command.spawn().context("run perf: install linux-perf")?;
    let (input, output) = perf.stdin.as_mut().zip(perf.stdout.as_mut()).context("perf's pipes")?;
    if input.write_all(b"\n").and_then(|()| output.read_exact(&mut [0])).is_err() {
        let said = perf.wait_with_output()?.stderr;
        anyhow::bail!("--events needs root and tracepoints: {}", String::from_utf8_lossy(&said));
    }
    Ok(perf)
}

/// Where a process has mapped its position-independent executable.
fn load_address(pid: u32) -> Option<u64> {
    let executable = fs::read_link(format!("/proc/{pid}/exe")).ok()?;
    let maps = fs::read_to_string(format!("/proc/{pid}/maps")).ok()?;
    let first = maps.lines().find(|line| line.ends_with(&*executable.to_string_lossy()))?;
    u64::from_str_radix(first.split_once('-')?.0, 16).ok()
}

/// The address of the only function in the output of `nm` whose name contains all `parts`.
fn function_offset(symbols: &str, parts: &[&str]) -> Result<u64> {
    let address = |line: &str| {
        let (address, name) = line.split_once(" t _").or_else(|| line.split_once(" T _"))?;
        let is_match = parts.iter().all(|part| name.contains(part)) && !name.contains("closure");
        u64::from_str_radix(address, 16).ok().filter(|_| is_match)
    };
    let found: Vec<u64> = symbols.lines().filter_map(address).collect();
    ensure!(
        found.len() == 1,
        "the daemon has {} functions named like {parts:?}: use a build that is not stripped",
        found.len()
    );
    Ok(found[0])
}

/// The counts in the output of `perf stat -x ,`, in the order of its events.
fn parse_counts(output: &str) -> Result<[u64; 3]> {
    let count = |line: &str| match line.split_once(',')?.0 {
        // No thread of the process has run.
        "<not counted>" => Some(0),
        count => count.parse().ok(),
    };
    let counts: Vec<u64> = output.lines().filter_map(count).collect();
    counts.try_into().ok().with_context(|| format!("perf did not count all events: {output}"))
}

impl fmt::Display for EventCost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:.1} system calls, {:.1} timers and {:.1} semaphore releases an object",
            self.system_calls_per_object,
            self.timers_per_object,
            self.semaphore_releases_per_object
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn function_must_be_found_exactly_once() {
        let symbols = "00a0 t _ZN5tokio7runtime4time6Handle10reregister17h1E\n\
                       00b0 t _ZN5tokio7runtime4time6Handle10reregister28_closure_17h2E\n\
                       00c0 T _ZN3mio4poll10reregister17h3E\n";
        assert_eq!(function_offset(symbols, &FUNCTIONS[0]).unwrap(), 0xa0);
        assert!(function_offset(symbols, &FUNCTIONS[1]).is_err());
        assert!(function_offset(symbols, &["10reregister"]).is_err());
    }

    #[test]
    fn unsupported_event_is_an_error_instead_of_a_zero() {
        let output = "12,,raw_syscalls:sys_enter,9,100.00,,\n3,,mem:0x1,9,100.00,,\n";
        assert_eq!(parse_counts(&format!("{output}<not counted>,,mem:0x2,0")).unwrap(), [12, 3, 0]);
        assert!(parse_counts(&format!("{output}<not supported>,,mem:0x2,0")).is_err());
    }
}
