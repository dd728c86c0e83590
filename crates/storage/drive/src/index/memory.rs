//! [`MemoryIndex`]: the index for simulations and property tests. It has the same records,
//! certificate and checks as the index in sled. Its [`MemoryMedium`] stands for the disk: it
//! outlives the index, and tests can crash, wipe and corrupt it.
//!
//! The *certificate* stores the log position up to which the index is complete, and a digest of all
//! its records.

use std::{
    collections::BTreeMap,
    ops::Bound,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use holdfast_types::Lsn;

use super::{
    IndexError, IndexScanPage, MetaIndex, SCAN_PAGE_MAX,
    record::{self, Certificate, Digest},
};

/// The simulated storage of a [`MemoryIndex`].
#[derive(Clone, Debug, Default)]
pub struct MemoryMedium(Arc<Mutex<MemoryContent>>);

#[derive(Debug, Default)]
struct MemoryContent {
    records: BTreeMap<Vec<u8>, Vec<u8>>,
    certificate: Option<Vec<u8>>,
    /// The keys that changed since the certificate, with their old records, which a crash may
    /// restore.
    unsynced: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl MemoryContent {
    fn set(&mut self, key: &[u8], record: Option<Vec<u8>>) {
        let old = match record {
            Some(record) => self.records.insert(key.to_vec(), record),
            None => self.records.remove(key),
        };
        self.unsynced.push((key.to_vec(), old));
    }
}

impl MemoryMedium {
    /// A blank medium.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    fn lock(&self) -> MutexGuard<'_, MemoryContent> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Simulates a power cut. `keep` decides for each change since the certificate whether it
    /// survives.
    pub fn crash(&self, mut keep: impl FnMut() -> bool) {
        let mut content = self.lock();
        let unsynced = std::mem::take(&mut content.unsynced);
        for (key, old) in unsynced.into_iter().rev() {
            if keep() {
                continue;
            }
            match old {
                Some(record) => content.records.insert(key, record),
                None => content.records.remove(&key),
            };
        }
    }

    /// Simulates the deletion of the index's directory.
    pub fn wipe(&self) {
        *self.lock() = MemoryContent::default();
    }

    /// Flips one bit, chosen by `seed`, in a record or the certificate. Does nothing on a blank
    /// medium.
    #[cfg(test)]
    pub(crate) fn flip_bit(&self, seed: u64) {
        let mut content = self.lock();
        let count = content.records.len() as u64;
        let at = seed.checked_rem(count + 1).unwrap_or(0) as usize;
        let MemoryContent { records, certificate, .. } = &mut *content;
        let target = records.values_mut().nth(at).or(certificate.as_mut());
        if let Some(bytes) = target.filter(|bytes| !bytes.is_empty()) {
            let bit = (seed >> 17) as usize % (bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }

    /// Removes the last `count` records in key order, as a truncated file would.
    #[cfg(test)]
    pub(crate) fn cut_tail(&self, count: usize) {
        let mut content = self.lock();
        for _ in 0..count {
            content.records.pop_last();
        }
    }

    /// Replaces one record, chosen by `seed`, with an older one that has a valid checksum, as a
    /// stale leaf of sled would. Returns its key, or `None` if the medium is blank.
    pub fn falsify(&self, seed: u64) -> Option<Vec<u8>> {
        let mut content = self.lock();
        let at = seed.checked_rem(content.records.len() as u64)? as usize;
        let (key, stored) = content.records.iter_mut().nth(at)?;
        let lsn = record::open(key, stored).ok()?.lsn();
        *stored = record::seal(key, Lsn(lsn.0.saturating_sub(1)), b"what was held before");
        Some(key.clone())
    }

    /// The number of records.
    #[must_use]
    pub fn count(&self) -> usize {
        self.lock().records.len()
    }
}

/// An index in memory. Only one at a time may be open on a medium.
#[derive(Debug)]
pub struct MemoryIndex {
    medium: MemoryMedium,
    state: Mutex<MemoryIndexState>,
}

#[derive(Debug, Default)]
struct MemoryIndexState {
    digest: Digest,
    certified: Option<Lsn>,
}

impl MemoryIndex {
    /// Wipes `medium`, and creates an empty index on it.
    #[must_use]
    pub fn create(medium: &MemoryMedium) -> Self {
        medium.wipe();
        Self { medium: medium.clone(), state: Mutex::default() }
    }

    /// Opens and verifies the index on `medium`.
    ///
    /// # Errors
    /// If the content does not match the certificate. Replace the index with [`Self::create`].
    pub fn open(medium: &MemoryMedium) -> Result<Self, IndexError> {
        let content = medium.lock();
        let bytes = content.certificate.as_ref();
        let absent = || IndexError::Mismatch { what: "there is no certificate".to_owned() };
        let certificate = Certificate::from_bytes(bytes.ok_or_else(absent)?)?;
        let mut digest = Digest::default();
        for (key, stored) in &content.records {
            record::open(key, stored)?;
            digest.add(stored);
        }
        if digest != certificate.digest {
            let what = format!("certified {:?}, found {digest:?}", certificate.digest);
            return Err(IndexError::Mismatch { what });
        }
        drop(content);
        let state = MemoryIndexState { digest, certified: Some(certificate.lsn) };
        Ok(Self { medium: medium.clone(), state: Mutex::new(state) })
    }

    fn state(&self) -> MutexGuard<'_, MemoryIndexState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces or removes the record of `key`, unless the stored one is newer.
    fn change(&self, key: &[u8], lsn: Lsn, record: Option<Vec<u8>>) -> Result<(), IndexError> {
        let mut state = self.state();
        let mut content = self.medium.lock();
        let held = content.records.get(key);
        if let Some(held) = held {
            if record::open(key, held)?.lsn() > lsn {
                return Ok(());
            }
            state.digest.subtract(held);
        } else if record.is_none() {
            return Ok(());
        }
        if let Some(record) = &record {
            state.digest.add(record);
        }
        content.set(key, record);
        Ok(())
    }
}

impl MetaIndex for MemoryIndex {
    fn put(&self, key: &[u8], lsn: Lsn, value: &[u8]) -> Result<(), IndexError> {
        self.change(key, lsn, Some(record::seal(key, lsn, value)))
    }

    fn remove(&self, key: &[u8], lsn: Lsn) -> Result<(), IndexError> {
        self.change(key, lsn, None)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<IndexScanPage, IndexError> {
        let content = self.medium.lock();
        if end.is_some_and(|end| end <= start) {
            return Ok(IndexScanPage::default());
        }
        let range = (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded));
        let mut records = content.records.range::<[u8], _>(range);
        let mut items = Vec::new();
        for (key, held) in records.by_ref().take(limit.min(SCAN_PAGE_MAX)) {
            items.push((Bytes::copy_from_slice(key), record::open(key, held)?));
        }
        Ok(IndexScanPage { items, more: records.next().is_some() })
    }

    fn certify(&self, lsn: Lsn) -> Result<(), IndexError> {
        let mut state = self.state();
        let mut content = self.medium.lock();
        content.certificate = Some(Certificate { lsn, digest: state.digest }.to_bytes());
        content.unsynced.clear();
        state.certified = Some(lsn);
        Ok(())
    }

    fn certified(&self) -> Option<Lsn> {
        self.state().certified
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::IndexValue;

    fn filled(medium: &MemoryMedium) -> MemoryIndex {
        let index = MemoryIndex::create(medium);
        for n in 0..50_u64 {
            index.put(&n.to_be_bytes(), Lsn(n), b"value").unwrap();
        }
        index.certify(Lsn(50)).unwrap();
        index
    }

    /// A put or remove from an older log position does not change a newer value, so updates can be
    /// repeated.
    #[test]
    fn the_higher_position_wins() {
        let index = filled(&MemoryMedium::new());
        index.put(b"k", Lsn(9), b"new").unwrap();
        index.put(b"k", Lsn(8), b"old").unwrap();
        index.remove(b"k", Lsn(8)).unwrap();
        let held = IndexValue::Value { lsn: Lsn(9), bytes: Bytes::from_static(b"new") };
        let of_k = || index.scan(b"k", None, 9).unwrap().items;
        assert_eq!(of_k(), [(Bytes::from_static(b"k"), held)]);
        index.remove(b"k", Lsn(10)).unwrap();
        assert_eq!(of_k(), []);
    }

    /// Opening refuses an index that differs from its certificate (INV-INDEX-1): after a crash that
    /// kept uncertified changes, a truncation, a wipe or a flipped bit. The index still opens after
    /// a clean close, or after a crash that kept no uncertified change.
    #[test]
    fn an_index_that_is_not_the_certified_one_is_refused() {
        let medium = MemoryMedium::new();
        drop(filled(&medium));
        let index = MemoryIndex::open(&medium).unwrap();
        assert_eq!(index.certified(), Some(Lsn(50)));
        index.put(b"a", Lsn(51), b"x").unwrap();
        index.remove(&7_u64.to_be_bytes(), Lsn(52)).unwrap();
        medium.crash(|| false);
        let index = MemoryIndex::open(&medium).unwrap();
        index.put(b"a", Lsn(51), b"x").unwrap();
        medium.crash(|| true);
        assert!(MemoryIndex::open(&medium).is_err(), "kept changes behind the certificate");
        let faults: [fn(&MemoryMedium); 3] =
            [|m| m.cut_tail(1), |m| m.wipe(), |m| m.flip_bit(0x1234_5678_9abc)];
        for fault in faults {
            drop(filled(&medium));
            fault(&medium);
            assert!(MemoryIndex::open(&medium).is_err());
        }
    }
}
