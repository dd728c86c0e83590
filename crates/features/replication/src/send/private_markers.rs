//! Keeps the hub's private repositories private at a standby, which has the primary's users.
//!
//! A repository is private while its *marker* exists, but writes are sent in any order, and so are
//! deletes. So each write to such a repository first sends the marker, and the marker's delete
//! waits for the repository's other deletes.

use std::{
    collections::BTreeSet,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use holdfast_engine_api::{
    api::ListObjects,
    replication::{LocalVersion, VersionChange},
};
use holdfast_remote::s3::expect_root;
use holdfast_s3_gateway::hub_bucket::private_marker;
use holdfast_sigv4::text::decode_query;
use holdfast_types::limits::PAGE_KEYS_MAX;
use http::Method;

use super::{
    error::{SendError, SendResult},
    headers,
    transfer::ChangeTransfer,
};
use crate::client::object_call;

/// A marker is sent within the memory of another change. The hub's own markers are empty.
const MARKER_BYTES_MAX: u64 = 64 << 10;

/// Runs before each request that writes or deletes an object of the hub's bucket at a standby.
/// Returns the write of a marker that must be sent first, and the marker's state.
pub(super) async fn prepare(
    transfer: &ChangeTransfer<'_>,
    is_delete: bool,
) -> SendResult<Option<(VersionChange, LocalVersion)>> {
    let marker = private_marker(&String::from_utf8_lossy(transfer.key)).map(Bytes::from);
    // Only the writes of other keys, and the deletes of the marker, can disclose anything.
    let Some(key) = marker.filter(|marker| (marker == transfer.key) == is_delete) else {
        return Ok(None);
    };
    let store = &transfer.context.store;
    let (_, state) = store.version_state(&transfer.change.bucket, &key, None).await?;
    let state = match state.filter(|it| !it.is_delete_marker) {
        Some(state) if !is_delete => state,
        None if is_delete => return require_deletes(transfer).await.map(|()| None),
        _ => return Ok(None),
    };
    let change = VersionChange { key, version: state.version, ..transfer.change.clone() };
    if has_arrived(&transfer.of_change(&change), &state).await {
        return Ok(None);
    }
    if state.meta.size > MARKER_BYTES_MAX || !state.meta.parts.is_empty() {
        return Err(SendError::invalid("the repository's .private must arrive first"));
    }
    Ok(Some((change, state)))
}

/// An earlier marker with the version `null` does not count, because its delete may be in flight.
async fn has_arrived(marker: &ChangeTransfer<'_>, state: &LocalVersion) -> bool {
    let time = UNIX_EPOCH + Duration::from_micros(state.meta.modified_micros);
    let Ok(Some(found)) = marker.head(marker.version_call(Method::HEAD)).await else {
        return false;
    };
    headers::text(&found, "last-modified") == httpdate::fmt_http_date(time)
}

/// Fails while the standby has a key in the marker's repository that the source lacks.
async fn require_deletes(transfer: &ChangeTransfer<'_>) -> SendResult<()> {
    let bucket = &transfer.change.bucket;
    let marker = String::from_utf8_lossy(transfer.key);
    let prefix = marker.trim_end_matches(|it| it != '/');
    let mut known = BTreeSet::from([transfer.key.clone()]);
    let mut list = ListObjects {
        bucket: bucket.clone(),
        prefix: prefix.to_owned().into(),
        limit: PAGE_KEYS_MAX,
        ..ListObjects::default()
    };
    loop {
        let page = transfer.context.store.list_objects(list.clone()).await?;
        known.extend(page.objects.into_iter().map(|object| object.key));
        let Some(next) = page.next else { break };
        list.after = next;
    }
    let mut token = String::new();
    loop {
        let call = object_call(transfer.destination, Method::GET, bucket, "")
            .query("list-type", "2")
            .query("encoding-type", "url")
            .optional("prefix", prefix)
            .optional("continuation-token", &token);
        let page = expect_root(&transfer.request(call).await?, "ListBucketResult")?;
        for object in page.children.iter().filter(|it| it.name == "Contents") {
            let key = decode_query(object.text_of("Key"));
            if !known.contains(&key[..]) {
                return Err(SendError::MarkerNeeded(String::from_utf8_lossy(&key).into_owned()));
            }
        }
        page.text_of("NextContinuationToken").clone_into(&mut token);
        if token.is_empty() {
            return Ok(());
        }
    }
}
