//! The engine's record of an object: what HEAD answers. Stored as an entry's metadata, a protobuf
//! message whose unknown fields are kept out of harm's way by their numbers; never reuse a number.

use std::collections::{BTreeMap, HashMap};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
pub use holdfast_crypt::{Envelope, Mode};
use holdfast_types::{
    ObjectLock, PartList, VersionId, codec::CodecError, limits::PLAIN_METADATA_BYTES_MAX, lock,
    part_list::SizedPart, remote_size::with_remote_size,
};
use prost::{Enumeration, Message};

use crate::{
    attributes::{Acl, AttributeTimes, ObjectAttributes, Tags, stored_headers},
    error::StoreError,
};

/// A checksum of S3's additional kinds, as stored and echoed.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Checksum {
    /// `CRC32`, `CRC32C`, `CRC64NVME`, `SHA1` or `SHA256`.
    #[prost(string, tag = "1")]
    pub algorithm: String,
    /// Base64, with `-N` behind it for composite checksums of N parts.
    #[prost(string, tag = "2")]
    pub value: String,
    /// Whether it is `COMPOSITE` (else `FULL_OBJECT`).
    #[prost(bool, tag = "3")]
    pub composite: bool,
}

/// One part of an object completed from parts.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PartMeta {
    /// 1 to 10,000.
    #[prost(uint32, tag = "1")]
    pub number: u32,
    /// Bytes.
    #[prost(uint64, tag = "2")]
    pub size: u64,
    /// Entity tag without quotes.
    #[prost(string, tag = "3")]
    pub etag: String,
    /// Its checksum, when it was sent with one.
    #[prost(message, optional, tag = "4")]
    pub checksum: Option<Checksum>,
}

impl SizedPart for PartMeta {
    fn size(&self) -> u64 {
        self.size
    }
}

/// What decrypts an object or a part (`docs/internals/format/encryption.md`). No request header
/// sets it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Encryption {
    /// The object key. A part uses that of its upload.
    #[prost(message, optional, tag = "1")]
    pub envelope: Option<Envelope>,
    /// The stream header of the body, or of each part in order.
    #[prost(bytes = "bytes", tag = "2")]
    pub headers: Bytes,
    /// The value of the checksum, encrypted.
    #[prost(bytes = "bytes", tag = "3")]
    pub checksum: Bytes,
    /// The checksums of the parts, encrypted.
    #[prost(bytes = "bytes", tag = "4")]
    pub part_checksums: Bytes,
    /// Whether the completion key encrypts those two, instead of the object key.
    #[prost(bool, tag = "5")]
    pub uses_completion_key: bool,
}

/// What marks a version as a replica. No copy inherits it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReplicaOrigin {
    /// The version ID that clients see, big-endian; empty if it is that of the register.
    #[prost(bytes = "bytes", tag = "1")]
    pub foreign_id: Bytes,
    /// The time of its order, in microseconds since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub order_micros: u64,
    /// Whether it was split into parts only for its transfer.
    #[prost(bool, tag = "3")]
    pub hides_parts: bool,
    /// See [`Replica::source`](crate::api::Replica::source).
    #[prost(fixed64, tag = "4")]
    pub source: u64,
}

/// Whether a destination has a version. The worst status has the highest number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Enumeration)]
pub enum ReplicationStatus {
    /// It has the version's present state.
    Completed = 0,
    /// A change waits to be sent.
    Pending = 1,
    /// A change could not be sent, and is retried.
    Failed = 2,
}

/// The replication status of a version. No copy inherits it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReplicationState {
    /// Counts the changes that made it pending, so that a sender completes only what it has read.
    #[prost(uint64, tag = "1")]
    pub generation: u64,
    /// By destination ID.
    #[prost(btree_map = "string, enumeration(ReplicationStatus)", tag = "2")]
    pub statuses: BTreeMap<String, i32>,
}

/// Where a version's body is in a tier. No copy or replica inherits it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RemoteBody {
    /// The tier's name, which clients see as the storage class.
    #[prost(string, tag = "1")]
    pub tier: String,
    /// The tier's ID.
    #[prost(fixed64, tag = "2")]
    pub tier_id: u64,
    /// The random half of the remote object's ID.
    #[prost(fixed64, tag = "3")]
    pub nonce: u64,
    /// The other half: when the transition began, in microseconds since the Unix epoch.
    #[prost(fixed64, tag = "4")]
    pub moved_micros: u64,
    /// The size of the body as it is stored.
    #[prost(uint64, tag = "5")]
    pub stored_bytes: u64,
    /// Until when a restored copy is wanted, in microseconds since the Unix epoch; 0 if none is.
    #[prost(uint64, tag = "6")]
    pub restore_until_micros: u64,
    /// Whether the drives have the whole body too.
    #[prost(bool, tag = "7")]
    pub is_local: bool,
    /// The 16 bytes of the bucket's ID, which names the directory of the remote object.
    #[prost(bytes = "vec", tag = "8")]
    pub bucket_id: Vec<u8>,
}

impl RemoteBody {
    /// Whether a restore was requested and has not finished.
    #[must_use]
    pub const fn is_restoring(&self) -> bool {
        self.restore_until_micros != 0 && !self.is_local
    }
}

fn shown_id(origin: Option<&ReplicaOrigin>, register: VersionId) -> VersionId {
    let foreign = origin.and_then(|origin| origin.foreign_id.as_ref().try_into().ok());
    foreign.map_or(register, |id| VersionId(u128::from_be_bytes(id)))
}

/// The header that says where an object redirects to when its bucket is a website.
pub const REDIRECT: &str = "x-amz-website-redirect-location";

/// The header of an upload that says who began it. The object that comes of it has none.
pub const INITIATOR: &str = "x-amz-upload-initiator";

/// What is known of an object beside its bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectMeta {
    /// Bytes of the body.
    pub size: u64,
    /// Entity tag without quotes: MD5 in hex, `MD5-N` for multipart objects, or opaque.
    pub etag: String,
    /// Last-Modified: the writer's clock, microseconds since the Unix epoch. Survives adoption.
    pub modified_micros: u64,
    /// See [`ObjectAttributes::headers`].
    pub headers: HashMap<String, String>,
    /// See [`ObjectAttributes::user`].
    pub user: HashMap<String, String>,
    /// The tags.
    pub tags: Tags,
    /// The ACL.
    pub acl: Acl,
    /// See [`ObjectAttributes::owner`].
    pub owner: Option<String>,
    /// The retention and legal hold.
    pub lock: ObjectLock,
    /// When the tags, the ACL and the lock were last changed.
    pub times: AttributeTimes,
    /// The checksum the object was sent or completed with.
    pub checksum: Option<Checksum>,
    /// Parts of a multipart object, by number; empty for a single PUT.
    pub parts: PartList<PartMeta>,
    /// Set if the body is encrypted. Sizes are those of the plaintext then, and checksums have
    /// values only after a request has unwrapped the key.
    pub encryption: Option<Box<Encryption>>,
    /// Set if a replication rule has selected it.
    pub replication: Option<Box<ReplicationState>>,
    /// Set if a replica write stored it.
    pub origin: Option<Box<ReplicaOrigin>>,
    /// Set if its body is in a tier.
    pub remote: Option<Box<RemoteBody>>,
}

/// The stored form of an [`ObjectMeta`].
#[derive(Clone, PartialEq, Eq, Message)]
struct StoredMeta {
    #[prost(uint64, tag = "1")]
    size: u64,
    #[prost(string, tag = "2")]
    etag: String,
    #[prost(uint64, tag = "3")]
    modified_micros: u64,
    /// See [`ObjectAttributes::stored_headers`].
    #[prost(map = "string, string", tag = "4")]
    headers: HashMap<String, String>,
    #[prost(map = "string, string", tag = "5")]
    user: HashMap<String, String>,
    #[prost(message, optional, tag = "6")]
    checksum: Option<Checksum>,
    #[prost(message, repeated, tag = "7")]
    parts: Vec<PartMeta>,
    #[prost(message, optional, boxed, tag = "20")]
    encryption: Option<Box<Encryption>>,
    #[prost(message, optional, boxed, tag = "29")]
    replication: Option<Box<ReplicationState>>,
    #[prost(message, optional, boxed, tag = "30")]
    origin: Option<Box<ReplicaOrigin>>,
    #[prost(message, optional, tag = "32")]
    times: Option<AttributeTimes>,
    #[prost(message, optional, boxed, tag = "33")]
    remote: Option<Box<RemoteBody>>,
    // Number 8 belongs to `PackedChecksums`, 19 to the record of an `ObjectLock`, and 34 to the
    // remote size.
}

impl From<ObjectAttributes> for ObjectMeta {
    fn from(attributes: ObjectAttributes) -> Self {
        Self::default().with_attributes(attributes)
    }
}

impl From<ObjectMeta> for ObjectAttributes {
    fn from(meta: ObjectMeta) -> Self {
        // A replica's default has the first time after its creation, and lasts whole days.
        let millis_of_day = |micros: u64| micros / 1000 % 86_400_000;
        let until = meta.lock.retention.map(|it| millis_of_day(it.until_micros));
        let has_replica_retention = meta.times.retention == meta.modified_micros + 1
            && until == Some(millis_of_day(meta.modified_micros));
        let ObjectMeta { headers, user, tags, acl, owner, lock, .. } = meta;
        Self { headers, user, tags, acl, owner, lock, has_replica_retention }
    }
}

/// The checksums of an object's parts in binary. They follow the [`ObjectMeta`] in its stored form
/// when it would otherwise be too large, as it is with 10,000 SHA-512 checksums in Base64. The
/// parts then have no ETags, which no request reads after the upload is complete.
#[derive(Clone, PartialEq, Eq, Message)]
struct PackedChecksums {
    /// One for each part; without an algorithm for a part that has no checksum.
    #[prost(message, repeated, tag = "8")]
    parts: Vec<PackedChecksum>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct PackedChecksum {
    #[prost(string, tag = "1")]
    algorithm: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// What a list shows of an object: an [`ObjectMeta`] read without what it does not show.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ListedMeta {
    /// As [`ObjectMeta::size`].
    #[prost(uint64, tag = "1")]
    pub size: u64,
    /// As [`ObjectMeta::etag`].
    #[prost(string, tag = "2")]
    pub etag: String,
    /// As [`ObjectMeta::modified_micros`].
    #[prost(uint64, tag = "3")]
    pub modified_micros: u64,
    /// As [`ObjectMeta::checksum`].
    #[prost(message, optional, tag = "6")]
    pub checksum: Option<Checksum>,
    /// As [`ObjectMeta::origin`].
    #[prost(message, optional, boxed, tag = "30")]
    pub origin: Option<Box<ReplicaOrigin>>,
    /// As [`ObjectMeta::remote`].
    #[prost(message, optional, boxed, tag = "33")]
    pub remote: Option<Box<RemoteBody>>,
}

impl ListedMeta {
    /// As [`ObjectMeta::version_id`].
    pub fn version_id(&self, register: VersionId) -> VersionId {
        shown_id(self.origin.as_deref(), register)
    }

    /// Reads the stored form of an [`ObjectMeta`].
    ///
    /// # Errors
    /// [`CodecError::Unknown`] when the bytes are no such message.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        Self::decode(bytes).map_err(|_| CodecError::Unknown("object metadata"))
    }
}

impl From<ObjectMeta> for ListedMeta {
    fn from(meta: ObjectMeta) -> Self {
        let ObjectMeta { size, etag, modified_micros, checksum, origin, remote, .. } = meta;
        Self { size, etag, modified_micros, checksum, origin, remote }
    }
}

impl ObjectMeta {
    /// The ID that clients know this version by, given the register that it is stored in.
    #[must_use]
    pub fn version_id(&self, register: VersionId) -> VersionId {
        shown_id(self.origin.as_deref(), register)
    }

    /// The record without the parts that clients do not see, if it has such parts.
    pub fn with_parts_hidden(&self) -> Option<Self> {
        let hides_parts = self.origin.as_ref().is_some_and(|origin| origin.hides_parts);
        hides_parts.then(|| Self { parts: PartList::EMPTY, ..self.clone() })
    }

    /// The index in [`Self::parts`] of the part with this number.
    #[must_use]
    pub fn part_index(&self, number: u16) -> Option<usize> {
        self.parts.binary_search_by_key(&u32::from(number), |part| part.number).ok()
    }

    /// The wrapped key, if the object is encrypted.
    #[must_use]
    pub fn envelope(&self) -> Option<&Envelope> {
        self.encryption.as_ref()?.envelope.as_ref()
    }

    /// Fails if the object was overwritten since `old` was read: `new` would not decrypt it.
    pub fn replace_envelope(&mut self, old: &Envelope, new: &Envelope) -> Result<(), StoreError> {
        let same = self.encryption.as_mut().filter(|it| it.envelope.as_ref() == Some(old));
        same.ok_or(StoreError::ConditionalConflict)?.envelope = Some(new.clone());
        Ok(())
    }

    /// The same record without what grows with the number of parts.
    pub fn without_parts(mut self) -> Self {
        if let Some(encryption) = &mut self.encryption {
            encryption.headers = Bytes::new();
            encryption.part_checksums = Bytes::new();
        }
        Self { parts: PartList::EMPTY, ..self }
    }

    /// The same object with other attributes.
    #[must_use]
    pub fn with_attributes(self, attributes: ObjectAttributes) -> Self {
        let ObjectAttributes { headers, user, tags, acl, owner, lock, .. } = attributes;
        Self { headers, user, tags, acl, owner, lock, ..self }
    }

    /// The stored form.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let stored = StoredMeta {
            size: self.size,
            etag: self.etag.clone(),
            modified_micros: self.modified_micros,
            headers: stored_headers(&self.headers, &self.tags, self.acl, self.owner.as_deref()),
            user: self.user.clone(),
            times: Some(self.times).filter(|times| *times != AttributeTimes::default()),
            checksum: self.checksum.clone(),
            parts: self.parts.to_vec(),
            encryption: self.encryption.clone(),
            replication: self.replication.clone(),
            origin: self.origin.clone(),
            remote: self.remote.clone(),
        };
        let mut bytes = stored.into_bytes();
        if let Some(remote) = &self.remote {
            bytes = with_remote_size(&bytes, remote.stored_bytes);
        }
        if self.lock.is_empty() { bytes.into() } else { self.lock.prepend_to(&bytes) }
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// [`CodecError::Unknown`] when the bytes are no such message.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        let stored = StoredMeta::from_bytes(bytes)?;
        let lock = ObjectLock::read(bytes).unwrap_or_default();
        Ok(Self {
            size: stored.size,
            etag: stored.etag,
            times: stored.times.unwrap_or_default(),
            modified_micros: stored.modified_micros,
            checksum: stored.checksum,
            parts: stored.parts.into(),
            encryption: stored.encryption,
            replication: stored.replication,
            origin: stored.origin,
            remote: stored.remote,
            ..ObjectAttributes::from_stored(stored.headers, stored.user, lock).into()
        })
    }
}

impl StoredMeta {
    fn into_bytes(mut self) -> Vec<u8> {
        if self.encryption.is_some() {
            // Checksums would tell something about the plaintext. `Encryption` holds them.
            self.checksum.iter_mut().for_each(|checksum| checksum.value.clear());
            for part in &mut self.parts {
                *part = PartMeta { number: part.number, size: part.size, ..PartMeta::default() };
            }
            return self.encode_to_vec();
        }
        let plain = self.encode_to_vec();
        if plain.len() + lock::RECORD_BYTES <= PLAIN_METADATA_BYTES_MAX {
            return plain;
        }
        let pack = |part: &mut PartMeta| {
            part.etag.clear();
            let Checksum { algorithm, value, .. } = part.checksum.take().unwrap_or_default();
            PackedChecksum { algorithm, value: STANDARD.decode(value).unwrap_or_default() }
        };
        let packed = PackedChecksums { parts: self.parts.iter_mut().map(pack).collect() };
        [self.encode_to_vec(), packed.encode_to_vec()].concat()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        let damaged = |_| CodecError::Unknown("object metadata");
        let mut meta = Self::decode(bytes).map_err(damaged)?;
        if meta.encryption.is_none() && meta.parts.first().is_some_and(|part| part.etag.is_empty())
        {
            let packed = PackedChecksums::decode(bytes).map_err(damaged)?;
            for (part, sum) in meta.parts.iter_mut().zip(packed.parts) {
                part.checksum = (!sum.algorithm.is_empty()).then(|| Checksum {
                    algorithm: sum.algorithm,
                    value: STANDARD.encode(sum.value),
                    composite: false,
                });
            }
        }
        Ok(meta)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::limits::{PART_BYTES_MAX, PARTS_MAX};

    use super::*;
    use crate::checksum::{Algorithm, Digester};

    /// Some 7,200 parts with SHA-512 checksums once exceeded what a drive accepts.
    #[test]
    fn ten_thousand_parts_fit_with_every_checksum() {
        for algorithm in Algorithm::ALL {
            let part = |number: u32| {
                let mut digester = Digester::new(Some(algorithm));
                digester.update(&number.to_be_bytes());
                let digest = digester.finish();
                let size = PART_BYTES_MAX;
                PartMeta { number, size, etag: digest.etag, checksum: digest.checksum }
            };
            let meta = ObjectMeta {
                tags: [("key".to_owned(), "t".repeat(64 << 10))].into(),
                parts: (1..=PARTS_MAX as u32).map(part).collect(),
                ..ObjectMeta::default()
            };
            let stored = meta.to_bytes();
            assert!(stored.len() <= PLAIN_METADATA_BYTES_MAX, "{algorithm:?}: {}", stored.len());
            let visible = |meta: &ObjectMeta| -> Vec<_> {
                meta.parts.iter().map(|p| (p.number, p.size, p.checksum.clone())).collect()
            };
            let read = ObjectMeta::from_bytes(&stored).unwrap();
            assert!(visible(&read) == visible(&meta), "{algorithm:?}");
            // A change of tags stores the record again.
            let again = ObjectMeta::from_bytes(&read.to_bytes()).unwrap();
            assert!(visible(&again) == visible(&meta), "{algorithm:?}");
        }
    }
}
