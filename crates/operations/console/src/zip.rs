//! A zip file without compression, produced piece by piece.

use std::io::{self, Write};

use bytes::Bytes;
use holdfast_sigv4::date;
use parking_lot::Mutex;
use zip::{
    CompressionMethod, DateTime, ZIP64_BYTES_THR, ZipWriter,
    result::ZipError,
    write::{SimpleFileOptions, StreamWriter},
};

/// Each file takes this much memory until the archive ends, plus `NAME_COPIES` times the length of
/// its name.
const ENTRY_BYTES: usize = 320;
const NAME_COPIES: usize = 4;

/// Encodes a zip file. Each method that writes returns the next bytes of the archive. Only
/// [`Self::finish`] returns the central directory. A dropped `ZipWriter` also writes a central
/// directory, but that output is discarded.
pub(crate) struct ZipEncoder {
    writer: ZipWriter<StreamWriter<PendingOutput>>,
    /// The bytes of the current file that have not been appended yet.
    bytes_left: u64,
    files: usize,
    renames: usize,
    directory_bytes: usize,
}

impl ZipEncoder {
    pub(crate) fn new() -> Self {
        let writer = ZipWriter::new_stream(PendingOutput::default());
        Self { writer, bytes_left: 0, files: 0, renames: 0, directory_bytes: 0 }
    }

    /// Begins a file or, if the key ends with `/`, a directory. A name that is taken gets a suffix
    /// such as `~1`. `modified` is in seconds since 1970.
    pub(crate) fn begin(&mut self, key: &str, size: u64, modified: u64) -> io::Result<Bytes> {
        self.check_complete()?;
        let name = safe_name(key);
        let (stem, slash) = name.split_at(name.trim_end_matches('/').len());
        let options = SimpleFileOptions::default()
            .compression_method(CompressionMethod::Stored)
            .last_modified_time(zip_time(modified).unwrap_or_default())
            .unix_permissions(if slash.is_empty() { 0o644 } else { 0o755 })
            .large_file(size >= ZIP64_BYTES_THR);
        // Directories use `start_file` too. In a stream, `add_directory` announces a data
        // descriptor but does not write it.
        let mut started = self.writer.start_file(&name, options);
        for _ in 0..self.files {
            let Err(ZipError::InvalidArchive(_)) = started else { break };
            self.renames += 1;
            started = self.writer.start_file(format!("{stem}~{}{slash}", self.renames), options);
        }
        started?;
        self.bytes_left = size;
        self.files += 1;
        self.directory_bytes += ENTRY_BYTES + NAME_COPIES * name.len();
        self.take_output()
    }

    /// Continues the current file.
    pub(crate) fn append(&mut self, piece: &[u8]) -> io::Result<Bytes> {
        let left = self.bytes_left.checked_sub(piece.len() as u64);
        self.bytes_left = left.ok_or_else(|| io::Error::other("an object exceeds its size"))?;
        self.writer.write_all(piece)?;
        self.take_output()
    }

    /// The memory that the central directory takes so far.
    pub(crate) fn directory_bytes(&self) -> usize {
        self.directory_bytes
    }

    pub(crate) fn finish(self) -> io::Result<Bytes> {
        self.check_complete()?;
        Ok(self.writer.finish()?.into_inner().0.into_inner().into())
    }

    /// Fails if the current file is incomplete, because the writer would give a truncated file a
    /// matching size and checksum.
    fn check_complete(&self) -> io::Result<()> {
        match self.bytes_left {
            0 => Ok(()),
            left => Err(io::Error::other(format!("an object ended {left} bytes early"))),
        }
    }

    fn take_output(&self) -> io::Result<Bytes> {
        let output = self.writer.get_ref().ok_or(io::ErrorKind::BrokenPipe)?.get_ref();
        Ok(std::mem::take(&mut *output.0.lock()).into())
    }
}

/// The bytes that were written and not yet returned. They are behind a lock because `ZipWriter`
/// lends its output only by shared reference.
#[derive(Default)]
struct PendingOutput(Mutex<Vec<u8>>);

impl Write for PendingOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.get_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A key as a path that stays inside the directory it is extracted to, on Windows too.
fn safe_name(key: &str) -> String {
    let (path, end) = key.strip_suffix('/').map_or((key, ""), |path| (path, "/"));
    let escape = |segment: &str| match segment {
        "" => "%2F".to_owned(),
        "." | ".." => segment.replace('.', "%2E"),
        _ => segment.replace('\\', "%5C").replace('\0', "%00"),
    };
    let mut name = path.split('/').map(escape).collect::<Vec<_>>().join("/") + end;
    if name.as_bytes().get(1) == Some(&b':') {
        name.replace_range(1..2, "%3A");
    }
    name
}

/// Converts seconds since 1970 to a zip timestamp. Returns `None` outside the years 1980 to 2107.
fn zip_time(seconds: u64) -> Option<DateTime> {
    let text = date::text(seconds.cast_signed());
    let year = text.get(..4)?.parse().ok()?;
    let [month, day, hour, minute, second] =
        [4, 6, 9, 11, 13].map(|at| text.get(at..at + 2)?.parse::<u8>().ok());
    DateTime::from_date_and_time(year, month?, day?, hour?, minute?, second?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_leave_the_target_directory() {
        for (key, name) in [
            ("a/b.txt", "a/b.txt"),
            ("a/", "a/"),
            ("../../etc/passwd", "%2E%2E/%2E%2E/etc/passwd"),
            ("/etc//x", "%2F/etc/%2F/x"),
            ("..\\x", "..%5Cx"),
            ("C:/x", "C%3A/x"),
        ] {
            assert_eq!(safe_name(key), name);
        }
    }

    #[test]
    fn an_object_of_the_wrong_length_fails_the_archive() {
        let mut zip = ZipEncoder::new();
        zip.begin("a", 3, 0).unwrap();
        zip.append(b"12").unwrap();
        assert!(zip.append(b"34").is_err());
        assert!(zip.begin("b", 0, 0).is_err());
        assert!(zip.finish().is_err());
    }

    /// The browser tests read small archives with Python; this checks the numbers beyond 4 GiB.
    #[test]
    fn large_sizes_and_offsets_use_zip64() {
        let size: u64 = 4 << 30;
        let piece = vec![0; 1 << 16];
        let mut zip = ZipEncoder::new();
        let header = zip.begin("a", size, 0).unwrap();
        for _ in 0..size >> 16 {
            assert_eq!(zip.append(&piece).unwrap().len(), piece.len());
        }
        // The data descriptors have 24 and 16 bytes.
        let written = header.len() as u64 + size;
        let second = written + 24;
        let directory = written + zip.begin("b", 0, 0).unwrap().len() as u64 + 16;
        let end = zip.finish().unwrap();
        let has = |part: &[u8]| end.windows(part.len()).any(|window| window == part);
        assert!(has(&[&[1, 0, 16, 0][..], &size.to_le_bytes(), &size.to_le_bytes()].concat()));
        assert!(has(&[&[1, 0, 8, 0][..], &second.to_le_bytes()].concat()));
        assert!(has(&[&directory.to_le_bytes()[..], b"PK\x06\x07"].concat()));
    }
}
