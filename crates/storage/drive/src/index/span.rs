//! [`SPANS`]: which keys an index holds.
//!
//! The index has uploads, parts, buckets, documents, the feed and repair records. These are queues
//! and small tables with few live records. Scanning them in the runs is slow, because the runs are
//! full of the records of their deleted keys. Object registers and shard locations are stored only
//! in the runs.

use crate::value::REPAIR_SPACE;

/// A range of keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeySpan {
    /// The start, inclusive.
    pub start: &'static [u8],
    /// The end, exclusive.
    pub end: &'static [u8],
}

/// The ranges that the index contains, in key order: all keyspaces after that of objects, and the
/// repair records.
pub(crate) const SPANS: [KeySpan; 2] = [
    KeySpan { start: &[2], end: &[7] },
    KeySpan { start: &[REPAIR_SPACE], end: &[REPAIR_SPACE + 1] },
];

/// Whether the index covers `key`, and therefore all keys that begin with `key`.
#[must_use]
pub fn holds(key: &[u8]) -> bool {
    SPANS.iter().any(|span| span.start <= key && key < span.end)
}

/// Whether the index covers all keys from `start` to `end`.
#[must_use]
pub(crate) fn holds_range(start: &[u8], end: Option<&[u8]>) -> bool {
    let Some(end) = end else { return false };
    SPANS.iter().any(|span| span.start <= start && end <= span.end)
}

#[cfg(test)]
mod tests {
    use holdfast_types::Keyspace;

    use super::*;
    use crate::value::{LOCATION_SPACE, TOMBSTONE_SPACE, UNSETTLED_SPACE};

    /// The index covers every keyspace except that of objects. Of the drive's own records, it
    /// covers only the repair records.
    #[test]
    fn queues_and_tables_are_held() {
        for byte in 0..=u8::MAX {
            let space = Keyspace::try_from(byte);
            let held = space.is_ok_and(|space| space != Keyspace::Object) || byte == REPAIR_SPACE;
            assert_eq!(holds(&[byte, 7]), held, "{byte}");
        }
        for other in [LOCATION_SPACE, UNSETTLED_SPACE, TOMBSTONE_SPACE] {
            assert!(!holds_range(&[other], Some(&[other + 1])));
        }
    }

    /// A range counts as covered only if it is completely within one span.
    #[test]
    fn ranges_are_held_whole() {
        assert!(holds_range(&[2], Some(&[7])) && holds_range(&[3, 1], Some(&[3, 2])));
        assert!(!holds_range(&[2], Some(&[7, 0])) && !holds_range(&[1, 9], Some(&[3])));
        assert!(!holds_range(&[3], None) && !holds_range(&[5], Some(&[REPAIR_SPACE])));
        assert!(holds_range(&[REPAIR_SPACE, 1], Some(&[REPAIR_SPACE + 1])));
    }
}
