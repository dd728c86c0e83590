//! The drive, and its threads.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{
        Arc, Mutex,
        mpsc::{Receiver, Sender, channel},
    },
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow, bail};
use holdfast_drive::{
    BackgroundJob, Drive, DriveOptions, Identity, JobOutcome,
    device::{Disk, io_pool::IoPool, real::RealDisk},
    volume::VolumeSizes,
};
use holdfast_drive_api::{DriveReply, DriveRequest, DriveResult};
use holdfast_types::{ClusterId, DriveId, Parity, SetIndex, seam::Clock};

use crate::clock::RealClock;

use super::{Args, entries::Names, meter::thread_cpu_nanos, report::JobCost};

const CLUSTER: ClusterId = ClusterId(1);

/// Which drive it is. A drive draws from this how much it gathers for a checkpoint, half of the bound to all: this one 99.7 %.
pub const DRIVE: DriveId = DriveId(0x62);

/// The options of the product, but for what is measured.
pub fn options(args: &Args) -> DriveOptions {
    let product = DriveOptions::default();
    let is_larger = args.memtable > product.memtable_bytes_max;
    DriveOptions {
        index: args.index.backend(&args.dir),
        memtable_bytes_max: args.memtable,
        segment_bytes: if is_larger { args.memtable } else { product.segment_bytes },
        run_cache_bytes: args.full.map_or(product.run_cache_bytes, |bytes| (bytes >> 11) as usize),
        // There are no volumes to keep room from. With a reserve the disk would have to hold all runs three times.
        volumes: VolumeSizes { reserve: 0, ..product.volumes },
        // The volumes of a full drive hold nothing that could be moved.
        move_bytes_per_second: 0,
        ..product
    }
}

/// The device.
pub fn disk(root: &Path) -> Result<Arc<dyn Disk>> {
    Ok(Arc::new(RealDisk::new(root)?))
}

/// How often the drive looks after itself, as its actor has it.
const TICK: Duration = Duration::from_millis(200);

/// Threads that wait for its device, as a node has them.
const IO_THREADS: usize = 4;

/// Jobs that may wait for them.
const IO_DEPTH: usize = 4_096;

/// A background job that was done.
struct JobRun {
    number: u64,
    name: &'static str,
    seconds: f64,
    cpu_seconds: f64,
    outcome: JobOutcome,
}

/// A drive: one thread decides and writes its log, its background jobs run beside.
pub struct Subject {
    /// How its objects are named.
    pub names: Names,
    drive: Drive,
    clock: Arc<RealClock>,
    io: IoPool,
    done: (Sender<JobRun>, Receiver<JobRun>),
    /// Jobs that are out, by number, and since when.
    out: BTreeMap<u64, (&'static str, Instant)>,
    /// Jobs that ever were.
    begun: u64,
    ticked_at: Instant,
    jobs: BTreeMap<&'static str, JobCost>,
}

impl Subject {
    /// Makes the folder a drive.
    pub fn format(args: &Args) -> Result<()> {
        let clock = RealClock::new();
        let (set, formatted_at) = (Some(SetIndex(0)), clock.wall_micros());
        let identity =
            Identity { drive: DRIVE, cluster: CLUSTER, set, parity: Parity::DEFAULT, formatted_at };
        Drive::format(&disk(&args.dir)?, &identity, &options(args)).map_err(|e| anyhow!("{e}"))
    }

    /// Opens it.
    pub fn open(args: &Args) -> Result<Self> {
        let clock = Arc::new(RealClock::new());
        let options = options(args);
        let drive =
            Drive::open(disk(&args.dir)?, options, clock.clone()).map_err(|e| anyhow!("{e}"))?;
        Ok(Self {
            names: args.names(),
            drive,
            clock,
            io: IoPool::start("bench-io", IO_THREADS, IO_DEPTH)?,
            done: channel(),
            out: BTreeMap::new(),
            begun: 0,
            ticked_at: Instant::now(),
            jobs: BTreeMap::new(),
        })
    }

    /// What background jobs cost so far, by name.
    pub fn jobs(&self) -> BTreeMap<String, JobCost> {
        self.jobs.iter().map(|(name, cost)| ((*name).to_owned(), *cost)).collect()
    }

    /// The background jobs that are out, with the seconds since each was asked for.
    pub fn in_flight(&self) -> Vec<(String, f64)> {
        self.out
            .values()
            .map(|(name, since)| ((*name).to_owned(), since.elapsed().as_secs_f64()))
            .collect()
    }

    /// The machine's time.
    pub fn wall_micros(&self) -> u64 {
        self.clock.wall_micros()
    }

    /// Hands a request in. The answer comes at once, or with the batch it rests on; whether it waited for
    /// the device.
    pub fn ask(&mut self, request: DriveRequest) -> (Arc<Mutex<Option<DriveResult>>>, bool) {
        let slot = Arc::new(Mutex::new(None));
        let filled = Arc::clone(&slot);
        let done = move |answer| *filled.lock().expect("nobody panics with it") = Some(answer);
        self.drive.handle(request, Box::new(done));
        let waits = self.drive.waiting() > 0;
        self.look_up();
        (slot, waits)
    }

    /// The answer of a request that rests on nothing that is not durable.
    pub fn answer(&mut self, request: DriveRequest) -> Result<(DriveReply, bool)> {
        let (slot, waited) = self.ask(request);
        let answer = slot.lock().expect("nobody panics with it").take();
        match answer {
            Some(Ok(reply)) => Ok((reply, waited)),
            Some(Err(error)) => Err(error.into()),
            None => bail!("the drive gave no answer"),
        }
    }

    /// What a drive's I/O threads do for requests that wait.
    fn look_up(&mut self) {
        while self.drive.waiting() > 0 {
            let loads = self.drive.take_load_jobs();
            let log = self.drive.urgent_job_for_log();
            if loads.is_empty() && log.is_none() {
                // It waits for a job that is out: a segment of the log.
                if self.out.is_empty() {
                    return;
                }
                self.take_done(true);
            }
            for job in loads {
                let outcome = job.run();
                self.drive.on_loaded(outcome);
            }
            if let Some(job) = log {
                let outcome = job.run();
                self.drive.job_done(outcome);
            }
        }
    }

    /// Writes what waits for the log.
    pub fn flush(&mut self) {
        self.drive.flush();
    }

    /// Takes note of jobs that are done, and ticks when it is time.
    pub fn tend(&mut self) {
        self.take_done(false);
        if self.ticked_at.elapsed() >= TICK {
            self.tick();
        }
    }

    /// One tick; how many jobs it asks for.
    fn tick(&mut self) -> usize {
        self.ticked_at = Instant::now();
        let jobs = self.drive.tick();
        self.submit(jobs)
    }

    /// One tick; whether it asks for a checkpoint. That is not written: the drive is good for nothing but to be dropped then.
    pub(crate) fn is_checkpoint_due(&mut self) -> bool {
        self.take_done(false);
        let jobs = self.drive.tick();
        let is_due = jobs.iter().any(|job| job.name == Drive::CHECKPOINT_JOB);
        if !is_due {
            self.submit(jobs);
        }
        is_due
    }

    /// Hands jobs to the threads; how many.
    fn submit(&mut self, jobs: Vec<BackgroundJob>) -> usize {
        let count = jobs.len();
        for job in jobs {
            let (name, priority, done) = (job.name, job.priority, self.done.0.clone());
            self.begun += 1;
            let number = self.begun;
            let work = async move {
                let (cpu, began) = (thread_cpu_nanos(), Instant::now());
                let outcome = job.run();
                let seconds = began.elapsed().as_secs_f64();
                let cpu_seconds = (thread_cpu_nanos() - cpu) as f64 / 1e9;
                // Nobody listens any more when the drive is gone.
                let _ = done.send(JobRun { number, name, seconds, cpu_seconds, outcome });
            };
            if self.io.submit(priority, work).is_ok() {
                self.out.insert(number, (name, Instant::now()));
            }
        }
        self.drive.flush();
        count
    }

    /// Takes note of jobs that are done; `waits` for one at least.
    fn take_done(&mut self, waits: bool) {
        let first = if waits { self.done.1.recv().ok() } else { None };
        let more: Vec<JobRun> = first.into_iter().chain(self.done.1.try_iter()).collect();
        for run in more {
            self.out.remove(&run.number);
            let cost = self.jobs.entry(run.name).or_default();
            cost.count += 1;
            cost.seconds += run.seconds;
            cost.longest_seconds = cost.longest_seconds.max(run.seconds);
            cost.cpu_seconds += run.cpu_seconds;
            self.drive.job_done(run.outcome);
        }
    }

    /// Ticks until nothing is left to do.
    pub fn settle(&mut self) {
        while self.tick() + self.out.len() > 0 {
            if !self.out.is_empty() {
                self.take_done(true);
            }
        }
    }

    /// Everything becomes runs, and they are merged as far as they want to be.
    pub fn checkpoint(&mut self) {
        // A checkpoint that is under way would put it off.
        self.settle();
        self.drive.begin_checkpoint();
        self.drive.flush();
        self.settle();
    }

    /// What it says of itself.
    pub fn facts(&self) -> holdfast_drive_api::DriveFacts {
        self.drive.facts()
    }
}

impl Drop for Subject {
    fn drop(&mut self) {
        futures::executor::block_on(self.io.close_and_join());
    }
}
