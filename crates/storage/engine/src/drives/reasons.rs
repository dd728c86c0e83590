//! Why drives did not do what they were asked, told apart: so that no text calls a drive missing that was outbid or busy.

use holdfast_drive_api::DriveError;
use holdfast_register::Refusal;
use holdfast_types::ErrorClass;

/// What came back instead, from any drive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Reasons {
    /// There is no room.
    pub(crate) full: bool,
    /// Silence, or a failure.
    pub(crate) absent: bool,
    /// Too much to do.
    pub(crate) busy: bool,
    /// Another write of the key was ahead.
    pub(crate) outbid: bool,
    /// An uploaded shard is gone: its drive restarted, or another write replaced its entry.
    pub(crate) upload_lost: bool,
    /// A drive does not hold the multipart upload in the phase that the write needs.
    pub(crate) upload_not_open: bool,
}

impl Reasons {
    /// Takes an answer into account.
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

    /// Why there were too few when every drive is there; `None` when one is not.
    pub(crate) const fn crowd(self) -> Option<&'static str> {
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

    /// Goal: a drive that answers is not called missing, and one that is missing is. Method: the table of answers.
    #[test]
    fn who_answers_is_there() {
        let drive = DriveId(1);
        let refused = |refusal| DriveError::Refused { drive, refusal };
        let outbid = refused(Refusal::Stale { highest: Ballot::ZERO });
        let failed = |class| DriveError::failed(drive, class, "");
        let busy = failed(ErrorClass::Overloaded);
        let crowd = |answers: &[&DriveError]| {
            let mut reasons = Reasons::default();
            answers.iter().for_each(|error| reasons.note(error));
            reasons.crowd()
        };
        assert!(crowd(&[&outbid, &busy]).is_some_and(|why| why.contains("concurrent writes")));
        assert!(crowd(&[&busy]).is_some_and(|why| why.contains("are overloaded")));
        assert_eq!(crowd(&[&outbid, &failed(ErrorClass::TimedOut)]), None);
        assert_eq!(crowd(&[&busy, &failed(ErrorClass::Full)]), None);
        assert_eq!(crowd(&[&refused(Refusal::UploadLost)]), None);
    }
}
