//! Reads a listing page by page, and notices one that loops or ends early.

use std::{
    collections::{BTreeSet, VecDeque},
    hash::{DefaultHasher, Hash, Hasher as _},
};

use super::CallError;

/// A server may send empty pages while it skips deleted keys, but not without end.
const EMPTY_PAGES_MAX: u32 = 10_000;

const LOOP_ADVICE: &str = "bypass any proxy in front of the server";

/// Where a listing continues, such as a key and a version ID. Both are empty at its start.
pub type PageMarker = (String, String);

/// The rows of a page, and the marker of the next page.
pub type ListedPage<Row> = (Vec<Row>, Option<PageMarker>);

/// A bucket that lists objects or versions in pages.
#[allow(async_fn_in_trait, reason = "every caller knows its lister's type")]
pub trait PagedLister {
    /// An object or a version.
    type Row;

    /// What the operator can do about a listing that loops.
    const LOOP_ADVICE: &'static str = LOOP_ADVICE;

    /// The key and the version ID of a row.
    fn name(row: &Self::Row) -> (&str, &str);

    /// The page that follows `marker`.
    async fn list(
        &self,
        prefix: &str,
        marker: PageMarker,
    ) -> Result<ListedPage<Self::Row>, CallError>;

    /// The marker for the keys after `key`. When a listing claims to have ended, the cursor
    /// requests one more page with this marker to confirm the end. `None` skips that check.
    fn marker_after(&self, _key: &str) -> Option<PageMarker> {
        None
    }
}

impl<L: PagedLister> PagedLister for &L {
    type Row = L::Row;

    const LOOP_ADVICE: &'static str = L::LOOP_ADVICE;

    fn name(row: &L::Row) -> (&str, &str) {
        L::name(row)
    }

    async fn list(
        &self,
        prefix: &str,
        marker: PageMarker,
    ) -> Result<ListedPage<L::Row>, CallError> {
        L::list(self, prefix, marker).await
    }

    fn marker_after(&self, key: &str) -> Option<PageMarker> {
        L::marker_after(self, key)
    }
}

/// The rows of a listing. It holds one page, and must not be used after an error.
pub struct ListingCursor<L: PagedLister> {
    /// The source of the pages.
    pub lister: L,
    prefix: String,
    page: VecDeque<L::Row>,
    next: Option<PageMarker>,
    /// Whether the last page claimed to be the end, so that `next` is only used to confirm the end.
    is_confirming_end: bool,
    highest_key: String,
    /// The keys at which the listing claimed to end. The listing may lack the oldest versions of
    /// these keys.
    pub last_keys: BTreeSet<String>,
    loops: LoopDetector,
}

impl<L: PagedLister> ListingCursor<L> {
    /// Lists the keys that start with `prefix`.
    pub fn new(lister: L, prefix: &str) -> Self {
        Self {
            lister,
            prefix: prefix.to_owned(),
            page: VecDeque::new(),
            next: Some(PageMarker::default()),
            is_confirming_end: false,
            highest_key: String::new(),
            last_keys: BTreeSet::new(),
            loops: LoopDetector { advice: Some(L::LOOP_ADVICE), ..LoopDetector::default() },
        }
    }

    /// The key of the next row.
    pub async fn peek(&mut self) -> Result<Option<&str>, CallError> {
        while self.page.is_empty()
            && let Some(marker) = self.next.take()
        {
            self.read_page(marker).await?;
        }
        Ok(self.page.front().map(|row| L::name(row).0))
    }

    /// Takes the next rows as long as they belong to `key`.
    pub async fn take(&mut self, key: &str) -> Result<Vec<L::Row>, CallError> {
        let mut rows = Vec::new();
        while self.peek().await? == Some(key) {
            rows.extend(self.page.pop_front());
        }
        Ok(rows)
    }

    /// Takes the next row; `None` at the end.
    pub async fn next_row(&mut self) -> Result<Option<L::Row>, CallError> {
        self.peek().await?;
        Ok(self.page.pop_front())
    }

    async fn read_page(&mut self, marker: PageMarker) -> Result<(), CallError> {
        let (mut rows, next) = self.lister.list(&self.prefix, marker).await?;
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

/// Notices a listing that repeats a page or a marker. It keeps two hashes for each page.
#[derive(Default)]
pub struct LoopDetector {
    seen: BTreeSet<u64>,
    empty_pages: u32,
    advice: Option<&'static str>,
}

impl LoopDetector {
    /// Fails if a page's rows or marker have been seen before, if the marker is empty, or after too
    /// many empty pages in a row.
    pub fn check(
        &mut self,
        rows: Option<impl Hash>,
        next: Option<&PageMarker>,
    ) -> Result<(), CallError> {
        self.empty_pages = if rows.is_some() { 0 } else { self.empty_pages + 1 };
        let advances = rows.is_none_or(|rows| self.is_new(rows))
            && next.is_none_or(|next| *next != PageMarker::default() && self.is_new(next))
            && self.empty_pages < EMPTY_PAGES_MAX;
        if advances {
            return Ok(());
        }
        let advice = self.advice.unwrap_or(LOOP_ADVICE);
        Err(CallError::Invalid(format!(
            "the listing does not advance, so the rest of it is unknown; {advice}"
        )))
    }

    fn is_new(&mut self, value: impl Hash) -> bool {
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        self.seen.insert(hasher.finish())
    }
}
