//! Streams uploaded shards to this process's drives.
//!
//! Each drive of an upload is a *target*, and has a queue of blocks, its *lane*. Blocks are
//! verified as they arrive. Once a lane has a *run* of [`RUN_BYTES`], an I/O thread writes it in
//! one call. A shorter run is written when the shard ends, memory is scarce, or the sender pauses.
//!
//! A target that fails or hangs is *lost*: the upload continues without it.

use std::{
    collections::VecDeque,
    ops::Range,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use holdfast_drive_api::{DriveError, UploadHandle, UploadTarget, node::ShardUpload};
use holdfast_macros::dyn_async;
use holdfast_types::{DriveId, ErrorClass, Geometry, Quorum, limits};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::{
    device::io_pool::Priority,
    host::supervisor::{NodeShared, StreamResources, TARGET_BYTES},
    volume::{
        assembler::{BlockAssembler, BlockOrigin, VerifiedBlock},
        upload::VolumeUpload,
    },
};

/// A drive that accepts no data for this long is lost.
const PROGRESS: Duration = Duration::from_micros(limits::STREAM_IDLE_MICROS);

/// The interval at which a waiting upload checks whether it can give a drive up before [`PROGRESS`]
/// has passed. It can if the drive's device hangs, some target has written all the data that it was
/// sent, and few enough drives hang ([`are_few`]).
const LOOK_AGAIN: Duration = Duration::from_millis(250);

/// Until an upload has waited this long, this node gives up no more drives than [`share_of_spare`]
/// allows. The node cannot see whether drives of other nodes are stalled too, and too many would be
/// lost if each node gave up all its stalled drives.
const TIMEOUT: Duration = Duration::from_secs(10);

const _: () = assert!(TIMEOUT.as_micros() < PROGRESS.as_micros());

/// Bytes that are written at once. This is half of a target's buffer, so that the other half can
/// fill during the write.
const RUN_BYTES: usize = TARGET_BYTES / 2;

/// The interval of the checks for a paused sender. A short run is written once it has not grown for
/// between one and two intervals.
const PAUSE: Duration = Duration::from_secs(1);

/// Short runs are held back only while at least 1/`RESERVE_SHARE` of the drive's and of the node's
/// stream memory is free. This ensures that a sender waits for memory only while writes that will
/// free some are in progress.
const RESERVE_SHARE: usize = 4;

type ShardEnd = Result<UploadHandle, DriveError>;

/// An upload to some drives of this process.
pub(crate) struct LocalUpload {
    targets: Vec<ReceivingDrive>,
    /// Whether [`write_paused_runs`] has been started.
    is_watched: bool,
}

struct ReceivingDrive {
    drive: DriveId,
    lane: Result<(Arc<ShardQueue>, BlockAssembler), DriveError>,
    window: Arc<Semaphore>,
    share: Arc<Semaphore>,
    bulk: Arc<Semaphore>,
    /// See [`RESERVE_SHARE`].
    share_reserve: usize,
    bulk_reserve: usize,
    /// The lanes of all the upload's targets on this node.
    lanes: Arc<[Arc<ShardQueue>]>,
    /// How many of these lanes may be given up before [`TIMEOUT`].
    spare: usize,
}

/// A lane: the queued blocks of one shard, in order, and the drive that they are written to.
struct ShardQueue {
    drive: DriveId,
    bulk: StreamResources,
    span: tracing::Span,
    state: Mutex<LaneState>,
}

#[derive(Default)]
struct LaneState {
    queue: VecDeque<QueuedBlock>,
    /// Receives the shard's result. It is set when no more blocks follow.
    end: Option<oneshot::Sender<ShardEnd>>,
    /// Whether the queue is written even if it is shorter than a run.
    is_urgent: bool,
    /// Whether a block came since the last check for a pause.
    has_grown: bool,
    /// `None` while an I/O thread is writing, and after the shard's end or an error.
    upload: Option<Box<VolumeUpload>>,
    is_running: bool,
    failed: Option<DriveError>,
}

/// A block and the permits for its memory. A shard's short last block has none.
type QueuedBlock = (VerifiedBlock, Option<[OwnedSemaphorePermit; 3]>);

impl LaneState {
    /// The number of blocks in the first run, or `None` if the queue is shorter than a run.
    fn whole_run(&self) -> Option<usize> {
        let mut bytes = 0;
        let last = self.queue.iter().position(|(block, _)| {
            bytes += block.size();
            bytes >= RUN_BYTES
        });
        last.map(|last| last + 1)
    }

    fn has_work(&self) -> bool {
        let has_run = self.whole_run().is_some() || (self.is_urgent && !self.queue.is_empty());
        has_run || self.end.is_some()
    }

    /// Takes the next run from the queue, together with `end` if it is the last run.
    fn take_run(&mut self) -> (Vec<QueuedBlock>, Option<oneshot::Sender<ShardEnd>>) {
        let count = self.whole_run().unwrap_or(self.queue.len());
        let run = self.queue.drain(..count).collect();
        let is_drained = self.queue.is_empty();
        self.is_urgent &= !is_drained;
        (run, self.end.take_if(|_| is_drained))
    }
}

impl LocalUpload {
    /// Begins an upload on each target. A target that refuses is lost, without affecting the
    /// others.
    pub fn begin(shared: &NodeShared, targets: Vec<UploadTarget>) -> Self {
        let routes = shared.routes();
        let spare_of = |target: &UploadTarget| {
            let parity = routes.route_to(target.drive).ok()?.bulk.uploads.shared.parity;
            let quorum = Quorum::new(target.geometry.total_shards, parity)?;
            Some(share_of_spare(targets.len(), &target.geometry, quorum))
        };
        // The geometry comes from the sender and has not been validated yet.
        let spare = targets.iter().find_map(spare_of).unwrap_or(targets.len());
        let open = |target: UploadTarget| {
            let lane = routes.route_to(target.drive).and_then(|route| {
                let upload = Box::new(route.bulk.uploads.begin(&target)?);
                let assembler = upload.assembler();
                let state = Mutex::new(LaneState { upload: Some(upload), ..LaneState::default() });
                let bulk = route.bulk.clone();
                let span = tracing::Span::current();
                Ok((Arc::new(ShardQueue { drive: target.drive, bulk, span, state }), assembler))
            });
            (target.drive, lane)
        };
        let opened: Vec<_> = targets.into_iter().map(open).collect();
        let lanes: Arc<[Arc<ShardQueue>]> =
            opened.iter().filter_map(|(_, lane)| Some(lane.as_ref().ok()?.0.clone())).collect();
        let reserve = shared.limits.bulk_bytes / RESERVE_SHARE;
        let target = |(drive, lane): (DriveId, Result<(Arc<ShardQueue>, _), DriveError>)| {
            let idle = || Arc::new(Semaphore::new(0));
            let share = lane.as_ref().map_or_else(|_| idle(), |(lane, _)| lane.bulk.bytes.clone());
            ReceivingDrive {
                drive,
                lane,
                window: Arc::new(Semaphore::new(TARGET_BYTES)),
                share,
                bulk: Arc::clone(&shared.bulk_bytes),
                share_reserve: (reserve / shared.limits.share.max(1)).max(RUN_BYTES),
                bulk_reserve: reserve.max(RUN_BYTES),
                lanes: lanes.clone(),
                spare,
            }
        };
        Self { targets: opened.into_iter().map(target).collect(), is_watched: false }
    }

    async fn receive(
        &mut self,
        target: usize,
        blocks: Bytes,
        origin: BlockOrigin,
    ) -> Result<(), DriveError> {
        let Some(target) = self.targets.get_mut(target) else {
            let message = format!("send shard: there is no target {target}");
            return Err(DriveError::failed(DriveId::NIL, ErrorClass::Invalid, message));
        };
        if target.send(blocks, origin).await && !std::mem::replace(&mut self.is_watched, true) {
            tokio::spawn(write_paused_runs(Arc::downgrade(&target.lanes)));
        }
        Ok(())
    }
}

/// Writes the short runs of an upload whose sender pauses, until the upload is gone.
async fn write_paused_runs(lanes: Weak<[Arc<ShardQueue>]>) {
    loop {
        tokio::time::sleep(PAUSE).await;
        let Some(lanes) = lanes.upgrade() else { return };
        for lane in lanes.iter() {
            // A lane that has failed keeps its error for the end of the upload.
            let _ = lane.update(|state| {
                let has_grown = std::mem::take(&mut state.has_grown);
                state.is_urgent |= !has_grown && !state.queue.is_empty();
            });
        }
    }
}

/// How many drives a node with `count` targets may give up early. An upload can succeed without a
/// certain number of drives, and each node gets a proportional share of that number, but at least
/// one. The exception is an upload that can succeed without all of this node's targets. The result
/// is then 0, because the sender gives up the whole node once enough other drives are done.
fn share_of_spare(count: usize, shape: &Geometry, quorum: Quorum) -> usize {
    // The version has one data shard fewer for each drive that is already offline.
    let down = quorum.data().saturating_sub(shape.data_shards);
    let spare = quorum.n().saturating_sub(quorum.acknowledged(shape.data_shards) + down);
    let (spare, all) = (usize::from(spare), usize::from(quorum.n()));
    // At least one, because otherwise any hung drive would delay every upload.
    if count <= spare { 0 } else { (spare * count / all).max(1) }
}

/// Whether few enough drives hang that they can be given up. Several drives that hang at once
/// probably share a device or controller that has stalled briefly. Giving them all up would fail an
/// upload that they are about to complete.
fn are_few(hanging: usize, lost: usize, spare: usize, all: usize, waited: Duration) -> bool {
    if waited < TIMEOUT { hanging + lost <= spare } else { hanging * 2 <= all }
}

impl ReceivingDrive {
    /// Queues the blocks that `bytes` complete, and returns whether there were any. A target that
    /// fails or makes no progress is marked as lost, and the upload continues with the other
    /// targets.
    async fn send(&mut self, mut bytes: Bytes, origin: BlockOrigin) -> bool {
        let mut has_queued = false;
        while let Ok((lane, assembler)) = &mut self.lane
            && let Some(block) = assembler.next_block(&mut bytes, origin).transpose()
        {
            let lane = Arc::clone(lane);
            match async { self.queue(&lane, block?).await }.await {
                Ok(()) => has_queued = true,
                Err(error) => self.lane = Err(lane.fail(&error)),
            }
        }
        has_queued
    }

    /// Waits for memory and queues a block.
    async fn queue(&self, lane: &Arc<ShardQueue>, block: VerifiedBlock) -> Result<(), DriveError> {
        lane.state.lock().failed.clone().map_or(Ok(()), Err)?;
        let count = u32::try_from(block.size().min(RUN_BYTES)).expect("RUN_BYTES fits in a u32");
        // Acquire the node's permit last, so that waiting for a hung drive holds no memory that
        // other drives need.
        let all = async {
            let window = Arc::clone(&self.window).acquire_many_owned(count).await?;
            let share = Arc::clone(&self.share).acquire_many_owned(count).await?;
            let bulk = Arc::clone(&self.bulk).acquire_many_owned(count).await?;
            Ok::<_, tokio::sync::AcquireError>([window, share, bulk])
        };
        let permits = self.in_time(lane, all).await.ok_or_else(|| self.stalled())?;
        let permits = permits.map_err(|_| {
            DriveError::failed(self.drive, ErrorClass::Unavailable, "the node is shutting down")
        })?;
        let is_scarce = self.share.available_permits() < self.share_reserve
            || self.bulk.available_permits() < self.bulk_reserve;
        lane.update(|state| {
            state.queue.push_back((block, Some(permits)));
            state.is_urgent |= is_scarce;
            state.has_grown = true;
        })
    }

    /// Waits for `work`. Returns `None` if the drive stalls and has to be given up.
    async fn in_time<T>(&self, lane: &ShardQueue, work: impl Future<Output = T>) -> Option<T> {
        let mut work = std::pin::pin!(work);
        let mut waited = Duration::ZERO;
        while waited < PROGRESS {
            if let Ok(done) = tokio::time::timeout(LOOK_AGAIN, &mut work).await {
                return Some(done);
            }
            waited += LOOK_AGAIN;
            if lane.bulk.meter.hangs() && self.may_give_up(waited) {
                return None;
            }
        }
        None
    }

    fn may_give_up(&self, waited: Duration) -> bool {
        let (hanging, others): (Vec<_>, Vec<_>) =
            self.lanes.iter().partition(|lane| lane.bulk.meter.hangs());
        let lost = others.iter().filter(|lane| lane.state.lock().failed.is_some()).count();
        are_few(hanging.len(), lost, self.spare, self.lanes.len(), waited)
            && self.lanes.iter().any(|lane| lane.is_idle())
    }

    fn stalled(&self) -> DriveError {
        let message = "the drive accepts no data; its device may be hanging";
        DriveError::failed(self.drive, ErrorClass::TimedOut, message)
    }

    async fn finish(mut self) -> ShardEnd {
        let (lane, assembler) = self.lane.as_mut().map_err(|error| error.clone())?;
        let last = assembler.end_block().map_err(|error| lane.fail(&error))?;
        let lane = Arc::clone(lane);
        let (ended, end) = oneshot::channel();
        lane.update(|state| {
            state.queue.extend(last.map(|block| (block, None)));
            state.end = Some(ended);
        })?;
        match self.in_time(&lane, end).await {
            Some(Ok(result)) => result,
            Some(Err(_)) => Err(lane.lost()),
            None => Err(lane.fail(&self.stalled())),
        }
    }
}

impl ShardQueue {
    /// Changes the queue, and wakes a thread if there is work for one.
    fn update(self: &Arc<Self>, change: impl FnOnce(&mut LaneState)) -> Result<(), DriveError> {
        let start = {
            let mut state = self.state.lock();
            if let Some(error) = &state.failed {
                return Err(error.clone());
            }
            change(&mut state);
            state.has_work() && !std::mem::replace(&mut state.is_running, true)
        };
        if !start {
            return Ok(());
        }
        let lane = Arc::clone(self);
        self.bulk.io.submit(Priority::Foreground, lane.work()).map_err(|refusal| {
            self.fail(&DriveError::failed(self.drive, refusal.class(), refusal.to_string()))
        })
    }

    /// Whether the lane has successfully written everything that it was sent.
    fn is_idle(&self) -> bool {
        let state = self.state.lock();
        !state.is_running && state.queue.is_empty() && state.failed.is_none()
    }

    /// Writes the runs that are due. Runs on an I/O thread of the drive; one thread at a time.
    async fn work(self: Arc<Self>) {
        loop {
            let ((run, end), upload) = {
                let mut state = self.state.lock();
                if !state.has_work() {
                    state.is_running = false;
                    return;
                }
                (state.take_run(), state.upload.take())
            };
            let Some(mut upload) = upload else {
                self.fail(&self.lost());
                continue;
            };
            if let Err(error) = self.write(&mut upload, run).await {
                self.fail(&error);
            } else if let Some(ended) = end {
                // If the caller has stopped waiting, the finished upload expires.
                let _ = ended.send(self.bulk.meter.measure(|| upload.finish()).await);
            } else {
                self.state.lock().upload = Some(upload);
            }
            let has_more = self.state.lock().has_work();
            if has_more && self.bulk.io.waiting() > 0 {
                return self.requeue();
            }
        }
    }

    async fn write(
        &self,
        upload: &mut VolumeUpload,
        run: Vec<QueuedBlock>,
    ) -> Result<(), DriveError> {
        if run.is_empty() {
            return Ok(());
        }
        let (blocks, _memory): (Vec<_>, Vec<_>) = run.into_iter().unzip();
        let bytes: usize = blocks.iter().map(VerifiedBlock::size).sum();
        let span = || holdfast_trace::span!("shard.write", drive = %self.drive, bytes);
        let write = || self.span.in_scope(|| span().in_scope(|| upload.write_blocks(&blocks)));
        self.bulk.meter.measure(write).await
    }

    /// Moves this lane's job to the back of the drive's I/O queue. An upload that kept its thread
    /// would starve the others, whose senders would then give up a drive that is only busy.
    fn requeue(self: &Arc<Self>) {
        if self.bulk.io.submit_own(Priority::Foreground, Arc::clone(self).work()).is_err() {
            self.fail(&self.lost());
        }
    }

    /// Marks the lane as lost, and drops its queued blocks. Returns the lane's first error.
    fn fail(&self, error: &DriveError) -> DriveError {
        let (first, dropped) = {
            let mut state = self.state.lock();
            let first = state.failed.get_or_insert_with(|| error.clone()).clone();
            (first, (std::mem::take(&mut state.queue), state.upload.take(), state.end.take()))
        };
        drop(dropped);
        first
    }

    fn lost(&self) -> DriveError {
        let failed = self.state.lock().failed.clone();
        failed.unwrap_or_else(|| {
            let message = "the upload was dropped; is the drive being reopened?";
            DriveError::failed(self.drive, ErrorClass::Unavailable, message)
        })
    }
}

#[dyn_async]
impl ShardUpload for LocalUpload {
    async fn send(&mut self, target: usize, blocks: Bytes) -> Result<(), DriveError> {
        self.receive(target, blocks, BlockOrigin::Elsewhere).await
    }

    async fn send_joined(
        &mut self,
        targets: Range<usize>,
        blocks: Bytes,
    ) -> Result<(), DriveError> {
        assert_eq!(targets.len(), 1, "blocks are joined only for an upload that asks for it");
        self.receive(targets.start, blocks, BlockOrigin::Encoder).await
    }

    async fn finish(self: Box<Self>) -> Vec<ShardEnd> {
        futures::future::join_all(self.targets.into_iter().map(ReceivingDrive::finish)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node gives up drives early only if the sender cannot do without the whole node, and then
    /// only its share. The cases are 16 drives on 16, 8, 5, 4, 2 and 1 nodes, the same with two
    /// drives offline, and parity 8.
    #[test]
    fn a_node_leaves_its_part_behind() {
        let shape = |data| Geometry::new(data, 16, 64 << 20);
        let usual = Quorum::with_default_parity(16);
        let of = |data| [1, 2, 3, 4, 8, 16].map(|count| share_of_spare(count, &shape(data), usual));
        assert_eq!(of(12), [0, 0, 0, 1, 1, 3]);
        assert_eq!(of(10), [0, 0, 1, 1, 1, 2]);
        let half = Quorum::new(16, holdfast_types::Parity(Some(8))).expect("a valid parity");
        assert_eq!([4, 8].map(|count| share_of_spare(count, &shape(8), half)), [0, 3]);
    }

    /// An upload waits if several drives stall together for seconds, as they do on a shared disk.
    /// If each of four nodes gave up two of its four drives, the upload would lose eight and fail.
    #[test]
    fn drives_that_stand_still_together_are_waited_for() {
        let of_four = |hanging, lost, waited| are_few(hanging, lost, 1, 4, waited);
        let soon = Duration::from_secs(2);
        assert!(of_four(1, 0, soon) && !of_four(2, 0, soon) && !of_four(1, 1, soon));
        assert!(of_four(2, 1, TIMEOUT) && !of_four(3, 0, TIMEOUT));
    }
}
