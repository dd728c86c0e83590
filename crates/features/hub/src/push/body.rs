//! Reads the bodies of a push within their limits.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::{
    limits::{DOCUMENT_BYTES_MAX, DOCUMENT_TIMEOUT, IDLE_TIMEOUT, JSON_BYTES_MAX},
    memory::MemoryLease,
};
use crate::response::{HubError, HubResult};

const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);

/// The next bytes; `None` at the end.
pub(super) async fn next_bytes(body: &mut Incoming) -> HubResult<Option<Bytes>> {
    match timeout(IDLE_TIMEOUT, body.frame()).await {
        Ok(None) => Ok(None),
        Ok(Some(Ok(frame))) => Ok(Some(frame.into_data().unwrap_or_default())),
        _ => Err(HubError::unavailable("the request's body broke off; send it again")),
    }
}

/// Reads a commit or a shard. It takes the memory for the document as it was sent, and parsed.
pub(super) async fn read_document(
    body: &mut Incoming,
    memory: &mut MemoryLease,
) -> HubResult<Vec<u8>> {
    read_whole(body, DOCUMENT_BYTES_MAX, Some(memory)).await
}

pub(super) async fn read_json<T: DeserializeOwned>(body: &mut Incoming) -> HubResult<T> {
    serde_json::from_slice(&read_whole(body, JSON_BYTES_MAX, None).await?)
        .map_err(|why| HubError::bad_request(format!("the request's JSON is not valid: {why}")))
}

async fn read_whole(
    body: &mut Incoming,
    bytes_max: usize,
    mut memory: Option<&mut MemoryLease>,
) -> HubResult<Vec<u8>> {
    let mut whole = Vec::new();
    let reading = async {
        while let Some(bytes) = next_bytes(body).await? {
            let length = whole.len() + bytes.len();
            if length > bytes_max {
                return Err(HubError::too_large(format!(
                    "the request is larger than {} MiB; push fewer files at once",
                    bytes_max >> 20
                )));
            }
            if let Some(memory) = &mut memory {
                memory.grow_to(2 * length).await;
            }
            whole.extend_from_slice(&bytes);
        }
        Ok(())
    };
    let late = |_| HubError::unavailable("the request took too long; push fewer files at once");
    timeout(DOCUMENT_TIMEOUT, reading).await.map_err(late)??;
    Ok(whole)
}

/// Reads what is left of a body. Closing the connection with an unread body could keep the response
/// from reaching the client.
pub(crate) async fn discard_body(body: &mut Incoming) {
    let reading = async { while let Some(Ok(_)) = body.frame().await {} };
    let _ = timeout(DISCARD_TIMEOUT, reading).await;
}
