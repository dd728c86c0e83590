//! Simulates a link with high latency. Received bytes are passed on late, and any number of them
//! can be in flight.

use std::{
    collections::VecDeque,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, Bytes};
use tokio::{
    io::{AsyncRead, ReadBuf},
    time::{Instant, Sleep, sleep_until},
};

use super::{DELAY, Switch};

/// The size of one read from the connection.
const PIECE_BYTES: usize = 64 << 10;

/// Delays the bytes that a connection receives. HTTP/2's flow control limits how many are held.
pub(super) struct DelayLine {
    switch: Arc<Switch>,
    /// The results of reads, each with the time at which it is due. An empty piece marks the end.
    pieces: VecDeque<(Instant, io::Result<Bytes>)>,
    scratch: Vec<u8>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl DelayLine {
    pub(super) const fn new(switch: Arc<Switch>) -> Self {
        Self { switch, pieces: VecDeque::new(), scratch: Vec::new(), timer: None }
    }

    pub(super) fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.switch.is_on() {
            self.receive(stream, context);
        } else if self.pieces.is_empty() {
            return Pin::new(stream).poll_read(context, buffer);
        }
        let Some(&(due, _)) = self.pieces.front() else { return Poll::Pending };
        if due > Instant::now() {
            ready!(self.timer.insert(Box::pin(sleep_until(due))).as_mut().poll(context));
        }
        let mut piece = self.pieces.pop_front().expect("the queue is not empty").1?;
        let len = piece.len().min(buffer.remaining());
        buffer.put_slice(&piece[..len]);
        piece.advance(len);
        if !piece.is_empty() {
            self.pieces.push_front((due, Ok(piece)));
        }
        Poll::Ready(Ok(()))
    }

    /// Queues everything that has arrived, up to the end of the stream or an error.
    fn receive(&mut self, stream: &mut (impl AsyncRead + Unpin), context: &mut Context<'_>) {
        self.scratch.resize(PIECE_BYTES, 0);
        let has_bytes = |piece: &io::Result<Bytes>| piece.as_ref().is_ok_and(|it| !it.is_empty());
        while self.pieces.back().is_none_or(|(_, piece)| has_bytes(piece)) {
            let mut read = ReadBuf::new(&mut self.scratch);
            let Poll::Ready(result) = Pin::new(&mut *stream).poll_read(context, &mut read) else {
                return;
            };
            let piece = result.map(|()| Bytes::copy_from_slice(read.filled()));
            self.pieces.push_back((Instant::now() + DELAY, piece));
        }
    }
}
