//! The rule that decides whether a drive that is being rebuilt still lacks part of a register. It
//! uses only the indexes of the set's drives (INV-MEMBER-2).

use holdfast_types::{Ballot, OperationId};

/// One entry of a register, as a drive's index lists it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Indexed {
    /// The entry's operation.
    pub operation: OperationId,
    /// The ballot under which the drive holds the entry.
    pub ballot: Ballot,
    /// Whether that drive has marked the entry as settled.
    pub settled: bool,
}

/// Whether a drive may lack an entry of a register, or a shard of one.
///
/// - `shown` has the register's entries on all drives, including this one.
/// - `settled_here` is the highest ballot of a settled entry that this drive holds with its shards.
/// - `is_whole` returns whether this drive holds an operation with all its shards.
///
/// The drive needs every entry at or above `settled_here`, because any of them may have been
/// chosen: an acknowledged write can be below an open write until either is settled.
///
/// The drive needs such an entry even if other drives have settled a higher entry. A reader could
/// query another drive before the higher entry arrived there, and this drive after its rebuild. The
/// reader could then find neither the higher entry nor the entry that it replaced.
#[must_use]
pub fn is_lacking(
    shown: impl Iterator<Item = Indexed>,
    settled_here: Option<Ballot>,
    is_whole: impl Fn(OperationId) -> bool,
) -> bool {
    let mut ruling = shown.filter(|entry| Some(entry.ballot) >= settled_here);
    ruling.any(|entry| !is_whole(entry.operation))
}

#[cfg(test)]
mod tests {
    use holdfast_types::HybridTime;

    use super::*;

    /// A drive must hold every entry that may have been chosen. Each case lists the entries on all
    /// drives, the operations that this drive holds, and whether it lacks any. An operation's ID is
    /// the time of its ballot.
    #[test]
    fn what_may_have_been_chosen_is_lacked() {
        let entry = |(time, settled): &(u64, bool)| Indexed {
            operation: OperationId(u128::from(*time)),
            ballot: Ballot { time: HybridTime(*time), ..Ballot::ZERO },
            settled: *settled,
        };
        let cases: [(&[(u64, bool)], &[u128], bool); 8] = [
            (&[], &[], false),
            (&[(5, true)], &[5], false),
            (&[(5, true)], &[], true),
            (&[(5, true), (9, false)], &[5], true),
            // The drive lacks 7, an acknowledged write below the open write 9 that it accepted.
            (&[(5, true), (7, false), (9, false)], &[5, 9], true),
            (&[(7, false), (9, false)], &[9], true),
            (&[(5, true), (7, false), (9, false)], &[5, 7, 9], false),
            // The settled entry 5 has replaced the older entries.
            (&[(3, false), (4, true), (5, true)], &[5], false),
        ];
        for (shown, held, expected) in cases {
            let is_whole = |operation: OperationId| held.contains(&operation.0);
            let shown = || shown.iter().map(entry);
            let here = shown().filter(|entry| entry.settled && is_whole(entry.operation));
            let here = here.map(|entry| entry.ballot).max();
            assert_eq!(is_lacking(shown(), here, is_whole), expected, "{held:?}");
        }
        // The other drives know that 9 is settled, but this drive does not.
        let shown = [(7, false), (9, true)];
        assert!(is_lacking(shown.iter().map(entry), None, |operation| operation.0 == 9));
    }
}
