//! Reads and writes zip archives of small files in memory. MinIO's tools export users and bucket
//! settings in this format.
//!
//! An archive is untrusted input, so its files are counted and measured before they are unpacked.

use std::io::{Cursor, Read as _, Write as _};

use memchr::memmem::find_iter;
use zip::{
    CompressionMethod, DateTime, ZipArchive, ZipWriter,
    read::{ArchiveOffset, Config},
    result::{ZipError, ZipResult},
    write::SimpleFileOptions,
};

/// The most files in an archive. MinIO's export of users has seven files, and its export of bucket
/// settings has up to ten for each bucket.
pub const FILES_MAX: usize = 16_384;

/// The limit for the unpacked size of all files, which is enough for the JSON of the largest
/// possible set of users.
const BYTES_MAX: usize = 128 << 20;

/// The signature of a file's entry in the central directory, and the offset of the file's 32-bit
/// unpacked size in that entry (APPNOTE.TXT, 4.3.12).
const ENTRY: &[u8] = b"PK\x01\x02";
const SIZE_AT: usize = 24;

/// The signature of the record that ends an archive. File contents can have it by chance.
const END: &[u8] = b"PK\x05\x06";
const ENDS_MAX: usize = 8;

/// The Unix mode of each entry: a regular file that only its owner can read, because it may contain
/// secrets.
const MODE: u32 = 0o100_600;

const NOT_ZIP: &str = "it is not a zip archive, or it is truncated";
const TOO_MANY: &str = "it has too many files";
const DAMAGED: &str = "a file in it is damaged";

/// Unpacks an archive, and returns the path and content of each file.
///
/// # Errors
/// If the archive is damaged, unsupported or too large. The message is for the user.
pub fn read(archive: &[u8]) -> Result<Vec<(String, Vec<u8>)>, &'static str> {
    let mut zip = open(archive)?;
    let mut bytes_left = unpacked_bytes_max(archive) as u64;
    let mut files = Vec::new();
    for index in 0..zip.len() {
        let file = zip.by_index(index).map_err(|error| match error {
            ZipError::Io(_) | ZipError::InvalidArchive(_) => DAMAGED,
            _ => "a file in it is encrypted or uses an unsupported compression method",
        })?;
        // Not every tool flags its names as UTF-8.
        let path = String::from_utf8(file.name_raw().to_vec());
        let path = path.map_err(|_| "a file name in it is not UTF-8")?;
        let size = file.size();
        bytes_left = bytes_left.checked_sub(size).ok_or("its files are too large")?;
        let mut body = Vec::new();
        // The checksum is verified by the read that finds the end.
        file.take(size + 1).read_to_end(&mut body).map_err(|_| DAMAGED)?;
        if body.len() as u64 != size {
            return Err(DAMAGED);
        }
        files.push((path, body));
    }
    Ok(files)
}

/// An upper limit for the bytes that [`read`] unpacks from this archive. It allocates no memory.
pub fn unpacked_bytes_max(archive: &[u8]) -> usize {
    let size = |entry: usize| {
        let size = archive.get(entry + SIZE_AT..)?.first_chunk()?;
        Some(u32::from_le_bytes(*size) as usize)
    };
    find_iter(archive, ENTRY).filter_map(size).fold(0, usize::saturating_add).min(BYTES_MAX)
}

/// Whether this archive was created by [`write()`]. MinIO and zip tools record when each file was
/// written, but Holdfast always writes 1980-01-01 00:00 and a fixed mode. Exports of older releases
/// do not record whether a policy follows MinIO's or AWS's rules, so only this check distinguishes
/// them from MinIO's exports.
pub fn is_own(archive: &[u8]) -> bool {
    let Ok(mut zip) = open(archive) else { return false };
    zip.by_index_raw(0).is_ok_and(|first| {
        first.version_made_by() == (2, 0)
            && first.last_modified() == Some(DateTime::default())
            && first.unix_mode() == Some(MODE)
    })
}

/// Creates an archive from pairs of path and content.
///
/// # Panics
/// If two of them have the same path.
pub fn write(files: &[(String, String)]) -> Vec<u8> {
    write_dated(files, DateTime::default()).expect("the paths are unique")
}

/// Like [`write()`], but for files that come from MinIO: [`is_own`] is false for the result.
pub fn write_foreign(files: &[(String, String)]) -> Vec<u8> {
    let second_day = DateTime::from_date_and_time(1980, 1, 2, 0, 0, 0).expect("the date is valid");
    write_dated(files, second_day).expect("the paths are unique")
}

fn write_dated(files: &[(String, String)], time: DateTime) -> ZipResult<Vec<u8>> {
    let options = SimpleFileOptions::default()
        .compression_method(CompressionMethod::Deflated)
        .compression_level(Some(1))
        .last_modified_time(time)
        .unix_permissions(MODE);
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (path, body) in files {
        zip.start_file(path, options)?;
        zip.write_all(body.as_bytes())?;
    }
    Ok(zip.finish()?.into_inner())
}

fn open(archive: &[u8]) -> Result<ZipArchive<Cursor<&[u8]>>, &'static str> {
    // The zip library has no limits: it loads every entry, and starts again for every end record.
    if find_iter(archive, ENTRY).count() > 2 * FILES_MAX {
        return Err(TOO_MANY);
    }
    if find_iter(archive, END).count() > ENDS_MAX {
        return Err("it contains other archives");
    }
    let config = Config { archive_offset: ArchiveOffset::Known(0) };
    let zip = ZipArchive::with_config(config, Cursor::new(archive)).map_err(|_| NOT_ZIP)?;
    if zip.len() > FILES_MAX {
        return Err(TOO_MANY);
    }
    // The library also hides duplicates, by keeping only the last file with each path.
    let directory = archive.get(zip.central_directory_start() as usize..).ok_or(NOT_ZIP)?;
    if find_iter(directory, ENTRY).count() != zip.len() {
        return Err("a path appears twice in it, or its list of files is damaged");
    }
    Ok(zip)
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

    /// An archive survives a round trip, and stored and deflated files from another program are
    /// read.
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

    /// Goal: untrusted input never exceeds the limits, and is never misread. Method: an archive
    /// that is truncated or changed at each byte, one with too many files, and a file that is
    /// longer than it claims.
    #[test]
    fn damaged_archives_are_refused() {
        let archive = write(&files(&[("a", "aaaaaaaaaaaaaaaa"), ("b", "b")]));
        let whole = read(&archive);
        for at in 0..archive.len() {
            assert!(read(&archive[..at]).is_err(), "cut at {at}");
            let mut changed = archive.clone();
            changed[at] ^= 0x40;
            // Changes to names, times and versions do not matter here.
            let bodies = |files: &Vec<(String, Vec<u8>)>| {
                files.iter().map(|(_, body)| body.clone()).collect::<Vec<_>>()
            };
            if let Ok(read) = read(&changed) {
                let (read, whole) = (bodies(&read), bodies(whole.as_ref().expect("read")));
                assert_eq!(read, whole, "changed at {at}");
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
        assert_eq!(read(&ENTRY.repeat(3 * FILES_MAX)), Err(TOO_MANY));
        assert_eq!(read(&archive.repeat(ENDS_MAX + 1)), Err("it contains other archives"));
    }

    /// The limit is the unpacked size of the files, even for a highly compressed archive. In a
    /// truncated archive, only the sizes that remain in the central directory count.
    #[test]
    fn archives_count_with_their_files() {
        let archive = write(&files(&[("a", &"0".repeat(1 << 20)), ("b", "00000")]));
        assert!(archive.len() < 10_000);
        assert_eq!(unpacked_bytes_max(&archive), (1 << 20) + 5);
        assert_eq!(unpacked_bytes_max(&archive[..archive.len() - 60]), 1 << 20);
        assert_eq!(unpacked_bytes_max(b"no archive"), 0);
    }

    /// Earlier releases write and compare exactly these bytes.
    #[test]
    fn own_archives_keep_their_version_time_and_mode() {
        let archive = write(&files(&[("a", "")]));
        let entry = &archive[find_iter(&archive, ENTRY).next().expect("its entry")..];
        let fields = [&entry[4..6], &entry[12..16], &entry[38..42]];
        assert_eq!(fields.map(hex::encode), ["1403", "00002100", "00008081"]);
    }
}
