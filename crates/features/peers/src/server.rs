//! [`PeerPort`]: serves blocks to the machines that have a key from the tracker.

use std::{
    collections::VecDeque,
    pin::pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures::future::select_all;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::{Semaphore, oneshot},
    time::{sleep, timeout},
};

use crate::{
    limits::{
        BLOCK_TIMEOUT, CONNECTIONS_MAX, IDLE_TIMEOUT, KEEPALIVE_INTERVAL, STRANGER_TIMEOUT,
        STRANGERS_MAX, UPLOADS_MAX,
    },
    machine::PeerMachine,
    seams::PeerStream,
    wire::{ABSENT, BlockCipher, BlockRequest, MAGIC, PeerSession, REQUEST_BYTES, WAITING},
};

/// Uploads may be ahead of their limit by this time, because timers are not more exact.
const BURST: Duration = Duration::from_millis(10);

/// The server of one machine.
pub struct PeerPort {
    machine: Arc<PeerMachine>,
    /// The connections without a valid request, the oldest first. Dropping a sender closes one.
    strangers: Mutex<VecDeque<oneshot::Sender<()>>>,
    connections: Semaphore,
    uploads: Semaphore,
    /// The monotonic time by which the limit allows all that was sent.
    paid_until: Mutex<Duration>,
}

impl PeerPort {
    /// A port without connections.
    #[must_use]
    pub fn new(machine: Arc<PeerMachine>) -> Arc<Self> {
        Arc::new(Self {
            machine,
            strangers: Mutex::default(),
            connections: Semaphore::new(CONNECTIONS_MAX),
            uploads: Semaphore::new(UPLOADS_MAX),
            paid_until: Mutex::default(),
        })
    }

    /// Serves a connection in a task of its own.
    pub fn accept(self: &Arc<Self>, stream: Box<dyn PeerStream>) {
        let (waiting, displaced) = oneshot::channel();
        let mut strangers = self.strangers.lock();
        strangers.retain(|it| !it.is_closed());
        if strangers.len() >= STRANGERS_MAX {
            strangers.pop_front();
        }
        strangers.push_back(waiting);
        let port = self.clone();
        tokio::spawn(async move { port.serve(stream, displaced).await });
    }

    /// Any fault of the client closes the connection without a word.
    async fn serve(
        &self,
        mut stream: Box<dyn PeerStream>,
        displaced: oneshot::Receiver<()>,
    ) -> Option<()> {
        let stream = &mut *stream;
        let mut session = PeerSession::of_server();
        let first = async {
            stream.write_all(&session.greeting).await.ok()?;
            self.read_request(stream, &mut session).await
        };
        let mut next = tokio::select! {
            first = timeout(STRANGER_TIMEOUT, first) => first.ok()??,
            _ = displaced => return None,
        };
        let Ok(_connection) = self.connections.try_acquire() else {
            return send(stream, &[ABSENT]).await;
        };
        loop {
            self.respond(stream, &next.0, &next.1).await?;
            next =
                timeout(3 * IDLE_TIMEOUT, self.read_request(stream, &mut session)).await.ok()??;
        }
    }

    /// INV-CACHE-6: only a current key for this content and this machine gets a response.
    async fn read_request(
        &self,
        stream: &mut dyn PeerStream,
        session: &mut PeerSession,
    ) -> Option<(BlockRequest, BlockCipher)> {
        let mut bytes = [0; REQUEST_BYTES];
        let mut length = 0;
        while length < REQUEST_BYTES {
            length += stream.read(&mut bytes[length..]).await.ok().filter(|count| *count > 0)?;
            if !MAGIC.starts_with(&bytes[..length.min(MAGIC.len())]) {
                return None;
            }
        }
        let verified = session.verify(&bytes, &self.machine.secret);
        verified.filter(|(request, _)| !self.machine.has_expired(request.expires_at))
    }

    /// A machine that is busy replies like one that lacks the blocks.
    async fn respond(
        &self,
        stream: &mut dyn PeerStream,
        request: &BlockRequest,
        cipher: &BlockCipher,
    ) -> Option<()> {
        let Ok(_upload) = self.uploads.try_acquire() else { return send(stream, &[ABSENT]).await };
        let mut frame = Vec::new();
        for number in request.blocks.clone() {
            let mut finding = pin!(self.find_block(request, number));
            let block = loop {
                match timeout(KEEPALIVE_INTERVAL, &mut finding).await {
                    Ok(block) => break block,
                    Err(_) => send(stream, &[WAITING]).await?,
                }
            };
            let Some(block) = block else { return send(stream, &[ABSENT]).await };
            cipher.seal(number, &block, &mut frame);
            send(stream, &frame).await?;
            self.machine.sent_bytes.fetch_add(block.len() as u64, Relaxed);
        }
        Some(())
    }

    /// Waits until the block is here and the limit allows it; `None` if it will not come.
    async fn find_block(&self, request: &BlockRequest, number: u64) -> Option<Bytes> {
        let BlockRequest { content, rank, expires_at, .. } = *request;
        let block = loop {
            if self.machine.has_expired(expires_at) {
                return None;
            }
            // A block is first awaited, then in memory and then on the disk. Looking in this order
            // misses none.
            let mut fills = self.machine.fills_of(content);
            let is_awaited =
                fills.iter_mut().any(|it| it.borrow_and_update().will_bring(number, rank));
            let unwritten = fills.iter().find_map(|fill| fill.borrow().unwritten(number));
            let found = match unwritten {
                None => self.machine.host.read(content, number).await,
                found => found,
            };
            if found.is_some() || !is_awaited {
                break found.filter(|block| block.len() == content.block_length(number))?;
            }
            let _ = select_all(fills.iter_mut().map(|fill| Box::pin(fill.changed()))).await;
        };
        let pause = self.pay_for(block.len());
        if !pause.is_zero() {
            sleep(pause).await;
        }
        Some(block)
    }

    /// The time to wait before `bytes` may be sent.
    fn pay_for(&self, bytes: usize) -> Duration {
        let now = Duration::from_micros(self.machine.clock.monotonic_micros());
        let rate = self.machine.settings.upload_bytes_per_second;
        let mut paid_until = self.paid_until.lock();
        let start = now.max(*paid_until);
        *paid_until = start + Duration::from_nanos(bytes as u64 * 1_000_000_000 / rate);
        start.saturating_sub(now + BURST)
    }
}

async fn send(stream: &mut dyn PeerStream, frame: &[u8]) -> Option<()> {
    timeout(BLOCK_TIMEOUT, stream.write_all(frame)).await.ok()?.ok()
}
