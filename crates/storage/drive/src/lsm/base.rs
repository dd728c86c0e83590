//! [`Base`]: what lies under the memtable: runs, and the index that lists for them.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_types::{Keyspace, VersionId, codec::CodecError};

use crate::{
    index::keeper::IndexKeeper,
    lsm::{
        front::{FrontEnds, behind_key, key_of, version_of},
        rot::RotRanges,
        runs::{ReadMode, RottenRange, RunContent, RunError, RunItem, RunStore, set},
    },
    value::Value,
};

/// Old versions of a key that a scan reads past before it seeks the next key, which costs as much.
const PASSED_MAX: usize = 16;

/// Removed keys at which a page ends, even if it is empty: about a millisecond.
pub const REMOVED_MAX: usize = 4096;

/// Fewest removed or deleted keys in a row that are worth a seek.
pub(crate) const STRETCH_MIN: usize = 128;

/// Which versions of each key a scan reads.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Depth {
    /// All of them.
    All,
    /// Those of its front.
    Fronts,
}

/// Consecutive registers of one key.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct VersionSpan {
    /// The encoded key.
    pub key: Bytes,
    /// The first version.
    pub from: VersionId,
    /// Most versions, not counting `null`.
    pub versions: usize,
}

/// Why the base does not answer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BaseError {
    /// It cannot be known.
    #[error("record lookup failed: {cause}")]
    Failed {
        /// What was found.
        cause: String,
    },
    /// The run block that knew is rotten, or was (INV-RUN-1).
    #[error("record lookup failed: its metadata is corrupt")]
    Rotten(RottenRange),
    /// Nothing is wrong, but the answer is not in memory: an I/O thread has to bring this up first.
    #[error("record lookup failed: it is not in memory")]
    Waits(Missing),
}

/// What a decision lacks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Missing {
    /// The values of single keys.
    Keys(Vec<Bytes>),
    /// Registers of one key.
    Key(VersionSpan),
    /// A page of a range.
    Page {
        /// First key, inclusive.
        start: Bytes,
        /// First key not wanted.
        end: Option<Bytes>,
        /// Most records.
        limit: usize,
        /// Which versions.
        depth: Depth,
        /// How many times [`REMOVED_MAX`] removed keys a page of [`Depth::All`] may pass.
        budgets: usize,
    },
    /// A page of [`Depth::Fronts`] for a scan that returns only a digest.
    Digest {
        /// The first key, inclusive.
        start: Bytes,
        /// The end, exclusive.
        end: Option<Bytes>,
        /// The maximum number of records.
        limit: usize,
    },
}

/// A page of raw records.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BasePage {
    /// Keys, strictly rising, and values.
    pub items: Vec<(Bytes, Bytes)>,
    /// Whether keys of the range may follow.
    pub more: bool,
    /// The items that end a front, rising: what their key has behind them is left out.
    pub cuts: Vec<Bytes>,
    /// The removed keys that were read.
    pub removed: RemovedKeys,
}

/// The removed keys that a page has read past.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RemovedKeys {
    /// How many there were.
    pub count: usize,
    /// The first and the last key of each long stretch, rising. Their numbers add up to its length.
    pub marks: Vec<(Bytes, usize)>,
    /// Set if they ended the page: the first key that it does not cover.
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

    /// Whether the page has used its budget, and `key` is not a further version of the last key.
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

/// What lies under the memtable.
pub trait Base: Send + Sync {
    /// The value of a key.
    ///
    /// # Errors
    /// When it cannot be known.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, BaseError>;

    /// Records from `start` (inclusive) to `end` (exclusive), at most `limit`. A page that has
    /// passed [`REMOVED_MAX`] removed keys ends early; see [`BasePage::next`].
    ///
    /// # Errors
    /// When they cannot be known.
    fn scan(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<BasePage, BaseError>;

    /// As [`Self::scan`]; the versions behind the front of a key may be left out.
    ///
    /// # Errors
    /// When they cannot be known.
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
    /// When they cannot be known.
    fn key(&self, span: &VersionSpan) -> Result<BasePage, BaseError>;

    /// As [`Self::get`], from memory alone: `None` when it would have to wait for the device.
    ///
    /// # Errors
    /// As [`Self::get`].
    fn try_get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, BaseError>;

    /// As [`Self::key`], from memory alone: `None` when it would have to wait for the device.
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

    /// What rot hides, or makes void, from now on: it answers with nothing that is void (INV-FILL-1). A base
    /// without runs holds nothing that could be.
    fn pass_by(&self, _rot: &RotRanges) {}
}

impl From<RunError> for BaseError {
    fn from(error: RunError) -> Self {
        match error {
            RunError::Rotten(met) => Self::Rotten(met),
            other => Self::Failed { cause: other.to_string() },
        }
    }
}

/// The runs of a store, as they are at each call, and the index that lists for them.
pub struct RunsBase {
    runs: Arc<RunStore>,
    index: Option<Arc<IndexKeeper>>,
}

impl RunsBase {
    /// The runs alone: exactly the state up to the manifest's position. Replay reads from these, for an
    /// index may be ahead of the manifest, and records must not be applied twice.
    #[must_use]
    pub const fn new(runs: Arc<RunStore>) -> Self {
        Self { runs, index: None }
    }

    /// The runs, and the index that lists where it can. Single keys are the runs' alone: their filters tell of most that
    /// are not held, and of the others one block is read.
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
            // Many removed keys may follow, so they are left to the next page.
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
        // Versions read behind the front that ended last.
        let mut passed: Option<usize> = None;
        let mut removed = RemovedCounter::default();
        while let Some((item, is_held)) = items.next_key()? {
            let is_old = |cut: &Bytes| key_of(cut) == key_of(&item.key);
            match passed.filter(|_| page.cuts.last().is_some_and(is_old)) {
                Some(PASSED_MAX..) => items = set.iter(&behind_key(&item.key), end),
                Some(count) => passed = Some(count + 1),
                None if page.items.len() == limit => {
                    page.more = true;
                    break;
                }
                // Only between keys, because a listing of fronts cannot continue within one.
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

    fn pass_by(&self, rot: &RotRanges) {
        self.runs.pass_by(rot);
    }
}

/// What filters and blocks in memory say; `None` when they do not know.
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
