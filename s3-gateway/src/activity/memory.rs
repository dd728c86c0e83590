//! Keeps the slow and failed requests of the last minutes, so that an operator can look one up by
//! its ID.
//!
//! For each minute it keeps the slowest requests, not counting time spent waiting for the client,
//! and the latest failures. A quiet node therefore keeps every S3 request, and a busy node keeps
//! the outliers. Admin requests are not kept.

use std::{
    cmp::{Ordering, Reverse},
    collections::{BinaryHeap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use holdfast_types::view::RequestView;
use parking_lot::Mutex;

/// The number of minutes that are kept. Minutes without any request do not count.
const MINUTES: usize = 15;

/// The number of slowest requests that are kept for each minute.
const SLOWEST_MAX: usize = 128;

/// The limit for each of a minute's two lists of errors: failed requests (5xx, or the client left)
/// and refused requests (4xx). The whole history takes 4 MB with typical keys, and 25 MB with the
/// longest keys.
const FAILED_MAX: usize = 64;

/// A request, ordered by its time in microseconds.
struct Slow(u64, Arc<RequestView>);

impl PartialEq for Slow {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl Eq for Slow {}

impl PartialOrd for Slow {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Slow {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}

/// The kept requests that ended in the same minute.
#[derive(Default)]
struct Minute {
    number: u64,
    slowest: BinaryHeap<Reverse<Slow>>,
    failed: VecDeque<Arc<RequestView>>,
    refused: VecDeque<Arc<RequestView>>,
}

/// A node's history of slow and failed requests.
#[derive(Default)]
pub struct RequestHistory {
    /// The newest first.
    minutes: Mutex<VecDeque<Minute>>,
    /// The number of the current minute.
    now: AtomicU64,
    /// The duration in microseconds that a request must reach to be among the slowest of the
    /// current minute.
    floor: AtomicU64,
}

impl RequestHistory {
    /// Keeps a request that ended at `now` on the monotonic clock, if it failed or is among the
    /// slowest. `own_micros` is its time without the waits for its client.
    pub(crate) fn note(
        &self,
        now: u64,
        status: u16,
        own_micros: u64,
        view: impl FnOnce() -> Arc<RequestView>,
    ) {
        let minute = now / 60_000_000;
        let is_new = self.now.load(Relaxed) != minute;
        if !is_new && status < 400 && own_micros < self.floor.load(Relaxed) {
            return;
        }
        let view = view();
        let mut minutes = self.minutes.lock();
        if minutes.front().is_none_or(|front| front.number < minute) {
            minutes.push_front(Minute { number: minute, ..Minute::default() });
            minutes.truncate(MINUTES);
            self.floor.store(0, Relaxed);
            self.now.store(minute, Relaxed);
        }
        let Some(front) = minutes.front_mut() else { return };
        let failures = match status {
            500.. | super::CLIENT_LEFT => Some(&mut front.failed),
            400.. => Some(&mut front.refused),
            _ => None,
        };
        if let Some(failures) = failures {
            failures.push_front(view);
            failures.truncate(FAILED_MAX);
            return;
        }
        front.slowest.push(Reverse(Slow(own_micros, view)));
        if front.slowest.len() > SLOWEST_MAX {
            front.slowest.pop();
            let floor = front.slowest.peek().map_or(0, |Reverse(Slow(micros, _))| *micros);
            self.floor.store(floor, Relaxed);
        }
    }

    /// All requests that are kept, ordered by their start, the newest first.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<RequestView>> {
        let minutes = self.minutes.lock();
        let of = |minute: &Minute| {
            let slowest = minute.slowest.iter().map(|Reverse(Slow(_, view))| view);
            let all = slowest.chain(&minute.failed).chain(&minute.refused);
            all.cloned().collect::<Vec<_>>()
        };
        let mut all: Vec<_> = minutes.iter().flat_map(of).collect();
        drop(minutes);
        all.sort_by_key(|view| Reverse(view.began_at));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000_000;

    fn note(memory: &RequestHistory, now: u64, status: u16, own: u64) {
        let view = RequestView { status, duration_micros: own, ..RequestView::default() };
        memory.note(now, status, own, || Arc::new(view));
    }

    /// A slow request is kept among many quick ones, the history stays within its limits, and
    /// requests expire after 15 minutes.
    #[test]
    fn what_stands_out_is_remembered() {
        let memory = RequestHistory::default();
        for n in 0..1_000 {
            note(&memory, MINUTE, 200, 100 + n % 7);
        }
        note(&memory, MINUTE, 200, 5_000_000);
        for n in 0..1_000 {
            note(&memory, MINUTE, 200, 200 + n);
            note(&memory, MINUTE, 503, n);
            note(&memory, MINUTE, 404, n);
        }
        let all = memory.all();
        assert_eq!(all.len(), SLOWEST_MAX + 2 * FAILED_MAX);
        let slow = |memory: &RequestHistory| {
            memory.all().iter().any(|view| view.duration_micros == 5_000_000)
        };
        assert!(slow(&memory));
        for minute in 2..=MINUTES as u64 {
            note(&memory, minute * MINUTE, 200, 1);
        }
        assert!(slow(&memory) && memory.all().len() == all.len() + MINUTES - 1);
        note(&memory, (MINUTES as u64 + 1) * MINUTE, 200, 1);
        assert!(!slow(&memory));
    }
}
