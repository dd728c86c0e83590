//! Objects: what clients put, get, delete, copy and list.
//!
//! | module | holds |
//! |---|---|
//! | `store` | the [`ObjectStore`](crate::ObjectStore) of an engine: admission, then one component |
//! | `put`, `get`, `delete` | objects of unversioned buckets |
//! | `document` | documents of the cluster, beside all buckets |
//! | `copy` | copies of objects, and into parts |
//! | `rewrite` | the same bytes under another record: copies onto themselves, annotations |
//! | `digested` | bodies that digest what passes |
//! | `list`, `list_merge` | LIST over all sets; the pure merge behind it |
//! | `range` | which bytes a request wants |

mod copy;
mod delete;
mod digested;
mod document;
mod get;
mod list;
mod list_merge;
mod put;
mod range;
mod rewrite;
pub mod store;

use std::sync::Arc;

use holdfast_types::limits;

use crate::{bucket::Buckets, error::StoreError, set::sets::Sets};

/// The objects of all buckets.
pub(crate) struct Objects {
    pub(crate) sets: Arc<Sets>,
    pub(crate) buckets: Arc<Buckets>,
}

/// S3: "The object key name ... up to 1,024 bytes long".
pub(crate) fn check_key(key: &[u8]) -> Result<(), StoreError> {
    if key.len() > limits::KEY_BYTES_MAX { Err(StoreError::KeyTooLong) } else { Ok(()) }
}
