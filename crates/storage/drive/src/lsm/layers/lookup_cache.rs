//! [`LookupCache`]: the results of the current decision's lookups. Keys are of two kinds:
//! registers, and all others. Once the decision has written any key of one kind, lookups of that
//! kind search the memtables first, and use the cached result only if no memtable has the key.
//!
//! A *decision* is one attempt to process a request under the drive's lock. The *base* is the layer
//! below the memtables: the sorted runs and the index. An *encoded key* is a register's key without
//! the version at its end.
//!
//! The result for a single key is never evicted during a decision, because a record that is in the
//! log must be applied without waiting for the device. The block cache cannot ensure that, since it
//! may drop a block at any moment. A list of versions, in contrast, is cached for only one encoded
//! key at a time.

use std::{collections::HashMap, ops::Range};

use bytes::Bytes;
use holdfast_types::VersionId;

use crate::value::LOCATION_SPACE;

use super::Found;

/// The most keys that are searched linearly. It suffices for the shard locations of a register and
/// of a guard.
const SINGLES_MAX: usize = 16;

/// Bytes of a version at the end of a register's key.
const VERSION_BYTES: usize = 16;

/// The cached registers of one key, from `null` up to, not including, version `next`.
#[derive(Default, Debug)]
struct SeenRegisters {
    /// The encoded key; empty when none was looked up.
    prefix: Vec<u8>,
    found: Vec<([u8; VERSION_BYTES], Found)>,
    /// The first version that was not looked up; `None` if all were.
    next: Option<VersionId>,
}

impl SeenRegisters {
    /// The version of `register`, if it is within the part of the key that was looked up.
    fn version_of(&self, register: &[u8]) -> Option<[u8; VERSION_BYTES]> {
        let version = register.strip_prefix(&self.prefix[..]).filter(|_| !self.prefix.is_empty());
        let version = version?.try_into().ok()?;
        self.next.is_none_or(|next| u128::from_be_bytes(version) < next.0).then_some(version)
    }

    /// Forgets the registers, but keeps the allocations for the next key.
    fn clear(&mut self) {
        self.prefix.clear();
        self.found.clear();
    }
}

/// The results of the current decision's lookups.
#[derive(Default, Debug)]
pub(crate) struct LookupCache {
    registers: SeenRegisters,
    /// Each result with the range of its key in `single_keys`, a buffer that all decisions reuse.
    singles: Vec<(Range<usize>, Found)>,
    single_keys: Vec<u8>,
    /// Keys beyond [`SINGLES_MAX`], such as the shard locations of an object's parts.
    more: HashMap<Bytes, Found>,
    /// For each kind of key (see [`kind_of`]), whether a key of that kind was written since the
    /// cache was cleared.
    written: [bool; 2],
}

/// 0 for a register, and 1 for a shard location or a pending item.
fn kind_of(key: &[u8]) -> usize {
    usize::from(key.first() >= Some(&LOCATION_SPACE))
}

impl LookupCache {
    fn single(&self, key: &[u8]) -> Option<usize> {
        self.singles.iter().position(|(seen, _)| self.single_keys[seen.clone()] == *key)
    }

    /// Notes that a key is written to the memtable.
    pub(crate) fn note_write(&mut self, key: &[u8]) {
        self.written[kind_of(key)] = true;
    }

    /// Whether what is cached for a key is still current, because no write can have changed it.
    pub(crate) fn is_current(&self, key: &[u8]) -> bool {
        !self.written[kind_of(key)]
    }

    /// The cached result for a key.
    #[inline(always)]
    pub(crate) fn get(&self, key: &[u8]) -> Option<Found> {
        let single = self.single(key).map(|at| &self.singles[at].1);
        if let Some(found) = single.or_else(|| self.more.get(key)) {
            return Some(found.clone());
        }
        let registers = &self.registers;
        let version = registers.version_of(key)?;
        let found = registers.found.iter().find(|(seen, _)| *seen == version);
        Some(found.map(|(_, found)| found.clone()).unwrap_or_default())
    }

    /// Caches the result for a key.
    pub(crate) fn note(&mut self, key: &[u8], found: &Found) {
        if self.singles.len() < SINGLES_MAX {
            let start = self.single_keys.len();
            self.single_keys.extend_from_slice(key);
            self.singles.push((start..self.single_keys.len(), found.clone()));
        } else {
            self.more.insert(Bytes::copy_from_slice(key), found.clone());
        }
    }

    /// As [`Self::note`], but does nothing once [`SINGLES_MAX`] keys are cached. Use it for a
    /// result that stays available without the cache.
    pub(crate) fn note_if_cheap(&mut self, key: &[u8], found: &Found) {
        if self.singles.len() < SINGLES_MAX {
            self.note(key, found);
        }
    }

    /// Caches the registers before version `next` of the key that encodes as `prefix`.
    pub(crate) fn note_registers(
        &mut self,
        prefix: &[u8],
        found: &[(Bytes, Found)],
        next: Option<VersionId>,
    ) {
        debug_assert!(!prefix.is_empty(), "an encoded key is never empty");
        let registers = &mut self.registers;
        registers.clear();
        registers.prefix.extend_from_slice(prefix);
        registers.next = next;
        for (register, found) in found {
            let version = registers.version_of(register);
            registers.found.extend(version.map(|version| (version, found.clone())));
        }
    }

    /// Empties the cache, for a new decision or because the base has changed.
    pub(crate) fn clear(&mut self) {
        self.registers.clear();
        self.singles.clear();
        self.single_keys.clear();
        self.written = [false; 2];
        // Frees the map's memory too, because few decisions need it.
        if !self.more.is_empty() {
            self.more = HashMap::new();
        }
    }
}
