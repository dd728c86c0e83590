//! Objects: what clients put, get, delete, copy and list.
//!
//! | module | holds |
//! |---|---|
//! | `store` | the [`ObjectStore`](holdfast_engine_api::ObjectStore) of an engine: admission, then one component |
//! | `put`, `get`, `delete` | objects, their versions and delete markers |
//! | `entry_cache` | the entries of multipart objects that were read recently |
//! | `incoming` | the received body of a PUT, until its entry is written |
//! | `replica`, `replica_delete` | the versions and deletes of another store |
//! | `document` | documents of the cluster, beside all buckets |
//! | `copy` | copies of objects, and into parts |
//! | `rewrite` | the same bytes under another record: copies onto themselves, annotations |
//! | `rewrap` | new envelopes for encrypted objects |
//! | `source` | versions as the sender of replication reads and marks them |
//! | `digested` | bodies that digest what passes |
//! | `list`, `list_merge` | LIST over all sets; the pure merge behind it |
//! | `range` | which bytes a request wants |

mod copy;
mod delete;
mod digested;
pub(crate) mod document;
pub(crate) mod entry_cache;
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

use std::sync::Arc;

use holdfast_engine_api::{
    ObjectMeta, StoreError, api::KeyVersion, keys::KeyRing, replication::ExpiryGuard,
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
