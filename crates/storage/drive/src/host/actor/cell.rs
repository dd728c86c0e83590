//! [`DriveHandle`]: one drive with its threads, behind a lock.
//!
//! A *turn* is one period of holding that lock. The actor, the drive's own threads and callers that
//! find the drive idle all take turns, and never wait for the device during one. Callers prepare
//! their requests before their turn. Each thread sends the replies of its turn, and frees its
//! requests, after unlocking.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use holdfast_blocking::Thread;
use holdfast_drive_api::{DriveRequest, ShardRead};
use holdfast_trace::Counter;
use holdfast_types::{DriveId, seam::Clock};
use parking_lot::{Mutex, MutexGuard};

use crate::{
    device::{
        delay::Delay,
        io_pool::{IoPool, Priority},
        suspect::{AwaitedIo, Meter},
    },
    drive::{
        BackgroundJob, Drive, DriveMetrics, PreparedRequest, ReadJob, Replies, RunSearcher,
        ShardDone,
    },
    log::{
        commits::Completion,
        writer::{BatchJob, BatchOutcome},
    },
};

use super::{DriveEvent, EventReporter, gone, traced};

/// A drive and its threads. It is `Send`, because drives are opened and closed on separate threads
/// that may block.
pub struct DriveParts {
    /// The drive; `None` after a panic inside it.
    pub drive: Option<Drive>,
    /// Its identity.
    pub id: DriveId,
    /// Its I/O threads for uploads, their syncs and background jobs.
    pub io: IoPool,
    /// Its I/O threads for the reads and lookups of requests. They never write or sync.
    pub reads: IoPool,
    /// Times its threads' calls to the device.
    pub meter: Arc<Meter>,
    /// The thread that drops the drive after a panic. Dropping its index may wait for the device.
    drop_thread: Option<Thread>,
    /// The log's thread. There is only one, so that batches are written in order.
    log: IoPool,
    /// Notifies the supervisor when the drive dies.
    report: EventReporter,
}

impl DriveParts {
    /// Starts the threads of an opened drive.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub fn start(
        mut drive: Drive,
        clock: Arc<dyn Clock>,
        delay: Delay,
        io_threads: usize,
        io_depth: usize,
        report: EventReporter,
    ) -> io::Result<Self> {
        let id = drive.identity().drive;
        let io = IoPool::start("hf-io", io_threads, io_depth)?;
        let reads = IoPool::start("hf-read", io_threads, io_depth)?;
        let log = IoPool::start("hf-log", 1, 1)?;
        let meter = Meter::new(clock, delay);
        drive.set_meter_and_pools(Arc::clone(&meter), vec![io.clone(), reads.clone()]);
        drive.defer_replies();
        Ok(Self { drive: Some(drive), id, io, reads, meter, drop_thread: None, log, report })
    }

    /// Stops the threads and flushes the log. Blocks, and does so forever if the device hangs.
    pub async fn close(self) {
        // Close the read pool first, so that queued reads get their errors even if a write hangs.
        self.reads.close();
        self.io.close_and_join().await;
        self.reads.close_and_join().await;
        self.log.close_and_join().await;
        // The thread that drops a dead drive catches its own panics.
        if let Some(drop_thread) = self.drop_thread {
            drop_thread.join().await;
        }
        self.meter.delay().wait().await;
        if let Some(drive) = self.drive
            && catch_unwind(AssertUnwindSafe(|| flush_and_checkpoint(drive))).is_err()
        {
            tracing::error!(drive = %self.id, "the drive panicked while closing");
        }
    }
}

/// Flushes the log, including the records of Settles, and writes a checkpoint, so that the next
/// opening has little to replay. A failure here only makes that replay longer.
fn flush_and_checkpoint(mut drive: Drive) {
    drive.flush();
    drive.begin_checkpoint();
    drive.flush();
    for job in drive.tick() {
        if job.name == Drive::CHECKPOINT_JOB {
            let outcome = job.run();
            drive.job_done(outcome);
        }
    }
}

/// Receives the [`DriveParts`] of a drive that was *released* (taken from its actor to be closed),
/// or `None` if there was no drive.
pub type Released = Box<dyn FnOnce(Option<DriveParts>) + Send>;

/// The most requests to one drive that a caller processes on its own thread. For a larger batch,
/// the cost of switching to the actor's thread is negligible. Bulk deletes of twenty keys even cost
/// 20 % more on the caller's thread.
const IN_PLACE_MAX: usize = 4;

/// Before it takes the lock, a caller verifies the shards of its requests and searches the runs for
/// their keys. It does so for at most this many requests to a drive, which covers a whole batch of
/// the purger. The limit bounds how long a large batch holds up the caller's other work, and how
/// many blocks a queued batch keeps in memory.
const SEARCHED_MAX: usize = 128;

/// A shared handle to a running drive.
#[derive(Clone)]
pub struct DriveHandle {
    shared: Arc<SharedDrive>,
    queue: Arc<ActorQueue>,
}

/// The batches of requests on their way to a drive's actor.
#[derive(Default)]
struct ActorQueue {
    len: AtomicUsize,
    /// The arrival time of the first health check (a `Facts` request) since a batch last left the
    /// queue. It is 0 if no health check has arrived since then.
    checked_micros: AtomicU64,
}

/// A drive behind its lock, and what is needed to search its runs and send its replies without
/// holding that lock.
struct SharedDrive {
    cell: Mutex<DriveCell>,
    id: DriveId,
    searcher: Option<RunSearcher>,
    reads: IoPool,
    log: IoPool,
    meter: Arc<Meter>,
}

impl SharedDrive {
    /// Prepares requests, which is the part of their processing that needs no lock.
    fn prepare(&self, requests: impl IntoIterator<Item = (DriveRequest, Completion)>) -> Prepared {
        let prepare = |(request, done)| (PreparedRequest::new(request), Some(done));
        let mut prepared: Prepared = requests.into_iter().map(prepare).collect();
        let search = || {
            for (request, _) in prepared.iter_mut().take(SEARCHED_MAX) {
                request.verify_shard(self.id);
                if let Some(searcher) = &self.searcher {
                    searcher.search(request);
                }
            }
        };
        // A panic here can be ignored. Processing the request runs into the same panic, and the
        // drive is then reopened.
        drop(catch_unwind(AssertUnwindSafe(search)));
        prepared
    }

    /// Runs `turn`, releases the lock, and then sends the replies that were decided under it.
    /// `replies` is an empty list, which the caller has allocated before it took the lock.
    fn run_turn(
        self: &Arc<Self>,
        mut replies: Replies,
        cell: MutexGuard<'_, DriveCell>,
        turn: impl FnOnce(&mut DriveCell),
    ) {
        let wakes_log = under_lock(cell, |cell| {
            turn(cell);
            cell.with_drive("its replies", |drive| drive.take_replies(&mut replies));
            std::mem::take(&mut cell.wakes_log)
        });
        if wakes_log {
            self.wake_log();
        }
        match catch_unwind(AssertUnwindSafe(|| replies.send())) {
            Ok(reads) => reads.into_iter().for_each(|read| self.send_read(read)),
            Err(_) => under_lock(self.cell.lock(), |cell| cell.die("it panicked in a reply")),
        }
    }

    /// Waits for the lock, runs `turn`, and sends its replies.
    fn take_turn(self: &Arc<Self>, turn: impl FnOnce(&mut DriveCell)) {
        self.run_turn(Replies::with_capacity(0), self.cell.lock(), turn);
    }

    /// Wakes the log's thread by queueing a job for it. That takes a system call, so it is done
    /// without the lock.
    fn wake_log(self: &Arc<Self>) {
        // The log's thread keeps the drive alive while it writes, because it has to hand the parts
        // over if the drive is released meanwhile.
        let kept = Arc::clone(self);
        if self.log.submit(Priority::Foreground, async move { write_log(&kept).await }).is_err() {
            under_lock(self.cell.lock(), |cell| {
                cell.is_writing = false;
                cell.die("its log thread has ended");
                cell.hand_out_if_idle();
            });
        }
    }

    fn send_read(&self, read: ReadJob) {
        let meter = Arc::clone(&self.meter);
        let work = async move { meter.measure_awaited(AwaitedIo::Read, || read.run()).await };
        // A rejected job is dropped, which replies with an error.
        if self.reads.submit(Priority::Foreground, work).is_err() {
            tracing::debug!("a read was rejected because the drive's queue is full");
        }
    }
}

/// Runs `work`, and releases the lock. Every holder of the lock goes through this function, and it
/// is never inlined, so that the example `lock_cost` can count the instructions under the lock.
#[inline(never)]
fn under_lock<T>(mut cell: MutexGuard<'_, DriveCell>, work: impl FnOnce(&mut DriveCell) -> T) -> T {
    work(&mut cell)
}

/// Prepared requests in order, each with its completion. A completion becomes `None` when its
/// request is handled.
type Prepared = Vec<(PreparedRequest, Option<Completion>)>;

/// Requests that are queued for a drive's actor. While there are any, no caller processes requests
/// on its own thread, so that requests keep their order.
pub struct QueuedRequests {
    requests: Prepared,
    turn: QueueTurn,
}

struct QueueTurn(Arc<ActorQueue>);

impl Drop for QueueTurn {
    fn drop(&mut self) {
        self.0.checked_micros.store(0, Ordering::Relaxed);
        self.0.len.fetch_sub(1, Ordering::Release);
    }
}

impl DriveHandle {
    /// The handle of an opened drive that has no actor yet.
    pub fn new(parts: DriveParts) -> Self {
        let reads = parts.reads.clone();
        let log = parts.log.clone();
        let meter = parts.meter.clone();
        let searcher = parts.drive.as_ref().map(Drive::run_searcher);
        let shared = Arc::new_cyclic(|me| SharedDrive {
            id: parts.id,
            cell: Mutex::new(DriveCell::new(parts, me.clone())),
            searcher,
            reads,
            log,
            meter,
        });
        Self { shared, queue: Arc::default() }
    }

    /// Records a health check (a `Facts` request) that is about to be queued. If an earlier check
    /// has arrived since the actor last took a batch, this returns the age of the first such check.
    /// Otherwise it returns 0. This needs no lock.
    pub(crate) fn begin_health_check(&self, now_micros: u64) -> u64 {
        let checked = &self.queue.checked_micros;
        let earlier = checked.compare_exchange(0, now_micros, Ordering::Relaxed, Ordering::Relaxed);
        earlier.err().map_or(0, |since| now_micros.saturating_sub(since))
    }

    /// Processes requests on the caller's thread, which saves two thread switches.
    ///
    /// # Errors
    /// Returns the requests, to be queued for the actor, if another thread holds the drive's lock,
    /// if earlier requests are still queued, or if the requests may take long.
    pub fn try_handle<R>(&self, requests: R, deadline: u64) -> Result<(), QueuedRequests>
    where
        R: AsRef<[(DriveRequest, Completion)]> + IntoIterator<Item = (DriveRequest, Completion)>,
    {
        let all = requests.as_ref();
        let is_short = |(request, _): &(DriveRequest, _)| match request {
            DriveRequest::SettleBatch(batch) => batch.items.len() <= IN_PLACE_MAX,
            other => other.key().is_some(),
        };
        let is_few = all.len() <= IN_PLACE_MAX && all.iter().all(is_short);
        let mut requests = self.shared.prepare(requests);
        if is_few && self.queue.len.load(Ordering::Acquire) == 0 {
            let replies = Replies::with_capacity(requests.len());
            if let Some(cell) = self.shared.cell.try_lock() {
                self.shared.run_turn(replies, cell, |cell| cell.handle(&mut requests, deadline));
                return Ok(());
            }
        }
        self.queue.len.fetch_add(1, Ordering::Relaxed);
        Err(QueuedRequests { requests, turn: QueueTurn(self.queue.clone()) })
    }

    /// Waits for the lock and processes queued requests. The wait blocks the thread, so `LocalNode`
    /// leaves this call to the actor.
    pub fn handle(&self, queued: QueuedRequests, deadline: u64) {
        let QueuedRequests { mut requests, turn } = queued;
        let replies = Replies::with_capacity(requests.len());
        self.shared.run_turn(replies, self.shared.cell.lock(), |cell| {
            drop(turn);
            cell.handle(&mut requests, deadline);
        });
    }

    /// Opens a shard on the caller's thread. If the drive is busy, this does nothing and gives the
    /// callback `done` back to the caller.
    pub(crate) fn try_open_shard(&self, read: &ShardRead, done: ShardDone) -> Option<ShardDone> {
        let is_idle = self.queue.len.load(Ordering::Acquire) == 0;
        let Some(cell) = is_idle.then(|| self.shared.cell.try_lock()).flatten() else {
            return Some(done);
        };
        self.shared.run_turn(Replies::with_capacity(0), cell, |cell| cell.open_shard(read, done));
        None
    }

    pub(crate) fn open_shard(&self, read: &ShardRead, done: ShardDone) {
        self.shared.take_turn(|cell| cell.open_shard(read, done));
    }

    /// The drive's metrics; `None` if it has died or was released.
    pub fn metrics(&self) -> Option<DriveMetrics> {
        under_lock(self.shared.cell.lock(), |cell| {
            cell.with_drive("its metrics", |drive| drive.metrics())
        })
    }

    /// Runs the drive's periodic maintenance.
    pub fn tick(&self) {
        self.shared.take_turn(DriveCell::tick);
    }

    /// Stops starting new work, and passes the parts to `done` as soon as no log batch is being
    /// written. `done` must not block.
    pub(crate) fn release(&self, done: Released) {
        under_lock(self.shared.cell.lock(), |cell| {
            assert!(cell.parts.is_some() && cell.releasing.is_none(), "a drive is released once");
            cell.releasing = Some(done);
            cell.pump();
        });
    }
}

/// The state behind the drive's lock.
struct DriveCell {
    /// `None` once the parts have been released.
    parts: Option<DriveParts>,
    id: DriveId,
    me: Weak<SharedDrive>,
    /// Whether the log's thread is writing a batch or is about to check for one.
    is_writing: bool,
    /// Whether this turn has set `is_writing`, and has to wake the log's thread after unlocking.
    wakes_log: bool,
    /// The callback that waits for the parts. While it is set, no new work is started.
    releasing: Option<Released>,
}

/// Takes a turn on one of the drive's own threads: runs `news` to deliver a result, then starts any
/// work that has become ready.
fn deliver_result(cell: &Weak<SharedDrive>, news: impl FnOnce(&mut DriveCell)) {
    // If the drive is gone, the result is not needed.
    let Some(shared) = cell.upgrade() else { return };
    shared.take_turn(|cell| {
        let _timed = Counter::DriveLock.time();
        news(cell);
        cell.pump();
    });
}

/// Writes batches of the log for as long as there are any, on the log's thread.
async fn write_log(shared: &Arc<SharedDrive>) {
    loop {
        // Yield, so that other threads can add the records of their requests to this batch. That
        // saves half of the flushes on a busy machine, and costs very little on an idle one.
        holdfast_blocking::yield_now().await;
        let mut next = None;
        shared.take_turn(|cell| next = cell.next_batch());
        let Some(job) = next else { return };
        let write = || catch_unwind(AssertUnwindSafe(|| job.run()));
        let mut outcome = shared.meter.measure_awaited(AwaitedIo::Log, write).await.ok();
        let _freed_unlocked = outcome.as_mut().map(|it| std::mem::take(&mut it.shards));
        shared.take_turn(|cell| cell.batch_written(outcome));
    }
}

impl DriveCell {
    const fn new(parts: DriveParts, me: Weak<SharedDrive>) -> Self {
        let id = parts.id;
        Self { id, parts: Some(parts), me, is_writing: false, wakes_log: false, releasing: None }
    }

    /// Calls into the drive; `None` if there is no drive. After a panic the drive is dropped,
    /// because its state in memory may be inconsistent and only its files can be trusted.
    fn with_drive<T>(&mut self, what: &str, call: impl FnOnce(&mut Drive) -> T) -> Option<T> {
        let parts = self.parts.as_mut()?;
        let drive = parts.drive.as_mut()?;
        let Ok(value) = catch_unwind(AssertUnwindSafe(|| call(drive))) else {
            self.die(&format!("it panicked in {what}"));
            return None;
        };
        Some(value)
    }

    fn die(&mut self, cause: &str) {
        let Some(parts) = self.parts.as_mut() else { return };
        if let Some(drive) = parts.drive.take() {
            tracing::error!(drive = %self.id, cause, "reopening the drive from disk");
            // This drops the replies that wait for the log, which sends errors to their callers.
            let fall = async move { drop(catch_unwind(AssertUnwindSafe(move || drop(drive)))) };
            // If no thread can be started, the future and the drive are dropped right here.
            parts.drop_thread = Thread::spawn("hf-fall", fall).ok();
            (parts.report)(DriveEvent::Died { cause: cause.to_owned() });
        }
    }

    fn is_gone(&self) -> bool {
        self.releasing.is_some() || self.parts.as_ref().is_none_or(|parts| parts.drive.is_none())
    }

    /// Processes requests in order, and then starts the work that all of them have made ready.
    fn handle(&mut self, requests: &mut Prepared, deadline: u64) {
        let _timed = Counter::DriveLock.time();
        Counter::DriveRequests.count(requests.len());
        for (request, done) in requests {
            let done = done.take().expect("a request is handled once");
            let (span, done) = traced(&request.request, done);
            let _within = span.enter();
            if self.is_gone() {
                done(Err(gone(self.id)));
            } else {
                self.with_drive("a request", |drive| drive.handle_by(request, deadline, done));
            }
        }
        if self.releasing.is_none() {
            self.start_log_if_due();
            if self.is_writing {
                // The log's thread takes a turn soon, and starts the rest of the work then.
                return self.send_loads();
            }
        }
        self.pump();
    }

    fn open_shard(&mut self, read: &ShardRead, done: ShardDone) {
        let _timed = Counter::DriveLock.time();
        if self.is_gone() {
            return done(Err(gone(self.id)));
        }
        self.with_drive("opening a shard", |drive| drive.open_shard(read, done));
        self.pump();
    }

    /// Starts the work that the drive has ready: urgent jobs, lookups, and the next
    /// batch. If the drive is being released, this starts no work. Instead it passes the parts to
    /// the `releasing` callback, unless the log's thread is still writing.
    fn pump(&mut self) {
        if self.releasing.is_some() {
            return self.hand_out_if_idle();
        }
        if let Some(Some(job)) = self.with_drive("its log", Drive::urgent_job_for_log) {
            self.send_job(job);
        }
        self.send_loads();
        self.start_log_if_due();
    }

    fn hand_out_if_idle(&mut self) {
        if self.is_writing {
            return;
        }
        if let Some(done) = self.releasing.take() {
            assert!(self.parts.is_some(), "the parts of a drive are handed out once");
            done(self.parts.take());
        }
    }

    fn start_log_if_due(&mut self) {
        if !self.is_writing
            && self.with_drive("its log", |drive| drive.is_batch_due()) == Some(true)
        {
            self.is_writing = true;
            self.wakes_log = true;
        }
    }

    /// The next batch for the log's thread. With `None`, that thread stops until it is woken again.
    fn next_batch(&mut self) -> Option<BatchJob> {
        let _timed = Counter::DriveLock.time();
        let job = if self.releasing.is_some() {
            None
        } else {
            self.with_drive("making a batch", Drive::take_batch).flatten()
        };
        self.is_writing = job.is_some();
        // If there is a batch, `batch_written` starts the drive's other work afterwards.
        if !self.is_writing {
            self.pump();
        }
        job
    }

    fn send_loads(&mut self) {
        let take = |drive: &mut Drive| drive.has_load_jobs().then(|| drive.take_load_jobs());
        let Some(Some(loads)) = self.with_drive("look-ups", take) else { return };
        let Some(parts) = &self.parts else { return };
        let mut refused = Vec::new();
        for load in loads {
            let (number, me, report) = (load.number(), self.me.clone(), parts.report.clone());
            let meter = Arc::clone(&parts.meter);
            let run = || catch_unwind(AssertUnwindSafe(|| load.run()));
            let work = async move {
                match meter.measure_awaited(AwaitedIo::Read, run).await {
                    Ok(outcome) => deliver_result(&me, |cell| {
                        cell.with_drive("a look-up", |drive| drive.on_loaded(outcome));
                    }),
                    Err(_) => report(DriveEvent::Died { cause: "a look-up panicked".to_owned() }),
                }
            };
            if parts.reads.submit(Priority::Foreground, work).is_err() {
                refused.push(number);
            }
        }
        for number in refused {
            self.with_drive("a refused look-up", |drive| drive.load_refused(number));
        }
    }

    fn batch_written(&mut self, outcome: Option<BatchOutcome>) {
        let _timed = Counter::DriveLock.time();
        match outcome {
            Some(outcome) => {
                self.with_drive("a written batch", |drive| drive.batch_done(outcome));
            }
            None => self.die("its log thread panicked"),
        }
        self.pump();
    }

    fn tick(&mut self) {
        if self.releasing.is_some() {
            return;
        }
        if let Some(jobs) = self.with_drive("its tick", Drive::tick) {
            for job in jobs {
                self.send_job(job);
            }
        }
        self.pump();
    }

    fn send_job(&self, job: BackgroundJob) {
        let Some(parts) = &self.parts else { return };
        let (me, report, name) = (self.me.clone(), parts.report.clone(), job.name);
        let priority = job.priority;
        let delay = parts.meter.delay().clone();
        let run = || catch_unwind(AssertUnwindSafe(|| job.run()));
        let work = async move {
            match delay.around(run).await {
                Ok(outcome) => deliver_result(&me, |cell| {
                    cell.with_drive("a finished job", |drive| drive.job_done(outcome));
                }),
                Err(_) => report(DriveEvent::Died { cause: format!("{name} panicked") }),
            }
        };
        if parts.io.submit_own(priority, work).is_err() {
            tracing::warn!(drive = %self.id, job = name, "a job was refused");
        }
    }
}
