//! [`ReadBuffer`]: reused memory for reads of shards. Reuse is faster, because a new buffer would
//! have to be zeroed first, and would not be in the processor's cache.

use bytes::Bytes;

use crate::device::{AlignedBuf, BufPool};

/// Buffers shorter than this are allocated with their exact length instead of coming from a pool,
/// so that no buffer takes more than four times the memory that it needs.
pub(super) const POOLED_BYTES_MIN: usize = 32 << 10;

/// Pools for 128 KiB to 1 MiB, which all drives share. They grow with the reads in flight, and an
/// idle node keeps at most 8 MiB in them.
static POOLS: [BufPool; 4] = [
    BufPool::new(128 << 10, 16),
    BufPool::new(256 << 10, 8),
    BufPool::new(512 << 10, 4),
    BufPool::new(1 << 20, 2),
];

/// An aligned buffer that returns to its pool when it is dropped.
pub(super) struct ReadBuffer {
    /// The memory. It is `None` only while the `ReadBuffer` is being dropped.
    buffer: Option<AlignedBuf>,
    pool: Option<&'static BufPool>,
}

impl ReadBuffer {
    /// A buffer of `len` bytes. It may hold an earlier read, so the caller has to fill all of it.
    pub(super) fn take(len: usize) -> Self {
        let class = len.div_ceil(128 << 10).next_power_of_two().ilog2();
        let pool = POOLS.get(class as usize).filter(|_| len >= POOLED_BYTES_MIN);
        let buffer = pool.map_or_else(|| AlignedBuf::zeroed(len), |pool| pool.take(len));
        Self { buffer: Some(buffer), pool }
    }

    pub(super) fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for ReadBuffer {
    fn as_ref(&self) -> &[u8] {
        self.buffer.as_deref().unwrap_or_default()
    }
}

impl AsMut<[u8]> for ReadBuffer {
    fn as_mut(&mut self) -> &mut [u8] {
        self.buffer.as_deref_mut().unwrap_or_default()
    }
}

impl Drop for ReadBuffer {
    fn drop(&mut self) {
        if let Some((pool, buffer)) = self.pool.zip(self.buffer.take()) {
            pool.give(buffer);
        }
    }
}
