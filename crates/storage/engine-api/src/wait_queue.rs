//! A bound on what goes on at once, and the line of those who wait for their turn: first come, first served.
//!
//! ```text
//!          room                              its turn
//!  comes -------> goes on      comes ------> waits ------> goes on
//!                                | the line is full  | patience ends
//!                                '----> refused <----'
//! ```

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Places, and the line of those that wait for them.
pub struct WaitQueue {
    places: Arc<Semaphore>,
    places_max: usize,
    waiting: AtomicUsize,
    waiting_max: usize,
    timeout: Duration,
}

/// Why somebody came in vain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Crowded {
    /// As many wait as may.
    Full,
    /// Its turn did not come in time.
    Late,
}

impl WaitQueue {
    /// So many places; so many may wait for them, each for so long.
    #[must_use]
    pub fn new(places: usize, waiting_max: usize, timeout: Duration) -> Self {
        // A semaphore gives no more than a u32 of places at a time.
        let places_max = places.min(Semaphore::MAX_PERMITS).min(u32::MAX as usize);
        let places = Arc::new(Semaphore::new(places_max));
        Self { places, places_max, waiting: AtomicUsize::new(0), waiting_max, timeout }
    }

    /// Takes `count` places, or all there are when that is less, at once or when their turn comes.
    ///
    /// # Errors
    /// [`Crowded`].
    pub async fn enter(&self, count: usize) -> Result<OwnedSemaphorePermit, Crowded> {
        let count = self.at_most_all(count);
        if let Ok(places) = self.places.clone().try_acquire_many_owned(count) {
            return Ok(places);
        }
        let waiting = CountGuard::of(&self.waiting);
        if waiting.ahead >= self.waiting_max {
            return Err(Crowded::Full);
        }
        let turn = self.places.clone().acquire_many_owned(count);
        let turn = tokio::time::timeout(self.timeout, turn).await.map_err(|_| Crowded::Late)?;
        Ok(turn.expect("a line is never closed"))
    }

    /// Takes `count` places, or `None` when it would have to wait.
    #[must_use]
    pub fn try_enter(&self, count: usize) -> Option<OwnedSemaphorePermit> {
        self.places.clone().try_acquire_many_owned(self.at_most_all(count)).ok()
    }

    /// Places that are taken.
    #[must_use]
    pub fn taken(&self) -> usize {
        self.places_max - self.places.available_permits()
    }

    fn at_most_all(&self, count: usize) -> u32 {
        // With no place at all nobody enters.
        count.min(self.places_max.max(1)) as u32
    }
}

/// One of those that are counted, for as long as this lives.
pub struct CountGuard<'a> {
    count: &'a AtomicUsize,
    /// How many there were before.
    ahead: usize,
}

impl<'a> CountGuard<'a> {
    /// One more.
    pub fn of(count: &'a AtomicUsize) -> Self {
        let ahead = count.fetch_add(1, Ordering::Relaxed);
        Self { count, ahead }
    }
}

impl Drop for CountGuard<'_> {
    fn drop(&mut self) {
        let before = self.count.fetch_sub(1, Ordering::Relaxed);
        debug_assert!(before > 0, "nobody leaves twice");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(50);

    /// Goal: who finds no place waits for one, as long as clients do, and is refused only then, or when too many wait.
    /// Method: one place, two who may wait, three who come.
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
        assert_eq!((third, fourth), (Err(Crowded::Late), (Err(Crowded::Full), Duration::ZERO)));
        assert_eq!(line.waiting.load(Ordering::Relaxed), 0);
    }

    /// Goal: whoever wants more than there is gets all of it; with no places at all nobody enters.
    #[tokio::test(start_paused = true)]
    async fn nobody_asks_for_more_than_there_is() {
        let line = WaitQueue::new(10, 1, TIMEOUT);
        let all = line.enter(1_000).await.unwrap();
        assert_eq!((line.taken(), line.try_enter(1).is_none()), (10, true));
        drop(all);
        assert!(line.try_enter(10).is_some());
        assert_eq!(WaitQueue::new(0, 1, TIMEOUT).enter(1).await.map(drop), Err(Crowded::Late));
    }
}
