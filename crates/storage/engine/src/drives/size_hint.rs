//! [`SizeHint`]: predicts from a set's last GETs whether the next one is for a medium object.
//!
//! A *medium* object has inline shards, which come with the drives' replies, but it needs more
//! shards than a read quorum returns. Querying k drives at once saves a round for such an object,
//! but wastes the extra drives' work for any other object. A medium object is therefore predicted
//! only while about three of four GETs, or more, are for such objects.

use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

/// A medium object adds one to the score, up to this.
const SCORE_MAX: u8 = 8;

/// Any other result subtracts this from the score.
const PENALTY: u8 = 3;

/// The prediction for one set. It affects only the cost of a read.
#[derive(Default)]
pub(crate) struct SizeHint {
    score: AtomicU8,
}

impl SizeHint {
    /// Whether the next GET is probably for a medium object. At the highest score, a single GET of
    /// another object does not change the prediction.
    pub(crate) fn expects_medium(&self) -> bool {
        self.score.load(Relaxed) >= SCORE_MAX - PENALTY
    }

    /// Records what a GET found. The shared score is written only if it changes.
    pub(crate) fn record(&self, is_medium: bool) {
        let old = self.score.load(Relaxed);
        let new = if is_medium { SCORE_MAX.min(old + 1) } else { old.saturating_sub(PENALTY) };
        if new != old {
            self.score.store(new, Relaxed);
        }
    }
}
