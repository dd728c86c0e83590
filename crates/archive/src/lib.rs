//! Zip archives of small files in memory. MinIO's tools export users in them, and settings of buckets.
//!
//! An archive is the data of strangers: its files are counted and measured while they are read. Of the format there is
//! what such tools write: files that are stored or deflated, on one disk, of less than 4 GiB (APPNOTE.TXT, 4.3).

use std::io::{Read as _, Write as _};

use flate2::{Compression, Crc, read::DeflateDecoder, write::DeflateEncoder};

/// Files of an archive. MinIO's have seven for all users, and up to ten for each bucket.
pub const FILES_MAX: usize = 16_384;

/// Bytes of all files of an archive: a full directory, as JSON.
const BYTES_MAX: usize = 128 << 20;

const FILE_HEAD: u32 = u32::from_le_bytes(*b"PK\x03\x04");
const ENTRY: u32 = u32::from_le_bytes(*b"PK\x01\x02");
const END: &[u8; 4] = b"PK\x05\x06";

const FILE_HEAD_BYTES: usize = 30;
const ENTRY_BYTES: usize = 46;
const END_BYTES: usize = 22;

const STORED: u16 = 0;
const DEFLATED: u16 = 8;

/// The first day that the format knows.
const DAY: u16 = 0x21;

/// Version 2.0, by which files are deflated, on Unix.
const MADE_BY: u16 = 3 << 8 | 20;

/// A plain file that its owner alone can read: there are secrets in it.
const MODE: u32 = 0o100_600 << 16;

/// The files of an archive, by their paths.
///
/// # Errors
/// Why it cannot be read.
pub fn read(archive: &[u8]) -> Result<Vec<(String, Vec<u8>)>, &'static str> {
    const CUT: &str = "it is not a zip archive, or it is truncated";
    let end = memchr::memmem::rfind(archive, END).ok_or(CUT)?;
    let end = archive.get(end..).filter(|end| end.len() >= END_BYTES).ok_or(CUT)?;
    let count = usize::from(u16_at(end, 10).ok_or(CUT)?);
    if count > FILES_MAX {
        return Err("it has too many files");
    }
    let mut at = u32_at(end, 16).ok_or(CUT)? as usize;
    let (mut files, mut room) = (Vec::with_capacity(count), BYTES_MAX);
    for _ in 0..count {
        let entry = archive.get(at..).and_then(ArchiveEntry::read).ok_or(CUT)?;
        at += entry.bytes;
        let body = entry.body(archive, room)?;
        room -= body.len();
        files.push((entry.path, body));
    }
    Ok(files)
}

/// Whether [`write()`] made an archive. MinIO and zip tools record when each file was written, and
/// Holdfast writes midnight of the first day with a fixed mode. Exports of releases that did not
/// record the dialect of policies can only be told from MinIO's in this way.
pub fn is_own(archive: &[u8]) -> bool {
    let first = || {
        let end = archive.get(memchr::memmem::rfind(archive, END)?..)?;
        let entry = archive.get(u32_at(end, 16)? as usize..)?;
        Some((u16_at(entry, 4)?, u16_at(entry, 12)?, u16_at(entry, 14)?, u32_at(entry, 38)?))
    };
    first() == Some((MADE_BY, 0, DAY, MODE))
}

/// An archive of these files.
pub fn write(files: &[(String, String)]) -> Vec<u8> {
    write_dated(files, DAY)
}

/// An archive of files from MinIO, for which [`is_own`] is false.
pub fn write_foreign(files: &[(String, String)]) -> Vec<u8> {
    write_dated(files, DAY + 1)
}

fn write_dated(files: &[(String, String)], day: u16) -> Vec<u8> {
    let (mut archive, mut entries) = (Vec::new(), Vec::new());
    for (path, body) in files {
        let (mut crc, mut encoder) =
            (Crc::new(), DeflateEncoder::new(Vec::new(), Compression::fast()));
        crc.update(body.as_bytes());
        let deflated = encoder.write_all(body.as_bytes()).and_then(|()| encoder.finish());
        let deflated = deflated.expect("writing to memory does not fail");
        // What the file's head and its entry have in common.
        let mut facts = Vec::new();
        for short in [20, 0, DEFLATED, 0, day] {
            facts.extend_from_slice(&u16::to_le_bytes(short));
        }
        for long in [crc.sum(), length(deflated.len()), length(body.len())] {
            facts.extend_from_slice(&long.to_le_bytes());
        }
        // The path's length in two bytes, and two for what could follow it.
        facts.extend_from_slice(&length(path.len()).to_le_bytes());
        let offset = length(archive.len());
        archive.extend([&FILE_HEAD.to_le_bytes()[..], &facts, path.as_bytes(), &deflated].concat());
        entries
            .extend([&ENTRY.to_le_bytes()[..], &MADE_BY.to_le_bytes(), &facts, &[0; 6]].concat());
        entries.extend([MODE.to_le_bytes(), offset.to_le_bytes()].concat());
        entries.extend_from_slice(path.as_bytes());
    }
    let count = [length(files.len()) as u16; 2].map(u16::to_le_bytes).concat();
    let (bytes, offset) = (length(entries.len()), length(archive.len()));
    archive.extend(entries);
    archive.extend([&END[..], &[0; 4], &count].concat());
    archive.extend([&bytes.to_le_bytes()[..], &offset.to_le_bytes(), &[0; 2]].concat());
    archive
}

/// What the list at the end of an archive says of a file.
struct ArchiveEntry {
    path: String,
    method: u16,
    crc: u32,
    stored: usize,
    whole: usize,
    offset: usize,
    /// Of the entry.
    bytes: usize,
}

impl ArchiveEntry {
    fn read(from: &[u8]) -> Option<Self> {
        if u32_at(from, 0)? != ENTRY {
            return None;
        }
        let long = |at| u32_at(from, at).map(|long| long as usize);
        let lengths = [28, 30, 32].map(|at| u16_at(from, at).map(usize::from));
        let [Some(path), Some(extra), Some(comment)] = lengths else { return None };
        let name = from.get(ENTRY_BYTES..ENTRY_BYTES + path)?;
        Some(Self {
            path: String::from_utf8(name.to_vec()).ok()?,
            method: u16_at(from, 10)?,
            crc: u32_at(from, 16)?,
            stored: long(20)?,
            whole: long(24)?,
            offset: long(42)?,
            bytes: ENTRY_BYTES + path + extra + comment,
        })
    }

    /// The file's bytes, `room` at most.
    fn body(&self, archive: &[u8], room: usize) -> Result<Vec<u8>, &'static str> {
        if self.whole > room {
            return Err("its files are too large");
        }
        let stored = self.stored_body(archive).ok_or("it is truncated")?;
        let mut body = Vec::new();
        match self.method {
            STORED => body.extend_from_slice(stored),
            DEFLATED => {
                let mut inflating = DeflateDecoder::new(stored).take(self.whole as u64 + 1);
                inflating.read_to_end(&mut body).map_err(|_| "a file in it is damaged")?;
            }
            _ => return Err("a file in it uses an unsupported compression method"),
        }
        let mut crc = Crc::new();
        crc.update(&body);
        let is_whole = body.len() == self.whole && crc.sum() == self.crc;
        if is_whole { Ok(body) } else { Err("a file in it is damaged") }
    }

    fn stored_body<'a>(&self, archive: &'a [u8]) -> Option<&'a [u8]> {
        let file = archive.get(self.offset..).filter(|file| u32_at(file, 0) == Some(FILE_HEAD))?;
        let names = usize::from(u16_at(file, 26)?) + usize::from(u16_at(file, 28)?);
        file.get(FILE_HEAD_BYTES + names..)?.get(..self.stored)
    }
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("a directory of users is far shorter than 4 GiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What Python's `zipfile` writes to a pipe: lengths follow the data of each file.
    const PIPED: &str = "\
        504b0304140008000000000021000000000000000000000000000600000073746f7265646f6e65504b0708f1866c7a030000\
        0003000000504b0304140008000800000021000000000000000000000000001300000069616d2d6173736574732f6465666c\
        617465642b29cf2f812100504b07081c95c78b070000000c000000504b0102140314000800000000002100f1866c7a030000\
        000300000006000000000000000000000080010000000073746f726564504b01021403140008000800000021001c95c78b07\
        0000000c00000013000000000000000000000080013700000069616d2d6173736574732f6465666c61746564504b05060000\
        000002000200750000007f0000000000";

    fn files(texts: &[(&str, &str)]) -> Vec<(String, String)> {
        texts.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect()
    }

    /// Goal: archives come back as they were, and those of other programs are read. Method: our own, and one of each
    /// kind of file that was written elsewhere.
    #[test]
    fn archives_are_read() {
        let long = "ab".repeat(100_000);
        let ours = files(&[("iam-assets/users.json", "{}"), ("long", &long), ("empty", "")]);
        let archive = write(&ours);
        assert!(is_own(&archive) && !is_own(&write_foreign(&ours)));
        assert!(archive.len() < 2_000, "it is deflated");
        let bytes = |(path, text): (String, String)| (path, text.into_bytes());
        assert_eq!(read(&archive), Ok(ours.into_iter().map(bytes).collect()));
        assert_eq!(read(&write(&[])), Ok(Vec::new()));
        let theirs = read(&hex::decode(PIPED).expect("hex")).expect("an archive");
        let texts = theirs.iter().map(|(path, body)| (&**path, &**body));
        assert!(texts.eq([("stored", &b"one"[..]), ("iam-assets/deflated", b"twotwotwotwo")]));
    }

    /// Goal: nothing that strangers send costs more than its bound, or is taken for something else. Method: an archive
    /// cut and changed at each byte; too many files; a file that says to be shorter than it is.
    #[test]
    fn damaged_archives_are_refused() {
        let archive = write(&files(&[("a", "aaaaaaaaaaaaaaaa"), ("b", "b")]));
        let whole = read(&archive);
        for at in 0..archive.len() {
            assert!(read(&archive[..at]).is_err(), "cut at {at}");
            let mut changed = archive.clone();
            changed[at] ^= 0x40;
            // Names, times and versions mean nothing here.
            let bodies = |files: &Vec<(String, Vec<u8>)>| {
                files.iter().map(|(_, body)| body.clone()).collect::<Vec<_>>()
            };
            if let Ok(read) = read(&changed) {
                let (read, whole) = (bodies(&read), bodies(whole.as_ref().expect("read")));
                assert!(whole.starts_with(&read), "changed at {at}");
            }
        }
        let many: Vec<_> = (0..=FILES_MAX).map(|n| (n.to_string(), String::new())).collect();
        assert_eq!(read(&write(&many)), Err("it has too many files"));
        let mut bomb = write(&files(&[("bomb", &"0".repeat(1 << 20))]));
        let entry = memchr::memmem::rfind(&bomb, b"PK\x01\x02").expect("its entry");
        bomb[entry + 24..entry + 28].copy_from_slice(&9_u32.to_le_bytes());
        assert_eq!(read(&bomb), Err("a file in it is damaged"));
        bomb[entry + 24..entry + 28].copy_from_slice(&u32::MAX.to_le_bytes());
        assert_eq!(read(&bomb), Err("its files are too large"));
    }
}
