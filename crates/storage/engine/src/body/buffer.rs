//! The read-ahead buffer of one GET.
//!
//! The *reader*, a task in `read_ahead`, appends the body's chunks, and the client takes them in
//! order. If the client is too slow, the reader clears the buffer, and reads those bytes again when
//! the client wants more.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use futures::Stream;
use holdfast_engine_api::StoreError;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The reader's side.
pub(super) struct Buffer(Arc<BufferShared>);

/// The client's side. The stream ends after the body's last byte, or with the reader's error.
pub(super) struct BufferedBody(Arc<BufferShared>);

struct BufferShared {
    state: Mutex<BufferState>,
    /// Notified when the client starts to wait, or has drained the buffer to `level`.
    moved: Notify,
    /// Notified when the client drops its side.
    gone: Notify,
    /// Notified by [`Buffer::ask_for_pins`].
    unheld: Notify,
}

#[derive(Default)]
struct BufferState {
    chunks: VecDeque<Bytes>,
    /// The total length of `chunks`.
    buffered_bytes: u64,
    taken: u64,
    /// The length of the whole body.
    size: u64,
    /// The reader waits until `buffered_bytes` is at most this.
    level: u64,
    /// Set while the client waits.
    client: Option<Waker>,
    failed: Option<StoreError>,
}

impl BufferState {
    const fn is_done(&self) -> bool {
        self.taken == self.size
    }
}

/// A buffer for a body of `size` bytes.
pub(super) fn buffer(size: u64) -> (Buffer, BufferedBody) {
    let state = Mutex::new(BufferState { size, ..BufferState::default() });
    let [moved, gone, unheld] = <[Notify; 3]>::default();
    let shared = Arc::new(BufferShared { state, moved, gone, unheld });
    (Buffer(shared.clone()), BufferedBody(shared))
}

impl Buffer {
    /// Appends the next chunks of the body.
    pub(super) fn put(&self, chunks: Vec<Bytes>) {
        let client = {
            let mut state = self.0.state.lock();
            state.buffered_bytes += chunks.iter().map(|chunk| chunk.len() as u64).sum::<u64>();
            assert!(
                state.taken + state.buffered_bytes <= state.size,
                "a body does not exceed its declared size"
            );
            state.chunks.extend(chunks);
            state.client.take()
        };
        if let Some(client) = client {
            client.wake();
        }
    }

    /// Drops the chunks that the client has not taken.
    pub(super) fn clear(&self) {
        let mut state = self.0.state.lock();
        let bytes: u64 = state.chunks.iter().map(|chunk| chunk.len() as u64).sum();
        assert_eq!(state.buffered_bytes, bytes, "the byte count matches the buffer's content");
        state.buffered_bytes = 0;
        drop(std::mem::take(&mut state.chunks));
    }

    /// Ends the body with an error, which the client gets after the buffered chunks.
    pub(super) fn fail(&self, error: StoreError) {
        let client = {
            let mut state = self.0.state.lock();
            state.failed = Some(error);
            state.client.take()
        };
        if let Some(client) = client {
            client.wake();
        }
    }

    /// The number of bytes in the buffer.
    pub(super) fn buffered_bytes(&self) -> u64 {
        self.0.state.lock().buffered_bytes
    }

    /// The number of bytes that the client has taken.
    pub(super) fn taken(&self) -> u64 {
        self.0.state.lock().taken
    }

    /// Whether the client waits for bytes.
    pub(super) fn is_wanted(&self) -> bool {
        self.0.state.lock().client.is_some()
    }

    /// Waits until the client needs more bytes, or has received the whole body.
    pub(super) async fn wanted(&self) {
        while !self.is_wanted() && !self.0.state.lock().is_done() {
            self.0.moved.notified().await;
        }
    }

    /// Waits until the buffer has at most `level` bytes. Returns `false` after `timeout`.
    pub(super) async fn drains_to(&self, level: u64, timeout: Duration) -> bool {
        let drained = async {
            loop {
                {
                    let mut state = self.0.state.lock();
                    state.level = level;
                    if state.buffered_bytes <= level {
                        return;
                    }
                }
                self.0.moved.notified().await;
            }
        };
        tokio::time::timeout(timeout, drained).await.is_ok()
    }

    /// Requests that the body be *pinned*, so that the drives keep it even if it is overwritten.
    /// Drives also keep a body while a stream reads it. But the streams are closed when a stripe is
    /// taken from a cache, so the rest of the body then needs pins.
    pub(super) fn ask_for_pins(&self) {
        self.0.unheld.notify_one();
    }

    /// Returns once [`Self::ask_for_pins`] was called.
    pub(super) async fn pins_wanted(&self) {
        self.0.unheld.notified().await;
    }

    /// Returns when the client is gone.
    pub(super) async fn abandoned(&self) {
        self.0.gone.notified().await;
    }
}

impl Stream for BufferedBody {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut state = self.0.state.lock();
        if let Some(chunk) = state.chunks.pop_front() {
            state.taken += chunk.len() as u64;
            state.buffered_bytes -= chunk.len() as u64;
            let is_drained = state.buffered_bytes <= state.level;
            drop(state);
            if is_drained {
                self.0.moved.notify_one();
            }
            return Poll::Ready(Some(Ok(chunk)));
        }
        if state.is_done() {
            return Poll::Ready(None);
        }
        if let Some(error) = state.failed.take() {
            // End the stream after the error.
            state.size = state.taken;
            return Poll::Ready(Some(Err(error)));
        }
        state.client = Some(context.waker().clone());
        drop(state);
        self.0.moved.notify_one();
        Poll::Pending
    }
}

impl Drop for BufferedBody {
    fn drop(&mut self) {
        self.0.gone.notify_one();
    }
}
