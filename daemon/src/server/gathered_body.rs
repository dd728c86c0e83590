//! Hands hyper several ready pieces of a response as one buffer, which it sends with one vectored
//! write. hyper would otherwise write each block of an object separately, because one block already
//! fills its buffer.

use std::{
    collections::VecDeque,
    io::IoSlice,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::{Buf, Bytes};
use http_body::{Body, Frame, SizeHint};

/// The most pieces in one buffer, which is the most blocks that a stripe has.
const PIECES_MAX: usize = 16;

/// A body whose ready pieces are joined without a copy.
pub(super) struct GatheredBody<B: Body> {
    body: B,
    limit_bytes: usize,
    /// Whether the connection waited for the next piece. Such a piece is sent alone: asking for
    /// more would make the engine read ahead for a client that is too slow to need it.
    has_waited: bool,
    /// The trailers, error or end of stream that followed the last gathered piece.
    held: Option<Option<Result<Frame<Bytes>, B::Error>>>,
}

impl<B: Body> GatheredBody<B> {
    /// Wraps `body`. Pieces are joined while the next piece is expected to fit into `limit_bytes`.
    /// The next piece is assumed to be as large as the previous one.
    pub(super) const fn new(body: B, limit_bytes: usize) -> Self {
        Self { body, limit_bytes, has_waited: false, held: None }
    }
}

impl<B: Body<Data = Bytes> + Unpin> GatheredBody<B> {
    fn gather(&mut self, pieces: &mut GatheredPieces, context: &mut Context<'_>) {
        let mut last_bytes = pieces.remaining;
        while pieces.remaining + last_bytes <= self.limit_bytes
            && pieces.rest.len() + 1 < PIECES_MAX
            && !self.body.is_end_stream()
        {
            match Pin::new(&mut self.body).poll_frame(context) {
                Poll::Ready(Some(Ok(frame))) if frame.is_data() => {
                    let piece = frame.into_data().unwrap_or_default();
                    last_bytes = piece.len();
                    pieces.push(piece);
                }
                Poll::Ready(other) => {
                    self.held = Some(other);
                    return;
                }
                Poll::Pending => return,
            }
        }
    }
}

impl<B: Body<Data = Bytes, Error: Unpin> + Unpin> Body for GatheredBody<B> {
    type Data = GatheredPieces;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<GatheredPieces>, B::Error>>> {
        let polled = match self.held.take() {
            Some(held) => Poll::Ready(held),
            None => Pin::new(&mut self.body).poll_frame(context),
        };
        let has_waited = std::mem::replace(&mut self.has_waited, polled.is_pending());
        polled.map_ok(|frame| {
            frame.map_data(|first| {
                let remaining = first.len();
                let mut pieces = GatheredPieces { first, rest: VecDeque::new(), remaining };
                if !has_waited && remaining > 0 {
                    self.gather(&mut pieces, context);
                }
                pieces
            })
        })
    }

    fn is_end_stream(&self) -> bool {
        self.held.as_ref().map_or_else(|| self.body.is_end_stream(), Option::is_none)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Pieces of a body, in order. `first` is empty only if all are.
pub(super) struct GatheredPieces {
    first: Bytes,
    rest: VecDeque<Bytes>,
    remaining: usize,
}

impl GatheredPieces {
    fn push(&mut self, piece: Bytes) {
        self.remaining += piece.len();
        self.rest.extend(Some(piece).filter(|piece| !piece.is_empty()));
    }
}

impl Buf for GatheredPieces {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        &self.first
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let pieces = std::iter::once(&self.first).chain(&self.rest);
        let mut count = 0;
        for (slice, piece) in slices.iter_mut().zip(pieces.filter(|piece| !piece.is_empty())) {
            *slice = IoSlice::new(piece);
            count += 1;
        }
        count
    }

    fn advance(&mut self, mut count: usize) {
        self.remaining = self.remaining.checked_sub(count).expect("`count` bytes remain");
        while count >= self.first.len() {
            count -= self.first.len();
            self.first = self.rest.pop_front().unwrap_or_default();
            if self.first.is_empty() {
                return;
            }
        }
        self.first.advance(count);
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use futures::{StreamExt as _, stream};
    use http_body_util::{BodyExt as _, StreamBody};
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

    use super::*;

    const BLOCK: usize = (128 << 10) - 16;

    fn blocks(count: u8) -> Vec<io::Result<Frame<Bytes>>> {
        (0..count).map(|fill| Ok(Frame::data(vec![fill; BLOCK].into()))).collect()
    }

    /// A connection with one request, which records each write.
    struct Recorder {
        request: &'static [u8],
        writes: Vec<Vec<u8>>,
    }

    impl AsyncRead for Recorder {
        fn poll_read(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            if self.request.is_empty() {
                return Poll::Pending;
            }
            buffer.put_slice(std::mem::take(&mut self.request));
            Poll::Ready(Ok(()))
        }
    }

    impl AsyncWrite for Recorder {
        fn poll_write(
            self: Pin<&mut Self>,
            context: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.poll_write_vectored(context, &[IoSlice::new(bytes)])
        }

        fn poll_write_vectored(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            slices: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            let written = slices.iter().map(|slice| &**slice).collect::<Vec<_>>().concat();
            let count = written.len();
            self.writes.push(written);
            Poll::Ready(Ok(count))
        }

        fn is_write_vectored(&self) -> bool {
            true
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn hyper_sends_gathered_blocks_with_one_write() {
        for (limit, expected) in [(0, 24), (256 << 10, 12), (1 << 20, 3)] {
            let request = b"GET / HTTP/1.1\r\nconnection: close\r\n\r\n";
            let mut recorder = Recorder { request, writes: Vec::new() };
            let service = hyper::service::service_fn(|_| async move {
                let body = GatheredBody::new(StreamBody::new(stream::iter(blocks(24))), limit);
                http::Response::builder().header("content-length", 24 * BLOCK).body(body)
            });
            let mut server = hyper::server::conn::http1::Builder::new();
            server.max_buf_size(64 << 10);
            server.serve_connection(TokioIo::new(&mut recorder), service).await.expect("served");
            assert_eq!(recorder.writes.len(), expected);
            let body: Vec<Vec<u8>> = (0..24).map(|fill| vec![fill; BLOCK]).collect();
            assert!(recorder.writes.concat().ends_with(&body.concat()));
        }
    }

    #[tokio::test]
    async fn an_awaited_piece_goes_alone_and_an_error_follows_the_data_before_it() {
        let mut frames = blocks(3);
        frames.push(Err(io::Error::other("a drive failed")));
        let wait = stream::once(tokio::task::yield_now()).filter_map(|()| async { None });
        let frames = StreamBody::new(Box::pin(wait.chain(stream::iter(frames))));
        let mut body = GatheredBody::new(frames, 1 << 20);
        let first = body.frame().await.expect("a frame").expect("data");
        assert_eq!(first.data_ref().map(Buf::remaining), Some(BLOCK));
        let mut second = body.frame().await.expect("a frame").expect("data");
        let pieces = second.data_mut().expect("data");
        pieces.advance(BLOCK - 1);
        assert_eq!(pieces.copy_to_bytes(3), [1, 2, 2][..]);
        assert_eq!(pieces.remaining(), BLOCK - 2);
        assert!(!body.is_end_stream() && body.frame().await.expect("a frame").is_err());
    }
}
