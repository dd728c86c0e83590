//! The zip format, written front to back without compression (PKWARE APPNOTE 6.3, section 4.3).
//!
//! ```text
//! (local header | bytes | data descriptor)... | central directory | zip64 end | locator | end
//! ```
//!
//! An entry uses ZIP64 fields only where 32 bits do not suffice.

use holdfast_sigv4::date;

/// In a 32-bit field: the value is in a ZIP64 field.
const IN_ZIP64: u64 = 0xffff_ffff;

/// The checksum follows the bytes (bit 3), and names are UTF-8 (bit 11).
const FLAGS: u64 = 0x0808;

/// Version 4.5 introduced ZIP64.
const VERSION: u64 = 45;

/// Made on Unix, so that the external attributes are a file mode.
const MADE_BY: u64 = 0x0300 | VERSION;

/// A file or, if its name ends with `/`, a directory.
pub(crate) struct ZipEntry {
    name: String,
    size: u64,
    dos_time: u64,
    offset: u64,
}

/// Produces the bytes around the files' contents.
#[derive(Default)]
pub(crate) struct ZipEncoder {
    offset: u64,
    entries: u64,
    directory: Vec<u8>,
}

impl ZipEncoder {
    /// Returns the header that precedes `size` bytes. `modified` is in seconds since 1970.
    pub(crate) fn begin(&mut self, name: &str, size: u64, modified: u64) -> (ZipEntry, Vec<u8>) {
        let name = safe_name(name);
        let entry = ZipEntry { name, size, dos_time: dos_time(modified), offset: self.offset };
        let is_large = size >= IN_ZIP64;
        let extra = if is_large { zip64_field(&[0, 0]) } else { Vec::new() };
        let unknown_size = if is_large { IN_ZIP64 } else { 0 };
        let mut header = Vec::new();
        put(&mut header, &[(0x0403_4b50, 4), (VERSION, 2), (FLAGS, 2), (0, 2)]);
        put(&mut header, &[(entry.dos_time, 4), (0, 4), (unknown_size, 4), (unknown_size, 4)]);
        put(&mut header, &[(entry.name.len() as u64, 2), (extra.len() as u64, 2)]);
        header.extend(entry.name.as_bytes());
        header.extend(extra);
        self.offset += header.len() as u64 + size;
        (entry, header)
    }

    /// Returns the data descriptor that follows the entry's bytes.
    pub(crate) fn end(&mut self, entry: ZipEntry, crc32: u32) -> Vec<u8> {
        let ZipEntry { name, size, dos_time, offset } = entry;
        let width = if size >= IN_ZIP64 { 8 } else { 4 };
        let mut descriptor = Vec::new();
        put(&mut descriptor, &[(0x0807_4b50, 4), (crc32.into(), 4), (size, width), (size, width)]);
        self.offset += descriptor.len() as u64;
        self.entries += 1;

        let large: Vec<u64> = [size, size, offset].into_iter().filter(|n| *n >= IN_ZIP64).collect();
        let extra = if large.is_empty() { Vec::new() } else { zip64_field(&large) };
        let mode: u64 = if name.ends_with('/') { 0o040_755 } else { 0o100_644 };
        let short_size = size.min(IN_ZIP64);
        let out = &mut self.directory;
        put(out, &[(0x0201_4b50, 4), (MADE_BY, 2), (VERSION, 2), (FLAGS, 2), (0, 2)]);
        put(out, &[(dos_time, 4), (crc32.into(), 4), (short_size, 4), (short_size, 4)]);
        put(out, &[(name.len() as u64, 2), (extra.len() as u64, 2), (0, 2), (0, 2), (0, 2)]);
        put(out, &[(mode << 16, 4), (offset.min(IN_ZIP64), 4)]);
        out.extend(name.as_bytes());
        out.extend(extra);
        descriptor
    }

    /// The memory that the central directory takes so far.
    pub(crate) fn directory_bytes(&self) -> usize {
        self.directory.len()
    }

    /// Returns the end of the file.
    pub(crate) fn finish(self) -> Vec<u8> {
        let Self { offset, entries, directory: mut out } = self;
        let size = out.len() as u64;
        if offset >= IN_ZIP64 || entries >= 0xffff {
            put(&mut out, &[(0x0606_4b50, 4), (44, 8), (MADE_BY, 2), (VERSION, 2), (0, 8)]);
            put(&mut out, &[(entries, 8), (entries, 8), (size, 8), (offset, 8)]);
            put(&mut out, &[(0x0706_4b50, 4), (0, 4), (offset + size, 8), (1, 4)]);
        }
        let entries = entries.min(0xffff);
        put(&mut out, &[(0x0605_4b50, 4), (0, 4), (entries, 2), (entries, 2)]);
        put(&mut out, &[(size, 4), (offset.min(IN_ZIP64), 4), (0, 2)]);
        out
    }
}

/// Appends numbers in little-endian order, each with its width in bytes.
fn put(out: &mut Vec<u8>, fields: &[(u64, usize)]) {
    for (value, width) in fields {
        out.extend(&value.to_le_bytes()[..*width]);
    }
}

fn zip64_field(values: &[u64]) -> Vec<u8> {
    let mut field = Vec::new();
    put(&mut field, &[(1, 2), (8 * values.len() as u64, 2)]);
    field.extend(values.iter().flat_map(|value| value.to_le_bytes()));
    field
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

/// A time in the MS-DOS format, which begins in 1980 and counts two seconds as one.
fn dos_time(seconds: u64) -> u64 {
    let text = date::text(seconds.max(315_532_800).cast_signed());
    let number = |from: usize, to: usize| -> u64 {
        text.get(from..to).and_then(|digits| digits.parse().ok()).unwrap_or_default()
    };
    let day = (number(0, 4).saturating_sub(1980) << 9) | (number(4, 6) << 5) | number(6, 8);
    (day << 16) | (number(9, 11) << 11) | (number(11, 13) << 5) | (number(13, 15) / 2)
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

    /// The browser tests read small archives with Python; this checks the numbers beyond 4 GiB.
    #[test]
    fn large_sizes_and_offsets_use_zip64() {
        let size: u64 = 5 << 30;
        let mut zip = ZipEncoder::default();
        let (entry, header) = zip.begin("a", size, 0);
        let second = header.len() as u64 + size + zip.end(entry, 0).len() as u64;
        let (entry, header) = zip.begin("b", 0, 0);
        let directory = second + header.len() as u64 + zip.end(entry, 0).len() as u64;
        let end = zip.finish();
        let has = |part: &[u8]| end.windows(part.len()).any(|window| window == part);
        assert!(has(&[&[1, 0, 16, 0][..], &size.to_le_bytes(), &size.to_le_bytes()].concat()));
        assert!(has(&[&[1, 0, 8, 0][..], &second.to_le_bytes()].concat()));
        assert!(has(&[&directory.to_le_bytes()[..], b"PK\x06\x07"].concat()));
    }
}
