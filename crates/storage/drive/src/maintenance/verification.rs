//! [`Verification`]: shards under suspicion. A reader could not read them, or the scrub found them rotten. The drive takes nobody's
//! word. It reads the shard itself, on an I/O thread, and records it as missing only when it does not verify: from then on
//! it does not count as a holder, and the healer restores its shard from the others.
//!
//! ```text
//! Verify -> queued -> tick: job reads every block --right--> Accepted(Present)
//!                                                 --rotten-> Lost logged -> Accepted(Missing)
//!                                                            (status Missing, repair record)
//!                                                 --cannot be read now--> the error; nothing is logged
//! ```
//!
//! INV-ROT-1: what is left of a rotten shard stays until another copy of it is durable here: its good
//! blocks may be the last of their stripes.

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
    value::{Place, PlaceRecord},
    volume::read::ShardReader,
};

use super::job::{Job, TurnToken};

/// Shards that wait to be looked at. Who comes when it is full is told so; the next reader tells again.
const SUSPECTS_MAX: usize = 1024;

/// Shards looked at at once: few, for each holds an I/O thread.
const LOOKS_MAX: usize = 2;

/// What is suspected.
#[derive(Default)]
pub(crate) struct Verification {
    queue: VecDeque<OperationId>,
    known: HashMap<OperationId, (Suspect, Vec<Completion>)>,
    running: usize,
}

/// A shard that is to be looked at.
pub(crate) struct Suspect {
    operation: OperationId,
    /// The register that names it.
    register: Bytes,
    /// Its shape and where it lies, by the drive's own word.
    geometry: Geometry,
    record: PlaceRecord,
    /// It can be read once this batch is written.
    batch: u64,
}

/// What is known of a shard that somebody complains of.
pub(crate) enum ComplaintStatus {
    /// Enough to answer.
    Answer(DriveReply),
    /// Where to look.
    Suspect(Suspect),
}

/// What a look at a shard found.
pub(crate) struct ShardVerdict {
    operation: OperationId,
    /// That it is right, or what is the matter.
    found: Result<(), DriveError>,
}

/// A shard that did not verify, where it lay.
pub(crate) struct LostShard {
    register: Bytes,
    operation: OperationId,
    place: Place,
}

impl Verification {
    /// Whether a shard waits to be looked at.
    pub fn is_known(&self, operation: OperationId) -> bool {
        self.known.contains_key(&operation)
    }

    /// Whether no more should come.
    pub fn is_full(&self) -> bool {
        self.known.len() >= SUSPECTS_MAX
    }

    /// What is known of a shard that a reader complains of.
    ///
    /// # Errors
    /// Why it cannot be looked at, or what has to come first.
    pub fn complaint(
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
        let Some(geometry) = shape_of(&held.state.entries, operation) else {
            return Ok(ComplaintStatus::Answer(DriveReply::Done));
        };
        let (record, place_basis) = core.table.place(operation)?;
        basis.add(place_basis);
        let missing = ComplaintStatus::Answer(DriveReply::Accepted(ShardStatus::Missing));
        if !record.is_whole() && held.claims_shard(operation) {
            // Found while the entry was open, or through another register that names the shard.
            core.forget_open(&register, operation)?;
            let lost = Record::Lost { register, operation, place: record.place };
            basis.add(core.record(&lost, true)?.batch);
            return Ok(missing);
        }
        if !record.is_whole() || record.shard != verify.shard {
            return Ok(missing);
        }
        if self.is_full() {
            let message = "verify: too many shards are waiting for verification";
            return Err(Rejection::Failed(ErrorClass::Overloaded, message.to_owned()));
        }
        let batch = basis.batch();
        Ok(ComplaintStatus::Suspect(Suspect { operation, register, geometry, record, batch }))
    }

    /// A shard that was found rotten on the way, to be looked at as if a reader had complained: `None`
    /// when no entry in the fronts of these keys names it.
    ///
    /// # Errors
    /// What has to be brought up first.
    pub fn suspect(
        &self,
        core: &Core,
        keys: &[RegisterKey],
        operation: OperationId,
    ) -> Result<Option<Suspect>, Rejection> {
        for key in keys {
            let found = core.table.key(&key.encode().into(), KeyExtent::Front)?;
            for (version, state) in &found.state.registers {
                let register = Bytes::from(key.encode_register(*version));
                if shape_of(&state.entries, operation).is_some() {
                    let named = (register, &state.entries[..], found.basis);
                    return self.suspect_in(core, named, operation);
                }
            }
        }
        Ok(None)
    }

    fn suspect_in(
        &self,
        core: &Core,
        (register, entries, batch): (Bytes, &[Held], u64),
        operation: OperationId,
    ) -> Result<Option<Suspect>, Rejection> {
        let Some(geometry) = shape_of(entries, operation) else { return Ok(None) };
        let (record, place_basis) = core.table.place(operation)?;
        let batch = batch.max(place_basis);
        let takes = record.is_whole() && !self.is_full();
        Ok(takes.then_some(Suspect { operation, register, geometry, record, batch }))
    }

    /// A register names a shard that the scrub found rotten: as if a reader had complained, who read the shard for the sake of
    /// this register. `look` is held until it was looked at.
    ///
    /// # Errors
    /// When it has to wait: it is called again then.
    pub(crate) fn accuse(
        &mut self,
        core: &mut Core,
        register: &Bytes,
        operation: OperationId,
        look: &TurnToken,
    ) -> Result<(), Rejection> {
        let (held, batch) = core.table.register(register)?;
        let (record, _) = core.table.place(operation)?;
        if !record.is_whole() {
            if held.claims_shard(operation) {
                core.forget_open(register, operation)?;
                let place = record.place;
                core.record(&Record::Lost { register: register.clone(), operation, place }, true)?;
            }
            return Ok(());
        }
        let named = (register.clone(), &held.state.entries[..], batch);
        if let Some(suspect) = self.suspect_in(core, named, operation)? {
            let look = look.clone();
            self.look_at(suspect, Box::new(move |_| drop(look)));
        }
        Ok(())
    }

    /// Queues a look; `done` hears what it found.
    pub(crate) fn look_at(&mut self, suspect: Suspect, done: Completion) {
        let (_, waiting) = self.known.entry(suspect.operation).or_insert_with(|| {
            self.queue.push_back(suspect.operation);
            (suspect, Vec::new())
        });
        waiting.push(done);
    }

    /// Looks at the shards that wait, a few at a time.
    pub fn jobs(&mut self, core: &mut Core) -> Vec<Job<ShardVerdict>> {
        let mut jobs = Vec::new();
        for _ in 0..self.queue.len() {
            if self.running >= LOOKS_MAX {
                break;
            }
            let Some(operation) = self.queue.pop_front() else { break };
            let (suspect, _) = &self.known[&operation];
            if suspect.batch > core.commits.durable() {
                self.queue.push_back(operation);
                continue;
            }
            let key = RegisterKey::decode_register(&suspect.register).ok().map(|(key, _)| key);
            let Some(reader) = core.reader(operation, &suspect.record, suspect.geometry) else {
                // Moved or dropped since it was queued.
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

    /// Takes note of a look. Returns a shard that did not verify, for [`Self::record_loss`].
    pub fn done(&mut self, core: &Core, verified: ShardVerdict) -> Option<LostShard> {
        assert!(self.running > 0, "what was found was looked for");
        self.running -= 1;
        // A device that reads nothing takes no shard's good name: a fenced drive records nothing.
        core.heed_device();
        let ShardVerdict { operation, found } = verified;
        let verdict = match found {
            Err(error) if error.class() == ErrorClass::Damaged => {
                let (suspect, _) = self.known.get(&operation)?;
                tracing::warn!(drive = %core.id(), %operation, rot = error.to_string(), "a shard \
                     is corrupt and is now treated as missing");
                let (register, place) = (suspect.register.clone(), suspect.record.place.clone());
                return Some(LostShard { register, operation, place });
            }
            Ok(()) => Ok(DriveReply::Accepted(ShardStatus::Present)),
            // It was not looked at, for want of a descriptor perhaps: nothing is known of it.
            Err(error) => Err((error.class(), error.to_string())),
        };
        self.conclude(core, operation, BasisBatch::default(), &verdict);
        None
    }

    /// Records that a shard is missing. Applies only where the place still stands: what was moved or dropped meanwhile, and its
    /// blocks used again, is no rot.
    ///
    /// # Errors
    /// When it has to wait: it is called again then.
    pub(crate) fn record_loss(
        &mut self,
        core: &mut Core,
        lost: &LostShard,
    ) -> Result<(), Rejection> {
        let LostShard { register, operation, place } = lost;
        let (register, place) = (register.clone(), place.clone());
        let forgotten = core.forget_open(&register, *operation);
        let record = Record::Lost { register, operation: *operation, place };
        let mut basis = BasisBatch::default();
        let verdict = match forgotten.and_then(|()| core.record(&record, true)) {
            Err(stop @ (Rejection::Waits(_) | Rejection::NoRoom)) => return Err(stop),
            Err(Rejection::Failed(class, message)) => Err((class, message)),
            Err(Rejection::Refused(_)) => Ok(DriveReply::Done),
            Ok(appended) => {
                basis.add(appended.batch);
                Ok(DriveReply::Accepted(ShardStatus::Missing))
            }
        };
        self.conclude(core, *operation, basis, &verdict);
        Ok(())
    }

    /// Tells all who wait for a verdict.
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

/// A shard that is right gets its extents' headers back: without them it cannot be moved, and its volume is
/// never emptied. They are hints, so a device that refuses is told of by its next write that counts.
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

/// The shape of an operation's bytes, by the drive's own word: of an entry or of a part it names.
fn shape_of(entries: &[Held], operation: OperationId) -> Option<Geometry> {
    let of = |entry: &Entry| {
        if entry.operation == operation {
            return entry.geometry.has_data().then_some(entry.geometry);
        }
        let part = entry.parts.iter().find(|part| part.operation == operation);
        part.map(|part| part.geometry)
    };
    entries.iter().find_map(|held| of(&held.entry))
}
