//! This process's copy of a set's membership, as the set's actor last published it.
//!
//! A membership is decided in a register of the set and then sent to its drives
//! (`set::membership`). Requests use this copy, which may be outdated. Drives with a newer epoch
//! then refuse them, and `SetDrives::refresh` fetches the newer membership.
//!
//! A drive's node and path can change without a new epoch. The node that hosts the drive reports
//! them, and requests go there. A request to the former node finds no such drive, so it does no
//! harm.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_placement::SetLayout;
use holdfast_types::{DriveId, NodeIndex, SetEpoch};
use parking_lot::RwLock;
use tokio::sync::{Mutex, watch};

/// The most times that a request is retried because its set's drives changed. A few retries are
/// enough, because replacing a drive takes seconds.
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

/// The drive in one slot of a set, and its location.
#[derive(Clone, Debug)]
pub(crate) struct Slot {
    pub(crate) drive: DriveId,
    pub(crate) node: NodeIndex,
    pub(crate) path: Arc<str>,
    /// Whether the drive is being rebuilt, so that its replies do not count yet.
    pub(crate) rebuilding: bool,
}

/// A membership, with the current location of each drive.
#[derive(Clone)]
pub(crate) struct LocatedMembership {
    /// The epoch that requests carry. It is that of `set`, unless drives have named a newer epoch
    /// whose membership is not available.
    pub(crate) epoch: SetEpoch,
    /// The membership as it was decided.
    pub(crate) set: SetLayout,
    /// The drives of `set`, at the locations that their nodes last reported.
    pub(crate) slots: Vec<Slot>,
}

/// The node and path of each drive, as reported by the node that hosts it.
pub type DriveLocations = BTreeMap<DriveId, (NodeIndex, Arc<str>)>;

impl LocatedMembership {
    /// Drives that are in `before` keep their location. The others get the one that `set` names.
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

    /// The membership `set`, with the drive locations that are already known. `None` unless `set`
    /// is a newer membership of the same set, has as many drives, and names only known nodes.
    pub(super) fn succeeded_by(&self, set: &SetLayout, nodes: usize) -> Option<Self> {
        let fits = set.index == self.set.index
            && set.drives.len() == self.set.drives.len()
            && set.drives.iter().all(|slot| slot.node.get() < nodes);
        let is_newer = set.epoch > self.set.epoch;
        (fits && is_newer).then(|| Self::of(set.clone(), &self.slots).at_least(self.epoch))
    }

    /// A copy whose epoch is at least `epoch`.
    pub(super) fn at_least(&self, epoch: SetEpoch) -> Self {
        Self { epoch: self.epoch.max(epoch), ..self.clone() }
    }

    /// A copy with its drives at `locations`, and the drives whose location has changed.
    pub(super) fn relocated(&self, locations: &DriveLocations) -> (Self, Vec<Slot>) {
        let mut membership = self.clone();
        let mut moved = Vec::new();
        for slot in &mut membership.slots {
            let Some((node, path)) = locations.get(&slot.drive) else { continue };
            if (slot.node, &slot.path) != (*node, path) {
                (slot.node, slot.path) = (*node, path.clone());
                moved.push(slot.clone());
            }
        }
        (membership, moved)
    }

    /// The slots of a node's drives.
    pub(crate) fn of_node(&self, node: NodeIndex) -> Vec<usize> {
        (0..self.slots.len()).filter(|slot| self.slots[*slot].node == node).collect()
    }
}

/// The newest membership of a set.
pub(crate) struct Members {
    membership: RwLock<Arc<LocatedMembership>>,
    /// Held during a refresh, because many requests find at once that their epoch is outdated.
    pub(super) asking: Mutex<()>,
}

impl Members {
    pub(crate) fn new(set: SetLayout) -> Self {
        assert!(!set.drives.is_empty(), "a set has drives");
        let membership = RwLock::new(Arc::new(LocatedMembership::of(set, &[])));
        Self { membership, asking: Mutex::default() }
    }

    /// The current membership.
    pub(crate) fn now(&self) -> Arc<LocatedMembership> {
        Arc::clone(&self.membership.read())
    }

    /// Reads the membership without cloning it. `read` runs under the lock, so it must not use
    /// `self`.
    pub(super) fn with<T>(&self, read: impl FnOnce(&LocatedMembership) -> T) -> T {
        read(&self.membership.read())
    }

    /// The epoch that requests carry.
    pub(crate) fn epoch(&self) -> SetEpoch {
        self.membership.read().epoch
    }

    /// How many times an operator has accepted a loss of writes in the set.
    pub(crate) fn losses(&self) -> u64 {
        self.with(|known| known.set.losses_at(known.epoch))
    }

    pub(super) fn publish(&self, membership: Arc<LocatedMembership>) {
        *self.membership.write() = membership;
    }
}
