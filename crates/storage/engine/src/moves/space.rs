//! The free space of the sets during a move. Writes to a full set wait for the space that the move
//! frees, and the move ignores its rate limit while a source set is nearly full.

use std::sync::atomic::Ordering::Relaxed;

use holdfast_drive_api::{DriveFacts, DriveReply, DriveRequest};
use holdfast_placement::{Layout, MapId};

use crate::set::{Set, sets::DriveResults};

use super::Moves;

/// The rate limit is ignored while a source's free space is below its capacity divided by this.
const URGENT_FREE_DIVISOR: u64 = 20;

/// Measures the sets that keys move out of, and sets how many bytes each can accept until the next
/// call.
pub(crate) async fn measure(moves: &Moves) {
    let layout = moves.sets.layout();
    let progress = moves.unfinished(layout.goal().0).await;
    let answers = match progress {
        Ok(Some(progress)) if !progress.is_paused(moves.sets.now_micros()) => {
            moves.sets.ask_every_drive(&DriveRequest::Facts).await
        }
        _ => DriveResults::new(),
    };
    let since = moves.reached.load(Relaxed);
    let mut is_urgent = false;
    for set in moves.sets.all() {
        let limiting = limiting_drive(set, &answers).filter(|_| loses_keys(layout, set, since));
        let data_shards = u64::from(set.quorum().data());
        set.drives.set_write_budget(limiting.map(|facts| facts.free_bytes * data_shards));
        is_urgent |= limiting
            .is_some_and(|facts| facts.free_bytes < facts.capacity_bytes / URGENT_FREE_DIVISOR);
    }
    moves.is_urgent.store(is_urgent, Relaxed);
}

/// Whether keys move out of the set's pool: at least one map from `since` on gives the pool a
/// larger share than the newest map does.
fn loses_keys(layout: &Layout, set: &Set, since: u32) -> bool {
    let Some(pool) = layout.pool_of(set.index()) else { return false };
    let share = |map| layout.map(MapId(map)).map_or(0.0, |map| map.share(pool));
    let goal = layout.goal().0;
    (since..goal).any(|map| share(map) > share(goal))
}

/// The drive whose free space limits writes. A write needs `A_v` drives, so this is the fullest of
/// the `A_v` emptiest ones. `None` if too few have replied.
fn limiting_drive<'a>(set: &Set, answers: &'a DriveResults) -> Option<&'a DriveFacts> {
    let members = set.drives.members.now();
    let replies = members.slots.iter().filter_map(|slot| match answers.get(&slot.drive) {
        Some(Ok(DriveReply::Facts(facts))) if facts.state.serves() => Some(facts),
        _ => None,
    });
    let mut drives: Vec<&DriveFacts> = replies.collect();
    drives.sort_by_key(|facts| std::cmp::Reverse(facts.free_bytes));
    let needed = set.quorum().acknowledged(set.quorum().data());
    drives.get(usize::from(needed) - 1).copied()
}
