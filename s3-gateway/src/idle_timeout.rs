//! Fails a request body whose client stops sending. The request holds an admission permit, so the
//! gateway cannot wait forever.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::Stream;
use s3s::{
    StdError,
    stream::{ByteStream, RemainingLength},
};
use tokio::time::Sleep;

/// The longest time that a client may send nothing in the middle of a body. S3 also ends such
/// requests with `RequestTimeout`.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(30);

/// A client sent nothing for [`IDLE_MAX`].
#[derive(Debug, thiserror::Error)]
#[error("the client sent nothing for too long")]
pub(crate) struct IdleTimeout;

/// A body that fails with [`IdleTimeout`] when nothing arrives for [`IDLE_MAX`]. The timer runs
/// only while the reader waits for bytes, so that a slow node does not cause a timeout.
pub(crate) struct IdleTimeoutBody<B> {
    inner: B,
    deadline: Option<Pin<Box<Sleep>>>,
}

impl<B> IdleTimeoutBody<B> {
    pub(crate) const fn new(inner: B) -> Self {
        Self { inner, deadline: None }
    }
}

impl<B> Stream for IdleTimeoutBody<B>
where
    B: Stream<Item = Result<Bytes, StdError>> + Unpin,
{
    type Item = Result<Bytes, StdError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        if let Poll::Ready(item) = Pin::new(&mut this.inner).poll_next(context) {
            this.deadline = None;
            return Poll::Ready(item);
        }
        let deadline = this.deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep(IDLE_MAX)));
        match deadline.as_mut().poll(context) {
            Poll::Ready(()) => Poll::Ready(Some(Err(Box::new(IdleTimeout)))),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl<B> ByteStream for IdleTimeoutBody<B>
where
    B: ByteStream<Item = Result<Bytes, StdError>> + Unpin,
{
    fn remaining_length(&self) -> RemainingLength {
        self.inner.remaining_length()
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use tokio::sync::mpsc;

    use super::*;

    /// Any number of pauses shorter than the limit are allowed, and a longer pause fails the body.
    /// The client pauses in tokio's virtual time.
    #[tokio::test(start_paused = true)]
    async fn a_client_may_pause_and_not_fall_silent() {
        let (client, mut sent) = mpsc::channel::<Bytes>(1);
        let stream = futures::stream::poll_fn(move |context| {
            sent.poll_recv(context).map(|bytes| bytes.map(Ok::<_, StdError>))
        });
        let mut body = IdleTimeoutBody::new(stream);
        let writer = tokio::spawn(async move {
            for _ in 0..5 {
                tokio::time::sleep(IDLE_MAX - Duration::from_secs(1)).await;
                client.send(Bytes::from_static(b"x")).await.expect("somebody listens");
            }
            tokio::time::sleep(10 * IDLE_MAX).await;
        });
        for _ in 0..5 {
            assert!(body.next().await.expect("more").is_ok());
        }
        let began = tokio::time::Instant::now();
        let error = body.next().await.expect("an end").expect_err("silence");
        assert!(error.is::<IdleTimeout>(), "{error}");
        assert_eq!(began.elapsed().as_secs(), IDLE_MAX.as_secs());
        writer.abort();
    }
}
