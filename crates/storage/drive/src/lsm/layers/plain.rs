//! The short path of a listing: a page of keys that are neither deleted nor versioned.
//!
//! Such a page is *plain*. The *general path* handles all other pages. The *base* is the layer
//! below the memtables: the sorted runs and the index. A *digested* page has only the input for a
//! listing's digest, instead of decoded values.
//!
//! A plain page borrows from the layers. Reading a register of a memtable causes several cache
//! misses, and reference counting would make the CPU wait for each miss in turn.

use std::sync::Arc;

use bytes::Bytes;
use itertools::{EitherOrBoth, Itertools};

use crate::{
    lsm::digested::{DigestedKey, is_plain},
    lsm::rollup::CommonPrefixes,
    value::Value,
};

use super::{BaseError, Depth, Layers, Missing, PAGE_RECORDS};

/// A request for the first `wanted` registers of a range. It must not be used while the drive has
/// corrupt ranges.
pub(crate) struct PlainScan<'a> {
    pub layers: &'a Layers,
    pub start: Bytes,
    pub end: Option<Bytes>,
    pub wanted: usize,
    /// Whether values may be [`PlainValue::Digested`].
    pub digest: bool,
    /// A page with a key that has one of these common prefixes needs the general path.
    pub prefixes: Option<&'a CommonPrefixes>,
}

/// The requested number of registers, or fewer if the range ends first.
pub(crate) struct PlainPage<'a> {
    pub registers: Vec<(&'a Bytes, PlainValue<'a>)>,
    /// The batch that the reply waits for.
    pub basis: u64,
}

pub(crate) enum PlainValue<'a> {
    Decoded(&'a Arc<Value>),
    Digested(DigestedKey<'a>),
}

impl<'a> PlainScan<'a> {
    /// Returns `None` if the page needs the general path.
    ///
    /// # Errors
    /// [`BaseError::Waits`] if an I/O thread must first load a digested page from the base.
    pub(crate) fn read(&self) -> Result<Option<PlainPage<'a>>, BaseError> {
        let Self { layers, wanted: limit, .. } = *self;
        debug_assert!(layers.corruption().is_empty(), "a corrupt range would look empty");
        let end = self.end.as_deref();
        if layers.replaying || limit > PAGE_RECORDS {
            return Ok(None);
        }
        if let Some(page) = layers.prefetched.page(&self.start, end, Depth::Fronts) {
            let below = page.items.iter().map(|(key, value)| (key, PlainValue::Decoded(value)));
            // Leave long stretches of removed keys to the general path, which caches them.
            let is_plain = page.removed.marks.is_empty();
            return Ok(is_plain.then(|| self.merge(below, page.next())).flatten());
        }
        if let Some(page) = layers.prefetched.digested(&self.start, end) {
            let below = page.keys().map(|(key, value)| (key, PlainValue::Digested(value)));
            return Ok(self.merge(below, page.stored.next()));
        }
        let in_memtables = || self.merge(std::iter::empty(), None);
        if layers.base.is_empty() {
            return Ok(in_memtables());
        }
        // Request a digested page only if the memtables are plain too. The general path cannot use
        // such a page, and would have to read the base again.
        if self.digest && layers.pages_prefetched() == 0 && in_memtables().is_some() {
            let start = self.start.clone();
            let end = self.end.clone();
            let depth = Depth::Fronts;
            return Err(BaseError::Waits(Missing::Page { start, end, limit, depth, budgets: 1 }));
        }
        Ok(None)
    }

    /// Merges the memtables with a page of the base, which may stop early at `base_end`.
    fn merge(
        &self,
        below: impl Iterator<Item = (&'a Bytes, PlainValue<'a>)>,
        base_end: Option<Bytes>,
    ) -> Option<PlainPage<'a>> {
        let is_base_whole = base_end.is_none();
        let end = base_end.or_else(|| self.end.clone());
        let above = self.layers.above(&self.start, end.as_deref());
        let merged = above.merge_join_by(below, |(key, _), (other, _)| key.cmp(other));
        let mut registers = Vec::with_capacity(self.wanted);
        let mut basis = 0;
        for held in merged.take(self.wanted) {
            let (key, value) = match held {
                EitherOrBoth::Right(item) => item,
                EitherOrBoth::Left((key, entry)) | EitherOrBoth::Both((key, entry), _) => {
                    basis = entry.basis.max(basis);
                    (key, PlainValue::Decoded(entry.value.as_ref()?))
                }
            };
            if self.prefixes.is_some_and(|prefixes| prefixes.end_of(key).is_some()) {
                return None;
            }
            registers.push((key, value));
        }
        let is_complete = registers.len() == self.wanted || is_base_whole;
        // Check the values in a separate short loop, so that their cache misses overlap.
        let all_plain = registers.iter().all(|(key, value)| match value {
            PlainValue::Decoded(value) => {
                matches!(&***value, Value::Register(record) if is_plain(key, &record.state))
            }
            PlainValue::Digested(_) => true,
        });
        (is_complete && all_plain).then_some(PlainPage { registers, basis })
    }
}
