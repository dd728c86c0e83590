//! Reads from the messages of version 0.2 what later versions send in a field. Call these functions
//! only if that field is missing. They can be deleted when 0.2 is no longer supported.

use crate::{drive::DriveCause, error::ErrorCause};

/// The cause of an error response.
#[must_use]
pub fn error_cause(message: &str) -> Option<ErrorCause> {
    if message.contains("adminctl level raise") {
        return Some(ErrorCause::LevelTooLow);
    }
    message.contains(" lacks drives: need ").then_some(ErrorCause::NoQuorum)
}

/// Why a drive is out of service.
#[must_use]
pub fn drive_cause(reason: &str) -> DriveCause {
    if reason.starts_with("an operator took it out") {
        DriveCause::Operator
    } else if reason.contains("`adminctl drive accept`") {
        DriveCause::LostWrites
    } else {
        DriveCause::Other
    }
}

/// The warning which says that a node cannot unwrap the key ring.
pub(crate) fn unwrap_failure(warnings: &[String]) -> Option<&String> {
    warnings.iter().find(|warning| warning.contains("unwrap"))
}

/// Whether an import skipped an entry that the cluster does not have.
#[must_use]
pub fn is_left_out(why: &str) -> bool {
    why.contains("identity provider") || why.contains("expired")
}

/// Whether a move between pools waits for free space.
#[must_use]
pub fn waits_for_space(cause: &str) -> bool {
    cause.contains("the move waits for free space")
}
