//! Keys that are valid in S3, but that a destination cannot store.

use bytes::Bytes;
use holdfast_remote::s3::{CallBody, CallError, PooledClient, S3Call};

/// Whether the error says that no object can have this key or prefix.
pub(crate) fn is_key_refusal(error: &CallError) -> bool {
    let codes = ["XMinioInvalidObjectName", "XMinioInvalidResourceName", "KeyTooLongError"];
    codes.iter().any(|code| error.has_code(code))
}

/// Whether the server refuses the key of this GET. The response to a HEAD has no error code.
pub(crate) async fn refuses_key(client: &PooledClient, get: S3Call) -> Result<bool, CallError> {
    let get = get.header("range", "bytes=0-0");
    match Box::pin(client.send(&get, CallBody::Whole(Bytes::new()))).await {
        Err(error) if error.is_transient() => Err(error),
        outcome => Ok(outcome.is_err_and(|error| is_key_refusal(&error))),
    }
}
