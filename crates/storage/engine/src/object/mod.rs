//! The operations on objects: put, get, delete, copy and list.
//!
//! | module | holds |
//! |---|---|
//! | `store` | the engine's implementation of [`ObjectStore`](holdfast_engine_api::ObjectStore) |
//! | `put`, `get`, `delete` | objects, their versions and delete markers |
//! | `entry_cache` | the entries of multipart objects that were read recently |
//! | `incoming` | the received body of a PUT, until its entry is written |
//! | `replica`, `replica_delete` | the versions and deletes that another store sends |
//! | `document` | cluster documents, which belong to no bucket |
//! | `copy` | copies to objects and to parts |
//! | `rewrite` | new metadata for the same bytes: revisions, and copies onto the same key |
//! | `rewrap` | new envelopes for encrypted objects |
//! | `exchange` | freeing the bytes of a version that is in a tier, and storing them again |
//! | `source` | reading versions for replication, and storing their status |
//! | `digested` | bodies that compute their ETag and checksum |
//! | `list`, `list_merge` | listings over all sets, and the merge of their scans |
//! | `range` | the byte range of a request |

mod copy;
mod delete;
mod digested;
pub(crate) mod document;
pub(crate) mod entry_cache;
pub(crate) mod exchange;
mod get;
mod incoming;
mod list;
mod list_merge;
mod put;
mod range;
mod replica;
mod replica_delete;
mod rewrap;
mod rewrite;
mod source;
pub mod store;

use std::sync::{Arc, OnceLock, Weak};

use holdfast_engine_api::{
    ObjectMeta, StoreError, api::KeyVersion, keys::KeyRing, remote_body::RemoteBodyReader,
    replication::ExpiryGuard,
};
use holdfast_register::Candidate;
use holdfast_types::{EntryKind, limits};

use crate::{bucket::Buckets, set::sets::Sets};

use self::entry_cache::EntryCache;

/// The objects of all buckets.
#[derive(Clone)]
pub(crate) struct Objects {
    pub(crate) sets: Arc<Sets>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) keys: Arc<KeyRing>,
    pub(crate) entries: Arc<EntryCache>,
    pub(crate) expiry: Arc<ExpiryGuard>,
    pub(crate) remote_bodies: Arc<OnceLock<Weak<dyn RemoteBodyReader>>>,
}

/// S3: "The object key name ... up to 1,024 bytes long".
pub(crate) fn check_key(key: &[u8]) -> Result<(), StoreError> {
    if key.len() > limits::KEY_BYTES_MAX { Err(StoreError::KeyTooLong) } else { Ok(()) }
}

/// An object version or delete marker with its record.
fn key_version(live: &Candidate) -> Result<KeyVersion, StoreError> {
    let meta = ObjectMeta::from_bytes(&live.entry.metadata).map_err(|error| {
        let message = format!("cannot read the metadata of version {}: {error}", live.version);
        StoreError::Internal { message }
    })?;
    let is_delete_marker = live.entry.kind == EntryKind::DeleteMarker;
    Ok(KeyVersion { version: meta.version_id(live.version), is_delete_marker, meta })
}
