//! Starts and finishes a backup.
//!
//! Moves and re-encoding pause meanwhile (INV-BACKUP-1), because both replace the shards of an
//! object that no client has changed. If that happens after one node's drives were copied and
//! before another's are, the backup can have too few shards of either encoding. Clients' changes do
//! the same harm, so each set either makes those changes wait, which is a *hold*, or records that
//! they happened (INV-BACKUP-2). After a recorded change, the backup is not accepted, and
//! ends itself.

use std::time::{Duration, UNIX_EPOCH};

use futures::future::{join_all, try_join_all};
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_types::{limits, view::BackupView};

use crate::{
    bucket::{
        backup::{CHECK_EVERY, is_in_progress},
        move_document::{MoveDocument, edit_progress, read_progress},
    },
    set::{
        Set,
        backup_gate::{BackupRecord, HOLD_MAX},
        membership::SetMembership,
    },
    task,
};

use super::{Moves, restore::RestoreState};

/// The time for all nodes to notice a backup, and to finish the writes that they have begun.
const NOTICE: Duration = Duration::from_secs(3);

/// After [`NOTICE`], a backup waits at most this long for movers to pause. A *mover* is a node that
/// moves a bucket between pools. The wait is shorter than the timeout of `adminctl`.
const MOVERS_WAIT: Duration = Duration::from_secs(20);

/// The longest time limit of a backup, so that a forgotten one cannot block a decommission forever.
const LIMIT_MAX: Duration = Duration::from_secs(90 * 24 * 3600);

/// A backup is void this long after its hold has expired, even if nothing was written. A forgotten
/// one would otherwise pause replication at the next restart (INV-BACKUP-4).
const AFTER_HOLD_MICROS_MAX: u64 = 60_000_000;

/// The end time of a hold that a failed `adminctl backup finish` has lifted.
const LIFTED_MICROS: u64 = 1;

/// The attempts at each step in a set, which can conflict with writers and membership changes.
const ATTEMPTS_MAX: u32 = 3;

/// The parameters of `adminctl backup start`.
#[derive(Clone, Debug)]
pub struct BackupRequest {
    /// The backup ends by itself after this time.
    pub limit: Duration,
    /// How long writes are held at most.
    pub hold: Option<Duration>,
}

/// A backup that `adminctl backup finish` has not reported on.
pub(super) struct StoredBackup {
    pub(super) started_micros: u64,
    /// 0 if the backup has ended itself.
    until_micros: u64,
    view: BackupView,
}

impl BackupRequest {
    fn check(&self) -> Result<(), StoreError> {
        let message = match self.hold {
            _ if self.limit.is_zero() || self.limit > LIMIT_MAX => {
                "the time limit of a backup must be from 1 second to 90 days".to_owned()
            }
            Some(hold) if hold.is_zero() || hold > HOLD_MAX.min(self.limit) => {
                "a hold must last from 1 second to 5 minutes, and not exceed the limit".to_owned()
            }
            _ => return Ok(()),
        };
        Err(StoreError::InvalidArgument { message })
    }
}

impl Moves {
    /// Starts a backup, or extends the current one. Returns a message for the operator once nothing
    /// rewrites objects any more, and the sets have been told to hold or record writes.
    ///
    /// # Errors
    /// When the request is invalid, a set has no write quorum, a mover has not paused yet, or the
    /// hold ended too early. Also when the current backup has become void. Only one call reports
    /// that.
    #[dyn_async]
    pub async fn start_backup(&self, request: BackupRequest) -> Result<String, StoreError> {
        request.check()?;
        let earlier = read_progress(&self.buckets).await?;
        let is_new = !earlier.has_unreported_backup();
        let latest_clock = self.sets.now_micros() + limits::CLOCK_SKEW_MICROS_MAX;
        if !is_new && !earlier.is_backing_up(latest_clock) {
            // The earlier backup is void. Extending it would make its copies look consistent, so
            // end it with an error.
            return self.finish_backup().await;
        }
        RestoreState(self).take_restore_notice().await?;
        let started = self.begin_copying(&request, is_new).await;
        if started.is_err() && request.hold.is_some() {
            let release = |record: &mut BackupRecord| {
                if is_new || !record.is_copying {
                    record.hold_until_micros = 0;
                }
            };
            // If this fails too, the hold ends by itself.
            let _ = self.edit_records(&release).await;
        }
        let until = show_time(started? - limits::CLOCK_SKEW_MICROS_MAX);
        let view = self.read_backup().await?.map(|it| it.view).unwrap_or_default();
        let next = match view.hold_seconds_left {
            _ if !view.refusal.is_empty() => {
                format!("the copies will not be accepted, because {}", view.refusal)
            }
            Some(seconds) => format!(
                "writes are held for {seconds} s; take the snapshots now, and then run `adminctl \
                 backup finish`"
            ),
            None if request.hold.is_some() => {
                let message = "the hold ended before all drives had confirmed it; run `adminctl \
                     backup finish`, check `adminctl status`, and start again with a longer hold";
                return Err(StoreError::InvalidRequest { message: message.to_owned() });
            }
            None => "copy the drives, and then run `adminctl backup finish`".to_owned(),
        };
        Ok(format!("moves and re-encoding are paused until {until}; {next}"))
    }

    /// Announces the backup, waits for movers to pause, and records in every set that copying has
    /// begun. Returns the stored time limit.
    async fn begin_copying(
        &self,
        request: &BackupRequest,
        is_new: bool,
    ) -> Result<u64, StoreError> {
        let now = self.sets.now_micros();
        // Add the maximum clock skew, so that a node whose clock is ahead does not treat the backup
        // as expired too early.
        let until = now + request.limit.as_micros() as u64 + limits::CLOCK_SKEW_MICROS_MAX;
        let hold_from = |from: u64| request.hold.map_or(0, |hold| from + hold.as_micros() as u64);
        // 1. If a hold was requested, new writes wait until it ends. Writes in flight finish.
        let announce = |record: &mut BackupRecord| {
            if is_new || record.started_micros == 0 {
                let refusal = if is_new { "" } else { UNRECORDED };
                *record = BackupRecord::default();
                record.started_micros = now;
                refusal.clone_into(&mut record.refusal);
            }
            record.until_micros = record.until_micros.max(until);
            let hold_until = hold_from(now + NOTICE.as_micros() as u64);
            record.hold_until_micros = record.hold_until_micros.max(hold_until);
        };
        self.edit_records(&announce).await?;
        let extend = |progress: &mut MoveDocument| {
            progress.backup_until_micros = progress.backup_until_micros.max(until);
            progress.has_void_backup = false;
        };
        let until = edit_progress(&self.buckets, extend).await?.backup_until_micros;
        self.raise_backup_epoch().await?;
        tokio::time::sleep(NOTICE).await;
        self.wait_for_movers().await?;
        // 2. Every write that has not been chosen yet is held or recorded.
        let hold_until = hold_from(self.sets.now_micros());
        let losses = self.sets.losses();
        let drives = self.drives_fingerprint();
        let begin = |record: &mut BackupRecord| {
            if !record.is_copying {
                record.losses = losses;
                record.drives = drives;
            }
            record.is_copying = true;
            record.hold_until_micros = record.hold_until_micros.max(hold_until);
        };
        self.edit_records(&begin).await?;
        self.raise_backup_epoch().await?;
        Ok(until)
    }

    /// Ends the backup and its hold. Returns one line for the operator.
    ///
    /// # Errors
    /// When no backup is in progress, the copies of the drives may not all show the same moment, or
    /// a set cannot be reached. In the last case, the backup stays unfinished, and only its hold is
    /// lifted.
    #[dyn_async]
    pub async fn finish_backup(&self) -> Result<String, StoreError> {
        let view = match self.read_backup().await {
            Ok(backup) => backup.map(|it| it.view),
            Err(error) => {
                // Lift the hold. Its end time stays above 0, so writers know that a hold has ended,
                // and record their next change.
                let release = |record: &mut BackupRecord| {
                    record.hold_until_micros = record.hold_until_micros.min(LIFTED_MICROS);
                };
                let _ = self.edit_records(&release).await;
                return Err(error);
            }
        };
        self.end_backup().await?;
        let cause = match view {
            None if RestoreState(self).take_restore_notice().await? => {
                return Ok("the cluster was restored, which has ended its backup".to_owned());
            }
            None => "no backup is in progress".to_owned(),
            Some(view) if !view.refusal.is_empty() => view.refusal,
            Some(_) => return Ok("the backup is finished".to_owned()),
        };
        let message = format!(
            "{cause}, so the copies may lack objects and are not accepted; take snapshots of all \
             drives during `adminctl backup start --hold DURATION`, or start again and copy all \
             drives while nothing is deleted or overwritten"
        );
        Err(StoreError::InvalidRequest { message })
    }

    /// Resumes writes, moves and re-encoding.
    pub(super) async fn end_backup(&self) -> Result<(), StoreError> {
        self.edit_records(&|record| *record = BackupRecord::default()).await?;
        let end = |progress: &mut MoveDocument| {
            progress.backup_until_micros = 0;
            progress.has_void_backup = false;
        };
        edit_progress(&self.buckets, end).await.map(drop)
    }

    /// The backup that was started and has not ended.
    ///
    /// # Errors
    /// When a set has no read quorum.
    #[dyn_async]
    pub async fn backup(&self) -> Result<Option<BackupView>, StoreError> {
        Ok(self.read_backup().await?.filter(|it| it.until_micros > 0).map(|it| it.view))
    }

    /// The unfinished backup, if its copies can no longer be accepted and it holds no writes.
    pub(super) async fn find_void_backup(&self) -> Result<Option<StoredBackup>, StoreError> {
        let is_void = |StoredBackup { until_micros, view, .. }: &StoredBackup| {
            // Every backup is unrecorded while it starts.
            let is_refused = !["", UNRECORDED].contains(&view.refusal.as_str());
            *until_micros > 0 && is_refused && view.hold_seconds_left.is_none()
        };
        Ok(self.read_backup().await?.filter(is_void))
    }

    /// Resumes moves and re-encoding, and keeps the reason for the next `adminctl backup` command.
    pub(super) async fn end_void_backup(&self, backup: &StoredBackup) -> Result<(), StoreError> {
        let reason = &backup.view.refusal;
        // 1. From now on the backup stays void, even if a concurrent command extends it.
        let refuse = |record: &mut BackupRecord| {
            if record.started_micros == backup.started_micros && record.started_micros > 0 {
                record.refusal.clone_from(reason);
                record.hold_until_micros = 0;
            }
        };
        self.edit_records(&refuse).await?;
        // 2. After a crash before this step, the next round repeats both.
        let end = |progress: &mut MoveDocument| {
            if progress.backup_until_micros == backup.until_micros {
                progress.backup_until_micros = 0;
                progress.has_void_backup = true;
            }
        };
        edit_progress(&self.buckets, end).await?;
        tracing::warn!(reason, "a backup has become void and has ended; discard its copies");
        Ok(())
    }

    async fn read_backup(&self) -> Result<Option<StoredBackup>, StoreError> {
        let progress = read_progress(&self.buckets).await?;
        if !progress.has_unreported_backup() {
            return Ok(None);
        }
        let until_micros = progress.backup_until_micros;
        let records = try_join_all(self.sets.all().iter().map(BackupRecord::read)).await?;
        let limit = until_micros.saturating_sub(limits::CLOCK_SKEW_MICROS_MAX);
        let mut view = evaluate(&records, limit, self.sets.losses(), self.sets.now_micros());
        let drives = self.drives_fingerprint();
        if view.refusal.is_empty() && records.iter().any(|record| record.drives != drives) {
            "a drive was replaced during the backup".clone_into(&mut view.refusal);
        }
        let started_micros = records.iter().map(|it| it.started_micros).max().unwrap_or(0);
        Ok(Some(StoredBackup { started_micros, until_micros, view }))
    }

    /// A number that changes when any drive is replaced. The copy of a replaced drive cannot be
    /// restored.
    fn drives_fingerprint(&self) -> u64 {
        let of_set = |set: &Set| {
            let members = set.drives.members.now();
            members.set.drives.iter().fold(0, |sum, slot| sum ^ slot.drive.0 as u64)
        };
        self.sets.all().iter().map(of_set).fold(0, |sum, set| sum ^ set)
    }

    /// Changes the record of every set. One set's failure does not keep the others from changing.
    async fn edit_records(
        &self,
        change: &(dyn Fn(&mut BackupRecord) + Sync),
    ) -> Result<(), StoreError> {
        let edit = |set| retried(move || BackupRecord::update(set, change));
        join_all(self.sets.all().iter().map(edit)).await.into_iter().collect()
    }

    /// Makes every process read the records again before its next write.
    async fn raise_backup_epoch(&self) -> Result<(), StoreError> {
        let sets = self.sets.all();
        try_join_all(sets.iter().map(|set| retried(move || raise_backup_epoch(set))))
            .await
            .map(drop)
    }

    /// Whether a backup is in progress.
    ///
    /// # Errors
    /// When the registry's set has no read quorum.
    #[dyn_async]
    pub async fn is_backing_up(&self) -> Result<bool, StoreError> {
        is_in_progress(&self.buckets).await
    }

    async fn wait_for_movers(&self) -> Result<(), StoreError> {
        let end = task::after(MOVERS_WAIT);
        loop {
            let progress = read_progress(&self.buckets).await?;
            let now = self.sets.now_micros();
            let Some(busy) = progress.live_leases(now).find(|lease| !lease.is_idle) else {
                return Ok(());
            };
            if task::until(end).is_zero() {
                let message = format!(
                    "{} is still finishing a step of a move between pools; run `adminctl backup \
                     start` again before you copy the drives",
                    busy.node
                );
                return Err(StoreError::InvalidRequest { message });
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }
}

/// The reason for rejecting a backup if a set's [`BackupRecord`] was missing for some of the time.
const UNRECORDED: &str = "changes were not recorded for the whole time, because the backup was \
     started by an older release, its start failed, or a pool was added";

/// The state of a backup with these records and this time limit. `losses` is the number of data
/// losses that operators have accepted so far.
fn evaluate(records: &[BackupRecord], limit: u64, losses: usize, now: u64) -> BackupView {
    let refusal = |record: &BackupRecord| match record {
        _ if !record.refusal.is_empty() => Some(record.refusal.clone()),
        _ if !record.is_copying || record.until_micros < limit => Some(UNRECORDED.to_owned()),
        _ if record.losses != losses => Some("data was given up during the backup".to_owned()),
        _ if record.hold_until_micros > LIFTED_MICROS
            && now > record.hold_until_micros + AFTER_HOLD_MICROS_MAX =>
        {
            Some("the backup was not finished within a minute after its hold had ended".to_owned())
        }
        _ => None,
    };
    let lapsed = || match records.iter().find(|record| !record.refusal.is_empty()) {
        Some(record) => record.refusal.clone(),
        None if limit == 0 => UNRECORDED.to_owned(),
        None => format!("the last backup reached its time limit at {}", show_time(limit)),
    };
    let hold_left = records.iter().filter_map(|record| record.hold_left(now)).max();
    BackupView {
        seconds_left: limit.checked_sub(now).map(|micros| micros / 1_000_000),
        hold_seconds_left: hold_left.map(|left| left.as_secs()),
        refusal: if now < limit {
            records.iter().find_map(refusal).unwrap_or_default()
        } else {
            lapsed()
        },
    }
}

async fn raise_backup_epoch(set: &Set) -> Result<(), StoreError> {
    SetMembership(set).raise_backup_epoch().await
}

/// Runs a step in a set, and retries it after a conflict with another writer or a change of the
/// set's epoch.
async fn retried<F: Future<Output = Result<(), StoreError>>>(
    step: impl Fn() -> F,
) -> Result<(), StoreError> {
    for _ in 1..ATTEMPTS_MAX {
        match step().await {
            Err(StoreError::ConditionalConflict | StoreError::SetChanged { .. }) => {}
            outcome => return outcome,
        }
    }
    step().await
}

fn show_time(micros: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_micros(micros)).to_string()
}
