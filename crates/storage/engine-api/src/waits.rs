//! Records how long a request waits for drives, and for which ones, to explain slow requests.
//!
//! The gateway runs each request inside [`DriveWaits::during`], and the engine reports each wait
//! with [`waited`]. The record is task-local, so the waits of other tasks, such as the one that
//! reads ahead, are not counted unless they use [`for_this_request`]. The record also names the
//! user whose share of memory the request uses.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use parking_lot::Mutex;

use crate::StoreError;

/// The shortest wait for which the drives are recorded. Healthy drives reply in a fraction of it.
const NAMED_MICROS: u64 = 50_000;

tokio::task_local! {
    static WAITS: Arc<DriveWaits>;
}

/// Identifies a user for admission without an allocation. The default value stands for the node's
/// own work, which has no user.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct UserHash(u64);

impl UserHash {
    /// The hash of a user's name.
    pub fn of(name: &str) -> Self {
        Self(xxhash_rust::xxh3::xxh3_64(name.as_bytes()))
    }

    /// The user of the request that this task serves.
    pub fn current() -> Self {
        WAITS.try_with(|waits| waits.user()).unwrap_or_default()
    }
}

/// The waits of one request.
#[derive(Default)]
pub struct DriveWaits {
    user: AtomicU64,
    micros: AtomicU64,
    has_met_limit: AtomicBool,
    /// The longest wait of at least [`NAMED_MICROS`], and the drives that caused it.
    longest: Mutex<(u64, Vec<String>)>,
}

impl DriveWaits {
    /// Counts the waits of `work`.
    pub async fn during<F: Future>(self: Arc<Self>, work: F) -> F::Output {
        WAITS.scope(self, work).await
    }

    /// Charges the request's memory to the user `name`.
    pub fn set_user(&self, name: &str) {
        self.user.store(UserHash::of(name).0, Relaxed);
    }

    /// The user who sent the request.
    pub fn user(&self) -> UserHash {
        UserHash(self.user.load(Relaxed))
    }

    /// The sum of all waits, in microseconds.
    #[must_use]
    pub fn micros(&self) -> u64 {
        self.micros.load(Relaxed)
    }

    /// Whether the request got an error from [`limit_reached`].
    #[must_use]
    pub fn has_met_limit(&self) -> bool {
        self.has_met_limit.load(Relaxed)
    }

    /// The drives that caused the longest wait, as `http://node:9000/mnt/x`. Empty if all waits
    /// were short.
    #[must_use]
    pub fn late_drives(&self) -> Vec<String> {
        self.longest.lock().1.clone()
    }
}

/// Makes the waits of `work` count for the current request, whichever task runs it.
pub fn for_this_request<F: Future>(work: F) -> impl Future<Output = F::Output> {
    WAITS.scope(WAITS.try_with(Arc::clone).unwrap_or_default(), work)
}

/// Counts a wait for the request that this task serves, if any. `late` names the drives that
/// replied last, or not at all.
pub fn waited(micros: u64, late: impl FnOnce() -> Vec<String>) {
    let _ = WAITS.try_with(|waits| {
        waits.micros.fetch_add(micros, Relaxed);
        if micros >= NAMED_MICROS {
            let mut longest = waits.longest.lock();
            if micros > longest.0 {
                *longest = (micros, late());
            }
        }
    });
}

/// The error for a request that meets one of the limits that follow from the node's memory. Unlike
/// other causes of `SlowDown`, such as a contended key, these limits are a problem of the node.
#[must_use]
pub fn limit_reached(message: String) -> StoreError {
    let _ = WAITS.try_with(|waits| waits.has_met_limit.store(true, Relaxed));
    StoreError::Overloaded { message }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Waits are counted for the request that waited, and the drives of the longest wait are
    /// recorded.
    #[tokio::test]
    async fn waits_belong_to_a_request() {
        let waits = Arc::new(DriveWaits::default());
        let named = |name: &str| vec![name.to_owned()];
        waited(NAMED_MICROS, || named("of nobody"));
        let work = async {
            waited(10, || unreachable!("a short wait names nobody"));
            waited(NAMED_MICROS + 1, || named("late"));
            waited(NAMED_MICROS, || unreachable!("another was longer"));
        };
        waits.clone().during(work).await;
        assert_eq!(waits.micros(), 11 + 2 * NAMED_MICROS);
        assert_eq!(waits.late_drives(), ["late"]);
    }
}
