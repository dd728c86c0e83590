//! Operators' pending commands for this node's drives, which the reconciler carries out.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use holdfast_types::DriveId;

/// The reason that a drive's status shows after `adminctl drive offline`.
pub(crate) const TAKEN_OFFLINE: &str =
    "an operator took it out; put it back with `adminctl drive online`";

/// The state that an operator has requested for a drive. It lasts until another command replaces
/// it, the drive is reopened or replaced, or the node restarts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DesiredState {
    /// Take the drive out of service, and keep it closed.
    Offline,
    /// Put the drive back in service.
    Online,
    /// Set the drive's files aside and create a new drive there, as soon as its set can do without
    /// it.
    Replace,
}

/// The desired states of a node's drives.
#[derive(Default)]
pub struct DesiredStates(Mutex<BTreeMap<DriveId, DesiredState>>);

impl DesiredStates {
    /// Locks the map. Poisoning is ignored, because no panic can leave the map half changed.
    fn all(&self) -> MutexGuard<'_, BTreeMap<DriveId, DesiredState>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The desired state of a drive.
    #[must_use]
    pub fn of(&self, drive: DriveId) -> Option<DesiredState> {
        self.all().get(&drive).copied()
    }

    /// Sets the desired state of a drive. `None` removes it.
    pub fn set(&self, drive: DriveId, desired: Option<DesiredState>) {
        match desired {
            Some(desired) => drop(self.all().insert(drive, desired)),
            None => drop(self.all().remove(&drive)),
        }
    }
}
