//! The threads that read and verify blocks for clients.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use holdfast_blocking::Thread;
use holdfast_types::seam::Clock;
use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use crate::{
    directory::CacheDirectory,
    layout::StripeBlocks,
    state::{ChangeFault, DiskCacheState},
};

/// Each thread has one read in flight. The fewest keep one NVMe drive busy, and the most an array
/// of eight.
const THREADS_MIN: usize = 16;
const THREADS_MAX: usize = 128;

/// While this many reads are queued, any further read is a miss at once.
const QUEUED_READS_MAX: usize = 4096;

/// A read of stripes that follow each other in one file.
pub(crate) struct QueuedRead {
    pub(crate) directory: Arc<CacheDirectory>,
    pub(crate) stripes: Vec<StripeBlocks>,
    /// Gets the payloads of the stripes before the first that is not intact.
    pub(crate) reply: oneshot::Sender<Vec<Bytes>>,
}

/// What the reader threads share.
pub(crate) struct CacheReaders {
    state: Weak<Mutex<DiskCacheState>>,
    clock: Arc<dyn Clock>,
    /// `None` once the threads are to end.
    queue: Mutex<Option<VecDeque<QueuedRead>>>,
    changed: Condvar,
}

impl CacheReaders {
    pub(crate) fn new(state: Weak<Mutex<DiskCacheState>>, clock: Arc<dyn Clock>) -> Arc<Self> {
        let queue = Mutex::new(Some(VecDeque::new()));
        Arc::new(Self { state, clock, queue, changed: Condvar::new() })
    }

    /// Starts a thread for each processor, because it takes many processors to verify and send
    /// what several drives deliver.
    pub(crate) fn start(self: &Arc<Self>) -> io::Result<()> {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        for _ in 0..processors.clamp(THREADS_MIN, THREADS_MAX) {
            let readers = self.clone();
            Thread::spawn("cache-read", async move { readers.run() })?;
        }
        Ok(())
    }

    pub(crate) fn stop(&self) {
        *self.queue.lock() = None;
        self.changed.notify_all();
    }

    /// Drops the read if the queue is full.
    pub(crate) fn submit(&self, read: QueuedRead) {
        if let Some(queue) = self.queue.lock().as_mut().filter(|it| it.len() < QUEUED_READS_MAX) {
            queue.push_back(read);
        }
        self.changed.notify_one();
    }

    fn run(&self) {
        while let Some(read) = self.next() {
            if !read.reply.is_closed()
                && let Some(payloads) = self.read(&read.directory, &read.stripes)
            {
                // The request may have stopped waiting.
                let _ = read.reply.send(payloads);
            }
        }
    }

    fn next(&self) -> Option<QueuedRead> {
        let mut queue = self.queue.lock();
        loop {
            if let Some(read) = queue.as_mut()?.pop_front() {
                return Some(read);
            }
            self.changed.wait(&mut queue);
        }
    }

    fn read(&self, directory: &CacheDirectory, stripes: &[StripeBlocks]) -> Option<Vec<Bytes>> {
        let id = stripes[0].file().id;
        let began = self.clock.monotonic_micros();
        // Requests that were queued before a pause do not wait for the slow disk either.
        if self.state.upgrade()?.lock().are_reads_paused(began) {
            return None;
        }
        let mut payloads = Vec::new();
        let mut hit_bytes = 0;
        let mut failure = None;
        match directory.read(stripes) {
            Ok(buffers) => {
                for (blocks, slots) in stripes.iter().zip(buffers) {
                    match blocks.decode(slots) {
                        Ok(verified) => payloads.extend(verified),
                        Err(fault) => {
                            failure = Some((ChangeFault::Slot(fault), blocks.mask()));
                            break;
                        }
                    }
                    hit_bytes += blocks.stored_bytes();
                }
            }
            Err(error) => {
                let all = stripes.iter().fold(0, |mask, blocks| mask | blocks.mask());
                failure = Some((ChangeFault::Disk(error), all));
            }
        }
        let ended = self.clock.monotonic_micros();
        let state = self.state.upgrade()?;
        let mut state = state.lock();
        if hit_bytes > 0 {
            state.stats.hit_bytes += hit_bytes;
            state.speeds.record_read(began, ended, hit_bytes);
            state.touch(id);
        }
        if let Some((fault, mask)) = failure {
            state.record_fault(&fault);
            state.index.forget_blocks(id, mask);
        }
        Some(payloads)
    }
}
