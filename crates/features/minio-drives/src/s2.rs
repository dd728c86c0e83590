//! Splits an S2 stream into its chunks, which `minlz` decompresses. That crate's stream reader is
//! not used, because it allocates the size that a chunk claims before checking it, and recurses for
//! every chunk that it skips.

use std::io::{self, Cursor, Read};

/// The format's limit for the size of a chunk after decompression.
const PLAIN_BYTES_MAX: usize = 4 << 20;

const COMPRESSED: u8 = 0;
const UNCOMPRESSED: u8 = 1;

/// The stream's identifier, padding and the index have types from this one upward.
const SKIPPABLE: u8 = 0x80;

/// Decompresses an S2 stream. The caller must know the decompressed size, because reading beyond
/// the last chunk is an error.
pub(crate) struct S2Reader<R> {
    stream: R,
    plain: Cursor<Vec<u8>>,
}

impl<R: Read> S2Reader<R> {
    pub(crate) fn new(stream: R) -> Self {
        Self { stream, plain: Cursor::default() }
    }

    fn read_chunk(&mut self) -> io::Result<Vec<u8>> {
        let mut header = [0; 4];
        self.stream.read_exact(&mut header)?;
        let length = u32::from_le_bytes(header) >> 8;
        let mut chunk = Vec::new();
        self.stream.by_ref().take(length.into()).read_to_end(&mut chunk)?;
        let fits = |data| minlz::decode_len(data).is_ok_and(|(size, _)| size <= PLAIN_BYTES_MAX);
        let (checksum, plain) = match (header[0], chunk.split_first_chunk()) {
            (SKIPPABLE.., _) => return Ok(Vec::new()),
            (UNCOMPRESSED, Some((checksum, data))) => (checksum, data.to_vec()),
            (COMPRESSED, Some((checksum, data))) if fits(data) => {
                (checksum, minlz::decode(data).map_err(io::Error::other)?)
            }
            _ => return Err(io::Error::other("an S2 chunk has an invalid type or size")),
        };
        if minlz::crc::crc(&plain) != u32::from_le_bytes(*checksum) {
            return Err(io::Error::other("checksum mismatch in an S2 chunk"));
        }
        Ok(plain)
    }
}

impl<R: Read> Read for S2Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.plain.position() == self.plain.get_ref().len() as u64 {
            self.plain = Cursor::new(self.read_chunk()?);
        }
        self.plain.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_abc(before: &[u8], checksum: u32) -> io::Result<[u8; 3]> {
        let stream =
            [b"\xff\x06\0\0S2sTwO", before, b"\x01\x07\0\0", &checksum.to_le_bytes(), b"abc"];
        let mut plain = [0; 3];
        S2Reader::new(&stream.concat()[..]).read_exact(&mut plain).map(|()| plain)
    }

    #[test]
    fn many_padding_chunks_do_not_overflow_the_stack() {
        let padding = b"\xfe\0\0\0".repeat(100_000);
        assert_eq!(&read_abc(&padding, minlz::crc::crc(b"abc")).unwrap(), b"abc");
    }

    #[test]
    fn oversized_and_corrupt_chunks_are_refused() {
        let error = read_abc(b"\0\x08\0\0\0\0\0\0\xff\xff\xff\x7f", 0).unwrap_err();
        assert!(error.to_string().contains("invalid type or size"), "{error}");
        assert!(read_abc(b"", 0).unwrap_err().to_string().contains("checksum mismatch"));
    }
}
