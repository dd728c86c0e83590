//! The bytes around the files of a tar layer, in POSIX's pax format. Stored digests depend on them,
//! so they must never change.
//!
//! ```text
//! layer: entry ... | 1,024 zeros
//! entry: [pax header | records | padding] | ustar header | content | padding
//! ```

use bytes::Bytes;

const BLOCK_BYTES: usize = 512;

/// The limits of a ustar header's fields.
const NAME_BYTES_MAX: usize = 100;
const SIZE_MAX: u64 = (1 << 33) - 1;

static ZEROS: [u8; 2 * BLOCK_BYTES] = [0; 2 * BLOCK_BYTES];

/// What precedes a file. It belongs to root, everyone may read it, and its time is zero.
pub(super) fn file_header(path: &str, size: u64) -> Bytes {
    if path.is_ascii() && path.len() <= NAME_BYTES_MAX && size <= SIZE_MAX {
        return header(path, size, b'0').into();
    }
    let records = record("path", path) + &record("size", &size.to_string());
    let length = records.len() as u64;
    let own = header("file", if size <= SIZE_MAX { size } else { 0 }, b'0');
    [header("pax", length, b'x'), records.into_bytes(), padding(length).to_vec(), own]
        .concat()
        .into()
}

/// What follows a file.
pub(super) fn padding(size: u64) -> Bytes {
    Bytes::from_static(&ZEROS[..(size.wrapping_neg() % BLOCK_BYTES as u64) as usize])
}

pub(super) fn end() -> Bytes {
    Bytes::from_static(&ZEROS)
}

fn header(name: &str, size: u64, kind: u8) -> Vec<u8> {
    let mut block = vec![0; BLOCK_BYTES];
    let mut put =
        |at: usize, text: &str| block[at..at + text.len()].copy_from_slice(text.as_bytes());
    put(0, name);
    // The mode, the user, the group, the size, the time, and spaces in place of the checksum.
    put(100, &format!("{:07o}\0{:07o}\0{:07o}\0{size:011o}\0{:011o}\0{:8}", 0o644, 0, 0, 0, ""));
    put(257, "ustar\x0000");
    block[156] = kind;
    let sum: u32 = block.iter().copied().map(u32::from).sum();
    block[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
    block
}

/// A record starts with its length, which includes the digits of that length.
fn record(key: &str, value: &str) -> String {
    let rest = format!(" {key}={value}\n");
    let digits = |length: usize| length.to_string().len();
    format!("{}{rest}", rest.len() + digits(rest.len() + digits(rest.len())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_8_gib_has_its_size_in_a_record() {
        assert_eq!(file_header("a", SIZE_MAX).len(), BLOCK_BYTES);
        let header = file_header("a", SIZE_MAX + 1);
        assert_eq!(header.len(), 3 * BLOCK_BYTES);
        assert!(header[BLOCK_BYTES..].starts_with(b"9 path=a\n19 size=8589934592\n\0"));
    }

    #[test]
    fn a_record_starts_with_its_length() {
        for length in 0..1_100 {
            let record = record("path", &"a".repeat(length));
            assert!(record.starts_with(&format!("{} ", record.len())), "{record}");
        }
    }
}
