//! [`KeyLocks`]: serializes the writers of one key within this process.
//!
//! Concurrent writers displace each other with higher ballots, and have to retry. With a dozen
//! writers, this can go on until all give up, or until the drives can no longer tell whose write
//! took effect. With a lock for each key, only writers on different nodes compete.
//!
//! A lock exists only while a writer holds it or waits for it.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use holdfast_types::RegisterKey;
use tokio::sync::OwnedMutexGuard;

use crate::task;

/// The lock for one key hash, and the number of times that it was acquired.
#[derive(Default)]
struct Lock {
    mutex: Arc<tokio::sync::Mutex<()>>,
    turns: AtomicU64,
}

/// The locks of one set in this process, by the 64-bit hash of the key.
#[derive(Default)]
pub(crate) struct KeyLocks {
    stripes: parking_lot::Mutex<HashMap<u64, Arc<Lock>>>,
    hasher: RandomState,
}

/// A key's lock, waited for or held.
pub(crate) struct KeyLock<'a> {
    locks: &'a KeyLocks,
    stripe: u64,
    lock: Arc<Lock>,
    held: Option<OwnedMutexGuard<()>>,
}

impl KeyLocks {
    /// Acquires the lock of `key`; `None` if it is not free within `timeout`.
    pub(crate) async fn take(&self, key: &RegisterKey, timeout: Duration) -> Option<KeyLock<'_>> {
        self.take_in_turn(key, timeout, timeout).await
    }

    /// As [`Self::take`], but waits up to `most` while the lock keeps passing from one writer to
    /// the next. Returns `None` earlier if the lock does not change hands within `timeout`, which
    /// means that the writer that has it is stuck.
    pub(crate) async fn take_in_turn(
        &self,
        key: &RegisterKey,
        timeout: Duration,
        most: Duration,
    ) -> Option<KeyLock<'_>> {
        assert!(timeout <= most, "the timeout does not exceed the maximum wait");
        let stripe = self.hasher.hash_one(key);
        let lock = self.stripes.lock().entry(stripe).or_default().clone();
        let mut taken = KeyLock { locks: self, stripe, lock, held: None };
        // The lock is nearly always free, and this path needs no timer.
        taken.held = match taken.lock.mutex.clone().try_lock_owned() {
            Ok(held) => Some(held),
            Err(_) => taken.lock.turn(timeout, most).await,
        };
        taken.held.as_ref()?;
        taken.lock.turns.fetch_add(1, Relaxed);
        Some(taken)
    }
}

impl Lock {
    async fn turn(&self, timeout: Duration, most: Duration) -> Option<OwnedMutexGuard<()>> {
        let over = task::after(most);
        // One future for all iterations keeps this writer's position in the queue.
        let mut turn = std::pin::pin!(self.mutex.clone().lock_owned());
        loop {
            let before = self.turns.load(Relaxed);
            let wait = timeout.min(task::until(over));
            if let Ok(held) = tokio::time::timeout(wait, &mut turn).await {
                return Some(held);
            }
            if self.turns.load(Relaxed) == before || task::until(over).is_zero() {
                return None;
            }
        }
    }
}

impl Drop for KeyLock<'_> {
    fn drop(&mut self) {
        self.held = None;
        let mut stripes = self.locks.stripes.lock();
        // Two references mean that only the map and this guard use the lock. That cannot change
        // meanwhile, because new references are taken only under the map's lock.
        if Arc::strong_count(&self.lock) <= 2 {
            stripes.remove(&self.stripe);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each key has one writer at a time, and a lock is removed when its last writer has left. One
    /// waiting writer times out, and another gets the lock.
    #[tokio::test(start_paused = true)]
    async fn a_lock_is_there_while_somebody_wants_it() {
        let (locks, second) = (KeyLocks::default(), Duration::from_secs(1));
        let [one, other] = ["a", "b"].map(RegisterKey::bucket);
        let first = locks.take(&one, second).await.expect("nobody is there");
        let unrelated = locks.take(&other, second).await.expect("another key");
        assert!(locks.take(&one, second).await.is_none(), "the first one is not through");
        let (waited, ()) = tokio::join!(locks.take(&one, second), async { drop(first) });
        assert!(waited.is_some() && locks.stripes.lock().len() == 2);
        drop((waited, unrelated));
        assert!(locks.stripes.lock().is_empty());
    }
    /// A writer keeps waiting while the queue moves, and gives up after its timeout if the queue
    /// does not move. Five writers hold the lock for 600 ms each, with a timeout of one second.
    #[tokio::test(start_paused = true)]
    async fn a_queue_that_moves_is_waited_for() {
        let (locks, second) = (KeyLocks::default(), Duration::from_secs(1));
        let key = RegisterKey::bucket("a");
        let write = async |_| {
            let lock = locks.take_in_turn(&key, second, 10 * second).await;
            tokio::time::sleep(Duration::from_millis(600)).await;
            lock.is_some()
        };
        let taken = futures::future::join_all((0..5).map(write)).await;
        assert_eq!(taken, [true; 5]);
        let _held = locks.take(&key, Duration::ZERO).await.expect("they are through");
        let begun = task::after(Duration::ZERO);
        assert!(locks.take_in_turn(&key, second, 10 * second).await.is_none());
        assert_eq!(begun.elapsed().as_secs(), 1);
    }
}
