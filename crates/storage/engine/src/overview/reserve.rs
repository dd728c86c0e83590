//! The rule for space (INV-SPACE-2): work that frees space may use all of it, and clients stop
//! first.
//!
//! Re-encoding and moves store a copy before they delete its original. While such work is pending
//! in a set, clients leave it a *reserve*:
//!
//! | work | reserve |
//! |---|---|
//! | re-encoding | twice the size of the objects that wait, up to [`WORK_RESERVE_PERCENT`] |
//! | a move into the set | [`WORK_RESERVE_PERCENT`] |
//! | a widening | the same or, if that is more, the largest key, in both the old and the new pool |
//!
//! The result is a part of the cluster's view. `adminctl status` shows it, and `space_worker`
//! enforces it.

use std::cmp::Reverse;

use holdfast_placement::{Layout, WORK_RESERVE_PERCENT};
use holdfast_types::view::{ClusterView, DriveSpace, DriveView, PoolView, SetSpaceView, SetView};

use crate::moves::space::{MoveNeeds, gains_keys};

/// Sets the reserve of each set, and what its clients may write. `needs` describes the move.
pub(super) fn apply(view: &mut ClusterView, layout: &Layout, needs: Option<MoveNeeds>) {
    let largest_key_bytes = needs.map_or(0, |it| it.largest_key_bytes);
    let widening = layout.widening().and_then(|it| of_widening(view, it.into(), largest_key_bytes));
    let space_of = |set: &SetView| {
        let pool = set.pool as usize;
        let Some(drive) = limiting_drive(view, set) else { return set.space };
        if let Some((writable, reserved)) = widening.filter(|_| layout.disk_partner(pool).is_some())
        {
            let sets = view.sets.iter().filter(|other| other.pool == set.pool).count() as u64;
            let writable_bytes = Some(writable / sets);
            return SetSpaceView { writable_bytes, reserved_bytes: reserved / sets, ..set.space };
        }
        let is_target = needs.is_some() && gains_keys(layout, pool);
        let is_source = needs.is_some_and(|it| it.drains(layout, pool));
        of_set(set, drive, is_target, is_source)
    };
    let spaces: Vec<SetSpaceView> = view.sets.iter().map(space_of).collect();
    view.sets.iter_mut().zip(spaces).for_each(|(set, space)| set.space = space);
}

/// The space of a set that has its disks to itself.
fn of_set(set: &SetView, drive: DriveSpace, is_target: bool, is_source: bool) -> SetSpaceView {
    let data_shards = u64::from(set.quorum().data());
    let free = drive.free_bytes.saturating_mul(data_shards);
    let most = percentage(drive.shard_space_bytes().saturating_mul(data_shards));
    // Clients need a while to get from half full to the reserve, so nothing is measured earlier.
    let is_half_full = drive.free_bytes < drive.used_bytes;
    let waiting = if is_half_full { set.space.reencode_bytes } else { 0 };
    let reserved_bytes = if is_target { most } else { most.min(waiting.saturating_mul(2)) };
    let lacks_drives = is_half_full && set.drives_serving < set.drives;
    let mut writable = free.saturating_sub(reserved_bytes);
    if lacks_drives {
        // New objects get extra parity, so each byte adds two bytes to the reserve.
        writable = (writable / 3).max(free.saturating_sub(most));
    }
    let is_limited = is_target || is_source || lacks_drives || waiting > 0;
    SetSpaceView { writable_bytes: is_limited.then_some(writable), reserved_bytes, ..set.space }
}

/// The bytes that clients may write to the two pools of a widening together, and the free bytes
/// that they may not use. All data has to fit in either pool, so that the widening can both finish
/// and be cancelled. It then also fits on the disks at every step in between.
fn of_widening(
    view: &ClusterView,
    pools: [usize; 2],
    largest_key_bytes: u64,
) -> Option<(u64, u64)> {
    let is_known = |it: &&PoolView| pools.contains(&(it.index as usize)) && it.capacity_bytes > 0;
    let pools = || view.pools.iter().filter(is_known);
    let stored: u64 = pools().map(PoolView::stored_bytes).sum();
    // A pool's free space is what would be left if it had the objects of both.
    let writable = |pool: &PoolView| {
        let reserve = percentage(stored + pool.usable_free_bytes).max(largest_key_bytes);
        pool.usable_free_bytes.saturating_sub(reserve)
    };
    let writable = pools().map(writable).min()?;
    Some((writable, pools().map(|pool| pool.usable_free_bytes).max()? - writable))
}

/// The drive whose free space limits writes. A write needs `A_v` drives, so this is the fullest of
/// the `A_v` emptiest ones. `None` if too few serve for any write.
fn limiting_drive(view: &ClusterView, set: &SetView) -> Option<DriveSpace> {
    let serving = view.drives.iter().filter(|it| it.set == set.set && it.state.serves());
    let serving = serving.filter(|drive| drive.capacity_bytes > 0);
    let mut drives: Vec<DriveSpace> = serving.map(DriveView::space).collect();
    drives.sort_by_key(|drive| Reverse(drive.free_bytes));
    let quorum = set.quorum();
    // Writes leave out a full drive like a missing one, as long as enough others have space.
    let with_space = drives.iter().filter(|drive| drive.free_bytes > 0).count();
    if with_space >= quorum.write().into() {
        drives.truncate(with_space);
    }
    drives.truncate(quorum.acknowledged(quorum.data()).into());
    drives.last().copied().filter(|_| drives.len() >= quorum.write().into())
}

const fn percentage(bytes: u64) -> u64 {
    bytes / 100 * WORK_RESERVE_PERCENT
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A set of 6 + 2 drives with 6,000 usable bytes, of which 600 are free.
    fn writable(reencode_bytes: u64, drives_serving: u32, is_target: bool) -> Option<u64> {
        let space = SetSpaceView { reencode_bytes, ..SetSpaceView::default() };
        let set =
            SetView { drives: 8, parity: Some(2), drives_serving, space, ..SetView::default() };
        let drive = DriveSpace { used_bytes: 900, free_bytes: 100, ..DriveSpace::default() };
        of_set(&set, drive, is_target, false).writable_bytes
    }

    #[test]
    fn reserve_grows_with_the_work_up_to_five_percent() {
        assert_eq!(writable(0, 8, false), None);
        assert_eq!(writable(10, 8, false), Some(580));
        assert_eq!(writable(5_000, 8, false), Some(300));
        assert_eq!(writable(0, 8, true), Some(300));
        assert_eq!(writable(0, 7, false), Some(300));
    }

    /// The pools have 2,000 and 3,000 usable bytes, and store 1,500 together.
    #[test]
    fn widening_limits_clients_to_the_smaller_pool() {
        let pool = |index, stored: u64, usable_free_bytes: u64| PoolView {
            index,
            capacity_bytes: 1,
            usable_bytes: stored + usable_free_bytes,
            usable_free_bytes,
            ..PoolView::default()
        };
        let pools = vec![pool(0, 1_000, 500), pool(1, 500, 1_500)];
        let view = ClusterView { pools, ..ClusterView::default() };
        assert_eq!(of_widening(&view, [0, 1], 0), Some((400, 1_100)));
        assert_eq!(of_widening(&view, [0, 1], 450), Some((50, 1_450)));
    }
}
