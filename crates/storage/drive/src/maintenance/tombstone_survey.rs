//! [`TombstoneSurvey`]: walks over new tombstones in the background, so that even the first listing
//! after a mass delete finds them in [`crate::lsm::layers::deleted::DeletedRanges`].
//!
//! That cache has the ranges of deleted keys that listings can skip. A *survey* reads the new
//! tombstones of one bucket. A *tick* is one call of the drive's maintenance timer, which fires
//! five times a second. Completed multipart uploads are surveyed like tombstones.

use bytes::Bytes;

use crate::{
    lsm::front::SCOPE_BYTES,
    lsm::layers::{
        BaseError, Depth, Layers,
        deleted::{LiveWalk, UnreadTombstones, WalkItem},
        prefix_end,
    },
    state::decision::Rejection,
};

use super::job::{Turn, TurnToken};

/// The number of records that one step reads.
const STEP_RECORDS: usize = 1024;

/// The steps in one tick. They read 80,000 records a second, which is more than a drive deletes.
const STEPS_AT_ONCE: usize = 16;

/// For each new tombstone, a survey may read this many records in pages that have live keys.
/// Scattered deletes form no ranges of deleted keys, so a survey of them gains nothing. This limit
/// ends such a survey early.
const RECORDS_PER_TOMBSTONE: usize = 4;

/// Runs one survey at a time.
#[derive(Default)]
pub(crate) struct TombstoneSurvey {
    current: Option<Survey>,
    turn: Turn,
}

struct Survey {
    unread: UnreadTombstones,
    walk: LiveWalk,
    /// Records that may still be read in pages with live keys.
    records_left: usize,
    /// Steps that this tick may still take.
    steps_left: usize,
}

impl TombstoneSurvey {
    /// Starts this tick's work, if there are unread tombstones and the previous work has ended.
    pub fn begin(&mut self, layers: &mut Layers) -> Option<TurnToken> {
        if self.turn.is_taken() {
            return None;
        }
        // A survey has steps left over only if its work was abandoned, for example after a failed
        // read. Such a survey is dropped.
        let current = self.current.take().filter(|survey| survey.steps_left == 0);
        let survey = current.or_else(|| Survey::of_unread(layers))?;
        self.current = Some(Survey { steps_left: STEPS_AT_ONCE, ..survey });
        Some(self.turn.token())
    }

    /// Takes the steps of one tick.
    ///
    /// # Errors
    /// When it has to wait for a page. It is called again then.
    pub fn step(&mut self, layers: &mut Layers) -> Result<(), Rejection> {
        while let Some(survey) = self.current.as_mut().filter(|survey| survey.steps_left > 0) {
            match survey.step(layers) {
                Ok(true) => survey.steps_left -= 1,
                Err(waits @ BaseError::Waits(_)) => return Err(waits.into()),
                // After an error, the remaining tombstones are left for scans to read.
                Ok(false) | Err(_) => self.current = None,
            }
        }
        Ok(())
    }
}

impl Survey {
    /// Starts a survey of one bucket's unread tombstones. It begins at the end of the bucket's
    /// previous cached range, so that the new ranges can adjoin that range.
    fn of_unread(layers: &mut Layers) -> Option<Self> {
        let tombstones = layers.deleted.take_unread();
        let of_uploads = tombstones.is_none();
        let ranges = if of_uploads { &mut layers.marked } else { &mut layers.deleted };
        let unread = tombstones.or_else(|| ranges.take_unread())?;
        let scope = unread.first.get(..SCOPE_BYTES)?;
        let before = ranges.end_before(&unread.first).filter(|end| end.starts_with(scope));
        let walk = walk_from(before.map_or(&unread.first, |end| end.min(&unread.first)));
        let walk = walk.skipping_markers(of_uploads);
        let records_left = RECORDS_PER_TOMBSTONE * unread.count;
        Some(Self { unread, walk, records_left, steps_left: 0 })
    }

    /// Takes one step. Returns whether the survey goes on.
    fn step(&mut self, layers: &mut Layers) -> Result<bool, BaseError> {
        if !layers.corruption().is_empty() {
            return Ok(false);
        }
        let read_before = self.walk.deleted_read();
        let (passed, _) = self.walk.step(layers, STEP_RECORDS)?;
        let deleted = self.walk.deleted_read() - read_before;
        let live = passed.iter().filter(|passed| matches!(passed, WalkItem::Live(..))).count();
        let Some(position) = self.walk.position() else { return Ok(false) };
        if position > self.unread.last {
            return Ok(live == 0 && deleted > 0);
        }
        if live > 0 && position < self.unread.first {
            self.walk.seek(self.unread.first.clone());
        } else if live > 0 {
            self.records_left = self.records_left.saturating_sub(live + deleted);
        }
        Ok(self.records_left > 0)
    }
}

/// A walk from `start` to the end of its bucket.
fn walk_from(start: &Bytes) -> LiveWalk {
    let end = prefix_end(&start[..SCOPE_BYTES]).map(Bytes::from);
    LiveWalk::new(Depth::Fronts, start.clone(), end)
}
