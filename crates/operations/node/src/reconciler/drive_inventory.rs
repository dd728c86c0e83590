//! The contents of all drive directories in the cluster, and the choice of the slot that a new
//! drive in an empty directory gets. Here, a drive is *missing* if no surveyed directory contains
//! it. The functions are pure.
//!
//! A *survey* finds out what a drive's directory contains, without opening the drive.

use holdfast_placement::{Layout, SetLayout};
use holdfast_types::{DriveId, NodeIndex};

use crate::{
    cluster::bootstrap::NodeSurvey,
    drives::{
        directory_contents::{DirectoryContents, SurveyedDirectory},
        incarnations::Incarnations,
    },
};

/// A directory on a node.
type DirectoryPath<'a> = (NodeIndex, &'a str);

/// A drive's slot: its set, and its index in that set.
type SetSlot<'a> = (&'a SetLayout, usize);

/// The contents of the directories of all nodes that respond.
pub(crate) struct DriveInventory {
    /// The directories by node; `None` for a node that does not respond.
    directories: Vec<Option<Vec<SurveyedDirectory>>>,
    /// Whether the nodes that do not respond have been waited for long enough. They may be gone for
    /// good.
    pub is_timed_out: bool,
}

impl DriveInventory {
    /// Collects the surveys of the nodes of `layout`.
    #[must_use]
    pub fn new(layout: &Layout, surveys: Vec<NodeSurvey>, is_timed_out: bool) -> Self {
        // Nodes of retired pools are not waited for.
        let mut directories = vec![Some(Vec::new()); layout.nodes.len()];
        for slot in layout.active_sets().flat_map(|set| &set.drives) {
            directories[slot.node.get()] = None;
        }
        for NodeSurvey { url, drives, .. } in surveys {
            if let Some(node) = layout.node(&url) {
                directories[node.get()] = drives.ok();
            }
        }
        Self { directories, is_timed_out }
    }

    /// The first directory other than `except` that contains `drive`.
    #[must_use]
    pub fn directory_of(
        &self,
        drive: DriveId,
        except: DirectoryPath<'_>,
    ) -> Option<DirectoryPath<'_>> {
        let holds = |found: &DirectoryContents| match found {
            DirectoryContents::Formatted { drive: formatted, .. } => *formatted == drive,
            _ => false,
        };
        self.directories_where(holds).find(|place| *place != except)
    }

    /// The nodes that did not respond.
    pub fn silent(&self) -> impl Iterator<Item = NodeIndex> {
        let nodes = self.directories.iter().enumerate();
        nodes
            .filter(|(_, directories)| directories.is_none())
            .map(|(node, _)| NodeIndex(node as u16))
    }

    /// The slot for a new drive in the empty directory `free`.
    ///
    /// The search starts with the slot that the layout has at `free`, and ends if that slot's drive
    /// is missing. If the drive is in another directory, the search continues with the slot that
    /// the layout has for that directory, and so on. If the layout does not know `free`, because
    /// the node's directories were renamed, the result is the slot of a drive that is missing on
    /// that node.
    ///
    /// No two empty directories get the same slot, however drives and directories were moved.
    #[must_use]
    pub(crate) fn missing_for<'a>(
        &self,
        free: DirectoryPath<'_>,
        layout: &'a Layout,
        incarnations: &Incarnations,
    ) -> Option<SetSlot<'a>> {
        match layout.slot_at(free.0, free.1) {
            Some(_) => self.missing_at(free, layout),
            None => self.missing_beside(free, layout, incarnations),
        }
    }

    fn missing_at<'a>(&self, free: DirectoryPath<'_>, layout: &'a Layout) -> Option<SetSlot<'a>> {
        let mut place = free;
        // The loop is bounded, because copies of drives could form a cycle.
        for _ in layout.sets().flat_map(|set| &set.drives) {
            let (set, at) = layout.slot_at(place.0, place.1)?;
            match self.directory_of(set.drives[at].drive, free) {
                Some(other) => place = other,
                None => return Some((set, at)),
            }
        }
        None
    }

    /// The slot for a directory that the layout does not know. The eligible slots are those of the
    /// missing drives that were last on the directory's node, except the slots that `missing_at`
    /// gives to a known directory. These slots go to the node's empty directories that the layout
    /// does not know, in the order of the directories' paths.
    fn missing_beside<'a>(
        &self,
        free: DirectoryPath<'_>,
        layout: &'a Layout,
        incarnations: &Incarnations,
    ) -> Option<SetSlot<'a>> {
        let (known, mut strange): (Vec<DirectoryPath<'_>>, Vec<_>) = self
            .directories_where(|found| {
                matches!(found, DirectoryContents::Blank | DirectoryContents::Remains)
            })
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
            was_here && self.directory_of(drive, free).is_none() && !led_to.contains(&drive)
        };
        let sets = layout.active_sets();
        let slots = sets.flat_map(|set| (0..set.drives.len()).map(move |at| (set, at)));
        slots.filter(is_missing).nth(rank)
    }

    fn directories_where(
        &self,
        is_so: impl Fn(&DirectoryContents) -> bool,
    ) -> impl Iterator<Item = DirectoryPath<'_>> {
        let nodes = self.directories.iter().enumerate();
        let all = nodes.flat_map(|(node, directories)| {
            directories.iter().flatten().map(move |directory| (NodeIndex(node as u16), directory))
        });
        let some = all.filter(move |(_, directory)| is_so(&directory.found));
        some.map(|(node, directory)| (node, directory.path.as_str()))
    }
}
