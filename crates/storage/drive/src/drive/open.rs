//! Formats a drive, and recovers its state from the manifest and the log when it is opened.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use holdfast_drive_api::member::Standing;
use holdfast_types::{Ballot, ClusterLevel, HybridTime, seam::Clock};

use crate::{
    device::{Access, Disk, DiskError, DiskErrorKind, identity::Identity, open_files::OpenFiles},
    error::DriveFault,
    index::keeper::IndexKeeper,
    log::{
        commits::CommitWaiters,
        files::LogFiles,
        inventory::{SegmentInventory, SegmentMap},
        record::{NewShard, Record},
        replay::{Replay, Replayed, replay},
        segment::{LOG_DIRECTORY, create_segment, segment_path},
        tail::LostTail,
        writer::{LogWriter, Segment},
    },
    lsm::{
        base::RunsBase,
        checkpoint::{Checkpoint, DurableFacts, LogPosition},
        layers::BaseError,
        manifest::{ManifestError, ManifestStore},
        runs::{RUNS_DIRECTORY, RunSizes, RunStore},
    },
    options::DriveOptions,
    progress_mark::DriveProgress,
    requests::parked::Parked,
    state::{
        bounds::BallotBounds,
        core::{Core, DeviceSpaceState, ScrubSpeed},
        pins::Pins,
        promises::Promises,
        run_corruption,
        saved::Saved,
        space_usage,
        table::Table,
        unsynced::Unsynced,
    },
    value::ShardLocation,
    volume::{
        VOLUME_DIRECTORY, VolumeSet,
        blocks::RecordedBlocks,
        upload::{PortShared, UploadPort},
    },
};

use super::{Drive, parts::Parts};

/// The position at which the log of a newly formatted drive begins.
const BEGINNING: LogPosition =
    LogPosition { segment: 0, offset: 0, batch: 1, chain: 0, is_ordered: true };

impl Drive {
    /// Formats a blank directory as a drive of a new erasure set.
    ///
    /// 1. Creates the directories, the first segments and an empty manifest. After a crash here,
    ///    the next attempt replaces these files.
    /// 2. Writes the identity. From then on the drive is formatted, and is never formatted again.
    ///
    /// # Errors
    /// [`DriveFault::Formatted`] if the directory has an identity, or another fault if its identity
    /// file cannot be decoded or the device fails.
    pub fn format(
        disk: &Arc<dyn Disk>,
        identity: &Identity,
        options: &DriveOptions,
    ) -> Result<(), DriveFault> {
        Self::format_as(disk, identity, options, Standing::Counting)
    }

    /// As [`Self::format`], but `standing` says whether the drive starts as joining, rebuilding or
    /// counting. This is needed for a drive that joins an existing set.
    ///
    /// # Errors
    /// As [`Self::format`].
    pub fn format_as(
        disk: &Arc<dyn Disk>,
        identity: &Identity,
        options: &DriveOptions,
        standing: Standing,
    ) -> Result<(), DriveFault> {
        if let Some(found) = Identity::load(&**disk)? {
            let path = disk.name().to_owned();
            return Err(DriveFault::Formatted { path, drive: found.drive });
        }
        for directory in [LOG_DIRECTORY, VOLUME_DIRECTORY, RUNS_DIRECTORY] {
            disk.create_dir(directory)?;
        }
        for name in disk.list(LOG_DIRECTORY)? {
            disk.remove(&format!("{LOG_DIRECTORY}/{name}"))?;
        }
        for segment in 1..=options.segments_first.max(1) {
            create_segment(&**disk, segment, options.segment_bytes)?;
        }
        let mut manifests =
            ManifestStore::create(disk.clone()).map_err(|e| manifest_fault(&**disk, e))?;
        let first = Checkpoint {
            drive: identity.drive,
            sequence: manifests.next_sequence(),
            log: BEGINNING,
            facts: DurableFacts { standing, ..DurableFacts::default() },
            membership: bytes::Bytes::new(),
            buckets: Vec::new(),
            volumes: RecordedBlocks::default(),
            segments: SegmentMap::default(),
            runs: Vec::new(),
            corruption: crate::lsm::corruption::CorruptRanges::default(),
            scrub: crate::value::scrub_state::ScrubState::default(),
            usage: None,
            footprints: None,
        };
        manifests.store(&first).map_err(|e| manifest_fault(&**disk, e))?;
        disk.sync_dir("")?;
        identity.store(&**disk, options.level.get())
    }

    /// Opens a formatted drive. It replays the log, and durably raises the open count before the
    /// drive serves any request.
    ///
    /// # Errors
    /// A [`DriveFault`] that tells the operator what to do.
    pub fn open(
        disk: Arc<dyn Disk>,
        options: DriveOptions,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, DriveFault> {
        let mut drive =
            Self { parked: Parked::new(), parts: Parts::new(recover(disk, options, clock)?) };
        drive.parts.core.share_space();
        drive.raise_open_count()?;
        drive.record_corruption();
        drive.flush();
        Ok(drive)
    }

    /// The progress mark at which the previous opening ended.
    pub(crate) const fn previous_progress(&self) -> DriveProgress {
        self.parts.core.previous
    }

    /// After an operator has accepted a loss, raises the floor above the promises that the drive
    /// has forgotten. Also requests a scrub, because the lost records may have freed and reused
    /// blocks of its shards.
    fn cover_loss(&mut self) -> Result<(), DriveFault> {
        let core = &mut self.parts.core;
        let now = Ballot::ceiling(core.table.highest.generation.max(1), core.now());
        if core.raise_ceiling(now).is_err() {
            let cause = "no log segment for the new floor; is the disk full?".to_owned();
            return Err(DriveFault::Fenced { path: core.disk.name().to_owned(), cause });
        }
        core.promises.floor = core.promises.floor.max(core.table.facts.ceiling);
        core.wants_scrub = true;
        Ok(())
    }

    /// Writes the first batch of this opening, which makes its new open count durable. That count
    /// is also stored as the generation in the header of each batch that this opening writes.
    fn raise_open_count(&mut self) -> Result<(), DriveFault> {
        let Parts { core, log_segments, .. } = &mut self.parts;
        let open_count = core.log.generation();
        let record = Record::Open { open_count, at: core.clock.wall_micros() };
        let path = core.disk.name().to_owned();
        if core.log.ready(0) == 0 {
            log_segments.ready_now(core)?;
        }
        if core.record(&record, true).is_err() {
            let cause = "no log segment for the first batch; is the disk full?".to_owned();
            return Err(DriveFault::Fenced { path, cause });
        }
        // Once the new count is durable, later openings pass `check_age`. The raised floor must
        // therefore be written in the same batch.
        if core.options.accepts_loss {
            self.cover_loss()?;
        }
        self.flush();
        let fenced = self.parts.core.commits.fenced();
        fenced.map_or(Ok(()), |cause| Err(DriveFault::Fenced { path, cause }))
    }
}

/// Rebuilds the drive's state from its manifest and log. It appends no record to the log.
fn recover(
    disk: Arc<dyn Disk>,
    options: DriveOptions,
    clock: Arc<dyn Clock>,
) -> Result<Core, DriveFault> {
    let (identity, level) = identify(&*disk, &options)?;
    let syncs = Arc::new(AtomicU64::new(0));
    let (mut table, saved) = load(&disk, &identity, &options)?;
    let log_files = LogFiles::new(disk.clone(), options.open_files_max);
    let (start, files) = (saved.last.log, (&*disk, log_files.open_files()));
    let replayed = replay(files, identity.drive, start, |item| apply(&mut table, &*disk, item))?;
    let sizes = (options.volumes, options.open_files_max);
    let volumes = VolumeSet::open(disk.clone(), sizes, syncs.clone())?;
    run_corruption::disown(&mut table, &volumes, &saved.store.runs.set())
        .map_err(|e| runs_fault(&*disk, &e))?;
    if table.layers.is_corrupt() {
        // Replay has treated corrupt registers as empty, so these counts may be wrong.
        table.bucket_usage.reset();
        table.footprints.reset();
    }
    table.layers.set_base(saved.base());
    // Block and segment usage come from the manifest, so any scan that corrects them after
    // corruption (see `maintenance::recount`) has to start again.
    (table.tallied, table.are_references_verified) = (None, false);
    syncs.fetch_add(replayed.visited.len() as u64, Ordering::Relaxed);
    let has_lost_volumes = adopt_volumes(&volumes, &table, &identity);
    let volumes = Arc::new(volumes);
    let open_count = next_open_count(table.facts.open_count.max(replayed.generation), &options);
    let previous = check_age(&*disk, &table.facts, &replayed, open_count, &options)?;
    identity.keep(&*disk, level)?;
    let commits = Arc::new(CommitWaiters::new(identity.drive, replayed.end.batch - 1));
    let (batch_bytes, highest) =
        (options.batch_bytes_max, replayed.there.last().copied().unwrap_or(0));
    let mut log = LogWriter::new(identity.drive, open_count, batch_bytes, highest, replayed.end);
    classify_segments(files, &mut log, &mut table.usage.segments, start, &replayed)?;
    let now = HybridTime::from_micros(clock.wall_micros());
    let wants_scrub = has_lost_volumes || table.usage.segments.has_missing_segments();
    Ok(Core {
        uploads: port(&identity, open_count, &volumes, &commits, &clock),
        promises: memory(&table.facts, open_count, now).remembering(options.accepts_max),
        bounds: BallotBounds::new(table.highest),
        room: DeviceSpaceState {
            device: disk.space()?,
            measured_volume_bytes: volumes.total_bytes(),
            no_segment: None,
            is_compacting: false,
        },
        disk,
        log_files,
        identity,
        level,
        options,
        clock,
        commits,
        syncs,
        log,
        table,
        saved,
        volumes,
        rechecks: holdfast_register::Rechecks::default(),
        pins: Pins::default(),
        deleted_buckets: Vec::new(),
        unsynced: Unsynced::default(),
        log_blocked_since: None,
        wants_scrub,
        scrub_speed: ScrubSpeed::default(),
        previous,
        last_failure: None,
    })
}

/// Marks the blocks of shards and holes as allocated. Returns whether a volume with shards is lost.
fn adopt_volumes(volumes: &VolumeSet, table: &Table, identity: &Identity) -> bool {
    let lost = volumes.adopt(&table.usage.recorded);
    if !lost.is_empty() {
        let drive = identity.drive;
        tracing::error!(%drive, volumes = ?lost, "volumes are lost: their shards are missing");
    }
    volumes.assume_holes();
    !lost.is_empty()
}

/// The open count of this opening. A drive whose loss was accepted skips a count, which invalidates
/// all progress marks that the nodes store for it.
fn next_open_count(last: u64, options: &DriveOptions) -> u64 {
    if options.accepts_loss { last.max(options.opened_before) + 2 } else { last + 1 }
}

/// The drive's initial memory of promises and Accepts. After a restart, the memory is complete only
/// from `now` on. For an operation that began before `now` plus the clock skew, the drive cannot
/// rule out that it has accepted the operation. The exception is the first opening of a drive that
/// was formatted with its set. That drive has forgotten nothing, so its memory is complete for all
/// operations.
fn memory(facts: &DurableFacts, open_count: u64, now: HybridTime) -> Promises {
    let memory = Promises::new(facts.floor.max(facts.ceiling), now);
    let is_new = open_count == 1 && facts.standing == Standing::Counting;
    if is_new { memory.with_complete_memory() } else { memory }
}

/// Refuses a drive that is behind the progress mark that the nodes store for it. This check must
/// come before the open count is raised, because a raised count would hide the rollback from the
/// next opening. Returns the mark at which the previous opening ended.
fn check_age(
    disk: &dyn Disk,
    facts: &DurableFacts,
    replayed: &Replayed,
    open_count: u64,
    options: &DriveOptions,
) -> Result<DriveProgress, DriveFault> {
    let recovered = DriveProgress {
        open_count: facts.open_count.max(replayed.generation),
        batch: replayed.end.batch - 1,
    };
    let previous = recovered.before_opening(open_count);
    let seen = DriveProgress { open_count: options.opened_before, batch: options.batch_before };
    if previous >= seen {
        return Ok(previous);
    }
    let (what, own, seen) = match recovered.open_count == seen.open_count {
        true => ("last log batch", recovered.batch, seen.batch),
        false => ("open count", recovered.open_count, seen.open_count),
    };
    let path = disk.name().to_owned();
    let cause = format!(
        "its data is older than the other drives expect: its {what} is {own}, but they expect \
         {seen}; was it restored from a copy or snapshot?"
    );
    Err(DriveFault::Amnesic { path, cause })
}

/// Reads and checks the identity. Also returns the level that the drive must be marked with.
fn identify(
    disk: &dyn Disk,
    options: &DriveOptions,
) -> Result<(Identity, ClusterLevel), DriveFault> {
    let path = || disk.name().to_owned();
    let (identity, marked) =
        Identity::load_with_level(disk)?.ok_or_else(|| DriveFault::Blank { path: path() })?;
    match options.cluster {
        Some(expected) if expected != identity.cluster => {
            Err(DriveFault::Foreign { path: path(), found: identity.cluster, expected })
        }
        _ => Ok((identity, marked.max(options.level.get()).max(ClusterLevel::FLOOR))),
    }
}

/// Loads the newest readable manifest and the runs that it lists. If a loss was accepted, it also
/// cuts the log off at the first missing batch.
fn load(
    disk: &Arc<dyn Disk>,
    identity: &Identity,
    options: &DriveOptions,
) -> Result<(Table, Saved), DriveFault> {
    let (mut manifests, mut checkpoint) = ManifestStore::open(disk.clone(), identity.drive)
        .map_err(|e| manifest_fault(&**disk, e))?;
    manifests.remove_stale(&mut checkpoint).map_err(|e| manifest_fault(&**disk, e))?;
    let sizes =
        (options.run_cache_bytes, RunSizes { has_spares: options.is_only_drive, ..options.runs });
    let named = |id| manifests.names(id);
    let runs = RunStore::open_sized(disk.clone(), identity.drive, &checkpoint.runs, named, sizes)
        .map_err(|e| runs_fault(&**disk, &e.into()))?;
    let runs = Arc::new(runs);
    space_usage::complete(&mut checkpoint, &manifests, &runs, &**disk)?;
    if options.accepts_loss {
        LostTail::find(disk, identity.drive, checkpoint.log)?.erase(&**disk)?;
    }
    let keeper = Arc::new(IndexKeeper::new(options.index.clone()));
    let table = Table::restore(&checkpoint, Arc::new(RunsBase::new(runs.clone())), identity.parity);
    Ok((table, Saved::new(manifests, checkpoint, runs, keeper)))
}

/// Replays one log record. The shards that it drops are freed at once, because there are no readers
/// yet.
fn apply(table: &mut Table, disk: &dyn Disk, item: Replay<'_>) -> Result<(), DriveFault> {
    let inline = match item.record {
        Record::Accept { shard: NewShard::Inline(bytes), .. }
        | Record::Move { new: NewShard::Inline(bytes), .. } => ShardLocation::Inline {
            segment: item.segment,
            offset: item.inline_end - bytes.len() as u64,
            len: bytes.len() as u32,
        },
        _ => ShardLocation::None,
    };
    let applied = table.apply(item.batch, item.record, &inline);
    applied.map(|_| ()).map_err(|e| runs_fault(disk, &e))
}

fn runs_fault(disk: &dyn Disk, error: &BaseError) -> DriveFault {
    DriveFault::Unreadable {
        path: disk.name().to_owned(),
        what: "the runs",
        cause: error.to_string(),
    }
}

/// Converts a manifest error. Without a manifest, the drive's content is unknown. If no manifest
/// exists, the drive is amnesic. If manifests exist but are unreadable, because of bad sectors or
/// because a newer release wrote them, an operator decides what happens to the files.
fn manifest_fault(disk: &dyn Disk, error: ManifestError) -> DriveFault {
    let path = disk.name().to_owned();
    match error {
        ManifestError::Disk(error) => error.into(),
        ManifestError::Garbled => {
            DiskError::new(DiskErrorKind::Failed, "store", "manifest", error.to_string()).into()
        }
        ManifestError::Absent => DriveFault::Amnesic { path, cause: error.to_string() },
        unread @ ManifestError::Unreadable { .. } => {
            let cause = format!("{unread}; if a newer version wrote them, run that version");
            DriveFault::Unread { path, cause, is_log: false }
        }
    }
}

/// Classifies the segment files as written, free or ready. The ready ones had been prepared when
/// the last opening ended, and the log continues in them.
fn classify_segments(
    (disk, files): (&dyn Disk, &Arc<OpenFiles>),
    log: &mut LogWriter,
    segments: &mut SegmentInventory,
    start: LogPosition,
    replayed: &Replayed,
) -> Result<(), DiskError> {
    segments.retain(|id| replayed.there.binary_search(&id).is_ok());
    for id in &replayed.there {
        let looked_at = replayed.lengths.get(id).copied();
        if looked_at.is_none() && segments.knows_length(*id) {
            // Keep the state that the manifest has for this segment.
            continue;
        }
        let path = segment_path(*id);
        let bytes = match looked_at.map_or_else(|| files.file(&path, Access::Direct).len(), Ok) {
            // A segment whose file is missing or unreadable never becomes free.
            Ok(0) => continue,
            Err(error) if error.means_corruption() => continue,
            length => length?,
        };
        let is_written = segments.has(*id) || *id == start.segment || replayed.visited.contains(id);
        let is_ready = looked_at.is_some() && start.is_ordered && *id > replayed.end.segment;
        if is_written {
            segments.begin(*id, bytes);
        } else if is_ready {
            let file = disk.open(&path, Access::Direct)?;
            log.add_segment(Segment { id: *id, bytes, file });
        } else {
            // The segment was free, or a power cut undid its removal or its renaming for reuse.
            segments.begin(*id, bytes);
            segments.recycle(*id);
        }
    }
    Ok(())
}

/// Creates the drive's entry point for streamed shards.
fn port(
    identity: &Identity,
    open: u64,
    volumes: &Arc<VolumeSet>,
    commits: &Arc<CommitWaiters>,
    clock: &Arc<dyn Clock>,
) -> UploadPort {
    let shared = PortShared::new(identity, open, volumes.clone(), commits.clone(), clock.clone());
    UploadPort { shared: Arc::new(shared) }
}
