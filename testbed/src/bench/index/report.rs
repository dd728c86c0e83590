//! What the steps found, as table and JSON.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::meter::Timed;

/// All of it.
#[derive(Serialize, Deserialize, Clone, Default, Debug, PartialEq)]
pub struct Report {
    /// What sled held.
    pub index: String,
    /// Writing.
    pub grown: Grown,
    /// The drive after a restart.
    pub restarted: Restarted,
    /// What lies under it.
    pub below: Below,
    /// The drive after a crash.
    #[serde(default)]
    pub replayed: Replayed,
}

/// What it took until a drive served.
#[derive(Serialize, Deserialize, Clone, Copy, Default, Debug, PartialEq)]
pub(crate) struct Opening {
    /// How long.
    pub seconds: f64,
    /// CPU of that.
    pub cpu_seconds: f64,
}

/// Openings with as much to replay as the drive lets gather.
#[derive(Serialize, Deserialize, Clone, Copy, Default, Debug, PartialEq)]
pub(crate) struct Replayed {
    /// Behind new objects.
    pub writes: Replay,
    /// Behind new objects whose shards lie in the log.
    #[serde(default)]
    pub shards: Replay,
    /// Behind deletes.
    pub deletes: Replay,
}

/// One of them.
#[derive(Serialize, Deserialize, Clone, Copy, Default, Debug, PartialEq)]
pub(crate) struct Replay {
    /// Objects that the log's tail had.
    pub objects: u64,
    /// What it took.
    #[serde(flatten)]
    pub opening: Opening,
}

/// What writing all entries took.
#[derive(Serialize, Deserialize, Clone, Default, Debug, PartialEq)]
pub(crate) struct Grown {
    /// Entries asked for.
    pub asked: u64,
    /// Entries written until the time was over.
    pub entries: u64,
    /// How long it took.
    pub seconds: f64,
    /// Groups of entries, each from its first request until all of it was durable: no write waited longer.
    #[serde(default)]
    pub writes: Timed,
    /// The longest of these waits, and what they were for.
    #[serde(default)]
    pub stalls: Vec<Stall>,
    /// Writes that were refused because too much waited, and repeated.
    #[serde(default)]
    pub refused: u64,
    /// From the last write until everything was written out and merged.
    #[serde(default)]
    pub settled_seconds: f64,
    /// CPU an entry, all of the process, in microseconds.
    pub cpu_us: f64,
    /// Of it: deciding and applying an Accept and a Settle.
    pub decide_cpu_us: f64,
    /// Of it: writing log batches.
    pub log_cpu_us: f64,
    /// Background jobs by name.
    pub jobs: BTreeMap<String, JobCost>,
    /// Registers that the drive counts at the end.
    pub registers: u64,
    /// Repair records that it counts at the end.
    pub repairs: u64,
    /// fdatasyncs of log and volumes.
    pub syncs: u64,
    /// Resident memory when all was written, in MiB.
    pub resident_mib: f64,
    /// Its peak.
    pub peak_mib: f64,
    /// Files.
    pub bytes: Bytes,
}

/// A group of writes that waited long.
#[derive(Serialize, Deserialize, Clone, Default, Debug, PartialEq)]
pub(crate) struct Stall {
    /// Entries written by then.
    pub entries: u64,
    /// How long it waited.
    pub seconds: f64,
    /// Of it: until all were decided, look-ups on the device included.
    pub deciding_seconds: f64,
    /// Of it: until the log's batch was durable.
    pub log_seconds: f64,
    /// Of it: while the drive took over what background jobs had done, and asked for others.
    pub tending_seconds: f64,
    /// Background jobs that were out at its end, and for how long.
    pub jobs: Vec<(String, f64)>,
}

/// What background jobs of one name cost.
#[derive(Serialize, Deserialize, Clone, Copy, Default, Debug, PartialEq)]
pub(crate) struct JobCost {
    /// How many.
    pub count: u64,
    /// How long, together.
    pub seconds: f64,
    /// The longest.
    pub longest_seconds: f64,
    /// Their CPU.
    pub cpu_seconds: f64,
}

/// Bytes of files.
#[derive(Serialize, Deserialize, Clone, Copy, Default, Debug, PartialEq)]
pub struct Bytes {
    /// Runs.
    pub runs: u64,
    /// sled.
    pub index: u64,
    /// Log segments.
    pub log: u64,
}

/// The drive after a restart, page cache dropped.
#[derive(Serialize, Deserialize, Clone, Default, Debug, PartialEq)]
pub(crate) struct Restarted {
    /// Until it serves.
    pub open_seconds: f64,
    /// CPU of that.
    pub open_cpu_seconds: f64,
    /// Resident memory then, in MiB.
    pub opened_mib: f64,
    /// Beside serving: until the index is verified, and what else is due.
    pub index_seconds: f64,
    /// CPU of that.
    pub index_cpu_seconds: f64,
    /// Resident memory then, in MiB.
    pub index_mib: f64,
    /// The first look-ups of keys that are there.
    pub cold: Timed,
    /// Later ones.
    pub hit: Timed,
    /// Of keys that are not there.
    pub miss: Timed,
    /// Pages of a list; CPU by name.
    pub list: Timed,
    /// First pages of the repairs that are left.
    pub repairs: Timed,
    /// Deletes: a tombstone accepted and settled.
    pub delete: Timed,
    /// Resident memory at the end, in MiB.
    pub resident_mib: f64,
    /// Its peak.
    pub peak_mib: f64,
}

/// Runs and index without a drive above them.
#[derive(Serialize, Deserialize, Clone, Default, Debug, PartialEq)]
pub struct Below {
    /// Items of each run, newest first.
    pub run_items: Vec<u64>,
    /// Memory that opening the runs took, in MiB.
    pub runs_mib: f64,
    /// Of it: fences and filters, by their own count.
    pub runs_frame_mib: f64,
    /// The runs.
    pub runs: Side,
    /// The index, when there is one: repairs alone, for it holds no objects.
    pub index: Option<Side>,
    /// Building the index anew from the runs.
    pub reindex_seconds: f64,
    /// CPU of that.
    pub reindex_cpu_seconds: f64,
}

/// Answers of one of them.
#[derive(Serialize, Deserialize, Clone, Copy, Default, Debug, PartialEq)]
pub struct Side {
    /// Registers that are there.
    pub hit: Timed,
    /// Registers that are not.
    pub miss: Timed,
    /// Places of bytes that are there.
    pub place: Timed,
    /// Pages of registers in order; CPU by record.
    pub scan: Timed,
    /// The first page of repairs; CPU by record.
    pub repairs: Timed,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (grown, restarted, below) = (&self.grown, &self.restarted, &self.below);
        writeln!(f, "{} of {} entries, index {}", grown.entries, grown.asked, self.index)?;
        grown.write(f)?;
        restarted.write(f)?;
        below.write(f)?;
        let Replayed { writes, shards, deletes } = self.replayed;
        let crashes = [("writes", writes), ("writes with shards", shards), ("deletes", deletes)];
        crashes.into_iter().try_for_each(|(what, replay)| {
            let Replay { objects, opening: Opening { seconds, cpu_seconds } } = replay;
            writeln!(
                f,
                "crash       behind {objects} {what}: serves after {seconds:.2} s (CPU {cpu_seconds:.2} s)"
            )
        })
    }
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { entries, seconds, deciding_seconds, log_seconds, tending_seconds, jobs } = self;
        write!(
            f,
            "waited {seconds:.2} s: deciding {deciding_seconds:.2}, log {log_seconds:.2}, tending {tending_seconds:.2}; at {entries}"
        )?;
        jobs.iter().try_for_each(|(name, since)| write!(f, ", {name} since {since:.1} s"))
    }
}

impl Grown {
    fn write(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.entries.max(1) as f64;
        if self.writes.count == 0 {
            let (seconds, bytes) = (self.seconds, self.bytes.runs as f64 / entries);
            return writeln!(f, "made        in {seconds:.0} s, runs {bytes:.0} bytes an entry");
        }
        writeln!(
            f,
            "insert      {:8.0} entries/s   CPU {:.1} us an entry (decide {:.1}, log {:.1})",
            entries / self.seconds.max(1e-9),
            self.cpu_us,
            self.decide_cpu_us,
            self.log_cpu_us
        )?;
        writeln!(
            f,
            "writes      in groups: p50 {:.0} ms, p99 {:.0} ms, the longest wait {:.0} ms; {} refused",
            self.writes.p50_us / 1e3,
            self.writes.p99_us / 1e3,
            self.writes.longest_us / 1e3,
            self.refused
        )?;
        self.stalls.iter().try_for_each(|stall| writeln!(f, "  {stall}"))?;
        for (name, job) in &self.jobs {
            let us = job.cpu_seconds * 1e6 / entries;
            writeln!(
                f,
                "  {name:16} {:5} times, longest {:6.1} s, CPU {us:.2} us an entry",
                job.count, job.longest_seconds
            )?;
        }
        let per = |bytes: u64| bytes as f64 / entries;
        writeln!(
            f,
            "disk        runs {:.0}, index {:.0}, log {:.0} bytes an entry",
            per(self.bytes.runs),
            per(self.bytes.index),
            per(self.bytes.log)
        )?;
        writeln!(f, "memory      {:.0} MiB, peak {:.0} MiB", self.resident_mib, self.peak_mib)
    }
}

/// Reports of several sizes, one a column.
pub struct Beside<'a>(pub &'a [Report]);

impl fmt::Display for Beside<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rows: [(&str, fn(&Report) -> f64); 18] = [
            ("entries, millions", |r| r.grown.entries as f64 / 1e6),
            ("entries/s", |r| r.grown.entries as f64 / r.grown.seconds.max(1e-9)),
            ("insert CPU, us", |r| r.grown.cpu_us),
            ("longest wait of a write, ms", |r| r.grown.writes.longest_us / 1e3),
            ("writes refused", |r| r.grown.refused as f64),
            ("peak memory writing, MiB", |r| r.grown.peak_mib),
            ("runs", |r| r.below.run_items.len() as f64),
            ("restart until it serves, s", |r| r.restarted.open_seconds),
            ("restart, CPU s", |r| r.restarted.open_cpu_seconds),
            ("after a crash behind writes, s", |r| r.replayed.writes.opening.seconds),
            ("after a crash behind shards, s", |r| r.replayed.shards.opening.seconds),
            ("after a crash behind deletes, s", |r| r.replayed.deletes.opening.seconds),
            ("memory when it serves, MiB", |r| r.restarted.opened_mib),
            ("fences and filters, bytes an entry", |r| {
                r.below.runs_frame_mib * f64::from(1 << 20) / r.grown.entries.max(1) as f64
            }),
            ("read cold p50, us", |r| r.restarted.cold.p50_us),
            ("read hit p50, us", |r| r.restarted.hit.p50_us),
            ("read hit p99, us", |r| r.restarted.hit.p99_us),
            ("read miss p50, us", |r| r.restarted.miss.p50_us),
        ];
        for (name, of) in rows {
            write!(f, "{name:36}")?;
            self.0.iter().try_for_each(|report| write!(f, " {:12.1}", of(report)))?;
            writeln!(f)?;
        }
        Ok(())
    }
}

impl Restarted {
    fn write(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "restart     serves after {:.2} s (CPU {:.2} s, {:.0} MiB), index after {:.2} s more (CPU {:.2} s, {:.0} MiB)",
            self.open_seconds,
            self.open_cpu_seconds,
            self.opened_mib,
            self.index_seconds,
            self.index_cpu_seconds,
            self.index_mib
        )?;
        let calls = [
            ("read cold", &self.cold),
            ("read hit", &self.hit),
            ("read miss", &self.miss),
            ("list page", &self.list),
            ("repairs", &self.repairs),
            ("delete", &self.delete),
        ];
        calls.into_iter().try_for_each(|(name, timed)| line(f, name, timed))?;
        writeln!(f, "memory      {:.0} MiB, peak {:.0} MiB", self.resident_mib, self.peak_mib)
    }
}

impl Below {
    fn write(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "runs        {} of {} items, {:.0} MiB of memory ({:.0} in fences and filters)",
            self.run_items.len(),
            self.run_items.iter().sum::<u64>(),
            self.runs_mib,
            self.runs_frame_mib
        )?;
        self.runs.write(f, "runs")?;
        if let Some(index) = &self.index {
            index.write(f, "sled")?;
            let (took, cpu) = (self.reindex_seconds, self.reindex_cpu_seconds);
            writeln!(f, "reindex     {took:.1} s, CPU {cpu:.1} s")?;
        }
        Ok(())
    }
}

impl Side {
    fn write(&self, f: &mut fmt::Formatter<'_>, who: &str) -> fmt::Result {
        let calls = [
            ("hit", &self.hit),
            ("miss", &self.miss),
            ("place", &self.place),
            ("scan", &self.scan),
            ("repairs", &self.repairs),
        ];
        let asked = calls.into_iter().filter(|(_, timed)| timed.count > 0);
        asked.into_iter().try_for_each(|(name, timed)| line(f, &format!("{who} {name}"), timed))
    }
}

fn line(f: &mut fmt::Formatter<'_>, name: &str, timed: &Timed) -> fmt::Result {
    writeln!(
        f,
        "{name:14} p50 {:9.1} us   p99 {:9.1} us   CPU {:8.2} us   waited {:5.1} of 1000   ({})",
        timed.p50_us, timed.p99_us, timed.cpu_us, timed.waited_permille, timed.count
    )
}
