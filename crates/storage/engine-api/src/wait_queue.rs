//! [`WaitQueue`]: a semaphore with a first-in, first-out queue of limited length and a timeout.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A limited number of permits, and the queue of callers that wait for them.
pub struct WaitQueue {
    places: Arc<Semaphore>,
    places_max: usize,
    waiting: AtomicUsize,
    waiting_max: usize,
    timeout: Duration,
}

/// Why a caller was not admitted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AdmissionRefusal {
    /// The queue is full.
    Full,
    /// The wait timed out.
    Late,
}

impl WaitQueue {
    /// A queue for `places` permits, in which up to `waiting_max` callers wait for up to `timeout`.
    #[must_use]
    pub fn new(places: usize, waiting_max: usize, timeout: Duration) -> Self {
        // A semaphore grants at most `u32::MAX` permits in one call.
        let places_max = places.min(Semaphore::MAX_PERMITS).min(u32::MAX as usize);
        let places = Arc::new(Semaphore::new(places_max));
        Self { places, places_max, waiting: AtomicUsize::new(0), waiting_max, timeout }
    }

    /// Waits for `count` permits, or for all of them if there are fewer.
    ///
    /// # Errors
    /// When the queue is full, or the wait times out.
    pub async fn enter(&self, count: usize) -> Result<OwnedSemaphorePermit, AdmissionRefusal> {
        let count = self.at_most_all(count);
        if let Ok(places) = self.places.clone().try_acquire_many_owned(count) {
            return Ok(places);
        }
        let waiting = CountGuard::of(&self.waiting);
        if waiting.ahead >= self.waiting_max {
            return Err(AdmissionRefusal::Full);
        }
        let turn = self.places.clone().acquire_many_owned(count);
        let turn =
            tokio::time::timeout(self.timeout, turn).await.map_err(|_| AdmissionRefusal::Late)?;
        Ok(turn.expect("the semaphore is never closed"))
    }

    /// As [`Self::enter`], but returns `None` instead of waiting.
    #[must_use]
    pub fn try_enter(&self, count: usize) -> Option<OwnedSemaphorePermit> {
        self.places.clone().try_acquire_many_owned(self.at_most_all(count)).ok()
    }

    /// The number of permits in use.
    #[must_use]
    pub fn taken(&self) -> usize {
        self.places_max - self.places.available_permits()
    }

    fn at_most_all(&self, count: usize) -> u32 {
        // If there are no permits at all, still request one, so that no caller is admitted.
        count.min(self.places_max.max(1)) as u32
    }
}

/// Adds one to a counter until it is dropped.
pub struct CountGuard<'a> {
    count: &'a AtomicUsize,
    /// The counter's value before this guard was added.
    ahead: usize,
}

impl<'a> CountGuard<'a> {
    /// Increments `count`.
    pub fn of(count: &'a AtomicUsize) -> Self {
        let ahead = count.fetch_add(1, Ordering::Relaxed);
        Self { count, ahead }
    }
}

impl Drop for CountGuard<'_> {
    fn drop(&mut self) {
        let before = self.count.fetch_sub(1, Ordering::Relaxed);
        debug_assert!(before > 0, "each waiter leaves the queue only once");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(50);

    /// A caller waits for a permit, and is refused only after the timeout or if the queue is full.
    #[tokio::test(start_paused = true)]
    async fn who_comes_late_waits_for_his_turn() {
        let line = WaitQueue::new(1, 2, TIMEOUT);
        let first = line.enter(1).await.unwrap();
        let began = tokio::time::Instant::now();
        let leaves = async {
            tokio::time::sleep(TIMEOUT - Duration::from_secs(1)).await;
            drop(first);
        };
        let second = async { line.enter(1).await.map(|place| (place, began.elapsed())) };
        let third = async { line.enter(1).await.map(drop) };
        let fourth = async { (line.enter(1).await.map(drop), began.elapsed()) };
        let (second, third, fourth, ()) = tokio::join!(second, third, fourth, leaves);
        assert_eq!(second.unwrap().1.as_secs(), 49);
        assert_eq!(
            (third, fourth),
            (Err(AdmissionRefusal::Late), (Err(AdmissionRefusal::Full), Duration::ZERO))
        );
        assert_eq!(line.waiting.load(Ordering::Relaxed), 0);
    }

    /// A request for more permits than exist gets all of them. Without any permits, every request
    /// times out.
    #[tokio::test(start_paused = true)]
    async fn nobody_asks_for_more_than_there_is() {
        let line = WaitQueue::new(10, 1, TIMEOUT);
        let all = line.enter(1_000).await.unwrap();
        assert_eq!((line.taken(), line.try_enter(1).is_none()), (10, true));
        drop(all);
        assert!(line.try_enter(10).is_some());
        assert_eq!(
            WaitQueue::new(0, 1, TIMEOUT).enter(1).await.map(drop),
            Err(AdmissionRefusal::Late)
        );
    }
}
