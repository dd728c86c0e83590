//! Sends an operator's scrub command to the drives of all nodes, and collects their scrub status.
//! Each drive keeps its own scrub settings.

use std::sync::Arc;

use holdfast_drive_api::{
    DriveReply, DriveRequest,
    scrub::{ScrubPass, ScrubPhase, ScrubStatus},
};
use holdfast_macros::dyn_async;
use holdfast_types::{
    ScrubOrder,
    view::{ScrubPassView, ScrubRow, ScrubView},
};

use crate::{drives::members::Slot, set::sets::Sets};

const MICROS: u64 = 1_000_000;

/// Sends scrub commands to every drive of the cluster.
pub struct Scrubs {
    sets: Arc<Sets>,
}

impl Scrubs {
    pub(crate) const fn new(sets: Arc<Sets>) -> Self {
        Self { sets }
    }

    /// Sends `order` to every drive, and returns each drive's status afterwards.
    #[dyn_async]
    pub async fn order(&self, order: ScrubOrder) -> ScrubView {
        self.sets.fetch_memberships().await;
        let answers = self.sets.ask_every_drive(&DriveRequest::Scrub(order)).await;
        let row = |slot: &Slot, node: &str| {
            let seat = ScrubRow {
                node: node.to_owned(),
                path: slot.path.to_string(),
                drive: slot.drive.to_string(),
                ..ScrubRow::default()
            };
            let silent = |error| ScrubRow { error, ..seat.clone() };
            match answers.get(&slot.drive) {
                Some(Ok(DriveReply::Scrub(status))) => row(status, seat),
                Some(Ok(_)) => silent("unexpected reply".to_owned()),
                Some(Err(error)) => silent(error.clone()),
                None => silent("it was not queried".to_owned()),
            }
        };
        let mut drives = Vec::new();
        for set in self.sets.all() {
            let slots = &set.drives.members.now().slots;
            let node = |slot: &Slot| set.drives.nodes[slot.node.get()].name().to_owned();
            drives.extend(slots.iter().map(|slot| row(slot, &node(slot))));
        }
        ScrubView { drives }
    }
}

fn row(status: &ScrubStatus, seat: ScrubRow) -> ScrubRow {
    let state = match status.phase {
        _ if status.paused => "paused",
        ScrubPhase::Idle => "idle",
        ScrubPhase::Shards => "shards",
        ScrubPhase::Runs => "runs",
    };
    ScrubRow {
        state: state.to_owned(),
        bytes_per_second: status.rate,
        pass: status.pass.pass,
        started_at: status.pass.started_at / MICROS,
        shards_read: status.pass.read.shards,
        bytes_read: status.pass.read.bytes + status.pass.run_bytes,
        shards_left: status.owed.shards,
        bytes_left: status.owed.bytes + status.runs_left,
        found: status.pass.found,
        seconds_left: status.seconds_left(),
        last: status.last.as_ref().map(pass),
        last_complete: status.complete.as_ref().map(pass),
        ..seat
    }
}

fn pass(pass: &ScrubPass) -> ScrubPassView {
    ScrubPassView {
        pass: pass.pass,
        started_at: pass.started_at / MICROS,
        finished_at: pass.finished_at / MICROS,
        complete: pass.is_complete(),
        shards: pass.read.shards,
        bytes: pass.read.bytes,
        run_bytes: pass.run_bytes,
        found: pass.found,
        shards_missed: pass.missed.shards,
        bytes_missed: pass.missed.bytes + pass.run_missed,
    }
}
