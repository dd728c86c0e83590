//! The deletes that wait because an unsent write may be their object's new name (`early_delete`).
//!
//! Objects with the same size and ETag have the same bytes, so the destination need not keep all of
//! them. It keeps those that were deleted last, one for each matching write. That is safe because a
//! later delete waits for every write that an earlier one waits for. A node that has not seen
//! enough later deletes lets the delete wait, so the nodes need not agree.

use std::collections::BTreeSet;

use parking_lot::Mutex;

/// The most deletes that a node remembers. Forgetting them only makes deletes wait longer.
const DELETES_MAX: usize = 65_536;

/// An object's size and ETag. Objects that agree in both have the same bytes.
pub(super) type SizeAndEtag = (u64, String);

/// The time of a delete, and the hash of its key.
pub(super) type DeleteRank = (u64, u64);

/// The deletes that this node has kept back, by the content of their objects at the destination.
#[derive(Default)]
pub(super) struct KeptDeletes(Mutex<BTreeSet<(SizeAndEtag, DeleteRank)>>);

impl KeptDeletes {
    /// Whether a delete must wait. `copies` is the number of unsent writes that may have its
    /// object's content. `is_next` tells whether a delete is the oldest unsent one of its key, so
    /// that no other precedes it.
    pub(super) fn keeps(
        &self,
        content: SizeAndEtag,
        delete: DeleteRank,
        copies: usize,
        is_next: impl Fn(DeleteRank) -> bool,
    ) -> bool {
        let mut kept = self.0.lock();
        if kept.len() > DELETES_MAX {
            kept.clear();
        }
        let later = kept.range((content.clone(), delete)..).take_while(|it| it.0 == content);
        let staying = later.filter(|(_, other)| other.1 != delete.1 && is_next(*other));
        let is_kept = staying.take(copies).count() < copies;
        if is_kept && is_next(delete) && !content.1.is_empty() {
            kept.insert((content, delete));
        }
        is_kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(etag: &str) -> SizeAndEtag {
        (1, etag.to_owned())
    }

    #[test]
    fn each_matching_write_keeps_one_equal_object_whatever_order_they_are_seen_in() {
        for times in [[5, 12, 13, 14, 15], [15, 14, 13, 12, 5], [13, 15, 5, 12, 14]] {
            let kept = KeptDeletes::default();
            let keeps = |time: &u64| kept.keeps(content("a"), (*time, *time), 2, |_| true);
            let first_round: BTreeSet<u64> = times.into_iter().filter(keeps).collect();
            let second_round: Vec<u64> = first_round.into_iter().filter(keeps).collect();
            assert_eq!(second_round, [14, 15]);
        }
        assert!(!KeptDeletes::default().keeps(content("a"), (12, 0), 0, |_| true));
    }

    #[test]
    fn only_another_object_with_the_same_bytes_stays_in_place_of_one() {
        let kept = KeptDeletes::default();
        assert!(kept.keeps(content("b-2"), (20, 7), 1, |_| true));
        assert!(kept.keeps(content("a-2"), (11, 8), 1, |_| true), "its bytes may differ");
        assert!(kept.keeps(content("b-2"), (12, 7), 1, |_| true), "it is the same object");
        assert!(kept.keeps(content("b-2"), (13, 9), 1, |it| it.1 == 9), "the other one is gone");
        assert!(!kept.keeps(content("b-2"), (13, 9), 1, |_| true));
    }
}
