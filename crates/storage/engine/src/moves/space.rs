//! [`MoveNeeds`]: what the rule for space (`overview::reserve`) has to know about a move.

use holdfast_placement::{Layout, MapId};

/// The state of a move that is in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MoveNeeds {
    pub(crate) is_paused: bool,
    /// The size of all versions of the largest key that a mover has found.
    pub(crate) largest_key_bytes: u64,
    /// The newest map that every bucket is known to have reached.
    pub(crate) since: u32,
}

impl MoveNeeds {
    /// Whether keys are moving out of `pool` now: at least one map from `since` on gives the pool a
    /// larger share than the newest map does.
    pub(crate) fn drains(self, layout: &Layout, pool: usize) -> bool {
        let goal = layout.goal().0;
        let had_more = |map| share(layout, map, pool) > share(layout, goal, pool);
        !self.is_paused && (self.since..goal).any(had_more)
    }
}

/// Whether the last command gives `pool` more keys.
pub(crate) fn gains_keys(layout: &Layout, pool: usize) -> bool {
    let goal = layout.goal().0;
    share(layout, goal, pool) > share(layout, goal - 1, pool)
}

fn share(layout: &Layout, map: u32, pool: usize) -> f64 {
    layout.map(MapId(map)).map_or(0.0, |map| map.share(pool))
}
