//! Classifies the failures of drives, so that no error message calls a drive missing when it was
//! only busy or had promised a higher ballot.

use holdfast_drive_api::DriveError;
use holdfast_register::Refusal;
use holdfast_types::ErrorClass;

/// The kinds of failure that at least one drive has returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct FailureKinds {
    /// A drive has no free space.
    pub(crate) full: bool,
    /// A drive did not reply, or failed for a reason not listed here.
    pub(crate) absent: bool,
    /// A drive is overloaded.
    pub(crate) busy: bool,
    /// Another write of the key had a higher ballot.
    pub(crate) outbid: bool,
    /// An uploaded shard is gone: its drive restarted, or another write replaced its entry.
    pub(crate) upload_lost: bool,
    /// A drive does not hold the multipart upload in the phase that the write needs.
    pub(crate) upload_not_open: bool,
}

impl FailureKinds {
    /// Records a drive's error.
    pub(crate) fn note(&mut self, error: &DriveError) {
        match error {
            DriveError::Refused { refusal: Refusal::UploadLost, .. } => self.upload_lost = true,
            DriveError::Refused { refusal: Refusal::UploadNotOpen, .. } => {
                self.upload_not_open = true;
            }
            DriveError::Refused { refusal, .. } => self.outbid |= refusal.winner().is_some(),
            DriveError::Failed { class: ErrorClass::Full, .. } => self.full = true,
            DriveError::Failed { class: ErrorClass::Overloaded, .. } => self.busy = true,
            DriveError::Failed { .. } => self.absent = true,
        }
    }

    /// Describes the contention or overload that prevented a quorum. `None` if there was neither,
    /// or if a drive was absent or full.
    pub(crate) const fn contention_message(self) -> Option<&'static str> {
        match self {
            Self { full: true, .. } | Self { absent: true, .. } => None,
            Self { outbid: true, .. } => Some("concurrent writes to the key interfered"),
            Self { busy: true, .. } => Some("its drives are overloaded"),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{Ballot, DriveId};

    use super::*;

    /// Contention is reported only if no drive is absent or full.
    #[test]
    fn who_answers_is_there() {
        let drive = DriveId(1);
        let refused = |refusal| DriveError::Refused { drive, refusal };
        let outbid = refused(Refusal::Stale { highest: Ballot::ZERO });
        let failed = |class| DriveError::failed(drive, class, "");
        let busy = failed(ErrorClass::Overloaded);
        let contention_message = |answers: &[&DriveError]| {
            let mut reasons = FailureKinds::default();
            answers.iter().for_each(|error| reasons.note(error));
            reasons.contention_message()
        };
        assert!(
            contention_message(&[&outbid, &busy])
                .is_some_and(|why| why.contains("concurrent writes"))
        );
        assert!(contention_message(&[&busy]).is_some_and(|why| why.contains("are overloaded")));
        assert_eq!(contention_message(&[&outbid, &failed(ErrorClass::TimedOut)]), None);
        assert_eq!(contention_message(&[&busy, &failed(ErrorClass::Full)]), None);
        assert_eq!(contention_message(&[&refused(Refusal::UploadLost)]), None);
    }
}
