//! The contents of all drive directories in the cluster, and the choice of the slot that a new
//! drive in an empty directory gets. Here, a drive is *missing* if no surveyed directory contains
//! it. The functions are pure.

use holdfast_placement::{Layout, SetLayout};
use holdfast_types::{DriveId, NodeIndex};

use crate::{
    cluster::bootstrap::NodeSurvey,
    drives::{
        folder_contents::{FolderContents, SurveyedFolder},
        incarnations::Incarnations,
    },
};

/// A directory on a node.
type FolderPath<'a> = (NodeIndex, &'a str);

/// A drive's slot: its set, and its index in that set.
type SetSlot<'a> = (&'a SetLayout, usize);

/// The contents of the directories of all nodes that respond.
pub(crate) struct DriveInventory {
    /// The directories by node; `None` for a node that does not respond.
    folders: Vec<Option<Vec<SurveyedFolder>>>,
    /// Whether the nodes that do not respond have been waited for long enough. They may be gone for
    /// good.
    pub is_timed_out: bool,
}

impl DriveInventory {
    /// Collects the surveys of the nodes of `layout`.
    #[must_use]
    pub fn new(layout: &Layout, surveys: Vec<NodeSurvey>, is_timed_out: bool) -> Self {
        // Nodes of retired pools are not waited for.
        let mut folders = vec![Some(Vec::new()); layout.nodes.len()];
        for slot in layout.active_sets().flat_map(|set| &set.drives) {
            folders[slot.node.get()] = None;
        }
        for NodeSurvey { url, drives } in surveys {
            if let Some(node) = layout.node(&url) {
                folders[node.get()] = drives.ok();
            }
        }
        Self { folders, is_timed_out }
    }

    /// The first directory other than `except` that contains `drive`.
    #[must_use]
    pub fn folder_of(&self, drive: DriveId, except: FolderPath<'_>) -> Option<FolderPath<'_>> {
        let holds = |found: &FolderContents| matches!(found, FolderContents::Formatted { drive: d, .. } if *d == drive);
        self.folders_where(holds).find(|place| *place != except)
    }

    /// The nodes that did not respond.
    pub fn silent(&self) -> impl Iterator<Item = NodeIndex> {
        let nodes = self.folders.iter().enumerate();
        nodes.filter(|(_, folders)| folders.is_none()).map(|(node, _)| NodeIndex(node as u16))
    }

    /// The slot for a new drive in the empty directory `free`.
    ///
    /// The search starts with the slot that the layout has at `free`, and ends if that slot's drive
    /// is missing. If the drive is in another directory, the search continues with the slot that
    /// the layout has for that directory, and so on. If the layout does not know `free`, because
    /// the node's directories were renamed, it gets one of the drives that are missing on that
    /// node.
    ///
    /// No two empty directories get the same slot, however drives and directories were moved.
    #[must_use]
    pub(crate) fn missing_for<'a>(
        &self,
        free: FolderPath<'_>,
        layout: &'a Layout,
        incarnations: &Incarnations,
    ) -> Option<SetSlot<'a>> {
        match layout.slot_at(free.0, free.1) {
            Some(_) => self.missing_at(free, layout),
            None => self.missing_beside(free, layout, incarnations),
        }
    }

    fn missing_at<'a>(&self, free: FolderPath<'_>, layout: &'a Layout) -> Option<SetSlot<'a>> {
        let mut place = free;
        // The loop is bounded, because copies of drives could form a cycle.
        for _ in layout.sets().flat_map(|set| &set.drives) {
            let (set, at) = layout.slot_at(place.0, place.1)?;
            match self.folder_of(set.drives[at].drive, free) {
                Some(other) => place = other,
                None => return Some((set, at)),
            }
        }
        None
    }

    /// The slot for a directory that the layout does not know. The candidates are the missing
    /// drives that were last on its node, except those that a known directory leads to. The node's
    /// empty unknown directories get them in the order of their paths.
    fn missing_beside<'a>(
        &self,
        free: FolderPath<'_>,
        layout: &'a Layout,
        incarnations: &Incarnations,
    ) -> Option<SetSlot<'a>> {
        let (known, mut strange): (Vec<FolderPath<'_>>, Vec<_>) = self
            .folders_where(|found| matches!(found, FolderContents::Blank | FolderContents::Remains))
            .partition(|(node, path)| layout.slot_at(*node, path).is_some());
        let led_to: Vec<DriveId> = known
            .into_iter()
            .filter_map(|place| self.missing_at(place, layout))
            .map(|(set, at)| set.drives[at].drive)
            .collect();
        strange.retain(|(node, _)| *node == free.0);
        strange.sort_unstable();
        let rank = strange.iter().position(|place| *place == free)?;
        let is_missing = |(set, at): &SetSlot<'_>| {
            let drive = set.drives[*at].drive;
            let was_here =
                incarnations.place_of(layout, drive).is_some_and(|(last, _)| last == free.0);
            was_here && self.folder_of(drive, free).is_none() && !led_to.contains(&drive)
        };
        let sets = layout.active_sets();
        let slots = sets.flat_map(|set| (0..set.drives.len()).map(move |at| (set, at)));
        slots.filter(is_missing).nth(rank)
    }

    fn folders_where(
        &self,
        is_so: impl Fn(&FolderContents) -> bool,
    ) -> impl Iterator<Item = FolderPath<'_>> {
        let nodes = self.folders.iter().enumerate();
        let all = nodes.flat_map(|(node, folders)| {
            folders.iter().flatten().map(move |folder| (NodeIndex(node as u16), folder))
        });
        let some = all.filter(move |(_, folder)| is_so(&folder.found));
        some.map(|(node, folder)| (node, folder.path.as_str()))
    }
}
