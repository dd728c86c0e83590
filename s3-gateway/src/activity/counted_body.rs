//! Counts the bytes of a request's body and the time spent waiting for them.

use std::{
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::Stream;
use s3s::{
    StdError,
    stream::{ByteStream, RemainingLength},
};

use crate::activity::{RequestActivity, timers::WaitTimer};

/// A body whose bytes are counted as they arrive.
pub(crate) struct CountedBody<B> {
    pub(crate) inner: B,
    pub(crate) activity: Arc<RequestActivity>,
    pub(crate) wait: WaitTimer,
}

impl<B> Stream for CountedBody<B>
where
    B: Stream<Item = Result<Bytes, StdError>> + Unpin,
{
    type Item = Result<Bytes, StdError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let polled = Pin::new(&mut self.inner).poll_next(context);
        let this = &mut *self;
        this.activity.timers.receive(&mut this.wait, &polled);
        if let Poll::Ready(Some(Ok(bytes))) = &polled {
            this.activity.received_bytes.fetch_add(bytes.len() as u64, Relaxed);
        }
        polled
    }
}

impl<B> ByteStream for CountedBody<B>
where
    B: ByteStream<Item = Result<Bytes, StdError>> + Unpin,
{
    fn remaining_length(&self) -> RemainingLength {
        self.inner.remaining_length()
    }
}
