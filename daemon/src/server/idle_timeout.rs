//! Closes connections whose clients stop reading their responses, because hyper would keep them
//! forever. Incoming bytes are reported to [`ClientConnection`], which times out silent clients.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use holdfast_types::limits::READER_IDLE;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf},
    time::Sleep,
};

use crate::server::connections::ClientConnection;

/// The first bytes of an HTTP/2 connection (RFC 9113, section 3.4).
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A stream that reports incoming bytes, and fails when its client reads nothing for
/// [`READER_IDLE`].
pub(crate) struct MonitoredStream<S> {
    stream: S,
    client: Arc<ClientConnection>,
    /// The timer, which runs while a write is blocked.
    idle: Option<Pin<Box<Sleep>>>,
    /// The bytes that were read to detect the HTTP version. The next reads return them again.
    unread: Bytes,
}

impl<S> MonitoredStream<S> {
    /// Wraps the stream of `client`.
    pub const fn new(stream: S, client: Arc<ClientConnection>) -> Self {
        Self { stream, client, idle: None, unread: Bytes::new() }
    }

    /// Passes on the result of a write, or fails if the write has been blocked for too long.
    fn unless_idle<T>(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.idle = None;
            return written;
        }
        let sleep = || Box::pin(tokio::time::sleep(READER_IDLE));
        ready!(self.idle.get_or_insert_with(sleep).as_mut().poll(cx));
        let message = format!("the client read nothing for {READER_IDLE:?}");
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, message)))
    }
}

impl<S: AsyncRead + Unpin> MonitoredStream<S> {
    /// Waits until the first bytes show whether the client uses HTTP/2. They stay in the stream.
    pub(crate) async fn is_http2(&mut self) -> io::Result<bool> {
        let mut first = [0; HTTP2_PREFACE.len()];
        let mut length = 0;
        while length < first.len() && HTTP2_PREFACE.starts_with(&first[..length]) {
            match self.read(&mut first[length..]).await? {
                0 => break,
                read => length += read,
            }
        }
        self.unread = Bytes::copy_from_slice(&first[..length]);
        Ok(self.unread == HTTP2_PREFACE)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for MonitoredStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.unread.is_empty() {
            let length = self.unread.len().min(buf.remaining());
            buf.put_slice(&self.unread.split_to(length));
            return Poll::Ready(Ok(()));
        }
        let before = buf.filled().len();
        let outcome = Pin::new(&mut self.stream).poll_read(cx, buf);
        let bytes = buf.filled().len() - before;
        if bytes > 0 {
            self.client.heard(bytes);
        }
        outcome
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for MonitoredStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.unless_idle(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bytes);
        self.unless_idle(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.unless_idle(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::AsyncWriteExt as _;

    use super::*;
    use crate::server::connections::ClientConnections;

    /// A client may pause any number of times, but times out if it reads nothing for `READER_IDLE`.
    #[tokio::test(start_paused = true)]
    async fn a_client_may_pause_and_not_stand_still() {
        let (server, mut client) = tokio::io::duplex(1000);
        let place = ClientConnections::new(1).admit([127, 0, 0, 1].into()).expect("a place");
        let mut server = MonitoredStream::new(server, place.0.clone());
        let taking = tokio::spawn(async move {
            for _ in 0..5 {
                tokio::time::sleep(READER_IDLE - Duration::from_secs(1)).await;
                client.read_exact(&mut [0; 1000]).await.expect("sent");
            }
            tokio::time::sleep(10 * READER_IDLE).await;
        });
        server.write_all(&[1; 6000]).await.expect("taken, at last");
        let began = tokio::time::Instant::now();
        let error = server.write_all(&[1]).await.expect_err("nobody takes it");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(began.elapsed().as_secs(), READER_IDLE.as_secs());
        taking.abort();
    }
}
