//! Sums over drives. adminctl, MinIO's admin API and the metrics all use these sums, and therefore
//! report the same numbers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ClusterView, DriveView, SetView};
use crate::drive_path::volume_of;

/// The space of one drive in a form that can be added up. A file system with several drives is
/// divided between them, and an offline drive has an estimate instead of zeros.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DriveSpace {
    /// Its part of the file system's size; 0 when unknown.
    pub capacity_bytes: u64,
    /// Bytes of live shards.
    pub used_bytes: u64,
    /// Bytes available for new shards.
    pub free_bytes: u64,
    /// Whether the file system has free bytes but no inodes to create files with.
    pub lacks_inodes: bool,
}

impl DriveSpace {
    /// The total space for shards, used or free. It excludes the reserve and other files.
    #[must_use]
    pub const fn shard_space_bytes(&self) -> u64 {
        self.used_bytes.saturating_add(self.free_bytes)
    }

    /// How full the drive is; 0 when unknown.
    #[must_use]
    pub fn percent(&self) -> u64 {
        percent(self.used_bytes, self.shard_space_bytes(), self.capacity_bytes)
    }
}

impl DriveView {
    /// The drive's share of the space, or its own numbers if the node reports no share.
    #[must_use]
    pub fn space(&self) -> DriveSpace {
        self.share.unwrap_or(DriveSpace {
            capacity_bytes: self.capacity_bytes,
            used_bytes: self.used_bytes,
            free_bytes: self.free_bytes,
            lacks_inodes: false,
        })
    }
}

/// Finds the pairs of drives that share a disk because their pool is being widened. The result maps
/// the index of each such drive in `drives` to the index of its partner.
#[must_use]
pub fn disk_partners(drives: &[DriveView]) -> BTreeMap<usize, usize> {
    let mut partners = BTreeMap::new();
    if drives.iter().all(|drive| volume_of(&drive.path) == drive.path) {
        return partners;
    }
    let mut unpaired = BTreeMap::<(&str, &str), usize>::new();
    for (at, drive) in drives.iter().enumerate() {
        let volume = (drive.node.as_str(), volume_of(&drive.path));
        match unpaired.remove(&volume).filter(|other| drives[*other].path != drive.path) {
            Some(other) => partners.extend([(at, other), (other, at)]),
            None => unpaired.extend([(volume, at)]),
        }
    }
    partners
}

/// The space of some erasure sets. The raw sizes include parity, and the usable ones do not.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Capacity {
    /// Raw size of the file systems.
    pub capacity_bytes: u64,
    /// Raw bytes of live shards.
    pub used_bytes: u64,
    /// Raw free bytes, including those that the larger drives of a set can never use.
    pub free_bytes: u64,
    /// The sum of `usable_used_bytes`, `usable_free_bytes` and `usable_reserved_bytes`.
    pub usable_bytes: u64,
    /// Approximate size of the stored objects and parts.
    pub usable_used_bytes: u64,
    /// Bytes of objects that still fit before the first drive is full.
    pub usable_free_bytes: u64,
    /// Free bytes that clients cannot use until re-encoding or a move has finished.
    pub usable_reserved_bytes: u64,
}

impl Capacity {
    /// How much of the usable space is used; 0 when unknown.
    #[must_use]
    pub fn percent(&self) -> u64 {
        percent(self.usable_used_bytes, self.usable_bytes, self.capacity_bytes)
    }
}

/// A file system that leaves no space for shards is full, even if it stores none.
fn percent(used: u64, room: u64, capacity: u64) -> u64 {
    let without_room = if capacity > 0 { 100 } else { 0 };
    (u128::from(used) * 100).checked_div(room.into()).unwrap_or(without_room) as u64
}

impl ClusterView {
    /// The space of the whole cluster. Its free space is what clients can write now.
    #[must_use]
    pub fn capacity(&self) -> Capacity {
        let sum = self.capacity_of(|_| true);
        let weights: f64 = self.sets.iter().map(|set| self.weight_of(set)).sum();
        let weighted = self.sets.iter().filter(|set| self.weight_of(set) > 0.0);
        let limits = weighted.filter_map(|set| {
            Some((set.space.writable_bytes? as f64 * (weights / self.weight_of(set))) as u64)
        });
        let usable_free_bytes = limits.fold(sum.usable_free_bytes, u64::min);
        let usable_reserved_bytes = sum.usable_free_bytes - usable_free_bytes;
        Capacity { usable_free_bytes, usable_reserved_bytes, ..sum }
    }

    /// The space of the sets that a filter chooses. Their reserves count as free.
    ///
    /// Every object has a shard on each drive of its set, so the drive with the least space limits
    /// the set. Keys are hashed to sets by weight, so the set that fills first limits the others.
    /// If two pools share their disks, a pool's free space is computed as if that pool had the
    /// space and the objects of both.
    #[must_use]
    pub fn capacity_of(&self, is_chosen: impl Fn(&SetView) -> bool) -> Capacity {
        let partners = disk_partners(&self.drives);
        let mut by_set = BTreeMap::<u32, Vec<(DriveSpace, Option<&DriveView>)>>::new();
        for (at, drive) in self.drives.iter().enumerate() {
            if drive.space().capacity_bytes > 0 {
                let partner = partners.get(&at).map(|other| &self.drives[*other]);
                by_set.entry(drive.set).or_default().push((drive.space(), partner));
            }
        }
        // Use the set's fullest drive, because a drive that is being healed or rebuilt will store
        // as much once it has caught up.
        let stored_in = |set: &SetView| {
            let used = by_set.get(&set.set).into_iter().flatten().map(|(it, _)| it.used_bytes);
            used.max().unwrap_or_default().saturating_mul(set.quorum().data().into())
        };
        let sets_of = |pool: u32| self.sets.iter().filter(move |set| set.pool == pool);
        let partner_pool = |pool: u32| {
            let drives = sets_of(pool).filter_map(|set| by_set.get(&set.set)).flatten();
            let partner = drives.filter_map(|(_, partner)| *partner).min_by_key(|it| it.set)?;
            Some(self.sets.iter().find(|set| set.set == partner.set)?.pool)
        };
        let incoming = |pool: u32| {
            let stored = sets_of(partner_pool(pool)?).map(stored_in).fold(0, u64::saturating_add);
            Some((pool, stored / sets_of(pool).count() as u64))
        };
        let incoming: BTreeMap<_, _> =
            self.pools.iter().filter_map(|pool| incoming(pool.index)).collect();
        let sets: Vec<&SetView> = self.sets.iter().filter(|set| is_chosen(set)).collect();
        // If none of these sets has a weight, as in a pool that is draining, their drives count.
        let is_weighted = sets.iter().any(|set| self.weight_of(set) > 0.0);
        let weight_of = |set: &SetView| {
            if is_weighted { self.weight_of(set) } else { set.drives.max(1).into() }
        };
        let weights: f64 = sets.iter().map(|set| weight_of(set)).sum();
        let mut sum = Capacity::default();
        let mut fitting = Vec::new();
        for set in sets {
            let Some(drives) = by_set.get(&set.set) else { continue };
            for (drive, _) in drives {
                sum.capacity_bytes = sum.capacity_bytes.saturating_add(drive.capacity_bytes);
                sum.used_bytes = sum.used_bytes.saturating_add(drive.used_bytes);
                sum.free_bytes = sum.free_bytes.saturating_add(drive.free_bytes);
            }
            let room = drives.iter().map(|(own, partner)| {
                let partner = partner.map_or(0, |it| it.space().shard_space_bytes());
                own.shard_space_bytes().saturating_add(partner)
            });
            let room = room.min().unwrap_or_default().saturating_mul(set.quorum().data().into());
            sum.usable_used_bytes = sum.usable_used_bytes.saturating_add(stored_in(set));
            let incoming = incoming.get(&set.pool).copied().unwrap_or_default();
            let free = room.saturating_sub(stored_in(set)).saturating_sub(incoming);
            // A pool that is being emptied takes no new objects.
            if weight_of(set) > 0.0 {
                fitting.push((free as f64 * (weights / weight_of(set))).round() as u64);
            }
        }
        sum.usable_free_bytes = fitting.into_iter().min().unwrap_or_default();
        sum.usable_bytes = sum.usable_used_bytes.saturating_add(sum.usable_free_bytes);
        sum
    }

    /// A set's relative share of the keys.
    fn weight_of(&self, set: &SetView) -> f64 {
        let pool = self.pools.iter().find(|pool| pool.index == set.pool);
        pool.map_or(0.0, |pool| pool.weight as f64 / f64::from(pool.sets.max(1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DriveIo, DriveState, view::PoolView};

    /// Builds a cluster whose pools each have one set with 2 data and 2 parity shards. Each item of
    /// `pools` gives a pool's weight, and the used and free bytes of each of its drives.
    fn cluster(pools: &[(u64, [(u64, u64); 4])]) -> ClusterView {
        let mut view = ClusterView::default();
        for (index, (weight, drives)) in (0..).zip(pools) {
            view.pools.push(PoolView { index, sets: 1, weight: *weight, ..PoolView::default() });
            view.sets.push(SetView { set: index, pool: index, drives: 4, ..SetView::default() });
            view.drives.extend(drives.map(|(used_bytes, free_bytes)| DriveView {
                node: String::new(),
                drive: String::new(),
                path: String::new(),
                state: DriveState::Healthy,
                set: index,
                capacity_bytes: used_bytes + free_bytes + 10,
                used_bytes,
                free_bytes,
                share: None,
                detail: String::new(),
                cause: None,
                moved_from: String::new(),
                io: DriveIo::default(),
            }));
        }
        view
    }

    #[test]
    fn smallest_drive_limits_its_set() {
        let sum = cluster(&[(1, [(25, 75), (25, 75), (25, 75), (25, 775)])]).capacity();
        assert_eq!((sum.capacity_bytes, sum.used_bytes, sum.free_bytes), (1140, 100, 1000));
        assert_eq!((sum.usable_bytes, sum.usable_free_bytes, sum.percent()), (200, 150, 25));
    }

    #[test]
    fn drive_in_rebuild_counts_as_rebuilt() {
        let sum = cluster(&[(1, [(60, 40), (60, 40), (60, 40), (0, 80)])]).capacity();
        assert_eq!((sum.usable_used_bytes, sum.usable_free_bytes), (120, 40));
    }

    #[test]
    fn set_that_fills_first_limits_the_cluster() {
        let pools = |weight| cluster(&[(1, [(0, 100); 4]), (weight, [(0, 300); 4])]);
        assert_eq!(pools(3).capacity().usable_free_bytes, 800);
        assert_eq!(pools(1).capacity().usable_free_bytes, 400);
        assert_eq!(pools(1).capacity_of(|set| set.pool == 1).usable_free_bytes, 600);
    }

    #[test]
    fn pool_without_weight_adds_no_free_space() {
        let view = cluster(&[(0, [(90, 10); 4]), (1, [(0, 300); 4])]);
        assert_eq!(view.capacity().usable_free_bytes, 600);
        assert_eq!(view.capacity_of(|set| set.pool == 0).usable_free_bytes, 20);
    }

    /// Each disk has 100 bytes for shards, of which the two pools use 60 and 20.
    #[test]
    fn pools_on_the_same_disks_count_them_once() {
        let mut view = cluster(&[(0, [(60, 15); 4]), (1, [(20, 5); 4])]);
        for (at, drive) in view.drives.iter_mut().enumerate() {
            drive.path = format!("/d{}{}", at % 4, if at < 4 { "" } else { "/pool@1" });
        }
        let sum = view.capacity();
        assert_eq!((sum.usable_bytes, sum.usable_free_bytes, sum.percent()), (200, 40, 80));
    }

    #[test]
    fn reserve_is_not_free_for_clients() {
        let mut view = cluster(&[(1, [(60, 40); 4]), (1, [(60, 40); 4])]);
        view.sets[1].space.writable_bytes = Some(70);
        let sum = view.capacity();
        assert_eq!((sum.usable_free_bytes, sum.usable_reserved_bytes), (140, 20));
        assert_eq!(sum.usable_bytes, 400);
    }

    #[test]
    fn no_room_is_full_and_no_drive_is_empty() {
        assert_eq!(cluster(&[(1, [(0, 0); 4])]).capacity().percent(), 100);
        assert_eq!(cluster(&[]).capacity().percent(), 0);
    }
}
