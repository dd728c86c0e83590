//! Whether a bucket is empty: it may hold nothing but settled tombstones (INV-BUCKET-3).
//!
//! ```text
//! list a page --> certain: an object is there ------------------------------> not empty
//!       ^    `--> open, or gone by the word of a few: all drives are asked -> Presence
//!       `------- all of them Gone, and there is more
//! ```

use holdfast_types::{BucketPhase, EntryKind};

use crate::judge::{Candidate, Judgement, Verdict};

/// What all drives together say of a key that a list has shown.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Presence {
    /// An object is there.
    There,
    /// Nothing is, and nothing can come up.
    Gone,
    /// Somebody's write is under way, or was given up. To say that something is there would be as wrong as
    /// to say that nothing is.
    Undecided,
    /// Too few drives answered.
    Unheard {
        /// Drives that did.
        have: u8,
        /// Drives needed.
        need: u8,
    },
}

/// Whether what a list shows under a bucket's `phase` is an object for sure. What is open was resolved where that
/// is allowed; under a deletion's mark nothing may be written, so neither an object nor a tombstone is certain.
#[must_use]
pub fn is_there(phase: BucketPhase, found: &Candidate) -> bool {
    let certain = phase != BucketPhase::Deleting || found.verdict == Verdict::Settled;
    certain && found.entry.kind != EntryKind::Tombstone
}

impl Presence {
    /// Concludes from what all drives hold of the key.
    #[must_use]
    pub fn of(judgement: &Judgement) -> Self {
        match judgement {
            Judgement::Absent => Self::Gone,
            Judgement::Found(found) if found.verdict == Verdict::Open => Self::Undecided,
            Judgement::Found(found) if found.entry.kind == EntryKind::Tombstone => Self::Gone,
            Judgement::Found(_) => Self::There,
            Judgement::Unknown { have, need } => Self::Unheard { have: *have, need: *need },
        }
    }
}
