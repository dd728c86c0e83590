//! A count over the whole store that runs on demand and is cached. A slow count continues after the
//! response, and a later request gets its result.
//!
//! - [`CachedCount::look`] is for operators. It reuses a result for [`AGE_SHARE`] times as long as
//!   the count took. After that, it starts a new count and waits up to [`WAIT`] for it.
//! - [`CachedCount::follow`] is for Prometheus. It returns the last result at once, and waits only
//!   if there is none yet. It starts no new count until the result is [`FOLLOWED_AGE`] old.

use std::{sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use holdfast_types::seam::Clock;
use parking_lot::Mutex;

/// A response waits this long for the count.
const WAIT: Duration = Duration::from_secs(2);

/// A result stays valid for the duration of its count multiplied by this factor, so that counting
/// remains a small part of a store's work.
const AGE_SHARE: u64 = 20;

/// [`CachedCount::follow`] starts no new count until the last result is at least this old.
const FOLLOWED_AGE: Duration = Duration::from_secs(300);

/// Counts once; `None` when that fails.
type Count<T> = dyn Fn(Arc<dyn Clock>) -> BoxFuture<'static, Option<T>> + Send + Sync;

/// A count in progress.
type CountInProgress = Shared<BoxFuture<'static, ()>>;

struct CountState<T> {
    last: Option<Arc<T>>,
    /// When `last` was finished, on the monotonic clock, and how long it took.
    ended: u64,
    took: u64,
    counting: Option<CountInProgress>,
}

/// The cached result of a count.
pub(crate) struct CachedCount<T> {
    clock: Arc<dyn Clock>,
    count: Box<Count<T>>,
    state: Arc<Mutex<CountState<T>>>,
}

impl<T: Send + Sync + 'static> CachedCount<T> {
    pub(crate) fn new(
        clock: Arc<dyn Clock>,
        count: impl Fn(Arc<dyn Clock>) -> BoxFuture<'static, Option<T>> + Send + Sync + 'static,
    ) -> Self {
        let state = CountState { last: None, ended: 0, took: 0, counting: None };
        Self { clock, count: Box::new(count), state: Arc::new(Mutex::new(state)) }
    }

    /// The newest count; `None` until the first one is finished.
    pub(crate) async fn look(&self) -> Option<Arc<T>> {
        if let Some(counting) = self.begin_unless_within(0) {
            // After a timeout the count continues, and a later caller gets its result.
            let _ = tokio::time::timeout(WAIT, counting).await;
        }
        self.state.lock().last.clone()
    }

    /// The last count, for a caller that polls; `None` until the first one is finished.
    pub(crate) async fn follow(&self) -> Option<Arc<T>> {
        let age = u64::try_from(FOLLOWED_AGE.as_micros()).expect("the age fits in a u64");
        let counting = self.begin_unless_within(age);
        let is_first = self.state.lock().last.is_none();
        if let Some(counting) = counting.filter(|_| is_first) {
            let _ = tokio::time::timeout(WAIT, counting).await;
        }
        self.state.lock().last.clone()
    }

    /// Returns the count in progress, starting one if necessary. Returns `None` while the last
    /// result is still valid. A result stays valid for at least `micros` after its count has ended.
    fn begin_unless_within(&self, micros: u64) -> Option<CountInProgress> {
        let mut state = self.state.lock();
        let valid_micros = micros.max(AGE_SHARE * state.took);
        if state.last.is_some() && self.clock.monotonic_micros() < state.ended + valid_micros {
            return None;
        }
        // The task clears `counting` itself, because the last caller may have stopped waiting for
        // it.
        Some(state.counting.get_or_insert_with(|| self.begin()).clone())
    }

    fn begin(&self) -> CountInProgress {
        let clock = self.clock.clone();
        let state = self.state.clone();
        let count = (self.count)(clock.clone());
        let task = tokio::spawn(async move {
            let began = clock.monotonic_micros();
            let counted = count.await;
            let mut state = state.lock();
            state.counting = None;
            if let Some(counted) = counted {
                state.last = Some(Arc::new(counted));
                state.ended = clock.monotonic_micros();
                state.took = state.ended.saturating_sub(began);
            }
        });
        task.map(drop).boxed().shared()
    }
}
