//! One sequence: a drive, its disk, its model, and what happens to them.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, OnceLock},
};

use bytes::Bytes;
use holdfast_drive::{
    BackgroundJob, Drive, DriveOptions, Identity, JobOutcome,
    device::{
        Disk,
        sim::{InjectedFault, SimDisk},
    },
    drive::run_jobs,
    index::{MemoryMedium, keeper::IndexBackend},
    log::writer::{BatchJob, BatchOutcome},
    lsm::runs::RunSizes,
    volume::VolumeSizes,
};
use holdfast_drive_api::{Accept, DriveRequest, DriveResult, Scope};
use holdfast_register::{Refusal, ShardStatus};
use holdfast_types::{
    BucketEpoch, BucketId, BucketPhase, BucketStamp, ClusterId, DriveId, HybridTime, OperationId,
    Parity, RegisterKey, ScrubOrder, SetEpoch, SetIndex, ShardIndex, VersionId,
    seam::{Clock, ManualClock, Random, SeededRandom},
};

use crate::model::Model;

const START_MICROS: u64 = 1_700_000_000_000_000;
pub const DRIVE: DriveId = DriveId(0xd1);
pub const BUCKET: BucketId = BucketId(0xb);
pub const SHARD: ShardIndex = ShardIndex(0);

/// In one of this many sequences, the device garbles writes to runs.
const GARBLED_EVERY: u64 = 16;

/// The reserve of [`Plan::Holes`], and a capacity that is below its volume floor but not full.
pub const RESERVE: u64 = 32 << 20;
const SHORT_CAPACITY: u64 = 30 << 20;

/// The faults that a sequence injects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Plan {
    /// Power loss, failed calls, kills.
    Crashes,
    /// Corruption of one file at the end.
    Corruption,
    /// As `Crashes`, on a file system that is often short of space, so that holes are punched.
    Holes,
}

/// The expected reply to a request, and the prefix of the changes that it acknowledges.
pub struct Expected {
    pub answer: Result<Option<ShardStatus>, Refusal>,
    pub acknowledges: usize,
}

pub type Answers = Arc<Mutex<Vec<(usize, DriveResult)>>>;

pub struct World {
    pub seed: u64,
    pub plan: Plan,
    pub random: SeededRandom,
    pub disk: SimDisk,
    pub clock: ManualClock,
    pub medium: MemoryMedium,
    pub drive: Option<Drive>,
    /// The model after each change; the first is the state at the last open.
    pub states: Vec<Model>,
    /// The number of acknowledged changes. Recovery must reach at least `states[acknowledged]`.
    pub acknowledged: usize,
    /// For each key, the last change that replies about it must wait for.
    pub accepted_at: BTreeMap<RegisterKey, usize>,
    pub expected: Vec<Expected>,
    pub answers: Answers,
    pub batch: Option<BatchJob>,
    pub outcome: Option<BatchOutcome>,
    pub jobs: VecDeque<BackgroundJob>,
    pub job_outcomes: VecDeque<JobOutcome>,
    pub operations: u128,
    /// Finished uploads that no Accept has taken.
    pub uploads: BTreeMap<u64, Bytes>,
    /// Accepts of this sequence, to be repeated or adopted.
    pub past: Vec<Accept>,
}

pub fn options(medium: &MemoryMedium) -> DriveOptions {
    DriveOptions {
        segment_bytes: 64 << 10,
        segments_first: 2,
        batch_bytes_max: 24 << 10,
        memtable_bytes_max: 4 << 10,
        tail_segments_max: 2,
        segments_spare: 1,
        segments_soft_max: 1,
        run_cache_bytes: 64 << 10,
        // With these sizes, a few items fill many blocks, and their merge takes many steps.
        runs: RunSizes {
            block_bytes: 300,
            io_bytes: 700,
            step_bytes: 2_000,
            fan_in: 2,
            has_spares: false,
        },
        index: IndexBackend::Memory(medium.clone()),
        // Small volumes and unlimited moves, so that volumes are often added and removed.
        volumes: VolumeSizes { first: 256 << 10, max: 256 << 10, reserve: 0 },
        move_bytes_per_second: u64::MAX,
        ..DriveOptions::default()
    }
}

/// A formatted disk, made once and forked for each sequence.
fn formatted() -> SimDisk {
    static DISK: OnceLock<SimDisk> = OnceLock::new();
    let disk = DISK.get_or_init(|| {
        let disk = SimDisk::new(64 << 20);
        let identity = Identity {
            drive: DRIVE,
            cluster: ClusterId(1),
            set: None,
            parity: Parity::DEFAULT,
            formatted_at: 1,
        };
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        Drive::format(&shared, &identity, &options(&MemoryMedium::default())).unwrap();
        disk
    });
    disk.fork()
}

/// A formatted disk with so many log segments that a manifest stores their table in pages.
pub fn long_log() -> SimDisk {
    let (disk, medium) = (SimDisk::new(64 << 20), MemoryMedium::default());
    let identity = Identity {
        drive: DRIVE,
        cluster: ClusterId(1),
        set: None,
        parity: Parity::DEFAULT,
        formatted_at: 1,
    };
    let (segment_bytes, segments_first) = (8 << 10, 1_100);
    let options = DriveOptions {
        segment_bytes,
        segments_first,
        segments_soft_max: 2_000,
        ..options(&medium)
    };
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    Drive::format(&shared, &identity, &options).unwrap();
    let clock = Arc::new(ManualClock::at(START_MICROS));
    let mut drive = Drive::open(shared, options, clock).unwrap();
    // Each scrub command takes one batch, and two batches fit into a segment.
    for n in 0..2 * u64::from(segments_first) - 50 {
        let order = if n % 2 == 0 { ScrubOrder::Pause } else { ScrubOrder::Resume };
        drive.handle(DriveRequest::Scrub(order), Box::new(|answer| drop(answer.unwrap())));
        drive.flush();
    }
    drive.begin_checkpoint();
    run_jobs(&mut drive);
    disk
}

impl World {
    pub fn new(seed: u64, plan: Plan) -> Self {
        Self::on(formatted(), seed, plan)
    }

    /// Like [`Self::new`], on a given disk, which must have no keys.
    pub fn on(disk: SimDisk, seed: u64, plan: Plan) -> Self {
        let mut world = Self {
            seed,
            plan,
            random: SeededRandom::new(seed.wrapping_mul(0x9e37_79b9)),
            disk,
            clock: ManualClock::at(START_MICROS),
            medium: MemoryMedium::default(),
            drive: None,
            states: vec![Model::default()],
            acknowledged: 0,
            accepted_at: BTreeMap::new(),
            expected: Vec::new(),
            answers: Arc::default(),
            batch: None,
            outcome: None,
            jobs: VecDeque::new(),
            job_outcomes: VecDeque::new(),
            operations: u128::from(seed) << 64,
            uploads: BTreeMap::new(),
            past: Vec::new(),
        };
        world.states[0].bucket_epoch = 1;
        world.recover();
        world
    }

    pub fn run(mut self) {
        for _ in 0..1 + self.below(2) {
            if self.plan != Plan::Corruption {
                let mishap =
                    if self.one_in(4) { InjectedFault::Fail } else { InjectedFault::PowerOff };
                self.disk.plan(self.below(90), mishap);
            }
            self.stretch();
        }
        if self.plan == Plan::Corruption {
            self.corrupt_at_random();
        }
    }

    /// Runs the first stretch, with `mishap` at its modifying disk call number `call`. Returns
    /// false if the stretch has fewer calls.
    pub fn run_to(mut self, call: u64, mishap: InjectedFault) -> bool {
        let end = self.disk.calls() + call;
        self.disk.plan(call, mishap);
        self.stretch() > end
    }

    /// Runs a stretch: random requests and background work, then a crash and the recovery. Returns
    /// the disk's count of modifying calls at the crash.
    fn stretch(&mut self) -> u64 {
        if self.plan == Plan::Corruption {
            // Long enough for a small memtable to be flushed, so there are more runs to corrupt.
            self.clock.advance_micros(61_000_000);
        }
        // A run that fails its read-back is never used, wherever the power is cut (INV-RUN-2).
        self.disk.garble(self.seed.is_multiple_of(GARBLED_EVERY).then_some("runs/"));
        let steps = 10 + self.below(50);
        for _ in 0..steps {
            self.step();
            self.check_answers();
        }
        let calls = self.disk.calls();
        self.disk.garble(None);
        self.fall();
        self.recover();
        calls
    }

    pub fn below(&self, bound: u64) -> u64 {
        self.random.next_u64() % bound
    }

    pub fn one_in(&self, bound: u64) -> bool {
        self.below(bound) == 0
    }

    pub fn drive(&mut self) -> &mut Drive {
        self.drive.as_mut().expect("the drive is open between recoveries")
    }

    pub fn model(&self) -> &Model {
        self.states.last().expect("there is always a state")
    }

    pub fn now(&self) -> HybridTime {
        HybridTime::from_micros(self.clock.wall_micros())
    }

    pub fn scope(&self, epoch: u64) -> Scope {
        let bucket =
            BucketStamp { id: BUCKET, epoch: BucketEpoch(epoch), phase: BucketPhase::Live };
        Scope { bucket, set: SetIndex(0), set_epoch: SetEpoch(0), ahead_of_clock: false }
    }

    pub fn current_scope(&self) -> Scope {
        self.scope(self.model().bucket_epoch)
    }

    pub fn keys() -> Vec<RegisterKey> {
        let mut keys: Vec<RegisterKey> =
            ["a", "a/b", "b"].iter().map(|k| RegisterKey::object(BUCKET, k.as_bytes())).collect();
        keys.push(RegisterKey::part(BUCKET, b"a", OperationId(5), 1));
        keys
    }

    pub fn any_key(&self) -> RegisterKey {
        let keys = Self::keys();
        keys[self.below(keys.len() as u64) as usize].clone()
    }

    pub fn any_version(&self) -> VersionId {
        VersionId(u128::from(self.one_in(4)))
    }

    pub fn step(&mut self) {
        self.disk.set_cold(self.one_in(2));
        if self.plan == Plan::Holes && self.one_in(6) {
            self.disk.set_capacity(if self.one_in(2) { SHORT_CAPACITY } else { 2 * RESERVE });
            self.clock.advance_micros(1_000_000);
            self.tend();
        }
        match self.below(100) {
            0..=29 => self.accept_new(),
            30..=37 => self.repeat_or_adopt(),
            38..=52 => self.settle(),
            53..=57 => self.purge(),
            58..=61 => self.prepare(),
            62..=65 => self.install(),
            66..=69 => self.read(),
            70 => self.raise_epoch(),
            71..=84 => self.log_work(),
            85..=92 => self.background_work(),
            93..=94 => self.tend(),
            95 if self.one_in(2) => self.drive().begin_checkpoint(),
            95 => self.order_scrub(),
            96 => self.abandon_upload(),
            _ => self.clock.advance_micros(self.below(2_000_000)),
        }
    }

    pub fn log_work(&mut self) {
        if let Some(outcome) = self.outcome.take() {
            self.drive().batch_done(outcome);
        }
        if self.batch.is_none() {
            self.batch = self.drive().take_batch();
        }
        if self.one_in(4) {
            return;
        }
        if let Some(job) = self.batch.take() {
            self.outcome = Some(job.run());
        }
    }

    /// Runs lookups and jobs until no request waits. The model has already decided the waiting
    /// request, so the drive must decide it before the next one. Other work may stay queued.
    pub fn look_up(&mut self) {
        while self.drive().waiting() > 0 {
            let loads = self.drive().take_load_jobs();
            if !loads.is_empty() {
                for job in loads {
                    let outcome = job.run();
                    self.drive().on_loaded(outcome);
                }
                continue;
            }
            let job = self.drive().urgent_job_for_log().or_else(|| self.jobs.pop_front());
            let outcome = match job {
                Some(job) => job.run(),
                // The job has run, but its outcome has not been delivered yet.
                None => self.job_outcomes.pop_front().expect("whoever waits, waits for something"),
            };
            self.drive().job_done(outcome);
        }
    }

    /// Runs background work and the log for a while, so that volumes are emptied and removed.
    pub fn tend(&mut self) {
        for _ in 0..self.below(30) {
            self.background_work();
            self.log_work();
        }
    }

    pub fn background_work(&mut self) {
        if let Some(outcome) = self.job_outcomes.pop_front() {
            self.drive().job_done(outcome);
        }
        let jobs = self.drive().tick();
        self.jobs.extend(jobs);
        if let Some(job) = self.jobs.pop_front() {
            self.job_outcomes.push_back(job.run());
        }
    }
}
