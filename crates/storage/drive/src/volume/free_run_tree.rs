//! [`FreeRunTree`]: a max segment tree that finds the first free run of a given length without
//! scanning the volumes.
//!
//! A *free run* is a range of consecutive free 4 KiB blocks. A *leaf* is the part of a volume's
//! allocation map that covers 65,536 blocks.
//!
//! The *room* of a volume's leaf is the length of its longest free run. The bottom row of the tree
//! has one *slot* with the room of each leaf, in the order of the volumes.
//!
//! ```text
//!                      9                 each node: the longest free run below it
//!             4                 9
//!         4       0         9       3
//!       4   1   0   0     0   9   3   3  slots: the room of each leaf
//!       `- 1 -´ `- 2 -´   `--- 5 ----´   the volume that the leaves belong to
//! ```

/// The longest run of free blocks of each leaf, in a tree.
#[derive(Debug, Default)]
pub(crate) struct FreeRunTree {
    /// The children of node `n` are `2n` and `2n + 1`. Slot `s` is node `width + s`.
    nodes: Vec<u32>,
    width: usize,
    /// For each volume, its first slot and its volume number. Both ascend.
    firsts: Vec<(usize, u32)>,
    /// The number of slots that are assigned to volumes.
    used: usize,
}

impl FreeRunTree {
    /// Builds the tree from volumes in ascending order, each with the rooms of its leaves. It has
    /// spare slots for at least 50 % more leaves.
    #[must_use]
    pub fn new<'a>(volumes: impl Iterator<Item = (u32, &'a [u32])> + Clone) -> Self {
        let used: usize = volumes.clone().map(|(_, rooms)| rooms.len()).sum();
        let width = (used + used / 2).next_power_of_two().max(64);
        let mut rooms = Self { nodes: vec![0; 2 * width], width, firsts: Vec::new(), used: 0 };
        for (volume, of_leaves) in volumes {
            let first = width + rooms.used;
            rooms.nodes[first..first + of_leaves.len()].copy_from_slice(of_leaves);
            rooms.firsts.push((rooms.used, volume));
            rooms.used += of_leaves.len();
        }
        for node in (1..width).rev() {
            rooms.nodes[node] = rooms.nodes[2 * node].max(rooms.nodes[2 * node + 1]);
        }
        rooms
    }

    /// Adds a volume with a higher number than all before. Returns `false` if there are too few
    /// slots, and the caller then has to rebuild the tree.
    pub fn add(&mut self, volume: u32, of_leaves: &[u32]) -> bool {
        assert!(
            self.firsts.last().is_none_or(|last| last.1 < volume),
            "INV-VOL-3: volume numbers increase"
        );
        if self.used + of_leaves.len() > self.width {
            return false;
        }
        self.firsts.push((self.used, volume));
        self.used += of_leaves.len();
        for (leaf, room) in of_leaves.iter().enumerate() {
            self.set(volume, leaf, *room);
        }
        true
    }

    /// Updates the room of a leaf. The caller passes 0 for the leaves of a volume that is closed to
    /// allocations.
    pub fn set(&mut self, volume: u32, leaf: usize, room: u32) {
        let at = self.firsts.partition_point(|first| first.1 < volume);
        let mut node = self.width + self.firsts[at].0 + leaf;
        self.nodes[node] = room;
        while node > 1 {
            node /= 2;
            let longest = self.nodes[2 * node].max(self.nodes[2 * node + 1]);
            if self.nodes[node] == longest {
                break;
            }
            self.nodes[node] = longest;
        }
    }

    /// The length of the longest free run in any volume.
    #[must_use]
    pub fn longest(&self) -> u32 {
        self.nodes.get(1).copied().unwrap_or(0)
    }

    /// The first volume and leaf with a free run of at least `blocks`.
    #[must_use]
    pub fn find(&self, blocks: u32) -> Option<(u32, usize)> {
        if self.longest() < blocks {
            return None;
        }
        let mut node = 1;
        while node < self.width {
            node = if self.nodes[2 * node] >= blocks { 2 * node } else { 2 * node + 1 };
        }
        let slot = node - self.width;
        let (first, volume) = self.firsts[self.firsts.partition_point(|first| first.0 <= slot) - 1];
        Some((volume, slot - first))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After random changes, the tree finds the same leaf as a linear search. Volumes are added
    /// until the slots run out and the tree is rebuilt.
    #[test]
    fn the_first_with_enough_is_found() {
        let mut volumes: Vec<(u32, Vec<u32>)> = Vec::new();
        let mut rooms = FreeRunTree::default();
        let mut draw = 7_u64;
        let (mut anew, mut found_none) = (0, 0);
        for round in 0..6000_u32 {
            draw = draw.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963);
            if round % 40 == 0 {
                let of_leaves = vec![(draw >> 50) as u32; 1 + (draw >> 40) as usize % 9];
                volumes.push((round, of_leaves.clone()));
                if rooms.nodes.is_empty() || !rooms.add(round, &of_leaves) {
                    rooms = FreeRunTree::new(volumes.iter().map(|(id, rooms)| (*id, &rooms[..])));
                    anew += 1;
                }
            }
            let (volume, of_leaves) =
                &mut volumes[(draw >> 32) as usize % (round as usize / 40 + 1)];
            let leaf = (draw >> 20) as usize % of_leaves.len();
            of_leaves[leaf] = (draw >> 45) as u32 % (1 + round % 8 * 100);
            rooms.set(*volume, leaf, of_leaves[leaf]);
            let wanted = 1 + (draw >> 10) as u32 % 900;
            let mut all = volumes.iter().flat_map(|(id, of_leaves)| {
                of_leaves.iter().enumerate().map(|(leaf, room)| (*id, leaf, *room))
            });
            let first = all.find(|(.., room)| *room >= wanted).map(|(id, leaf, _)| (id, leaf));
            assert_eq!(rooms.find(wanted), first, "{round}");
            found_none += u32::from(first.is_none());
        }
        assert!((3..20).contains(&anew) && found_none > 10, "{anew} {found_none}");
    }
}
