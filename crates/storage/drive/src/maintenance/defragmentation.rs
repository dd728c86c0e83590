//! [`Defragmentation`]: shards are moved out of fragmented volumes, so that whole volumes go back to the file system.
//!
//! ```text
//! tick -> the sparsest volume that the others can do without is closed: nothing is put there any more
//!      -> job: whose is the next extent, by its header -> is it, by the table?
//!      -> job: copy: read, every block verified, written, synced  --rotten--> looked at, recorded as
//!              and read again from the device: a copy that does not verify    missing (`verification`)
//!              is none, and the shard stays where it is
//!      -> Move logged: applies only where the old place stands
//!      -> when it is durable and nobody reads there, the old blocks are free (INV-VOL-1)
//!      -> nothing taken: the volume goes (`space`)
//! ```
//!
//! A crash leaves the old place, or, from the Move on, the new one; a copy that no Move names is free at
//! the next open (INV-VOL-2). One job of these is out at a time, on an I/O thread; the next one follows at once, for as many
//! bytes a second as the options say. What an extent's header says is a hint: dead extents have headers, too.

use std::collections::HashMap;

use holdfast_drive_api::{DriveError, UploadHandle};
use holdfast_types::{DriveId, ErrorClass, OperationId, RegisterKey};

use crate::{
    device::{BLOCK, BLOCK_U64, DiskError, DiskFile},
    log::record::{NewShard, Record},
    state::{core::Core, decision::Rejection},
    value::{Extent, Place},
    volume::extent::ExtentHeader,
};

use super::{
    job::{Job, Turn, TurnToken},
    pace::Pace,
    shard_copy::{COPY_BYTES, CopyProgress, ShardCopy},
    verification::Verification,
};

/// Bytes that one job copies at most, so that it does not occupy an I/O thread for long.
const STEP_BYTES: u64 = 64 << 20;

/// How long a volume waits for readers, pins and the log, since a shard was moved last, before it takes shards again.
const TIMEOUT_MICROS: u64 = 120_000_000;

/// Between two looks at a volume that only waits.
const PAUSE_MICROS: u64 = 1_000_000;

/// How long a volume that could not be emptied is left alone.
const BARRED_MICROS: u64 = 3_600_000_000;

/// Empties one volume after the other.
#[derive(Default)]
pub(crate) struct Defragmentation {
    /// Corrupt shards that no front names, such as those of old versions: the scrub finds their
    /// owners.
    pub unowned: Vec<OperationId>,
    victim: Option<Victim>,
    /// Volumes that could not be emptied, and until when they are left alone. Bounded by the volumes.
    barred: HashMap<u32, u64>,
    /// The next step is not taken before this time on the monotonic clock: nothing can be moved now.
    not_before: u64,
    pace: Pace,
    /// A copy that waits for its next step.
    copying: Option<Copying>,
    step: Turn,
    /// Shards moved since the drive was opened.
    pub moved: u64,
}

impl Defragmentation {
    /// The next step with the volume that is being emptied.
    pub(crate) fn next_job(&mut self, core: &Core) -> Option<Job<DefragmentationStep>> {
        if self.victim.is_some() || self.copying.is_some() { self.job(core) } else { None }
    }

    /// The next step, if it is time.
    pub fn job(&mut self, core: &Core) -> Option<Job<DefragmentationStep>> {
        if self.copying.is_some() {
            return self.copy_job(core);
        }
        let now = core.micros();
        let waits = now < self.not_before || self.pace.is_ahead(now);
        let is_off = core.options.move_bytes_per_second == 0;
        if self.step.is_taken() || is_off || waits {
            return None;
        }
        let volume = self.victim(core, now)?;
        let victim = self.victim.as_mut()?;
        let Some(run) = core.table.usage.recorded.next_run(volume, victim.at) else {
            // What is still taken waits for the log, for readers, for pins; or it cannot be moved.
            victim.at = 0;
            if victim.skipped || now >= victim.until {
                self.bar_victim(core);
            }
            self.not_before = now + PAUSE_MICROS;
            return None;
        };
        let file = core.volumes.file(volume).ok()?;
        let (token, drive) = (self.step.token(), core.id());
        Some(Job::new("find the owner of an extent", move || DefragmentationStep::Owner {
            run,
            found: first_header(&*file, drive, run),
            token,
        }))
    }

    /// The next step of the copy, if the rate allows it.
    fn copy_job(&mut self, core: &Core) -> Option<Job<DefragmentationStep>> {
        let now = core.micros();
        let unwritten = self.copying.as_ref()?.copy.unwritten_bytes();
        let fill = self.victim.as_ref().and_then(|victim| core.volumes.fill(victim.volume));
        if unwritten > 0 && !fill.is_some_and(|fill| fill.closed) {
            // Uploads have needed the victim's free blocks, so they need those of the copy too.
            self.copying = None;
            return None;
        }
        if unwritten > 0 && self.pace.is_ahead(now) {
            return None;
        }
        let Copying { shard, copy, token } = self.copying.take()?;
        self.pace.note(now, unwritten.min(STEP_BYTES), core.options.move_bytes_per_second);
        if let Some(victim) = &mut self.victim {
            victim.until = now + TIMEOUT_MICROS;
        }
        Some(Job::new("move shard", move || match copy.step(STEP_BYTES) {
            Ok(CopyProgress::Unfinished(copy)) => {
                DefragmentationStep::Copying(Copying { shard, copy, token })
            }
            Ok(CopyProgress::Finished(handle)) => {
                DefragmentationStep::Copied { shard, copied: Ok(handle), token }
            }
            Err(error) => DefragmentationStep::Copied { shard, copied: Err(error), token },
        }))
    }

    /// The volume that is being emptied, or the one to begin with.
    fn victim(&mut self, core: &Core, now: u64) -> Option<u32> {
        if let Some(volume) = self.victim.as_ref().map(|victim| victim.volume) {
            match core.volumes.fill(volume) {
                Some(fill) if fill.closed && fill.taken > 0 => return Some(volume),
                // Its room was needed after all.
                Some(fill) if !fill.closed => self.bar_victim(core),
                _ => self.victim = None,
            }
            return None;
        }
        self.barred.retain(|_, until| now < *until);
        let barred = |volume| self.barred.contains_key(&volume);
        let volume =
            core.volumes.close_victim(core.must_empty_volumes(), core.options.scale, barred)?;
        let until = now + TIMEOUT_MICROS;
        self.victim = Some(Victim { volume, at: 0, skipped: false, until });
        Some(volume)
    }

    /// The victim takes shards again, and is left alone for a while.
    fn bar_victim(&mut self, core: &Core) {
        let Some(victim) = self.victim.take() else { return };
        self.barred.insert(victim.volume, core.micros() + BARRED_MICROS);
        core.volumes.open_closed();
    }

    /// Goes on behind `block`; what is passed over unmoved keeps the volume.
    fn pass(&mut self, block: u32, skipped: bool) {
        if let Some(victim) = &mut self.victim {
            victim.at = block;
            victim.skipped |= skipped;
        }
    }

    /// Takes note of a step.
    pub fn done(&mut self, core: &Core, step: DefragmentationStep) -> Option<DefragmentationNext> {
        match step {
            DefragmentationStep::Owner { run, found: Ok(Some(owner)), token } => {
                Some(DefragmentationNext::Copy { run, owner, token })
            }
            // Nothing tells whose the run is: a rotten header, or a device that cannot be read.
            DefragmentationStep::Owner { run, .. } => {
                self.pass(run.block + run.blocks, true);
                None
            }
            DefragmentationStep::Copying(copying) => {
                self.copying = Some(copying);
                None
            }
            DefragmentationStep::Copied { shard, copied: Ok(handle), token } => {
                Some(DefragmentationNext::Name { shard, handle, _token: token })
            }
            DefragmentationStep::Copied { shard, copied: Err(error), token }
                if error.class() == ErrorClass::Damaged =>
            {
                Some(DefragmentationNext::Condemn { shard, _token: token })
            }
            DefragmentationStep::Copied { copied: Err(error), .. } => {
                tracing::info!(drive = %core.id(), %error, "a shard could not be moved");
                self.bar_victim(core);
                None
            }
        }
    }

    /// Does what a step left to be done.
    ///
    /// # Errors
    /// When it has to wait: it is called again then.
    pub fn go_on(
        &mut self,
        core: &mut Core,
        verification: &mut Verification,
        next: &DefragmentationNext,
    ) -> Result<(), Rejection> {
        match next {
            DefragmentationNext::Copy { run, owner, token } => {
                self.copy_shard(core, *run, owner, token)
            }
            DefragmentationNext::Name { shard, handle, .. } => self.name_copy(core, shard, *handle),
            DefragmentationNext::Condemn { shard, .. } => self.condemn(core, verification, shard),
        }
    }

    /// Copies the shard that an extent belongs to, if the table says so, too.
    fn copy_shard(
        &mut self,
        core: &mut Core,
        run: Extent,
        owner: &Owner,
        token: &TurnToken,
    ) -> Result<(), Rejection> {
        let Owner { block, header } = owner;
        let operation = header.operation;
        let known = core.table.place(operation).map_err(Rejection::from);
        if known.as_ref().is_err_and(|stop| !stop.is_for_now()) {
            // Rot hides it.
            self.pass(block + 1, true);
        }
        let (record, _) = known?;
        let here = |extent: &&Extent| extent.volume == run.volume && extent.block == *block;
        let extent = match &record.place {
            Place::Extents { extents, .. } => extents.iter().find(here).copied(),
            _ => None,
        };
        let Some(extent) = extent else {
            // Dropped meanwhile, or bytes that look like a header.
            let is_taken = core.table.usage.recorded.is_taken(run.volume, *block);
            self.pass(block + 1, is_taken);
            return Ok(());
        };
        let end = extent.block + extent.blocks;
        let len = record.place.len();
        if record.rotten || !is_worth_moving(core, len) || record.shard != header.shard {
            self.pass(end, true);
            return Ok(());
        }
        let Some(source) = core.reader(operation, &record, header.geometry) else {
            self.pass(end, true);
            return Ok(());
        };
        let upload = core.uploads.begin_copy(ExtentHeader { ordinal: 0, ..header.clone() }, len);
        let shard = Shard { operation, key: header.key.clone(), place: record.place };
        let copy = Box::new(ShardCopy::new(core.uploads.clone(), source, len, upload));
        self.copying = Some(Copying { shard, copy, token: token.clone() });
        Ok(())
    }

    /// Logs the move. It rides the next batch, for both places hold the bytes.
    fn name_copy(
        &mut self,
        core: &mut Core,
        shard: &Shard,
        handle: UploadHandle,
    ) -> Result<(), Rejection> {
        let operation = shard.operation;
        let known = core.table.place(operation).map_err(Rejection::from);
        if known.as_ref().is_err_and(|stop| !stop.is_for_now()) {
            core.uploads.discard(handle);
            self.bar_victim(core);
        }
        let (known, _) = known?;
        let Some(uploaded) = core.uploads.find(handle) else { return Ok(()) };
        // A rotten one is the healer's: what was copied of it would pass for whole.
        if known.place != shard.place || known.rotten || known.references == 0 {
            core.uploads.discard(handle);
            return Ok(());
        }
        assert_eq!(uploaded.len, shard.place.len(), "a copy is as long as what it is made of");
        let new = Place::Extents { len: uploaded.len, extents: uploaded.extents };
        let record = Record::Move { operation, old: shard.place.clone(), new: NewShard::At(new) };
        match core.record(&record, false) {
            Ok(_) => {
                let taken = core.uploads.take(handle);
                assert!(taken.is_some(), "a copy becomes the place of one shard");
                self.moved += 1;
                Ok(())
            }
            Err(stop) if stop.is_for_now() => Err(stop),
            Err(stop) => {
                core.uploads.discard(handle);
                self.bar_victim(core);
                Err(stop)
            }
        }
    }

    /// A shard that did not verify is looked at again and recorded as missing; it stays where it is until
    /// another copy is here (INV-ROT-1).
    fn condemn(
        &mut self,
        core: &Core,
        verification: &mut Verification,
        shard: &Shard,
    ) -> Result<(), Rejection> {
        let volume = self.victim.as_ref().map(|victim| victim.volume);
        if let Place::Extents { extents, .. } = &shard.place {
            let here = extents.iter().filter(|extent| Some(extent.volume) == volume);
            let end = here.map(|extent| extent.block + extent.blocks).max();
            self.pass(end.unwrap_or(u32::MAX), true);
        }
        let mut keys = vec![shard.key.clone()];
        // A part belongs to the object once its upload is complete.
        if let Ok(name) = shard.key.placing_name() {
            keys.push(RegisterKey::object(shard.key.bucket, name));
        }
        match verification.suspect(core, &keys, shard.operation)? {
            Some(suspect) => verification.look_at(suspect, Box::new(|_| ())),
            None => {
                let operation = shard.operation;
                self.unowned.push(operation);
                tracing::warn!(drive = %core.id(), %operation, "a corrupt shard was not moved");
            }
        }
        Ok(())
    }
}

/// A long shard is moved whole, although little of it may be in the victim. That is worth it only
/// if nothing else frees the space, and the copy must fit.
fn is_worth_moving(core: &Core, len: u64) -> bool {
    len <= STEP_BYTES || (core.must_empty_volumes() && len < core.volumes.open_blocks() * BLOCK_U64)
}

/// A shard that is being copied.
pub(crate) struct Copying {
    shard: Shard,
    copy: Box<ShardCopy>,
    token: TurnToken,
}

/// The volume that is closed.
struct Victim {
    volume: u32,
    /// Blocks before this one were looked at.
    at: u32,
    /// Something was found that cannot be moved.
    skipped: bool,
    until: u64,
}

/// What a step found out.
pub(crate) enum DefragmentationStep {
    /// Whose the first extent of a run is.
    Owner { run: Extent, found: Result<Option<Owner>, DiskError>, token: TurnToken },
    /// A copy needs another step.
    Copying(Copying),
    /// What became of a copy.
    Copied { shard: Shard, copied: Result<UploadHandle, DriveError>, token: TurnToken },
}

/// What a step leaves to be done with the table, by [`Defragmentation::go_on`].
pub(crate) enum DefragmentationNext {
    /// The shard that the first extent of a run belongs to is to be copied.
    Copy { run: Extent, owner: Owner, token: TurnToken },
    /// The table is to name the copy.
    Name { shard: Shard, handle: UploadHandle, _token: TurnToken },
    /// The shard did not verify.
    Condemn { shard: Shard, _token: TurnToken },
}

/// The header of an extent, and where it is.
#[derive(Clone)]
pub(crate) struct Owner {
    block: u32,
    header: ExtentHeader,
}

/// A shard to be moved.
#[derive(Clone)]
pub(crate) struct Shard {
    operation: OperationId,
    key: RegisterKey,
    place: Place,
}

/// The first block of a run that reads as a header of this drive.
fn first_header(
    file: &dyn DiskFile,
    drive: DriveId,
    run: Extent,
) -> Result<Option<Owner>, DiskError> {
    let end = u64::from(run.block + run.blocks) * BLOCK_U64;
    let mut at = u64::from(run.block) * BLOCK_U64;
    // Nearly always it is the very first.
    let mut step = BLOCK;
    while at < end {
        let mut bytes = vec![0; step.min((end - at) as usize)];
        file.read_at(at, &mut bytes)?;
        for (n, block) in bytes.chunks_exact(BLOCK).enumerate() {
            if let Ok(header) = ExtentHeader::decode(block)
                && header.drive == drive
            {
                let block = (at / BLOCK_U64) as u32 + n as u32;
                return Ok(Some(Owner { block, header }));
            }
        }
        at += bytes.len() as u64;
        step = COPY_BYTES;
    }
    Ok(None)
}
