//! One round of messages: requests to shards go out with one message a node; answers come back by
//! shard as the nodes answer, those of drives that are late after those of their siblings.
//!
//! ```text
//! requests --one message a node--> answers, in parts --> learnt from --> heard
//!     ^                                                      | refused for an older set epoch
//!     `---------------- under the newer one, once -----------'
//! ```

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{
    future::BoxFuture,
    stream::{FuturesUnordered, StreamExt},
};
use holdfast_drive_api::{
    DriveError, DriveRequest, DriveResult, MemberRequest, Scope,
    node::{AnswerPart, Answers},
};
use holdfast_register::Refusal;
use holdfast_types::{DriveId, ErrorClass, SetEpoch};

use crate::task;

use super::{
    SetDrives, cork,
    health::{AnswerKind, Wait},
    liveness,
    placement::Route,
};

/// Requests to shards of one key, to be sent with one message a node.
pub(crate) type ShardRequests = Vec<(u8, DriveRequest)>;

/// Answers by shard index.
pub(crate) type ShardResults = Vec<(u8, DriveResult)>;

/// A request to the drive in a slot, with the tag by which it is answered.
type Tagged = (u8, usize, DriveRequest);

/// The set epoch that an answer says is newer than the request's.
pub(crate) fn outdated(result: &DriveResult) -> Option<SetEpoch> {
    match result {
        Err(DriveError::Refused { refusal: Refusal::SetOutdated { current }, .. }) => {
            Some(*current)
        }
        _ => None,
    }
}

/// A copy of a request that may be repeated under another set epoch: no ballot was drawn for it.
fn unbound(request: &DriveRequest) -> Option<DriveRequest> {
    match request {
        DriveRequest::Read(_)
        | DriveRequest::Scan(_)
        | DriveRequest::InstallBucket(_)
        | DriveRequest::Member(MemberRequest::ListIndex(_)) => Some(request.clone()),
        _ => None,
    }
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

/// What came of a message so far, and what will come.
struct MessageReplies {
    results: ShardResults,
    more: Vec<Hearing>,
}

type Hearing = BoxFuture<'static, (u32, MessageReplies)>;

/// Calls under way. Dropped early, they run to their end in the background.
#[derive(Default)]
pub(crate) struct Calls {
    pending: FuturesUnordered<Hearing>,
}

impl Calls {
    /// Calls nobody waits for any more are cancelled: whether they were carried out is not known.
    pub(crate) fn cut_off(&mut self) {
        self.pending.clear();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// The next answers and their round; `None` when all have answered.
    pub(crate) async fn next(&mut self) -> Option<(u32, ShardResults)> {
        next_of(&mut self.pending).await
    }

    /// As [`Self::next`], but `None` also when `wait` has passed.
    pub(crate) async fn next_within(&mut self, wait: Duration) -> Option<(u32, ShardResults)> {
        tokio::time::timeout(wait, self.next()).await.ok().flatten()
    }

    /// All answers there will be.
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
        let mut rest = std::mem::take(&mut self.pending);
        if !rest.is_empty() && task::is_possible() {
            task::detach(async move { while next_of(&mut rest).await.is_some() {} });
        }
    }
}

async fn next_of(pending: &mut FuturesUnordered<Hearing>) -> Option<(u32, ShardResults)> {
    loop {
        let (round, heard) = pending.next().await?;
        pending.extend(heard.more);
        if !heard.results.is_empty() {
            return Some((round, heard.results));
        }
    }
}

impl SetDrives {
    /// Sends `requests`, one message a node, and adds the calls to `calls`. A slow drive gets a
    /// message of its own, so that it does not hold up its siblings' answers.
    pub(crate) fn send(
        self: &Arc<Self>,
        route: &Route,
        round: u32,
        requests: ShardRequests,
        calls: &mut Calls,
    ) {
        let slots =
            requests.into_iter().map(|(shard, request)| (shard, route.slot_of(shard), request));
        calls.pending.extend(self.messages(round, slots.collect(), true));
    }

    /// As [`Self::send`], one request to each slot named; answers are by slot.
    pub(crate) fn send_slots(
        self: &Arc<Self>,
        requests: Vec<(usize, DriveRequest)>,
        calls: &mut Calls,
    ) {
        let tagged = requests.into_iter().map(|(slot, request)| (slot as u8, slot, request));
        calls.pending.extend(self.messages(0, tagged.collect(), true));
    }

    /// Sends one request to each slot named and gathers all answers, by slot.
    pub(crate) async fn ask_slots(
        self: &Arc<Self>,
        requests: Vec<(usize, DriveRequest)>,
    ) -> Vec<(usize, DriveResult)> {
        let mut calls = Calls::default();
        self.send_slots(requests, &mut calls);
        calls.all().await.into_iter().map(|(slot, result)| (usize::from(slot), result)).collect()
    }

    /// One message a node; each answers by the tags of its requests. What is refused for an older set
    /// epoch is asked again under the newer one if it may be, and if this `is_first`.
    fn messages(
        self: &Arc<Self>,
        round: u32,
        requests: Vec<Tagged>,
        is_first: bool,
    ) -> Vec<Hearing> {
        if requests.is_empty() {
            return Vec::new();
        }
        let members = self.members.now();
        let mut groups: BTreeMap<(u16, usize), Vec<Tagged>> = BTreeMap::new();
        for (tag, slot, request) in requests {
            let alone = if self.health.is_slow(slot) { slot + 1 } else { 0 };
            let group = (members.slots[slot].node.0, alone);
            groups.entry(group).or_default().push((tag, slot, request));
        }
        let send = |group| SentMessage::send(self.clone(), round, group, is_first).hear();
        groups.into_values().map(send).collect()
    }

    pub(crate) fn silence(&self, slot: usize) -> DriveResult {
        let drive = self.slot(slot).drive;
        Err(DriveError::failed(drive, ErrorClass::TimedOut, "no answer from its node in time"))
    }

    /// Takes an answer into account for the set's view of its drives.
    pub(crate) fn learn(&self, slot: usize, result: &DriveResult) {
        if self.health.observe(slot, result) {
            tracing::warn!(set = %self.index, drive = %self.place(slot), "drive is down");
            self.went_down.send_replace(());
        }
    }

    /// The drives in `slots` count as down until a probe says that they are back.
    ///
    /// A node that finds more drives stuck than the set can miss was most likely stopped itself, or with all of them,
    /// for a moment: to count them as down would refuse the writes of the next seconds, which they will take.
    pub(super) fn take_for_stuck(&self, slots: impl Iterator<Item = usize>, why: &str) {
        for slot in slots {
            if self.health.down_count() >= self.quorum.away() {
                break;
            }
            if self.health.mark_stuck(slot) {
                tracing::warn!(set = %self.index, drive = %self.place(slot), why, "drive is stuck");
            }
        }
        self.health.tell_changed();
        self.went_down.send_replace(());
    }
}

/// A request that was sent and not answered.
struct SentRequest {
    tag: u8,
    slot: usize,
    /// To be asked again if it is refused for an older set epoch.
    again: Option<DriveRequest>,
}

/// How far the wait for a message has come.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Waited {
    Fresh,
    /// Its node was asked for a sign of life.
    Doubtful,
    /// Drives that have not answered are known to be stuck.
    Gone,
}

/// One message to one node, while its answers come.
struct SentMessage {
    drives: Arc<SetDrives>,
    round: u32,
    answers: Answers,
    /// By place in the message; `None` when it was answered.
    asked: Vec<Option<SentRequest>>,
    /// Of answers whose latency is learnt: what it asks of all drives.
    kind: Option<AnswerKind>,
    begun: u64,
    waited: Waited,
}

impl SentMessage {
    fn send(drives: Arc<SetDrives>, round: u32, group: Vec<Tagged>, is_first: bool) -> Self {
        assert!(!group.is_empty(), "a message asks something");
        let members = drives.members.now();
        let first = &members.slots[group[0].1];
        let alone = drives.health.is_slow(group[0].1).then_some(first.drive);
        let lane = (first.node.0, alone);
        let node = drives.nodes[first.node.get()].clone();
        let kind = AnswerKind::of(&group[0].2);
        let kind = kind.filter(|kind| group.iter().all(|(.., r)| AnswerKind::of(r) == Some(*kind)));
        let mut asked = Vec::with_capacity(group.len());
        let mut batch: Vec<(DriveId, DriveRequest)> = Vec::with_capacity(group.len());
        for (tag, slot, request) in group {
            let again = if is_first { unbound(&request) } else { None };
            asked.push(Some(SentRequest { tag, slot, again }));
            batch.push((members.slots[slot].drive, request));
        }
        let begun = drives.clock.monotonic_micros();
        let answers = cork::ask(node, lane, drives.deadline(Wait::Call), batch);
        Self { drives, round, answers, asked, kind, begun, waited: Waited::Fresh }
    }

    /// Waits for the next answers.
    fn hear(mut self) -> Hearing {
        Box::pin(async move {
            let part = self.next().await;
            let took = self.drives.clock.monotonic_micros().saturating_sub(self.begun);
            if let Some(newest) = part.iter().filter_map(|(_, result)| outdated(result)).max() {
                self.drives.refresh(newest).await;
            }
            let (results, again) = self.take(part, Duration::from_micros(took));
            let (drives, round) = (self.drives.clone(), self.round);
            let mut more = drives.messages(round, again, false);
            if self.asked.iter().any(Option::is_some) {
                more.push(self.hear());
            }
            (round, MessageReplies { results, more })
        })
    }

    /// Learns from answers: results by tag, and what is to be asked again.
    fn take(&mut self, part: AnswerPart, took: Duration) -> (ShardResults, Vec<Tagged>) {
        let mut results = Vec::with_capacity(part.len());
        let mut again = Vec::new();
        for (place, result) in part {
            let Some(asked) = self.asked[place].take() else { continue };
            let SentRequest { tag, slot, again: request } = asked;
            if let Some(kind) = self.kind.filter(|_| result.is_ok()) {
                self.drives.health.sample(slot, kind, took);
            }
            self.drives.learn(slot, &result);
            match request.filter(|_| outdated(&result).is_some()) {
                Some(request) => again.push((tag, slot, self.renewed(request))),
                None => results.push((tag, result)),
            }
        }
        (results, again)
    }

    /// A request under the set epoch learnt meanwhile. What rests on a ballot is not repeated: a promise of an
    /// older epoch must not back an Accept of a newer one, so its coordinator draws a new ballot.
    fn renewed(&self, mut request: DriveRequest) -> DriveRequest {
        if let Some(scope) = scope_of(&mut request) {
            scope.set_epoch = self.drives.members.epoch();
        }
        request
    }

    /// The next answers; silence for all that are left when none will come. Drives that take very long count
    /// as down from then on, for those who come later; this caller still waits for them. The carrier keeps
    /// the deadline; twice that bounds one that does not.
    async fn next(&mut self) -> AnswerPart {
        let drives = self.drives.clone();
        if self.waited == Waited::Fresh {
            if let Some(part) = self.next_by(drives.deadline(Wait::Sign)).await {
                return part;
            }
            self.waited = Waited::Doubtful;
            // A drive whose siblings have answered is slow itself; its node is there.
            if let Some(first) = self.asked[0].as_ref().filter(|_| self.is_unanswered()) {
                liveness::probe(&drives, first.slot);
            }
        }
        if self.waited == Waited::Doubtful {
            if let Some(part) = self.next_by(drives.deadline(Wait::Stuck)).await {
                return part;
            }
            self.waited = Waited::Gone;
            let late = self.asked.iter().flatten().map(|asked| asked.slot);
            drives.take_for_stuck(late, "it has not answered for long");
        }
        let part = tokio::time::timeout(drives.deadline(Wait::Carrier), self.answers.next()).await;
        part.ok().flatten().unwrap_or_else(|| self.silence())
    }

    /// The next answers; `None` when `wait` since the message was sent is over.
    async fn next_by(&mut self, wait: Duration) -> Option<AnswerPart> {
        let spent = self.drives.clock.monotonic_micros().saturating_sub(self.begun);
        let wait = wait.saturating_sub(Duration::from_micros(spent));
        let part = tokio::time::timeout(wait, self.answers.next()).await.ok()?;
        Some(part.unwrap_or_else(|| self.silence()))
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
