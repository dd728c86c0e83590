//! The socket and the buffers of a connection.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, BufMut as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::io::poll_read_buf;

use crate::{
    record::{CONTENT_BYTES_MAX, OVERHEAD_BYTES_MAX, record_bytes},
    session::{SessionEnd, TlsSession},
};

/// The length of a full record. A reader's buffer with less room is filled by copying.
const FULL_RECORD_BYTES: usize = CONTENT_BYTES_MAX + OVERHEAD_BYTES_MAX;

/// A TLS connection after its handshake.
///
/// Reads and writes can be cancelled without losing bytes. Written bytes may stay in the stream
/// until it is flushed. If the socket ends without `close_notify`, a read fails with
/// [`io::ErrorKind::UnexpectedEof`]. Errors of TLS are [`io::ErrorKind::InvalidData`] and contain a
/// [`rustls::Error`].
pub struct TlsStream<S> {
    pub(crate) socket: S,
    pub(crate) session: TlsSession,
    /// Received bytes that are still encrypted.
    pub(crate) undecrypted: BytesMut,
    /// Data for which the reader had no room.
    pub(crate) unread: BytesMut,
    /// An error of the socket, to be returned after the data that came before it.
    read_error: Option<io::Error>,
    /// Records, of which the socket has taken `sent_bytes`.
    pub(crate) outgoing: Vec<u8>,
    sent_bytes: usize,
    /// About how much data is encrypted for one write to the socket.
    write_bytes: usize,
    has_sealed_last: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> TlsStream<S> {
    pub(crate) fn new(socket: S, session: TlsSession, early: &[u8], write_bytes: usize) -> Self {
        Self {
            socket,
            session,
            undecrypted: early.into(),
            unread: BytesMut::new(),
            read_error: None,
            outgoing: Vec::new(),
            sent_bytes: 0,
            write_bytes,
            has_sealed_last: false,
        }
    }

    /// Fills `buffer` until the socket has no more bytes or the session ends. hyper enlarges its
    /// buffer only after a read has filled it completely.
    fn poll_fill(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while buffer.remaining() > 0 {
            if !self.unread.is_empty() {
                let length = self.unread.len().min(buffer.remaining());
                buffer.put_slice(&self.unread[..length]);
                self.unread.advance(length);
                free_if_empty(&mut self.unread);
            } else if self.session.end().is_some() {
                break;
            } else if let Some(error) = self.read_error.take() {
                return Poll::Ready(Err(error));
            } else if self.undecrypted.is_empty() && buffer.remaining() >= FULL_RECORD_BYTES {
                ready!(self.poll_read_in_place(context, buffer))?;
            } else {
                ready!(self.poll_read_record(context))?;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Reads records into the reader's buffer and decrypts them there.
    fn poll_read_in_place(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
        let received = &mut buffer.filled_mut()[start..];
        if received.is_empty() {
            return Poll::Ready(Err(truncated()));
        }
        let opened = self.session.open(received);
        if let incomplete @ [_, ..] = &received[opened.consumed_bytes..] {
            self.undecrypted.reserve(FULL_RECORD_BYTES);
            self.undecrypted.extend_from_slice(incomplete);
        }
        buffer.set_filled(start + opened.data_bytes);
        Poll::Ready(Ok(()))
    }

    /// Reads into the stream's own buffer, and decrypts what is complete. It reads no further than
    /// the end of a record that has begun, so that the next ones can be read in place.
    fn poll_read_record(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The session reports an invalid header.
        let wanted =
            record_bytes(&self.undecrypted).map_or(0, |it| it.unwrap_or(FULL_RECORD_BYTES));
        if let missing @ 1.. = wanted.saturating_sub(self.undecrypted.len()) {
            self.undecrypted.reserve(missing);
            let mut room = (&mut self.undecrypted).limit(missing);
            let read = poll_read_buf(Pin::new(&mut self.socket), context, &mut room);
            free_if_empty(&mut self.undecrypted);
            if ready!(read)? == 0 {
                return Poll::Ready(Err(truncated()));
            }
        }
        let opened = self.session.open(&mut self.undecrypted);
        self.unread = self.undecrypted.split_to(opened.consumed_bytes);
        self.unread.truncate(opened.data_bytes);
        free_if_empty(&mut self.unread);
        free_if_empty(&mut self.undecrypted);
        Poll::Ready(Ok(()))
    }

    /// Writes all records to the socket, and frees their buffer.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let unsent @ [_, ..] = &self.outgoing[self.sent_bytes..] {
            match ready!(Pin::new(&mut self.socket).poll_write(context, unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.sent_bytes += written,
            }
        }
        self.outgoing = Vec::new();
        self.sent_bytes = 0;
        Poll::Ready(Ok(()))
    }

    fn seal_last(&mut self) {
        if !std::mem::replace(&mut self.has_sealed_last, true) {
            self.session.seal_last(&mut self.outgoing);
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for TlsStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        let filling = self.poll_fill(context, buffer);
        if buffer.filled().len() > start || buffer.remaining() == 0 {
            if let Poll::Ready(Err(error)) = filling {
                self.read_error = Some(error);
            }
            return Poll::Ready(Ok(()));
        }
        let Some(SessionEnd::Failed(error)) = self.session.end().cloned() else { return filling };
        // The alert gets one attempt, and none while a writer may be waiting for the socket,
        // because the attempt would replace that writer's waker.
        if self.outgoing.is_empty() {
            self.seal_last();
            let _ = self.poll_send(context);
        }
        Poll::Ready(Err(invalid_data(error)))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TlsStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.has_sealed_last {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        ready!(this.poll_send(context))?;
        let offered: usize = pieces.iter().map(|piece| piece.len()).sum();
        // A chunk of `write_bytes` with the headers of its frames is still one write.
        let is_one_write = offered <= this.write_bytes + CONTENT_BYTES_MAX;
        let length = if is_one_write { offered } else { this.write_bytes };
        this.session.seal(pieces, length, &mut this.outgoing).map_err(invalid_data)?;
        if let Poll::Ready(sent) = this.poll_send(context) {
            sent?;
        }
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.seal_last();
        ready!(self.poll_send(context))?;
        match ready!(Pin::new(&mut self.socket).poll_shutdown(context)) {
            // The peer has closed its socket as soon as it had the `close_notify`.
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Poll::Ready(Ok(())),
            outcome => Poll::Ready(outcome),
        }
    }
}

pub(crate) fn invalid_data(error: rustls::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn truncated() -> io::Error {
    let message = "the peer closed the connection without TLS close_notify";
    io::Error::new(io::ErrorKind::UnexpectedEof, message)
}

fn free_if_empty(buffer: &mut BytesMut) {
    if buffer.is_empty() {
        *buffer = BytesMut::new();
    }
}
