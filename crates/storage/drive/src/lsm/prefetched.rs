//! [`Prefetched`]: data that was read for one request without the drive's lock. It comes from the
//! *base*, the sorted runs and the index below the memtables. Either the caller reads the data in
//! advance, or an I/O thread reads it after an attempt to evaluate the request found it
//! [`Missing`]. The data is not kept for later requests. They find it in the block cache, which
//! costs less than keeping the decoded values would.
//!
//! All of the data comes from one *generation* of the base. A generation ends when a flushed
//! memtable becomes part of the base, or the corrupt ranges change. Within a generation, the base's
//! value of a key can change only if a memtable has that key too, and so hides the base's value.
//! Results of an earlier generation are dropped (INV-SEARCH-1).

use std::{collections::BTreeMap, ops::Bound, sync::Arc};

use bytes::Bytes;

use crate::{
    lsm::base::{Base, BaseError, BasePage, DecodedPage, Depth, ListingLoad, Missing, VersionSpan},
    lsm::digested::DigestedPage,
    lsm::listing::{BaseSegment, LoadedSegments},
    value::Value,
};

/// The base's results for all attempts to evaluate one request.
#[derive(Default, Debug)]
pub struct Prefetched {
    /// The generation that the base had before it was read.
    generation: u64,
    keys: BTreeMap<Bytes, Option<Arc<Value>>>,
    /// The loaded *spans*, which are consecutive registers of one key. Each attempt to decide the
    /// request adds at most one.
    spans: Vec<(VersionSpan, BasePage)>,
    pages: BTreeMap<(Bytes, Option<Bytes>, Depth), Arc<DecodedPage>>,
    /// The start and end of a range, and its first page.
    digested: Option<Box<(Bytes, Option<Bytes>, DigestedPage)>>,
    /// The segments of a listing with a delimiter, by their start.
    segments: BTreeMap<Bytes, BaseSegment>,
    /// The number of loads that have added to `pages`, `digested` or `segments`.
    page_count: usize,
    /// The number of deleted keys that earlier attempts have read and cached. Later attempts skip
    /// these keys.
    pub(crate) deleted_cached: usize,
}

impl Prefetched {
    pub(crate) fn new(generation: u64) -> Self {
        Self { generation, ..Self::default() }
    }

    /// Reads `missing` from the base, which had reached `generation` before this call. Blocks.
    ///
    /// # Errors
    /// If a lookup fails.
    pub(crate) fn load(
        base: &dyn Base,
        generation: u64,
        missing: Missing,
    ) -> Result<Self, BaseError> {
        let mut prefetched = Self::new(generation);
        match missing {
            Missing::Keys(keys) => {
                for key in keys {
                    let held = base.get(&key)?;
                    prefetched.add_key(base, key, held.as_ref())?;
                }
            }
            Missing::Key(span) => {
                let held = base.key(&span)?;
                prefetched.add_span(span, held);
            }
            Missing::Page { start, end, limit, depth, budgets } => {
                let page = match depth {
                    Depth::All => scan_within(base, &start, end.as_deref(), limit, budgets)?,
                    Depth::Fronts => base.scan_fronts(&start, end.as_deref(), limit)?,
                };
                prefetched.pages.insert((start, end, depth), Arc::new(page.try_into()?));
                prefetched.page_count = 1;
            }
            Missing::Listing(load) => prefetched.add_listing(&load, load.read(base)?)?,
        }
        Ok(prefetched)
    }

    fn add_listing(&mut self, load: &ListingLoad, loaded: LoadedSegments) -> Result<(), BaseError> {
        self.page_count = 1;
        for (start, mut page) in loaded.segments {
            if load.digest && loaded.is_ordinary {
                match DigestedPage::new(page) {
                    Ok(page) => {
                        self.digested = Some(Box::new((start, load.end.clone(), page)));
                        continue;
                    }
                    Err(stored) => page = stored,
                }
            }
            let page = Arc::new(DecodedPage::try_from(page)?);
            if start == load.start {
                self.pages.insert((start.clone(), load.end.clone(), load.depth), page.clone());
            }
            if load.prefixes.is_some() {
                let end = page.next().or_else(|| load.end.clone());
                self.segments.insert(start, BaseSegment { page, end });
            }
        }
        Ok(())
    }

    /// Adds and returns the value of a key; `None` if it is not in memory or cannot be read.
    pub(crate) fn try_load_key(
        &mut self,
        base: &dyn Base,
        key: Bytes,
    ) -> Option<Option<Arc<Value>>> {
        let held = base.try_get(&key).ok()??;
        self.add_key(base, key, held.as_ref()).ok()
    }

    /// Decodes, adds and returns what the base stores for a key.
    pub(crate) fn add_key(
        &mut self,
        base: &dyn Base,
        key: Bytes,
        stored: Option<&Bytes>,
    ) -> Result<Option<Arc<Value>>, BaseError> {
        let value = stored.map(|bytes| base.decode(&key, bytes)).transpose()?;
        self.keys.insert(key, value.clone());
        Ok(value)
    }

    pub(crate) fn add_span(&mut self, span: VersionSpan, page: BasePage) {
        self.spans.reserve_exact(1);
        self.spans.push((span, page));
    }

    /// Adds results that were loaded later. If `later` is from another generation, the earlier
    /// results are dropped.
    pub(crate) fn extend(&mut self, mut later: Self) {
        if later.generation != self.generation {
            *self = later;
            return;
        }
        self.keys.extend(later.keys);
        self.spans.extend(later.spans);
        self.pages.extend(later.pages);
        self.segments.append(&mut later.segments);
        self.page_count += later.page_count;
        self.digested = later.digested.or_else(|| self.digested.take());
    }

    pub(crate) const fn generation(&self) -> u64 {
        self.generation
    }

    /// The value of a key, if it was loaded.
    #[must_use]
    pub(crate) fn key(&self, key: &[u8]) -> Option<&Option<Arc<Value>>> {
        self.keys.get(key)
    }

    /// The registers of a span, if they were loaded.
    #[must_use]
    pub(crate) fn span(&self, span: &VersionSpan) -> Option<&BasePage> {
        self.spans.iter().find(|(loaded, _)| loaded == span).map(|(_, page)| page)
    }

    /// The number of loaded pages.
    #[must_use]
    pub(crate) const fn page_count(&self) -> usize {
        self.page_count
    }

    /// The last segment that begins at or before `position`.
    pub(crate) fn segment(&self, position: &[u8]) -> Option<&BaseSegment> {
        let mut before =
            self.segments.range::<[u8], _>((Bound::Unbounded, Bound::Included(position)));
        before.next_back().map(|(_, segment)| segment)
    }

    /// The start of the first segment after `position`.
    pub(crate) fn segment_after(&self, position: &[u8]) -> Option<&Bytes> {
        let mut after =
            self.segments.range::<[u8], _>((Bound::Excluded(position), Bound::Unbounded));
        after.next().map(|(start, _)| start)
    }

    /// The page of a range that was loaded for a listing's digest, if there is one.
    pub(crate) fn digested(&self, start: &[u8], end: Option<&[u8]>) -> Option<&DigestedPage> {
        let (from, to, page) = self.digested.as_deref()?;
        (from[..] == *start && to.as_deref() == end).then_some(page)
    }

    /// The first page of a range, if it was loaded.
    #[must_use]
    pub(crate) fn page(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        depth: Depth,
    ) -> Option<&Arc<DecodedPage>> {
        if self.pages.is_empty() {
            return None;
        }
        let key = (Bytes::copy_from_slice(start), end.map(Bytes::copy_from_slice), depth);
        self.pages.get(&key)
    }
}

/// Reads a page with up to `budgets` scans. One scan stops after skipping a limited number of
/// removed keys, and the next one continues from there.
fn scan_within(
    base: &dyn Base,
    start: &[u8],
    end: Option<&[u8]>,
    limit: usize,
    budgets: usize,
) -> Result<BasePage, BaseError> {
    let mut page = base.scan(start, end, limit)?;
    for _ in 1..budgets {
        let room = limit.saturating_sub(page.items.len());
        let Some(next) = page.removed.stopped_at.take_if(|_| room > 0) else { break };
        let rest = base.scan(&next, end, room)?;
        page.items.extend(rest.items);
        page.more = rest.more;
        page.removed.count += rest.removed.count;
        page.removed.marks.extend(rest.removed.marks);
        page.removed.stopped_at = rest.removed.stopped_at;
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

    use holdfast_types::VersionId;

    use super::*;
    use crate::{lsm::layers::Layers, value::LocationRecord};

    fn location() -> Arc<Value> {
        Arc::new(Value::Location(LocationRecord::default()))
    }

    /// A base that counts its lookups. Once its flag is set, `try_get` finds nothing in memory.
    #[derive(Default)]
    struct Counting(AtomicUsize, AtomicBool);

    impl Base for Counting {
        fn get(&self, _: &[u8]) -> Result<Option<Bytes>, BaseError> {
            unreachable!("answers come from memory")
        }

        fn scan(&self, _: &[u8], _: Option<&[u8]>, _: usize) -> Result<BasePage, BaseError> {
            unreachable!("answers come from memory")
        }

        fn key(&self, _: &VersionSpan) -> Result<BasePage, BaseError> {
            unreachable!("answers come from memory")
        }

        fn try_get(&self, _: &[u8]) -> Result<Option<Option<Bytes>>, BaseError> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Ok((!self.1.load(Ordering::Relaxed)).then_some(None))
        }

        fn try_key(&self, _: &VersionSpan) -> Result<Option<BasePage>, BaseError> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Ok(Some(BasePage::default()))
        }

        fn is_empty(&self) -> bool {
            false
        }
    }

    /// A decision looks up each key in the base only once, and sees its own writes immediately. No
    /// result is kept for the next decision, or after the base has changed. The test counts the
    /// lookups of two decisions on each of two bases.
    #[test]
    fn a_base_is_asked_once_for_a_decision() {
        let bases = [Arc::new(Counting::default()), Arc::new(Counting::default())];
        let mut layers = Layers::new(bases[0].clone());
        for base in &bases {
            layers.set_base(base.clone());
            for asked in [2, 4] {
                let keys = [&b"some key0123456789abcdef"[..], b"place"];
                let key = Bytes::from_static(b"some key");
                let read = layers.versions(&key, VersionId::NULL, |_, _| false).unwrap();
                assert!(read.registers.iter().all(|(_, found)| found.value.is_none()));
                for key in keys {
                    (0..3).for_each(|_| assert!(layers.get(key).unwrap().value.is_none()));
                    layers.put(Bytes::from_static(key), Some((*location()).clone()), 7, true);
                    let found = layers.get(key).unwrap();
                    assert_eq!((found.value, found.basis), (Some(location()), 7));
                    layers.put(Bytes::from_static(key), None, 8, false);
                    assert!(layers.get(key).unwrap().value.is_none());
                }
                assert_eq!(base.0.load(Ordering::Relaxed), asked);
                layers.end_decision(&mut Prefetched::default());
            }
        }
    }

    /// Keys that `ready` has confirmed stay available for the whole decision, even if the base's
    /// blocks leave memory, as they do after a merge. Otherwise, a logged record could not be
    /// applied, and the drive would be fenced. The test uses the shard locations of 10,000 parts.
    #[test]
    fn what_was_ready_stays_so_for_the_decision() {
        let base = Arc::new(Counting::default());
        let mut layers = Layers::new(base.clone());
        layers.set_base(base.clone());
        let keys = (0..10_000).map(|part| Bytes::from(format!("place {part}")));
        layers.ready(keys.clone().chain([Bytes::from_static(b"untouched")])).unwrap();
        base.1.store(true, Ordering::Relaxed);
        for key in keys {
            assert!(layers.get(&key).unwrap().value.is_none());
            layers.put(key.clone(), Some((*location()).clone()), 7, true);
            assert_eq!(layers.get(&key).unwrap().value, Some(location()));
        }
        layers.forget_lookups();
        assert!(matches!(layers.get(b"untouched"), Err(BaseError::Waits(_))));
    }
}
