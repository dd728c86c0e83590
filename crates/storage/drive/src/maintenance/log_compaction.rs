//! [`LogCompaction`]: live inline shards are moved out of sparse segments of the log, which are free then.
//!
//! ```text
//! tick -> the sparsest segment -> job: a window of it is read -> its live shards are moved, a part at a time -> durable
//!                                   ^                                ^                                            |
//!                                   |                                `-- wrong: moved once more --.              v
//!                                   `-- the next window -- right -- job: the copies are read back from their medium
//! ```
//!
//! One of these steps is under way at a time, wherever it waits: while moves wait for room in the log nothing more is read. The segment
//! is held until all copies read back (INV-VOL-4). A crash forgets which did not yet: replay reads those behind the last manifest.
//!
//! Moving is bounded in bytes a second, for clients come first; on a full drive it is what they wait for.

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
    value::{Place, PlaceRecord},
};

use super::{
    job::{Job, Turn, TurnToken},
    pace::{self, Pace},
};

/// A segment is sparse when at most this share of it is live: moving costs no more than it gives.
const SPARSE_PERCENT: u64 = 50;

/// The same when room gets scarce,
const TIGHT_PERCENT: u64 = 75;

/// and when the log has more dead bytes than the drive has free. Moved shards need up to 2 % for
/// padding, so a higher share would gain nothing.
const FULL_PERCENT: u64 = 97;

/// How long no segment is read after shards had nowhere to go, and no copy that did not read back is written anew.
const AGAIN_MICROS: u64 = 10_000_000;

/// Shards moved before others have their turn on the drive's thread: some milliseconds. A segment holds thousands of small
/// ones, and moved at once they kept clients waiting for a second and more.
const MOVED_AT_ONCE: usize = 128;

/// Bytes of moved shards that are worth a batch of their own. Reads of them wait for it.
const MOVED_BATCH_BYTES: usize = 256 << 10;

/// Bytes read back at once.
const READ_BYTES: u64 = 1 << 20;

/// Moves live shards out of one segment after the other.
#[derive(Default)]
pub(crate) struct LogCompaction {
    emptying: Option<Emptying>,
    pace: Pace,
    /// No segment is begun before this time on the monotonic clock: nothing could be moved.
    after: u64,
}

impl LogCompaction {
    /// The next step of what is under way.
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
                core.log.hurry();
                return None;
            }
            let (files, copies) = (core.log_files.open_files().clone(), emptying.copies.clone());
            return Some(Job::new("read moved shards back", move || {
                CompactionStep::Checked(wrong_of(&files, &copies), token)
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

    /// Begins with the sparsest old segment, when there are too many or the drive is full.
    pub(crate) fn begin_job(&mut self, core: &mut Core) -> Option<Job<CompactionStep>> {
        let count = core.table.usage.segments.len() + core.log.ready(0);
        let is_few = count <= core.options.segments_soft_max && !core.needs_log_space();
        let waits = core.micros() < self.after;
        if self.emptying.is_some() || is_few || waits || self.is_ahead(core) {
            return None;
        }
        let first = core.saved.first_segment;
        let segments = &core.table.usage.segments;
        let segment = segments.sparsest_below(first, share_max(core), movable_bytes(core))?;
        assert!(segment < first, "what replay needs stays where it is");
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
        // Until it is recycled. What cannot be moved of it now cannot be read either.
        core.table.usage.segments.set_read_out(segment, true);
        self.next_job(core)
    }

    /// Whether a segment is being emptied.
    pub(crate) const fn is_busy(&self) -> bool {
        self.emptying.is_some()
    }

    /// Whether more was moved than clients should have to put up with. On a full drive they wait for it.
    fn is_ahead(&self, core: &Core) -> bool {
        self.pace.is_ahead(core.micros()) && !core.is_full()
    }

    /// Takes note of a step. Returns its token when shards are to be moved next, by [`Self::move_part`].
    pub fn done(&mut self, core: &mut Core, step: CompactionStep) -> Option<TurnToken> {
        let token = match step {
            CompactionStep::Rest(token) => token,
            CompactionStep::Window(window, token) => {
                let window = core.noted(window);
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

    /// Copies that are not what was written are moved once more: what they were made of is at hand.
    fn copies_checked(&mut self, core: &mut Core, wrong: Result<Vec<WindowShard>, DiskError>) {
        let again_at = core.micros() + AGAIN_MICROS;
        let wrong = core.noted(wrong);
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

    /// Everything that can be moved is, and reads back.
    fn end(&mut self, core: &mut Core) {
        let Some(emptying) = self.emptying.take() else { return };
        assert!(
            emptying.left.is_empty() && emptying.copies.is_empty(),
            "copies are read back first"
        );
        if emptying.is_given_up {
            core.table.usage.segments.set_read_out(emptying.segment, false);
            self.after = core.micros() + AGAIN_MICROS;
        }
    }

    /// Moves the next part.
    ///
    /// # Errors
    /// When it has to wait. It is called again then; what was moved is passed over, for its place changed.
    pub(crate) fn move_part(&mut self, core: &mut Core) -> Result<(), Rejection> {
        let Some(emptying) = &self.emptying else { return Ok(()) };
        let part = &emptying.left[..emptying.left.len().min(MOVED_AT_ONCE)];
        let part = part.to_vec();
        let moved = self.move_shards(core, &part);
        if moved.as_ref().is_err_and(Rejection::is_for_now) {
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
        // What rot hides may live and cannot be moved: this segment is not given back.
        let hidden = |operation| core.table.layers.is_hidden(&PlaceRecord::key(operation));
        let shown: Vec<&WindowShard> =
            found.iter().filter(|found| !hidden(found.operation)).collect();
        let keys = shown.iter().map(|found| PlaceRecord::key(found.operation));
        core.table.layers.ready(keys)?;
        for WindowShard { operation, place, bytes } in shown {
            let (known, _) = core.table.place(*operation)?;
            // A rotten one is the healer's: its copy elsewhere would pass for a whole one.
            if known.place != *place || known.rotten {
                continue;
            }
            let new = NewShard::Inline(bytes.clone());
            let record = Record::Move { operation: *operation, old: place.clone(), new };
            let is_worth_it = core.log.pending_bytes() >= MOVED_BATCH_BYTES;
            let appended = core.record(&record, is_worth_it)?;
            self.pace.note(core.micros(), bytes.len() as u64, pace::rate(core));
            if let (Place::Inline { segment, offset, .. }, Some(emptying)) =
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
/// No client writes to a full drive, so the next checkpoint would not come by itself.
pub(crate) fn would_free_space(core: &Core, ids: Range<u32>) -> bool {
    core.is_full() && core.table.usage.segments.has_sparse_in(ids, share_max(core))
}

/// The live bytes that the log can take from one segment. The spare segments hold those of any
/// segment of the current size. An older, longer one could use up the log before it is free.
fn movable_bytes(core: &Core) -> u64 {
    let free = core.room.device.free_bytes + core.table.usage.segments.free_bytes();
    free.saturating_sub(core.saved.run_bytes()).max(core.options.segment_bytes)
}

/// The largest share of a segment that may be live for it to be sparse.
fn share_max(core: &Core) -> u16 {
    let percent = if core.needs_log_space() {
        FULL_PERCENT
    } else if core.is_tight() {
        TIGHT_PERCENT
    } else {
        SPARSE_PERCENT
    };
    // What is moved leaves some room at the end of each segment, too: without that nothing would be won.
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

/// The segment that is emptied.
struct Emptying {
    segment: u32,
    /// Keeps it from being used again under another number.
    _lease: Arc<dyn DiskFile>,
    step: Turn,
    /// Where the next window begins; `None`: there is none.
    next: Option<u64>,
    /// What of the last window was not moved yet.
    left: Vec<WindowShard>,
    /// A part of that is being moved. If it is not any more, and this still stands, it was given up.
    is_moving: bool,
    /// Copies that were not read back yet.
    copies: Vec<CopiedShard>,
    /// How often copies did not read back.
    failed: u32,
    /// The next step is not taken before this time on the monotonic clock.
    not_before: u64,
    /// What is left in it stays there for now.
    is_given_up: bool,
}

/// A shard that was moved.
#[derive(Clone)]
struct CopiedShard {
    operation: OperationId,
    segment: u32,
    offset: u64,
    /// What is to be there once this batch is durable.
    bytes: Bytes,
    batch: u64,
}

impl CopiedShard {
    fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }

    /// What was read at its place is something else: the shard is to be moved once more, from there.
    fn lost(&self) -> WindowShard {
        let len = self.bytes.len() as u32;
        let place = Place::Inline { segment: self.segment, offset: self.offset, len };
        WindowShard { operation: self.operation, place, bytes: self.bytes.clone() }
    }
}

/// What a step did.
pub(crate) enum CompactionStep {
    /// A window was read.
    Window(Result<Window, DiskError>, TurnToken),
    /// Others had their turn.
    Rest(TurnToken),
    /// Copies were read back; those that are not what was written.
    Checked(Result<Vec<WindowShard>, DiskError>, TurnToken),
}

impl Emptying {
    /// What was not moved stays where it is; the copies that there are are still read back.
    fn give_up(&mut self) {
        self.left.clear();
        (self.next, self.is_given_up) = (None, true);
    }
}

/// False when what lies below the memtable says that the shard is gone, or elsewhere. All records of an old segment are
/// in there, and what left it never comes back to the same place: no later word can make it live.
fn may_live(found: &WindowShard, base: &dyn Base) -> bool {
    match base.get(&PlaceRecord::key(found.operation)) {
        Ok(held) => held
            .and_then(|bytes| PlaceRecord::decode(&bytes).ok())
            .is_some_and(|record| record.place == found.place),
        // It is looked at again where it is moved.
        Err(_) => true,
    }
}

/// The copies that are not on the medium as they were written. They lie in the order in which they were moved, and side by side.
fn wrong_of(files: &Arc<OpenFiles>, copies: &[CopiedShard]) -> Result<Vec<WindowShard>, DiskError> {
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
            Err(error) if !error.means_rot() => return Err(error),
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
