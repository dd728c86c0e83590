//! What a drive that is being rebuilt lacks, by what the indexes of its set's drives say (INV-MEMBER-2).

use holdfast_types::{Ballot, OperationId};

/// What a drive's index says of one entry of a register.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Indexed {
    /// The operation that it is of.
    pub operation: OperationId,
    /// Under which ballot the drive holds it.
    pub ballot: Ballot,
    /// Whether the drive that shows it was told that it is settled.
    pub settled: bool,
}

/// Whether a drive may lack something of a register: `shown` are the entries of all drives, itself included,
/// `settled_here` is the highest ballot of which the drive itself holds a settled entry whole, and `is_whole` tells which
/// operations it holds with all that belongs to them.
///
/// Whatever stands at or above its own settled entry may have been chosen, each by other drives: an acknowledged write
/// lies below one that is open until somebody settles either. So the drive has to hold every one of them. What others
/// hold settled does not count before this drive was told, too: a reader who asked one drive before a write came, and
/// this one after, would find neither that write nor the one below it.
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

    /// Goal: nothing that may have been chosen is passed over. Method: the table of what others may show, operations named by
    /// their ballots, and what the drive holds.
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
            // An acknowledged write below an open one that the drive took itself.
            (&[(5, true), (7, false), (9, false)], &[5, 9], true),
            (&[(7, false), (9, false)], &[9], true),
            (&[(5, true), (7, false), (9, false)], &[5, 7, 9], false),
            // Replaced.
            (&[(3, false), (4, true), (5, true)], &[5], false),
        ];
        for (shown, held, expected) in cases {
            let is_whole = |operation: OperationId| held.contains(&operation.0);
            let shown = || shown.iter().map(entry);
            let here = shown().filter(|entry| entry.settled && is_whole(entry.operation));
            let here = here.map(|entry| entry.ballot).max();
            assert_eq!(is_lacking(shown(), here, is_whole), expected, "{held:?}");
        }
        // Others were told that 9 is settled, and this drive was not.
        let shown = [(7, false), (9, true)];
        assert!(is_lacking(shown.iter().map(entry), None, |operation| operation.0 == 9));
    }
}
