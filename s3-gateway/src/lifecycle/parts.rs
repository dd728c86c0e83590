//! Divides the scan of a large bucket into *parts*, which are jobs that all nodes take.
//!
//! Every scan starts as one job. Once that job has done enough work to show that the bucket is
//! large, it starts a part for each erasure set, and ends. Keys are spread over the sets by a hash,
//! so the parts are equally large, whichever keys are due.
//!
//! If there are more nodes than sets, a set can be cut into *slices* by another hash of the key.
//! Each slice lists the whole set, so that is done only if deleting is most of the work.

use std::collections::BTreeMap;

use holdfast_engine_api::{ObjectStore, StoreError, api::BucketSets};
use holdfast_jobs::{JobRun, PART_OF};
use holdfast_types::view::JobView;

/// A job starts parts after listing or deleting this many versions. Either takes about a second,
/// which is more than starting the parts costs.
const LARGE_LISTED: u64 = 100_000;
const LARGE_DELETED: u64 = 5_000;

/// Deleting a version costs at least as much as listing this many.
const LISTED_PER_DELETION: u64 = 50;

/// Moving a version to a tier costs at least as much as deleting this many.
const DELETIONS_PER_TRANSITION: u64 = 50;

/// The counter of a job that has started parts.
const PARTS_STARTED: &str = "parts";

/// The arguments of a part, besides the fields of [`ScanPart`]: the position at which it starts,
/// and the earliest time at which a version before that position can be due.
const AFTER: &str = "after";
const EARLIEST_DUE: &str = "earliest_due_micros";

/// The keys that one part scans.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct ScanPart {
    /// The ID of the job that started the parts.
    pub(super) whole: String,
    /// From 1 to `count`.
    pub(super) number: usize,
    pub(super) count: usize,
    pub(super) set: u16,
    /// The number of parts for each set.
    slices: usize,
    /// The [`BucketSets::epoch`] when the parts were started.
    pub(super) epoch: u64,
}

impl ScanPart {
    /// `None` if the job is for the whole bucket.
    pub(super) fn of(job: &JobView) -> Option<Self> {
        Some(Self {
            whole: job.arguments.get(PART_OF)?.clone(),
            number: job.argument("part").parse().ok()?,
            count: job.argument("parts").parse().ok()?,
            set: job.argument("set").parse().ok()?,
            slices: job.argument("slices").parse().ok().filter(|slices| *slices > 0)?,
            epoch: job.argument("epoch").parse().ok()?,
        })
    }

    /// Whether a key of the part's set is in its slice.
    pub(super) fn has(&self, key: &[u8]) -> bool {
        // All releases must agree on this hash. Its rotation lets the last bytes reach all bits.
        let step = |hash: u64, byte: &u8| {
            (hash.rotate_left(29) ^ u64::from(*byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        };
        let hash = || (key.iter().fold(0, step) >> 32) as usize;
        self.slices == 1 || hash() % self.slices == self.number % self.slices
    }
}

/// The number of deletions that would have cost as much as a job's deletions and transitions.
pub(super) const fn as_deletions(deleted: u64, moved: u64) -> u64 {
    deleted + moved * DELETIONS_PER_TRANSITION
}

pub(super) const fn is_large(listed: u64, deleted: u64) -> bool {
    listed >= LARGE_LISTED || deleted >= LARGE_DELETED
}

/// The number of nodes that should have a part even if there are fewer sets.
pub(super) const fn useful_nodes(nodes: usize, listed: u64, deleted: u64) -> usize {
    if deleted * LISTED_PER_DELETION >= listed { nodes } else { 1 }
}

/// The earliest time at which a version before the job's position can be due. A job that was
/// interrupted no longer knows it, so its bucket is scanned again on the next day.
pub(super) fn earliest_due_so_far(job: &JobView) -> u64 {
    match job.progress.key == job.argument(AFTER) {
        true => job.argument(EARLIEST_DUE).parse().unwrap_or(u64::MAX),
        false => 0,
    }
}

/// Hands the keys after the job's position to parts, at least one for each of `nodes`. Returns
/// `false` if the job must continue alone.
pub(super) async fn share(
    store: &dyn ObjectStore,
    run: &mut JobRun,
    nodes: usize,
    earliest_due_micros: u64,
) -> Result<bool, StoreError> {
    let BucketSets { sets, epoch } = store.bucket_sets(&run.job.bucket).await?;
    let slices = nodes.div_ceil(sets.len().max(1));
    let count = sets.len() * slices;
    let arguments_of = |index: usize| {
        let arguments = [
            ("part", (index + 1).to_string()),
            ("parts", count.to_string()),
            ("set", sets[index / slices].to_string()),
            ("slices", slices.to_string()),
            ("epoch", epoch.to_string()),
            (AFTER, run.job.progress.key.clone()),
            (EARLIEST_DUE, earliest_due_micros.to_string()),
        ];
        BTreeMap::from(arguments.map(|(name, value)| (name.to_owned(), value)))
    };
    let arguments: Vec<_> = (0..count).map(arguments_of).collect();
    let is_shared = count > 1 && run.start_parts(&arguments).await;
    run.add(PARTS_STARTED, if is_shared { count as u64 } else { 0 });
    Ok(is_shared)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keys that differed only in their last bytes once left two of four slices empty.
    #[test]
    fn consecutive_keys_are_divided_evenly_among_the_slices() {
        let keys: Vec<_> = (6000..8000).map(|n| format!("{n:08}")).collect();
        for slices in 2..=8 {
            let count_of = |number| {
                let whole = String::new();
                let part = ScanPart { whole, number, count: slices, set: 0, slices, epoch: 0 };
                keys.iter().filter(|key| part.has(key.as_bytes())).count()
            };
            let counts: Vec<_> = (1..=slices).map(count_of).collect();
            assert_eq!(counts.iter().sum::<usize>(), keys.len());
            assert!(counts.iter().all(|count| count * slices > keys.len() * 3 / 4), "{counts:?}");
        }
    }
}
