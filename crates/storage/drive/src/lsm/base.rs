//! [`Base`]: the layer below the memtables. It consists of the sorted runs, and the index that
//! serves some of their scans.
//!
//! An *encoded key* is a register's key without the version at its end. A *removed key* is one
//! whose newest record in the runs says that it was deleted. A *corrupt range* is a range of keys
//! that the drive has lost to a corrupt block of a sorted run.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_types::{Keyspace, VersionId, codec::CodecError};

use crate::{
    index::keeper::IndexKeeper,
    lsm::{
        corruption::CorruptRanges,
        front::{FrontEnds, after_key, key_of, version_of},
        rollup::CommonPrefixes,
        runs::{CorruptBlockRange, ReadMode, RunContent, RunError, RunItem, RunStore, set},
    },
    value::Value,
};

/// The number of a key's old versions that a scan reads past before it seeks to the next key. A
/// seek costs about as much as reading this many.
const PASSED_MAX: usize = 16;

/// A page ends after this many removed keys, even if it is empty. Reading them takes about a
/// millisecond.
pub const REMOVED_MAX: usize = 4096;

/// The fewest consecutive removed or deleted keys that are worth a seek.
pub(crate) const STRETCH_MIN: usize = 128;

/// Which versions of each key a scan reads.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Depth {
    /// All of them.
    All,
    /// Only the versions in the key's front.
    Fronts,
}

/// Consecutive registers of one key.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct VersionSpan {
    /// The encoded key.
    pub key: Bytes,
    /// The first version.
    pub from: VersionId,
    /// The maximum number of versions, not counting `null`.
    pub versions: usize,
}

/// Why the base has no result.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BaseError {
    /// The device failed, or a value is malformed.
    #[error("record lookup failed: {cause}")]
    Failed {
        /// The underlying error.
        cause: String,
    },
    /// The key is in a corrupt range (INV-RUN-1).
    #[error("record lookup failed: its metadata is corrupt")]
    Corrupt(CorruptBlockRange),
    /// Not a failure: the data is not in memory, and an I/O thread has to load it first.
    #[error("record lookup failed: it is not in memory")]
    Waits(Missing),
}

/// What must be loaded before a request can be processed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Missing {
    /// The values of single keys.
    Keys(Vec<Bytes>),
    /// Registers of one key.
    Key(VersionSpan),
    /// A page of a range.
    Page {
        /// The first key, inclusive.
        start: Bytes,
        /// The end, exclusive.
        end: Option<Bytes>,
        /// The maximum number of records.
        limit: usize,
        /// Which versions.
        depth: Depth,
        /// A factor for the limit on removed keys: a page of [`Depth::All`] may read past this many
        /// times [`REMOVED_MAX`] of them.
        budgets: usize,
    },
    /// The records for a page of a listing.
    Listing(Box<ListingLoad>),
}

/// What to read for a listing. The module `listing` reads it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListingLoad {
    /// The first key, inclusive.
    pub start: Bytes,
    /// The end, exclusive.
    pub end: Option<Bytes>,
    /// Which versions.
    pub depth: Depth,
    /// The most records, not counting those that are skipped.
    pub limit: usize,
    /// The load ends once its values have more bytes than this.
    pub bytes_max: usize,
    /// Whether the scan returns only a digest, so that plain values need not be kept.
    pub digest: bool,
    /// The common prefixes to skip.
    pub prefixes: Option<CommonPrefixes>,
    /// The number of records to read before the first skip.
    pub unskipped: usize,
}

/// A page of raw records.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BasePage {
    /// Keys and values, in strictly ascending order.
    pub items: Vec<(Bytes, Bytes)>,
    /// Whether keys of the range may follow.
    pub more: bool,
    /// The registers that end a front, in ascending order. Their keys' older versions are left out.
    pub cuts: Vec<Bytes>,
    /// The removed keys that were read.
    pub removed: RemovedKeys,
}

/// The removed keys that a page has read past.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RemovedKeys {
    /// How many there were.
    pub count: usize,
    /// Pairs of a key and a count, in ascending key order. Each stretch of at least `STRETCH_MIN`
    /// consecutive removed keys adds two pairs: `(first key, 1)` and `(last key, length - 1)`.
    pub marks: Vec<(Bytes, usize)>,
    /// If the page ended early, usually because of removed keys, the first key that it does not
    /// cover.
    pub stopped_at: Option<Bytes>,
}

impl RemovedKeys {
    /// Where the range continues after a page of these `items`; `None` at its end.
    pub fn next<V>(&self, items: &[(Bytes, V)], more: bool) -> Option<Bytes> {
        let behind_last = || items.last().filter(|_| more).map(|(key, _)| set::behind(key));
        self.stopped_at.clone().or_else(behind_last)
    }
}

/// Counts the removed keys of a page while it is read.
#[derive(Default)]
struct RemovedCounter {
    keys: RemovedKeys,
    /// The first and last key of the current stretch, and its length.
    stretch: Option<(Bytes, Bytes, usize)>,
}

impl RemovedCounter {
    fn add(&mut self, key: Bytes) {
        self.keys.count += 1;
        self.stretch = Some(match self.stretch.take() {
            Some((first, _, length)) => (first, key, length + 1),
            None => (key.clone(), key, 1),
        });
    }

    fn end_stretch(&mut self) {
        if let Some((first, last, length @ STRETCH_MIN..)) = self.stretch.take() {
            self.keys.marks.extend([(first, 1), (last, length - 1)]);
        }
    }

    /// Whether the page must end before `key`: it has passed [`REMOVED_MAX`] removed keys, and
    /// `key` is not another version of the last removed key.
    fn is_spent_before(&self, key: &[u8]) -> bool {
        self.keys.count >= REMOVED_MAX
            && self.stretch.as_ref().is_none_or(|(_, last, _)| key_of(last) != key_of(key))
    }

    fn finish(mut self, page: BasePage, stopped_at: Option<Bytes>) -> BasePage {
        self.end_stretch();
        let more = page.more || stopped_at.is_some();
        BasePage { more, removed: RemovedKeys { stopped_at, ..self.keys }, ..page }
    }
}

/// A [`BasePage`] with its values decoded. An I/O thread does that, so that the drive's lock is
/// not held for it.
#[derive(Debug, Default)]
pub(crate) struct DecodedPage {
    pub items: Vec<(Bytes, Arc<Value>)>,
    pub more: bool,
    pub cuts: Vec<Bytes>,
    pub removed: RemovedKeys,
}

impl DecodedPage {
    /// See [`BasePage::next`].
    pub(crate) fn next(&self) -> Option<Bytes> {
        self.removed.next(&self.items, self.more)
    }
}

impl TryFrom<BasePage> for DecodedPage {
    type Error = BaseError;

    fn try_from(page: BasePage) -> Result<Self, BaseError> {
        let BasePage { items: stored, more, cuts, removed } = page;
        let mut items = Vec::with_capacity(stored.len());
        for (key, bytes) in stored {
            let value = decode(&key, &bytes)?;
            items.push((key, value));
        }
        Ok(Self { items, more, cuts, removed })
    }
}

/// The value that the base stores as `bytes`.
fn decode(key: &[u8], bytes: &[u8]) -> Result<Arc<Value>, BaseError> {
    Value::decode(key, bytes).map(Arc::new).map_err(malformed)
}

fn malformed(cause: CodecError) -> BaseError {
    BaseError::Failed { cause: cause.to_string() }
}

/// The layer below the memtables.
pub trait Base: Send + Sync {
    /// The value of a key.
    ///
    /// # Errors
    /// If the key is in a corrupt range, or the device fails.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, BaseError>;

    /// Records from `start` (inclusive) to `end` (exclusive), at most `limit`. A page that has
    /// passed [`REMOVED_MAX`] removed keys ends early; see [`BasePage::next`].
    ///
    /// # Errors
    /// As [`Self::get`].
    fn scan(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<BasePage, BaseError>;

    /// As [`Self::scan`], but the versions after the front of a key may be left out.
    ///
    /// # Errors
    /// As [`Self::get`].
    fn scan_fronts(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<BasePage, BaseError> {
        self.scan(start, end, limit)
    }

    /// Registers of one key. [`BasePage::more`] is set if older versions may follow.
    ///
    /// # Errors
    /// As [`Self::get`].
    fn key(&self, span: &VersionSpan) -> Result<BasePage, BaseError>;

    /// As [`Self::get`], but only from memory. Returns `None` instead of waiting for the device.
    ///
    /// # Errors
    /// As [`Self::get`].
    fn try_get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, BaseError>;

    /// As [`Self::key`], but only from memory. Returns `None` instead of waiting for the device.
    ///
    /// # Errors
    /// As [`Self::key`].
    fn try_key(&self, span: &VersionSpan) -> Result<Option<BasePage>, BaseError>;

    /// Decodes what a lookup of one key has returned.
    ///
    /// # Errors
    /// When the bytes are malformed.
    fn decode(&self, key: &[u8], stored: &Bytes) -> Result<Arc<Value>, BaseError> {
        decode(key, stored)
    }

    /// Whether it holds nothing at all.
    fn is_empty(&self) -> bool;

    /// Sets the corrupt ranges, so that the base returns no void item from now on (INV-FILL-1). The
    /// default does nothing, because a base without runs has no such items.
    fn set_corrupt_ranges(&self, _corruption: &CorruptRanges) {}
}

impl From<RunError> for BaseError {
    fn from(error: RunError) -> Self {
        match error {
            RunError::Corrupt(met) => Self::Corrupt(met),
            other => Self::Failed { cause: other.to_string() },
        }
    }
}

/// The base of a real drive. Each call uses the runs that the store has at that moment.
pub struct RunsBase {
    runs: Arc<RunStore>,
    index: Option<Arc<IndexKeeper>>,
}

impl RunsBase {
    /// Only the runs, which are exactly the state up to the manifest's position. Replay uses this,
    /// because the index may be ahead of the manifest, and records must not be applied twice.
    #[must_use]
    pub const fn new(runs: Arc<RunStore>) -> Self {
        Self { runs, index: None }
    }

    /// Uses the runs, and the index for the scans that it can serve. Single keys always come from
    /// the runs. Their filters rule out most absent keys, and a key that exists costs one block
    /// read.
    #[must_use]
    pub const fn indexed(runs: Arc<RunStore>, index: Arc<IndexKeeper>) -> Self {
        Self { runs, index: Some(index) }
    }

    fn read_key(&self, span: &VersionSpan, mode: ReadMode) -> Result<BasePage, RunError> {
        let mut page = BasePage::default();
        let mut versions = 0;
        self.runs.set().read_key(&span.key, span.from, mode, |item| {
            versions += usize::from(!version_of(&item.key).is_null());
            page.more = versions >= span.versions;
            page.items.extend(pair(item));
            !page.more
        })?;
        Ok(page)
    }
}

impl BasePage {
    /// Where the range continues; `None` at its end.
    #[must_use]
    pub fn next(&self) -> Option<Bytes> {
        self.removed.next(&self.items, self.more)
    }

    /// Adds a register. Returns whether it is the last of its key's front.
    fn add(&mut self, item: RunItem, ends: &mut FrontEnds) -> bool {
        let RunContent::Value { bytes, .. } = item.content else { return false };
        let is_last = ends.is_last_stored(&item.key, &bytes);
        self.cuts.extend(is_last.then(|| item.key.clone()));
        self.items.push((item.key, bytes));
        is_last
    }
}

impl Base for RunsBase {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, BaseError> {
        Ok(self.runs.set().get(key, ReadMode::Waits)?.and_then(RunItem::into_value))
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<BasePage, BaseError> {
        let set = self.runs.set();
        if let Some(index) = &self.index
            && let Some((items, more)) = index.scan(&set, start, end, limit)?
            // The runs may no longer have any of the keys, and an empty page cannot say where the
            // range continues.
            && !(more && items.is_empty())
        {
            return Ok(BasePage { items, more, ..BasePage::default() });
        }
        let mut items = set.iter(start, end);
        let mut page = BasePage::default();
        let mut removed = RemovedCounter::default();
        while let Some((item, is_held)) = items.next_key()? {
            if removed.keys.count >= REMOVED_MAX {
                return Ok(removed.finish(page, Some(item.key)));
            }
            // End a full page even at a removed key, because many more of them may follow.
            if page.items.len() == limit {
                page.more = true;
                break;
            }
            if is_held {
                removed.end_stretch();
                page.items.extend(pair(item));
            } else {
                removed.add(item.key);
            }
        }
        Ok(removed.finish(page, None))
    }

    fn scan_fronts(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<BasePage, BaseError> {
        if start.first() != Some(&(Keyspace::Object as u8)) {
            return self.scan(start, end, limit);
        }
        let set = self.runs.set();
        let mut items = set.iter(start, end);
        let mut page = BasePage { items: Vec::with_capacity(limit), ..BasePage::default() };
        let mut ends = FrontEnds::default();
        // The number of versions that were read after the end of the last front.
        let mut passed: Option<usize> = None;
        let mut removed = RemovedCounter::default();
        while let Some((item, is_held)) = items.next_key()? {
            let is_old = |cut: &Bytes| key_of(cut) == key_of(&item.key);
            match passed.filter(|_| page.cuts.last().is_some_and(is_old)) {
                Some(PASSED_MAX..) => items = set.iter(&after_key(&item.key), end),
                Some(count) => passed = Some(count + 1),
                None if page.items.len() == limit => {
                    page.more = true;
                    break;
                }
                // The limit on removed keys does not end the page between two removed versions of
                // one key, because a listing of fronts cannot continue there.
                None if removed.is_spent_before(&item.key) => {
                    return Ok(removed.finish(page, Some(item.key)));
                }
                None if is_held => {
                    removed.end_stretch();
                    passed = page.add(item, &mut ends).then_some(0);
                }
                None => removed.add(item.key),
            }
        }
        Ok(removed.finish(page, None))
    }

    fn key(&self, span: &VersionSpan) -> Result<BasePage, BaseError> {
        Ok(self.read_key(span, ReadMode::Waits)?)
    }

    fn try_get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, BaseError> {
        in_memory(self.runs.set().get(key, ReadMode::InMemory), |item| {
            item.and_then(RunItem::into_value)
        })
    }

    fn try_key(&self, span: &VersionSpan) -> Result<Option<BasePage>, BaseError> {
        in_memory(self.read_key(span, ReadMode::InMemory), |page| page)
    }

    fn decode(&self, key: &[u8], stored: &Bytes) -> Result<Arc<Value>, BaseError> {
        self.runs.decoded.decode(key, stored).map_err(malformed)
    }

    fn is_empty(&self) -> bool {
        self.runs.set().runs().is_empty()
    }

    fn set_corrupt_ranges(&self, corruption: &CorruptRanges) {
        self.runs.set_corrupt_ranges(corruption);
    }
}

/// Converts the result of a lookup in memory; `None` if it needs the device.
fn in_memory<F, T>(
    found: Result<F, RunError>,
    values: impl FnOnce(F) -> T,
) -> Result<Option<T>, BaseError> {
    match found {
        Ok(found) => Ok(Some(values(found))),
        Err(RunError::NotInMemory) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn pair(item: RunItem) -> Option<(Bytes, Bytes)> {
    let RunContent::Value { bytes, .. } = item.content else { return None };
    Some((item.key, bytes))
}
