//! [`IoPool`]: a few threads that make the blocking calls to one drive's device. A hung drive
//! therefore blocks only its own threads (INV-ACTOR-1, docs/internals/drive.md).
//!
//! There is one bounded queue for each [`Priority`]. A full queue rejects a job, and the caller
//! then replies `Overloaded`. Jobs are futures that suspend only in a simulation: see [`Thread`].

use std::{collections::VecDeque, io, panic::AssertUnwindSafe, sync::Arc, task::Poll};

use futures::{FutureExt as _, future::BoxFuture};
use holdfast_blocking::Thread;
use holdfast_types::ErrorClass;
use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;

/// The priority of a job, from highest to lowest.
#[derive(Clone, Copy, PartialEq, Eq, Debug, PartialOrd, Ord)]
pub enum Priority {
    /// A client is waiting for the job.
    Foreground = 0,
    /// All maintenance except the scrub, such as checkpoints, merges and compaction.
    Heal = 1,
    /// The scrub, which runs only when no other job is queued.
    Scrub = 2,
}

const PRIORITIES: usize = 3;

/// Why a job was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PoolRefusal {
    /// The queue of its priority is full.
    #[error("the drive's I/O queue is full")]
    Full,
    /// The drive is being closed.
    #[error("the drive is being closed")]
    Closed,
}

impl PoolRefusal {
    /// The class of the reply. A closed drive is unavailable, so that a write goes on without it.
    pub(crate) const fn class(self) -> ErrorClass {
        match self {
            Self::Full => ErrorClass::Overloaded,
            Self::Closed => ErrorClass::Unavailable,
        }
    }
}

type IoWork = BoxFuture<'static, ()>;

#[derive(Default)]
struct IoPoolState {
    queues: [VecDeque<IoWork>; PRIORITIES],
    closed: bool,
    /// The number of running jobs with less than foreground priority.
    background: usize,
}

struct IoPoolShared {
    state: Mutex<IoPoolState>,
    woken: Condvar,
    /// Replaces `woken` in a simulation.
    woken_tasks: Option<Notify>,
    depth: usize,
    /// The limit for `background`. It leaves one thread for clients, if the pool has more than one.
    background_max: usize,
}

/// A handle to a pool; clones share the pool. Its threads run until [`IoPool::close`].
#[derive(Clone)]
pub struct IoPool {
    shared: Arc<IoPoolShared>,
    threads: Arc<Mutex<Vec<Thread>>>,
}

impl IoPool {
    /// A pool of `threads` threads whose queues take `depth` jobs each.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub fn start(name: &str, threads: usize, depth: usize) -> io::Result<Self> {
        assert!(threads > 0 && depth > 0);
        let shared = Arc::new(IoPoolShared {
            state: Mutex::default(),
            woken: Condvar::new(),
            woken_tasks: holdfast_blocking::is_simulated().then(Notify::new),
            depth,
            background_max: threads.saturating_sub(1).max(1),
        });
        let pool = Self { shared, threads: Arc::default() };
        for _ in 0..threads {
            let worker = IoWorker(Arc::clone(&pool.shared));
            match Thread::spawn(name, worker.run()) {
                Ok(thread) => pool.threads.lock().push(thread),
                Err(error) => {
                    pool.close();
                    return Err(error);
                }
            }
        }
        Ok(pool)
    }

    /// Queues a job.
    ///
    /// # Errors
    /// [`PoolRefusal`]; the job is dropped.
    pub fn submit(
        &self,
        priority: Priority,
        job: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(), PoolRefusal> {
        self.queue(priority, self.shared.depth, job)
    }

    /// Queues one of the drive's own jobs, even if the queue is full. Such jobs do maintenance or
    /// continue an admitted upload, so their number is limited. If one were dropped, the drive
    /// would wait forever for its outcome.
    ///
    /// # Errors
    /// [`PoolRefusal::Closed`]; the job is dropped.
    pub(crate) fn submit_own(
        &self,
        priority: Priority,
        job: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(), PoolRefusal> {
        self.queue(priority, usize::MAX, job)
    }

    fn queue(
        &self,
        priority: Priority,
        depth: usize,
        job: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(), PoolRefusal> {
        let mut state = self.shared.state.lock();
        if state.closed {
            return Err(PoolRefusal::Closed);
        }
        let queue = &mut state.queues[priority as usize];
        if queue.len() >= depth {
            return Err(PoolRefusal::Full);
        }
        queue.push_back(Box::pin(job));
        drop(state);
        self.shared.wake_one();
        Ok(())
    }

    /// Drops the queued jobs and rejects new ones. Each thread ends after its current job.
    pub fn close(&self) {
        self.shared.close();
    }

    /// Closes the pool and waits for its threads to end, after which none of them touches the
    /// device. Blocks, and does so forever if the device hangs.
    pub async fn close_and_join(&self) {
        self.close();
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
            thread.join().await;
        }
    }

    /// Jobs waiting, over all priorities.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.shared.state.lock().queues.iter().map(VecDeque::len).sum()
    }
}

/// One of a pool's threads.
struct IoWorker(Arc<IoPoolShared>);

impl IoWorker {
    async fn run(self) {
        while let Some((job, priority)) = self.0.next().await {
            if AssertUnwindSafe(job).catch_unwind().await.is_err() {
                tracing::error!("a job on an I/O thread panicked");
            }
            if priority > 0 {
                self.0.state.lock().background -= 1;
                self.0.wake_one();
            }
        }
    }
}

impl Drop for IoWorker {
    /// Closes the pool. Killing a simulated node drops its workers, and the queued jobs would
    /// otherwise keep their drive in memory.
    fn drop(&mut self) {
        self.0.close();
    }
}

impl IoPoolShared {
    fn wake_one(&self) {
        if let Some(tasks) = &self.woken_tasks {
            tasks.notify_one();
        } else {
            self.woken.notify_one();
        }
    }

    fn close(&self) {
        let dropped = {
            let mut state = self.state.lock();
            state.closed = true;
            std::mem::take(&mut state.queues)
        };
        self.woken.notify_all();
        if let Some(tasks) = &self.woken_tasks {
            tasks.notify_waiters();
        }
        // Dropping a job sends an error to its caller, which must not happen under the lock.
        drop(dropped);
    }

    /// Waits for the next job; `None` when the pool is closed.
    async fn next(&self) -> Option<(IoWork, usize)> {
        loop {
            match self.poll_next() {
                Poll::Ready(next) => return next,
                Poll::Pending => self.woken_tasks.as_ref()?.notified().await,
            }
        }
    }

    /// Blocks until a job may run or the pool is closed. In a simulation, it returns `Pending`
    /// instead of blocking.
    fn poll_next(&self) -> Poll<Option<(IoWork, usize)>> {
        let mut state = self.state.lock();
        loop {
            if state.closed {
                return Poll::Ready(None);
            }
            let room = state.background < self.background_max;
            let open = if room { PRIORITIES } else { 1 };
            let found = (0..open).find_map(|at| Some((state.queues[at].pop_front()?, at)));
            if let Some((job, priority)) = found {
                state.background += usize::from(priority > 0);
                return Poll::Ready(Some((job, priority)));
            }
            if self.woken_tasks.is_some() {
                return Poll::Pending;
            }
            self.woken.wait(&mut state);
        }
    }
}

impl std::fmt::Debug for IoPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "IoPool({} waiting)", self.waiting())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{channel, sync_channel};

    use super::*;

    /// Jobs run in the order of their priorities, and a full queue rejects a job. The pool's only
    /// thread is blocked while the jobs are queued.
    #[test]
    fn priorities_and_bounds() {
        let pool = IoPool::start("test", 1, 2).unwrap();
        let (release, held) = sync_channel::<()>(0);
        let (started, running) = sync_channel::<()>(0);
        pool.submit(Priority::Foreground, async move {
            started.send(()).unwrap();
            held.recv().unwrap();
        })
        .unwrap();
        running.recv().unwrap();
        let (order, seen) = channel();
        for (priority, number) in [
            (Priority::Scrub, 5),
            (Priority::Heal, 3),
            (Priority::Foreground, 1),
            (Priority::Foreground, 2),
            (Priority::Heal, 4),
        ] {
            let order = order.clone();
            pool.submit(priority, async move { order.send(number).unwrap() }).unwrap();
        }
        assert_eq!(pool.submit(Priority::Heal, async {}), Err(PoolRefusal::Full));
        let own = order.clone();
        pool.submit_own(Priority::Heal, async move { own.send(6).unwrap() }).unwrap();
        drop(order);
        release.send(()).unwrap();
        assert_eq!(seen.iter().collect::<Vec<_>>(), [1, 2, 3, 4, 6, 5]);
        pool.close_and_join().now_or_never().unwrap();
        assert_eq!(pool.submit(Priority::Heal, async {}), Err(PoolRefusal::Closed));
    }

    /// Background jobs never take the last thread, and a job that panics does not end its thread.
    /// One background job blocks one of two threads, and a second background job is queued.
    #[test]
    fn clients_find_a_thread() {
        let pool = IoPool::start("test", 2, 8).unwrap();
        let (release, held) = sync_channel::<()>(0);
        let (done, background_done) = channel();
        pool.submit(Priority::Scrub, async move { held.recv().unwrap() }).unwrap();
        pool.submit(Priority::Scrub, async move { done.send(()).unwrap() }).unwrap();
        for _ in 0..4 {
            pool.submit(Priority::Foreground, async { panic!("caught") }).unwrap();
        }
        let (answer, answered) = channel();
        pool.submit(Priority::Foreground, async move { answer.send(7).unwrap() }).unwrap();
        assert_eq!(answered.recv(), Ok(7));
        assert!(background_done.try_recv().is_err(), "the second one waits for the first");
        release.send(()).unwrap();
        background_done.recv().unwrap();
        pool.close_and_join().now_or_never().unwrap();
    }
}
