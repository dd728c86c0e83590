//! [`ChunkedQueue`]: a FIFO queue that allocates and frees memory in fixed-size chunks, called
//! pieces. Unlike a `VecDeque`, it never copies its items to grow, so a long queue causes no long
//! pause.

use std::collections::VecDeque;

/// The number of items that a piece can take.
const PIECE: usize = 1024;

/// A FIFO queue with access by index.
pub(crate) struct ChunkedQueue<T> {
    /// Only the first and the last piece can have fewer than [`PIECE`] items.
    pieces: VecDeque<VecDeque<T>>,
    /// The number of items that can still be pushed onto the last piece.
    room: usize,
    len: usize,
}

impl<T> ChunkedQueue<T> {
    /// Creates an empty queue.
    pub const fn new() -> Self {
        Self { pieces: VecDeque::new(), room: 0, len: 0 }
    }

    pub const fn len(&self) -> usize {
        self.len
    }

    /// Converts an index into the number of its piece and the index within that piece.
    fn find(&self, at: usize) -> (usize, usize) {
        let first = self.pieces.front().map_or(0, VecDeque::len);
        match at.checked_sub(first) {
            None => (0, at),
            Some(behind) => (1 + behind / PIECE, behind % PIECE),
        }
    }

    pub fn get(&self, at: usize) -> Option<&T> {
        let (piece, at) = self.find(at);
        self.pieces.get(piece)?.get(at)
    }

    pub fn get_mut(&mut self, at: usize) -> Option<&mut T> {
        let (piece, at) = self.find(at);
        self.pieces.get_mut(piece)?.get_mut(at)
    }

    pub fn push(&mut self, item: T) {
        if self.room == 0 {
            self.pieces.push_back(VecDeque::with_capacity(PIECE));
            self.room = PIECE;
        }
        self.pieces.back_mut().expect("a piece with free space exists").push_back(item);
        (self.room, self.len) = (self.room - 1, self.len + 1);
    }

    pub fn pop(&mut self) -> Option<T> {
        let first = self.pieces.front_mut()?;
        let item = first.pop_front()?;
        if first.is_empty() && (self.pieces.len() > 1 || self.room == 0) {
            self.pieces.pop_front();
        }
        self.len -= 1;
        Some(item)
    }

    /// The number of items for which memory is allocated.
    #[cfg(test)]
    pub fn capacity(&self) -> usize {
        self.pieces.len() * PIECE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The queue behaves like a `VecDeque` across the borders of its pieces, and frees the pieces
    /// that it has emptied.
    #[test]
    fn pieces_are_a_queue() {
        let mut pieces = ChunkedQueue::new();
        let mut plain = VecDeque::new();
        for (pushed, popped) in
            [(1, 1), (3_000, 1_500), (10, 1_510), (2_048, 2_048), (5_000, 4_999)]
        {
            for item in 0..pushed {
                pieces.push(item);
                plain.push_back(item);
            }
            for at in [0, 1, 1_000, 1_023, 1_024, 1_025, 2_900, 4_999, 9_000] {
                assert_eq!(pieces.get(at), plain.get(at), "{at} of {}", plain.len());
                assert_eq!(pieces.get_mut(at), plain.get_mut(at));
            }
            for _ in 0..popped {
                assert_eq!(pieces.pop(), plain.pop_front());
            }
            assert_eq!(pieces.len(), plain.len());
            assert!(pieces.capacity() <= plain.len() + 2 * PIECE);
        }
    }
}
