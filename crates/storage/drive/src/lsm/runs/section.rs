//! Reads a section of a run in pieces. A *section* is either the run's separators (the lower bound
//! of each block's keys) or its Bloom filter. Its size has no fixed limit.
//!
//! These reads bypass the page cache. A node keeps the sections of its runs in memory anyway, and
//! filling the cache would cost more CPU time than all the rest of opening the run.

use crate::device::{AlignedBuf, DiskError, DiskErrorKind, DiskFile};

use super::format::{CHECKSUM_BYTES, RunPart, RunSalt};

/// The offset of a section, and its length including the checksum.
pub type SectionSpan = (u64, u64);

/// Reads a section in pieces of at most `piece_bytes`, and passes them to `take`. Returns `false`
/// if `take` rejects a piece, or if the section is truncated or fails its checksum.
///
/// # Errors
/// When the device fails.
pub(crate) fn read_section(
    file: &dyn DiskFile,
    (seal, place): (RunSalt, RunPart),
    (offset, len): SectionSpan,
    piece_bytes: usize,
    mut take: impl FnMut(&[u8]) -> bool,
) -> Result<bool, DiskError> {
    let Some(mut left) = len.checked_sub(CHECKSUM_BYTES as u64) else { return Ok(false) };
    let read_all = |at, bytes: &mut [u8]| match file.read_medium(at, bytes) {
        Err(error) if error.kind == DiskErrorKind::Short => Ok(false),
        other => other.map(|()| true),
    };
    let (mut sealing, mut at) = (seal.begin(place), offset);
    let piece_bytes = piece_bytes as u64;
    let mut piece = AlignedBuf::zeroed(left.min(piece_bytes) as usize);
    while left > 0 {
        // Read up to the next multiple of `piece_bytes`, so that all but the first and last piece
        // are aligned and need no copy.
        let bytes = &mut piece[..left.min(piece_bytes - at % piece_bytes) as usize];
        if !read_all(at, bytes)? {
            return Ok(false);
        }
        sealing.update(bytes);
        if !take(bytes) {
            return Ok(false);
        }
        at += bytes.len() as u64;
        left -= bytes.len() as u64;
    }
    let mut sum = [0; CHECKSUM_BYTES];
    Ok(read_all(at, &mut sum)? && sum == sealing.checksum())
}
