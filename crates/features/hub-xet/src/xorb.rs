//! The chunks of a xorb. Numbers are little-endian.
//!
//! ```text
//! | version, 0 | stored length (3) | scheme | plain length (3) | stored bytes | next chunk ...
//! ```

use bytes::{Buf as _, BytesMut};
use lz4_flex::block::decompress_into_with_dict;

use crate::chunk::CHUNK_BYTES_MAX;

/// The most chunks of a xorb.
pub const CHUNKS_MAX: usize = 8_192;

/// The size of a chunk's header.
pub const HEADER_BYTES: usize = 8;

/// The start of the index that some clients append. The hub does not need it.
const FOOTER_MAGIC: &[u8] = b"XETBLOB";
const FOOTER_BYTES_MAX: usize = 1 << 20;

const PLAIN: u8 = 0;
const LZ4: u8 = 1;
/// LZ4 of the bytes grouped by their position modulo 4, which suits floating-point numbers.
const GROUPED_LZ4: u8 = 2;

const LZ4_MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
const LZ4_BLOCK_CHECKSUMS: u8 = 0x10;
const LZ4_CONTENT_SIZE: u8 = 0x08;
const LZ4_UNCOMPRESSED: u32 = 1 << 31;

/// The header of an uncompressed chunk.
#[must_use]
pub fn plain_header(length: usize) -> [u8; HEADER_BYTES] {
    let [a, b, c, _] = (length as u32).to_le_bytes();
    [0, a, b, c, PLAIN, a, b, c]
}

/// Whether the bytes that follow the last chunk are a footer.
#[must_use]
pub fn is_footer(received: &[u8]) -> bool {
    received.starts_with(FOOTER_MAGIC) && received.len() <= FOOTER_BYTES_MAX
}

/// Takes the first chunk off `received`, and returns its content. `None` if more bytes are needed,
/// or only the footer is left.
///
/// # Errors
/// What is wrong with the chunk.
pub fn take_chunk(received: &mut BytesMut) -> Result<Option<Vec<u8>>, &'static str> {
    let header = received.first_chunk::<HEADER_BYTES>().filter(|_| !is_footer(received));
    let Some(mut header) = header.map(<[u8; HEADER_BYTES]>::as_slice) else { return Ok(None) };
    let version = header.get_u8();
    let stored_length = header.get_uint_le(3) as usize;
    let scheme = header.get_u8();
    let length = header.get_uint_le(3) as usize;
    if version != 0 || scheme > GROUPED_LZ4 {
        return Err("a chunk has an unknown version or compression");
    }
    if !(1..=CHUNK_BYTES_MAX).contains(&length) || stored_length > 2 * CHUNK_BYTES_MAX {
        return Err("a chunk is empty or larger than 128 KiB");
    }
    let Some(stored) = received.get(HEADER_BYTES..HEADER_BYTES + stored_length) else {
        return Ok(None);
    };
    let content = match scheme {
        PLAIN => (stored_length == length).then(|| stored.to_vec()),
        LZ4 => decompress(stored, length),
        _ => decompress(stored, length).map(|grouped| ungroup(&grouped)),
    };
    received.advance(HEADER_BYTES + stored_length);
    content.ok_or("a chunk does not decode to its stated length").map(Some)
}

/// Decodes the blocks of an LZ4 frame into exactly `length` bytes. A decoder of whole frames would
/// allocate the block size that the sender names. Checksums are left to the file's SHA-256.
fn decompress(frame: &[u8], length: usize) -> Option<Vec<u8>> {
    let rest = frame.strip_prefix(&LZ4_MAGIC)?;
    let flags = *rest.first()?;
    let mut rest = rest.get(if flags & LZ4_CONTENT_SIZE == 0 { 3.. } else { 11.. })?;
    let checksum_bytes = if flags & LZ4_BLOCK_CHECKSUMS == 0 { 0 } else { 4 };
    let mut content = vec![0; length];
    let mut filled = 0;
    loop {
        let word = rest.try_get_u32_le().ok()?;
        if word == 0 {
            return (filled == length).then_some(content);
        }
        let (block, after) = rest.split_at_checked((word & !LZ4_UNCOMPRESSED) as usize)?;
        let (earlier, room) = content.split_at_mut(filled);
        filled += if word & LZ4_UNCOMPRESSED == 0 {
            decompress_into_with_dict(block, room, earlier).ok()?
        } else {
            room.get_mut(..block.len())?.copy_from_slice(block);
            block.len()
        };
        rest = after.get(checksum_bytes..)?;
    }
}

/// The first groups have one more byte each if the length is not a multiple of 4.
fn ungroup(grouped: &[u8]) -> Vec<u8> {
    let mut rest = grouped;
    let groups: [&[u8]; 4] = std::array::from_fn(|index| {
        let group;
        (group, rest) = rest.split_at((grouped.len() + 3 - index) / 4);
        group
    });
    let mut content = vec![0; grouped.len()];
    let (words, tail) = content.as_chunks_mut::<4>();
    let [first, second, third, fourth] = groups;
    // In this form, the compiler uses vector instructions.
    for ((((word, a), b), c), d) in words.iter_mut().zip(first).zip(second).zip(third).zip(fourth) {
        *word = [*a, *b, *c, *d];
    }
    for (place, group) in tail.iter_mut().zip(groups) {
        *place = group[fourth.len()];
    }
    content
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grouped_bytes_of_any_length_return_to_their_places() {
        for length in 0..40 {
            let grouped: Vec<u8> = (0..4).flat_map(|group| (group..length).step_by(4)).collect();
            assert_eq!(ungroup(&grouped), Vec::from_iter(0..length));
        }
    }
}
