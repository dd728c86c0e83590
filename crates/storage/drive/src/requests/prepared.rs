//! [`PreparedRequest`]: a request, with the results of the work that can be done without the
//! drive's lock. The caller does that work before the drive is locked, and frees the request after
//! the drive is unlocked.
//!
//! A *decision* is one attempt to process a request under the drive's lock. An *encoded key* is a
//! register's key without the version at its end.

use bytes::Bytes;
use holdfast_drive_api::{DriveRequest, ShardSource};
use holdfast_types::{DriveId, Entry, VersionId, codec::Writer};

use crate::lsm::{front::key_of, prefetched::Prefetched};

use super::checks::{check_entry, check_inline};

/// The usual length of an encoded entry without its metadata.
const ENTRY_BYTES: usize = 112;

/// A request that is ready to be decided.
pub struct PreparedRequest {
    pub(crate) request: DriveRequest,
    pub(crate) derived: DerivedFields,
    /// The records that have already been read from the sorted runs for this request.
    pub(crate) prefetched: Prefetched,
}

/// The values that are computed from a request alone. Fields that do not apply to the request are
/// empty.
#[derive(Default)]
pub(crate) struct DerivedFields {
    /// The encoded key.
    pub key: Bytes,
    /// The encoded register that the request changes.
    pub register: Bytes,
    /// The encoded entry that the request stores.
    pub entry: Vec<u8>,
    /// The drive for which the inline shard has passed [`check_inline`].
    pub verified_for: Option<DriveId>,
}

impl PreparedRequest {
    /// Encodes the request's key and entry.
    #[must_use]
    pub fn new(request: DriveRequest) -> Self {
        Self { derived: DerivedFields::of(&request), request, prefetched: Prefetched::default() }
    }

    /// Verifies the request's inline shard, so that the decision need not. If the shard fails,
    /// nothing is reported here: the decision checks it again and reports the error.
    pub fn verify_shard(&mut self, drive: DriveId) {
        let (key, entry, shard, source) = match &self.request {
            DriveRequest::Accept(it) => (&it.key, &it.entry, it.shard, &it.source),
            DriveRequest::Install(it) => (&it.key, &it.entry, it.shard, &it.source),
            _ => return,
        };
        if let ShardSource::Inline(bytes) = source
            && entry.geometry.has_data()
            && check_entry(key, entry, shard).is_ok()
            && check_inline(drive, entry, shard, bytes).is_ok()
        {
            self.derived.verified_for = Some(drive);
        }
    }

    /// Moves the request out so that it can be parked, that is, kept for a later retry. This leaves
    /// a placeholder in `self`, which the caller must drop without using it.
    pub(crate) fn take(&mut self) -> Self {
        std::mem::replace(self, Self::new(DriveRequest::Facts))
    }

    /// The encoded key, if the request is about one.
    pub(crate) fn key(&self) -> Option<&Bytes> {
        Some(&self.derived.key).filter(|key| !key.is_empty())
    }
}

impl DerivedFields {
    fn of(request: &DriveRequest) -> Self {
        let Some(key) = request.key() else { return Self::default() };
        let changing = |version: VersionId, entry: Option<&Entry>| {
            let register = Bytes::from(key.encode_register(version));
            let key = register.slice_ref(key_of(&register));
            Self { key, register, entry: entry.map(encode).unwrap_or_default(), verified_for: None }
        };
        match request {
            DriveRequest::Accept(it) => changing(it.version, Some(&it.entry)),
            DriveRequest::Install(it) => changing(it.version, Some(&it.entry)),
            DriveRequest::Settle(it) => changing(it.version, None),
            DriveRequest::Purge(it) => changing(it.version, None),
            _ => Self { key: key.encode().into(), ..Self::default() },
        }
    }
}

fn encode(entry: &Entry) -> Vec<u8> {
    let mut out = Writer::with_capacity(ENTRY_BYTES + entry.metadata.len());
    entry.encode(&mut out);
    out.into_bytes()
}
