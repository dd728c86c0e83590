//! Splits a body at a delimiter. The body arrives in pieces, and a delimiter may span several of
//! them. The search copies only bytes that may belong to a delimiter.

use bytes::{Buf as _, Bytes, BytesMut};
use memchr::memmem::Finder;

/// The result of one step of the search.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum FormEvent {
    /// Bytes before the delimiter.
    Data(Bytes),
    /// The delimiter. The next step begins after it.
    Found,
    /// The search needs another piece of the body.
    Starved,
}

/// The bytes that were received but not yet returned: at most one piece of the body, and a partial
/// delimiter.
#[derive(Debug, Default)]
pub(super) struct Splitter {
    /// The end of earlier pieces, as long as it may be the start of the delimiter.
    begun: BytesMut,
    piece: Bytes,
}

impl Splitter {
    /// Adds the next piece. The previous one must be used up, as it is after
    /// [`FormEvent::Starved`].
    pub(super) fn push(&mut self, piece: Bytes) {
        debug_assert!(self.piece.is_empty(), "the previous piece was consumed");
        self.piece = piece;
    }

    /// Takes one step towards the delimiter `sought`. The delimiter may change only after
    /// [`FormEvent::Found`].
    pub(super) fn next(&mut self, sought: &Finder<'_>) -> FormEvent {
        let text = sought.needle();
        if !self.begun.is_empty() {
            return self.continue_partial_match(text);
        }
        match sought.find(&self.piece) {
            Some(0) => {
                self.piece.advance(text.len());
                FormEvent::Found
            }
            Some(at) => FormEvent::Data(self.piece.split_to(at)),
            None => {
                let mut piece = std::mem::take(&mut self.piece);
                self.begun.extend_from_slice(&piece.split_off(piece.len() - begun(text, &piece)));
                data(piece)
            }
        }
    }

    /// Takes the next `count` bytes without searching them; `None` until they have all arrived.
    pub(super) fn take(&mut self, count: usize) -> Option<Bytes> {
        self.fill(count);
        (self.begun.len() == count).then(|| self.begun.split().freeze())
    }

    /// Continues a partial match by filling `begun` up to the delimiter's length. If `begun` is
    /// then not the delimiter, it is too short to hold a whole delimiter at a later offset. So only
    /// its end is checked for a new partial match.
    fn continue_partial_match(&mut self, text: &[u8]) -> FormEvent {
        self.fill(text.len());
        if self.begun == text {
            self.begun.clear();
            return FormEvent::Found;
        }
        let kept = begun(text, &self.begun);
        data(self.begun.split_to(self.begun.len() - kept).freeze())
    }

    fn fill(&mut self, count: usize) {
        let missing = count.saturating_sub(self.begun.len()).min(self.piece.len());
        self.begun.extend_from_slice(&self.piece.split_to(missing));
    }
}

/// The length of the longest suffix of `bytes` that is a proper prefix of `text`.
fn begun(text: &[u8], bytes: &[u8]) -> usize {
    let longest = (text.len() - 1).min(bytes.len());
    let ends = (1..=longest).rev().find(|count| text.starts_with(&bytes[bytes.len() - count..]));
    ends.unwrap_or(0)
}

fn data(bytes: Bytes) -> FormEvent {
    if bytes.is_empty() { FormEvent::Starved } else { FormEvent::Data(bytes) }
}

#[cfg(test)]
mod tests {
    use holdfast_types::mutant::Mutants;

    use super::*;

    /// Returns the parts between the delimiters, and the most bytes that the splitter buffered.
    fn split(body: &[u8], text: &[u8], mut cut: impl FnMut() -> usize) -> (Vec<Vec<u8>>, usize) {
        let (mut splitter, sought) = (Splitter::default(), Finder::new(text));
        let (mut parts, mut held, mut left) = (vec![Vec::new()], 0, body);
        loop {
            match splitter.next(&sought) {
                FormEvent::Data(bytes) => {
                    parts.last_mut().expect("a part").extend_from_slice(&bytes);
                }
                FormEvent::Found => parts.push(Vec::new()),
                FormEvent::Starved if left.is_empty() => break,
                FormEvent::Starved => {
                    held = held.max(splitter.begun.len());
                    let (piece, rest) = left.split_at(cut().clamp(1, left.len()));
                    splitter.push(Bytes::copy_from_slice(piece));
                    left = rest;
                }
            }
        }
        parts.last_mut().expect("a part").extend_from_slice(&splitter.begun);
        (parts, held)
    }

    /// Goal: a body is split at the same positions however it arrives, and fewer bytes are buffered
    /// than the delimiter has. Method: random bodies from a small alphabet, so that partial
    /// delimiters are frequent, arrive in random pieces. The result is compared with a search of
    /// the whole body.
    #[test]
    fn any_pieces_are_cut_alike() {
        let random = Mutants::new(7);
        for text in [&b"\r\n--a"[..], b"aab", b"aba", b"\r\n\r\n", b"a"] {
            for _ in 0..2_000 {
                let letters = [b'\r', b'\n', b'-', b'a', b'b', text[0], text[text.len() - 1]];
                let body: Vec<u8> =
                    (0..random.below(60)).map(|_| letters[random.below(7)]).collect();
                let (mut expected, mut rest) = (Vec::new(), &body[..]);
                while let Some(at) = rest.windows(text.len()).position(|window| window == text) {
                    expected.push(rest[..at].to_vec());
                    rest = &rest[at + text.len()..];
                }
                expected.push(rest.to_vec());
                let longest = 1 + random.below(9);
                let (parts, held) = split(&body, text, || 1 + random.below(longest));
                assert_eq!(parts, expected, "{body:?} at {text:?}");
                assert!(held < text.len(), "{held} bytes are held of {text:?}");
            }
        }
    }
}
