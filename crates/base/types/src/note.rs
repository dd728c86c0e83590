//! The *event note* of an object's entry: the data from which the entry's event can be added to the
//! feed if the entry's writer dies (INV-FEED-1).
//!
//! A note is at the start of the metadata, after the [lock record](crate::lock) if there is one.
//! The register protocol can therefore find the note without understanding the rest. A note is a
//! valid protobuf field, number 31, which readers of the remaining metadata skip.
//!
//! ```text
//! 0xfa 0x01 | length varint | the engine's record
//! ```

use bytes::Bytes;

use crate::{
    codec::{Reader, Writer},
    lock::{self, ObjectLock},
};

const HEADER: [u8; 2] = [0xfa, 0x01];

/// The note in an entry's metadata, if there is one.
#[must_use]
pub fn note_in(metadata: &[u8]) -> Option<&[u8]> {
    split_note(split_lock(metadata).1).map(|(note, _)| note)
}

/// Returns `metadata` with `note` inserted. `metadata` must not have a note yet.
#[must_use]
pub fn with_note(metadata: &[u8], note: &[u8]) -> Bytes {
    let (lock, rest) = split_lock(metadata);
    let mut out = Writer::with_capacity(metadata.len() + note.len() + 8);
    out.raw(lock);
    out.raw(&HEADER);
    out.blob(note);
    out.raw(rest);
    out.into_bytes().into()
}

/// `metadata` without its note.
#[must_use]
pub fn without_note(metadata: &Bytes) -> Bytes {
    let (lock, rest) = split_lock(metadata);
    split_note(rest).map_or_else(|| metadata.clone(), |(_, rest)| [lock, rest].concat().into())
}

/// What follows the lock record and the note.
pub(crate) fn after_note(metadata: &[u8]) -> &[u8] {
    let rest = split_lock(metadata).1;
    split_note(rest).map_or(rest, |(_, rest)| rest)
}

fn split_lock(metadata: &[u8]) -> (&[u8], &[u8]) {
    metadata.split_at(ObjectLock::read(metadata).map_or(0, |_| lock::RECORD_BYTES))
}

fn split_note(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut input = Reader::new(bytes.strip_prefix(&HEADER)?);
    let note = input.blob().ok()?;
    Some((note, &bytes[bytes.len() - input.remaining()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_are_found_and_removed_with_or_without_a_lock() {
        let hold = ObjectLock { retention: None, legal_hold: Some(true) };
        for plain in [Bytes::new(), Bytes::from_static(b"rest"), hold.prepend_to(b"rest")] {
            let noted = with_note(&plain, &[7; 300]);
            assert_eq!(note_in(&plain), None);
            assert_eq!(note_in(&noted), Some(&[7; 300][..]));
            assert_eq!(ObjectLock::read(&noted), ObjectLock::read(&plain));
            assert_eq!(without_note(&noted), plain);
            assert_eq!(without_note(&plain), plain);
            assert_eq!(note_in(&noted[..300]), None);
        }
    }

    #[test]
    fn the_stored_form_is_stable() {
        assert_eq!(with_note(b"r", b"n")[..], [0xfa, 1, 1, b'n', b'r']);
        let marked = ObjectLock::default().prepend_to(&with_note(&[], b"n"));
        assert_eq!(note_in(&marked), Some(&b"n"[..]));
    }
}
