//! [`Defragmentation`]: moves shards out of sparsely used volumes, so that those can be removed.
//!
//! 1. The drive closes the sparsest volume whose shards fit into the others. This *victim* takes no
//!    new shards.
//! 2. A job reads the header of the victim's next allocated extent, which names the shard. Dead
//!    extents have headers too, so the shard's location in the table must confirm the header.
//! 3. Jobs copy the shard and read the copy back (`shard_copy`). If the copy is wrong, the shard
//!    stays where it is. If the original is corrupt, it is passed to `verification`.
//! 4. A `Move` record switches to the copy, if the shard is still at its old location. The old
//!    blocks are freed once the record is durable and no reader uses them (INV-VOL-1).
//! 5. When the victim is empty, `space` removes it.
//!
//! After a crash, the shard is at its old location unless the `Move` was durable, and the blocks of
//! an unrecorded copy are free (INV-VOL-2). One job runs at a time, and the next follows as soon as
//! the configured rate allows. In this module, a *block* is a 4 KiB unit of a volume, and a *run*
//! is a range of allocated blocks.
//!
//! The *table* is the drive's durable state (`state::table`). A *pin* is a reader's request to keep
//! a shard from being freed (`state::pins`).

use std::collections::HashMap;

use holdfast_drive_api::{DriveError, UploadHandle};
use holdfast_types::{DriveId, ErrorClass, OperationId, RegisterKey};

use crate::{
    device::{BLOCK, BLOCK_U64, DiskError, DiskFile},
    log::record::{NewShard, Record},
    state::{core::Core, decision::Rejection},
    value::{Extent, ShardLocation},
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

/// How long the victim's blocks may take to become free after its last move. They wait for readers,
/// pins and the log's flush. A victim that is not empty by then is reopened for new shards.
const TIMEOUT_MICROS: u64 = 120_000_000;

/// The pause between two checks of a victim that is only waiting for its blocks to be freed.
const PAUSE_MICROS: u64 = 1_000_000;

/// How long a volume that could not be emptied is not chosen again.
const BARRED_MICROS: u64 = 3_600_000_000;

/// Empties one volume at a time.
#[derive(Default)]
pub(crate) struct Defragmentation {
    /// Corrupt shards that no entry in their key's front refers to, such as those of old versions.
    /// The scrub finds their registers.
    pub unowned: Vec<OperationId>,
    victim: Option<Victim>,
    /// The volumes that could not be emptied, each with the time until which it is not chosen
    /// again.
    barred: HashMap<u32, u64>,
    /// The end of the current pause, on the monotonic clock.
    not_before: u64,
    pace: Pace,
    /// A copy that waits for its next step.
    copying: Option<Copying>,
    step: Turn,
    /// Shards moved since the drive was opened.
    pub moved: u64,
}

impl Defragmentation {
    /// Like [`Self::job`], but never chooses a new victim.
    pub(crate) fn next_job(&mut self, core: &Core) -> Option<Job<DefragmentationStep>> {
        if self.victim.is_some() || self.copying.is_some() { self.job(core) } else { None }
    }

    /// The job for the next step, if one is due.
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
            // The remaining blocks wait for the log, for readers or for pins, or cannot be moved.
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
            // The victim was reopened because uploads needed its free blocks. Cancel the copy, so
            // that the uploads get the copy's blocks too.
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

    /// Returns the current victim, or chooses and closes a new one.
    fn victim(&mut self, core: &Core, now: u64) -> Option<u32> {
        if let Some(volume) = self.victim.as_ref().map(|victim| victim.volume) {
            match core.volumes.fill(volume) {
                Some(fill) if fill.closed && fill.taken > 0 => return Some(volume),
                // It was reopened, because uploads needed its free blocks.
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

    /// Reopens the victim for new shards, and does not choose it again for [`BARRED_MICROS`].
    fn bar_victim(&mut self, core: &Core) {
        let Some(victim) = self.victim.take() else { return };
        self.barred.insert(victim.volume, core.micros() + BARRED_MICROS);
        core.volumes.reopen_closed_volumes();
    }

    /// Continues the search at `block`. `skipped` says that allocated blocks were passed without
    /// being moved, so that the victim cannot become empty.
    fn pass(&mut self, block: u32, skipped: bool) {
        if let Some(victim) = &mut self.victim {
            victim.at = block;
            victim.skipped |= skipped;
        }
    }

    /// Handles the outcome of a job. Returns the work that is left for [`Self::go_on`].
    pub fn done(&mut self, core: &Core, step: DefragmentationStep) -> Option<DefragmentationNext> {
        match step {
            DefragmentationStep::Owner { run, found: Ok(Some(owner)), token } => {
                Some(DefragmentationNext::Copy { run, owner, token })
            }
            // The run's shard is unknown, because its header is corrupt or the read failed.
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

    /// Does the work that [`Self::done`] returned, which needs lookups in the table.
    ///
    /// # Errors
    /// If the work fails or has to wait. After a wait, this method is called again.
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

    /// Starts to copy the shard that an extent's header names, if the table confirms the header.
    fn copy_shard(
        &mut self,
        core: &mut Core,
        run: Extent,
        owner: &Owner,
        token: &TurnToken,
    ) -> Result<(), Rejection> {
        let Owner { block, header } = owner;
        let operation = header.operation;
        let known = core.table.location(operation).map_err(Rejection::from);
        if known.as_ref().is_err_and(|stop| !stop.must_retry()) {
            // The lookup failed, for example because the location is in a corrupt range.
            self.pass(block + 1, true);
        }
        let (record, _) = known?;
        let here = |extent: &&Extent| extent.volume == run.volume && extent.block == *block;
        let extent = match &record.location {
            ShardLocation::Extents { extents, .. } => extents.iter().find(here).copied(),
            _ => None,
        };
        let Some(extent) = extent else {
            // The shard was dropped meanwhile, or the block only looks like a header.
            let is_taken = core.table.usage.recorded.is_taken(run.volume, *block);
            self.pass(block + 1, is_taken);
            return Ok(());
        };
        let end = extent.block + extent.blocks;
        let len = record.location.len();
        if record.corrupt || !is_worth_moving(core, len) || record.shard != header.shard {
            self.pass(end, true);
            return Ok(());
        }
        let Some(source) = core.reader(operation, &record, header.geometry) else {
            self.pass(end, true);
            return Ok(());
        };
        let upload = core.uploads.begin_copy(ExtentHeader { ordinal: 0, ..header.clone() }, len);
        let shard = Shard { operation, key: header.key.clone(), location: record.location };
        let copy = Box::new(ShardCopy::new(core.uploads.clone(), source, len, upload));
        self.copying = Some(Copying { shard, copy, token: token.clone() });
        Ok(())
    }

    /// Logs the `Move` to the copy. It needs no flush of its own, because both locations have the
    /// bytes.
    fn name_copy(
        &mut self,
        core: &mut Core,
        shard: &Shard,
        handle: UploadHandle,
    ) -> Result<(), Rejection> {
        let operation = shard.operation;
        let known = core.table.location(operation).map_err(Rejection::from);
        if known.as_ref().is_err_and(|stop| !stop.must_retry()) {
            core.uploads.discard(handle);
            self.bar_victim(core);
        }
        let (known, _) = known?;
        let Some(uploaded) = core.uploads.find(handle) else { return Ok(()) };
        // A shard that is flagged as corrupt is left to the healer. A move would clear the flag.
        if known.location != shard.location || known.corrupt || known.references == 0 {
            core.uploads.discard(handle);
            return Ok(());
        }
        assert_eq!(uploaded.len, shard.location.len(), "a copy has the length of its source shard");
        let new = ShardLocation::Extents { len: uploaded.len, extents: uploaded.extents };
        let record =
            Record::Move { operation, old: shard.location.clone(), new: NewShard::At(new) };
        match core.record(&record, false) {
            Ok(_) => {
                let taken = core.uploads.take(handle);
                assert!(taken.is_some(), "each copy is used for only one shard");
                self.moved += 1;
                Ok(())
            }
            Err(stop) if stop.must_retry() => Err(stop),
            Err(stop) => {
                core.uploads.discard(handle);
                self.bar_victim(core);
                Err(stop)
            }
        }
    }

    /// Passes a shard that failed its checksums to `verification`. The shard is not moved, and
    /// stays until it is healed (INV-ROT-1).
    fn condemn(
        &mut self,
        core: &mut Core,
        verification: &mut Verification,
        shard: &Shard,
    ) -> Result<(), Rejection> {
        let volume = self.victim.as_ref().map(|victim| victim.volume);
        if let ShardLocation::Extents { extents, .. } = &shard.location {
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
            Some(suspect) => verification.queue_check(suspect, Box::new(|_| ())),
            None => {
                let operation = shard.operation;
                self.unowned.push(operation);
                tracing::warn!(drive = %core.id(), %operation, "a corrupt shard was not moved");
            }
        }
        Ok(())
    }
}

/// Whether to move a shard of `len` bytes. A shard is always moved completely, even if little of it
/// is in the victim. A long shard is therefore moved only if nothing else can free the space, and
/// if the copy fits.
fn is_worth_moving(core: &Core, len: u64) -> bool {
    len <= STEP_BYTES || (core.must_empty_volumes() && len < core.volumes.open_blocks() * BLOCK_U64)
}

/// A shard that is being copied.
pub(crate) struct Copying {
    shard: Shard,
    copy: Box<ShardCopy>,
    token: TurnToken,
}

/// The volume that is being emptied.
struct Victim {
    volume: u32,
    /// The block at which the search for shards continues.
    at: u32,
    /// Whether the volume has an extent that cannot be moved.
    skipped: bool,
    until: u64,
}

/// The outcome of a job.
pub(crate) enum DefragmentationStep {
    /// The first extent header in a run of allocated blocks.
    Owner { run: Extent, found: Result<Option<Owner>, DiskError>, token: TurnToken },
    /// A copy needs another step.
    Copying(Copying),
    /// A copy has finished or failed.
    Copied { shard: Shard, copied: Result<UploadHandle, DriveError>, token: TurnToken },
}

/// The work that a job leaves for [`Defragmentation::go_on`].
pub(crate) enum DefragmentationNext {
    /// Start to copy the shard that the header names.
    Copy { run: Extent, owner: Owner, token: TurnToken },
    /// Log the move to the finished copy.
    Name { shard: Shard, handle: UploadHandle, _token: TurnToken },
    /// Report the shard as corrupt.
    Condemn { shard: Shard, _token: TurnToken },
}

impl DefragmentationNext {
    /// Cleans up after this work was abandoned. A shard that was not moved is found again, because
    /// the search has not passed it. Returns a corrupt shard that is still to be reported.
    pub(crate) fn abandon(&self, core: &Core) -> Option<OperationId> {
        match self {
            Self::Copy { .. } => None,
            Self::Name { handle, .. } => {
                core.uploads.discard(*handle);
                None
            }
            Self::Condemn { shard, .. } => Some(shard.operation),
        }
    }
}

/// An extent's header, and the block that it is stored in.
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
    location: ShardLocation,
}

/// Finds the first block of a run that decodes as an extent header of this drive.
fn first_header(
    file: &dyn DiskFile,
    drive: DriveId,
    run: Extent,
) -> Result<Option<Owner>, DiskError> {
    let end = u64::from(run.block + run.blocks) * BLOCK_U64;
    let mut at = u64::from(run.block) * BLOCK_U64;
    // The first read is small, because the header is nearly always in the first block.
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
