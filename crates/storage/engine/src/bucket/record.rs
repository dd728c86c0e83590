//! The stored form of a bucket's record in the registry.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    api::BucketInfo,
    settings::{BucketSettings, Versioning},
};
use holdfast_register::{
    Candidate,
    bucket::{Ownership, Registration},
};
use holdfast_types::{
    BucketEpoch, BucketId, BucketPhase, BucketStamp, EntryKind, OperationId, codec::CodecError,
};
use prost::Message;

/// A bucket's record, which is the metadata of its entry in the registry. Never reuse a field
/// number.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct BucketRecord {
    /// The incarnation ID, 16 bytes.
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) id: Bytes,
    /// The bucket's epoch, which every change of the record increases.
    #[prost(uint64, tag = "2")]
    pub(crate) epoch: u64,
    /// A [`BucketPhase`].
    #[prost(uint32, tag = "3")]
    pub(crate) phase: u32,
    /// When it was created, microseconds since the Unix epoch.
    #[prost(uint64, tag = "4")]
    pub(crate) created_micros: u64,
    /// The location constraint it was created with.
    #[prost(string, tag = "5")]
    pub(crate) location: String,
    /// In the phases `Creating` and `Deleting`: the time after which any node may finish the
    /// change.
    #[prost(uint64, tag = "6")]
    pub(crate) deadline_micros: u64,
    /// Settings by name.
    #[prost(btree_map = "string, string", tag = "7")]
    pub(crate) settings: BTreeMap<String, String>,
    /// The ID of the change that produced the settings, 16 bytes. Empty if they were never changed.
    #[prost(bytes = "bytes", tag = "8")]
    pub(crate) settings_id: Bytes,
    /// The stored form of an [`Ownership`]; empty if the first map places all keys.
    #[prost(bytes = "bytes", tag = "9")]
    pub(crate) ownership: Bytes,
    /// The latest loss of erasure sets that this record accounts for, identified by the number of
    /// the map that recorded the loss. It is 0 if there is no such loss.
    #[prost(uint32, tag = "14")]
    pub(crate) loss_known: u32,
    /// The latest loss whose cleanup is finished, identified as in `loss_known`. The cleanup
    /// removes the copies that an unfinished move between pools had made of the lost keys.
    #[prost(uint32, tag = "15")]
    pub(crate) loss_cleared: u32,
}

/// Added to the stored phase of a bucket with settings, so that releases without settings cannot
/// read the record. They would ignore the settings, and drop them when they rewrite it.
const WITH_SETTINGS: u32 = 16;

/// Added instead of [`WITH_SETTINGS`] for a bucket with versioning, because a release without
/// versioning would overwrite the version `null`.
const WITH_VERSIONS: u32 = 32;

/// Added to the stored phase of a bucket with an `ownership`, on top of the offsets above, because
/// a release without pools would look for its keys in the wrong sets.
const WITH_MAPS: u32 = 64;

/// The map that a cluster is formatted with.
const FIRST_MAP: u32 = 1;

impl BucketRecord {
    /// The record of a new bucket, in the phase `Creating`.
    pub(crate) fn creating(id: BucketId, location: &str, now_micros: u64) -> Self {
        let record =
            Self { created_micros: now_micros, location: location.to_owned(), ..Self::default() };
        record.with(Registration::creating(id, now_micros))
    }

    /// The same bucket under another registration.
    pub(crate) fn with(self, registration: Registration) -> Self {
        let Registration { stamp, deadline_micros, settings } = registration;
        let BucketStamp { id, epoch, phase } = stamp;
        let id = Bytes::copy_from_slice(&id.to_bytes());
        let settings_id = match settings {
            OperationId::NIL => Bytes::new(),
            settings => Bytes::copy_from_slice(&settings.to_bytes()),
        };
        Self { id, epoch: epoch.0, phase: phase as u32, deadline_micros, settings_id, ..self }
    }

    /// The same bucket with its keys placed as `ownership` says.
    pub(crate) fn owned_as(self, ownership: &Ownership) -> Self {
        let is_plain = *ownership == Ownership::uniform(FIRST_MAP);
        Self { ownership: if is_plain { Bytes::new() } else { ownership.to_bytes() }, ..self }
    }

    /// Which maps place its keys.
    pub(crate) fn ownership(&self) -> Ownership {
        if self.ownership.is_empty() {
            return Ownership::uniform(FIRST_MAP);
        }
        Ownership::from_bytes(&self.ownership).expect("the record was validated on decode")
    }

    /// The map that a process must know before it uses the bucket. The process then also knows all
    /// sets that were lost up to that map (INV-LOSS-3).
    pub(crate) fn newest_map(&self) -> u32 {
        self.ownership().newest_map().max(self.loss_known)
    }

    /// The part of the record that the state machines of `holdfast_register` use.
    pub(crate) fn registration(&self) -> Registration {
        let settings = self.settings_id.as_ref().try_into().map(OperationId::from_bytes);
        Registration {
            stamp: self.stamp(),
            deadline_micros: self.deadline_micros,
            settings: settings.unwrap_or_default(),
        }
    }

    /// The bucket's settings. If they date from its creation, their ID is the bucket's ID, which is
    /// random like the ID of a change.
    pub(crate) fn settings(&self) -> BucketSettings {
        let id = match self.registration().settings {
            OperationId::NIL if !self.settings.is_empty() => {
                OperationId::from_bytes(self.stamp().id.to_bytes())
            }
            change => change,
        };
        BucketSettings { id, texts: self.settings.clone() }
    }

    /// The record in a register of the registry. `None` if it is empty or has a tombstone.
    ///
    /// # Errors
    /// [`CodecError`] when the record is damaged.
    pub(crate) fn of(candidate: Option<&Candidate>) -> Result<Option<Self>, CodecError> {
        let live = candidate.filter(|found| found.entry.kind == EntryKind::Put);
        live.map(|found| Self::from_bytes(&found.entry.metadata)).transpose()
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are not a valid record.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut record = Self::decode(bytes).map_err(|_| CodecError::Unknown("bucket record"))?;
        record.phase = record.phase.wrapping_sub(record.phase_offset());
        let phase = u8::try_from(record.phase).map_err(|_| CodecError::Unknown("bucket phase"))?;
        BucketPhase::try_from(phase)?;
        if record.id.len() != 16 {
            return Err(CodecError::Unknown("bucket id"));
        }
        if !record.ownership.is_empty() {
            let ownership = Ownership::from_bytes(&record.ownership)?;
            let windows =
                ownership.window().into_iter().flat_map(|window| [window.from, window.to]);
            if ownership.maps().chain(windows).any(|map| map < FIRST_MAP) {
                return Err(CodecError::Unknown("map"));
            }
        }
        Ok(record)
    }

    /// The stored form.
    pub(crate) fn to_bytes(&self) -> Bytes {
        if self.phase_offset() == 0 {
            return self.encode_to_vec().into();
        }
        let phase = self.phase + self.phase_offset();
        Self { phase, ..self.clone() }.encode_to_vec().into()
    }

    fn phase_offset(&self) -> u32 {
        let of_maps = if self.ownership.is_empty() { 0 } else { WITH_MAPS };
        let of_settings = match Versioning::of(&self.settings) {
            Versioning::Unversioned if self.settings.is_empty() => 0,
            Versioning::Unversioned => WITH_SETTINGS,
            Versioning::Enabled | Versioning::Suspended => WITH_VERSIONS,
        };
        of_maps + of_settings
    }

    pub(crate) fn phase(&self) -> BucketPhase {
        let byte = u8::try_from(self.phase).expect("the record was validated on decode");
        BucketPhase::try_from(byte).expect("the record was validated on decode")
    }

    /// The stamp that requests to the bucket carry.
    pub(crate) fn stamp(&self) -> BucketStamp {
        let id: [u8; 16] = self.id.as_ref().try_into().expect("the record was validated on decode");
        BucketStamp {
            id: BucketId::from_bytes(id),
            epoch: BucketEpoch(self.epoch),
            phase: self.phase(),
        }
    }

    /// The bucket as clients see it.
    pub(crate) fn info(&self, name: &str) -> BucketInfo {
        BucketInfo {
            id: self.stamp().id,
            name: name.to_owned(),
            created_micros: self.created_micros,
            location: self.location.clone(),
        }
    }

    /// Whether clients see it: its creation was completed and its deletion was not.
    pub(crate) fn is_visible(&self) -> bool {
        matches!(self.phase(), BucketPhase::Live | BucketPhase::Deleting)
    }
}

/// The error for a bucket whose record cannot be decoded.
pub(super) fn damaged(name: &str, error: CodecError) -> StoreError {
    StoreError::Internal {
        message: format!("cannot read the registry entry of bucket {name}: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A record with a short ID or an unknown phase is an error, never a panic.
    #[test]
    fn damaged_records_are_errors() {
        let record = BucketRecord::creating(BucketId(7), "eu", 10);
        assert_eq!(BucketRecord::from_bytes(&record.to_bytes()), Ok(record.clone()));
        for bad in [
            BucketRecord { id: Bytes::from_static(b"short"), ..record.clone() },
            BucketRecord { phase: 9, ..record.clone() },
            BucketRecord { phase: 256 + 2, ..record },
        ] {
            assert!(BucketRecord::from_bytes(&bad.to_bytes()).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn only_a_bucket_with_maps_is_unreadable_for_releases_without_pools() {
        let plain = BucketRecord::creating(BucketId(7), "eu", 10);
        assert_eq!(plain.clone().owned_as(&Ownership::uniform(1)), plain);
        let moved = plain.clone().owned_as(&Ownership::uniform(2));
        assert_eq!(BucketRecord::decode(moved.to_bytes()).expect("protobuf").phase, 65);
        assert_eq!(BucketRecord::from_bytes(&moved.to_bytes()), Ok(moved));
        let without_map = plain.owned_as(&Ownership::uniform(0));
        assert!(BucketRecord::from_bytes(&without_map.to_bytes()).is_err());
    }

    /// A release that does not know settings never serves a bucket that has some, because the
    /// stored phase of such a bucket is outside 1 to 4, the only phases that the first release
    /// accepts.
    #[test]
    fn settings_are_not_for_releases_that_know_none() {
        let plain = BucketRecord::creating(BucketId(7), "eu", 10);
        let settings = BTreeMap::from([("policy".to_owned(), "{}".to_owned())]);
        let set = BucketRecord { settings, ..plain.clone() };
        let phase = |record: &BucketRecord| {
            BucketRecord::decode(record.to_bytes()).expect("protobuf").phase
        };
        assert_eq!((phase(&plain), phase(&set)), (1, 17));
        let settings = BTreeMap::from([("versioning".to_owned(), "Suspended".to_owned())]);
        let versioned = BucketRecord { settings, ..plain.clone() };
        assert_eq!(phase(&versioned), 33, "nor does one that knows settings but not versions");
        assert_eq!(BucketRecord::from_bytes(&versioned.to_bytes()), Ok(versioned));
        assert_eq!(plain.settings().id, OperationId::NIL);
        assert_eq!(
            set.settings().id,
            OperationId(7),
            "what it was created with is told from other buckets'"
        );
        assert_eq!(BucketRecord::from_bytes(&set.to_bytes()), Ok(set));
    }
}
