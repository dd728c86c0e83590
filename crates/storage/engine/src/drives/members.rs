//! Who is in a set, as this process knows it: the newest membership that the set's actor published.
//!
//! A membership is decided by a register of the set and issued to its drives (`membership`); this is the
//! copy under which requests go out. It may be old: drives that have adopted a newer epoch refuse, and
//! `SetDrives::refresh` asks them for theirs.
//!
//! Where a drive *is* has no epoch: the node that hosts it tells, and requests go there. A request that went to the former
//! place finds no such drive, so it does no harm.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_placement::SetLayout;
use holdfast_types::{DriveId, NodeIndex, SetEpoch};
use parking_lot::RwLock;
use tokio::sync::{Mutex, watch};

/// Times a request starts again because its set's drives changed. Each means that a drive was replaced
/// meanwhile, which takes seconds.
pub(crate) const SET_CHANGES_MAX: u32 = 4;

/// Counts the changes of the layout and of all sets' memberships, so that copies can be updated.
#[derive(Clone)]
pub(crate) struct MembershipChanges(Arc<watch::Sender<u64>>);

impl Default for MembershipChanges {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(0)))
    }
}

impl MembershipChanges {
    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.0.subscribe()
    }

    pub(crate) fn note(&self) {
        self.0.send_modify(|count| *count += 1);
    }
}

/// One drive's place in a set.
#[derive(Clone, Debug)]
pub(crate) struct Slot {
    pub(crate) drive: DriveId,
    pub(crate) node: NodeIndex,
    pub(crate) path: Arc<str>,
    /// Its answers do not count yet.
    pub(crate) rebuilding: bool,
}

/// One membership.
#[derive(Clone)]
pub(crate) struct Roll {
    /// Under which epoch requests go out: that of the document, or a newer one that drives named while
    /// its document is not to be had.
    pub(crate) epoch: SetEpoch,
    /// The document.
    pub(crate) set: SetLayout,
    /// Its slots.
    pub(crate) slots: Vec<Slot>,
}

/// Where drives are, by the word of the nodes that have them.
pub type Places = BTreeMap<DriveId, (NodeIndex, Arc<str>)>;

impl Roll {
    /// Drives that were there `before` are where they were; others where the document has their slot.
    fn of(set: SetLayout, before: &[Slot]) -> Self {
        let slot = |slot: &holdfast_placement::DriveSlot| {
            let known = before.iter().find(|known| known.drive == slot.drive);
            let (node, path) = match known {
                Some(known) => (known.node, known.path.clone()),
                None => (slot.node, slot.path.as_str().into()),
            };
            Slot { drive: slot.drive, node, path, rebuilding: slot.rebuilding }
        };
        let slots = set.drives.iter().map(slot).collect();
        Self { epoch: set.epoch, set, slots }
    }

    /// The roll of `set`, if that is newer, has the same width and names only known nodes.
    pub(super) fn succeeded_by(&self, set: &SetLayout, nodes: usize) -> Option<Self> {
        let fits = set.index == self.set.index
            && set.drives.len() == self.set.drives.len()
            && set.drives.iter().all(|slot| slot.node.get() < nodes);
        let is_newer = set.epoch > self.set.epoch;
        (fits && is_newer).then(|| Self::of(set.clone(), &self.slots).at_least(self.epoch))
    }

    /// The same roll under `epoch`, if that is newer than its own.
    pub(super) fn at_least(&self, epoch: SetEpoch) -> Self {
        Self { epoch: self.epoch.max(epoch), ..self.clone() }
    }

    /// The roll with its drives at `places`, and the drives that were believed to be elsewhere.
    pub(super) fn relocated(&self, places: &Places) -> (Self, Vec<Slot>) {
        let mut roll = self.clone();
        let mut moved = Vec::new();
        for slot in &mut roll.slots {
            let Some((node, path)) = places.get(&slot.drive) else { continue };
            if (slot.node, &slot.path) != (*node, path) {
                (slot.node, slot.path) = (*node, path.clone());
                moved.push(slot.clone());
            }
        }
        (roll, moved)
    }

    /// The slots of a node's drives.
    pub(crate) fn of_node(&self, node: NodeIndex) -> Vec<usize> {
        (0..self.slots.len()).filter(|slot| self.slots[*slot].node == node).collect()
    }
}

/// The newest membership of a set.
pub(crate) struct Members {
    roll: RwLock<Arc<Roll>>,
    /// Held while drives are asked: many requests learn at once that they are outdated.
    pub(super) asking: Mutex<()>,
}

impl Members {
    pub(crate) fn new(set: SetLayout) -> Self {
        assert!(!set.drives.is_empty(), "a set has drives");
        let roll = RwLock::new(Arc::new(Roll::of(set, &[])));
        Self { roll, asking: Mutex::default() }
    }

    /// The membership now.
    pub(crate) fn now(&self) -> Arc<Roll> {
        Arc::clone(&self.roll.read())
    }

    /// Reads the membership without keeping it. `read` must not use these members itself.
    pub(super) fn with<T>(&self, read: impl FnOnce(&Roll) -> T) -> T {
        read(&self.roll.read())
    }

    /// Its epoch.
    pub(crate) fn epoch(&self) -> SetEpoch {
        self.roll.read().epoch
    }

    pub(super) fn publish(&self, roll: Arc<Roll>) {
        *self.roll.write() = roll;
    }
}
