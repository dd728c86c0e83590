//! Simulates a cut link: no data moves, but no connection is refused or closed.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::future::BoxFuture;
use holdfast_fabric::{Connection, Dialer};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

use super::{Faults, LOOK_AGAIN, Switch, delay::DelayLine};

/// A dialer whose links may be cut.
pub(super) struct CutDialer {
    pub(super) faults: Arc<Faults>,
    pub(super) from: String,
    pub(super) dialer: Arc<dyn Dialer>,
}

impl Dialer for CutDialer {
    /// Waits until the link is not cut, and then connects.
    fn connect(&self, uri: http::Uri) -> BoxFuture<'static, io::Result<Box<dyn Connection>>> {
        let peer = uri.authority().map(ToString::to_string).unwrap_or_default();
        let cut = self.faults.switch(|| format!("cut-{}-{peer}", self.from)).unwrap_or_default();
        let dialer = self.dialer.clone();
        let delay = DelayLine::new(self.faults.delay_links.clone());
        Box::pin(async move {
            while cut.is_on() {
                sleep(LOOK_AGAIN).await;
            }
            let stream = dialer.connect(uri).await?;
            Ok(Box::new(CutStream { stream, cut, pause: None, delay }) as Box<dyn Connection>)
        })
    }
}

/// A connection whose reads and writes wait while its link is cut.
struct CutStream<S> {
    stream: S,
    cut: Arc<Switch>,
    pause: Option<Pin<Box<Sleep>>>,
    delay: DelayLine,
}

impl<S> CutStream<S> {
    fn poll_not_cut(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.cut.is_on() {
            let pause = self.pause.get_or_insert_with(|| Box::pin(sleep(LOOK_AGAIN)));
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        Poll::Ready(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CutStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_not_cut(cx));
        let this = &mut *self;
        this.delay.poll_read(&mut this.stream, cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CutStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_not_cut(cx));
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_not_cut(cx));
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_not_cut(cx));
        Pin::new(&mut self.stream).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
