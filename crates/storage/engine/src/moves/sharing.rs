//! How all nodes copy one window (`docs/internals/protocol/moves.md`, "Shared copying").
//!
//! A *window* is the range of keys that is being moved, and the *mover* is the node that holds the
//! lease on its bucket. The mover splits the window's objects into tasks. Idle nodes, the
//! *workers*, take tasks just as the mover does, and report the copies that they have verified as
//! *receipts*. The mover then raises the bucket's epoch and goes on alone, so a task that fails
//! here only costs time (INV-MOVE-8).

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use futures::{StreamExt, future::try_join_all, stream::FuturesUnordered};
use holdfast_engine_api::StoreError;
use holdfast_register::bucket::{KeyRange, MoveWindow, WindowState};
use holdfast_types::{Keyspace, RegisterKey};
use parking_lot::Mutex;

use crate::{bucket::move_document::read_progress, drives::cork, task};

use super::{
    Moves,
    claim::MoveLease,
    copy::PassKind,
    ledger::CopyLedger,
    pass::{KeyWork, Pass},
    subject::MoveSubject,
    tasks::{self, CopyTask, PartSpan},
    window_stamp::WindowStamp,
};

/// Writing a register takes about as long as copying this many bytes.
const REGISTER_BYTES: u64 = 32 << 10;

/// About how much work one node does in a second. If the rate limit allows less, the window is not
/// shared.
const ONE_NODE_BYTES_PER_SECOND: u64 = 32 << 20;

/// A window is shared only if it has enough work for this many tasks of the smallest size. A
/// smaller window would be copied before another node noticed its tasks.
const TASKS_MIN: u64 = 8;

/// A window is split into about this many tasks for each node, so that fast nodes can take more
/// than slow ones. `TASKS_MAX` limits their total.
const TASKS_PER_NODE: u64 = 16;
const TASKS_MAX: u64 = 256;

/// Tasks that a node runs at once, so that it keeps copying while it reports or takes a task.
const TASKS_AT_ONCE: usize = 4;

/// How often the mover looks for finished tasks, and a worker for new ones.
const TASK_POLL: Duration = Duration::from_millis(250);

/// A worker waits this long for the bucket's next window.
const WORKER_IDLE: Duration = Duration::from_secs(3);

/// Buckets in which an idle node looks for tasks in one round.
const BUCKETS_POLLED: usize = 4;

/// Splits the objects of a window into tasks. There are none if one node is enough.
pub(super) async fn split(pass: Pass<'_>) -> Result<Vec<CopyTask>, StoreError> {
    let Pass { moves, subject, .. } = pass;
    if !subject.is_bucket() || moves.node_count() == 1 {
        return Ok(Vec::new());
    }
    let keys = pass.work().await?;
    let Some(task_bytes) = task_bytes(pass, &keys) else { return Ok(Vec::new()) };
    let blank = CopyTask {
        bucket: subject.name().to_owned(),
        mover: pass.window.mover.to_bytes().to_vec(),
        epoch: pass.window_stamp.stamp().epoch.0,
        split_bytes: 2 * task_bytes,
        ..CopyTask::default()
    };
    let mut of_parts = Vec::new();
    let mut of_keys: Vec<CopyTask> = Vec::new();
    let mut filled = task_bytes;
    for KeyWork { name, versions } in keys {
        let of_key = CopyTask { first_key: name.clone(), last_key: name.clone(), ..blank.clone() };
        if let Some(last) = of_keys.last_mut().filter(|_| filled < task_bytes) {
            last.last_key = name.clone();
        } else {
            of_keys.push(of_key.clone());
            filled = 0;
        }
        let copier = pass.copier_of(&name);
        let key = RegisterKey::object(pass.placed.stamp.id, name);
        for (version, bytes) in versions {
            let found = match bytes > blank.split_bytes {
                true => copier.read(copier.source, (&key, version)).await.ok().flatten(),
                false => None,
            };
            let count = found.map_or(0, |found| found.candidate.entry.parts.len() as u32);
            if count <= 1 {
                filled += bytes + REGISTER_BYTES;
                continue;
            }
            let step = count.div_ceil((bytes / task_bytes) as u32);
            for start in (0..count).step_by(step as usize) {
                let span = PartSpan { version: version.to_string(), start, end: start + step };
                of_parts.push(CopyTask { parts: Some(span), ..of_key.clone() });
            }
        }
    }
    let tasks = of_keys.into_iter().chain(of_parts).zip(0..);
    Ok(tasks.map(|(task, index)| CopyTask { index, ..task }).collect())
}

/// The amount of work for one task, in bytes; `None` if the window is not worth sharing.
fn task_bytes(pass: Pass<'_>, keys: &[KeyWork]) -> Option<u64> {
    let sizes = || keys.iter().flat_map(|key| &key.versions).map(|(_, bytes)| *bytes);
    let bytes: u64 = sizes().sum();
    let work = bytes + REGISTER_BYTES * sizes().count() as u64;
    let limit = pass.claim.rates().0;
    let is_limited = limit > 0 && bytes / limit > work / ONE_NODE_BYTES_PER_SECOND;
    let smallest = pass.moves.sets.seams.knobs.move_task_bytes.max(1);
    let count = (TASKS_PER_NODE * pass.moves.node_count()).min(TASKS_MAX);
    (!is_limited && work >= TASKS_MIN * smallest).then(|| (work / count).max(smallest))
}

/// Offers `tasks`, works on them beside the other nodes, and adds all receipts to the mover's list
/// of verified copies.
pub(super) async fn copy_together(pass: Pass<'_>, tasks: Vec<CopyTask>) -> Result<(), StoreError> {
    let Pass { moves, subject, claim, .. } = pass;
    let offers: Vec<_> = tasks.iter().map(|task| task.offer(moves)).collect();
    cork::gathered(try_join_all(offers)).await?;
    let worker = TaskWorker { moves, subject, claim };
    let mut collecting = pin!(collect(pass));
    loop {
        tokio::select! {
            biased;
            () = &mut collecting => return Ok(()),
            worked = worker.run() => worked?,
        }
    }
}

/// Collects receipts until each task is finished, or its worker has lost its lease.
async fn collect(pass: Pass<'_>) {
    loop {
        tokio::time::sleep(TASK_POLL).await;
        pass.claim.until(|claim| !claim.is_paused()).await;
        match collect_once(pass).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => tracing::debug!(%error, "cannot collect the tasks of a move now"),
        }
    }
}

/// Returns whether there is nothing left to wait for.
async fn collect_once(pass: Pass<'_>) -> Result<bool, StoreError> {
    let Pass { moves, subject, window, ledger, .. } = pass;
    let mut tasks = tasks::list(moves, Some(subject.name())).await?;
    tasks.retain(|task| is_valid(task, window));
    let mut removals = Vec::new();
    let mut awaited = BTreeSet::new();
    for task in &tasks {
        let Some(receipts) = &task.receipts else {
            awaited.insert(task.worker);
            continue;
        };
        if let Err(error) = ledger.lock().add_receipts(receipts) {
            tracing::warn!(bucket = task.bucket, %error, "cannot read the receipts of a task");
        }
        removals.push(task.remove(moves));
    }
    cork::gathered(try_join_all(removals)).await?;
    if awaited.contains(&None) {
        return Ok(false);
    }
    let progress = read_progress(&moves.buckets).await?;
    let mut live = progress.live_leases(moves.sets.now_micros());
    Ok(!live.any(|lease| awaited.contains(&Some(lease.mover))))
}

fn is_valid(task: &CopyTask, window: &MoveWindow) -> bool {
    window.state == WindowState::Copying && task.mover == window.mover.to_bytes()
}

/// Works for the mover of some bucket, for as long as that mover offers tasks.
pub(super) async fn assist(moves: &Moves) -> Result<(), StoreError> {
    let goal = moves.sets.layout().goal().0;
    let progress = moves.unfinished(goal).await?;
    let now = moves.sets.now_micros();
    let Some(progress) = progress.filter(|it| it.goal == goal && !it.is_paused(now)) else {
        return Ok(());
    };
    let mut leases = progress.leases;
    leases.retain(|lease| lease.until_micros > now);
    leases.sort_by_cached_key(|_| moves.sets.seams.random.next_u64());
    leases.truncate(BUCKETS_POLLED);
    for lease in leases {
        let name = lease.bucket;
        if tasks::list(moves, Some(&name)).await?.iter().all(|task| task.worker.is_some()) {
            continue;
        }
        let Some(record) = moves.buckets.record(&name).await? else { continue };
        let subject = MoveSubject::Bucket { name, id: record.stamp().id };
        let claim = MoveLease::join(moves, &subject, goal).await?;
        let worker = TaskWorker { moves, subject: &subject, claim: &claim };
        let outcome = tokio::select! {
            outcome = Box::pin(worker.run()) => outcome,
            lost = claim.keep() => Err(lost),
            () = claim.until(MoveLease::is_outdated) => Ok(()),
        };
        return claim.release(None).await.and(outcome);
    }
    Ok(())
}

/// One node's work on the tasks of a bucket.
struct TaskWorker<'a> {
    moves: &'a Moves,
    subject: &'a MoveSubject,
    claim: &'a Arc<MoveLease>,
}

impl TaskWorker<'_> {
    /// Takes tasks until none has been offered for a while. After an error, a task may still be
    /// stored as taken by this lease. The caller must then end the lease or stop waiting for the
    /// task.
    async fn run(&self) -> Result<(), StoreError> {
        let mut running = FuturesUnordered::new();
        let mut started = BTreeSet::new();
        let mut outcome = Ok(());
        let mut idle_at = task::after(WORKER_IDLE);
        let mut offers = Box::pin(self.offers(Duration::ZERO));
        while !running.is_empty() || (outcome.is_ok() && !task::until(idle_at).is_zero()) {
            let has_capacity = outcome.is_ok() && running.len() < TASKS_AT_ONCE;
            tokio::select! {
                biased;
                Some((index, done)) = running.next() => {
                    started.remove(&index);
                    outcome = outcome.and(done);
                    idle_at = task::after(WORKER_IDLE);
                }
                offered = &mut offers, if has_capacity => {
                    for task in offered {
                        if running.len() < TASKS_AT_ONCE && started.insert(task.index) {
                            running.push(async move { (task.index, self.work_on(task).await) });
                        }
                    }
                    let is_full = running.len() == TASKS_AT_ONCE;
                    offers.set(self.offers(if is_full { Duration::ZERO } else { TASK_POLL }));
                }
            }
        }
        outcome
    }

    /// The tasks that are on offer after `wait`, in random order so that nodes rarely compete.
    async fn offers(&self, wait: Duration) -> Vec<CopyTask> {
        tokio::time::sleep(wait).await;
        if self.claim.must_stop() {
            return Vec::new();
        }
        let mut tasks =
            tasks::list(self.moves, Some(self.subject.name())).await.unwrap_or_default();
        tasks.retain(|task| task.worker.is_none());
        tasks.sort_by_cached_key(|_| self.moves.sets.seams.random.next_u64());
        tasks
    }

    /// Takes a task unless another node has, copies what it can, and stores the receipts in the
    /// task.
    async fn work_on(&self, offered: CopyTask) -> Result<(), StoreError> {
        let taken = CopyTask { worker: Some(self.claim.mover), ..offered.clone() };
        if !self.advance(&offered, &taken).await? {
            return Ok(());
        }
        self.claim.set_position(&taken.first_key);
        let ledger = Arc::<Mutex<CopyLedger>>::default();
        if let Err(error) = Box::pin(self.copy(&taken, &ledger)).await {
            tracing::info!(bucket = taken.bucket, %error, "a task is left to the bucket's mover");
            // Pause, because a node that cannot copy would otherwise take and fail all tasks.
            tokio::time::sleep(WORKER_IDLE).await;
        }
        let receipts = Some(ledger.lock().receipts());
        let finished = CopyTask { receipts, ..taken.clone() };
        self.advance(&taken, &finished).await.map(drop)
    }

    /// Stores a task's next state, and returns whether the task is this node's.
    async fn advance(&self, task: &CopyTask, next: &CopyTask) -> Result<bool, StoreError> {
        match task.replace(self.moves, next).await {
            // Retry, because competing nodes can leave the outcome of each other's writes unknown.
            // The first write may then have succeeded.
            Err(_) => {
                tokio::time::sleep(TASK_POLL).await;
                Ok(task.replace(self.moves, next).await? || next.replace(self.moves, next).await?)
            }
            stored => stored,
        }
    }

    async fn copy(
        &self,
        task: &CopyTask,
        ledger: &Arc<Mutex<CopyLedger>>,
    ) -> Result<(), StoreError> {
        let Self { moves, subject, claim } = *self;
        let Some(placed) = subject.read(moves).await? else { return Ok(()) };
        let window = placed.ownership.window().filter(|window| is_valid(task, window));
        let Some(window) = window else { return Ok(()) };
        let window_stamp = WindowStamp::new(moves, subject, placed.stamp, window);
        if placed.stamp.epoch.0 != task.epoch {
            window_stamp.install().await?;
        }
        let range = KeyRange { start: task.first_key.clone(), ..KeyRange::single(&task.last_key) };
        let pass = Pass {
            range: &range,
            spaces: &[Keyspace::Object],
            task: Some(task),
            ..Pass::new(claim, &placed, &window_stamp, ledger, PassKind::First)
        };
        let copy = async {
            match &task.parts {
                Some(span) => copy_parts(pass, span).await,
                None => pass.copy().await.map(drop),
            }
        };
        tokio::select! {
            biased;
            copied = copy => copied,
            changed = window_stamp.watch() => Err(changed),
        }
    }
}

/// Copies some parts of the pass's first key. The mover finds them when it copies the object.
async fn copy_parts(pass: Pass<'_>, span: &PartSpan) -> Result<(), StoreError> {
    let key = RegisterKey::object(pass.placed.stamp.id, pass.range.start.clone());
    let copier = pass.copier_of(&key.name);
    if let Ok(version) = span.version.parse()
        && let Some(found) = copier.read(copier.source, (&key, version)).await?
    {
        copier.store_parts(&key, &found, span.start as usize..span.end as usize).await?;
    }
    Ok(())
}
