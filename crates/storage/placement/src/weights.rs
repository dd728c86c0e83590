//! The weights of a new cluster's pools.

use crate::layout::{DriveSlot, Layout, Pool, SetLayout};

/// The unit of a weight: 1 MiB. This keeps weights small enough to stay exact in programs that read
/// JSON numbers as floats.
pub(crate) const WEIGHT_UNIT_BYTES: u64 = 1 << 20;

/// A layout with each pool weighted by the object bytes that it can hold, so that all pools fill up
/// at the same time. `None` if `usable_bytes` does not know the size of a drive.
///
/// Keys are spread evenly over the sets of a pool, and shards evenly over the drives of a set.
/// So a pool is full when its smallest drive is.
///
/// Call this only before a cluster is formatted, because weights decide where each key is
/// stored (INV-PLACE-1).
#[must_use]
pub fn weighted_by_bytes(
    planned: &Layout,
    usable_bytes: impl Fn(&DriveSlot) -> Option<u64>,
) -> Option<Layout> {
    let mut layout = planned.clone();
    for pool in &mut layout.pools {
        let smallest = pool.smallest_drive_bytes(&usable_bytes)?;
        // A pool of weight 0 would get no keys at all.
        let units = (smallest / WEIGHT_UNIT_BYTES).max(1);
        pool.weight = units.saturating_mul(pool.data_shards());
    }
    Some(layout)
}

impl Pool {
    /// The object bytes that the pool can hold. `None` when one drive's size is unknown.
    #[must_use]
    pub fn usable_bytes(&self, of_drive: impl Fn(&DriveSlot) -> Option<u64>) -> Option<u64> {
        Some(self.smallest_drive_bytes(of_drive)?.saturating_mul(self.data_shards()))
    }

    fn smallest_drive_bytes(&self, of_drive: impl Fn(&DriveSlot) -> Option<u64>) -> Option<u64> {
        let sizes: Vec<u64> = self.slots().map(of_drive).collect::<Option<_>>()?;
        sizes.into_iter().min()
    }

    fn data_shards(&self) -> u64 {
        let of_set = |set: &SetLayout| u64::from(set.quorum().data());
        self.sets.iter().map(of_set).sum()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{BucketId, ClusterId, RegisterKey, seam::SeededRandom};

    use super::*;
    use crate::parse_volumes;

    const MIB: u64 = 1 << 20;

    fn planned(volumes: [&str; 2]) -> Layout {
        let pools = parse_volumes(&volumes.map(str::to_owned)).expect("valid");
        Layout::plan(ClusterId(7), &pools, "http://me:1", &SeededRandom::new(1)).expect("planned")
    }

    fn weights(layout: &Layout, size_of: impl Fn(&str) -> Option<u64>) -> Option<Vec<u64>> {
        let weighted = weighted_by_bytes(layout, |slot| size_of(&slot.path))?;
        Some(weighted.pools.iter().map(|pool| pool.weight).collect())
    }

    /// A pool's weight is its capacity after parity. The pools are one 2 + 2 set and two 12 + 4
    /// sets. The cases are equal drives, one small drive, drives below one unit and a drive of
    /// unknown size.
    #[test]
    fn weight_is_smallest_drive_times_data_shards() {
        let layout = planned(["/a{1...4}", "/b{1...32}"]);
        assert_eq!(weights(&layout, |_| Some(100 * MIB)), Some(vec![200, 2400]));
        let one_small = |path: &str| Some(if path == "/b7" { 10 * MIB } else { 100 * MIB });
        assert_eq!(weights(&layout, one_small), Some(vec![200, 240]));
        assert_eq!(weights(&layout, |_| Some(1)), Some(vec![2, 24]));
        assert_eq!(weights(&layout, |path| (path != "/b7").then_some(MIB)), None);
    }

    /// If one of two pools is six times as large, the small one gets a seventh of 14,000 keys,
    /// within 5 sigma.
    #[test]
    fn keys_are_shared_in_proportion_to_bytes() {
        let size = |slot: &DriveSlot| Some(if slot.path.starts_with("/a") { 1 } else { 6 } << 30);
        let layout = weighted_by_bytes(&planned(["/a{1...4}", "/b{1...4}"]), size).expect("known");
        let is_in_small_pool = |n: &u32| {
            let key = RegisterKey::object(BucketId(1), n.to_string());
            layout.set_of(&key).expect("an object key").index.get() == 0
        };
        let count = (0..14_000).filter(is_in_small_pool).count();
        assert!((1_800..=2_200).contains(&count), "{count}");
    }
}
