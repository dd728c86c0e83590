//! The deletes that wait because an unsent write may be their object's new name (`early_delete`).
//!
//! The deletes that wait are the first ones in an order that all nodes share. A node that has not
//! seen enough earlier ones keeps the delete, so the nodes need not agree on anything.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::VersionId;
use parking_lot::Mutex;

use super::reuse_scan::WriteRank;

/// The writes for which a node remembers deletes. Forgetting them only makes deletes wait longer.
const WRITES_MAX: usize = 4096;

/// The time of a delete, the hash of its key, and its version unless it hides the current object.
type DeleteRank = (u64, u64, Option<VersionId>);

/// For each unsent write, the deletes that this node has kept back for it.
#[derive(Default)]
pub(super) struct KeptDeletes(Mutex<BTreeMap<WriteRank, BTreeSet<DeleteRank>>>);

impl KeptDeletes {
    /// Whether a delete must wait for `copies`, the writes that may have its object's content.
    pub(super) fn keeps(&self, delete: DeleteRank, copies: &[WriteRank]) -> bool {
        let mut kept = self.0.lock();
        if kept.len() > WRITES_MAX {
            kept.clear();
        }
        let mut is_kept = false;
        for write @ (_, written, _) in copies {
            let deletes = kept.entry(*write).or_default();
            // The delete of a rename follows its write, so earlier deletes cannot stand in for it.
            let since = if *written <= delete.0 { *written } else { 0 };
            // Only other objects count, and one whose delete marker waits may still be removed.
            let others: BTreeSet<_> = deletes
                .range(..delete)
                .filter(|it| it.0 >= since && it.2.is_some() == delete.2.is_some())
                .map(|it| (it.1, it.2))
                .filter(|object| *object != (delete.1, delete.2))
                .collect();
            if others.len() < copies.len() {
                deletes.insert(delete);
                is_kept = true;
            }
        }
        is_kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_matching_write_keeps_one_delete_whatever_order_they_are_seen_in() {
        let copies = [(1, 10, 0), (1, 11, 0)];
        for times in [[5, 12, 13, 14, 15], [15, 14, 13, 12, 5], [13, 15, 5, 12, 14]] {
            let kept = KeptDeletes::default();
            let keeps = |time: &u64| kept.keeps((*time, *time, None), &copies);
            let first_round: BTreeSet<u64> = times.into_iter().filter(keeps).collect();
            assert!(first_round.is_superset(&[12, 13].into()));
            let second_round: Vec<u64> = first_round.into_iter().filter(keeps).collect();
            assert_eq!(second_round, [5, 12, 13]);
        }
        assert!(!KeptDeletes::default().keeps((12, 0, None), &[]));
    }

    #[test]
    fn a_kept_delete_does_not_let_another_delete_of_its_object_pass() {
        let copies = [(1, 10, 0)];
        let kept = KeptDeletes::default();
        assert!(kept.keeps((11, 7, None), &copies));
        assert!(kept.keeps((12, 7, None), &copies));
        assert!(kept.keeps((13, 7, Some(VersionId::NULL)), &copies));
        assert!(!kept.keeps((14, 8, Some(VersionId::NULL)), &copies));
    }
}
