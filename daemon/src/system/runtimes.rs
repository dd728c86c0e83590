//! The tokio runtimes of the process.
//!
//! The workers of a runtime share one timer lock, one epoll instance and one queue for wake-ups
//! from other threads. A large machine therefore gets several runtimes, each with its own client
//! connections and its own connections to peers. Workers run on the first one, and long jobs give
//! their items to all of them in turn (`holdfast_jobs::RuntimeRotation`).

use std::io;

use holdfast_node::system::resources;
use tokio::runtime::{Builder, Handle, Runtime};

/// The maximum number of runtimes. There is a limit because each opens its own connections to every
/// peer.
pub(crate) const RUNTIMES_MAX: usize = 16;

/// By default, one runtime is started for each group of this many processors. Smaller runtimes
/// would batch fewer messages into each frame to a peer, and balance their load less well.
const PROCESSORS_PER_RUNTIME: usize = 16;

/// All runtimes of the process.
pub struct Runtimes {
    /// The runtime for startup and workers. It serves clients, too.
    pub first: Runtime,
    others: Vec<Runtime>,
}

impl Runtimes {
    /// Starts `count` runtimes, or as many as suit the machine.
    ///
    /// # Errors
    /// When the system has no threads or descriptors left.
    pub fn start(count: Option<usize>) -> io::Result<Self> {
        let workers = workers_by_runtime(resources::processors(), count);
        let start = |(index, count): (usize, &usize)| {
            let mut builder = Builder::new_multi_thread();
            if workers.len() > 1 {
                builder.worker_threads(*count).thread_name(format!("hf-runtime-{index}"));
            }
            builder.on_thread_park(super::allocator::release_free_memory);
            builder.on_thread_stop(super::thread_cache::close).enable_all().build()
        };
        let mut others = workers.iter().enumerate().map(start).collect::<io::Result<Vec<_>>>()?;
        Ok(Self { first: others.remove(0), others })
    }

    /// The handles of all runtimes but the first.
    #[must_use]
    pub fn others(&self) -> Vec<Handle> {
        self.others.iter().map(|runtime| runtime.handle().clone()).collect()
    }

    /// Abandons the remaining tasks, just before the process ends.
    pub fn abandon(self) {
        if self.others.is_empty() {
            self.first.shutdown_background();
        } else {
            // A task may hold a timer of another runtime, and would panic if that one ended first.
            std::mem::forget(self);
        }
    }
}

/// The number of worker threads of each runtime.
fn workers_by_runtime(processors: usize, count: Option<usize>) -> Vec<usize> {
    let count = count.unwrap_or(processors / PROCESSORS_PER_RUNTIME).clamp(1, RUNTIMES_MAX);
    (0..count).map(|index| ((processors + index) / count).max(1)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_machines_get_a_runtime_for_each_16_processors() {
        for processors in [1, 2, 16, 31] {
            assert_eq!(workers_by_runtime(processors, None), [processors]);
        }
        assert_eq!(workers_by_runtime(50, None), [16, 17, 17]);
        assert_eq!(workers_by_runtime(128, None), [16; 8]);
        assert_eq!(workers_by_runtime(512, None), [32; 16]);
    }

    #[test]
    fn the_setting_overrides_the_number_and_every_runtime_has_a_worker() {
        assert_eq!(workers_by_runtime(128, Some(1)), [128]);
        assert_eq!(workers_by_runtime(2, Some(3)), [1; 3]);
    }
}
