//! The state that the changes for one destination share at one node.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use holdfast_engine_api::{
    bucket_lock::BucketLock,
    replication::{ChangeQueue, LARGE_BODY_BYTES},
};
use holdfast_remote::s3::PooledClient;
use holdfast_services::destinations::RemoteDestination;
use holdfast_types::seam::Clock;
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, Semaphore, SemaphorePermit};

use super::{
    bandwidth::{BandwidthLimit, RateSource},
    counters::SendCounters,
    error::{SendError, SendResult},
    kept_deletes::KeptDeletes,
    recent_writes::RecentWrites,
    reuse_scan::ReusedKeys,
    source_failures::SourceFailures,
};

/// Bytes of small bodies in flight to one server.
const SMALL_BYTES_MAX: u64 = 32 << 20;

/// Changes without a large body that are in flight to one server.
const SMALL_CHANGES_MAX: u64 = 128;

/// Parts in flight to one server. Each is streamed through a few MiB of memory.
const PARTS_IN_FLIGHT_MAX: usize = 16;

/// A body up to this size counts as small, however slow the link is.
const TINY_BYTES: u64 = 64 << 10;

/// Under a bandwidth limit, a body that takes longer than this counts as large.
const SMALL_SECONDS_MAX: u64 = 2;

/// A request this slow comes near the age at which the receiver refuses it.
const SLOW_REQUEST_MICROS: u64 = 30_000_000;

/// For this long after such a request, bodies above `TINY_BYTES` count as large.
const SLOW_PERIOD_MICROS: u64 = 600_000_000;

/// A change that waits longer than this for its key's lock goes back to the feed, so that the feed
/// can send another change.
const KEY_WAIT_MAX: Duration = Duration::from_secs(5);

/// Limits for all destinations on one server, so that a hung server delays no other.
pub(super) struct ServerBudget {
    pub(super) endpoints: Vec<String>,
    pub(super) parts: Semaphore,
    small_bytes: Semaphore,
}

impl ServerBudget {
    pub(super) fn new(endpoints: Vec<String>) -> Self {
        let small_bytes = Semaphore::new(SMALL_BYTES_MAX as usize);
        Self { endpoints, parts: Semaphore::new(PARTS_IN_FLIGHT_MAX), small_bytes }
    }
}

/// When a mirror encrypts a new object.
#[derive(Clone, Copy, Default)]
pub(super) enum MirrorEncryption {
    /// Always, because its bucket has a default encryption.
    ByDefault,
    /// If the request asks for it. The mirror may also refuse that request.
    OnRequest,
    #[default]
    Unsupported,
}

pub(super) struct DestinationLink {
    pub(super) reused_keys: Arc<ReusedKeys>,
    pub(super) kept_deletes: KeptDeletes,
    pub(super) source_failures: SourceFailures,
    /// The destination's object lock configuration, and the monotonic time at which it expires.
    pub(super) remote_lock: tokio::sync::Mutex<(BucketLock, u64)>,
    /// When a mirror encrypts, and the monotonic time at which that knowledge expires.
    pub(super) mirror_encryption: tokio::sync::Mutex<(MirrorEncryption, u64)>,
    pub(super) server: Arc<ServerBudget>,
    pub(super) bandwidth: BandwidthLimit,
    pub(super) counters: Mutex<SendCounters>,
    pub(super) recent_writes: Mutex<RecentWrites>,
    /// The destination's client, with the settings that it was built from.
    pub(super) client: Mutex<Option<(Arc<RemoteDestination>, Arc<PooledClient>)>>,
    clock: Arc<dyn Clock>,
    key_locks: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>,
    slow_until: AtomicU64,
}

impl DestinationLink {
    pub(super) fn new(server: Arc<ServerBudget>, rate: RateSource, clock: Arc<dyn Clock>) -> Self {
        Self {
            server,
            bandwidth: BandwidthLimit::new(rate, clock.clone()),
            counters: Mutex::default(),
            recent_writes: Mutex::default(),
            reused_keys: Arc::default(),
            kept_deletes: KeptDeletes::default(),
            source_failures: SourceFailures::default(),
            remote_lock: tokio::sync::Mutex::default(),
            mirror_encryption: tokio::sync::Mutex::default(),
            client: Mutex::default(),
            clock,
            key_locks: Mutex::default(),
            slow_until: AtomicU64::new(0),
        }
    }

    /// Waits for the bandwidth and memory of a small change. This comes before the read of the
    /// version, whose state would otherwise be old when it is sent.
    pub(super) async fn admit(&self, bytes: u64) -> SemaphorePermit<'_> {
        self.bandwidth.wait_for(ChangeQueue::Small, bytes).await;
        let share = bytes.clamp(SMALL_BYTES_MAX / SMALL_CHANGES_MAX, SMALL_BYTES_MAX);
        self.server
            .small_bytes
            .acquire_many(share as u32)
            .await
            .expect("the semaphore is never closed")
    }

    pub(super) async fn lock_key(&self, name: String) -> SendResult<OwnedMutexGuard<()>> {
        let lock = {
            let mut locks = self.key_locks.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(&name).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(name, Arc::downgrade(&lock));
            lock
        };
        tokio::time::timeout(KEY_WAIT_MAX, lock.lock_owned()).await.map_err(|_| SendError::KeyBusy)
    }

    /// The largest body that is not left to the feed's queue of large bodies.
    pub(super) fn small_body_bytes_max(&self) -> u64 {
        let rate = if self.was_slow() { 0 } else { self.bandwidth.rate().unwrap_or(u64::MAX) };
        rate.saturating_mul(SMALL_SECONDS_MAX).clamp(TINY_BYTES, LARGE_BODY_BYTES)
    }

    /// Whether the link is slow or has a bandwidth limit. Little should be in flight then, because
    /// a failed request would waste much time.
    pub(super) fn is_narrow(&self) -> bool {
        self.was_slow() || self.bandwidth.rate().is_some()
    }

    /// Notes the response to a small body whose request began at this monotonic time.
    pub(super) fn note_response(&self, began_micros: u64) {
        let now = self.clock.monotonic_micros();
        if now > began_micros + SLOW_REQUEST_MICROS {
            self.slow_until.store(now + SLOW_PERIOD_MICROS, Relaxed);
        }
    }

    fn was_slow(&self) -> bool {
        self.clock.monotonic_micros() < self.slow_until.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::seam::ManualClock;

    use super::*;

    fn link(clock: Arc<ManualClock>) -> DestinationLink {
        DestinationLink::new(Arc::new(ServerBudget::new(Vec::new())), Box::new(|| None), clock)
    }

    #[test]
    fn bodies_go_in_parts_for_a_while_after_a_slow_request() {
        let clock = Arc::new(ManualClock::default());
        let link = link(clock.clone());
        let steps = [
            (SLOW_REQUEST_MICROS, LARGE_BODY_BYTES),
            (SLOW_REQUEST_MICROS + 1, TINY_BYTES),
            (1, TINY_BYTES),
        ];
        for (micros, expected) in steps {
            let began = clock.monotonic_micros();
            clock.advance_micros(micros);
            link.note_response(began);
            assert_eq!(link.small_body_bytes_max(), expected);
        }
        clock.advance_micros(SLOW_PERIOD_MICROS);
        assert_eq!(link.small_body_bytes_max(), LARGE_BODY_BYTES);
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_has_one_sender_and_its_lock_is_not_kept() {
        let link = link(Arc::default());
        let held = link.lock_key("a".into()).await.unwrap();
        assert!(matches!(link.lock_key("a".into()).await, Err(SendError::KeyBusy)));
        assert!(link.lock_key("b".into()).await.is_ok());
        drop(held);
        assert!(link.lock_key("a".into()).await.is_ok());
        assert_eq!(link.key_locks.lock().len(), 1);
    }
}
