//! The stored form of a multipart upload: its status, and the attributes of the future object.

use std::collections::HashMap;

use bytes::Bytes;
use holdfast_crypt::Envelope;
use holdfast_drive_api::Guard;
use holdfast_engine_api::{
    ObjectMeta,
    api::{ObjectAttributes, ObjectInfo, UploadInfo, UploadReplica},
};
pub(crate) use holdfast_register::upload::UploadPhase;
use holdfast_register::{Candidate, upload::UploadStatus};
use holdfast_types::{
    EntryKind, ObjectLock, OperationId, RegisterKey, VersionId,
    codec::{CodecError, Reader, Writer},
};
use prost::Message;

/// The record that follows the phase in an upload's metadata. Never reuse a field number; 9 is
/// retired.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct UploadRecord {
    /// When the upload was created, in microseconds since the Unix epoch.
    #[prost(uint64, tag = "1")]
    pub(crate) created_micros: u64,
    /// The additional checksum algorithm.
    #[prost(string, optional, tag = "2")]
    pub(crate) checksum_algorithm: Option<String>,
    /// Whether that checksum is composite.
    #[prost(bool, tag = "3")]
    pub(crate) checksum_composite: bool,
    /// The headers of the future object.
    #[prost(map = "string, string", tag = "4")]
    pub(crate) headers: HashMap<String, String>,
    /// The user metadata of the future object.
    #[prost(map = "string, string", tag = "5")]
    pub(crate) user: HashMap<String, String>,
    /// `Completing`: the time after which any node may finish or reopen the upload. `Completed`:
    /// the time until which the response is kept.
    #[prost(uint64, tag = "6")]
    pub(crate) deadline_micros: u64,
    /// `Completing` and `Completed`: the SHA-256 of the request's list of parts, by which a retry
    /// is recognized.
    #[prost(bytes = "bytes", tag = "7")]
    pub(crate) request: Bytes,
    /// Completed: the stored form of the [`ObjectMeta`] that was returned.
    #[prost(bytes = "bytes", tag = "8")]
    pub(crate) answer: Bytes,
    /// The lock record of the future object; empty if the request set no lock.
    #[prost(bytes = "bytes", tag = "10")]
    pub(crate) lock: Bytes,
    /// In a bucket with versions: the register that the object is or was written to, 16 bytes.
    #[prost(bytes = "bytes", tag = "11")]
    pub(crate) version: Bytes,
    /// `Completing`: the operation that is sent to the register `version`, 16 bytes. It is set only
    /// in the cases that the module `destination` describes.
    #[prost(bytes = "bytes", tag = "12")]
    pub(crate) object_operation: Bytes,
    /// The wrapped key of an encrypted upload.
    #[prost(message, optional, tag = "20")]
    pub(crate) envelope: Option<Envelope>,
    /// `ObjectKey::completion_key`, for an unfinished SSE-C upload without a checksum algorithm.
    #[prost(bytes = "bytes", tag = "21")]
    pub(crate) completion_key: Bytes,
    /// Set if MinIO's replication created the upload.
    #[prost(message, optional, tag = "30")]
    pub(crate) replica: Option<UploadReplica>,
}

impl UploadRecord {
    /// The register that the object is or was written to.
    pub(crate) fn version(&self) -> VersionId {
        VersionId(self.version.as_ref().try_into().map_or(0, u128::from_be_bytes))
    }

    /// The record of an upload whose object will have these attributes.
    pub(crate) fn with_attributes(attributes: ObjectAttributes) -> Self {
        let lock = Some(attributes.lock).filter(|lock| !lock.is_empty());
        Self {
            headers: attributes.stored_headers(),
            user: attributes.user,
            lock: lock.map(|lock| lock.prepend_to(&[])).unwrap_or_default(),
            ..Self::default()
        }
    }

    /// The attributes of the future object.
    pub(crate) fn attributes(&self) -> ObjectAttributes {
        let lock = ObjectLock::read(&self.lock).unwrap_or_default();
        ObjectAttributes::from_stored(self.headers.clone(), self.user.clone(), lock)
    }
}

/// The decoded content of an upload's register.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct UploadState {
    /// The phase, with the data that belongs to it.
    pub(crate) status: UploadStatus<ObjectInfo>,
    /// The stored record, some of whose fields duplicate `status`.
    record: UploadRecord,
}

impl UploadState {
    /// A new upload.
    pub(crate) fn open(record: UploadRecord) -> Self {
        Self { status: UploadStatus::Open, record }
    }

    /// The upload in a register. `None` if the register is empty or has a tombstone.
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
    /// [`CodecError`] when the bytes are not a valid upload.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut input = Reader::new(bytes);
        let phase = UploadPhase::decode(&mut input)?;
        let rest = input.raw(input.remaining())?;
        let record =
            UploadRecord::decode(rest).map_err(|_| CodecError::Unknown("upload record"))?;
        let (request, deadline_micros) = (record.request.clone(), record.deadline_micros);
        let status = match phase {
            UploadPhase::Open => UploadStatus::Open,
            UploadPhase::Completing(operation) => {
                UploadStatus::Completing { operation, request, deadline_micros }
            }
            UploadPhase::Completed => {
                let meta = ObjectMeta::from_bytes(&record.answer)?;
                let answer = ObjectInfo { version: record.version(), meta };
                UploadStatus::Completed { request, answer, deadline_micros }
            }
        };
        Ok(Self { status, record })
    }

    /// The stored form.
    pub(crate) fn to_bytes(&self) -> Bytes {
        let mut out = Writer::new();
        out.raw(&self.status.phase().prefix());
        out.raw(&self.record.encode_to_vec());
        out.into_bytes().into()
    }

    /// The same upload with another status.
    pub(crate) fn with(self, status: UploadStatus<ObjectInfo>) -> Self {
        let (request, answer, deadline_micros) = match &status {
            UploadStatus::Open => (Bytes::new(), Bytes::new(), 0),
            UploadStatus::Completing { request, deadline_micros, .. } => {
                (request.clone(), Bytes::new(), *deadline_micros)
            }
            UploadStatus::Completed { request, answer, deadline_micros } => {
                (request.clone(), answer.meta.to_bytes(), *deadline_micros)
            }
        };
        let version = match &status {
            UploadStatus::Completed { answer, .. } if !answer.version.is_null() => {
                Bytes::copy_from_slice(&answer.version.0.to_be_bytes())
            }
            _ => Bytes::new(),
        };
        let object_operation = Bytes::new();
        let mut record = self.record;
        if status.phase() == UploadPhase::Completed {
            record.completion_key.clear();
        }
        let record =
            UploadRecord { request, answer, deadline_micros, version, object_operation, ..record };
        Self { status, record }
    }

    /// The same upload, whose completion is about to send `operation` to the register `version`.
    pub(crate) fn with_destination(mut self, version: VersionId, operation: OperationId) -> Self {
        self.record.version = Bytes::copy_from_slice(&version.0.to_be_bytes());
        self.record.object_operation = Bytes::copy_from_slice(&operation.to_bytes());
        self
    }

    /// The register and operation that `completion` has most recently recorded with
    /// [`Self::with_destination`]. `None` if it has recorded none, or is no longer in progress.
    pub(crate) fn destination(&self, completion: OperationId) -> Option<(VersionId, OperationId)> {
        let operation = self.record.object_operation.as_ref().try_into().ok()?;
        let is_running = self.status.phase() == UploadPhase::Completing(completion);
        is_running.then(|| (self.record.version(), OperationId::from_bytes(operation)))
    }

    /// The stored record, which has the parameters of CreateMultipartUpload.
    pub(crate) const fn record(&self) -> &UploadRecord {
        &self.record
    }

    /// Whether the upload still exists for clients, which it does until it is completed.
    pub(crate) const fn is_visible(&self) -> bool {
        !matches!(self.status, UploadStatus::Completed { .. })
    }

    /// The upload as clients see it.
    pub(crate) fn info(&self, key: Bytes, upload: OperationId) -> UploadInfo {
        let record = &self.record;
        UploadInfo {
            replica: self.record.replica.clone(),
            key,
            upload,
            created_micros: record.created_micros,
            checksum_algorithm: record.checksum_algorithm.clone(),
            checksum_composite: record.checksum_composite,
            attributes: record.attributes(),
            envelope: record.envelope.clone(),
        }
    }
}

/// A guard that makes drives accept an entry only while the upload at `key` is in `phase`.
pub(crate) fn guard(key: RegisterKey, phase: UploadPhase) -> Guard {
    Guard { key, prefix: phase.prefix() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every status survives encoding and decoding, and an upload that returns to `Open` equals the
    /// original. Malformed bytes are an error.
    #[test]
    fn every_status_is_stored() {
        let open = UploadState::open(UploadRecord {
            created_micros: 5,
            checksum_algorithm: Some("CRC32".to_owned()),
            ..UploadRecord::default()
        });
        let request = Bytes::from_static(b"parts");
        let meta = ObjectMeta { size: 7, ..ObjectMeta::default() };
        let answer = ObjectInfo { version: VersionId(5), meta };
        let statuses = [
            UploadStatus::Completing {
                operation: OperationId(1),
                request: request.clone(),
                deadline_micros: 9,
            },
            UploadStatus::Completed { request, answer, deadline_micros: 9 },
            UploadStatus::Open,
        ];
        let mut state = open.clone();
        for status in statuses {
            state = state.with(status);
            assert_eq!(UploadState::from_bytes(&state.to_bytes()).as_ref(), Ok(&state));
        }
        assert_eq!(state, open);
        assert!(UploadState::from_bytes(&[]).is_err());
        assert!(UploadState::from_bytes(&[1, 9]).is_err());
    }
}
