//! [`SetState`]: the membership and drive health that a set's actor owns. Only this module changes
//! the view that requests read. `health_view` defines the states *down*, *away* and *stuck*.

use std::{sync::Arc, time::Duration};

use holdfast_placement::SetLayout;
use holdfast_register::HolderMask;
use holdfast_types::quorum::DRIVES_MAX;
use tokio::time::Instant;

use crate::{
    background::{SET_ACTOR, detach_restarting},
    task,
};

use super::{
    SetDrives,
    health_view::{HealthEvent, HealthView},
    liveness,
    members::{DriveLocations, LocatedMembership, MembershipChanges, Slot},
    report::SetReport,
};

/// The set actor's own copy of the membership and drive health.
pub(crate) struct SetState {
    membership: Arc<LocatedMembership>,
    health: HealthView,
    /// By slot, the time since which the drive has been away.
    away_since: [Option<Instant>; DRIVES_MAX as usize],
    /// The liveness probes in progress. Each is identified by the first of the slots that it
    /// probes.
    probed: HolderMask,
    changes: MembershipChanges,
}

impl SetState {
    pub(crate) fn new(drives: &SetDrives, changes: MembershipChanges) -> Self {
        Self {
            membership: drives.members.now(),
            health: drives.health.view(),
            away_since: Default::default(),
            probed: HolderMask::default(),
            changes,
        }
    }

    pub(crate) fn has_drives_down(&self) -> bool {
        self.health.down_count() > 0
    }

    /// Applies a report and publishes the result.
    pub(crate) fn apply(&mut self, drives: &Arc<SetDrives>, report: SetReport) {
        match report {
            SetReport::Health { slot, event } => self.observe(drives, slot, event),
            SetReport::Stuck { slots, why } => self.mark_stuck(drives, &slots, why),
            SetReport::Silent { slot } => self.probe_liveness(drives, slot),
            SetReport::LivenessProbed { slot } => self.probed = self.probed.without(slot as u8),
            SetReport::Membership(set) => self.adopt(drives, &set),
            SetReport::Epoch(epoch) => {
                let membership = self.membership.at_least(epoch);
                self.publish_membership(drives, membership);
            }
            SetReport::DriveLocations(locations) => self.locate(drives, &locations),
            SetReport::Flush(_done) => return,
        }
        drives.reporter.count_applied();
    }

    fn observe(&mut self, drives: &SetDrives, slot: usize, event: HealthEvent) {
        let before = self.health;
        self.health = before.after(slot, event);
        if self.health == before {
            return;
        }
        let since = self.away_since[slot].unwrap_or_else(|| task::after(Duration::ZERO));
        self.away_since[slot] = self.health.is_away(slot).then_some(since);
        drives.health.publish(self.health, self.away_confirmed_at(drives.knobs.probe_every));
        let set = drives.index;
        match (before.is_down(slot), self.health.is_down(slot)) {
            // A process that shuts down closes its own drives.
            (false, true) if event != HealthEvent::Stuck && !drives.runner.is_stopped() => {
                tracing::warn!(%set, drive = %drives.address(slot), "drive is down");
            }
            (true, false) if event == HealthEvent::ProbedHealthy => {
                tracing::info!(%set, drive = %drives.address(slot), "drive is back");
            }
            _ => {}
        }
    }

    fn away_confirmed_at(&self, probe_every: Duration) -> Option<Instant> {
        let first = *self.away_since.iter().flatten().min()?;
        let last = *self.away_since.iter().flatten().max()?;
        (last - first >= probe_every).then(|| last + 2 * probe_every)
    }

    /// Records drives as stuck, but stops once as many drives are down as writes tolerate. If more
    /// drives seem stuck, this node was most likely paused itself. Without the limit it would
    /// refuse writes that the drives are about to accept.
    fn mark_stuck(&mut self, drives: &SetDrives, slots: &[usize], why: &str) {
        for &slot in slots {
            if self.health.down_count() >= drives.quorum.away() {
                break;
            }
            if !self.health.is_down(slot) {
                let drive = drives.address(slot);
                tracing::warn!(set = %drives.index, %drive, why, "drive is stuck");
            }
            self.observe(drives, slot, HealthEvent::Stuck);
        }
    }

    /// Starts a liveness probe of the node that has `slot`, unless one is in progress.
    fn probe_liveness(&mut self, drives: &Arc<SetDrives>, slot: usize) {
        let mut slots = self.membership.of_node(self.membership.slots[slot].node);
        slots.retain(|slot| !self.health.is_down(*slot));
        let Some(first) = slots.first().map(|first| *first as u8) else { return };
        if !self.probed.has(first) {
            self.probed = self.probed.with(first);
            let probed = drives.clone();
            let probe = move || liveness::probe(probed.clone(), slots.clone());
            detach_restarting(&drives.runner, SET_ACTOR, probe);
        }
    }

    fn adopt(&mut self, drives: &SetDrives, set: &SetLayout) {
        let Some(membership) = self.membership.succeeded_by(set, drives.nodes.len()) else {
            return;
        };
        for slot in
            set.drives.iter().filter(|slot| self.membership.set.slot_of(slot.drive).is_none())
        {
            tracing::info!(
                set = %set.index, epoch = set.epoch.0, drive = %slot.drive, path = slot.path,
                "a drive replaced another in its set"
            );
        }
        self.publish_membership(drives, membership);
        self.changes.note();
    }

    fn locate(&mut self, drives: &SetDrives, locations: &DriveLocations) {
        let (membership, moved) = self.membership.relocated(locations);
        for Slot { drive, node, path, .. } in &moved {
            let node = drives.nodes[node.get()].name();
            tracing::info!(set = %drives.index, %drive, node, %path, "a drive has moved");
        }
        if !moved.is_empty() {
            self.publish_membership(drives, membership);
        }
    }

    fn publish_membership(&mut self, drives: &SetDrives, membership: LocatedMembership) {
        self.membership = Arc::new(membership);
        drives.members.publish(self.membership.clone());
    }
}
