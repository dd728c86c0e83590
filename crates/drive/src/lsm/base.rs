//! [`Base`]: what lies under the memtable: runs, and the index that lists for them.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    index::keeper::IndexKeeper,
    lsm::{
        rot::RotRanges,
        runs::{ReadMode, RottenRange, RunError, RunItem, RunStore, set},
    },
};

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
    /// All registers of the key that encodes so.
    Prefix(Bytes),
    /// A page of a range.
    Page {
        /// First key, inclusive.
        start: Bytes,
        /// First key not wanted.
        end: Option<Bytes>,
        /// Most records.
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
}

/// What lies under the memtable.
pub trait Base: Send + Sync {
    /// The value of a key.
    ///
    /// # Errors
    /// When it cannot be known.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, BaseError>;

    /// Records from `start` (inclusive) to `end` (exclusive), at most `limit`.
    ///
    /// # Errors
    /// When they cannot be known.
    fn scan(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<BasePage, BaseError>;

    /// All registers of the key that encodes as `prefix`.
    ///
    /// # Errors
    /// When they cannot be known.
    fn key(&self, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>, BaseError>;

    /// As [`Self::get`], from memory alone: `None` when it would have to wait for the device.
    ///
    /// # Errors
    /// As [`Self::get`].
    fn try_get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, BaseError>;

    /// As [`Self::key`], from memory alone: `None` when it would have to wait for the device.
    ///
    /// # Errors
    /// As [`Self::key`].
    fn try_key(&self, prefix: &[u8]) -> Result<Option<Vec<(Bytes, Bytes)>>, BaseError>;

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
            return Ok(BasePage { items, more });
        }
        let (items, more) = set::page(&mut set.iter(start, end), limit)?;
        Ok(BasePage { items: items.into_iter().filter_map(pair).collect(), more })
    }

    fn key(&self, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>, BaseError> {
        let found = self.runs.set().get_key(prefix, ReadMode::Waits)?;
        Ok(found.into_iter().filter_map(pair).collect())
    }

    fn try_get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, BaseError> {
        in_memory(self.runs.set().get(key, ReadMode::InMemory), |item| {
            item.and_then(RunItem::into_value)
        })
    }

    fn try_key(&self, prefix: &[u8]) -> Result<Option<Vec<(Bytes, Bytes)>>, BaseError> {
        in_memory(self.runs.set().get_key(prefix, ReadMode::InMemory), |items| {
            items.into_iter().filter_map(pair).collect()
        })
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
    Some((item.key.clone(), item.into_value()?))
}
