//! CPU time and context switches of the servers' threads. Shares and counts show limits of large
//! machines on a small one, and a busy machine hardly disturbs them.

use std::{collections::BTreeMap, fmt, fs};

use serde::Serialize;

use super::serial::ThreadNanos;

/// The beginnings of the names of threads whose work no other thread can take over.
const ARBITER_THREAD: &str = "actix-rt";
const LOG_THREAD: &str = "hf-log";

/// What one thread has used, from `schedstat` (the kernel's `sched-stats.rst`).
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct ThreadUsage {
    pub(super) cpu_nanos: u64,
    switches: u64,
}

impl ThreadUsage {
    /// Of the thread whose directory in `/proc` is `directory`.
    pub(super) fn read(directory: &str) -> Option<Self> {
        let text = fs::read_to_string(format!("{directory}/schedstat")).ok()?;
        let mut fields = text.split_ascii_whitespace().map_while(|field| field.parse().ok());
        Some(Self { cpu_nanos: fields.next()?, switches: fields.nth(1)? })
    }
}

/// The threads of all servers at one moment: name and usage, by process and thread id.
#[derive(Default)]
pub(crate) struct ThreadSnapshot(BTreeMap<u32, BTreeMap<u32, (String, ThreadUsage)>>);

/// What the threads of the servers did during a run.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct ThreadCost {
    /// Context switches of all servers for each object.
    pub switches_per_object: f64,
    /// The cores that a node could keep busy with this load until one of its arbiters is saturated.
    pub usable_cores_by_arbiters: Option<f64>,
    /// The same until one of its log threads is saturated.
    pub usable_cores_by_log_threads: Option<f64>,
}

impl ThreadSnapshot {
    pub(crate) fn take(pids: &[u32]) -> Self {
        let threads = |pid: u32| {
            let entries = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
            let thread = |entry: fs::DirEntry| {
                let id: u32 = entry.file_name().to_str()?.parse().ok()?;
                let directory = format!("/proc/{pid}/task/{id}");
                let name = fs::read_to_string(format!("{directory}/comm")).ok()?;
                Some((id, (name, ThreadUsage::read(&directory)?)))
            };
            entries.filter_map(thread).collect()
        };
        Self(pids.iter().map(|pid| (*pid, threads(*pid))).collect())
    }

    /// The cost of `objects` since `before`; `None` if the kernel reports no threads. Threads that
    /// ended meanwhile are missing.
    pub(super) fn cost_since(&self, before: &Self, objects: u64) -> Option<ThreadCost> {
        let nodes: Vec<_> = self.0.keys().map(|pid| self.used_since(before, *pid)).collect();
        let switches: u64 = nodes.iter().flatten().map(|(_, used)| used.switches).sum();
        let lowest =
            |kind| nodes.iter().filter_map(|node| usable_cores(node, kind)).reduce(f64::min);
        (switches > 0).then(|| ThreadCost {
            switches_per_object: switches as f64 / objects.max(1) as f64,
            usable_cores_by_arbiters: lowest(ARBITER_THREAD),
            usable_cores_by_log_threads: lowest(LOG_THREAD),
        })
    }

    /// The CPU time of all servers since `before`.
    pub(crate) fn nanos_since(&self, before: &Self) -> ThreadNanos {
        let threads: Vec<_> = self.0.keys().flat_map(|pid| self.used_since(before, *pid)).collect();
        let sum = |kind: &str| -> u64 {
            let of_kind = threads.iter().filter(|(name, _)| name.starts_with(kind));
            of_kind.map(|(_, used)| used.cpu_nanos).sum()
        };
        ThreadNanos { all: sum(""), arbiters: sum(ARBITER_THREAD), log_threads: sum(LOG_THREAD) }
    }

    fn used_since(&self, before: &Self, pid: u32) -> Vec<(&str, ThreadUsage)> {
        let earlier = |id| before.0.get(&pid).and_then(|threads| Some(threads.get(id)?.1));
        let used = self.0[&pid].iter().map(|(id, (name, now))| {
            let earlier = earlier(id).unwrap_or_default();
            let cpu_nanos = now.cpu_nanos.saturating_sub(earlier.cpu_nanos);
            let switches = now.switches.saturating_sub(earlier.switches);
            (name.as_str(), ThreadUsage { cpu_nanos, switches })
        });
        used.collect()
    }
}

/// A node's CPU time divided by that of its busiest thread of one kind.
fn usable_cores(threads: &[(&str, ThreadUsage)], kind: &str) -> Option<f64> {
    let all: u64 = threads.iter().map(|(_, used)| used.cpu_nanos).sum();
    let of_kind = threads.iter().filter(|(name, _)| name.starts_with(kind));
    let busiest = of_kind.map(|(_, used)| used.cpu_nanos).max()?;
    (busiest > 0).then(|| all as f64 / busiest as f64)
}

impl fmt::Display for ThreadCost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1} context switches an object", self.switches_per_object)?;
        let limits = [
            ("an arbiter", self.usable_cores_by_arbiters),
            ("a log thread", self.usable_cores_by_log_threads),
        ];
        for (thread, cores) in limits {
            if let Some(cores) = cores {
                write!(f, "; {thread} saturates at {cores:.0} cores")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(nodes: &[&[(&str, u64)]]) -> ThreadSnapshot {
        let thread = |(id, (name, cpu_nanos)): (u32, &(&str, u64))| {
            (id, ((*name).to_owned(), ThreadUsage { cpu_nanos: *cpu_nanos, switches: *cpu_nanos }))
        };
        let nodes =
            (1..).zip(nodes).map(|(pid, node)| (pid, (1..).zip(*node).map(thread).collect()));
        ThreadSnapshot(nodes.collect())
    }

    #[test]
    fn the_busiest_serial_thread_of_any_node_limits_the_usable_cores() {
        let before = snapshot(&[&[("tokio", 500), ("actix-rt|system", 500)]]);
        let after = snapshot(&[
            &[("tokio", 585), ("actix-rt|system", 510), ("actix-rt|system", 5), ("hf-log", 0)],
            &[("tokio", 95), ("actix-rt|system", 5)],
        ]);
        let expected = ThreadCost {
            switches_per_object: 50.0,
            usable_cores_by_arbiters: Some(10.0),
            usable_cores_by_log_threads: None,
        };
        assert_eq!(after.cost_since(&before, 4), Some(expected));
        assert_eq!(ThreadSnapshot::take(&[u32::MAX]).cost_since(&before, 4), None);
    }
}
