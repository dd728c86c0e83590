//! Limits the speed of a node's repairs.
//!
//! A *restore* reconstructs the missing shards of one body. Repairs run as fast as the drives and
//! the network allow while there are no clients. With clients, fewer registers and bodies are
//! repaired at once, and a slow restore is followed by a rest. An operator can also pause repairs
//! or limit their rate.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use holdfast_types::seam::Clock;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::{body::admission::Admission, set::sets::Sets};

/// Client load does not lower the number of registers that are repaired at once below this, unless
/// `at_once_max` is itself lower. This minimum is enough to keep a dozen drives busy, and low
/// enough that clients hardly notice.
const AT_ONCE_MIN: usize = 16;

/// This many client requests in flight halve the number of registers that are repaired at once.
const REQUESTS_HALVING: usize = 8;

/// How often a waiting repair checks whether it may start.
const TURN_POLL: Duration = Duration::from_millis(5);

/// How often a paused repair checks whether it may continue.
const PAUSE_POLL: Duration = Duration::from_millis(200);

/// Repairs that have fallen behind their rate limit may catch up by this much time. Otherwise small
/// repairs could not reach the rate, because a timer's delay can exceed the wait between them.
const CATCH_UP_MICROS: u64 = 100_000;

/// While there are clients, the number of large bodies that are restored at once is divided by
/// this, which leaves one body for every two cores. Each restore causes a burst of traffic that
/// delays requests.
const CLIENTS_FACTOR: usize = 16;

/// Without congestion, a restore takes at most this long, plus the time for its bytes.
const RESTORE_LATENCY: Duration = Duration::from_millis(30);

/// Without congestion, a restore reads at least 100 MB/s.
const RESTORE_BYTES_PER_MICRO: u64 = 100;

/// The longest rest after a restore. The restored shards wait on their drives during the rest.
const REST_MAX: Duration = Duration::from_secs(1);

/// The size from which a body counts as large. A smaller body takes a proportionally smaller share
/// of the capacity for restores.
const LARGE_BODY_KIB: usize = 1 << 10;

/// The largest stripe with the default parity. A restore keeps two stripes in memory.
const STRIPE_KIB_MAX: usize = 12 << 10;

/// Clients count as active for this long after they were last seen.
const CLIENTS_MICROS: u64 = 5_000_000;

/// The limits that all repair work of a node shares.
pub(crate) struct Throttle {
    admission: Arc<Admission>,
    clock: Arc<dyn Clock>,
    /// The number of registers that are repaired at once while there are no client requests.
    at_once_max: usize,
    bounds: Mutex<RepairLimits>,
    /// The number of [`RepairPermit`]s that are held.
    in_flight: Arc<AtomicUsize>,
    /// The memory for restores, in KiB. Bodies wait here without a time limit.
    bodies: Semaphore,
    bodies_kib: usize,
    /// The monotonic time until which this node counts as serving clients.
    local_clients_until: AtomicU64,
    /// As `local_clients_until`, for the clients of other nodes.
    remote_clients_until: AtomicU64,
}

/// An operator's pause and rate limit, and the suspension by `adminctl drive accept`.
#[derive(Clone, Copy, Default, Debug)]
struct RepairLimits {
    paused: bool,
    /// Whether `adminctl drive accept` is in progress.
    is_suspended: bool,
    /// The number of times that `adminctl drive accept` has ended since the process started.
    resumptions: u32,
    /// 0 means unlimited.
    bytes_per_second: u64,
    /// The monotonic time at which the rate limit allows the next bytes.
    until_micros: u64,
}

impl RepairLimits {
    /// Counts `bytes` against the rate limit, or returns how long to wait before calling again.
    fn take(&mut self, now: u64, bytes: u64) -> Option<Duration> {
        match (self.paused, self.bytes_per_second) {
            (true, _) => Some(PAUSE_POLL),
            (false, 0) => None,
            // Wait in short steps, because an operator may lift the limit meanwhile.
            (false, _) if self.until_micros > now => {
                Some(Duration::from_micros(self.until_micros - now).min(PAUSE_POLL))
            }
            (false, rate) => {
                let from = self.until_micros.max(now.saturating_sub(CATCH_UP_MICROS));
                self.until_micros = from.saturating_add(bytes.saturating_mul(1_000_000) / rate);
                None
            }
        }
    }
}

/// A permit to repair one register, which is returned on drop.
pub(crate) struct RepairPermit(Arc<AtomicUsize>);

impl Drop for RepairPermit {
    fn drop(&mut self) {
        let before = self.0.fetch_sub(1, Ordering::Relaxed);
        debug_assert!(before > 0, "a repair permit is released only once");
    }
}

/// The number of registers to repair at once, at most `most`, while this many client `requests` are
/// in flight.
const fn width(most: usize, requests: usize) -> usize {
    let beside = most * REQUESTS_HALVING / (REQUESTS_HALVING + requests);
    if beside > AT_ONCE_MIN || most < AT_ONCE_MIN { beside } else { AT_ONCE_MIN }
}

/// The amount of `capacity` that restoring a body of `size` bytes reserves. It is chosen so that
/// `at_once` large bodies can be restored concurrently, if memory allows.
fn body_cost(capacity: usize, at_once: usize, size: u64) -> usize {
    let kib = size.div_ceil(1024).min(STRIPE_KIB_MAX as u64) as usize;
    let share = capacity / at_once * kib.min(LARGE_BODY_KIB) / LARGE_BODY_KIB;
    // A body of many stripes always leaves capacity for any other body, so that it cannot block all
    // restores.
    let fifths = if kib == STRIPE_KIB_MAX { 2 } else { 3 };
    share.max(2 * kib).min(capacity / 5 * fifths).max(1)
}

/// The rest after a restore: twice the time that congestion has added to the restore. On congested
/// links, repairs therefore run for about a third of the time.
fn rest_after(size: u64, took: Duration) -> Duration {
    let expected = RESTORE_LATENCY + Duration::from_micros(size / RESTORE_BYTES_PER_MICRO);
    (2 * took.saturating_sub(expected)).min(REST_MAX)
}

impl Throttle {
    pub(crate) fn new(sets: &Sets, admission: Arc<Admission>) -> Self {
        // Repairs get three quarters of the memory for restores. The rest is reserved for requests
        // that finish another node's write.
        let bodies_kib = (sets.seams.knobs.restored_bytes_max / 4 * 3 / 1024).clamp(1, 1 << 28);
        Self {
            admission,
            clock: sets.seams.clock.clone(),
            at_once_max: sets.seams.knobs.rebuilt_at_once,
            bounds: Mutex::default(),
            in_flight: Arc::default(),
            bodies: Semaphore::new(bodies_kib),
            bodies_kib,
            local_clients_until: AtomicU64::new(0),
            remote_clients_until: AtomicU64::new(0),
        }
    }

    /// The number of registers that may be repaired at once under the current client load.
    pub(super) fn width(&self) -> usize {
        width(self.at_once_max, self.admission.client_load()).max(1)
    }

    /// Pauses or resumes repairs.
    pub(super) fn pause(&self, paused: bool) {
        self.bounds.lock().paused = paused;
    }

    /// Limits the bytes restored per second. 0 removes the limit.
    pub(super) fn limit(&self, bytes_per_second: u64) {
        let mut bounds = self.bounds.lock();
        (bounds.bytes_per_second, bounds.until_micros) = (bytes_per_second, 0);
    }

    /// Whether repairs are paused, and their limit in bytes per second.
    pub(super) fn pause_and_limit(&self) -> (bool, u64) {
        let bounds = *self.bounds.lock();
        (bounds.paused, bounds.bytes_per_second)
    }

    pub(super) fn suspend(&self, is_suspended: bool) {
        let mut bounds = self.bounds.lock();
        bounds.resumptions += u32::from(bounds.is_suspended && !is_suspended);
        bounds.is_suspended = is_suspended;
    }

    pub(super) fn resumptions(&self) -> u32 {
        self.bounds.lock().resumptions
    }

    /// Whether `adminctl drive accept` is in progress. Differences between drives must then not be
    /// repaired, because the command has yet to report them.
    pub(super) fn is_suspended(&self) -> bool {
        self.bounds.lock().is_suspended
    }

    /// Waits until fewer than [`Self::width`] permits are held, and takes one.
    pub(crate) async fn turn(&self) -> RepairPermit {
        loop {
            let width = self.width();
            let free = |now: usize| (now < width).then_some(now + 1);
            let taken = self.in_flight.fetch_update(Ordering::Relaxed, Ordering::Relaxed, free);
            if taken.is_ok() {
                return RepairPermit(self.in_flight.clone());
            }
            tokio::time::sleep(TURN_POLL).await;
        }
    }

    /// Waits until there is capacity to restore a body of `size` bytes.
    pub(super) async fn admit_body(&self, size: u64) -> SemaphorePermit<'_> {
        let at_once =
            if self.has_clients() { self.at_once_max / CLIENTS_FACTOR } else { self.at_once_max };
        let cost = body_cost(self.bodies_kib, at_once.max(1), size);
        self.bodies.acquire_many(cost as u32).await.expect("the semaphore is never closed")
    }

    /// Rests after a slow restore, to leave congested links and drives to clients. The restore of
    /// `size` bytes lasted for `took`. The caller keeps its permit meanwhile.
    pub(super) async fn yield_to_clients(&self, size: u64, took: Duration) {
        let rest = rest_after(size, took);
        if !rest.is_zero() && self.has_clients() {
            tokio::time::sleep(rest).await;
        }
    }

    fn has_clients(&self) -> bool {
        self.has_local_clients()
            || self.clock.monotonic_micros() < self.remote_clients_until.load(Ordering::Relaxed)
    }

    /// Whether this node has served clients in the last seconds.
    pub(super) fn has_local_clients(&self) -> bool {
        self.note_local_clients();
        self.clock.monotonic_micros() < self.local_clients_until.load(Ordering::Relaxed)
    }

    /// Counts this node as serving clients for the next [`CLIENTS_MICROS`], if any request was
    /// served since the last call. Call it regularly, because old requests would otherwise seem
    /// recent.
    pub(super) fn note_local_clients(&self) {
        if self.admission.take_has_served() {
            let until = self.clock.monotonic_micros() + CLIENTS_MICROS;
            self.local_clients_until.store(until, Ordering::Relaxed);
        }
    }

    /// Records that another node is serving clients, whose requests also use this node's link and
    /// drives.
    pub(super) fn note_remote_clients(&self) {
        let until = self.clock.monotonic_micros() + CLIENTS_MICROS;
        self.remote_clients_until.store(until, Ordering::Relaxed);
    }

    /// Waits while repairs are paused, by an operator or because they are ahead of their rate.
    pub(super) async fn wait_while_paused(&self) {
        self.wait_for(0).await;
    }

    /// As [`Self::wait_while_paused`], and then counts `bytes` against the rate.
    pub(super) async fn wait_for(&self, bytes: u64) {
        loop {
            let now = self.clock.monotonic_micros();
            let Some(wait) = self.bounds.lock().take(now, bytes) else { return };
            tokio::time::sleep(wait).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Repairs use idle capacity, yield to client requests, and never stop, on both large and small
    /// nodes.
    #[test]
    fn clients_come_first() {
        let widths = [0, 8, 24, 120, 5_000].map(|requests| width(256, requests));
        assert_eq!(widths, [256, 128, 64, 16, 16]);
        assert_eq!([0, 8, 5_000].map(|requests| width(16, requests)), [16; 3]);
    }

    #[test]
    fn bodies_in_flight_are_limited_by_their_number_and_their_memory() {
        const CAPACITY: usize = 96 << 10;
        let fitting = |at_once, size| CAPACITY / body_cost(CAPACITY, at_once, size);
        assert_eq!([16, 2, 1].map(|at_once| fitting(at_once, 1 << 20)), [16, 2, 1]);
        assert_eq!([fitting(1, 64 << 10), fitting(16, 5 << 30)], [16, 4]);
        assert!(body_cost(CAPACITY, 1, 5 << 30) + body_cost(CAPACITY, 1, 1 << 20) <= CAPACITY);
    }

    #[test]
    fn only_a_congested_restore_is_followed_by_a_rest() {
        let rest = |millis| rest_after(1_000_000, Duration::from_millis(millis)).as_millis();
        assert_eq!([5, 40, 200, 60_000].map(rest), [0, 0, 320, 1_000]);
    }

    /// Repairs reach their rate limit without exceeding it, for both small and large registers. The
    /// test simulates one minute with a timer that has millisecond resolution, as tokio's does.
    #[test]
    fn a_bound_is_kept_and_reached() {
        const RATE: u64 = 100_000_000;
        for bytes in [1_000, 300_000, 40_000_000] {
            let mut bounds = RepairLimits { bytes_per_second: RATE, ..RepairLimits::default() };
            let (mut now, mut brought) = (0, 0);
            while now < 60_000_000 {
                match bounds.take(now, bytes) {
                    None => brought += bytes,
                    Some(wait) => now += (wait.as_micros() as u64).next_multiple_of(1_000),
                }
            }
            assert!((59 * RATE..=61 * RATE).contains(&brought), "{brought} by {bytes}");
        }
    }

    /// A pause takes effect at once. So does lifting the rate limit, even after a register that has
    /// used up hours of the rate.
    #[test]
    fn orders_hold_at_once() {
        let mut bounds = RepairLimits { paused: true, ..RepairLimits::default() };
        assert_eq!(bounds.take(0, 1), Some(PAUSE_POLL));
        bounds = RepairLimits { bytes_per_second: 1_000, ..RepairLimits::default() };
        assert_eq!([bounds.take(0, 1 << 30), bounds.take(1, 1)], [None, Some(PAUSE_POLL)]);
        bounds.bytes_per_second = 0;
        assert_eq!(bounds.take(2, 1), None);
    }
}
