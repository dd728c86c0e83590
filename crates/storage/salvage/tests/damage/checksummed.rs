//! Changes a drive's structures and corrects their checksums, so that the changes reach the code
//! behind the checks. The layouts are those of `docs/internals/format`.

use std::ops::Range;

use holdfast_drive::{
    device::BLOCK,
    log::batch::{BatchHeader, HEADER_BYTES},
};
use holdfast_types::mutant::Mutants;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::stored::DriveFiles;

const FOOTER_BYTES: usize = 160;

/// Bytes of a file that one checksum covers.
#[derive(Debug)]
pub struct ChecksummedRange {
    path: String,
    range: Range<usize>,
    checksum: ChecksumPlace,
}

#[derive(Debug)]
enum ChecksumPlace {
    /// It follows the bytes, and begins with this salt.
    After(Vec<u8>),
    /// It is in the batch header that precedes them.
    InHeader(BatchHeader),
}

impl ChecksummedRange {
    /// All ranges of a file, except for the bodies of objects.
    pub fn find(path: &str, bytes: &[u8]) -> Vec<Self> {
        let at = |start: usize, salt: Vec<u8>| {
            let mut hash = Xxh3::new();
            hash.update(&salt);
            let length = bytes[start..].windows(17).position(|window| {
                hash.update(&window[..1]);
                hash.digest128().to_be_bytes() == window[1..]
            })?;
            let checksum = ChecksumPlace::After(salt);
            Some(Self { path: path.to_owned(), range: start..start + length + 1, checksum })
        };
        let mut found = Vec::new();
        if path.starts_with("runs/") {
            let footer = bytes.len() - FOOTER_BYTES;
            let mut start = 0;
            // The blocks, the separators and the filter follow each other.
            let salt = |kind: u8, number: u64| {
                [&bytes[footer + 8..footer + 32], &[kind], &number.to_be_bytes()].concat()
            };
            for kind in 0..3 {
                for number in 0.. {
                    let Some(next) = at(start, salt(kind, number)) else { break };
                    start = next.range.end + 16;
                    found.push(next);
                }
            }
            found.extend(at(footer, salt(3, 0)));
            assert!(found.len() >= 4, "{found:?}");
            return found;
        }
        for start in (0..bytes.len()).step_by(BLOCK).filter(|at| bytes[*at..].starts_with(b"HF")) {
            found.extend(at(start, Vec::new()));
            if let Ok((header, _)) = BatchHeader::decode(&bytes[start..]) {
                let range = start + HEADER_BYTES..start + HEADER_BYTES + header.length as usize;
                let checksum = ChecksumPlace::InHeader(header);
                found.push(Self { path: path.to_owned(), range, checksum });
            }
        }
        found
    }

    /// Changes a few adjacent bytes, and keeps the length.
    pub fn mutate(&self, files: &mut DriveFiles, mutants: &Mutants) {
        let file = files.get_mut(&self.path).unwrap();
        let Range { start, end } = self.range;
        let from = start + mutants.below(end - start);
        let window = &mut file[from..end.min(from + (1 << mutants.below(6)))];
        let changed = match mutants.below(4) {
            0 => vec![0xff; window.len()],
            _ => mutants.next(&[window.to_vec()]),
        };
        println!("{} at {from}: {changed:02x?}", self.path);
        window.iter_mut().zip(changed).for_each(|(byte, new)| *byte = new);
        self.correct_checksum(file);
    }

    pub fn correct_checksum(&self, file: &mut [u8]) {
        let Range { start, end } = self.range;
        match &self.checksum {
            ChecksumPlace::After(salt) => {
                let checksum = xxh3_128(&[salt, &file[start..end]].concat());
                file[end..end + 16].copy_from_slice(&checksum.to_be_bytes());
            }
            ChecksumPlace::InHeader(header) => {
                let header = BatchHeader { body: xxh3_128(&file[start..end]), ..*header };
                file[start - HEADER_BYTES..start].copy_from_slice(&header.encode().0);
            }
        }
    }
}
