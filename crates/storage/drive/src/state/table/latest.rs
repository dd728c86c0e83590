//! [`LatestVersions`]: finds the latest version of a key on this drive, for counting objects.
//!
//! Deleting a key's versions from the newest down puts more and more tombstones before the latest
//! version, until they are purged. This module calls such a sequence of tombstones a *run*, which
//! is unrelated to sorted runs. Long runs are cached, so that each is read only once.

use std::{collections::HashMap, ops::Range};

use bytes::Bytes;
use holdfast_register::RegisterState;
use holdfast_types::{BucketUsage, EntryKind, VersionId};

use crate::{
    lsm::{
        front::{key_of, register_of, version_of},
        layers::{BaseError, Found, Layers},
    },
    value::Value,
};

/// The most registers that one lookup reads, which takes about a millisecond.
const READ_MAX: usize = 1024;

/// The minimum number of tombstones in a cached run.
const RUN_MIN: usize = 32;

/// The most keys with a cached run. They take up to 8 MB.
const RUNS_MAX: usize = 4096;

/// An object version or a delete marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct LiveVersion {
    pub rank: VersionId,
    pub usage: BucketUsage,
}

/// Why the latest version is unknown.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LatestLookupError {
    #[error(transparent)]
    Base(#[from] BaseError),
    /// The lookup stopped at [`READ_MAX`]. It cached its progress, so a retry gets further.
    #[error("too many deleted versions precede the latest one")]
    TooFar,
}

/// The cache of runs.
#[derive(Default)]
pub(super) struct LatestVersions {
    /// For each encoded key, a range of versions of which none is live.
    runs: HashMap<Vec<u8>, Range<VersionId>>,
}

impl LiveVersion {
    /// The version that a register counts as; `None` if the register is empty or its head is a
    /// tombstone.
    pub fn of(version: VersionId, register: &RegisterState) -> Option<Self> {
        let entry = &register.head().filter(|head| head.entry.kind != EntryKind::Tombstone)?.entry;
        Some(Self { rank: version.rank(entry.order), usage: BucketUsage::of_version(entry) })
    }

    fn found(register: &[u8], found: &Found) -> Option<Self> {
        let Value::Register(record) = found.value.as_deref()? else { return None };
        Self::of(version_of(register), &record.state)
    }
}

impl LatestVersions {
    /// The latest version of a register's key, not counting that register.
    pub fn beside(
        &mut self,
        layers: &Layers,
        register: &Bytes,
    ) -> Result<Option<LiveVersion>, LatestLookupError> {
        let key = register.slice_ref(key_of(register));
        let own = version_of(register);
        let null = if own.is_null() { None } else { null_of(layers, &key)? };
        let newest = self.newest(layers, &key, own)?;
        Ok(null.into_iter().chain(newest).min_by_key(|live| live.rank))
    }

    /// The version `null` of a key, and the newest of its other versions.
    pub fn of_key(
        &mut self,
        layers: &Layers,
        key: &Bytes,
    ) -> Result<[Option<LiveVersion>; 2], LatestLookupError> {
        Ok([null_of(layers, key)?, self.newest(layers, key, VersionId::NULL)?])
    }

    /// Notes a register's new content, and shortens the cached run if a version in it is now live.
    pub fn note(&mut self, key: &[u8], version: VersionId, is_live: bool) {
        if is_live
            && !version.is_null()
            && let Some(run) = self.runs.get_mut(key).filter(|run| run.contains(&version))
        {
            run.start = VersionId(version.0 + 1);
        }
    }

    /// The newest live version other than `null` and `except`.
    fn newest(
        &mut self,
        layers: &Layers,
        key: &Bytes,
        except: VersionId,
    ) -> Result<Option<LiveVersion>, LatestLookupError> {
        let known = self.runs.get(&key[..]).cloned().unwrap_or_default();
        let mut from = VersionId(1);
        let mut run_start = from;
        let mut run_length = 0;
        let mut read_left = READ_MAX;
        loop {
            let read = layers.versions(key, from, |version, register| {
                read_left = read_left.saturating_sub(1);
                let is_live = LiveVersion::of(version, register).is_some();
                is_live || known.contains(&version) || read_left == 0
            })?;
            run_length += read.registers.len();
            let (Some(next), Some((register, found))) = (read.next, read.registers.last()) else {
                self.cache(key, run_start..VersionId::LAST, run_length);
                return Ok(None);
            };
            let version = version_of(register);
            match LiveVersion::found(register, found) {
                Some(live) => {
                    self.cache(key, run_start..version, run_length);
                    if version != except {
                        return Ok(Some(live));
                    }
                    from = next;
                    run_start = next;
                    run_length = 0;
                }
                None if known.contains(&version) => {
                    from = known.end;
                    run_length += RUN_MIN;
                }
                None => {
                    self.cache(key, run_start..next, run_length);
                    return Err(LatestLookupError::TooFar);
                }
            }
        }
    }

    fn cache(&mut self, key: &[u8], run: Range<VersionId>, length: usize) {
        if length >= RUN_MIN {
            if self.runs.len() >= RUNS_MAX {
                self.runs.clear();
            }
            self.runs.insert(key.to_vec(), run);
        }
    }
}

fn null_of(layers: &Layers, key: &[u8]) -> Result<Option<LiveVersion>, BaseError> {
    let register = register_of(key, VersionId::NULL);
    Ok(LiveVersion::found(&register, &layers.get(&register)?))
}
