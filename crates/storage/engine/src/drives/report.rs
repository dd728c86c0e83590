//! How requests report to their set's actor.
//!
//! A reply causes a report only if it would change the *view*: the drive health and membership that
//! the actor has published. The replies of healthy drives, and the failures of drives that are
//! known to be down, therefore stay out of the mailbox.

use std::sync::{
    Arc,
    atomic::{
        AtomicU64,
        Ordering::{Acquire, Relaxed, Release},
    },
};

use actix::{Message, Recipient};
use holdfast_drive_api::DriveResult;
use holdfast_placement::SetLayout;
use holdfast_types::SetEpoch;
use tokio::sync::oneshot;

use super::{SetDrives, health_view::HealthEvent, members::DriveLocations};

/// An observation about a set's drives, which a request sends to the set's actor.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) enum SetReport {
    Health {
        slot: usize,
        event: HealthEvent,
    },
    /// Drives have stopped completing I/O or replying.
    Stuck {
        slots: Vec<usize>,
        why: &'static str,
    },
    /// The node of this slot has sent nothing for a while, and needs a liveness probe.
    Silent {
        slot: usize,
    },
    /// The liveness probe of this slot's node is over.
    LivenessProbed {
        slot: usize,
    },
    /// A membership, which may be newer than the known one.
    Membership(SetLayout),
    /// A set epoch from a drive's reply. If the node that issued the epoch is gone, it is possible
    /// that no drive has the matching membership.
    Epoch(SetEpoch),
    /// The current node and path of drives.
    DriveLocations(Arc<DriveLocations>),
    /// The actor drops this sender once all earlier reports are in the published view, which wakes
    /// the caller that waits on the receiver.
    Flush(oneshot::Sender<()>),
}

/// The sending end of a set's reports.
pub(super) struct Reporter {
    actor: Recipient<SetReport>,
    sent: AtomicU64,
    applied: AtomicU64,
}

impl Reporter {
    pub(super) const fn new(actor: Recipient<SetReport>) -> Self {
        Self { actor, sent: AtomicU64::new(0), applied: AtomicU64::new(0) }
    }

    /// Counts a report whose effect is published.
    pub(super) fn count_applied(&self) {
        self.applied.fetch_add(1, Release);
    }
}

impl SetDrives {
    /// Sends a report without waiting for its effect.
    pub(super) fn report(&self, report: SetReport) {
        self.reporter.sent.fetch_add(1, Relaxed);
        self.reporter.actor.do_send(report);
    }

    /// Waits until the view includes the caller's reports. Returns at once if none is pending.
    pub(crate) async fn flush_reports(&self) {
        if self.reporter.applied.load(Acquire) != self.reporter.sent.load(Relaxed) {
            let (done, flushed) = oneshot::channel();
            // The flush is not counted as a pending report. Otherwise each writer's flush would
            // make other busy writers flush too, without end.
            self.reporter.actor.do_send(SetReport::Flush(done));
            let _ = flushed.await;
        }
    }

    /// Reports what a reply shows of its drive's health. Returns whether the reply changes the
    /// view.
    pub(crate) fn learn(&self, slot: usize, result: &DriveResult) -> bool {
        self.health.note_space(slot, result);
        self.observe(slot, HealthEvent::of(result))
    }

    /// Reports an event if it changes the view, and returns whether it does.
    pub(super) fn observe(&self, slot: usize, event: HealthEvent) -> bool {
        let view = self.health.view();
        let is_news = view.after(slot, event) != view;
        if is_news {
            self.report(SetReport::Health { slot, event });
        }
        is_news
    }

    /// Reports that the drives in `slots` should count as down until a probe finds them healthy.
    pub(crate) fn report_stuck(&self, slots: impl Iterator<Item = usize>, why: &'static str) {
        self.report(SetReport::Stuck { slots: slots.collect(), why });
    }

    /// Records the node and path of drives. Once this returns, requests are sent to the new
    /// locations.
    pub(crate) async fn locate(&self, locations: &Arc<DriveLocations>) {
        self.report(SetReport::DriveLocations(locations.clone()));
        self.flush_reports().await;
    }

    /// Adopts a membership if it is newer. Requests use it when this returns.
    pub(crate) async fn learn_membership(&self, set: &SetLayout) {
        if set.epoch > self.members.now().set.epoch {
            self.report(SetReport::Membership(set.clone()));
            self.flush_reports().await;
        }
    }

    /// Adopts an epoch without its membership.
    pub(super) async fn learn_epoch(&self, epoch: SetEpoch) {
        self.report(SetReport::Epoch(epoch));
        self.flush_reports().await;
    }

    /// Reports sent so far.
    #[cfg(test)]
    pub(crate) fn reports_sent(&self) -> u64 {
        self.reporter.sent.load(Relaxed)
    }
}
