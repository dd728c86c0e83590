//! [`FirstPending`]: the key at which a listing of each kind of pending item can start.
//!
//! A finished pending item leaves a *removal* (a record of its deletion) behind until the runs are
//! merged, so a busy drive has about one for each write. Workers list the pending items every
//! second. Starting at the first live item saves them from reading the same removals each time.

use std::collections::BTreeMap;

use bytes::Bytes;

/// For each kind of pending item, identified by the first byte of its keys: a key below which no
/// item exists. It is not stored, so the first listing after a restart starts at the beginning.
#[derive(Default)]
pub(crate) struct FirstPending(BTreeMap<u8, Bytes>);

impl FirstPending {
    /// The key at which a listing of `space` can start.
    #[must_use]
    pub fn of(&self, space: u8) -> Bytes {
        self.0.get(&space).cloned().unwrap_or_else(|| Bytes::copy_from_slice(&[space]))
    }

    /// Notes that a listing from [`Self::of`] found no item below `key`.
    pub(crate) fn none_below(&mut self, space: u8, key: Bytes) {
        self.0.insert(space, key);
    }

    /// Notes a new pending item at or after `key`, which may be below the known start.
    pub(crate) fn note_added(&mut self, key: &[u8]) {
        let first = key.first().and_then(|space| self.0.get_mut(space));
        if let Some(first) = first.filter(|first| key < &first[..]) {
            *first = Bytes::copy_from_slice(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::{REPAIR_SPACE, UNSETTLED_SPACE};

    /// A new pending item below the known start lowers the start, and an item above it does not.
    #[test]
    fn what_comes_below_is_found() {
        let key = |at: u8| Bytes::copy_from_slice(&[UNSETTLED_SPACE, at]);
        let mut first = FirstPending::default();
        assert_eq!(first.of(UNSETTLED_SPACE)[..], [UNSETTLED_SPACE]);
        first.none_below(UNSETTLED_SPACE, key(5));
        first.note_added(&key(7));
        assert_eq!(first.of(UNSETTLED_SPACE), key(5));
        first.note_added(&key(3));
        assert_eq!(first.of(UNSETTLED_SPACE), key(3));
        assert_eq!(first.of(REPAIR_SPACE)[..], [REPAIR_SPACE], "each kind is for itself");
    }
}
