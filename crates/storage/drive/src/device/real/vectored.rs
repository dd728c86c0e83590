//! Writes from several buffers. They go through libc as all other writes do, so that a preloaded
//! library, such as the tests' slow disk, sees them.
#![expect(unsafe_code, reason = "std has no stable pwritev")]

use std::{
    fs::File,
    io::{self, ErrorKind, IoSlice},
    os::{fd::AsRawFd, unix::fs::FileExt},
};

/// The most buffers that Linux takes in one call (`UIO_MAXIOV`).
const PIECES_MAX: usize = 1024;

/// Writes all of `pieces` in a row, from `offset` on.
pub(super) fn write_pieces(file: &File, mut offset: u64, pieces: &[&[u8]]) -> io::Result<()> {
    if let [bytes] = pieces {
        return file.write_all_at(bytes, offset);
    }
    let filled = pieces.iter().filter(|piece| !piece.is_empty());
    let mut slices: Vec<_> = filled.map(|piece| IoSlice::new(piece)).collect();
    let mut rest = &mut slices[..];
    while !rest.is_empty() {
        match pwritev(file, offset, rest) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(written) => {
                offset += written as u64;
                IoSlice::advance_slices(&mut rest, written);
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn pwritev(file: &File, offset: u64, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    let offset = offset.try_into().map_err(io::Error::other)?;
    let count = slices.len().min(PIECES_MAX).try_into().map_err(io::Error::other)?;
    // SAFETY: `IoSlice` has the layout of `iovec`, and there are at least `count` of them. The call
    // only reads their bytes, and both the bytes and the descriptor are borrowed for its duration.
    let written = unsafe { libc::pwritev(file.as_raw_fd(), slices.as_ptr().cast(), count, offset) };
    usize::try_from(written).map_err(|_| io::Error::last_os_error())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_pieces_than_one_call_takes_are_written_in_order() {
        let bytes: Vec<u8> = (0..10_000_u32).map(|at| (at % 251) as u8).collect();
        let pieces: Vec<&[u8]> = bytes.chunks(3).chain([&[][..]]).collect();
        let file = tempfile::tempfile().unwrap();
        write_pieces(&file, 7, &pieces).unwrap();
        let mut read = vec![0; bytes.len()];
        file.read_exact_at(&mut read, 7).unwrap();
        assert!(read == bytes);
    }
}
