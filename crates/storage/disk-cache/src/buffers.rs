//! Aligned buffers for direct I/O. They are reused, because zeroing a new one costs as much as
//! verifying its bytes.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, IoSliceMut},
    ops::Range,
};

use bytes::Bytes;
use parking_lot::Mutex;

/// The alignment of offsets, lengths and memory that direct I/O needs.
pub(crate) const ALIGN_BYTES: usize = 4096;

/// Shorter buffers are cheap to zero, and have too many different lengths to be reused.
const REUSED_BYTES_MIN: usize = 128 << 10;

/// The memory of the unused buffers. It covers what several reads evict from a full cache at once.
const UNUSED_BYTES_MAX: usize = 16 << 20;

/// The unused buffers, oldest first.
static UNUSED: Mutex<VecDeque<Vec<u8>>> = Mutex::new(VecDeque::new());

/// An aligned buffer. It starts with the bytes of its last use.
pub(crate) struct DirectBuffer {
    memory: Vec<u8>,
    aligned: Range<usize>,
}

/// Reads adjacent ranges of a file with one system call. Each range gets a buffer of its own, so
/// that keeping one does not keep the others. A buffer is shorter than its range only if the file
/// ends there.
///
/// # Errors
/// If the read fails.
pub fn read_adjacent(file: &File, offset: u64, lengths: &[usize]) -> io::Result<Vec<Bytes>> {
    let take = |length: &usize| DirectBuffer::take(length.next_multiple_of(ALIGN_BYTES));
    let mut buffers: Vec<_> = lengths.iter().map(take).collect();
    let mut slices: Vec<_> = buffers.iter_mut().map(|it| IoSliceMut::new(it.as_mut())).collect();
    let mut left = rustix::io::preadv(file, &mut slices, offset)?;
    let filled = |(buffer, length): (DirectBuffer, &usize)| {
        let read = left.min(buffer.aligned.len());
        left -= read;
        Bytes::from_owner(buffer).slice(..read.min(*length))
    };
    Ok(buffers.into_iter().zip(lengths).map(filled).collect())
}

impl DirectBuffer {
    pub(crate) fn take(length: usize) -> Self {
        let memory_bytes = length + ALIGN_BYTES;
        let mut unused = UNUSED.lock();
        let found = unused.iter().rposition(|memory| memory.len() == memory_bytes);
        let found = found.and_then(|at| unused.remove(at));
        drop(unused);
        let memory = found.unwrap_or_else(|| vec![0; memory_bytes]);
        let start = memory.as_ptr().addr().wrapping_neg() % ALIGN_BYTES;
        Self { memory, aligned: start..start + length }
    }
}

impl AsRef<[u8]> for DirectBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.memory[self.aligned.clone()]
    }
}

impl AsMut<[u8]> for DirectBuffer {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.aligned.clone()]
    }
}

impl Drop for DirectBuffer {
    fn drop(&mut self) {
        if self.aligned.len() < REUSED_BYTES_MIN {
            return;
        }
        let mut unused = UNUSED.lock();
        unused.push_back(std::mem::take(&mut self.memory));
        while unused.iter().map(Vec::len).sum::<usize>() > UNUSED_BYTES_MAX {
            unused.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn a_reused_buffer_shows_only_what_was_read() {
        let length = REUSED_BYTES_MIN;
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&[vec![1; length], vec![2; length], vec![3; 10]].concat()).unwrap();
        let read = |file: &File| read_adjacent(file, 0, &[length, length, 7]).unwrap();
        assert!(read(&file) == [vec![1; length], vec![2; length], vec![3; 7]]);
        file.set_len(length as u64 + 5).unwrap();
        assert!(read(&file) == [vec![1; length], vec![2; 5], vec![]]);
    }
}
