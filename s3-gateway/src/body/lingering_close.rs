//! Drains the rest of a request body after an early response, which is called lingering.
//!
//! A client that does not wait for `100 Continue` is still sending when its request is refused, and
//! reads the response only afterwards. If the connection were closed then, the client would see a
//! reset instead of the response, and would retry at once. The gateway therefore reads and discards
//! the body for a limited time (RFC 9112, 9.6).

use std::{
    any::Any,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use http::{HeaderMap, header};
use s3s::{
    StdError,
    dto::StreamingBlob,
    stream::{ByteStream, RemainingLength},
};
use tokio::{runtime::Handle, sync::Semaphore};

/// The longest time for which one body is drained.
const TIME_MAX: Duration = Duration::from_secs(5);

/// The most bytes that are drained from one body.
const BYTES_MAX: usize = 64 << 20;

/// The most bodies that are drained at a time. [`BodyInProgress::lingering`] is a second limit.
/// Beyond either limit, the connection is closed instead.
pub(crate) const AT_ONCE_MAX: usize = 256;

/// The connection's state, which the listener puts into a request's extensions.
#[derive(Clone)]
pub struct BodyInProgress {
    /// A guard that marks the connection as busy. The gateway keeps it until the body has been read
    /// or abandoned, which may be after the response.
    pub body: Arc<dyn Any + Send + Sync>,
    /// The listener's permits for connections that are busy only with draining. Anonymous clients
    /// can use up all of them.
    pub lingering: Arc<Semaphore>,
}

/// A request body that is drained in the background if it is dropped before its end.
pub(crate) struct LingeringBody {
    /// The rest of the body; `None` once the body has ended or failed.
    inner: Option<StreamingBlob>,
    places: Arc<Semaphore>,
    /// Whether the client is sending the body. A client that waits for `100 Continue`, and gets a
    /// final response instead, sends none.
    sends: bool,
    /// Set when the body is first polled.
    is_asked_for: Arc<AtomicBool>,
    connection: Option<BodyInProgress>,
}

impl LingeringBody {
    pub(crate) fn new(
        body: s3s::Body,
        headers: &HeaderMap,
        places: &Arc<Semaphore>,
        is_asked_for: &Arc<AtomicBool>,
    ) -> Self {
        let sends = !headers.contains_key(header::EXPECT);
        let (places, is_asked_for) = (Arc::clone(places), Arc::clone(is_asked_for));
        Self { inner: Some(body.into()), places, sends, is_asked_for, connection: None }
    }

    /// Keeps `connection` busy until the body has been dropped and drained.
    pub(crate) fn on(mut self, connection: Option<BodyInProgress>) -> Self {
        self.connection = connection;
        self
    }
}

impl Stream for LingeringBody {
    type Item = Result<Bytes, StdError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // Polling the body makes the listener send `100 Continue`.
        self.sends = true;
        self.is_asked_for.store(true, Ordering::Relaxed);
        let Some(inner) = &mut self.inner else { return Poll::Ready(None) };
        let polled = Pin::new(inner).poll_next(context);
        if matches!(polled, Poll::Ready(None | Some(Err(_)))) {
            self.inner = None;
        }
        polled
    }
}

impl ByteStream for LingeringBody {
    fn remaining_length(&self) -> RemainingLength {
        self.inner
            .as_ref()
            .map_or_else(|| RemainingLength::new_exact(0), ByteStream::remaining_length)
    }
}

impl Drop for LingeringBody {
    fn drop(&mut self) {
        let Some(rest) = self.inner.take().filter(|_| self.sends) else { return };
        if rest.remaining_length().exact() == Some(0) {
            return;
        }
        let Ok(runtime) = Handle::try_current() else { return };
        let connection = self.connection.take();
        let all_places = [Some(&self.places), connection.as_ref().map(|of| &of.lingering)];
        let places = all_places.into_iter().flatten().cloned().map(Semaphore::try_acquire_owned);
        let Ok(places) = places.collect::<Result<Vec<_>, _>>() else { return };
        runtime.spawn(async move {
            let _ = tokio::time::timeout(TIME_MAX, drain_body(rest)).await;
            drop((places, connection));
        });
    }
}

async fn drain_body(mut rest: StreamingBlob) {
    let mut bytes = 0;
    while let Some(Ok(chunk)) = rest.next().await {
        bytes += chunk.len();
        if bytes > BYTES_MAX {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::stream;

    use super::*;

    /// A body of 1 MiB pieces that counts in `taken` how many were read. After the last piece, it
    /// ends or stays pending forever.
    fn body(pieces: usize, ends: bool, taken: &Arc<AtomicUsize>) -> s3s::Body {
        let taken = Arc::clone(taken);
        let pieces = stream::iter(0..pieces).map(move |_| {
            taken.fetch_add(1, Ordering::SeqCst);
            Ok::<_, std::io::Error>(Bytes::from_static(&[0; 1 << 20]))
        });
        let last: Pin<Box<dyn Stream<Item = _> + Send + Sync>> =
            if ends { Box::pin(stream::empty()) } else { Box::pin(stream::pending()) };
        StreamingBlob::wrap(pieces.chain(last)).into()
    }

    /// A dropped body is drained until it ends or reaches the byte or time limit, and its permits
    /// are then returned. It is not drained if its client still waits for `100 Continue`, or if no
    /// permit is free.
    #[tokio::test(start_paused = true)]
    async fn the_rest_is_read_within_bounds() {
        let places = Arc::new(Semaphore::new(1));
        let mut waits = HeaderMap::new();
        waits.insert(header::EXPECT, "100-continue".parse().unwrap());
        let plain = HeaderMap::new();
        let bound = BYTES_MAX / (1 << 20) + 1;
        for (headers, asked, pieces, ends, expected) in [
            (&plain, 0, 20, true, 20),
            (&plain, 1, 20, true, 20),
            (&plain, 0, 1_000, true, bound),
            (&plain, 0, 3, false, 3),
            (&waits, 0, 20, true, 0),
            (&waits, 1, 20, true, 20),
        ] {
            let taken = Arc::new(AtomicUsize::new(0));
            let flag = Arc::default();
            let mut lingering =
                LingeringBody::new(body(pieces, ends, &taken), headers, &places, &flag);
            for _ in 0..asked {
                assert!(lingering.next().await.is_some());
            }
            let (busy, of_listener) = (Arc::new(()), Arc::new(Semaphore::new(1)));
            let connection = BodyInProgress { body: busy.clone(), lingering: of_listener };
            drop(lingering.on(Some(connection)));
            assert_eq!(
                Arc::strong_count(&busy) > 1,
                headers.is_empty() || asked > 0,
                "while it is read"
            );
            assert_eq!(flag.load(Ordering::Relaxed), asked > 0);
            tokio::time::sleep(2 * TIME_MAX).await;
            assert_eq!(taken.load(Ordering::SeqCst), expected, "{asked} {pieces} {ends}");
            assert_eq!(places.available_permits(), 1);
            assert_eq!(Arc::strong_count(&busy), 1);
        }
        let taken = Arc::new(AtomicUsize::new(0));
        let lingering =
            || LingeringBody::new(body(3, true, &taken), &plain, &places, &Arc::default());
        let full = BodyInProgress { body: Arc::new(()), lingering: Arc::new(Semaphore::new(0)) };
        drop(lingering().on(Some(full)));
        let _held = places.acquire().await.unwrap();
        drop(lingering());
        tokio::time::sleep(TIME_MAX).await;
        assert_eq!(taken.load(Ordering::SeqCst), 0, "no place is left");
    }
}
