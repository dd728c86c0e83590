//! Warns before a drive is taken out of service if its erasure set needs it for a quorum.

use holdfast_types::{
    DriveState,
    view::{ClusterView, DriveView, SetView},
};

use crate::{client::ClientError, confirm::is_confirmed};

/// Warns if the drive's set needs it for a quorum, and then needs `yes` or a confirmation.
pub(crate) fn confirm_removal(
    cluster: &ClusterView,
    drive: &DriveView,
    yes: bool,
) -> Result<(), ClientError> {
    let set = cluster.sets.iter().find(|set| set.set == drive.set);
    let Some(loss) = set.and_then(|set| quorum_loss(set, drive.state)) else { return Ok(()) };
    eprintln!("warning: without this drive, set {} {loss} until enough drives are back", drive.set);
    if yes || is_confirmed() { Ok(()) } else { Err(ClientError::NotConfirmed) }
}

/// Describes the quorum that a set would lack without one drive that is in `state`, if any.
fn quorum_loss(set: &SetView, state: DriveState) -> Option<&'static str> {
    let has_no_spare = |left: Option<u32>| matches!(left, None | Some(0));
    if state.counts() && has_no_spare(set.read_failures_left) {
        Some("has no read quorum: reads and writes of its objects fail")
    } else if state.serves() && has_no_spare(set.write_failures_left) {
        Some("has no write quorum: writes and deletes of its objects fail")
    } else {
        None
    }
}
