//! [`LocalNode`]: the `Node` for the drives of this process. It admits requests, enforces their
//! deadlines and routes them. An idle drive processes a few short requests on the caller's thread.
//! All other requests go to the drive's actor.
//!
//! Work is limited here, because actor mailboxes give no back-pressure. There are permits for
//! operations, for bytes on their way into the log, and for bytes of streams. A request holds its
//! permits until the caller takes its reply or stops waiting, and fails with `Overloaded` if it
//! does not get them in time. A *health check* is a `Facts` request, which returns a drive's
//! status. A *batch* here is the requests of one call.

mod reading;
mod uploading;

use std::{sync::Arc, time::Duration};

use futures::{FutureExt as _, StreamExt as _};
use holdfast_drive_api::{
    DriveError, DriveReply, DriveRequest, DriveResult, MemberRequest, ShardRead, ShardSource,
    UploadTarget,
    node::{Answers, BlockStream, Node, ShardUpload},
};
use holdfast_macros::dyn_async;
use holdfast_types::{DriveId, ErrorClass, limits};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout_at,
};

use crate::host::{
    actor::{RequestBatch, Requests},
    gather::{BatchPermits, PendingReplies, ReplyCollector},
    supervisor::{DriveRoute, DriveRoutes, NodeShared},
};

/// How long a request waits to be admitted: long enough for a burst to pass, but at most a quarter
/// of the usual deadline of a call (`limits::CALL_MICROS`).
const PERMIT_WAIT: Duration = Duration::from_millis(500);

/// An actor counts as hung if it takes no batch for this long. While a reply is late, the sender of
/// the request sends the drive a health check every 0.5 s. The first check starts this timer, so
/// the sender learns of the hang 3 s after its request. Detecting a hung device takes the same
/// time.
const ACTOR_STALL_MICROS: u64 = 2_400_000;

/// The error message for a request that was not admitted in time.
const CROWDED: &str = "too many operations are in progress on this node; retry later";

const _: () = assert!(PERMIT_WAIT.as_micros() as u64 * 4 <= limits::CALL_MICROS);

/// The drives of this process.
#[derive(Clone)]
pub struct LocalNode {
    shared: Arc<NodeShared>,
}

impl LocalNode {
    /// A node that uses the supervisor's routes.
    #[must_use]
    pub(crate) const fn new(shared: Arc<NodeShared>) -> Self {
        Self { shared }
    }

    /// Acquires `count` permits of `kind`. The error is the message for an `Overloaded` reply.
    async fn admit(
        kind: &Arc<Semaphore>,
        count: usize,
    ) -> Result<OwnedSemaphorePermit, &'static str> {
        let count =
            u32::try_from(count).map_err(|_| "the request exceeds the node's size limit")?;
        // This fails while other callers are waiting, so it cannot overtake them.
        if let Ok(permit) = Arc::clone(kind).try_acquire_many_owned(count) {
            return Ok(permit);
        }
        let acquired = Arc::clone(kind).acquire_many_owned(count);
        match tokio::time::timeout(PERMIT_WAIT, acquired).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) => Err("the node is shutting down"),
            Err(_) => Err(CROWDED),
        }
    }

    /// Permits for a batch: one for each operation, and the bytes that it brings into the log. A
    /// batch of only health checks needs none, because the checks must get through when the drives
    /// are busy or hung.
    async fn admit_batch(
        &self,
        batch: &[(DriveId, DriveRequest)],
    ) -> Result<Option<BatchPermits>, &'static str> {
        let bytes: usize = batch.iter().map(|(_, request)| log_bytes(request)).sum();
        if batch.len() > limits::BATCH_REQUESTS_MAX || bytes > self.shared.limits.inline_bytes {
            return Err("the request exceeds the node's size limit");
        }
        if batch.iter().all(|(_, request)| matches!(request, DriveRequest::Facts)) {
            return Ok(None);
        }
        let operations = Self::admit(&self.shared.operations, batch.len()).await?;
        if bytes == 0 {
            return Ok(Some(BatchPermits { operations, log_bytes: None }));
        }
        let permit = Self::admit(&self.shared.inline_bytes, bytes).await?;
        let by_request = batch.iter().map(|(_, request)| log_bytes(request)).collect();
        Ok(Some(BatchPermits { operations, log_bytes: Some((permit, by_request)) }))
    }

    /// Fails a health check if the drive's lock or actor hangs, because such a drive cannot report
    /// the hang itself.
    fn admit_health_check(&self, route: &DriveRoute, drive: DriveId) -> Result<(), DriveError> {
        let now_micros = self.shared.clock.monotonic_micros();
        if route.drive.begin_health_check(now_micros) < ACTOR_STALL_MICROS {
            return Ok(());
        }
        let message = "the drive has stopped taking requests; restart its node if this lasts";
        Err(DriveError::failed(drive, ErrorClass::TimedOut, message))
    }

    /// Admits a batch and sends it to the drives.
    async fn begin(
        self,
        deadline: Duration,
        batch: Vec<(DriveId, DriveRequest)>,
    ) -> PendingReplies {
        let wait = u64::try_from(deadline.as_micros()).unwrap_or(u64::MAX);
        let until_micros = self.shared.clock.monotonic_micros().saturating_add(wait);
        let until = tokio::time::sleep(deadline).deadline();
        let admitted = timeout_at(until, self.admit_batch(&batch)).await;
        let drives = batch.iter().map(|(drive, _)| *drive);
        match admitted.unwrap_or(Err(CROWDED)) {
            Ok(permits) => {
                let (gathering, gather) = PendingReplies::new(drives, permits, until);
                self.dispatch(&self.shared.routes(), until_micros, batch, &gather);
                gathering
            }
            Err(cause) => {
                let (gathering, gather) = PendingReplies::new(drives, None, until);
                for (index, (drive, _)) in batch.into_iter().enumerate() {
                    let refused = DriveError::failed(drive, ErrorClass::Overloaded, cause);
                    gather.reply(index, drive).answer(Err(refused));
                }
                gathering
            }
        }
    }

    /// Passes the requests to their drives. An idle drive processes a few short requests on this
    /// thread. Otherwise the drive's actor gets all the requests for that drive in one message.
    fn dispatch(
        &self,
        routes: &DriveRoutes,
        deadline_micros: u64,
        batch: Vec<(DriveId, DriveRequest)>,
        gather: &Arc<ReplyCollector>,
    ) {
        let queue = |route: &DriveRoute, handled| {
            if let Err(requests) = handled {
                let span = tracing::Span::current();
                route.actor.do_send(RequestBatch { requests, deadline_micros, span });
            }
        };
        let needs_grouping = batch.len() > routes.seats.len() || repeats_a_drive(&batch);
        let mut asked: Vec<(&DriveRoute, Requests)> = Vec::new();
        // Requests are large, and a growing list copies them, so each list starts with the capacity
        // for an even share.
        let share = batch.len().div_ceil(routes.seats.len().max(1));
        for (index, (drive, request)) in batch.into_iter().enumerate() {
            let reply = gather.reply(index, drive);
            let route = match routes.route_to(drive) {
                Ok(route) => route,
                Err(error) => {
                    reply.answer(down(routes, drive, &request, error));
                    continue;
                }
            };
            let admitted = match request {
                DriveRequest::Facts => self.admit_health_check(route, drive).map(|()| None),
                // Fail instead of waiting, so that one busy drive does not delay the batch's other
                // drives.
                _ => route.in_flight.try_acquire().map(Some).ok_or_else(|| queue_full_error(drive)),
            };
            let permit = match admitted {
                Ok(permit) => permit,
                Err(error) => {
                    reply.answer(Err(error));
                    continue;
                }
            };
            let item = (request, reply.completion(permit));
            if !needs_grouping {
                queue(route, route.drive.try_handle([item], deadline_micros));
            } else if let Some(group) = asked.iter_mut().find(|it| std::ptr::eq(it.0, route)) {
                group.1.push(item);
            } else {
                let mut requests = Vec::with_capacity(share);
                requests.push(item);
                asked.push((route, requests));
            }
        }
        for (route, requests) in asked {
            queue(route, route.drive.try_handle(requests, deadline_micros));
        }
    }
}

/// Whether a drive has several requests in the batch. This takes quadratic time, so the batch must
/// be short. The result is usually false for a batch about a single key, which has one request for
/// each drive.
fn repeats_a_drive(batch: &[(DriveId, DriveRequest)]) -> bool {
    (1..batch.len()).any(|at| batch[..at].iter().any(|(drive, _)| *drive == batch[at].0))
}

/// The error for a drive that already has its full share of the node's requests.
fn queue_full_error(drive: DriveId) -> DriveError {
    let message = "the drive has too many queued requests; retry later";
    DriveError::failed(drive, ErrorClass::Overloaded, message)
}

/// The reply on behalf of a drive that does not serve: its seat's facts for a `Facts` request, and
/// otherwise `error`.
fn down(
    routes: &DriveRoutes,
    drive: DriveId,
    request: &DriveRequest,
    error: DriveError,
) -> DriveResult {
    match (request, routes.seat_of(drive)) {
        (DriveRequest::Facts, Some(seat)) => Ok(DriveReply::Facts(seat.facts())),
        _ => Err(error),
    }
}

/// Bytes a request brings into the log, roughly.
fn log_bytes(request: &DriveRequest) -> usize {
    /// An allowance for an entry without metadata, its key and the record's framing.
    const RECORD_BYTES: usize = 512;
    let (entry, source) = match request {
        DriveRequest::Accept(accept) => (&accept.entry, &accept.source),
        DriveRequest::Install(install) => (&install.entry, &install.source),
        DriveRequest::Member(MemberRequest::RepairPart(repair)) => {
            return RECORD_BYTES + inline_len(&repair.source);
        }
        _ => return 0,
    };
    RECORD_BYTES + entry.metadata.len() + entry.parts.len() * 32 + inline_len(source)
}

fn inline_len(source: &ShardSource) -> usize {
    if let ShardSource::Inline(bytes) = source { bytes.len() } else { 0 }
}

#[dyn_async]
impl Node for LocalNode {
    fn name(&self) -> &str {
        &self.shared.name
    }

    fn heard(&self) -> Option<u64> {
        None
    }

    fn ask(&self, deadline: Duration, batch: Vec<(DriveId, DriveRequest)>) -> Answers {
        let begun = self.clone().begin(deadline, batch);
        begun.map(PendingReplies::answers).flatten_stream().boxed()
    }

    async fn upload(&self, targets: Vec<UploadTarget>) -> Result<Box<dyn ShardUpload>, DriveError> {
        Ok(Box::new(uploading::LocalUpload::begin(&self.shared, targets)))
    }

    async fn read_shard(&self, read: ShardRead) -> Result<BlockStream, DriveError> {
        reading::open(&self.shared, read).await
    }
}
