//! The S3 client of a destination, and the address of an object there.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, future::select_ok};
use holdfast_remote::{
    HttpClient,
    s3::{CallBody, CallError, PooledClient, S3Call, S3Endpoint, ServerRole, expect_root},
};
use holdfast_services::destinations::{DestinationKind, DestinationRegistry, RemoteDestination};
use holdfast_sigv4::{sign::Credentials, text::decode_query};
use holdfast_types::seam::Clock;
use http::Method;

/// Unless this header is sent, MinIO forwards a request for a missing version to its own
/// replication target.
const MINIO_PROXY: &str = "x-minio-source-proxy-request";

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Creates a client for a destination. The destination need not be in `registry` yet.
///
/// # Errors
/// Why the destination's settings cannot be used.
pub fn connect(
    registry: &DestinationRegistry,
    destination: &RemoteDestination,
    clock: &Arc<dyn Clock>,
) -> Result<PooledClient, String> {
    let http = HttpClient::new(registry.connector(destination)?);
    let credentials = Credentials {
        access_key: destination.access_key.clone(),
        secret_key: destination.secret_key.clone(),
        region: destination.region.clone(),
    };
    let mut endpoints = Vec::new();
    for url in &destination.endpoints {
        let mut endpoint = S3Endpoint::new(url, credentials.clone(), clock.clone())
            .ok_or_else(|| format!("{url} is not of the form http(s)://HOST[:PORT]"))?;
        endpoint.is_virtual_hosted = destination.is_virtual_hosted;
        endpoints.push(endpoint);
    }
    if endpoints.is_empty() {
        return Err("the destination has no URL".to_owned());
    }
    Ok(PooledClient::with_endpoints(http, endpoints, ServerRole::Destination))
}

/// Whether any node of another Holdfast cluster responds soon.
pub(crate) async fn responds(client: &PooledClient, destination: &RemoteDestination) -> bool {
    let call = S3Call::new(Method::HEAD, "/_health/live");
    let probe = || async {
        let response = client.exchange(&call, CallBody::Whole(Bytes::new())).await;
        response.is_ok_and(|it| !it.status().is_server_error()).then_some(()).ok_or(())
    };
    // The client rotates through its endpoints, so this probes each of them. The extra request
    // allows for a pooled connection that the server has closed.
    let probes = (0..=destination.endpoints.len()).map(|_| probe().boxed());
    matches!(tokio::time::timeout(PROBE_TIMEOUT, select_ok(probes)).await, Ok(Ok(_)))
}

/// A request about the copy of an object, or about its bucket if `key` is empty.
pub(crate) fn object_call(
    destination: &RemoteDestination,
    method: Method,
    source_bucket: &str,
    key: &str,
) -> S3Call {
    let call = S3Call::new(method, &object_path(destination, source_bucket, key));
    match destination.kind {
        DestinationKind::Minio => call.header(MINIO_PROXY, "false"),
        _ => call,
    }
}

/// The path of the request that [`object_call`] builds, not escaped yet.
pub(crate) fn object_path(
    destination: &RemoteDestination,
    source_bucket: &str,
    key: &str,
) -> String {
    let bucket = match destination.kind {
        DestinationKind::Site => source_bucket,
        _ => &destination.remote_bucket,
    };
    let prefix = &destination.remote_prefix;
    if key.is_empty() { format!("/{bucket}") } else { format!("/{bucket}/{prefix}{key}") }
}

/// A request that lists the first key under `prefix` at a bucket's destination. `prefix` is given
/// as at the source, and the destination's own prefix is added to it.
pub(crate) fn first_key_call(destination: &RemoteDestination, prefix: &str) -> S3Call {
    object_call(destination, Method::GET, &destination.bucket, "")
        .query("list-type", "2")
        .query("max-keys", "1")
        .query("encoding-type", "url")
        .optional("prefix", &destination.remote_key(prefix))
}

/// Whether a bucket's destination lists a key. A HEAD cannot always tell: AWS returns 403 for a
/// missing object if the caller may list only a prefix.
pub(crate) async fn is_listed(
    client: &PooledClient,
    destination: &RemoteDestination,
    key: &str,
) -> Result<bool, CallError> {
    let call = first_key_call(destination, key);
    let response = Box::pin(client.fetch_once(&call, Bytes::new())).await?;
    let list = expect_root(response.body(), "ListBucketResult")?;
    let first = list.child("Contents").map_or("", |object| object.text_of("Key"));
    let wanted = destination.remote_key(key);
    Ok(first == wanted || *decode_query(first) == *wanted.as_bytes())
}
