//! Reads into memory that was not zeroed first. A buffer grows only by the bytes that the kernel
//! reports as written, so nothing that the memory held before can be seen in it.
#![expect(unsafe_code, reason = "std has no stable reads into uninitialized memory")]

use std::{ffi::c_long, fs::File, io, os::fd::AsRawFd};

use bytes::BytesMut;

/// Appends up to `len` bytes from `offset` to `buffer`, which must have the capacity for them.
/// Returns their number.
pub(super) fn append(
    file: &File,
    offset: u64,
    len: usize,
    buffer: &mut BytesMut,
) -> io::Result<usize> {
    let read = rustix::io::pread(file, &mut buffer.spare_capacity_mut()[..len], offset)?.0.len();
    // SAFETY: the call has initialized the first `read` bytes of the spare capacity.
    unsafe { buffer.set_len(buffer.len() + read) };
    Ok(read)
}

/// The `len` bytes at `offset`, if the page cache has all of them. After an error or a short read,
/// the caller has to use a read that may block.
pub(super) fn read_without_waiting(file: &File, offset: u64, len: usize) -> Option<Vec<u8>> {
    let mut bytes = Vec::<u8>::with_capacity(len);
    let slice = libc::iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: len };
    // The call takes the offset in two words. A 64-bit kernel ignores the high one.
    let low = offset as c_long;
    let high = (offset >> 32) as c_long;
    let [file, count, flags] = [file.as_raw_fd(), 1, libc::RWF_NOWAIT].map(c_long::from);
    // SAFETY: the call writes only to the `len` bytes of capacity that `slice` describes.
    let read = unsafe {
        libc::syscall(libc::SYS_preadv2, file, &raw const slice, count, low, high, flags)
    };
    (usize::try_from(read) == Ok(len)).then(|| {
        // SAFETY: the call has written all `len` bytes.
        unsafe { bytes.set_len(len) };
        bytes
    })
}
