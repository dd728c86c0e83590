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
    BucketEpoch, BucketId, BucketPhase, BucketStamp, ClusterLevel, EntryKind, OperationId,
    codec::CodecError,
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

/// Below cluster level 8, the stored phase repeats what `settings` and `ownership` say: these
/// numbers are added for settings without versioning, for versioning, and for maps.
const WITH_SETTINGS: u32 = 16;
const WITH_VERSIONS: u32 = 32;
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
        record.phase = record.phase.checked_sub(record.phase_offset()).unwrap_or(record.phase);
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

    /// The form that a cluster at `level` stores.
    pub(crate) fn to_bytes(&self, level: ClusterLevel) -> Bytes {
        if level < ClusterLevel::RECORDS {
            let phase = self.phase + self.phase_offset();
            return Self { phase, ..self.clone() }.encode_to_vec().into();
        }
        self.encode_to_vec().into()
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
        assert_eq!(
            BucketRecord::from_bytes(&record.to_bytes(ClusterLevel::NEWEST)),
            Ok(record.clone())
        );
        for bad in [
            BucketRecord { id: Bytes::from_static(b"short"), ..record.clone() },
            BucketRecord { phase: 9, ..record.clone() },
            BucketRecord { phase: 256 + 2, ..record },
        ] {
            assert!(
                BucketRecord::from_bytes(&bad.to_bytes(ClusterLevel::NEWEST)).is_err(),
                "{bad:?}"
            );
        }
    }

    #[test]
    fn the_first_map_is_not_stored() {
        let plain = BucketRecord::creating(BucketId(7), "eu", 10);
        assert_eq!(plain.clone().owned_as(&Ownership::uniform(1)), plain);
        let without_map = plain.owned_as(&Ownership::uniform(0));
        assert!(BucketRecord::from_bytes(&without_map.to_bytes(ClusterLevel::NEWEST)).is_err());
    }

    #[test]
    fn features_are_added_to_the_phase_only_below_level_8() {
        let plain = BucketRecord::creating(BucketId(7), "eu", 10);
        let with = |name: &str, text: &str| BucketRecord {
            settings: BTreeMap::from([(name.to_owned(), text.to_owned())]),
            ..plain.clone()
        };
        for (record, old_phase) in [
            (plain.clone(), 1),
            (with("policy", "{}"), 17),
            (with("versioning", "Suspended"), 33),
            (plain.clone().owned_as(&Ownership::uniform(2)), 65),
            (with("policy", "{}").owned_as(&Ownership::uniform(2)), 81),
        ] {
            for (level, phase) in [(ClusterLevel::FLOOR, old_phase), (ClusterLevel::RECORDS, 1)] {
                let bytes = record.to_bytes(level);
                assert_eq!(BucketRecord::from_bytes(&bytes), Ok(record.clone()));
                assert_eq!(BucketRecord::decode(bytes).expect("protobuf").phase, phase);
            }
        }
    }

    #[test]
    fn settings_from_the_creation_have_the_id_of_the_bucket() {
        let plain = BucketRecord::creating(BucketId(7), "eu", 10);
        assert_eq!(plain.settings().id, OperationId::NIL);
        let settings = BTreeMap::from([("policy".to_owned(), "{}".to_owned())]);
        assert_eq!(BucketRecord { settings, ..plain }.settings().id, OperationId(7));
    }
}
