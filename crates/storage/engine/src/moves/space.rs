//! [`MoveNeeds`]: what the rule for space (`overview::reserve`) has to know about a move.

use std::sync::atomic::Ordering::Relaxed;

use holdfast_placement::{Layout, MapId};

use super::Moves;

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

impl Moves {
    /// The result of the last [`Self::read_needs`].
    pub(crate) fn needs(&self) -> Option<MoveNeeds> {
        *self.needs.lock()
    }

    /// Reads the state of the move; `None` if there is none. If the read fails, the last state
    /// still applies, so that clients do not take the reserve meanwhile.
    pub(crate) async fn read_needs(&self) -> Option<MoveNeeds> {
        if let Ok(progress) = self.unfinished(self.sets.layout().goal().0).await {
            *self.needs.lock() = progress.map(|progress| MoveNeeds {
                is_paused: progress.is_paused(self.sets.now_micros()),
                largest_key_bytes: progress.largest_key_bytes,
                since: self.reached.load(Relaxed),
            });
        }
        self.needs()
    }

    /// While a move is urgent, it ignores its rate limit.
    pub(crate) fn set_urgent(&self, is_urgent: bool) {
        self.is_urgent.store(is_urgent, Relaxed);
    }
}
