//! Computes the MD5 and one additional checksum of a body while the engine reads it.
//!
//! The MD5 of a single body runs at 0.7 GB/s. If it ran on the request's own task, it would limit
//! the speed of every PUT and account for half of the PUT's work. So only short bodies are hashed
//! inline, which is cheaper than waking another thread. Longer ones are hashed together with other
//! bodies in the hash pool, while the engine encodes and sends their bytes. If the
//! checksum is slower than the pool's MD5, the body is instead hashed in batches on a blocking
//! thread. A fast checksum without an MD5 is always computed inline.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use tokio::task::JoinHandle;

use crate::{
    StoreError,
    checksum::{Algorithm, BodyDigest, Digester},
    hash_pool::PooledBody,
};

/// Up to this many bytes of a body are hashed inline, which takes about 400 us.
const INLINE_BYTES: u64 = 256 << 10;

/// A body with at least this declared length is hashed on another thread from its first byte.
const LONG_BYTES: u64 = 4 * INLINE_BYTES;

/// The smallest batch for a blocking thread. Its 800 us of hashing justify about 20 us of wake-ups.
const BATCH_BYTES: usize = 512 << 10;

/// A body is not read further while more than this many bytes wait for its [`DedicatedHasher`].
/// This limits the memory of one upload.
const BACKLOG_BYTES_MAX: usize = 4 << 20;

/// The hash state of one body, and the bytes that it has yet to hash.
pub struct BodyHasher {
    total: u64,
    /// The hashing moves to another thread when `total` exceeds this.
    inline_bytes: u64,
    state: HashingState,
}

enum HashingState {
    Here(Box<Digester>),
    Pooled(PooledBody),
    Dedicated(DedicatedHasher),
    Gone,
}

impl BodyHasher {
    /// `length` is the declared length of the body, if it has one.
    #[must_use]
    pub fn new(algorithm: Option<Algorithm>, length: Option<u64>) -> Self {
        let inline_bytes = match length {
            // Simulated nodes would otherwise share the process's pool.
            _ if holdfast_blocking::is_simulated() => u64::MAX,
            Some(LONG_BYTES..) => 0,
            _ => INLINE_BYTES,
        };
        Self { inline_bytes, ..Self::inline(algorithm) }
    }

    /// A hasher that uses no other thread, however long the body is.
    #[must_use]
    pub fn inline(algorithm: Option<Algorithm>) -> Self {
        let state = HashingState::Here(Box::new(Digester::new(algorithm)));
        Self { total: 0, inline_bytes: u64::MAX, state }
    }

    /// Leaves the MD5 out if the additional checksum allows it. Call this before the first bytes.
    pub fn skip_md5(&mut self) {
        if let HashingState::Here(hashes) = &mut self.state {
            hashes.skip_md5();
        }
    }

    /// Adds the next bytes of the body. They are shared, not copied.
    pub fn push(&mut self, bytes: &Bytes) {
        self.total += bytes.len() as u64;
        if self.total > self.inline_bytes {
            self.offload_hashing();
        }
        match &mut self.state {
            HashingState::Here(hashes) => hashes.update(bytes),
            HashingState::Pooled(body) => body.push(bytes),
            HashingState::Dedicated(alone) => alone.push(bytes),
            HashingState::Gone => unreachable!("nothing is pushed after the end"),
        }
    }

    /// Ready when more bytes may be pushed.
    pub fn poll_room(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StoreError>> {
        match &mut self.state {
            HashingState::Pooled(body) => body.poll_room(context).map_err(|_| lost()),
            HashingState::Dedicated(alone) => alone.poll_room(context),
            HashingState::Here(_) | HashingState::Gone => Poll::Ready(Ok(())),
        }
    }

    /// The hashes of everything pushed. Must not be called again after it has returned `Ready`.
    pub fn poll_finish(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<BodyDigest, StoreError>> {
        match &mut self.state {
            HashingState::Pooled(body) => {
                let hashes = ready!(body.poll_finish(context)).map_err(|_| lost())?;
                self.state = HashingState::Here(hashes);
            }
            HashingState::Dedicated(alone) => {
                let hashes = ready!(alone.poll_finish(context))?;
                self.state = HashingState::Here(hashes);
            }
            HashingState::Here(_) | HashingState::Gone => {}
        }
        match std::mem::replace(&mut self.state, HashingState::Gone) {
            HashingState::Here(hashes) => Poll::Ready(Ok(hashes.finish())),
            _ => Poll::Ready(Err(lost())),
        }
    }

    /// Moves the hashing to the pool or to a blocking thread, unless it has already moved.
    fn offload_hashing(&mut self) {
        self.state = match std::mem::replace(&mut self.state, HashingState::Gone) {
            HashingState::Here(hashes) if hashes.is_slow() => {
                HashingState::Dedicated(DedicatedHasher::new(hashes))
            }
            HashingState::Here(hashes) if hashes.has_md5() => {
                HashingState::Pooled(PooledBody::new(hashes))
            }
            elsewhere => elsewhere,
        };
    }
}

/// Hashes one body in batches on a blocking thread.
struct DedicatedHasher {
    /// `None` while a batch is being hashed.
    hashes: Option<Box<Digester>>,
    away: Option<JoinHandle<Box<Digester>>>,
    backlog: Vec<Bytes>,
    backlog_bytes: usize,
}

impl DedicatedHasher {
    const fn new(hashes: Box<Digester>) -> Self {
        Self { hashes: Some(hashes), away: None, backlog: Vec::new(), backlog_bytes: 0 }
    }

    fn push(&mut self, bytes: &Bytes) {
        self.backlog_bytes += bytes.len();
        self.backlog.push(bytes.clone());
        self.send_batch();
    }

    fn poll_room(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StoreError>> {
        while self.backlog_bytes > BACKLOG_BYTES_MAX {
            ready!(self.poll_batch_done(context))?;
            self.send_batch();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_finish(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Box<Digester>, StoreError>> {
        ready!(self.poll_batch_done(context))?;
        if self.backlog_bytes >= BATCH_BYTES {
            self.send_batch();
            ready!(self.poll_batch_done(context))?;
        }
        let Some(mut hashes) = self.hashes.take() else { return Poll::Ready(Err(lost())) };
        self.backlog.drain(..).for_each(|bytes| hashes.update(&bytes));
        Poll::Ready(Ok(hashes))
    }

    fn send_batch(&mut self) {
        if self.backlog_bytes < BATCH_BYTES {
            return;
        }
        let Some(mut hashes) = self.hashes.take() else { return };
        let batch = std::mem::take(&mut self.backlog);
        self.backlog_bytes = 0;
        self.away = Some(holdfast_blocking::spawn(move || {
            batch.iter().for_each(|bytes| hashes.update(bytes));
            hashes
        }));
    }

    fn poll_batch_done(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StoreError>> {
        if let Some(job) = &mut self.away {
            let hashes = ready!(Pin::new(job).poll(context)).map_err(|_| lost())?;
            (self.hashes, self.away) = (Some(hashes), None);
        }
        Poll::Ready(Ok(()))
    }
}

fn lost() -> StoreError {
    StoreError::Internal {
        message: "cannot hash the body: the hashing thread ended early".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hashes are the same on whichever thread they are computed. Bodies with sizes around the
    /// thresholds are pushed in uneven pieces, and compared with hashing in a single pass.
    #[tokio::test]
    async fn inline_and_offloaded_hashes_agree() {
        let sizes = [0, 1, 262_144, 262_145, 800_000, 9_000_000];
        let algorithms = [Algorithm::Crc32c, Algorithm::Sha256];
        for (algorithm, size) in algorithms.iter().flat_map(|a| sizes.map(|size| (*a, size))) {
            let body = Bytes::from((0..size).map(|at: u32| (at % 251) as u8).collect::<Vec<_>>());
            let announced = (size % 2 == 0).then_some(u64::from(size));
            let mut lane = BodyHasher::new(Some(algorithm), announced);
            let mut rest = body.clone();
            while !rest.is_empty() {
                std::future::poll_fn(|context| lane.poll_room(context)).await.unwrap();
                lane.push(&rest.split_to(rest.len().min(70_001)));
            }
            let digest = std::future::poll_fn(|context| lane.poll_finish(context)).await.unwrap();
            let mut whole = Digester::new(Some(algorithm));
            whole.update(&body);
            assert_eq!(digest, whole.finish(), "{size}");
        }
    }

    /// A body without an MD5 has the same checksum, and needs no other thread for a fast one: this
    /// test has no runtime. The MD5 stays if it is the checksum.
    #[test]
    fn the_md5_can_be_left_out() {
        for (algorithm, size) in [(Algorithm::DEFAULT, 3 << 20), (Algorithm::Md5, 100)] {
            let body = Bytes::from(vec![7; size]);
            let mut hasher = BodyHasher::new(Some(algorithm), Some(size as u64));
            hasher.skip_md5();
            hasher.push(&body);
            let mut whole = Digester::new(Some(algorithm));
            whole.update(&body);
            let mut expected = whole.finish();
            if algorithm != Algorithm::Md5 {
                expected.etag.clear();
            }
            let digest = hasher.poll_finish(&mut Context::from_waker(std::task::Waker::noop()));
            assert_eq!(digest, Poll::Ready(Ok(expected)));
        }
    }
}
