//! Staged parts: new encodings of an object's parts, which wait for the revision that refers to
//! them.
//!
//! They are the parts of an upload that has no register. The upload's ID identifies them as staged
//! and contains the time of staging. Their metadata is the ID of the object's version.
//!
//! INV-ENCODE-2: a *sweep* (see `cleanup`) seals that version before it frees the staged parts. The
//! revision is conditional on the version's ballot, so the revision is either chosen before the
//! seal or never. Clocks only decide how soon a sweep interrupts a node that is still encoding the
//! parts.

use bytes::Bytes;
use holdfast_engine_api::{StoreError, error::damaged};
use holdfast_register::Candidate;
use holdfast_types::{
    EntryKind, OperationId, VersionId, codec::CodecError, limits, remote_size::remote_size_in,
};

use crate::set::{scan::OpenEntryPolicy, sets::Sets};

use super::parts::UploadParts;

/// The upper 48 bits of the upload ID of staged parts. Other upload IDs practically never have this
/// value there. A client's upload ID has a time in these bits, and the IDs that moves between pools
/// use are hashes.
const MARK: u128 = 0xffff_7374_6167;

/// Sweeps leave staged parts alone for this long, which is enough for 5 GiB at 2 MB/s.
const KEPT_SECONDS: u32 = 3_600;

/// A new upload ID for staged parts.
pub(crate) fn draw_staging_id(sets: &Sets) -> OperationId {
    let seconds = u128::from(seconds_of(sets.now_micros()));
    OperationId(MARK << 80 | seconds << 48 | u128::from(sets.seams.random.next_u64() >> 16))
}

/// The metadata of a part that is staged for `version`.
pub(crate) fn staged_metadata(version: VersionId) -> Bytes {
    // The first byte keeps drives from mistaking the version ID for a lock record.
    [&[0][..], &version.0.to_be_bytes()].concat().into()
}

const fn seconds_of(micros: u64) -> u32 {
    (micros / 1_000_000) as u32
}

pub(super) const fn is_staged(upload: UploadParts<'_>) -> bool {
    upload.at.upload.0 >> 80 == MARK
}

/// Whether the node that staged the parts may still be working on them: they are recent, and their
/// version still needs a new encoding or is coming back from a tier.
pub(super) async fn may_be_in_use(upload: UploadParts<'_>) -> Result<bool, StoreError> {
    let UploadParts { set, at } = upload;
    let staged = (at.upload.0 >> 48) as u32;
    if staged.abs_diff(seconds_of(set.drives.clock.wall_micros())) >= KEPT_SECONDS {
        return Ok(false);
    }
    let Some(version) = staged_version(upload).await? else { return Ok(true) };
    let current = set.read(at.stamp, &at.object(), Some(version)).await?;
    let parity = set.quorum().stored_parity();
    Ok(current.is_some_and(|Candidate { entry, .. }| {
        entry.parts.iter().any(|part| part.geometry.is_narrow(parity))
            || remote_size_in(&entry.metadata).is_some_and(|size| size > entry.body_len())
    }))
}

/// Seals the version that the parts were staged for, and returns its ID. Returns `None` if no
/// staged part is left.
pub(super) async fn seal_staged(upload: UploadParts<'_>) -> Result<Option<VersionId>, StoreError> {
    let Some(version) = staged_version(upload).await? else { return Ok(None) };
    upload.set.seal(upload.at.stamp, &upload.at.object(), version).await?;
    Ok(Some(version))
}

async fn staged_version(upload: UploadParts<'_>) -> Result<Option<VersionId>, StoreError> {
    let parts = upload.registers(0, limits::PARTS_MAX, &OpenEntryPolicy::Leave).await?;
    let live = parts.iter().find(|(_, part)| part.entry.kind == EntryKind::Put);
    let Some((key, part)) = live else { return Ok(None) };
    let id = part.entry.metadata.last_chunk();
    let id = id.ok_or_else(|| damaged(key, &CodecError::Truncated))?;
    Ok(Some(VersionId(u128::from_be_bytes(*id))))
}
