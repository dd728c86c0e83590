//! Carries out a [`SeatAction`].

use std::time::{Duration, Instant};

use holdfast_drive::host::supervisor::{SeatProblem, SeatReport};
use holdfast_engine::ReplacedDriveData;
use holdfast_engine_api::StoreError;
use holdfast_types::{DriveCause, DriveId, DriveState, SetIndex};

use crate::{
    drives::{
        directories::DriveDirectories, directory_contents::DirectoryContents,
        layout_document::LayoutDocument,
    },
    reconciler::{
        Reconciler,
        action::SeatAction,
        history::{CREATION_BACKOFF, OPENING_BACKOFF},
    },
};

/// How long the reconciler waits for a drive to close. Closing takes longer only if the device
/// hangs.
const CLOSE_WAIT: Duration = Duration::from_secs(10);

/// How often the reconciler checks whether a drive has closed.
const CLOSE_POLL: Duration = Duration::from_millis(50);

/// The time limit for reading a directory that the volumes no longer name. Its disk may hang.
const UNLISTED_WAIT: Duration = Duration::from_secs(5);

/// The status of a drive with bad sectors that may have the only copy of something.
const UNREAD_KEPT: &str = "bad sectors keep it from opening; it is replaced once all other drives \
    of its set are healthy (`adminctl drive list`), or at once by `adminctl drive replace`, which \
    gives its shards up";

/// Separates the cause from the advice in the status of an amnesic drive.
const UNTOUCHED: &str = "; its files are left untouched";

/// Why an action on a seat failed.
pub(super) struct SeatFailure {
    pub(super) why: String,
    pub(super) cause: DriveCause,
}

impl From<String> for SeatFailure {
    fn from(why: String) -> Self {
        Self { why, cause: DriveCause::Other }
    }
}

impl Reconciler {
    /// Carries out `action` on the seat at index `at`. `is_ordered` says whether an operator's
    /// command is pending for its drive.
    pub(super) async fn carry_out(
        &mut self,
        at: usize,
        seat: &SeatReport,
        action: SeatAction,
        is_ordered: bool,
    ) -> Result<(), SeatFailure> {
        match action {
            SeatAction::Nothing | SeatAction::SurveyAllNodes => Ok(()),
            SeatAction::Explain(reason) => {
                self.explain(at, seat, &reason, DriveCause::Other);
                Ok(())
            }
            SeatAction::AwaitAccept(reason) => {
                self.explain(at, seat, &reason, DriveCause::LostWrites);
                Ok(())
            }
            SeatAction::Fail { drive, state, reason } => {
                self.drives.fail(at, drive, state, reason);
                Ok(())
            }
            SeatAction::Reseat(drive) => {
                self.history.absent.remove(&at);
                self.desired_states.set(drive, None);
                self.open(at, seat, drive).await;
                Ok(())
            }
            SeatAction::OpenAgain(drive) => {
                self.history.openings.begin(at, OPENING_BACKOFF);
                self.open(at, seat, drive).await;
                Ok(())
            }
            SeatAction::AdmitToSet(set, drive) => {
                let admitted = self.engine.membership.admit_drive(set, drive).await;
                admitted.map_err(|error| replacement_failure(&error))?;
                tracing::info!(path = seat.path, %drive, "a new drive was admitted to its \
                     erasure set");
                Ok(())
            }
            SeatAction::Replace { set, gone, set_aside } => {
                self.replace_if_safe(at, seat, (set, gone), set_aside, is_ordered).await
            }
            SeatAction::TakeOver(drive, from) => {
                if self.history.tried.insert((at, drive, self.incarnations.of(drive).count)) {
                    let from = &self.engine.membership.current_layout().nodes[from.get()].url;
                    tracing::info!(%drive, "drive moved from {from} to {}", seat.path);
                    self.open(at, seat, drive).await;
                }
                Ok(())
            }
        }
    }

    async fn replace_if_safe(
        &mut self,
        at: usize,
        seat: &SeatReport,
        (set, gone): (SetIndex, DriveId),
        set_aside: bool,
        is_ordered: bool,
    ) -> Result<(), SeatFailure> {
        // Nothing is moved before the engine agrees to the replacement.
        let holdings = self.holdings(at, seat, is_ordered);
        if holdings == ReplacedDriveData::Lost && set_aside && !is_ordered {
            self.check_spare(seat, set, gone).await?;
        }
        let can = self.engine.membership.check_replaceable(set, gone, holdings).await;
        can.map_err(|error| match (holdings, &error) {
            (ReplacedDriveData::Unread, StoreError::BelowQuorum { .. }) => UNREAD_KEPT.to_owned(),
            _ => replacement_failure(&error),
        })?;
        if holdings == ReplacedDriveData::Unread {
            tracing::warn!(%gone, "a drive cannot be opened because of bad sectors; \
                                   replacing it with a new drive");
        }
        let made = match self.check_place(seat, gone, is_ordered).await {
            Ok(()) => {
                self.replace(at, seat, (set, gone), set_aside, holdings).await.map_err(Into::into)
            }
            Err(failure) => Err(failure),
        };
        match &made {
            Ok(()) => self.history.creation_backoff.end(at),
            Err(_) => self.history.creation_backoff.begin(at, CREATION_BACKOFF),
        }
        made
    }

    /// Checks that a set can spare an amnesic drive. Such a drive's older shards are intact, so
    /// objects may still need them (INV-MEMBER-6).
    async fn check_spare(
        &self,
        seat: &SeatReport,
        set: SetIndex,
        gone: DriveId,
    ) -> Result<(), SeatFailure> {
        if seat.problem != SeatProblem::Amnesic {
            return Ok(());
        }
        let membership = &self.engine.membership;
        let damage = seat.reason.split(UNTOUCHED).next().unwrap_or_default();
        let describe =
            |obstacle| format!("{damage}{UNTOUCHED}, and it cannot be rebuilt yet: {obstacle}");
        let obstacle = match membership.check_replaceable(set, gone, ReplacedDriveData::Lost).await
        {
            Ok(()) if membership.check_restorable(set).await.is_ok() => return Ok(()),
            Ok(()) => format!(
                "some objects may need its shards; unless healing ends that, use it as it is with \
                 `adminctl drive accept`, or give its shards up with `adminctl drive replace \
                 {gone}`"
            ),
            Err(StoreError::BelowQuorum { need, have, .. }) => format!(
                "set {set} has {have} of the {need} other drives needed for that; bring the \
                 missing drives back, or use the drives as they are with `adminctl drive accept`"
            ),
            Err(other) => return Err(describe(other.to_string()).into()),
        };
        Err(SeatFailure { why: describe(obstacle), cause: DriveCause::LostWrites })
    }

    /// Checks that the successor of `gone` may be created in a seat's directory.
    async fn check_place(
        &self,
        seat: &SeatReport,
        gone: DriveId,
        is_ordered: bool,
    ) -> Result<(), SeatFailure> {
        if !is_ordered {
            self.check_not_unlisted(&seat.path, gone).await?;
            let path = seat.path.clone();
            if self.blocking(move |directories| directories.is_being_accepted(&path)).await {
                let why = "`adminctl drive accept` has not finished; run it again".to_owned();
                return Err(SeatFailure { why, cause: DriveCause::LostWrites });
            }
        }
        let path = seat.path.clone();
        Ok(self
            .blocking(move |directories| directories.check_new_drive_path(&path, is_ordered))
            .await?)
    }

    /// Fails if a drive is missing only because the volumes no longer name its directory. A
    /// mistyped path must not make the cluster give up an intact drive (INV-MEMBER-5).
    async fn check_not_unlisted(&self, path: &str, gone: DriveId) -> Result<(), String> {
        let last = self.incarnations.place_of(&self.engine.membership.current_layout(), gone);
        let last = last
            .filter(|(node, last)| *node == self.me && !self.directories.paths().contains(last));
        let Some((_, last)) = last else { return Ok(()) };
        let directory = last.clone();
        let survey = self.blocking(move |directories| directories.contents(&directory));
        let verb = match tokio::time::timeout(UNLISTED_WAIT, survey).await {
            Ok(DirectoryContents::Formatted { drive, .. }) if drive == gone => "is still",
            Ok(DirectoryContents::Unusable(_)) | Err(_) => "may still be",
            Ok(_) => return Ok(()),
        };
        Err(format!(
            "drive {gone} {verb} in {last}, but the volumes name {path}; correct the volumes and \
             restart the node, or unmount or rename the old directory to rebuild the drive here"
        ))
    }

    /// Classifies the data on a drive that is about to be replaced. A drive with bad sectors counts
    /// as `Unread`, unless an operator requested the replacement. For `Unread`, the engine checks
    /// the rest of the set again, because another drive may have failed while the nodes were asked
    /// what their directories contain.
    fn holdings(&self, at: usize, seat: &SeatReport, is_ordered: bool) -> ReplacedDriveData {
        if seat.serves {
            return ReplacedDriveData::Served;
        }
        let is_unread =
            seat.problem == SeatProblem::Amnesic && self.history.unread.contains_key(&at);
        if is_unread && !is_ordered { ReplacedDriveData::Unread } else { ReplacedDriveData::Lost }
    }

    /// Opens a drive in a seat. Its disk may have just been mounted, so the open counts, progress
    /// marks and capacity are read again first.
    async fn open(&self, at: usize, seat: &SeatReport, drive: DriveId) {
        let (known, path) = (self.incarnations.clone(), seat.path.clone());
        let progress = self.progress.clone();
        self.blocking(move |directories| {
            let paths = [path];
            known.read(directories.storage(), &paths);
            progress.read(&paths);
        })
        .await;
        self.sizes.measure().await;
        self.drives.reseat(at, drive);
    }

    /// Gives the slot of `gone` to a new drive in the seat's directory. A serving drive is closed
    /// only after the membership has changed: if two nodes replace drives of one set at the same
    /// time, one of them is refused, and its drive must keep serving.
    async fn replace(
        &mut self,
        at: usize,
        seat: &SeatReport,
        (set, gone): (SetIndex, DriveId),
        set_aside: bool,
        holdings: ReplacedDriveData,
    ) -> Result<(), String> {
        if !seat.serves {
            self.clear(&seat.path, set_aside).await?;
        }
        let fresh = match self.history.unformatted_drives.contains(&gone) {
            true => gone,
            false => DriveId::draw(self.random.as_ref()),
        };
        if fresh != gone
            && let Err(error) = self.engine.membership.assign_slot(set, gone, fresh, holdings).await
            && self.engine.membership.current_layout().slot_of(fresh).is_none()
        {
            return Err(replacement_failure(&error));
        }
        if seat.serves {
            let reason = "an operator ran `adminctl drive replace` for this drive".to_owned();
            self.drives.fail(at, gone, DriveState::Faulty, reason);
            self.closed(at).await?;
            self.clear(&seat.path, set_aside).await?;
        }
        let document = LayoutDocument::of(self.engine.membership.current_layout());
        let path = seat.path.clone();
        let format = move |directories: &DriveDirectories| {
            directories.format_joining(&path, fresh, set, &document)
        };
        let formatted = self.blocking(format).await;
        if formatted.is_ok() {
            tracing::info!(path = seat.path, %gone, %fresh, "a new drive replaces a lost drive");
            self.history.unformatted_drives.remove(&fresh);
        } else {
            self.history.unformatted_drives.insert(fresh);
        }
        seat.drive.iter().chain([&gone]).for_each(|drive| self.desired_states.set(*drive, None));
        // The seat gets the new drive even if formatting failed. That drive has the slot, so
        // requests for it must fail with the reason why it does not serve.
        self.sizes.measure().await;
        self.drives.reseat(at, fresh);
        formatted
    }

    /// Sets the files in a directory aside, if `set_aside` is true, to make it blank for a new
    /// drive.
    async fn clear(&self, path: &str, set_aside: bool) -> Result<(), String> {
        if !set_aside {
            return Ok(());
        }
        let path = path.to_owned();
        let faults = self.faults.clone();
        self.blocking(move |directories| {
            let contents = directories.contents(&path);
            directories.set_aside(&path)?;
            if let DirectoryContents::Formatted { drive, .. } = contents {
                faults.note_set_aside(drive);
            }
            Ok(())
        })
        .await
    }

    /// Waits until the drive of a seat is closed.
    async fn closed(&self, at: usize) -> Result<(), String> {
        let is_open = || {
            let seats = self.drives.seats();
            seats.get(at).is_some_and(|seat| seat.serves || seat.is_busy)
        };
        let begun = Instant::now();
        while is_open() {
            if begun.elapsed() > CLOSE_WAIT {
                return Err(
                    "its files are still in use by the device; they will be moved aside when \
                     they are released"
                        .to_owned(),
                );
            }
            tokio::time::sleep(CLOSE_POLL).await;
        }
        Ok(())
    }
}

/// The status of a directory whose new drive cannot join its set.
///
/// A quorum error quotes the status of every missing drive. That error's text must not become a
/// drive's status: with several blank disks, each status would quote all the others again in every
/// round.
fn replacement_failure(error: &StoreError) -> String {
    match error {
        StoreError::BelowQuorum { set, need, have, .. } => format!(
            "a new drive cannot join set {set}, which has {have} of the {need} drives needed for \
             that; bring the missing drives back or, if they are gone for good, run `adminctl set \
             recover {set} --dead DRIVE...` (`adminctl set list` shows the full command)"
        ),
        other => other.to_string(),
    }
}
