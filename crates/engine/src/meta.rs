//! The engine's record of an object: what HEAD answers. Stored as an entry's metadata, a protobuf
//! message whose unknown fields are kept out of harm's way by their numbers; never reuse a number.

use std::collections::HashMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use holdfast_register::Candidate;
use holdfast_types::{EntryKind, codec::CodecError, limits::METADATA_BYTES_MAX};
use prost::Message;

use crate::error::StoreError;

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

/// The header that says where an object redirects to when its bucket is a website.
pub const REDIRECT: &str = "x-amz-website-redirect-location";

/// The header of an upload that says who began it. The object that comes of it has none.
pub const INITIATOR: &str = "x-amz-upload-initiator";

/// What is known of an object beside its bytes.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ObjectMeta {
    /// Bytes of the body.
    #[prost(uint64, tag = "1")]
    pub size: u64,
    /// Entity tag without quotes: MD5 in hex, `MD5-N` for multipart objects.
    #[prost(string, tag = "2")]
    pub etag: String,
    /// Last-Modified: the writer's clock, microseconds since the Unix epoch. Survives adoption.
    #[prost(uint64, tag = "3")]
    pub modified_micros: u64,
    /// Standard headers by lower-case name: `content-type`, `cache-control`, `content-disposition`,
    /// `content-encoding`, `content-language`, `expires`, [`REDIRECT`],
    /// `x-amz-storage-class`.
    #[prost(map = "string, string", tag = "4")]
    pub headers: HashMap<String, String>,
    /// User metadata by lower-case name without `x-amz-meta-`.
    #[prost(map = "string, string", tag = "5")]
    pub user: HashMap<String, String>,
    /// The checksum the object was sent or completed with.
    #[prost(message, optional, tag = "6")]
    pub checksum: Option<Checksum>,
    /// Parts of a multipart object, by number; empty for a single PUT.
    #[prost(message, repeated, tag = "7")]
    pub parts: Vec<PartMeta>,
    // Number 8 belongs to `PackedChecksums`.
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
}

impl ListedMeta {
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
        let ObjectMeta { size, etag, modified_micros, checksum, .. } = meta;
        Self { size, etag, modified_micros, checksum }
    }
}

impl ObjectMeta {
    /// The record of an object that is there: nothing when its key holds nothing, or a tombstone.
    pub(crate) fn of(candidate: Option<&Candidate>) -> Result<Option<Self>, StoreError> {
        let live = candidate.filter(|found| found.entry.kind == EntryKind::Put);
        let damaged = |error: CodecError| StoreError::Internal {
            message: format!("cannot read the object's metadata: {error}"),
        };
        live.map(|found| Self::from_bytes(&found.entry.metadata).map_err(damaged)).transpose()
    }

    /// The stored form.
    #[must_use]
    pub fn to_bytes(&self) -> bytes::Bytes {
        let plain = self.encode_to_vec();
        if plain.len() <= METADATA_BYTES_MAX {
            return plain.into();
        }
        let mut meta = self.clone();
        let pack = |part: &mut PartMeta| {
            part.etag.clear();
            let Checksum { algorithm, value, .. } = part.checksum.take().unwrap_or_default();
            PackedChecksum { algorithm, value: STANDARD.decode(value).unwrap_or_default() }
        };
        let packed = PackedChecksums { parts: meta.parts.iter_mut().map(pack).collect() };
        [meta.encode_to_vec(), packed.encode_to_vec()].concat().into()
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// [`CodecError::Unknown`] when the bytes are no such message.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        let damaged = |_| CodecError::Unknown("object metadata");
        let mut meta = Self::decode(bytes).map_err(damaged)?;
        if meta.parts.first().is_some_and(|part| part.etag.is_empty()) {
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
                headers: [("x-amz-tagging".to_owned(), "t".repeat(64 << 10))].into(),
                parts: (1..=PARTS_MAX as u32).map(part).collect(),
                ..ObjectMeta::default()
            };
            let stored = meta.to_bytes();
            assert!(stored.len() <= METADATA_BYTES_MAX, "{algorithm:?}: {}", stored.len());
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
