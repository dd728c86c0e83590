//! Adds and removes seats while the node runs. A seat keeps its index for the life of the process,
//! so a removed one stays in the list, without a path.

use std::sync::Arc;

use actix::prelude::*;
use holdfast_types::{DriveId, DriveState};

use super::{NodeSupervisor, Seat, SeatState, SeatStatus, SeatView};

/// Appends a seat. No drive is opened there before a [`super::Reseat`].
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct AddSeat(pub Seat);

impl Handler<AddSeat> for NodeSupervisor {
    type Result = ();

    fn handle(&mut self, AddSeat(seat): AddSeat, _: &mut Self::Context) {
        let at = self.seats.len();
        let arbiter = self.seats.get(at / 2).and_then(|other| other.arbiter.clone());
        let view = SeatView::down(&seat, DriveState::Offline, "it has not been opened yet");
        self.config.seats.push(seat.clone());
        self.seats.push(SeatState { status: SeatStatus::Down, ..SeatState::new(seat, arbiter) });
        self.shared.set_seat(at, view);
    }
}

/// Closes the drive of a seat, and then removes the seat. This does nothing if the seat's drive is
/// being opened.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct RemoveSeat(pub usize);

impl Handler<RemoveSeat> for NodeSupervisor {
    type Result = ();

    fn handle(&mut self, RemoveSeat(at): RemoveSeat, _: &mut Self::Context) {
        let state = &mut self.seats[at];
        if self.closing.is_some() || matches!(state.status, SeatStatus::Opening) {
            return;
        }
        state.status = SeatStatus::Down;
        state.incarnation += 1;
        let view = SeatView::down(&state.seat, DriveState::Offline, "it is no longer in use");
        let view = view.with_drive(DriveId::NIL);
        self.claims.lock().retain(|_, seat| *seat != at);
        self.shared.set_seat(at, view.clone().closing());
        let shared = Arc::clone(&self.shared);
        self.close(at, move || shared.set_seat(at, SeatView { path: String::new(), ..view }));
    }
}
