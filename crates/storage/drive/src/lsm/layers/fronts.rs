//! Reading the newest versions of keys from all layers, without the older ones behind them.
//!
//! The *base* is the layer below the memtables: the sorted runs and the index. There are two
//! memtables while the older one is being written to a run.
//!
//! In a scan, the base decides where a front ends from its own content. If a memtable has deleted
//! the version at that end, the merged front still ends there, before it reaches a live version.
//! Such a short front is valid, because the reply tells the reader that older versions were left
//! out.

use std::{borrow::Cow, ops::ControlFlow, sync::Arc};

use bytes::Bytes;
use holdfast_register::RegisterState;
use holdfast_types::VersionId;
use itertools::{Either, EitherOrBoth, Itertools};

use crate::{
    lsm::front::{FrontEnds, after_key, next_version, register_of, version_of},
    value::Value,
};

use super::{
    BaseError, BasePage, DecodedPage, Depth, Found, Layers, MemtableEntry, Missing, Page,
    VersionSpan, prefix_end,
};

/// Each further lookup of a key in the base multiplies the number of requested versions by this.
const SPAN_GROWTH: usize = 8;

/// Consecutive registers of one key.
#[derive(Default, Debug)]
pub(crate) struct KeyVersions {
    /// The registers in key order. Those that a memtable has removed are among them, with no value.
    pub registers: Vec<(Bytes, Found)>,
    /// The first version that was not read; `None` if all were.
    pub next: Option<VersionId>,
}

/// A register as the newest layer has it.
struct MergedRegister<'a> {
    register: &'a Bytes,
    found: Found,
    is_in_memtable: bool,
}

/// The newest layer that has a register. The base holds its value as a `V`.
enum Newest<'a, V> {
    Memtable(MergedRegister<'a>),
    Base(&'a (Bytes, V)),
}

impl<'a> MergedRegister<'a> {
    const fn of_base(register: &'a Bytes, value: Arc<Value>) -> Self {
        Self { register, found: Found { value: Some(value), basis: 0 }, is_in_memtable: false }
    }

    fn state(&self) -> Option<&RegisterState> {
        match self.found.value.as_deref() {
            Some(Value::Register(record)) => Some(&record.state),
            _ => None,
        }
    }
}

impl Layers {
    /// The registers of the encoded `key` from version `from` on, up to the first one other than
    /// `null` for which `is_last` holds.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub(crate) fn versions(
        &self,
        key: &Bytes,
        from: VersionId,
        mut is_last: impl FnMut(VersionId, &RegisterState) -> bool,
    ) -> Result<KeyVersions, BaseError> {
        if !self.corruption.is_empty() {
            self.check_shown(key, prefix_end(key).as_deref())?;
        }
        let mut span = VersionSpan { key: key.clone(), from, versions: 1 };
        let mut read = KeyVersions::default();
        'spans: loop {
            let below = self.base_key(&span)?;
            let last = below.items.last().filter(|_| below.more).map(|(register, _)| register);
            let first = (!span.from.is_null()).then(|| register_of(key, span.from));
            let above = if first.is_none() && self.memtables().all(|it| it.is_unversioned(key)) {
                let null = self.memtables().find_map(|it| it.null_register(key));
                if null.is_none() && below.items.is_empty() {
                    // A new key needs no merge.
                    break;
                }
                Either::Left(null.into_iter())
            } else {
                // Pass no end key, because finding its position would cost a second search.
                Either::Right(self.above(first.as_deref().unwrap_or(key), None))
            };
            let above = above.take_while(|(register, _)| {
                register.starts_with(key) && last.is_none_or(|last| *register <= last)
            });
            for newest in merge(above, &below.items) {
                let merged = match newest {
                    Newest::Memtable(merged) => merged,
                    Newest::Base((register, bytes)) => {
                        let decoded = self.prefetched.key(register).cloned().flatten();
                        let value =
                            decoded.map_or_else(|| self.base.decode(register, bytes), Ok)?;
                        MergedRegister::of_base(register, value)
                    }
                };
                let version = version_of(merged.register);
                let state = merged.state().filter(|_| !version.is_null());
                let ends = state.is_some_and(|state| is_last(version, state));
                read.registers.push((merged.register.clone(), merged.found));
                if ends {
                    read.next = next_version(merged.register);
                    break 'spans;
                }
            }
            let Some(next) = last.and_then(|last| next_version(last)) else { break };
            span.from = next;
            span.versions = span.versions.saturating_mul(SPAN_GROWTH);
        }
        if from.is_null() && !self.replaying {
            self.looked_up.borrow_mut().note_registers(key, &read.registers, read.next);
        }
        Ok(read)
    }

    fn base_key(&self, span: &VersionSpan) -> Result<Cow<'_, BasePage>, BaseError> {
        if self.replaying {
            return self.note_if_corrupt(self.base.key(span)).map(Cow::Owned);
        }
        if let Some(held) = self.prefetched.span(span) {
            return Ok(Cow::Borrowed(held));
        }
        let waits = || BaseError::Waits(Missing::Key(span.clone()));
        self.note_if_corrupt(self.base.try_key(span))?.map(Cow::Owned).ok_or_else(waits)
    }

    /// The entries of both memtables in a range. If both have a key, the newer memtable wins.
    pub(super) fn above<'a>(
        &'a self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a Bytes, &'a MemtableEntry)> {
        let flushing = self.flushing.as_deref().map(|layer| layer.range(start, end));
        let both = self
            .memtable
            .range(start, end)
            .merge_join_by(flushing.into_iter().flatten(), |(new, _), (old, _)| new.cmp(old));
        both.map(|entries| entries.reduce(|newer, _| newer))
    }

    /// Merges a page of [`Depth::Fronts`] from the base with at most `limit` entries of the
    /// memtables.
    pub(super) fn merge_fronts(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
        below: &DecodedPage,
    ) -> Page {
        let base_end = below.next();
        let until = base_end.as_deref().or(end);
        let mut page =
            Page { items: Vec::with_capacity(below.items.len().max(limit)), ..Page::default() };
        let mut position = start.to_vec();
        let mut entries_left = limit;
        loop {
            let rest = below.items.partition_point(|(register, _)| register[..] < position[..]);
            let merged = merge(self.above(&position, until), &below.items[rest..]);
            match page.add_until_cut(merged, &below.cuts, &mut entries_left) {
                ControlFlow::Continue(behind) => position = behind,
                ControlFlow::Break(stopped) => {
                    let next = stopped.or(base_end).map(|next| next.max(position.into()));
                    let next = next.filter(|next| end.is_none_or(|end| next[..] < *end));
                    return page.end_at(next, below);
                }
            }
        }
    }

    /// As [`Self::scan`], but `depth` selects all versions of each key or only its front.
    ///
    /// # Errors
    /// As [`Self::scan`].
    pub(crate) fn scan_at(
        &self,
        depth: Depth,
        start: &[u8],
        end: Option<&[u8]>,
        wanted: usize,
    ) -> Result<Page, BaseError> {
        self.scan_to(self.corruption.first_in(start, end), depth, start, end, wanted)
    }
}

impl Page {
    /// Adds registers up to the end of a front, and returns `Continue` with the position after that
    /// key. Returns `Break(None)` when `merged` ends. Each register from a memtable uses up one of
    /// `entries_left`, and the first that exceeds this limit is returned in `Break`.
    fn add_until_cut<'a>(
        &mut self,
        merged: impl Iterator<Item = Newest<'a, Arc<Value>>>,
        base_cuts: &[Bytes],
        entries_left: &mut usize,
    ) -> ControlFlow<Option<Bytes>, Vec<u8>> {
        let mut ends = FrontEnds::default();
        for newest in merged {
            let merged = match newest {
                Newest::Memtable(merged) => merged,
                Newest::Base((register, value)) => MergedRegister::of_base(register, value.clone()),
            };
            let is_last = merged.state().is_some_and(|state| ends.is_last(merged.register, state));
            let MergedRegister { register, found, is_in_memtable } = merged;
            let Some(left) = entries_left.checked_sub(usize::from(is_in_memtable)) else {
                return ControlFlow::Break(Some(register.clone()));
            };
            *entries_left = left;
            self.add(register, found);
            if is_last || base_cuts.binary_search(register).is_ok() {
                self.cuts.push(register.clone());
                return ControlFlow::Continue(after_key(register));
            }
        }
        ControlFlow::Break(None)
    }
}

/// The registers of the memtables and of the base in order.
fn merge<'a, V>(
    above: impl Iterator<Item = (&'a Bytes, &'a MemtableEntry)>,
    below: &'a [(Bytes, V)],
) -> impl Iterator<Item = Newest<'a, V>> {
    let both = above.merge_join_by(below, |(register, _), (other, _)| (*register).cmp(other));
    both.map(|held| match held {
        EitherOrBoth::Right(item) => Newest::Base(item),
        EitherOrBoth::Left((register, entry)) | EitherOrBoth::Both((register, entry), _) => {
            let found = entry.found();
            Newest::Memtable(MergedRegister { register, found, is_in_memtable: true })
        }
    })
}
