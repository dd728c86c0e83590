//! Converts between gRPC statuses and drive errors, and decides whether a failed call may have been
//! executed.

use bytes::Bytes;
use holdfast_drive_api::DriveError;
use holdfast_proto::{RELEASE_MIN, WireError, status, v1};
use holdfast_types::{DriveId, ErrorClass};
use prost::Message;
use tonic::Status;

use crate::wire;

use super::auth::AuthError;

/// The header of an authentication failure that says whether the clocks differ too much.
const CLOCK_SKEW: &str = "holdfast-clock-skew";

/// The failure of a whole call, as its caller sees it.
#[derive(Debug, Clone)]
pub enum CallFault {
    /// The peer refused the call, and did not execute it.
    Refused(DriveError),
    /// The call was certainly not sent.
    NotSent(String),
    /// The call may have been sent and executed.
    Lost(String),
}

impl CallFault {
    /// Classifies the status of a call that was handed to a connection.
    #[must_use]
    pub fn of(status: &Status) -> Self {
        match status::class_named(status) {
            Some(class) => Self::Refused(error_of(status, class)),
            None if never_connected(status) => Self::NotSent(status.message().to_owned()),
            None => Self::Lost(describe(status)),
        }
    }

    /// The error that each request of the call gets.
    #[must_use]
    pub fn error(&self, node: &str, drive: DriveId) -> DriveError {
        let (class, message) = match self {
            Self::Refused(DriveError::Failed { drive: DriveId::NIL, class, message }) => {
                (*class, message)
            }
            Self::Refused(refused) => return refused.clone(),
            Self::NotSent(why) => (ErrorClass::Unavailable, why),
            Self::Lost(why) => (ErrorClass::TimedOut, why),
        };
        DriveError::failed(drive, class, format!("call to {node} failed: {message}"))
    }

    /// Whether the peer's fabric denied the call, as it does if it does not know the session.
    #[must_use]
    pub(crate) fn is_denied(&self) -> bool {
        let by_the_fabric = DriveId::NIL;
        match self {
            Self::Refused(DriveError::Failed { drive, class, .. }) => {
                *drive == by_the_fabric && *class == ErrorClass::Denied
            }
            _ => false,
        }
    }
}

fn error_of(status: &Status, class: ErrorClass) -> DriveError {
    let details = v1::DriveError::decode(status.details()).ok();
    let details = details.filter(|_| !status.details().is_empty());
    details
        .and_then(|message| wire::read_drive_error(&message).ok())
        .unwrap_or_else(|| DriveError::failed(DriveId::NIL, class, status.message()))
}

/// Whether the connection could not even be made.
fn never_connected(status: &Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(cause) = source {
        if cause.is::<tonic::ConnectError>() {
            return true;
        }
        source = cause.source();
    }
    false
}

/// The message of a status, followed by those of its causes that it does not already contain.
pub(crate) fn describe(status: &Status) -> String {
    let mut text = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    text
}

/// An error of a drive as the status of a whole call or stream.
#[must_use]
pub fn status_of(error: &DriveError) -> Status {
    let details = Bytes::from(wire::drive_error(error).encode_to_vec());
    status::status(error.class(), error.to_string(), details)
}

/// A refusal by the fabric itself.
#[must_use]
pub fn refusal(class: ErrorClass, message: impl Into<String>) -> Status {
    status::status(class, message, Bytes::new())
}

/// The refusal of a peer whose newest protocol version is below [`holdfast_proto::PROTOCOL_MIN`].
pub(crate) fn too_old(peer: &str, protocol: u32) -> Status {
    let message = format!(
        "{peer} runs a release before {RELEASE_MIN} (fabric protocol {protocol}), and only \
         consecutive releases can run together; upgrade the cluster through {RELEASE_MIN}, or stop \
         all nodes and gateways and start them with the same release"
    );
    refusal(ErrorClass::Unsupported, message)
}

impl From<AuthError> for Status {
    fn from(error: AuthError) -> Self {
        let mut status = refusal(ErrorClass::Denied, error.to_string());
        let is_skewed = matches!(error, AuthError::Skewed { .. });
        status.metadata_mut().insert(CLOCK_SKEW, u16::from(is_skewed).into());
        status
    }
}

/// Whether a handshake failed because the clocks differ too much.
pub(crate) fn is_clock_skew(status: &Status) -> bool {
    status.metadata().get(CLOCK_SKEW).is_some_and(|value| value == "1")
}

/// Whether the peer closed the connection because it accepts only TLS.
pub(crate) fn requires_tls(status: &Status) -> bool {
    std::iter::successors(std::error::Error::source(status), |cause| (*cause).source())
        .filter_map(|cause| cause.downcast_ref::<h2::Error>())
        .any(|error| error.reason() == Some(h2::Reason::INADEQUATE_SECURITY))
}

/// A malformed message as a status.
#[must_use]
pub fn malformed(error: &WireError) -> Status {
    refusal(ErrorClass::Invalid, error.to_string())
}
