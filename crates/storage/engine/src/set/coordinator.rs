//! [`QuorumCoordinator`]: runs one state machine (*machine*) of `holdfast-register` against the
//! drives of a set (`docs/internals/protocol/README.md`).
//!
//! The machine does no I/O, and only returns the next [`Step`]. The coordinator carries it out,
//! enforces the deadlines, and settles the chosen entry. A *straggler* is a drive that has not
//! replied yet when the machine is done. A restarted drive refuses all ballots below its *ceiling*.
//! `drives::health` decides which drives are *stuck* or *down*. A *mover* copies keys between
//! pools.
//!
//! ```text
//! machine --Ballot--> pick a higher ballot, after a random wait on a retry --> on_ballot
//!         --Send----> one message for each node
//!         --Wait----> the next reply --> on_reply
//!         --Grace---> as Wait, until a timer expires --> on_grace
//!         --Done----> the caller responds; a task waits for stragglers, then sends Settle
//! ```
//!
//! Every machine runs in this one loop, so that all of them treat bucket stamps, set epochs and
//! late drives alike. Some callers add to it:
//!
//! | Caller | Addition | Fields |
//! |---|---|---|
//! | a read | gets inline shards, and gives up on late drives early | `read` |
//! | a write | supplies its own entry and shards | `staged` |
//! | a client's write | is authorized again when the bucket changes | `staged.draft.client` |
//! | a mover | shares a promise with the other copies of its key | `batched` |
//! | a write with a note | holds Settle back until its event is in the feed | `event_stored` |
//!
//! `coordinator_state` has the parts of the state, and `explain` turns a failure into an error.

use std::{sync::Arc, time::Duration};

use holdfast_drive_api::{
    Accept, DriveReply, DriveRequest, DriveResult, Prepare, Read, ShardSource,
};
use holdfast_engine_api::{StoreError, waits};
use holdfast_register::{
    Candidate, Command, Failure, HolderMask, Machine, Refusal, Reply, Round, ShardStatus, Source,
    Step, bucket::FollowedBucket,
};
use holdfast_types::{
    Ballot, BucketStamp, Entry, Keyspace, OperationId, ShardIndex, VersionId,
    sabotage::{Bug, planted},
};
use tokio::time::Instant;

use crate::{
    body::{
        data::Data,
        lease::{RestoredUpload, UploadLease},
        restore::Restored,
        stored::RegisterLocator,
    },
    drives::{SetDrives, health::Wait, liveness, placement::Route},
    task,
};

use super::{
    Set,
    backup_gate::{BackupGate, GatedWrite},
    coordinator_state::{BallotState, DriveFailures, ReadState, RoundState},
    copy_batch::BatchedWrite,
    draft::WriteClient,
    settler::Chosen,
    spare_shards::SpareShards,
    staged::Staged,
};

/// The round number of Install requests, whose replies the machine does not get.
const INSTALL_ROUND: u32 = u32::MAX;

/// The reason why [`QuorumCoordinator::run`] returned.
pub(crate) enum Pause<O> {
    /// The machine needs the caller's decision on this current value.
    Evaluate(Option<Candidate>),
    /// The machine has finished.
    Done(O),
}

/// One machine and its exchange with the drives.
pub(crate) struct QuorumCoordinator<M: Machine> {
    pub(super) set: Set,
    pub(super) route: Route,
    pub(crate) machine: M,
    pub(super) bucket: FollowedBucket<StoreError>,
    pub(super) ballots: BallotState,
    rounds: RoundState,
    pub(super) failures: DriveFailures,
    pub(super) read: ReadState,
    /// The writer's own entry and shards, for commands that refer to them.
    pub(crate) staged: Option<Arc<Staged>>,
    /// Kept to the end, so that no shard is discarded while this waits for its Accept.
    restored_uploads: Vec<RestoredUpload>,
    /// Set for a mover's write to a version, which gets its ballots from `copy_batch`.
    pub(super) batched: Option<Box<BatchedWrite>>,
    /// The operation whose event this coordinator has stored.
    pub(super) event_stored: Option<OperationId>,
    /// During a backup: whether the writer's own entry replaces something, once that is known.
    pub(super) replaces: Option<bool>,
}

impl<M: Machine> QuorumCoordinator<M> {
    pub(crate) fn new(set: &Set, scope: BucketStamp, route: &Route, machine: M) -> Self {
        Self {
            set: set.clone(),
            route: route.clone(),
            machine,
            bucket: FollowedBucket::new(scope),
            ballots: BallotState::new(set.drives.members.epoch()),
            rounds: RoundState::new(),
            failures: DriveFailures::default(),
            read: ReadState::default(),
            staged: None,
            restored_uploads: Vec::new(),
            batched: None,
            event_stored: None,
            replaces: None,
        }
    }

    /// Fails if a drive has reported a newer bucket stamp than the one that the request was
    /// authorized for.
    pub(super) fn check_bucket(&self) -> Result<(), StoreError> {
        self.bucket.changed().map_or(Ok(()), |current| Err(StoreError::BucketChanged { current }))
    }

    /// Whether Settle must wait, because the chosen entry's event may not be in the feed yet
    /// (INV-FEED-1).
    pub(super) fn owes_event(&self) -> bool {
        let owing = self.machine.settlement().filter(|settlement| settlement.owes_event);
        owing.is_some_and(|settlement| self.event_stored != Some(settlement.operation))
            && self.route.key.space == Keyspace::Object
    }

    pub(super) fn drives(&self) -> &Arc<SetDrives> {
        &self.set.drives
    }

    /// For writers that can retry: waits for stuck drives only if the set cannot write without
    /// them.
    pub(crate) fn skipping_stuck_drives(mut self) -> Self {
        self.rounds.leaves_stuck = true;
        self
    }

    /// Whether another attempt needs the body encoded or uploaded again.
    pub(super) fn needs_reshaping(&self) -> bool {
        self.staged.as_ref().is_some_and(|staged| {
            let is_lost =
                self.failures.reasons.upload_lost && matches!(staged.draft.data, Data::Uploaded(_));
            // A shard's checksums name its drive, which may have been replaced.
            let is_outdated = self.failures.outdated.is_some() && staged.inline_shard_bytes() > 0;
            is_lost
                || is_outdated
                || !staged.fits(&self.set.bodies, &self.route)
                || self.needs_more_parity()
        })
    }

    /// Whether the entry has too little parity because full drives have refused it (INV-QUORUM-4).
    /// The writer then continues as if the replies were lost, even if the machine has succeeded.
    pub(super) fn needs_more_parity(&self) -> bool {
        let Some(staged) = self.staged.as_ref().filter(|_| !self.failures.full.is_empty()) else {
            return false;
        };
        let own = staged.own(self.drives().seen(&self.route).up);
        // A guarded write cannot be retried as a new operation, because another register names its
        // operation ID (INV-UPLOAD-2).
        staged.draft.guard.is_none()
            && self.drives().needs_more_parity(&self.route, staged.geometry, own)
    }

    /// The failure with which a write that [needs more parity](Self::needs_more_parity) is retried.
    pub(super) fn lack_of_parity(&self) -> Failure {
        let need = self.drives().n();
        Failure::Unknown { need, have: need - self.failures.full.count() }
    }

    /// Carries out `step` and the following steps, until the machine needs a decision or is done.
    pub(crate) async fn run(&mut self, step: Step<M::Outcome>) -> Pause<M::Outcome> {
        let began = self.drives().clock.monotonic_micros();
        let pause = self.carry_out(step).await;
        let took = self.drives().clock.monotonic_micros().saturating_sub(began);
        waits::waited(took, || self.late_drives());
        pause
    }

    /// After a read, waits for the other queried drives until `k_v` inline shards of `entry` have
    /// arrived, or until no reply comes within `timeout`.
    pub(super) async fn collect_inline(&mut self, entry: &Entry, timeout: Duration) {
        let began = self.drives().clock.monotonic_micros();
        self.rounds.unheard =
            self.rounds.replies.iter().fold(self.rounds.unheard, |rest, it| rest.without(it.1));
        while self.read.inline_count(entry.operation) < entry.data_shards().into()
            && !self.rounds.unheard.is_empty()
            && let Some((_, results)) = self.rounds.calls.next_within(timeout).await
        {
            for (shard, result) in results {
                self.rounds.heard_last = Some(shard);
                self.rounds.unheard = self.rounds.unheard.without(shard);
                if let Ok(DriveReply::View { inline, .. }) = result {
                    self.read.inline.extend(inline);
                }
            }
        }
        let took = self.drives().clock.monotonic_micros().saturating_sub(began);
        waits::waited(took, || self.late_drives());
    }

    /// Whether a failed write found its bucket already deleted. At least one drive must have
    /// refused the first round because of the deletion. At most n - W drives may have replied
    /// without knowing of the deletion, because only that many can miss a completed deletion. If
    /// more did, the write may have taken effect first: for example, it may be the delete that
    /// emptied the bucket.
    pub(super) async fn came_after_deletion(&mut self) -> bool {
        if !matches!(self.bucket.refused(), Some(StoreError::NoSuchBucket { .. })) {
            return false;
        }
        let quorum = self.drives().quorum.write();
        let timeout = self.drives().deadline(Wait::Stuck);
        while self.rounds.after_deletion.count() < quorum
            && let Some((round, results)) = self.rounds.calls.next_within(timeout).await
        {
            self.take(round, results);
        }
        !self.rounds.after_deletion.is_empty()
            && self.rounds.before_deletion.count() <= self.drives().n() - quorum
    }

    /// The addresses of the drives that have not replied yet, and of the one that replied last.
    fn late_drives(&self) -> Vec<String> {
        let late = self.rounds.unheard.iter().chain(self.rounds.heard_last);
        late.map(|shard| self.drives().address(self.slot(shard))).collect()
    }

    async fn carry_out(&mut self, mut step: Step<M::Outcome>) -> Pause<M::Outcome> {
        loop {
            if let Some(batched) = &mut self.batched
                && matches!(step, Step::Ballot { .. } | Step::Done(_))
            {
                batched.leave();
            }
            step = match step {
                Step::Ballot { above, attempt } => {
                    let ballot = self.draw(above, attempt).await;
                    self.machine.on_ballot(ballot)
                }
                Step::Send { round, commands } if self.batched.is_some() => {
                    Box::pin(self.send_batched(round, commands)).await;
                    Step::Wait
                }
                Step::Send { round, commands } => {
                    self.send(round, commands).await;
                    Step::Wait
                }
                Step::Wait => match self.rounds.next_reply() {
                    Some((round, shard, reply)) => self.machine.on_reply(round, shard, reply),
                    None => self.hear(None).await,
                },
                Step::Grace => {
                    let grace = self.drives().knobs.ack_grace;
                    let at = *self.rounds.grace_at.get_or_insert_with(|| task::after(grace));
                    match self.rounds.next_reply() {
                        Some((round, shard, reply)) => self.machine.on_reply(round, shard, reply),
                        None => self.hear(Some(at)).await,
                    }
                }
                Step::Evaluate(current) => return Pause::Evaluate(current),
                Step::Done(outcome) => return Pause::Done(outcome),
            };
        }
    }

    /// Picks the next ballot, under the newest set epoch.
    async fn draw(&mut self, above: Ballot, attempt: u32) -> Ballot {
        if attempt > 1 {
            tokio::time::sleep(self.ballots.backoff(&self.set.drives, above, attempt)).await;
        }
        if let Some(current) = self.failures.outdated {
            self.drives().refresh(current).await;
        }
        self.ballots.epoch = self.drives().members.epoch();
        let floor = self.ballots.next_floor(self.drives(), above);
        let drawn = match &mut self.batched {
            Some(batched) => {
                let (drawn, epoch) =
                    Box::pin(batched.draw(&self.set, &self.route.key, floor)).await;
                self.ballots.epoch = epoch;
                drawn
            }
            None => self.set.draw_above(floor),
        };
        self.ballots.note_drawn(&self.set.drives, drawn);
        assert!(drawn.ballot > above, "a new ballot exceeds its lower bound");
        self.ballots.turns.as_mut().map_or(drawn.ballot, |turns| turns.mark(drawn.ballot))
    }

    /// Sends a round of a mover's write once its batch (see `copy_batch`) admits the round. A round
    /// that the batch does not admit counts as refused by all drives, so the machine picks another
    /// ballot.
    async fn send_batched(&mut self, round: Round, mut commands: Vec<(u8, Command)>) {
        let batched = self.batched.take().expect("the caller checked that `batched` is set");
        let own = self.staged.as_ref().map(|staged| staged.draft.operation);
        match batched.admit(&mut commands, own).await {
            Ok(()) => self.send(round, commands).await,
            Err(promise) => {
                let refused = Reply::Refused(Refusal::Promised { promise });
                self.rounds
                    .replies
                    .extend(commands.iter().map(|it| (round, it.0, refused.clone())));
            }
        }
        batched.note_sent();
        self.batched = Some(batched);
    }

    /// Sends a round's commands. A command whose shard is not available counts as unanswered.
    async fn send(&mut self, round: Round, commands: Vec<(u8, Command)>) {
        self.rounds.begin(round);
        if let Some(reply) = self.follow_bucket(&commands).await {
            return self.rounds.reply_unsent(&commands, &reply);
        }
        if (self.backup_applies() || self.recording_client().is_some())
            && let Err(error) = Box::pin(self.before_own_accept(&commands)).await
        {
            self.bucket.decided(Err(error));
        }
        if self.bucket.refused().is_some() {
            return self.rounds.reply_unsent(&commands, &Reply::Silent);
        }
        let mut restored = self.restore(&commands).await;
        let mut requests = Vec::with_capacity(commands.len());
        for (shard, command) in commands {
            self.rounds.expect_reply(shard);
            if let Some(error) = restored.errors.remove(&shard) {
                let reply = self.reply_of(shard, Err(error));
                self.rounds.replies.push_back((round, shard, reply));
                continue;
            }
            match self.request(shard, command, &restored) {
                Some(request) => requests.push((shard, request)),
                None => {
                    let why = "its shard is not available".to_owned();
                    self.failures.messages.push((self.slot(shard), why));
                    self.rounds.replies.push_back((round, shard, Reply::Silent));
                }
            }
        }
        self.set.drives.send(&self.route, round.0, requests, &mut self.rounds.calls);
    }

    /// Switches to the newest bucket stamp that drives have named. A client's write is first
    /// authorized again (INV-BUCKET-5). If that fails, nothing more is sent, which the machine sees
    /// as silence.
    ///
    /// If the write is withdrawn (see [`Machine::withdraw`]) and `commands` must not be sent, this
    /// returns the reply that the machine gets for each of them instead.
    async fn follow_bucket(&mut self, commands: &[(u8, Command)]) -> Option<Reply> {
        let changed = self.bucket.advance()?;
        let client = self.staged.as_ref()?.draft.client.clone()?;
        let decision = client.reconsider(changed, self.set.index(), &self.route.key).await;
        let Err(StoreError::BucketChanged { current }) = decision else {
            self.bucket.decided(decision);
            return None;
        };
        self.bucket.decided(Ok(current));
        self.machine.withdraw();
        commands.first()?.1.refusal_of_accept()
    }

    fn backup_applies(&self) -> bool {
        BackupGate(&self.set).applies(&self.route.key, self.ballots.epoch)
    }

    fn recording_client(&self) -> Option<Arc<dyn WriteClient>> {
        let client = self.staged.as_ref()?.draft.client.as_ref()?;
        (client.records_destination() && self.bucket.refused().is_none()).then(|| client.clone())
    }

    /// Does what must precede a round with the writer's own entry. If it fails, nothing is sent.
    ///
    /// 1. A backup must allow the entry (INV-BACKUP-2).
    /// 2. The [`WriteClient`] may have to record the register and the operation, if the entry is
    ///    sent under its original ballot, or as a replica.
    async fn before_own_accept(&mut self, commands: &[(u8, Command)]) -> Result<(), StoreError> {
        let Some((_, Command::Accept { version, entry, .. })) = commands.first() else {
            return Ok(());
        };
        let own = self.staged.clone().filter(|it| it.draft.operation == entry.operation);
        let Some(staged) = own else { return Ok(()) };
        if self.backup_applies() {
            let write = GatedWrite {
                scope: self.bucket.stamp(),
                epoch: self.ballots.epoch,
                key: &self.route.key,
                version: *version,
                draft: &staged.draft,
                replaces: &mut self.replaces,
            };
            BackupGate(&self.set).pass(write).await?;
        }
        let is_first = entry.order == entry.ballot || staged.draft.replica_order.is_some();
        if let Some(client) = self.recording_client().filter(|_| is_first) {
            let began = self.drives().clock.monotonic_micros();
            client.record_destination(*version, entry.operation).await?;
            self.ballots.note_delay(self.set.drives.clock.monotonic_micros().saturating_sub(began));
        }
        Ok(())
    }

    /// Restores the shards that commands of a round need, if any do.
    async fn restore(&mut self, commands: &[(u8, Command)]) -> Restored {
        let needs = |(shard, command): &(u8, Command)| match command {
            Command::Accept { source: Source::Restore, entry, version, .. } => {
                Some((*shard, *version, entry.clone()))
            }
            _ => None,
        };
        let wanted: Vec<(u8, VersionId, Entry)> = commands.iter().filter_map(needs).collect();
        if wanted.is_empty() { Restored::default() } else { Box::pin(self.restored(wanted)).await }
    }

    /// Reconstructs shards of one entry from the other drives' shards.
    async fn restored(&mut self, wanted: Vec<(u8, VersionId, Entry)>) -> Restored {
        let (_, version, entry) = wanted[0].clone();
        let shards: Vec<u8> = wanted.into_iter().map(|(shard, ..)| shard).collect();
        let (drives, route) = (self.drives().clone(), self.route.clone());
        let body =
            RegisterLocator { drives, route, scope: self.bucket.stamp(), version }.own(&entry);
        let slots: Vec<usize> = shards.iter().map(|shard| self.slot(*shard)).collect();
        let restored = tokio::select! {
            restored = self.set.bodies.restore(&body, &shards) => restored,
            () = liveness::all_stuck(&self.set.drives, &slots) => Ok(Restored::default()),
        };
        let restored = restored.unwrap_or_else(|error| {
            tracing::warn!(set = %self.drives().index, operation = %entry.operation, %error, "not restored");
            Restored::default()
        });
        for (shard, slot) in shards.into_iter().zip(slots) {
            if let Some(ShardSource::Upload(handle)) = restored.source(shard) {
                let drives = self.drives().clone();
                let operation = entry.operation;
                self.restored_uploads.push(RestoredUpload { drives, slot, operation, handle });
            }
        }
        restored
    }

    fn request(&self, shard: u8, command: Command, restored: &Restored) -> Option<DriveRequest> {
        let scope = self.ballots.scope(self.drives(), self.bucket.stamp());
        let key = self.route.key.clone();
        Some(match command {
            Command::Accept { version, entry, source } => {
                let staged = self.staged.as_ref();
                let own = staged.filter(|s| s.draft.operation == entry.operation);
                if own.is_none() && matches!(source, Source::Held) {
                    tracing::debug!(rare_path = "adoption", "rewriting another writer's entry");
                }
                let guard = own.and_then(|s| s.draft.guard.clone());
                let guard = guard.or_else(|| self.route.guard_of(entry.operation));
                let source = match source {
                    Source::NoData => ShardSource::NoData,
                    Source::Own => staged.map(|staged| staged.source(shard))?,
                    Source::Held => ShardSource::Held,
                    Source::Restore => restored.source(shard)?,
                    Source::Omitted => ShardSource::Missing,
                };
                let shard = ShardIndex(shard);
                DriveRequest::Accept(Box::new(Accept {
                    scope,
                    key,
                    version,
                    entry,
                    shard,
                    source,
                    guard,
                }))
            }
            Command::Prepare { ballot, since } => {
                let inline = self.read.wants_inline;
                DriveRequest::Prepare(Box::new(Prepare {
                    scope,
                    key,
                    extent: self.machine.extent(),
                    ballot,
                    since,
                    inline,
                }))
            }
            Command::Read => {
                let extent = self.machine.extent();
                let known = self.read.known.as_ref().map(|entry| Box::new(entry.id()));
                DriveRequest::Read(Read {
                    scope,
                    key,
                    extent,
                    inline: self.read.wants_inline,
                    known,
                })
            }
        })
    }

    /// Waits for the next node's replies, at most until `grace_at`.
    async fn hear(&mut self, grace_at: Option<Instant>) -> Step<M::Outcome> {
        let timeout = self.read.timeout.filter(|_| self.has_unasked());
        let heard = match grace_at.map(task::until).or(timeout) {
            Some(wait) => self.rounds.calls.next_within(wait).await,
            None if self.rounds.leaves_stuck => self.next_unless_stuck().await,
            None => self.rounds.calls.next().await,
        };
        match heard {
            Some((round, results)) => self.take(round, results),
            None if grace_at.is_some() => return self.machine.on_grace(),
            None => {
                // No reply came in time, so the drives that the machine waits for count as silent.
                self.rounds.time_out();
                self.failures.reasons.absent = true;
            }
        }
        Step::Wait
    }

    /// The next node's replies. Returns `None` once [`Self::waits_for_stuck`] is true. Drives that
    /// are only busy are waited for, because a retry would add to their work.
    async fn next_unless_stuck(&mut self) -> Option<(u32, Vec<(u8, DriveResult)>)> {
        let drives = self.drives().clone();
        let late_at = task::after(drives.deadline(Wait::Stuck));
        let mut is_late = false;
        loop {
            let mut health_changed = std::pin::pin!(drives.health.on_change());
            health_changed.as_mut().enable();
            if self.waits_for_stuck(is_late) {
                return None;
            }
            let wait =
                if is_late { drives.deadline(Wait::Transport) } else { task::until(late_at) };
            let heard = tokio::select! {
                heard = self.rounds.calls.next_within(wait) => heard,
                () = health_changed => continue,
            };
            if heard.is_some() || self.rounds.calls.is_empty() {
                return heard;
            }
            is_late = true;
        }
    }

    /// Whether some drive that is up has not been sent a command yet.
    fn has_unasked(&self) -> bool {
        let health = self.drives().health.view();
        let is_unasked = |shard| !self.rounds.asked.has(shard) && !health.is_down(self.slot(shard));
        self.drives().asked(&self.route).any(is_unasked)
    }

    /// Whether only stuck drives have not replied, and the set can write without them. Once the
    /// replies are late, drives that are down for another reason count as stuck too.
    fn waits_for_stuck(&self, is_late: bool) -> bool {
        let drives = self.drives();
        let health = drives.health.view();
        let is_stuck = |shard| {
            health.is_stuck(self.slot(shard)) || (is_late && health.is_down(self.slot(shard)))
        };
        !self.rounds.unheard.is_empty()
            && self.rounds.unheard.iter().all(is_stuck)
            && drives.is_writable()
    }

    /// Queues one node's results as replies for the machine.
    fn take(&mut self, round: u32, results: Vec<(u8, DriveResult)>) {
        self.rounds.replies.reserve_exact(results.len());
        for (shard, result) in results {
            let reply = self.reply_of(shard, result);
            self.rounds.receive(Round(round), shard, reply);
        }
    }

    /// Converts a drive's result to a reply for the machine, and records what else it shows.
    fn reply_of(&mut self, shard: u8, result: DriveResult) -> Reply {
        match result {
            Ok(DriveReply::Accepted(status)) => Reply::Accepted(status),
            Ok(DriveReply::View { view, inline }) => self.read.reply_of(view, inline),
            Ok(_) => Reply::Silent,
            Err(error) => {
                let reply = self.failures.note(shard, self.slot(shard), error);
                if let Reply::Refused(refusal) = &reply {
                    self.bucket.note_refusal(refusal);
                    self.follow_ceiling(shard, refusal);
                }
                reply
            }
        }
    }

    /// If a restarted drive refused a ballot below its ceiling, raises this process's next ballots
    /// above that ceiling. This write may succeed without that drive. If the ballots were not
    /// raised, the drive would keep refusing every key until the clock reaches its ceiling.
    fn follow_ceiling(&mut self, shard: u8, refusal: &Refusal) {
        let is_ceiling = |it: &Ballot| *it == Ballot::ceiling(it.generation, it.time);
        if let Some(ceiling) = refusal.winner().filter(is_ceiling)
            && !planted(Bug::CeilingIgnored)
        {
            self.set.draw_above(ceiling.time);
            self.rounds.restarted = self.rounds.restarted.with(shard);
        }
    }

    fn slot(&self, shard: u8) -> usize {
        self.route.slot_of(shard)
    }
}

impl<M: Machine + Send + 'static> QuorumCoordinator<M>
where
    M::Outcome: Send,
{
    /// Settles the chosen entry, at once if all drives have replied. Otherwise a task waits for the
    /// stragglers, for at most `settle_without` so that readers are not delayed. The holders keep
    /// repair records for the drives that have not replied by then.
    pub(crate) fn settle(self) {
        self.settle_written(None);
    }

    /// As [`Self::settle`]. `written` is the writer's own entry, if it was written. If that entry
    /// has a body, it is first installed on the drives that refused it because they had restarted.
    pub(crate) fn settle_written(mut self, written: Option<&Entry>) {
        self.feed_replies();
        let chosen = self.machine.settlement();
        let lease = self.staged.as_ref().and_then(|staged| staged.lease());
        let is_waiting = self.machine.is_waiting() && !self.rounds.calls.is_empty();
        let lacking = self.rounds.unheard.union(self.rounds.restarted);
        let is_installable = |entry: &&Entry| {
            (is_waiting || !self.rounds.restarted.is_empty())
                && chosen.is_some_and(|chosen| chosen.operation == entry.operation)
                && !self.owes_event()
        };
        let written = written.filter(is_installable).zip(self.staged.as_ref());
        let spare = written.and_then(|(entry, staged)| SpareShards::of(staged, entry, lacking));
        if !is_waiting && spare.is_none() {
            self.note();
            self.release_uploads(lease, HolderMask::default());
            return;
        }
        // Waiting for stragglers must not keep the body in memory. Only the shards for stragglers
        // and restarted drives remain. If those shards exceed the node's memory limit for
        // stragglers, the calls are cancelled.
        let shard = self.staged.take().map_or(0, |staged| staged.inline_shard_bytes());
        let held = shard * usize::from(lacking.count());
        let Some(room) = self.set.bodies.admission.straggler(held) else {
            self.rounds.calls.cut_off();
            self.note();
            self.release_uploads(lease, self.rounds.unheard);
            return;
        };
        task::detach(async move {
            let _room = room;
            self.hear_stragglers(spare).await;
            self.note();
            // Shards in flight to drives that still have not replied use memory, so keep the permit
            // until those drives reply. Those drives may also still need their uploads.
            while self.rounds.calls.next().await.is_some() {}
            self.release_uploads(lease, HolderMask::default());
        });
    }

    /// Drops this reference to the writer's lease. The lease then discards the uploads of drives
    /// that have not accepted their shards, except those in `pending`, which may still do so. A
    /// drive that refused the writer's ballot may be a holder through another writer, with an
    /// unused upload.
    fn release_uploads(&self, lease: Option<Arc<UploadLease>>, pending: HolderMask) {
        if let Some((lease, chosen)) = lease.zip(self.machine.settlement())
            && chosen.operation == lease.operation
        {
            let used =
                if self.failures.reasons.outbid { pending } else { pending.union(chosen.holders) };
            let unused = (0..self.drives().n()).filter(|shard| !used.has(*shard));
            let slots = unused.map(|shard| self.slot(shard) as u8);
            lease.discard_only(slots.fold(HolderMask::default(), HolderMask::with));
        }
    }

    async fn hear_stragglers(&mut self, mut spare: Option<SpareShards>) {
        let over = task::after(self.drives().knobs.settle_without);
        loop {
            if let Some(spare) = &mut spare {
                self.install(spare);
            }
            match self.rounds.calls.next_within(task::until(over)).await {
                Some((INSTALL_ROUND, results)) => {
                    let is_whole = |result: &DriveResult| {
                        matches!(result, Ok(DriveReply::Accepted(ShardStatus::Present)))
                    };
                    let whole = results.iter().filter(|(_, result)| is_whole(result));
                    self.rounds.installed =
                        whole.fold(self.rounds.installed, |all, (shard, _)| all.with(*shard));
                }
                Some((round, results)) => {
                    self.take(round, results);
                    self.feed_replies();
                }
                None => return,
            }
        }
    }

    /// Sends Install, with the drive's shard, to each restarted drive that has replied and does not
    /// hold the entry.
    fn install(&mut self, spare: &mut SpareShards) {
        let Some(chosen) = self.machine.settlement() else { return };
        let pending = chosen.holders.union(self.rounds.unheard);
        let lacking = pending.iter().fold(self.rounds.restarted, HolderMask::without);
        let scope = self.drives().scope(self.bucket.stamp());
        let installs = spare.take_installs(lacking, (scope, &self.route.key), chosen);
        self.set.drives.send(&self.route, INSTALL_ROUND, installs, &mut self.rounds.calls);
    }

    fn feed_replies(&mut self) {
        while let Some((round, shard, reply)) = self.rounds.next_reply() {
            self.machine.on_reply(round, shard, reply);
        }
    }

    /// Queues the Settle of the chosen entry, unless its event may not be in the feed yet.
    fn note(&self) {
        if let Some(settlement) = self.machine.settlement().filter(|_| !self.owes_event()) {
            self.set.settle_soon(Chosen {
                route: self.route.clone(),
                scope: self.bucket.stamp(),
                version: settlement.version,
                operation: settlement.operation,
                holders: settlement.holders.union(self.rounds.installed),
            });
        }
    }
}
