//! "The last writer wins": when an unconditional write may succeed without being chosen.
//!
//! Suppose that a write is still in progress when another unconditional write overwrites it. The
//! first write can then be ordered directly before the other. No client can tell whether the first
//! write was ever stored, so its writer may stop competing for the key (INV-REG-9). The other write
//! must be:
//!
//! | property of the other write | what would go wrong without it |
//! |---|---|
//! | unconditional | the other write's condition would have seen this write's value |
//! | chosen after this write began | this write would be ordered before its own request |
//! | above every Accept of this write | a reader could still adopt this write later |
//! | held by `A_v` drives | this write's success would rest on a version without a spare shard |

use holdfast_types::{Ballot, Quorum, VersionId, WriterId};

use crate::judge::{Answer, firm_candidates};

/// The upper half of the writer ID in the ballots of unconditional writes. An entry's order keeps
/// this value through adoptions. Other ballots, and all ballots of older releases, have random bits
/// there.
const UNCONDITIONAL: u128 = u64::from_be_bytes(*b"lastwins") as u128;

/// Marks a ballot as that of a client's unconditional write.
#[must_use]
pub const fn mark_unconditional(ballot: Ballot) -> Ballot {
    let writer = WriterId(UNCONDITIONAL << 64 | (ballot.writer.0 & u64::MAX as u128));
    Ballot { writer, ..ballot }
}

const fn is_unconditional(order: Ballot) -> bool {
    order.writer.0 >> 64 == UNCONDITIONAL
}

/// The ballots by which a writer recognizes that another write has overwritten its own.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct OverwriteCheck {
    /// An upper limit on the ballots of all entries that were chosen before this write began.
    /// `None` until replies have shown such a limit.
    before_start: Option<Ballot>,
    /// The highest ballot under which the writer sent an Accept of its own value.
    highest_sent: Ballot,
}

impl OverwriteCheck {
    /// Records that the writer sends its own value under `ballot`.
    pub(crate) fn note_sent(&mut self, ballot: Ballot) {
        self.highest_sent = self.highest_sent.max(ballot);
    }

    /// Records that `count` drives accepted `ballot`. If they are a read quorum, they include a
    /// holder of every entry that was chosen before this write began. A holder refuses ballots
    /// below that of its entry, so `ballot` is an upper limit on the ballots of those entries.
    pub(crate) fn note_accepted(&mut self, quorum: Quorum, ballot: Ballot, count: u8) {
        if count >= quorum.read() {
            self.lower_bound_to(ballot);
        }
    }

    /// Learns from the replies to a Read or a Prepare, and returns whether they show that the write
    /// was overwritten.
    pub(crate) fn is_overwritten(&mut self, quorum: Quorum, answers: &[Answer]) -> bool {
        let highest_of = |answer: &Answer| match answer {
            Answer::View(view) if view.counts => Some(view.highest),
            _ => None,
        };
        let mut highest: Vec<Ballot> = answers.iter().filter_map(highest_of).collect();
        highest.sort_unstable();
        // Any read quorum gives a valid value for `before_start`. The drives that are furthest
        // behind give the lowest value.
        if let Some(bound) = highest.get(usize::from(quorum.read()).saturating_sub(1)) {
            self.lower_bound_to(*bound);
        }
        let Some(before_start) = self.before_start else { return false };
        let floor = before_start.max(self.highest_sent);
        let mut firm = firm_candidates(quorum, answers, VersionId::NULL);
        firm.any(|other| other.entry.order > floor && is_unconditional(other.entry.order))
    }

    fn lower_bound_to(&mut self, ballot: Ballot) {
        self.before_start = Some(self.before_start.map_or(ballot, |known| known.min(ballot)));
    }
}
