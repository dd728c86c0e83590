//! The fabric's limits and timeouts, each with its reason.
//!
//! An *exchange* is a long-lived stream of *calls*, and a call is a batch of requests to drives. A
//! *read stream* is a long-lived stream that carries many shard reads. A reader's *credit* is the
//! number of blocks that it allows the peer to send. A *bulk connection* carries uploads and large
//! reports. A *session* is a group of connections to one peer, with a common key. A *first message*
//! is the message that a request's signature covers.

use std::time::Duration;

use holdfast_types::{Backoff, limits};

/// The number of exchanges with one peer, each on its own connection. The last one carries large
/// calls and large replies, so that they do not delay the small ones on the others.
pub(crate) const CONTROL_CONNECTIONS: usize = 3;

/// When this many small calls are queued for one exchange, the next exchange is used too. With
/// fewer calls, sharing a frame is cheaper than a second connection. With more, the single task at
/// each end becomes the bottleneck.
pub(crate) const CALLS_SHARING: usize = 64;

/// The most calls or replies in the queue of one exchange. When it is full, senders wait.
pub(crate) const CALLS_QUEUED: usize = 1024;

/// Calls or replies are added to a frame until it reaches this size. The last call or reply may
/// take the frame beyond this size.
pub(crate) const EXCHANGE_FRAME_BYTES: usize = 256 << 10;

/// A call above this size is large. Several hundred small calls add up to the same size.
pub(crate) const LARGE_CALL_BYTES: usize = 256 << 10;

/// A call with this many requests is served in a task of its own, as a scan is.
pub(crate) const HEAVY_CALL_REQUESTS: usize = 64;

/// The longest frame of an exchange: a nearly full frame, plus the longest call.
pub(crate) const EXCHANGE_MESSAGE_BYTES_MAX: usize =
    limits::CONTROL_MESSAGE_BYTES_MAX + EXCHANGE_FRAME_BYTES + (4 << 10);

/// The number of bulk connections to one peer. They never carry calls.
pub const BULK_CONNECTIONS: usize = 4;

/// The most bytes of blocks that are joined into one message.
pub(crate) const JOINED_BYTES_MAX: usize = 1 << 20;

/// Connections for read streams to one peer. They carry no uploads, which would delay the credits.
pub(crate) const READ_CONNECTIONS: usize = 4;

/// Reads use the same connection until their windows add up to this size, so that they share frames
/// and the connection's task is woken less often. The window of a read is how far the peer may send
/// ahead of the reader.
pub(crate) const READ_SHARING_BYTES: u64 = 2 << 20;

/// When the windows of a connection's reads add up to more than this, each window shrinks. At least
/// half of this amount stays in flight, which makes 8 MiB on a session's four connections. That
/// keeps the network busy, because sending 8 MiB takes 0.3 ms at 200 Gbit/s.
pub(crate) const READ_CONNECTION_BYTES: u64 = 4 << 20;

/// The HTTP/2 window of a read stream. It is never used up, because credits limit the memory.
pub(crate) const READ_STREAM_WINDOW_BYTES: u32 = 1 << 30;

/// The most commands in the queue of one read stream. When it is full, readers wait.
pub(crate) const READ_COMMANDS_QUEUED: usize = 16_384;

/// The most credit that one command gives. A window has far fewer blocks.
pub(crate) const READ_CREDIT_BLOCKS_MAX: u32 = 1 << 16;

/// A read that gets no credit for this long is ended. The time exceeds [`STREAM_IDLE`], because the
/// reader may wait that long for another shard before it takes more blocks of this one.
pub(crate) const READ_CREDIT_WAIT: Duration = STREAM_IDLE.saturating_mul(2);

/// The HTTP/2 window of a response other than a read stream. It limits the memory of bytes that
/// were received but not yet consumed.
pub(crate) const fn response_window_bytes(chunk_bytes: u32) -> u32 {
    2 * chunk_bytes
}

/// The HTTP/2 window of one connection, at its maximum. The windows of the streams already limit
/// the receiver's memory. If a few stalled streams could fill the connection's window, they would
/// block all others.
pub const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

/// The largest HTTP/2 frame that a server receives on a connection with small buffers.
pub const FRAME_BYTES: u32 = limits::CHUNK_BYTES as u32;

/// Streams a peer may have open on one connection.
pub const STREAMS_PER_CONNECTION_MAX: u32 = 1024;

/// A connection that has received nothing for this long gets a ping.
pub const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// A connection is dead if its ping gets no reply within this time. The interval and the timeout
/// add up to less than `STREAM_IDLE`, so a dead connection is found before its streams time out.
pub const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time allowed to connect and open a session. Each wait of a caller for a session lasts at
/// most twice as long.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before an unreachable peer is tried again. A peer that comes back is noticed within
/// the longest pause. A restarted node reports ready after a second, and its peers must have
/// reconnected and probed its drives by then.
pub(crate) const BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(100), Duration::from_millis(400));

/// The pause between two probes of a session, which notice a lost peer even without traffic.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The padding of a large probe. It is longer than a jumbo frame, so the probe needs packets of the
/// largest size that its path claims to carry.
pub(crate) const PROBE_PADDING_BYTES: usize = 10 << 10;

/// One in this many probes of an open session is large, so that idle links carry little.
pub(crate) const PROBES_PER_LARGE: u32 = 6;

/// The longest time without progress on an upload or a shard read.
pub(crate) const STREAM_IDLE: Duration = Duration::from_micros(limits::STREAM_IDLE_MICROS);

/// The longest pause between two messages of an upload. It is generous because an S3 client may be
/// slow. The gateway ends the uploads of silent clients, and pings notice a lost peer.
pub(crate) const UPLOAD_SILENCE: Duration = Duration::from_secs(3600);

/// The most first messages that are read at a time, before their senders are authenticated. A
/// peer's message arrives within a few round trips.
pub(crate) const FIRST_MESSAGES_MAX: usize = 4096;

/// The most bytes that all those first messages hold together: twice the longest message.
pub(crate) const FIRST_MESSAGE_BYTES_MAX: usize = 2 * (limits::CONTROL_MESSAGE_BYTES_MAX + 5);

/// The longest handshake, which has only IDs, numbers and a URL. Any client can send one.
pub(crate) const HANDSHAKE_BYTES_MAX: usize = 4 << 10;

/// The longest first message of an upload. That message lists at most sixteen target drives and
/// their keys, so a valid one is much shorter.
pub(crate) const STREAM_OPENING_BYTES_MAX: usize = 64 << 10;

/// The default limit on the concurrent calls of all peers. More are refused as overloaded.
pub const CALLS_MAX: usize = 4096;

/// The default limit on the bytes of calls that a node holds for its peers at a time.
pub(crate) const CALL_BYTES_MAX: usize = 512 << 20;

/// The default limit on the concurrent shard reads of all peers, and separately on their uploads.
/// Each has a limited number of bytes in flight, so this also limits their memory.
pub(crate) const STREAMS_MAX: usize = 1024;

/// The most exchanges and read streams that a node serves, enough for 4,096 sessions. Each tokio
/// runtime of each peer may open a session. Without this separate limit, the streams of those
/// sessions would use up [`STREAMS_MAX`].
pub(crate) const EXCHANGES_MAX: usize = 4096 * (CONTROL_CONNECTIONS + READ_CONNECTIONS);

/// The longest message of an upload or a read. It fits one block of the maximum size, or several
/// smaller blocks.
pub const MESSAGE_BYTES_MAX: usize = limits::BLOCK_BYTES_MAX as usize + 1024;

/// The length of the queue between an upload and its connection. While the connection sends one
/// message, the next one is queued, and the sender prepares a third.
pub(crate) const MESSAGES_IN_FLIGHT: usize = 1;

/// The most bytes of requests in one message of a call. A larger batch is sent as several messages,
/// one after the other. The other half of the message limit is a margin for the encoding.
pub(crate) const CALL_BATCH_BYTES: usize = limits::CONTROL_MESSAGE_BYTES_MAX / 2;

const _: () = assert!(
    // A receiver replenishes a window only after a third of it has been consumed.
    STREAMS_PER_CONNECTION_MAX as u64 * limits::UPLOAD_WINDOW_BYTES as u64 * 3 / 2
        < CONNECTION_WINDOW_BYTES as u64,
    "stalled streams must not use up their connection's flow control window"
);
const _: () = assert!(
    limits::CHUNK_BYTES_LARGE < MESSAGE_BYTES_MAX,
    "nodes with different chunk sizes can read from each other"
);
const _: () = assert!(
    FIRST_MESSAGES_MAX * HANDSHAKE_BYTES_MAX <= FIRST_MESSAGE_BYTES_MAX,
    "the handshakes of all unauthenticated peers must fit in FIRST_MESSAGE_BYTES_MAX"
);
const _: () = assert!(
    2 * CONNECT_TIMEOUT.as_micros() < limits::CALL_MICROS as u128,
    "a call must have time to reconnect after a broken connection"
);
const _: () = assert!(
    KEEP_ALIVE_INTERVAL.as_micros() + KEEP_ALIVE_TIMEOUT.as_micros()
        < limits::STREAM_IDLE_MICROS as u128,
    "a dead connection must be detected before its streams time out"
);
