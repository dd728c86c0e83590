//! Removals in sorted runs: which of them a merge can drop, and when dropping them is worth a
//! merge.
//!
//! A *removal* is the record of a deleted key. Its only purpose is to hide the key's values in
//! older runs. Scans have to read past the removal and past those values, so a run with many
//! removals is merged before its size tier requires it.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use super::{
    ReadMode, Run, RunError,
    filter::{Probe, filtered_part},
};

/// Bytes that a merge may rewrite for one removal: about one object's records.
const BYTES_PER_REMOVAL: u64 = 512;

/// If scans keep reading past a removal, [`BYTES_PER_REMOVAL`] rises by up to this factor.
const SCANNED_FACTOR_MAX: u64 = 16;

/// The fewest removals that are worth a merge. Fewer cost the scans less than a merge and its
/// manifest would.
pub(crate) const REMOVALS_MIN: u64 = 256;

/// A lookup is wasted if it finds that the removal is still needed. A merge may waste one lookup
/// for every this many removals that it drops.
const DROPS_PER_LOOKUP: u64 = 8;

/// The number of lookups that a merge may waste before it has dropped any removal.
const FIRST_LOOKUPS: u64 = 32;

/// What the planner knows about the removals of one run.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct RemovalLoad {
    pub bytes: u64,
    pub removals: u64,
    /// See [`super::reader::ScannedRemovals`].
    pub hiding: u64,
    pub needless: u64,
}

/// Chooses a *window* (a range of adjoining runs) whose removals pay for its merge. Each removal
/// *pays* for rewriting [`BYTES_PER_REMOVAL`] bytes. Among such windows, the one that starts at the
/// newest run with removals is chosen. If several start there, the longest is chosen.
///
/// In a window's oldest run, only the removals that scans have found to hide nothing are counted,
/// because the merge would keep the others. A removal therefore pays at most once for each run that
/// is older than its own, which bounds write amplification.
pub(crate) fn plan_removal_merge(
    runs: &[RemovalLoad],
    may_begin: impl Fn(u64) -> bool,
) -> Option<Range<usize>> {
    let pays = |window: &Range<usize>| {
        let (oldest, newer) = runs[window.clone()].split_last().expect("a window has a run");
        let mut removals = oldest.needless.min(oldest.removals);
        let mut scanned = oldest.needless;
        for run in newer {
            removals += run.removals;
            scanned += run.hiding + run.needless;
        }
        let weight = (removals + scanned).min(removals * SCANNED_FACTOR_MAX);
        let bytes = oldest.bytes + newer.iter().map(|run| run.bytes).sum::<u64>();
        removals >= REMOVALS_MIN && weight >= bytes / BYTES_PER_REMOVAL && may_begin(bytes)
    };
    let starts = (0..runs.len()).filter(|start| runs[*start].removals > 0);
    starts.flat_map(|start| (start + 1..=runs.len()).rev().map(move |end| start..end)).find(pays)
}

/// Decides which removals a merge drops (INV-RUN-3).
pub(super) struct RemovalSieve {
    /// The budget for lookups, counted in dropped removals. See [`DROPS_PER_LOOKUP`].
    lookup_credit: u64,
}

impl RemovalSieve {
    pub(super) const fn new() -> Self {
        Self { lookup_credit: FIRST_LOOKUPS * DROPS_PER_LOOKUP }
    }

    /// Whether none of the `older` runs can hold `key`.
    ///
    /// A run's filter wrongly matches some absent keys. It also matches every version of a key if
    /// the run has any version of that key. A lookup decides those cases while `lookup_credit`
    /// lasts. Without credit, the removal is kept.
    ///
    /// # Errors
    /// When a lookup fails or finds a corrupt block.
    pub(super) fn can_drop(&mut self, key: &[u8], older: &[Arc<Run>]) -> Result<bool, RunError> {
        let probe = Probe::of(filtered_part(key));
        let spans = |run: &&Arc<Run>| run.meta().first[..] <= *key && *key <= run.meta().last[..];
        for run in older.iter().filter(spans) {
            if !run.is_intact() || run.has_corrupt_frame() {
                return Ok(false);
            }
            if !run.may_hold(probe) {
                continue;
            }
            let Some(credit) = self.lookup_credit.checked_sub(DROPS_PER_LOOKUP) else {
                return Ok(false);
            };
            if run.get(key, probe, ReadMode::Waits)?.is_some() {
                self.lookup_credit = credit;
                return Ok(false);
            }
        }
        self.lookup_credit += 1;
        Ok(true)
    }
}

impl Run {
    pub(crate) fn removal_load(&self) -> RemovalLoad {
        RemovalLoad {
            bytes: self.meta.bytes,
            removals: self.meta.removals,
            hiding: self.scanned.hiding.load(Relaxed),
            needless: self.scanned.needless.load(Relaxed),
        }
    }

    /// Counts one of its removals that a scan has read past.
    pub(super) fn note_scanned_removal(&self, hides_item: bool) {
        let counter = if hides_item { &self.scanned.hiding } else { &self.scanned.needless };
        counter.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::{super::plan::plan_merge, *};

    fn run(bytes: u64, removals: u64) -> RemovalLoad {
        RemovalLoad { bytes, removals, ..RemovalLoad::default() }
    }

    fn plan(runs: &[RemovalLoad]) -> Option<Range<usize>> {
        plan_removal_merge(runs, |_| true)
    }

    #[test]
    fn removals_pay_for_a_merge_and_scans_raise_their_value() {
        let removed = run(30_000, 1_000);
        assert_eq!(plan(&[removed, run(300_000, 0), run(1 << 30, 0)]), Some(0..2));
        assert_eq!(plan(&[run(100, 0), removed, run(300_000, 0)]), Some(1..3));
        assert_eq!(plan(&[run(300, 10), run(3_000, 0)]), None);
        assert_eq!(plan(&[removed, run(4 << 20, 0)]), None);
        let scanned = RemovalLoad { hiding: 1 << 40, ..removed };
        assert_eq!(plan(&[scanned, run(4 << 20, 0)]), Some(0..2));
        assert_eq!(plan(&[scanned, run(1 << 30, 0)]), None);
        let needless = RemovalLoad { needless: 1_000, ..removed };
        assert_eq!(plan(&[needless, run(1 << 30, 0)]), Some(0..1));
        assert_eq!(plan_removal_merge(&[needless], |_| false), None);
    }

    /// The worst case: only short removals, none of which can be dropped, because their values are
    /// in a huge run.
    #[test]
    fn removals_that_must_stay_amplify_writes_little() {
        let mut runs = vec![run(1 << 50, 0)];
        let mut written = 0;
        for _ in 0..2_000 {
            runs.insert(0, run(200_000, 5_000));
            loop {
                let sizes: Vec<u64> = runs.iter().map(|run| run.bytes).collect();
                let Some(window) = plan_merge(&sizes, 4, |_| true).or_else(|| plan(&runs)) else {
                    break;
                };
                let removals = runs[window.clone()].iter().map(|run| run.removals).sum();
                let merged = run(sizes[window.clone()].iter().sum(), removals);
                written += merged.bytes;
                runs.splice(window, [merged]);
            }
        }
        let times = written / (2_000 * 200_000);
        assert!(times <= 24, "each byte was merged {times} times");
    }
}
