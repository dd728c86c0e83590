//! Shards on their way to this process's drives: chunks queue for each target, its drive's I/O threads
//! write them in order.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_drive_api::{DriveError, UploadHandle, UploadTarget, node::ShardUpload};
use holdfast_macros::dyn_async;
use holdfast_types::{DriveId, ErrorClass, Geometry, Quorum, limits, quorum::DRIVES_MAX};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::{
    device::io_pool::Priority,
    host::supervisor::{Bulk, NodeShared, TARGET_BYTES},
    volume::upload::VolumeUpload,
};

/// A drive that takes no byte for this long is lost to the upload,
const PROGRESS: Duration = Duration::from_micros(limits::STREAM_IDLE_MICROS);

/// and before, as soon as its device is known to hang while a sibling has done all it was sent and most of them do not
/// hang. This often is looked.
const LOOK_AGAIN: Duration = Duration::from_millis(250);

/// Until this long a node leaves only its part of the drives behind that the upload can do without ([`share_of_spare`]). It does not see
/// whether drives of other nodes stand still, too: if each node gave up all its own, they would be too many.
const TIMEOUT: Duration = Duration::from_secs(10);

const _: () = assert!(TIMEOUT.as_micros() < PROGRESS.as_micros());

type ShardEnd = Result<UploadHandle, DriveError>;

/// An upload to some drives of this process.
pub(crate) struct LocalUpload {
    targets: Vec<ReceivingDrive>,
}

struct ReceivingDrive {
    drive: DriveId,
    lane: Result<Arc<ShardQueue>, DriveError>,
    window: Arc<Semaphore>,
    share: Arc<Semaphore>,
    bulk: Arc<Semaphore>,
    /// Of all targets of the upload.
    lanes: Arc<[Arc<ShardQueue>]>,
    /// How many of them may be left behind before [`TIMEOUT`] is over.
    spare: usize,
}

/// The chunks of one shard, in order, and who writes them.
struct ShardQueue {
    drive: DriveId,
    bulk: Bulk,
    state: Mutex<LaneState>,
}

struct LaneState {
    queue: VecDeque<UploadStep>,
    /// Taken by the I/O thread that is at work; gone after the end or an error.
    upload: Option<Box<VolumeUpload>>,
    is_running: bool,
    failed: Option<DriveError>,
}

enum UploadStep {
    Write { blocks: Bytes, _permits: [OwnedSemaphorePermit; 3], span: tracing::Span },
    Finish(oneshot::Sender<ShardEnd>),
}

impl LocalUpload {
    /// Opens all targets; one that refuses is lost alone.
    pub fn begin(shared: &NodeShared, targets: Vec<UploadTarget>) -> Self {
        let routes = shared.routes();
        let spare = targets.first().map_or(0, |one| share_of_spare(targets.len(), &one.geometry));
        let open = |target: UploadTarget| {
            let lane = routes.route_to(target.drive).and_then(|route| {
                let upload = Box::new(route.bulk.uploads.begin(&target)?);
                let state = LaneState {
                    queue: VecDeque::new(),
                    upload: Some(upload),
                    is_running: false,
                    failed: None,
                };
                let bulk = route.bulk.clone();
                Ok(Arc::new(ShardQueue { drive: target.drive, bulk, state: Mutex::new(state) }))
            });
            (target.drive, lane)
        };
        let opened: Vec<_> = targets.into_iter().map(open).collect();
        let lanes: Arc<[Arc<ShardQueue>]> =
            opened.iter().filter_map(|(_, lane)| lane.as_ref().ok().cloned()).collect();
        let target = |(drive, lane): (DriveId, Result<Arc<ShardQueue>, DriveError>)| {
            let idle = || Arc::new(Semaphore::new(0));
            let share = lane.as_ref().map_or_else(|_| idle(), |lane| lane.bulk.bytes.clone());
            ReceivingDrive {
                drive,
                lane,
                window: Arc::new(Semaphore::new(TARGET_BYTES)),
                share,
                bulk: Arc::clone(&shared.bulk_bytes),
                lanes: lanes.clone(),
                spare,
            }
        };
        Self { targets: opened.into_iter().map(target).collect() }
    }
}

/// Of the drives that an upload of this shape can do without, those of a node that has `count` of all. None where it can do without
/// the whole node: then its sender leaves that behind when enough others are done.
fn share_of_spare(count: usize, shape: &Geometry) -> usize {
    // Who sent it has yet to be believed.
    if !(1..=DRIVES_MAX).contains(&shape.total_shards) {
        return count;
    }
    let quorum = Quorum::of(shape.total_shards);
    // A version is narrower by the drives that are down already.
    let down = quorum.data().saturating_sub(shape.data_shards);
    let spare = quorum.n().saturating_sub(quorum.acknowledged(shape.data_shards) + down);
    let (spare, all) = (usize::from(spare), usize::from(quorum.n()));
    // One at least, or each upload would feel each drive that hangs.
    if count <= spare { 0 } else { (spare * count / all).max(1) }
}

/// Whether drives that hang are at fault themselves. Several that hang at once share a device or a controller that stands
/// still for a moment: to give them all up would fail the upload, which they will take.
fn are_few(hanging: usize, lost: usize, spare: usize, all: usize, waited: Duration) -> bool {
    if waited < TIMEOUT { hanging + lost <= spare } else { hanging * 2 <= all }
}

impl ReceivingDrive {
    /// Waits for room and queues a chunk; a target that fails or makes no progress is lost from here
    /// on, and the others go on.
    async fn send(&mut self, mut blocks: Bytes) {
        while !blocks.is_empty() {
            let Ok(lane) = &self.lane else { return };
            if lane.state.lock().failed.is_some() {
                return;
            }
            let chunk = blocks.split_to(blocks.len().min(limits::CHUNK_BYTES));
            let lane = Arc::clone(lane);
            if let Err(error) = self.queue(&lane, chunk).await {
                lane.fail(&error);
                self.lane = Err(error);
            }
        }
    }

    async fn queue(&self, lane: &Arc<ShardQueue>, chunk: Bytes) -> Result<(), DriveError> {
        let count = u32::try_from(chunk.len()).expect("a chunk is short");
        // The node's last: who waits for a drive that hangs holds nothing that others need.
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
        let span = holdfast_trace::span!("shard.write", drive = %self.drive, bytes = count);
        lane.push(UploadStep::Write { blocks: chunk, _permits: permits, span })
    }

    /// What comes of `work` at the drive; `None` when it is lost to the upload.
    async fn in_time<T>(&self, lane: &ShardQueue, work: impl Future<Output = T>) -> Option<T> {
        let mut work = std::pin::pin!(work);
        let mut waited = Duration::ZERO;
        while waited < PROGRESS {
            if let Ok(done) = tokio::time::timeout(LOOK_AGAIN, &mut work).await {
                return Some(done);
            }
            waited += LOOK_AGAIN;
            if lane.bulk.meter.hangs() && self.others_go_on(waited) {
                return None;
            }
        }
        None
    }

    fn others_go_on(&self, waited: Duration) -> bool {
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

    async fn finish(self) -> ShardEnd {
        let lane = self.lane.clone()?;
        let (ended, end) = oneshot::channel();
        lane.push(UploadStep::Finish(ended))?;
        match self.in_time(&lane, end).await {
            Some(Ok(result)) => result,
            Some(Err(_)) => Err(lane.lost()),
            None => {
                lane.fail(&self.stalled());
                Err(self.stalled())
            }
        }
    }
}

impl ShardQueue {
    /// Queues a step and sees that a thread works on the lane.
    fn push(self: &Arc<Self>, step: UploadStep) -> Result<(), DriveError> {
        let start = {
            let mut state = self.state.lock();
            if let Some(error) = &state.failed {
                return Err(error.clone());
            }
            state.queue.push_back(step);
            !std::mem::replace(&mut state.is_running, true)
        };
        if !start {
            return Ok(());
        }
        let lane = Arc::clone(self);
        self.bulk.io.submit(Priority::Foreground, lane.work()).map_err(|refusal| {
            let class = ErrorClass::Overloaded;
            let error = DriveError::failed(self.drive, class, refusal.to_string());
            self.fail(&error);
            error
        })
    }

    /// Whether all that was sent is done.
    fn is_idle(&self) -> bool {
        let state = self.state.lock();
        !state.is_running && state.failed.is_none()
    }

    /// Writes what is queued. Runs on an I/O thread of the drive; one thread at a time.
    async fn work(self: Arc<Self>) {
        loop {
            let (step, upload) = {
                let mut state = self.state.lock();
                let step = state.queue.pop_front();
                let Some(step) = step.filter(|_| state.failed.is_none()) else {
                    state.is_running = false;
                    return;
                };
                (step, state.upload.take())
            };
            let Some(mut upload) = upload else {
                self.fail(&self.lost());
                continue;
            };
            match step {
                UploadStep::Write { blocks, _permits, span } => {
                    let write = || span.in_scope(|| upload.write(&blocks));
                    let written = self.bulk.meter.measure(write).await;
                    self.state.lock().upload = Some(upload);
                    if let Err(error) = written {
                        self.fail(&error);
                    }
                }
                UploadStep::Finish(ended) => {
                    // Whoever waited may have gone; then the upload expires.
                    let finished = self.bulk.meter.measure(|| upload.finish()).await;
                    let _ = ended.send(finished);
                }
            }
            let has_more = !self.state.lock().queue.is_empty();
            if has_more && self.bulk.io.waiting() > 0 {
                return self.requeue();
            }
        }
    }

    /// Goes to the back of the drive's queue. An upload that kept its thread would starve the
    /// others, whose senders would then give up a drive that is only busy.
    fn requeue(self: &Arc<Self>) {
        if self.bulk.io.submit_own(Priority::Foreground, Arc::clone(self).work()).is_err() {
            self.fail(&self.lost());
        }
    }

    /// The lane is lost for this reason: what waits is dropped.
    fn fail(&self, error: &DriveError) {
        let dropped = {
            let mut state = self.state.lock();
            let first = state.failed.get_or_insert_with(|| error.clone()).clone();
            let queue = std::mem::take(&mut state.queue);
            (first, queue, state.upload.take())
        };
        let (first, queue, upload) = dropped;
        for step in queue {
            if let UploadStep::Finish(ended) = step {
                let _ = ended.send(Err(first.clone()));
            }
        }
        drop(upload);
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
        let Some(target) = self.targets.get_mut(target) else {
            let message = format!("send shard: there is no target {target}");
            return Err(DriveError::failed(DriveId::NIL, ErrorClass::Invalid, message));
        };
        target.send(blocks).await;
        Ok(())
    }

    async fn finish(self: Box<Self>) -> Vec<ShardEnd> {
        futures::future::join_all(self.targets.into_iter().map(ReceivingDrive::finish)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a node soon gives up drives by itself only where the sender cannot do without the node, and then its part. Method: 16
    /// drives on 16, 8, 5, 4, 2 nodes and one, then while two are down, and a shape that is none.
    #[test]
    fn a_node_leaves_its_part_behind() {
        let shape = |data| Geometry::new(data, 16, 64 << 20);
        let of = |data| [1, 2, 3, 4, 8, 16].map(|count| share_of_spare(count, &shape(data)));
        assert_eq!(of(12), [0, 0, 0, 1, 1, 3]);
        assert_eq!(of(10), [0, 0, 1, 1, 1, 2]);
        assert_eq!(share_of_spare(1, &Geometry::EMPTY), 1);
    }

    /// Goal: a disk below all drives that stands still for seconds fails no upload. The story: each of four nodes gave up two of its
    /// four drives, and eight were too many. Method: what hangs and what is lost already, soon and late.
    #[test]
    fn drives_that_stand_still_together_are_waited_for() {
        let of_four = |hanging, lost, waited| are_few(hanging, lost, 1, 4, waited);
        let soon = Duration::from_secs(2);
        assert!(of_four(1, 0, soon) && !of_four(2, 0, soon) && !of_four(1, 1, soon));
        assert!(of_four(2, 1, TIMEOUT) && !of_four(3, 0, TIMEOUT));
    }
}
