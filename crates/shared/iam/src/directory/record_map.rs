//! The records of one kind, with their total size and an index of what they refer to. Records
//! change only by being replaced here, so neither can drift.

use std::{borrow::Borrow, collections::BTreeSet, hash::Hash, sync::Arc};

use super::{records::Parent, shared_map::SharedMap};

/// What a [`RecordMap`] holds.
pub trait DirectoryRecord: Clone {
    /// The record's name.
    type Key: Clone + Hash + Ord;

    /// The record's share of the directory's size limit.
    fn bytes(&self, key: &Self::Key) -> usize;

    /// The values by which the record can be found.
    fn references(&self) -> BTreeSet<RecordReference> {
        BTreeSet::new()
    }
}

/// Something that a record refers to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RecordReference {
    /// An attached policy.
    Policy(Arc<str>),
    /// A user's group.
    Group(Arc<str>),
    /// The owner of an access key.
    Owner(Parent),
    /// The ID of an LDAP user's entry.
    LdapEntry(Arc<str>),
}

/// Records by name. The cost of a copy, a lookup or a change hardly depends on their number.
#[derive(Clone)]
pub struct RecordMap<V: DirectoryRecord> {
    records: SharedMap<V::Key, V>,
    referrers: SharedMap<RecordReference, SharedMap<V::Key, ()>>,
    bytes: usize,
}

impl<V: DirectoryRecord> Default for RecordMap<V> {
    fn default() -> Self {
        Self { records: SharedMap::default(), referrers: SharedMap::default(), bytes: 0 }
    }
}

impl<V: DirectoryRecord> RecordMap<V> {
    /// The record with this name.
    pub fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        V::Key: Borrow<Q>,
    {
        self.records.get(key).map(|(_, record)| record)
    }

    /// Whether a record has this name.
    pub fn contains_key<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> bool
    where
        V::Key: Borrow<Q>,
    {
        self.records.get(key).is_some()
    }

    /// All records with their names, sorted by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&V::Key, &V)> {
        self.records.unshared(&SharedMap::default()).into_iter()
    }

    /// All records, sorted by name.
    pub fn values(&self) -> impl ExactSizeIterator<Item = &V> {
        self.iter().map(|(_, record)| record)
    }

    pub(super) fn get_key_value<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<(&V::Key, &V)>
    where
        V::Key: Borrow<Q>,
    {
        self.records.get(key)
    }

    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// The sum of [`DirectoryRecord::bytes`].
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn has_referrers(&self, reference: &RecordReference) -> bool {
        self.referrers.get(reference).is_some()
    }

    /// The records that have this reference, sorted by name.
    pub(super) fn referrers(&self, reference: &RecordReference) -> Vec<(&V::Key, &V)> {
        let Some((_, keys)) = self.referrers.get(reference) else { return Vec::new() };
        let keys = keys.unshared(&SharedMap::default()).into_iter();
        keys.filter_map(|(key, ())| self.records.get::<V::Key>(key)).collect()
    }

    /// The records that were stored since `earlier` was copied, sorted by name.
    pub(super) fn changed_since(&self, earlier: &Self) -> Vec<(&V::Key, &V)> {
        self.records.unshared(&earlier.records)
    }

    /// The sorted names of the records that only `earlier` has.
    pub(super) fn removed_since<'a>(&self, earlier: &'a Self) -> Vec<&'a V::Key> {
        let keys = earlier.changed_since(self).into_iter().map(|(key, _)| key);
        keys.filter(|key| !self.contains_key::<V::Key>(key)).collect()
    }

    /// The names of the records that pass a test, in no particular order.
    pub(super) fn keys_where(&self, test: impl Fn(&V::Key, &V) -> bool) -> Vec<V::Key> {
        let found = self.records.unsorted().into_iter().filter(|(key, record)| test(key, record));
        found.map(|(key, _)| key.clone()).collect()
    }

    /// Returns whether a record was replaced.
    pub(super) fn insert(&mut self, key: V::Key, record: V) -> bool {
        let references = record.references();
        self.bytes += record.bytes(&key);
        let replaced = self.records.insert(key.clone(), record);
        let former = replaced.as_ref().map(|old| old.1.references()).unwrap_or_default();
        self.bytes -= replaced.as_ref().map_or(0, |old| old.1.bytes(&key));
        self.reindex(&key, &former, &references);
        replaced.is_some()
    }

    /// Replaces a record by an edited copy. Returns `None` if there is no such record.
    pub(super) fn update<Q: Hash + Eq + ?Sized, T>(
        &mut self,
        key: &Q,
        edit: impl FnOnce(&mut V) -> T,
    ) -> Option<T>
    where
        V::Key: Borrow<Q>,
    {
        let (key, record) = self.records.get(key)?;
        let key = key.clone();
        let mut record = record.clone();
        let outcome = edit(&mut record);
        self.insert(key, record);
        Some(outcome)
    }

    pub(super) fn remove<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        V::Key: Borrow<Q>,
    {
        let (key, record) = self.records.remove(key)?;
        self.bytes -= record.bytes(&key);
        self.reindex(&key, &record.references(), &BTreeSet::new());
        Some(record)
    }

    fn reindex(
        &mut self,
        key: &V::Key,
        former: &BTreeSet<RecordReference>,
        current: &BTreeSet<RecordReference>,
    ) {
        for reference in former.symmetric_difference(current) {
            let mut keys = self.referrers.remove(reference).map(|it| it.1).unwrap_or_default();
            if current.contains(reference) {
                keys.insert(key.clone(), ());
            } else {
                keys.remove::<V::Key>(key);
            }
            if keys.len() > 0 {
                self.referrers.insert(reference.clone(), keys);
            }
        }
    }
}
