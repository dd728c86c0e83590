//! Reports an unfinished backup, the writes that it pauses, and the pause of replication after a
//! restore.

use holdfast_types::view::{BackupView, NodeConditionView, ReplicationPause};

use crate::{
    codes::{BACKUP_UNFINISHED, REPLICATION_PAUSED},
    fix::Fix,
    problem::{Problem, problem, risk},
};

const ENDS: &str = "`adminctl backup finish` ends it";

/// Finds the problems that concern backups and restores.
#[must_use]
pub fn find_backup(nodes: &[NodeConditionView]) -> Vec<Problem> {
    let pause = nodes.iter().find_map(|node| node.replication_pause);
    let backup = nodes.iter().find_map(|node| node.backup.as_ref()).map(|it| unfinished(it, pause));
    let paused = pause.map(|it| problem(REPLICATION_PAUSED, it.cause(), fix_for_pause(it)));
    backup.into_iter().chain(paused).collect()
}

/// The fix is left to a person, because the cluster cannot know whether it was restored from a
/// backup, or whether the original cluster still runs.
fn fix_for_pause(pause: ReplicationPause) -> Fix {
    let fix = Fix::external(pause.cure());
    match pause {
        ReplicationPause::UnfinishedBackup => fix,
        ReplicationPause::Restored => fix.or_run("backup finish --resume-replication"),
    }
}

fn unfinished(backup: &BackupView, pause: Option<ReplicationPause>) -> Problem {
    let cure = match pause {
        // This cluster may have been restored from the backup. Finishing the backup here would then
        // let it replicate to the original cluster's destinations.
        Some(pause @ ReplicationPause::UnfinishedBackup) => fix_for_pause(pause),
        _ if !backup.refusal.is_empty() => Fix::command("backup finish").explained(ENDS),
        // Only the backup's own script knows when the last copy has been taken.
        _ if backup.hold_seconds_left.is_some() => Fix::automatic(format!("{ENDS} sooner")),
        _ => Fix::external(format!("after the last copy, {ENDS}")).or_run("backup finish"),
    };
    if let Some(seconds) = backup.hold_seconds_left {
        let what = format!("a backup holds all writes for up to {seconds} s more");
        return problem(BACKUP_UNFINISHED, what, cure);
    }
    if !backup.refusal.is_empty() {
        let what = format!("an unfinished backup will not be accepted, because {}", backup.refusal);
        return problem(BACKUP_UNFINISHED, what, cure);
    }
    let what = "a backup is in progress, and pauses moves and re-encoding";
    risk(BACKUP_UNFINISHED, what, cure)
}
