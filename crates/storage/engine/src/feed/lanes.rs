//! [`BatchLanes`]: one queue, or *lane*, for each key. A task processes a lane in batches, and ends
//! when the lane is empty.

use std::{collections::HashMap, hash::Hash, mem};

use parking_lot::Mutex;

/// A key has a queue, which may be empty, exactly while its task runs.
pub(super) struct BatchLanes<K, T>(Mutex<HashMap<K, LaneQueue<T>>>);

struct LaneQueue<T> {
    items: Vec<T>,
    bytes: usize,
}

impl<K: Hash + Eq + Clone, T> BatchLanes<K, T> {
    pub(super) fn new() -> Self {
        Self(Mutex::default())
    }

    /// Adds an item. True if the caller must start the key's task.
    pub(super) fn push(&self, key: &K, item: T) -> bool {
        self.push_within(key, item, 0, usize::MAX)
    }

    /// As [`Self::push`], but drops an item that would bring the queue above `bytes_max`. The item
    /// that starts a lane is never dropped.
    pub(super) fn push_within(&self, key: &K, item: T, bytes: usize, bytes_max: usize) -> bool {
        let mut lanes = self.0.lock();
        let Some(queue) = lanes.get_mut(key) else {
            lanes.insert(key.clone(), LaneQueue { items: vec![item], bytes });
            return true;
        };
        if queue.bytes + bytes <= bytes_max {
            queue.bytes += bytes;
            queue.items.push(item);
        }
        false
    }

    /// Takes all waiting items. `None` means that the lane is removed and its task must end.
    pub(super) fn take(&self, key: &K) -> Option<Vec<T>> {
        let mut lanes = self.0.lock();
        let queue = lanes.get_mut(key)?;
        if queue.items.is_empty() {
            lanes.remove(key);
            return None;
        }
        queue.bytes = 0;
        Some(mem::take(&mut queue.items))
    }

    /// Takes the items that were added since [`Self::take`]. The lane stays even if there are none.
    pub(super) fn take_more(&self, key: &K) -> Vec<T> {
        let mut lanes = self.0.lock();
        let Some(queue) = lanes.get_mut(key) else { return Vec::new() };
        queue.bytes = 0;
        mem::take(&mut queue.items)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lane_has_one_task_and_a_bounded_queue() {
        let lanes = BatchLanes::new();
        let started: Vec<bool> = (0..4).map(|item| lanes.push_within(&'a', item, 10, 25)).collect();
        assert_eq!(started, [true, false, false, false]);
        assert_eq!(lanes.take(&'a'), Some(vec![0, 1]));
        assert!(!lanes.push_within(&'a', 4, 10, 25), "its task is still running");
        assert!(lanes.push(&'b', 5));
        assert_eq!(lanes.take(&'a'), Some(vec![4]));
        assert_eq!(lanes.take(&'a'), None);
        assert!(lanes.push(&'a', 6));
    }
}
