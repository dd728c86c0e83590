//! Reads the progress marks of a node's drives, and closes drives that were rolled back. Nothing
//! here waits for a drive.

use holdfast_types::{DriveId, DriveState};
use tokio::sync::futures::Notified;

use crate::progress_mark::DriveProgress;

use super::{NodeHandle, SeatView};

/// The progress of a drive that serves.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SeatProgress {
    /// The drive.
    pub drive: DriveId,
    /// Its directory.
    pub path: String,
    /// The mark at which its previous opening ended.
    pub previous: DriveProgress,
    /// Its current mark. Every later opening recovers the log at least up to this mark, unless the
    /// drive is damaged or rolled back.
    pub current: DriveProgress,
}

impl NodeHandle {
    /// The progress of the drives that serve.
    #[must_use]
    pub fn progress(&self) -> Vec<SeatProgress> {
        let of_seat = |seat: &SeatView| {
            let route = seat.route.as_ref()?;
            let port = &route.bulk.uploads.shared;
            // The mark leaves out the last durable batch, because the last batch of an idle log is
            // empty, and may be lost without harm.
            let batch = port.commits.durable().saturating_sub(1);
            Some(SeatProgress {
                drive: port.drive,
                path: seat.path.clone(),
                previous: route.previous,
                current: DriveProgress { open_count: port.open, batch },
            })
        };
        self.shared.routes().seats.iter().flatten().filter_map(of_seat).collect()
    }

    /// Resolves the next time that the supervisor publishes a seat's state, for example because a
    /// drive was opened or has failed.
    pub fn changed(&self) -> Notified<'_> {
        self.shared.changed.notified()
    }

    /// Like [`Self::fail`], but no further request reaches the drive once this returns.
    pub fn fail_now(&self, drive: DriveId, reason: &str) {
        if let Some(seat) = self.shared.withdraw(drive, reason) {
            self.fail(seat, drive, DriveState::Faulty, reason.to_owned());
        }
    }
}
