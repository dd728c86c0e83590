//! The Xet chunks of stored files, with which a client skips what the repository has.
//!
//! A *chunk list* is an object with one line of JSON that names a stored file, and then the file's
//! chunks. It is only a hint, because a commit checks the SHA-256 of whatever it assembles. Clients
//! are told that the file consists of xorbs, the *slices*, whose names start with that of the list.

use bytes::Bytes;
use holdfast_hub_format::{
    CHUNK_DIGITS, HubListing, HubStore as _, chunk_list_key, chunk_list_name,
};
use holdfast_hub_xet::chunk::{self, XetChunk};
use holdfast_macros::dyn_async;
use http::Method;

use super::{
    request::{PushResult, RepoPush},
    staging::{RepoObject, json_of},
};

/// A smaller file is sent again, which is cheaper than a second object for it.
pub(super) const LISTED_BYTES_MIN: u64 = 1 << 20;

/// The chunks of a file's first 64 GB or so. Their list has 36 MiB.
pub(super) const LISTED_CHUNKS_MAX: usize = 1 << 20;

const SLICE_CHUNKS: usize = 512;
const SLICE_DIGITS: usize = 8;

/// Checkpoints of one model often start with the same chunk. The newest of a page are offered.
const OFFERED_LISTS_MAX: usize = 16;
const SEARCHED_LISTS_MAX: usize = 1_000;

pub(super) struct ChunkList {
    name: String,
    pub(super) object: RepoObject,
    pub(super) chunks: Vec<XetChunk>,
}

impl ChunkList {
    /// The name and the chunks of each slice.
    pub(super) fn slices(&self) -> Vec<(String, &[XetChunk])> {
        let slices = self.chunks.chunks(SLICE_CHUNKS).enumerate();
        slices.map(|(number, it)| (format!("{}{number:0SLICE_DIGITS$x}", self.name), it)).collect()
    }
}

/// The names of the newest lists of files that start with `chunk`, the newest first.
#[dyn_async]
pub(super) async fn find(push: &RepoPush, chunk: &str) -> PushResult<Vec<String>> {
    let start = &chunk[..CHUNK_DIGITS];
    let mut listing = HubListing::new(&push.client, chunk_list_key(&push.repository, start));
    let mut lists = Vec::new();
    while lists.len() < SEARCHED_LISTS_MAX
        && let Some(object) = listing.next_entry().await?
    {
        lists.push((object.modified, format!("{start}{}", object.path)));
    }
    lists.sort();
    Ok(lists.into_iter().rev().take(OFFERED_LISTS_MAX).map(|it| it.1).collect())
}

/// `None` if the list is missing or not valid, or its file is gone or was replaced.
#[dyn_async]
pub(super) async fn read(push: &RepoPush, name: &str) -> PushResult<Option<ChunkList>> {
    let stored = push.repo().read(&chunk_list_key(&push.repository, name)).await?;
    let Some(list) = stored.and_then(|(_, bytes)| parse(name, &bytes)) else { return Ok(None) };
    let key = list.object.key(push);
    // Under another name, a wrong list could not be found to delete it.
    if chunk_list_name(&push.repository, name, &key) != name {
        return Ok(None);
    }
    let etag = push.client.current_etag(&key).await?;
    Ok((etag.as_ref() == Some(&list.object.etag)).then_some(list))
}

/// The list that has the slice of this name.
pub(super) async fn read_for_slice(push: &RepoPush, slice: &str) -> PushResult<Option<ChunkList>> {
    read(push, &slice[..slice.len() - SLICE_DIGITS]).await
}

/// Stores the list of an object, unless it is there. Without it, the file is only sent again.
#[dyn_async]
pub(super) async fn record(push: &RepoPush, object: &RepoObject, chunks: &[XetChunk]) {
    let Some(first) = chunks.first() else { return };
    let repository = &push.repository;
    let name = chunk_list_name(repository, &first.name(), &object.key(push));
    let key = chunk_list_key(repository, &name);
    let content = Bytes::from([json_of(object), vec![b'\n'], chunk::encode(chunks)].concat());
    if push.repo().read(&key).await.is_ok_and(|it| it.is_some_and(|(_, old)| old == content)) {
        return;
    }
    if let Err(error) = push.client.request(Method::PUT, &key, &[], content).await {
        tracing::debug!(%error, key, "cannot store the chunks of a file");
    }
}

fn parse(name: &str, bytes: &[u8]) -> Option<ChunkList> {
    let (json, rest) = bytes.split_at(bytes.iter().take(4_096).position(|it| *it == b'\n')?);
    let object = serde_json::from_slice(json).ok()?;
    Some(ChunkList { name: name.to_owned(), object, chunks: chunk::decode(&rest[1..])? })
}
