//! Lets background work use all runtimes of a large machine, and more than one core of each.

use std::sync::Arc;

use futures::{
    FutureExt, StreamExt,
    channel::mpsc,
    future::{self, BoxFuture},
    stream::{self, BoxStream, FuturesUnordered},
};
use holdfast_jobs::WorkerRunner;
use parking_lot::Mutex;

use crate::seams::EngineContext;

use super::cork;

/// `Knobs::rebuilt_at_once` divided by this is the most tasks for one list of items. That gives one
/// task for each 8 cores, and at most 8.
const REGISTERS_PER_TASK: usize = 64;

/// A body from this size on costs far more than a switch to another runtime.
const SPREAD_BODY_BYTES: u64 = 1 << 20;

/// How many items of a list are worked on at once.
#[derive(Clone, Copy)]
pub(crate) struct ItemConcurrency {
    /// In all tasks together.
    pub(crate) total: usize,
    /// The fewest for which another task is started. Only the items of one task share messages.
    pub(crate) per_task_min: usize,
}

/// Does `work` for each item, and yields the outputs as they arrive. The items are divided among a
/// few tasks, each on the next runtime and under a cork of its own. Dropping the stream cancels the
/// work, and a panic reaches the caller.
pub(crate) fn items<I: Send + 'static, T: Send + 'static>(
    context: &EngineContext,
    items: Vec<I>,
    concurrency: ItemConcurrency,
    work: impl Fn(I) -> BoxFuture<'static, T> + Send + Sync + 'static,
) -> BoxStream<'_, T> {
    let at_once = concurrency.total.min(items.len());
    let tasks_max = context.knobs.rebuilt_at_once.div_ceil(REGISTERS_PER_TASK);
    let count = at_once.div_ceil(concurrency.per_task_min).min(tasks_max);
    let queue = Arc::new(Mutex::new(items.into_iter()));
    let work = Arc::new(work);
    let (sender, outputs) = mpsc::unbounded();
    let tasks = FuturesUnordered::new();
    for index in 0..count {
        let queue = queue.clone();
        let work = work.clone();
        let next = move || {
            let item = queue.lock().next()?;
            Some(work(item))
        };
        let results = stream::iter(std::iter::from_fn(next));
        let results = results.buffer_unordered((at_once + index) / count);
        let sending = results.map(Ok).forward(sender.clone()).boxed();
        let sending = cork::gathered(sending).boxed();
        tasks.push(match count {
            1 => switch_runtime(&context.runner, sending),
            _ => context.runner.runtimes.spread(sending).boxed(),
        });
    }
    stream::select(outputs, tasks.filter_map(|_| future::ready(None))).boxed()
}

/// Does `work` on the next runtime. If there is only one, it stays in the caller's task.
pub(crate) fn switch_runtime<'a, T: Send + 'static>(
    runner: &'a WorkerRunner,
    work: BoxFuture<'static, T>,
) -> BoxFuture<'a, T> {
    if runner.runtimes.has_several() { runner.runtimes.spread(work).boxed() } else { work }
}

/// Does `work` on a body of `size` bytes: on the next runtime if the body is large, and otherwise
/// in the caller's task and under its cork.
pub(crate) async fn body<T: Send + 'static>(
    runner: &WorkerRunner,
    size: u64,
    work: BoxFuture<'static, T>,
) -> T {
    if size >= SPREAD_BODY_BYTES { runner.runtimes.spread(work).await } else { work.await }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::HashSet,
        sync::atomic::{AtomicUsize, Ordering::SeqCst},
        time::Duration,
    };

    use super::*;
    use crate::{Knobs, testing::Cluster};

    /// A small machine uses one task, and a large one several. Together they keep the limit.
    #[tokio::test(start_paused = true)]
    async fn tasks_share_the_items_and_the_limit() {
        for (rebuilt_at_once, tasks) in [(16, 1), (128, 2), (512, 5)] {
            let knobs = Knobs { background: false, rebuilt_at_once, ..Knobs::default() };
            let engine = Cluster::new(1, 1).engine(None, 1, knobs);
            let running = Arc::new(AtomicUsize::new(0));
            let work = move |item: usize| {
                let running = running.clone();
                let wait = async move {
                    let at_once = running.fetch_add(1, SeqCst) + 1;
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    running.fetch_sub(1, SeqCst);
                    (item, at_once, tokio::task::try_id())
                };
                wait.boxed()
            };
            let concurrency = ItemConcurrency { total: 67, per_task_min: 16 };
            let done = items(&engine.membership.sets.seams, (0..500).collect(), concurrency, work);
            let mut done: Vec<_> = done.collect().await;
            done.sort_by_key(|it| it.0);
            assert!(done.iter().map(|it| it.0).eq(0..500));
            assert_eq!(done.iter().map(|it| it.1).max(), Some(67));
            assert_eq!(done.iter().map(|it| it.2).collect::<HashSet<_>>().len(), tasks);
        }
    }
}
