//! [`FirstPending`]: where the pending items of each kind begin.
//!
//! A pending item that is done leaves a removal behind until runs are merged, and on a busy drive there are as many of these
//! as writes. Whoever lists pending items, each second, begins behind those that were passed once.

use std::collections::BTreeMap;

use bytes::Bytes;

/// By kind of pending item (the first byte of its keys), a key below which there is none. In memory alone: a restart looks again.
#[derive(Default)]
pub(crate) struct FirstPending(BTreeMap<u8, Bytes>);

impl FirstPending {
    /// Where to begin a listing of `space`.
    #[must_use]
    pub fn of(&self, space: u8) -> Bytes {
        self.0.get(&space).cloned().unwrap_or_else(|| Bytes::copy_from_slice(&[space]))
    }

    /// A listing that began at [`Self::of`] has met nothing below `key`.
    pub(crate) fn none_below(&mut self, space: u8, key: Bytes) {
        self.0.insert(space, key);
    }

    /// A pending item comes.
    pub(crate) fn comes(&mut self, key: &Bytes) {
        let first = key.first().and_then(|space| self.0.get_mut(space));
        if let Some(first) = first.filter(|first| key < *first) {
            first.clone_from(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::{REPAIR_SPACE, UNSETTLED_SPACE};

    /// Goal: a pending item that comes below what was passed is found. Method: each order of the two.
    #[test]
    fn what_comes_below_is_found() {
        let key = |at: u8| Bytes::copy_from_slice(&[UNSETTLED_SPACE, at]);
        let mut first = FirstPending::default();
        assert_eq!(first.of(UNSETTLED_SPACE)[..], [UNSETTLED_SPACE]);
        first.none_below(UNSETTLED_SPACE, key(5));
        first.comes(&key(7));
        assert_eq!(first.of(UNSETTLED_SPACE), key(5));
        first.comes(&key(3));
        assert_eq!(first.of(UNSETTLED_SPACE), key(3));
        assert_eq!(first.of(REPAIR_SPACE)[..], [REPAIR_SPACE], "each kind is for itself");
    }
}
