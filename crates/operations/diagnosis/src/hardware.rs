//! Reports the hardware that still works, but is sick.

use holdfast_types::DriveState;

use crate::{
    Reports,
    cluster::is_unreachable,
    fix::Fix,
    problem::{Problem, codes, problem},
};

codes! {
    DRIVE_WARNING = "drive-warning" in Drives;
}

pub(crate) fn find(Reports { cluster, .. }: &Reports<'_>) -> Vec<Problem> {
    let mut found = Vec::new();
    for drive in &cluster.drives {
        let is_working = drive.state.serves() && drive.state != DriveState::Rebuilding;
        if is_working && !drive.detail.is_empty() && !is_unreachable(cluster, &drive.node) {
            let what = format!("drive {}{}: {}", drive.node, drive.path, drive.detail);
            found.push(problem(DRIVE_WARNING, what, Fix::hardware("")).on_drive(drive));
        }
    }
    found
}
