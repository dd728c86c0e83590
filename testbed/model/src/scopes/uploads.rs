//! Multipart uploads: parts, completions, aborts, settlers of overdue completions and sweepers, all of one upload; and
//! PUTs of the same object.
//!
//! The machines are the engine's. A completion names all parts that it finds frozen. What is asked of it is in
//! [`super::upload_checks`].

use std::{
    collections::BTreeMap,
    ops::{ControlFlow, Deref},
};

use bytes::Bytes;
use futures::FutureExt as _;
use holdfast_register::{
    Candidate, Destination, Drives, HolderMask, Judgement,
    upload::{
        FreezeStatus, SweepCommand, SweepReply, TransitionDecision, UploadChange, UploadCommand,
        UploadOutcome, UploadPhase, UploadReply, UploadStatus, UploadSweep, UploadTransition,
        choose,
        sweep::{RemainingPart, SweepOutcome, is_everywhere},
        written_by,
    },
};
use holdfast_types::{
    BucketStamp, Entry, OperationId, PartRef, VersionId,
    codec::{Reader, Writer},
};

use super::{
    super::bugs::Bug,
    coordinator::{Coordinator, EVERYONE},
    drive::{Guard, Key},
    ops::{At, Draft, Fail, Ruling, is_put},
    scan::OpenOnes,
};

/// The object's key.
pub const OBJECT: At = of_key(Key::Object(1, 0));
/// The upload's key.
pub const UPLOAD: At = of_key(Key::Upload(0));
/// The bucket is always live here.
const STAMP: BucketStamp = BucketStamp::REGISTRY;

const fn of_key(key: Key) -> At {
    At { stamp: STAMP, key, until: None }
}

/// A part's key.
const fn part(number: u16) -> At {
    of_key(Key::Part(0, number as u8))
}

/// A completion answers the object's entry.
type Status = UploadStatus<Entry>;
type Reply = UploadReply<Entry, Fail>;

/// The stored form. All completions name the same parts, so there is one request only.
fn to_bytes(status: &Status) -> Bytes {
    let mut out = Writer::new();
    out.raw(&status.phase().prefix());
    match status {
        UploadStatus::Open => {}
        UploadStatus::Completing { deadline_micros, .. } => out.varint(*deadline_micros),
        UploadStatus::Completed { answer, deadline_micros, .. } => {
            out.varint(*deadline_micros);
            out.blob(&answer.to_bytes());
        }
    }
    out.into_bytes().into()
}

fn status_of(candidate: Option<&Candidate>) -> Option<Status> {
    let mut input = Reader::new(&candidate.filter(|found| is_put(found))?.entry.metadata);
    let request = Bytes::new();
    Some(match UploadPhase::decode(&mut input).ok()? {
        UploadPhase::Open => UploadStatus::Open,
        UploadPhase::Completing(operation) => {
            UploadStatus::Completing { operation, request, deadline_micros: input.varint().ok()? }
        }
        UploadPhase::Completed => {
            let deadline_micros = input.varint().ok()?;
            let answer = Entry::from_bytes(input.blob().ok()?).ok()?;
            UploadStatus::Completed { request, answer, deadline_micros }
        }
    })
}

/// The version that a completion has recorded. It follows the status until that changes.
fn destination_of(candidate: Option<&Candidate>) -> Option<VersionId> {
    let recorded = &candidate?.entry.metadata[to_bytes(&status_of(candidate)?).len()..];
    Some(VersionId(u128::from_be_bytes(recorded.try_into().ok()?)))
}

fn guard(phase: UploadPhase) -> Guard {
    Guard { key: UPLOAD.key, prefix: phase.prefix() }
}

/// What a change is going to write beside the upload's own register.
#[derive(Clone, Copy, Debug)]
enum Content {
    None,
    Part(u16, OperationId),
    Object { operation: OperationId, if_absent: bool },
}

/// A client of the upload, or a node that settles it and cleans up after it.
pub(crate) struct UploadClient(pub Coordinator);

impl Deref for UploadClient {
    type Target = Coordinator;

    fn deref(&self) -> &Coordinator {
        &self.0
    }
}

impl UploadClient {
    async fn status(&self) -> Result<Option<Status>, Fail> {
        Ok(status_of(self.read(UPLOAD).await?.as_ref()))
    }

    /// Does what a change asks for until it ends.
    async fn change_upload(
        &self,
        mut change: UploadChange<Entry, Fail>,
        content: Content,
    ) -> Result<UploadOutcome<Entry, Fail>, Fail> {
        let outcome = loop {
            let reply = self.carry_out_upload(change.command(), content).await;
            match change.on_reply(reply.unwrap_or_else(UploadReply::Failed), self.now()) {
                ControlFlow::Continue(next) => change = next,
                ControlFlow::Break(outcome) => break outcome,
            }
        };
        match outcome {
            UploadOutcome::NoUpload => Err(Fail::Gone),
            UploadOutcome::Contended => Err(Fail::Unavailable),
            UploadOutcome::Failed(error) => Err(error),
            outcome => Ok(outcome),
        }
    }

    async fn carry_out_upload(
        &self,
        command: UploadCommand<Entry>,
        content: Content,
    ) -> Result<Reply, Fail> {
        Ok(match (command, content) {
            (UploadCommand::Read, _) => UploadReply::Status(self.status().await?),
            (UploadCommand::Change(transition), _) => self.change_status(transition).await?,
            (UploadCommand::Seal(operation), _) if self.shared.borrow().is_versioned => {
                let upload = self.read(UPLOAD).await?;
                let phase = status_of(upload.as_ref()).map(|status| status.phase());
                let version = destination_of(upload.as_ref());
                let version = version.filter(|_| phase == Some(UploadPhase::Completing(operation)));
                let current = self.seal(OBJECT, version.unwrap_or_default()).await?;
                UploadReply::Sealed(current.filter(is_put).map(|found| found.entry))
            }
            (UploadCommand::Seal(operation), _) => {
                let sealed = !self.has(Bug::NoRollBackSeal);
                let current = if sealed {
                    self.seal(OBJECT, VersionId::NULL).await?
                } else {
                    self.read(OBJECT).await?
                };
                UploadReply::Sealed(written_by(current, operation).map(|found| found.entry))
            }
            (UploadCommand::Wait, _) => {
                self.pause().await;
                UploadReply::Waited
            }
            (UploadCommand::WritePart, Content::Part(number, operation)) => {
                let guard = Some(guard(UploadPhase::Open));
                let draft = Draft { guard, ..Draft::body(operation) };
                match self.write(part(number), draft).await {
                    Err(Fail::UploadNotOpen) => UploadReply::NotOpen,
                    written => written.map(|()| UploadReply::PartWritten)?,
                }
            }
            (
                UploadCommand::WriteObject { until_micros },
                Content::Object { operation, if_absent },
            ) => match self.write_completed(operation, until_micros, if_absent).await {
                Ok(entry) => UploadReply::ObjectWritten(entry),
                Err(Fail::UploadNotOpen) => UploadReply::NotOpen,
                Err(Fail::Mismatch) => UploadReply::Rejected(Fail::Mismatch),
                Err(error) => return Err(error),
            },
            (command, content) => unreachable!("{command:?} with {content:?}"),
        })
    }

    async fn change_status(&self, transition: UploadTransition<Entry>) -> Result<Reply, Fail> {
        let now = self.now();
        if let (UploadTransition::Freeze { .. }, true) = (&transition, self.has(Bug::NoFreeze)) {
            let status = self.status().await?;
            return Ok(match transition.decide(status.as_ref(), now) {
                TransitionDecision::Write(frozen) => UploadReply::Changed(frozen),
                TransitionDecision::AlreadyApplied | TransitionDecision::Refused => {
                    UploadReply::Status(status)
                }
            });
        }
        let tombstone = Draft::tombstone(self.operation());
        let decide = |current: Option<&Candidate>| {
            if current.is_some_and(|found| found.entry.operation == tombstone.operation) {
                return Ok(Ruling::Keep(UploadReply::Changed(None)));
            }
            let status = status_of(current);
            Ok(match transition.decide(status.as_ref(), now) {
                TransitionDecision::Write(None) => {
                    Ruling::Write(tombstone.clone(), UploadReply::Changed(None))
                }
                TransitionDecision::Write(Some(next)) => {
                    let draft = Draft::record(self.operation(), to_bytes(&next));
                    Ruling::Write(draft, UploadReply::Changed(Some(next)))
                }
                TransitionDecision::AlreadyApplied => Ruling::Keep(UploadReply::Changed(status)),
                TransitionDecision::Refused => Ruling::Keep(UploadReply::Status(status)),
            })
        };
        let reply = self.update(UPLOAD, decide).await;
        self.say(|| format!("{transition:?}: {reply:?}"));
        reply
    }

    /// The phase once no completion is under way; an overdue one is settled.
    pub(crate) async fn settled_upload(&self) -> Result<Option<UploadPhase>, Fail> {
        match self.change_upload(UploadChange::settle(), Content::None).await? {
            UploadOutcome::Settled(phase) => Ok(phase),
            outcome => unreachable!("{outcome:?}"),
        }
    }

    /// Writes a part.
    pub async fn put_part(&self, number: u16, operation: OperationId) -> Result<(), Fail> {
        if let Some(UploadStatus::Completed { .. }) | None = self.status().await? {
            return Err(Fail::Gone);
        }
        self.pause().await;
        self.change_upload(UploadChange::part(), Content::Part(number, operation)).await.map(|_| ())
    }

    /// Aborts the upload.
    pub async fn abort(&self) -> Result<(), Fail> {
        self.change_upload(UploadChange::abort(), Content::None).await.map(|_| ())
    }

    /// What an abort goes on to do once it is answered, or cannot do.
    pub(crate) async fn free_all(&self) {
        if let Ok(held) = self.parts_held().await {
            let numbers = held.into_keys().collect();
            self.free(numbers).await;
        }
    }

    async fn free(&self, numbers: Vec<u16>) {
        for number in numbers {
            let freed = self.write(part(number), Draft::tombstone(self.operation())).await;
            self.say(|| format!("part {number} is freed: {freed:?}"));
        }
    }

    /// Who frees parts resolves none: the upload's phase allows it to nobody.
    async fn parts_held(&self) -> Result<BTreeMap<u16, Candidate>, Fail> {
        let resolves = self.has(Bug::AdoptionUnguarded);
        let open = if resolves { OpenOnes::Resolve(None, EVERYONE) } else { OpenOnes::Leave };
        self.found_parts(&open).await
    }

    async fn found_parts(&self, open: &OpenOnes) -> Result<BTreeMap<u16, Candidate>, Fail> {
        let found = self.scan(STAMP, Key::Part(0, 0), Key::Part(0, u8::MAX), open).await?;
        let part = |(key, found)| match key {
            Key::Part(_, number) => Some((u16::from(number), found)),
            _ => None,
        };
        Ok(found.into_iter().filter_map(part).collect())
    }

    /// Completes the upload: the entry of the object that it became, by this operation or by an earlier one.
    pub async fn complete(&self, operation: OperationId, if_absent: bool) -> Result<Entry, Fail> {
        let change = UploadChange::complete(operation, Bytes::new());
        match self.change_upload(change, Content::Object { operation, if_absent }).await? {
            UploadOutcome::Completed(entry) => Ok(entry),
            outcome => unreachable!("{outcome:?}"),
        }
    }

    /// The drives that have frozen the upload for a completion: their word on its parts is final.
    async fn frozen(&self, operation: OperationId) -> Result<HolderMask, Fail> {
        if self.has(Bug::NoFreeze) || self.has(Bug::UnfrozenHeard) {
            return Ok(EVERYONE);
        }
        match FreezeStatus::of(&self.judged_by_all(STAMP, UPLOAD.key).await?, operation) {
            FreezeStatus::By(holders) => Ok(holders),
            FreezeStatus::Not => Err(Fail::UploadNotOpen),
            FreezeStatus::Unheard { .. } if self.has(Bug::SilentUploadGone) => Err(Fail::Gone),
            FreezeStatus::Unheard { .. } => Err(Fail::Unavailable),
        }
    }

    async fn write_completed(
        &self,
        operation: OperationId,
        until_micros: u64,
        if_absent: bool,
    ) -> Result<Entry, Fail> {
        let completing = guard(UploadPhase::Completing(operation));
        let guard = (!self.has(Bug::NoFreeze)).then_some(completing);
        let heard = self.frozen(operation).await?;
        let found = self.found_parts(&OpenOnes::Resolve(guard.clone(), heard)).await?;
        let as_ref = |(number, found): (u16, Candidate)| {
            let (operation, geometry) = (found.entry.operation, found.entry.geometry);
            (number, PartRef { number, operation, geometry })
        };
        let found: BTreeMap<u16, PartRef> =
            found.into_iter().filter(|(_, found)| is_put(found)).map(as_ref).collect();
        let named: Vec<u16> = found.keys().copied().collect();
        let chosen = choose(&named, |number| *number, &found, |_, _| true);
        let parts = chosen.map_err(|_| Fail::Mismatch)?.into_iter().cloned().collect();
        let draft = Draft { parts, guard, ..Draft::record(operation, Bytes::new()) };
        let entry = draft.entry(Drives::new(self.shared.borrow().quorum));
        let at = At { until: Some(until_micros), ..OBJECT };
        if self.shared.borrow().is_versioned {
            let record =
                |version| self.record_destination(operation, until_micros, version).boxed_local();
            return self.write_to(at, Destination::NewVersion, draft, Some(&record)).await;
        }
        if !if_absent {
            self.write(at, draft).await?;
            return Ok(entry);
        }
        let decide = |current: Option<&Candidate>| {
            if current.is_some_and(|found| found.entry.operation == operation) {
                return Ok(Ruling::Keep(()));
            }
            if current.is_some_and(is_put) {
                return Err(Fail::Mismatch);
            }
            Ok(Ruling::Write(draft.clone(), ()))
        };
        self.update(at, decide).await?;
        Ok(entry)
    }

    async fn record_destination(
        &self,
        completion: OperationId,
        until_micros: u64,
        version: VersionId,
    ) -> Result<(), Fail> {
        if self.has(Bug::DestinationUnrecorded) {
            return Ok(());
        }
        let decide = |current: Option<&Candidate>| {
            let is_frozen = |status: &Status| status.phase() == UploadPhase::Completing(completion);
            let status = status_of(current).filter(is_frozen).ok_or(Fail::UploadNotOpen)?;
            let metadata = [&to_bytes(&status)[..], &version.0.to_be_bytes()[..]].concat();
            Ok(Ruling::Write(Draft::record(self.operation(), metadata.into()), ()))
        };
        self.update(At { until: Some(until_micros), ..UPLOAD }, decide).await
    }

    /// Frees the parts of an upload that is completed or gone, those that may go.
    pub async fn sweep(&self) -> Result<SweepOutcome, Fail> {
        let n = self.shared.borrow().quorum.n();
        let mut sweep = UploadSweep::new(n);
        let mut version = VersionId::NULL;
        loop {
            let reply = match sweep.command() {
                SweepCommand::Read => {
                    let status = self.status().await?;
                    if let Some(UploadStatus::Completed { answer, .. }) = &status
                        && self.shared.borrow().is_versioned
                    {
                        version = VersionId::of(answer.order);
                    }
                    SweepReply::Phase(status.map(|status| status.phase()))
                }
                SweepCommand::List => {
                    let held = self.parts_held().await?;
                    let parts = held.iter().map(|(number, head)| RemainingPart::new(*number, head));
                    SweepReply::Parts(parts.collect())
                }
                SweepCommand::AskObject if self.has(Bug::FreeNamedParts) => {
                    SweepReply::Object(Judgement::Absent)
                }
                SweepCommand::AskObject if !version.is_null() => {
                    SweepReply::Object(self.version_judged_by_all(OBJECT, version).await?)
                }
                SweepCommand::AskObject => {
                    SweepReply::Object(self.judged_by_all(STAMP, OBJECT.key).await?)
                }
                SweepCommand::AskParts(named) => {
                    let mut whole = Vec::new();
                    for (number, operation) in named {
                        let judged = self.judged_by_all(STAMP, part(number).key).await;
                        if judged.is_ok_and(|judged| is_everywhere(n, &judged, operation)) {
                            whole.push(number);
                        }
                    }
                    SweepReply::Numbers(whole)
                }
                SweepCommand::Free(numbers) => {
                    self.free(numbers).await;
                    SweepReply::Freed
                }
            };
            match sweep.on_reply(reply) {
                ControlFlow::Continue(next) => sweep = next,
                ControlFlow::Break(swept) => return Ok(swept),
            }
        }
    }

    /// Begins the upload.
    pub async fn begin(&self) -> Result<(), Fail> {
        self.write(UPLOAD, Draft::record(self.operation(), to_bytes(&UploadStatus::Open))).await
    }

    /// A whole object.
    pub async fn put(&self, operation: OperationId) -> Result<(), Fail> {
        self.write(OBJECT, Draft::body(operation)).await
    }
}
