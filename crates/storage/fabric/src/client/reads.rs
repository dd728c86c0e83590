//! The client's side of read streams: long-lived streams that carry the shard reads from one peer.
//!
//! ```text
//! reader --open, credit, cancel--> [queue] --signed frames--> peer
//!    ^                                                          |
//!    '-- [replies of this read] <-- one task per stream <-------'
//! ```
//!
//! Commands that are queued at the same time share one message (*frame*), so a GET usually opens
//! all its reads on a node with one message. The peer sends a *chunk* (one or more blocks) only if
//! the reader has given it *credit* for the chunk's first block. The stream's task therefore never
//! waits for a reader, and a paused reader delays no other. The *window* of a read is the limit on
//! its credit: how far the peer may send ahead of the reader.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use holdfast_drive_api::{
    ShardRead,
    node::{BlockStream, Blocks},
};
use holdfast_proto::v1;
use holdfast_types::limits;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::{sync::mpsc, task::JoinHandle};
use tonic::{Status, body::Body, transport::Channel};

use crate::{
    settings::{
        MESSAGE_BYTES_MAX, READ_COMMANDS_QUEUED, READ_CONNECTION_BYTES, READ_CREDIT_BLOCKS_MAX,
        READ_SHARING_BYTES, STREAM_IDLE,
    },
    wire::{
        self,
        auth::{Direction, FrameMac},
        fault::CallFault,
        frame::{HEADER_BYTES, MessageReader},
        sealed::{FrameBody, FramePart, FrameSigner, PartKind, PartMaker, QueuedPart},
    },
};

use super::signer::{CallSigner, accepted, end_of, signed};

/// The method of a read stream.
pub const READ_SHARDS_PATH: &str = "/holdfast.fabric.v1.Bulk/ReadShards";

/// The read streams of one session. Each has its own connection, and is opened on first use.
pub(super) struct ReadStreams {
    url: Arc<str>,
    connections: Vec<ReadConnection>,
    /// How far a peer may send ahead of a reader.
    window_bytes: u64,
}

struct ReadConnection {
    channel: Channel,
    stream: tokio::sync::Mutex<Option<Arc<ReadStream>>>,
    /// The connection's *load*: the sum of the windows of its reads. A high load shrinks the
    /// windows, but each read still counts here with its original window. A read of an excerpt (a
    /// part of a block) counts with the excerpt's length.
    load_bytes: Arc<AtomicU64>,
}

impl ReadStreams {
    pub(super) fn new(
        url: &str,
        channels: impl Iterator<Item = Channel>,
        window_bytes: u64,
    ) -> Self {
        let connection =
            |channel| ReadConnection { channel, stream: None.into(), load_bytes: Arc::default() };
        Self { url: url.into(), connections: channels.map(connection).collect(), window_bytes }
    }

    /// Sends a read to the peer.
    ///
    /// # Errors
    /// When the stream had to be opened and could not be.
    pub(super) async fn send(
        &self,
        signer: &CallSigner,
        read: &ShardRead,
    ) -> Result<RemoteRead, Status> {
        let block_bytes = u64::from(read.geometry.block_bytes.max(1));
        let window_bytes = self.window_bytes.min(read.flow.window_bytes.unwrap_or(u64::MAX));
        let window = (window_bytes / block_bytes).min(read.block_count);
        let window = window.clamp(1, READ_CREDIT_BLOCKS_MAX.into());
        let by_load = |c: &&ReadConnection| c.load_bytes.load(Relaxed) / READ_SHARING_BYTES;
        let connection = self.connections.iter().min_by_key(by_load).expect("a connection exists");
        let bytes = read.excerpt.map_or(window * block_bytes, |excerpt| excerpt.len.into());
        let load = Load::add(&connection.load_bytes, bytes);
        let stream = connection.stream(signer).await?;
        let number = stream.next_number.fetch_add(1, Relaxed);
        // The channel has two extra slots. Besides blocks, the peer may send one empty reply to
        // report that the shard is open, and one error.
        let (sender, replies) = mpsc::channel(window as usize + 2);
        if let Ok(readers) = &mut *stream.readers.lock() {
            readers.insert(number, sender);
        }
        let mut remote = RemoteRead {
            url: self.url.clone(),
            stream,
            number,
            replies,
            credit: Credit::new(read.block_count, block_bytes, window_bytes),
            is_complete: false,
            load,
        };
        let credit_blocks = remote.credit.renew(0, remote.load.total.load(Relaxed));
        let context = holdfast_trace::outgoing().unwrap_or_default();
        let open = remote.part(&v1::ReadCommand {
            open: Some(wire::shard_read(read)),
            credit_blocks,
            cancel: false,
            traceparent: context.parent,
            tracestate: context.state,
        });
        // If the stream is lost, waiting for the reply reports that.
        let _ = remote.stream.commands.send(Ok(open)).await;
        Ok(remote)
    }
}

impl ReadConnection {
    /// The open stream, or a new one if it has ended.
    async fn stream(&self, signer: &CallSigner) -> Result<Arc<ReadStream>, Status> {
        let mut current = self.stream.lock().await;
        if let Some(open) = current.as_ref().filter(|stream| stream.readers.lock().is_ok()) {
            return Ok(open.clone());
        }
        let opened = Box::pin(ReadStream::open(self.channel.clone(), signer)).await?;
        Ok(current.insert(Arc::new(opened)).clone())
    }
}

/// A read's part of its connection's load, until it is dropped.
struct Load {
    total: Arc<AtomicU64>,
    bytes: u64,
}

impl Load {
    fn add(total: &Arc<AtomicU64>, bytes: u64) -> Self {
        total.fetch_add(bytes, Relaxed);
        Self { total: total.clone(), bytes }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}

/// How far the peer may send ahead of one reader, in blocks.
struct Credit {
    block_count: u64,
    block_bytes: u64,
    full_window_bytes: u64,
    granted: u64,
    taken: u64,
}

impl Credit {
    const fn new(block_count: u64, block_bytes: u64, full_window_bytes: u64) -> Self {
        Self { block_count, block_bytes, full_window_bytes, granted: 0, taken: 0 }
    }

    /// Returns the additional credit, in blocks, after the reader has taken `taken_bytes`. The
    /// window shrinks as the connection's load grows.
    fn renew(&mut self, taken_bytes: usize, load_bytes: u64) -> u32 {
        self.taken += (taken_bytes as u64).div_ceil(self.block_bytes);
        // A power of two keeps the window a whole number of chunks.
        let divisor = load_bytes.div_ceil(READ_CONNECTION_BYTES).next_power_of_two();
        let full = self.full_window_bytes;
        let bytes = (full / divisor).max(limits::READ_WINDOW_BYTES_MIN.min(full));
        let window = (bytes / self.block_bytes).clamp(1, READ_CREDIT_BLOCKS_MAX.into());
        let more = (self.taken + window).min(self.block_count).saturating_sub(self.granted);
        self.granted += more;
        more as u32
    }
}

/// The reads that expect more replies, by number, or the reason why the stream ended.
type OpenReads = Arc<Mutex<Result<HashMap<u64, mpsc::Sender<Box<v1::BlocksReply>>>, CallFault>>>;

/// One open stream. Its reads keep it open after the session has ended.
struct ReadStream {
    commands: mpsc::Sender<QueuedPart<FramePart>>,
    readers: OpenReads,
    next_number: AtomicU64,
    receiving: JoinHandle<()>,
}

impl ReadStream {
    async fn open(channel: Channel, signer: &CallSigner) -> Result<Self, Status> {
        let opening = Bytes::from_static(&[0; HEADER_BYTES]);
        let (commands, waiting) = mpsc::channel(READ_COMMANDS_QUEUED);
        let stamp = signer.stamp();
        let mac = FrameMac::new(signer.key(), Direction::Ask, stamp.number);
        let frame_signer = FrameSigner::new(mac, signer.clock());
        let body = FrameBody::new(Some(opening), waiting, EncodedCommands, frame_signer);
        let request = signed(signer, stamp, READ_SHARDS_PATH, &[], Body::new(body));
        let messages = accepted(channel, request).await?;
        let readers: OpenReads = Arc::new(Mutex::new(Ok(HashMap::new())));
        let receiving = tokio::spawn(distribute_replies(messages, readers.clone()));
        Ok(Self { commands, readers, next_number: AtomicU64::new(1), receiving })
    }

    /// Why a read gets no more replies.
    fn fault(&self) -> CallFault {
        let ended = self.readers.lock().as_ref().err().cloned();
        ended.unwrap_or_else(|| CallFault::Lost("it sent more blocks than requested".to_owned()))
    }
}

impl Drop for ReadStream {
    fn drop(&mut self) {
        self.receiving.abort();
    }
}

struct EncodedCommands;

impl PartMaker for EncodedCommands {
    type Item = FramePart;

    fn part(&mut self, part: FramePart) -> Option<FramePart> {
        Some(part)
    }
}

/// Passes each reply to its read, until the stream ends.
async fn distribute_replies(mut messages: MessageReader<Body>, readers: OpenReads) {
    let status = loop {
        let reply = match messages.next_without_timeout(MESSAGE_BYTES_MAX).await {
            Ok(Some(message)) => v1::BlocksReply::decode(message),
            Ok(None) => break end_of(messages.trailers()),
            Err(status) => break status,
        };
        let Ok(reply) = reply else { break Status::internal("a reply to a read is malformed") };
        let v1::BlocksReply { number, last, .. } = reply;
        if let Ok(readers) = &mut *readers.lock()
            && let Some(reader) = readers.get(&number)
            && (reader.try_send(Box::new(reply)).is_err() || last)
        {
            readers.remove(&number);
        }
    };
    *readers.lock() = Err(CallFault::of(&status));
}

/// A read that was sent. Dropping it cancels the rest.
pub(super) struct RemoteRead {
    url: Arc<str>,
    stream: Arc<ReadStream>,
    number: u64,
    replies: mpsc::Receiver<Box<v1::BlocksReply>>,
    credit: Credit,
    is_complete: bool,
    load: Load,
}

impl RemoteRead {
    /// Waits until the drive has opened the shard, and returns its blocks.
    ///
    /// # Errors
    /// The drive's error, or why the stream ended.
    pub(super) async fn blocks(mut self, read: &ShardRead) -> Result<BlockStream, CallFault> {
        let drive = read.drive;
        let first = self.receive().await?;
        let rest = stream::unfold((!self.is_complete).then_some(self), move |remote| async move {
            let mut remote = remote?;
            let late = |_| Err(CallFault::Lost(format!("no progress within {STREAM_IDLE:?}")));
            match tokio::time::timeout(STREAM_IDLE, remote.receive()).await.unwrap_or_else(late) {
                Ok(bytes) if bytes.is_empty() => None,
                Ok(bytes) => Some((Ok(bytes), (!remote.is_complete).then_some(remote))),
                Err(fault) => Some((Err(fault.error(&remote.url, drive)), None)),
            }
        });
        let first = stream::iter((!first.is_empty()).then_some(Ok(first)));
        Ok(first.chain(rest).map(|bytes| bytes.map(Blocks::unseen)).boxed())
    }

    /// Receives the blocks of the next reply, and gives the peer credit for more.
    async fn receive(&mut self) -> Result<Bytes, CallFault> {
        let reply = self.replies.recv().await.ok_or_else(|| self.stream.fault())?;
        self.is_complete = reply.last;
        if let Some(error) = &reply.error {
            let error = wire::read_drive_error(error);
            return Err(error.map_or_else(|e| CallFault::Lost(e.to_string()), CallFault::Refused));
        }
        let credit_blocks = self.credit.renew(reply.blocks.len(), self.load.total.load(Relaxed));
        if credit_blocks > 0 && !reply.last {
            let part = self.part(&v1::ReadCommand { credit_blocks, ..Default::default() });
            // If the stream is lost, waiting for the next reply reports that.
            let _ = self.stream.commands.send(Ok(part)).await;
        }
        Ok(reply.blocks)
    }

    fn part(&self, command: &v1::ReadCommand) -> FramePart {
        FramePart::new(self.number, PartKind::Read, command)
    }
}

impl Drop for RemoteRead {
    fn drop(&mut self) {
        if self.is_complete {
            return;
        }
        if let Ok(readers) = &mut *self.stream.readers.lock() {
            readers.remove(&self.number);
        }
        // If the queue is full, the cancel is dropped. The peer then ends the read when its wait
        // for credit times out.
        let cancel = self.part(&v1::ReadCommand { cancel: true, ..Default::default() });
        let _ = self.stream.commands.try_send(Ok(cancel));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_shrinks_on_a_busy_connection_and_grows_again() {
        let mut credit = Credit::new(45, 128 << 10, 2 << 20);
        let mut take = |blocks: usize, load_mib: u64| credit.renew(blocks << 17, load_mib << 20);
        assert_eq!(take(0, 4), 16);
        assert_eq!([take(8, 100), take(4, 100), take(4, 100)], [0, 0, 4]);
        assert_eq!(take(8, 100), 8, "a chunk that exceeded the credit is paid for");
        assert_eq!([take(4, 2), take(4, 2), take(4, 2)], [16, 1, 0]);
        assert_eq!(Credit::new(9, 1 << 20, 2 << 20).renew(0, 100 << 20), 1);
    }
}
