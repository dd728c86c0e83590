//! How fast the background goes: as fast as drives and network allow, behind clients, and within an operator's bound.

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

/// Registers worked on at once however many clients there are: enough to keep a dozen drives busy, few enough that
/// clients hardly notice.
const AT_ONCE_MIN: usize = 16;

/// So many requests under way halve what is worked on beside them.
const REQUESTS_HALVING: usize = 8;

/// How often a register that waits for others to be done looks whether they are.
const TURN_POLL: Duration = Duration::from_millis(5);

/// How often a paused rebuild looks whether it may go on.
const PAUSE_POLL: Duration = Duration::from_millis(200);

/// What a rebuild may make up for when it is behind its bound: timers fire late, by more than a small register takes.
const CATCH_UP_MICROS: u64 = 100_000;

/// While there are clients, this many times fewer large bodies are restored at once: one for two
/// cores. Each of them puts a burst on the links, behind which requests have to wait.
const CLIENTS_FACTOR: usize = 16;

/// Without congestion, a restore takes at most this long, plus the time for its bytes.
const RESTORE_LATENCY: Duration = Duration::from_millis(30);

/// Without congestion, a restore reads at least 100 MB/s.
const RESTORE_BYTES_PER_MICRO: u64 = 100;

/// The longest rest after a restore, whose shards wait on their drives meanwhile.
const REST_MAX: Duration = Duration::from_secs(1);

/// A body from this size on is large. A smaller one counts in proportion.
const LARGE_BODY_KIB: usize = 1 << 10;

/// The largest stripe, of which a restore keeps two in memory.
const STRIPE_KIB_MAX: usize = 12 << 10;

/// Clients count as active for this long after they were last seen.
const CLIENTS_MICROS: u64 = 5_000_000;

/// What the healer and all rebuilds of a node share.
pub(crate) struct Throttle {
    admission: Arc<Admission>,
    clock: Arc<dyn Clock>,
    /// Registers worked on at once while clients ask for nothing.
    at_once_max: usize,
    bounds: Mutex<Bounds>,
    /// Registers that are worked on now.
    under_way: Arc<AtomicUsize>,
    /// The memory for restores, in KiB. Bodies wait here without a time limit.
    bodies: Semaphore,
    bodies_kib: usize,
    /// On the monotonic clock: until then this node counts as serving clients.
    local_clients_until: AtomicU64,
    /// The same for other nodes.
    remote_clients_until: AtomicU64,
}

/// What an operator said.
#[derive(Clone, Copy, Default, Debug)]
struct Bounds {
    paused: bool,
    /// Bytes a second; 0: as fast as it goes.
    bytes_per_second: u64,
    /// On the monotonic clock: until then the bytes brought so far take.
    until_micros: u64,
}

impl Bounds {
    /// Counts so many bytes as brought, or says how long they have to wait.
    fn take(&mut self, now: u64, bytes: u64) -> Option<Duration> {
        match (self.paused, self.bytes_per_second) {
            (true, _) => Some(PAUSE_POLL),
            (false, 0) => None,
            // An operator may lift the bound meanwhile.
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

/// One register that is worked on, for as long as this lives.
pub(crate) struct RepairTurn(Arc<AtomicUsize>);

impl Drop for RepairTurn {
    fn drop(&mut self) {
        let before = self.0.fetch_sub(1, Ordering::Relaxed);
        debug_assert!(before > 0, "a turn is given back once");
    }
}

/// Registers to be worked on at once, of `most`, while clients have so many requests under way.
const fn width(most: usize, requests: usize) -> usize {
    let beside = most * REQUESTS_HALVING / (REQUESTS_HALVING + requests);
    if beside > AT_ONCE_MIN || most < AT_ONCE_MIN { beside } else { AT_ONCE_MIN }
}

/// The share of `capacity` that a body takes, so that `at_once` large ones fit if memory allows.
fn body_cost(capacity: usize, at_once: usize, size: u64) -> usize {
    let kib = size.div_ceil(1024).min(STRIPE_KIB_MAX as u64) as usize;
    let share = capacity / at_once * kib.min(LARGE_BODY_KIB) / LARGE_BODY_KIB;
    // A body of many stripes always leaves room for another one, so that it cannot hold up all.
    let fifths = if kib == STRIPE_KIB_MAX { 2 } else { 3 };
    share.max(2 * kib).min(capacity / 5 * fifths).max(1)
}

/// Twice the time that congestion has added to a restore, which leaves repairs a third of the time.
fn rest_after(size: u64, took: Duration) -> Duration {
    let expected = RESTORE_LATENCY + Duration::from_micros(size / RESTORE_BYTES_PER_MICRO);
    (2 * took.saturating_sub(expected)).min(REST_MAX)
}

impl Throttle {
    pub(crate) fn new(sets: &Sets, admission: Arc<Admission>) -> Self {
        // The rest is reserved for requests that finish another node's write.
        let bodies_kib = (sets.seams.knobs.restored_bytes_max / 4 * 3 / 1024).clamp(1, 1 << 28);
        Self {
            admission,
            clock: sets.seams.clock.clone(),
            at_once_max: sets.seams.knobs.rebuilt_at_once,
            bounds: Mutex::default(),
            under_way: Arc::default(),
            bodies: Semaphore::new(bodies_kib),
            bodies_kib,
            local_clients_until: AtomicU64::new(0),
            remote_clients_until: AtomicU64::new(0),
        }
    }

    /// Registers that rebuilds and the healer may work on at once now: clients come first.
    pub(super) fn width(&self) -> usize {
        width(self.at_once_max, self.admission.under_way()).max(1)
    }

    /// Holds rebuilding, or lets it go on.
    pub(super) fn pause(&self, paused: bool) {
        self.bounds.lock().paused = paused;
    }

    /// Bounds what rebuilding brings, in bytes a second; 0: no bound.
    pub(super) fn limit(&self, bytes_per_second: u64) {
        let mut bounds = self.bounds.lock();
        (bounds.bytes_per_second, bounds.until_micros) = (bytes_per_second, 0);
    }

    /// Whether rebuilding is held, and its bound in bytes a second.
    pub(super) fn bounds(&self) -> (bool, u64) {
        let bounds = *self.bounds.lock();
        (bounds.paused, bounds.bytes_per_second)
    }

    /// Waits until fewer registers are worked on than clients leave room for.
    pub(crate) async fn turn(&self) -> RepairTurn {
        loop {
            let width = self.width();
            let free = |now: usize| (now < width).then_some(now + 1);
            let taken = self.under_way.fetch_update(Ordering::Relaxed, Ordering::Relaxed, free);
            if taken.is_ok() {
                return RepairTurn(self.under_way.clone());
            }
            tokio::time::sleep(TURN_POLL).await;
        }
    }

    /// Waits until a body of `size` bytes may be restored beside the others.
    pub(super) async fn admit_body(&self, size: u64) -> SemaphorePermit<'_> {
        let at_once =
            if self.has_clients() { self.at_once_max / CLIENTS_FACTOR } else { self.at_once_max };
        let cost = body_cost(self.bodies_kib, at_once.max(1), size);
        self.bodies.acquire_many(cost as u32).await.expect("the semaphore is never closed")
    }

    /// Leaves congested links and drives to clients after a restore of `size` bytes that `took` so
    /// long. The caller keeps its permit meanwhile.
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

    /// Dates the requests since the last call. Without regular calls, old ones would seem recent.
    pub(super) fn note_local_clients(&self) {
        if self.admission.take_has_served() {
            let until = self.clock.monotonic_micros() + CLIENTS_MICROS;
            self.local_clients_until.store(until, Ordering::Relaxed);
        }
    }

    /// Another node is serving clients, whose requests also use this node's link and drives.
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

    /// Goal: a rebuild takes what nobody else wants, makes way for clients, and never stands still. Method: few and many of them,
    /// on large and small nodes.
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

    /// Goal: a rebuild brings what its bound allows, no more and hardly less, of small registers as of large ones. Method: a minute by
    /// a timer that counts in milliseconds, as tokio's does.
    #[test]
    fn a_bound_is_kept_and_reached() {
        const RATE: u64 = 100_000_000;
        for bytes in [1_000, 300_000, 40_000_000] {
            let mut bounds = Bounds { bytes_per_second: RATE, ..Bounds::default() };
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

    /// Goal: an operator's orders hold at once. Method: a pause, and a bound that is lifted behind a register of hours.
    #[test]
    fn orders_hold_at_once() {
        let mut bounds = Bounds { paused: true, ..Bounds::default() };
        assert_eq!(bounds.take(0, 1), Some(PAUSE_POLL));
        bounds = Bounds { bytes_per_second: 1_000, ..Bounds::default() };
        assert_eq!([bounds.take(0, 1 << 30), bounds.take(1, 1)], [None, Some(PAUSE_POLL)]);
        bounds.bytes_per_second = 0;
        assert_eq!(bounds.take(2, 1), None);
    }
}
