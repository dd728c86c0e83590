//! Keys that are valid in S3, but that a destination cannot store.

use bytes::Bytes;
use holdfast_remote::s3::{CallBody, CallError, PooledClient, S3Call, XmlElement};
use holdfast_services::destinations::{DestinationKind, RemoteDestination};
use http::{
    HeaderValue, Method,
    header::{ETAG, SERVER},
};

use crate::client::{is_listed, object_call};

/// MinIO stores the key `a/` as `a` with this suffix.
const MINIO_DIRECTORY_SUFFIX: &str = "__XLDIR__";

/// No object has this key. The error for it names the key that the server has looked for.
const PROBE_KEY: &str = "/holdfast-probe//absent";

/// How a server reads the key in a request's path.
enum KeyHandling {
    Exact,
    /// Drops the slashes at the start of a key, as Garage does.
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
/// Only an unusual key costs requests: up to three GETs that show how the server treats slashes.
pub(crate) async fn misreads_key(
    client: &PooledClient,
    destination: &RemoteDestination,
    key: &str,
) -> Result<bool, CallError> {
    let directory = clean_directory(key);
    let key = destination.remote_key(key);
    let is_unclean = key.starts_with('/')
        || key.contains("//")
        || key.split('/').any(|segment| matches!(segment, "." | ".."));
    let is_misread_by_minio = is_unclean || key.ends_with(MINIO_DIRECTORY_SUFFIX);
    let is_misread_as_path = is_unclean || key.contains('\\');
    let is_holdfast = matches!(destination.kind, DestinationKind::Holdfast | DestinationKind::Site);
    if is_holdfast || !(is_misread_by_minio || is_misread_as_path) {
        return Ok(false);
    }
    Ok(match Box::pin(probe_key_handling(client, destination, directory)).await? {
        KeyHandling::Exact => false,
        KeyHandling::DropsLeadingSlashes => key.starts_with('/'),
        KeyHandling::Minio => is_misread_by_minio,
        KeyHandling::CleansPaths => is_misread_as_path,
    })
}

/// The leading directories of a key that every server reads alike.
fn clean_directory(key: &str) -> &str {
    let is_clean =
        |it: &&str| it.ends_with('/') && !matches!(*it, "/" | "./" | "../") && !it.contains('\\');
    &key[..key.split_inclusive('/').take_while(is_clean).map(str::len).sum::<usize>()]
}

/// Finds out how the server reads keys. The probe's key is within `directory`, because the access
/// key may be limited to a prefix.
async fn probe_key_handling(
    client: &PooledClient,
    destination: &RemoteDestination,
    directory: &str,
) -> Result<KeyHandling, CallError> {
    let get = |key: &str| object_call(destination, Method::GET, &destination.bucket, key);
    let is_at_root = destination.remote_key(directory).is_empty();
    // A server that drops the slash returns the bucket's listing, which has no ETag.
    let lists_bucket = is_at_root
        && match client.send(&get("/"), CallBody::Whole(Bytes::new())).await {
            Ok(response) => !response.headers().contains_key(ETAG),
            Err(error) if error.has_code("NoSuchKey") => false,
            Err(error) if is_key_refusal(&error) => return Ok(KeyHandling::Minio),
            Err(error) => return Err(error),
        };
    let key = [directory, PROBE_KEY].concat();
    let response = client.exchange(&get(&key), CallBody::Whole(Bytes::new())).await?;
    let status = response.status();
    let server = response.headers().get(SERVER).map(HeaderValue::as_bytes);
    let is_seaweedfs = server.is_some_and(|name| name.starts_with(b"SeaweedFS"));
    let body = client.read_whole(response.into_body()).await?;
    let error = XmlElement::parse(&body).unwrap_or_default();
    let is_unchanged = ["", destination.remote_key(&key).as_str()].contains(&error.text_of("Key"));
    let refusal = client.refused(status, &body);
    match error.text_of("Code") {
        "NoSuchKey" if !is_unchanged || is_seaweedfs => Ok(KeyHandling::CleansPaths),
        "NoSuchKey"
            if !is_at_root && Box::pin(cleans_paths_at_root(client, destination)).await? =>
        {
            Ok(KeyHandling::CleansPaths)
        }
        "NoSuchKey" if lists_bucket => Ok(KeyHandling::DropsLeadingSlashes),
        "NoSuchKey" => Ok(KeyHandling::Exact),
        // This is how AWS hides a missing object from an access key that may list only a prefix.
        "AccessDenied" if !is_listed(client, destination, &key).await? => Ok(KeyHandling::Exact),
        _ if is_key_refusal(&refusal) => Ok(KeyHandling::Minio),
        _ => Err(refusal),
    }
}

/// Detects SeaweedFS behind a proxy that hides its `Server` header. SeaweedFS reveals that it
/// cleans paths only for a key with a leading slash, so this probes at the root of the bucket. An
/// access key that is limited to a prefix is refused there, and the result is then `false`.
async fn cleans_paths_at_root(
    client: &PooledClient,
    destination: &RemoteDestination,
) -> Result<bool, CallError> {
    let whole = RemoteDestination { remote_prefix: String::new(), ..destination.clone() };
    let get = object_call(&whole, Method::GET, &destination.bucket, PROBE_KEY);
    let response = client.exchange(&get, CallBody::Whole(Bytes::new())).await?;
    let status = response.status();
    let body = client.read_whole(response.into_body()).await?;
    let refusal = client.refused(status, &body);
    if refusal.is_transient() {
        return Err(refusal);
    }
    Ok(XmlElement::parse(&body).unwrap_or_default().text_of("Key") == &PROBE_KEY[1..])
}
