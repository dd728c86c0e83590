//! Sections of a run, fences and filter, gone over piece by piece: they grow with the run, and nothing but the length of
//! the file bounds them.
//!
//! They are read from the medium. Whoever opens a run keeps them in memory, so the page cache would hold them for nobody, and
//! to fill it costs more processor time than all the rest of an opening.

use crate::device::{AlignedBuf, DiskError, DiskErrorKind, DiskFile};

use super::format::{CHECKSUM_BYTES, RunPart, RunSalt};

/// Where a section lies: offset, and length with its checksum.
pub type SectionSpan = (u64, u64);

/// Reads a sealed section in pieces of at most `piece_bytes` and hands them to `take`, which says whether they make
/// sense. `false` when it does not, or what was read is not what was written.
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
        // Up to the next multiple, so that all but the first and the last piece need no copy.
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
