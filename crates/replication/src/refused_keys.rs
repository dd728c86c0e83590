//! Keys that are valid in S3, but that a destination cannot store.

use bytes::Bytes;
use holdfast_remote::s3::{CallBody, CallError, PooledClient, S3Call, XmlElement};
use holdfast_s3_gateway::destinations::{DestinationKind, RemoteDestination};
use http::{Method, header::ETAG};

use crate::client::object_call;

/// MinIO stores the key `a/` as `a` with this suffix.
const MINIO_DIRECTORY_SUFFIX: &str = "__XLDIR__";

/// No object has this key. The error for it names the key that the server has looked for.
const PROBE_KEY: &str = "/holdfast-probe//absent";

/// How a server reads the key in a request's path.
enum KeyHandling {
    Exact,
    /// As Garage does.
    DropsLeadingSlashes,
    /// Drops a leading slash, and refuses `//`, `.` and `..`.
    Minio,
    /// Merges slashes and backslashes, and resolves `.` and `..`, as SeaweedFS does.
    CleansPaths,
}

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

/// Whether the destination would read this key as a path, and refuse it or take it for another key.
/// No request may name such a key, because it could read, overwrite or delete another object.
///
/// Only an unusual key costs requests: up to two GETs that show how the server treats slashes.
pub(crate) async fn misreads_key(
    client: &PooledClient,
    destination: &RemoteDestination,
    key: &str,
) -> Result<bool, CallError> {
    let is_unclean = key.starts_with('/')
        || key.contains("//")
        || key.split('/').any(|segment| matches!(segment, "." | ".."));
    let is_misread_by_minio = is_unclean || key.ends_with(MINIO_DIRECTORY_SUFFIX);
    let is_misread_as_path = is_unclean || key.contains('\\');
    let is_holdfast = matches!(destination.kind, DestinationKind::Holdfast | DestinationKind::Site);
    if is_holdfast || !(is_misread_by_minio || is_misread_as_path) {
        return Ok(false);
    }
    Ok(match Box::pin(probe_key_handling(client, destination)).await? {
        KeyHandling::Exact => false,
        KeyHandling::DropsLeadingSlashes => key.starts_with('/'),
        KeyHandling::Minio => is_misread_by_minio,
        KeyHandling::CleansPaths => is_misread_as_path,
    })
}

async fn probe_key_handling(
    client: &PooledClient,
    destination: &RemoteDestination,
) -> Result<KeyHandling, CallError> {
    let get = |key: &str| object_call(destination, Method::GET, &destination.bucket, key);
    // A server that drops the slash returns the bucket's listing, which has no ETag.
    let lists_bucket = match client.send(&get("/"), CallBody::Whole(Bytes::new())).await {
        Ok(response) => !response.headers().contains_key(ETAG),
        Err(error) if error.has_code("NoSuchKey") => false,
        Err(error) if is_key_refusal(&error) => return Ok(KeyHandling::Minio),
        Err(error) => return Err(error),
    };
    let response = client.exchange(&get(PROBE_KEY), CallBody::Whole(Bytes::new())).await?;
    let status = response.status();
    let body = client.read_whole(response.into_body()).await?;
    let error = XmlElement::parse(&body).unwrap_or_default();
    match (error.text_of("Code"), error.text_of("Key")) {
        ("NoSuchKey", "" | PROBE_KEY) if lists_bucket => Ok(KeyHandling::DropsLeadingSlashes),
        ("NoSuchKey", "" | PROBE_KEY) => Ok(KeyHandling::Exact),
        ("NoSuchKey", _) => Ok(KeyHandling::CleansPaths),
        _ => Err(client.refused(status, &body)),
    }
}
