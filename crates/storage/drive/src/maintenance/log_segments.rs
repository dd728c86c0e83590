//! [`LogSegments`]: prepares log segments before they are needed, recycles unused ones (INV-LOG-5),
//! and deletes surplus ones.
//!
//! A *free* segment has no content that is still needed. A *ready* segment has its next number and
//! is waiting for the log writer. `log_compaction` empties segments that still have live shards.

use std::sync::Arc;

use crate::{
    device::{Disk, DiskError, DiskErrorKind, DiskFile, discard, open_files::OpenFiles},
    log::{
        segment::{LOG_DIRECTORY, create_segment, renumber_segment, segment_path},
        writer::Segment,
    },
    state::core::Core,
};

use super::{job::Job, space::SPACE_MICROS};

/// The most segments that one *tick* of the drive's maintenance timer frees. That is over a
/// thousand a second, and takes less than a millisecond.
const FREED_AT_ONCE: usize = 256;

/// Prepares or deletes one segment at a time.
#[derive(Default)]
pub(crate) struct LogSegments {
    /// Whether a job is preparing or deleting a segment.
    has_running_job: bool,
    /// After the device was full, no segment file is created before this time on the monotonic
    /// clock.
    after: u64,
    /// The number of segments deleted since the drive was opened.
    pub reclaimed: u64,
}

/// The outcome of a job.
pub(crate) enum SegmentOutcome {
    Made(PreparedSegment),
    /// The size of a surplus segment, and the result of deleting it.
    Removed(u64, Result<(), DiskError>),
}

/// The outcome of preparing a segment.
pub(crate) struct PreparedSegment {
    id: u32,
    bytes: u64,
    /// The previous number of a recycled segment; `None` for a new file.
    was: Option<u32>,
    file: Result<Arc<dyn DiskFile>, DiskError>,
}

impl PreparedSegment {
    /// Whether the free segment that was to be recycled is missing or unreadable.
    fn is_lost(&self) -> bool {
        self.was.is_some() && self.file.as_ref().is_err_and(DiskError::means_corruption)
    }
}

/// The work of preparing a segment.
struct SegmentPreparation {
    id: u32,
    /// The size of the file, if a new one is created.
    wanted: u64,
    /// The number and size of the free segment to recycle.
    free: Option<(u32, u64)>,
    disk: Arc<dyn Disk>,
    files: Arc<OpenFiles>,
}

impl SegmentPreparation {
    fn run(self) -> PreparedSegment {
        let Self { id, wanted, free, disk, files } = self;
        let Some((free, bytes)) = free else {
            return PreparedSegment {
                id,
                bytes: wanted,
                was: None,
                file: create_segment(&*disk, id, wanted),
            };
        };
        files.close_file(&segment_path(free));
        PreparedSegment { id, bytes, was: Some(free), file: renumber_segment(&*disk, free, id) }
    }
}

impl LogSegments {
    /// Frees the segments that no replay needs, that have no live shard, and that no reader uses
    /// (INV-LOG-5). The segment that is being written is never among them, because replay needs it.
    pub(crate) fn recycle(&self, core: &mut Core) {
        core.note_begun();
        core.log_files.tidy();
        let durable = core.commits.durable();
        let empty = core.table.usage.segments.empty_below(core.saved.first_segment);
        let idle = empty.filter(|(id, dropped_at)| {
            *dropped_at <= durable && !core.log_files.is_held(*id) && !core.pins.linger_in(*id)
        });
        let idle: Vec<u32> = idle.map(|(id, _)| id).take(FREED_AT_ONCE).collect();
        for id in idle {
            core.log_files.recycled(id);
            core.table.usage.segments.recycle(id);
        }
    }

    /// The job that prepares a segment, if too few are ready. It renumbers a free segment or
    /// creates a file.
    pub fn job(&mut self, core: &mut Core) -> Option<Job<SegmentOutcome>> {
        let making = self.begin(core)?;
        let name = if making.free.is_some() { "ready log segment" } else { "write log segment" };
        Some(Job::new(name, move || SegmentOutcome::Made(making.run())))
    }

    fn begin(&mut self, core: &mut Core) -> Option<SegmentPreparation> {
        let wanted = core.options.segment_bytes;
        // On a full disk, a segment that is shorter than the configured size is accepted too.
        let least = if core.room.is_refused() { 0 } else { wanted };
        let is_enough = core.log.ready(least) >= core.options.segments_spare.max(1);
        if self.has_running_job || is_enough {
            return None;
        }
        // A drive that has just opened gets here before its first tick has freed any segment.
        self.recycle(core);
        let segments = &mut core.table.usage.segments;
        let free = segments.take_free(wanted).or_else(|| segments.take_free(least));
        if free.is_none() && core.micros() < self.after {
            return None;
        }
        let id = core.log.next_number()?;
        self.has_running_job = true;
        let (disk, files) = (core.disk.clone(), core.log_files.open_files().clone());
        Some(SegmentPreparation { id, wanted, free, disk, files })
    }

    /// Like [`Self::job`], for use between ticks, because a fast writer fills a segment in less
    /// than a tick. After a failure, the retry is left to the next tick.
    pub(crate) fn urgent_job(&mut self, core: &mut Core) -> Option<Job<SegmentOutcome>> {
        if core.room.no_segment.is_some() { None } else { self.job(core) }
    }

    /// The job that deletes a surplus segment. The segment is unused already, so a crash during the
    /// job does no harm (INV-LOG-5). Deleting and preparing never overlap.
    pub(crate) fn surplus_job(&mut self, core: &mut Core) -> Option<Job<SegmentOutcome>> {
        let spare = core.options.segments_spare.max(1);
        let is_needed = core.is_tight() || core.shares_disk();
        let keep = if is_needed { spare } else { spare.max(core.options.segments_soft_max) };
        let segments = &mut core.table.usage.segments;
        let free = core.log.ready(0) + segments.free();
        // Segments below the configured size are reused only on a full disk, so few are kept.
        let is_short = segments.shortest_free().is_some_and(|len| len < core.options.segment_bytes);
        if self.has_running_job || free <= if is_short { spare } else { keep } {
            return None;
        }
        let free = segments.take_free(0);
        let ready = if free.is_none() { core.log.take_ready() } else { None };
        let (id, bytes) = free.or_else(|| ready.as_ref().map(|ready| (ready.id, ready.bytes)))?;
        self.has_running_job = true;
        let (disk, files) = (core.disk.clone(), core.log_files.open_files().clone());
        Some(Job::new("give segment back", move || {
            let path = segment_path(id);
            drop(ready);
            files.close_file(&path);
            let removed = discard(&*disk, &path).and_then(|()| disk.sync_dir(LOG_DIRECTORY));
            SegmentOutcome::Removed(bytes, removed)
        }))
    }

    /// Handles the outcome of a job.
    pub fn done(&mut self, core: &mut Core, outcome: SegmentOutcome) {
        assert!(self.has_running_job, "only a running segment job can complete");
        self.has_running_job = false;
        match outcome {
            SegmentOutcome::Made(made) => self.made(core, made),
            SegmentOutcome::Removed(bytes, removed) => {
                if core.check_disk_result(removed).is_some() {
                    core.room.device.free_bytes += bytes;
                    self.reclaimed += 1;
                }
            }
        }
    }

    fn made(&mut self, core: &mut Core, made: PreparedSegment) {
        if made.is_lost() {
            // The segment is forgotten, and another one can be prepared immediately.
            tracing::warn!(drive = %core.id(), segment = made.was, "a free segment of the log is lost");
            return;
        }
        let PreparedSegment { id, bytes, was, file } = made;
        core.room.no_segment = file.as_ref().err().map(|error| error.kind);
        if core.room.is_refused() {
            self.after = core.micros() + SPACE_MICROS;
        }
        // Running out of file descriptors does not prevent the rename, only the steps after it.
        let is_renamed = core.room.no_segment == Some(DiskErrorKind::Exhausted);
        if let Some(file) = core.check_disk_result(file) {
            if was.is_none() {
                let device = &mut core.room.device;
                device.free_bytes = device.free_bytes.saturating_sub(bytes);
            }
            core.log.add_segment(Segment { id, bytes, file });
        } else if let Some(was) = was {
            // The file still exists, so it becomes a free segment again.
            let id = if is_renamed { id } else { was };
            core.table.usage.segments.begin(id, bytes);
            core.table.usage.segments.recycle(id);
        }
    }

    /// Prepares a segment on the calling thread, for a drive that opens without a ready one. If the
    /// device has no space for a full-size segment, this uses a free segment of any size.
    ///
    /// # Errors
    /// If an attempt fails, with two exceptions: the segment to recycle is lost, or the attempt is
    /// the first to find the device full. `Ok` does not guarantee that a segment is ready.
    pub(crate) fn ready_now(&mut self, core: &mut Core) -> Result<(), DiskError> {
        self.recycle(core);
        loop {
            let was_refused = core.room.is_refused();
            let Some(making) = self.begin(core) else { return Ok(()) };
            let made = making.run();
            let (is_lost, failed) = (made.is_lost(), made.file.as_ref().err().cloned());
            self.done(core, SegmentOutcome::Made(made));
            match failed {
                None => return Ok(()),
                Some(_) if is_lost || (core.room.is_refused() && !was_refused) => {}
                Some(error) => return Err(error),
            }
        }
    }
}
