//! [`live_meta`]: an object's metadata from the entry of its register.

use holdfast_engine_api::{ObjectMeta, StoreError};
use holdfast_register::Candidate;
use holdfast_types::{EntryKind, codec::CodecError};

/// The metadata of the object in `candidate`; `None` if there is no candidate, or it is a tombstone
/// or a delete marker.
pub(crate) fn live_meta(candidate: Option<&Candidate>) -> Result<Option<ObjectMeta>, StoreError> {
    let live = candidate.filter(|found| found.entry.kind == EntryKind::Put);
    let damaged = |error: CodecError| StoreError::Internal {
        message: format!("cannot read the object's metadata: {error}"),
    };
    live.map(|found| ObjectMeta::from_bytes(&found.entry.metadata).map_err(damaged)).transpose()
}
