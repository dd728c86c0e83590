//! Descriptors and reads that bypass the page cache (`O_DIRECT`).

use std::{
    fs::{File, OpenOptions},
    io::{self, ErrorKind},
    os::{
        fd::AsRawFd,
        unix::fs::{FileExt, OpenOptionsExt},
    },
    path::Path,
};

use bytes::Bytes;
use holdfast_erasure::aligned_buffer;
use rustix::{fs::OFlags, io::Errno};

use crate::device::{BLOCK, BLOCK_U64};

use super::uninit::append;

/// Opens the descriptor for aligned writes; `None` if the file system refuses `O_DIRECT`. Running
/// out of descriptors is an error instead, because the file would otherwise be written through the
/// cache for as long as it stays open.
pub(super) fn open_direct(path: &Path) -> io::Result<Option<File>> {
    let flag = OFlags::DIRECT.bits().cast_signed();
    match OpenOptions::new().read(true).write(true).custom_flags(flag).open(path) {
        Ok(file) => Ok(Some(file)),
        Err(error) if is_exhausted(&error) => Err(error),
        Err(_) => Ok(None),
    }
}

/// Reopens a file for reads that bypass the cache; `None` if the system cannot. It goes through
/// `/proc`, because the file may have been renamed or removed.
pub(super) fn open_medium(file: &File) -> Option<File> {
    let flag = OFlags::DIRECT.bits().cast_signed();
    let itself = format!("/proc/self/fd/{}", file.as_raw_fd());
    OpenOptions::new().read(true).custom_flags(flag).open(itself).ok()
}

/// Whether the offset, length and address allow direct I/O on this buffer.
pub(super) fn is_aligned(offset: u64, bytes: &[u8]) -> bool {
    offset.is_multiple_of(BLOCK_U64)
        && bytes.len().is_multiple_of(BLOCK)
        && (bytes.as_ptr() as usize).is_multiple_of(BLOCK)
}

/// Fills `buf` from a direct descriptor: without a copy when it [`is_aligned`].
pub(super) fn read_direct(file: &File, offset: u64, buf: &mut [u8]) -> io::Result<()> {
    if is_aligned(offset, buf) {
        let len = buf.len();
        return read_at_least(len, |read| file.read_at(&mut buf[read..], offset + read as u64));
    }
    buf.copy_from_slice(&read_direct_new(file, offset, buf.len())?);
    Ok(())
}

/// Reads the whole blocks around a range from a direct descriptor, and returns the range.
pub(super) fn read_direct_new(file: &File, offset: u64, len: usize) -> io::Result<Bytes> {
    let skip = (offset % BLOCK_U64) as usize;
    let start = offset - skip as u64;
    let whole = (skip + len).next_multiple_of(BLOCK);
    let mut blocks = aligned_buffer(whole);
    read_at_least(skip + len, |read| append(file, start + read as u64, whole - read, &mut blocks))?;
    Ok(blocks.freeze().slice(skip..skip + len))
}

/// Calls `read_more` with the number of bytes read so far, until there are at least `least`. A
/// direct read stops within a block only at the end of the file.
fn read_at_least(
    least: usize,
    mut read_more: impl FnMut(usize) -> io::Result<usize>,
) -> io::Result<()> {
    let mut read = 0;
    while read < least && read.is_multiple_of(BLOCK) {
        match read_more(read) {
            Ok(0) => break,
            Ok(more) => read += more,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    if read < least { Err(ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
}

/// Whether the process, or the machine, has no descriptor left.
pub(super) fn is_exhausted(error: &io::Error) -> bool {
    [Errno::MFILE, Errno::NFILE]
        .iter()
        .any(|none| error.raw_os_error() == Some(none.raw_os_error()))
}
