//! Counters for benchmarks: the CPU time of code sections that only one thread can run at a time,
//! and the number of some events. Only the testbed turns them on. While they are off, each use
//! costs a load and a branch.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

/// The names of the counters, in the order of [`Counter`].
const NAMES: [&str; 11] = [
    "drive_lock_nanos",
    "serving_exchange_nanos",
    "calling_exchange_nanos",
    "drive_requests",
    "peer_calls",
    "allocations",
    "device_call_micros",
    "slowed_micros",
    "entries_read",
    "bytes_read",
    "bytes_written",
];

/// How long each pass through a section sleeps after [`Counter::slow_down`]. This outweighs the
/// section's own work.
const SLOWED_BY: Duration = Duration::from_millis(1);

/// A flag in a cache line of its own, because every allocation on every core reads it.
#[repr(align(128))]
struct Flag(AtomicBool);

static IS_ON: Flag = Flag(AtomicBool::new(false));
static IS_SLOWED: [AtomicBool; NAMES.len()] = [const { AtomicBool::new(false) }; NAMES.len()];
static THREAD_CPU_NANOS: OnceLock<fn() -> u64> = OnceLock::new();
static TOTALS: [AtomicU64; NAMES.len()] = [const { AtomicU64::new(0) }; NAMES.len()];

/// A total of the whole process.
#[derive(Clone, Copy, Debug)]
pub enum Counter {
    /// CPU time under the lock of a drive.
    DriveLock,
    /// CPU time of the tasks that serve the calls of peers, including the drive requests that those
    /// tasks process themselves.
    ServingExchange,
    /// CPU time of the tasks that read the replies of peers.
    CallingExchange,
    /// Requests that drives have processed.
    DriveRequests,
    /// Calls received from peers.
    PeerCalls,
    /// Blocks of memory that were allocated or resized.
    Allocations,
    /// The durations of all I/O calls to devices, in microseconds.
    DeviceCalls,
    /// The time that slowed sections were told to sleep, in microseconds.
    Slowed,
    /// Entries that drives have looked up or passed in their memtables, sorted runs and indexes.
    EntriesRead,
    /// Bytes that drives have read from their files.
    BytesRead,
    /// Bytes that drives have written to their files.
    BytesWritten,
}

impl Counter {
    /// Turns counting on. `thread_cpu_nanos` reads the CPU clock of the calling thread.
    pub fn start_all(thread_cpu_nanos: fn() -> u64) {
        THREAD_CPU_NANOS.get_or_init(|| thread_cpu_nanos);
        TOTALS.iter().for_each(|total| total.store(0, Relaxed));
        IS_ON.0.store(true, Relaxed);
    }

    /// Turns counting off, and returns the totals by name.
    #[must_use]
    pub fn stop_all() -> Vec<(&'static str, u64)> {
        IS_ON.0.store(false, Relaxed);
        Self::totals()
    }

    /// The totals so far, by name.
    #[must_use]
    pub fn totals() -> Vec<(&'static str, u64)> {
        NAMES.into_iter().zip(TOTALS.iter().map(|total| total.load(Relaxed))).collect()
    }

    /// Makes each pass through this counter's section sleep, while counting is on.
    pub fn slow_down(self, on: bool) {
        IS_SLOWED[self as usize].store(on, Relaxed);
    }

    /// Counts `amount` events.
    #[inline]
    pub fn count(self, amount: usize) {
        if IS_ON.0.load(Relaxed) {
            TOTALS[self as usize].fetch_add(amount as u64, Relaxed);
        }
    }

    /// Counts this thread's CPU time until the result is dropped.
    #[inline]
    #[must_use]
    pub fn time(self) -> impl Sized {
        if IS_ON.0.load(Relaxed) { Stopwatch::start(self) } else { None }
    }

    /// Counts the CPU time of `future`.
    pub async fn time_future<F: Future>(self, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|context| {
            let _timed = self.time();
            future.as_mut().poll(context)
        })
        .await
    }
}

struct Stopwatch {
    counter: Counter,
    clock: fn() -> u64,
    begun_nanos: u64,
}

impl Stopwatch {
    #[cold]
    fn start(counter: Counter) -> Option<Self> {
        if IS_SLOWED[counter as usize].load(Relaxed) {
            std::thread::sleep(SLOWED_BY);
            Counter::Slowed.count(SLOWED_BY.as_micros() as usize);
        }
        let clock = *THREAD_CPU_NANOS.get()?;
        Some(Self { counter, clock, begun_nanos: clock() })
    }
}

impl Drop for Stopwatch {
    fn drop(&mut self) {
        let nanos = (self.clock)().saturating_sub(self.begun_nanos);
        TOTALS[self.counter as usize].fetch_add(nanos, Relaxed);
    }
}
