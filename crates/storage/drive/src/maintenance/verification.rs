//! [`Verification`]: checks the shards that a reader, the scrub or a move between volumes has
//! reported as corrupt.
//!
//! The drive does not trust the report. It queues the shard as a *suspect*, and a job on an I/O
//! thread reads every block of it:
//!
//! | Result | Logged | Reply to `Verify` |
//! |---|---|---|
//! | The shard is intact. | Nothing | `Accepted(Present)` |
//! | The shard is corrupt. | `Record::Lost` | `Accepted(Missing)` |
//! | The read fails for another reason. | Nothing | The error |
//!
//! After `Record::Lost`, the drive does not count as a holder, and the healer restores its shard.
//! The corrupt shard stays until then, because its intact blocks may be needed to restore their
//! stripes (INV-ROT-1).

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use holdfast_drive_api::{DriveError, DriveReply, Verify};
use holdfast_register::{Held, KeyExtent, ShardStatus};
use holdfast_types::{Entry, ErrorClass, Geometry, OperationId, RegisterKey};

use crate::{
    log::{commits::Completion, record::Record},
    state::{
        core::Core,
        decision::{BasisBatch, DriveDecision, Rejection},
    },
    value::ShardLocation,
    volume::read::ShardReader,
};

use super::job::{Job, TurnToken};

/// The most shards that wait to be checked. Further reports fail with `Overloaded`, and a later
/// reader reports the shard again.
const SUSPECTS_MAX: usize = 1024;

/// The most checks that run at once. Each occupies an I/O thread.
const LOOKS_MAX: usize = 2;

/// The suspects, each with the requests that wait for its result.
#[derive(Default)]
pub(crate) struct Verification {
    queue: VecDeque<OperationId>,
    known: HashMap<OperationId, (Suspect, Vec<Completion>)>,
    running: usize,
    /// The shards that were found corrupt since the drive was opened.
    pub corrupt_shards_found: u64,
}

/// A shard that is to be checked.
pub(crate) struct Suspect {
    operation: OperationId,
    /// A register that refers to the shard.
    register: Bytes,
    location: ShardLocation,
    /// Keeps the shard's blocks from being reused while it is queued, because the check may write
    /// to them. `None` once the check has begun, or if there is nothing to read.
    reader: Option<ShardReader>,
    /// The shard can be read once this batch is durable.
    batch: u64,
}

/// The result of deciding a `Verify` request without reading the shard.
pub(crate) enum ComplaintStatus {
    /// The drive can reply without reading the shard.
    Answer(DriveReply),
    /// The shard must be checked.
    Suspect(Suspect),
}

/// The result of checking a shard.
pub(crate) struct ShardVerdict {
    operation: OperationId,
    /// `Ok` if the shard is intact.
    found: Result<(), DriveError>,
}

/// A shard that was found corrupt, and the location at which it was read.
pub(crate) struct LostShard {
    register: Bytes,
    pub operation: OperationId,
    location: ShardLocation,
}

impl Verification {
    /// Whether the shard is queued or being checked.
    pub fn is_known(&self, operation: OperationId) -> bool {
        self.known.contains_key(&operation)
    }

    /// Whether the limit on suspects is reached.
    pub fn is_full(&self) -> bool {
        self.known.len() >= SUSPECTS_MAX
    }

    /// Decides a `Verify` request as far as possible without reading the shard.
    ///
    /// # Errors
    /// If the request is rejected, or has to wait.
    pub(crate) fn handle_verify(
        &self,
        core: &mut Core,
        verify: &Verify,
        basis: &mut BasisBatch,
    ) -> DriveDecision<ComplaintStatus> {
        core.admit(&verify.scope, false, basis)?;
        let operation = verify.operation;
        let register = Bytes::from(verify.key.encode_register(verify.version));
        let (held, register_basis) = core.table.register(&register)?;
        basis.add(register_basis);
        let Some(geometry) = geometry_of_operation(&held.state.entries, operation) else {
            return Ok(ComplaintStatus::Answer(DriveReply::Done));
        };
        let (record, location_basis) = core.table.location(operation)?;
        basis.add(location_basis);
        let missing = ComplaintStatus::Answer(DriveReply::Accepted(ShardStatus::Missing));
        if !record.is_intact() && held.claims_shard(operation) {
            // The shard is known to be lost, but this register still claims it. The loss was
            // recorded while the entry was unsettled, or for another register, so record it again.
            core.forget_unsettled_accept(&register, operation)?;
            let lost = Record::Lost { register, operation, location: record.location };
            basis.add(core.record(&lost, true)?.batch);
            return Ok(missing);
        }
        if !record.is_intact() || record.shard != verify.shard {
            return Ok(missing);
        }
        if self.is_full() {
            let message = "verify: too many shards are waiting for verification";
            return Err(Rejection::Failed(ErrorClass::Overloaded, message.to_owned()));
        }
        let batch = basis.batch();
        let reader = core.reader(operation, &record, geometry);
        let location = record.location;
        Ok(ComplaintStatus::Suspect(Suspect { operation, register, location, reader, batch }))
    }

    /// Describes a shard that a move found corrupt. `None` if no entry in the fronts of `keys`
    /// refers to it, if its loss is already recorded, or if there are too many suspects.
    ///
    /// # Errors
    /// If a lookup fails or has to wait.
    pub fn suspect(
        &self,
        core: &mut Core,
        keys: &[RegisterKey],
        operation: OperationId,
    ) -> Result<Option<Suspect>, Rejection> {
        for key in keys {
            let found = core.table.key(&key.encode().into(), KeyExtent::Front)?;
            for (version, state) in &found.state.registers {
                let register = Bytes::from(key.encode_register(*version));
                if geometry_of_operation(&state.entries, operation).is_some() {
                    let named = (register, &state.entries[..], found.basis);
                    return self.suspect_in(core, named, operation);
                }
            }
        }
        Ok(None)
    }

    fn suspect_in(
        &self,
        core: &mut Core,
        (register, entries, batch): (Bytes, &[Held], u64),
        operation: OperationId,
    ) -> Result<Option<Suspect>, Rejection> {
        let Some(geometry) = geometry_of_operation(entries, operation) else { return Ok(None) };
        let (record, location_basis) = core.table.location(operation)?;
        let batch = batch.max(location_basis);
        if !record.is_intact() || self.is_full() {
            return Ok(None);
        }
        let reader = core.reader(operation, &record, geometry);
        Ok(Some(Suspect { operation, register, location: record.location, reader, batch }))
    }

    /// Handles a shard that the scrub found corrupt, as if a reader of `register` had reported it.
    /// A clone of `look` is kept until the check has ended.
    ///
    /// # Errors
    /// If it fails or has to wait. In the second case, it is called again.
    pub(crate) fn verify_scrub_finding(
        &mut self,
        core: &mut Core,
        register: &Bytes,
        operation: OperationId,
        look: &TurnToken,
    ) -> Result<(), Rejection> {
        let (held, batch) = core.table.register(register)?;
        let (record, _) = core.table.location(operation)?;
        if !record.is_intact() {
            if held.claims_shard(operation) {
                core.forget_unsettled_accept(register, operation)?;
                let location = record.location;
                core.record(
                    &Record::Lost { register: register.clone(), operation, location },
                    true,
                )?;
            }
            return Ok(());
        }
        let named = (register.clone(), &held.state.entries[..], batch);
        if let Some(suspect) = self.suspect_in(core, named, operation)? {
            let look = look.clone();
            self.queue_check(suspect, Box::new(move |_| drop(look)));
        }
        Ok(())
    }

    /// Queues a shard to be checked, unless it is queued already. `done` gets the result.
    pub(crate) fn queue_check(&mut self, suspect: Suspect, done: Completion) {
        let (_, waiting) = self.known.entry(suspect.operation).or_insert_with(|| {
            self.queue.push_back(suspect.operation);
            (suspect, Vec::new())
        });
        waiting.push(done);
    }

    /// The jobs that check the next queued shards, up to [`LOOKS_MAX`] at a time.
    pub fn jobs(&mut self, core: &mut Core) -> Vec<Job<ShardVerdict>> {
        let mut jobs = Vec::new();
        for _ in 0..self.queue.len() {
            if self.running >= LOOKS_MAX {
                break;
            }
            let Some(operation) = self.queue.pop_front() else { break };
            let (suspect, _) = self.known.get_mut(&operation).expect("a queued suspect is known");
            if suspect.batch > core.commits.durable() {
                self.queue.push_back(operation);
                continue;
            }
            let key = RegisterKey::decode_register(&suspect.register).ok().map(|(key, _)| key);
            let Some(reader) = suspect.reader.take() else {
                // The entry's geometry describes no valid blocks, so there is nothing to read.
                self.conclude(core, operation, BasisBatch::default(), &Ok(DriveReply::Done));
                continue;
            };
            self.running += 1;
            jobs.push(Job::new("verify shard", move || {
                let found = reader.verify_all();
                if let (Ok(()), Some(key)) = (&found, key) {
                    restore_headers(&reader, &key);
                }
                ShardVerdict { operation, found }
            }));
        }
        jobs
    }

    /// Fails the queued checks of a fenced drive, which starts no more jobs (INV-ACTOR-3).
    pub(crate) fn fail_queued(&mut self, core: &Core, cause: &str) {
        let verdict = Err((ErrorClass::Unavailable, cause.to_owned()));
        while let Some(operation) = self.queue.pop_front() {
            self.conclude(core, operation, BasisBatch::default(), &verdict);
        }
    }

    /// Handles the result of a check. Returns a corrupt shard, to be passed to
    /// [`Self::record_loss`].
    pub fn done(&mut self, core: &Core, verified: ShardVerdict) -> Option<LostShard> {
        assert!(self.running > 0, "only a running verification can complete");
        self.running -= 1;
        // If the whole device has failed, fence the drive instead of recording its shards as lost.
        core.fence_if_device_failed();
        let ShardVerdict { operation, found } = verified;
        let verdict = match found {
            Err(error) if error.class() == ErrorClass::Damaged => {
                let (suspect, _) = self.known.get(&operation)?;
                tracing::warn!(drive = %core.id(), %operation, rot = error.to_string(), "a shard \
                     is corrupt and is now treated as missing");
                let register = suspect.register.clone();
                let location = suspect.location.clone();
                return Some(LostShard { register, operation, location });
            }
            Ok(()) => Ok(DriveReply::Accepted(ShardStatus::Present)),
            // The shard's state is still unknown. The process may be out of file descriptors.
            Err(error) => Err((error.class(), error.to_string())),
        };
        self.conclude(core, operation, BasisBatch::default(), &verdict);
        None
    }

    /// Logs that a shard is corrupt, and replies to the waiting requests. The log record has no
    /// effect if the shard was moved or dropped meanwhile.
    ///
    /// # Errors
    /// If it has to wait. It is then called again.
    pub(crate) fn record_loss(
        &mut self,
        core: &mut Core,
        lost: &LostShard,
    ) -> Result<(), Rejection> {
        let LostShard { register, operation, location } = lost;
        let register = register.clone();
        let location = location.clone();
        let forgotten = core.forget_unsettled_accept(&register, *operation);
        let record = Record::Lost { register, operation: *operation, location };
        match forgotten.and_then(|()| core.record(&record, true)) {
            Err(stop) if stop.must_retry() => return Err(stop),
            Err(stop) => self.fail_loss(core, *operation, stop),
            Ok(appended) => {
                self.corrupt_shards_found += 1;
                let mut basis = BasisBatch::default();
                basis.add(appended.batch);
                let verdict = Ok(DriveReply::Accepted(ShardStatus::Missing));
                self.conclude(core, *operation, basis, &verdict);
            }
        }
        Ok(())
    }

    /// Ends the check of a corrupt shard whose loss could not be logged, so that its requests get
    /// their replies (INV-ACTOR-3) and the shard can be reported again.
    pub(crate) fn fail_loss(&mut self, core: &Core, operation: OperationId, stop: Rejection) {
        let verdict = match stop {
            Rejection::Failed(class, message) => Err((class, message)),
            _ => Ok(DriveReply::Done),
        };
        self.conclude(core, operation, BasisBatch::default(), &verdict);
    }

    /// Removes the suspect, and sends `verdict` to all requests that wait for it.
    fn conclude(
        &mut self,
        core: &Core,
        operation: OperationId,
        basis: BasisBatch,
        verdict: &Result<DriveReply, (ErrorClass, String)>,
    ) {
        let Some((_, waiting)) = self.known.remove(&operation) else { return };
        for done in waiting {
            let decision: DriveDecision =
                verdict.clone().map_err(|(class, message)| Rejection::Failed(class, message));
            core.answer(basis, decision, done);
        }
    }
}

/// Rewrites the corrupt extent headers of an intact shard. Without them, the shard cannot be moved,
/// and its volume is never emptied. Headers are only hints, so a failed write does not fence the
/// drive.
fn restore_headers(reader: &ShardReader, key: &RegisterKey) {
    match reader.restore_headers(key) {
        Ok(0) => {}
        Ok(count) => {
            tracing::warn!(drive = %reader.drive, count, "corrupt extent headers were rewritten");
        }
        Err(error) => {
            tracing::warn!(drive = %reader.drive, %error, "cannot write an extent header");
        }
    }
}

/// The geometry of an operation's data, from the entry or the part that has this operation ID.
fn geometry_of_operation(entries: &[Held], operation: OperationId) -> Option<Geometry> {
    let of = |entry: &Entry| {
        if entry.operation == operation {
            return entry.geometry.has_data().then_some(entry.geometry);
        }
        let part = entry.parts.iter().find(|part| part.operation == operation);
        part.map(|part| part.geometry)
    };
    entries.iter().find_map(|held| of(&held.entry))
}
