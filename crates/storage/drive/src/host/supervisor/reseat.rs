//! Replaces a seat's drive, or takes it out of service, while the node runs.

use std::time::Duration;

use actix::prelude::*;
use holdfast_types::{DriveId, DriveState};

use super::{NodeSupervisor, OpenAgain, SeatStatus, SeatView};

/// Opens the drive that is now in a seat's directory, after closing any drive that serves there.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Reseat {
    /// The seat.
    pub seat: usize,
    /// The drive that must be in the directory; `None` allows any.
    pub expected: Option<DriveId>,
    /// Whether to open the drive even if it has lost writes.
    pub accepts_loss: bool,
}

impl Handler<Reseat> for NodeSupervisor {
    type Result = ();

    fn handle(&mut self, reseat: Reseat, ctx: &mut Self::Context) {
        if self.closing.is_some() {
            return;
        }
        let at = reseat.seat;
        let state = &mut self.seats[at];
        state.seat.expected = reseat.expected;
        state.failures = 0;
        state.accepts_loss = reseat.accepts_loss;
        let serving = matches!(state.status, SeatStatus::Serving { .. });
        state.status = SeatStatus::Opening;
        // Ignore all further messages about the previous drive.
        state.incarnation += 1;
        let reason = "another drive is taking its place";
        let incarnation = state.incarnation;
        let view = SeatView::down(&state.seat, DriveState::Faulty, reason);
        self.shared.set_seat(at, view.closing());
        let again = OpenAgain { seat: at, incarnation, back_off: Duration::ZERO };
        if serving {
            let address = ctx.address();
            self.close(at, move || address.do_send(again));
        } else {
            ctx.notify(again);
        }
    }
}

/// Takes a drive out of service and closes it, for example because its disk was unmounted.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Fail {
    /// The seat.
    pub seat: usize,
    /// The drive to close. If this drive no longer serves in the seat, nothing happens.
    pub drive: DriveId,
    /// The state to report from now on: faulty, or offline if an operator requested this.
    pub state: DriveState,
    /// The cause and the fix, in one line.
    pub reason: String,
}

impl Handler<Fail> for NodeSupervisor {
    type Result = ();

    fn handle(&mut self, fail: Fail, ctx: &mut Self::Context) {
        let Fail { seat: at, drive, state, reason } = fail;
        let SeatStatus::Serving { id } = self.seats[at].status else { return };
        if self.closing.is_some() || id != drive {
            return;
        }
        tracing::error!(path = self.seats[at].seat.path, %drive, reason, "a drive was taken out \
             of service");
        self.seats[at].status = SeatStatus::Down;
        self.seats[at].incarnation += 1;
        let incarnation = self.seats[at].incarnation;
        self.claims.lock().retain(|_, seat| *seat != at);
        let view = SeatView::taken_out(&self.seats[at].seat, state, &reason);
        self.shared.set_seat(at, view.closing());
        let address = ctx.address();
        self.close(at, move || {
            address.do_send(ClosedAfterFail { seat: at, incarnation, state, reason });
        });
    }
}

/// Reports that a drive has been closed after a [`Fail`], so its directory is free.
#[derive(Message)]
#[rtype(result = "()")]
struct ClosedAfterFail {
    seat: usize,
    incarnation: u64,
    state: DriveState,
    reason: String,
}

impl Handler<ClosedAfterFail> for NodeSupervisor {
    type Result = ();

    fn handle(&mut self, left: ClosedAfterFail, _: &mut Self::Context) {
        if self.seats[left.seat].incarnation == left.incarnation {
            let view = SeatView::taken_out(&self.seats[left.seat].seat, left.state, &left.reason);
            self.shared.set_seat(left.seat, view);
        }
    }
}
