//! Reads a listing page by page, and notices one that loops or ends early.

use std::{
    collections::{BTreeSet, VecDeque},
    hash::{DefaultHasher, Hash, Hasher as _},
};

use holdfast_remote::s3::CallError;

/// A server may send empty pages while it skips deleted keys, but not without end.
const EMPTY_PAGES_MAX: u32 = 10_000;

/// Where a listing continues: a key and a version ID, or a continuation token and `start-after`.
pub(super) type PageMarker = (String, String);

/// The rows of a page, and the marker of the next page.
pub(super) type ListedPage<Row> = (Vec<Row>, Option<PageMarker>);

/// A bucket that lists objects or versions in pages.
pub(super) trait PagedLister {
    type Row;

    /// The key and the version ID of a row.
    fn name(row: &Self::Row) -> (&str, &str);

    async fn list(
        &self,
        prefix: &str,
        marker: PageMarker,
    ) -> Result<ListedPage<Self::Row>, CallError>;

    /// The marker for the keys after `key`, if the end of a listing is to be confirmed with it.
    fn marker_after(&self, _key: &str) -> Option<PageMarker> {
        None
    }
}

pub(super) struct ListingCursor<'a, L: PagedLister> {
    pub(super) lister: &'a L,
    prefix: &'a str,
    page: VecDeque<L::Row>,
    next: Option<PageMarker>,
    /// Whether the last page claimed to be the end, so that `next` only confirms that.
    is_confirming_end: bool,
    highest_key: String,
    /// The keys at which the listing claimed to end. It may lack their oldest versions.
    pub(super) last_keys: BTreeSet<String>,
    loops: LoopDetector,
}

impl<'a, L: PagedLister> ListingCursor<'a, L> {
    pub(super) fn new(lister: &'a L, prefix: &'a str) -> Self {
        Self {
            lister,
            prefix,
            page: VecDeque::new(),
            next: Some(PageMarker::default()),
            is_confirming_end: false,
            highest_key: String::new(),
            last_keys: BTreeSet::new(),
            loops: LoopDetector::default(),
        }
    }

    /// The key of the next row.
    pub(super) async fn peek(&mut self) -> Result<Option<&str>, CallError> {
        while self.page.is_empty()
            && let Some(marker) = self.next.take()
        {
            self.read_page(marker).await?;
        }
        Ok(self.page.front().map(|row| L::name(row).0))
    }

    /// Takes the next rows as long as they belong to `key`.
    pub(super) async fn take(&mut self, key: &str) -> Result<Vec<L::Row>, CallError> {
        let mut rows = Vec::new();
        while self.peek().await? == Some(key) {
            rows.extend(self.page.pop_front());
        }
        Ok(rows)
    }

    pub(super) async fn next_row(&mut self) -> Result<Option<L::Row>, CallError> {
        self.peek().await?;
        Ok(self.page.pop_front())
    }

    async fn read_page(&mut self, marker: PageMarker) -> Result<(), CallError> {
        let (mut rows, next) = self.lister.list(self.prefix, marker).await?;
        if self.is_confirming_end {
            rows.retain(|row| L::name(row).0 > self.highest_key.as_str());
            if rows.is_empty() {
                return Ok(());
            }
        }
        // Some servers list the delete markers of a page apart from its versions.
        rows.sort_by(|a, b| L::name(a).0.cmp(L::name(b).0));
        let ends = rows.first().map(L::name).zip(rows.last().map(L::name));
        self.loops.check(ends, next.as_ref())?;
        if let Some((_, (last, _))) = ends
            && last > self.highest_key.as_str()
        {
            last.clone_into(&mut self.highest_key);
        }
        self.page = rows.into();
        self.is_confirming_end = next.is_none() && !self.highest_key.is_empty();
        self.next = next;
        if self.is_confirming_end {
            self.last_keys.insert(self.highest_key.clone());
            self.next = self.lister.marker_after(&self.highest_key);
        }
        Ok(())
    }
}

/// Keeps two hashes for each page of a listing.
#[derive(Default)]
pub(super) struct LoopDetector {
    seen: BTreeSet<u64>,
    empty_pages: u32,
}

impl LoopDetector {
    /// Fails if the rows of a page or its marker have been seen before.
    pub(super) fn check(
        &mut self,
        rows: Option<impl Hash>,
        next: Option<&PageMarker>,
    ) -> Result<(), CallError> {
        self.empty_pages = if rows.is_some() { 0 } else { self.empty_pages + 1 };
        let advances = rows.is_none_or(|rows| self.is_new(rows))
            && next.is_none_or(|next| !next.0.is_empty() && self.is_new(next))
            && self.empty_pages < EMPTY_PAGES_MAX;
        let message = "the listing does not advance, so the rest of it is unknown; bypass any \
                       proxy in front of the source, or import shorter listings with --bucket and \
                       --prefix and end with `finish --force`";
        if advances { Ok(()) } else { Err(CallError::Invalid(message.to_owned())) }
    }

    fn is_new(&mut self, value: impl Hash) -> bool {
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        self.seen.insert(hasher.finish())
    }
}
