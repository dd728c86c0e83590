//! Chooses the value of a register within one set, and says how certain it is.
//!
//! A *witness* is a drive that is not outdated (see `drives`) and whose damage cannot hide a change
//! of the key. Unlike a read, the choice does not fail without a read quorum of witnesses.

use std::cmp::Reverse;

use holdfast_types::{Entry, EntryKind, Lsn, Quorum, SetIndex};

use crate::{
    drives::SourceDrives,
    merge::{PrefixRange, RegisterCopies},
};

/// How certain it is that the cluster would have returned a value, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Certainty {
    Confirmed,
    /// A later write or delete cannot be ruled out, for this reason.
    MaybeStale(&'static str),
    /// There is evidence of a delete.
    MaybeDeleted(&'static str),
    /// The value was probably deleted. A read quorum of witnesses has nothing in the register and
    /// may have purged a tombstone, and these witnesses outnumber the value's holders. The
    /// `versions` module also uses this variant for an unsettled entry that it takes from an
    /// outdated or damaged drive.
    Outvoted,
    /// The object was created during a backup, after too many of the drives had been copied.
    AfterBackup,
}

/// The reason that the report gives if the drive copies of one backup disagree on whether a key was
/// deleted.
pub(crate) const DELETED_BETWEEN: &str = "it was deleted between the copies of the backup";

/// An entry and the set whose drives have its shards.
pub(crate) struct ChosenEntry {
    pub set: SetIndex,
    pub entry: Entry,
    pub certainty: Certainty,
}

/// What the drives of a set show about one entry.
#[derive(Clone, Copy, Default)]
struct EntryEvidence {
    is_settled: bool,
    witnesses: u8,
    /// The witnesses that hold it.
    holders: u8,
    /// The witnesses that have nothing in the register, and that may have purged a tombstone with
    /// the entry's ballot or a higher one.
    purgers: u8,
}

impl EntryEvidence {
    /// Returns how certain the entry is, or `None` if its write cannot have been acknowledged.
    fn certainty(self, quorum: Quorum) -> Option<Certainty> {
        const PURGED: &str = "other drives may have deleted it and purged the tombstone";
        let Self { is_settled, witnesses, holders, purgers } = self;
        Some(if !is_settled && witnesses - holders >= quorum.read() {
            return None;
        } else if purgers >= quorum.read() && purgers > holders {
            Certainty::Outvoted
        } else if purgers > 0 && purgers >= holders {
            Certainty::MaybeDeleted(PURGED)
        } else if purgers > 0 {
            Certainty::MaybeStale(PURGED)
        } else if holders == 0 || witnesses < quorum.read() {
            Certainty::MaybeStale("too few intact drives confirm that this is its last state")
        } else {
            Certainty::Confirmed
        })
    }
}

/// The entries that may have been the register's value in `set`, the newest first.
pub(crate) fn choose(
    drives: &SourceDrives,
    set: SetIndex,
    register: &RegisterCopies<'_>,
) -> Vec<ChosenEntry> {
    let mut entries: Vec<_> = register.entries().filter(|it| it.0 == set).map(|it| it.1).collect();
    entries.sort_by_key(|entry| Reverse(entry.ballot));
    entries.dedup_by_key(|entry| entry.operation);
    // A witness must know all versions of the key, because a hidden change of another version could
    // change this one's rank.
    let versions = PrefixRange::new(register.key.encode());
    let evaluate = |entry: &Entry| {
        let mut evidence = EntryEvidence::default();
        let mut is_on_early_copy = false;
        let mut is_after_early_copy = false;
        for drive in drives.of_set(set) {
            let copy = register.copies.iter().find(|it| std::ptr::eq(it.0, drive)).map(|it| &it.1);
            let held = copy.and_then(|copy| copy.record.state.of_operation(entry.operation));
            evidence.is_settled |= held.is_some_and(|held| held.settled);
            if drive.knows(&versions.start, &versions.end, copy.map_or(Lsn(0), |it| it.position)) {
                let is_empty = copy.is_none_or(|copy| copy.record.state.entries.is_empty());
                let has_purged = drive.reader.facts().purge_floor >= entry.ballot;
                evidence.witnesses += 1;
                evidence.holders += u8::from(held.is_some());
                evidence.purgers += u8::from(is_empty && has_purged);
                is_on_early_copy |= drive.is_early_copy && held.is_some();
                is_after_early_copy |= drive.is_early_copy && held.is_none();
            }
        }
        let quorum = drives.sets[&set];
        let is_during_backup =
            drives.backup_started_micros.is_some_and(|it| entry.ballot.time.micros() >= it);
        // Whether the entry would have too few shards even if all damaged and missing drives held
        // it.
        let is_short = quorum.n() - (evidence.witnesses - evidence.holders) < entry.body_shards();
        let is_new = register
            .entries()
            .all(|(_, it)| it.kind != EntryKind::Put || it.operation == entry.operation);
        let is_late_marker =
            entry.kind == EntryKind::DeleteMarker && is_during_backup && is_after_early_copy;
        let certainty = match evidence.certainty(quorum)? {
            Certainty::Outvoted if is_on_early_copy => Certainty::MaybeDeleted(DELETED_BETWEEN),
            Certainty::Confirmed if is_during_backup && is_short && is_new => {
                Certainty::AfterBackup
            }
            Certainty::Confirmed if is_late_marker => Certainty::MaybeStale(DELETED_BETWEEN),
            certainty => certainty,
        };
        Some(ChosenEntry { set, entry: entry.clone(), certainty })
    };
    entries.into_iter().filter_map(evaluate).collect()
}

#[cfg(test)]
mod tests {
    use super::{Certainty::*, *};

    fn of_four(is_settled: bool, witnesses: u8, holders: u8, purgers: u8) -> Option<Certainty> {
        EntryEvidence { is_settled, witnesses, holders, purgers }
            .certainty(Quorum::with_default_parity(4))
    }

    #[test]
    fn a_write_is_dropped_only_if_it_cannot_have_been_acknowledged() {
        assert_eq!(of_four(false, 4, 2, 0), None);
        assert_eq!(of_four(false, 2, 1, 0), Some(Confirmed));
        assert_eq!(of_four(true, 4, 2, 0), Some(Confirmed));
    }

    /// INV-SALVAGE-2.
    #[test]
    fn an_entry_that_may_be_purged_or_replaced_is_never_confirmed() {
        assert_eq!(of_four(true, 4, 1, 3), Some(Outvoted));
        assert!(matches!(of_four(true, 4, 2, 2), Some(MaybeDeleted(_))));
        assert!(matches!(of_four(true, 1, 0, 1), Some(MaybeDeleted(_))));
        assert!(matches!(of_four(true, 4, 3, 1), Some(MaybeStale(_))));
        assert!(matches!(of_four(true, 1, 1, 0), Some(MaybeStale(_))));
        assert!(matches!(of_four(true, 2, 0, 0), Some(MaybeStale(_))));
    }
}
