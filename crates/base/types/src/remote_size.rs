//! The *remote size* of an object's entry: the stored size of a body that is in a tier. Drives
//! count it in the bucket's usage, which a transition therefore does not change.
//!
//! It follows the [lock record](crate::lock) and the [event note](crate::note), if there are any.
//! It is a valid protobuf field, number 34, which readers of the remaining metadata skip.
//!
//! ```text
//! 0x91 0x02 | size u64, little-endian
//! ```

use crate::note::after_note;

const HEADER: [u8; 2] = [0x91, 0x02];

/// The remote size in an entry's metadata, if there is one.
#[must_use]
pub fn remote_size_in(metadata: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(*after_note(metadata).strip_prefix(&HEADER)?.first_chunk()?))
}

/// Returns the record of `size`, followed by `message`.
#[must_use]
pub fn with_remote_size(message: &[u8], size: u64) -> Vec<u8> {
    [&HEADER[..], &size.to_le_bytes(), message].concat()
}
