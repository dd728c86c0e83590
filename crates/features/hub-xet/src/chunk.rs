//! The hash by which a client recognizes a chunk that it need not send.

/// The size of the largest chunk.
pub const CHUNK_BYTES_MAX: usize = 128 << 10;

/// The size of a chunk's stored form: its hash, and its length in little-endian order.
pub const RECORD_BYTES: usize = 36;

/// The key that Xet's specification prescribes for the BLAKE3 hash of a chunk. It is not secret.
const HASH_KEY: [u8; 32] = [
    0x66, 0x97, 0xf5, 0x77, 0x5b, 0x95, 0x50, 0xde, 0x31, 0x35, 0xcb, 0xac, 0xa5, 0x97, 0x18, 0x1c,
    0x9d, 0xe4, 0x21, 0x10, 0x9b, 0xeb, 0x2b, 0x58, 0xb4, 0xd0, 0xb0, 0x4b, 0x93, 0xad, 0xf2, 0x29,
];

/// The hash and the length of one chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct XetChunk {
    pub(crate) hash: [u8; 32],
    pub(crate) length: u32,
}

impl XetChunk {
    /// Describes the content of a chunk.
    #[must_use]
    pub fn of(content: &[u8]) -> Self {
        Self { hash: blake3::keyed_hash(&HASH_KEY, content).into(), length: content.len() as u32 }
    }

    /// The hash, as clients write it in URLs.
    #[must_use]
    pub fn name(&self) -> String {
        print_hash(&self.hash)
    }
}

/// The stored form of `chunks`.
#[must_use]
pub fn encode(chunks: &[XetChunk]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(chunks.len() * RECORD_BYTES);
    for chunk in chunks {
        bytes.extend_from_slice(&chunk.hash);
        bytes.extend_from_slice(&chunk.length.to_le_bytes());
    }
    bytes
}

/// The inverse of [`encode`]; `None` if the bytes are cut off, or a length is out of range.
#[must_use]
pub fn decode(bytes: &[u8]) -> Option<Vec<XetChunk>> {
    let (records, []) = bytes.as_chunks::<RECORD_BYTES>() else { return None };
    let parse = |record: &[u8; RECORD_BYTES]| {
        let length = u32::from_le_bytes(*record.last_chunk()?);
        let is_valid = (1..=CHUNK_BYTES_MAX).contains(&(length as usize));
        is_valid.then_some(XetChunk { hash: *record.first_chunk()?, length })
    };
    records.iter().map(parse).collect()
}

/// The offset at which each of the chunks of one xorb ends.
#[must_use]
pub fn ends(chunks: &[XetChunk]) -> Vec<u32> {
    let add = |end: &mut u32, chunk: &XetChunk| {
        *end = end.saturating_add(chunk.length);
        Some(*end)
    };
    chunks.iter().scan(0, add).collect()
}

/// Whether clients ask about the chunk of this name wherever it is in a file. They ask about any
/// other only if a file starts with it.
#[must_use]
pub fn is_sampled(name: &str) -> bool {
    name.get(48..).and_then(|it| u64::from_str_radix(it, 16).ok()).is_some_and(|it| it % 1024 == 0)
}

/// A hash, even a SHA-256, is stored as four little-endian words.
pub(crate) fn print_hash(hash: &[u8]) -> String {
    let bytes: Vec<u8> = hash.chunks(8).flat_map(|word| word.iter().rev().copied()).collect();
    hex::encode(bytes)
}

/// The inverse of [`print_hash`].
pub(crate) fn parse_hash(name: &str) -> Option<[u8; 32]> {
    let mut hash = [0; 32];
    hex::decode_to_slice(name, &mut hash).ok()?;
    hash.chunks_mut(8).for_each(<[u8]>::reverse);
    Some(hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_records_with_valid_lengths_are_decoded() {
        let chunks = [XetChunk::of(b"first"), XetChunk::of(&[0; CHUNK_BYTES_MAX])];
        let stored = encode(&chunks);
        assert_eq!(decode(&stored).as_deref(), Some(&chunks[..]));
        assert_eq!(parse_hash(&chunks[0].name()), Some(chunks[0].hash));
        assert_eq!(decode(&stored[1..]), None);
        assert_eq!(decode(&[0; RECORD_BYTES]), None);
        assert_eq!(decode(&[0xff; RECORD_BYTES]), None);
    }
}
