//! Collects the replies to one batch of requests, from whichever threads produce them.
//!
//! The caller normally gets all replies together. If some drives are late, it gets them in several
//! *parts*, so that one slow drive does not hold up the others (INV-ACTOR-3).

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{Stream, stream};
use holdfast_drive_api::{
    DriveError, DriveResult,
    node::{AnswerPart, SIBLINGS_WAIT, unanswered},
};
use holdfast_types::{DriveId, ErrorClass};
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::{Instant, timeout_at},
};

use crate::log::commits::Completion;

/// The permits that admitted a batch to the node. To reduce contention on the node's semaphores,
/// they are released all at once, unless the replies come in parts.
pub struct BatchPermits {
    /// The permits for the node's operations, one for each request.
    pub(crate) operations: OwnedSemaphorePermit,
    /// The permit for the bytes that the batch adds to the log, and each request's share of them;
    /// `None` if it adds none.
    pub(crate) log_bytes: Option<(OwnedSemaphorePermit, Vec<usize>)>,
}

impl BatchPermits {
    /// Releases the permits of the requests whose replies are in `part`.
    fn release(&mut self, part: &AnswerPart) {
        drop(self.operations.split(part.len()));
        if let Some((permit, by_request)) = &mut self.log_bytes {
            drop(permit.split(part.iter().map(|(place, _)| by_request[*place]).sum()));
        }
    }
}

/// One drive's share of the node's requests. Callers never wait for a permit, so a counter is
/// enough.
pub(crate) struct DriveShare {
    free: AtomicUsize,
}

/// A permit of a [`DriveShare`] for one request. Dropping it releases it.
pub(crate) struct SharePermit(Arc<DriveShare>);

impl DriveShare {
    pub(crate) fn new(requests: usize) -> Arc<Self> {
        Arc::new(Self { free: AtomicUsize::new(requests) })
    }

    pub(crate) fn try_acquire(self: &Arc<Self>) -> Option<SharePermit> {
        self.free.fetch_update(Relaxed, Relaxed, |free| free.checked_sub(1)).ok()?;
        Some(SharePermit(self.clone()))
    }
}

impl Drop for SharePermit {
    fn drop(&mut self) {
        self.0.free.fetch_add(1, Relaxed);
    }
}

/// The replies to one batch, shared between the caller and the drives.
pub struct ReplyCollector {
    state: Mutex<GatherState>,
}

struct GatherState {
    /// The replies that the caller has not taken yet, by position in the batch.
    results: Vec<Option<DriveResult>>,
    left: usize,
    complete: Option<oneshot::Sender<()>>,
}

impl ReplyCollector {
    /// Creates the state for `count` replies, and a receiver that resolves when all have arrived.
    fn new(count: usize) -> (Arc<Self>, oneshot::Receiver<()>) {
        let (complete, receiver) = oneshot::channel();
        let results = (0..count).map(|_| None).collect();
        let state = Mutex::new(GatherState { results, left: count, complete: Some(complete) });
        (Arc::new(Self { state }), receiver)
    }

    /// The slot for the reply to the request at `index`.
    pub fn reply(self: &Arc<Self>, index: usize, drive: DriveId) -> ReplySlot {
        ReplySlot { gather: Some(Arc::clone(self)), index, drive, share_permit: None }
    }

    /// Takes the replies that have arrived since the last call.
    fn take(&self) -> AnswerPart {
        let mut state = self.state.lock();
        let mut part = Vec::with_capacity(state.results.iter().flatten().count());
        let results = state.results.iter_mut().enumerate();
        part.extend(results.filter_map(|(place, result)| Some((place, result.take()?))));
        part
    }

    /// Discards all present and future replies, because the caller has stopped waiting.
    fn close(&self) {
        self.state.lock().results.clear();
    }

    fn put(&self, index: usize, result: DriveResult) {
        let mut state = self.state.lock();
        // After `close`, `results` is empty and the reply is discarded.
        let Some(place) = state.results.get_mut(index) else { return };
        assert!(place.replace(result).is_none(), "a request is answered once");
        state.left -= 1;
        let complete = if state.left == 0 { state.complete.take() } else { None };
        drop(state);
        if let Some(complete) = complete {
            // The caller may have gone.
            let _ = complete.send(());
        }
    }
}

/// The caller's end of a [`ReplyCollector`]. Dropping it early releases the batch's permits.
pub struct PendingReplies {
    gather: Arc<ReplyCollector>,
    complete: oneshot::Receiver<()>,
    /// The drive of each request; `None` once the caller has its reply.
    waiting: Vec<Option<DriveId>>,
    /// A request's permits are released when the caller takes its reply or drops this value. A hung
    /// drive therefore does not hold the permits of the batch's requests to other drives
    /// (INV-ACTOR-2).
    permits: Option<BatchPermits>,
    until: Instant,
    /// The time of the next *check*. A check returns the replies that have arrived, without waiting
    /// for the rest. The following check comes `check_interval` later.
    check_at: Instant,
    check_interval: Duration,
}

impl PendingReplies {
    /// Expects one reply from each of `drives` by `until`. Also returns the end that the drives
    /// reply to.
    pub fn new(
        drives: impl IntoIterator<Item = DriveId>,
        permits: Option<BatchPermits>,
        until: Instant,
    ) -> (Self, Arc<ReplyCollector>) {
        let waiting: Vec<_> = drives.into_iter().map(Some).collect();
        let (gather, complete) = ReplyCollector::new(waiting.len());
        let has_siblings = waiting.iter().any(|drive| *drive != waiting[0]);
        let check_at =
            if has_siblings { tokio::time::sleep(SIBLINGS_WAIT).deadline() } else { until };
        let check_interval = SIBLINGS_WAIT;
        let shared = gather.clone();
        (Self { gather, complete, waiting, permits, until, check_at, check_interval }, shared)
    }

    /// The replies, as the stream that `Node::ask` returns.
    pub fn answers(self) -> impl Stream<Item = AnswerPart> + Send + 'static {
        stream::unfold(self, Self::next)
    }

    /// Waits for the next part. Once the last reply has arrived, the part has all remaining
    /// replies. If a check (see `check_at`) comes first, the part has the replies that have arrived
    /// by then. At the deadline, the part also has an error for each missing reply.
    async fn next(mut self) -> Option<(AnswerPart, Self)> {
        if self.waiting.iter().all(Option::is_none) {
            return None;
        }
        loop {
            let wait = self.check_at.min(self.until);
            let is_over = timeout_at(wait, &mut self.complete).await.is_ok() || wait == self.until;
            // Checks are at 1, 2, 4, ... times `SIBLINGS_WAIT`. So if a reply arrives at time t
            // after the start, and misses the first check, the caller gets it by 2t.
            self.check_at += self.check_interval;
            self.check_interval *= 2;
            let mut part = self.gather.take();
            part.iter().for_each(|(place, _)| self.waiting[*place] = None);
            if is_over {
                let late = self.waiting.iter_mut().enumerate();
                let late = late.filter_map(|(place, drive)| Some((place, drive.take()?)));
                part.extend(late.map(|(place, drive)| (place, Err(unanswered(drive)))));
            }
            if !part.is_empty() {
                if self.waiting.iter().all(Option::is_none) {
                    self.permits = None;
                } else if let Some(permits) = &mut self.permits {
                    permits.release(&part);
                }
                return Some((part, self));
            }
        }
    }
}

impl Drop for PendingReplies {
    fn drop(&mut self) {
        self.gather.close();
    }
}

/// The slot for one reply. If it is dropped empty, for example because the drive died or a queue
/// was full, it replies with an error.
pub struct ReplySlot {
    gather: Option<Arc<ReplyCollector>>,
    index: usize,
    drive: DriveId,
    /// The request's permit of the drive's share, which is released with the slot.
    share_permit: Option<SharePermit>,
}

impl ReplySlot {
    /// Delivers the reply.
    pub fn answer(mut self, result: DriveResult) {
        if let Some(gather) = self.gather.take() {
            gather.put(self.index, result);
        }
    }

    /// Converts the slot into the callback that drives take. The callback holds `permit`.
    pub(crate) fn completion(mut self, permit: Option<SharePermit>) -> Completion {
        self.share_permit = permit;
        Box::new(move |result| self.answer(result))
    }
}

impl Drop for ReplySlot {
    fn drop(&mut self) {
        if let Some(gather) = self.gather.take() {
            let message = "the request was dropped (it was late, a queue was full, or the drive \
                           is being reopened); its effect is unknown";
            gather.put(
                self.index,
                Err(DriveError::failed(self.drive, ErrorClass::TimedOut, message)),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::{sync::Semaphore, time::sleep};

    use super::*;
    use holdfast_drive_api::DriveReply;

    const DRIVES: [DriveId; 3] = [DriveId(1), DriveId(2), DriveId(3)];

    fn within(millis: u64) -> Instant {
        sleep(Duration::from_millis(millis)).deadline()
    }

    fn class((place, result): &(usize, DriveResult)) -> (usize, Option<ErrorClass>) {
        (*place, result.as_ref().err().map(DriveError::class))
    }

    /// Every request gets exactly one reply. A reply that arrives at time t reaches the caller by
    /// 2t or `SIBLINGS_WAIT`, whichever is later. One request is answered at once, one is dropped
    /// after 90 ms, and one misses the deadline.
    #[tokio::test(start_paused = true)]
    async fn answers_do_not_wait_for_a_late_one() {
        let (gathering, gather) = PendingReplies::new(DRIVES, None, within(1_000));
        let [first, second, third] = [0, 1, 2].map(|n| gather.reply(n, DRIVES[n]));
        let begun = within(0);
        first.answer(Ok(DriveReply::Done));
        let dropping = async {
            sleep(Duration::from_millis(90)).await;
            drop(second);
        };
        let hearing = async {
            let (part, rest) = gathering.next().await.expect("the first");
            assert_eq!(part, [(0, Ok(DriveReply::Done))]);
            assert_eq!(part.capacity(), 1, "a part has no room for the answers of others");
            assert_eq!(begun.elapsed().as_millis(), 25);
            let (part, rest) = rest.next().await.expect("the second");
            assert_eq!(
                part.iter().map(class).collect::<Vec<_>>(),
                [(1, Some(ErrorClass::TimedOut))]
            );
            assert_eq!(begun.elapsed().as_millis(), 100);
            let (part, rest) = rest.next().await.expect("the late one");
            assert_eq!(
                part.iter().map(class).collect::<Vec<_>>(),
                [(2, Some(ErrorClass::TimedOut))]
            );
            assert_eq!(begun.elapsed().as_millis(), 1_000);
            assert!(rest.next().await.is_none(), "each has its answer");
        };
        tokio::join!(dropping, hearing);
        third.answer(Ok(DriveReply::Done));
    }

    /// Normally all replies come at once, in one part. The node's permits for a request are
    /// released when the caller takes its reply, or stops waiting.
    #[tokio::test(start_paused = true)]
    async fn permits_come_back_with_answers_or_with_the_caller() {
        let room = Arc::new(Semaphore::new(3));
        let bytes = Arc::new(Semaphore::new(30));
        let permits = || {
            let operations = room.clone().try_acquire_many_owned(2).unwrap();
            let log_bytes = Some((bytes.clone().try_acquire_many_owned(30).unwrap(), vec![10, 20]));
            Some(BatchPermits { operations, log_bytes })
        };
        let share = DriveShare::new(1);
        let (gathering, gather) =
            PendingReplies::new([DRIVES[0], DRIVES[1]], permits(), within(1_000));
        let completion = gather.reply(1, DRIVES[1]).completion(share.try_acquire());
        assert!(share.try_acquire().is_none());
        completion(Ok(DriveReply::Done));
        assert!(share.try_acquire().is_some(), "the drive's permit comes back with its answer");
        gather.reply(0, DRIVES[0]).answer(Ok(DriveReply::Done));
        assert_eq!(room.available_permits(), 1, "the node's permits come back together");
        let (part, rest) = gathering.next().await.expect("both");
        assert_eq!(part, [(0, Ok(DriveReply::Done)), (1, Ok(DriveReply::Done))]);
        assert_eq!(room.available_permits(), 3);
        assert!(rest.next().await.is_none());
        let (gathering, gather) =
            PendingReplies::new([DRIVES[0], DRIVES[1]], permits(), within(1_000));
        let hung = gather.reply(0, DRIVES[0]);
        gather.reply(1, DRIVES[1]).answer(Ok(DriveReply::Done));
        let (_, rest) = gathering.next().await.expect("the one that does not hang");
        assert_eq!(room.available_permits(), 2, "a hung drive keeps no permit of its sibling");
        assert_eq!(bytes.available_permits(), 20);
        drop(rest);
        assert_eq!(bytes.available_permits(), 30);
        assert_eq!(room.available_permits(), 3, "though the drive hangs on to it");
        hung.answer(Ok(DriveReply::Done));
        let (none, _) = PendingReplies::new(Vec::new(), None, within(1_000));
        assert!(none.next().await.is_none());
    }
}
