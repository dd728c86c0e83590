//! Completes multipart uploads, and executes all other changes of an upload's phase.
//!
//! The state machine [`UploadChange`] decides each step. A completion *freezes* the upload, so that
//! drives accept no more parts (INV-UPLOAD-1). It then determines the parts, writes the object
//! (INV-UPLOAD-2) and records the upload as completed. These are steps 1 to 4 under "Multipart
//! uploads" in `docs/internals/protocol/objects.md`.

use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{CompleteUpload, ObjectInfo},
    bucket_lock::lock_of_new_version,
    conditions::{check_write, take_upload_conditions},
    error::damaged,
    events::ObjectChange,
};
use holdfast_register::{
    Candidate, HolderMask, Judgement,
    upload::{
        FreezeStatus, TransitionDecision, UploadChange, UploadCommand, UploadOutcome, UploadReply,
        UploadTransition, written_by,
    },
};
use holdfast_types::{OperationId, VersionId, limits};

use crate::{
    bucket::{LiveBucket, Reservation, reserve_quota},
    drives::placement::FrozenUpload,
    live_meta::live_meta,
    replica::{add_default_retention, check_bucket, stored_meta, wait_for_clock, write_replica},
    set::{
        draft::{Draft, DraftDecision, WriteClient},
        owed::ensure_event,
        scan::OpenEntryPolicy,
    },
};

use super::{
    Uploads,
    assembly::{FrozenPart, check_request, request_digest},
    destination::RecordingClient,
    encrypted,
    parts::{UploadLocator, UploadParts},
    record::{UploadPhase, UploadState, guard},
};

/// How often a request polls for the outcome of another request's completion.
const OUTCOME_POLL: Duration = Duration::from_millis(50);

/// The operation IDs of one attempt to complete an upload.
#[derive(Clone, Copy)]
pub(crate) struct CompletionIds {
    /// The operation for which the upload is frozen.
    freeze: OperationId,
    /// The operation of the object's entry. It equals `freeze` in the first attempt. Each later
    /// attempt gets a new one, because the earlier write may have been given up when the bucket
    /// changed (INV-BUCKET-6).
    object: OperationId,
}

impl From<OperationId> for CompletionIds {
    fn from(operation: OperationId) -> Self {
        Self { freeze: operation, object: operation }
    }
}

/// What a change of an upload writes, apart from the upload's own register.
pub(super) enum UploadWrites<'a> {
    None,
    /// The part with this number.
    Part(u16, &'a Draft),
    /// The object of this request, under these operation IDs.
    Object(&'a CompleteUpload, CompletionIds),
    /// A client is aborting the upload, which writes nothing else. The value is the bucket's name.
    End(&'a str),
}

impl UploadWrites<'_> {
    /// The bucket, if the change is a client's completion or abort.
    const fn bucket(&self) -> Option<&str> {
        match self {
            Self::Object(complete, _) => Some(complete.bucket.as_str()),
            Self::End(bucket) => Some(bucket),
            Self::None | Self::Part(..) => None,
        }
    }
}

/// Whether a step only finishes what was decided earlier. It then needs no new authorization, and
/// continues under newer bucket stamps.
const fn finishes_earlier_decision(command: &UploadCommand<ObjectInfo>) -> bool {
    use UploadTransition::{Finish, Reopen};
    let changes = matches!(command, UploadCommand::Change(Finish { .. } | Reopen { .. }));
    changes || matches!(command, UploadCommand::Seal(_))
}

/// The error for an outcome that this kind of change cannot have.
pub(super) fn unexpected(outcome: &UploadOutcome<ObjectInfo, StoreError>) -> StoreError {
    StoreError::Internal { message: format!("change an upload: it ended as {outcome:?}") }
}

impl Uploads {
    /// S3: `CompleteMultipartUpload`.
    pub(crate) async fn complete(
        &self,
        complete: &CompleteUpload,
    ) -> Result<ObjectInfo, StoreError> {
        if let Some(replica) = &complete.replica {
            wait_for_clock(replica, &self.sets).await?;
        }
        let mut next = CompletionIds::from(self.sets.draw_operation());
        let request = request_digest(&complete.parts);
        let request = &request;
        let work = |live: LiveBucket| {
            let ids = next;
            next.object = self.sets.draw_operation();
            async move {
                let at = self.locate(&live, &complete.key, complete.upload).await?;
                self.complete_under(at, complete, ids, request.clone()).await
            }
        };
        self.buckets.with_live(&complete.bucket, work).await
    }

    pub(crate) async fn complete_under(
        &self,
        at: UploadLocator,
        complete: &CompleteUpload,
        ids: CompletionIds,
        request: Bytes,
    ) -> Result<ObjectInfo, StoreError> {
        let change = UploadChange::complete(ids.freeze, request);
        match self.change(&at, change, UploadWrites::Object(complete, ids)).await? {
            UploadOutcome::Completed(mut info) => {
                encrypted::reveal_answer(&self.keys, &at, complete, &mut info.meta).await?;
                // The upload's record has the ID of the register, which the sweep of the upload's
                // parts needs. If another store gave the version its ID (a foreign ID), clients get
                // that ID instead.
                Ok(ObjectInfo { version: info.meta.version_id(info.version), ..info })
            }
            outcome => Err(unexpected(&outcome)),
        }
    }

    /// Executes the commands of `change` until it ends. `content` is what it is going to write.
    pub(super) async fn change(
        &self,
        at: &UploadLocator,
        mut change: UploadChange<ObjectInfo, StoreError>,
        content: UploadWrites<'_>,
    ) -> Result<UploadOutcome<ObjectInfo, StoreError>, StoreError> {
        // Only steps that finish an earlier decision continue under newer bucket stamps. Other
        // steps must not, because under a newer stamp the key may be in another set, or a move may
        // be handing it over to another set.
        let mut followed = at.clone();
        let outcome = loop {
            let command = change.command();
            let under = if finishes_earlier_decision(&command) { &followed } else { at };
            let reply = match self.carry_out(under, command.clone(), &content).await {
                Err(StoreError::BucketChanged { current })
                    if finishes_earlier_decision(&command)
                        && followed.stamp.epoch < current.epoch =>
                {
                    followed.stamp = current;
                    continue;
                }
                reply => reply.unwrap_or_else(UploadReply::Failed),
            };
            match change.on_reply(reply, self.sets.now_micros()) {
                ControlFlow::Continue(next) => change = next,
                ControlFlow::Break(outcome) => break outcome,
            }
        };
        match outcome {
            UploadOutcome::NoUpload => Err(StoreError::NoSuchUpload),
            UploadOutcome::Contended => Err(StoreError::ConditionalConflict),
            UploadOutcome::Failed(error) => Err(error),
            outcome => Ok(outcome),
        }
    }

    async fn carry_out(
        &self,
        at: &UploadLocator,
        command: UploadCommand<ObjectInfo>,
        content: &UploadWrites<'_>,
    ) -> Result<UploadReply<ObjectInfo, StoreError>, StoreError> {
        match (command, content) {
            (UploadCommand::Read, _) => {
                let state = self.state(at).await?;
                Ok(UploadReply::Status(state.map(|state| state.status)))
            }
            (UploadCommand::Change(transition), _) => {
                let is_clients =
                    matches!(transition, UploadTransition::Freeze { .. } | UploadTransition::Abort);
                let bucket = content.bucket().filter(|_| is_clients);
                let client = bucket.map(|bucket| self.buckets.client_of(bucket));
                self.change_status(at, transition, client).await
            }
            (UploadCommand::Seal(completion), _) => {
                self.seal_object(at, completion).await.map(UploadReply::Sealed)
            }
            (UploadCommand::Wait, _) => {
                tokio::time::sleep(OUTCOME_POLL).await;
                Ok(UploadReply::Waited)
            }
            (UploadCommand::WritePart, UploadWrites::Part(number, draft)) => {
                let register = at.part(*number);
                let set = self.sets.at(at.set)?;
                let draft = Draft::clone(draft);
                match set.write(at.stamp, register, VersionId::NULL, draft).await {
                    Err(StoreError::UploadNotOpen) => Ok(UploadReply::NotOpen),
                    written => written.map(|_| UploadReply::PartWritten),
                }
            }
            (UploadCommand::WriteObject { until_micros }, UploadWrites::Object(complete, ids)) => {
                Ok(self.write_in_time(at, complete, *ids, until_micros).await)
            }
            (UploadCommand::WritePart | UploadCommand::WriteObject { .. }, _) => {
                let message = "write what an upload's change does not have".to_owned();
                Err(StoreError::Internal { message })
            }
        }
    }

    /// Seals the register that a completion writes to. Returns the object if it was written.
    async fn seal_object(
        &self,
        at: &UploadLocator,
        completion: OperationId,
    ) -> Result<Option<ObjectInfo>, StoreError> {
        let recorded = self.state(at).await?.and_then(|state| state.destination(completion));
        let (version, operation) = recorded.unwrap_or((VersionId::NULL, completion));
        let object = at.object();
        let current = self.sets.at(at.set)?.seal(at.stamp, &object, version).await?;
        // Only this completion writes an object to a register other than `null`, so any object
        // there is the completion's own, even if a revision has changed the operation.
        let written = if version.is_null() { written_by(current, operation) } else { current };
        Ok(live_meta(written.as_ref())?.map(|meta| without_parts(version, meta)))
    }

    /// Applies `transition` to the upload's register with a conditional write, if the upload's
    /// phase allows the transition.
    pub(crate) async fn change_status(
        &self,
        at: &UploadLocator,
        transition: UploadTransition<ObjectInfo>,
        client: Option<Arc<dyn WriteClient>>,
    ) -> Result<UploadReply<ObjectInfo, StoreError>, StoreError> {
        let register = at.register();
        let set = self.sets.at(at.set)?;
        let now = self.sets.now_micros();
        let tombstone = Draft::tombstone(self.sets.draw_operation());
        let tombstone = Draft { client: client.clone(), ..tombstone };
        let decide = |current: Option<&Candidate>| {
            if current.is_some_and(|found| found.entry.operation == tombstone.operation) {
                return Ok(DraftDecision::Keep(UploadReply::Changed(None)));
            }
            let state = UploadState::of(current).map_err(|e| damaged(&register, &e))?;
            let ruling = transition.decide(state.as_ref().map(|state| &state.status), now);
            let status = || state.as_ref().map(|state| state.status.clone());
            Ok(match (ruling, &state) {
                (TransitionDecision::Write(Some(next)), Some(state)) => {
                    let next = state.clone().with(next);
                    // The content depends on the current value, so each attempt is a new operation.
                    let draft = Draft::record(self.sets.draw_operation(), next.to_bytes());
                    let draft = Draft { client: client.clone(), ..draft };
                    DraftDecision::Write(draft, UploadReply::Changed(Some(next.status)))
                }
                (TransitionDecision::Write(_), _) => {
                    DraftDecision::Write(tombstone.clone(), UploadReply::Changed(None))
                }
                (TransitionDecision::AlreadyApplied, _) => {
                    DraftDecision::Keep(UploadReply::Changed(status()))
                }
                (TransitionDecision::Refused, _) => {
                    DraftDecision::Keep(UploadReply::Status(status()))
                }
            })
        };
        let reply = set.update(at.stamp, register.clone(), VersionId::NULL, decide).await;
        if let UploadTransition::Finish { .. } = transition {
            if let Err(error) = &reply {
                // The object is written. The next request or sweep that reads the upload finds the
                // object, and records the upload as completed.
                tracing::warn!(upload = %at.upload, %error, "completed upload is not marked yet");
            }
            let is_completed = matches!(
                &reply,
                Ok(UploadReply::Changed(Some(status))) if status.phase() == UploadPhase::Completed
            );
            UploadParts { set, at }.clean_up_soon(is_completed);
        }
        reply
    }

    /// Validates the frozen parts and writes the object, but gives up at `until_micros`
    /// (INV-UPLOAD-3).
    async fn write_in_time(
        &self,
        at: &UploadLocator,
        complete: &CompleteUpload,
        ids: CompletionIds,
        until_micros: u64,
    ) -> UploadReply<ObjectInfo, StoreError> {
        let left = Duration::from_micros(until_micros.saturating_sub(self.sets.now_micros()));
        let writing = self.write_completed(at, complete, ids);
        match tokio::time::timeout(left, writing).await {
            Ok(Ok(info)) => UploadReply::ObjectWritten(info),
            Ok(Err(error @ StoreError::BucketChanged { .. })) => UploadReply::Outdated(error),
            Ok(Err(error)) if wrote_nothing(&error) => UploadReply::Rejected(error),
            Ok(Err(StoreError::UploadNotOpen)) => UploadReply::NotOpen,
            Ok(Err(error)) => UploadReply::Failed(error),
            Err(_) => {
                let message = "the completion took too long".to_owned();
                UploadReply::Failed(StoreError::Unknown { message })
            }
        }
    }

    /// Gives a new object its time and lock. Also reserves its share of the quota, unless the
    /// object is a replica.
    async fn finish_record(
        &self,
        live: &LiveBucket,
        complete: &CompleteUpload,
        meta: &mut ObjectMeta,
    ) -> Result<Option<Reservation>, StoreError> {
        if let Some(replica) = &complete.replica {
            *meta = stored_meta(replica, std::mem::take(meta));
            add_default_retention(replica, live, meta);
            return Ok(None);
        }
        let now = self.sets.now_micros();
        meta.modified_micros = now;
        meta.lock = lock_of_new_version(&live.settings.texts, meta.lock, now)?;
        reserve_quota(&self.buckets, &complete.bucket, live, meta.size).await
    }

    async fn write_completed(
        &self,
        at: &UploadLocator,
        complete: &CompleteUpload,
        CompletionIds { freeze, object: operation }: CompletionIds,
    ) -> Result<ObjectInfo, StoreError> {
        check_request(&complete.parts)?;
        let live = self.buckets.live(&complete.bucket).await?;
        if live.stamp != at.stamp {
            return Err(StoreError::BucketChanged { current: live.stamp });
        }
        let set = self.sets.at(at.set)?;
        // Only this completion may resolve the open registers among the frozen parts.
        let parts = UploadParts { set, at };
        let (frozen, upload) = parts.frozen(freeze).await?;
        let open = OpenEntryPolicy::Frozen(frozen.clone());
        let found = parts.found(0, limits::PARTS_MAX, &open).await?;
        let parts: BTreeMap<u16, FrozenPart> = found
            .into_iter()
            .map(|part| {
                let entry = part.candidate.entry;
                let (operation, geometry) = (entry.operation, entry.geometry);
                (part.number, FrozenPart { record: part.record, operation, geometry })
            })
            .collect();
        let mut made =
            encrypted::assemble(&self.keys, at, upload.record(), parts, complete).await?;
        let since_creation = take_upload_conditions(&mut made.meta.headers);
        let _reserved = self.finish_record(&live, complete, &mut made.meta).await?;
        let to = live.destination();
        let mut client = self.buckets.writer_of(&complete.bucket, &live);
        if to.is_ranked() || operation != freeze {
            let set = set.clone();
            let at = at.clone();
            client = Arc::new(RecordingClient { client, set, at, completion: freeze });
        }
        let draft = Draft::record(operation, made.meta.to_bytes())
            .with_parts(made.parts)
            .with_guard(frozen.guard)
            .of_client(client);
        if let Some(replica) = &complete.replica {
            let bucket = (complete.bucket.as_str(), &live);
            check_bucket(replica, &self.buckets, bucket, draft.kind, made.meta.lock.protects())
                .await?;
            let register = write_replica(replica, set, &live, at.object(), draft).await?;
            return Ok(without_parts(register, made.meta));
        }
        let draft = draft.noting(&complete.key, ObjectChange::Created);
        if complete.conditions.is_empty() && since_creation.is_empty() {
            let version = set.write(at.stamp, at.object(), to, draft).await?;
            return Ok(without_parts(version, made.meta));
        }
        let decide = |latest: Option<&Candidate>| {
            if let Some(own) = latest.filter(|found| found.entry.operation == operation) {
                return Ok(DraftDecision::Keep(Some(own.clone())));
            }
            let current = live_meta(latest)?;
            check_write(&since_creation, current.as_ref())?;
            check_write(&complete.conditions, current.as_ref())?;
            Ok(DraftDecision::Write(draft.clone(), None))
        };
        let (found, written) = set.update_latest(at.stamp, at.object(), to, decide).await?;
        if let Some(own) = &found {
            ensure_event(set, at.stamp, &at.object(), own).await?;
        }
        Ok(without_parts(found.map_or(written, |own| own.version), made.meta))
    }
}

/// The response to a completion, which the upload's register keeps for a day. It does not list the
/// parts, which could make that register too large.
fn without_parts(version: VersionId, meta: ObjectMeta) -> ObjectInfo {
    ObjectInfo { version, meta: meta.without_parts() }
}

/// Whether an error proves that this operation did not write the object and never will, as when the
/// parts or the conditions are rejected.
const fn wrote_nothing(error: &StoreError) -> bool {
    matches!(
        error,
        StoreError::InvalidPart { .. }
            | StoreError::InvalidPartOrder
            | StoreError::PartTooSmall { .. }
            | StoreError::InvalidArgument { .. }
            | StoreError::InvalidRequest { .. }
            | StoreError::BodyRejected { .. }
            | StoreError::EntityTooLarge
            | StoreError::QuotaExceeded { .. }
            | StoreError::KeyUnavailable { .. }
            | StoreError::LevelTooLow { .. }
            | StoreError::PreconditionFailed { .. }
            | StoreError::StaleReplica { .. }
            | StoreError::ReplicaLockConflict { .. }
            | StoreError::NoSuchKey { .. }
    )
}

impl UploadParts<'_> {
    /// The drives that hold the upload as frozen for the completion `operation`, and the upload's
    /// state.
    ///
    /// # Errors
    /// [`StoreError::UploadNotOpen`] when it is not frozen for this completion, and
    /// [`StoreError::BelowQuorum`] when too few drives reply.
    pub(crate) async fn frozen(
        &self,
        operation: OperationId,
    ) -> Result<(FrozenUpload, UploadState), StoreError> {
        let register = self.at.register();
        let judgement = self.set.evaluate_on_all_drives(self.at.stamp, &register).await?;
        let holders = match FreezeStatus::of(&judgement, operation) {
            FreezeStatus::By(holders) => holders,
            FreezeStatus::Not => return Err(StoreError::UploadNotOpen),
            FreezeStatus::Unheard { have, need } => {
                return Err(self.set.drives.below_quorum(need, have, &[]));
            }
        };
        let found = if let Judgement::Found(found) = &judgement { Some(found) } else { None };
        let upload = UploadState::of(found).map_err(|e| damaged(&register, &e))?;
        let upload = upload.ok_or(StoreError::UploadNotOpen)?;
        let route = self.set.drives.route(&register)?;
        let slot = |shard: u8| route.slot_of(shard) as u8;
        let slots = holders.iter().map(slot).fold(HolderMask::default(), HolderMask::with);
        Ok((
            FrozenUpload { guard: guard(register, UploadPhase::Completing(operation)), slots },
            upload,
        ))
    }
}

#[cfg(test)]
impl Uploads {
    /// Leaves an upload as if its process had died after step 1, or after step 3 if `written` is
    /// set.
    pub(crate) async fn freeze_for_tests(
        &self,
        at: &UploadLocator,
        operation: OperationId,
        request: &Bytes,
        written: Option<&CompleteUpload>,
    ) {
        let transition = UploadTransition::Freeze { operation, request: request.clone() };
        let frozen = self.change_status(at, transition, None).await;
        assert!(matches!(frozen, Ok(UploadReply::Changed(Some(_)))), "the upload is open");
        if let Some(complete) = written {
            let written = self.write_completed(at, complete, operation.into()).await;
            written.expect("the parts form a valid object");
        }
    }

    /// Leaves an upload as if its process had died after step 3, in a completion that was retried
    /// as a new operation.
    pub(crate) async fn interrupt_retry_for_tests(
        &self,
        at: &UploadLocator,
        complete: &CompleteUpload,
    ) {
        let [freeze, object] = [(); 2].map(|()| self.sets.draw_operation());
        self.freeze_for_tests(at, freeze, &request_digest(&complete.parts), None).await;
        let written = self.write_completed(at, complete, CompletionIds { freeze, object }).await;
        written.expect("the parts form a valid object");
    }
}
