//! [`Parts`]: a drive's shared state ([`Core`]) and the components around it. They process
//! requests, while [`super::Drive`] *parks* the requests that have to wait: it keeps them for a
//! later retry.

use std::sync::{Arc, atomic::Ordering};

use holdfast_drive_api::{
    DeviceFacts, DriveError, DriveFacts, DriveReply, DriveRequest, ShardRead, Standing,
};
use holdfast_types::{DriveCause, DriveIo, DriveState};

use crate::{
    device::{io_pool::IoPool, suspect::Meter},
    log::commits::Completion,
    maintenance::{
        defragmentation::Defragmentation,
        erasing::Erasing,
        level_mark::LevelMark,
        log_compaction::LogCompaction,
        log_segments::LogSegments,
        lsm::LsmUpkeep,
        recount::Recount,
        scrub::Scrub,
        space::SpaceUpkeep,
        tombstone_survey::TombstoneSurvey,
        usage_count::UsageCount,
        verification::{ComplaintStatus, Suspect, Verification},
    },
    requests::{
        Decide, DecideKey,
        membership::DriveMembership,
        parked::{Decider, ShardDone},
        prepared::PreparedRequest,
        view::ReadJob,
    },
    state::{
        core::Core,
        decision::{BasisBatch, DriveDecision, Rejection},
        notice::notice,
    },
};

use super::replies::{DecidedReply, ReplyBody};

/// The reason that a new drive reports until its set has admitted it.
const JOINING: &str =
    "it is new and is waiting for the other drives of its set to admit it; bring them back online";

/// All of a drive except its parked requests. Each component owns its state, and borrows `core` for
/// each call.
pub(crate) struct Parts {
    pub core: Core,
    pub membership: DriveMembership,
    pub erasing: Erasing,
    pub tombstone_survey: TombstoneSurvey,
    pub recount: Recount,
    pub usage_count: UsageCount,
    pub level_mark: LevelMark,
    pub lsm: LsmUpkeep,
    pub log_segments: LogSegments,
    pub log_compaction: LogCompaction,
    pub space: SpaceUpkeep,
    pub defragmentation: Defragmentation,
    pub verification: Verification,
    pub scrub: Scrub,
    /// Replies that have to read inline shards from the device first.
    pub read_jobs: Vec<ReadJob>,
    /// Replies that the drive's owner sends; `None` if they are sent as they are decided.
    pub(super) deferred: Option<Vec<DecidedReply>>,
    /// Holds the supervisor's verdict on whether the drive is suspect. Set by the drive's owner.
    pub meter: Option<Arc<Meter>>,
    /// The drive's I/O pools, whose queue lengths it reports.
    pub threads: Vec<IoPool>,
}

/// How a decided request gets its reply.
enum DecisionReply {
    /// The reply is sent once the records that it depends on are durable.
    Durable(ReplyBody),
    /// The reply depends on no record, and is sent at once.
    Now(DriveReply),
    /// The reply is the result of verifying this shard.
    Suspected(Suspect),
}

impl Parts {
    /// The parts of a drive that has just been opened, with no work in progress.
    pub fn new(core: Core) -> Self {
        Self {
            membership: DriveMembership::default(),
            tombstone_survey: TombstoneSurvey::default(),
            erasing: Erasing::new(&core.table),
            recount: Recount::default(),
            usage_count: UsageCount::default(),
            level_mark: LevelMark::default(),
            lsm: LsmUpkeep::new(&core),
            log_segments: LogSegments::default(),
            log_compaction: LogCompaction::default(),
            space: SpaceUpkeep::default(),
            defragmentation: Defragmentation::default(),
            verification: Verification::default(),
            scrub: Scrub::default(),
            read_jobs: Vec::new(),
            deferred: None,
            meter: None,
            threads: Vec::new(),
            core,
        }
    }

    fn decide(
        &mut self,
        PreparedRequest { request, derived, .. }: &PreparedRequest,
        basis: &mut BasisBatch,
    ) -> DriveDecision<DecisionReply> {
        let core = &mut self.core;
        core.check_joined(request)?;
        let view = |view| DecisionReply::Durable(ReplyBody::View(view));
        let whole = |reply| DecisionReply::Durable(ReplyBody::Whole(reply));
        let reply = match request {
            DriveRequest::Prepare(prepare) => {
                return prepare.decide(derived, core, basis).map(view);
            }
            DriveRequest::Read(read) => return read.decide(derived, core, basis).map(view),
            DriveRequest::Scan(scan) => {
                return scan.decide(core, basis).map(ReplyBody::Scan).map(DecisionReply::Durable);
            }
            DriveRequest::Facts => return Ok(DecisionReply::Now(DriveReply::Facts(self.facts()))),
            DriveRequest::Usage(buckets) => {
                let counts = &core.table.bucket_usage;
                let each = buckets.iter().map(|bucket| counts.of(*bucket));
                let usage = (core.counts() && counts.is_complete()).then(|| each.collect());
                return Ok(DecisionReply::Now(DriveReply::Usage(usage)));
            }
            DriveRequest::Accept(accept) => accept.decide(derived, core, basis),
            DriveRequest::Install(install) => install.decide(derived, core, basis),
            DriveRequest::Settle(settle) => settle.decide(derived, core, basis),
            DriveRequest::SettleBatch(batch) => batch.decide(core, basis),
            DriveRequest::Purge(purge) => purge.decide(derived, core, basis),
            DriveRequest::ListPending(list) => list.decide(core, basis),
            DriveRequest::InstallBucket(scope) => scope.decide(core, basis),
            DriveRequest::Pin(pin) => pin.decide(core, basis),
            DriveRequest::Scrub(order) => self.scrub.order(core, *order, basis),
            DriveRequest::Verify(verify) => {
                return Ok(match self.verification.handle_verify(core, verify, basis)? {
                    ComplaintStatus::Answer(reply) => whole(reply),
                    ComplaintStatus::Suspect(suspect) => DecisionReply::Suspected(suspect),
                });
            }
            DriveRequest::Member(request) => self.membership.decide(core, request, basis),
        };
        reply.map(whole)
    }

    fn reply(&mut self, body: ReplyBody, basis: BasisBatch, done: Completion) {
        let reply = DecidedReply { body, basis, done, span: tracing::Span::current() };
        match &mut self.deferred {
            Some(deferred) => deferred.push(reply),
            None => self.read_jobs.extend(reply.send(&self.core.commits)),
        }
    }

    /// The drive's status, as operators see it.
    pub fn facts(&self) -> DriveFacts {
        let core = &self.core;
        let fenced = core.commits.fenced();
        let suspicion = self.meter.as_ref().and_then(|meter| meter.verdict());
        let facts = &core.table.facts;
        let state = match &fenced {
            Some(_) => DriveState::Faulty,
            None => match facts.standing {
                Standing::Joining => DriveState::Faulty,
                Standing::Rebuilding => DriveState::Rebuilding,
                Standing::Counting if suspicion.is_some() => DriveState::Suspect,
                Standing::Counting if self.lsm.is_reindexing(core) => DriveState::Reindexing,
                Standing::Counting => DriveState::Healthy,
            },
        };
        let reason = match fenced {
            Some(cause) => format!("its device failed ({cause}); check the kernel log"),
            None if facts.standing == Standing::Joining => JOINING.to_owned(),
            None => suspicion.or_else(|| notice(core, self.lsm.notice())).unwrap_or_default(),
        };
        DriveFacts {
            drive: core.id(),
            path: core.disk.name().to_owned(),
            state,
            reason,
            cause: DriveCause::Other,
            capacity_bytes: core.room.device.capacity_bytes,
            free_bytes: core.puttable_bytes(),
            used_bytes: facts.used_bytes,
            registers: facts.registers,
            repairs: facts.repairs,
            open_count: facts.open_count,
            syncs: core.syncs.load(Ordering::Relaxed),
            index_faults: core.saved.store.keeper.faults(),
            device: Box::new(DeviceFacts {
                io: self.io(),
                file_system: core.room.device.file_system,
                shared_free_bytes: core.growth_bytes(),
                lacks_inodes: core.lacks_inodes(),
                volume_free_bytes: Some(core.volume_free_bytes()),
                log_spare_bytes: Some(core.log_spare_bytes()),
                footprint: core.table.footprints.total(),
                stalled_micros: Some(self.stalled_micros()),
            }),
        }
    }

    /// The time for which requests have waited for the device, or for a log segment, without
    /// progress.
    fn stalled_micros(&self) -> u64 {
        let now = self.core.micros();
        let blocked = self.core.log_blocked_since.map_or(0, |since| now.saturating_sub(since));
        blocked.max(self.meter.as_ref().map_or(0, |meter| meter.stalled_micros()))
    }

    /// The device's I/O statistics, with the number of waiting jobs and calls.
    fn io(&self) -> DriveIo {
        let mut io = self.core.disk.io();
        io.waiting = self.threads.iter().map(|pool| pool.waiting() as u64).sum();
        if let Some(meter) = &self.meter {
            meter.add_to(&mut io);
        }
        io
    }
}

impl Decider for Parts {
    fn core(&mut self) -> &mut Core {
        &mut self.core
    }

    fn request(
        &mut self,
        request: &PreparedRequest,
        done: Completion,
    ) -> Option<(Completion, Rejection)> {
        let commits = &self.core.commits;
        if let Some(cause) = commits.fenced()
            && !matches!(request.request, DriveRequest::Facts)
        {
            done(Err(commits.fence_error(&cause)));
            return None;
        }
        let mut basis = BasisBatch::default();
        match self.decide(request, &mut basis) {
            Err(stop) if stop.must_retry() => return Some((done, stop)),
            Err(stop) => self.core.answer(basis, Err(stop), done),
            Ok(DecisionReply::Now(reply)) => done(Ok(reply)),
            Ok(DecisionReply::Durable(body)) => self.reply(body, basis, done),
            Ok(DecisionReply::Suspected(suspect)) => self.verification.queue_check(suspect, done),
        }
        None
    }

    fn shard(&mut self, read: &ShardRead, done: ShardDone) -> Option<(ShardDone, Rejection)> {
        let mut basis = BasisBatch::default();
        match read.decide(&mut self.core, &mut basis) {
            Err(stop) if stop.must_retry() => return Some((done, stop)),
            opened => {
                let opened = self.core.named(opened);
                let answer = move |durable: Result<(), DriveError>| done(durable.and(opened));
                self.core.commits.when(basis.batch(), answer);
            }
        }
        None
    }
}
