//! [`LogCompaction`]: moves the live inline shards out of sparsely used log segments, so that those
//! can be reused or removed.
//!
//! It empties the sparsest segment first, and repeats these steps for each *window*, which is the
//! part of the segment that one job reads:
//!
//! 1. A job reads the window and finds its shards.
//! 2. The live shards are appended to the log in `Move` records, a few at a time.
//! 3. Once the records are durable, a job reads the copies back from the medium. Wrong copies are
//!    moved again.
//!
//! The steps never overlap, so nothing more is read while moves wait for the log. The segment
//! cannot be reused until all copies were read back (INV-VOL-4). After a crash, the drive no longer
//! knows which copies were unchecked. However, log replay reads the copies that are newer than the
//! last manifest.
//!
//! The rate is limited in favour of clients. A full drive has no limit, because its clients are
//! waiting for the space.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use holdfast_types::{OperationId, limits::INLINE_SHARD_BYTES_MAX};

use crate::{
    device::{Access, BLOCK_U64, DiskError, DiskFile, open_files::OpenFiles},
    log::{
        inventory::WHOLE,
        record::{NewShard, Record},
        segment::segment_path,
        window::{Window, WindowShard, read_window},
    },
    lsm::layers::Base,
    state::{core::Core, decision::Rejection},
    value::{LocationRecord, ShardLocation},
};

use super::{
    job::{Job, Turn, TurnToken},
    pace::{self, Pace},
};

/// The largest *live share* (the fraction that has to be moved) of a segment that is compacted. Up
/// to this share, compaction frees at least as much as it writes.
const SPARSE_PERCENT: u64 = 50;

/// The live share up to which a segment is compacted although the log may still grow. Each start
/// of a drive begins a segment, and leaves the previous one with little in it.
const NEARLY_EMPTY: u16 = WHOLE / 64;

/// The largest live share when the volumes cannot grow any more.
const TIGHT_PERCENT: u64 = 75;

/// The largest live share when the drive is full, or the log has more dead bytes than clients can
/// still write. Moved shards need up to 2 % for padding, so a higher share would gain nothing.
const FULL_PERCENT: u64 = 97;

/// The pause after a segment was given up, and after copies could not be checked or were wrong
/// again.
const AGAIN_MICROS: u64 = 10_000_000;

/// The most shards that are moved before the drive serves requests again, which takes a few
/// milliseconds. Moving a segment's thousands of small shards at once would delay clients by a
/// second or more.
const MOVED_AT_ONCE: usize = 128;

/// A move requests a flush once this many bytes are waiting, because reads of the moved shards wait
/// for their batch.
const MOVED_BATCH_BYTES: usize = 256 << 10;

/// The size of one read when copies are checked.
const READ_BYTES: u64 = 1 << 20;

/// Empties one segment at a time.
#[derive(Default)]
pub(crate) struct LogCompaction {
    emptying: Option<Emptying>,
    pace: Pace,
    /// The end of the pause after a segment was given up, on the monotonic clock.
    after: u64,
}

impl LogCompaction {
    /// The next job for the segment that is being emptied, if one is due.
    pub(crate) fn next_job(&mut self, core: &mut Core) -> Option<Job<CompactionStep>> {
        let now = core.micros();
        let emptying = self.emptying.as_mut()?;
        if emptying.step.is_taken() || now < emptying.not_before {
            return None;
        }
        if std::mem::take(&mut emptying.is_moving) {
            emptying.give_up();
        }
        let token = emptying.step.token();
        if !emptying.left.is_empty() {
            return Some(Job::new("move shards", move || CompactionStep::Rest(token)));
        }
        if let Some(last) = emptying.copies.last() {
            if last.batch > core.commits.durable() {
                core.log.mark_urgent();
                return None;
            }
            let (files, copies) = (core.log_files.open_files().clone(), emptying.copies.clone());
            return Some(Job::new("read moved shards back", move || {
                CompactionStep::Checked(find_wrong_copies(&files, &copies), token)
            }));
        }
        if let Some(next) = emptying.next {
            let segment = emptying.segment;
            let is_ahead = self.is_ahead(core);
            return (!is_ahead).then(|| window_job(core, segment, next, token));
        }
        self.end(core);
        None
    }

    /// Starts to empty the sparsest segment that replay does not need, if the log has too many
    /// segments, the drive is short of space, or the segment is nearly empty.
    pub(crate) fn begin_job(&mut self, core: &mut Core) -> Option<Job<CompactionStep>> {
        let count = core.table.usage.segments.len() + core.log.ready(0);
        let soft_max = core.options.segments_soft_max;
        let is_few = count <= soft_max && !core.needs_log_space();
        let is_minimal = is_few && count <= (soft_max / 3).max(core.options.segments_spare + 3);
        let waits = core.micros() < self.after;
        if self.emptying.is_some() || is_minimal || waits || self.is_ahead(core) {
            return None;
        }
        let first = core.saved.first_segment;
        let segments = &core.table.usage.segments;
        let share = if is_few { NEARLY_EMPTY } else { share_max(core) };
        let segment = segments.sparsest_below(first, share, movable_bytes(core))?;
        assert!(segment < first, "a segment that replay needs is not compacted");
        self.emptying = Some(Emptying {
            segment,
            _lease: core.log_files.lease(segment),
            step: Turn::default(),
            next: Some(0),
            left: Vec::new(),
            is_moving: false,
            copies: Vec::new(),
            failed: 0,
            not_before: 0,
            is_given_up: false,
        });
        // Exclude the segment from later compactions. Any shard that stays behind is unreadable, so
        // another attempt could not move it either.
        core.table.usage.segments.set_compacted(segment, true);
        self.next_job(core)
    }

    /// Whether a segment is being emptied.
    pub(crate) const fn is_busy(&self) -> bool {
        self.emptying.is_some()
    }

    /// Whether compaction has exceeded its rate. A full drive has no rate limit.
    fn is_ahead(&self, core: &Core) -> bool {
        self.pace.is_ahead(core.micros()) && !core.is_full()
    }

    /// Handles the outcome of a job. If [`Self::move_part`] must be called next, this returns the
    /// job's token, which marks the work as still in progress.
    pub fn done(&mut self, core: &mut Core, step: CompactionStep) -> Option<TurnToken> {
        let token = match step {
            CompactionStep::Rest(token) => token,
            CompactionStep::Window(window, token) => {
                let window = core.check_disk_result(window);
                let emptying = self.emptying.as_mut()?;
                match window {
                    Some(window) => {
                        core.wants_scrub |= window.is_lost;
                        (emptying.left, emptying.next) = (window.found, window.next);
                    }
                    None => emptying.give_up(),
                }
                token
            }
            CompactionStep::Checked(wrong, token) => {
                self.copies_checked(core, wrong);
                token
            }
        };
        let emptying = self.emptying.as_mut()?;
        if emptying.left.is_empty() || core.micros() < emptying.not_before {
            return None;
        }
        emptying.is_moving = true;
        Some(token)
    }

    /// Queues the wrong copies to be moved again. Their correct bytes are still in memory.
    fn copies_checked(&mut self, core: &mut Core, wrong: Result<Vec<WindowShard>, DiskError>) {
        let again_at = core.micros() + AGAIN_MICROS;
        let wrong = core.check_disk_result(wrong);
        let Some(emptying) = &mut self.emptying else { return };
        let Some(wrong) = wrong else {
            emptying.not_before = again_at;
            return;
        };
        emptying.copies.clear();
        if wrong.is_empty() {
            return;
        }
        tracing::error!(drive = %core.id(), count = wrong.len(), "moved shards failed \
             verification; moving them again");
        if emptying.failed > 0 {
            emptying.not_before = again_at;
        }
        emptying.failed += 1;
        emptying.left = wrong;
    }

    /// Ends the work on the segment, after all copies were read back.
    fn end(&mut self, core: &mut Core) {
        let Some(emptying) = self.emptying.take() else { return };
        assert!(
            emptying.left.is_empty() && emptying.copies.is_empty(),
            "copies are read back first"
        );
        if emptying.is_given_up {
            core.table.usage.segments.set_compacted(emptying.segment, false);
            self.after = core.micros() + AGAIN_MICROS;
        }
    }

    /// Moves the next [`MOVED_AT_ONCE`] shards.
    ///
    /// # Errors
    /// If it fails or has to wait. A retry skips the moved shards, because their location has
    /// changed.
    pub(crate) fn move_part(&mut self, core: &mut Core) -> Result<(), Rejection> {
        let Some(emptying) = &self.emptying else { return Ok(()) };
        let part = &emptying.left[..emptying.left.len().min(MOVED_AT_ONCE)];
        let part = part.to_vec();
        let moved = self.move_shards(core, &part);
        if moved.as_ref().is_err_and(Rejection::must_retry) {
            return moved;
        }
        let Some(emptying) = &mut self.emptying else { return Ok(()) };
        emptying.is_moving = false;
        match moved {
            Ok(()) => drop(emptying.left.drain(..part.len())),
            Err(_) => emptying.give_up(),
        }
        moved
    }

    fn move_shards(&mut self, core: &mut Core, found: &[WindowShard]) -> Result<(), Rejection> {
        // A shard whose location is in a corrupt range cannot be moved. It may be live, so it keeps
        // the segment in use.
        let hidden = |operation| core.table.layers.is_hidden(&LocationRecord::key(operation));
        let shown: Vec<&WindowShard> =
            found.iter().filter(|found| !hidden(found.operation)).collect();
        let keys = shown.iter().map(|found| LocationRecord::key(found.operation));
        core.table.layers.ready(keys)?;
        for WindowShard { operation, location, bytes } in shown {
            let (known, _) = core.table.location(*operation)?;
            // A shard flagged as corrupt is left to the healer. A move would clear the flag.
            if known.location != *location || known.corrupt {
                continue;
            }
            let new = NewShard::Inline(bytes.clone());
            let record = Record::Move { operation: *operation, old: location.clone(), new };
            let is_worth_it = core.log.pending_bytes() >= MOVED_BATCH_BYTES;
            let appended = core.record(&record, is_worth_it)?;
            self.pace.note(core.micros(), bytes.len() as u64, pace::rate(core));
            if let (ShardLocation::Inline { segment, offset, .. }, Some(emptying)) =
                (appended.inline, &mut self.emptying)
            {
                let (operation, bytes, batch) = (*operation, bytes.clone(), appended.batch);
                emptying.copies.push(CopiedShard { operation, segment, offset, bytes, batch });
            }
        }
        Ok(())
    }
}

/// Whether a full drive would gain space from the segments `ids` once replay no longer needs them.
/// If so, the caller starts a checkpoint, because a full drive gets no client writes that would
/// trigger one.
pub(crate) fn would_free_space(core: &Core, ids: Range<u32>) -> bool {
    core.is_full() && core.table.usage.segments.has_sparse_in(ids, share_max(core))
}

/// The most live bytes that compaction may move out of one segment. The spare segments can take the
/// live bytes of any segment of the current size. An older segment may be longer, and moving its
/// live bytes could fill the log before that segment becomes free.
fn movable_bytes(core: &Core) -> u64 {
    let free = core.room.device.free_bytes + core.table.usage.segments.free_bytes();
    free.saturating_sub(core.saved.run_bytes()).max(core.options.segment_bytes)
}

/// The largest live share at which a segment is compacted now, as a fraction of [`WHOLE`].
fn share_max(core: &Core) -> u16 {
    let percent = if core.needs_log_space() {
        FULL_PERCENT
    } else if core.is_tight() {
        TIGHT_PERCENT
    } else {
        SPARSE_PERCENT
    };
    // The moved shards leave the end of each new segment unused, which reduces the gain.
    let lost = (INLINE_SHARD_BYTES_MAX + BLOCK_U64) * 100 / core.options.segment_bytes;
    let percent = percent.saturating_sub(lost).max(SPARSE_PERCENT);
    (u64::from(WHOLE) * percent / 100) as u16
}

fn window_job(core: &Core, segment: u32, from: u64, token: TurnToken) -> Job<CompactionStep> {
    let file = core.log_files.file(segment);
    let (drive, (base, _)) = (core.id(), core.table.layers.base());
    Job::new("read sparse segment", move || {
        let window = read_window(&*file, drive, segment, from).map(|mut window| {
            window.found.retain(|found| may_live(found, &*base));
            window
        });
        CompactionStep::Window(window, token)
    })
}

/// The segment that is being emptied.
struct Emptying {
    segment: u32,
    /// Keeps the segment from being recycled.
    _lease: Arc<dyn DiskFile>,
    step: Turn,
    /// The offset of the next window; `None` after the last one.
    next: Option<u64>,
    /// The shards of the current window that are still to be moved.
    left: Vec<WindowShard>,
    /// Set while a call of `move_part` is outstanding. If it is still set when no work of this
    /// component is in progress, that call was abandoned.
    is_moving: bool,
    /// Copies that were not read back yet.
    copies: Vec<CopiedShard>,
    /// The number of checks that found wrong copies.
    failed: u32,
    /// The next step is not taken before this time on the monotonic clock.
    not_before: u64,
    /// Whether the remaining shards stay in the segment for now.
    is_given_up: bool,
}

/// A moved shard that has not been read back yet.
#[derive(Clone)]
struct CopiedShard {
    operation: OperationId,
    segment: u32,
    offset: u64,
    /// The bytes that must be at `offset` once `batch` is durable.
    bytes: Bytes,
    batch: u64,
}

impl CopiedShard {
    fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }

    /// Describes a wrong copy as a shard that has to be moved again, from the copy's location.
    fn lost(&self) -> WindowShard {
        let len = self.bytes.len() as u32;
        let location = ShardLocation::Inline { segment: self.segment, offset: self.offset, len };
        WindowShard { operation: self.operation, location, bytes: self.bytes.clone() }
    }
}

/// The outcome of a job.
pub(crate) enum CompactionStep {
    /// A window was read.
    Window(Result<Window, DiskError>, TurnToken),
    /// The job did nothing. It only let the drive serve requests between two groups of moves.
    Rest(TurnToken),
    /// The copies were read back. The result lists the wrong ones.
    Checked(Result<Vec<WindowShard>, DiskError>, TurnToken),
}

impl Emptying {
    /// Stops moving shards out of the segment. The copies that were made are still read back.
    fn give_up(&mut self) {
        self.left.clear();
        (self.next, self.is_given_up) = (None, true);
    }
}

/// Returns `false` if the runs show that the shard was dropped or moved. The memtable cannot change
/// that result: the runs cover all records of a compacted segment, and a shard never returns to an
/// old location.
fn may_live(found: &WindowShard, base: &dyn Base) -> bool {
    match base.get(&LocationRecord::key(found.operation)) {
        Ok(held) => held
            .and_then(|bytes| LocationRecord::decode(&bytes).ok())
            .is_some_and(|record| record.location == found.location),
        // `move_shards` looks the shard up again.
        Err(_) => true,
    }
}

/// Reads the copies from the medium, and returns those that differ or are unreadable. `copies` must
/// be in log order, so that neighbours can be read together.
fn find_wrong_copies(
    files: &Arc<OpenFiles>,
    copies: &[CopiedShard],
) -> Result<Vec<WindowShard>, DiskError> {
    let (mut wrong, mut rest) = (Vec::new(), copies);
    while let Some(first) = rest.first() {
        let is_near = |copy: &&CopiedShard| {
            copy.segment == first.segment && copy.end() <= first.offset + READ_BYTES
        };
        let count = rest.iter().take_while(is_near).count().max(1);
        let (near, behind) = rest.split_at(count);
        let end = near.last().map_or(first.end(), CopiedShard::end);
        let mut bytes = vec![0; (end - first.offset) as usize];
        let file = files.file(&segment_path(first.segment), Access::Direct);
        let read = match file.read_medium(first.offset, &mut bytes) {
            Err(error) if !error.means_corruption() => return Err(error),
            read => read.is_ok(),
        };
        let is_right = |copy: &&CopiedShard| {
            let from = (copy.offset - first.offset) as usize;
            read && bytes[from..from + copy.bytes.len()] == copy.bytes
        };
        wrong.extend(near.iter().filter(|copy| !is_right(copy)).map(CopiedShard::lost));
        rest = behind;
    }
    Ok(wrong)
}
