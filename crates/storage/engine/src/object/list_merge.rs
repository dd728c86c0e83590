//! Merges the sorted scans of all sets into one page of a listing. It does no I/O: the caller
//! fetches what [`Merger::step`] requests, and passes the results to [`Merger::feed`].
//!
//! A scan returns *names*, each of which encodes an object key, and for uploads and versions also
//! an ID ([`NameMapping`]). The merger repeatedly *emits* the smallest name of all scans to the
//! page. If its key has a delimiter after the query's prefix, it is *rolled up*: the common prefix
//! is emitted instead, and all scans skip the other keys with that prefix.
//!
//! Drives skip a common prefix after one key that they hold as live, and the scan returns the rest
//! of the prefix as *unread*. Usually that key is listed, and the unread range is skipped with its
//! prefix. Otherwise the merger reaches the range, and fetches it key by key (INV-LIST-6).
//!
//! - INV-LIST-1: a name is emitted only when every set's scan has reached it, so nothing beyond the
//!   earliest page end is ever emitted.
//! - INV-LIST-2: a page is truncated only when one more key or prefix was seen, or after
//!   [`MARKERS_MAX`] deleted keys of a versioned bucket. A truncated page is always full. Only a
//!   query with `may_end_early` can end before its page is full, and the page then has `resume_at`
//!   instead of `truncated`.

use std::{borrow::Cow, collections::VecDeque, ops::Range};

use bytes::Bytes;
use holdfast_drive_api::Rollup;
use holdfast_register::bucket::KeyRange;
use holdfast_types::{BucketId, Keyspace, OperationId, RegisterKey, VersionId, limits};

use crate::set::scan::{ScanPosition, prefix_end};

/// The fewest names to request from a set. Below this, the call costs more than the names.
const FETCH_NAMES_MIN: usize = 16;

/// The most names to request from a set: a full page, and one to show that it is truncated.
const FETCH_NAMES_MAX: usize = limits::PAGE_KEYS_MAX + 1;

/// The most names to request in a listing with a delimiter, if drives send every key of a common
/// prefix. The limit is raised after a fetch that found no live name.
const FETCH_NAMES_ROLLUP_MAX: usize = 256;

/// After this many delete markers, a page ends once it is full, or at once with `may_end_early`. A
/// marker costs about as much as a listed key, so this is the work of a few full pages.
pub(super) const MARKERS_MAX: usize = 4_000;

/// How a scanned name encodes the object key, to which the prefix, delimiter and markers apply.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum NameMapping {
    /// A name is the key.
    #[default]
    Objects,
    /// A name is [`RegisterKey::upload_name`].
    Uploads,
    /// A name is [`version_name`].
    Versions,
}

impl NameMapping {
    /// The smallest name that `key` or any greater key can have.
    pub(super) fn position(self, key: &[u8]) -> Bytes {
        match self {
            Self::Objects => Bytes::copy_from_slice(key),
            Self::Uploads => {
                // Cut off the terminator and the ID. Escaping preserves the order, so the result is
                // above every name of a smaller key, and not above any name of this one.
                let name = RegisterKey::upload_name(key, OperationId::NIL);
                name.slice(..name.len() - 18)
            }
            Self::Versions => version_name(key, VersionId::NULL),
        }
    }

    /// The first position after `name`.
    fn behind(self, name: &Bytes) -> Bytes {
        match split_name(name).filter(|_| self == Self::Versions) {
            Some(at) => version_name(&at.name, VersionId(at.version.0.saturating_add(1))),
            None => successor(name),
        }
    }

    /// The object key of a scanned name; `None` when the name is malformed.
    pub(super) fn key(self, name: &Bytes) -> Option<Cow<'_, [u8]>> {
        match self {
            Self::Objects => Some(Cow::Borrowed(name)),
            Self::Uploads | Self::Versions => {
                split_name(name).map(|at| Cow::Owned(at.name.to_vec()))
            }
        }
    }
}

/// A name that sorts by key, and then by a version's position among those of its key. It is encoded
/// like the name of an upload's register.
pub(super) fn version_name(key: &[u8], rank: VersionId) -> Bytes {
    RegisterKey::upload_name(key, OperationId(rank.0))
}

/// The inverse of [`version_name`]; `None` when the name is malformed.
pub(super) fn split_name(name: &Bytes) -> Option<ScanPosition> {
    let key = RegisterKey { space: Keyspace::Upload, bucket: BucketId::NIL, name: name.clone() };
    let (name, id, _) = key.upload_parts().ok()?;
    Some(ScanPosition { name, version: VersionId(id.0) })
}

/// The common prefix that `key` is rolled up to: its bytes up to and including the first delimiter
/// after `prefix`.
pub(super) fn roll_up<'k>(key: &'k [u8], prefix: &[u8], delimiter: &[u8]) -> Option<&'k [u8]> {
    if delimiter.is_empty() {
        return None;
    }
    let rest = key.strip_prefix(prefix)?;
    let at = rest.windows(delimiter.len()).position(|window| window == delimiter)?;
    Some(&key[..prefix.len() + at + delimiter.len()])
}

/// What to list.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Query {
    /// How names and keys relate.
    pub(super) names: NameMapping,
    /// Only keys that begin with this are listed.
    pub(super) prefix: Bytes,
    /// If this is empty, nothing is rolled up.
    pub(super) delimiter: Bytes,
    /// Only keys and common prefixes after this are listed. Empty for the first page.
    pub(super) after: Bytes,
    /// If set, the names of the key `after` that follow this name are listed too. It comes from the
    /// upload ID marker or the version marker.
    pub(super) after_name: Option<Bytes>,
    /// Only keys from this one on are listed, even inside a prefix that is rolled up.
    pub(super) resume_at: Bytes,
    /// Whether delete markers may end a page that is not full.
    pub(super) may_end_early: bool,
    /// The most keys and common prefixes together.
    pub(super) limit: usize,
}

impl Query {
    /// The delimiter with which drives skip common prefixes.
    fn rollup(&self) -> Option<Rollup> {
        let prefix_bytes = match self.names {
            NameMapping::Objects | NameMapping::Versions => self.prefix.len(),
            NameMapping::Uploads => self.names.position(&self.prefix).len(),
        };
        Rollup::new(prefix_bytes as u32, self.delimiter.clone())
    }

    /// A range with all keys that a page may show.
    pub(super) fn keys(&self) -> KeyRange {
        let start = self.prefix.clone().max(self.after.clone()).max(self.resume_at.clone());
        KeyRange { start, end: prefix_end(&self.prefix).map(Bytes::from) }
    }

    /// The position at which the scans start; `None` if nothing can follow the marker.
    fn first_position(&self) -> Option<Bytes> {
        let begin = self.names.position(Ord::max(&self.prefix[..], &self.resume_at[..]));
        if self.after.is_empty() && self.after_name.is_none() {
            return Some(begin);
        }
        // A common prefix is listed only if it sorts after the marker. So if the marker begins with
        // a common prefix, all keys with that prefix are skipped.
        let behind = match (roll_up(&self.after, &self.prefix, &self.delimiter), &self.after_name) {
            (Some(rolled), _) => self.names.position(&prefix_end(rolled)?),
            (None, Some(name)) => self.names.behind(name),
            (None, None) => self.names.position(&successor(&self.after)),
        };
        Some(begin.max(behind))
    }

    /// The first position after all keys with the prefix.
    fn end_position(&self) -> Option<Bytes> {
        prefix_end(&self.prefix).map(|end| self.names.position(&end))
    }
}

/// The smallest byte string after `bytes`.
fn successor(bytes: &[u8]) -> Bytes {
    [bytes, &[0]].concat().into()
}

/// A scan that the merger needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ScanFetch {
    /// The index of the set among those that are merged.
    pub(super) source: usize,
    /// The first name, inclusive.
    pub(super) start: Bytes,
    /// The end of the range, exclusive.
    pub(super) end: Option<Bytes>,
    /// The number of names to fetch.
    pub(super) limit: usize,
    /// If set, drives may skip common prefixes.
    pub(super) rollup: Option<Rollup>,
}

/// What the merger needs next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum MergeStep {
    /// The caller must run these scans, which may be concurrent, and pass each result to
    /// [`Merger::feed`].
    Fetch(Vec<ScanFetch>),
    /// The page is complete.
    Done,
}

/// A page of a list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct MergedPage<T> {
    /// The names and their values, in order.
    pub(super) items: Vec<(Bytes, T)>,
    /// Rolled-up prefixes, in order.
    pub(super) prefixes: Vec<Bytes>,
    /// Whether the page is full, and more may follow.
    pub(super) truncated: bool,
    /// The name or prefix emitted last.
    pub(super) last: Option<Bytes>,
    /// The first name that was not examined, if the page ended early.
    pub(super) resume_at: Option<Bytes>,
}

/// One set's scan.
struct SetScan<T> {
    ready: VecDeque<(Bytes, T)>,
    /// The ranges before `next` that the scan has left out, in ascending order.
    unread: VecDeque<Range<Bytes>>,
    /// Where the scan continues after `ready` and `unread`; `None` when it is exhausted.
    next: Option<Bytes>,
    /// Fetches in a row that found no live name.
    empty_fetches: u32,
}

impl<T> SetScan<T> {
    const fn starting_at(next: Option<Bytes>) -> Self {
        Self { ready: VecDeque::new(), unread: VecDeque::new(), next, empty_fetches: 0 }
    }

    /// The scan's next name, if it is known.
    fn head(&self) -> Option<&Bytes> {
        let (name, _) = self.ready.front()?;
        self.unread.front().is_none_or(|range| *name < range.start).then_some(name)
    }

    /// Where the next fetch begins; `None` if none is left.
    fn fetch_start(&self) -> Option<&Bytes> {
        self.unread.front().map(|range| &range.start).or(self.next.as_ref())
    }
}

/// Builds one page out of several scans.
pub(super) struct Merger<T> {
    query: Query,
    end: Option<Bytes>,
    sources: Vec<SetScan<T>>,
    page: MergedPage<T>,
    /// The delete markers that the scans have passed.
    markers: usize,
}

impl<T> Merger<T> {
    /// A merger of `sources` scans.
    pub(super) fn new(query: Query, sources: usize) -> Self {
        assert!(sources > 0, "a layout has sets");
        let first = if query.limit == 0 { None } else { query.first_position() };
        let end = query.end_position();
        let first = first.filter(|first| end.as_ref().is_none_or(|end| first < end));
        let sources = (0..sources).map(|_| SetScan::starting_at(first.clone())).collect();
        let page = MergedPage {
            items: Vec::new(),
            prefixes: Vec::new(),
            truncated: false,
            last: None,
            resume_at: None,
        };
        Self { query, end, sources, page, markers: 0 }
    }

    /// Emits as many names as possible, and returns what is needed next.
    pub(super) fn step(&mut self) -> MergeStep {
        loop {
            let heads = self.sources.iter().zip(0..);
            let smallest = heads.filter_map(|(scan, at)| Some((scan.head()?, at))).min();
            if self.sources.iter().any(|scan| scan.head().is_none()) {
                let fetches = self.fetches(smallest.map(|(name, _)| name));
                if !fetches.is_empty() {
                    return self.fetch_or_end(fetches);
                }
            }
            let Some((_, source)) = smallest else { return MergeStep::Done };
            if self.emitted() == self.query.limit {
                self.page.truncated = true;
                return MergeStep::Done;
            }
            self.emit(source);
        }
    }

    /// Takes the result of a [`ScanFetch`]: live names in ascending order, where the scan
    /// continues, and the ranges that it left out, which have none of those names.
    ///
    /// # Panics
    /// If the source needed no fetch, or the names are out of order.
    pub(super) fn feed(
        &mut self,
        source: usize,
        names: Vec<(Bytes, T)>,
        next: Option<Bytes>,
        unread: Vec<Range<Bytes>>,
    ) {
        let slot = &mut self.sources[source];
        let asked = slot.fetch_start().cloned().expect("a page arrives only from a queried source");
        assert!(slot.head().is_none() && names.first().is_none_or(|(name, _)| *name >= asked));
        assert!(
            names.windows(2).all(|pair| pair[0].0 < pair[1].0),
            "a scan returns names in order"
        );
        let last = names.last().map(|(name, _)| name.clone());
        assert!(next.as_ref().is_none_or(|next| *next > asked && Some(next) > last.as_ref()));
        if self.query.delimiter.is_empty() {
            self.page.items.reserve(names.len().min(self.query.limit));
        }
        slot.empty_fetches = if names.is_empty() { slot.empty_fetches + 1 } else { 0 };
        if let Some(Range { end, .. }) = slot.unread.pop_front() {
            names.into_iter().rev().for_each(|name| slot.ready.push_front(name));
            if let Some(next) = next.filter(|next| *next < end) {
                slot.unread.push_front(next..end);
            }
            return;
        }
        let within_page = |Range { start, end }: Range<Bytes>| {
            let end = next.clone().filter(|next| *next < end).unwrap_or(end);
            Some(start.max(asked.clone())..end).filter(|range| !range.is_empty())
        };
        slot.unread = unread.into_iter().filter_map(within_page).collect();
        slot.ready = names.into();
        slot.next = next.filter(|next| self.end.as_ref().is_none_or(|end| next < end));
    }

    /// Notes that a scan has left out `count` delete markers.
    pub(super) const fn count_markers(&mut self, count: usize) {
        self.markers += count;
    }

    /// Replaces the scans with `sources` new ones, which begin at the lowest position of the old
    /// scans.
    pub(super) fn rewind(&mut self, sources: usize) {
        let position = |source: &SetScan<T>| source.head().or(source.fetch_start()).cloned();
        let next = self.sources.iter().filter_map(position).min();
        self.sources = (0..sources).map(|_| SetScan::starting_at(next.clone())).collect();
    }

    /// The page, once [`Self::step`] has returned [`MergeStep::Done`].
    pub(super) fn into_page(self) -> MergedPage<T> {
        let MergedPage { last, items, .. } = &self.page;
        let last = last.as_ref().or(items.last().map(|(name, _)| name)).cloned();
        MergedPage { last, ..self.page }
    }

    /// Requests `fetches`, unless the scans have passed many delete markers and the page may end
    /// here.
    fn fetch_or_end(&mut self, fetches: Vec<ScanFetch>) -> MergeStep {
        if self.markers < MARKERS_MAX {
            return MergeStep::Fetch(fetches);
        }
        if self.query.may_end_early {
            // The other scans have no earlier name left, so the next page can start at the lowest
            // of these fetches.
            self.page.resume_at = fetches.into_iter().map(|fetch| fetch.start).min();
        } else if self.emitted() == self.query.limit {
            self.page.truncated = true;
        } else {
            return MergeStep::Fetch(fetches);
        }
        MergeStep::Done
    }

    fn emitted(&self) -> usize {
        self.page.items.len() + self.page.prefixes.len()
    }

    /// The fetches for the scans that may have a name before `smallest`. A scan that has already
    /// passed `smallest` is not continued yet, so that no time is spent on deleted or moved keys
    /// beyond the end of the page.
    fn fetches(&self, smallest: Option<&Bytes>) -> Vec<ScanFetch> {
        let missing = self.query.limit - self.emitted() + 1;
        // Each set has about `share` of the page's names, give or take the square root of `share`.
        // A margin of three square roots avoids nearly all second rounds. No set has to supply more
        // than `missing` names, so the estimate is capped at `missing` plus an eighth.
        // A common prefix with many keys is in every set, so it is not shared.
        let rollup = self.query.rollup();
        let is_shared = rollup.is_none() || self.page.prefixes.len() <= self.page.items.len();
        let share = if is_shared { missing.div_ceil(self.sources.len().max(1)) } else { missing };
        let limit = (share + 3 * share.isqrt()).min(missing + missing / 8);
        let wanting = |(source, slot): (usize, &SetScan<T>)| {
            let next = slot.fetch_start().filter(|_| slot.head().is_none());
            let start = next.filter(|next| smallest.is_none_or(|name| *next <= name))?.clone();
            let (end, rollup) = match slot.unread.front() {
                Some(range) => (Some(range.end.clone()), None),
                None => (self.end.clone(), rollup.clone()),
            };
            let are_all_used = self.query.delimiter.is_empty() || rollup.is_some();
            let most = if are_all_used { FETCH_NAMES_MAX } else { FETCH_NAMES_ROLLUP_MAX };
            let limit = limit.clamp(FETCH_NAMES_MIN, most);
            // Not every drive skips deleted keys, so double the limit after each empty fetch.
            let limit = (limit << slot.empty_fetches.min(8)).min(FETCH_NAMES_MAX);
            Some(ScanFetch { source, start, end, limit, rollup })
        };
        self.sources.iter().enumerate().filter_map(wanting).collect()
    }

    /// Emits the smallest name, or the prefix it is rolled up to.
    fn emit(&mut self, source: usize) {
        let found = self.sources[source].ready.pop_front();
        let (name, value) = found.expect("the smallest name is first in one of the sources");
        let Some(key) = self.query.names.key(&name) else { return };
        if let Some(rolled) = roll_up(&key, &self.query.prefix, &self.query.delimiter) {
            let prefix = Bytes::copy_from_slice(rolled);
            self.seek_past(&prefix);
            self.page.last = Some(prefix.clone());
            self.page.prefixes.push(prefix);
        } else {
            self.page.last = None; // `into_page` takes it from the items.
            self.page.items.push((name, value));
        }
    }

    /// Skips all names whose key begins with `prefix`.
    fn seek_past(&mut self, prefix: &[u8]) {
        let bound = prefix_end(prefix).map(|end| self.query.names.position(&end));
        for source in &mut self.sources {
            let Some(bound) = &bound else {
                *source = SetScan::starting_at(None);
                continue;
            };
            let skipped = source.ready.partition_point(|(name, _)| name < bound);
            source.ready.drain(..skipped);
            // An unread range is within one common prefix.
            source.unread.drain(..source.unread.partition_point(|range| range.start < *bound));
            let within = |next: &Bytes| self.end.as_ref().is_none_or(|end| next < end);
            source.next = source.next.take().map(|next| next.max(bound.clone())).filter(within);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// The expected page, computed from the whole list: its keys, its prefixes and whether it is
    /// truncated.
    fn naive_page(keys: &BTreeSet<Bytes>, query: &Query) -> (Vec<Bytes>, Vec<Bytes>, bool) {
        let mut listed: Vec<(Bytes, bool)> = Vec::new();
        for key in keys.iter().filter(|key| key.starts_with(&query.prefix)) {
            let rolled = roll_up(key, &query.prefix, &query.delimiter);
            let item = rolled.map_or((key.clone(), false), |p| (Bytes::copy_from_slice(p), true));
            if (item.0 > query.after || query.after.is_empty()) && listed.last() != Some(&item) {
                listed.push(item);
            }
        }
        let truncated = query.limit > 0 && listed.len() > query.limit;
        listed.truncate(query.limit);
        let (prefixes, keys): (Vec<_>, Vec<_>) = listed.into_iter().partition(|item| item.1);
        let names = |list: Vec<(Bytes, bool)>| list.into_iter().map(|item| item.0).collect();
        (names(keys), names(prefixes), truncated)
    }

    /// Runs a merger over keys that are spread over `sets` sets. Each scan examines up to `page`
    /// names, and leaves out those in `dead`. Each name that is left out counts as `markers` delete
    /// markers.
    fn merged_page(
        keys: &BTreeSet<Bytes>,
        dead: &BTreeSet<Bytes>,
        query: &Query,
        sets: usize,
        page: usize,
        markers: usize,
    ) -> MergedPage<()> {
        let set_of = |key: &Bytes| key.iter().map(|b| usize::from(*b)).sum::<usize>() % sets;
        let raw: BTreeSet<Bytes> = keys.union(dead).cloned().collect();
        let mut merger = Merger::new(query.clone(), sets);
        while let MergeStep::Fetch(fetches) = merger.step() {
            for fetch in fetches {
                let within = |key: &&Bytes| {
                    set_of(key) == fetch.source
                        && **key >= fetch.start
                        && fetch.end.as_ref().is_none_or(|end| *key < end)
                };
                let found: Vec<&Bytes> = raw.iter().filter(within).collect();
                let cut = page.min(fetch.limit);
                let next = found.get(cut).map(|_| successor(found[cut - 1]));
                let passed = found.iter().take(cut).filter(|key| !keys.contains(**key));
                merger.count_markers(passed.count() * markers);
                let live = found.into_iter().take(cut).filter(|key| keys.contains(*key));
                merger.feed(
                    fetch.source,
                    live.map(|key| (key.clone(), ())).collect(),
                    next,
                    Vec::new(),
                );
            }
        }
        merger.into_page()
    }

    fn key() -> impl Strategy<Value = Bytes> {
        let alphabet = prop::sample::select(vec![b'a', b'b', b'/', b'-', 0, 0xff]);
        prop::collection::vec(alphabet, 1..7).prop_map(Bytes::from)
    }

    fn short() -> impl Strategy<Value = Bytes> {
        let choices = [&b""[..], b"a", b"a/", b"/", b"\xff", b"ab", b"b//"];
        prop::sample::select(choices.map(Bytes::from_static).to_vec())
    }

    fn delimiter() -> impl Strategy<Value = Bytes> {
        let choices = [&b""[..], b"/", b"//", b"a", b"/-", b"\xff"];
        prop::sample::select(choices.map(Bytes::from_static).to_vec())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(600))]

        /// Each merged page equals that of `naive_page`, and consecutive pages make up the whole
        /// list. The keys are random, spread over sets and mixed with deleted ones.
        #[test]
        fn pages_are_what_a_naive_reader_cuts(
            keys in prop::collection::btree_set(key(), 0..60),
            dead in prop::collection::btree_set(key(), 0..20),
            (prefix, delimiter) in (short(), delimiter()),
            after in prop::option::of(key()),
            (limit, sets, page) in (0_usize..8, 1_usize..5, 1_usize..6),
        ) {
            let dead: BTreeSet<Bytes> = dead.difference(&keys).cloned().collect();
            let after = after.unwrap_or_default();
            let mut query = Query { prefix, delimiter, after, limit, ..Query::default() };
            let whole = naive_page(&keys, &Query { limit: usize::MAX, ..query.clone() });
            let (mut all_keys, mut all_prefixes) = (Vec::new(), Vec::new());
            loop {
                let (want_keys, want_prefixes, truncated) = naive_page(&keys, &query);
                let got = merged_page(&keys, &dead, &query, sets, page, 0);
                let got_keys: Vec<Bytes> = got.items.into_iter().map(|item| item.0).collect();
                prop_assert_eq!(&got_keys, &want_keys);
                prop_assert_eq!(&got.prefixes, &want_prefixes);
                prop_assert_eq!(got.truncated, truncated);
                all_keys.extend(got_keys);
                all_prefixes.extend(got.prefixes);
                if !truncated {
                    break;
                }
                query.after = got.last.expect("INV-LIST-2: a truncated page is never empty");
            }
            if limit > 0 {
                prop_assert_eq!((all_keys, all_prefixes), (whole.0, whole.1));
            }
        }

        /// INV-LIST-2, with so many delete markers that pages end early wherever they can.
        #[test]
        fn pages_that_end_early_neither_hide_nor_repeat_a_name(
            keys in prop::collection::btree_set(key(), 0..30),
            dead in prop::collection::btree_set(key(), 0..80),
            (prefix, delimiter, may_end_early) in (short(), delimiter(), any::<bool>()),
            (limit, sets, page) in (1_usize..8, 1_usize..5, 1_usize..6),
        ) {
            let first = Query { prefix, delimiter, limit, may_end_early, ..Query::default() };
            let whole = naive_page(&keys, &Query { limit: usize::MAX, ..first.clone() });
            let mut listed = (Vec::new(), Vec::new(), false);
            let mut query = first.clone();
            loop {
                let got = merged_page(&keys, &dead, &query, sets, page, MARKERS_MAX / 2);
                prop_assert!(!got.truncated || got.items.len() + got.prefixes.len() == limit);
                listed.0.extend(got.items.into_iter().map(|item| item.0));
                listed.1.extend(got.prefixes);
                query = match (got.resume_at, got.last) {
                    (Some(resume_at), _) => {
                        prop_assert!(may_end_early && resume_at > query.resume_at);
                        Query { resume_at, ..first.clone() }
                    }
                    (None, Some(after)) if got.truncated => Query { after, ..first.clone() },
                    _ => break,
                };
            }
            prop_assert_eq!(listed, whole);
        }

        /// Positions of uploads keep the order of their keys, so that seeking by key works on
        /// encoded names.
        #[test]
        fn upload_positions_keep_the_order_of_keys(a in key(), b in key()) {
            let lowest = RegisterKey::upload_name(&a, OperationId(0));
            let highest = RegisterKey::upload_name(&a, OperationId(u128::MAX));
            let bound = NameMapping::Uploads.position(&b);
            prop_assert_eq!(lowest >= bound, a >= b);
            prop_assert_eq!(highest >= bound, a >= b);
        }
    }

    #[test]
    fn a_rewound_merger_finds_keys_that_moved_to_the_faster_scan() {
        let names = |names: &[&'static str]| names.iter().map(|n| (Bytes::from(*n), ())).collect();
        let query = Query { limit: 10, ..Query::default() };
        let mut merger = Merger::new(query, 2);
        merger.feed(0, names(&["a"]), Some("b".into()), Vec::new());
        merger.feed(1, names(&["d"]), None, Vec::new());
        assert!(matches!(merger.step(), MergeStep::Fetch(_)));
        merger.rewind(1);
        let MergeStep::Fetch(fetches) = merger.step() else { panic!("the scan begins again") };
        assert_eq!(fetches[0].start, "b");
        merger.feed(0, names(&["c", "d"]), None, Vec::new());
        assert_eq!(merger.step(), MergeStep::Done);
        assert_eq!(merger.into_page().items, names(&["a", "c", "d"]));
    }

    #[test]
    fn a_full_page_of_one_set_takes_one_fetch() {
        let query = Query { limit: limits::PAGE_KEYS_MAX, ..Query::default() };
        let mut merger = Merger::new(query, 1);
        let MergeStep::Fetch(fetches) = merger.step() else { panic!("nothing was fetched yet") };
        let names = (0..fetches[0].limit).map(|n| (Bytes::from(format!("{n:05}")), ())).collect();
        merger.feed(0, names, Some("z".into()), Vec::new());
        assert_eq!(merger.step(), MergeStep::Done);
        assert!(merger.into_page().truncated);
    }

    /// Keys go to the sets by a hash, so some sets have more of a page than their share.
    #[test]
    fn a_page_over_several_sets_nearly_always_takes_one_round() {
        const PAGES: usize = 100;
        for (limit, sets) in [(100, 4), (1_000, 2), (1_000, 16), (100, 16)] {
            let mut rounds = 0;
            for page in 0..PAGES {
                let mut names = vec![Vec::new(); sets];
                for name in (0..3 * limit + 500).map(|n| Bytes::from(format!("{page}/{n:05}"))) {
                    names[xxhash_rust::xxh3::xxh3_64(&name) as usize % sets].push(name);
                }
                let mut merger = Merger::new(Query { limit, ..Query::default() }, sets);
                while let MergeStep::Fetch(fetches) = merger.step() {
                    rounds += 1;
                    for ScanFetch { source, start, limit, .. } in fetches {
                        let rest = names[source].iter().filter(|name| **name >= start);
                        let found: Vec<_> = rest.take(limit).map(|it| (it.clone(), ())).collect();
                        let next = found.last().map(|(name, ())| successor(name));
                        merger.feed(source, found, next, Vec::new());
                    }
                }
            }
            assert!(rounds <= PAGES * 11 / 10, "{limit} keys, {sets} sets: {rounds} rounds");
        }
    }

    #[test]
    fn deleted_keys_behind_the_page_are_not_scanned() {
        let query = Query { limit: 1, ..Query::default() };
        let mut merger = Merger::new(query, 2);
        merger.feed(0, Vec::new(), Some("c".into()), Vec::new());
        merger.feed(1, vec![("a".into(), ()), ("b".into(), ())], None, Vec::new());
        assert_eq!(merger.step(), MergeStep::Done);
        let page = merger.into_page();
        assert_eq!((page.items, page.truncated), (vec![("a".into(), ())], true));
    }

    /// A rolled-up prefix costs one fetch, however many keys it has.
    #[test]
    fn a_prefix_is_sought_past_after_one_live_key() {
        let mut keys: BTreeSet<Bytes> =
            (0..5_000).map(|i| Bytes::from(format!("dir/{i:05}"))).collect();
        keys.insert(Bytes::from_static(b"zz"));
        let query = Query { delimiter: Bytes::from_static(b"/"), limit: 10, ..Query::default() };
        let mut merger = Merger::new(query, 1);
        let mut fetches = 0;
        while let MergeStep::Fetch(wanted) = merger.step() {
            fetches += 1;
            let start = wanted[0].start.clone();
            let found: Vec<_> = keys.range(start..).take(20).map(|key| (key.clone(), ())).collect();
            let next = (found.len() == 20).then(|| successor(&found[19].0));
            merger.feed(0, found, next, Vec::new());
        }
        let page = merger.into_page();
        assert_eq!((page.items.len(), page.prefixes.len(), page.truncated), (1, 1, false));
        assert_eq!(fetches, 2);
    }

    /// The upload ID marker continues a listing within one key.
    #[test]
    fn uploads_of_one_key_continue_behind_the_upload_marker() {
        let name = |key: &[u8], id| RegisterKey::upload_name(key, OperationId(id));
        let all = [(name(b"a", 1), ()), (name(b"a", 2), ()), (name(b"b", 1), ())];
        let query = |after_name| Query {
            names: NameMapping::Uploads,
            prefix: Bytes::new(),
            delimiter: Bytes::new(),
            after: Bytes::from_static(b"a"),
            after_name,
            limit: 10,
            ..Query::default()
        };
        for (after_name, expected) in [(None, 1), (Some(name(b"a", 1)), 2)] {
            let mut merger = Merger::new(query(after_name), 1);
            while let MergeStep::Fetch(wanted) = merger.step() {
                let found = all.iter().filter(|item| item.0 >= wanted[0].start).cloned().collect();
                merger.feed(0, found, None, Vec::new());
            }
            assert_eq!(merger.into_page().items.len(), expected);
        }
    }
}
