//! Sizes and timeouts.

use std::time::Duration;

/// The size of a block. It divides the 8 MiB parts of AWS's clients. Smaller blocks would cost more
/// disk reads, and larger ones more memory for each reader.
pub(crate) const BLOCK_BYTES: u64 = 512 << 10;

/// How many runs a reader requests from the disk before it needs them. A *run* is consecutive
/// cached pieces, which take one read of the disk and one message to the connection.
pub(crate) const READ_AHEAD_RUNS: usize = 2;

/// The length of a long run. The thread switches for a single block cost half as much as reading
/// and sending it.
pub(crate) const LONG_RUN_BYTES: u64 = 8 * BLOCK_BYTES;

/// The most readers with long runs. The runs of the others have one piece, so that the queue of a
/// slow disk stays short.
const LONG_READERS_MAX: u64 = 32;

/// A reader joins a fetch only if that is at most this far behind it. The reader's client gets no
/// byte while the fetch catches up.
pub(crate) const JOIN_DISTANCE_BYTES: u64 = 2 * BLOCK_BYTES;

/// At each multiple of this offset, a reader leaves its fetch if the rest of its range is cached.
pub(crate) const LEAVE_FETCH_EVERY_BYTES: u64 = 16 * BLOCK_BYTES;

/// It also leaves its fetch for this many cached bytes, if it can request the range behind them.
pub(crate) const SKIPPED_BYTES_MIN: u64 = 32 * BLOCK_BYTES;

/// If the memory cannot hold a range up to this size, its reader relies on the disk to take it.
/// A spare response would carry much of such a range, so a burst of equal ones would not be shared.
pub(crate) const UNHELD_RANGE_BYTES_MAX: u64 = 16 << 20;

/// The most memory that a request holds: its read-ahead or its fetch, the buffers of its two
/// connections, and what the allocator wastes on them.
const REQUEST_BYTES: u64 = 4 << 20;

/// The memory that is not divided: the program, and freed blocks that the allocator still holds.
const RESERVED_BYTES: u64 = 128 << 20;

/// A response body up to this size is read even if its bytes are cached. Dropping it would close
/// its connection, and most of it would arrive anyway.
pub(crate) const DROPPED_BODY_BYTES_MIN: u64 = 128 << 10;

/// A request body up to this size is buffered, so that it can use a pooled connection.
pub(crate) const BUFFERED_BODY_BYTES_MAX: u64 = 64 << 10;

/// The time limit for receiving such a body.
pub(crate) const BUFFERED_BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a request waits for memory. It is less than the 60 s after which AWS's clients give up.
pub(crate) const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a request waits for the response to an equal request, in order to share its body.
pub(crate) const SHARE_TIMEOUT: Duration = Duration::from_secs(2);

/// A fetch is started again if no node has sent a byte for this long.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// While other bytes arrive, it is started again after this many times as long.
pub(crate) const BUSY_STALL_TIMEOUTS: u32 = 4;

/// After this many stalls in a row, a reader waits without a limit, because the store is slow.
pub(crate) const STALLS_MAX: u32 = 2;

/// A reader gives up after this many fetches in a row that bring it no byte.
pub(crate) const REFETCHES_MAX: u32 = 3;

/// How long a request with the cache's own key waits for its response, or for more of its body.
pub(crate) const OWN_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The longest listing or other document that such a request reads.
pub(crate) const OWN_BODY_BYTES_MAX: usize = 32 << 20;

/// The shares of the process's memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProxyMemory {
    /// Cached blocks.
    pub blocks_bytes: u64,
    /// Blocks that wait for the disk. They cannot be read from there yet, so this share is smaller
    /// than that of the cached blocks, which still has them.
    pub disk_queue_bytes: u64,
    /// The headers of known objects.
    pub headers_bytes: u64,
    /// The limit on concurrent requests. Further requests wait.
    pub requests: usize,
}

impl ProxyMemory {
    /// Divides `memory_bytes`. `blocks_bytes` is the operator's setting, which is kept between
    /// 16 MiB, the least that lets readers share a fetch, and a fifth of the memory.
    #[must_use]
    pub fn of(memory_bytes: u64, blocks_bytes: Option<u64>) -> Self {
        let shared_bytes = memory_bytes.saturating_sub(RESERVED_BYTES);
        let blocks_bytes = blocks_bytes.unwrap_or(4 << 30).min(shared_bytes / 5).max(16 << 20);
        Self {
            blocks_bytes,
            disk_queue_bytes: blocks_bytes / 2,
            headers_bytes: (memory_bytes / 64).min(256 << 20),
            requests: (shared_bytes / 2 / REQUEST_BYTES).clamp(1, 16_384) as usize,
        }
    }

    /// How many readers may have long runs at once. Each holds its read-ahead and the two runs that
    /// are being sent. Even if all those blocks were evicted, they would take only half as much
    /// memory as the cached ones.
    pub(crate) fn long_readers(&self) -> usize {
        let reader_bytes = (READ_AHEAD_RUNS as u64 + 2) * LONG_RUN_BYTES;
        (self.blocks_bytes / 2 / reader_bytes).min(LONG_READERS_MAX) as usize
    }
}
