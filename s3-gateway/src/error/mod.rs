//! Maps the store's errors to S3's error codes, and builds S3 errors. AWS's messages are in
//! [`messages`].

use holdfast_engine_api::{StoreError, error::DeleteMarker};
use holdfast_types::{ErrorCause, replica};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use s3s::{S3Error, S3ErrorCode, StdError};

pub(crate) mod messages;
pub(crate) mod refusal_log;

use crate::{dates, idle_timeout::IdleTimeout};

/// Extra XML elements of an error, besides its code and message. They reach the client only if the
/// error does not pass through s3s.
#[derive(Debug, thiserror::Error)]
#[error("{0:?}")]
pub(crate) struct ErrorElements(pub(crate) Vec<(&'static str, String)>);

/// The S3 code and status of `error`.
#[must_use]
pub(crate) fn code_of(error: &StoreError) -> (&'static str, StatusCode) {
    use StatusCode as S;
    match error {
        StoreError::NoSuchBucket { .. } => ("NoSuchBucket", S::NOT_FOUND),
        StoreError::NoSuchKey { .. } => ("NoSuchKey", S::NOT_FOUND),
        StoreError::NoSuchVersion => ("NoSuchVersion", S::NOT_FOUND),
        StoreError::NoSuchUpload => ("NoSuchUpload", S::NOT_FOUND),
        StoreError::BucketExists { .. } => ("BucketAlreadyOwnedByYou", S::CONFLICT),
        StoreError::InvalidBucketState { .. } => ("InvalidBucketState", S::CONFLICT),
        StoreError::BucketNotEmpty { .. } => ("BucketNotEmpty", S::CONFLICT),
        StoreError::AccessDenied { .. } | StoreError::ObjectLocked { .. } => {
            ("AccessDenied", S::FORBIDDEN)
        }
        StoreError::StaleReplica { .. } => (replica::STALE, S::CONFLICT),
        StoreError::ReplicaLockConflict { .. } => (replica::LOCK_CONFLICT, S::CONFLICT),
        StoreError::IsDeleteMarker(_) => ("MethodNotAllowed", S::METHOD_NOT_ALLOWED),
        StoreError::PreconditionFailed { .. } => ("PreconditionFailed", S::PRECONDITION_FAILED),
        StoreError::NotModified { .. } => ("NotModified", S::NOT_MODIFIED),
        StoreError::ConditionalConflict => ("ConditionalRequestConflict", S::CONFLICT),
        StoreError::InvalidArgument { .. } => ("InvalidArgument", S::BAD_REQUEST),
        StoreError::InvalidRequest { .. } => ("InvalidRequest", S::BAD_REQUEST),
        StoreError::NoSuchKmsKey { .. } => ("KMS.NotFoundException", S::BAD_REQUEST),
        StoreError::KeyUnavailable { .. } | StoreError::TierUnavailable { .. } => {
            ("ServiceUnavailable", S::SERVICE_UNAVAILABLE)
        }
        StoreError::KeyTooLong => ("KeyTooLongError", S::BAD_REQUEST),
        StoreError::EntityTooLarge => ("EntityTooLarge", S::BAD_REQUEST),
        StoreError::QuotaExceeded { .. } => ("XMinioAdminBucketQuotaExceeded", S::BAD_REQUEST),
        StoreError::PartTooSmall { .. } => ("EntityTooSmall", S::BAD_REQUEST),
        StoreError::InvalidPart { .. } => ("InvalidPart", S::BAD_REQUEST),
        StoreError::InvalidPartOrder => ("InvalidPartOrder", S::BAD_REQUEST),
        StoreError::InvalidRange { .. } => ("InvalidRange", S::RANGE_NOT_SATISFIABLE),
        StoreError::BodyRejected { code, .. } => (code, body_status(code)),
        StoreError::BelowQuorum { .. } | StoreError::Unknown { .. } | StoreError::Full { .. } => {
            ("ServiceUnavailable", S::SERVICE_UNAVAILABLE)
        }
        // The engine retries on these errors itself, so they normally do not get here. A retry by
        // the client is safe.
        StoreError::BucketChanged { .. }
        | StoreError::SetChanged { .. }
        | StoreError::UploadNotOpen => ("OperationAborted", S::CONFLICT),
        StoreError::Overloaded { .. }
        | StoreError::BucketRecreated
        | StoreError::DefaultEncryptionChanged
        | StoreError::LeadingSlashChanged => ("SlowDown", S::SERVICE_UNAVAILABLE),
        StoreError::Unsupported { .. } | StoreError::LevelTooLow { .. } => {
            ("NotImplemented", S::NOT_IMPLEMENTED)
        }
        StoreError::Internal { .. } => ("InternalError", S::INTERNAL_SERVER_ERROR),
    }
}

/// The human-readable message. For some errors, it includes the next step.
fn message_of(error: &StoreError) -> String {
    match error {
        StoreError::BodyRejected { message, .. }
        | StoreError::InvalidArgument { message }
        | StoreError::InvalidRequest { message } => message.clone(),
        StoreError::BelowQuorum { .. } => {
            format!("{error}; bring the missing drives back, or retry later")
        }
        StoreError::Overloaded { .. } => {
            format!("{error}; retry later with fewer concurrent requests")
        }
        StoreError::Unknown { .. } => {
            format!("{error}; the request may have taken effect, so check before you retry")
        }
        // The advice comes first, because `message` has a line for every drive of the set.
        StoreError::Full { message } => {
            format!("no space: add a pool to the cluster, or delete objects ({message})")
        }
        StoreError::ConditionalConflict => {
            format!("{error}; check the object's current state, then retry")
        }
        StoreError::Internal { message } => {
            tracing::error!(%message, "request failed with an internal error");
            "the server log has details under this request ID".to_owned()
        }
        _ => error.to_string(),
    }
}

/// Converts `error` to an S3 error with its headers, and logs it if it is `Internal` or its status
/// is 503.
pub(crate) fn s3_error(error: StoreError) -> S3Error {
    refusal_log::note(&error);
    let (code, status) = code_of(&error);
    let mut answer = coded(code, status, message_of(&error));
    let mut headers = HeaderMap::new();
    match &error {
        StoreError::NoSuchKey { delete_marker } => describe_marker(&mut headers, *delete_marker),
        StoreError::IsDeleteMarker(marker) => {
            describe_marker(&mut headers, Some(*marker));
            insert(&mut headers, header::LAST_MODIFIED, &dates::http_date(marker.modified_micros));
            headers.insert(header::ALLOW, HeaderValue::from_static("DELETE"));
        }
        StoreError::InvalidRange { size } => {
            insert(&mut headers, header::CONTENT_RANGE, &format!("bytes */{size}"));
        }
        StoreError::NotModified { etag, modified_micros } => {
            insert(&mut headers, header::ETAG, &format!("\"{etag}\""));
            insert(&mut headers, header::LAST_MODIFIED, &dates::http_date(*modified_micros));
        }
        StoreError::Overloaded { .. }
        | StoreError::BucketRecreated
        | StoreError::DefaultEncryptionChanged
        | StoreError::LeadingSlashChanged => {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        StoreError::LevelTooLow { .. } => {
            answer = with_elements(answer, &[("Cause", ErrorCause::LevelTooLow.name())]);
        }
        StoreError::BelowQuorum { .. } => {
            answer = with_elements(answer, &[("Cause", ErrorCause::NoQuorum.name())]);
        }
        StoreError::Full { .. } => {
            answer = with_elements(answer, &[("Cause", ErrorCause::NoSpace.name())]);
        }
        _ => {}
    }
    if !headers.is_empty() {
        // These headers replace the ones that s3s would set.
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/xml"));
        answer.set_headers(headers);
    }
    answer
}

fn describe_marker(headers: &mut HeaderMap, marker: Option<DeleteMarker>) {
    let is_marker = if marker.is_some() { "true" } else { "false" };
    headers.insert("x-amz-delete-marker", HeaderValue::from_static(is_marker));
    if let Some(DeleteMarker { version, .. }) = marker {
        insert(headers, header::HeaderName::from_static("x-amz-version-id"), &version.to_string());
    }
}

/// An error with a code that s3s may not know.
pub(crate) fn coded(code: &str, status: StatusCode, message: impl Into<String>) -> S3Error {
    let code = S3ErrorCode::from_bytes(code.as_bytes()).unwrap_or(S3ErrorCode::InternalError);
    let mut error = S3Error::with_message(code, message.into());
    error.set_status_code(status);
    error
}

/// An error with status 400.
pub(crate) fn invalid(code: &str, message: impl Into<String>) -> S3Error {
    coded(code, StatusCode::BAD_REQUEST, message)
}

/// An error with status 403. Without `message`, the response gets AWS's message for the code.
pub(crate) fn denied(
    code: &str,
    message: Option<&str>,
    elements: &[(&'static str, &str)],
) -> S3Error {
    with_elements(
        coded(code, StatusCode::FORBIDDEN, message.unwrap_or_default().to_owned()),
        elements,
    )
}

/// Adds elements to an error.
pub(crate) fn with_elements(mut error: S3Error, elements: &[(&'static str, &str)]) -> S3Error {
    let elements = elements.iter().map(|(name, value)| (*name, (*value).to_owned()));
    error.set_source(Box::new(ErrorElements(elements.collect())));
    error
}

/// The `Detail` element of an error.
pub(crate) fn detail_of(error: &S3Error) -> Option<&str> {
    let elements = error.source().and_then(|source| source.downcast_ref::<ErrorElements>());
    let ErrorElements(elements) = elements?;
    elements.iter().find(|(name, _)| *name == "Detail").map(|(_, detail)| detail.as_str())
}

/// The error for an invalid bucket name.
pub(crate) fn bucket_name(name: &str) -> S3Error {
    let detail = "a bucket name must have 3 to 63 lower-case letters, digits, dots and hyphens";
    with_elements(invalid("InvalidBucketName", detail), &[("BucketName", name)])
}

/// The error for an operation or feature that is not implemented.
pub(crate) fn not_implemented(what: &str) -> S3Error {
    coded("NotImplemented", StatusCode::NOT_IMPLEMENTED, format!("{what} is not implemented"))
}

/// The error for a header whose feature is not implemented.
pub(crate) fn header_not_implemented(what: &str) -> S3Error {
    let message = messages::of_header(what);
    coded("NotImplemented", StatusCode::NOT_IMPLEMENTED, message)
}

fn body_status(code: &str) -> StatusCode {
    match code {
        "SignatureDoesNotMatch" | "InvalidAccessKeyId" => StatusCode::FORBIDDEN,
        "NotImplemented" => StatusCode::NOT_IMPLEMENTED,
        "InternalError" => StatusCode::INTERNAL_SERVER_ERROR,
        "ServiceUnavailable" => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    }
}

fn insert(headers: &mut HeaderMap, name: header::HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.insert(name, value);
    }
}

/// The error for a body that is not accepted.
pub(crate) fn rejected(code: &'static str, message: &str) -> StoreError {
    StoreError::BodyRejected { code, message: message.to_owned() }
}

/// The error for a body whose connection ended or timed out.
pub(crate) fn cut_off(error: &StdError) -> StoreError {
    if error.is::<IdleTimeout>() {
        return rejected("RequestTimeout", "");
    }
    rejected("IncompleteBody", "")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A missing quorum is a 503, with the set and the drives in the message.
    #[test]
    fn below_quorum_names_set_and_drives() {
        let error = StoreError::BelowQuorum {
            set: holdfast_types::SetIndex(3),
            need: 9,
            have: 7,
            detail: "node-2 /mnt/a is down".to_owned(),
        };
        let answer = s3_error(error);
        assert_eq!(answer.status_code(), Some(StatusCode::SERVICE_UNAVAILABLE));
        let message = answer.message().unwrap();
        for word in ["set 3", "need 9", "have 7", "/mnt/a"] {
            assert!(message.contains(word), "{message}");
        }
    }

    #[test]
    fn a_full_store_says_what_to_do() {
        let answer = s3_error(StoreError::Full { message: "set 3 needs 9 drives".to_owned() });
        assert_eq!(answer.status_code(), Some(StatusCode::SERVICE_UNAVAILABLE));
        let (message, _) =
            messages::message_and_detail("ServiceUnavailable", answer.message().unwrap());
        assert!(
            message.starts_with("no space: add a pool") && message.contains("set 3"),
            "{message}"
        );
        let ErrorElements(elements) = answer.source().unwrap().downcast_ref().unwrap();
        assert_eq!(*elements, [("Cause", "NoSpace".to_owned())]);
    }

    #[test]
    fn codes_that_s3s_does_not_know_keep_their_name() {
        let error = StoreError::BodyRejected {
            code: "XAmzContentSHA256Mismatch",
            message: "differs".to_owned(),
        };
        assert_eq!(s3_error(error).code().as_str(), "XAmzContentSHA256Mismatch");
    }
}
