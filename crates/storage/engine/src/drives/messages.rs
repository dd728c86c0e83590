//! Sends a round of requests to a set's drives, in one message for each node, and collects the
//! replies.
//!
//! A node replies in parts, so a late drive does not hold back the others. Each reply updates the
//! drive's health. Replies to reads and scans also feed its latency statistics. A `Read`, `Scan`,
//! `InstallBucket` or `ListIndex` that is refused for its set epoch is retried once.
//!
//! ```text
//! requests --one message for each node--> replies, in parts --> health updated --> caller
//!     ^                                                           | refused for an older set epoch
//!     `------------------- under the newer one, once -------------'
//! ```

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{self, BoxFuture, Either, Shared},
    stream::{FuturesUnordered, StreamExt},
};
use holdfast_drive_api::{
    DriveError, DriveReply, DriveRequest, DriveResult, MemberReply, MemberRequest, Scope,
    node::{AnswerPart, Answers},
};
use holdfast_placement::SetLayout;
use holdfast_register::{HolderMask, Refusal};
use holdfast_types::{DriveId, ErrorClass, SetEpoch, quorum::DRIVES_MAX};
use tokio::time::Sleep;

use crate::task::{self, ReusedTimer, TaskGroup};

use super::{
    SetDrives,
    cork::{self, CorkLane},
    health::{ReplyKind, Wait},
    placement::Route,
    report::SetReport,
    stall_watch::{self, StallWatch},
};

/// Requests for one key, by shard index.
pub(crate) type ShardRequests = Vec<(u8, DriveRequest)>;

/// Replies by shard index.
pub(crate) type ShardResults = Vec<(u8, DriveResult)>;

/// The slot that a request goes to, and the tag of its reply: the shard index, or the slot again.
#[derive(Clone, Copy)]
struct Recipient {
    tag: u8,
    slot: usize,
}

/// The drive's set epoch, if the drive refused the request for carrying an older epoch.
pub(crate) fn outdated(result: &DriveResult) -> Option<SetEpoch> {
    match result {
        Err(DriveError::Refused { refusal: Refusal::SetOutdated { current }, .. }) => {
            Some(*current)
        }
        _ => None,
    }
}

/// Whether a request may be retried under another set epoch, because it depends on no ballot.
const fn is_unbound(request: &DriveRequest) -> bool {
    matches!(
        request,
        DriveRequest::Read(_)
            | DriveRequest::Scan(_)
            | DriveRequest::InstallBucket(_)
            | DriveRequest::Member(MemberRequest::ListIndex(_))
    )
}

const fn scope_of(request: &mut DriveRequest) -> Option<&mut Scope> {
    match request {
        DriveRequest::Read(read) => Some(&mut read.scope),
        DriveRequest::Scan(scan) => Some(&mut scan.scope),
        DriveRequest::InstallBucket(scope) => Some(scope),
        DriveRequest::Member(MemberRequest::ListIndex(list)) => Some(&mut list.scope),
        _ => None,
    }
}

/// The replies to a message that have just arrived, and the futures of the remaining ones.
struct MessageReplies {
    results: ShardResults,
    more: Vec<ReplyFuture>,
}

type ReplyFuture = BoxFuture<'static, (u32, MessageReplies)>;

/// Calls in flight. If this is dropped, they complete in the background.
#[derive(Default)]
pub(crate) struct Calls {
    pending: FuturesUnordered<ReplyFuture>,
    timer: ReusedTimer,
}

impl Calls {
    /// Cancels the remaining calls. Whether the drives execute them stays unknown.
    pub(crate) fn cut_off(&mut self) {
        self.pending.clear();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// The next replies and their round; `None` once all drives have replied.
    pub(crate) async fn next(&mut self) -> Option<(u32, ShardResults)> {
        next_of(&mut self.pending).await
    }

    /// As [`Self::next`], but also returns `None` if no reply arrives within `wait`.
    pub(crate) async fn next_within(&mut self, wait: Duration) -> Option<(u32, ShardResults)> {
        self.timer.timeout(wait, next_of(&mut self.pending)).await.flatten()
    }

    /// Waits for all remaining replies.
    pub(crate) async fn all(&mut self) -> ShardResults {
        let mut results = Vec::new();
        while let Some((_, some)) = self.next().await {
            results.extend(some);
        }
        results
    }
}

impl Drop for Calls {
    fn drop(&mut self) {
        if !self.pending.is_empty() && task::has_runtime() {
            let mut rest = std::mem::take(&mut self.pending);
            task::detach(async move { while next_of(&mut rest).await.is_some() {} });
        }
    }
}

async fn next_of(pending: &mut FuturesUnordered<ReplyFuture>) -> Option<(u32, ShardResults)> {
    loop {
        let (round, heard) = pending.next().await?;
        pending.extend(heard.more);
        if !heard.results.is_empty() {
            return Some((round, heard.results));
        }
    }
}

impl SetDrives {
    /// Sends `requests` in one message for each node, and adds the calls to `calls`. A slow drive
    /// gets a message of its own, so that it does not delay the replies of its node's other drives.
    pub(crate) fn send(
        self: &Arc<Self>,
        route: &Route,
        round: u32,
        requests: ShardRequests,
        calls: &mut Calls,
    ) {
        let recipient = |shard| Recipient { tag: shard, slot: route.slot_of(shard) };
        calls.pending.extend(self.messages(round, requests, recipient, true));
    }

    /// As [`Self::send`], but requests and replies are by slot.
    pub(crate) fn send_slots(
        self: &Arc<Self>,
        requests: Vec<(usize, DriveRequest)>,
        calls: &mut Calls,
    ) {
        let recipient = |slot| Recipient { tag: slot as u8, slot };
        calls.pending.extend(self.messages(0, requests, recipient, true));
    }

    /// Sends requests by slot, and waits for all replies.
    pub(crate) async fn ask_slots(
        self: &Arc<Self>,
        requests: Vec<(usize, DriveRequest)>,
    ) -> Vec<(usize, DriveResult)> {
        let mut calls = Calls::default();
        self.send_slots(requests, &mut calls);
        calls.all().await.into_iter().map(|(slot, result)| (usize::from(slot), result)).collect()
    }

    /// Groups requests into messages, and sends them. If `is_first`, a request that is refused for
    /// an older set epoch is retried under the newer one, provided that it [`is_unbound`].
    fn messages<T: Copy>(
        self: &Arc<Self>,
        round: u32,
        requests: Vec<(T, DriveRequest)>,
        recipient: impl Fn(T) -> Recipient,
        is_first: bool,
    ) -> Vec<ReplyFuture> {
        if requests.is_empty() {
            return Vec::new();
        }
        let members = self.members.now();
        // INV-LOSS-3: send nothing to a set that was declared lost, because its drives may have
        // come back with outdated objects.
        if self.is_lost() {
            let refuse = |Recipient { tag, slot }| {
                let drive = members.slots[slot].drive;
                let cause = "its set was abandoned";
                (tag, Err(DriveError::failed(drive, ErrorClass::Unavailable, cause)))
            };
            let results = requests.iter().map(|(to, _)| refuse(recipient(*to))).collect();
            let replies = MessageReplies { results, more: Vec::new() };
            return vec![future::ready((round, replies)).boxed()];
        }
        // Count each message's requests first, because they are large and a growing `Vec` copies
        // them.
        let mut lanes = [None; DRIVES_MAX as usize];
        let mut counts: BTreeMap<CorkLane, usize> = BTreeMap::new();
        for (to, _) in &requests {
            let slot = recipient(*to).slot;
            let member = &members.slots[slot];
            let lane = || (member.node.0, self.health.is_slow(slot).then_some(member.drive));
            *counts.entry(*lanes[slot].get_or_insert_with(lane)).or_default() += 1;
        }
        let mut messages: Vec<_> = counts.into_iter().map(OutgoingMessage::with_capacity).collect();
        for (to, request) in requests {
            let to = recipient(to);
            let at = messages.partition_point(|message| Some(message.lane) < lanes[to.slot]);
            messages[at].recipients.push(Some(to));
            messages[at].batch.push((members.slots[to.slot].drive, request));
        }
        let sign_due = tokio::time::sleep(self.deadline(Wait::Liveness)).shared();
        let send = |message| {
            SentMessage::send(self.clone(), round, message, is_first, sign_due.clone()).hear()
        };
        messages.into_iter().map(send).collect()
    }

    /// Fetches the membership from all drives after one of them has named the epoch `current`. Does
    /// nothing if this process has learned that epoch meanwhile.
    pub(crate) async fn refresh(self: &Arc<Self>, current: SetEpoch) {
        if self.members.epoch() >= current {
            return;
        }
        // Take the lock in a separate task. A caller may stop polling this future without dropping
        // it. If the future held the lock, every later refresh would wait forever.
        let drives = self.clone();
        let mut refreshing = TaskGroup::default();
        refreshing.spawn(async move {
            let _alone = drives.members.asking.lock().await;
            if drives.members.epoch() < current {
                drives.fetch_membership().await;
                drives.learn_epoch(current).await;
            }
        });
        refreshing.next().await;
    }

    /// Queries all drives for their membership and adopts the newest. Returns their replies.
    pub(crate) async fn fetch_membership(&self) -> Vec<(usize, DriveResult)> {
        let answers = self.ask_members(MemberRequest::Membership).await;
        for (_, result) in &answers {
            if let Ok(DriveReply::Member(MemberReply::Membership { document, .. })) = result
                && !document.is_empty()
            {
                match SetLayout::from_bytes(document) {
                    Ok(set) => self.learn_membership(&set).await,
                    Err(error) => {
                        tracing::error!(set = %self.index, %error, "cannot read the set's \
                             membership");
                    }
                }
            }
        }
        answers
    }

    /// Sends `request` to every drive of the set in a call of its own, whatever its health.
    pub(crate) async fn ask_members(&self, request: MemberRequest) -> Vec<(usize, DriveResult)> {
        let membership = self.members.now();
        let ask = |slot: usize| {
            let node = self.nodes[membership.slots[slot].node.get()].clone();
            let batch = vec![(membership.slots[slot].drive, DriveRequest::Member(request.clone()))];
            async move {
                let call = node.call(self.deadline(Wait::Call), batch);
                let answers = tokio::time::timeout(self.deadline(Wait::Transport), call).await;
                let answer = answers.ok().and_then(|mut results| results.pop());
                (slot, answer.unwrap_or_else(|| self.silence(slot)))
            }
        };
        futures::future::join_all((0..membership.slots.len()).map(ask)).await
    }

    pub(crate) fn silence(&self, slot: usize) -> DriveResult {
        let drive = self.slot(slot).drive;
        Err(DriveError::failed(drive, ErrorClass::TimedOut, "its node did not respond in time"))
    }
}

/// The requests for one node, or for one slow drive, before they are sent.
struct OutgoingMessage {
    lane: CorkLane,
    recipients: Vec<Option<Recipient>>,
    batch: Vec<(DriveId, DriveRequest)>,
}

impl OutgoingMessage {
    fn with_capacity((lane, count): (CorkLane, usize)) -> Self {
        Self { lane, recipients: Vec::with_capacity(count), batch: Vec::with_capacity(count) }
    }
}

/// One message to one node, while its replies arrive.
struct SentMessage {
    drives: Arc<SetDrives>,
    round: u32,
    answers: Answers,
    /// The recipient of each request in the message; `None` once it has replied.
    asked: Vec<Option<Recipient>>,
    /// A copy of each request that is retried if it is refused for an older set epoch. Empty if the
    /// message has no such request.
    copies: Vec<Option<DriveRequest>>,
    /// The kind under which latencies are recorded, if all requests have the same kind.
    kind: Option<ReplyKind>,
    begun: u64,
    /// Expires when the message is late. The messages of a round share the timer, because the whole
    /// runtime shares one lock for starting and cancelling timers.
    sign_due: Shared<Sleep>,
    /// The progress checks (see `stall_watch`) of the drives that have not replied; `None` until
    /// the message is late.
    watches: Option<Vec<Arc<StallWatch>>>,
    /// Whether the last replies caused a report to the set's actor.
    has_reported: bool,
}

impl SentMessage {
    fn send(
        drives: Arc<SetDrives>,
        round: u32,
        message: OutgoingMessage,
        is_first: bool,
        sign_due: Shared<Sleep>,
    ) -> Self {
        let OutgoingMessage { lane, recipients: asked, batch } = message;
        assert!(!batch.is_empty(), "a message has at least one request");
        let node = drives.nodes[usize::from(lane.0)].clone();
        let requests = batch.iter().map(|(_, request)| request);
        let kind = ReplyKind::of(&batch[0].1);
        let kind = kind.filter(|kind| requests.clone().all(|r| ReplyKind::of(r) == Some(*kind)));
        let mut copies = Vec::new();
        if is_first && requests.clone().any(is_unbound) {
            copies.extend(requests.map(|request| is_unbound(request).then(|| request.clone())));
        }
        let begun = drives.clock.monotonic_micros();
        let answers = cork::ask(node, lane, drives.deadline(Wait::Call), batch);
        Self {
            drives,
            round,
            answers,
            asked,
            copies,
            kind,
            begun,
            sign_due,
            watches: None,
            has_reported: false,
        }
    }

    /// Waits for the next replies.
    fn hear(mut self) -> ReplyFuture {
        Box::pin(async move {
            let part = self.next().await;
            let took = self.drives.clock.monotonic_micros().saturating_sub(self.begun);
            if let Some(newest) = part.iter().filter_map(|(_, result)| outdated(result)).max() {
                Box::pin(self.drives.refresh(newest)).await;
            }
            let (results, again) = self.take(part, Duration::from_micros(took));
            if std::mem::take(&mut self.has_reported) {
                // The caller uses the health view to pick its next drives and its number of data
                // shards, so update the view first.
                self.drives.flush_reports().await;
            }
            let round = self.round;
            let mut more = self.drives.messages(round, again, |to| to, false);
            if self.asked.iter().any(Option::is_some) {
                more.push(self.hear());
            }
            (round, MessageReplies { results, more })
        })
    }

    /// Records health and latency from replies. Returns the results by tag, and the requests to
    /// retry.
    fn take(
        &mut self,
        part: AnswerPart,
        took: Duration,
    ) -> (ShardResults, Vec<(Recipient, DriveRequest)>) {
        let mut results = Vec::with_capacity(part.len());
        let mut again = Vec::new();
        let is_late = took >= self.drives.deadline(Wait::Liveness);
        for (place, result) in part {
            let Some(asked) = self.asked[place].take() else { continue };
            let Recipient { tag, slot } = asked;
            if let Some(kind) = self.kind.filter(|_| result.is_ok()) {
                self.drives.health.sample(slot, kind, took);
            }
            if is_late && result.is_ok() {
                stall_watch::note_busy(&self.drives, slot);
            }
            self.has_reported |= self.drives.learn(slot, &result);
            match outdated(&result).and_then(|_| self.copies.get_mut(place)?.take()) {
                Some(request) => again.push((asked, self.renewed(request))),
                None => results.push((tag, result)),
            }
        }
        (results, again)
    }

    /// Gives a request the newest set epoch. Requests with a ballot are never retried here, because
    /// a promise under an older epoch must not back an Accept under a newer one. Their sender picks
    /// a new ballot instead.
    fn renewed(&self, mut request: DriveRequest) -> DriveRequest {
        if let Some(scope) = scope_of(&mut request) {
            scope.set_epoch = self.drives.members.epoch();
        }
        request
    }

    /// The next replies, or a timeout error for all remaining drives if none will come. A drive
    /// that turns out to be stuck counts as down for later requests, but this caller still waits
    /// for it. The transport enforces the deadline, and [`Wait::Transport`] is the fallback.
    async fn next(&mut self) -> AnswerPart {
        if self.watches.is_none() {
            let first = future::select(self.answers.next(), &mut self.sign_due).await;
            if let Either::Left((part, _)) = first {
                return part.unwrap_or_else(|| self.silence());
            }
        }
        Box::pin(self.next_late()).await
    }

    async fn next_late(&mut self) -> AnswerPart {
        let drives = self.drives.clone();
        // Probe the node only if none of its drives has replied. Otherwise it is alive.
        if let Some(first) =
            self.asked[0].filter(|_| self.watches.is_none() && self.is_unanswered())
        {
            drives.report(SetReport::Silent { slot: first.slot });
        }
        let late = self.asked.iter().flatten();
        let late = late.fold(HolderMask::default(), |slots, it| slots.with(it.slot as u8));
        self.watches =
            Some(late.iter().map(|slot| stall_watch::watch(&drives, slot.into())).collect());
        let part =
            tokio::time::timeout(drives.deadline(Wait::Transport), self.answers.next()).await;
        part.ok().flatten().unwrap_or_else(|| self.silence())
    }

    fn is_unanswered(&self) -> bool {
        self.asked.iter().all(Option::is_some)
    }

    fn silence(&self) -> AnswerPart {
        let waiting = self.asked.iter().enumerate();
        let waiting = waiting.filter_map(|(place, asked)| Some((place, asked.as_ref()?.slot)));
        waiting.map(|(place, slot)| (place, self.drives.silence(slot))).collect()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::SetIndex;

    use super::*;
    use crate::testing::cluster;

    #[tokio::test(start_paused = true)]
    async fn a_refresh_that_is_no_longer_polled_blocks_no_other() {
        let (engine, _nodes) = cluster(4, 1);
        let drives = engine.sets().at(SetIndex(0)).unwrap().drives.clone();
        let newer = SetEpoch(drives.members.epoch().0 + 1);
        let mut parked = Box::pin(drives.refresh(newer));
        assert!((&mut parked).now_or_never().is_none());
        tokio::time::timeout(Duration::from_secs(60), drives.refresh(newer)).await.unwrap();
        assert_eq!(drives.members.epoch(), newer);
    }
}
