//! [`LinkLoad`] keeps the bytes that GETs have asked the drives for within what the network
//! delivers in a second.
//!
//! Clients give up a request that is silent for a few seconds. A GET normally asks for megabytes at
//! once, so on a saturated link, dozens of GETs would all be silent for longer than that. A GET
//! that finds no room here fetches one block at a time instead, and passes each on at once. That
//! costs much more CPU time, so concurrent GETs first shrink their windows to share the room.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use holdfast_types::limits::READ_WINDOW_BYTES_MIN;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::task;

/// The room before anything was delivered. It takes a link of 100 Mbit/s 1.3 s, and one of
/// 100 Gbit/s 1.3 ms. What a link delivered earlier does not count, because others share it.
const ROOM_BYTES_MIN: u64 = 16 << 20;

/// The delivered bytes are counted over one to two periods of this length.
const PERIOD: Duration = Duration::from_millis(500);

/// About the longest time that a block is queued on a saturated link.
pub(super) const QUEUE_TIME: Duration = PERIOD.saturating_mul(3);

/// A longer stream keeps its full window, because it may outlast the load that it began under.
const SHARING_STREAM_BYTES_MAX: u64 = 16 << 20;

/// The load that the GETs of one process put on its network.
#[derive(Default)]
pub(crate) struct LinkLoad {
    awaited_bytes: AtomicU64,
    /// The shard streams of the GETs that are reading.
    streams: AtomicU64,
    /// The shard streams that may have large chunks, including those of paused clients.
    large_chunk_streams: AtomicU64,
    delivered_bytes: AtomicU64,
    /// The time of the last delivery, in microseconds on the monotonic clock.
    delivered_at: AtomicU64,
    /// The beginnings of the previous period and of the current one.
    periods: Mutex<Option<[DeliveryMark; 2]>>,
}

/// The value of [`LinkLoad::delivered_bytes`] at some time.
#[derive(Clone, Copy)]
struct DeliveryMark {
    at: Instant,
    bytes: u64,
}

/// A part of one of the totals of a [`LinkLoad`], until this is dropped.
pub(super) struct LinkShare<'a> {
    total: &'a AtomicU64,
    amount: u64,
}

impl LinkLoad {
    /// Whether another GET may ask for all that it wants.
    pub(super) fn has_room(&self) -> bool {
        self.awaited_bytes.load(Relaxed) < self.room_bytes()
    }

    /// The window for a GET's `own` streams of `stream_bytes` each, with which all streams together
    /// fit the room; `None` for the full window. The streams must be counted already.
    pub(super) fn window_bytes(&self, own: u64, stream_bytes: u64) -> Option<u64> {
        let streams = self.streams.load(Relaxed);
        let sharing = READ_WINDOW_BYTES_MIN..=SHARING_STREAM_BYTES_MAX;
        (streams > own && sharing.contains(&stream_bytes)).then(|| {
            // The room falls by half at the end of each period.
            let share = self.room_bytes() / 2 / streams;
            (share / READ_WINDOW_BYTES_MIN).max(1) * READ_WINDOW_BYTES_MIN
        })
    }

    pub(super) fn count_streams(&self, count: u64) -> LinkShare<'_> {
        LinkShare::add(&self.streams, count)
    }

    /// Lets `count` more streams have large chunks, unless more than `limit` would then have them.
    pub(super) fn try_large_chunks(&self, count: u64, limit: u64) -> Option<LinkShare<'_>> {
        let share = LinkShare::add(&self.large_chunk_streams, count);
        (self.large_chunk_streams.load(Relaxed) <= limit).then_some(share)
    }

    /// Whether the queue on the link explains that a block has taken `waited`, which it does up to
    /// twice the time that the awaited bytes should take. A link that has delivered nothing since
    /// `since_micros` has no queue.
    pub(super) fn explains(&self, waited: Duration, since_micros: u64) -> bool {
        let (delivered, time) = self.recently_delivered();
        let awaited = u128::from(self.awaited_bytes.load(Relaxed));
        self.delivered_at.load(Relaxed) > since_micros
            && waited.as_micros() * u128::from(delivered) <= 2 * awaited * time.as_micros()
    }

    pub(super) fn await_bytes(&self, bytes: u64) -> LinkShare<'_> {
        LinkShare::add(&self.awaited_bytes, bytes)
    }

    pub(super) fn record_delivery(&self, bytes: usize, now_micros: u64) {
        self.delivered_at.store(now_micros, Relaxed);
        self.delivered_bytes.fetch_add(bytes as u64, Relaxed);
    }

    fn room_bytes(&self) -> u64 {
        self.recently_delivered().0.max(ROOM_BYTES_MIN)
    }

    /// The bytes that were delivered lately, and the time that they took.
    fn recently_delivered(&self) -> (u64, Duration) {
        let mut periods = self.periods.lock();
        let now = DeliveryMark {
            at: task::after(Duration::ZERO),
            bytes: self.delivered_bytes.load(Relaxed),
        };
        let [previous, current] = periods.get_or_insert([now; 2]);
        if now.at - current.at >= PERIOD {
            *previous = if now.at - current.at < 2 * PERIOD { *current } else { now };
            *current = now;
        }
        (now.bytes - previous.bytes, now.at - previous.at)
    }
}

impl<'a> LinkShare<'a> {
    fn add(total: &'a AtomicU64, amount: u64) -> Self {
        total.fetch_add(amount, Relaxed);
        Self { total, amount }
    }
}

impl Drop for LinkShare<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.amount, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_room_follows_what_the_link_has_just_delivered() {
        let link = LinkLoad::default();
        let awaited = link.await_bytes(100 << 20);
        assert!(!link.has_room());
        link.record_delivery(150 << 20, 1);
        assert!(link.has_room());
        tokio::time::sleep(PERIOD).await;
        link.record_delivery(50 << 20, 2);
        assert!(link.has_room());
        // The awaited bytes should take half a period.
        assert!(link.explains(PERIOD, 1) && !link.explains(2 * PERIOD, 1));
        assert!(!link.explains(PERIOD, 2), "the link has stopped");
        tokio::time::sleep(PERIOD).await;
        assert!(!link.has_room(), "the first period no longer counts");
        link.record_delivery(1 << 30, 3);
        tokio::time::sleep(10 * PERIOD).await;
        assert!(!link.has_room(), "nor does anything before a pause");
        drop(awaited);
        assert!(link.has_room());
    }

    /// With full windows of 2 MiB, eight GETs of twelve streams would need 192 MiB of room.
    #[tokio::test(start_paused = true)]
    async fn concurrent_gets_shrink_their_windows_until_all_have_room() {
        let link = LinkLoad::default();
        let window_kib = |mebibytes: u64| link.window_bytes(12, mebibytes << 20).map(|w| w >> 10);
        let _first = link.count_streams(12);
        assert_eq!(window_kib(5), None, "one GET has the link to itself");
        let others = link.count_streams(7 * 12);
        assert_eq!([window_kib(5), window_kib(100)], [Some(512), None]);
        link.record_delivery(200 << 20, 1);
        assert_eq!(window_kib(5), Some(1024));
        drop(others);
        assert_eq!(window_kib(5), None);
    }

    #[test]
    fn only_a_few_gets_have_large_chunks() {
        let link = LinkLoad::default();
        let [first, second, third] = [(); 3].map(|()| link.try_large_chunks(12, 30));
        assert!(first.is_some() && second.is_some() && third.is_none());
        drop(first);
        assert!(link.try_large_chunks(18, 30).is_some());
    }
}
