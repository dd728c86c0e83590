//! Maps offsets in the plaintext of a stream to offsets in its stored form. A stream is encrypted
//! in *segments*, each with its own authentication tag.
//!
//! ```text
//! object metadata | stored body
//! header (40)     | 65,480 bytes, tag (16) | 65,520 bytes, tag (16) | ... | the rest, tag (16)
//! ```
//!
//! A full segment takes 64 KiB including its tag. The first segment is 40 bytes shorter, because
//! the header counts towards its 64 KiB. The last segment is empty only if the whole plaintext is.

use std::ops::Range;

/// The length of a stream's header.
pub const HEADER_BYTES: usize = 40;

/// The length of a segment's tag.
pub(crate) const TAG_BYTES: usize = 16;

/// The length of a full segment with its tag.
const SEGMENT_BYTES: u64 = 64 << 10;

/// The plaintext in a full segment other than the first.
const PLAIN_BYTES: u64 = SEGMENT_BYTES - TAG_BYTES as u64;

/// The stored length of `size` bytes of plaintext, without the header.
#[must_use]
pub const fn stored_len(size: u64) -> u64 {
    size.saturating_add(count(size) * TAG_BYTES as u64)
}

/// The inverse of [`stored_len`]. `None` if no stream has this length.
#[must_use]
pub fn plain_len(stored: u64) -> Option<u64> {
    let count = stored.checked_add(HEADER_BYTES as u64)?.div_ceil(SEGMENT_BYTES);
    stored.checked_sub(count * TAG_BYTES as u64).filter(|size| stored_len(*size) == stored)
}

/// The stored bytes that are needed to decrypt `range` of a plaintext of `size` bytes.
#[must_use]
pub fn stored_range(size: u64, range: &Range<u64>) -> Range<u64> {
    let segments = covering(size, range);
    let stored_start = |index| start(index).min(size) + index * TAG_BYTES as u64;
    stored_start(segments.start)..stored_start(segments.end)
}

/// The number of segments of a plaintext of `size` bytes.
pub(crate) const fn count(size: u64) -> u64 {
    size.saturating_add(HEADER_BYTES as u64).div_ceil(PLAIN_BYTES)
}

/// The plaintext offset at which a segment starts.
pub(crate) const fn start(index: u64) -> u64 {
    (index * PLAIN_BYTES).saturating_sub(HEADER_BYTES as u64)
}

/// The segments that hold `range`. An empty plaintext still has one segment, so that its tag is
/// checked.
pub(crate) fn covering(size: u64, range: &Range<u64>) -> Range<u64> {
    assert!(range.start <= range.end && range.end <= size, "a range is inside its plaintext");
    let first = (range.start + HEADER_BYTES as u64) / PLAIN_BYTES;
    if range.is_empty() && size > 0 { 0..0 } else { first..count(range.end) }
}
