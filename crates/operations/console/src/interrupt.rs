//! Response bodies that fail when an event occurs, such as a download at sign-out.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::task::JoinHandle;

use crate::message::{ConsoleBody, ConsoleBodyError};

struct InterruptibleBody {
    body: ConsoleBody,
    /// The task that waits for the event; `None` once the event has occurred. A body is not polled
    /// while its client reads nothing. The wait may hold a lock, so it runs in its own task, where
    /// a stalled client cannot keep that lock from being released.
    event: Option<JoinHandle<()>>,
}

/// Passes `body` on until `event` completes. The connection is then cut, so that the browser does
/// not treat a partial body as complete.
pub(crate) fn at(
    event: impl Future<Output = ()> + Send + 'static,
    body: ConsoleBody,
) -> ConsoleBody {
    ConsoleBody::new(InterruptibleBody { body, event: Some(tokio::spawn(event)) })
}

impl Body for InterruptibleBody {
    type Data = Bytes;
    type Error = ConsoleBodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ConsoleBodyError>>> {
        if self.event.as_mut().is_some_and(|event| Pin::new(event).poll(context).is_pending()) {
            return Pin::new(&mut self.body).poll_frame(context);
        }
        self.event = None;
        Poll::Ready(Some(Err("the response was interrupted".into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for InterruptibleBody {
    fn drop(&mut self) {
        if let Some(event) = &self.event {
            event.abort();
        }
    }
}
