//! The key ranges that a drive's damage hides.

use holdfast_drive_api::CorruptRange;

use crate::lsm::corruption::CorruptRanges;

/// Beyond this many ranges, the closest two are joined. The keys between those two then count as
/// hidden too.
const LOST_RANGES_MAX: usize = 1_024;

/// Adds a corrupt range, unless `lost` covers it already, or the `recorded` ranges make all of its
/// items void.
pub(super) fn add_lost(
    lost: &mut Vec<CorruptRange>,
    recorded: &CorruptRanges,
    range: CorruptRange,
) {
    let is_known = lost.iter().any(|known| range.is_within(known) && range.upto <= known.upto);
    if !is_known && !recorded.voids_all(&range.start, range.end_key().as_deref(), range.upto) {
        push_bounded(lost, range);
    }
}

/// Adds a range to a list of limited length.
pub(super) fn push_bounded(ranges: &mut Vec<CorruptRange>, range: CorruptRange) {
    match ranges.last_mut() {
        Some(last) if last.end == range.start && last.upto == range.upto => widen(last, range),
        _ => ranges.push(range),
    }
    if ranges.len() <= LOST_RANGES_MAX {
        return;
    }
    ranges.sort_by(|one, other| one.start.cmp(&other.start));
    let closeness = |second: &usize| {
        let first = &ranges[second - 1];
        let start = &ranges[*second].start;
        let shared = first.end.iter().zip(start).take_while(|(one, other)| one == other);
        (first.ends_after(start), shared.count())
    };
    let second = (1..ranges.len()).max_by_key(closeness).expect("there are several ranges");
    let removed = ranges.remove(second);
    widen(&mut ranges[second - 1], removed);
}

fn widen(range: &mut CorruptRange, other: CorruptRange) {
    range.upto = range.upto.max(other.upto);
    if other.end.is_empty() || !range.ends_after(&other.end) {
        range.end = other.end;
    }
    if other.start < range.start {
        range.start = other.start;
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::Lsn;

    use super::*;

    /// Joined ranges still cover every added range, but not the keyspace between the two damaged
    /// keyspaces (INV-SALVAGE-2, INV-SALVAGE-3).
    #[test]
    fn many_ranges_become_fewer_that_cover_them_all() {
        let range = |number: u16| {
            let key =
                |number: u16| [&[1 + number as u8 / 2 % 2 * 8][..], &number.to_be_bytes()].concat();
            let upto = Lsn(u64::from(number % 7));
            let first = number * 2;
            CorruptRange {
                start: key(first).into(),
                end: key(first + 1).into(),
                ..CorruptRange::of_all_pending(upto)
            }
        };
        let mut lost = Vec::new();
        (0..1_500).for_each(|number| add_lost(&mut lost, &CorruptRanges::default(), range(number)));
        assert_eq!(lost.len(), LOST_RANGES_MAX);
        for added in (0..1_500).map(range) {
            assert!(lost.iter().any(|it| added.is_within(it) && added.upto <= it.upto));
        }
        assert!(!lost.iter().any(|it| it.holds(&[5])));
    }
}
