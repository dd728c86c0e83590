//! Computes the key ranges that a hand-over leaves in the source, so that they take as few bytes of
//! the bucket's record as possible.
//!
//! A *hand-over* gives the keys of a *window*, the range that is being moved, to their new sets. A
//! key is *in sync* if its copy there is current. The parent module describes all steps of a move.

use bytes::Bytes;
use holdfast_register::bucket::{KeyRange, Ownership};

use super::ledger::PassOutcome;

/// The most bytes for a bucket's ranges. With its settings, the record then stays below 1 MiB.
const OWNERSHIP_BYTES_MAX: usize = 704 << 10;

/// The cause that is shown for a bucket whose record has no space for more ranges.
pub(super) const RECORD_FULL: &str = "too many keys cannot be copied, so the keys after them wait; \
    bring offline drives back, or give up the unreadable versions for good with `adminctl pool \
    accept-loss`";

/// Hands a frozen window over without the keys that are not in sync (INV-MOVE-3). If the bucket's
/// record has no space for all their ranges, the last ranges are replaced by one that reaches to
/// the end of the window.
pub(super) fn hand_over(frozen: &Ownership, outcome: &mut PassOutcome) -> Ownership {
    let mut ranges = ranges_behind(outcome);
    loop {
        let handed = frozen.handed_over(&ranges).expect("the window is frozen");
        let fits = handed.range_count() <= frozen.range_count()
            || handed.to_bytes().len() <= OWNERSHIP_BYTES_MAX;
        if fits || ranges.first().is_none_or(|first| first.end.is_none()) {
            return handed;
        }
        outcome.is_record_full = true;
        ranges.truncate(ranges.len().div_ceil(2));
        ranges.last_mut().expect("one range is kept").end = None;
    }
}

/// The ranges that stay in the source. Consecutive keys whose copy failed share one range, whose
/// bounds are shortened to save space. A key that was left behind without an error gets a range
/// with only that key.
fn ranges_behind(outcome: &PassOutcome) -> Vec<KeyRange> {
    let has_failed = |key: &Bytes| outcome.behind.get(key).is_some_and(Option::is_some);
    let mut keys: Vec<&Bytes> = outcome.synced.iter().chain(outcome.behind.keys()).collect();
    keys.sort();
    keys.dedup();
    let mut ranges: Vec<KeyRange> = Vec::new();
    for (at, key) in keys.iter().enumerate() {
        if !outcome.behind.contains_key(*key) {
            continue;
        }
        let mut range = KeyRange::single(key);
        if has_failed(key) {
            if let Some(previous) = keys[..at].last() {
                range.start = separator(previous, key);
            }
            if let Some(next) = keys.get(at + 1) {
                range.end = Some(separator(key, next));
            }
        }
        match ranges.last_mut().filter(|last| last.end.as_ref() == Some(&range.start)) {
            Some(last) => last.end = range.end,
            None => ranges.push(range),
        }
    }
    ranges
}

/// The shortest prefix of `higher` that sorts after `lower`.
fn separator(lower: &[u8], higher: &Bytes) -> Bytes {
    higher.slice(..=lower.iter().zip(higher).take_while(|(one, other)| one == other).count())
}

#[cfg(test)]
mod tests {
    use holdfast_engine_api::StoreError;
    use holdfast_types::OperationId;
    use xxhash_rust::xxh3::xxh3_128;

    use super::*;

    /// Hands over `count` random keys. Returns the record, and how many intact keys stayed behind.
    fn handed(count: u32, fails: fn(usize) -> bool) -> (Ownership, usize) {
        let key = |at: u32| format!("backups/daily/{:032x}.tar", xxh3_128(&at.to_be_bytes()));
        let synced = (0..count).map(|at| Bytes::from(key(at))).collect();
        let mut outcome = PassOutcome { synced, ..PassOutcome::default() };
        for (_, key) in outcome.synced.iter().enumerate().filter(|(at, _)| fails(*at)) {
            outcome.behind.insert(key.clone(), Some(StoreError::NoSuchVersion));
        }
        let open = Ownership::uniform(1).opened(KeyRange::default(), 2, OperationId(1)).unwrap();
        let handed = hand_over(&open.frozen().unwrap(), &mut outcome);
        assert!(outcome.behind.keys().all(|key| handed.map_of(key) == 1));
        let stayed = outcome.synced.iter().filter(|key| handed.map_of(key) == 1).count();
        assert_eq!(outcome.is_record_full, stayed > outcome.behind.len());
        (handed, stayed - outcome.behind.len())
    }

    #[test]
    fn fifty_thousand_scattered_keys_hold_up_no_other() {
        assert_eq!(handed(100_000, |at| at % 2 == 0).1, 0);
    }

    #[test]
    fn neighbours_share_a_range() {
        assert_eq!(handed(1_000, |at| (5..995).contains(&at)).0.range_count(), 3);
    }

    #[test]
    #[ignore = "long"]
    fn a_full_record_takes_the_start_of_the_window() {
        let (record, stayed) = handed(300_000, |at| at % 2 == 0);
        assert!(record.to_bytes().len() <= OWNERSHIP_BYTES_MAX);
        assert!((1..140_000).contains(&stayed), "{stayed}");
    }
}
