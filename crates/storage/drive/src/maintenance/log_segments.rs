//! [`LogSegments`]: segments for the log to go on in are written ahead of need; those that nothing needs any more are used again
//! (INV-LOG-5), and what the log has too much of goes back to the file system. What still lives in sparse ones is moved out of them
//! first (`log_compaction`).

use std::sync::Arc;

use crate::{
    device::{Disk, DiskError, DiskErrorKind, DiskFile, discard, open_files::OpenFiles},
    log::{
        segment::{LOG_FOLDER, create_segment, renumber_segment, segment_path},
        writer::Segment,
    },
    state::core::Core,
};

use super::{job::Job, space::SPACE_MICROS};

/// Segments freed with one tick: thousands a second, and a step of less than a millisecond.
const FREED_AT_ONCE: usize = 256;

/// Segments on their way to the log, or back to the file system.
#[derive(Default)]
pub(crate) struct LogSegments {
    /// One is being made or removed.
    is_coming: bool,
    /// None is made before this time on the monotonic clock: there was no room.
    after: u64,
    /// Given back to the file system since the drive was opened.
    pub given_back: u64,
}

/// What became of a job.
pub(crate) enum SegmentOutcome {
    Made(Made),
    /// One of so many bytes was removed.
    Removed(u64, Result<(), DiskError>),
}

/// What became of a segment for the log to go on in.
pub(crate) struct Made {
    id: u32,
    bytes: u64,
    /// The number that it had when it was free; `None`: it is new.
    was: Option<u32>,
    file: Result<Arc<dyn DiskFile>, DiskError>,
}

impl Made {
    /// Whether the free segment is lost that it was to be made of.
    fn is_lost(&self) -> bool {
        self.was.is_some() && self.file.as_ref().is_err_and(DiskError::means_rot)
    }
}

/// A segment that is to be made.
struct Making {
    id: u32,
    /// Bytes of a new one.
    wanted: u64,
    /// The free one that it is made of, and its bytes.
    free: Option<(u32, u64)>,
    disk: Arc<dyn Disk>,
    files: Arc<OpenFiles>,
}

impl Making {
    fn run(self) -> Made {
        let Self { id, wanted, free, disk, files } = self;
        let Some((free, bytes)) = free else {
            return Made { id, bytes: wanted, was: None, file: create_segment(&*disk, id, wanted) };
        };
        files.let_go(&segment_path(free));
        Made { id, bytes, was: Some(free), file: renumber_segment(&*disk, free, id) }
    }
}

impl LogSegments {
    /// Frees the segments that replay needs no more, that hold no live shard, and that nobody reads
    /// (INV-LOG-5). The log goes on in none of them: replay needs that one.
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

    /// A segment for the log to go on in: a free one under a new number, or a new one.
    pub fn job(&mut self, core: &mut Core) -> Option<Job<SegmentOutcome>> {
        let making = self.begin(core)?;
        let name = if making.free.is_some() { "ready log segment" } else { "write log segment" };
        Some(Job::new(name, move || SegmentOutcome::Made(making.run())))
    }

    fn begin(&mut self, core: &mut Core) -> Option<Making> {
        let wanted = core.options.segment_bytes;
        // On a full disk one that is left of smaller ones does, too.
        let least = if core.room.is_refused() { 0 } else { wanted };
        let is_enough = core.log.ready(least) >= core.options.segments_spare.max(1);
        if self.is_coming || is_enough {
            return None;
        }
        let segments = &mut core.table.usage.segments;
        let free = segments.take_free(wanted).or_else(|| segments.take_free(least));
        if free.is_none() && core.micros() < self.after {
            return None;
        }
        let id = core.log.next_number()?;
        self.is_coming = true;
        let (disk, files) = (core.disk.clone(), core.log_files.open_files().clone());
        Some(Making { id, wanted, free, disk, files })
    }

    /// As [`Self::job`], unless the last one was refused: a fast writer fills a segment in less time than lies between two ticks,
    /// but on a full disk a tick is soon enough.
    pub(crate) fn urgent_job(&mut self, core: &mut Core) -> Option<Job<SegmentOutcome>> {
        if core.room.no_segment.is_some() { None } else { self.job(core) }
    }

    /// A segment beyond what the log keeps: it is free already, so that a crash on the way leaves it
    /// free (INV-LOG-5). Never while one is made, which might get its number.
    pub(crate) fn surplus_job(&mut self, core: &mut Core) -> Option<Job<SegmentOutcome>> {
        let spare = core.options.segments_spare.max(1);
        let keep = if core.is_tight() { spare } else { spare.max(core.options.segments_soft_max) };
        let segments = &mut core.table.usage.segments;
        let free = core.log.ready(0) + segments.free();
        // Shorter ones than are made today are not used again where there is room for others.
        let is_short = segments.shortest_free().is_some_and(|len| len < core.options.segment_bytes);
        if self.is_coming || free <= if is_short { spare } else { keep } {
            return None;
        }
        let free = segments.take_free(0);
        let ready = if free.is_none() { core.log.take_ready() } else { None };
        let (id, bytes) = free.or_else(|| ready.as_ref().map(|ready| (ready.id, ready.bytes)))?;
        self.is_coming = true;
        let (disk, files) = (core.disk.clone(), core.log_files.open_files().clone());
        Some(Job::new("give segment back", move || {
            let path = segment_path(id);
            drop(ready);
            files.let_go(&path);
            let removed = discard(&*disk, &path).and_then(|()| disk.sync_dir(LOG_FOLDER));
            SegmentOutcome::Removed(bytes, removed)
        }))
    }

    /// Takes note of a job.
    pub fn done(&mut self, core: &mut Core, outcome: SegmentOutcome) {
        assert!(self.is_coming, "one segment comes or goes at a time");
        self.is_coming = false;
        match outcome {
            SegmentOutcome::Made(made) => self.made(core, made),
            SegmentOutcome::Removed(bytes, removed) => {
                if core.noted(removed).is_some() {
                    core.room.device.free_bytes += bytes;
                    self.given_back += 1;
                }
            }
        }
    }

    fn made(&mut self, core: &mut Core, made: Made) {
        if made.is_lost() {
            // It takes no part any more; the next one is due at once.
            tracing::warn!(drive = %core.id(), segment = made.was, "a free segment of the log is lost");
            return;
        }
        let Made { id, bytes, was, file } = made;
        core.room.no_segment = file.as_ref().err().map(|error| error.kind);
        if core.room.is_refused() {
            self.after = core.micros() + SPACE_MICROS;
        }
        // For want of a descriptor alone it has its new number.
        let is_renamed = core.room.no_segment == Some(DiskErrorKind::Exhausted);
        if let Some(file) = core.noted(file) {
            if was.is_none() {
                let device = &mut core.room.device;
                device.free_bytes = device.free_bytes.saturating_sub(bytes);
            }
            core.log.add_segment(Segment { id, bytes, file });
        } else if let Some(was) = was {
            // It is there, and free as before.
            let id = if is_renamed { id } else { was };
            core.table.usage.segments.begin(id, bytes);
            core.table.usage.segments.recycle(id);
        }
    }

    /// Readies a segment while the drive is opened, when none is. Blocks. Where a device has no room for one of today's length, a
    /// free one of any does.
    ///
    /// # Errors
    /// When there is none, and none can be made.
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
