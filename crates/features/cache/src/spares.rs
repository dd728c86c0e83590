//! Responses that are kept open but unread, for readers that can no longer request their bytes.
//!
//! A node finishes a download even if the key is overwritten or the signature expires. To do the
//! same, the cache holds a reader's bytes on the disk or in memory. If they do not fit there, the
//! reader joins the *group* of all such readers of the same range. Only they read the group's
//! fetches, and each brings a response of its own, which becomes a *spare* if the reader does not
//! need it yet. A reader that falls too far behind therefore always finds one.

use std::{
    ops::Range,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use crate::{content::NamedContent, fetch::SharedFetch};

/// The groups that have readers.
#[derive(Default)]
pub(crate) struct ReaderGroups(Mutex<Vec<(NamedContent, Weak<SpareFetches>)>>);

/// The spares of a group, or of a single reader. Each reader has one reference to them.
#[derive(Default)]
pub(crate) struct SpareFetches {
    /// The range that the group reads.
    pub(crate) group: Option<Range<u64>>,
    fetches: Mutex<Vec<Arc<SharedFetch>>>,
}

impl ReaderGroups {
    pub(crate) fn find(
        &self,
        content: NamedContent,
        range: &Range<u64>,
    ) -> Option<Arc<SpareFetches>> {
        let groups = self.0.lock();
        let same = groups.iter().filter(|(of, _)| *of == content);
        same.filter_map(|(_, spares)| spares.upgrade()).find(|it| it.group.as_ref() == Some(range))
    }

    pub(crate) fn start(&self, content: NamedContent, range: Range<u64>) -> Arc<SpareFetches> {
        let spares = Arc::new(SpareFetches { group: Some(range), fetches: Mutex::default() });
        let mut groups = self.0.lock();
        groups.retain(|(_, spares)| spares.strong_count() > 0);
        groups.push((content, Arc::downgrade(&spares)));
        spares
    }
}

impl SpareFetches {
    /// Adds a spare. Only one for each reader is kept, and those that are furthest behind serve the
    /// most readers.
    pub(crate) fn add(self: &Arc<Self>, fetch: Arc<SharedFetch>) {
        let mut fetches = self.fetches.lock();
        fetches.retain(|other| !Arc::ptr_eq(other, &fetch));
        fetches.insert(0, fetch);
        fetches.sort_by_cached_key(|fetch| fetch.position());
        fetches.truncate(Arc::strong_count(self));
    }

    /// Removes the spare that would reach `offset` first.
    pub(crate) fn take(&self, offset: u64) -> Option<Arc<SharedFetch>> {
        let mut fetches = self.fetches.lock();
        let position = fetches.iter().rposition(|fetch| fetch.will_bring(offset))?;
        Some(fetches.remove(position))
    }
}
