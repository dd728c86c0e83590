//! Counters for benchmarks: the CPU time of sections that only one thread can run at a time, and
//! the number of some events. They are off unless the testbed turns them on, and then cost a load
//! and a branch.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

/// The names of the counters, in the order of [`Counter`].
const NAMES: [&str; 5] = [
    "drive_lock_nanos",
    "serving_exchange_nanos",
    "calling_exchange_nanos",
    "drive_requests",
    "peer_calls",
];

static IS_ON: AtomicBool = AtomicBool::new(false);
static THREAD_CPU_NANOS: OnceLock<fn() -> u64> = OnceLock::new();
static TOTALS: [AtomicU64; NAMES.len()] = [const { AtomicU64::new(0) }; NAMES.len()];

/// A total of the whole process.
#[derive(Clone, Copy, Debug)]
pub enum Counter {
    /// CPU time under the lock of a drive.
    DriveLock,
    /// CPU time of the tasks that serve the calls of peers, including drives that they run.
    ServingExchange,
    /// CPU time of the tasks that read the replies of peers.
    CallingExchange,
    /// Requests that drives have decided.
    DriveRequests,
    /// Calls received from peers.
    PeerCalls,
}

impl Counter {
    /// Turns counting on. `thread_cpu_nanos` reads the CPU clock of the calling thread.
    pub fn start_all(thread_cpu_nanos: fn() -> u64) {
        THREAD_CPU_NANOS.get_or_init(|| thread_cpu_nanos);
        TOTALS.iter().for_each(|total| total.store(0, Relaxed));
        IS_ON.store(true, Relaxed);
    }

    /// Turns counting off, and returns the totals by name.
    #[must_use]
    pub fn stop_all() -> Vec<(&'static str, u64)> {
        IS_ON.store(false, Relaxed);
        NAMES.into_iter().zip(TOTALS.iter().map(|total| total.load(Relaxed))).collect()
    }

    /// Counts `amount` events.
    #[inline]
    pub fn count(self, amount: usize) {
        if IS_ON.load(Relaxed) {
            TOTALS[self as usize].fetch_add(amount as u64, Relaxed);
        }
    }

    /// Counts this thread's CPU time until the result is dropped.
    #[inline]
    #[must_use]
    pub fn time(self) -> impl Sized {
        let clock = if IS_ON.load(Relaxed) { THREAD_CPU_NANOS.get().copied() } else { None };
        clock.map(|clock| Stopwatch { counter: self, clock, begun_nanos: clock() })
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

impl Drop for Stopwatch {
    fn drop(&mut self) {
        let nanos = (self.clock)().saturating_sub(self.begun_nanos);
        TOTALS[self.counter as usize].fetch_add(nanos, Relaxed);
    }
}
