//! Decides whether a bucket is empty: it may hold only settled tombstones (INV-BUCKET-3).
//!
//! The caller lists the bucket page by page. If [`proves_not_empty`] holds for a key, the bucket is
//! not empty. Every other key of the page is read from all drives, and must be [`Presence::Gone`].

use holdfast_types::{BucketPhase, EntryKind};

use crate::judge::{Candidate, Judgement, Verdict};

/// The conclusion from all drives' replies about a key that a listing has shown.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Presence {
    /// The key has an object or a delete marker.
    There,
    /// The key has no value, and no entry that a drive holds can become one.
    Gone,
    /// A write is in progress or was abandoned, and may or may not take effect.
    Undecided,
    /// Too few drives replied.
    Unheard {
        /// Drives that replied.
        have: u8,
        /// Drives needed.
        need: u8,
    },
}

/// Whether a listed entry proves that the bucket is not empty.
///
/// A listing resolves open registers, except in the phase `Deleting`, in which nothing may be
/// written. An open entry proves nothing then.
#[must_use]
pub fn proves_not_empty(phase: BucketPhase, found: &Candidate) -> bool {
    let certain = phase != BucketPhase::Deleting || found.verdict == Verdict::Settled;
    certain && found.entry.kind != EntryKind::Tombstone
}

impl Presence {
    /// Classifies the evaluation of all drives' replies about the key.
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
