//! Chooses the runs to merge by size tier, and staggers the merges of a set's drives. A *window* is
//! a range of adjoining runs.

use std::ops::Range;

use holdfast_types::DriveId;
use xxhash_rust::xxh3::xxh3_64;

/// A run joins a window if it is at most this many times as large as the window's newer runs
/// together.
const TIER_RATIO: u64 = 2;

/// More runs than this make every lookup slow, so the smallest window is merged regardless of
/// tiers.
pub const RUNS_MAX: usize = 24;

/// Chooses a window of at least `fan_in` runs, and at least two. `sizes` are in bytes, newest
/// first. `may_begin` is called with a window's total size, and can refuse the window. Returns
/// `None` unless some window is both worth merging and allowed by `may_begin`.
///
/// The runs must adjoin, because the merged run takes their position in the order of age.
#[must_use]
pub(crate) fn plan_merge(
    sizes: &[u64],
    fan_in: usize,
    may_begin: impl Fn(u64) -> bool,
) -> Option<Range<usize>> {
    let fan_in = fan_in.max(2);
    let bytes = |window: &Range<usize>| sizes[window.clone()].iter().sum::<u64>();
    let tiered = (0..sizes.len()).map(|start| tier_window(sizes, start));
    let is_worth = |window: &Range<usize>| window.len() >= fan_in && may_begin(bytes(window));
    if let Some(window) = tiered.into_iter().find(is_worth) {
        return Some(window);
    }
    if sizes.len() <= RUNS_MAX.max(fan_in) {
        return None;
    }
    let cheapest = (0..=sizes.len() - fan_in).map(|start| start..start + fan_in).min_by_key(bytes);
    cheapest.filter(|window| may_begin(bytes(window)))
}

/// The longest window from `start` towards older runs in which each run is within [`TIER_RATIO`].
fn tier_window(sizes: &[u64], start: usize) -> Range<usize> {
    let mut sum = sizes[start];
    let mut end = start + 1;
    while end < sizes.len() && sizes[end] <= sum.saturating_mul(TIER_RATIO) {
        sum = sum.saturating_add(sizes[end]);
        end += 1;
    }
    start..end
}

/// Whether a merge of `bytes` may start alongside the `running` merges. Its size must differ from
/// each of theirs by at least a factor of two. With this rule, a large merge, which takes hours,
/// delays no small ones, and few merges run at once.
#[must_use]
pub(crate) fn may_merge_concurrently(running: &[u64], bytes: u64) -> bool {
    running.iter().all(|other| bytes <= other / 2 || bytes / 2 >= *other)
}

/// The drive's own value for a checkpoint limit: between half of `bound` and all of it, derived
/// from the drive's ID. All drives of a set write the same records, so with equal limits they would
/// all merge at once. Different limits give their runs different sizes, and the larger a merge is,
/// the further apart in time the drives start it.
#[must_use]
pub(crate) fn staggered_limit(drive: DriveId, bound: u64) -> u64 {
    let draw = u128::from(xxh3_64(&drive.to_bytes()));
    let half = bound / 2;
    bound - ((u128::from(half) * draw) >> 64) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAN_IN: usize = 4;

    fn plan(sizes: &[u64]) -> Option<Range<usize>> {
        plan_merge(sizes, FAN_IN, |_| true)
    }

    /// Four runs of equal size are merged, and a much larger, older run is left alone.
    #[test]
    fn tiers() {
        assert_eq!(plan(&[]), None);
        assert_eq!(plan(&[10, 10, 10]), None);
        assert_eq!(plan(&[10, 10, 10, 10]), Some(0..4));
        assert_eq!(plan(&[10, 10, 10, 10, 1000]), Some(0..4));
        assert_eq!(plan(&[1, 100, 100, 100, 100, 9000]), Some(1..5));
        assert_eq!(plan(&[1, 10, 100, 1000, 10_000]), None);
        assert_eq!(plan_merge(&[10, 10, 100], 2, |_| true), Some(0..2));
    }

    /// A merge that may not start yet does not block a merge of another size.
    #[test]
    fn others_begin_beside_a_merge() {
        let sizes = [1, 1, 1, 1, 500, 500, 500, 500];
        assert_eq!(
            plan_merge(&sizes, 4, |bytes| may_merge_concurrently(&[2_000], bytes)),
            Some(0..4)
        );
        assert_eq!(plan_merge(&sizes, 4, |bytes| may_merge_concurrently(&[4], bytes)), Some(4..8));
        assert_eq!(plan_merge(&sizes, 4, |bytes| may_merge_concurrently(&[4, 2_000], bytes)), None);
    }

    /// The number of runs and the bytes written stay bounded over 2,000 flushes of equal size.
    #[test]
    fn runs_stay_few_and_writes_amplify_little() {
        let mut sizes: Vec<u64> = Vec::new();
        let mut written = 0_u64;
        for _ in 0..2_000 {
            sizes.insert(0, 100);
            while let Some(window) = plan(&sizes) {
                assert!(window.len() >= 2);
                let merged = sizes[window.clone()].iter().sum();
                written += merged;
                sizes.splice(window, [merged]);
            }
            assert!(sizes.len() <= RUNS_MAX);
        }
        assert_eq!(sizes.iter().sum::<u64>(), 200_000);
        assert!(written / 200_000 <= 12, "each byte was merged {} times", written / 200_000);
    }

    /// The drives of a set merge at different times, and no drive's limit exceeds `bound`. The test
    /// models 16 drives that get the same writes, each of which spends about a tenth of its time on
    /// large merges.
    #[test]
    fn drives_merge_at_different_times() {
        let bound = 32 << 20;
        let drives = (1..=16).map(|n| DriveId(n * 0x1234_5678_9abc_def1));
        let shares: Vec<u64> = drives.map(|drive| staggered_limit(drive, bound)).collect();
        assert!(shares.iter().all(|share| (bound / 2..=bound).contains(share)), "{shares:?}");
        let at_once = |now: u64| {
            let merges = shares.iter().filter(|share| now % (**share * 64) < *share * 6);
            merges.count()
        };
        let most = (2..2_000).map(|step| at_once(step * bound * 4)).max();
        assert!(most.is_some_and(|most| most <= 8), "{most:?} of 16");
        assert_eq!((staggered_limit(DriveId(1), 0), staggered_limit(DriveId(1), 1)), (0, 1));
    }
}
