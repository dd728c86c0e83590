//! The choice among several endpoints of one server.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
};

use super::S3Endpoint;

/// An endpoint that has failed is avoided for this long, and then gets one trial request. This
/// repeats until a request succeeds.
const AVOID_MICROS: u64 = 30_000_000;

/// Round robin over the endpoints that work.
pub(super) struct EndpointRotation {
    endpoints: Vec<Arc<S3Endpoint>>,
    /// The monotonic time until which each is avoided; 0 if it works.
    avoided_until: Vec<AtomicU64>,
    next: AtomicUsize,
}

impl EndpointRotation {
    pub(super) fn new(endpoints: Vec<S3Endpoint>) -> Self {
        assert!(!endpoints.is_empty(), "a server has an endpoint");
        Self {
            avoided_until: endpoints.iter().map(|_| AtomicU64::new(0)).collect(),
            endpoints: endpoints.into_iter().map(Arc::new).collect(),
            next: AtomicUsize::new(0),
        }
    }

    /// The index of the endpoint for the next request. If all have failed, they take turns.
    pub(super) fn choose(&self) -> usize {
        let count = self.endpoints.len();
        let first = self.next.fetch_add(1, Relaxed) % count;
        let now = self.now_micros();
        let is_usable = |index: &usize| {
            let avoided = &self.avoided_until[*index];
            let renew = |until| (1..=now).contains(&until).then_some(now + AVOID_MICROS);
            matches!(avoided.fetch_update(Relaxed, Relaxed, renew), Ok(_) | Err(0))
        };
        (first..count).chain(0..first).find(is_usable).unwrap_or(first)
    }

    pub(super) fn report(&self, index: usize, is_available: bool) {
        let until = if is_available { 0 } else { self.now_micros() + AVOID_MICROS };
        self.avoided_until[index].store(until, Relaxed);
    }

    pub(super) fn get(&self, index: usize) -> &Arc<S3Endpoint> {
        &self.endpoints[index]
    }

    /// The URLs of all endpoints, for a message.
    pub(super) fn urls(&self) -> String {
        self.endpoints.iter().map(|endpoint| endpoint.url()).collect::<Vec<_>>().join(", ")
    }

    fn now_micros(&self) -> u64 {
        self.endpoints[0].clock.monotonic_micros()
    }
}
