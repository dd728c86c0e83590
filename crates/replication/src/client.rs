//! The S3 client of a destination, and the address of an object there.

use std::sync::Arc;

use holdfast_remote::{
    HttpClient,
    s3::{PooledClient, S3Call, S3Endpoint, ServerRole},
};
use holdfast_s3_gateway::destinations::{DestinationKind, DestinationRegistry, RemoteDestination};
use holdfast_sigv4::sign::Credentials;
use holdfast_types::seam::Clock;
use http::Method;

/// Without it, MinIO forwards a request for a missing version to its own replication target.
const MINIO_PROXY: &str = "x-minio-source-proxy-request";

/// A new client of a destination, which need not be stored yet.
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

/// The path of such a request, not escaped yet.
pub(crate) fn object_path(
    destination: &RemoteDestination,
    source_bucket: &str,
    key: &str,
) -> String {
    let bucket = match destination.kind {
        DestinationKind::Site => source_bucket,
        _ => &destination.remote_bucket,
    };
    if key.is_empty() { format!("/{bucket}") } else { format!("/{bucket}/{key}") }
}
