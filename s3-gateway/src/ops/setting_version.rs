//! Conditional changes of bucket settings, which S3 does not have. A client that reads, edits and
//! writes a setting uses them so that it does not undo another client's change.

use holdfast_engine_api::StoreError;
use http::{HeaderMap, HeaderValue};
use s3s::S3Response;
use sha2::{Digest as _, Sha256};

/// The response header with the version of the setting that was read.
const VERSION: &str = "x-holdfast-setting-version";

/// The request header with the version that a PUT or DELETE may replace.
const CONDITION: &str = "x-holdfast-if-setting-version";

/// The response to the GET of a setting whose stored text is `stored`.
pub(super) fn response<T>(output: T, stored: Option<&str>) -> S3Response<T> {
    let mut response = S3Response::new(output);
    let version = HeaderValue::try_from(version_of(stored)).expect("a version is ASCII");
    response.headers.insert(VERSION, version);
    response
}

/// Checks the request's condition, if it has one. A change that is already in place succeeds, so
/// that it can be retried.
pub(super) fn check(
    headers: &HeaderMap,
    stored: Option<&str>,
    wanted: Option<&str>,
) -> Result<(), StoreError> {
    match headers.get(CONDITION) {
        Some(expected) if stored != wanted && *expected != version_of(stored) => {
            Err(StoreError::PreconditionFailed { condition: CONDITION })
        }
        _ => Ok(()),
    }
}

fn version_of(stored: Option<&str>) -> String {
    stored.map_or_else(|| "none".to_owned(), |text| hex::encode(Sha256::digest(text)))
}
