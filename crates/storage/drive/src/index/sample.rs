//! Compares samples of the index with the runs after checkpoints and merges
//! (docs/internals/drive.md). [`Sampler`] chooses a *stretch* of consecutive keys, and
//! [`disagreement`] compares the index's page for that stretch with the page from the runs. This
//! module does no I/O.
//!
//! The digest of all the index's records is verified only when the index is opened. If sled later
//! loses a record or returns a stale leaf, all checksums are still valid, so only a comparison with
//! the runs detects it.

use bytes::Bytes;

use crate::lsm::runs::{RunContent, RunItem};

use super::{INDEX_VALUE_BYTES_MAX, IndexScanPage, IndexValue, span::SPANS};

/// The number of records in a sample. Comparing them takes a few milliseconds, whereas a merge
/// takes seconds.
pub(crate) const SAMPLE_RECORDS: usize = 512;

/// A cursor that cycles through all keys of the index, one stretch at a time.
#[derive(Debug, Default)]
pub struct Sampler {
    /// The current *span* (one of the key ranges that the index contains), as an index into
    /// [`SPANS`] modulo its length.
    span: usize,
    /// The start of the next stretch. If it is empty, the stretch starts where the span does.
    next: Bytes,
}

/// A stretch to compare: up to [`SAMPLE_RECORDS`] records from `start` on, below `end`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Stretch {
    /// The start of the range, inclusive.
    pub start: Bytes,
    /// The end of the range, exclusive.
    pub end: &'static [u8],
}

impl Sampler {
    /// The stretch to compare next.
    #[must_use]
    pub fn stretch(&self) -> Stretch {
        let span = SPANS[self.span % SPANS.len()];
        let start = self.next.clone();
        let start = if start.is_empty() { Bytes::from_static(span.start) } else { start };
        Stretch { start, end: span.end }
    }

    /// Continues after `last`, the last key that was compared. With `None`, it starts the next
    /// span.
    pub fn advance(&mut self, last: Option<&[u8]>) {
        if let Some(last) = last {
            self.next = crate::lsm::runs::set::behind(last);
        } else {
            self.span = self.span.wrapping_add(1);
            self.next = Bytes::new();
        }
    }

    /// Whether the next stretch begins a span.
    #[must_use]
    pub(crate) fn is_at_start(&self) -> bool {
        self.next.is_empty()
    }
}

/// The first key on which the pages of the index and the runs differ, within the range that both
/// cover. Both pages must have been read with the same start and limit.
#[must_use]
pub(crate) fn disagreement<'a>(
    index: &'a IndexScanPage,
    (runs, runs_more): (&'a [RunItem], bool),
) -> Option<&'a Bytes> {
    let mut held = index.items.iter();
    let mut right = runs.iter();
    loop {
        match (held.next(), right.next()) {
            (None, None) => return None,
            // An extra key is a difference only if the other page has reached the end of the range.
            (Some((key, _)), None) => return (!runs_more).then_some(key),
            (None, Some(item)) => return (!index.more).then_some(&item.key),
            (Some((key, held)), Some(item)) => {
                if *key != item.key {
                    return Some(key.min(&item.key));
                }
                if !matches_item(held, item) {
                    return Some(key);
                }
            }
        }
    }
}

/// Whether a record of the index matches an item of the runs.
fn matches_item(held: &IndexValue, item: &RunItem) -> bool {
    let RunContent::Value { bytes: right, .. } = &item.content else { return false };
    let same = match held {
        IndexValue::Value { bytes, .. } => bytes == right,
        IndexValue::InRuns { .. } => right.len() > INDEX_VALUE_BYTES_MAX,
    };
    same && held.lsn() == item.lsn
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_types::{
        Ballot,
        seam::{Random, SeededRandom},
    };

    use super::*;
    use holdfast_types::Lsn;

    type Model = BTreeMap<Vec<u8>, (u64, Vec<u8>)>;

    fn index_page(model: &Model, limit: usize) -> IndexScanPage {
        let items = model.iter().take(limit).map(|(key, (lsn, value))| {
            let (lsn, long) = (Lsn(*lsn), value.len() > INDEX_VALUE_BYTES_MAX);
            let value = || IndexValue::Value { lsn, bytes: value.clone().into() };
            (key.clone().into(), if long { IndexValue::InRuns { lsn } } else { value() })
        });
        IndexScanPage { items: items.collect(), more: model.len() > limit }
    }

    fn run_page(model: &Model, limit: usize) -> (Vec<RunItem>, bool) {
        let items = model.iter().take(limit).map(|(key, (lsn, value))| RunItem {
            key: key.clone().into(),
            lsn: Lsn(*lsn),
            content: RunContent::Value { highest: Ballot::ZERO, bytes: value.clone().into() },
        });
        (items.collect(), model.len() > limit)
    }

    fn model(random: &SeededRandom, count: u64) -> Model {
        let value = |n: u64| vec![n as u8; if n.is_multiple_of(9) { 5_000 } else { 8 }];
        let key = |n: u64| (n % 1_000).to_be_bytes().to_vec();
        let random = || random.next_u64();
        (0..count).map(|_| (key(random()), (random() % 50, value(random())))).collect()
    }

    /// Equal pages never disagree. A lost, added, stale or altered record is always found if it is
    /// in the range that both pages cover. The test makes one change to random contents, with
    /// random page limits.
    #[test]
    fn one_change_is_found_and_none_is_not() {
        for seed in 0..2_000 {
            let random = SeededRandom::new(seed);
            let right = model(&random, 40);
            let limit = 1 + (random.next_u64() % 60) as usize;
            let (runs, more) = run_page(&right, limit);
            assert_eq!(disagreement(&index_page(&right, limit), (&runs, more)), None);
            let mut wrong = right.clone();
            let at = (random.next_u64() % right.len() as u64) as usize;
            let key = right.keys().nth(at).expect("within").clone();
            let changed = match seed % 4 {
                0 => wrong.remove(&key).map(|_| key),
                1 => {
                    let added = [&key[..], b"x"].concat();
                    wrong.insert(added.clone(), (1, vec![1])).is_none().then_some(added)
                }
                2 => {
                    wrong.get_mut(&key).expect("there").0 += 1;
                    Some(key)
                }
                _ => {
                    // Use a short value, because the index stores only the position of a long one.
                    wrong.get_mut(&key).expect("there").1 = vec![7; 9];
                    Some(key)
                }
            };
            let changed = changed.expect("something was changed");
            let index = index_page(&wrong, limit);
            let (found, shown) = (disagreement(&index, (&runs, more)), at < limit - 1);
            assert!(found.is_none_or(|found| found[..] == changed[..]), "seed {seed}");
            assert!(found.is_some() || !shown, "seed {seed}: {changed:?} was not found");
        }
    }

    /// The sampler goes through all spans, and then starts again with the first.
    #[test]
    fn stretches_go_round() {
        let mut sampler = Sampler::default();
        assert_eq!((&sampler.stretch().start[..], sampler.is_at_start()), (&[2][..], true));
        sampler.advance(Some(b"\x03k"));
        let stretch = sampler.stretch();
        assert_eq!((&stretch.start[..], stretch.end), (&b"\x03k\0"[..], &[7][..]));
        sampler.advance(None);
        assert_eq!(&sampler.stretch().start[..], &[0x82]);
        sampler.advance(None);
        assert_eq!(&sampler.stretch().start[..], &[2]);
    }
}
