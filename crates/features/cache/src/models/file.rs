//! One content as a plain file, with the checksums of its blocks in a second file.
//!
//! The mtime of an intact file is a whole second. Any other mtime marks the file as *suspect*, also
//! across a restart: another program has written to it, a checksum has failed, or a repair has not
//! finished.

use std::{
    fs::{self, File, Metadata, OpenOptions, Permissions},
    io::{self, ErrorKind, Write as _},
    ops::Range,
    os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use holdfast_disk_cache::{block_checksum, read_adjacent};
use rustix::fs::OFlags;

use super::hash::RunningHash;
use crate::{content::NamedContent, limits::BLOCK_BYTES};

/// The size of a file system's blocks.
pub(super) const PAGE_BYTES: u64 = 4096;

const SUM_BYTES: u64 = 16;
const ENCRYPTED_SUFFIX: &str = "-encrypted";

/// The place of a content in `files/`.
pub(super) struct ContentFile {
    pub(super) content: NamedContent,
    pub(super) path: PathBuf,
}

/// A file that is being fetched. It is deleted when this is dropped.
pub(super) struct PartialFile {
    path: PathBuf,
    file: File,
    sums: Vec<u8>,
    pub(super) hash: Option<RunningHash>,
    pub(super) length: u64,
}

/// Overwrites blocks in place, which repairs all links and mappings of the file at once.
pub(crate) struct FilePatch {
    content: NamedContent,
    file: File,
    sums: File,
}

pub(super) fn file_name(content: NamedContent) -> String {
    let suffix = if content.is_encrypted { ENCRYPTED_SUFFIX } else { "" };
    format!("{}-{}{suffix}", hex::encode(content.id), content.size)
}

pub(super) fn parse_file_name(name: &str) -> Option<NamedContent> {
    let plain = name.strip_suffix(ENCRYPTED_SUFFIX);
    let (id, size) = plain.unwrap_or(name).split_once('-')?;
    let content = NamedContent {
        id: hex::decode(id).ok()?.try_into().ok()?,
        size: size.parse::<u64>().ok().filter(|size| (1..1_u64 << 60).contains(size))?,
        is_encrypted: plain.is_some(),
    };
    (file_name(content) == name).then_some(content)
}

/// The disk space of a content with its checksums.
pub(super) const fn disk_bytes(content: NamedContent) -> u64 {
    let sums_bytes = block_count(content) * SUM_BYTES;
    content.size.next_multiple_of(PAGE_BYTES) + sums_bytes.next_multiple_of(PAGE_BYTES)
}

pub(super) const fn block_count(content: NamedContent) -> u64 {
    content.size.div_ceil(BLOCK_BYTES)
}

pub(super) fn mtime_micros(metadata: &Metadata) -> u64 {
    u64::try_from(metadata.mtime()).unwrap_or(0).saturating_mul(1_000_000)
}

pub(super) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Options that create a file which only this user can read.
pub(super) fn private_file() -> OpenOptions {
    OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).clone()
}

impl ContentFile {
    fn sums_path(&self) -> PathBuf {
        self.path.with_extension("sums")
    }

    pub(super) fn is_suspect(&self, metadata: &Metadata) -> bool {
        metadata.mtime_nsec() != 0 || metadata.len() != self.content.size
    }

    pub(super) fn mark_suspect(&self) -> io::Result<()> {
        let file = File::open(&self.path)?;
        let micros = mtime_micros(&file.metadata()?).saturating_add(1_000);
        file.set_modified(UNIX_EPOCH + Duration::from_micros(micros))
    }

    /// The verified blocks, up to the first that is corrupt, unreadable or missing. They come from
    /// the disk itself, and take no page cache, which would count against a container's memory.
    ///
    /// # Errors
    /// If a file exists, but cannot be opened.
    pub(super) fn read_blocks(&self, numbers: Range<u64>) -> io::Result<Vec<Bytes>> {
        let direct = OFlags::DIRECT.bits() as i32;
        let file = match OpenOptions::new().read(true).custom_flags(direct).open(&self.path) {
            Err(error) if error.kind() == ErrorKind::InvalidInput => File::open(&self.path),
            opened => opened,
        };
        let Some((file, sums)) = if_present(file)?.zip(if_present(File::open(self.sums_path()))?)
        else {
            return Ok(Vec::new());
        };
        let blocks: Vec<_> =
            numbers.clone().map(|number| self.content.block_at(number * BLOCK_BYTES)).collect();
        let lengths: Vec<_> = blocks.iter().map(|it| (it.end - it.start) as usize).collect();
        let mut stored = vec![0; blocks.len() * SUM_BYTES as usize];
        let read = sums
            .read_exact_at(&mut stored, numbers.start * SUM_BYTES)
            .and_then(|()| read_adjacent(&file, numbers.start * BLOCK_BYTES, &lengths));
        let mut read = read.unwrap_or_default();
        let expected = blocks.iter().zip(stored.chunks(SUM_BYTES as usize));
        let intact = read.iter().zip(expected).take_while(|(bytes, (block, sum))| {
            checksums(self.content, block.start, bytes) == *sum
        });
        read.truncate(intact.count());
        Ok(read)
    }

    pub(super) fn open_patch(&self) -> io::Result<FilePatch> {
        fs::set_permissions(&self.path, Permissions::from_mode(0o644))?;
        let file = OpenOptions::new().write(true).open(&self.path);
        fs::set_permissions(&self.path, Permissions::from_mode(0o444))?;
        let sums = private_file().open(self.sums_path())?;
        Ok(FilePatch { content: self.content, file: file?, sums })
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        if_present(fs::remove_file(&self.path))?;
        if_present(fs::remove_file(self.sums_path())).map(drop)
    }
}

impl PartialFile {
    pub(super) fn create(path: PathBuf, hash: Option<RunningHash>) -> io::Result<Self> {
        let file = private_file().truncate(true).open(&path)?;
        Ok(Self { path, file, sums: Vec::new(), hash, length: 0 })
    }

    /// Adds whole blocks. They stay in the page cache, because a loader is waiting for them.
    pub(super) fn append(&mut self, content: NamedContent, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, self.length)?;
        self.sums.extend(checksums(content, self.length, bytes));
        if let Some(hash) = &mut self.hash {
            hash.update(bytes);
        }
        self.length += bytes.len() as u64;
        Ok(())
    }

    /// Flushes the complete file, and then names it. A crash leaves at most the checksums, which
    /// the next start deletes.
    pub(super) fn commit(self, target: &ContentFile, wall_micros: u64) -> io::Result<()> {
        let mut sums = private_file().truncate(true).open(target.sums_path())?;
        sums.write_all(&self.sums)?;
        self.file.set_permissions(Permissions::from_mode(0o444))?;
        mark_intact(&self.file, wall_micros)?;
        sums.sync_all()?;
        fs::rename(&self.path, &target.path)
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // The next start deletes it otherwise.
        let _ = fs::remove_file(&self.path);
    }
}

impl FilePatch {
    /// Writes whole blocks.
    pub(crate) fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)?;
        let sums = checksums(self.content, offset, bytes);
        self.sums.write_all_at(&sums, offset / BLOCK_BYTES * SUM_BYTES)
    }

    pub(super) fn finish(&self, wall_micros: u64) -> io::Result<()> {
        self.file.set_len(self.content.size)?;
        self.sums.sync_all()?;
        self.file.sync_all()?;
        mark_intact(&self.file, wall_micros)
    }
}

pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn mark_intact(file: &File, wall_micros: u64) -> io::Result<()> {
    file.set_modified(UNIX_EPOCH + Duration::from_secs(wall_micros / 1_000_000))?;
    file.sync_all()
}

/// The checksums of the blocks that start at `offset`. Each one covers its block's place.
fn checksums(content: NamedContent, offset: u64, bytes: &[u8]) -> Vec<u8> {
    let id = u64::from_be_bytes(*content.id.first_chunk().expect("an ID has 32 bytes"));
    let blocks = bytes.chunks(BLOCK_BYTES as usize).zip(offset / BLOCK_BYTES..);
    blocks.flat_map(|(block, number)| block_checksum(id ^ number, block)).collect()
}
