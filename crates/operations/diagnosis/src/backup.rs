//! Reports an unfinished backup, its hold of writes, and the pause of replication after a restore.

use holdfast_types::view::{BackupView, NodeConditionView, ReplicationPause};

use crate::{Area, Problem, Severity, problem};

/// Finds the problems that concern backups and restores.
#[must_use]
pub fn find_backup(nodes: &[NodeConditionView]) -> Vec<Problem> {
    let mut backup = nodes.iter().find_map(|node| node.backup.as_ref()).map(unfinished);
    let Some(pause) = nodes.iter().find_map(|node| node.replication_pause) else {
        return Vec::from_iter(backup);
    };
    if let Some(backup) = backup.as_mut().filter(|_| pause == ReplicationPause::UnfinishedBackup) {
        // Finishing the backup on a copy would let that copy replicate.
        pause.cure().clone_into(&mut backup.cure);
    }
    backup.into_iter().chain([problem(Area::Replication, pause.cause(), pause.cure())]).collect()
}

fn unfinished(backup: &BackupView) -> Problem {
    let cure = "`adminctl backup finish` ends it";
    if let Some(seconds) = backup.hold_seconds_left {
        let what = format!("a backup holds all writes for up to {seconds} s more");
        return problem(Area::Other, what, cure);
    }
    if !backup.refusal.is_empty() {
        let what = format!("an unfinished backup will not be accepted, because {}", backup.refusal);
        return problem(Area::Other, what, cure);
    }
    let what = "a backup is in progress, and pauses moves and re-encoding";
    Problem { severity: Severity::Risk, ..problem(Area::Other, what, cure) }
}
